# SPDX-License-Identifier: MIT
"""What the tests of Django and nodemailer share: a relay on loopback that wants TLS and a login, and the limits for it."""
import contextlib
import os
import socket
import subprocess
import tempfile
import threading
import time
import unittest
from pathlib import Path
from unittest import mock

from kit.fake_receiver import Dialogue, Receiver
from kit.paths import BIN, SOURCE
from kit.polling import PATIENCE

TOOLS = Path(subprocess.check_output([SOURCE / "tools/setup", "--folder"], text=True).strip())
RELAY = "127.0.0.1"


def addresses(count):
    return [f"{number}@example.org" for number in range(count)]


class FrameworkCase(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.config, self.certificate = self.folder / "slotshare.ini", self.folder / "relay.pem"
        self.relay = Receiver(port=0, message_s=0, closes_s=0.01, passwords={"me": "secret"}).listen(RELAY)
        self.addCleanup(self.relay.close)
        self.new_certificate()
        self.set_limits("connections = 1")

    def set_limits(self, lines):
        self.config.write_text(f'[node]\ndirectory = {self.folder}\nstate = {self.folder}\ncounters = 64\n[host "{RELAY}"]\n{lines}\n')

    def operator_types(self, *words):
        subprocess.run([BIN / "slotshare", *words], env=os.environ | {"SLOTSHARE_DIR": str(self.folder)}, check=True, capture_output=True)

    def new_certificate(self):
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=relay", "-keyout", self.certificate,
                        "-out", self.certificate, "-addext", f"subjectAltName=IP:{RELAY}"], check=True, capture_output=True)
        self.relay.use_certificate(self.certificate)

    def start(self, *command, **options):
        process = self.enterContext(subprocess.Popen(command, text=True, **options))
        self.addCleanup(process.terminate)
        return process

    def deferred_logins(self, *numbers):
        """Return a context in which these logins get a 454. The first has the number 1."""
        return self.faulty_logins(lambda _: "454 4.7.0 later", numbers)

    def dropped_logins(self, *numbers):
        def hang_up(dialogue):
            dialogue.socket.shutdown(socket.SHUT_WR)
            raise ConnectionResetError
        return self.faulty_logins(hang_up, numbers)

    def faulty_logins(self, fault, numbers):
        logins, accept = iter(range(1, 10**9)), Dialogue.smtp_auth
        return mock.patch.object(Dialogue, "smtp_auth",
                                 lambda dialogue, text: fault(dialogue) if next(logins) in numbers else accept(dialogue, text))

    @contextlib.contextmanager
    def logins_that_end_together(self):
        """Under 1/s: the relay answers the logins 2 to 5 at one moment, and must still get their messages within the rate."""
        answered, accept = [], Dialogue.smtp_auth
        barrier = threading.Barrier(4, lambda: answered.append(time.monotonic()), PATIENCE)
        logins = iter(range(1, 10**9))

        def log_in(dialogue, text):
            if 2 <= next(logins) <= 5:
                barrier.wait()
            return accept(dialogue, text)

        with mock.patch.object(Dialogue, "smtp_auth", log_in):
            yield
        windows = int(max(mail.latest for mail in self.relay.mails) - answered[0]) + 1
        self.assertGreaterEqual(windows, 4, "four messages have arrived in fewer windows")

    def arrived(self):
        return sorted(address for mail in self.relay.mails for address in mail.recipients)

    def take_mail(self):
        """Return all that must be the same without and with slotshare, and forget it."""
        mails, self.relay.mails = self.relay.mails, []
        return sorted((mail.sender, mail.recipients, mail.text, mail.session.tls, mail.session.login, mail.session.helo,
                       mail.session.source) for mail in mails)
