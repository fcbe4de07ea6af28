#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""What `exim check` advises for a cluster whose timer `drain` is too short works as it is printed, and loses nothing."""
import re
import signal
import time
import unittest
from pathlib import Path

from kit.bridges import Cluster, wait_for
from kit.paths import COMMAND_MODULES, import_product_from

import_product_from(COMMAND_MODULES)
import exim_drain  # noqa: E402

LIMITS = Cluster.LIMITS + '[host "quota.example"]\nmessage_rate = 6/day\n'
FULL, REFUSED = 75, 78


def sends(node, host, wait=0):
    return node.ask("run", "--host", host, "--wait", str(wait), "true")[0] == 0


class AdviceTest(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(LIMITS))
        self.first, self.second, self.third = self.cluster.nodes
        wait_for("a coordinator", self.cluster.coordinator)

    def type(self, *words, status=0):
        found, out, errors = self.first.ask(*words)
        self.assertEqual(found, status, out + errors)
        return out + errors

    def edit(self, line):
        self.first.write_config(re.sub("(?m)^drain = .*", line, Path(self.first.config).read_text()))

    def follow_advice(self):
        (advice,) = exim_drain.problems(self.second.config)
        line, command = re.search(r"set (drain = \d+) in \[cluster\].*\n    sudo slotshare (.*)", advice).groups()
        self.edit(line)
        self.assertEqual(exim_drain.problems(self.first.config), [advice], "an edit alone changes nothing")
        self.assertIn(self.first.ask(*command.split())[0], (0, FULL))
        wait_for("no host has advice", lambda: not any(exim_drain.problems(node.config) for node in self.cluster.nodes))

    def assert_nothing_is_lost(self):
        for node in self.cluster.nodes:
            self.assertEqual(exim_drain.problems(node.config), [])
            self.assertTrue(sends(node, "mx.example.com", wait=120))
            for host in "quota.example", "closed.example", "paused.example":
                self.assertFalse(sends(node, host, wait=1), host)

    def test_quotas_overrides_and_pauses_stay(self):
        for _ in range(6):
            self.assertTrue(sends(self.first, "quota.example", wait=120))
        self.type("override", "set", "--host", "closed.example", "0", "--for", "1d", "--wait", "120")
        self.type("pause", "--to", "paused.example")
        self.follow_advice()
        self.assert_nothing_is_lost()

        self.second.kill(signal.SIGTERM)
        self.second.reboot()
        self.second.start()
        self.assert_nothing_is_lost()

        self.edit("drain = 30")
        self.assertIn("drain = 900", self.type("reload", "--all", status=REFUSED))

    def test_a_silent_host_keeps_its_connections_for_the_new_time(self):
        self.follow_advice()
        *others, silent = (self.cluster.worker(i) for i in range(3))
        wait_for("8 of 12 connections", lambda: silent.take_all(8) == 8)
        self.third.kill()

        end = time.monotonic() + 12  # twice what the others waited under the former timers
        while time.monotonic() < end:
            self.assertLessEqual(sum(worker.take_all() for worker in others), 4)
            time.sleep(0.2)
        self.assertGreater(silent.shed()[1], 600_000)


if __name__ == "__main__":
    unittest.main()
