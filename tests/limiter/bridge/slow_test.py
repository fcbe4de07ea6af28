#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""A member that does not read its messages, while all nodes want slots of a thousand counters. The memory for it is
limited, and the others continue. So does the slow member when it reads again."""
import select
import signal
import socket
import threading
import time
import unittest
from urllib.parse import urlsplit

from kit.bridges import Cluster, PATIENCE, wait_for
from flood_test import MEGABYTE, SANITIZED, memory

COUNTERS = 1000
ROUNDS = 25
LIMITS = Cluster.LIMITS + "[global]\ncluster_max_outbound_connections = 1\n"


class Relay:
    """A relay between a client and a port. It can stop or slow down what the client receives."""

    def __init__(self, port):
        self.target, self.pairs = port, {}
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.most = None  # bytes per 0.1 s; 0: nothing; None: no limit
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def accept(self):
        near, far = self.listener.accept()[0], socket.socket()
        far.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)  # so that it is full soon
        far.settimeout(PATIENCE)
        try:
            far.connect(("127.0.0.1", self.target))
        except OSError:
            near.close()
            far.close()
            return
        near.settimeout(PATIENCE)
        self.pairs[near], self.pairs[far] = (far, False), (near, True)

    def pump(self, one):
        other, incoming = self.pairs[one]
        try:
            data = one.recv(self.most if incoming and self.most else 65536)
            if data:
                other.sendall(data)
                return
        except OSError:
            pass
        for end in (one, other):
            del self.pairs[end]
            end.close()

    def run(self):
        while not self.stopping.is_set():
            wanted = [one for one, (_, incoming) in self.pairs.items()
                      if not incoming or self.most != 0]
            ready = select.select([self.listener, *wanted], [], [], 0.05)[0]
            for one in ready:
                if one is self.listener:
                    self.accept()
                elif one in self.pairs:
                    self.pump(one)
            if self.most:
                time.sleep(0.1)
        for one in [self.listener, *self.pairs]:
            one.close()

    def stop(self):
        self.stopping.set()
        self.thread.join()


class Slow(unittest.TestCase):
    def fight(self, workers, rounds=ROUNDS):
        """Let each node try every counter repeatedly. Most tries are refused."""
        refused = 0
        for _ in range(rounds):
            for worker in workers:
                given, full, no_room = (int(n) for n in worker.ask(f"names {COUNTERS}").split())
                self.assertEqual((given + full, no_room), (COUNTERS, 0))
                refused += full
            time.sleep(0.1)
        self.assertGreater(refused, 0)

    def goes_on(self, cluster, workers, slow):
        """Check that the others have their slots meanwhile, with little memory for it, and then that all is normal."""
        busy = workers[:2]
        self.fight(workers, 5)
        before = [memory(node) for node in cluster.nodes[:2]]
        slow(True)
        self.fight(busy)
        cluster.wait_sessions(busy)  # a slow host may have lost its session under the load
        grown = [memory(node) - was for node, was in zip(cluster.nodes, before)]
        print(f"memory of the others: {before} kB, {grown} kB more", flush=True)
        if not SANITIZED:
            self.assertLess(max(grown), 16 * MEGABYTE)
        slow(False)
        cluster.wait_sessions(workers)
        cluster.take_until(workers, 12, 12)
        wait_for("the sum everywhere", lambda: all(w.explain().cluster_in_use == 12
                                                   for w in workers))
        for node in cluster.nodes:
            self.assertFalse(node.ended(), node.log())

    def cluster(self):
        cluster = Cluster(limits=LIMITS, start=False)
        for node in cluster.nodes:
            node.level = "info"
            node.write_config(cluster.config_of(node).replace("counters = 1024",
                                                              "counters = 4096"))
        return cluster

    def start(self, cluster):
        for node in cluster.nodes:
            node.start()
        workers = [cluster.worker(i) for i in range(3)]
        cluster.wait_sessions(workers)
        return workers

    def test_stopped(self):
        """Stop a bridge, and continue it."""
        with self.cluster() as cluster:
            third = cluster.nodes[2]
            workers = self.start(cluster)
            self.goes_on(cluster, workers, lambda stop: third.process.send_signal(
                signal.SIGSTOP if stop else signal.SIGCONT))

    def relayed(self, most):
        """Let the third node receive through a relay, and then only `most` bytes at a time."""
        with self.cluster() as cluster:
            third = cluster.nodes[2]
            relays = [Relay(urlsplit(node.url).port) for node in cluster.nodes[:2]]
            text = cluster.config_of(third).replace("counters = 1024", "counters = 4096")
            for node, relay in zip(cluster.nodes, relays):
                text = text.replace(node.url, f"tcp://127.0.0.1:{relay.port}")
            third.write_config(text)

            def slow(begin):
                for relay in relays:
                    relay.most = most if begin else None
            try:
                self.goes_on(cluster, self.start(cluster), slow)
            finally:
                for relay in relays:
                    relay.stop()

    def test_nothing_comes_through(self):
        self.relayed(0)

    def test_little_comes_through(self):
        self.relayed(512)


if __name__ == "__main__":
    unittest.main()
