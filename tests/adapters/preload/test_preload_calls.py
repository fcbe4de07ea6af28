#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick unsanitized
"""The preloaded library under calls of the C library that Python, the client of test_preload.py, never makes by itself."""
import unittest

from kit.support import eventually
import test_preload
from test_preload import COUNTER, LIMITS

LIBC = "ctypes.CDLL(None)"


class Preload(test_preload.PreloadTest):
    def test_rare_copies_keep_the_slot(self):
        self.make_segment(LIMITS)
        client = self.client()
        self.connect(client)
        original = self.ask(client, "kept['a'].detach()")
        for call in "dup({})", "dup3({}, 77, 0)":
            copy = self.ask(client, f"{LIBC}.{call.format(original)}")
            self.ask(client, f"os.close({original})")
            self.assertEqual(self.in_use(COUNTER), 1)
            original = copy
        self.ask(client, f"os.close({original})")
        eventually("the slot is free", lambda: self.in_use(COUNTER) == 0)

    def test_rare_lookups_name_the_host(self):
        self.make_segment(LIMITS)
        client = self.client()
        self.ask(client, f"{LIBC}.gethostbyname(b'localhost')")
        self.ask(client, f"kept.setdefault('a', socket.socket()).connect(('127.0.0.1', {self.port}))")
        self.assertEqual(self.in_use(COUNTER), 1)

    def test_rare_reads_of_fortified_programs_see_refusals(self):
        self.make_segment(LIMITS.replace("connections = 2", "connections = 6"))
        client = self.client()
        welcome, refusal = b"220 welcome\r\n", b"421 Too many connections\r\n"
        for i, (reply, call) in enumerate(((welcome, "read"), (welcome, "recv"), (refusal, "read"), (refusal, "recv"))):
            self.connect(client, f"c{i}")
            self.enterContext(self.server.accept()[0]).sendall(reply)
            self.ask(client, f"kept['c{i}'].settimeout(None)")
            self.assertEqual(self.ask(client, f"{LIBC}.__{call}_chk(kept['c{i}'].fileno(), ctypes.c_buffer(99), 99, 99, 0)"), len(reply))
        self.assertEqual(self.counter(COUNTER)["limit"], 2)


if __name__ == "__main__":
    unittest.defaultTestLoader.testMethodPrefix = "test_rare"  # not the inherited ones
    unittest.main()
