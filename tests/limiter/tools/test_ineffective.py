#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick
"""Commands say when a limit cannot act, and their advice helps."""
import os
import re
import unittest

from kit import route_programs
from kit.support import FULL, SLOTSHARE, Case

PARTNER = '[limit "partner"]\ndomains = partner.example\nconnections = 3\n'
RELAY = "smtp.relay.example"


def advised(errors):
    return "".join(re.findall(r"(?m)^    (.*\n)", errors))


@route_programs.needs_adapters
class Ineffective(Case):
    def postconf(self, text):
        os.chmod(self.write("postconf", f"#!/bin/sh\necho '{text}'\n"), 0o755)
        self.environment |= {"PATH": f"{self.folder}:{os.environ['PATH']}", "MAIL_CONFIG": self.folder}

    def warnings(self, *words):
        status, _, errors = self.call(SLOTSHARE, *words)
        self.assertEqual(status, 0, errors)
        return errors

    def test_each_command_names_the_relay(self):
        self.postconf(f"[{RELAY}]:587")
        self.make_segment(PARTNER)
        file = self.path("test.ini")
        for words in (("check", file), ("reload", file), ("providers", "on", "--config", self.path("new.ini")),
                      ("override", "set", "partner", "1", "--for", "1h"), ("override", "set", "1", "--host", "mx.example", "--for", "1h")):
            self.assertRegex(self.warnings(*words), f"all mail through {RELAY}.* do not apply", words)

    def test_the_next_hop_of_the_default_transport_is_a_relay(self):
        for route, warning in (f"smtp:[{RELAY}]:587", f"all mail through {RELAY}"), ("smtp", "^$"), ("error:no mail", "^$"):
            self.postconf("")
            self.write("postconf", f"#!/bin/sh\n{route_programs.POSTCONF}\n")
            self.environment["default_transport"] = route
            self.assertRegex(self.warnings("check", self.config(PARTNER)), warning)
        self.environment |= {"default_transport": f"smtp:[{RELAY}]", "relay_domains": "own.example"}
        self.assertIn("without another route", self.warnings("check", self.config(PARTNER)))

    def test_a_limit_for_another_route_of_the_tables_applies(self):
        other = '[limit "other"]\nhosts = smtp.other.example\nconnections = 3\n'
        self.postconf("")
        self.write("postconf", '#!/bin/sh\nshift; for name; do printenv "$name" || echo; done\n')
        os.chmod(self.write("postmap", '#!/bin/sh\ntest "$1 $2" = "-s inline:{a=b, c=d}" && printf "$entry"\n'), 0o755)
        for setting, entry, limits, applies in (
                ("sender_dependent_relayhost_maps", "news@shop.example\t[smtp.other.example]:587", other, True),
                ("sender_dependent_default_transport_maps", "@shop.example\tnews:[smtp.other.example]", other, True),
                ("transport_maps", "partner.example\tsmtp:partner.example", PARTNER, True),
                ("transport_maps", "partner.example\tsmtp:", PARTNER, True),
                ("transport_maps", "partner.example\t:", PARTNER, False),
                ("transport_maps", "shop.example\tvirtual:", other, False),
                ("sender_dependent_relayhost_maps", "news@shop.example\t[smtp.other.example]:587", PARTNER, False)):
            with self.subTest(entry=entry, limits=limits):
                self.environment |= {"relayhost": f"[{RELAY}]", "entry": entry, setting: "hash:/first, inline:{a=b, c=d}"}
                self.assertRegex(self.warnings("check", self.config(limits)), "^$" if applies else "without another route")
                del self.environment[setting]

    def test_the_advised_limit_counts_the_relay(self):
        self.postconf(RELAY)
        limit = advised(self.warnings("check", self.config(PARTNER)))
        self.assertIn('The limit for the relay is [limit "relay"]', self.warnings("check", self.config(PARTNER + limit)))
        self.assertEqual(self.warnings("check", self.config(limit + "[global]\nconnections = 9\n")), "")

    def test_the_advised_pause_stops_the_relay(self):
        self.postconf(f"[{RELAY}]")
        self.make_segment(PARTNER)
        # The last line is about a reboot.
        command = self.warnings("override", "set", "0", "--domain", "a.example", "--for", "1h").splitlines()[-2]
        self.assertNotIn("warning", self.warnings(*command.split()[1:]))
        self.assertEqual(self.call(SLOTSHARE, "run", "--domain", RELAY, "--host", RELAY, "--wait", "0", "true")[0], FULL)

    def test_both_advised_stops_work_for_a_relay_without_a_dot_and_name_the_segment(self):
        self.postconf("[mailhub]")
        self.make_segment(PARTNER)
        self.warnings("run", "--name", "other", "--config", self.config(PARTNER), "--host", "unlimited.example", "true")

        def leaves(*segment):
            return self.call(SLOTSHARE, "run", *segment, "--domain", "mailhub", "--host", "mailhub", "--wait", "0", "true")[0] != FULL

        advice = advised(self.warnings("override", "set", "0", "--name", "other", "--domain", "a.example", "--for", "1h"))
        for stop, end in ("pause", ("resume", "--to", "mailhub.")), ("override", ("override", "clear", "--domain", "mailhub")):
            with self.subTest(stop):
                self.assertTrue(leaves("--name", "other"))
                self.call(SLOTSHARE, *re.search(f"(?m)^slotshare ({stop} .*)", advice)[1].split())
                self.assertEqual((leaves("--name", "other"), leaves()), (False, True))
                self.call(SLOTSHARE, *end, "--name", "other")

    def test_check_names_only_rate_delays_that_are_not_0(self):
        self.postconf("\nslow_destination_rate_delay = 5s\nsmtp_transport_rate_delay = 0s")
        self.assertEqual(advised(self.warnings("check", self.config(PARTNER))),
                         "postconf -X slow_destination_rate_delay && postfix reload\n")

    def test_the_advice_lifts_the_default_from_a_raised_provider(self):
        google = '[limit "google"]\nhosts = *.google.com\nconnections = 50\n'
        file = self.config(google + advised(self.warnings("providers", "on", "--config", self.config(google))))
        self.assertEqual(self.warnings("check", file), "")
        self.assertIn("at most 50", self.call(SLOTSHARE, "explain", "-c", file, "--domain", "gmail.com", "--host", "mx.google.com")[1])


if __name__ == "__main__":
    unittest.main()
