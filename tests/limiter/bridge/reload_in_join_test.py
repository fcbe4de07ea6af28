#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""An operator reloads a member while another host joins."""
import unittest
from pathlib import Path

from kit.bridges import Cluster, wait_for
from kit.enrolled import Case


class ReloadInJoin(Case):
    def setUp(self):
        super().setUp()
        self.first = self.host("mta1", Cluster.LIMITS)
        self.second = self.add(self.host("mta2"), self.found(self.first))
        self.new = self.host("mta3", Cluster.LIMITS)

    def lower(self, *options):
        """On the second host, whose file does not list the third."""
        self.second.write_config(Path(self.second.config).read_text().replace("= 12", "= 9"))
        self.assertEqual(self.second.ask("reload", "--wait", "0", *options)[0], 75)

    def test_join_names_the_remedy(self):
        self.new.start().kill()  # it has sent alone, so its segment is that of a single host
        status, errors = self.new.join_as_service(self.first.invite(), self.lower)
        self.assertEqual(status, 75, errors)
        self.assertIn("Waiting for the members to agree: mta2 (has a different configuration)", errors)
        self.assertIn("run this on mta2:\n    sudo slotshare reload --all\n", errors)
        self.assertIn("it waits for mta2 (has a different configuration); to keep that file, run 'slotshare reload --all' there",
                      self.new.ask("status")[1])

        self.assertEqual(self.second.ask("reload", "--all", "--wait", "150")[0], 0)
        self.cluster.take_until([self.cluster.worker(2)], 9, most=9)

    def test_a_pushed_file_reaches_the_new_host(self):
        status, errors = self.new.join_as_service(self.first.invite(), lambda: self.lower("--all"))
        self.assertEqual(status, 0, errors)
        self.cluster.take_until([self.cluster.worker(2)], 9, most=9)

    def test_a_reload_before_the_join(self):
        self.first.write_config(Path(self.first.config).read_text().replace("= 12", "= 9"))
        self.assertEqual(self.first.ask("reload", "--wait", "0")[0], 75)
        wait_for("the warning", lambda: "files-differ" in self.first.ask("status", "--json")[1])
        invitation = self.first.invite()
        self.refused(self.new, invitation, "has a different configuration. Run 'slotshare reload --all' on the member whose file is right")

        self.assertEqual(self.first.ask("reload", "--all", "--wait", "150")[0], 0)
        self.add(self.new, invitation, "--replace-limits")


if __name__ == "__main__":
    unittest.main()
