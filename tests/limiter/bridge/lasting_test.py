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

    def test_a_boot_does_what_a_reload_would(self):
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
                wait_for("the verdict", lambda limits=limits: ("file-refused" in problems(self.node)) == (limits != RENAMED))
                wait_for("the record", lambda: "[limit" in Path(self.node.state, "mta1.recorded").read_text())
        self.write(RENAMED)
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
            self.assertIn("the bridge does not run", self.node.ask("status", "--check")[1])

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


if __name__ == "__main__":
    unittest.main()
