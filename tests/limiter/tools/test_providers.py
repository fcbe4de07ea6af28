#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""slotshare providers, and the list that it installs."""
import json
import os
import re
import unittest
from pathlib import Path

from kit.paths import SOURCE
from kit import route_programs
from kit.support import BAD_CONFIG, SLOTSHARE, USAGE, Case
from kit.terminal import Terminal

LIST = (SOURCE / "conf" / "providers.ini.example").read_text(encoding="utf-8")
GOOGLE = "aspmx.l.google.com"


class Providers(Case):
    def setUp(self):
        super().setUp()
        self.file, self.drop_in = self.path("test.ini"), Path(self.path("test.ini.d/providers.ini"))

    def providers(self, *words):
        status, out, errors = self.call(SLOTSHARE, "providers", "--config", self.file, *words)
        self.assertEqual((status, errors), (0, ""), out)
        return out

    def limits(self, host, *words, in_force=False):
        """Return the limited counters of a connection."""
        source = () if in_force else ("--config", self.file)
        out = self.call(SLOTSHARE, "explain", *source, "--json", "--domain", "d.example", "--host", host, *words)[1]
        return {counter["counter"]: counter["limit"] for counter in json.loads(out)["counters"] if counter["limit"] not in (None, -1)}

    def most(self, host, **options):
        return min(self.limits(host, **options).values(), default=None)

    @route_programs.needs_adapters
    def test_on_prints_a_limit_for_exims_smarthost(self):
        self.environment.update(PATH=f"{self.folder}:{os.environ['PATH']}", MAIL_CONFIG=self.folder)
        for route, hosts in (("relay.example::587", ["relay.example"]), ("relay.example/mx::587", ["relay.example"]),
                             ("a.example::587:b.example", ["a.example", "b.example"])):
            self.write("test.ini", "")
            os.chmod(self.write("exim4", f"#!/bin/sh\n{route_programs.smarthost(route)}\n"), 0o755)
            warning, _, *section = self.call(SLOTSHARE, "providers", "--config", self.file, "on")[2].splitlines()
            self.assertIn(f"Exim sends mail through {', '.join(hosts)}.", warning)
            self.write("test.ini", "\n".join(map(str.strip, section)))
            self.providers("on")
            self.assertEqual([self.most(host) for host in hosts], [5] * len(hosts))

    def test_on_needs_no_file_and_off_undoes_it(self):
        self.assertIn("are off; 'slotshare providers on' makes these changes", self.providers())
        self.assertFalse(os.path.exists(self.file))
        mask = os.umask(0o077)
        self.addCleanup(os.umask, mask)
        self.assertIn('+ [limit "orange"]: at most 2 connections at once, for each source address', self.providers("on"))
        self.assertEqual(self.drop_in.read_text(), LIST)
        self.assertEqual([os.stat(path).st_mode & 0o777 for path in (self.file, self.drop_in.parent, self.drop_in)],
                         [0o644, 0o755, 0o644])
        self.assertNotRegex(self.providers("on"), r"(?m)^[-+] ")
        self.assertIn('- [limit "orange"]', self.providers("off", "--dry-run"))
        self.assertEqual(self.most(GOOGLE), 5)
        self.providers("off")
        self.assertIsNone(self.most(GOOGLE))
        self.assertEqual(self.providers("off"), "the providers' limits are off\n")

    def test_the_numbers(self):
        self.providers("on")
        for host, most in (("mx1.mail.yahoo.co.jp", 2), ("mx3.qq.com", 4), ("163mx01.mxmail.netease.com", 4), ("mx.netvigator.com", 5),
                           ("d1a.ess.barracudanetworks.com", 10), ("mx.kpnmail.nl", 10), ("mx1.comcast.net", 25), ("mx.d.example", 20)):
            self.assertEqual(self.most(host), most, host)
        regions = [[self.limits(f"{region}-smtp-inbound-{n}.mimecast.com") for n in (1, 2)] for region in ("us", "eu", "de")]
        self.assertTrue(all(one == other and sorted(one.values()) == [10, 20] for one, other in regions), regions)
        self.assertEqual(len({tuple(one) for one, _ in regions}), 3)
        self.assertEqual(self.limits(GOOGLE, "--binding", "a"), self.limits(GOOGLE, "--binding", "b"))
        self.assertFalse(self.limits(GOOGLE, "--binding", "192.0.2.1").keys() & self.limits(GOOGLE, "--binding", "192.0.2.2").keys())

    def test_each_entry_has_a_source_and_a_date(self):
        for entry in LIST.split("\n\n")[1:]:
            self.assertRegex(entry, r"(?m)^; Source: .+; 20\d\d-\d\d\n\[")

    def test_it_leaves_out_what_the_operator_has_written(self):
        self.config('[limit "gmail"]\nhosts = *.l.google.com\nconnections = 9\n[limit "orange"]\ndomains = x.example\nconnections = 1\n'
                    '[host "*.mail.icloud.com"]\nconnections = 15\n[global]\nconnections = 12\n'
                    '[limit "new"]\nbindings = new\nhosts = *.qq.com\nconnections = 1\n'
                    '[limit "slow"]\nhosts = *.gmx.net\nmessage_rate = 9/1\n[limit "total"]\nconnections = 99\n')
        out = self.providers("on")
        self.assertEqual(re.findall(r"left out: (\[.*?\])", out), ["[global]", '[limit "google"]', '[limit "apple"]', '[limit "orange"]'])
        self.assertIn(f'because you have [limit "gmail"] ({self.file}:3)', out)
        self.assertEqual([self.most(host) for host in (GOOGLE, "mx.mail.icloud.com", "mx.comcast.net", "mx.qq.com", "mx.gmx.net")],
                         [9, 15, 12, 4, 4])
        self.assertEqual(self.call(SLOTSHARE, "check", self.file)[::2], (0, ""))

    def test_a_later_section_of_the_same_name_takes_the_place_of_an_entry(self):
        self.providers("on")
        own = '[limit "google"]\nhosts = *.google.com\nconnections = 9\n'
        self.write("test.ini.d/z.ini", own)
        self.assertEqual(self.most(GOOGLE), 9)
        self.config(own)
        self.assertIn("is defined twice", self.call(SLOTSHARE, "check", self.file)[2])
        os.remove(self.path("test.ini.d/z.ini"))
        self.assertEqual(self.most(GOOGLE), 9)

    def test_a_section_that_replaces_an_entry_without_its_hosts_is_named(self):
        self.providers("on")
        line = LIST.splitlines().index('[limit "google"]') + 1
        for name in "test.ini", "test.ini.d/z.ini":  # before and after the list
            path = self.write(name, '[limit "google"]\nconnections = 9\n')
            self.assertEqual(self.most("mx.d.example"), 9)
            self.assertRegex(self.call(SLOTSHARE, "check", self.file)[2],
                             f"^warning: {path}:1: .* applies to all receivers, .* from {self.drop_in}:{line}$")
            for head in '[limit "google"]\nhosts = *.google.com', '[limit "google"]\ndomains = gmail.com', '[limit "all"]':
                self.write(name, f"{head}\nconnections = 9\n")
                self.assertEqual(self.call(SLOTSHARE, "check", self.file)[::2], (0, ""))
            self.write(name, "")

    def test_a_name_in_another_case_replaces_no_entry_and_is_named(self):
        self.providers("on")
        for text, warning in (('[limit "Google"]\nconnections = 9', 'applies to all receivers, .* name it "google" .* copy'),
                              ('[limit "YAHOO"]\nmessage_rate = 9/s', 'applies to all receivers, .* name it "yahoo"'),
                              ('[limit "Google"]\nhosts = *.google.com\nconnections = 9', 'limit of 5 .* name it "google"'),
                              ('[limit "Google"]\nhosts = *.google.com\nconnections = 2', "^$"),
                              ('[limit "Google"]\nhosts = *.google.com\nmessage_rate = 9/s', "^$"),
                              ('[binding "Google"]\nmessage_rate = 9/s', "^$"),
                              ('[limit "own"]\nconnections = 9\n[limit "Own"]\nconnections = 9', "^$")):
            self.assertRegex(self.call(SLOTSHARE, "check", self.config(text + "\n"))[2], warning, text)

    def test_notes(self):
        notes = "no mail server uses", "the former file is now", "changes no limit", "on each member", "connections at once:"

        def printed(*words):
            return re.findall("|".join(notes), self.providers(*words))

        self.assertEqual(printed("on"), ["no mail server uses"])
        self.drop_in.write_text(f"; another comment\n{LIST}")
        self.make_segment("")
        self.assertEqual(printed(), ["changes no limit"])
        self.assertEqual(printed("on"), ["the former file is now"])

    def test_a_terminal_gets_one_sentence(self):
        terminal = Terminal([SLOTSHARE, "providers", "--config", self.file, "on"], self.environment)
        self.addCleanup(terminal.close)
        self.assertEqual(terminal.end(), 0)
        self.assertRegex(" ".join(terminal.screen.text().split()), "^connections at once: any one domain 20, .* google 5, ")

    def test_a_newer_list_changes_nothing_until_on(self):
        self.providers("on")
        older = LIST.replace("connections = 25", "connections = 24").replace('"netease"', '"gone"')
        self.drop_in.write_text(older)
        self.write("test.ini.d/z.ini", '[host "mx.z.example"]\nconnections = 1\n')
        self.make_segment("")
        self.assertEqual(re.findall(r'(?m)^([-+]) \[limit "(\w+)"\]: at most (\d+)', self.providers()),
                         [("-", "comcast", "24"), ("-", "gone", "4"), ("+", "comcast", "25"), ("+", "netease", "4")])
        self.assertEqual((self.drop_in.read_text(), self.most("mx.comcast.net", in_force=True)), (older, 24))
        self.providers("on")
        self.assertEqual((Path(f"{self.drop_in}.old").read_text(), self.most("mx.comcast.net", in_force=True)), (older, 25))
        os.remove(self.path("test.ini.d/z.ini"))
        self.providers("off")
        self.assertIsNone(self.most("mx.comcast.net", in_force=True))

    def test_a_cluster_of_three_has_no_warnings(self):
        members = "".join(f"member m{n} = tcp://127.0.0.1:{n}\n" for n in (1, 2, 3))
        self.config(f"[node]\nname = m1\n[cluster]\ntls = off\nreplicate = outbound_domains\n{members}")
        self.providers("on")
        self.assertEqual(self.call(SLOTSHARE, "check", self.file)[::2], (0, ""))

    def test_errors_change_nothing(self):
        for text, error in (("[global]\nconections = 1\n", "test.ini:2: unknown option"),
                            ("[node]\nname = m\n[cluster]\ntls = off\nmember m = tcp://127.0.0.1:1\n", "replicate = outbound_domains")):
            self.config(text)
            status, _, errors = self.call(SLOTSHARE, "providers", "on", "--config", self.file)
            self.assertEqual(status, BAD_CONFIG)
            self.assertRegex(errors, rf"(?s){error}.*nothing was changed")
            self.assertFalse(self.drop_in.parent.exists())
        self.assertEqual(self.call(SLOTSHARE, "providers", "up", "--config", self.file)[0], USAGE)

    def test_on_mends_a_broken_file(self):
        self.providers("on")
        self.drop_in.write_text("[limit")
        self.providers("on")
        self.assertEqual(self.drop_in.read_text(), LIST)


if __name__ == "__main__":
    unittest.main()
