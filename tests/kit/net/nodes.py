# SPDX-License-Identifier: MIT
"""Clusters of real bridges and workers in namespaces, each node with a segment of its own."""
import os
import shutil
import signal
import subprocess
import time

from kit.bridges import Cluster, PATIENCE, SLOTSHARE, wait_for
from kit.net.history import History, WORKER, now

INSTANCES = 2
RESERVE = 25


def limits_text(limits):
    return "".join(f'[host "c{i}.example.com"]\ncluster_max_outbound_connections = {limit}\n'
                   for i, limit in enumerate(limits))


class NetCluster(Cluster):
    """Nodes in the hosts of a network, with one counter for each of `limits`.

    threads: how many slots of each counter a node can want. founders: the first nodes, if others come and go by
    themselves. Change nodes only through these methods, so that the history knows which processes were killed, and
    when."""

    receiver = None  # address on each host where workers connect with their slots

    def __init__(self, network, limits, threads, session=1.5, drain=2, scheme="tcp", founders=None):
        self.network = network
        self.joins = f"member mta* = {scheme}://10.1.0.*:7946\n" if founders else ""
        self.limit_list = limits
        super().__init__(limits=limits_text(limits), scheme=scheme, session=str(session),
                         drain=str(drain), start=False, owners=1024,
                         urls=[f"{scheme}://{host.address}:7946" for host in network.hosts])
        first = self.nodes[:founders]
        self.file_limits, self.file_members = limits, first
        self.session, self.drain = session, drain
        self.threads = threads
        self.history = None
        self.new_history()
        for node, host in zip(self.nodes, network.hosts):
            node.prefix, node.level = host.prefix(), "info"
            node.write_config(self.config_of(node, members=first))
        for node in first:
            node.launch()  # without waiting, so that all start together
        for node in first:
            node.await_start()
        wait_for("a coordinator", self.coordinator)
        for i in range(len(first)):
            self.hire(i)

    def config_of(self, node, limits=None, members=None):
        text = super().config_of(node, limits, members)
        return text.replace("[cluster]\n", "[cluster]\n" + self.joins, 1)

    def expiry(self):
        """Return T + D + G in seconds: after this time, the part of a lost node is free."""
        return self.session + self.drain + 2

    def reserve(self, counter):
        return RESERVE * self.limit_list[counter] // 100 // len(self.nodes)

    # Workers.

    def new_history(self):
        """Make a new history. No worker may run."""
        if self.history is not None:
            self.history.close()
        self.history = History(os.path.join(self.directory, "history"), len(self.nodes),
                               self.threads, INSTANCES)
        self.crew = [[] for _ in self.nodes]  # processes of each node, with their places

    def hire_one(self, i, instance):
        node = self.nodes[i]
        place = self.history.new_place(i)
        command = [WORKER, self.history.path, node.directory, node.segment, str(i), str(instance), str(place)]
        if self.receiver:
            command = [*node.prefix, *command, self.receiver]
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL)
        return process, place

    def hire(self, i):
        self.crew[i] = [self.hire_one(i, instance) for instance in range(INSTANCES)]

    def at_work(self, i):
        """Have all workers of a node opened its segment?"""
        for process, _ in self.crew[i]:
            with open(f"/proc/{process.pid}/maps", encoding="utf-8") as maps:
                if self.nodes[i].directory not in maps.read():
                    return False
        return True

    def replace_one(self, i, instance):
        """Kill a worker process, and start another one."""
        process, place = self.crew[i][instance]
        self.history.died(place)
        process.kill()
        process.wait()
        self.crew[i][instance] = self.hire_one(i, instance)

    def fire(self, i):
        """Kill all workers of a node. @return when."""
        for process, place in self.crew[i]:
            self.history.died(place)
            process.kill()
        at = now()
        for process, _ in self.crew[i]:
            process.wait()
        self.crew[i] = []
        return at

    def want(self, demands, counter=0):
        """Set the demand of each node. @return when."""
        for i, demand in enumerate(demands):
            self.history.want(i, counter, demand)
        return now()

    # Nodes.

    def lose_node(self, i):
        """Kill a host: its bridge, its workers, and everything in its memory. @return when."""
        node = self.nodes[i]
        node.process.kill()
        at = self.fire(i)
        node.kill()
        node.reboot()
        return at

    def boot(self, i):
        self.nodes[i].start()
        self.hire(i)

    def join(self, indexes):
        """Start new nodes, which nobody has announced."""
        for i in indexes:
            self.nodes[i].run()
        for i in indexes:
            self.nodes[i].await_start()
            self.hire(i)

    def leave(self, indexes):
        """End nodes in order, at the same time: first their mail, then their bridges. Nothing remains of them."""
        for i in indexes:
            self.fire(i)
        for i in indexes:
            self.nodes[i].process.send_signal(signal.SIGTERM)
        for i in indexes:
            node = self.nodes[i]
            status = node.wait()
            assert status == 0, f"{node.name} ended with status {status}"
            node.reboot()
            shutil.rmtree(node.state)
            os.mkdir(node.state, 0o700)

    def index(self, node):
        return self.nodes.index(node)

    # The file.

    def load(self, limits=None, members=None):
        """Change some values in the files of all nodes. A bridge that is stopped reads its file when it continues,
        and one that was killed when it starts."""
        self.file_limits = limits or self.file_limits
        self.file_members = members or self.file_members
        for node in self.nodes:
            text = self.config_of(node, limits_text(self.file_limits), self.file_members)
            node.write_config(text) if node.ended() else node.reload(text)

    def agreed(self):
        """@return the epoch, if all have committed their files; None"""
        try:
            told = [node.status() for node in self.nodes]
        except AssertionError:  # a bridge that has just ended
            return None
        same = {status["digest"] for status in told}
        settled = len(same) == 1 and not any("pending" in s or s["file_later"] for s in told)
        return max(s["epoch"] for s in told) if settled else None

    # The end, and the truth.

    def check(self):
        """Check that no worker failed or ended."""
        assert not self.history.broken(), "a worker saw what must not be"
        for i, node in enumerate(self.nodes):
            for process, _ in self.crew[i]:
                assert process.poll() is None, f"a worker of {node.name} ended"

    def stop(self):
        """End all workers properly, so that the history is complete."""
        self.check()
        self.history.head.stop = 1
        for crew in self.crew:
            for process, _ in crew:
                status = process.wait(timeout=PATIENCE)
                assert status == 0, f"a worker ended with status {status}"
        self.crew = [[] for _ in self.nodes]
        assert not self.history.broken(), "a worker saw what must not be"

    def overshoot(self):
        """@return a line for each counter that was over its limit; the most held of each; slots taken."""
        lines, peaks, taken = [], [], 0
        for i, limit in enumerate(self.limit_list):
            slots, peak, instants, _ = self.history.ask("over", i, limit)
            peaks.append(peak)
            taken += slots
            if instants:
                lines.append(f"OVER: c{i}, limit {limit}: {peak} held; at {instants} instants")
        return lines, peaks, taken

    def __exit__(self, kind, value, trace):
        for crew in self.crew:
            for process, _ in crew:
                process.kill()
                process.wait()
        for node in self.nodes:
            if node.process is not None and not node.ended():
                node.process.send_signal(signal.SIGCONT)
        self.history.close()
        super().__exit__(kind, value, trace)


def sleep_until(at_ns):
    time.sleep(max(0, at_ns - now()) / 1e9)
