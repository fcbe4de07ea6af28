#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""The checkpoint of a single host: many counters, new names, crashes, and a bridge that is stopped."""
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import unittest

from kit.bridges import BUILD, PATIENCE, Cluster, wait_for
from kit.paths import PYTHON_ADAPTER
from quota_test import FULL, HOST, finish, in_use, limit, send
from time_lapse import time_lapse
from warm_up_test import set_day

EACH = '[limit "each"]\ncount_per = domain\ncluster_outbound_throttle_recipients = 1000/1d\n'
SENDER = """
import slotshare, sys
first, last, recipients, wait = map(float, sys.argv[3:])
sent = 0
with slotshare.Segment(name=sys.argv[1], directory=sys.argv[2]) as segment:
    for i in range(int(first), int(last)):
        with segment.acquire(domain=f"d{i}.example", recipients=int(recipients), wait=wait) as slot:
            sent += bool(slot)
print(sent)
"""


def single(cluster, limits):
    node = cluster.nodes[0]
    node.level = "info"
    node.write_config(f"[node]\nsegment = {node.segment}\ndirectory = {node.directory}\nstate = {node.state}\n"
                      f"counters = 1024\n{limits}")
    return node.start()


def send_to(node, first, last, recipients=1, wait=0.0):
    """Send a message to each of these domains. Return how many could be sent."""
    environment = {**os.environ, "PYTHONPATH": str(PYTHON_ADAPTER), "LD_LIBRARY_PATH": os.path.join(BUILD, "lib")}
    words = [node.segment, node.directory, *map(str, (first, last, recipients, wait))]
    return int(subprocess.run([sys.executable, "-B", "-c", SENDER, *words], env=environment, stdout=subprocess.PIPE,
                              check=True).stdout)


def stored(node):
    path = pathlib.Path(node.state, f"{node.segment}.starts")
    return path.read_text(encoding="ascii") if path.exists() else ""


class Checkpoint(unittest.TestCase):
    @unittest.skipIf(os.environ.get("SLOTSHARE_SANITIZE"), "Python cannot load a sanitized library")
    def test_many_new_names_need_no_wait_and_survive_a_crash(self):
        with Cluster(start=False, count=1) as cluster:
            node = single(cluster, EACH)
            self.assertEqual(send_to(node, 0, 1, 1, PATIENCE), 1)
            self.assertEqual(send_to(node, 1, 3000), 2999)
            wait_for("a log", lambda: stored(node).startswith("; slotshare state 2"))
            self.assertEqual(send_to(node, 7, 8, 899, PATIENCE), 1)
            self.assertEqual(send_to(node, 2999, 3000, 899, PATIENCE), 1)  # beyond the first size of the table
            node.kill()
            with open(os.path.join(node.state, f"{node.segment}.starts"), "a", encoding="ascii") as log:
                log.write("; slotshare state 2: epo")  # a write that the crash has cut off
            node.reboot()
            node.start()
            self.assertEqual(send_to(node, 7, 8, 101, 0.5), 0)
            self.assertEqual(send_to(node, 2999, 3000, 101, 0.5), 0)
            self.assertEqual(send_to(node, 7, 8, 70, PATIENCE), 1)
            self.assertEqual(send_to(node, 5000, 5001, 1000, 0.5), 0)  # it may have got mail just before the crash
            self.assertEqual(send_to(node, 5000, 5001, 980, PATIENCE), 1)
            self.assertEqual(send_to(node, 6000, 6500, 20), 500)  # still without a wait
            self.assertEqual(send_to(node, 6000, 6001, 961, 0.5), 0)
            self.assertEqual(send_to(node, 6000, 6001, 960, PATIENCE), 1)
            node.kill(signal.SIGTERM)
            self.assertTrue(stored(node).startswith("; slotshare state 1"))

    @unittest.skipIf(os.environ.get("SLOTSHARE_SANITIZE"), "Python cannot load a sanitized library")
    def test_a_small_share_needs_no_wait(self):
        with Cluster(EACH.replace("1000/1d", "10/1d"), session="20") as cluster:
            names = iter(range(0, 10**6, 50))  # until the members have found each other, new names wait
            wait_for("50 first messages", lambda: send_to(cluster.nodes[1], first := next(names), first + 50) == 50)

    def test_a_higher_limit_is_no_advice_while_nothing_can_be_stored(self):
        with Cluster(start=False, count=1) as cluster:
            node = single(cluster, limit("100/1d"))
            self.assertEqual(finish(send(node, 1)), (0, ""))
            wait_for("the state is gone", lambda: shutil.rmtree(node.state, ignore_errors=True) or not os.path.exists(node.state))
            wait_for("the alarm", lambda: finish(send(node, 1, 0))[0] == FULL and "cannot be stored" in node.ask("status")[1])
            answer = node.ask("explain", "--host", HOST)[1]
            self.assertIn("slotshare status", answer)
            self.assertNotIn("allow more", answer)

    def test_usage_expires_while_the_host_is_off(self):
        """The file is younger than the window, but the mail is older."""
        with Cluster(start=False, count=1) as cluster:
            set_day(cluster.nodes[0], 0)
            node = single(cluster, limit("600/3d"))
            self.assertEqual(finish(send(node, 550)), (0, ""))
            for day, counted in (2, 550), (4, 0):
                node.kill(signal.SIGTERM)
                node.reboot()
                set_day(node, day)
                pathlib.Path(cluster.directory, "boot").write_text(str(day), encoding="ascii")
                node.start(found=False)
                self.assertEqual(in_use(node), counted)

    @unittest.skipIf(os.environ.get("SLOTSHARE_SANITIZE"), "a sanitizer must be the first preloaded library")
    def test_no_mail_leaves_unrecorded_after_a_stop_or_a_shutdown(self):
        for rate, seconds, shutdown in ("16/900", 900, False), ("16/1h", 3600, False), ("16/1d", 86400, False), ("16/1d", 86400, True):
            with self.subTest(rate=rate, shutdown=shutdown), time_lapse() as skip, Cluster(start=False, count=1) as cluster:
                node = single(cluster, limit(rate))
                self.assertEqual(finish(send(node, 1)), (0, ""))
                if shutdown:
                    node.process.send_signal(signal.SIGPWR)
                self.assertEqual(node.kill(signal.SIGTERM), 0)
                self.assertEqual(finish(send(node, 15, 0))[0], FULL)  # a boot would forget them
                skip(seconds * 1.1)
                self.assertEqual(finish(send(node, 16, 0))[0], FULL)
                node.reboot()
                node.start(found=False)
                self.assertEqual(finish(send(node, 16 if shutdown else 10)), (0, ""))  # a stop leaves workers a few

    @unittest.skipIf(os.environ.get("SLOTSHARE_SANITIZE"), "a sanitizer must be the first preloaded library")
    def test_mail_goes_on_after_a_suspend_within_a_write(self):
        with time_lapse(), Cluster(start=False, count=1) as cluster:
            node = single(cluster, limit("600/1d"))
            self.assertEqual(finish(send(node, 100)), (0, ""))
            suspend = pathlib.Path(node.state, "suspend")
            suspend.touch()
            finish(send(node, 100))  # its wait can end with that hour
            wait_for("the suspend", lambda: not suspend.exists())
            self.assertEqual(finish(send(node, 300)), (0, ""))


if __name__ == "__main__":
    unittest.main(verbosity=2)
