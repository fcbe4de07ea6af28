#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""Cause a problem, do what `status` or `explain` advises, and see the effect that it promises.

tests/shipping/docs/advice.tsv names the test of each piece of advice. With --long, the slow tests run, too."""
import contextlib
import json
import os
import pty
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kit.bridges import BUILD, PATIENCE, Cluster, free_ports, wait_for

HOST = "mx.example.com"
LONG = "--long" in sys.argv


def poll(what, condition):
    """As wait_for(), with longer pauses, because each attempt starts a program."""
    return wait_for(what, lambda: condition() or time.sleep(0.3))


def limit(number, host=HOST):
    return f'[host "{host}"]\ncluster_max_outbound_connections = {number}\n'


ONE_SLOT = limit(1)
QUOTA = f'[host "{HOST}"]\ncluster_outbound_throttle_connections = 50/86400\n'


def environment(node):
    return {**os.environ, "SLOTSHARE_DIR": node.directory, "PATH": f"{BUILD}/bin:{os.environ['PATH']}"}


def type_on(node, command):
    """Run a command as it was printed. Return its exit status and output."""
    done = subprocess.run(shlex.split(command), env=environment(node), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, timeout=PATIENCE, check=False)
    return done.returncode, done.stdout


def on_terminal(node, command):
    """Return the lines that a command shows on a terminal of 80 columns."""
    ours, theirs = pty.openpty()
    out = b""
    with subprocess.Popen(shlex.split(command), env=environment(node), stdout=theirs), open(ours, "rb", buffering=0) as terminal:
        os.close(theirs)
        with contextlib.suppress(OSError):  # the command has ended
            while more := terminal.read(4096):
                out += more
    return out.decode().splitlines()


def ask_bridge(node, **request):
    with socket.socket(socket.AF_UNIX) as bridge, bridge.makefile("rw") as lines:
        bridge.connect(f"{node.directory}/slotshare.admin")
        print(json.dumps({"slotshare": 1, **request}), file=lines, flush=True)
        return json.loads(lines.readline())


def problems(node, kind, advice=""):
    """Return the entries of this kind. shmstat has them also while no bridge answers."""
    status, out = type_on(node, "slotshare status --json")
    status, out = (status, out) if status == 0 else type_on(node, "shmstat --json")
    return [entry for entry in (json.loads(out)["trouble"] if status == 0 else []) if entry["kind"] == kind and advice in entry["advice"]]


def appears(node, kind, advice=""):
    return poll(f"the problem {kind}", lambda: problems(node, kind, advice))[0]


def stop(node):
    node.process.send_signal(signal.SIGSTOP)
    os.waitpid(node.process.pid, os.WUNTRACED)


def ends(node, kind):
    poll(f"the end of {kind}", lambda: not problems(node, kind))


def explain(node, *words):
    return type_on(node, shlex.join(["slotshare", "explain", *(words or ("--host", HOST))]))[1].partition("\n")[0]


def advised(node, label, *words):
    """Return the command that `explain` prints after this label."""
    return re.search(f"{label}: (slotshare [^;]*)", explain(node, *words))[1]


def edit(node, old, new):
    text = Path(node.config).read_text()
    assert old in text, text
    node.write_config(text.replace(old, new))


class Case(unittest.TestCase):
    def cluster(self, count, limits=Cluster.LIMITS):
        """The segments have the default name, so that commands work as they are printed."""
        cluster = self.enterContext(Cluster(limits, count=count, start=False, session="1.5" if count == 1 else "3"))
        for node in cluster.nodes:
            node.segment = "slotshare"
            node.write_config(cluster.config_of(node))
        return cluster

    def alone(self, limits=ONE_SLOT, node_options=""):
        node = self.cluster(1).nodes[0]
        node.write_config(f"[node]\ndirectory = {node.directory}\nstate = {node.state}\n{node_options}{limits}")
        self.create_segment(node)
        return node

    def create_segment(self, node):
        self.succeeds(node, f"slotshare run --config {node.config} --host unlimited.example true")

    def succeeds(self, node, command, statuses=(0,)):
        """A busy machine can be without a coordinator for a moment. The message then says to try again."""
        status, out = poll(command, lambda: "no coordinator with a majority" not in (done := type_on(node, command))[1] and done)
        self.assertIn(status, statuses, out)
        return out


class SingleHost(Case):
    def test_drained(self):
        node = self.alone()
        self.succeeds(node, "slotshare drain")
        worker = node.cluster.worker(0)
        for command in (appears(node, "drained")["command"], advised(node, "end that")):
            self.succeeds(node, "slotshare drain")
            self.assertEqual(worker.take(), 0)
            self.succeeds(node, command)
            self.assertEqual((worker.take(), problems(node, "drained")), (1, []))
            worker.give_back()

    def test_who_has_set_an_override(self):
        node = self.alone()
        self.succeeds(node, f"slotshare override set 5 --host {HOST} --for 1h --reason 'ticket 4711'")
        self.assertRegex(self.succeeds(node, appears(node, "override")["command"]), rf"(?s){HOST}.*by \S+.*ticket 4711")

    def test_why_mail_waits(self):
        """No process waits, and no bridge watches: the mail server only tries again and again."""
        node = self.alone(limit(1) + '[limit "all"]\nhosts = *.example.com\ncluster_max_outbound_connections = 9\n')
        worker = node.cluster.worker(0)
        self.assertEqual(worker.take(2), 1)
        self.assertEqual(problems(node, "mail-waits"), [], "a refusal in the past is no waiting mail")
        with ThreadPoolExecutor() as pool:
            found = pool.submit(appears, node, "mail-waits")
            while not found.done():
                self.assertEqual(worker.take(), 0)
                time.sleep(0.1)
        with subprocess.Popen(["slotshare", "run", "--host", HOST, "--wait", "forever", "true"], env=environment(node)) as waiter:
            try:
                poll("the waiter", lambda: "for another limit" in explain(node, "all"))
                for command in (found.result()["command"], advised(node, "why", "all")):
                    self.assertIn("is full: 1 of 1 in use", self.succeeds(node, command))
            finally:
                waiter.kill()
        self.succeeds(node, advised(node, "allow more").replace("NUMBER", "2"))
        self.assertEqual(worker.take(2), 1)

    def test_no_mail_waits_once_the_waiter_has_its_slot(self):
        """The limit is still full then. One host is enough, in case a reading falls between a refusal and its wait."""
        hosts = (HOST, "other.example")
        node = self.alone("".join(limit(1, host) for host in hosts), "follow = yes\n").start()
        workers = [node.cluster.worker(0, host) for host in hosts]
        for host, worker in zip(hosts, workers):
            self.assertEqual(worker.take(), 1)
            waiter = self.enterContext(subprocess.Popen(["slotshare", "run", "--host", host, "--wait", "forever", "cat"],
                                                        env=environment(node), stdin=subprocess.PIPE))
            self.addCleanup(waiter.kill)
        poll("the waiters", lambda: [entry["wait_ms"] > 0 for entry in problems(node, "mail-waits")] == [True, True])
        for worker in workers:
            worker.give_back()
        poll("the end of a note", lambda: len(problems(node, "mail-waits")) < 2)

    def test_the_end_of_an_override(self):
        node = self.alone(limit(3))
        self.succeeds(node, f"slotshare override set 1 --host {HOST} --for 1h")
        worker = node.cluster.worker(0)
        self.assertEqual(worker.take(9), 1)
        self.succeeds(node, advised(node, "end that"))
        self.assertEqual(worker.take(9), 2)

    def test_an_unknown_counter(self):
        node = self.alone()
        self.succeeds(node, f"slotshare run --host {HOST} true")
        command = re.search("'(shmstat .*)' lists all", self.succeeds(node, "slotshare explain nothing:here", (68,)))[1]
        self.assertIn(f"host:{HOST} ", self.succeeds(node, command))

    def test_a_limit_of_each_node_is_changed_where_it_is_set(self):
        node = self.alone(f'[host "{HOST}"]\nmax_outbound_connections = 1\n')
        worker = node.cluster.worker(0)
        self.assertEqual(worker.take(2), 1)
        path, line = re.search(r"set at (\S+):(\d+)", explain(node)).groups()
        text = Path(path).read_text().splitlines()[int(line) - 1]
        edit(node, text, text.replace("1", "2"))
        self.succeeds(node, re.search("'(slotshare reload [^']*)'", self.succeeds(node, "slotshare reload", (64,)))[1])
        self.assertEqual(worker.take(2), 1)

    def test_the_installed_file_needs_no_name(self):
        node = self.alone()
        text = Path(node.config).read_text()
        node.config = f"{node.cluster.directory}/etc/slotshare/slotshare.ini"
        os.makedirs(os.path.dirname(node.config))
        node.write_config(text)
        self.succeeds(node, f"slotshare reload {node.config}")
        edit(node, limit(1), limit(3))
        self.succeeds(node, "slotshare reload")
        self.assertEqual(node.cluster.worker(0).take(9), 3)

    def test_a_file_that_its_bridge_has_refused(self):
        node = self.alone(node_options="follow = yes\n").start()
        node.reload(Path(node.config).read_text() + "[host]\n")
        command = appears(node, "file-refused", "the last good one applies")["command"]
        stop(node)  # so that only the command can load it
        edit(node, "= 1\n[host]", "= 3")
        self.succeeds(node, command)
        self.assertEqual(node.cluster.worker(0).take(9), 3)

    @unittest.skipUnless(LONG, "needs --long")
    def test_a_full_table(self):
        """Sizes belong to the segment, so the advice must say that a reload is not enough."""
        for small, large, processes, request, slots in (
                ("owners = 40\n", "owners = 99\n", (40, 45), "take", (1, 1)),
                ("owners = 8\nslots = 128\n", "owners = 8\nslots = 999\n", (1, 1), "take", (120, 300)),
                ("counters = 64\ncounters_max = 64\n", "counters = 64\ncounters_max = 999\n", (1, 1), "keep", (64, 80))):
            option = large.splitlines()[-1].split()[0]
            with self.subTest(option):
                node = self.alone("[global]\ncount_per = domain\ncluster_max_outbound_connections = 500\n" + limit(500), small)

                def fill(turn, node=node, processes=processes, request=request, slots=slots):
                    workers = [node.cluster.worker(0, "" if request == "keep" else HOST) for _ in range(processes[turn])]
                    self.assertEqual({int(worker.ask(f"{request} {slots[turn]}")) for worker in workers}, {slots[turn]})
                    return workers
                workers = fill(0)
                self.assertIn("next boot", appears(node, "table-full", f"raise {option} in [node]")["advice"])
                if option == "counters_max":
                    self.assertRegex(explain(node, "--domain", "new.example"), f"raise {option} in .node.*next boot")
                edit(node, small, large)
                for worker in workers:
                    worker.close()
                node.reboot()
                self.create_segment(node)
                fill(1)
                self.assertEqual(problems(node, "table-full"), [])

    def test_a_quota_needs_the_bridge(self):
        node = self.alone(QUOTA).start()
        worker = node.cluster.worker(0)
        wait_for("the first", worker.take)
        node.process.send_signal(signal.SIGSTOP)
        self.assertLess(worker.take_all(), 50)
        reason = json.loads(node.ask("explain", "--host", HOST, "--json")[1])["reason"]
        self.assertRegex(reason, r"must first save the count .* has room$")
        node.kill()
        self.assertIn("start slotshare-bridge if it has ended", explain(node))
        node.start()
        node.cluster.take_until([worker], 50, 50)

    def test_the_history_says_what_it_counts(self):
        node = self.alone(QUOTA).start()
        worker = node.cluster.worker(0)
        wait_for("the first", worker.take)
        poll("its history, by the name of the host", lambda: type_on(node, f"slotshare history {HOST}")[0] == 0 or worker.take() < 0)
        for command in ("slotshare history", f"slotshare history {HOST}"):
            lines = on_terminal(node, command)
            self.assertRegex("\n".join(lines), r"(?s)CONNECTIONS +DELAYS .*\nA connection can carry")
            self.assertLessEqual(max(map(len, lines)), 80)
            self.assertRegex(self.succeeds(node, command), "SENT +REFUSED ")

    def test_state_in_memory(self):
        """After the move, a boot loses nothing of the quota, and assumes nothing."""
        node = self.alone(QUOTA)
        node.prefix = ["unshare", "--map-current-user", "--keep-caps", "--mount", "sh", "-c",
                       'mount -t tmpfs -o mode=700 tmpfs "$0" && exec "$@"', node.state]
        if subprocess.run([*node.prefix, "true"], check=False).returncode != 0:
            self.skipTest("no user namespaces")
        node.start()
        appears(node, "state-in-memory", "disk")
        worker = node.cluster.worker(0)
        wait_for("a part of the quota", lambda: worker.take_all(30) == 30)
        worker.close()
        disk = self.enterContext(tempfile.TemporaryDirectory(dir="/var/tmp")) + "/state"  # /tmp can be in memory, too
        memory = os.open(f"/proc/{node.process.pid}/root{node.state}", os.O_RDONLY)
        with open(f"/proc/{node.process.pid}/ns/mnt", "rb"):  # keeps the tmpfs
            node.kill(signal.SIGTERM)
            shutil.copytree(f"/proc/self/fd/{memory}/", disk)
        os.close(memory)
        edit(node, node.state, disk)
        node.reboot()
        node.prefix = []
        node.start(found=False)
        node.cluster.take_until([node.cluster.worker(0)], 20, 20)
        self.assertIn("50 of 50", explain(node))
        self.assertEqual(problems(node, "state-in-memory") + problems(node, "quota-assumed"), [])

    def test_a_file_that_is_not_loaded(self):
        node = self.alone()
        edit(node, limit(1), limit(3))
        self.succeeds(node, appears(node, "file-refused", "load it")["command"])
        self.assertEqual((node.cluster.worker(0).take(9), problems(node, "file-refused")), (3, []))

    def test_a_refusal_ends_with_the_reload(self):
        node = self.alone().start()
        for number in 1, 3:
            node.reload(Path(node.config).read_text() + "[host]\n")
            command = appears(node, "file-refused", "the last good one applies")["command"]
            edit(node, "= 1\n[host]", f"= {number}")
            self.succeeds(node, command)
            self.assertEqual(problems(node, "file-refused"), [])

    def test_a_file_with_a_cluster(self):
        node = self.alone()
        node.write_config(node.cluster.config_of(node))
        self.assertIn("restart slotshare-bridge", appears(node, "file-refused", "start the bridge")["command"])
        node.start(found=False)
        node.cluster.take_until([node.cluster.worker(0)], 12, 12)
        ends(node, "file-refused")

    def test_a_quota_after_a_boot(self):
        node = self.alone(f'[host "{HOST}"]\ncluster_outbound_throttle_connections = 5/86400\n')
        command = re.search(r"slotshare quota set-used \S+ NUMBER", " ".join(explain(node).split()))[0]
        node.start(found=False)
        self.succeeds(node, command.replace("NUMBER", "0"))
        node.cluster.take_until([node.cluster.worker(0)], 5, 5)

    def test_more_than_the_list_shows(self):
        hosts = [f"mx{number}.example" for number in range(12)]
        node = self.alone("".join(limit(9, host) for host in hosts))
        for host in hosts:
            self.succeeds(node, f"slotshare override set 3 --host {host} --for 1h")
            node.cluster.worker(0, host).take()
        shown = self.succeeds(node, appears(node, "more")["command"])
        self.assertEqual([host for host in hosts if not re.search(rf"(?m)^host:{host} ", shown)], [])


class OneMember(Case):
    def member(self, limits=Cluster.LIMITS):
        return self.cluster(1, limits).nodes[0].start()

    def test_a_dead_bridge(self):
        node = self.member()
        node.kill()
        self.assertRegex(self.succeeds(node, "slotshare status", (69,)), "the bridge is dead.*start it: systemctl start slotshare-bridge")
        node.start()
        ends(node, "bridge-dead")
        node.cluster.wait_sessions([node.cluster.worker(0)])

    def waits_to_start(self, node, advice):
        node.run()
        return poll(advice, lambda: re.search(f"(?s)waits to start.*{advice}.*", type_on(node, "slotshare status")[1]))[0]

    def test_the_port_is_in_use(self):
        node = self.cluster(1).nodes[0]
        with socket.create_server(("127.0.0.1", int(node.url.rpartition(":")[2]))):
            self.waits_to_start(node, "stop it, or choose another port")
        wait_for("its start", lambda: node.says("event=started"))

    def test_the_address_is_not_of_this_host(self):
        """As behind NAT."""
        node = self.cluster(1).nodes[0]
        edit(node, "127.0.0.1", "192.0.2.1")
        self.waits_to_start(node, "set listen = URL in")
        edit(node, "[cluster]", f"listen = {node.url}\n[cluster]")
        wait_for("its start", lambda: node.says("event=started"))

    def test_a_removed_segment(self):
        node = self.member()
        worker = node.cluster.worker(0)
        wait_for("a slot", worker.take)
        node.kill()
        os.unlink(f"{node.directory}/slotshare.seg")
        command = re.search(r"\((grep .*) lists them", self.waits_to_start(node, "or end these processes"))[1]
        listed = subprocess.run(command, shell=True, capture_output=True, text=True, check=False).stdout
        self.assertIn(f"/proc/{worker.process.pid}/maps", listed)
        worker.kill()
        wait_for("its start", lambda: node.says("event=started"))
        node.cluster.take_until([node.cluster.worker(0)], 12, 12)

    def test_too_many_overrides(self):
        node = self.member()
        wait_for("a session", lambda: node.status()["session"])
        hosts = [f"mx{number}.example" for number in range(3700)]
        until = int(time.time()) + 3600
        for first in range(0, len(hosts), 100):  # a command for each would take minutes
            text = "[changes]\nversion = 1\n" + "".join(
                f'[override host "{host}"]\nlimit = 2\nuntil = {until}\nms = 3600000\nchanged = 1 slotshare\n'
                for host in sorted(hosts[first:first + 100]))
            wait_for("a batch", lambda text=text: "digest" in ask_bridge(node, command="change", changes=text))
        appears(node, "table-full", "put them into the file, and clear them")
        edit(node, Cluster.LIMITS, Cluster.LIMITS + "".join(limit(2, host) for host in hosts))
        self.succeeds(node, "slotshare reload --wait 150")
        self.succeeds(node, "slotshare override clear --all --wait 150")
        ends(node, "table-full")
        node.cluster.take_until([node.cluster.worker(0, hosts[-1])], 2, 2)
        self.succeeds(node, "slotshare override set 1 --host further.example --for 1h --wait 150")

    def test_a_certificate_that_expires(self):
        """The running bridge loads the new one by itself."""
        cluster = self.enterContext(Cluster(scheme="tls+tcp", count=1, start=False))
        node = cluster.nodes[0]
        node.segment = "slotshare"
        node.write_config(cluster.config_of(node))

        def renew(options):
            for ending in (".key", ".pem"):
                Path(cluster.directory, node.name + ending).unlink()
            self.succeeds(node, f"slotshare pki --directory {cluster.directory} {options} member {node.name}")
        renew("--days 5")
        appears(node.start(), "certificate", "make a new one, with slotshare pki")
        renew("")
        ends(node, "certificate")

    def test_a_file_with_errors(self):
        node = self.member()
        edit(node, "= 12", "= five")
        self.succeeds(node, "slotshare reload", (78,))
        command = appears(node, "file-refused", "the last good one applies")["command"]
        worker = node.cluster.worker(0)
        self.assertEqual(worker.explain().limit, 12)
        edit(node, "= five", "= 5")
        self.succeeds(node, command, (0, 75))
        wait_for("the new limit", lambda: worker.explain().limit == 5)
        ends(node, "file-refused")

    def test_a_state_directory_that_was_removed(self):
        for is_restored in (True, False):
            node = self.member()
            stop(node)  # so that it writes no file meanwhile
            shutil.copytree(node.state, f"{node.state}.backup")
            shutil.rmtree(node.state)
            node.process.send_signal(signal.SIGCONT)
            poll("the advice", lambda node=node: any(
                "Restore it and restart the bridge; or end the workers" in entry["cost"] for entry in problems(node, "state")))
            node.kill()
            if is_restored:
                os.rename(f"{node.state}.backup", node.state)
            else:
                node.reboot()
            node.start(found=False)
            edit(node, "= 12", "= 13")
            self.succeeds(node, "slotshare reload --wait 150")
            self.assertEqual(problems(node, "state"), [])


class Members(Case):
    def started(self, cluster):
        for node in cluster.nodes:
            node.start()
        workers = [cluster.worker(i) for i in range(len(cluster.nodes))]
        cluster.wait_sessions(workers)
        return cluster.nodes, workers

    def test_a_member_is_down(self):
        """Either piece of advice lets the others use the whole limit again."""
        cluster = self.cluster(3)
        (one, two, three), workers = self.started(cluster)
        for node in (two, three):
            node.kill()
        for node in (two, three):
            poll("the advice", lambda node=node: node.name in [
                entry["node"] for entry in problems(one, "down", "no majority is in contact here: start it")])
        appears(one, "no-session", "more than half")
        self.assertIn("mta1: no session since", self.succeeds(one, poll("explain", lambda: (
            workers[0].take_all(), re.search("why: (slotshare status)", explain(one)))[1])[1]))
        workers[0].give_back()
        two.start()
        ends(one, "no-session")
        command = "slotshare member remove mta3 --dead"
        (entry,) = poll("the advice", lambda: problems(one, "down", command))
        self.assertRegex(entry["text"], r"^mta3 is down or cut off .*test the network: nc -vz \S+ \d+$")
        self.succeeds(one, f"{command} --wait 150")
        cluster.take_until(workers[:2], 12, 12)
        ends(one, "down")

    @unittest.skipUnless(LONG, "needs --long")
    def test_a_member_has_missed_a_commit(self):
        """It was removed as dead, and comes back although the operator has promised otherwise."""
        cluster = self.cluster(3)
        (one, two, three), workers = self.started(cluster)
        three.kill()
        workers[2].close()
        for node in (one, two):
            node.reload(cluster.config_of(node, members=[one, two]))
        poll("its removal", lambda: type_on(one, "slotshare member remove mta3 --dead --wait 5") and one.status()["epoch"] > 1)
        three.start()
        for node in (one, two):
            node.reload(cluster.config_of(node, limit(15)))
        poll("the advice", lambda: "copy their file, except [node], and reload" in type_on(three, "slotshare status")[1])
        three.write_config(cluster.config_of(three, limit(15)))
        self.succeeds(three, "slotshare reload --wait 150")
        cluster.take_until([cluster.worker(2)], 15, 15)

    @unittest.skipUnless(LONG, "needs --long")
    def test_too_many_contended_counters(self):
        """One node wants a slot beyond its base share of 2, for each of more domains than its bridge has room for."""
        cluster = self.cluster(3, "[global]\ncount_per = domain\ncluster_max_outbound_connections = 6\n")
        for node in cluster.nodes:
            node.level = "info"
        (one, _, _), _ = self.started(cluster)
        first, second, third = (cluster.worker(0, "") for _ in range(3))
        poll("the base shares", lambda: first.explain().share == 2)
        self.assertEqual([int(worker.ask("keep 1100")) for worker in (first, second)], [1100, 1100])
        poll("the advice", lambda: third.ask("names 1100") and problems(one, "table-full", "raise counters in [node], and restart"))
        for node in cluster.nodes:
            edit(node, "counters = 1024", "counters = 4096")
            node.kill(signal.SIGTERM)
            node.start()
        poll("a third slot of each domain", lambda: third.ask("names 1100").split()[0] == "1100")
        self.assertEqual(problems(one, "table-full", "raise counters in"), [])

    def test_another_file(self):
        cluster = self.cluster(2)
        (one, two), workers = self.started(cluster)
        two.reload(cluster.config_of(two, limit(60)))
        command = appears(one, "files-differ", "correct the file there")["command"]
        why = poll("the reason", lambda: workers[0].take_all() and
                   re.search("no limit can rise while [^;]*: (slotshare [^;]*)", explain(one)))
        poll("the member", lambda: "mta2 has a different configuration" in self.succeeds(one, why[1]))
        two.write_config(cluster.config_of(two))
        self.succeeds(two, command, (0, 75))
        self.succeeds(one, f"slotshare override set 14 --host {HOST} --for 1h --wait 150")
        cluster.take_until(workers, 14, 14)
        ends(one, "files-differ")

        # A file that another member has replaced is outdated.
        one.write_config(cluster.config_of(one, limit(12) + limit(3, "other.example")))
        self.succeeds(one, "slotshare reload --all --wait 150")
        poll("the advice", lambda: "copy the file of the member that has sent it" in self.succeeds(two, "slotshare status --verbose"))
        sent_by = "  sent by    mta1; change limits there, with: slotshare reload --all\n"
        poll("the member", lambda: sent_by in self.succeeds(two, "slotshare status --verbose"))
        edit(one, "= 12", "= 13")
        self.succeeds(one, "slotshare reload --all --wait 150")
        two.write_config(cluster.config_of(two, limit(13) + limit(3, "other.example")))
        self.assertNotIn("outdated", self.succeeds(two, "slotshare status --verbose"))
        self.succeeds(two, "slotshare reload --all --wait 150")

    def test_without_a_majority_nobody_gets_the_connections(self):
        (one, two), _ = self.started(self.cluster(2))
        two.kill()
        self.assertIn("keep to their reserves", appears(one, "down")["text"])

    def test_an_outdated_file_is_blamed_before_the_sent_one_is_committed(self):
        """The dead member delays each commit. The outdated file gets the lower digest, which wins other ties."""
        cluster = self.cluster(3)
        (one, two, three), _ = self.started(cluster)
        three.kill()
        edit(one, "= 12", "= 14")
        self.succeeds(one, "slotshare reload --all --wait 0", (75,))
        sent = one.status()["pending"]["digest"]
        poll("the sent file", lambda: two.status().get("pending", {}).get("digest") == sent)
        for number in range(1, 200):
            two.write_config(cluster.config_of(two, limit(12) + limit(number, "other.example")))
            self.succeeds(two, "slotshare reload --wait 0", (75,))
            if two.status()["pending"]["digest"] < sent:
                break
        for node in one, two:
            self.assertEqual(appears(node, "files-differ")["node"], "mta2")

    def test_the_sender_of_a_file_is_not_the_last_to_load_one(self):
        cluster = self.cluster(3)
        (one, two, three), _ = self.started(cluster)
        edit(one, "= 12", "= 14")
        self.succeeds(one, "slotshare reload --all --wait 150")
        edit(three, "= 12", "= 15")
        self.succeeds(three, "slotshare reload --wait 0", (0, 75))
        poll("the third file", lambda: "file of mta3" in self.succeeds(two, "slotshare changes"))
        self.assertIn("sent by    mta1;", self.succeeds(two, "slotshare status --verbose"))

    def test_a_proposal_that_a_sent_file_displaces_is_not_in_force(self):
        cluster = self.cluster(2)
        (one, two), _ = self.started(cluster)
        two.write_config(cluster.config_of(two, limit(12) + limit(3, "other.example")))
        self.succeeds(two, "slotshare reload --wait 0", (75,))
        edit(one, "= 12", "= 14")
        self.succeeds(one, "slotshare reload --all --wait 150")
        changes = json.loads(self.succeeds(two, "slotshare changes --json other.example"))["changes"]
        self.assertEqual(changes[-1]["state"], "replaced")

    def test_a_reload_on_one_member(self):
        cluster = self.cluster(2)
        (one, two), workers = self.started(cluster)
        edit(one, "= 12", "= 14")
        poll("the advice", lambda: any("add --all" in line for line in on_terminal(one, "slotshare reload --wait 0")))
        self.succeeds(one, "slotshare reload --all --wait 150")
        cluster.take_until(workers, 14, 14)
        poll("the older file", lambda: "its own file is older" in " ".join(on_terminal(two, "slotshare status")))
        lines = re.search(r"(?ms)^file.*outdated.*^in force", "\n".join(on_terminal(two, "slotshare status --verbose")))[0].splitlines()
        self.assertEqual([line for line in lines if len(line) > 80 and " " in line.strip()], [])

    def test_a_command_waits_as_long_as_it_was_told(self):
        """A slow disk can stall the bridge during a commit for longer than one request waits."""
        cluster = self.cluster(2)
        (one, two), _ = self.started(cluster)
        edit(one, "= 12", "= 14")
        with ThreadPoolExecutor() as pool:
            reloading = pool.submit(self.succeeds, one, "slotshare reload --wait 170")
            poll("the proposal", lambda: "pending" in one.status())
            one.process.send_signal(signal.SIGSTOP)
            time.sleep(6)
            one.process.send_signal(signal.SIGCONT)
            two.reload(cluster.config_of(two, limit(14)))
            reloading.result()

    def test_a_removed_member(self):
        cluster = self.cluster(3)
        (one, _, three), workers = self.started(cluster)
        self.succeeds(one, "slotshare member remove mta3 --wait 150")
        appears(three, "no-session", "slotshare member add")
        self.assertEqual((len(problems(three, "no-session")), workers[2].take()), (1, 0))
        self.succeeds(one, f"slotshare member add mta3 {three.url} --wait 150")
        cluster.take_until(workers[2:], 12, 12)
        ends(three, "no-session")

    def test_a_cut_link(self):
        cluster = self.cluster(3)
        three = cluster.nodes[2]
        wrong = f"tcp://127.0.0.1:{free_ports(1)[0]}"
        edit(cluster.nodes[1], three.url, wrong)
        (one, two, _), _ = self.started(cluster)
        # The links that work are silent, too, until both of their ends have started.
        entry, = poll("the cut link", lambda: [entry for entry in problems(one, "cut-link", "test on mta2") if "mta3" in entry["text"]])
        *command, host, port = entry["command"].split()
        self.assertEqual(command, ["nc", "-vz"])
        with self.assertRaises(ConnectionRefusedError):
            socket.create_connection((host, int(port)))
        edit(two, wrong, three.url)
        self.succeeds(two, "slotshare reload", (0, 75))
        ends(one, "cut-link")


def run_side_by_side(argv):
    """The tests mostly wait, and share nothing."""
    class Suite(unittest.TestSuite):
        def run(self, result, debug=False):
            with ThreadPoolExecutor(3) as pool:
                list(pool.map(lambda test: test(result), self))
            return result
    loader = unittest.TestLoader()
    loader.suiteClass = Suite
    unittest.main(argv=argv, testLoader=loader)


if __name__ == "__main__":
    run_side_by_side([word for word in sys.argv if word != "--long"])
