#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""Run the playbook of docs/ansible.md. Each host is a mount namespace with its own /etc, /run and /var/lib, and a
stand-in for systemctl. They have no mail server."""
import json
import re
import shutil
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path

from kit import namespaces
from kit.paths import BIN, SOURCE

PAGE = SOURCE / "docs/ansible.md"

HOST = """set -e
mount -t tmpfs tmpfs "$1"
mkdir "$1/upper" "$1/work"
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$1/upper,workdir=$1/work" /etc
mkdir -p /etc/slotshare
mount -t tmpfs -o mode=755 tmpfs /etc/slotshare
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /var/lib
mkdir -p /run/systemd/system /run/slotshare
echo ready
exec sleep 3600
"""

SYSTEMCTL = """#!/bin/sh
verb=$1
shift
for unit; do
    case $verb in
    is-active) [ -e "/run/$unit.log" ] || exit 3 ;;
    restart) setsid "$unit" --config /etc/slotshare/slotshare.ini >"/run/$unit.log" 2>&1 </dev/null & ;;
    esac
done
"""


@unittest.skipIf(str(BIN.resolve()).startswith(("/var/lib/", "/run/")), "the hosts would not see the build")
class Playbook(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="slotshare-ansible-")))
        self.hosts = {}
        self.script("systemctl", SYSTEMCTL)
        self.environment = {"PATH": f"{self.directory}:{BIN}:/usr/bin:/bin", "HOME": str(self.directory), "LC_ALL": "C.UTF-8",
                            "ANSIBLE_PIPELINING": "1", "ANSIBLE_REMOTE_TMP": str(self.directory / "remote")}
        (self.directory / "slotshare.yml").write_text(re.search(r"```yaml\n(.*?)```", PAGE.read_text(), re.S)[1])

    def script(self, name, text):
        (self.directory / name).write_text(text)
        (self.directory / name).chmod(0o755)

    def add_host(self):
        number = len(self.hosts) + 1
        name = f"mta{number}"
        (self.directory / name).mkdir()
        host = subprocess.Popen(["unshare", "--mount", "sh", "-c", HOST, "host", self.directory / name], stdout=subprocess.PIPE)
        self.addCleanup(lambda: (host.kill(), host.communicate()))
        if host.stdout.readline() != b"ready\n":
            self.skipTest("needs an overlay")
        self.hosts[name] = f"nsenter --target {host.pid} --mount"
        self.script(f"python-{name}", f'#!/bin/sh\nexec {self.hosts[name]} {sys.executable} "$@"\n')
        with (self.directory / "inventory").open("a") as inventory:
            inventory.write("[mta]\n" * (number == 1) + f"{name} ansible_connection=local ansible_become=false "
                            f"ansible_host=127.0.0.{number} ansible_python_interpreter={self.directory}/python-{name}\n")

    def run_in(self, *command):
        done = subprocess.run(command, cwd=self.directory, env=self.environment, stdin=subprocess.DEVNULL, capture_output=True,
                              text=True, check=False)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout

    def play(self, *words):
        """Return how many tasks have changed each host."""
        out = self.run_in("ansible-playbook", "-i", "inventory", "--skip-tags", "mail_server", *words, "slotshare.yml")
        self.assertNotIn("ss1.", out)
        return [int(count) for count in re.findall(r"(?m)^mta\d +: ok=\d+ +changed=(\d+)", out)]

    def converge(self, limit, *words):
        (self.directory / "limits.ini").write_text(f'[host "mx.example.com"]\ncluster_max_outbound_connections = {limit}\n')
        self.assertTrue(all(self.play(*words)))
        self.assertEqual(self.play(*words), [0] * len(self.hosts))
        end = time.monotonic() + 180
        for enter in self.hosts.values():
            while True:
                status, why = (json.loads(self.run_in(*enter.split(), "slotshare", *command, "--json"))
                               for command in (["status"], ["explain", "--host", "mx.example.com"]))
                seen = status["session"], sorted(one["name"] for one in status["members"] if one["member_now"]), why["limit"]
                if seen == (True, list(self.hosts), limit):
                    break
                self.assertLess(time.monotonic(), end, seen)
                time.sleep(0.5)

    def test_in_parallel_and_then_serially(self):
        for _ in range(3):
            self.add_host()
        self.converge(12)
        self.add_host()
        self.converge(20, "-e", "batch=1")

        # A file that is written, but not loaded, must not pass on the next run.
        (self.directory / "limits.ini").write_text("; cut off\n")
        for _ in range(2):
            with self.assertRaisesRegex(AssertionError, "sets no limits"):
                self.play()


if __name__ == "__main__":
    if shutil.which("ansible-playbook") is None:
        print("skipped: needs ansible-core")
        sys.exit(namespaces.SKIPPED)
    namespaces.enter_or_skip(namespaces.MACHINE, "root")
    unittest.main(verbosity=2)
