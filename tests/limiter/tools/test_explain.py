#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""slotshare explain: from a file, and from a segment."""
import json
import os
import pty
import subprocess
import time
import re
import sys
import unittest

from kit.support import (BAD_CONFIG, CONFIG, COUNTER, FULL, HOST, LIMIT_LINE, NO_HOST, SHMSTAT, SLOTSHARE,
                         UNAVAILABLE, USAGE, Case, eventually, own_network, serve_dns)
from kit import route_programs
from kit.holder_report import reporting

# All six scopes, each of which would apply to (bulk, yahoo.com, mx.yahoo.com).
SCOPES = (
    ("binding::host", '[binding "bulk" host "mx.yahoo.com"]', 1,
     "binding:bulk,host:mx.yahoo.com"),
    ("host", '[host "mx.yahoo.com"]', 2, "host:mx.yahoo.com"),
    ("binding::domain", '[binding "bulk" domain "yahoo.com"]', 3,
     "binding:bulk,domain:yahoo.com"),
    ("binding", '[binding "bulk"]', 4, "binding:bulk"),
    ("domain", '[domain "yahoo.com"]', 5, "domain:yahoo.com"),
    ("global", "[global]", 6, "domain:yahoo.com"),
)
CLUSTER = ("[node]\nname = a\n[cluster]\ntls = off\nreplicate = outbound_domains\n"
           "member a = tcp://127.0.0.1:7001\nmember b = tcp://127.0.0.1:7002\n")
NAMES = ("--binding", "bulk", "--domain", "Yahoo.com.", "--host", "MX.yahoo.com")


def stanzas(scopes):
    return CLUSTER + "".join(f"{head}\ncluster_max_outbound_connections = {limit}\n"
                             for _, head, limit, _ in scopes)


def one_counter(found):
    """What stands in `counters`, when there is one: the same as outside of it."""
    fields = ("counter", "scope", "limit", "observed", "reserve", "option", "section", "file", "line", "source", "cause", "until", "base_limit",
              "opening_share", "share", "in_use", "cluster_in_use", "would_admit", "refusal", "commands")
    return {field: found[field] for field in fields if field in found}


class FromConfig(Case):
    def explain(self, *names):
        status, out, errors = self.call(SLOTSHARE, "explain", "--json", "--config",
                                        self.path("test.ini"), *names)
        self.assertEqual((status, errors), (0, ""))
        return json.loads(out)

    def test_the_precedence_of_the_scopes(self):
        """Take one scope after the other away: the next one applies."""
        for first, (scope, _, limit, counter) in enumerate(SCOPES):
            self.config(stanzas(SCOPES[first:]))
            found = self.explain(*NAMES)
            self.assertEqual((found["scope"], found["limit"], found["counter"]),
                             (scope, limit, counter))
            self.assertEqual(found["line"], 9)  # of the first limit in the file
            self.assertEqual([s["scope"] for s in found["scopes"]], [s[0] for s in SCOPES])
            self.assertEqual([s["set"] for s in found["scopes"]],
                             [i >= first for i in range(len(SCOPES))])
            self.assertEqual([s["limit"] for s in found["scopes"] if s["set"]],
                             [s[2] for s in SCOPES[first:]])

    def test_a_line_of_a_further_file(self):
        """Lines count from the beginning of their file."""
        self.config(CLUSTER)
        os.mkdir(self.path("test.ini.d"))
        more = self.write("test.ini.d/more.ini", '\n[host "mx.yahoo.com"]\ncluster_max_outbound_connections = 2\n')
        found = self.explain(*NAMES)
        self.assertEqual((found["line"], found["counters"][0]["line"], found["counters"][0]["file"]), (3, 3, more))
        self.assertEqual([s["line"] for s in found["scopes"] if s["set"]], [3])

    def test_nothing_set(self):
        self.config(CLUSTER)
        found = self.explain(*NAMES)
        self.assertEqual((found["scope"], found["limit"], found["line"]), ("none", -1, None))

    def test_only_scopes_whose_names_are_known_apply(self):
        self.config(stanzas(SCOPES))
        found = self.explain("--domain", "yahoo.com")
        self.assertEqual([s["scope"] for s in found["scopes"] if s["applies"]],
                         ["domain", "global"])
        self.assertEqual(found["limit"], 5)

    def test_the_documented_fields_and_no_others(self):
        self.config(stanzas(SCOPES))
        found = self.explain(*NAMES)
        self.assertEqual(set(found), {
            "cause", "until", "base_limit",
            "format", "answer", "from", "binding", "sender", "domain", "host", "counter", "scope", "limit", "reserve",
            "clustered", "option", "section", "file", "line", "source", "observed", "scopes", "opening_share",
            "counters"})
        self.assertEqual(found["counters"], [one_counter(found)])
        for step in found["scopes"]:
            self.assertEqual(set(step), {"scope", "applies", "set", "limit", "observed", "line"})
        self.assertEqual((found["format"], found["from"]), (1, "config"))
        text = re.sub(r"\s+", " ", self.call(SLOTSHARE, "explain", "--help")[1])
        for field in set(found) | set(found["scopes"][0]):
            self.assertRegex(text, rf"\b{field}\b")

    def test_the_opening_deal_is_whole(self):
        """What the two members start with adds up to the limit."""
        shares = []
        for node in "ab":
            self.config(stanzas(SCOPES[2:3]).replace("name = a", "name = " + node))
            found = self.explain(*NAMES)
            self.assertEqual(found["reserve"], 1)  # floor(100% of 3 / 2)
            shares.append(found["opening_share"])
        self.assertEqual(sorted(shares), [1, 2])

    def test_text(self):
        self.config(stanzas(SCOPES[3:]))
        status, out, errors = self.call(SLOTSHARE, "explain", "-v", "--config", self.path("test.ini"),
                                        *NAMES)
        self.assertEqual((status, errors), (0, ""))
        self.assertRegex(out, r"\n  binding::host   not set\n")
        self.assertRegex(out, r"\n  binding         4 at \S*test.ini:9  <- applies\n")
        self.assertRegex(out, r"\n  domain          5 at \S*test.ini:11  \(does not count this connection\)\n")
        self.assertRegex(out, r'\ncounted as       binding:bulk\nby               \[binding "bulk"\]\nlimit            4\n')
        self.assertRegex(out, r"\nopening share    2\nreserve          2\n$")

    def test_what_names_hold_cannot_steer_the_terminal(self):
        self.config()
        status, out, errors = self.call(SLOTSHARE, "explain", "--config", self.path("test.ini"),
                                        "--binding", "\x1b[2J")
        self.assertEqual(status, USAGE)  # not a name
        self.assertNotIn("\x1b", out + errors)

    def test_errors_of_the_file(self):
        file = self.config("[nonsense]\n")
        status, out, errors = self.call(SLOTSHARE, "explain", "--config", file, "--host", "h")
        self.assertEqual((status, out), (BAD_CONFIG, ""))
        self.assertRegex(errors, rf"^{re.escape(file)}:1: ")

    def test_a_name_that_is_too_long(self):
        status, out, errors = self.call(SLOTSHARE, "explain", "--config", self.config(), "--host",
                                        "h" * 256)
        self.assertEqual((status, out), (USAGE, ""))
        self.assertTrue(errors.startswith("slotshare explain: "), errors)


class Several(Case):
    TEXT = ("[node]\nname = a\n"
            '[host "mx.example"]\ncluster_max_outbound_connections = 5\n'
            "max_outbound_connections = 3\n"
            '[limit "closed"]\nhosts = mx.example\ncluster_max_outbound_connections = 0\n')

    def test_all_limits_that_apply(self):
        """From a file and from a segment: in the order of taking."""
        self.make_segment(self.TEXT)
        for where in (["--config", self.path("test.ini")], ["--name", "slotshare"]):
            words = [SLOTSHARE, "explain", *where, "--host", "mx.example"]
            status, out, errors = self.call(*words, "--json")
            self.assertEqual((status, errors), (0, ""))
            found = json.loads(out)
            self.assertEqual(
                [(c["counter"], c["option"], c["limit"], int(c["source"].rsplit(":", 1)[1]))
                 for c in found["counters"]],
                [("host:mx.example,node", "max_outbound_connections", 3, 5),
                 ("limit:closed", "cluster_max_outbound_connections", 0, 8),
                 ("host:mx.example", "cluster_max_outbound_connections", 5, 4)])
            self.assertEqual(self.call(*words, "-v")[1].count("counted as"), 3)
        self.assertEqual((found["decided_by"], found["would_admit"], found["reason"]),
                         ("limit:closed", False, "the limit is 0: closed"))


class OnATerminal(Case):
    def explain(self, *words):
        ours, theirs = pty.openpty()
        with subprocess.Popen([SLOTSHARE, "explain", *words, "--domain", "a.test", "--host", HOST], stdout=theirs,
                              env=self.environment), open(ours, "rb", buffering=0) as terminal:
            os.close(theirs)
            out = b""
            try:
                while more := terminal.read(4096):
                    out += more
            except OSError:  # the command has ended
                pass
        return out.decode().splitlines()

    def test_it_fits_and_speaks_of_mail(self):
        self.make_segment()
        self.hold()
        self.hold()
        lines = self.explain()
        self.assertLess(len(lines), 12)
        self.assertLessEqual(max(map(len, lines)), 80)
        self.assertEqual(lines[:2], ["a.test: new mail would WAIT", f'  [host "{HOST}"] is full: 2 of 2 in use (slotshare 2)'])
        self.assertIn(f"    slotshare override set --host {HOST} NUMBER --for 1h", lines)
        self.assertIn("scopes, in order of precedence:", self.explain("--verbose"))

        with reporting(self.path("slotshare"), {"name": COUNTER, "queued": 2}, tried_only=True):
            lines = self.explain()
        self.assertIn("mail WAITS", lines[0])
        self.assertIn(f"  2 or more queued under host {HOST}", lines)


class FromSegment(Case):
    def explain(self, *names):
        status, out, errors = self.call(SLOTSHARE, "explain", "--json", "--name", "slotshare",
                                        *names)
        self.assertEqual((status, errors), (0, ""))
        return json.loads(out)

    def test_a_named_limit_leads_before_an_idle_default(self):
        self.make_segment('[global]\nconnections = 20\n[limit "partner"]\ndomains = partner.example\nmessage_rate = 300/1\n')
        eventually("the rate leads", lambda: re.match('.*have room.* 0 of 300 .*"partner"',
                                                      self.call(SLOTSHARE, "explain", "--domain", "partner.example")[1]))

    def test_what_is_in_force(self):
        self.make_segment()
        found = self.explain("--host", HOST)
        self.assertEqual(
            {k: found[k] for k in ("format", "from", "counter", "scope", "limit", "share",
                                   "in_use", "cluster_in_use", "clustered", "would_admit")},
            {"format": 1, "from": "segment", "counter": COUNTER, "scope": "host", "limit": 2,
             "share": 2, "in_use": 0, "cluster_in_use": 0, "clustered": False,
             "would_admit": True})
        self.assertEqual(found["source"], f"{self.path('test.ini')}:{LIMIT_LINE}")

    def test_the_documented_fields_and_no_others(self):
        self.make_segment()
        found = self.explain("--host", HOST)
        self.assertEqual(set(found), {
            "cause", "until", "base_limit", "refusal", "commands",
            "format", "answer", "from", "binding", "sender", "domain", "host", "counter", "scope", "limit", "reserve",
            "clustered", "option", "section", "file", "line", "source", "share", "in_use", "cluster_in_use", "session", "would_admit",
            "observed", "reason", "scopes", "holders", "answered", "nodes", "waits", "counters", "decided_by"})
        self.assertEqual(found["counters"], [one_counter(found)])
        for step in found["scopes"]:
            self.assertEqual(set(step), {"scope", "applies", "set", "limit", "observed", "source"})
        text = re.sub(r"\s+", " ", self.call(SLOTSHARE, "explain", "--help")[1])
        for field in found:
            self.assertRegex(text, rf"\b{field}\b")

    def test_only_observed(self):
        self.make_segment(CONFIG + "enforce = no\n")
        holders = [self.hold() for _ in range(3)]
        found = self.explain("--host", HOST)
        self.assertEqual((found["in_use"], found["would_admit"], found["observed"]),
                         (3, True, True))
        self.assertIn("only observed (enforce = no), so nothing is refused", found["reason"])
        out = self.call(SLOTSHARE, "explain", "-v", "--host", HOST)[1]
        self.assertIn(f"host            2, only observed, at {self.path('test.ini')}:{LIMIT_LINE}"
                      "  <- applies\n", out)
        self.assertIn("limit            2\nenforced         no: only observed\n", out)
        self.assertIn("would be         admitted\n", out)
        out = self.call(SLOTSHARE, "explain", "-v", "--config", self.path("test.ini"), "--host", HOST)[1]
        self.assertIn("enforced         no: only observed\n", out)
        self.assertIn("1 limit (1 host), 1 of them only observed, ",
                      self.call(SLOTSHARE, "check", self.path("test.ini"))[1])
        for holder in holders:
            self.let_go(holder)

    def test_a_full_counter(self):
        self.make_segment()
        holders = [self.hold(), self.hold()]
        found = self.explain("--host", HOST)
        self.assertEqual((found["in_use"], found["would_admit"]), (2, False))
        status, out, errors = self.call(SLOTSHARE, "explain", "-v", "--name", "slotshare", "--directory",
                                        self.folder, "--host", HOST,
                                        environment={"SLOTSHARE_DIR": "/nonexistent"})
        self.assertEqual((status, errors), (0, ""))
        self.assertIn("in use here      2\nwould be         refused\nbecause          ", out)
        self.assertIn("\n  binding::host   needs a name that was not given\n", out)
        self.assertIn(f"\n  host            2 at {self.path('test.ini')}:{LIMIT_LINE}  "
                      "<- applies\n", out)
        self.assertIn("\n  global          not set\n", out)
        for holder in holders:
            self.assertRegex(out, rf"\n(held here by)? +slotshare, process {holder.pid}, for \S+s\n")
        self.assertEqual({h["pid"] for h in found["holders"]}, {h.pid for h in holders})
        self.assertEqual([s["limit"] for s in found["scopes"]],
                         [None, 2, None, None, None, None])
        self.assertEqual((found["answered"], found["nodes"], found["waits"]), (False, [], []))
        for holder in holders:
            self.let_go(holder)

    def test_slots_of_dead_processes(self):
        self.make_segment()
        holders = [self.hold() for _ in range(2)]
        self.assertIn("mail WAITS", self.call(SLOTSHARE, "explain", "--host", HOST)[1])
        holders[0].kill()
        holders[0].stdin.close()
        eventually("the answer", lambda: re.match(r"\S+ its limits have room on this host: 2 of 2 in use .*; "
                                                  "processes that have ended hold 1 of them",
                                                  self.call(SLOTSHARE, "explain", "--host", HOST)[1]))

    def test_a_rate_after_the_start(self):
        """Nothing can begin yet, and a higher limit would not help."""
        self.make_segment('[limit "r"]\nhosts = r.example\ncluster_outbound_throttle_connections = 5/60\n')
        self.assertEqual(self.call(SLOTSHARE, "run", "--host", "r.example", "true")[0], FULL)
        self.assertIn("r: mail WAITS: ", self.call(SLOTSHARE, "explain", "r")[1])  # also if nobody waits just now
        waiter = self.start(SLOTSHARE, "run", "--host", "r.example", "--wait", "forever", "true")
        for words in (["--host", "r.example"], ["r"]):
            found = eventually("it waits", lambda words=words: re.match(
                r"\S+: mail WAITS for \S+: (.*)", self.call(SLOTSHARE, "explain", *words)[1]))
            self.assertRegex(found[1], r'^\[limit "r"\]: this rate limit holds mail for one period '
                                       r"after slotshare's start: the next can begin in [\dms ]+$")
        waiter.kill()
        waiter.wait()

    def test_status_names_the_cause_of_a_wait(self):
        self.make_segment('[limit "r"]\ndomains = r.example\nmessage_rate = 5/50s\n')
        self.start(SLOTSHARE, "run", "--domain", "r.example", "--wait", "forever", "true")
        eventually("it names the start", lambda: "does not know what was sent before" in self.call(SLOTSHARE, "status")[1])
        self.call(SLOTSHARE, "drain")
        eventually("it names the drain", lambda: "within 50s, and this host is drained" in self.call(SLOTSHARE, "status")[1])

    def test_a_long_rate_after_the_start(self) -> None:
        self.make_segment('[host "r.example"]\ncluster_outbound_throttle_connections = 5/86400\n')
        self.assertRegex(self.call(SLOTSHARE, "explain", "--host", "r.example")[1],
                         r"^\S+: mail WAITS: .* after slotshare's start.*slotshare quota set-used host:r.example,starts NUMBER")

    def test_blocked(self):
        self.make_segment()
        self.use_python()
        status, _, errors = self.call(sys.executable, "-c", "import slotshare\nslotshare.Segment().acquire("
                                      f"host='{HOST}').report(b'554 5.7.1 Service unavailable; Client host [192.0.2.7] blocked using zen.spamhaus.org')")
        self.assertEqual((status, errors), (0, ""))
        for words in (["--host", HOST], [COUNTER]):
            self.assertIn(f"the receiver has REFUSED mail: {HOST} blocks this host since",
                          self.call(SLOTSHARE, "explain", *words)[1])
        self.assertIn(" blocked using zen.spamhaus.org; ", self.call(SLOTSHARE, "status")[1])

    def test_hours(self) -> None:
        """Mail that waits for the hours of a limit is no reason for an alarm."""
        day = time.strftime("%a", time.gmtime(time.time() + 3 * 86400))
        text = f'[host "{HOST}"]\ncluster_max_outbound_connections = 2\nhours = {day} UTC\nfirst = confirm\n'
        self.make_segment(text)
        self.assertIn(", 1 of them with hours, first: confirm, ", self.call(SLOTSHARE, "check", self.config(text))[1])
        for words in ([], ["--config", self.config(text)]):
            self.assertRegex(self.call(SLOTSHARE, "explain", "--host", HOST, *words)[1], rf"^.*\] is closed until {day}")
        self.start(SLOTSHARE, "run", "--host", HOST, "--wait", "forever", "true")
        eventually("its line", lambda: f"; closed until {day}" in self.call(SLOTSHARE, "status")[1])
        self.assertEqual(self.call(SHMSTAT, "check", "--waiting", "0", "--full", "0")[0], 0)

    def test_unlimited(self):
        self.make_segment()
        found = self.explain("--domain", "nobody.example")
        self.assertEqual((found["limit"], found["share"], found["scope"], found["source"]),
                         (-1, -1, "none", ""))

    def test_nothing_is_written(self):
        segment = self.make_segment()
        with open(segment, "rb") as file:
            before = file.read()
        self.explain("--host", "never-seen.example")
        with open(segment, "rb") as file:
            self.assertEqual(file.read(), before)

    def test_no_segment(self):
        status, out, errors = self.call(SLOTSHARE, "explain", "--name", "nothere", "--host", HOST)
        self.assertEqual((status, out), (UNAVAILABLE, ""))
        self.assertIn("nothere", errors)



class Named(Case):
    """NAME, as people type it: the first line answers."""
    TABLE = {"mx": {"yahoo.com": ["mta5.yahoodns.example", "mta6.yahoodns.example"],
                    "half.example": ["closed.example", "open.example"],
                    "backup.example": [[10, "closed.example", 60], [20, "open.example", 60]],
                    "gmail.com": ["g.example"]},
             "a": {"mta5.yahoodns.example": "192.0.2.1"}, "fail": ["broken.example"]}
    CONFIG = ('[limit "yahoo"]\nhosts = *.yahoodns.example\ncluster_max_outbound_connections = 2\n'
              '[limit "unused"]\nhosts = u.example\ncluster_max_outbound_connections = 7\n'
              '[host "closed.example"]\ncluster_max_outbound_connections = 0\n'
              '[binding "b"]\ncluster_max_outbound_connections = 1\n')

    def setUp(self):
        super().setUp()
        self.server = serve_dns(self.TABLE, self.addCleanup)
        self.make_segment(self.CONFIG)

    def ask(self, *words, status=0):
        """The first line of the answer."""
        done, out, _ = self.call(SLOTSHARE, "explain", "--server", self.server, *words)
        self.assertEqual(done, status, out)
        return out.partition("\n")[0]

    def test_a_domain(self):
        self.assertEqual(self.ask("yahoo.com"),
                         'yahoo.com: its limits have room on this host: 0 of 2 in use of [limit "yahoo"]')
        holders = [self.hold("--domain", "yahoo.com", "--host", host)
                   for host in self.TABLE["mx"]["yahoo.com"]]
        full = ('mail WAITS: [limit "yahoo"] is full: 2 of 2 in use (slotshare 2); allow more: '
                "slotshare override set --limit yahoo NUMBER --for 1h")
        for name in ("yahoo.com", "Yahoo.com.", "mta5.yahoodns.example", "yahoo", "limit:yahoo"):
            self.assertEqual(self.ask(name), f"{name}: {full}")
        self.assertEqual(json.loads(self.call(SLOTSHARE, "explain", "--json", "yahoo")[1])["answer"],
                         f"yahoo: {full}")
        self.let_go(holders[0])
        self.assertEqual(self.ask("yahoo.com"),
                         'yahoo.com: its limits have room on this host: 1 of 2 in use of [limit "yahoo"]')

    def test_what_is_typed_helps(self):
        """The command of the first line ends the wait."""
        self.let_go(self.hold("--host", "mta5.yahoodns.example"))
        self.call(SLOTSHARE, "override", "set", "--limit", "yahoo", "0", "--for", "1h")
        found = re.fullmatch(r'yahoo.com: mail WAITS: \[limit "yahoo"\] is closed: its limit is 0, '
                             r"lowered from 2 to 0 by \S+ until (?:tomorrow )?\d\d:\d\d, \S+ left; "
                             r"end that: slotshare (.*)", self.ask("yahoo.com"))
        self.assertTrue(found)
        self.assertEqual(self.call(SLOTSHARE, *found[1].split())[0], 0)
        self.assertIn("its limits have room", self.ask("yahoo.com"))
        self.call(SLOTSHARE, "drain")
        self.assertEqual(self.ask("yahoo.com"), "yahoo.com: mail WAITS: this host is drained, and gets "
                                                "no new slots; end that: slotshare resume")

    def test_advice_raises_what_was_asked_about(self) -> None:
        """A section that counts each name has one full counter. The advice raises that, and no other."""
        each = self.config("[global]\ncluster_max_outbound_connections = 1\n"
                           '[host "*.each.example"]\ncount_per = host\ncluster_max_outbound_connections = 1\n')
        self.assertEqual(self.call(SLOTSHARE, "reload", "--config", each)[0], 0)
        for part, full, other in (("--domain", "a.example", "b.example"),
                                  ("--host", "a.each.example", "b.each.example")):
            self.hold(part, full)
            advice = re.search("allow more: slotshare (.*) NUMBER --for 1h --connections", self.ask(part, full))
            self.assertEqual(advice and advice[1], f"override set {part} {full}")
            self.assertEqual(self.call(SLOTSHARE, "override", "set", part, full, "5", "--for", "1h")[0], 0)
            self.assertRegex(self.ask(part, full), "its limits have room on this host: 1 of 5 in use .*, raised from 1 to 5 by ")
            self.assertIn("its limits have room on this host: 0 of 1 in use", self.ask(part, other))

    def test_some_hosts(self):
        """Mail flows while one MX host is open."""
        self.assertEqual(self.ask("half.example"), "half.example: no limit applies; "
                                                   "no slot for 1 of 2 MX hosts")

    @route_programs.needs_adapters
    def test_with_kumomta_one_full_host_holds_the_site(self):
        self.server = serve_dns({"mx": {**self.TABLE["mx"], "site.example": ["open.example", "a.yahoodns.example"]}}, self.addCleanup)
        for _ in range(2):
            self.hold("--host", "a.yahoodns.example")
        self.assertNotIn("WAITS", self.ask("site.example"))
        with reporting(self.path("slotshare"), server="KumoMTA"):
            self.assertIn('mail WAITS: [limit "yahoo"] is full', self.ask("site.example"))
            self.assertNotIn("WAITS", self.ask("half.example"), "a closed host is skipped")

    def test_a_backup_host_gets_no_mail(self):
        self.assertIn('mail WAITS: [host "closed.example"] is closed', self.ask("backup.example"))

    @route_programs.needs_adapters
    def test_the_relay_of_postfix(self):
        self.environment["PATH"] = f"{self.folder}:{os.environ['PATH']}"
        with reporting(self.path("slotshare")):
            for values, answer in [("[closed.example]:587\n", "mail WAITS: .*; Postfix sends it through closed.example$"),
                                   ("yahoo.com\n", 'its limits have room on this host: .*"yahoo".*; Postfix sends it through yahoo.com$'),
                                   ("[closed.example]\nhash:/transport", "mail WAITS.*probably sends it through closed.example$"),
                                   ("backup.example\nhash:/transport", "mail WAITS.*probably sends it through backup.example"),
                                   ("\n", "no limit applies$")]:
                os.chmod(self.write("postconf", f"#!/bin/sh\necho '{values}'\n"), 0o755)
                self.assertRegex(self.ask("gmail.com"), f"^gmail.com: {answer}")

    @route_programs.needs_adapters
    def test_a_relay_that_dns_lacks_is_named(self):
        self.environment["PATH"] = f"{self.folder}:{os.environ['PATH']}"
        os.chmod(self.write("postconf", "#!/bin/sh\necho 'no-relay.example\nhash:/transport'\n"), 0o755)
        with reporting(self.path("slotshare")):
            self.assertIn("no-relay.example", self.call(SLOTSHARE, "explain", "--server", self.server, "gmail.com")[2])

    @route_programs.needs_adapters
    def test_mail_has_the_limits_of_exims_smarthost(self):
        self.environment["PATH"] = f"{self.folder}:{os.environ['PATH']}"
        os.chmod(self.write("exim4", f"#!/bin/sh\n{route_programs.smarthost('closed.example::587')}\n"), 0o755)
        with reporting(self.path("slotshare"), server="Exim"):
            self.assertRegex(self.ask("gmail.com"), "^gmail.com: mail WAITS: .*; Exim probably sends it through closed.example$")

    def test_a_binding_is_found(self):
        """Which identity sends is seldom known: the one that waits is found."""
        self.assertIn("no limit applies", self.ask("gmail.com"))
        self.hold("--binding", "b", "--domain", "gmail.com", "--host", "g.example")
        for name in ("gmail.com", "b"):
            self.assertIn('mail WAITS: [binding "b"] is full: 1 of 1 in use', self.ask(name))

    def test_a_counter_that_is_not_on_this_host(self):
        """The page advises that question for an override."""
        self.call(SLOTSHARE, "override", "set", "--host", "idle.example", "0", "--for", "1h")
        self.assertIn("its limit is 0", self.ask("host:idle.example"))

    @route_programs.needs_adapters
    def test_the_id_of_another_hosts_mail_server(self):
        for queue_id in "1xmoMJ-0000iq-31", "3F2A1B04C7":
            status, _, errors = self.call(SLOTSHARE, "explain", queue_id)
            self.assertEqual(status, NO_HOST)
            self.assertRegex(errors, f"{queue_id} is not in the queue.*another host has it")

    def test_nothing_counted_yet(self):
        self.assertEqual(self.ask("unused"), 'unused: its limits have room on this host: 0 of 7 in use of [limit "unused"]')
        self.call(SLOTSHARE, "override", "set", "--limit", "unused", "0", "--for", "1h")
        self.assertIn('unused: mail WAITS: [limit "unused"] is closed: its limit is 0, lowered from 7 to 0', self.ask("unused"))

    def test_a_counter_of_a_limit_need_not_exist(self):
        each = self.config('[limit "each"]\ncount_per = domain\nmessage_rate = 0/h\n')
        self.assertEqual(self.call(SLOTSHARE, "reload", "--config", each)[0], 0)
        for name in "limit:each", "limit:each,domain:new.example,messages":
            self.assertIn('[limit "each"] is closed', self.ask(name))
        self.ask("limit:other", status=NO_HOST)

    def test_a_removed_limit(self):
        self.hold("--host", "mta5.yahoodns.example")
        self.config(self.CONFIG.replace('"yahoo"', '"other"'))
        self.assertEqual(self.call(SLOTSHARE, "reload", "--config", self.path("test.ini"))[0], 0)
        self.assertEqual(self.call(SLOTSHARE, "explain", "yahoo"),
                         (NO_HOST, "", "slotshare explain: limit:yahoo: this limit was removed\n"))

    def test_a_file(self):
        file = self.path("test.ini")
        for name in ("yahoo.com", "yahoo"):
            self.assertEqual(self.ask("--config", file, name),
                             f'{name}: at most 2 connections: [limit "yahoo"] at {file}:3')

    def test_unknown(self):
        for name in ("none.example", "nothing", "host:none.example"):
            self.assertEqual(self.ask(name, status=NO_HOST), "")

    def test_without_dns(self):
        """Limits by domain still answer, and what is missing is said."""
        self.assertEqual(self.ask("broken.example", status=FULL),
                         "broken.example: whether mail flows is unknown, because no name server answers; "
                         "limits of its MX hosts are left out")
        self.assertIn("name the domain without --domain", self.ask("--domain", "yahoo.com"))


BOTH = "--config goes with neither --name nor --directory: a file, or a segment"


class Usage(Case):
    def test_the_segment_need_not_be_named(self):
        self.make_segment()
        for words in ([], ["--directory", self.folder]):
            status, out, errors = self.call(SLOTSHARE, "explain", "-v", "--host", HOST, *words)
            self.assertEqual((status, errors), (0, ""))
            self.assertIn("\nlimit            2\n", out)

    def test_what_must_be_given(self):
        file = self.config(CONFIG)
        for words, message in (
                (["--config", file, "--name", "n", "--host", "h"], BOTH),
                (["--config", file, "--directory", "d", "--host", "h"], BOTH),
                (["--config", file], "name a domain, an MX host, a sender or a limit"),
                (["--config", file, "--host", ""], "name a domain, an MX host, a sender or a limit"),
                (["--config", file, "--host", "h", "x"], "takes one NAME, or --domain and --host"),
                (["x", "y"], "takes one NAME, or --domain and --host")):
            status, out, errors = self.call(SLOTSHARE, "explain", *words)
            self.assertEqual((status, out), (USAGE, ""))
            self.assertEqual(errors, f"slotshare explain: {message}; "
                                     "see 'slotshare explain --help'\n")

    def test_a_segment_name_with_a_slash(self):
        status, out, _ = self.call(SLOTSHARE, "explain", "--name", "../x", "--host", "h")
        self.assertEqual((status, out), (USAGE, ""))


if __name__ == "__main__":
    own_network()  # the connections of other programs would be problems
    unittest.main()
