#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""tests/release continues where it has stopped, and its list names programs that exist."""
import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

from kit.paths import SOURCE


class Release(unittest.TestCase):
    def test_a_second_run_repeats_only_what_has_not_passed(self):
        logs = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (logs / "checks").write_text(f"once\tmkdir {logs}/ran\nlate\ttest -e {logs}/ready\n"
                                     "tool\techo no tool; exit 77\ninput\tfalse $NEVER_SET\n")
        for status, late in (1, [("FAILED", "")]), (0, [("FAILED", ""), ("passed", "")]):
            done = subprocess.run([SOURCE / "tests/release", "--checks", logs / "checks", "--logs", logs],
                                  capture_output=True, text=True, check=False)
            self.assertEqual(done.returncode, status)
            self.assertEqual(re.findall(r"(?m)^\| \w+ \| \d \| (\w+) \| \d+ \| (.*) \|$", done.stdout),
                             [("passed", ""), *late, ("skipped", "no tool"), ("skipped", "set NEVER_SET")])
            (logs / "ready").touch()
        self.assertEqual(len(list(logs.glob("late.*.log"))), 2)

    def test_the_programs_exist(self):
        programs = re.findall(r"\t((?:tests|tools)/\S+)", (SOURCE / "tests/release.tsv").read_text())
        self.assertIn("tools/package", programs)
        self.assertEqual([path for path in programs if not os.access(SOURCE / path, os.X_OK)], [])


if __name__ == "__main__":
    unittest.main()
