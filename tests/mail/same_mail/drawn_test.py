#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick unsanitized
"""A round of seeds covers all pairs of choices, and the judge of drawn sites finds each kind of fault, but no stated cost."""

import math
import types
import unittest

import drawn_choices
import drawn_judge
from drawn_judge import Destination, Record, Target
from kit.fake_receiver import Session
from kit.trials.fates import Arrival
from kit.trials.limits import Limit

MAIL = ("m0", "known0@d0.example", "mail")
COPY = Arrival("mx", 25, "a", "mta", True, "", "", "s@example", True)


class Choices(unittest.TestCase):
    def test_a_round_covers_all_pairs(self):
        for first in (1, 1 + 200 * drawn_choices.ROUND):
            self.assertEqual(drawn_choices.missing_pairs("exim-light", range(first, first + drawn_choices.ROUND)), [])

    def test_a_few_seeds_miss_pairs(self):
        self.assertGreater(len(drawn_choices.missing_pairs("exim-light", range(1, 4))), 500)

    def test_sites_are_possible(self):
        for seed in range(1, 1 + drawn_choices.ROUND):
            rows = drawn_choices.rows_of("exim-light", seed)
            self.assertFalse(drawn_choices.pairs_of(rows) & drawn_choices.IMPOSSIBLE)
            self.assertEqual(len({(row["intake"], row["operator"], row["queue"], row["sender"], row["pause"]) for row in rows}), 1)
            self.assertTrue(len(rows) == 1 or all(row["layout"] != "relay" for row in rows))


def session(began, ended, **fields):
    return Session("mx", "a", began, ended, **fields)


def outcome(arrived=1.0, sessions=(), attempts=None, behaviour="accepts", limit=None, copies=1, server="postfix",
            queued=("m0",), **fields):
    """One message was sent at the time 0."""
    target = Target("mx", "192.0.2.1", behaviour, None, attempts or [one.began for one in sessions], list(sessions))
    record = Record(server, [Destination("d0.example", [target], limit or Limit(connections=1))], 0, 300, {MAIL[:2]: 0},
                    {MAIL: arrived} if arrived < math.inf else {}, queued, **fields)
    return types.SimpleNamespace(record=record, fates={MAIL: [COPY] * copies} if arrived < math.inf else {})


class Judge(unittest.TestCase):
    def found(self, without=None, **fields):
        return " ".join(drawn_judge.findings(without or outcome(), outcome(**fields)))

    def test_late_mail(self):
        self.assertEqual(self.found(arrived=100), "")
        self.assertIn("arrived at 130 s", self.found(arrived=130))
        self.assertIn("never arrived", self.found(arrived=math.inf))
        self.assertEqual(self.found(outcome(arrived=math.inf), arrived=math.inf), "")

    def test_a_full_limit_excuses_only_while_it_is_full(self):
        self.assertEqual(self.found(arrived=math.inf, sessions=[session(0, 200)]), "")
        self.assertIn("late", self.found(arrived=math.inf, sessions=[session(0, 150)]))
        used = [session(1, 2, offers=(1,), recipients=(1,))]
        for limit in Limit(messages=(1, 60)), Limit(recipients=(1, 60)), Limit(connects=(1, 60)):
            self.assertEqual(self.found(arrived=170, sessions=used, limit=limit), "")
            self.assertIn("late", self.found(arrived=190, sessions=used, limit=limit))

    def test_lost_mail(self):
        self.assertIn("neither arrived nor queued", self.found(arrived=math.inf, sessions=[session(0, 300)], queued=()))

    def test_a_stopped_server(self):
        self.assertEqual(self.found(arrived=200, stopped=(90, 110)), "")
        self.assertIn("while the mail server was stopped", self.found(left_while_stopped=1))

    def test_a_pause(self):
        suspect = {"of_suspect": {"m0"}, "paused": (10, 100)}
        self.assertIn("left during its pause", self.found(arrived=50, dialed={MAIL: 49}, **suspect))
        self.assertEqual(self.found(arrived=50, dialed={MAIL: 9}, **suspect), "")
        self.assertEqual(self.found(arrived=200, dialed={MAIL: 199}, **suspect), "")
        self.assertIn("late", self.found(arrived=230, dialed={MAIL: 229}, **suspect))
        self.assertIn("late", self.found(arrived=200, paused=(10, 100)))

    def test_a_pause_that_holds_a_bystander(self):
        for arrived, count in (1, 0), (101, 1):
            alone, limited = outcome().record, outcome(arrived=arrived, paused=(-1, 100)).record
            limited.destinations = []
            self.assertEqual(len(list(drawn_judge.broken_pause(alone, limited))), count)

    def test_copies_and_bounces(self):
        self.assertIn("2 times instead of 1", self.found(copies=2))
        self.assertIn("2 times instead of 1", self.found(outcome(arrived=math.inf), copies=2))
        for recipient, count in (("known0@d0.example", 1), ("unknown0@d0.example", 0)):
            self.assertEqual(len(list(drawn_judge.changed_mail({}, {("m0", recipient, "notice (failed)"): [COPY]}))), count)

    def test_logins_and_attempts(self):
        for server, most in ("exim-light", 5), ("postfix", 6):
            self.assertEqual(self.found(sessions=[session(0, 1, failed_logins=most)], server=server), "")
            self.assertIn(f"{most + 1} failed logins instead of 0",
                          self.found(sessions=[session(0, 1, failed_logins=most + 1)], server=server))
        self.assertIn("12 attempts", self.found(attempts=range(12), behaviour="is dead"))
        self.assertEqual(self.found(attempts=range(12), behaviour="is dead", server="exim-light"), "")

    def test_a_new_watcher_asks_only_the_first_host_again(self):
        def blamed(attempts, **fields):
            alone, limited = outcome().record, outcome(attempts=range(attempts), **fields).record
            alone.destinations[0].targets.append(Target("backup", "192.0.2.2", "hangs"))
            limited.destinations[0].targets.append(Target("backup", "192.0.2.2", "hangs", attempts=range(attempts)))
            return [finding.split()[0] for finding in drawn_judge.further_attempts(alone, limited)]

        self.assertEqual(blamed(12), ["mx", "backup"])
        self.assertEqual(blamed(12, has_new_watcher=True), ["backup"])
        self.assertEqual(blamed(13, has_new_watcher=True), ["mx", "backup"])

    def test_a_rate_of_connections(self):
        self.assertIn("had 2 connections", self.found(sessions=[session(1, 2), session(9, 10)], limit=Limit(connects=(1, 60))))

    def test_a_senders_quota_counts_bounces(self):
        for allowed, answered, count in (1, {"unknown@d0.example"}, 1), (2, {"unknown@d0.example"}, 0), (1, set(), 0):
            record = outcome(limit=Limit(recipients=(allowed, 3600), per="sender")).record
            record.arrived["m1", "unknown@d0.example", "notice (failed)"] = 2
            record.destinations[0].targets[0].answered = {MAIL[1], *answered}
            self.assertEqual(len(list(drawn_judge.excess_of_sender(record))), count)

    def test_processes(self):
        self.assertEqual(self.found(processes=11, server="exim-light"), "")
        self.assertIn("30 processes", self.found(processes=30, server="exim-light"))


if __name__ == "__main__":
    unittest.main()
