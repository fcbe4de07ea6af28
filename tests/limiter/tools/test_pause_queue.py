#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick
"""What the answer of `pause` does with the queue. A script beside a copy of the program stands in for Postfix's."""
import json
import os
import re
import shutil
import subprocess
import unittest
from pathlib import Path

from kit.holder_report import reporting
from kit.paths import BUILD
from kit.support import SLOTSHARE
from test_pause import BOB, PauseCase


class Queue(PauseCase):
    def setUp(self):
        super().setUp()
        self.begin()
        os.mkdir(self.path("bin"))
        os.makedirs(self.path("share/slotshare/adapters"))
        self.write("share/slotshare/adapters/postfix.json", '{"name": "Postfix", "command": "postfix"}')

    def pause(self, who, *queued, prefix=()):
        """Return the answer, and what it had when the queue was read."""
        answer, earlier, script = (Path(self.path(name)) for name in ("answer", "earlier", "bin/slotshare-postfix"))
        mail = json.dumps({"mail": [{"sender": sender, "envelope": "", "count": 1} for sender in queued]})
        script.write_text(f"#!/bin/sh\ncp '{answer}' '{earlier}'\ncat <<'END'\n{mail}\nEND\n", "utf-8")
        script.chmod(0o755)

        with reporting(self.path("slotshare")), answer.open("w") as output:
            subprocess.run([*prefix, shutil.copy(SLOTSHARE, self.path("bin")), "pause", "--from", who], stdout=output,
                           check=True, env=os.environ | {"SLOTSHARE_DIR": self.folder, "LD_LIBRARY_PATH": f"{BUILD}/lib"})
        return answer.read_text("utf-8"), earlier.read_text("utf-8")

    def test_the_pause_is_printed_before_the_queue_is_read(self):
        answer, earlier = self.pause(BOB, BOB)
        self.assertIn("this host: paused", earlier)
        self.assertIn("1 queued here", answer.removeprefix(earlier))

    def test_a_misspelt_name_does_not_look_like_success(self):
        answer, _ = self.pause("bbo@shop.example", BOB)
        self.assertIn("check the spelling", " ".join(answer.split()))
        self.assertNotRegex(answer, "0 queued|delete")

    def test_a_domain_with_other_letters_is_neither_counted_nor_deleted(self):
        answer, _ = self.pause("*@xn--bcher-kva.example", "bob@bücher.example", "bob@bächer.example")
        self.assertIn("1 queued here", answer)
        self.assertIn("delete --sender '*@xn--bcher-kva.example'", answer)

    def test_a_user_that_counts_by_number_is_deleted_by_name(self):
        """A long name counts as that of a directory's user does. The pause keeps its first number, which is then another user's."""
        name = "d" * 49
        prefix = ["unshare", "--map-current-user", "--keep-caps", "--mount", "sh", "-c",
                  'mount --bind "$0" /etc/passwd && exec "$@"', self.write("passwd", "")]
        if subprocess.run([*prefix, "true"], check=False).returncode != 0:
            self.skipTest("no user namespaces")

        for number in 2001, 2002:
            self.write("passwd", f"{name}:x:{number}:100::/:/bin/sh\n")
            answer, _ = self.pause(name, "uid:2001", "uid:2002", prefix=prefix)
            self.assertEqual(re.findall("delete --sender (.*)", answer), [f"uid:{name}"])


if __name__ == "__main__":
    unittest.main()
