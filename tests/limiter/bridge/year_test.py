#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Real bridges keep a monthly quota in use through weekly patch days and monthly crashes.

The clocks skip from one week to the next. $WEEKS says how many weeks to run; 52 take about a quarter of an hour.
"""
import os
import pathlib
import signal
import unittest
import uuid

from kit.bridges import PATIENCE, Cluster, wait_for
from quota_test import FULL, finish, limit, send
from time_lapse import time_lapse
from warm_up_test import set_day

WEEKS = int(os.environ.get("WEEKS", "6"))
QUOTA = 3000
WEEKS_IN_WINDOW = 5  # the days 0, 7, 14, 21 and 28 of 31
OFFERED = 660  # each week, so more than the quota allows
SMALL = 20


class Year(unittest.TestCase):
    def setUp(self):
        self.skip = self.enterContext(time_lapse())
        self.cluster = self.enterContext(Cluster(limit(f"{QUOTA}/31d"), start=False))
        for node in self.cluster.nodes:
            set_day(node, 0)
            node.start()

    def reboot(self, node, how):
        node.kill(how)
        node.reboot()
        pathlib.Path(self.cluster.directory, "boot").write_text(str(uuid.uuid4()), encoding="ascii")
        node.start()

    def operate(self, node, command):
        """Repeat the command while the cluster has no coordinator."""
        wait_for(f"{command} of {node.name}", lambda: node.ask(command, "--wait", str(int(PATIENCE)))[0] == 0)

    def offer(self, week, due):
        """Send the mail of a week from all nodes. Wait for the first `due` recipients. @return how many were sent"""
        sent = 0
        while sent < OFFERED:
            node = self.cluster.nodes[(week + sent // 300) % 3]
            status, errors = finish(send(node, SMALL, PATIENCE if sent < due else 2))
            if status != 0:
                self.assertEqual(status, FULL, errors)
                break
            sent += SMALL
        return sent

    def test_each_month_uses_nine_tenths(self):
        sent = []
        for week in range(WEEKS):
            self.skip(week * 7 * 86400)
            for node in self.cluster.nodes:
                self.operate(node, "drain")
                self.reboot(node, signal.SIGTERM)
                self.operate(node, "resume")
            before = sum(sent[1 - WEEKS_IN_WINDOW:])
            least = min(QUOTA * 9 // 10, before + OFFERED)
            sent.append(self.offer(week, least - before))
            print(f"week {week + 1}: sent {sent[-1]}, and {before + sent[-1]} of {QUOTA} in 31 days", flush=True)
            self.assertIn(before + sent[-1], range(least, QUOTA + 1))
            if week % 4 == 0:
                self.reboot(self.cluster.nodes[(week + 2) % 3], signal.SIGKILL)


if __name__ == "__main__":
    unittest.main(verbosity=2)
