#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Each command that `explain --json` and the status page offer for a limit does what it says, when it is pasted."""
import json
import os
import shlex
import unittest

from kit.support import FULL, SLOTSHARE, own_network
from test_senders import SendersCase

MAIL = "--sender", "o'neil@shop.example", "--domain", "far.example", "--host", "mx.far.example"
OTHER = "--sender", "eve@other.example", "--domain", "near.example", "--host", "mx.near.example"
# A section with the limit 20, and whether its commands to raise and to lower also change other mail. None: it has no such command.
SECTIONS = (
    ("[global]\nconnections = 20", False, False),
    ("[global]\ncount_per = address domain\nconnections = 20", True, False),
    ("[global]\ncount_per = domain\nmessage_rate = 20/h", True, True),
    ('[host "*.example"]\ncount_per = host\nconnections = 20', False, False),
    ('[domain "far.example"]\nrecipient_rate = 20/h', False, False),
    ('[limit "l"]\ndomains = far.example\nmessage_rate = 20/h', False, False),
    ('[limit "l"]\ndomains = far.example\nconnections = 3\nconnection_rate = 20/h', False, False),
    ('[limit "l"]\ndomains = *.example\ncount_per = address host\nconnections = 20', True, False),
    ('[limit "l"]\ncount_per = sender\nrecipient_rate = 20/h', False, False),
    ('[limit "l"]\ncount_per = sender_domain\nmessage_rate = 20/h', False, False),
    ('[limit "l"]\ncount_per = sender domain\nmessage_rate = 20/h', False, False),
    ('[limit "l"]\ncount_per = domain\nmax_outbound_connections = 20', None, False),
    ('[domain "far.example"]\nmax_outbound_connections = 20', None, None),
)


class Commands(SendersCase):
    def limits(self, mail):
        return json.loads(self.call(SLOTSHARE, "explain", "--json", *mail)[1])["counters"]

    def limit_of(self, number):
        [limit] = [limit for limit in self.limits(MAIL) if limit["limit"] == number]
        return limit

    def paste(self, command):
        status, _, errors = self.call(SLOTSHARE, *shlex.split(command)[1:])
        self.assertEqual(status, 0, f"{command}: {errors}")

    def check(self, direction, number, is_wide):
        before = self.limits(MAIL), self.limits(OTHER)
        offer = self.limit_of(20)["commands"].get(direction)
        self.assertEqual(offer and offer["wide"], is_wide, offer)
        if offer is None:
            return
        self.paste(offer["command"].replace("NUMBER", str(number)))
        self.assertEqual(number in [limit["limit"] for limit in self.limits(OTHER)], is_wide)
        self.paste(self.limit_of(number)["commands"]["end"])
        for mail, limits in zip((MAIL, OTHER), before):
            self.assertEqual([limit["limit"] for limit in self.limits(mail)], [limit["limit"] for limit in limits])

    def test_each_kind_of_limit(self):
        for section, raise_is_wide, lower_is_wide in SECTIONS:
            with self.subTest(section):
                self.doCleanups()
                self.setUp()
                self.begin(section + "\n")
                self.assertNotIn("end", self.limit_of(20)["commands"])
                self.check("raise", 30, raise_is_wide)
                self.check("lower", 7, lower_is_wide)

    def test_the_raise_of_a_sender_opens_its_closed_section(self):
        self.begin('[limit "l"]\nsenders = *@shop.example\ncount_per = sender\nmessage_rate = 0/h\n')
        self.paste(self.limit_of(0)["commands"]["raise"]["command"].replace("NUMBER", "5"))
        self.assertEqual(self.send(MAIL[1]), 0)

    def test_a_counter_with_an_override_of_its_own_is_not_raised_by_its_section(self):
        self.make_segment('[limit "l"]\ndomains = far.example\ncount_per = domain\nconnections = 20\n')
        self.paste(self.limit_of(20)["commands"]["lower"]["command"].replace("NUMBER", "0"))
        self.assertEqual(set(self.limit_of(0)["commands"]), {"lower", "end"})

    def test_a_pause_and_a_drain(self):
        self.make_segment()
        for refusal, *stop in ("paused", "pause", "--from", MAIL[1]), ("paused", "pause", "--to", "far.example"), ("drained", "drain"):
            self.assertEqual(self.call(SLOTSHARE, *stop)[0], 0)
            limit = next(limit for limit in self.limits(MAIL) if limit["refusal"] == refusal)
            self.paste(limit["commands"]["end"])
            self.assertEqual({limit["refusal"] for limit in self.limits(MAIL)}, {"none"})

    def test_a_private_address_is_taken_as_it_is_counted(self):
        self.begin('source_address = 203.0.113.7 for 10.0.0.7\nsource_address = 10.0.0.9 for bulk\n'
                   '[limit "far"]\ndomains = a.example\ncount_per = address\nmessage_rate = 3/h\n')
        for binding, typed in ("10.0.0.5", "10.0.0.5"), ("10.0.0.7", "10.0.0.7"), ("bulk", "10.0.0.9"):
            with self.subTest(typed):
                override = "--limit", "far", "--rate", "messages", "--address", typed
                self.assertEqual(self.override("set", "0", *override, "--for", "1h")[0], 0)
                self.assertEqual(self.send("bob", "--binding", binding, "--wait", "0"), FULL)
                self.assertEqual(self.override("clear", *override)[0], 0)
                self.assertGreater(self.sends("bob", "--binding", binding), 0)
                self.assertIn("is used up: 3 of 3", self.call(SLOTSHARE, "explain", "--address", typed, "--domain", "a.example")[1])


if __name__ == "__main__":
    if os.geteuid() == 0:
        own_network()
    unittest.main()
