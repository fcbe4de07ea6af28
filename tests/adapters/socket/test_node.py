#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""The Node client of slotshare-socket, and the plugin for Haraka."""
import os
import shutil
import subprocess
import unittest

from kit.support import BUILD, CONFIG, HOST, Case, eventually

SOURCE = os.environ["SLOTSHARE_SOURCE"]


@unittest.skipUnless(shutil.which("node"), "node is not installed")
class NodeTest(Case):
    def start_service(self, name, *options):
        socket = self.path(name)
        self.start(os.path.join(BUILD, "bin", "slotshare-socket"), "--socket", socket, *options,
                   stderr=subprocess.DEVNULL)
        eventually("the service listens", lambda: os.path.exists(socket) and os.stat(
            socket).st_mode & 0o777 == 0o660)
        return socket

    def node(self, *arguments):
        done = subprocess.run(["node", os.path.join(SOURCE, "tests/adapters/socket/node_test.js"), *arguments],
                              capture_output=True, text=True, timeout=60, check=False)
        self.assertEqual((done.returncode, done.stderr), (0, ""))

    def test_client_and_plugin(self):
        config = self.config(CONFIG + '[limit "closed"]\nbindings = closed\ncluster_max_outbound_connections = 0\n')
        self.node(self.start_service("socket", "--config", config), HOST)

    def test_recipients(self) -> None:
        config = self.config(f'[host "{HOST}"]\ncluster_outbound_throttle_recipients = 20/1\n')
        done = subprocess.run(["node", "-e", """(async () => {
            const slots = new (require(process.argv[1]).Slots)(process.argv[2]), host = process.argv[3];
            const { slot } = await slots.acquire({ host, recipients: 20, wait: 50 });
            console.log((await slots.acquire({ host, recipients: 21 })).reason);
            await slot.message(22).catch((error) => console.log(error.message));
            await slot.give();
        })()""", SOURCE, self.start_service("socket", "--config", config), HOST],
                              capture_output=True, text=True, timeout=60, check=False)
        self.assertRegex(done.stdout + done.stderr, r"^host:.* has 21 recipients.*\nslotshare: .* has 22 recipients.*\n$")

    def test_without_limits(self):
        """Only without a segment and a configuration can a program deliver without a slot."""
        self.node("", HOST, self.start_service("missing"), "missing")
        self.write("slotshare.seg", "not a segment")
        self.node("", HOST, self.start_service("damaged"), "damaged")

    def test_packages(self):
        """npm installs both packages from their folders, and the one in the root folder is the same."""
        if not shutil.which("npm"):
            self.skipTest("npm is not installed")
        self.write("package.json", "{}")
        folders = [os.path.join(SOURCE, "tools/adapters", name) for name in ("node", "haraka-plugin-slotshare")]
        done = subprocess.run(["npm", "install", "--offline", "--no-audit", "--no-fund", *folders], cwd=self.folder,
                              capture_output=True, text=True, timeout=60, check=False)
        self.assertEqual(done.returncode, 0, done.stderr)
        text = ("const { Slots } = require('slotshare'); const { register } = require('haraka-plugin-slotshare');"
                f"console.log(typeof register, Slots === require('{SOURCE}').Slots)")
        self.assertEqual(subprocess.run(["node", "-e", text], cwd=self.folder, capture_output=True, text=True,
                                        check=False).stdout, "function true\n")


if __name__ == "__main__":
    unittest.main()
