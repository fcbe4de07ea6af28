#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick unsanitized
"""The comparison finds each kind of difference and excess in a ledger, and excuses only what it should."""

import unittest

from kit.fake_receiver import Ledger, Message, Open, Session
from kit.trials import fates
from kit.trials.limits import Limit


def message(at=1.0, sender="s@example", text=None, recipients=("u@one.example",), **fields):
    session = Session(**{"host": "mx", "source": "a", "began": at, "ended": at + 1, "domain": "one.example", **fields})
    return Message(session, session, 25, sender, list(recipients), (text or fates.text("m0", sender)).encode(), at, at)


def ledger(*messages):
    result = Ledger()
    result.messages += messages
    return result


def differences(*messages, kills=()):
    return list(fates.differences(*(fates.collect(ledger(*side), lambda arrival: arrival, kills)
                                    for side in ([message()], messages))))


class Differences(unittest.TestCase):
    def test_time_may_differ(self):
        self.assertEqual(differences(message(at=500)), [])

    def test_each_field(self):
        for field in ("host", "source", "helo", "tls", "certificate", "login"):
            self.assertIn(f"differs in {field}", differences(message(**{field: "other"}))[0])
        self.assertIn("differs in intact", differences(message(text=fates.text("m0", "s").replace("..", ".")))[0])

    def test_lost_and_twice(self):
        self.assertIn("0 times instead of 1", differences()[0])
        self.assertIn("2 times instead of 1", differences(message(), message(at=9))[0])

    def test_a_kill_excuses_only_its_own_sessions(self):
        self.assertEqual(differences(message(), message(at=9), kills=[(1.2, 1.3)]), [])
        self.assertNotEqual(differences(message(), message(at=9), kills=[(5, 6)]), [])
        self.assertNotEqual(differences(kills=[(0, 10)]), [])

    def test_attempts(self):
        def asked(times, messages=0):
            seen = Ledger()
            seen.sessions += [Session("mx", "a", 1, messages=messages) for _ in range(times)]
            return fates.vain_attempts(seen)

        self.assertEqual(fates.further_attempts(asked(3), asked(16)), [])
        self.assertEqual(fates.further_attempts(asked(3), asked(17)), ["mx was asked 17 times in vain instead of 3"])
        self.assertEqual(fates.further_attempts(asked(3), asked(99, messages=1)), [])

    def test_bounce(self):
        report = "Action: failed\r\nFinal-Recipient: rfc822;u@one.example\r\n" + fates.text("m0", "s")
        self.assertEqual(differences(message(), message(sender="", text=report)),
                         ["1 x notice (failed) arrived 1 times instead of 0, such as m0 to u@one.example"])


class Excesses(unittest.TestCase):
    def test_connections(self):
        seen = Ledger()
        seen.censuses.append((5, [Open("mx", "a", "one.example"), Open("mx", "b", "two.example"), Open("mx2", "a", "")]))
        for limit, excesses in ((Limit(host="mx", connections=2), 0), (Limit(host="mx*", connections=2), 1),
                                (Limit(per="host", connections=1), 1), (Limit(domain="one.example", connections=1), 0),
                                (Limit(host="mx", connections=2, closed_until=6), 1)):
            self.assertEqual(len(list(limit.excesses(seen, 0, True))), excesses, limit)

    def test_rates(self):
        def excesses(times, sliding):
            return len(list(Limit(host="mx", messages=(2, 10)).excesses(ledger(*map(message, times)), 0, sliding)))

        self.assertEqual(excesses([1, 2, 11, 12], True), 0)
        self.assertEqual(excesses([1, 2, 3], False), 1)
        self.assertEqual((excesses([9, 11, 12], False), excesses([9, 11, 12], True)), (0, 1))
        self.assertTrue(list(Limit(host="mx", recipients=(2, 10)).excesses(ledger(message(recipients="abc")), 0, False)))


if __name__ == "__main__":
    unittest.main()
