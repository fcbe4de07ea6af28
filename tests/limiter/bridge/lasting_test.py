#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""What an operator has set, and what has been sent, outlast edits of the file, boots and a stopped bridge."""
import json
import os
import signal
import subprocess
import unittest
from pathlib import Path

from kit.bridges import Cluster, wait_for
from time_lapse import time_lapse

HOST = "smtp.relay.example"
REFUSED = 78
FULL = 75
OTHER = '[host "other.example"]\nconnections = 5\n'
RELAY = f'[host "{HOST}"]\nmessage_rate = 5/day\n'
RENAMED = f'[limit "relay"]\nhosts = {HOST}\nmessage_rate = 5/day\n'
OPEN = f'[limit "relay"]\nhosts = {HOST}\nconnections = 5\n'
EACH = '[limit "each"]\ncount_per = sender\nmessage_rate = 5/day\n'

needs_time_lapse = unittest.skipIf(os.environ.get("SLOTSHARE_SANITIZE"), "a sanitizer must be the first preloaded library")


def leaves(node, *words, wait=0):
    status, _, errors = node.ask("run", "--host", HOST, "--wait", str(wait), *words, "true")
    assert status in (0, FULL), errors
    return status == 0


def send(node, count, *words):
    assert all(leaves(node, *words, wait=120) for _ in range(count))


def explained(node):
    return node.ask("explain", "--host", HOST, "--json")[1]


def used(node):
    """Return the usage of the last quota that applies."""
    return json.loads(explained(node))["counters"][-1]["in_use"]


def problems(node):
    return {entry["kind"] for entry in json.loads(node.ask("status", "--json")[1])["trouble"]}


class HostCase(unittest.TestCase):
    def begin(self, limits):
        self.cluster = self.enterContext(Cluster(start=False, count=1))
        self.node = self.cluster.nodes[0]
        self.write(limits)
        self.node.start()
        wait_for("the record", Path(self.node.state, "mta1.recorded").exists)

    def write(self, limits):
        self.node.write_config(f"[node]\n{self.node.places()}counters = 64\nslots = 64\nowners = 16\n{limits}")

    def type(self, *words, status=0):
        found, out, errors = self.node.ask(*words)
        self.assertEqual(found, status, out + errors)
        return out + errors

    def reload(self, limits, *options, status=0):
        self.write(limits)
        return self.type("reload", self.node.config, *options, status=status)

    def power_off(self):
        self.node.kill()
        self.node.reboot()

    def boot(self):
        self.power_off()
        self.node.start(found=False)

    def shut_down(self):
        self.node.process.send_signal(signal.SIGPWR)
        self.node.kill(signal.SIGTERM)
        self.node.reboot()


class Quotas(HostCase):
    def test_which_edits_are_refused(self):
        senders = '[limit "%s"]\nsenders = %s\nmessage_rate = 5/day\n'
        hosts = '[limit "%s"]\nhosts = %s\nmessage_rate = 5/day\n'
        domains = hosts.replace("hosts", "domains")
        shared = hosts % ("relay", f"{HOST} a.example")
        scope = "[%s]\nmessage_rate = 5/day\n"
        lifted = RELAY.replace("5/day", "-1")
        of_all = scope % 'limit "all"'
        self.begin(OTHER)
        for before, after, status in (
            (RELAY, RENAMED, REFUSED),
            (RENAMED, RENAMED.replace('"relay"', '"provider"'), REFUSED),
            (RENAMED, RENAMED + "count_per = sender\n", REFUSED),
            (RENAMED, RENAMED.replace("message", "recipient"), REFUSED),
            (RELAY, '[host "*.relay.example"]\nmessage_rate = 5/day\n', REFUSED),
            (RELAY, "[global]\nmessage_rate = 5/day\n", REFUSED),
            (RELAY, '[domain "relay.example"]\nmessage_rate = 5/day\n', REFUSED),
            (RENAMED + "hours = Mon 00:00-00:01 UTC\n", RELAY + "hours = Mon 00:00-00:01 UTC\n", REFUSED),
            (hosts % ("a", "a.example") + hosts % ("b", "b.example"), hosts % ("b", "a.example") + hosts % ("a", "b.example"), REFUSED),
            (shared + hosts % ("b", "b.example"), RENAMED + hosts % ("b", "a.example b.example"), REFUSED),
            (shared, RENAMED + hosts % ("a", "a.example"), REFUSED),
            (RELAY + hosts % ("b", "b.example"), hosts % ("b", f"{HOST} b.example"), REFUSED),
            (hosts % ("all", "*.example"), hosts % ("all", f"*.example !{HOST}") + RENAMED, REFUSED),
            (hosts % ("all", f"!{HOST}") + shared, hosts % ("all", "!a.example") + hosts % ("relay", "a.example"), REFUSED),
            (hosts % ("all", "*.example"), hosts % ("all", "a.example") + RENAMED, REFUSED),
            (of_all, of_all + "hosts = a.example\n" + RENAMED, REFUSED),
            (of_all + hosts % ("b", "b.example"), hosts % ("b", f"{HOST} b.example"), REFUSED),
            (shared, hosts % ("relay", "a.example") + domains % ("b", HOST), REFUSED),
            (domains % ("b", f"{HOST} b.example"), domains % ("b", "b.example") + RENAMED, REFUSED),
            (of_all, of_all + RENAMED, 0),
            (of_all + RENAMED, of_all + "hosts = a.example\n" + RENAMED, 0),
            (shared, RENAMED + domains % ("b", "b.example"), REFUSED),  # a.example can be its MX host
            (of_all, of_all + "domains = b.example\n" + domains % ("rest", "!b.example"), REFUSED),
            (of_all, of_all + "domains = b.example\n" + RENAMED, REFUSED),
            (shared + EACH, RENAMED + EACH + hosts % ("rest", f"!{HOST}"), REFUSED),
            (shared, RENAMED + hosts.replace("hosts", "bindings") % ("b", "smtp"), REFUSED),
            (scope % "global", scope % "global" + scope % 'domain "a.example"', REFUSED),
            (scope % 'domain "*.example"', scope % 'domain "*.example"' + scope % 'domain "a.example"', REFUSED),
            (scope % 'domain "a.example"', scope % 'domain "a.example"' + RELAY, REFUSED),
            (scope % 'domain "a.example"', scope % 'domain "a.example"' + scope % "global", 0),
            (scope % 'domain "a.example"', scope % 'domain "a.example"' + scope % 'domain "b.example"', 0),
            (scope % "global", scope % "global" + RENAMED, 0),
            (scope % "global", scope % "global" + lifted + RENAMED, REFUSED),
            (scope % "global", scope % "global" + lifted + hosts % ("a", "a.example"), 0),
            (scope % "global" + lifted, scope % "global" + RELAY, 0),
            (EACH, RENAMED, 0),
            (EACH, EACH + f"hosts = !{HOST}\n" + RENAMED, 0),
            (hosts % ("a", "a.example") + hosts % ("b", "b.example c.example"),
             hosts % ("a", "a.example d.example") + hosts % ("b", "b.example"), 0),
            (shared, shared + hosts % ("a", "a.example"), 0),
            (shared + hosts % ("a", "a.example"), RENAMED + hosts % ("a", "a.example"), 0),
            (shared, RENAMED + EACH, 0),
            (hosts % ("a", "a.example"), hosts % ("b", "b.example"), 0),
            (senders % ("a", "alice"), senders % ("b", "bob"), 0),
            (senders % ("a", "alice, bob") + senders % ("b", "carol"), senders % ("a", "alice") + senders % ("b", "bob, carol"), 0),
            (RELAY, RELAY.replace("5/day", "9/week"), 0),
            (RELAY.replace("day", "min"), RENAMED.replace("day", "min"), 0),
            (RELAY, RENAMED.replace("message", "connection"), 0),
            (RELAY + "enforce = no\n", RENAMED, 0),
        ):
            with self.subTest(before=before, after=after):
                self.reload(OTHER)
                self.reload(OTHER + before)
                self.reload(OTHER + after, "--dry-run", status=status)
                self.reload(OTHER + after, status=status)

    def test_a_rename_takes_two_steps(self):
        self.begin(RELAY)
        send(self.node, 5)
        self.assertIn('[limit "relay"]', self.reload(RENAMED, status=REFUSED))
        self.assertFalse(leaves(self.node, wait=1))
        self.reload(RELAY + RENAMED)
        self.assertFalse(leaves(self.node, wait=1))
        self.reload(RENAMED)
        self.boot()
        send(self.node, 1)
        self.assertNotIn("file-refused", problems(self.node))

    def test_a_quota_for_one_host_takes_two_steps(self):
        general = "[global]\ncount_per = host\nmessage_rate = 5/day\n"
        self.begin(general)
        send(self.node, 5)
        self.reload(general + RELAY, status=REFUSED)
        self.reload(general + RENAMED)
        self.assertFalse(leaves(self.node, wait=1))
        self.reload(general + RENAMED + f'[host "{HOST}"]\nmessage_rate = -1\n')
        send(self.node, 1)

    def test_a_sender_can_change_plans(self):
        plans = ('[limit "small"]\ncount_per = sender\nsenders = alice %s\nmessage_rate = 2/day\n'
                 '[limit "large"]\ncount_per = sender\nsenders = carol %s\nmessage_rate = 4/day\n')
        self.begin(plans % ("bob", ""))
        send(self.node, 2, "--sender", "bob")
        self.reload(plans % ("", "bob"))
        self.type("quota", "set-used", "limit:large,sender:bob,messages", "2")
        send(self.node, 2, "--sender", "bob")
        self.assertFalse(leaves(self.node, "--sender", "bob", wait=1))
        self.reload(plans % ("bob", ""))
        self.assertFalse(leaves(self.node, "--sender", "bob", wait=1))

    def test_a_boot_does_not_load_what_a_reload_refuses(self):
        self.begin(RELAY)
        send(self.node, 5)
        for limits, is_worker_first in (RENAMED, False), (RENAMED, True), ("; cut off\n", False), ("; cut off\n", True):
            with self.subTest(limits=limits, is_worker_first=is_worker_first):
                self.write(limits)
                self.shut_down()
                if is_worker_first:
                    self.type("run", "--config", self.node.config, "--host", "other.example", "true")
                self.node.start(found=False)
                self.assertFalse(leaves(self.node, wait=1))
                self.assertEqual(used(self.node), 5)
                wait_for("the warning", lambda: "file-refused" in problems(self.node))
        self.write(RELAY)
        wait_for("its end", lambda: "file-refused" not in problems(self.node))

    @needs_time_lapse
    def test_a_longer_window_keeps_the_usage_of_an_idle_sender(self):
        with time_lapse() as skip:
            self.begin(EACH.replace("day", "hour"))
            send(self.node, 5, "--sender", "bob")
            self.reload(EACH)
            skip(2 * 3600)
            send(self.node, 1, "--sender", "alice")
            self.type("history")  # the bridge has had a turn
            self.assertFalse(leaves(self.node, "--sender", "bob", wait=1))
            self.shut_down()
            self.node.start(found=False)
            self.assertFalse(leaves(self.node, "--sender", "bob", wait=1))

    @needs_time_lapse
    def test_mail_waits_for_a_stopped_bridge(self):
        with time_lapse() as skip:
            self.begin(RELAY)
            send(self.node, 1)
            self.assertEqual(self.node.kill(signal.SIGTERM), 0)
            skip(3 * 86400)
            self.assertFalse(leaves(self.node, wait=1))
            self.assertIn("slotshare-bridge", self.node.ask("status", "--check")[1])

            # Nothing has left unrecorded, so the next boot need not wait.
            self.node.reboot()
            self.node.start(found=False)
            send(self.node, 5)


class Overrides(HostCase):
    def test_an_override_outlasts_boots(self):
        self.begin(OPEN)
        self.type("override", "set", "relay", "0", "--for", "1d", "--reason", "blocked")
        listed = json.loads(self.type("override", "list", "--json"))["overrides"][0]
        for _ in range(2):
            self.boot()
            self.assertFalse(leaves(self.node))
            self.assertEqual(json.loads(self.type("override", "list", "--json"))["overrides"][0]["until"], listed["until"])
        self.assertEqual(self.type("changes").count("blocked"), 1)

        self.type("override", "clear", "relay")
        self.boot()
        self.assertTrue(leaves(self.node))

    def test_a_drain_outlasts_boots(self):
        self.begin(OPEN)
        self.type("drain")
        for _ in range(2):
            self.boot()
            self.assertFalse(leaves(self.node))
        self.type("resume")
        self.boot()
        self.assertTrue(leaves(self.node))

    @needs_time_lapse
    def test_an_override_ends_while_the_host_is_off(self):
        with time_lapse() as skip:
            self.begin(OPEN)
            self.type("override", "set", "relay", "0", "--for", "1h")
            self.power_off()
            skip(7200)
            self.node.start(found=False)
            self.assertTrue(leaves(self.node))

    @needs_time_lapse
    def test_a_clock_that_was_ahead_at_the_boot(self):
        """Only what has not been ended since comes back."""
        with time_lapse() as skip:
            self.begin(OTHER)
            for sender, time in ("bob", "1h"), ("carol", "3h"), ("dave", "3h"):
                self.type("pause", "--from", sender, "--for", time)
            self.power_off()
            skip(0, 7200)
            self.node.start(found=False)
            self.type("resume", "--from", "dave")

            skip(0)
            wait_for("the pause", lambda: not leaves(self.node, "--sender", "bob"))
            skip(7200)
            self.assertEqual([leaves(self.node, "--sender", sender) for sender in ("bob", "carol", "dave")], [True, False, True])

    def test_no_file_ends_an_override(self):
        for limits, names, stored in (OPEN, ("--limit", "relay"), "mta1.pauses"), (EACH, ("--sender", "bob"), "mta1.lowerings"):
            with self.subTest(names=names):
                self.begin(OTHER + limits)
                self.type("override", "set", "0", *names, "--for", "1d")
                wait_for("the disk", Path(self.node.state, stored).exists)
                self.assertIn("would end the override", self.reload(OTHER, status=REFUSED))
                self.boot()
                wait_for("the warning", lambda: "file-refused" in problems(self.node))
                self.assertFalse(leaves(self.node, "--sender", "bob", wait=1))

                self.type("override", "clear", *names)
                self.reload(OTHER)
                self.assertTrue(leaves(self.node, "--sender", "bob"))

    def test_a_damaged_file_is_a_problem(self):
        self.begin(OTHER)
        stored = Path(self.node.state, "mta1.pauses")
        for remedy in stored.unlink, lambda: self.type("pause", "--from", "bob"):
            self.type("pause", "--from", "bob")
            os.truncate(stored, 100)
            self.boot()
            wait_for("the problem", lambda: "pauses-lost" in problems(self.node))
            self.type("status", "--check", status=2)
            remedy()
            wait_for("its end", lambda: "pauses-lost" not in problems(self.node))

    def test_a_program_that_starts_before_the_bridge(self):
        self.begin(OTHER)
        self.type("pause", "--all-mail")
        self.power_off()
        subprocess.run([self.node.program, "--config", self.node.config, "--restore"], check=True)
        self.assertFalse(leaves(self.node, "--config", self.node.config))
        self.node.start(found=False)
        self.assertFalse(leaves(self.node))


class Members(unittest.TestCase):
    def begin(self, limits):
        self.cluster = self.enterContext(Cluster(limits))
        self.nodes = self.cluster.nodes
        wait_for("sessions", lambda: all(node.status()["session"] for node in self.nodes))

    def reload(self, nodes, limits, *options):
        for node in nodes:
            node.write_config(self.cluster.config_of(node, limits))
        return [node.ask("reload", *options)[0] for node in nodes]

    def test_neither_reloads_nor_boots_rename_a_quota(self):
        for option in "message_rate", "outbound_throttle_messages":
            with self.subTest(option=option):
                self.begin(RELAY.replace("message_rate", option))
                self.assertEqual(self.reload(self.nodes, RENAMED.replace("message_rate", option)), [REFUSED] * 3)
                for node in self.nodes:
                    node.kill(signal.SIGTERM)
                    node.reboot()
                    node.start()
                for node in self.nodes:
                    wait_for("the warning", lambda node=node: "file-refused" in problems(node))
                    self.assertNotIn("pending", node.status())
                    self.assertNotIn("limit:relay", explained(node))
                    node.kill(signal.SIGTERM)

    def test_a_member_that_has_missed_the_end_of_an_override_follows(self):
        self.begin(OTHER + OPEN)
        *others, late = self.nodes
        wait_for("a coordinator", self.cluster.coordinator)
        self.assertEqual(late.ask("override", "set", "relay", "1", "--for", "1d", "--wait", "120")[0], 0)
        late.kill(signal.SIGTERM)
        wait_for("the end of the override", lambda: others[0].ask("override", "clear", "relay", "--wait", "0")[0] in (0, FULL))
        wait_for("the others know", lambda: not others[1].status()["changes"]["overrides"])
        self.assertLessEqual(set(self.reload(others, OTHER, "--wait", "0")), {0, FULL})

        late.write_config(self.cluster.config_of(late, OTHER))
        late.start()
        self.assertTrue(late.says("would end the override"))
        wait_for("it follows", lambda: "file-refused" not in problems(late) and "limit:relay" not in explained(late))

    def test_no_file_ends_an_override(self):
        self.begin(OTHER + OPEN)
        first = self.nodes[0]
        wait_for("a coordinator", self.cluster.coordinator)
        self.assertEqual(first.ask("override", "set", "relay", "0", "--for", "1d", "--wait", "120")[0], 0)
        self.assertEqual(self.reload([first], OTHER, "--all"), [REFUSED])
        self.assertEqual(first.ask("override", "clear", "relay", "--wait", "120")[0], 0)
        self.assertEqual(self.reload([first], OTHER, "--all", "--wait", "120"), [0])


if __name__ == "__main__":
    unittest.main()
