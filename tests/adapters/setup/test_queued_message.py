#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""What is read about one queued message. For real mail servers, see tests/mail/same_mail/sites_messages.py."""
import json
import random
import time
import unittest

from kit.paths import COMMAND_MODULES, import_product_from

import_product_from(COMMAND_MODULES)
import queued_message  # noqa: E402
from queued_message import Found, exim_attempts, postfix_attempts, postfix_envelope  # noqa: E402

RECORDS = (b"message_arrival_time: Sun Jan 10 02:39:37 2027\nsender: bob@shop.example\ndone_recipient: a@done.example\n"
           b"original_recipient: list@shop.example\nrecipient: a@Busy.example\nrecipient: b@busy.example\nrecipient: \xff@full.example\n")
DEFER = (b"\n<a@Busy.example>: x\nrecipient=a@Busy.example\noffset=1\nreason=host mx said: 451 connect to mx: slotshare: no\n\n"
         b"recipient=\xff@full.example\nstatus=4.4.1\n"
         b"reason=delivery temporarily suspended: connect to mx[192.0.2.1]:25: slotshare: no\n\n")
MSGLOG = (b"2027-01-10 02:40:18 a@busy.example R=dns T=smtp defer (-44) H=mx [192.0.2.1]: SMTP error from remote: 451 slotshare: no\n"
          b"2027-01-10 02:40:18.250 +0100 b@full.example <list@shop.example> R=dns T=smtp defer (-1): invalid: \"slotshare: mail waits\"\n"
          b"2027-01-10 02:41:18 a@busy.example defer (-23): domain is held\n"
          b"2027-01-10 02:41:18 c@new.example defer (-23): domain is held\n")


def described(records, attempts):
    return queued_message.describe(Found("deferred", postfix_envelope(records), None, attempts, ["true"]))


class Reading(unittest.TestCase):
    def test_postfix_has_the_recipients_that_are_left(self):
        message = described(RECORDS, postfix_attempts(DEFER))
        self.assertEqual((message["from"], time.ctime(message["queued_at"])), ("bob@shop.example", "Sun Jan 10 02:39:37 2027"))
        self.assertEqual([(one["domain"], one["recipients"], one["has_failed"]) for one in message["receivers"]],
                         [("busy.example", ["b@busy.example"], False), ("full.example", ["\ufffd@full.example"], False),
                          ("busy.example", ["a@Busy.example"], True)])

    def test_a_hold_of_exim_hides_no_failure(self):
        self.assertEqual({recipient: attempt.is_limit for recipient, attempt in exim_attempts(MSGLOG).items()},
                         {b"a@busy.example": False, b"list@shop.example": True, b"c@new.example": True})

    def test_an_id_is_no_path_or_pattern(self):
        for text in "../main.cf", "*", "":
            self.assertEqual(queued_message.look_up([None], text), {"state": "gone"})

    def test_damaged_files_give_json_that_the_command_can_read(self):
        def damaged(data):
            data = bytearray(data)
            for _ in range(3):
                at = rng.randrange(len(data))
                data[at:at + rng.randrange(4)] = rng.choice([rng.randbytes(2), b"\n", b"\0", b"9" * 9])
            return bytes(data)

        rng = random.Random(1)
        for _ in range(3000):
            message = described(damaged(RECORDS), postfix_attempts(damaged(DEFER)) | exim_attempts(damaged(MSGLOG)))
            self.assertNotIn(b"\\u0000", json.dumps(message, ensure_ascii=False).encode())


if __name__ == "__main__":
    unittest.main()
