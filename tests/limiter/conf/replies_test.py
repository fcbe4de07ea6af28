#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""How the build turns the lines of replies.ini into C."""
import subprocess
import tempfile
import unittest
from pathlib import Path

SCRIPT = Path(__file__).resolve().parents[3] / "conf/backoff/replies.cmake"


class RepliesTest(unittest.TestCase):
    def test_a_code_in_upper_case_is_stored_as_replies_are_compared(self):
        with tempfile.TemporaryDirectory() as directory:
            source, result = Path(directory, "replies.ini"), Path(directory, "replies.inc")
            source.write_text('; A comment\n[defaults]\ntoo_fast = 4XX [TSS04] ; Yahoo\nignored = писем "To" ; Mail.RU\n', encoding="utf-8")
            subprocess.run(["cmake", f"-DIN={source}", f"-DOUT={result}", "-P", SCRIPT], check=True)
            self.assertEqual(result.read_text(encoding="utf-8").strip().splitlines(),
                             ['REPLY(TOO_FAST, "4xx [tss04]", "Yahoo")', r'REPLY(IGNORED, "писем \"to\"", "Mail.RU")'])


if __name__ == "__main__":
    unittest.main()
