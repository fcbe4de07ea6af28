#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""A host that limits its mail alone becomes a member of a cluster, while its workers hold slots."""
import json
import unittest

from kit.bridges import Cluster, wait_for

HOST = "mx.example.com"
QUOTA = f'[host "{HOST}"]\ncluster_outbound_throttle_connections = 20/86400\n'


class FromSingle(unittest.TestCase):
    def single(self, cluster, index, bridge=False):
        """Let a node run without [cluster], and then give it the cluster's file. Return a worker."""
        node = cluster.nodes[index]
        text = cluster.config_of(node)
        node.write_config(text[:text.index("[cluster]")] + cluster.limits)
        node.start()  # creates the segment
        worker = cluster.worker(index)
        if not bridge:
            self.become_member(cluster, node)
        return worker

    def become_member(self, cluster, node):
        node.kill()
        node.write_config(cluster.config_of(node))

    def test_one_of_three(self):
        with Cluster(start=False) as cluster:
            first = self.single(cluster, 0)
            self.assertEqual(first.take(8), 8)
            self.assertIn("systemctl restart slotshare-bridge", cluster.nodes[0].ask("status")[1])
            cluster.nodes[0].start(found=False, says="event=waiting")
            self.assertEqual(first.take_all(), 12, "its own limits apply until the cluster begins")
            for node in cluster.nodes[1:]:
                node.start(found=False, says="event=waiting")
            for node in cluster.nodes:
                wait_for("a segment", lambda node=node: node.says("event=started"))
            second = cluster.worker(1)
            cluster.wait_sessions([first, second])
            self.assertEqual(first.explain().in_use, 12)
            first.give_back(keep=2)
            cluster.take_until([second], 10, most=12)
            self.assertEqual(first.explain().in_use, 2)

    def test_a_cluster_of_one_keeps_its_slots(self):
        for found in (False, True):
            with self.subTest(found=found), Cluster(start=False, count=1) as cluster:
                worker = self.single(cluster, 0)
                self.assertEqual(worker.take(5), 5)
                node = cluster.nodes[0]
                node.run(*(["--found"] if found else []))
                wait_for("a session", lambda node=node: node.says("event=session"))
                cluster.take_until([cluster.worker(0)], 7, most=12)
                node.kill()
                node.start(found=False)
                self.assertEqual(worker.explain().in_use, 12)

    def test_a_quota_goes_on(self):
        with Cluster(QUOTA, start=False, count=1) as cluster:
            worker = self.single(cluster, 0, bridge=True)
            wait_for("15 of the quota", lambda: worker.take_all(15) == 15)
            self.become_member(cluster, cluster.nodes[0])
            cluster.nodes[0].start(found=False, says="event=session")
            cluster.take_until([worker], 20, most=20)

    def test_a_renamed_quota_goes_on(self):
        with Cluster(QUOTA, start=False, count=1) as cluster:
            node = cluster.nodes[0]
            worker = self.single(cluster, 0, bridge=True)
            wait_for("15 of the quota", lambda: worker.take_all(15) == 15)
            cluster.limits = QUOTA.replace(f'[host "{HOST}"]', f'[limit "new"]\nhosts = {HOST}')
            node.write_config(f"[node]\n{node.places()}{cluster.limits}")
            self.assertEqual(node.ask("reload", node.config)[0], 0)
            self.become_member(cluster, node)
            node.start(found=False, says="event=session")
            cluster.take_until([worker], 20, most=20)

    def test_overrides_that_lower_go_on(self):
        limits = Cluster.LIMITS + '[host "other.example"]\ncluster_max_outbound_connections = 4\n'
        for found in (False, True):
            with self.subTest(found=found), Cluster(limits, start=False, count=1 if found else 2) as cluster:
                worker = self.single(cluster, 0)
                node = cluster.nodes[0]
                for limit, host in (("0", HOST), ("9", "other.example")):
                    self.assertEqual(node.ask("override", "set", limit, "--host", host, "--for", "1h")[0], 0)
                for one in cluster.nodes:
                    one.run(*(["--found"] if found else []))
                last = cluster.nodes[-1]
                wait_for("the commit of the override", lambda last=last: 2 in last.committed())
                self.assertEqual(worker.take(), 0)
                self.assertEqual(cluster.worker(-1).explain().limit, 0)
                self.assertEqual(cluster.worker(0, "other.example").explain().limit, 4)
                left = [one["left_ms"] for one in last.status()["changes"]["overrides"]]
                self.assertTrue(len(left) == 1 and 1800_000 < left[0] <= 3600_000, left)

    def test_a_drain_goes_on(self):
        with Cluster(start=False, count=2) as cluster:
            worker = self.single(cluster, 0)
            self.assertEqual(cluster.nodes[0].ask("drain")[0], 0)
            for node in cluster.nodes:
                node.run()
            wait_for("the commit of the drain", lambda: 2 in cluster.nodes[1].committed())
            self.assertEqual(json.loads(cluster.nodes[1].ask("status", "--json")[1])["changes"]["drained"], ["mta1"])
            self.assertEqual(worker.take(), 0)


if __name__ == "__main__":
    unittest.main(verbosity=2)
