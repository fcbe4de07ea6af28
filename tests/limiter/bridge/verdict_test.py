#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""`explain`, `status` and the page agree on whether mail flows, and claim nothing that they do not know."""
import contextlib
import json
import os
import signal
import unittest
import urllib.parse

from kit.bridges import wait_for
from kit.holder_report import reporting
from web_test import Served

HOST = "mx.example.com"
EACH = '[limit "each"]\ncount_per = sender\nrecipient_rate = 200/h\n'
BIG = f'[global]\nconnections = 2\n[limit "big"]\nhosts = {HOST}\nconnections = 5\n'


def explain(node, *names):
    return json.loads(node.ask("explain", "--json", *(names or ("--host", HOST)))[1])


def problems(node, kind):
    return [entry for entry in node.status()["trouble"] if entry["kind"] == kind]


def send(node, *names):
    wait_for("a message", lambda: node.ask("run", *(names or ("--host", HOST)), "--wait", "5", "--", "true")[0] == 0)


def page(cluster, counter=""):
    return json.loads(cluster.get("/page.json?" + urllib.parse.urlencode({"counter": counter}))[2])


def verdict(cluster, counter):
    return page(cluster, counter)["verdict"]["mail"]


class InACluster(unittest.TestCase):
    def test_no_share_is_promised_without_the_status_file(self):
        with Served(limits=f'[host "{HOST}"]\nconnections = 1\n') as cluster:
            wait_for("sessions", lambda: all(node.has_session() for node in cluster.nodes))
            idle = next(node for node in cluster.nodes if not explain(node)["counters"][0]["would_admit"])
            wait_for("room", lambda: explain(idle)["would_admit"])

            def is_unknown():
                with contextlib.suppress(FileNotFoundError):  # the bridge writes it again when its contents change
                    os.unlink(os.path.join(idle.directory, f"{idle.segment}.bulletin"))
                found = explain(idle)
                return not found["would_admit"] and "unknown, because the bridge" in found["answer"]
            wait_for("the doubt", is_unknown)

            worker = cluster.worker(cluster.nodes.index(idle))
            cluster.take_until([worker], 1, 1)
            worker.close()
            wait_for("room again", lambda: explain(idle)["would_admit"])

    def test_a_host_that_is_down_holds_all_slots(self):
        with Served(limits=f'[host "{HOST}"]\nconnections = 6\n', drain="3600") as cluster:
            first, _, last = cluster.nodes
            cluster.take_until([cluster.worker(2)], 6, 6)
            last.kill()
            wait_for("its absence", lambda: problems(first, "down") and page(cluster, f"host:{HOST}")["limits"][0]["in_use"] == 0)
            self.assertEqual(cluster.worker(0).take(), 0)
            self.assertIn(verdict(cluster, f"host:{HOST}"), ("held here", "waits"))
            self.assertIn("mail WAITS", explain(first)["answer"])
            self.assertFalse(explain(first)["would_admit"])

    def test_a_used_share_is_no_full_limit(self):
        counter = f"host:{HOST},messages"
        with Served(limits=f'[host "{HOST}"]\nmessage_rate = 12/h\n', session="6") as cluster:
            first = cluster.nodes[0]
            for _ in range(4):
                send(first)

            def has_room():
                found = explain(first)
                return found["would_admit"] and found["counters"][-1]["quota"]["coverage"] == "complete" and found
            self.assertIn("have room", wait_for("room", has_room)["answer"])
            wait_for("no waiting mail", lambda: not any(problems(node, "mail-waits") for node in cluster.nodes))
            wait_for("room on the page", lambda: verdict(cluster, counter) == "room")

    def test_a_majority_is_no_remedy_where_there_is_one(self):
        with Served(session="6", drain="3600") as cluster:
            first, second, last = cluster.nodes
            cluster.wait_sessions([cluster.worker(0)])
            wait_for("a session", second.has_session)
            last.kill()
            second.kill()
            second.reboot()
            second.start()
            wait_for("the advice", lambda: any("this ends by itself" in entry["advice"] for entry in problems(first, "no-session")))

    def test_a_silent_bridge_is_critical(self):
        with Served(count=1) as cluster:
            node = cluster.nodes[0]
            wait_for("a session", node.has_session)
            node.process.send_signal(signal.SIGSTOP)
            status, text, _ = node.ask("status", "--check")
            self.assertEqual(status, 2, text)
            self.assertIn("the bridge does not answer", text)


class OnASingleHost(unittest.TestCase):
    def start(self, sections):
        cluster = self.enterContext(Served(start=False, count=1))
        node = cluster.nodes[0]
        node.write_config(f"[node]\n{node.places()}http = http://127.0.0.1:{cluster.port}\n{sections}")
        return cluster, node.start()

    def check(self, node, status, text=""):
        found = wait_for(f"status {status}", lambda: (done := node.ask("status", "--check"))[0] == status and done[1])
        self.assertIn(text, found)

    def test_a_quota_needs_its_bridge(self):
        _, node = self.start(EACH)
        send(node, "--sender", "bob", "--domain", "a.example")
        node.process.send_signal(signal.SIGSTOP)
        self.check(node, 2, "the bridge does not answer")
        self.assertIn("this host has a PROBLEM", explain(node, "--sender", "ann", "--domain", "a.example")["answer"])
        node.process.send_signal(signal.SIGCONT)
        self.check(node, 0)
        for number in signal.SIGKILL, signal.SIGTERM:
            node.kill(number)
            self.check(node, 2, "the bridge does not run")
            node.start()
            self.check(node, 0)

    def test_a_pause_needs_its_bridge(self):
        _, node = self.start(BIG)
        node.kill(signal.SIGTERM)
        self.check(node, 0)
        status, text, _ = node.ask("pause", "--from", "eve")
        self.assertEqual(status, 75, text)
        self.assertIn("NOT paused: after a reboot", text)
        self.check(node, 1, "no new pause is stored")
        node.start()
        self.check(node, 0, "PAUSED: --from eve")

    def test_a_restart_revives_no_old_refusal(self):
        _, node = self.start(f'[host "{HOST}"]\nmessage_rate = 3/h\n[host "other.example"]\nconnections = 0\n')
        for _ in range(3):
            send(node)
        self.assertEqual(node.ask("run", "--host", HOST, "true")[0], 75)
        node.kill(signal.SIGTERM)
        node.start()

        # The other limit shows that the bridge has read the counters.
        def waiting():
            node.ask("run", "--host", "other.example", "true")
            return [entry["about"] for entry in problems(node, "mail-waits")]
        self.assertEqual(wait_for("waiting mail", waiting), ["host:other.example"])

    def test_the_page_of_a_limit_whose_mail_is_held_elsewhere(self):
        cluster, node = self.start(BIG)
        self.assertEqual(verdict(cluster, "limit:big"), "room")
        worker = cluster.worker(0)
        self.assertEqual(worker.take_all(), 2)
        self.assertEqual(verdict(cluster, "limit:big"), "may wait")
        worker.close()

        self.assertEqual(node.ask("pause", "--to", "big")[0], 0)
        self.assertEqual(verdict(cluster, "limit:big"), "paused unless relayed")
        self.assertRegex(cluster.get("/status.txt")[2], "(?m)^note +Paused, unless a relay takes it: --to big")
        self.assertIn("mail is PAUSED", explain(node, "big")["answer"])
        row = {"name": page(cluster)["holds"][0]["about"].partition(",")[0], "queued": 9, "closed": 9}
        with reporting(os.path.join(node.directory, node.segment), row):
            wait_for("the pause", lambda: verdict(cluster, "limit:big") == "paused")
            self.assertRegex(cluster.get("/status.txt")[2], "(?m)^note +PAUSED: --to big")


if __name__ == "__main__":
    unittest.main()
