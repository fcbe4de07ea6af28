#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""`check` refuses hours that close mail for good, and names limits that others defeat, with lines that mend the file."""
from __future__ import annotations

import json
import re
import unittest

from kit.support import BAD_CONFIG, SLOTSHARE, Case

DAY, NIGHT = "hours = 06:00-18:00 UTC\n", "hours = 18:00-06:00 UTC\n"
EACH = '[limit "each"]\ncount_per = sender\nrecipient_rate = 200/h\n'
CAP = "[global]\nmessage_rate = 500/day\n"
HIDDEN, REPLACED, CLOSED = "cannot be reached", "replaces the quota", "are never open together"


def limit(name: str, *lines: str) -> str:
    return f'[limit "{name}"]\n' + "".join(line.rstrip("\n") + "\n" for line in lines)


def own(senders: str, rate: str = "recipient_rate = 1000/h", *lines: str) -> str:
    return limit("own", f"senders = {senders}", rate, *lines)


class CheckCase(Case):
    def findings(self, text: str, status: int = 0) -> list[str]:
        found, _, errors = self.call(SLOTSHARE, "check", self.config(text))
        self.assertEqual(found, status, errors)
        return [line for line in errors.splitlines() if any(kind in line for kind in (HIDDEN, REPLACED, CLOSED))]

    def numbers(self, text: str, *names: str) -> list[int]:
        """Return the limits that apply to this mail."""
        _, out, _ = self.call(SLOTSHARE, "explain", "--config", self.config(text), "--json", *names)
        return sorted(counter["limit"] for counter in json.loads(out)["counters"] if counter["limit"] >= 0)


class Hours(CheckCase):
    def test_sections_that_close_the_same_mail_are_refused(self) -> None:
        for text, told in (
            (limit("a", DAY) + limit("b", NIGHT), r'\[limit "a"\] \(line \d+\) and \[limit "b"\] .*, so no mail would leave'),
            (limit("a", "hours = Mon-Fri UTC") + limit("b", "hours = Fri-Sun UTC") + limit("c", "hours = Sat-Mon UTC") +
             limit("always", "hours = Mon-Sun UTC"), r'of \[limit "a"\] \(line \d+\), \[limit "b"\] \(line \d+\) and \[limit "c"\] are'),
            (limit("a", "hours = 09:00-17:00 Asia/Tokyo") + limit("b", "hours = 09:00-17:00 UTC"), CLOSED),
            (limit("a", DAY) + limit("b", "hours = 19:00-07:00 Europe/Berlin"), CLOSED),  # in winter
            (limit("a", DAY) + limit("b", "hours = 20:00-08:00 Europe/Berlin"), CLOSED),  # in summer
            (limit("a", DAY) + '[domain "x.example"]\nconnections = 5\n' + NIGHT, "no mail for x.example would"),
            ("[global]\nmax_outbound_connections = 5\n" + DAY + limit("b", "hosts = *.x.example", NIGHT), r"no mail to \*.x.example would"),
            ("[global]\nmax_outbound_connections = 5\n" + DAY + '[binding "n"]\nconnections = 1\n' + NIGHT, "no mail of n would"),
            (limit("a", "bindings = news-*", DAY) + limit("b", "domains = x.example", NIGHT), r"no mail of news-\* for x.example would"),
            (limit("a", "bindings = n*", "domains = a.example z.example", DAY) +
             limit("b", "bindings = b news", "domains = *.example !a.example", NIGHT), "no mail of news for z.example would"),
        ):
            with self.subTest(text):
                self.assertRegex(" ".join(self.findings(text, status=1)), told)

    def test_harmless_hours(self) -> None:
        for text in (
            limit("a", DAY, NIGHT),
            limit("a", DAY) + limit("b", "hours = 17:59-06:00 UTC"),
            limit("a", "hours = 09:00-17:00 Europe/Berlin") + limit("b", "hours = 09:00-17:00 America/New_York"),
            limit("a", "hours = Mon 09:00-09:01 Europe/Berlin") + limit("b", "hours = Mon Europe/Paris"),
            limit("a", DAY) + limit("b", NIGHT, "connections = 1", "enforce = no"),
            limit("a", DAY) + limit("b", NIGHT, "connections = 0"),
            limit("a", "bindings = a", DAY) + limit("b", "bindings = b", NIGHT),
            limit("a", "domains = !x.example", DAY) + limit("b", "domains = x.example", NIGHT),
            limit("a", "hosts = !*.google.com", DAY) + limit("b", "domains = gmail.com", NIGHT),
            limit("a", "domains = x.example", DAY) + limit("b", "hosts = mx.y.example", NIGHT),
            "[global]\nconnections = 5\n" + DAY + '[domain "x.example"]\nconnections = 5\n' + NIGHT,
        ):
            with self.subTest(text):
                self.assertEqual(self.findings(text), [])

    def test_large_files(self) -> None:
        by_day = "".join(limit(f"d{n}", f"domains = d{n}.example", DAY) for n in range(5000))
        apart = "".join(limit(f"b{n}", f"bindings = b{n}", f"domains = b{n}.example", NIGHT) for n in range(5000))
        self.assertEqual(self.findings(by_day + apart), [])
        self.assertTrue(self.findings(by_day + "".join(limit(f"b{n}", f"bindings = b{n}", NIGHT) for n in range(5000)), status=1))

    def test_a_host_without_a_bridge_starts_with_it_but_no_reload_loads_it(self) -> None:
        file = self.config(limit("a", "bindings = n", DAY) + limit("b", "bindings = n", NIGHT) + limit("c", "connections = 7"))
        self.assertEqual(self.call(SLOTSHARE, "run", "--config", file, "--host", "mx.example", "true")[0], 0)
        self.assertIn('"limit:c"', self.call(SLOTSHARE, "explain", "--host", "mx.example", "--json")[1])
        self.assertEqual(self.call(SLOTSHARE, "check", "--cluster", file)[0], 4)

        status, _, errors = self.call(SLOTSHARE, "reload", "--config", file)
        self.assertEqual(status, BAD_CONFIG)
        self.assertIn(CLOSED, errors)


class Senders(CheckCase):
    def test_the_line_of_the_warning_mends_the_file(self) -> None:
        many = [f"customer-with-a-long-name-{n}@shop.example" for n in range(12)]
        for text, sender in (
            (EACH + own("boss@acme.example"), "boss@acme.example"),
            (EACH + own("from:news@acme.example"), "from:news@acme.example"),
            (EACH + own("uid:root"), "uid:0"),
            (EACH + own("uid:0"), "uid:root"),
            (EACH + own("a b"), "b"),
            (EACH + own("*@acme.example", "recipient_rate = 1000/h", "count_per = sender"), "ann@acme.example"),
            (EACH + own("*.acme.example", "recipient_rate = 1000/h", "count_per = sender"), "ann@x.acme.example"),
            (EACH.replace("sender", "sender_domain") + own("*@acme.example"), "ann@acme.example"),
            (EACH + "senders = *@acme.example\n" + own("boss@acme.example"), "boss@acme.example"),
            (EACH + "hosts = !store.shop.example\n" + own("boss"), "boss"),
            (EACH + own("boss", "message_rate = 1000/h"), "boss"),
            (EACH + own("boss", "recipient_rate = 5000/day"), "boss"),
            (EACH.replace("/h", "/day") + own("boss"), "boss"),
            (EACH + own("boss", "recipient_rate = -1"), "boss"),
            (EACH + limit("own", "count_per = sender", "recipient_rate = 1000/h", *(f"senders = {n}" for n in many)), many[-1]),
        ):
            with self.subTest(text):
                self.assertIn(200, self.numbers(text, "--sender", sender))
                lines = re.findall(r'add "(senders = [^"]*)" there', " ".join(self.findings(text)))
                self.assertTrue(lines)

                mended = text.replace('[limit "each"]\n', limit("each", *lines))
                self.assertEqual(self.findings(mended), [])
                self.assertNotIn(200, self.numbers(mended, "--sender", sender))
                self.assertIn(200, self.numbers(mended, "--sender", "ann@other.example" if "*" in lines[0] else "ann@acme.example"))

    def test_mail_that_the_line_would_leave_unlimited_is_named(self) -> None:
        for line, is_named in ("domains = partner.example", True), ("hosts = !store.example", True), ("", False):
            (warning,) = self.findings(EACH + own("boss", "recipient_rate = 1000/h", line))
            self.assertEqual("also exempts the other mail" in warning, is_named, warning)

    def test_a_name_that_both_list_is_to_be_removed(self) -> None:
        (warning,) = self.findings(EACH + "senders = ann boss\n" + own("boss"))
        self.assertIn('remove "boss" from its senders', warning)

    def test_harmless_limits(self) -> None:
        for text in (
            EACH + "senders = !boss\n" + own("boss"),
            EACH + "senders = !uid:0\n" + own("uid:root"),
            EACH + "senders = !uid:root\n" + own("uid:0"),
            EACH + own("boss", "recipient_rate = 200/h"),
            EACH + own("boss", "recipient_rate = 4800/day"),
            EACH + own("boss", "recipient_rate = 100/min"),
            EACH + own("*@acme.example"),  # many senders can fill it together
            EACH + own("a b c d e"),
            EACH + "enforce = no\n" + own("boss"),
            EACH + "domains = gmail.com\n" + own("boss"),
            EACH.replace("recipient", "message") + own("boss"),
            EACH + "senders = intern\n" + own("boss intern", "recipient_rate = 1000/h", "count_per = sender"),
            EACH + "senders = intern@acme.example\n" + own("*@acme.example", "recipient_rate = 1000/h", "count_per = sender"),
            limit("total", "recipient_rate = 200/h") + own("boss"),
        ):
            with self.subTest(text):
                self.assertEqual(self.findings(text), [])


class Quotas(CheckCase):
    def test_the_section_of_the_warning_mends_the_file(self) -> None:
        mail = ("--binding", "news", "--domain", "a.far.example", "--host", "mx.a.far.example")
        for quota, scope in (
            (CAP, '[domain "a.far.example"]\nmessage_rate = 2/s\n'),
            (CAP, '[domain "*.far.example"]\ncount_per = domain\nmessage_rate = 2/h\n'),
            (CAP.replace("day", "h"), '[binding "news"]\nmessage_rate = 2/min\n'),
            (CAP, '[binding "news" host "mx.a.far.example"]\nmessage_rate = 2/s\n'),
            ('[domain "*.example"]\nrecipient_rate = 500/week\n', '[domain "a.far.example"]\nrecipient_rate = 2/day\n'),
            ('[domain "a.far.example"]\nmessage_rate = 500/day\n', '[host "mx.a.far.example"]\nmessage_rate = 2/s\n'),
            ('[domain "a.far.example"]\nmessage_rate = 500/day\n', '[binding "news"]\nmessage_rate = 2/s\n'),
            ('[binding "news"]\nmessage_rate = 500/day\n', '[host "*.far.example"]\nmessage_rate = 2/s\n'),
            ("[global]\noutbound_throttle_connections = 500/day\n", '[domain "a.far.example"]\noutbound_throttle_connections = 2/s\n'),
        ):
            with self.subTest(quota + scope):
                self.assertEqual(self.numbers(quota + scope, *mail), [2])
                (warning,) = self.findings(quota + scope)
                found = re.search(r'new \[limit "([^"]*)"\] with (.*), and remove this section$', warning)
                assert found, warning

                mended = quota + limit(found[1], *re.findall(r'"([^"]*)"', found[2]), scope.splitlines()[-1])
                self.assertEqual(self.findings(mended), [])
                self.assertEqual(self.numbers(mended, *mail), [2, 500])
                self.assertNotIn(2, self.numbers(mended, "--binding", "b", "--domain", "b.test", "--host", "mx.b.test"))
                self.assertEqual('"count_per = domain"' in warning, "count_per" in scope)

    def test_harmless_scopes(self) -> None:
        domain = '[domain "far.example"]\n'
        for text in (
            CAP + domain + "message_rate = 9000/day\n",
            CAP + domain + "recipient_rate = 2/s\n",
            CAP + domain + "message_rate = -1\n" + limit("far", "domains = far.example", "message_rate = 2/s"),
            CAP + "enforce = no\n" + domain + "message_rate = 2/s\n",
            CAP + "count_per = domain\n" + domain + "message_rate = 10/h\n",
            CAP + "count_per = address\n" + '[binding "news"]\nmessage_rate = 2/s\n',
            CAP.replace("day", "min") + domain + "message_rate = 2/s\n",
            domain + 'message_rate = 500/day\n[host "mx.other.example"]\nmessage_rate = 2/s\n',
        ):
            with self.subTest(text):
                self.assertEqual(self.findings(text), [])


if __name__ == "__main__":
    unittest.main()
