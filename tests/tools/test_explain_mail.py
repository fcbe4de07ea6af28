#!/usr/bin/env python3
# SPDX-License-Identifier: MIT
"""slotshare explain: what became of mail, whose mail waits, and limits that were meant to apply."""
import re
import shlex
import time
import unittest

from support import FULL, SLOTSHARE, Case
from test_senders import EACH, SendersCase

# isort: split
from holder_report import reporting  # found through support

FAR = '[limit "far"]\ndomains = far.example\nconnections = 2\n'


class Mail(SendersCase):
    def answer(self, *rows, about=("--domain", "far.example"), **fields):
        with reporting(self.path("slotshare"), *rows, **fields):
            return self.call(SLOTSHARE, "explain", *about)[1].partition("\n")[0]

    def test_mail_flows_only_if_it_was_accepted(self):
        self.begin(FAR)
        now = int(time.time())
        for recent, accepted_at, answer in (
                ([0, 0, 0, 0], 0, "no limit delays this mail"),
                ([9, 0, 0, 0], now - 800, "no limit delays this mail"),
                ([9, 1, 0, 0], now, "mail flows: .*10% were deferred"),
                ([7, 0, 3, 0], now - 100, "no limit delays this mail: .*30% were rejected"),
                ([2, 8, 0, 0], now, "much mail is NOT ACCEPTED.*80% were deferred; last refusal, at .*: 451 no"),
                ([0, 0, 5, 5], 0, "mail is NOT ACCEPTED.*50% were rejected, 50% could not connect")):
            outcomes = {"recent": recent, "total": recent, "accepted_at": accepted_at, "reply": "451 no", "reply_at": now}
            self.assertRegex(self.answer({"name": "limit:far", "queued": 1, "outcomes": outcomes}), f"^far.example: {answer}")

    def test_only_a_sender_with_mail_for_the_domain_is_blamed(self):
        self.begin(FAR + EACH)
        sender, far = {"name": "limit:each,sender:mallory", "queued": 50}, {"name": "limit:far", "queued": 5}
        self.assertNotIn("sender", self.answer(sender))
        self.assertNotIn("sender", self.answer(sender, far))
        self.assertRegex(self.answer(sender, far | {"held_by_senders": 5}), "a sender's mail WAITS.*mallory is full")
        self.assertIn("bob: no limit delays", self.answer(about=("--sender", "bob"), untried=1, untried_stuck_s=70))

    def test_the_command_that_stops_a_sender(self):
        self.begin(EACH)
        self.sends("o'neil")
        command = re.search("to stop this sender: slotshare ([^;]*)", self.answer(about=("--sender", "o'neil")))[1]
        self.assertEqual(self.call(SLOTSHARE, *shlex.split(command))[0], 0)
        self.assertIn("its limit is 0", self.answer(about=("--sender", "o'neil")))
        self.assertEqual([self.send("o'neil", "--wait", "0"), self.send("other")], [FULL, 0])


class NearMiss(Case):
    def test_names_in_the_wrong_place(self):
        for section, hint in (('[limit "a"]\nhosts = far.example', "belongs under 'domains'"),
                              ('[host "*.far.example"]', "belongs under 'domains'"),
                              ('[limit "a"]\ndomains = *.hoster.example', "belongs under 'hosts'"),
                              ('[domain "*.far.example"]', "only subdomains"),
                              ('[limit "a"]\nhosts = *.mx.hoster.example', "only names below"),
                              ('[limit "a"]\nhosts = far.example *.hoster.example', None),
                              ('[limit "a"]\ndomains = far.example', None),
                              ('[limit "a"]\ndomains = *.example !far.example', None),
                              ('[limit "a"]\nhosts = *.example !mx.hoster.example', None),
                              ('[limit "a"]\nhosts = other.example', None),
                              ("[global]", None)):
            with self.subTest(section):
                status, out, _ = self.call(SLOTSHARE, "explain", "--config", self.config(f"{section}\nconnections = 2\n"),
                                           "--domain", "Far.example", "--host", "mx.hoster.example")
                self.assertEqual((status, "does NOT apply" in out), (0, hint is not None), out)
                self.assertIn(hint or "", out)


if __name__ == "__main__":
    unittest.main()
