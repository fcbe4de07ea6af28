#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""`status` warns of a mail server that is not turned on, but not where it only sends the mail of cron."""
import json
import os
import shutil
import subprocess
import unittest
from pathlib import Path

from kit import namespaces
from kit.holder_report import reporting
from kit.members import start_bridge
from kit.route_programs import needs_adapters
from kit.support import FULL, SLOTSHARE, Case, eventually

MEMBERS = "[cluster]\ntls = off\nmember mta1 = tcp://127.0.0.1:7001\nwitness w = tcp://127.0.0.1:7002\n"
USUAL = "/run/slotshare"  # only a segment there belongs to the mail servers of the host


@needs_adapters
class Forgotten(Case):
    def begin(self, node):
        """Start a cluster of which this host is `node`, and programs with the names of Exim and of Postfix's client."""
        os.mkdir(USUAL, 0o700)
        self.addCleanup(shutil.rmtree, USUAL)
        for program in "exim4", "smtp":
            os.symlink("/bin/sh", self.path(program))
            self.start(self.path(program), "-c", "read line", "unix", stdin=subprocess.PIPE)

        for name in "mta1", "w":
            os.mkdir(self.path(name), 0o700)
            self.environment["SLOTSHARE_DIR"] = USUAL if name == node else self.path(name)
            start_bridge(self.start, self.write(f"{name}.ini", f"[node]\nname = {name}\nstate = {self.path(name)}\n{MEMBERS}"
                                                               '[host "mx.example"]\nconnections = 5\n'))
        self.environment["SLOTSHARE_DIR"] = USUAL
        eventually("both are up", lambda: [row["state"] for row in self.status().get("nodes", [])] == ["works"] * 2)

    def status(self):
        return json.loads(self.call(SLOTSHARE, "status", "--json")[1] or "{}")

    def forgotten(self):
        return {entry["kind"] for entry in self.status()["trouble"] if entry["about"] == "off"}

    def test_a_member_until_it_sends_under_the_limits(self):
        self.begin("mta1")
        self.assertEqual(self.forgotten(), {"exim", "postfix"})
        self.assertIn("not turned on for Exim", self.call(SLOTSHARE, "explain", "--host", "mx.example")[1])
        self.assertEqual(self.call(SLOTSHARE, "run", "--host", "mx.example", "--wait", "120", "true")[0], 0)
        self.assertEqual(self.forgotten(), set())

    def test_a_pause_does_not_hold_a_stopped_server_that_alone_sends_the_mail(self):
        os.mkdir(USUAL, 0o700)
        self.addCleanup(shutil.rmtree, USUAL)
        self.environment["SLOTSHARE_DIR"] = USUAL
        self.make_segment()
        status, text, _ = self.call(SLOTSHARE, "pause", "--all-mail", "--json")
        self.assertEqual((status, json.loads(text)["hosts"][0]["ways"]),
                         (FULL, [{"name": "Postfix", "obeys": False}, {"name": "Exim", "obeys": False}]))
        with reporting(f"{USUAL}/slotshare", server="Haraka"):
            self.assertEqual(self.call(SLOTSHARE, "pause", "--all-mail")[0], 0)

    def test_never_a_witness(self):
        self.begin("w")
        self.assertEqual(self.forgotten(), set())


@needs_adapters
class Haraka(Case):
    """It is not in PATH."""

    def setUp(self):
        super().setUp()
        os.mkdir(USUAL, 0o700)
        self.addCleanup(shutil.rmtree, USUAL)
        self.environment["SLOTSHARE_DIR"] = USUAL
        self.make_segment()
        for folder in "bin", "config", "plugins":
            os.mkdir(self.path(folder))
        self.write("config/plugins", "site\n# slotshare\n")

    def run_as(self, name, *arguments, script="bin/haraka"):
        os.symlink("/bin/sh", self.path(name))
        process = self.start("env", "-C", self.folder, "bash", "-c", f'exec -a {name} ./{name} "$@"', "-",
                             self.write(script, "read line"), *arguments, stdin=subprocess.PIPE)
        eventually("it runs", lambda: Path(f"/proc/{process.pid}/comm").read_text() == f"{name}\n")

    def pause(self, name="far.example"):
        """Return the exit status, the ways, and the command or else the text of each gap."""
        status, text, _ = self.call(SLOTSHARE, "pause", "--to", name, "--json")
        host = json.loads(text)["hosts"][0]
        return status, [way["name"] for way in host["ways"]], [gap.get("command", gap["text"]) for gap in host["gaps"]]

    def test_a_pause_needs_the_plugin(self):
        self.run_as("node", "-c", self.folder)
        self.assertEqual(self.pause(), (FULL, ["Haraka"], ["slotshare haraka on"]))
        for question in ["status"], ["explain", "--domain", "far.example"]:
            self.assertIn("Haraka on this host is NOT under the limits", self.call(SLOTSHARE, *question)[1])
        self.write("config/plugins", "site\nslotshare\n")
        self.assertEqual(self.pause(), (0, ["Haraka"], []))

    def test_one_of_two_lacks_the_plugin(self):
        os.makedirs(self.path("second/config"))
        self.write("second/config/plugins", "slotshare\n")
        self.run_as("node", "--configs=second")
        self.assertEqual(self.pause()[0], 0)
        self.run_as("MainThread", "-c", ".")
        self.assertEqual(self.pause()[0], FULL)

    def test_without_its_folder_the_report_of_the_plugin_counts(self):
        shutil.rmtree(self.path("config"))
        self.run_as("Haraka")
        self.assertEqual(self.pause(), (FULL, ["Haraka"], ["slotshare haraka on"]))
        Path(f"{USUAL}/haraka-0123.json").touch()
        self.assertEqual(self.pause()[0], 0)

    def test_it_is_asked_for_its_routes(self):
        self.write("config/plugins", "site\nslotshare\n")
        self.write("plugins/site.js", "exports.hook_get_mx = next => next(OK, 'smtp.relay.example');")
        self.run_as("node", "-c", self.folder)
        self.assertIn("has the hook get_mx", self.pause("*.far.example")[2][0])

    def test_other_programs_are_no_haraka(self):
        self.run_as("node", "/var/log/haraka", script="bin/shop")
        self.run_as("less")
        self.assertNotIn("Haraka", self.pause()[1])


if __name__ == "__main__":
    namespaces.enter_or_skip(namespaces.MACHINE | namespaces.NEWUSER, "namespaces")
    namespaces.shell("""for place in /run /var/lib /var/spool /usr/sbin; do /usr/bin/mount -t tmpfs none $place; done
                        touch /usr/sbin/exim4 /usr/sbin/postfix; mkdir /var/lib/exim4
                        echo DCconfig_smarthost=1 >/var/lib/exim4/config.autogenerated""")
    unittest.main()
