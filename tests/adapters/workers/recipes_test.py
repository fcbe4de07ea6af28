#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""The recipes for Python and Node, from their pages' own text. The receiver counts connections and recipients."""
import re
import sys
import unittest
from pathlib import Path

from kit.gate.case import MX, Case, limit
from kit.gate.internet import BIN, enter, eventually
from kit.members import start_bridge
from kit.paths import SOURCE

ADAPTERS = SOURCE / "tools/adapters"
QUOTA = 12
LIMITS = limit(2) + f"recipient_rate = {QUOTA}/h\n"


def recipe(page, word):
    """Return the one block of code that has this word."""
    block, = (text for text in re.findall(r"(?ms)^```\w+\n(.*?)^```", (ADAPTERS / page / "README.md").read_text()) if word in text)
    return block.replace("mx.example.org", MX)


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
    def start(self, code):
        self.host.start("env", f"LD_LIBRARY_PATH={BIN}/../lib", f"PYTHONPATH={ADAPTERS}/python", f"SSL_CERT_FILE={self.certificate}",
                        sys.executable, "-Bc", code)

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


class Node(Recipe):
    def start(self, limits, code):
        self.start_bridge(limits)
        path = Path(self.host.folder, "socket")
        self.host.start("slotshare-socket", "--socket", path)
        eventually("it listens", path.exists)
        self.host.start("env", f"NODE_PATH={ADAPTERS}/node", f"NODE_EXTRA_CA_CERTS={self.certificate}",
                        "node", "-e", code.replace("new Slots()", f"new Slots('{path}')"))

    def test_a_socket(self):
        dialogue = r"socket.resume().write(`MAIL FROM:<me@example.com>\r\nRCPT TO:<${i}@example.org>\r\nDATA\r\nHello.\r\n.\r\nQUIT\r\n`);"
        code = recipe("node", "slot.attach").replace("// Send one", dialogue + "//")
        self.start(LIMITS, f"Array.from({{ length: 20 }}, async (_, i) => {{ {code} }});")
        self.expect_both_limits()


if __name__ == "__main__":
    enter()
    unittest.main()
