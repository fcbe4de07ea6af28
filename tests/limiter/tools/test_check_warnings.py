#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick
"""Warnings of `slotshare check`, each with the correction that ends it. tests/limiter/conf/test_warnings.c has most of the parser's."""
import os
import unittest

from kit.support import SLOTSHARE, Case

SENDER = '[limit "one"]\nsenders = {}\nmessage_rate = 9/1\n'
MEMBERS = "[node]\nname = m1\n[cluster]\ntls = off\nreplicate = outbound_domains\n" + "".join(
    f"member m{n} = tcp://127.0.0.1:{n}\n" for n in (1, 2, 3))


def hosts(count, lines):
    return "".join(f'[host "mx{n}.one.example"]\n{lines}\n' for n in range(count))


# a file with a gap, the mistake, its correction, the warning
ROWS = [
    (SENDER, "uid:no-such-user", "uid:root", "this host has no such user. Unless another host has it"),
    (SENDER, "sender:alice", "alice", 'leave out "sender:"'),
    (SENDER, "from:alice", "from:alice@one.example", "write from:USER@DOMAIN"),
    (SENDER, "from:alice+news@one.example", "from:alice@one.example", "end USER before its first"),
    (SENDER, "one.example", "*@one.example", "matches only a login of just that name"),
    ('[limit "one"]\nbindings = {}\nconnections = 1\n', "x" * 64, "x" * 16 + "*", "has more than 63 bytes"),
    (MEMBERS + hosts(2, "connections = {0}"), "2", "3", r"\(and 1 more\) has fewer slots than there are members"),
    ("[defaults]\nfirst = urgent\n" + hosts(7, "count_per = {0} host\nconnections = 2"), "binding", "address",
     r'treats some bindings differently.* in \[host "mx0.one.example"], .* and 2 more$'),
]


class Warnings(Case):
    def test_each_warning_ends_with_its_correction(self):
        for text, mistake, correction, warning in ROWS:
            with self.subTest(mistake):
                status, _, errors = self.call(SLOTSHARE, "check", self.config(text.format(mistake)))
                self.assertRegex(errors, f"^warning: .*{warning}")
                self.assertEqual(status, 0)
                self.assertEqual(self.call(SLOTSHARE, "check", self.config(text.format(correction)))[::2], (0, ""))

    def test_a_rate_for_a_provider_drops_its_connections(self):
        google = '[limit "google"]\nhosts = *.google.com\n'
        os.mkdir(self.path("test.ini.d"))
        self.write("test.ini.d/providers.ini", google + "connections = 5\n")
        self.assertIn("has no limit of connections", self.call(SLOTSHARE, "check", self.config(google + "message_rate = 9/1\n"))[2])
        self.assertEqual(self.call(SLOTSHARE, "check", self.config(google + "message_rate = 9/1\nconnections = 5\n"))[::2], (0, ""))

    def test_two_rates_need_two_sections(self):
        advice = self.call(SLOTSHARE, "check", self.config(SENDER.format("a") + "message_rate = 99/h\n"))[2]
        self.assertRegex(advice, "write a second section.* the same domains, hosts and count_per")


if __name__ == "__main__":
    unittest.main()
