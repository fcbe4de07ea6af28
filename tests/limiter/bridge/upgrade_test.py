#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Bridges and workers of different versions: this one, one with another patch number, and one that acts as the next
version, with additional fields in its messages, additional keys in its overrides, other defaults, and another layout of
the segment."""
import os
import shutil
import signal
import struct
import subprocess
import tempfile
import unittest

from kit.bridges import BUILD, HOLDER, SLOTSHARE, Cluster, Worker, wait_for

LIMIT = 12
PATCHED = os.path.join(BUILD, "tests", "bridge_patched")
NEXT = os.path.join(BUILD, "tests", "bridge_next")
NEXT_HOLDER = os.path.join(BUILD, "tests", "bridge_next_holder")


class Upgrade(unittest.TestCase):
    def take_until(self, cluster, workers, wanted):
        def step():
            for worker in workers:
                worker.take_all()
                self.assertLessEqual(cluster.held(), LIMIT)
            return sum(w.held for w in workers) == wanted
        wait_for(f"{wanted} slots on {[w.node.name for w in workers]}", step)

    def moves(self, cluster, workers):
        """Let each node take all slots in turn."""
        for busy in workers:
            for worker in workers:
                worker.give_back()
            cluster.wait_sessions(workers)
            self.take_until(cluster, [busy], LIMIT)
        for worker in workers:
            worker.give_back()

    def understood(self, cluster):
        """Check that no message was refused."""
        for node in cluster.nodes:
            for name in sorted(os.listdir(cluster.directory)):
                if name.startswith(node.name + ".log"):
                    with open(os.path.join(cluster.directory, name), encoding="utf-8") as log:
                        self.assertNotIn("message_refused", log.read(), name)

    def make_next(self, node):
        node.program, node.holder = NEXT, NEXT_HOLDER

    def another_leads(self, cluster):
        """Restart the coordinator. @return the node that is the coordinator then"""
        leader = wait_for("a coordinator", cluster.coordinator)
        leader.kill(signal.SIGTERM)
        other = wait_for("another coordinator", cluster.coordinator)
        leader.start()
        return other

    def test_mixed(self):
        """This version and the next one work in one cluster, and each can be the coordinator."""
        with Cluster(start=False) as cluster:
            self.make_next(cluster.nodes[0])
            for node in cluster.nodes[1:]:
                node.start()
            cluster.nodes[0].start(found=False)  # its defaults differ, so it follows the others
            self.committed(cluster, 1)
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            self.moves(cluster, workers)
            led = {wait_for("a coordinator", cluster.coordinator).program}
            while len(led) < 2:
                led.add(self.another_leads(cluster).program)
                self.moves(cluster, workers)
            self.understood(cluster)

    def committed(self, cluster, epoch):
        wait_for(f"epoch {epoch}", lambda: {n.status().get("epoch") for n in cluster.nodes} == {epoch})

    def test_override(self):
        """An override of the next version applies on all nodes, and is still there after a downgrade."""
        with Cluster() as cluster:
            node = cluster.nodes[0]
            program, holder = node.program, node.holder
            self.make_next(node)
            for version in ((node.program, node.holder), (program, holder)):
                node.kill(signal.SIGTERM)
                node.program, node.holder = version
                node.reboot()  # because its segment has another layout
                node.start()
                workers = [cluster.worker(i) for i in range(3)]
                cluster.wait_sessions(workers)
                if version[0] == NEXT:
                    self.assertEqual(node.ask("override", "--host", "mx.example.com", "--for", "1h", "--wait", "50",
                                              "set", "3")[0], 0)
                cluster.take_until(workers, 3, 3)
                for worker in workers:
                    worker.close()
            self.understood(cluster)

    def test_rolling(self):
        """Upgrade one node after the other while workers of the old version hold slots there. The new bridge waits for
        them, and then replaces the segment."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            for i, node in enumerate(cluster.nodes):
                others = [w for w in workers if w is not workers[i]]
                self.take_until(cluster, [workers[i]], LIMIT)
                node.kill(signal.SIGTERM)
                self.make_next(node)
                node.run()
                wait_for("a bridge that waits", lambda n=node: n.says("event=start_waits"))
                self.assertIn("an earlier version of slotshare still use it: 1", node.log())
                self.assertIn("still use it: 1", self.worker_error(NEXT_HOLDER, node))
                for worker in others:  # the old worker still holds all slots
                    worker.take_all()
                self.assertLessEqual(cluster.held(), LIMIT)
                workers[i].close()
                wait_for("a start", lambda n=node: n.says("event=started"))
                workers[i] = cluster.worker(i)
                for worker in others:
                    worker.give_back()
                cluster.wait_sessions([workers[i]])
            self.moves(cluster, workers)
            self.understood(cluster)

    def test_patched(self):
        """A bridge with another patch number continues with a segment and its workers, and back again."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            node, worker = cluster.nodes[0], workers[0]
            self.assertEqual(worker.take_all(4), 4)
            for program, version in ((PATCHED, ".77 node="), (node.program, None)):
                node.kill()
                node.program = program
                node.start()
                self.assertTrue(version is None or node.says(version))
                cluster.wait_sessions([worker])
                self.assertEqual(worker.explain().in_use, 4)
            worker.give_back()
            self.moves(cluster, workers)
            self.understood(cluster)

    def test_layouts(self):
        """Bridges of two versions can run on one host, each with its own segment, and each with its workers."""
        with Cluster(count=2) as cluster:
            old, new = cluster.nodes
            layout = self.layout(old)
            new.kill(signal.SIGTERM)
            self.make_next(new)
            new.start()
            self.assertEqual(self.layout(new), layout + 1)
            self.assertIn("a later version of slotshare still use it: 1", self.worker_error(HOLDER, new))
            self.assertIn("an earlier version of slotshare still use it: 1", self.worker_error(NEXT_HOLDER, old))
            workers = [cluster.worker(i) for i in range(2)]
            cluster.wait_sessions(workers)
            self.assertEqual([w.take_all(LIMIT // 2) for w in workers], [LIMIT // 2] * 2)

    def layout(self, node):
        with open(os.path.join(node.directory, node.segment + ".seg"), "rb") as segment:
            return struct.unpack("<QI", segment.read(12))[1]

    def worker_error(self, holder, node):
        done = subprocess.run([holder, node.directory, node.segment, "mx.example.com"], text=True,
                              stdin=subprocess.DEVNULL, capture_output=True, check=False)
        self.assertEqual(done.returncode, 1)
        return done.stderr


class SingleHost(unittest.TestCase):
    """Without a bridge, the first worker of another version that finds the segment unused replaces it."""

    def setUp(self):
        self.directory = tempfile.mkdtemp()
        self.addCleanup(shutil.rmtree, self.directory)
        self.segment, self.name = "slotshare", "mta1"

    def run_command(self, *arguments):
        subprocess.run([SLOTSHARE, *arguments], check=True, capture_output=True,
                       env={**os.environ, "SLOTSHARE_DIR": self.directory})

    def worker(self, holder):
        self.holder = holder
        return Worker(self, "mx.example.com")

    def test_there_and_back(self):
        """The limits stay in force with their overrides, and no file is needed."""
        config = os.path.join(self.directory, "one.ini")
        with open(config, "w", encoding="utf-8") as file:
            file.write('[host "mx.example.com"]\ncluster_max_outbound_connections = 5\n')
        self.run_command("run", "--config", config, "--host", "mx.example.com", "true")
        self.run_command("override", "set", "--host", "mx.example.com", "3", "--for", "1h")
        os.unlink(config)
        for used, other in ((HOLDER, NEXT_HOLDER), (NEXT_HOLDER, HOLDER)):
            worker = self.worker(used)
            self.assertEqual(worker.take_all(), 3)
            done = subprocess.run([other, self.directory, self.segment, "mx.example.com"], text=True,
                                  stdin=subprocess.DEVNULL, capture_output=True, check=False)
            self.assertIn("still use it: 1", done.stderr)
            worker.kill()  # its slots end with it
            worker = self.worker(other)
            self.assertEqual(worker.take_all(), 3)
            worker.close()


if __name__ == "__main__":
    unittest.main()
