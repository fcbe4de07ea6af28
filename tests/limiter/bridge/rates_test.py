#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Rates in a cluster: no window has more starts than the limit, while all nodes begin what they can,
a host starts again and forgets what it had begun, and the limit comes down."""
import time
import unittest

from kit.bridges import Cluster, wait_for

HOST = "mx.example.com"
SECONDS = 2


def limit(number, seconds=SECONDS):
    return f'[host "{HOST}"]\ncluster_outbound_throttle_connections = {number}/{seconds}\n'


class Rates(unittest.TestCase):
    def setUp(self):
        self.starts = []  # the time before and after each, and its worker

    def begin(self, workers):
        """Each begins what it can, one by one. @return how many have begun since setUp()."""
        for worker in workers:
            got = 1
            while got:
                before = time.monotonic()
                got = worker.take()
                if got:
                    self.starts.append((before, time.monotonic(), worker))
            worker.give_back()
        return len(self.starts)

    def begin_more(self, workers, count):
        wanted = len(self.starts) + count
        wait_for(f"{count} more", lambda: self.begin(workers) >= wanted)

    def check(self, number, since=0.0):
        starts = sorted(start[:2] for start in self.starts if start[0] > since)
        self.assertGreater(len(starts), number)
        for first, last in zip(starts, starts[number:]):
            self.assertGreater(last[1] - first[0], SECONDS)

    def restart(self, cluster, workers, busy=3):
        """Restart the first host, and wait until it begins something. busy: so many hosts try meanwhile"""
        workers[0].kill()
        cluster.nodes[0].kill()
        cluster.nodes[0].reboot()
        cluster.nodes[0].start()
        workers[0] = cluster.worker(0)
        wait_for("a start on that node", lambda: self.begin(workers[:busy]) and
                 any(start[2] is workers[0] for start in self.starts))

    def test_a_day(self):
        """The bridge has stored what the host had begun, so the host continues after a restart. Other
        members wait for no start."""
        with Cluster(limit(900, 86400)) as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            wait_for("the first start", workers[0].take)
            self.restart(cluster, workers, busy=1)  # the others could use the whole day before it is back
            for _ in range(50):
                self.begin(workers)
                time.sleep(0.02)
            self.assertLess(len(self.starts), 900)  # because there was one before
            cluster.nodes[0].ask("drain", "--node", "mta3", "--wait", "0")
            wait_for("the commit", lambda: all(n.status()["epoch"] == 2 for n in cluster.nodes))

    def test_members_change(self):
        """The others get the part of a drained node when its starts count no more."""
        with Cluster(limit(12)) as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            epoch = 1
            for command in "drain", "resume":
                self.begin_more(workers, 20)
                cluster.nodes[0].ask(command, "--node", "mta3", "--wait", "0")
                epoch += 2
                wait_for("the second commit", lambda: self.begin(workers) and
                         all(node.status()["epoch"] == epoch for node in cluster.nodes))
                self.begin_more(workers[:2], 30)
            self.begin_more(workers[2:], 30)
            self.check(12)

    def test_every_window(self):
        with Cluster(limit(12)) as cluster:
            nodes = cluster.nodes
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            self.begin_more(workers, 40)
            # What one node does not want, another one has.
            self.begin_more(workers[:1], 30)
            # Its host restarts, and does not know what has begun.
            self.restart(cluster, workers)
            self.check(12)
            # A lower limit waits for nobody, and from the commit on no more begin than it allows.
            for node in nodes:
                node.reload(cluster.config_of(node, limit(6)))
            wait_for("the commit", lambda: self.begin(workers) and
                     all(node.status()["epoch"] == 2 for node in nodes))
            lower = time.monotonic()
            self.begin_more(workers, 20)
            self.check(12)
            self.check(6, lower)


if __name__ == "__main__":
    unittest.main(verbosity=2)
