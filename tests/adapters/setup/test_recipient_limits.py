#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick
"""The size of parts that each mail server gets under limits of recipients. The site more_recipients_than_a_rate has the real ones."""
import os
import unittest
import unittest.mock

from kit.members import start_bridge
from kit.paths import COMMAND_MODULES, import_product_from
from kit.support import BUILD, CONFIG, SLOTSHARE, Case, eventually
from test_mailservers import CONFIGURATION, load

import_product_from(COMMAND_MODULES)
import exim_batches  # noqa: E402
import haraka_gaps  # noqa: E402
import mailserver  # noqa: E402
import queued_mail  # noqa: E402
import recipient_limits  # noqa: E402
from recipient_limits import RecipientLimits  # noqa: E402

LIMITS = CONFIG + """
[limit "relay"]
hosts = relay.example
recipient_rate = 14/s
[limit "observed"]
hosts = observed.example
recipient_rate = 2/s
enforce = no
[limit "each"]
count_per = sender
recipient_rate = 5/h
"""


class RecipientLimitsTest(Case):
    def test_the_limits_in_force_count_and_not_a_draft(self):
        self.make_segment(LIMITS)
        draft = self.config(LIMITS.replace("14/s", "30/s"))
        with unittest.mock.patch.dict(os.environ, SLOTSHARE_DIR=self.folder):
            self.assertEqual(recipient_limits.load(), RecipientLimits(for_all=[14], for_senders=[5]))
            self.assertEqual(recipient_limits.load(draft), RecipientLimits(for_all=[30], for_senders=[5]))

    def test_loading_the_limits_uses_none_of_a_quota(self):
        file = self.config(f"[node]\ndirectory = {self.folder}\nstate = {self.folder}\n[global]\nmessage_rate = 2/h\n")
        start_bridge(self.start, file, "--found")
        send = SLOTSHARE, "run", "--host", "mx.example", "true"
        eventually("the quota has room", lambda: self.call(*send)[0] == 0)
        mailserver.load_limits(file)
        eventually("the second message", lambda: self.call(*send)[0] == 0)

    def test_an_override_fails_the_check_and_splits_no_mail(self):
        self.make_segment(LIMITS)
        override = ("--limit", "relay", "--rate", "recipients")
        command = load("postfix")
        command.services = lambda: {"smtp/unix": "unix - - y - - smtp"}
        command.postconf = lambda *_: "5"
        with unittest.mock.patch.dict(os.environ, SLOTSHARE_DIR=self.folder):
            self.assertEqual(self.call(SLOTSHARE, "override", "set", *override, "2", "--for", "1h")[0], 0)
            (problem,), _ = command.recipient_risk("")
            self.assertRegex(problem, "^until an override ends .* only 2 recipients .*default_destination_recipient_limit=2")
            self.assertEqual(command.part_size(""), 14)

            self.assertEqual(self.call(SLOTSHARE, "override", "clear", *override)[0], 0)
            self.assertEqual(command.recipient_risk(""), ([], []))

    def test_postfix_is_not_told_to_send_to_one_recipient(self):
        command = load("postfix")
        command.services = lambda: {"smtp/unix": "unix - - y - - smtp"}
        command.postconf = lambda *_: "50"
        command.limits_of_recipients = lambda _: RecipientLimits([1], [])
        (problem,), _ = command.recipient_risk("")
        self.assertRegex(problem, "let that limit admit 2, [^;]*$")

    def test_a_pushed_limit_needs_senders_although_the_file_has_none(self):
        self.make_segment(LIMITS)
        with unittest.mock.patch.dict(os.environ, SLOTSHARE_DIR=self.folder):
            self.assertTrue(queued_mail.needs_senders(self.config(CONFIG)))

    def test_postfix_gets_neither_one_recipient_nor_the_limit_of_a_sender(self):
        command = load("postfix")
        for for_all, for_senders, size in ([14, 20], [5], 14), ([1, 14], [], 14), ([1], [], 0), ([50], [5], 0):
            command.limits_of_recipients = unittest.mock.Mock(return_value=RecipientLimits(for_all, for_senders))
            self.assertEqual(command.part_size(""), size, for_all)

    def test_postfix_keeps_the_size_of_its_operator(self):
        command = load("postfix")
        for present, is_set in ("", True), (command.tuned("20", "50"), True), ("50", False):
            command.postconf = lambda *_, present=present: present
            self.assertEqual(bool(command.splitting_parameters(14)), is_set, present)

    def test_exim_keeps_the_size_of_its_operator(self):
        limits = RecipientLimits(for_all=[14], for_senders=[5])
        for line, size in ("driver = smtp", 14), ("max_rcpt = 500", 0), ("SLOTSHARE_MAX_RCPT = 20", 0):
            self.assertEqual(exim_batches.part_size([line], limits), size, line)

    def test_off_removes_the_size_of_exim(self):
        command = load("exim")
        command.PARTS = os.path.join(BUILD, "tools/adapters/exim")
        configuration = command.Configuration([self.write("exim.conf", CONFIGURATION)])
        configuration.add_parts(part_size=14)
        (text,) = configuration.texts().values()
        self.assertIn("\nSLOTSHARE_MAX_RCPT = 14\n", text)
        self.assertEqual(command.restored(text), CONFIGURATION)

    def test_haraka_is_told_to_split_under_a_small_limit(self):
        self.assertRegex(*haraka_gaps.large_messages(self.folder, 14), "only 14 .* always_split = true into .*/config/outbound.ini")
        for lowest in 0, 100:
            self.assertEqual(haraka_gaps.large_messages(self.folder, lowest), [])
        os.mkdir(self.path("config"))
        self.write("config/outbound.ini", "always_split=true\n")
        self.assertEqual(haraka_gaps.large_messages(self.folder, 14), [])


if __name__ == "__main__":
    unittest.main()
