#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""A member has used more quotas than its table of contended counters holds, which is 1,024."""
import json
import signal
import unittest

from kit.bridges import PATIENCE, Cluster, wait_for
from patch_day_test import Steps
from quota_test import FULL

DOMAINS = 1500
LAST = f"d{DOMAINS - 1}.example.net"
LIMITS = ('[limit "each"]\ncount_per = domain\ndomains = *.example.net\ncluster_outbound_throttle_connections = {}/1d\n'
          '[host "mx.example.com"]\ncluster_max_outbound_connections = 12\n')


def explain(node):
    return json.loads(node.ask("explain", "--domain", LAST, "--json")[1])


def used(node):
    return explain(node)["counters"][-1]["in_use"]


class ManyQuotas(Steps):
    def use_all_domains(self, cluster, index):
        """Send at least two messages to each, which is more than the reserve, but stay within the base share."""
        node, worker = cluster.nodes[index], cluster.worker(index)
        while used(node) < 2:
            wait_for("an allowance", lambda: all(limit["would_admit"] for limit in explain(node)["counters"]))
            worker.ask(f"names {DOMAINS}")
        worker.close()

    def sends_the_rest_to(self, node, domain, count):
        for wait, status in [(PATIENCE, 0)] * count + [(0.5, FULL)]:
            self.assertEqual(node.ask("run", "--domain", domain, "--wait", str(wait), "true")[0], status)

    def takes_all_connections(self, cluster, index):
        worker = cluster.worker(index)
        wait_for("the other limit", lambda: worker.take_all() == 12)
        worker.close()

    def test_each_member_reboots(self):
        with Cluster(LIMITS.format(18), session="6") as cluster:
            first, busy, _ = self.started(cluster)
            self.use_all_domains(cluster, 1)
            sent = used(busy)
            for node in cluster.nodes:
                node.kill(signal.SIGTERM)
                node.reboot()
                node.start()
                wait_for("a session", lambda node=node: node.status()["session"])
            self.takes_all_connections(cluster, 1)
            self.sends_the_rest_to(first, LAST, 18 - sent)

    def test_each_member_is_drained(self):
        """A rate limit that is no quota makes each quarantine outlast the next drain."""
        with Cluster(LIMITS.format(18) + '[host "other.example"]\ncluster_outbound_throttle_messages = 9/10\n', session="6") as cluster:
            first, busy, last = self.started(cluster)
            self.use_all_domains(cluster, 1)
            sent = used(busy)
            for node in cluster.nodes:
                self.operate(first, "drain", node.name)
                self.operate(first, "resume", node.name)
            self.takes_all_connections(cluster, 0)
            self.sends_the_rest_to(last, LAST, 18 - sent)
            self.sends_the_rest_to(first, "new.example.net", 18)


if __name__ == "__main__":
    unittest.main(verbosity=2)
