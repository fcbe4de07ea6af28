#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick
"""The size of parts that each mail server gets under limits of recipients. sites_parts.py has the real ones."""
import os
import unittest
import unittest.mock

from kit.members import start_bridge
from kit.paths import COMMAND_MODULES, import_product_from
from kit.support import BUILD, CONFIG, SLOTSHARE, Case, eventually
from test_mailservers import CONFIGURATION, load

import_product_from(COMMAND_MODULES)
import mailserver  # noqa: E402
import postfix_parts  # noqa: E402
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
senders = !alice
recipient_rate = 20/h
[limit "bob"]
senders = bob
recipient_rate = 5/h
"""
MAIN_CF = """\
#smtp_destination_recipient_limit = 900
default_destination_recipient_limit=50
smtp_destination_recipient_limit   =
    0
slow_destination_recipient_limit = 1
lmtp_destination_recipient_limit = 500
"""
MASTER_CF = """\
smtp unix - - y - - smtp -o smtp_destination_recipient_limit=300
qmgr unix n - n 300 1 qmgr
# -o slow_destination_recipient_limit=700
  -o { slow_destination_recipient_limit = 200 }
slow unix - - y - - smtp
lmtp unix - - y - - lmtp
"""


class RecipientLimitsTest(Case):
    def test_the_limits_in_force_count_and_not_a_draft(self):
        self.make_segment(LIMITS)
        draft = self.config(LIMITS.replace("14/s", "30/s"))
        with unittest.mock.patch.dict(os.environ, SLOTSHARE_DIR=self.folder):
            self.assertEqual(recipient_limits.load(), RecipientLimits(for_all=[20, 14], for_senders=[5]))
            self.assertEqual(recipient_limits.load(draft), RecipientLimits(for_all=[20, 30], for_senders=[5]))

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
        command.postconf = lambda *words: "smtp unix - - y - - smtp" if words == ("-M",) else "5"
        with unittest.mock.patch.dict(os.environ, SLOTSHARE_DIR=self.folder):
            self.assertEqual(self.call(SLOTSHARE, "override", "set", *override, "2", "--for", "1h")[0], 0)
            (problem,), _ = command.recipient_risk("")
            self.assertRegex(problem, "^until an override ends .* only 2 recipients .*smtp_destination_recipient_limit=2")
            self.assertEqual(command.part_size(""), 14)

            self.assertEqual(self.call(SLOTSHARE, "override", "clear", *override)[0], 0)
            self.assertEqual(command.recipient_risk(""), ([], []))

    def test_postfix_is_not_told_to_send_to_one_recipient(self):
        command = load("postfix")
        command.postconf = lambda *words: "smtp unix - - y - - smtp" if words == ("-M",) else "50"
        command.limits_of_recipients = lambda _: RecipientLimits([1], [])
        (problem,), _ = command.recipient_risk("")
        self.assertRegex(problem, "let that limit admit 2, [^;]*$")

    def test_a_pushed_limit_needs_senders_although_the_file_has_none(self):
        self.make_segment(LIMITS)
        with unittest.mock.patch.dict(os.environ, SLOTSHARE_DIR=self.folder):
            self.assertTrue(queued_mail.needs_senders(self.config(CONFIG)))

    def test_postfix_gets_neither_one_recipient_nor_the_limit_of_a_sender(self):
        command = load("postfix")
        for for_all, for_senders, size in ([14, 20], [5], 14), ([1, 14], [], 14), ([1], [], 0), ([], [5], 0):
            command.limits_of_recipients = unittest.mock.Mock(return_value=RecipientLimits(for_all, for_senders))
            self.assertEqual(command.part_size(""), size, for_all)

    def postconf(self, *words: str) -> str:
        """Answer for MAIN_CF and MASTER_CF, whose values need no expansion."""
        if "-xh" in words:
            return words[-3].partition("=")[2]
        return {"-M": MASTER_CF, "config_directory": self.folder, postfix_parts.DEFAULT: "50"}.get(words[-1], "")

    def test_postfix_has_its_larger_sizes_lowered_and_restored(self):
        paths = self.write("main.cf", MAIN_CF), self.write("master.cf", MASTER_CF)
        parts = postfix_parts.Parts(self.postconf)
        for size, lowered in (14, ["50", "0", "200"]), (100, ["0", "200"]), (250, ["0"]):
            self.assertTrue(parts.set_size(size))
            text = "".join(map(mailserver.read, paths))
            self.assertEqual(postfix_parts.WRAPPED.findall(text), lowered)
            self.assertEqual(text.count(f"?{{{size}}}"), len(lowered))
            self.assertFalse(parts.set_size(size))
        parts.set_size(0)
        self.assertEqual(list(map(mailserver.read, paths)), [MAIN_CF, MASTER_CF])

    def test_exim_has_its_larger_sizes_lowered_and_restored(self):
        command = load("exim")
        command.PARTS = os.path.join(BUILD, "tools/adapters/exim")
        for before, line, sizes in (("", "", ["SLOTSHARE_MAX_RCPT = 14"]),
                                    ("", "max_rcpt=500", ["max_rcpt = 14"] * 2),
                                    ("", "max_rcpt = 0", ["max_rcpt = 14"] * 2),
                                    ("", "max_rcpt = 5", ["max_rcpt = 14"]),  # for the other transport
                                    ("SIZE = max_rcpt = 500\n", "SIZE", []),
                                    ("SLOTSHARE_MAX_RCPT = 20\n", "", ["SLOTSHARE_MAX_RCPT = 14"]),
                                    ("SLOTSHARE_MAX_RCPT = 5\n", "", [])):
            own = before + CONFIGURATION.replace("  multi_domain", f"  {line}")
            configuration = command.Configuration([self.write("exim.conf", own)])
            configuration.add_parts(part_size=14)
            (text,) = configuration.texts().values()
            self.assertEqual(command.our_sizes([text]), sizes, before + line)
            self.assertEqual(command.restored(text), own)


if __name__ == "__main__":
    unittest.main()
