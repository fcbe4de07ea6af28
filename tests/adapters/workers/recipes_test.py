#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""The recipes for Python and Node, from their pages' own text. The receiver counts connections and recipients."""
import re
import subprocess
import sys
import unittest
from pathlib import Path

from kit.gate.case import MX, Case, limit
from kit.gate.internet import BIN, enter, eventually
from kit.members import start_bridge
from kit.paths import SOURCE

ADAPTERS = SOURCE / "tools/adapters"
NODEMAILERS = Path(subprocess.check_output([SOURCE / "tools/setup", "--folder"], text=True).strip(), "nodemailer")
QUOTA = 12
LIMITS = limit(2) + f"recipient_rate = {QUOTA}/h\n"
NODE_BATCH = """
for (let i = 0; i < 20; i++) {
    transport.sendMail({ from: 'me@example.com', to: `a${i}@example.org, b${i}@example.org`, bcc: `c${i}@example.org`, text: 'Hello.' })
        .catch(() => {});
}"""
DJANGO_BATCH = f"""
import os
from django.conf import settings
from django.core.mail import send_mass_mail
settings.configure(EMAIL_BACKEND="__main__.Backend", EMAIL_HOST="{MX}", EMAIL_USE_TLS=True, EMAIL_HOST_USER="me",
                   EMAIL_HOST_PASSWORD="secret")
assert send_mass_mail([("News", "Hello.", "me@example.com", [f"{{os.getpid()}}.{{n}}@example.org"]) for n in range(100)]) == 100
"""


def recipe(page, word):
    """Return the one block of code that has this word."""
    block, = (text for text in re.findall(r"(?ms)^```\w+\n(.*?)^```", (ADAPTERS / page / "README.md").read_text()) if word in text)
    return block.replace("mx.example.org", MX)


def pasted(framework):
    """Return a recipe of 0.7.0. Users have copies of it, so it must go on working unchanged."""
    return (SOURCE / f"tests/adapters/workers/pasted/{framework}.txt").read_text().replace("mx.example.org", MX)


class Recipe(Case):
    def setUp(self):
        super().setUp()
        self.receiver.greeting_s, self.receiver.closes_s = 0.5, 0.1
        self.receiver.passwords = {"me": "secret"}
        self.use_tls()

    def start_bridge(self, limits):
        self.host.configure(limits, f"state = {self.host.folder}")
        start_bridge(self.host.start, self.host.config, "--found")
        eventually("the bridge runs", Path(self.host.folder, "slotshare.bulletin").exists)

    def arrived(self):
        return [address for mail in self.receiver.mails for address in mail.recipients]

    def expect_both_limits(self):
        quota = f"host:{MX},recipients"
        eventually("the quota is sent", lambda: len(self.arrived()) >= QUOTA)
        eventually("the rest is held", lambda: self.counter(quota).get("refusals") and self.counter()["in_use"] == 0)
        self.assertEqual((len(self.arrived()), len(set(self.arrived())), self.counter(quota)["in_use"]), (QUOTA,) * 3)
        self.assertLessEqual(self.receiver.most, 2)


class Python(Recipe):
    def start(self, code, host=None, **options):
        return (host or self.host).start("env", f"LD_LIBRARY_PATH={BIN}/../lib", f"PYTHONPATH={ADAPTERS}/python",
                                         f"SSL_CERT_FILE={self.certificate}", sys.executable, "-Bc", code, **options)

    def test_processes(self):
        self.start_bridge(LIMITS)
        self.start(recipe("python", "multiprocessing"))
        self.expect_both_limits()

    def test_asyncio(self):
        self.start_bridge(LIMITS)
        self.start("__name__ = 'module'\n" + recipe("python", "multiprocessing") + recipe("python", "asyncio")
                   + "async def main():\n    await asyncio.gather(*map(send, range(20)))\nasyncio.run(main())")
        self.expect_both_limits()

    def test_eventlet(self):
        self.start_bridge(LIMITS)
        self.start("import eventlet\neventlet.monkey_patch()\n__name__ = 'module'\n" + recipe("python", "multiprocessing")
                   + "list(eventlet.GreenPool().imap(deliver, range(20)))")
        self.expect_both_limits()

    def test_django(self):
        self.start_bridge(LIMITS)
        for program in [self.start(pasted("django") + DJANGO_BATCH, stderr=subprocess.PIPE) for _ in range(3)]:
            self.assertIn("slotshare.smtp.Held", program.stderr.read())
        self.expect_both_limits()

    def expect_whole_batches(self, hosts):
        self.receiver.message_s = 0.2  # so that a batch outlasts its turn
        programs = [self.start(pasted("django") + DJANGO_BATCH, host) for host in hosts]
        self.assertEqual([program.wait() for program in programs], [0] * 3)
        self.expect(300, 2)
        self.assertEqual(len(set(self.arrived())), 300)
        self.assertEqual({(mail.session.tls, mail.session.login) for mail in self.receiver.mails}, {(True, "me")})
        self.assertGreater(len(self.receiver.peers), 3)

    def test_three_batches_of_django_on_one_host(self):
        self.start_bridge(limit(2))
        self.expect_whole_batches([self.host] * 3)

    def test_three_batches_of_django_on_three_hosts(self):
        self.expect_whole_batches(self.start_three_members(limit(2)))


class NodeRecipe(Recipe):
    def start(self, limits, code, modules=""):
        self.start_bridge(limits)
        path = Path(self.host.folder, "socket")
        self.host.start("slotshare-socket", "--socket", path)
        eventually("it listens", path.exists)
        self.host.start("env", f"NODE_PATH={ADAPTERS}/node:{modules}", f"NODE_EXTRA_CA_CERTS={self.certificate}",
                        "node", "-e", code.replace("new Slots()", f"new Slots('{path}')"))


class Node(NodeRecipe):
    def test_a_socket(self):
        dialogue = r"socket.resume().write(`MAIL FROM:<me@example.com>\r\nRCPT TO:<${i}@example.org>\r\nDATA\r\nHello.\r\n.\r\nQUIT\r\n`);"
        code = recipe("node", "slot.attach").replace("// Send one", dialogue + "//")
        self.start(LIMITS, f"Array.from({{ length: 20 }}, async (_, i) => {{ {code} }});")
        self.expect_both_limits()


class Nodemailer6(NodeRecipe):
    major, oldest_node = 6, 16

    def send_batch(self, limits):
        if int(self.host.shell("node -p 'parseInt(process.versions.node)'")) < self.oldest_node:
            self.skipTest(f"nodemailer {self.major} needs Node {self.oldest_node}")
        folders = list(NODEMAILERS.glob(f"{self.major}.*/node_modules"))
        self.assertTrue(folders, "run tools/setup full")
        options = f"server.auth = {{ user: 'me', pass: 'secret' }}; server.localAddress = '{self.host.second}';"
        self.start(limits, pasted("nodemailer") + options + NODE_BATCH, folders[0])

    def test_limits(self):
        self.send_batch(LIMITS)
        self.expect_both_limits()
        self.assertEqual(set(self.receiver.peers), {self.host.second})
        self.assertEqual({(mail.session.tls, mail.session.login) for mail in self.receiver.mails}, {(True, "me")})

    def test_too_many_connections(self):
        self.receiver.greeting = "421 4.7.0 Too many concurrent connections from your address"
        self.send_batch(limit(4) + "back_off = 50% for 1h\n")
        eventually("a lower limit", lambda: self.counter().get("limit") in (1, 2))

    def test_too_fast(self):
        self.receiver.refuse = lambda _: "450 4.7.28 Our system has detected an unusual rate of mail from your IP address"
        self.send_batch(limit(4))
        eventually("a pace", self.paces)


class Nodemailer7(Nodemailer6):
    major = 7


class Nodemailer11(Nodemailer6):
    major, oldest_node = 11, 20


if __name__ == "__main__":
    enter()
    unittest.main()
