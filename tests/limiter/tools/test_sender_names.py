#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick
"""The names that an operator types for a sender or a receiver mean the same to each command."""
import json
import unittest

from kit.support import BAD_CONFIG, FULL, SLOTSHARE, eventually
from test_pause import BOB, EACH, GOOGLE, PauseCase

# What is typed, the senders that it means, and one that it does not mean.
SPELLINGS = (("root", ["root", "uid:0"], "uid:1"), ("uid:root", ["uid:0"], "root"), ("UID:Root", ["uid:0"], "root"),
             ("uid:0", ["uid:0"], "root"), ("uid:0/root", ["uid:0"], "root"), ("login:root", ["root"], "uid:0"),
             (BOB.title(), [BOB, f"from:{BOB}"], "bob"), (f"address:{BOB}", [BOB, f"from:{BOB}"], "bob"),
             ("from:Bob+x@shop.example", [f"from:{BOB}"], BOB), (f"login:{BOB}", [BOB], f"from:{BOB}"))


class Senders(PauseCase):
    def test_pause_override_and_explain_agree(self):
        self.begin(EACH)
        eventually("a new segment has waited for one window", self.leaves)
        for stop, end in ("pause --from {}", "resume --from {}"), ("override set 0 --for 1h --sender {}", "override clear --sender {}"):
            for typed, meant, other in SPELLINGS:
                with self.subTest(stop.format(typed)):
                    self.assertTrue(all(map(self.leaves, meant)))
                    self.type(stop.format(typed))
                    self.assertEqual([self.leaves(sender) for sender in (*meant, other)], [False] * len(meant) + [True])
                    self.assertRegex(self.call(SLOTSHARE, "explain", "--sender", typed)[1].splitlines()[0], "PAUSED|STOPPED|WAIT")
                    self.type(end.format(typed))
                    self.assertTrue(all(map(self.leaves, meant)))
        self.assertEqual(self.type("override list"), "none\n")

    def test_an_override_takes_the_limit_that_lists_the_number(self):
        self.begin(f'{EACH}senders = !uid:0\n[limit "system"]\ncount_per = sender\nsenders = uid:0 uid:1\nmessage_rate = 200/1s\n')
        eventually("a new segment has waited for one window", lambda: self.leaves("uid:1"))
        self.type("override set 0 --sender root --for 1h")
        self.assertEqual([self.leaves("uid:0"), self.leaves("uid:1")], [False, True])
        self.type("override clear --sender root")
        self.assertTrue(self.leaves("uid:0"))

    def test_a_display_name_is_no_further_login(self):
        self.begin()
        holds = json.loads(self.type(f"pause --json --from 'Bob <{BOB.title()}>'"))["holds"]
        self.assertEqual(sorted(held["name"] for held in holds), [BOB, f"from:{BOB}"])
        self.assertFalse(self.leaves(f"Bob <{BOB}>"))  # as a program can pass it

    def test_an_ip_address_is_no_sender(self):
        self.begin()
        for address in "192.0.2.7", "[192.0.2.7]", "192.0.2.0/24", "2001:db8::7":
            self.assertIn("client's IP address", self.type(f"pause --from {address}", BAD_CONFIG))
        self.assertEqual(self.type("override list"), "none\n")
        self.type("pause --from login:192.0.2.7")
        self.assertFalse(self.leaves("192.0.2.7"))


class Receivers(PauseCase):
    def test_an_ip_address_is_a_gap_unless_it_names_a_next_hop(self):
        self.begin(f'{GOOGLE}[host "192.0.2.8"]\nconnections = 2\n[limit "relays"]\nhosts = 2001:db8::8\nconnections = 2\n')
        for address in "192.0.2.7", "2001:db8::7":
            self.assertIn("NOT paused: mail to an MX host with this address", self.type(f"pause --to {address}", FULL))
            self.assertFalse(self.leaves(host=address))
            self.type(f"resume --to {address}")

        self.assertTrue(self.leaves(domain="192.0.2.7", host="192.0.2.7"))
        for address in "192.0.2.7", "192.0.2.8", "2001:db8::8":
            self.type(f"pause --to {address}")
            self.assertFalse(self.leaves(host=address))

    def test_a_relay_as_postfix_writes_it(self):
        self.begin("".join(f'[host "{host}"]\nconnections = 5\n' for host in ("relay.test", "relay", "2001:db8::8")))
        for typed, host in (("[Relay.test]:25", "relay.test"), ("[relay.test]", "relay.test"), ("[relay.test]:submission", "relay.test"),
                            ("[relay]:587", "relay"), ("[IPv6:2001:db8::8]:25", "2001:db8::8")):
            for stop, end in (("pause --to {}", "resume --to {}"), ("override set {} 0 --for 1h", "override clear {}"),
                              ("override set --host {} 0 --for 1h", "override clear --host {}")):
                with self.subTest(stop.format(typed)):
                    self.type(stop.format(typed))
                    self.assertEqual([self.leaves(host=host), self.leaves()], [False, True])
                    for question in typed, f"--host {typed}":
                        self.assertRegex(self.type(f"explain {question}").splitlines()[0], "PAUSED|STOPPED|WAIT")
                    self.type(end.format(typed))
                    self.assertTrue(self.leaves(host=host))

        self.type("pause --to relay.test:587")
        self.assertFalse(self.leaves(domain="relay.test"))
        for typed in "[relay.test", "[relay.test]:", "[relay.test]25", "[]:25", "uid:33", "relay.test:x":
            self.type(f"pause --to {typed}", BAD_CONFIG)

    def test_a_pause_of_a_limit_is_known_by_any_name(self):
        names = "Müller", "a-limit-with-a-name-that-is-too-long-for-that-of-a-pause"
        self.begin("".join(f'[limit "{name}"]\ndomains = {n}.example\nconnections = 5\n' for n, name in enumerate(names)))
        for name, other in names, reversed(names):
            self.type(f"pause --to {name}")
            self.assertIn(": mail is PAUSED", self.type(f"explain {name}"))
            self.assertNotIn(": mail is PAUSED", self.type(f"explain {other}"))
            self.type(f"resume --to {name}")

    def test_limits_with_capitals(self):
        self.begin("".join(f'[limit "{name}"]\ndomains = {domain}\nconnections = 5\n' for name, domain in (
            ("Google", "g.example"), ("Partner", "upper.example"), ("partner", "lower.example"))))
        for typed, domain in ("Google", "g.example"), ("google", "g.example"), ("Partner", "upper.example"), ("partner", "lower.example"):
            self.assertEqual(json.loads(self.type(f"pause --to {typed} --json"))["holds"], [{"kind": "domain", "name": domain}])
            self.assertFalse(self.leaves(domain=domain))
            self.type(f"resume --to {typed}")

        self.assertIn("only in case", self.type("pause --to PARTNER", BAD_CONFIG))
        self.assertIn("can mean", self.type("override set PARTNER 1 --for 1h", BAD_CONFIG))
        self.assertIn('[limit "Partner"]: 5 -> 1', self.type("override set Partner 1 --for 1h"))


class NoFile(PauseCase):
    def test_a_pause_creates_the_segment_and_outlasts_the_first_file(self):
        self.type("pause --all-mail --name mistyped", 69)
        self.assertIn("this host: paused", self.type("pause --all-mail"))
        self.assertFalse(self.leaves())

        self.type(f"reload {self.config(GOOGLE)}")
        self.assertFalse(self.leaves())
        self.type("resume --all-mail")
        self.assertTrue(self.leaves())


if __name__ == "__main__":
    unittest.main()
