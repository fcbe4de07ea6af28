#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick
"""The decisions of slotshare-socket about Exim's deliveries. One process is both the parent and the transport of one.
tests/mail/same_mail has the real Exim."""
import errno
import glob
import json
import multiprocessing
import os
import re
import socket
import time
import unittest

from kit import route_programs
from kit.support import BUILD, CONFIG, HOST, SLOTSHARE, Case, eventually

LIMITS = CONFIG + '[host "shut.example"]\nconnections = 0\n[host "one.example"]\nconnections = 1\n'
LIMITS += '[host "few.example"]\nrecipient_rate = 2/1\n'
CROWDED = "421 4.7.0 Too many concurrent connections"
CLOSED = 'no mail waits for [host "shut.example"]: the limit is 0: closed'


def request(path, text):
    """As ${readsocket does it."""
    with socket.socket(socket.AF_UNIX) as client:
        if client.connect_ex(path) != 0:
            return None
        if text:
            client.sendall(text.encode())
            client.shutdown(socket.SHUT_WR)
        with client.makefile(encoding="utf-8") as answer:
            return answer.read().rstrip("\n")


class EximTest(Case):
    def setUp(self):
        super().setUp()
        os.mkdir(self.path("run"))
        self.service = self.start(os.path.join(BUILD, "bin", "slotshare-socket"), "--socket", self.path("run/socket"),
                                  "--config", self.config(LIMITS))
        eventually("the service listens", lambda: request(self.path("run/socket"), "hello"))
        self.begin_delivery()

    def begin_delivery(self):
        self.delivery = multiprocessing.get_context("fork").Pool(1)  # it must be younger than the service
        self.addCleanup(self.delivery.terminate)

    def ask(self, event, host="", more="", message="m", single="single"):
        words = f"message={message} queued=3600 recipients=1 domain=d.example host={host} address=192.0.2.1 port=25 {single} wait=0"
        return self.delivery.apply(request, (self.path("run/socket"), f"exim {words} event={event} {more}"))

    def pattern(self):
        return self.delivery.apply(request, (self.path("run-open/socket"), ""))

    def is_free(self, host):
        return request(self.path("run/socket"), f"look host={host}") == "yes"

    def test_the_transport_gets_the_reserved_slot(self):
        self.assertRegex(self.ask("routed", "one.example"), "^ok")
        self.ask("host", "one.example")
        self.assertRegex(self.ask("tcp:connect", "one.example"), "^ok")
        self.assertRegex(self.ask("routed", "one.example", message="other"), r'^no mail waits for \[host "one.example"\]: ')
        self.ask("tcp:close")
        self.assertTrue(self.is_free("one.example"))

    def test_a_campaign_leaves_room_for_the_new_mail_of_others(self):
        def is_turned_away(binding, number, domain):
            """The service has read both lines when it answers the first, and has finished them when it answers another client."""
            client = socket.socket(socket.AF_UNIX)
            self.addCleanup(client.close)
            client.connect(self.path("run/socket"))
            client.sendall(f"hello\nexim event=routed message={binding}{domain}{number} recipients=3 binding={binding} "
                           f"sender=from:bounce-{number}@{domain}.example host=one.example address=192.0.2.1\n".encode())
            client.recv(1, socket.MSG_PEEK)
            request(self.path("run/socket"), "hello")
            return b"no mail waits" in client.recv(500)

        self.ask("host", "one.example")
        self.assertRegex(self.ask("tcp:connect", "one.example"), "^ok")
        for binding, domain, room in ("news", "shop", 5), ("alerts", "shop", 2), ("news", "other", 2), ("late", "shop", 1):
            self.assertEqual([is_turned_away(binding, number, domain) for number in range(room + 1)], [False] * room + [True], binding)

    def test_the_last_reply_stands_for_each_host_that_has_deferred(self):
        """Exim has no event for the others. The fourth refusal begins a pace."""
        for host in "mx0.example", "mx1.example", "mx2.example", "mx3.example":
            self.ask("host", host)
            for event in "tcp:connect", "smtp:connect", "tcp:close":
                self.assertRegex(self.ask(event, host), "^ok")
        self.ask("msg:defer", "mx3.example", "data=-45:SMTP error from remote mail server after DATA: 451 4.7.1 unusual rate")
        self.assertIn("slowed to at most", self.call(SLOTSHARE, "override", "list")[1])

    def refuse_connections_of_smarthost(self, domains):
        """Return the counters that are throttled then."""
        for number, domain in enumerate(domains):
            for event in "routed", "host", "tcp:connect", "tcp:close", "msg:host:defer":
                self.ask(event, "cname.example", f"alias=relay.example domain={domain} data=initial connection: {CROWDED}", f"m{number}")
        return self.throttled()

    def throttled(self):
        return set(re.findall(r"domain:[\w.]+", self.call(SLOTSHARE, "override", "list", "--json")[1]))

    def test_a_smarthosts_refusals_throttle_it_and_not_the_recipients_domains(self):
        self.assertEqual(self.refuse_connections_of_smarthost(["a.example", "b.example"] * 3), {"domain:relay.example"})

    @route_programs.needs_adapters
    def test_explain_names_the_throttle_of_a_smarthost(self):
        self.environment["PATH"] = f"{self.folder}:{os.environ['PATH']}"
        os.chmod(self.write("exim4", f"#!/bin/sh\n{route_programs.smarthost('relay.example')}\n"), 0o755)
        self.refuse_connections_of_smarthost(["a.example"] * 3)
        eventually("the service has reported", lambda: self.backlog() is not None)
        self.assertIn("domain:relay.example", self.call(SLOTSHARE, "explain", "--json", "b.example")[1])

    def test_a_domain_with_a_limit_keeps_it_behind_a_smarthost(self):
        self.ask("tcp:connect", "cname.example", "alias=relay.example")
        self.assertEqual(self.call(SLOTSHARE, "override", "set", "--domain", "d.example", "0", "--for", "1h")[0], 0)
        self.assertRegex(self.ask("routed", "cname.example", "alias=relay.example"), "^no mail waits")

    def test_an_alias_in_the_line_protocol_is_no_domain(self):
        for _ in range(3):
            request(self.path("run/socket"), "take domain=d.example host=cname.example alias=relay.example")
            request(self.path("run/socket"), f"report domain=d.example host=cname.example alias=relay.example reply={CROWDED}")
        self.assertEqual(self.throttled(), {"domain:d.example"})

    def test_status_blames_a_pause_and_not_the_idle_limit(self):
        request(self.path("run/socket"), "report host=one.example reply=550 5.4.5 Daily sending quota exceeded")
        self.start(SLOTSHARE, "run", "--host", "one.example", "--wait", "forever", "true")
        eventually("the note names the pace", lambda: "it is paced" in self.call(SLOTSHARE, "status")[1])

    def test_a_reservation_expires(self):
        self.assertRegex(self.ask("routed", "one.example"), "^ok")
        eventually("the slot is free", lambda: self.is_free("one.example"))

    def test_mail_is_held_only_while_its_host_has_no_slot(self):
        self.assertEqual(self.ask("address"), "ok")
        self.assertEqual(self.ask("routed", "shut.example"), CLOSED)
        self.begin_delivery()
        self.assertRegex(self.ask("address"), "^no")
        self.assertEqual(self.ask("address", message="other"), "ok")
        self.assertEqual(self.call(SLOTSHARE, "override", "set", "--host", "shut.example", "1", "--for", "1h")[0], 0)
        self.begin_delivery()
        self.assertEqual(self.ask("address"), "ok")

    def test_the_addresses_of_one_delivery_are_held_together_or_not_at_all(self):
        def set_limit(limit):
            self.assertEqual(self.call(SLOTSHARE, "override", "set", "--host", "shut.example", limit, "--for", "1h")[0], 0)

        self.assertEqual(self.ask("routed", "shut.example"), CLOSED)
        self.assertRegex(self.ask("address"), "^no")
        set_limit("1")
        self.assertRegex(self.ask("address"), "^no")

        self.begin_delivery()
        self.assertEqual(self.ask("address"), "ok")
        set_limit("0")
        self.assertEqual(self.ask("address"), "ok")

    def test_new_mail_is_held_if_all_hosts_that_the_operator_names_are_closed(self):
        self.assertRegex(self.ask("address", more="mxs=shut.example"), "^no")
        for more in "mxs=shut.example,one.example", "mxs=shut.example connected", "mxs=":
            self.begin_delivery()
            self.assertEqual(self.ask("address", more=more), "ok")

    def test_postponed_mail_stays_off_the_fallback_host(self):
        self.ask("routed", "shut.example")
        self.assertEqual(self.ask("routed", HOST, "address="), CLOSED)

    def test_a_refusal_refuses_the_further_hosts_and_gets_the_retry_rule(self):
        self.ask("routed", HOST)
        self.assertEqual(self.pattern(), "")
        self.assertEqual(self.ask("host", "shut.example"), "ok")
        self.assertEqual(self.ask("tcp:connect", "shut.example"), CLOSED)
        self.assertEqual(self.ask("host", "backup.example"), "no")
        self.assertEqual(self.ask("tcp:connect", "backup.example"), CLOSED)
        self.assertEqual({item for item in self.pattern().split(" : ") if item.startswith("*")}, {"*@shut.example", "*@backup.example"})

    def test_an_unknown_or_unusual_delivery_gets_the_rule_for_all_hosts(self):
        self.assertRegex(self.ask("check"), r"^ok stuck=\d+$")
        self.assertEqual(self.pattern(), "*")
        self.ask("routed", HOST)
        self.ask("host", "a:b", "refused")
        self.assertEqual(self.pattern(), "*")

    def test_each_error_of_a_short_outage_gets_the_retry_rule_unless_the_mail_is_old(self):
        for message, age_s, pattern in *((number, 0, f"*@{HOST} : ") for number in range(6)), ("old", 86400, ""):
            with multiprocessing.get_context("fork").Pool(1) as self.delivery:
                for event in "routed", "host", "tcp:connect", "tcp:close", "msg:host:defer":
                    self.ask(event, HOST, f"queued={age_s}", message)
                self.assertEqual(self.pattern(), pattern, message)

    def is_failure_excused(self, words="", session=("smtp:connect",)):
        with multiprocessing.get_context("fork").Pool(1) as self.delivery:
            for event in "routed", "host", "tcp:connect", *session, "tcp:close":
                self.ask(event, HOST)
            self.ask("msg:host:defer", HOST, words)
            return self.pattern() != ""

    def note_delivery(self):
        self.begin_delivery()
        self.ask("msg:delivery", HOST)

    def test_only_a_few_failed_sessions_are_excused_whatever_their_text(self):
        self.assertEqual([self.is_failure_excused() for _ in range(2)], [True, False])
        for words, session in ("data=after ****: 454 4.7.0 Log in later", ["smtp:connect"]), ("tls errno=-18", []):
            self.note_delivery()
            self.assertEqual([self.is_failure_excused(words, session) for _ in range(4)], [True, True, True, False], words)

    def test_sessions_that_end_together_count_as_one(self):
        deliveries = [multiprocessing.get_context("fork").Pool(1) for _ in range(5)]
        for number, self.delivery in enumerate(deliveries):
            self.addCleanup(self.delivery.terminate)
            for event in "routed", "host", "tcp:connect", "smtp:connect":
                self.assertRegex(self.ask(event, "free.example", message=number), "^ok")
        time.sleep(0.01)  # the service's clock counts milliseconds
        for number, self.delivery in enumerate(deliveries):
            for event in "tcp:close", "msg:host:defer":
                self.ask(event, "free.example", message=number)
            self.assertEqual(self.pattern(), "*@free.example : ", number)

    def test_an_unreachable_address_does_not_excuse_a_failed_session_at_the_next(self):
        self.is_failure_excused()
        self.begin_delivery()
        self.ask("routed", HOST)
        for address, session in ("2001:db8::25", []), ("192.0.2.1", ["smtp:connect"]):
            for event in "host", "tcp:connect", *session, "tcp:close", "msg:host:defer":
                self.ask(event, HOST, f"address={address}")
        self.assertEqual(self.pattern(), "")

    def test_a_limit_of_connections_or_a_deferred_recipient_is_no_failed_login(self):
        for _ in range(2):
            self.assertTrue(self.is_failure_excused(session=("smtp:connect", "msg:rcpt:host:defer")))
        for _ in range(2):
            self.assertTrue(self.is_failure_excused(f"data=after AUTH PLAIN ****: {CROWDED}"))

    def test_a_time_out_is_excused_only_after_a_delivery(self):
        self.assertFalse(self.is_failure_excused(f"errno={errno.ETIMEDOUT}", session=()))
        self.note_delivery()
        self.assertTrue(self.is_failure_excused(f"errno={errno.ETIMEDOUT}", session=()))

    def test_a_stopping_service_lets_a_new_client_write(self):
        with socket.socket(socket.AF_UNIX) as client:
            client.connect(self.path("run/socket"))
            began = time.monotonic()
            self.service.terminate()
            time.sleep(0.3)
            try:
                client.sendall(b"hello")
            except BrokenPipeError:
                self.assertGreater(time.monotonic() - began, 1.9, "only a client that stalls may find it closed")
            self.assertEqual(self.service.wait(), 0)

    def test_a_connection_from_before_a_restart_sends_no_message(self):
        self.assertRegex(self.ask("smtp:connect", HOST), "^no .*restarted")

    def backlog(self):
        try:
            with open(glob.glob(self.path("*.report-*"))[0], encoding="utf-8") as file:
                rows = json.load(file)["limits"]
        except (IndexError, ValueError):  # not yet written, or being rewritten
            return None
        return {row["name"]: (row["queued"], row["oldest_s"] // 3600) for row in rows if row["queued"]}

    def test_mail_is_reported_from_its_first_wait_until_it_has_a_slot(self):
        for message in "a", "b", "b":
            self.ask("routed", "shut.example", message=message)
        self.ask("tcp:connect", "shut.example", "callout", message="c")
        self.assertEqual(request(self.path("run/socket"), "take host=shut.example message=d queued=7200"), "full")
        eventually("three messages wait", lambda: self.backlog() == {"host:shut.example": (3, 2)})
        self.assertRegex(request(self.path("run/socket"), f"take host={HOST} message=d"), "^ok")
        eventually("two messages wait", lambda: self.backlog() == {"host:shut.example": (2, 1)})
        self.assertRegex(self.call(SLOTSHARE, "status")[1], r"host:shut.example +0 of 0 +2 or more ")

    def test_the_warning_about_too_many_recipients_ends_when_the_message_is_cut(self):
        def warnings():
            trouble = json.loads(self.call(SLOTSHARE, "status", "--json")[1])["trouble"]
            return [entry["cost"] for entry in trouble if entry["kind"] == "holder"]

        def deliver(event, more=""):
            return self.ask(event, "few.example", f"recipients=3 {more}", single="")

        eventually("the limit is open", lambda: self.is_free("few.example"))
        self.assertIn("leaves in parts with the next queue runs", deliver("tcp:connect"))
        self.assertIn("has 3 recipients, but the limit allows only 2", deliver("routed"))
        self.assertRegex(request(self.path("run/socket"), f"take host={HOST} domain=d.example message=other"), "^ok")
        self.assertRegex(eventually("status warns", warnings)[0], "^message m for d.example .* which is 2: .* not forced")
        self.assertEqual(["in parts" in deliver("address") for _ in range(3)], [False, False, True])
        eventually("the warning ends", lambda: not warnings())

    def test_a_failure_is_remembered_among_many_other_hosts(self):
        """Behind a host that has failed, one batch goes ahead without a slot."""
        self.ask("msg:host:defer", "shut.example")
        for first in range(0, 20000, 200):  # these look their host up, and take no slot
            request(self.path("run/socket"), "".join(f"exim event=routed refused alias=a host=mx{number}.example\n"
                                                     for number in range(first, first + 200)))
        self.assertEqual(self.ask("routed", "shut.example"), "ok")

    def test_status_warns_if_exim_cannot_ask_for_its_retry_rule(self):
        with open(self.path("run-open"), "x", encoding="utf-8"):  # a file in place of the directory
            self.ask("routed", HOST)
        eventually("status warns", lambda: "never bounce" in self.call(SLOTSHARE, "status")[1])
        self.assertEqual(len(glob.glob(self.path("*.report-*"))), 1)  # a second one would make the backlog unknown

    def test_only_check_minds_an_invalid_setting(self):
        self.assertRegex(self.ask("check", more="wiat=3"), "^no the setting 'wiat=3'")
        self.assertRegex(self.ask("routed", HOST, "wiat=3"), "^ok")
        self.assertRegex(self.ask("routed", HOST, "name=other"), "^no .*--name")


if __name__ == "__main__":
    unittest.main()
