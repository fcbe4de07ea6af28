#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""What `record` has let a release store opens whole: this build shows the same, holds the paused mail, and admits exactly the
rest of a quota."""
import json
import unittest
from pathlib import Path

import stored_hosts
from kit.bridges import wait_for
from kit.paths import BUILD

STORED = Path(__file__).resolve().parent / "stored"
QUOTA, QUOTA_COUNTER, QUOTA_MAIL = 600, "host:quota.example,recipients", ("--host", "quota.example")
PAUSED_MAIL = {"--from mallory": ("--sender", "mallory"), "--from uid:33": ("--sender", "uid:33"),
               "--to closed.example": ("--domain", "closed.example")}


class Stored(unittest.TestCase):
    def expect_shown(self, host, recorded):
        """The journal and the history go on, so further rows can appear."""
        def missing():
            shown = stored_hosts.describe(host)
            return [(kind, row) for kind, rows in recorded.items() for row in rows if row not in shown[kind]]

        try:
            wait_for(f"the stored data of {host.name}", lambda: not missing())
        finally:
            self.assertEqual(missing(), [], host.name)

    def expect_whole(self, directory):
        hosts = stored_hosts.open_set(directory, BUILD)
        try:
            stored_hosts.start(hosts)
            recorded = json.loads((directory / "shown.json").read_text())
            for host in hosts:
                self.expect_shown(host, recorded[host.name])
                self.assertNotIn("level=error", host.log_file.read_text())

            first = hosts[0]
            for pause in recorded[first.name]["pauses"]:
                self.assertFalse(first.admits(*PAUSED_MAIL[pause["pause"]]), pause)
            first.send(1, "--sender", "bystander", "--domain", "open.example")

            used = sum(row["in_use"] for host in recorded.values() for row in host["usage"] if row["name"] == QUOTA_COUNTER)
            first.send(QUOTA - used, *QUOTA_MAIL)
            self.assertEqual([host.name for host in hosts if host.admits(*QUOTA_MAIL, wait=1)], [])
        finally:
            for host in hosts:
                host.stop()

    def test_each_recorded_set(self):
        sets = sorted(path.parent for path in STORED.glob("*/*/shown.json"))
        self.assertGreaterEqual(len(sets), 3)
        for directory in sets:
            with self.subTest(str(directory.relative_to(STORED))):
                self.expect_whole(directory)


if __name__ == "__main__":
    stored_hosts.enter()
    unittest.main()
