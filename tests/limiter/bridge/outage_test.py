#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""What an operator can do while a member's bridge is down, and is told when it returns."""
import signal
import unittest

from kit.bridges import Cluster, wait_for

HOST = "mx.example.com"
LATER = 75
LIMITS = Cluster.LIMITS + '[limit "each"]\ncount_per = sender\nmessage_rate = 90/1s\n'


def sends(node, domain):
    return node.ask("run", "--host", HOST, "--domain", domain, "--wait", "0", "true")[0] == 0


class Outage(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(LIMITS, session="6"))
        self.first, self.second, self.last = self.cluster.nodes
        wait_for("sessions", lambda: all(node.has_session() for node in self.cluster.nodes))

    def pause(self, domain):
        self.assertEqual(self.last.ask("override", "set", "0", "--domain", domain, "--for", "1h")[0], LATER)
        self.assertFalse(sends(self.last, domain))

    def test_a_pause_needs_no_bridge_and_reaches_the_cluster_later(self):
        self.last.kill()
        self.pause("paused.example")
        self.pause("cleared.example")
        self.assertEqual(self.last.ask("override", "clear", "--domain", "cleared.example")[0], 0)
        wait_for("other mail", lambda: sends(self.last, "cleared.example"))
        self.assertIn("paused.example", self.last.ask("override", "list")[1])

        self.last.start()
        self.assertFalse(sends(self.last, "paused.example"))
        wait_for("the commit", self.first.committed)
        self.assertFalse(sends(self.first, "paused.example"))
        wait_for("other mail there", lambda: sends(self.first, "cleared.example"))

    def test_a_stop_of_a_sender_says_that_it_holds_only_here(self):
        self.last.kill()
        for node in self.first, self.last:
            status, _, errors = node.ask("override", "set", "0", "--sender", node.name, "--for", "1h")
            self.assertEqual((status, "this host only" in errors), (0, node is self.last))

    def test_a_drain_needs_no_bridge(self):
        self.last.kill(signal.SIGTERM)
        self.assertEqual(self.last.ask("drain")[0], LATER)
        self.assertFalse(sends(self.last, "any.example"))
        self.assertEqual(self.last.ask("resume")[0], 0)
        wait_for("mail", lambda: sends(self.last, "any.example"))

    def test_the_file_of_a_returning_host_is_not_to_be_spread(self):
        self.last.kill()
        for node in self.first, self.second:
            node.reload(self.cluster.config_of(node, LIMITS.replace("12", "24")))
        self.last.start()
        for node in self.cluster.nodes:
            wait_for("the advice", lambda node=node: [
                one for one in node.status()["trouble"] if one["kind"] == "files-differ" and one["node"] == self.last.name
                and "24 -> 12" in one["cost"] and one["advice"].startswith("to update it")])

        self.assertEqual(self.first.ask("reload", "--all", "--wait", "150")[0], 0)
        worker = self.cluster.worker(2)
        wait_for("the new limit", lambda: worker.explain().limit == 24)

    def test_a_host_that_lags_behind_an_override_has_no_other_file(self):
        def proposal():
            self.last.process.send_signal(signal.SIGSTOP)
            status, out, _ = self.first.ask("override", "set", "3", "--host", HOST, "--for", "1h", "--wait", "0")
            self.last.process.send_signal(signal.SIGCONT)
            return status == LATER and out

        self.assertRegex(wait_for("the proposal", proposal), r"mta3 \((has not agreed yet|not connected)\)")


if __name__ == "__main__":
    unittest.main()
