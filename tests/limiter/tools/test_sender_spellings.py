#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick
"""Each spelling of a sender's domain has its own counter, and limits, pauses and commands meet them all."""
import json
import subprocess
import unittest

from kit.paths import SELECT
from kit.route_programs import needs_adapters
from kit.support import BAD_CONFIG, SLOTSHARE, eventually
from test_pause import EACH, PauseCase

UNICODE, ASCII = "bücher.example", "xn--bcher-kva.example"
IN_EXIM = r"b\303\274cher.example"


class Spellings(PauseCase):
    def test_pause_and_resume_take_any(self):
        self.begin()
        for user, below in ("bob@", "bob@"), ("*@", "bob@"), ("*.", "bob@eu."):
            held = [f"{prefix}{below}{domain}" for prefix in ("", "from:") for domain in (UNICODE, ASCII)] + [below + IN_EXIM]
            for paused, resumed in (UNICODE, ASCII), (ASCII, "BÜCHER.example."), (f"{UNICODE}.", UNICODE):
                with self.subTest(user + paused):
                    self.type(f"pause --from {user}{paused}")
                    self.assertEqual(list(filter(self.leaves, held + [below + paused])), [])
                    self.assertTrue(self.leaves(f"{below}bucher.example"))
                    self.type(f"resume --from {user}{resumed}")
                    self.assertEqual(self.type("override list"), "none\n")

    def test_a_domain_with_other_letters_is_a_bystander(self):
        self.begin()
        for prefix, user in ("*@", "bob@"), ("*.", "bob@eu."):
            for paused, other in (UNICODE, "bächer.example"), ("пример.рф", "москва.рф"):
                with self.subTest(prefix + paused):
                    self.type(f"pause --from {prefix}{paused}")
                    held = [f"{start}{user}{paused}" for start in ("", "from:", "BIG", "o'", "ö", "a_", "long" * 20)]
                    self.assertEqual(list(filter(self.leaves, held)), [])
                    self.assertTrue(self.leaves(user + other) and self.leaves(f"from:{user}{other}"))
                    self.type(f"resume --from {prefix}{paused}")

    @needs_adapters
    def test_delete_spares_that_bystander(self):
        queue = f"bob@{UNICODE}\0bob@bächer.example\0"
        out = subprocess.check_output([SELECT, f"*@{UNICODE}"], input=queue, encoding="utf-8")
        self.assertRegex(out, f"^0\t.*\t[*]@{UNICODE}\n$")

    def test_an_override_takes_all(self):
        self.begin(EACH)
        eventually("a new segment has waited for one window", self.leaves)
        for prefix in "", "from:":
            for typed, other in (UNICODE, ASCII), (ASCII, UNICODE), (f"{ASCII}.", ASCII):
                sender = f"{prefix}bob@{typed}"
                with self.subTest(sender):
                    self.type(f"override set 0 --for 1h --sender {sender}")
                    self.assertEqual([self.leaves(sender), self.leaves(f"{prefix}bob@{other}")], [False, False])
                    self.assertRegex(self.call(SLOTSHARE, "explain", "--sender", sender)[1].splitlines()[0], "STOPPED|WAIT")
                    self.type(f"override clear --sender {sender}")
                    self.assertEqual(self.type("override list"), "none\n")

    def test_a_limit_meets_all_and_no_look_alike(self):
        self.begin()
        for domain in UNICODE, ASCII:
            for listed, user in ("*@", "bob@"), ("bob@", "bob@"), ("*.", "bob@eu."):
                senders = [user + each for each in (UNICODE, ASCII, IN_EXIM, "bächer.example", "b__cher.example", "bucher.example")]
                for mark in "", "!":
                    with self.subTest(mark + listed + domain):
                        self.reload(f'[limit "shop"]\nsenders = {mark}{listed}{domain}\nmessage_rate = 0\n')
                        is_counted = [not mark] * 3 + [bool(mark)] * 3
                        self.assertEqual([not self.leaves(sender) for sender in senders], is_counted)
                        views = [json.loads(self.call(SLOTSHARE, "sender", "--json", sender)[1]) for sender in senders]
                        self.assertEqual([bool(view["senders"][0]["limits"]) for view in views], is_counted)

    def test_a_limit_can_list_a_look_alike_too(self):
        self.begin(f'[limit "shop"]\nsenders = *@{UNICODE} *@bächer.example eve@böcher.example\nmessage_rate = 0\n')
        senders = f"bob@{UNICODE}", "bob@bächer.example", "eve@böcher.example", "bob@böcher.example"
        self.assertEqual(list(filter(self.leaves, senders)), ["bob@böcher.example"])

    def test_a_limit_of_one_domain_is_overridden_once(self):
        self.begin(f'[limit "shop"]\nsenders = *@{UNICODE}\nmessage_rate = 9/1s\n')
        for typed in f"*@{UNICODE}", f"@{ASCII}":
            self.assertEqual(self.type(f"override set 0 --for 1h --sender {typed}").count("this applies to"), 1)
            self.assertFalse(self.leaves(f"bob@{UNICODE}") or self.leaves(f"bob@{ASCII}"))
            self.type(f"override clear --sender {typed}")

    def test_a_limit_of_one_sender_is_not_shared(self):
        self.begin()
        for listed, is_shared in (f"bob@{UNICODE}", False), (f"bob@{UNICODE} eve@{UNICODE}", True), (f"*@{UNICODE}", True):
            self.reload(f'[limit "shop"]\nsenders = {listed}\nmessage_rate = 9/1s\n')
            [sender] = json.loads(self.type(f"sender --json bob@{UNICODE}"))["senders"]
            self.assertEqual(sender["limits"][0]["shared"], is_shared, listed)
            self.type(f"override set 5 --for 1h --sender bob@{UNICODE}", BAD_CONFIG if is_shared else 0)

    @needs_adapters
    def test_queued_mail_is_selected_by_any(self):
        queue = [f"from:bob@{UNICODE}\nbob@{UNICODE}", f"from:bob@{ASCII}\nbob@{ASCII}", f"bob@{IN_EXIM}\neve@shop.example",
                 "from:bob@b__cher.example\nbob@b__cher.example"]
        for typed, selected in ((f"from:bob@{UNICODE}", "01"), (f"bob@{ASCII}", "012"), (f"login:bob@{ASCII}", "2"), (f"@{UNICODE}", "012"),
                                (f"<bob@{UNICODE}>", "012"), (f"address:bob@{UNICODE}", "01"), (f"address:*@{UNICODE}.", "01")):
            out = subprocess.check_output([SELECT, typed], input="\0".join(queue) + "\0", encoding="utf-8")
            self.assertEqual("".join(line[0] for line in out.splitlines()), selected, typed)
            self.assertLessEqual(len({line.split("\t")[-1] for line in out.splitlines()}), 2, "a login and an address")

    @needs_adapters
    def test_a_login_of_exim_counts_with_its_escapes(self):
        out = subprocess.check_output([SELECT, "jürgen"], input="j\\303\\274rgen\0", encoding="utf-8")
        self.assertEqual(out.split("\t")[3], "j_303_274rgen~22f05488")  # as in 0.10.0

    def test_a_pause_that_is_named_in_another_spelling(self):
        """0.10.0 has named a pause as it was typed. Typing that name gives the same pause."""
        self.begin()
        for typed in UNICODE, ASCII:
            self.type("pause --from bob~5e2bf8b1@b__cher.example")
            self.assertFalse(self.leaves(f"bob@{UNICODE}"))
            self.type(f"resume --from bob@{typed}")
            self.assertEqual(self.type("override list"), "none\n")
            self.type(f"resume --from bob@{typed}", BAD_CONFIG)


if __name__ == "__main__":
    unittest.main()
