#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""What status says when the wall clock is set, and limits with hours do not follow it."""
import os
import time
import unittest
import unittest.mock

from kit.bridges import Cluster, wait_for
from time_lapse import time_lapse

HOUR, DAY = 3600, 86400
NOON = DAY + 12 * HOUR - int(time.time()) % DAY  # from now until tomorrow's
LIMITS = Cluster.LIMITS + "hours = 11:00-18:00 UTC\n"


def problems(node):
    return {entry["kind"]: entry for entry in node.status()["trouble"] if entry["kind"] in ("clock", "file-refused")}


class Clock(unittest.TestCase):
    def setUp(self):
        self.enterContext(unittest.mock.patch.dict(os.environ, TZ="UTC"))
        self.set_clocks = self.enterContext(time_lapse())
        self.set_clocks(NOON, jump=-2 * HOUR)

    def single_host(self, limits=LIMITS):
        cluster = self.enterContext(Cluster(start=False, count=1))
        node = cluster.nodes[0]
        node.write_config(f"[node]\n{node.places()}{limits}")
        return node.start(), cluster.worker(0)

    def test_a_single_host(self):
        node, worker = self.single_host()
        self.set_clocks(NOON)
        self.assertEqual(worker.take(), 0)
        wait_for("the warning of the bridge", lambda: "clock" in problems(node))
        node.kill()

        (kind, entry), = problems(node).items()
        self.assertEqual((kind, entry["level"], entry["command"]), ("clock", "warning", ""))
        # The time is a sum of clocks in whole seconds, so it can be a second early.
        self.assertRegex(entry["text"], r"the clock has jumped.* 2h\S* behind it; .* a reboot, or .* after \D*\S* (12:59|13:0\d)$")

        # Both times are within the hours.
        self.set_clocks(NOON + 2 * HOUR)
        self.assertEqual(worker.take(), 1)
        self.assertEqual({kind: entry["level"] for kind, entry in problems(node).items()}, {"clock": "note"})
        self.assertRegex(problems(node)["clock"]["text"], r"after \D*\S* (13:59|14:0\d)$")

        # The hours have closed and opened since that time.
        self.set_clocks(NOON + 2 * DAY - HOUR // 2)
        worker.give_back()
        self.assertEqual(node.ask("run", "--host", "mx.example.com", "true")[0], 0)
        self.assertEqual(problems(node), {})

    def test_a_reboot_ends_it(self):
        node, worker = self.single_host()
        self.set_clocks(NOON)
        worker.close()
        node.kill()
        self.assertIn("clock", problems(node))
        node.reboot()
        self.assertEqual(node.ask("run", "--config", node.config, "--host", "mx.example.com", "true")[0], 0)
        self.assertEqual(problems(node), {})

    def test_no_limit_depends_on_the_time(self):
        node, _ = self.single_host(Cluster.LIMITS)
        node.kill()
        self.set_clocks(NOON)
        self.assertEqual(problems(node), {})

    def test_hours_that_open_are_no_edit(self):
        node, _ = self.single_host()
        node.kill()
        self.set_clocks(NOON + 2 * HOUR, jump=-2 * HOUR)
        self.assertEqual(problems(node), {})
        self.assertIn("no limit changes", node.ask("reload", node.config)[1])

        node.write_config(f"[node]\n{node.places()}{LIMITS.replace('11:00', '09:00')}")
        self.assertEqual(list(problems(node)), ["file-refused"])

    def test_a_cluster_of_one(self):
        cluster = self.enterContext(Cluster(limits=LIMITS, count=1))
        node, worker = cluster.nodes[0], cluster.worker(0)
        wait_for("its time", lambda: "closed until" in node.ask("explain", "--host", "mx.example.com")[1])
        self.set_clocks(NOON)
        entry = wait_for("the warning", lambda: problems(node).get("clock"))
        self.assertEqual((entry["level"], entry["command"]), ("warning", "systemctl restart slotshare-bridge"))

        node.kill()
        node.start()
        wait_for("a slot", worker.take)
        self.assertEqual(problems(node), {})

    def test_one_of_three(self):
        cluster = self.enterContext(Cluster(limits=LIMITS, start=False))
        first, *others = cluster.nodes
        first.start()
        with time_lapse() as set_other_clocks:
            set_other_clocks(NOON)
            for node in others:
                node.start()

        entry = wait_for("the warning", lambda: problems(others[0]).get("clock"))
        self.assertRegex(entry["text"], r"^mta1: the clock .* 2h\S* ahead of it; .* most members")
        self.set_clocks(NOON)
        wait_for("its end", lambda: not problems(others[0]))


if __name__ == "__main__":
    unittest.main()
