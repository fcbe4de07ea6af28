#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick unsanitized
"""A round of drawn answers covers all pairs of choices, and answers are read as an operator would."""

import itertools
import unittest

import answers_choices
import answers_reading as reading


class Choices(unittest.TestCase):
    def test_a_round_covers_all_pairs(self):
        self.assertEqual(answers_choices.missing_pairs(range(1, 1 + answers_choices.ROUND)), [])
        self.assertGreater(len(answers_choices.missing_pairs([1, 2, 3])), 200)

    def test_only_impossible_pairs_are_left_out(self):
        choices = [[(factor, value) for value in values] for factor, values in answers_choices.CHOICES.items()]
        pairs = {pair for one, other in itertools.combinations(choices, 2) for pair in itertools.product(one, other)}
        self.assertEqual({(one[1], other[1]) for one, other in pairs - answers_choices.ALL_PAIRS},
                         {("sender", "connections"), ("sender", "rate and connections"), ("sender", "full"),
                          ("connections", "used up"), ("rate", "full"), ("quota", "full"),
                          ("exim-light", "relay_transport"), ("relay_transport", "MX host"),
                          ("haraka", "relay_transport"), ("haraka", "relay")})

    def test_a_round_has_each_fault_with_each_server_and_each_spelling(self):
        drawn = [(answers_choices.setup_of(seed), answers_choices.twist_of(seed)) for seed in range(1, 1 + answers_choices.ROUND)]
        self.assertEqual({(setup.server, twist.fault) for setup, twist in drawn},
                         {(setup.server, fault) for setup in answers_choices.POSSIBLE for fault in setup.faults})
        self.assertEqual({(setup.named, twist.spelling) for setup, twist in drawn},
                         {(named, spelling) for named, spellings in answers_choices.SPELLINGS.items() for spelling in spellings})


class Reading(unittest.TestCase):
    def test_verdicts(self):
        for line in "a.example: mail WAITS for 3s: it is full", "a.example: mail is PAUSED: --to a.example", "PAUSED: --all-mail":
            self.assertTrue(reading.says_waits(line), line)
        for line in "a.example: its limits have room: 1 of 3; other mail waits", "NOT paused on this host: --to a", "No mail to a waits":
            self.assertFalse(reading.says_waits(line), line)

    def test_commands(self):
        text = "more: slotshare override set --host '*.example' NUMBER --for TIME; until 'slotshare resume', or\n  slotshare explain a.b\n"
        self.assertEqual([" ".join(reading.with_number(words, 7)) for words, _ in reading.commands(text)],
                         ["slotshare override set --host *.example 7 --for 1h", "slotshare resume", "slotshare explain a.b"])


if __name__ == "__main__":
    unittest.main()
