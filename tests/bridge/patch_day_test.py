#!/usr/bin/env python3
# SPDX-License-Identifier: MIT
"""A quota is used in full, and never twice, while nodes are drained, removed, rebooted and reinstalled."""
import pathlib
import shutil
import signal
import unittest

from bridges import PATIENCE, Cluster, wait_for
from quota_test import FULL, finish, in_use, limit, send
from warm_up_test import set_day

QUOTA = limit("600/1d")


def problems(node):
    return {entry["kind"] for entry in node.status()["trouble"]}


def reinstall(node):
    node.reboot()
    shutil.rmtree(node.state)
    node.start(found=False)


class PatchDay(unittest.TestCase):
    def sends(self, node, count):
        self.assertEqual(finish(send(node, count)), (0, ""))

    def sends_the_rest(self, node, count):
        self.sends(node, count)
        self.assertEqual(finish(send(node, 1, 0.5))[0], FULL)

    def operate(self, node, *command):
        status, _, errors = node.ask(*command, "--wait", str(int(PATIENCE)))
        self.assertEqual(status, 0, errors)

    def started(self, cluster):
        """Wait until each member knows that the others have a state, and of which version they are."""
        wait_for("notes", lambda: all("served 7" in "".join(
            path.read_text(encoding="ascii") for path in pathlib.Path(node.state).glob("*.notes")) for node in cluster.nodes))
        return cluster.nodes

    def test_draining_each_node_costs_nothing(self):
        with Cluster(QUOTA) as cluster:
            nodes = self.started(cluster)
            for node in nodes:
                self.sends(node, 50)
                self.operate(node, "drain")
                self.assertTrue(node.says("event=quota_handed_over"))
                self.operate(node, "resume")
            self.sends_the_rest(nodes[2], 450)
            wait_for("base shares", lambda: any(node.says("the mail of former members") for node in nodes))

    def test_a_busy_node_is_drained_and_reinstalled(self):
        with Cluster(QUOTA) as cluster:
            first, busy, last = self.started(cluster)
            self.sends(busy, 400)
            self.operate(busy, "drain")
            busy.kill()
            self.sends(last, 150)  # while its host is off
            reinstall(busy)
            self.operate(first, "resume", busy.name)
            self.sends_the_rest(busy, 50)
            self.assertFalse(busy.says("event=state_lost"))

    def test_a_member_without_its_state_does_not_send_twice(self):
        with Cluster(QUOTA, session="20") as cluster:
            nodes = self.started(cluster)
            self.sends(nodes[1], 550)
            nodes[1].kill()
            reinstall(nodes[1])
            wait_for("its admission", lambda: in_use(nodes[1]) >= 550)
            self.assertEqual([finish(send(node, 51, 0.5))[0] for node in nodes], [FULL] * 3)
            wait_for("the warning", lambda: "quota-assumed" in problems(nodes[1]))

    def test_a_dead_member_is_set_aside_and_shown(self):
        with Cluster(QUOTA) as cluster:
            first, _, dead = self.started(cluster)
            dead.kill()
            wait_for("its removal", lambda: first.ask("member", "remove", dead.name, "--dead", "--wait", "5")[0] == 0
                     or first.status()["epoch"] > 1)
            wait_for("the warning", lambda: "quota-set-aside" in problems(first))
            self.assertEqual(finish(send(first, 600, 0.5))[0], FULL)

    def test_a_weekend_switched_off(self):
        with Cluster(QUOTA, start=False, count=1) as cluster:
            node = cluster.nodes[0]
            set_day(node, 0)
            node.start()
            self.sends(node, 550)
            node.kill(signal.SIGTERM)
            node.reboot()
            set_day(node, 3)
            node.start()
            self.sends_the_rest(node, 600)


if __name__ == "__main__":
    unittest.main(verbosity=2)
