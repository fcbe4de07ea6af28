# SPDX-License-Identifier: MIT
"""Install another build of slotshare over the running one, as its packages do, while new mail comes in all the time."""

import random
import subprocess
import time

from kit.servers.cluster import Problem

PER_SECOND = 3  # new messages on each node
PATIENCE = 1800  # seconds; mail that was put off comes again after minutes
STOP = 10  # seconds that systemd gives a bridge


def restart_bridge(bridge):
    """What the package's script has systemd do."""
    if bridge.process:
        bridge.process.terminate()
        try:
            bridge.process.wait(STOP)
        except subprocess.TimeoutExpired:
            bridge.kill()
        bridge.run()


class Upgrade:
    """Of some nodes of a cluster, one by one."""

    def __init__(self, cluster, nodes, mail):
        self.cluster, self.nodes, self.mail = cluster, nodes, mail
        self.queued, self.next = {}, time.monotonic()

    def feed(self):
        """Queue what is due. A slow machine gets less, so that time remains for the rest."""
        if time.monotonic() < self.next:
            return
        for node in self.nodes:
            made = self.cluster.plan.messages(node.number, 100, self.mail, f"flow{len(self.queued)}-")
            made = random.sample(made, PER_SECOND)
            node.queue(made)
            self.queued.update(dict.fromkeys((identity for identity, _, _ in made), time.monotonic()))
            self.cluster.sent.update({identity: recipient.partition("@")[2] for identity, _, recipient in made})
        self.next = time.monotonic() + 1

    def until(self, what, condition):
        """Wait, with new mail all the time."""
        looked = 0.0

        def done():
            nonlocal looked
            self.feed()
            for node in self.nodes:
                if node.bridge.process and node.bridge.ended():
                    raise Problem(f"the bridge of {node.name} ended with status {node.bridge.wait()}")
            if time.monotonic() - looked < 1:
                return False
            looked = time.monotonic()
            return condition()
        self.cluster.until(what, done, PATIENCE)

    def arrived(self, node, count):
        """Has so much mail arrived that was queued on this node from now on?"""
        old = set(self.queued)
        return lambda: sum(f"-n{node.number}x" in identity and identity not in old
                           for identity in self.cluster.arrived()[0]) >= count

    def run(self, build):
        cluster = self.cluster
        for node in self.nodes:
            self.until(f"mail of {node.name} arrives", self.arrived(node, 30))
        for node in self.nodes:
            began = time.monotonic()
            node.install(build)
            restart_bridge(node.bridge)
            cluster.log(f"{node.name}: the next version is installed")
            self.until(f"{node.name} has a segment of the next version",
                       node.bridge.has_session if node.bridge.process else node.bridge.stat)
            cluster.log(f"{node.name}: it has its segment after {time.monotonic() - began:.0f} s")
            self.until(f"new mail of {node.name} arrives", self.arrived(node, 30))
            cluster.log(f"{node.name}: new mail arrives after {time.monotonic() - began:.0f} s")
        cluster.await_delivery(PATIENCE)
        cluster.run(0.3)
        late = self.delays()
        cluster.log(f"all queues are empty. Of {len(late)} messages, {sum(delay > 60 for delay in late)} took more than "
                    f"a minute, and the last one {late[-1]:.0f} s")

    def delays(self):
        """Seconds from the queue to the receiver."""
        with open(self.cluster.arrived_file, encoding="ascii") as log:
            return sorted(float(line.split()[3]) - self.queued[line.split()[0]] for line in log
                          if line.split()[0] in self.queued)
