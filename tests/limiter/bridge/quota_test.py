#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Limits for recipients, and for a month, with real bridges and `slotshare run`."""
import glob
import json
import pathlib
import re
import signal
import subprocess
import time
import unittest

from kit.bridges import PATIENCE, SLOTSHARE, Cluster, Node, wait_for
from warm_up_test import set_day

HOST = "mx.example.com"
FULL = 75


def limit(rate: str) -> str:
    return f'[host "{HOST}"]\ncluster_outbound_throttle_recipients = {rate}\n'


def command(node: Node, verb: str, *words: str) -> list[str]:
    return [SLOTSHARE, verb, "--directory", node.directory, "--name", node.segment, "--host", HOST, *words]


def send(node: Node, recipients: int, wait: float = PATIENCE) -> "subprocess.Popen[str]":
    return subprocess.Popen(command(node, "run", "--recipients", str(recipients), "--wait", str(wait), "true"),
                            stderr=subprocess.PIPE, text=True)


def finish(sender: "subprocess.Popen[str]") -> tuple[int, str]:
    errors = sender.communicate()[1]
    return sender.returncode, errors


def in_use(node: Node, field: str = "in_use") -> int:
    found = json.loads(subprocess.run(command(node, "explain", "--json"), capture_output=True, check=False).stdout)
    return int(found["counters"][-1][field])


def stored(node: Node) -> list[tuple[int, int]]:
    """Return the counts and ages that the bridge has stored."""
    text = "".join(pathlib.Path(path).read_text(encoding="ascii") for path in glob.glob(f"{node.state}/*.starts"))
    return [(int(count), int(ms)) for count, ms in re.findall(r"@(\d+):(\d+)", text)]


class Quota(unittest.TestCase):
    def test_one_of_three_gets_all_that_it_needs(self) -> None:
        """Equal parts would be too small for each message."""
        with Cluster(limit("20/2678400")) as cluster:
            senders = [send(node, 15, 10 * PATIENCE) for node in cluster.nodes]
            for sender in senders:
                self.addCleanup(finish, sender)
                self.addCleanup(sender.kill)
            wait_for("a message", lambda: any(sender.poll() is not None for sender in senders))
            self.assertEqual([sender.poll() for sender in senders if sender.poll() is not None], [0])
            self.assertEqual(finish(send(cluster.nodes[0], 5)), (0, ""))  # while the others wait
            self.assertEqual(sum(map(in_use, cluster.nodes)), 20)
            self.assertEqual(finish(send(cluster.nodes[1], 1, 0.5))[0], FULL)
            status, errors = finish(send(cluster.nodes[2], 21))
            self.assertEqual(status, FULL)
            self.assertIn("default_destination_recipient_limit = 20", errors)

    def test_a_shutdown_costs_nothing_although_a_worker_outlives_the_bridge(self) -> None:
        with Cluster(limit("3000/1d")) as cluster:
            node = cluster.nodes[0]
            self.assertEqual(finish(send(node, 499)), (0, ""))
            with subprocess.Popen(command(node, "run", "--wait", str(PATIENCE), "cat"), stdin=subprocess.PIPE):
                wait_for("the worker", lambda: in_use(node) == 500)
                node.process.send_signal(signal.SIGPWR)
                self.assertEqual(node.kill(signal.SIGTERM), 0)
            node.reboot()
            node.start(found=False)
            self.assertEqual(in_use(node), 500)

    def test_the_sum_has_the_usage_of_a_drained_host_once(self) -> None:
        """Callers do not wait for a quota that looks full. The host stops before it reports that it has handed over."""
        with Cluster(limit("1000/1d")) as cluster:
            leaver, *others = cluster.nodes
            for node, recipients in zip(cluster.nodes, (499, 1, 1)):
                self.assertEqual(finish(send(node, recipients)), (0, ""))
            wait_for("the sum", lambda: all(in_use(node, "cluster_in_use") == 501 for node in others))
            wait_for("the drain", lambda: leaver.ask("drain", "--wait", str(int(PATIENCE)))[0] == 0)
            leaver.kill()
            for node in others * 15:
                self.assertLessEqual(in_use(node, "cluster_in_use"), 501)
                time.sleep(0.1)
            wait_for("the sum", lambda: all(in_use(node, "cluster_in_use") == 501 for node in others))

    def test_a_month_lasts_over_restarts(self) -> None:
        with Cluster(limit("3000/2678400")) as cluster:
            node = cluster.nodes[0]
            self.assertEqual(finish(send(node, 500)), (0, ""))
            wait_for("their age is stored", lambda: [count for count, _ in stored(node)] == [500])
            node.kill()
            node.start()
            self.assertEqual(in_use(node), 500)
            for _ in range(2):
                before = in_use(node)
                node.kill()
                node.reboot()
                node.start()
                self.assertEqual(finish(send(node, 1)), (0, ""))
                self.assertIn(in_use(node) - before, range(1, 20))  # what was stored in advance is a part of a day
            self.assertEqual(finish(send(cluster.nodes[1], 3000 - in_use(node) + 1, 0.5))[0], FULL)
            self.assertEqual(finish(send(cluster.nodes[1], 2400)), (0, ""))

    def test_the_first_quota_of_a_single_host_opens_at_once(self) -> None:
        with Cluster(start=False, count=1) as cluster:
            node = cluster.nodes[0]
            head = f"[node]\nsegment = {node.segment}\ndirectory = {node.directory}\nstate = {node.state}\n"
            node.write_config(head + Cluster.LIMITS)
            set_day(node, 3)  # so the file is older than this boot
            node.start(found=False)
            node.write_config(head + limit("600/1d"))
            self.assertEqual(node.ask("reload", "--config", node.config)[0], 0)
            self.assertEqual(finish(send(node, 600)), (0, ""))
            self.assertEqual(finish(send(node, 1, 0.5))[0], FULL)

    def test_a_month_ends_on_a_host_that_boots_often(self) -> None:
        with Cluster(start=False, count=1) as cluster:
            node = cluster.nodes[0]
            node.write_config(f"[node]\nsegment = {node.segment}\ndirectory = {node.directory}\nstate = {node.state}\n"
                              + limit("3000/2678400"))
            set_day(node, 0)
            node.start()
            self.assertEqual(finish(send(node, 2000)), (0, ""))
            wait_for("their age is stored", lambda: stored(node))
            for day, status in (10, FULL), (20, FULL), (30, FULL), (34, 0):
                node.kill()
                node.reboot()
                set_day(node, day)
                pathlib.Path(cluster.directory, "boot").write_text(str(day), encoding="ascii")
                node.start(found=False)
                self.assertEqual(finish(send(node, 1)), (0, ""))  # so the bridge has written its file again
                self.assertEqual(finish(send(node, 2000))[0], status, day)


if __name__ == "__main__":
    unittest.main(verbosity=2)
