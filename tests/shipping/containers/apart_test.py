#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Two containers without a common volume count their connections separately. The tools say so, and name the line to add. Each
container is a mount namespace with a file system of its own."""
import os
import subprocess
import sys
import tempfile
import time
import unittest

SLOTSHARE = os.path.join(os.environ["SLOTSHARE_BUILD"], "bin", "slotshare")
NAMESPACE = ["unshare", *([] if os.geteuid() == 0 else ["--user", "--map-root-user"]), "--mount"]
LIMITS = '[host "mx.example.com"]\ncluster_max_outbound_connections = 2\n'
PATIENCE = 60
# Hold a slot, and print the status for each line of input. Arguments: the directory, the limits, the segment's name.
CONTAINER = """
mount -t tmpfs -o mode=700 tmpfs "$1" && cd "$1" && printf %s "$2" >limits.ini &&
exec "$0" run --directory "$1" --config limits.ini --host mx.example.com -- sh -c '
    while read line; do "$0" status --directory "$1" --name "$2"; echo end; done' "$0" "$1" "$3"
"""


class Apart(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory(prefix="slotshare-apart-")
        self.addCleanup(folder.cleanup)
        self.folder = folder.name

    def container(self, prefix="one"):
        """Start a container at the same path as the others. The segment's name differs from those of other tests."""
        segment = f"{prefix}-{os.path.basename(self.folder)}"
        limits = f"[node]\nsegment = {segment}\n{LIMITS}"
        process = subprocess.Popen([*NAMESPACE, "sh", "-c", CONTAINER, SLOTSHARE, self.folder, limits, segment], text=True,
                                   stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.addCleanup(process.communicate)  # it ends with its input
        return process

    def status(self, container):
        container.stdin.write("\n")
        container.stdin.flush()
        text = ""
        while (line := container.stdout.readline()) != "end\n":
            self.assertNotEqual(line, "", "the container has ended")
            text += line
        return text

    def until(self, text, container):
        end = time.monotonic() + PATIENCE
        while text not in (status := self.status(container)):
            self.assertLess(time.monotonic(), end, status)

    def test_the_tools_name_the_volume(self):
        first = self.container()
        self.assertNotIn("separately", self.status(first))
        second = self.container()
        self.until(f"Start all of them with one volume: -v slotshare:{self.folder}", second)
        self.until("count their connections separately", first)

    def test_one_volume(self):
        """The third container gets no slot under a limit of 2, and nobody warns."""
        segment = f"one-{os.path.basename(self.folder)}"
        limits = os.path.join(self.folder, "limits.ini")
        with open(limits, "w", encoding="ascii") as out:
            out.write(f"[node]\nsegment = {segment}\ndirectory = {self.folder}\n{LIMITS}")
        run = [*NAMESPACE, SLOTSHARE, "run", "--config", limits, "--host", "mx.example.com", "--"]
        status = subprocess.run([*run, *run, SLOTSHARE, "status", "--directory", self.folder, "--name", segment],
                                capture_output=True, text=True, check=True).stdout
        self.assertNotIn("separately", status)
        self.assertEqual(subprocess.run([*run, *run, *run, "true"], capture_output=True, check=False).returncode, 75)

    def test_separate_limits_on_purpose(self):
        first = self.container()
        self.status(first)
        second = self.container("other")
        self.assertNotIn("separately", self.status(second))


if __name__ == "__main__":
    if subprocess.run([*NAMESPACE, "mount", "-t", "tmpfs", "tmpfs", "/mnt"], check=False).returncode != 0:
        print("skipped: no mount namespaces here")
        sys.exit(77)
    unittest.main()
