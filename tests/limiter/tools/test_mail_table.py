#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""The table of mail and its problems, from given reports of holders."""
import contextlib
import fcntl
import json
import socket
import time
import unittest
from pathlib import Path

from kit.holder_report import reporting
from kit.paths import HAS_ADAPTERS
from kit.support import COUNTER, HOST, SHMSTAT, SIZES, SLOTSHARE, Case, eventually

GOOGLE = {"name": "limit:google", "queued": 4210, "recipients": 4210, "oldest_s": 420, "sent": 610, "pace": 610,
          "connections": {"used": 5, "limit": 5}}
OUTCOME_FIELDS = ("deferred_percent", "rejected_percent", "unreachable_percent", "deferred_per_minute", "last_reply", "last_reply_at",
                  "accepted_at", "rejected_per_minute")


def rate(limit, window_s, used, retry_s=0, **more):
    return {"counter": "limit:google,messages", "of": "limit:google", "limit": limit, "window_s": window_s, "used": used,
            "retry_s": retry_s, **more}


class MailTableTest(Case):
    def setUp(self):
        super().setUp()
        self.make_segment()

    def report(self, *limits, **fields):
        return reporting(self.path("slotshare"), *limits, **fields)

    def status(self):
        return json.loads(self.call(SLOTSHARE, "status", "--json")[1])

    def on_terminal(self, *options):
        command = " ".join([SLOTSHARE, "status", *options])
        return self.call("script", "-qc", command, "/dev/null")[1].splitlines()

    def test_all_outputs(self):
        with self.report(GOOGLE):
            lines = self.on_terminal()
            self.assertRegex(lines[0], r"^OK\. Single host\.")
            table = ["LIMIT    CONNECTIONS   QUEUED   SENT/MIN   REFUSED   OLDEST   EMPTY IN",
                     "google        5 of 5    4,210        610         -    7 min      7 min"]
            self.assertEqual(lines[2:4], table)
            self.assertEqual(lines, self.call(SLOTSHARE, "status")[1].splitlines())
            self.assertEqual(self.status()["mail"], {"untried": 0, "uncounted_on": [], "left_out": False, "tried_only": False,
                                                     "senders": [], "senders_complete": False, "limits": [{
                "name": "limit:google", "state": "queued", "connections": 5, "connection_limit": 5, "queued": 4210,
                "sent_per_minute": 610, "oldest_ms": 420000, "empty_in_ms": 415000, "opens_at": None, "floods": False,
                "outlives_queue": False, **dict.fromkeys(OUTCOME_FIELDS)}]})
            self.assertEqual(self.json()["mail"], self.status()["mail"])
            self.assertEqual([line for line in self.call(SHMSTAT, "--prometheus")[1].splitlines() if line.startswith("slotshare_mail")], [
                'slotshare_mail_queued{limit="limit:google"} 4210', 'slotshare_mail_sent_per_minute{limit="limit:google"} 610',
                'slotshare_mail_oldest_seconds{limit="limit:google"} 420', 'slotshare_mail_empty_in_seconds{limit="limit:google"} 415',
                "slotshare_mail_uncounted_hosts 0"])

    def test_the_first_line_is_the_verdict(self):
        with self.report(GOOGLE, time=1):
            self.assertRegex(self.on_terminal()[0], r"^CRITICAL: .* hangs\b")
        with self.report(GOOGLE, unreachable_s=60):
            self.assertRegex(self.on_terminal()[0], "^WARNING: Postfix reaches no receiver since ")

    def test_what_receivers_do(self):
        reply = "452 4.2.2 bob's mailbox is full"
        outcomes = {"minute": [9, 1, 0, 0], "recent": [97, 2, 1, 0], "total": [97, 2, 1, 0], "reply": reply, "reply_at": 7}
        with self.report(GOOGLE | {"outcomes": outcomes}):
            self.assertEqual([self.status()["mail"]["limits"][0][key] for key in OUTCOME_FIELDS], [2, 1, 0, 1, reply, 7, None, 0])
            self.assertRegex(self.call(SLOTSHARE, "status")[1], f"610 +3% .*\ngoogle: 2% deferred, 1% rejected, last with: {reply}\n")
            metrics = self.call(SHMSTAT, "--prometheus")[1]
        self.assertIn('mail_deferred_ratio{limit="limit:google"} 0.02\n', metrics)
        self.assertIn('mail_last_reply_seconds{limit="limit:google",reply="452 4.2.2"}', metrics)

    def test_the_edges_of_the_alarms(self):
        def bob(queued, limit=200, window_s=3600, **more):
            name = "limit:each,sender:bob"
            return {"name": name, "queued": queued, "rates": [rate(limit, window_s, limit, 1, of=name)], **more}

        shut = {"name": "domain:a.example", "queued": 1, "closed": 1}
        with self.report(shut):
            self.assertEqual(self.status()["trouble"], [], "other receivers are open")
        self.call(SLOTSHARE, "reload", self.config(f"[node]\n{SIZES}[global]\nconnections = 0\n"))
        slow = GOOGLE | {"queued": 9000, "pace": 1}
        pause = shut | {"opens_at": int(time.time()) + 4 * 86400}
        for kind, well, unwell in [
                ("flood", bob(200), bob(201)), ("flood", bob(600, 10, 1), bob(601, 10, 1)),
                ("flood", bob(0, retrying=200), bob(0, retrying=201)),
                ("outlives-queue", GOOGLE | {"rates": [rate(1000, 86400, 0)]}, GOOGLE | {"rates": [rate(500, 86400, 0)]}),
                ("outlives-queue", pause, pause | {"opens_at": int(time.time()) + 7 * 86400}),
                ("outlives-queue", pause, pause | {"oldest_s": 2 * 86400}),
                ("outlives-queue", slow, slow | {"oldest_s": 3600}), ("all-held", shut | {"opens_at": 9}, shut)]:
            for row, kinds in (well, []), (unwell, [kind]):
                with self.subTest(row), self.report(row, lifetime_s=5 * 86400):
                    self.assertEqual([entry["kind"] for entry in self.status()["trouble"]], kinds)

    def test_floods_are_one_series_without_names(self):
        names = [f"limit:each,sender:{name}" for name in ("bob", "bob`s")]
        with self.report(*({"name": name, "queued": 9, "rates": [rate(1, 60, 1, 1, of=name)]} for name in names)):
            self.assertEqual([entry["command"].split()[-1] for entry in self.status()["trouble"]], ["bob", "'bob`s'"])
            metrics = self.call(SHMSTAT, "--prometheus")[1]
        self.assertEqual((metrics.count('kind="flood"'), metrics.count("bob")), (1, 0))

    def test_a_report_without_a_queue_shows_what_was_sent(self):
        with self.report({"name": "limit:google", "sent": 7}, listed=False, sent_only=True):
            (row,) = self.status()["mail"]["limits"]
        self.assertEqual([row[key] for key in ("state", "queued", "sent_per_minute")], ["unknown", None, 7])

    def test_two_instances_add_up(self):
        with self.report(GOOGLE), self.report(GOOGLE | {"oldest_s": 9}, number=1):
            row = self.status()["mail"]["limits"][0]
        self.assertEqual([row[key] for key in ("connections", "queued", "sent_per_minute", "oldest_ms")], [5, 8420, 1220, 420000])

    def test_addresses_add_up(self):
        for name, shown in (("limit:google,address:192.0.2.{}", "limit:google"), ("address:2001:db8::{},host:mx", "host:mx"),
                            ("limit:each,address:192.0.2.{},host:mx", "limit:each,host:mx")):
            first, second = (GOOGLE | {"name": name.format(n)} for n in (1, 2))
            with self.report(first), self.report(second | {"queued": 610}, number=1):
                (row,) = self.status()["mail"]["limits"]
            self.assertEqual([row[key] for key in ("name", "connections", "connection_limit", "queued", "empty_in_ms")],
                             [shown, 10, 10, 4820, 415000])

    def test_an_address_without_waiting_mail_adds_no_connections(self):
        for queues in (0, 7, 7), (7, 7, 0):
            rows = [GOOGLE | {"name": f"limit:google,address:192.0.2.{n}", "queued": queued} for n, queued in enumerate(queues)]
            with self.report(*rows):
                (row,) = self.status()["mail"]["limits"]
            self.assertEqual((row["connections"], row["connection_limit"]), (10, 10))

    def test_a_looser_limit_has_no_row_and_no_warning_but_counts_for_the_estimate(self):
        looser = GOOGLE | {"name": "global", "rank": 2}
        with self.report(GOOGLE | {"rates": [rate(4000, 86400, 100, of="global")]}, looser):
            self.assertEqual([(row["name"], row["empty_in_ms"]) for row in self.status()["mail"]["limits"]], [("limit:google", 86400000)])
        for tighter, about in ({"stuck_s": 70}, "limit:google"), ({}, "global"):
            with self.report(GOOGLE | tighter, looser | {"stuck_s": 70}):
                status = self.status()
            self.assertEqual([entry["about"] for entry in status["trouble"]], [about])
            self.assertEqual([row["name"] for row in status["mail"]["limits"] if row["state"] == "stuck"], [about])

    def test_what_cannot_be_had_is_unknown(self):
        with self.report(GOOGLE):
            pass
        self.assertEqual(self.status()["mail"]["uncounted_on"], [""], "its holder has ended")
        for fields in {"format": 2}, {"listed": False}, {"time": 1}:
            with self.subTest(fields), self.report(GOOGLE, **fields):
                self.assertEqual([self.status()["mail"][key] for key in ("limits", "uncounted_on")], [[], [""]])
        self.hold()
        self.hold()
        self.start(SLOTSHARE, "run", "--host", HOST, "--wait", "600", "true")
        eventually("it waits", lambda: self.counter(COUNTER)["waiting"] == 1)
        lines = self.on_terminal()
        self.assertEqual(lines[3].split(), [COUNTER, "2", "of", "2", "unknown", "unknown", "-", "unknown", "unknown"])
        self.assertIn("Queued mail is not counted on this host", lines[4])

    def test_the_estimate(self):
        hour, day = 3600, 86400
        for what, row, seconds in [
                ("a quota that suffices", {"rates": [rate(10000, day, 100)]}, 415),
                ("the rest leaves in the next window", {"rates": [rate(4000, day, 100)]}, day),
                ("a burst has used it", {"rates": [rate(1000, hour, 1000, 600)], "idle_s": 3000, "pace": 3}, 600 + 4 * hour),
                ("it was used evenly", {"rates": [rate(1000, hour, 1000, 1)], "idle_s": 1}, 4 * hour + 757),
                ("recipients", {"recipients": 9000, "rates": [rate(4000, hour, 0, recipients=True)]}, 2 * hour),
                ("one large message fits a window", {"queued": 5, "recipients": 200, "pace": 0, "idle_s": 3000,
                                                     "rates": [rate(70, hour, 40, 600, recipients=True, needs=40)]}, 600 + 4 * hour),
                ("the rest is reserved", {"queued": 5, "rates": [rate(200, hour, 100, hour, needs=1, reserved=100)]}, hour),
                ("nothing was sent yet", {"pace": 0}, None),
                ("a part is closed", {"closed": 1}, None),
                ("a stopped sender", {"open_ended": True}, None)]:
            with self.subTest(what), self.report(GOOGLE | row):
                self.assertEqual(self.status()["mail"]["limits"][0]["empty_in_ms"], seconds and 1000 * seconds)

    def test_mail_waits_for_the_quota_of_another_name(self):
        with self.report(GOOGLE, GOOGLE | {"name": "host:mx", "queued": 5, "rates": [rate(4000, 86400, 100)]}):
            self.assertEqual(self.status()["mail"]["limits"][1]["empty_in_ms"], 86400000)

    def test_a_full_sender_hides_no_longer_backlog_of_others(self):
        bob = {"name": "limit:each,sender:bob", "queued": 5}
        for retry_s, seconds in (60, 415), (3000, 3000):
            with self.report(GOOGLE | {"rates": [rate(200, 3600, 200, retry_s, of=bob["name"])]}, bob | {"idle_s": 3600 - retry_s}):
                self.assertEqual(self.status()["mail"]["limits"][0]["empty_in_ms"], 1000 * seconds)

    def test_figures_that_can_be_too_low_say_so(self):
        with self.report(GOOGLE), self.report(number=1, tried_only=True):
            self.assertRegex(self.call(SLOTSHARE, "status")[1], r"google +5 of 5 +4,210 or more +610 +- +7 min +7 min or more\n.*exim -bpc")
        with self.report(GOOGLE | {"queued": 0}, tried_only=True):
            self.assertRegex(self.call(SLOTSHARE, "status")[1], r"google +5 of 5 +none seen +610 ")
        with self.report(tried_only=True):
            self.assertNotIn("No mail waits", "".join(self.on_terminal()))

    def test_problems(self):
        for kind, status, row, fields in [(None, 0, {}, {}), (None, 0, {"closed": 4210}, {}), ("stuck", 1, {"stuck_s": 70}, {}),
                                          ("holder", 1, {}, {"warnings": [{"about": "expiry", "text": "it will bounce"}]}),
                                          ("holder", 2, {}, {"time": 1}), ("stuck", 1, {}, {"untried": 3, "untried_stuck_s": 70})]:
            with self.subTest(row=row, fields=fields), self.report(GOOGLE | row, **fields):
                self.assertEqual(self.call(SLOTSHARE, "status", "--check")[0], status)
                self.assertEqual([entry["kind"] for entry in self.status()["trouble"]], [kind] if kind else [])
                self.assertEqual(f'slotshare_trouble_seconds{{kind="{kind}"' in self.call(SHMSTAT, "--prometheus")[1], bool(kind))

    def test_a_warning_of_the_gate(self):
        with open(self.path("slotshare.gate"), "w", encoding="ascii") as file:
            fcntl.lockf(file, fcntl.LOCK_EX)
            print("wait", "format 2", "mode direct", "warning cannot end a connection", sep="\n", file=file, flush=True)
            self.assertEqual([(entry["level"], entry["cost"]) for entry in self.status()["trouble"] if entry["kind"] == "holder"],
                             [("warning", "cannot end a connection")])

    @unittest.skipUnless(HAS_ADAPTERS, "this build has no adapters")
    def test_a_warning_of_the_socket_service(self):
        """It has too few descriptors for its clients."""
        def connect():
            client = clients.enter_context(socket.socket(socket.AF_UNIX))
            return client.connect_ex(self.path("socket")) == 0

        with open(self.path("log"), "w+", encoding="utf-8") as log, contextlib.ExitStack() as clients:
            self.start("prlimit", "--nofile=32", f"{SLOTSHARE}-socket", "--socket", self.path("socket"), stderr=log)
            eventually("it listens", connect)
            for _ in range(40):
                connect()
            eventually("it warns", lambda: "further ones are refused" in Path(log.name).read_text(encoding="utf-8"))
        (entry,) = eventually("status has it", lambda: [entry for entry in self.status()["trouble"] if entry["kind"] == "holder"])
        self.assertEqual((entry["level"], entry["about"]), ("warning", "slotshare-socket"))

    def test_explain_does_not_say_that_stuck_mail_flows(self):
        for stuck_s, answer in (0, "mail is queued"), (70, f"this host has a PROBLEM: mail under host {HOST} is stuck"):
            with self.report(GOOGLE | {"name": COUNTER, "stuck_s": stuck_s}):
                self.assertIn(f"{HOST}: {answer}", self.call(SLOTSHARE, "explain", "--host", HOST)[1])

    def test_plain_words_on_a_terminal(self):
        def typed(words):
            return " ".join(self.call("script", "-qc", f"{SLOTSHARE} {words}", "/dev/null")[1].split())

        self.hold()
        self.hold()
        self.start(SLOTSHARE, "run", "--host", HOST, "--wait", "600", "true")
        eventually("it waits", lambda: self.counter(COUNTER)["waiting"] == 1)
        with self.report(GOOGLE | {"name": COUNTER}):
            self.assertNotIn("mail waits since", typed("status"), "the table has said so")
            self.assertIn("Single host. Postfix: on.", typed("status"))
            self.assertRegex(typed(f"explain --host {HOST}"), "mail is sending at its limit .*: 2 of 2 connections")
            self.assertIn("mail WAITS", self.call(SLOTSHARE, "explain", "--host", HOST)[1])
        self.assertRegex(typed(f"check {self.config()}"), r"^OK: \d+ limits?, single host ")
        self.assertIn(HOST, typed("explain").partition("The limits are:")[2])
        self.call(SLOTSHARE, "drain")
        self.assertIn("this host is drained, and gets no new slots", typed(f"explain --host {HOST}"))
        draft = self.config(f'[node]\n{SIZES}[host "{HOST}"]\nconnections = -1\n[domain "node"]\nconnections = 1\n')
        lines = self.call("script", "-qc", f"{SLOTSHARE} reload --dry-run {draft}", "/dev/null")[1].splitlines()
        self.assertLessEqual({f'  limit of [host "{HOST}"] 2 -> unlimited', '  limit of 1 for [domain "node"] added'}, set(lines))

    def test_explain_prints_why_the_holder_keeps_mail(self):
        self.call(SLOTSHARE, "reload", self.config(f'[node]\n{SIZES}[host "{HOST}"]\nrecipient_rate = 100/1\n'))
        quota = rate(100, 86400, 70, 3600, counter=f"{COUNTER},recipients", of=COUNTER, recipients=True)
        for record, answer in (({"retry_s": 0}, "its limits have room"), ({"limit": 80}, "its limits have room"),
                               ({"needs": 50}, f"mail with several recipients WAITS: host {HOST} has 70 of 100 used within 1d; the next"),
                               ({"needs": 1, "reserved": 30}, f"mail WAITS: host {HOST} has 70 of 100 used within 1d, and 30 reserved")):
            with self.report({"name": COUNTER, "queued": 1, "rates": [quota | record]}):
                eventually(answer, lambda answer=answer: answer in self.call(SLOTSHARE, "explain", "--host", HOST)[1])

    def test_a_quota_without_a_bridge(self):
        self.call(SLOTSHARE, "reload", self.config(f'[node]\n{SIZES}[host "relay.example"]\nmessage_rate = 500/day\n'))
        self.assertEqual(self.call(SLOTSHARE, "status", "--check")[0], 0, "no mail waits yet")
        self.assertEqual(self.call(SLOTSHARE, "run", "--host", "relay.example", "true")[0], 75)
        self.assertEqual([(entry["kind"], entry["level"]) for entry in self.status()["trouble"]], [("bridge-dead", "critical")])


if __name__ == "__main__":
    unittest.main()
