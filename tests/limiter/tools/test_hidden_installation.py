#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick unsanitized
"""tests/kit/hide-installation, on a pretended host that has slotshare, and its use by every test."""
import json
import os
import subprocess
import unittest

from kit.paths import SOURCE
from kit.support import BUILD, Case

HIDE = os.path.join(SOURCE, "tests", "kit", "hide-installation")
UNSHARE = ["unshare", "--mount", *([] if os.getuid() == 0 else ["--map-root-user"])]
HOST = """mount --no-mtab -t tmpfs tmpfs /var/lib; mkdir /var/lib/slotshare; cd /var/lib; touch slotshare/state
    "$0" sh -ec 'echo test: $(ls slotshare); touch slotshare/written; exit 7' || echo $?
    echo host: $(ls slotshare)"""


class HiddenTest(Case):
    def test_a_command_neither_sees_nor_changes_it(self):
        if self.call(*UNSHARE, "mount", "--no-mtab", "-t", "tmpfs", "tmpfs", "/var/lib")[0] != 0:
            self.skipTest("needs a mount namespace")
        self.assertEqual(self.call(*UNSHARE, "sh", "-ec", HOST, HIDE), (0, "test:\n7\nhost: state\n", ""))

    def test_every_test_is_started_so(self):
        self.write("CTestTestfile.cmake", f'subdirs("{BUILD}")\n')  # ctest writes logs where it runs
        tests = json.loads(subprocess.check_output(["ctest", "--show-only=json-v1"], cwd=self.folder))["tests"]
        self.assertEqual({test["command"][0] for test in tests}, {HIDE})


if __name__ == "__main__":
    unittest.main()
