#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick unsanitized
"""The manual's commands install the newest packages, if those of an earlier release are still in the directory.

Of two files of one package, apt takes the last, and a shell sorts 0.10.0 before 0.9.0. Here apt only simulates, with empty packages."""
import re
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from kit.paths import SOURCE

SIMULATE = "apt-get --simulate -o Dir=$PWD -o Dir::State::status=/dev/null install "


class Newest(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        architecture = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
        control = self.folder / "package/DEBIAN/control"
        control.parent.mkdir(parents=True)
        control.parent.chmod(0o755)
        for name in "libslotshare1", "slotshare":
            for version in "0.9.0", "0.10.0":
                control.write_text(f"Package: {name}\nVersion: {version}\nArchitecture: {architecture}\nMaintainer: -\nDescription: -\n")
                subprocess.run(["dpkg-deb", "--build", "package", "."], cwd=self.folder, capture_output=True, check=True)

    def check(self, page, pattern):
        found = re.findall(pattern, (SOURCE / page).read_text())
        self.assertNotEqual(found, [])
        for files in found:
            plan = subprocess.check_output(["bash", "-c", SIMULATE + files.replace("/tmp/", "./")], cwd=self.folder, text=True)
            self.assertEqual(sorted(re.findall(r"(?m)^Inst (\S+) \((\S+)", plan)), [("libslotshare1", "0.10.0"), ("slotshare", "0.10.0")])

    def test_installing(self):
        self.check("docs/install.md", r"`sudo apt install -y ([^`]*\.deb[^`]*)`")

    def test_images_of_stacks(self):
        self.check("docs/mta/postfix-stacks.md", r"apt-get install -y --no-install-recommends (.*\.deb.*)")


if __name__ == "__main__":
    if not shutil.which("apt-get"):
        print("apt-get is missing")
        sys.exit(77)
    unittest.main()
