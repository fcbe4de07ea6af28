#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""`slotshare override set N --sender S` raises the quota of one sender, and keeps what it has used."""
import shlex
import signal
import unittest

from kit.bridges import Cluster, wait_for

EACH = '[limit "each"]\ncount_per = sender\nrecipient_rate = 60/1d\n'
HELD, USAGE, REFUSED = 75, 64, 78


class Raising(unittest.TestCase):
    def single_host(self, limits=EACH):
        cluster = self.enterContext(Cluster(limits, count=1, start=False))
        node = cluster.nodes[0]
        node.write_config(f"[node]\n{node.places()}{limits}")
        return node.start()

    def sends(self, node, sender, recipients, wait=1):
        status, _, errors = node.ask("run", "--host", "mx.example", "--sender", sender, "--recipients", str(recipients),
                                     "--wait", str(wait), "true")
        self.assertIn(status, (0, HELD), errors)
        return status == 0

    def use(self, node, sender, recipients):
        wait_for(f"{recipients} recipients of {sender}", lambda: self.sends(node, sender, recipients, wait=5))

    def set(self, node, limit, time="1d"):
        """Repeat it while the cluster has no coordinator, or a member has not been heard."""
        wait_for("the override", lambda: node.ask("override", "set", str(limit), "--sender", "bob", "--for", time)[0] == 0)

    def boot(self, node):
        node.kill(signal.SIGTERM)
        node.reboot()
        node.start(found=False)


class SingleHost(Raising):
    def test_a_raise_keeps_the_count_and_outlasts_a_boot(self):
        node = self.single_host()
        self.use(node, "bob", 50)
        self.set(node, 100)
        self.use(node, "bob", 30)
        self.use(node, "ann", 60)
        self.assertFalse(self.sends(node, "ann", 1))
        self.assertNotIn("not loaded", node.ask("status")[1])

        self.boot(node)
        self.use(node, "bob", 20)
        self.assertFalse(self.sends(node, "bob", 1))

    def test_usage_above_the_limit_of_the_file_outlasts_the_raise(self):
        node = self.single_host()
        self.set(node, 100)
        self.use(node, "bob", 90)
        self.set(node, 100, "1s")
        wait_for("its end", lambda: node.ask("override", "list")[1] == "none\n")
        self.assertFalse(self.sends(node, "bob", 1))

        self.boot(node)
        self.set(node, 100)
        self.use(node, "bob", 10)
        self.assertFalse(self.sends(node, "bob", 1))

    def test_a_higher_and_a_lower_limit_replace_each_other(self):
        node = self.single_host()
        self.set(node, 0)
        self.set(node, 100)
        self.use(node, "bob", 70)

        self.set(node, 0)
        self.assertFalse(self.sends(node, "bob", 1))
        self.assertEqual(node.ask("override", "clear", "--sender", "bob")[0], 0)
        self.assertEqual(node.ask("override", "list")[1], "none\n")
        self.assertFalse(self.sends(node, "bob", 1))

    def test_a_raise_opens_nothing_that_is_closed(self):
        node = self.single_host()
        whole = "--limit", "each", "--rate", "recipients"
        self.assertEqual(node.ask("override", "set", "0", *whole, "--for", "1h")[0], 0)
        self.assertIn("closed now", node.ask("override", "set", "100", "--sender", "bob", "--for", "1h")[1])
        self.assertFalse(self.sends(node, "bob", 1))
        self.assertEqual(node.ask("override", "clear", *whole)[0], 0)
        self.use(node, "bob", 100)
        self.assertEqual(node.ask("override", "set", "unlimited", "--sender", "bob", "--for", "1h")[0], REFUSED)

    def test_a_sender_is_raised_for_one_receiver(self):
        node = self.single_host(EACH.replace("sender", "sender, host"))
        self.assertEqual(node.ask("override", "set", "100", "--sender", "bob", "--host", "mx.example", "--for", "1h")[0], 0)
        self.use(node, "bob", 100)
        self.use(node, "ann", 60)
        self.assertFalse(self.sends(node, "ann", 1))

    def test_each_of_several_limits_can_be_chosen_as_printed(self):
        node = self.single_host(EACH + '[limit "hourly"]\ncount_per = sender\nrecipient_rate = 30/1h\n')
        raising = "override", "set", "100", "--sender", "bob", "--for", "1d"
        status, _, errors = node.ask(*raising)
        choices = [shlex.split(line, comments=True) for line in errors.splitlines() if line.startswith("    --")]
        self.assertEqual((status, [node.ask(*raising, *choice)[0] for choice in choices]), (REFUSED, [0, 0]))
        self.use(node, "bob", 100)
        self.assertIn("is still set to 100", node.ask("override", "clear", "--sender", "bob", *choices[0])[1])

    def test_a_number_for_a_limit_with_only_a_rate_is_refused_with_its_command(self):
        node = self.single_host('[limit "acme"]\nsenders = bob\nrecipient_rate = 60/1d\n')
        status, _, errors = node.ask("override", "set", "acme", "150", "--for", "1h")
        self.assertEqual((status, node.ask("override", "list")[1]), (USAGE, "none\n"))
        self.assertEqual(node.ask(*shlex.split(errors.splitlines()[-1])[1:])[0], 0)
        self.use(node, "bob", 150)


class Members(Raising):
    def test_all_hosts_share_the_raise(self):
        first, second, third = self.enterContext(Cluster(EACH)).nodes
        self.use(first, "bob", 50)
        self.set(third, 120)
        self.use(second, "bob", 40)
        self.use(third, "ann", 60)
        self.assertFalse(self.sends(first, "ann", 1))

        self.boot(first)
        self.use(first, "bob", 30)
        self.assertEqual([self.sends(node, "bob", 1) for node in (first, second, third)], [False] * 3)

        wait_for("the end", lambda: second.ask("override", "clear", "--sender", "bob")[0] == 0)
        self.assertEqual(second.ask("override", "list")[1], "none\n")

    def test_it_is_set_while_a_member_is_down(self):
        first, _, third = self.enterContext(Cluster(EACH)).nodes
        self.use(first, "bob", 1)
        third.kill()
        first.kill(signal.SIGTERM)
        first.start(found=False)
        wait_for("the raise", lambda: first.ask("override", "set", "100", "--sender", "bob", "--for", "1d") and
                 "bob" in first.ask("override", "list")[1])


if __name__ == "__main__":
    unittest.main()
