#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""No reload loads hours that close mail for good. A host that starts with them keeps its other limits, and can be mended."""
from __future__ import annotations

import signal
import unittest

from kit.bridges import Cluster, Node, wait_for

REFUSED = 78
DAY = '[limit "day"]\nhosts = mx.news.example\nhours = 06:00-18:00 UTC\n'
CLOSED = Cluster.LIMITS + DAY + '[limit "night"]\nhosts = mx.news.example\nhours = 18:00-06:00 UTC\n'
MENDED = Cluster.LIMITS + DAY + "hours = 18:00-06:00 UTC\n"


def leaves(node: Node, host: str) -> bool:
    return bool(node.ask("run", "--host", host, "--wait", "1", "true")[0] == 0)


def is_refused(node: Node) -> bool:
    return any("never open together" in entry["text"] for entry in node.status()["trouble"])


def boot(node: Node) -> None:
    node.kill(signal.SIGTERM)
    node.reboot()
    node.start(found=False)


class ClosedHours(unittest.TestCase):
    def test_a_single_host(self) -> None:
        node = self.enterContext(Cluster(count=1, start=False)).nodes[0]
        head = f"[node]\n{node.places()}"
        node.write_config(head + CLOSED)
        node.start()
        boot(node)
        self.assertIn("12", node.ask("explain", "--host", "mx.example.com")[1])
        self.assertTrue(leaves(node, "mx.example.com"))
        wait_for("the warning", lambda: is_refused(node))

        node.write_config(head + MENDED)
        self.assertEqual(node.ask("reload", node.config)[0], 0)
        wait_for("the end of the warning", lambda: not is_refused(node))

        # What a reload refuses, a boot does not load either.
        node.write_config(head + CLOSED)
        self.assertEqual(node.ask("reload", node.config)[0], REFUSED)
        boot(node)
        self.assertTrue(leaves(node, "mx.news.example"))

    def test_a_cluster(self) -> None:
        cluster = self.enterContext(Cluster(CLOSED))
        first, second, _ = cluster.nodes
        wait_for("other mail", lambda: leaves(second, "mx.example.com"))
        boot(second)
        wait_for("other mail after a boot", lambda: leaves(second, "mx.example.com"))
        wait_for("an override", lambda: first.ask("override", "set", "3", "--host", "mx.example.com", "--for", "1h")[0] == 0)
        self.assertEqual(first.ask("reload")[0], REFUSED)

        # The files of the others are still the refused one.
        first.write_config(cluster.config_of(first, MENDED))
        wait_for("the commit", lambda: first.ask("reload", "--all")[0] == 0)
        wait_for("the closed mail", lambda: leaves(second, "mx.news.example"))

        first.write_config(cluster.config_of(first, CLOSED))
        self.assertEqual(first.ask("reload", "--all")[0], REFUSED)


if __name__ == "__main__":
    unittest.main()
