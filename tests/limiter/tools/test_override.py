#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""slotshare override, drain and resume on a single host. In a cluster: tests/limiter/bridge."""
import json
import os
import pwd
import shlex
import time
import unittest

from kit.support import (BAD_CONFIG, CONFIG, FULL, HOST, LIMIT_LINE, SHMSTAT, SLOTSHARE, UNAVAILABLE,
                         USAGE, Case, eventually, serve_dns)
from kit.terminal import Terminal

NAMES = ("--host", HOST)
OTHER = '[domain "other.example"]\nconnections = 9\n'


class Override(Case):
    def override(self, *words):
        return self.call(SLOTSHARE, "override", *words)

    def done(self, *words):
        status, out, errors = self.override(*words)
        note = "note: a reboot ends this override, unless slotshare-bridge runs before\n"
        self.assertEqual((status, errors), (0, note if "set" in words else ""))
        return out

    def take(self, *names):
        return self.call(SLOTSHARE, "run", *(names or NAMES), "true")[0]

    def explain(self, *names):
        status, out, errors = self.call(SLOTSHARE, "explain", "--name", "slotshare", "--json",
                                        *(names or NAMES))
        self.assertEqual((status, errors), (0, ""))
        return json.loads(out)

    def test_a_terminal_is_told_that_it_is_cleared(self):
        self.make_segment()
        self.done("set", *NAMES, "0", "--for", "1h")
        terminal = Terminal([SLOTSHARE, "override", "clear", *NAMES], self.environment)
        self.addCleanup(terminal.close)
        self.assertEqual((terminal.end(), terminal.screen.text().strip()), (0, "cleared"))

    def test_lower_higher_and_cleared(self):
        self.make_segment()
        self.assertEqual(self.done("list"), "none\n")
        self.assertEqual(self.done("set", *NAMES, "1", "--for", "1h"), "in force\n")
        self.hold()
        self.assertEqual(self.take(), FULL)
        why = self.explain()
        self.assertEqual((why["limit"], why["share"], why["would_admit"]), (1, 1, False))
        self.assertRegex(why["source"], rf"^override until \S+Z, then \S+test\.ini:{LIMIT_LINE}$")
        self.assertRegex(self.done("list"), rf'^1 +\[host "{HOST}"\] until [\w ]*\d\d:\d\d, .* left, by \S+\n$')
        self.assertEqual(self.counter()["limit"], 1)
        self.done("set", *NAMES, "3", "--for", "2d")
        self.hold()
        self.hold()
        self.assertEqual(self.take(), FULL)
        # After a reload of the file, the override is still there.
        self.assertEqual(self.call(SLOTSHARE, "reload", "--config", self.config())[0], 0)
        self.assertEqual(self.explain()["limit"], 3)
        self.done("clear", *NAMES)
        why = self.explain()
        self.assertEqual((why["limit"], why["in_use"], why["would_admit"]), (2, 3, False))
        status, _, errors = self.override("clear", *NAMES)
        self.assertEqual(status, BAD_CONFIG)
        self.assertIn(f'no override of [host "{HOST}"]', errors)

    def test_a_lower_override_applies_to_all_mail_that_it_names(self):
        limit = "cluster_max_outbound_connections"
        file = self.config(f'[binding "b" host "mx.a.test"]\n{limit} = 9\n[domain "a.test"]\n{limit} = 3\n')
        mail = ("--binding", "b", "--domain", "a.test", "--host", "mx.a.test")
        self.assertEqual(self.take("--config", file, *mail), 0)
        for names in (("--domain", "a.test"), ("--domain", "*.test"), ("--host", "mx.a.test"), ("--host", "*.a.test"),
                      ("--binding", "b"), ("--binding", "b", "--domain", "a.test")):
            with self.subTest(names):
                self.done("set", "0", *names, "--for", "1h")
                self.assertEqual(self.take(*mail), FULL)
                self.assertIn("until", self.explain(*mail)["answer"])
                self.assertEqual(self.take("--binding", "c", "--domain", "b.example", "--host", "mx.b.example"), 0)
                self.done("clear", *names)
                self.assertEqual(self.take(*mail), 0)
        self.assertIn('does not apply to mail that has a section of its own: [binding "b" host',
                      self.done("set", "0", "--scope", "global", "--for", "1h"))

    def test_it_says_that_a_rate_needs_its_option(self):
        file = self.config('[limit "rate"]\ndomains = a.test\nmessage_rate = 300/min\n'
                           '[limit "both"]\ndomains = b.test\nmessage_rate = 300/min\nconnections = 5\n')
        self.assertEqual(self.take("--config", file, *NAMES), 0)
        self.assertIn("    slotshare override set --limit rate --rate messages 10 --for 1h\n",
                      self.call(SLOTSHARE, "override", "set", "10", "--limit", "rate", "--for", "1h")[2])
        self.assertNotIn("--rate", self.done("set", "10", "--limit", "rate", "--rate", "messages", "--for", "1h"))
        self.assertEqual([c["limit"] for c in self.explain("--domain", "a.test")["counters"]], [-1, 10])  # connections, messages

        for limit, name in (("0", "rate"), ("2", "both")):
            self.assertNotIn("--rate", self.done("set", limit, "--limit", name, "--for", "1h"))

    def test_the_first_advice_for_a_quota_limits_connections(self):
        self.make_segment(f'[host "{HOST}"]\nmessage_rate = 3000/31d\n')
        status, _, errors = self.override("set", *NAMES, "2", "--for", "1h")
        self.assertEqual(status, USAGE)
        first = next(line for line in errors.splitlines() if line.startswith("    slotshare override"))
        self.done(*shlex.split(first)[2:])
        self.assertEqual([c["limit"] for c in self.explain()["counters"]], [2, 3000])
        self.done("set", *NAMES, "3", "--for", "1h")  # the section now has a limit of connections

    def test_connections_slows_any_relay(self):
        relay = "smtp.relay.example"
        server = serve_dns({"a": {relay: "192.0.2.1"}, "mx": {"far.example": [[5, "mx.far.example", 60]]}}, self.addCleanup)
        hourly = f'[limit "relay"]\nhosts = {relay}\nrecipient_rate = 100/h\n'
        file = self.config(OTHER)
        self.assertEqual(self.take("--config", file, *NAMES), 0)
        for limits, name, host in ((hourly, "relay", relay), (hourly, relay, relay),
                                   (hourly + f'[host "{relay}"]\nmessage_rate = 900/day\n', relay, relay),
                                   ('[host "*.relay.example"]\nmessage_rate = 900/day\n', relay, relay),
                                   ('[host "relay"]\nmessage_rate = 900/day\n', "relay", "relay"),
                                   (hourly + "count_per = sender\n", relay, relay),
                                   ("", relay, relay), ("", "unknown.relay.example", "unknown.relay.example"),
                                   ("", "far.example", "mx.far.example")):
            with self.subTest(limits=limits, name=name):
                self.assertEqual(self.call(SLOTSHARE, "reload", "--config", self.config(OTHER + limits))[0], 0)
                self.assertEqual(self.override("--server", server, "set", name, "2", "--connections", "--for", "1h")[0], 0)

                # Postfix gives the relay as the domain, too, and Exim gives that of the recipients.
                for domain in (name, "far.example"):
                    numbers = [c["limit"] for c in self.explain("--domain", domain, "--host", host)["counters"]]
                    self.assertIn(2, numbers)
                self.assertNotIn(2, [c["limit"] for c in self.explain("--domain", "b.example", "--host", "mx.b.example")["counters"]])

                status, out, _ = self.override("--server", server, "clear", name)
                self.assertEqual((status, "still" in out), (0, False), out)
                self.assertEqual(self.done("list"), "none\n")
                self.assertEqual(self.call(SLOTSHARE, "reload", "--config", self.config(OTHER))[0], 0)

    def test_connections_names_no_limit_of_senders(self):
        self.make_segment('[limit "each"]\ncount_per = sender\nmessage_rate = 5/h\n')
        for words in (["each"], ["--sender", "bob"], ["each", "--rate", "messages"]):
            self.assertEqual(self.override("set", *words, "2", "--connections", "--for", "1h")[0], USAGE)
        self.assertEqual(self.done("list"), "none\n")

    def test_it_names_only_a_rate_that_an_override_can_change(self):
        file = self.config('[domain "node.test"]\noutbound_throttle_messages = 20/60\n'
                           '[domain "unlimited.test"]\ncluster_outbound_throttle_messages = -1\n'
                           '[domain "mixed.test"]\noutbound_throttle_messages = 20/60\n'
                           'cluster_outbound_throttle_recipients = 50/60\n')
        self.assertEqual(self.take("--config", file, *NAMES), 0)
        for domain in ("node.test", "unlimited.test"):
            self.assertNotIn("--rate", self.done("set", "5", "--domain", domain, "--for", "1h"))

        self.assertIn("--rate recipients", self.call(SLOTSHARE, "override", "set", "5", "--domain", "mixed.test", "--for", "1h")[2])
        self.done("set", "5", "--domain", "mixed.test", "--rate", "recipients", "--for", "1h")

    def test_it_counts_open_connections_and_keeps_the_limit_of_the_file(self):
        self.make_segment()
        mail = ("--domain", "a.test", *NAMES)
        self.hold(*mail)
        self.done("set", "1", "--domain", "a.test", "--for", "1h")
        self.assertEqual(self.take(*mail), FULL)
        self.done("set", "50", "--domain", "a.test", "--for", "1h")
        self.hold(*mail)
        self.assertEqual(self.take(*mail), FULL)  # the host allows 2

    def test_a_raise_restricts_no_other_mail(self):
        limit = "cluster_max_outbound_connections"
        file = self.config(f'[host "{HOST}"]\n{limit} = 9\n[domain "a.test"]\n{limit} = 1\n')
        self.assertEqual(self.take("--config", file, *NAMES), 0)
        self.done("set", "2", "--domain", "a.test", "--for", "1h")
        self.assertEqual([c["limit"] for c in self.explain("--domain", "a.test", *NAMES)["counters"]], [9])

    def test_who_and_why(self):
        """Also behind sudo, and after a reload."""
        self.make_segment()
        user = pwd.getpwuid(os.getuid()).pw_name
        why = "Größe #5; see \x1b[2J"
        kept = "Größe #5, see  [2J"
        self.done("set", *NAMES, "1", "--for", "1h", "--reason", why)
        self.assertEqual(self.call(SLOTSHARE, "drain", "--reason", "a new disk")[0], 0)
        self.assertEqual(self.call(SLOTSHARE, "reload", self.config())[0], 0)
        found = json.loads(self.done("list", "--json"))
        self.assertEqual(found["overrides"][0]["reason"], kept)
        if not os.path.exists("/proc/self/loginuid") or self.login() is None:
            self.assertEqual(found["overrides"][0]["user"], user)
        (note,) = found["drained_by"].values()
        self.assertEqual(note["reason"], "a new disk")
        out = self.done("list")
        self.assertIn(f": {kept}\n", out)
        self.assertRegex(out, r"\ndrained   \S+, by \S+: a new disk\n")
        self.assertEqual(self.override("set", *NAMES, "1", "--for", "1h", "--reason", "x" * 121)[0], USAGE)

    @staticmethod
    def login():
        with open("/proc/self/loginuid", encoding="ascii") as file:
            number = int(file.read())
        return number if number != 2 ** 32 - 1 else None

    def test_a_limit(self):
        self.make_segment('[limit "all"]\nmax_outbound_connections = 9\n')
        self.assertEqual(self.done("set", "--limit", "all", "0", "--for", "1h"), "in force\n")
        self.assertEqual(self.take(), FULL)
        self.assertRegex(self.done("list"), r'^0 +\[limit "all"\] until ')
        self.done("clear", "--limit", "all")
        self.assertEqual(self.take(), 0)
        status, _, errors = self.override("set", "--limit", "none", "0", "--for", "1h")
        self.assertEqual(status, BAD_CONFIG)
        self.assertIn("no [limit] of this name", errors)

    def test_a_name_stands_for_its_section(self):
        server = serve_dns({"mx": {"gmail.com": [[5, "in.google.com", 60], [10, "backup.b.example", 60]],
                                   "both.example": [[5, "in.google.com", 60], [5, "mx.b.example", 60]],
                                   "b.example": [[5, "mx.b.example", 60]], "free.example": [[5, "mx.free.example", 60]]}},
                           self.addCleanup)
        self.make_segment('[limit "google"]\nhosts = *.google.com\nconnections = 5\nmessage_rate = 9/s\n'
                          '[limit "all"]\nconnections = 99\n[host "*.b.example"]\nconnections = 4\n'
                          '[domain "d.example"]\nconnections = 3\n[binding "bulk"]\nconnections = 7\n')
        for words, change in ((["gmail.com"], '[limit "google"]: 5 -> 1'), (["google"], '[limit "google"]: 5 -> 1'),
                              (["in.google.com"], '[limit "google"]: 5 -> 1'), (["bulk"], '[binding "bulk"]: 7 -> 1'),
                              (["--rate", "messages", "both.example"], '[limit "google"] for messages: 9 -> 1'),
                              (["B.example"], '[host "*.b.example"]: 4 -> 1'), (["d.example"], '[domain "d.example"]: 3 -> 1'),
                              (["free.example"], '[domain "free.example"]: 1')):
            self.assertIn(f"\n{change} until ", self.done("--server", server, "set", *words, "1", "--for", "1h"))
            self.assertIn(change.rpartition(": ")[0], self.done("list"))
            self.done("--server", server, "clear", *words)
        for words, status, told in ((["both.example"], BAD_CONFIG, 'can mean [limit "google"], [host "*.b.example"]'),
                                    (["gmail"], BAD_CONFIG, 'no limit "gmail". The file has [limit "all"], [limit "google"]'),
                                    (["--limit", "gmail"], BAD_CONFIG, 'no limit "gmail". The file has [limit "all"]'),
                                    (["google", "--binding", "b"], USAGE, "either by NAME, or by options")):
            done = self.override("--server", server, "set", *words, "1", "--for", "1h")
            self.assertEqual(done[0], status)
            self.assertIn(told, done[2])
        self.assertIn("add --rate messages", self.override("set", "google", "1/s", "--for", "1h")[2])
        self.assertEqual(self.done("list"), "none\n")
        self.done("--server", server, "set", "gmail.com", "0", "--for", "15min")
        self.assertEqual(self.take("--host", "in.google.com"), FULL)

    def test_a_binding_that_nothing_has_used(self):
        self.make_segment('[global]\ncount_per = binding\nconnections = 5\n[limit "l"]\nbindings = new-*\nconnections = 5\n')
        self.assertEqual(self.take("--binding", "smtp"), 0)
        for binding in "smtp", "new-1":
            self.done("set", "1", "--binding", binding, "--for", "1h")
        status, _, errors = self.override("set", "1", "--binding", "shop.example", "--for", "1h")
        self.assertEqual(status, 0)
        self.assertIn('warning: no mail has been counted here for a binding "shop.example"', errors)

    def start_closed(self, limits):
        hour = (time.gmtime().tm_hour + 6) % 24
        file = self.config(f'[limit "g"]\n{limits}\nhours = {hour}:00-{hour}:30 UTC\n')
        self.assertEqual(self.take("--config", file, *NAMES), FULL)

    def test_a_counter_is_lowered_outside_the_hours(self):
        limits = "count_per = binding\ncluster_max_outbound_connections = 20"
        self.start_closed(limits)
        counter = "--limit", "g", "--binding", "ip1", "--for", "2d"
        self.assertEqual(self.override("set", "21", *counter)[0], BAD_CONFIG)
        self.done("set", "1", *counter)
        self.assertEqual(self.take("--binding", "ip1"), FULL)
        self.assertEqual(self.call(SLOTSHARE, "reload", self.config(f'[limit "g"]\n{limits}\n'))[0], 0)
        self.hold("--binding", "ip1")
        self.assertEqual(self.take("--binding", "ip1"), FULL)

    def test_it_opens_the_hours_of_the_limit_of_each_node(self):
        limits = "cluster_max_outbound_connections = 20\nmax_outbound_connections = 1"
        self.start_closed(limits)
        self.done("set", "5", "--limit", "g", "--for", "1h")
        holder = self.hold()
        self.assertEqual(self.take(), FULL)  # by the limit of the node
        self.let_go(holder)
        self.assertEqual(self.take(), 0)
        self.done("clear", "--all")
        self.assertEqual(self.take(), FULL)

    def test_too_many(self):
        """An override can add a limit to a [limit]. A connection has at most 8."""
        limits = "".join(f'[limit "{name}"]\nmax_outbound_connections = 9\n' for name in "abcdef")
        self.make_segment(limits)
        self.done("set", "--limit", "a", "5", "--for", "1h")
        status, _, errors = self.override("set", "--limit", "b", "5", "--for", "1h")
        self.assertEqual(status, BAD_CONFIG)
        self.assertIn("too many limits", errors)
        self.done("set", "--limit", "a", "0", "--for", "1h")
        self.assertEqual(self.take(), FULL)
        # A file with more limits leaves no room for the override.
        status, said, _ = self.call(SLOTSHARE, "reload", self.config(limits + '[limit "g"]\nmax_outbound_connections = 9\n'))
        self.assertEqual((status, self.take()), (0, 0))
        self.assertIn('the override of [limit "a"] to 0 ends: a connection would count against too many limits', said)

    def test_a_rate(self):
        """Its number changes, and its time stays."""
        self.make_segment(f'[host "{HOST}"]\ncluster_outbound_throttle_connections = 100/60\n')
        self.done("set", *NAMES, "--rate", "connections", "7", "--for", "1h")
        rate = next(counter for counter in self.explain()["counters"] if "seconds" in counter)
        self.assertEqual((rate["limit"], rate["seconds"]), (7, 60))
        self.assertRegex(self.done("list"), rf'^7 +\[host "{HOST}"\] for connections begun until ')
        self.done("clear", *NAMES, "--rate", "connections")
        self.assertEqual(self.done("list"), "none\n")
        status, _, errors = self.override("set", *NAMES, "--rate", "messages", "7", "--for", "1h")
        self.assertEqual(status, BAD_CONFIG)
        self.assertIn("no such rate", errors)
        self.assertEqual(self.override("set", *NAMES, "--rate", "x", "7", "--for", "1h")[0], USAGE)

    def test_clear_names_the_overrides_that_it_leaves(self):
        self.make_segment('[limit "l"]\nbindings = a b\ncount_per = binding\ncluster_max_outbound_connections = 9\n'
                          f'cluster_outbound_throttle_messages = 100/60\n[host "{HOST}"]\n'
                          'cluster_max_outbound_connections = 9\ncluster_outbound_throttle_messages = 100/60\n')
        for names in (("--limit", "l"), ("--limit", "l", "--binding", "a"), NAMES):
            with self.subTest(names=names):
                advice = f"end that: slotshare override clear {' '.join(names)}"
                self.done("set", *names, "--rate", "messages", "7", "--for", "1h")
                self.assertNotIn("end that", self.override("clear", "--limit", "l", "--binding", "b")[2])
                status, _, errors = self.override("clear", *names)
                self.assertEqual(status, BAD_CONFIG)
                self.assertIn(f"{advice} --rate messages\n", errors)
                self.done("set", *names, "3", "--for", "1h")
                self.assertIn(f"{advice}\n", self.done("clear", *names, "--rate", "messages"))
                self.assertEqual((self.done("clear", *names), self.done("list")), ("cleared\n", "none\n"))

    def test_scopes(self):
        """Every scope; one that the file does not have; the names of the limits' own rules."""
        self.make_segment()
        for names, of in ((("--binding", "B", "--host", "h"), '[binding "B" host "h"]'),
                          (("--binding", "B", "--domain", "D"), '[binding "B" domain "d"]'),
                          (("--binding", "B"), '[binding "B"]'), (("--domain", "D."), '[domain "d"]'),
                          (("--scope", "global"), "[global]"),
                          (("--host", "h", "--scope", "host"), '[host "h"]')):
            self.done("set", *names, "0", "--for", "60")
            self.assertIn(" " + of + " until", self.done("list"))
        self.assertEqual(len(json.loads(self.done("list", "--json"))["overrides"]), 6)
        self.assertEqual(self.take("--domain", "anything.example"), FULL)
        self.done("set", "--scope", "global", "-1", "--for", "60s")
        self.assertEqual(self.take("--domain", "anything.example"), 0)
        self.done("clear", "--all")
        self.assertEqual(self.done("list"), "none\n")
        self.assertEqual(self.take("--host", "h"), 0)

    def test_ends(self):
        """By itself: what it lent above the file's limit is refused, what it refused is taken."""
        self.make_segment()
        self.done("set", *NAMES, "1", "--for", "1s")
        self.hold()
        eventually("the end of a lower one", lambda: self.take() == 0)
        self.assertEqual(self.explain()["limit"], 2)
        self.done("set", *NAMES, "9", "--for", "1h")
        self.hold()
        self.hold()
        self.done("set", *NAMES, "9", "--for", "1s")
        eventually("the end of a higher one", lambda: self.take() == FULL)
        why = eventually("the limit of the file",
                         lambda: self.take() == FULL and self.explain()["limit"] == 2
                         and self.explain())
        self.assertEqual((why["in_use"], why["share"], why["source"][-2:]), (3, 2, ":6"))
        # One that stood alone: nothing is counted by it any more.
        self.done("set", "--host", "other", "0", "--for", "1s")
        eventually("its end", lambda: self.take("--host", "other") == 0)
        self.assertEqual(self.explain("--host", "other")["scope"], "none")
        self.assertEqual(self.done("list"), "none\n")

    def test_drained(self):
        self.make_segment()
        self.hold()
        self.assertEqual(self.call(SLOTSHARE, "drain")[1], "this host takes no new slots\n")
        self.assertEqual(self.take(), FULL)
        self.assertEqual(self.take("--host", "unlimited.example"), FULL)
        why = self.explain()
        self.assertIn("this host is drained", why["reason"])
        self.assertEqual(self.counter()["excess"], 1)
        self.assertTrue(self.json()["segment"]["drained"])
        self.assertIn("(DRAINED: takes no new slots)", self.call(SHMSTAT)[1])
        self.assertEqual(self.call(SLOTSHARE, "reload", "--config", self.config())[0], 0)
        self.assertEqual(self.take(), FULL)
        self.assertEqual(self.call(SLOTSHARE, "resume")[1], "this host takes slots again\n")
        self.assertEqual((self.take(), self.take("--host", "unlimited.example")), (0, 0))
        self.assertFalse(self.json()["segment"]["drained"])

    def test_refused(self):
        self.assertEqual(self.override("set", *NAMES, "1", "--for", "1h")[0], UNAVAILABLE)
        self.assertEqual(self.call(SLOTSHARE, "drain")[0], UNAVAILABLE)
        self.make_segment()
        for words in (("set", *NAMES, "1"), ("set", *NAMES, "--for", "1h"), ("set", *NAMES, "x",
                      "--for", "1h"), ("set", *NAMES, "1", "--for", "0"), ("set", *NAMES, "1",
                      "--for", "400d"), ("set", "1", "--for", "1h"), ("clear",), ("other",),
                      ("set", *NAMES, "--domain", "d", "1", "--for", "1h"), ("list", "--all"),
                      ("set", *NAMES, "1048575", "--for", "1h")):
            self.assertEqual(self.override(*words)[0], USAGE, words)
        self.assertEqual(self.call(SLOTSHARE, "drain", "--node", "mta2")[0], USAGE)

    def test_in_a_file(self):
        """What is stored of changes is no configuration that people may write."""
        for text in ("[changes]\nversion = 1\n", f'[override host "{HOST}"]\nlimit = 1\n'):
            status, _, errors = self.call(SLOTSHARE, "check", self.config(CONFIG + text))
            self.assertEqual(status, 1)
            self.assertIn("unknown section", errors)


if __name__ == "__main__":
    unittest.main()
