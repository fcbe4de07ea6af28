#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""The program that lists Exim's expired retry records. tests/mail/same_mail runs it with the real exim_dumpdb."""
import os
import random
import runpy
import subprocess
import unittest

from kit.paths import SOURCE
from kit.support import Case

LISTER = os.path.join(SOURCE, "tools/adapters/exim/frozen/exim-list-expired")
DUMP = """\
  T:late.example:[2001:db8::1]:587 111 77 Connection refused
24-Dec-2026 05:34:20  29-Dec-2026 05:34:20  01-Jan-2027 00:00:01 *
  T:young.example:192.0.2.2 0 77 421 \xe9 01-Jan-2027 00:00:00 *
24-Dec-2026 05:34:20  29-Dec-2026 05:34:20  01-Jan-2027 00:00:00
  R:routed.example -1 0 host lookup did not complete
24-Dec-2026 05:34:20  29-Dec-2026 05:34:20  01-Jan-2027 00:00:00 *
  T:text.example:192.0.2.3:1xgcDd-0000C2-1F -46 13133 451 later
24-Dec-2026 05:34:20  29-Dec-2026 05:34:20  01-Jan-2027 00:00:00 *
  T:text.example:192.0.2.3:587:1xgcDk-000000000Bz-2TK1 -46 13133 451 later
24-Dec-2026 05:34:20  29-Dec-2026 05:34:20  01-Jan-2027 00:00:00 *
  T:early.example:192.0.2.1 110 77 Connection timed out
24-Dec-2026 05:34:20  29-Dec-2026 05:34:20  01-Jan-2027 00:00:00 *
"""


class ExpiredTest(Case):
    def test_only_expired_records_of_hosts_are_listed(self):
        program = self.write("exim_dumpdb", f"#!/bin/sh\n[ \"$TZ $*\" = 'UTC spool retry' ] && cat <<'END'\n{DUMP}END\n")
        os.chmod(program, 0o755)
        listed, exim = (os.path.join(os.path.dirname(program), name) for name in ("list", "exim4"))
        for spool, status in ("spool", 0), ("missing", 1):  # a failure keeps the list
            self.assertEqual(subprocess.run([LISTER, exim, spool, listed], check=False).returncode, status)
            with open(listed, encoding="ascii") as file:
                self.assertEqual(file.read(), "1798761600 T:early.example:192.0.2.1\n"
                                              "1798761601 T:late.example:[2001:db8::1]:587\n")

    def test_fuzzed_dumps(self):
        expired, draw = runpy.run_path(LISTER)["expired"], random.Random(1)
        for _ in range(20000):
            dump = list(DUMP)
            for _ in range(draw.randint(1, 8)):
                dump[draw.randrange(len(dump))] = draw.choice(["", "\n", *"0189 *:", chr(draw.randrange(256))])
            for due, key in expired("".join(dump)):
                self.assertTrue(key.isascii() and key.split() == [key] and isinstance(due, int), dump)


if __name__ == "__main__":
    unittest.main()
