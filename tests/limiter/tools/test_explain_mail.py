#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""slotshare explain: what became of mail, whose mail waits, and limits that were meant to apply."""
import os
import re
import shlex
import time
import unittest

from kit import route_programs
from kit.holder_report import reporting
from kit.support import COUNTER, FULL, HOST, SLOTSHARE, Case, eventually, own_network, serve_dns
from test_senders import EACH, SendersCase

FAR = '[limit "far"]\ndomains = far.example\nconnections = 2\n'
RELAY = '[limit "relay"]\nhosts = relay.example\nconnections = 0\n'
RELAYED = 'mail WAITS: .*"relay".*probably sends it through relay.example'


class Mail(SendersCase):
    def answer(self, *rows, about=("--domain", "far.example"), **fields):
        with reporting(self.path("slotshare"), *rows, **fields):
            return self.call(SLOTSHARE, "explain", *about)[1].partition("\n")[0]

    def test_room_does_not_say_that_mail_is_accepted(self):
        self.begin(FAR)
        now = int(time.time())
        for recent, accepted_at, answer in (
                ([0, 0, 0, 0], 0, "its limits have room on this host"),
                ([9, 0, 0, 0], now - 800, "its limits have room on this host"),
                ([9, 1, 0, 0], now, "its limits have room on this host: .*10% were deferred"),
                ([7, 0, 3, 0], now - 100, "its limits have room on this host: .*30% were rejected"),
                ([2, 8, 0, 0], now + 1, "its limits have room on this host: .*80% were deferred"),
                ([2, 0, 0, 8], now + 1, "much mail is NOT ACCEPTED"),
                ([2, 8, 0, 0], now, "much mail is NOT ACCEPTED.*80% were deferred; last refusal, at .*: 451 no"),
                ([0, 0, 5, 5], 0, "mail is NOT ACCEPTED.*50% were rejected, 50% could not connect")):
            outcomes = {"recent": recent, "total": recent, "accepted_at": accepted_at, "reply": "451 no", "reply_at": now}
            self.assertRegex(self.answer({"name": "limit:far", "outcomes": outcomes}), f"^far.example: {answer}")

    def test_an_ignored_rate_of_a_domain_is_named_with_its_rule(self):
        self.begin(FAR)
        for reply, is_named in ("421 4.7.28 An unusual rate of mail from your DKIM domain [shop.example 35]", True), ("451 no", False):
            outcomes = {"recent": [2, 8, 0, 0], "total": [2, 8, 0, 0], "reply": reply, "reply_at": int(time.time())}
            answer = self.answer({"name": "limit:far", "outcomes": outcomes})
            self.assertEqual(bool(re.search("slows no mail now.* too_fast = 4xx 4.7.28 ", answer)), is_named, answer)

    def test_only_a_sender_with_mail_for_the_domain_is_blamed(self):
        self.begin(FAR + EACH)
        sender, far = {"name": "limit:each,sender:mallory", "queued": 50}, {"name": "limit:far", "queued": 5}
        self.assertNotIn("sender", self.answer(sender))
        self.assertNotIn("sender", self.answer(sender, far))
        self.assertRegex(self.answer(sender, far | {"held_by_senders": 5}), "a sender's mail WAITS.*mallory may be full")
        self.assertIn("a sender's mail WAITS", self.answer(sender, far | {"held_by_senders": 5}, about=("far",)))

    def test_a_sender_with_room_can_wait_for_a_receiver(self):
        self.begin(FAR + EACH)
        bob = ("--sender", "bob")
        others = {"name": "senders", "queued": 50}, {"name": "limit:each,sender:mallory", "queued": 50}
        eventually("it has room", lambda: self.answer(*others, about=bob).startswith("bob: its limits have room on this host"))
        self.assertRegex(self.answer(*others, {"name": "limit:far", "queued": 3}, about=bob),
                         "^bob: its mail may WAIT .* 3 queued under .limit .far..")
        self.assertNotIn("queued", self.answer({"name": "limit:far", "queued": 3}, about=(*bob, "--domain", "near.example")))

    def test_exims_mail_with_room_waits_for_a_queue_run(self):
        self.begin(FAR)
        self.assertIn("exim -q", self.answer({"name": "limit:far", "queued": 3}, tried_only=True))
        failed = {"recent": [1, 1, 0, 0], "total": [1, 1, 0, 0]}
        self.assertIn("exim -qf", self.answer({"name": "limit:far", "queued": 3, "outcomes": failed}, tried_only=True))
        self.assertNotIn("exim -q", self.answer({"name": "limit:far", "queued": 3}))

    def test_the_row_of_all_senders_is_stuck_only_if_no_other_is(self):
        self.begin(FAR + EACH)
        senders, far = {"name": "senders", "queued": 13, "stuck_s": 70}, {"name": "limit:far", "queued": 3}
        self.assertIn("mail under senders is stuck", self.answer(senders, far))
        with reporting(self.path("slotshare"), senders, far | {"stuck_s": 70}):
            self.assertEqual(re.findall(r"under (.*) is stuck since", self.call(SLOTSHARE, "status")[1]), ['[limit "far"]'])

    def test_a_sender_needs_no_prefix(self):
        self.begin(EACH + '[limit "unused"]\nsenders = from:new@a.example\nmessage_rate = 1/1\n')
        for name, prefixed in ("news@a.example", "from:news@a.example"), ("root", "uid:0"), ("bob@a.example", "bob@a.example"):
            self.sends(prefixed)
            self.assertIn("mail WAITS", self.answer(about=("--sender", name)))
        self.assertIn("sender:root", self.call(SLOTSHARE, "explain", "--sender", "root", "--json")[1])
        self.assertIn('[limit "unused"]', self.answer(about=("--sender", "New@a.example")))
        for row in "limit:each,sender:from:bob@a.example", "limit:pair,sender:from:eve@a.example,domain:far.example":
            about = "--sender", re.search(r"\w+@a.example", row)[0]
            self.assertRegex(self.answer({"name": row, "queued": 7}, about=about), f"7 queued under .limit .* of sender from:{about[1]}")

    def test_mail_of_a_second_source_address_is_of_this_host(self):
        self.begin(FAR + "count_per = address\n")
        self.assertIn("a sender's mail WAITS", self.answer({"name": "limit:far,address:192.0.2.2", "held_by_senders": 5}))

    def test_the_mail_of_a_limit_can_be_under_a_tighter_one(self):
        self.begin(FAR)
        rows = {"name": "limit:day", "queued": 5}, {"name": "limit:far", "queued": 5, "repeated": 5, "rank": 2}
        self.assertIn("queued under another limit", self.answer(*rows, about=("far",)))

    def test_a_queue_has_the_time_of_the_table(self):
        self.begin(FAR)
        self.assertRegex(self.answer({"name": "limit:far", "queued": 60, "pace": 1}),
                         "^far.example: mail is queued.*; 60 queued under .limit .far.., empty in about 1h")

    def test_the_time_of_a_senders_queue_is_the_least(self):
        self.begin('[limit "each"]\ncount_per = sender\nmessage_rate = 9/1s\n')
        self.assertRegex(self.answer({"name": "limit:each,sender:bob", "queued": 60, "pace": 1}, about=("--sender", "bob")),
                         "empty in 1h.* at the earliest")

    def test_a_problem_of_the_host_comes_before_the_room(self):
        self.make_segment(FAR)
        for fields, problem in (({"untried": 1, "untried_stuck_s": 70}, "is stuck"), ({"time": 1}, "hangs"),
                                ({"unreachable_s": 70}, "reaches no receiver"), ({"warnings": [{"text": "too large"}]}, "too large")):
            self.assertRegex(self.answer(**fields), f"^far.example: this host has a PROBLEM: [^;]*{problem}")
        self.assertNotIn("PROBLEM", self.answer(refusing=[{"name": "limit:other", "unreachable": True}]))
        self.call(SLOTSHARE, "drain")
        self.assertRegex(self.answer(time=1), "^far.example: mail WAITS.*; besides, this host has a PROBLEM")

    def test_the_command_that_stops_a_sender(self):
        self.begin(EACH)
        self.sends("o'neil")
        command = re.search("to stop this sender: slotshare ([^;]*)", self.answer(about=("--sender", "o'neil")))[1]
        self.assertEqual(self.call(SLOTSHARE, *shlex.split(command))[0], 0)
        self.assertIn("mail is PAUSED", self.answer(about=("--sender", "o'neil")))
        self.assertEqual([self.send("o'neil", "--wait", "0"), self.send("other")], [FULL, 0])


class Advice(Case):
    def test_more_connections_are_advised_only_if_they_deliver(self):
        self.make_segment()
        self.hold()
        self.hold()
        for sent in 0, 9:
            with reporting(self.path("slotshare"), {"name": COUNTER, "queued": 5, "oldest_s": 60, "sent": sent}):
                answer = self.call(SLOTSHARE, "explain", "--host", HOST)[1]
            self.assertEqual(("allow more" in answer, "deliver no mail" in answer), (sent > 0, sent == 0), answer)


@route_programs.needs_adapters
class Waiting(Case):
    def answers(self, limits, row, entry=("none", ""), options=(), **settings):
        """Return those for two domains, and for one that DNS does not know. entry: of transport_maps"""
        self.make_segment(limits)
        self.environment["PATH"] = f"{self.folder}:{os.environ['PATH']}"
        self.environment |= {"transport_maps": "hash:/map", "default_transport": "smtp", **settings}
        for program, script in ("postconf", route_programs.POSTCONF), ("postmap", route_programs.postmap(dict([entry]))):
            os.chmod(self.write(program, f"#!/bin/sh\n{script}\n"), 0o755)
        hosts = {"far.example": ["mx.far.example"], "near.example": ["mx.near.example"]}
        server = serve_dns({"mx": hosts}, self.addCleanup)
        with reporting(self.path("slotshare"), {"name": row, "queued": 9}):
            return [self.call(SLOTSHARE, "explain", *options, "--server", server, domain)[1].partition("\n")[0]
                    for domain in (*hosts, "no.example")]

    def check_transport(self, section, row, title, transport=":"):
        far, near, _ = self.answers(f"{section}\nconnections = 0\n", row, ("far.example", transport))
        self.assertRegex(far, f'^far.example: mail WAITS: .*"slow".*; 9 queued under {re.escape(title)}; allow more')
        self.assertEqual(near, "near.example: no limit applies")

    def test_the_row_of_a_domain_reveals_its_transport(self):
        self.check_transport('[limit "slow"]\nbindings = slow\ncount_per = domain', "limit:slow,domain:far.example",
                             '[limit "slow"] to far.example')

    def test_a_row_for_all_domains_holds_only_those_of_its_transport(self):
        self.check_transport('[limit "slow"]\nbindings = slow-*', "limit:slow", '[limit "slow"]', "slow-1:")

    def test_a_binding_needs_no_counter_on_this_host(self):
        self.check_transport('[binding "slow"]', "binding:slow", "binding slow", "slow:")

    def test_a_transport_that_depends_on_the_sender_is_only_assumed(self):
        far = self.answers('[binding "slow"]\nconnections = 0\n', "binding:slow", sender_dependent_default_transport_maps="hash:/map")[0]
        self.assertRegex(far, "^far.example: if it leaves by slow, mail WAITS")

    def behind_relay(self, row, key="none", transport=""):
        return self.answers(FAR + RELAY, row, (key, transport), relayhost="[relay.example]")

    def test_a_relay_of_the_transport_map_needs_no_relayhost(self):
        far, near, unknown = self.answers(RELAY, "limit:relay", ("far.example", "smtp:[relay.example]:587"))
        self.assertRegex(far, RELAYED.replace("probably", "Postfix"))
        self.assertEqual((near, unknown), ("near.example: no limit applies", ""))

    def check_relay_of_sender(self, setting, key, entry):
        far = self.answers(RELAY, "limit:relay", (key, entry), ("--sender", "from:news@shop.example"),
                           relayhost="[usual.example]", **{setting: "hash:/map"})[0]
        self.assertRegex(far, RELAYED)

    def test_a_sender_can_have_its_own_relayhost(self):
        self.check_relay_of_sender("sender_dependent_relayhost_maps", "news@shop.example", "[relay.example]:587")

    def test_the_transport_of_a_senders_domain_can_name_the_relay(self):
        self.check_relay_of_sender("sender_dependent_default_transport_maps", "@shop.example", "news:[relay.example]")

    def test_the_next_hop_of_another_agent_is_no_relay(self):
        for entry in "lmtp:[relay.example]:24", "discard:relay.example":
            self.assertNotIn("through", self.answers(RELAY, "limit:relay", ("far.example", entry))[0])

    def test_the_default_transport_can_name_the_relay(self):
        far = self.answers(RELAY, "limit:relay", default_transport="smtp:[relay.example]")[0]
        self.assertRegex(far, RELAYED.replace("probably", "Postfix"))

    def test_only_domains_of_the_transport_map_bypass_the_relay(self):
        far, near, unknown = self.behind_relay("limit:other", "near.example", "smtp:")
        self.assertRegex(far, RELAYED.replace("probably", "Postfix"))
        self.assertRegex(unknown, RELAYED.replace("probably", "Postfix"))
        self.assertEqual(near, "near.example: no limit applies")

    def test_a_limit_that_the_relay_defeats_holds_no_mail(self):
        self.answers('[limit "deal"]\ndomains = far.example\nconnections = 0\n' + RELAY, "limit:other",
                     relayhost="[relay.example]", transport_maps="")
        with reporting(self.path("slotshare")):
            self.assertIn("deal: it does not apply on this host: Postfix sends that mail through relay.example\n",
                          self.call(SLOTSHARE, "explain", "deal")[1])
            self.assertIn("relay: mail WAITS", self.call(SLOTSHARE, "explain", "relay")[1])

    def test_a_transport_map_covers_subdomains(self):
        self.assertNotIn("relay", self.behind_relay("limit:relay", ".example", "smtp:[inner.example]")[0])

    def test_a_transport_map_can_name_the_relay(self):
        self.assertRegex(self.behind_relay("limit:relay", "*", "slow:[relay.example]:587")[0], RELAYED.replace("probably", "Postfix"))

    def test_mail_under_the_limit_of_a_domain_has_bypassed_the_relay(self):
        self.environment["sender_dependent_relayhost_maps"] = "hash:/senders"
        self.assertRegex(self.behind_relay("limit:far")[0], '"far".*through relay.example has other limits')


class Unused(Case):
    def test_a_limit_is_explained_before_it_has_counted_anything(self):
        forms = ("hosts = *.google.com\ncount_per = address", "count_per = sender", "count_per = sender_domain",
                 "senders = *@a.example\ncount_per = sender", "senders = uid:root", "bindings = new-*\ncount_per = binding host")
        self.make_segment("".join(f'[limit "l{i}"]\n{form}\nmessage_rate = 5/1\n' for i, form in enumerate(forms)))
        for i, form in enumerate(forms):
            status, out, errors = self.call(SLOTSHARE, "explain", f"l{i}")
            self.assertEqual((status, errors), (0, ""), form)
            self.assertIn(f'[limit "l{i}"]', out.partition("\n")[0])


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
    own_network()  # the connections of other programs would be problems
    unittest.main()
