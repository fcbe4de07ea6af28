# SPDX-License-Identifier: MIT
"""Real bridges over loopback, each with its own segment, and processes that hold slots.

No test asserts how long something takes. Every wait has a long timeout, and a timeout fails the test.
"""
import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time

from kit.members import PATIENCE, Bridge, free_ports, member_config
from kit.polling import poll

BUILD = os.environ["SLOTSHARE_BUILD"]
BRIDGE = os.path.join(BUILD, "bin", "slotshare-bridge")
SLOTSHARE = os.path.join(BUILD, "bin", "slotshare")
HOLDER = os.path.join(BUILD, "tests", "bridge_holder")
BAD_CONFIG = 78  # exit status


def wait_for(what, condition):
    """Poll until condition() is true, and return its value."""
    if result := poll(condition, PATIENCE, 0.02):
        return result
    raise AssertionError(f"did not come about: {what}")


def lone_config(directory, members, node="", limits=""):
    """Return a configuration for one bridge, mta1, with small tables.
    members: lines; node: further lines of [node]."""
    return (f"[node]\nname = mta1\nsegment = mta1\ndirectory = {directory}\n"
            f"state = {directory}\ncounters = 64\nslots = 64\nowners = 8\n{node}"
            f"[cluster]\ntls = off\nreplicate = outbound_domains\n{members}{limits}")


class Explanation:
    def __init__(self, line):
        (self.limit, self.share, self.reserve, self.in_use, self.cluster_in_use,
         self.session) = (int(word) for word in line.split())


class Worker:
    """A process that holds slots on one node, all for the same MX host."""

    def __init__(self, node, host="mx.example.com"):
        self.node = node
        self.held = 0
        # A new member can have a session before the cluster has agreed on its file.
        wait_for(f"the segment of {node.name}", lambda: os.path.exists(os.path.join(node.directory, node.segment + ".seg")))
        self.process = subprocess.Popen([node.holder, node.directory, node.segment, host],
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def ask(self, command):
        self.process.stdin.write(command + "\n")
        self.process.stdin.flush()
        answer = self.process.stdout.readline()
        assert answer, f"{self.node.name}: no answer to {command}"
        return answer

    def take(self, most=1):
        """@return the number of new slots."""
        before = self.held
        self.held = int(self.ask(f"take {most}"))
        return self.held - before

    def take_all(self, most=4096):
        """Take free slots, up to `most` in total. @return the number that it holds then."""
        if self.held < most:
            self.take(most - self.held)
        return self.held

    def give_back(self, keep=0):
        self.held = int(self.ask(f"give {keep}"))

    def shed(self):
        """Release what is in excess. @return the number, and the milliseconds that were left."""
        ended, left = (int(word) for word in self.ask("shed").split())
        self.held -= ended
        return ended, left

    def report(self, count):
        """The receiver says to so many of its latest connections that too many are open."""
        self.ask(f"report {count}")

    def explain(self):
        return Explanation(self.ask("explain"))

    def kill(self):
        self.process.kill()
        self.close()

    def close(self):
        if self.process.stdin.closed:
            return
        with contextlib.suppress(BrokenPipeError):  # ask() has told of that
            self.process.stdin.close()
        self.process.stdout.close()
        self.process.wait(timeout=PATIENCE)
        self.held = 0


class Node(Bridge):
    """A bridge of the build, whose files are in the cluster's directory."""

    def __init__(self, cluster, name, url):
        base = os.path.join(cluster.directory, name)
        super().__init__(base + ".ini", base + ".log")
        self.cluster, self.name, self.url = cluster, name, url
        self.segment = name
        self.directory, self.state = base, base + ".state"
        self.use_build(BUILD)
        self.level = "debug"
        os.mkdir(self.directory, 0o700)
        os.mkdir(self.state, 0o700)

    def use_build(self, build):
        """From now on, start the programs of this build."""
        self.program, self.slotshare = os.path.join(build, "bin", "slotshare-bridge"), os.path.join(build, "bin", "slotshare")
        self.holder = os.path.join(build, "tests", "bridge_holder")
        self.shmstat = (os.path.join(build, "bin", "shmstat"), "--name", self.segment, "--directory", self.directory)

    def places(self):
        """Return the lines of [node] that say where its files are."""
        return f"segment = {self.segment}\ndirectory = {self.directory}\nstate = {self.state}\n"

    def launch(self, found=True):
        """Start it without waiting. found: start a new cluster, if the node has no stored state."""
        self.run(*(["--found"] if found and not os.listdir(self.state) else []))

    def await_start(self, says="event=started"):
        wait_for(f"start of {self.name}", lambda: self.says(says) or self.ended())
        assert not self.ended(), f"{self.name} did not start, status {self.process.returncode}: {self.log()}"

    def start(self, found=True, says="event=started"):
        self.launch(found)
        self.await_start(says)
        return self

    def reload(self, text):
        """Replace its file, and send SIGHUP. @return this node"""
        self.write_config(text)
        self.process.send_signal(signal.SIGHUP)
        return self

    def ask(self, *command):
        """Run `slotshare COMMAND... --name ... --directory ...`. @return (status, output, errors)"""
        done = subprocess.run([self.slotshare, command[0], "--name", self.segment, "--directory",
                               self.directory, *command[1:]], stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, timeout=PATIENCE, check=False)
        return done.returncode, done.stdout, done.stderr

    def status(self):
        """Return the output of `slotshare status --json`."""
        code, out, errors = wait_for(f"an answer of {self.name}", lambda: (
            "is very busy" not in (done := self.ask("status", "--json"))[2] and done))
        assert code == 0, errors
        return json.loads(out)

    def committed(self):
        """Return the epochs that this bridge has committed."""
        return [int(n) for n in re.findall(r"event=config_committed epoch=(\d+)", self.log())]

    def log(self):
        with open(self.log_file, encoding="utf-8", errors="replace") as log:
            return log.read()

    def says(self, text):
        return text in self.log()

    def wait(self):
        """Wait until the bridge has ended, and put its log aside. @return its exit status."""
        status = super().wait()
        os.rename(self.log_file, f"{self.log_file}.{time.monotonic_ns()}")
        return status

    def reboot(self):
        """Remove the segment, as a reboot of the host does."""
        shutil.rmtree(self.directory)
        os.mkdir(self.directory, 0o700)


class Cluster:
    """Three nodes, or one for each of `urls`. Use it with `with`."""

    LIMITS = "[host \"mx.example.com\"]\ncluster_max_outbound_connections = 12\n"

    def __init__(self, limits=LIMITS, scheme="tcp", session="1.5", drain="2", start=True,
                 urls=None, owners=64, count=3):
        self.directory = tempfile.mkdtemp(prefix="slotshare-bridges-")
        self.workers = []
        self.options = f"session = {session}\ndrain = {drain}\n"
        self.limits = limits
        self.owners = owners
        urls = urls or [f"{scheme}://127.0.0.1:{port}" for port in free_ports(count)]
        self.nodes = [Node(self, f"mta{i}", url) for i, url in enumerate(urls, 1)]
        if scheme != "tcp":
            self.make_certificates()
        for node in self.nodes:
            node.write_config(self.config_of(node))
        if start:
            for node in self.nodes:
                node.start()

    def config_of(self, node, limits=None, members=None):
        base = os.path.join(self.directory, node.name)
        tls = {"certificate": f"{base}.pem", "key": f"{base}.key", "ca": f"{self.directory}/ca.pem"}
        head = member_config(node.name, {n.name: n.url for n in members or self.nodes},
                             f"{node.places()}counters = 1024\nslots = 4096\nowners = {self.owners}\n",
                             **(tls if node.url.startswith("tls") else {}))
        return f"{head}{self.options}{limits or self.limits}"

    def make_certificates(self):
        pki = [SLOTSHARE, "pki", "--directory", self.directory]
        for words in (["init"], *(["member", node.name] for node in self.nodes)):
            subprocess.run([*pki, *words], check=True, stdout=subprocess.DEVNULL)

    def worker(self, i, host="mx.example.com"):
        worker = Worker(self.nodes[i], host)
        self.workers.append(worker)
        return worker

    def held(self):
        return sum(w.held for w in self.workers)

    def take_until(self, workers, wanted, most):
        """Let these workers take slots until they hold `wanted` together. The whole cluster must never hold
        more than `most`. They take one each in turn, so that all have their homes before one gets a burst."""
        def step():
            while sum(worker.take() for worker in workers) and self.held() <= most:
                pass
            assert self.held() <= most, f"{self.held()} held, at most {most} allowed"
            return sum(w.held for w in workers) == wanted
        wait_for(f"{wanted} slots on {[w.node.name for w in workers]}", step)

    def coordinator(self):
        """Return the node that all running bridges consider the coordinator, or None."""
        running = [n for n in self.nodes if n.process is not None and not n.ended()]
        names = set()
        for node in running:
            told = re.findall(r"event=(?:coordinator member=(\S+)|no_coordinator)", node.log())
            names.add(told[-1] if told else "")
        return next((n for n in running if names == {n.name}), None)

    def wait_sessions(self, workers):
        wait_for("sessions", lambda: all(w.explain().session for w in workers))

    def __enter__(self):
        return self

    def __exit__(self, kind, value, trace):
        for worker in self.workers:
            worker.close()
        for node in self.nodes:
            node.stop()
        if kind is not None:
            for name in sorted(os.listdir(self.directory)):
                if ".log" in name:
                    with open(os.path.join(self.directory, name), errors="replace",
                              encoding="utf-8") as log:
                        print(f"---- {name}\n{log.read()[-6000:]}")
        shutil.rmtree(self.directory)
