#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick
"""What slotshare-socket does about Exim's mail that bounces: a sender's limits count it, its pause holds it, and the tally has
each fate. tests/mail/same_mail/sites_exim_bounces.py has the real Exim."""
import contextlib
import glob
import json
import multiprocessing
import os
import unittest
from collections.abc import Callable, Iterator

from kit.members import start_bridge
from kit.support import BUILD, SLOTSHARE, Case, eventually
from test_socket_exim import request

LIMITS = """\
[limit "people"]
senders = few
count_per = sender
recipient_rate = 3/1h
[limit "letters"]
senders = once
count_per = sender
message_rate = 1/1h
[limit "all"]
recipient_rate = 50/1h
[host "shut.example"]
connections = 0
"""
FATES = "accepted", "no_mailbox", "no_domain", "rejected", "excused", "deferred", "tried", "held_no_domain"
UNKNOWN = "data=SMTP error from remote mail server after {}: 550 5.1.1 user unknown"
WAITS = r'^no the domain dead.example does not exist, and the bounce waits for \[limit "\w+"\]$'


class BouncesTest(Case):
    def setUp(self) -> None:
        super().setUp()
        os.mkdir(self.path("run"))
        start_bridge(self.start, self.config(f"[node]\ndirectory = {self.folder}\nstate = {self.folder}\n{LIMITS}"), "--found")
        self.start(os.path.join(BUILD, "bin", "slotshare-socket"), "--socket", self.path("run/socket"))
        for sender in "few", "once":
            eventually("the quotas have room", lambda sender=sender: request(self.path("run/socket"), f"look sender={sender}") == "yes")
        self.messages = 0

    @contextlib.contextmanager
    def delivery(self, sender: str, common: str = "from=a@b.example") -> Iterator[Callable[..., str]]:
        """Yield a function that asks as a process of a new message."""
        self.messages += 1
        words = f"exim message=m{self.messages} queued=3600 recipients=1 binding=exim sender={sender} wait=60 {common}"
        with multiprocessing.get_context("fork").Pool(1) as process:
            yield lambda event, more="", domain="dead.example": process.apply(
                request, (self.path("run/socket"), f"{words} domain={domain} event={event} {more}"))

    def bounces(self, sender: str, count: int, more: str = "") -> list[bool]:
        """Offer one message to so many recipients in a dead domain."""
        with self.delivery(sender) as ask:
            return [ask("dead", f"recipient=r{self.messages}-{number} {more}") == "ok" for number in range(count)]

    def used(self, limit: str) -> int:
        counters = json.loads(self.call(os.path.join(BUILD, "bin", "shmstat"), "--json", "--idle")[1])["counters"]
        return sum(counter["in_use"] for counter in counters if limit in counter["name"])

    def tally(self) -> dict[str, dict[str, int]]:
        try:
            with open(glob.glob(self.path("*.report-*"))[0], encoding="utf-8") as file:
                senders = json.load(file)["senders"]
        except (IndexError, ValueError):  # not yet written, or being rewritten
            return {}
        return {one["name"]: {fate: count for fate, count in zip(FATES, one["fates"]) if count} for one in senders}  # noqa: B905

    def test_only_the_senders_limits_count_a_dead_domain(self) -> None:
        self.assertEqual(self.bounces("few", 2) + self.bounces("few", 2), [True, True, True, False])
        self.assertEqual(self.bounces("other", 4) + self.bounces("", 1), [True] * 5)
        self.assertEqual((self.used("people"), self.used("all")), (3, 0))

    def test_a_message_counts_once_in_a_limit_of_messages(self) -> None:
        self.assertEqual(self.bounces("once", 3) + self.bounces("once", 1), [True, True, True, False])

    def test_two_routers_count_an_address_once(self) -> None:
        with self.delivery("few") as ask:
            self.assertEqual([ask("dead", "recipient=r"), ask("dead", "recipient=r")], ["ok", "ok"])
        self.assertEqual(self.used("people"), 1)

    def test_a_refused_domain_is_held_before_routing_and_other_domains_are_not(self) -> None:
        self.bounces("few", 3)
        with self.delivery("few") as ask:
            self.assertRegex(ask("dead", "recipient=r"), WAITS)
        self.messages -= 1
        with self.delivery("few") as ask:
            self.assertEqual((ask("address")[:3], ask("address", domain="localhost")), ("no ", "ok"))

    def test_a_dead_domain_takes_nothing_that_a_delivery_has_reserved(self) -> None:
        with self.delivery("few", "host=mx.example address=192.0.2.1 port=25 single") as ask:
            for event in "routed", "host", "tcp:connect":
                self.assertRegex(ask(event, domain="d.example"), "^ok")
            self.assertEqual(self.bounces("few", 2) + self.bounces("few", 1, "wait=0"), [True, True, False])
            self.assertRegex(ask("smtp:connect", domain="d.example"), "^ok")

    def test_a_refused_greeting_counts_for_the_sender_if_the_mail_bounces(self) -> None:
        for code, last, used in (421, "msg:defer", 0), (554, "host", 0), (554, "msg:defer", 1):
            with self.delivery("few", "host=mx.example address=192.0.2.1 port=25 single") as ask:
                for event in "routed", "host", "tcp:connect", "tcp:close", "msg:host:defer", last:
                    ask(event, f"data=after initial connection: {code} go away" * ("defer" in event), "d.example")
                self.assertEqual(self.used("people"), used)
        self.assertEqual((self.bounces("few", 3), self.used("all")), ([True, True, False], 0))

    def test_only_a_pause_of_the_sender_holds_mail_before_routing(self) -> None:
        for option, holds in ("--from login:bob", True), ("--from a@b.example", True), ("--all-mail", False), ("--to dead.example", False):
            self.call(SLOTSHARE, "pause", *option.split())
            with self.delivery("bob") as ask:
                self.assertRegex(ask("address"), "^no paused mail waits for .*pause:from:" if holds else "^ok$", option)
                self.assertEqual(ask("pause"), "no paused" if holds else "ok", option)
                self.assertEqual(ask("dead", "recipient=r") == "ok", not holds, option)
            with self.delivery("alice", "from=alice@b.example") as ask:
                self.assertEqual((ask("address"), ask("pause")), ("ok", "ok"), option)
            self.call(SLOTSHARE, "resume", *option.split())
            with self.delivery("bob") as ask:
                self.assertEqual((ask("address"), ask("pause")), ("ok", "ok"), option)

    def test_the_tally_has_each_fate(self) -> None:
        with self.delivery("bob", "from=a@b.example host=mx.example address=192.0.2.1") as ask:
            ask("msg:delivery")
            ask("msg:delivery", "address=127.0.0.1")
            ask("msg:fail:delivery", "recipient=a " + UNKNOWN.format("RCPT TO:<a@d.example>"))
            ask("msg:fail:delivery", "recipient=b " + UNKNOWN.format("MAIL FROM:<a@b.example>"))
            for event in "msg:rcpt:host:defer", "msg:rcpt:defer", "msg:host:defer", "msg:defer":
                ask(event)
            ask("routed", "host=shut.example wait=0")
        for _ in range(2):
            with self.delivery("bob") as ask:
                self.assertEqual([ask("address"), ask("address")], ["ok", "ok"])
            self.messages -= 1  # the same message again
        self.messages += 1
        self.bounces("few", 4)

        for sender, common in (("alias", "from=a@b.example forwarded"), ("uid:64000", "from="), ("blank", "from="),
                               ("from:SRS0=x@b.example", "from=SRS0=x@b.example"), ("cheat", "from=SRS0=x@b.example")):
            with self.delivery(sender, common) as ask:
                ask("dead", "recipient=r")

        eventually("the report has the last sender", lambda: "cheat" in self.tally())
        self.assertEqual(self.tally(), {
            "bob": {"accepted": 1, "no_mailbox": 1, "rejected": 1, "deferred": 2, "tried": 2}, "few": {"no_domain": 3, "held_no_domain": 1},
            "alias": {"excused": 1}, "uid:64000": {"excused": 1}, "from:srs0@b.example": {"excused": 1},
            "blank": {"no_domain": 1}, "cheat": {"no_domain": 1}})


if __name__ == "__main__":
    unittest.main()
