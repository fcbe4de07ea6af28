#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""In a cluster, `explain` judges a quota by what all hosts have used, and not by the share of the host that is asked."""
import unittest

from kit.bridges import PATIENCE, Cluster, wait_for

EACH = '[limit "each"]\ncount_per = sender\nrecipient_rate = 200/h\n'
DAILY = '[limit "daily"]\ncount_per = sender\nrecipient_rate = {}/d\n'


def answer(node, recipients=1):
    return node.ask("explain", "--sender", "bob", "--recipients", str(recipients))[1].partition("\n")[0]


class Quota(unittest.TestCase):
    def send(self, node, recipients):
        for _ in range(recipients // 10):
            mail = "--sender", "bob", "--domain", "a.example", "--recipients", "10"
            self.assertEqual(node.ask("run", *mail, "--wait", str(PATIENCE / 2), "true")[0], 0)

    def expect(self, nodes, *phrases, recipients=1):
        for node in nodes:
            wait_for(f"{phrases} on {node.name}", lambda node=node: all(phrase in answer(node, recipients) for phrase in phrases))

    def test_both_hosts_give_the_same_answer(self):
        with Cluster(EACH + DAILY.format(500), count=2, session="3") as cluster:
            self.send(cluster.nodes[1], 130)
            self.expect(cluster.nodes, "bob: its limits have room", "130 of 200", "130 of 500")
            self.send(cluster.nodes[1], 60)
            self.expect(cluster.nodes, "bob: its limits have room", "190 of 200", recipients=10)
            self.expect(cluster.nodes, "bob: mail WAITS", "has too little left: 190 of 200", recipients=11)
            self.send(cluster.nodes[0], 10)
            self.expect(cluster.nodes, "bob: mail WAITS", '"each"] is used up: 200 of 200')

    def test_the_quota_that_is_used_up_is_blamed(self):
        with Cluster(EACH + DAILY.format(130), count=2, session="3") as cluster:
            self.send(cluster.nodes[1], 130)
            self.expect(cluster.nodes, '"daily"] is used up: 130 of 130')

    def test_a_bridge_that_has_just_started_claims_no_usage(self):
        with Cluster(EACH, count=2, session="3") as cluster:
            asked, sender = cluster.nodes
            self.send(sender, 130)
            self.expect([asked], "130 of 200")
            asked.kill()
            seen = [answer(asked)]
            asked.start()
            wait_for("the usage", lambda: seen.append(answer(asked)) or "130 of 200" in seen[-1])
            self.assertEqual([text for text in seen if ": 0 of 200" in text and "set aside" not in text], [])


if __name__ == "__main__":
    unittest.main()
