#!/usr/bin/python3
# SPDX-License-Identifier: MIT
# Labels: quick unsanitized
"""slotshare.smtp on a single host, with one slot."""
import os
import pickle
import signal
import smtplib
import subprocess
import sys
import tempfile
import unittest
from email.message import EmailMessage
from pathlib import Path

SOURCE = Path(os.environ["SLOTSHARE_SOURCE"])
os.environ["SLOTSHARE_LIBRARY"] = str(next(Path(os.environ["SLOTSHARE_BUILD"]).glob("*/libslotshare.so.1")))
sys.path[:0] = [str(SOURCE / "tools/adapters/python"), str(SOURCE / "tests/lib")]
from fake_receiver import Receiver  # noqa: E402, found there
from slotshare.smtp import SMTP, SMTP_SSL, Held  # noqa: E402


class Client(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.config = self.folder / "slotshare.ini"
        self.config.write_text(f'[node]\ndirectory = {self.folder}\ncounters = 64\n[host "127.0.0.1"]\nconnections = 1\n'
                               '[limit "ann"]\nsenders = ann\nrecipient_rate = 2/1\n')
        self.receiver = Receiver(port=0, message_s=0).listen("127.0.0.1")
        self.addCleanup(self.receiver.close)

    def connect(self, kind=SMTP, wait=0, **options):
        return kind("127.0.0.1", self.receiver.port, "worker.example", config=self.config, wait=wait, **options)

    def offer_tls(self, how):
        pem = self.folder / "receiver.pem"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=mx", "-keyout", pem, "-out", pem],
                       check=True, capture_output=True)
        self.receiver.use_certificate(pem)
        self.receiver.tls = how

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


if __name__ == "__main__":
    unittest.main()
