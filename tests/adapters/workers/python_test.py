#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick unsanitized
"""slotshare.smtp on a single host, with one slot."""
import pickle
import signal
import smtplib
import socket
import ssl
import subprocess
import tempfile
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from email.message import EmailMessage
from pathlib import Path
from unittest import mock

from kit.fake_receiver import Dialogue, Receiver
from kit.paths import use_python_adapter
from kit.polling import poll

use_python_adapter()
from slotshare.smtp import SMTP, SMTP_SSL, Held  # noqa: E402


class Case(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.config = self.folder / "slotshare.ini"
        self.config.write_text(f'[node]\ndirectory = {self.folder}\ncounters = 64\n[host "127.0.0.1"]\nconnections = 1\n'
                               '[limit "ann"]\nsenders = ann\nrecipient_rate = 2/1\n'
                               '[limit "other"]\ndomains = other.example\nconnections = 1\n'
                               '[limit "daily"]\nsenders = bob\nmessage_rate = 1/d\n')
        self.receiver = Receiver(port=0, message_s=0).listen("127.0.0.1")
        self.addCleanup(self.receiver.close)

    def connect(self, kind=SMTP, wait=0, **options):
        return kind("127.0.0.1", self.receiver.port, "worker.example", config=self.config, wait=wait, **options)

    def offer_tls(self, how, name="mx"):
        pem = self.folder / "receiver.pem"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", f"/CN={name}", "-keyout", pem, "-out", pem,
                        "-addext", "subjectAltName=IP:127.0.0.1"], check=True, capture_output=True)
        self.receiver.use_certificate(pem)
        self.receiver.tls = how
        context = ssl.create_default_context(cafile=pem)
        context.check_hostname = False
        return context


class Client(Case):
    def test_a_second_connection_is_held_with_a_reason_that_survives_pickling(self):
        with self.connect(), self.assertRaises(Held) as caught:
            self.connect()
        held = pickle.loads(pickle.dumps(caught.exception))
        self.assertIn("host:127.0.0.1", str(held))
        self.assertEqual((held.retry, held.another_host), (1, True))

    def test_starttls_and_a_login_work_as_usual(self):
        self.offer_tls("starttls")
        self.receiver.passwords = {"me": "secret"}
        with self.connect(source_address=("127.0.0.9", 0)) as client:
            client.starttls()
            client.login("me", "secret")
            client.sendmail("me@a.example", "you@b.example", "Hello.")
        session = self.receiver.mails[0].session
        self.assertEqual((session.tls, session.login, session.source), (True, "me", "127.0.0.9"))

    def test_a_connection_that_begins_with_tls_has_a_slot(self):
        self.offer_tls("wrapper")
        with self.connect(SMTP_SSL) as client:
            self.assertEqual(client.sendmail("me@a.example", "you@b.example", "Hello."), {})
            self.assertRaises(Held, self.connect, SMTP_SSL)

    def test_send_message_counts_the_recipients_of_all_headers(self):
        message = EmailMessage()
        for header in ("From", "To", "Cc", "Bcc"):
            message[header] = f"{header}@b.example"
        with self.assertRaises(Held) as caught, self.connect(sender="ann", wait=600) as client:
            client.send_message(message)
        self.assertEqual(caught.exception.max_recipients, 2)
        self.assertEqual(self.receiver.verbs, ["EHLO", "QUIT"])

    def test_a_refused_greeting_releases_the_slot(self):
        self.receiver.greeting = "554 no"
        self.assertRaises(smtplib.SMTPConnectError, self.connect)
        self.assertRaises(smtplib.SMTPConnectError, self.connect)

    def test_a_signal_handler_can_end_a_wait(self):
        self.addCleanup(signal.signal, signal.SIGALRM, signal.signal(signal.SIGALRM, signal.default_int_handler))
        with self.connect(), self.assertRaises(KeyboardInterrupt):
            signal.setitimer(signal.ITIMER_REAL, 0.2)
            self.connect(wait=float("inf"))
        self.connect(wait=600).quit()


class Batch(Case):
    """sendmail() opens another connection when its own must end."""

    def setUp(self):
        super().setUp()
        self.context = self.offer_tls("starttls")
        self.receiver.passwords = {"me": "secret"}

    def begin(self, **options):
        client = self.enterContext(self.connect(**options))
        client.starttls(context=self.context)
        client.ehlo("chosen.example")
        return client

    def send(self, client, **changes):
        vars(client).update(changes)
        client.sendmail("me@a.example", "you@b.example", "Hello.")

    def send_in_next_connection(self, client):
        self.receiver.verbs.clear()
        self.send(client, domain=None if client.domain else "other.example")  # which has other limits

    def expect_held_after(self, client, *verbs):
        self.assertRaises(Held, self.send_in_next_connection, client)
        self.assertRaises(smtplib.SMTPServerDisconnected, self.send, client)
        self.assertEqual(self.receiver.verbs, ["QUIT", *verbs])

    def logged_in(self, **options):
        client = self.begin(**options)
        client.login("me", "secret")
        self.send(client)
        return client

    def test_each_connection_has_the_same_name_tls_login_and_source(self):
        client = self.logged_in(source_address=("127.0.0.9", 0))
        for _ in range(2):
            self.send_in_next_connection(client)
            self.assertEqual(self.receiver.verbs, ["QUIT", "EHLO", "STARTTLS", "EHLO", "AUTH", "MAIL", "RCPT", "DATA"])
        self.assertEqual([(each.helo, each.tls, each.login, each.source, each.messages) for each in self.receiver.ledger.sessions],
                         [("chosen.example", True, "me", "127.0.0.9", 1)] * 3)

    def test_tls_from_the_start_and_auth_are_repeated(self):
        with self.connect(SMTP_SSL, context=self.offer_tls("wrapper")) as client:
            client.ehlo()
            client.auth("PLAIN", lambda: "\0me\0secret")
            self.send_in_next_connection(client)
        self.assertEqual([(each.tls, each.login, each.messages) for each in self.receiver.ledger.sessions],
                         [(True, "me", 0), (True, "me", 1)])

    def test_a_batch_lets_a_waiter_pass_and_goes_on(self):
        client = self.logged_in(wait=600)
        with ThreadPoolExecutor() as threads:
            waiter = threads.submit(lambda: self.connect(wait=600).quit())
            self.assertTrue(poll(lambda: self.send(client) or waiter.done(), 600, 0.5))
        self.assertEqual((waiter.result()[0], self.receiver.most, len(self.receiver.peers)), (221, 1, 3))

    def test_a_receiver_without_starttls_gets_neither_password_nor_mail(self):
        client = self.logged_in(wait=600)
        self.receiver.tls = "none"
        self.expect_held_after(client, "EHLO")

    def test_nor_does_one_with_another_certificate(self):
        client = self.logged_in(wait=600)
        self.offer_tls("starttls")
        self.expect_held_after(client, "EHLO", "STARTTLS")

    def test_nor_does_one_that_refuses_at_the_greeting(self):
        client = self.logged_in(wait=600)
        self.receiver.greeting = "554 no"
        self.expect_held_after(client)

    def test_an_unverified_certificate_must_stay_the_same(self):
        self.context = None
        client = self.logged_in(wait=600)
        self.send_in_next_connection(client)
        self.offer_tls("starttls")
        self.expect_held_after(client, "EHLO", "STARTTLS")

    def test_also_with_tls_from_the_start(self):
        self.offer_tls("wrapper")
        with self.connect(SMTP_SSL, wait=600) as client:
            client.login("me", "secret")
            self.offer_tls("wrapper")
            self.expect_held_after(client)

    def renew_certificate(self):
        self.offer_tls("starttls", "renewed")
        self.context.load_verify_locations(self.folder / "receiver.pem")

    def test_also_if_only_its_issuer_is_verified(self):
        client = self.logged_in()
        self.renew_certificate()
        self.expect_held_after(client, "EHLO", "STARTTLS")

    def test_a_certificate_with_a_verified_name_can_change(self):
        self.context.check_hostname = True
        client = self.logged_in()
        self.renew_certificate()
        self.send_in_next_connection(client)
        self.assertEqual([each.messages for each in self.receiver.ledger.sessions], [1, 1])

    def test_cram_md5_without_tls_never_falls_back_to_plain(self):
        for offer, verbs in ("CRAM-MD5 PLAIN", ["EHLO", "AUTH"]), ("PLAIN", ["EHLO"]):
            with (mock.patch.object(Dialogue, "smtp_ehlo", side_effect=["250-mx\r\n250 AUTH CRAM-MD5", f"250-mx\r\n250 AUTH {offer}"]),
                  mock.patch.object(Dialogue, "smtp_auth", side_effect=["235 welcome", "454 later", "235 welcome"]),
                  self.connect() as client):
                client.login("me", "secret")
                self.expect_held_after(client, *verbs)

    def test_a_temporary_failure_of_any_step_gets_further_tries(self):
        client = self.logged_in(wait=600)
        for step, fault in {
            "greeting": mock.patch.object(self.receiver, "greeting", "421 4.3.2 Service not available"),
            "no greeting": mock.patch.object(Dialogue, "run"),
            "EHLO": mock.patch.object(Dialogue, "smtp_ehlo", return_value="451 4.3.0 later"),
            "STARTTLS": mock.patch.object(Dialogue, "smtp_starttls", return_value="454 4.7.0 later"),
            "handshake": mock.patch.object(self.receiver, "tls", "broken"),
            "AUTH": mock.patch.object(Dialogue, "smtp_auth", return_value="454 4.7.0 later"),
        }.items():
            with self.subTest(step), mock.patch("slotshare.smtp.time", wraps=time) as clock:
                fault.start()
                self.addCleanup(fault.stop)
                clock.sleep = lambda seconds, fault=fault: seconds == 16 and fault.stop()
                self.receiver.ledger.sessions.clear()
                self.send_in_next_connection(client)
                self.assertEqual([(each.login, each.messages) for each in self.receiver.ledger.sessions], [("", 0)] * 5 + [("me", 1)])

    def test_those_tries_end_after_the_wait(self):
        client = self.logged_in(wait=0.1)
        self.receiver.greeting = "421 4.3.2 Service not available"
        self.expect_held_after(client)

    def test_no_mail_follows_a_refused_login(self):
        client = self.logged_in(wait=600)
        self.receiver.passwords = {}
        self.expect_held_after(client, "EHLO", "STARTTLS", "EHLO", "AUTH")

    def test_a_login_by_hand_is_not_repeated(self):
        client = self.begin()
        self.assertEqual(client.docmd("AUTH", "PLAIN AG1lAHNlY3JldA==")[0], 235)
        self.expect_held_after(client)

    def test_the_wait_for_the_next_connection_ends(self):
        client = self.logged_in(wait=0.1)
        self.receiver.listen("127.0.0.2")
        with SMTP("127.0.0.2", self.receiver.port, "worker.example", config=self.config, domain="other.example"):
            self.expect_held_after(client)

    def test_a_quota_ends_the_batch_without_another_connection(self):
        """Without a bridge, a quota counts as used up for its first window."""
        client = self.logged_in(wait=600)
        self.assertRaises(Held, self.send, client, sender="bob")
        self.assertEqual(len(self.receiver.peers), 1)

    def test_a_message_that_is_held_twice_before_its_content_arrives_once(self):
        client = self.begin(wait=600)
        with mock.patch("slotshare.smtp._data", side_effect=(1, 1, 0)):
            self.send(client)
        self.assertEqual([each.messages for each in self.receiver.ledger.sessions], [0, 0, 1])

    def test_content_that_the_receiver_has_answered_with_421_is_not_repeated(self):
        client = self.begin()
        self.receiver.refuse_text = lambda _: "421 4.3.2 going down"
        self.assertRaises(smtplib.SMTPDataError, self.send, client)
        self.assertEqual(self.receiver.verbs.count("DATA"), 1)


class Addresses(Case):
    """A reopening goes where the last connection went. Nothing listens at 127.0.0.2."""

    def setUp(self):
        super().setUp()
        self.answer, self.lookups = ["127.0.0.2", "127.0.0.1"], 0
        resolve = socket.getaddrinfo

        def look_up(host, *arguments):
            if host != "relay.example":
                return resolve(host, *arguments)
            self.lookups += 1
            return [found for address in self.answer for found in resolve(address, *arguments)]
        self.enterContext(mock.patch("socket.getaddrinfo", look_up))

    def begin(self, kind=SMTP, **options):
        return self.enterContext(kind("relay.example", self.receiver.port, "worker.example", config=self.config, **options))

    def send_in_next_connection(self, client):
        client.domain = None if client.domain else "other.example"  # which has other limits
        client.sendmail("me@a.example", "you@b.example", "Hello.")

    def test_neither_the_dns_nor_a_dead_address_is_asked_again(self):
        client = self.begin(wait=0)
        for _ in range(2):
            self.send_in_next_connection(client)
        self.assertEqual((len(self.receiver.mails), len(self.receiver.peers), self.lookups), (2, 3, 1))

    def test_tls_still_gets_the_name(self):
        context, names = self.offer_tls("wrapper"), []
        self.receiver.context.sni_callback = lambda _, name, __: names.append(name)
        self.send_in_next_connection(self.begin(SMTP_SSL, context=context))
        self.assertEqual((names, self.lookups), (["relay.example"] * 2, 1))

    def test_an_address_is_forgotten_after_five_idle_minutes(self):
        client = self.begin()
        with mock.patch("slotshare.smtp._SAME_ADDRESS_S", 0):
            self.send_in_next_connection(client)
        self.assertEqual(self.lookups, 2)

    def move(self):
        self.answer = ["127.0.0.3"]
        moved = Receiver(port=self.receiver.port, message_s=0).listen("127.0.0.3")
        self.addCleanup(moved.close)
        return moved

    def test_a_receiver_that_has_moved_is_found_at_once(self):
        client, moved = self.begin(wait=0), self.move()
        self.receiver.close()
        self.send_in_next_connection(client)
        self.assertEqual(len(moved.mails), 1)

    def test_an_address_that_keeps_deferring_is_left(self):
        client, moved = self.begin(wait=60), self.move()
        self.receiver.greeting = "421 4.3.2 Service not available"
        with mock.patch("slotshare.smtp.time", wraps=time) as clock:
            clock.sleep = lambda _: None
            self.send_in_next_connection(client)
        self.assertEqual((len(self.receiver.peers), len(moved.mails)), (4, 1))


if __name__ == "__main__":
    unittest.main()
