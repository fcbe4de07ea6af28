#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""What the shim and the watcher do about bounces: the sender's limits, its pause, and the tally of its recipients."""
import contextlib
import glob
import json
import os
import socket
import threading
import time
import unittest

from kit.support import SLOTSHARE, eventually, own_network
from kit.watcher_case import MX, WatcherCase, refusal
import test_watcher
import test_watcher_outcomes

FATES = "accepted", "no mailbox", "no domain", "rejected", "excused", "deferred", "tried", "held without domain"
QUOTA = '[limit "ann"]\nsenders = ann\nrecipient_rate = 6/d\nmessage_rate = 4/d\n'
DEAD, REJECTED = "bounce gone.example 0:gone.example", f"bounce a.example 0:{MX}"
UNKNOWN = "550 5.1.1 no such user"


def record(text):
    return f"{text[0]}{chr(len(text) - 1)}{text[1:]}"


class BounceTest(WatcherCase):
    smtp, make_segment = test_watcher.ShimTest.smtp, test_watcher_outcomes.OutcomeTest.make_segment
    use_elsewhere = test_watcher_outcomes.OutcomeTest.use_elsewhere

    def begin(self, limits=QUOTA):
        self.limits = f'[limit "all"]\nrecipient_rate = 99/d\n{limits}'
        super().begin(self.limits)

    def answer(self, client, request):
        client.send(request.encode())
        return self.verdict(client)[0]

    def job(self, recipients=1, sender="ann"):
        client = self.dial()
        client.send(f"job 1 smtp A1 0 {recipients} 1 {sender}".encode())
        return client

    def offer(self, recipients, sender="ann"):
        client = self.job(recipients, sender)
        self.assertEqual(self.answer(client, f"connect 1 127.0.0.1 {self.port} a.example 10:{MX}"), "r")
        self.assertEqual(self.answer(client, f"send {recipients} attempt"), "q")
        return client

    def tell(self, client, *requests):
        for request in requests:
            client.send(request.encode())
        self.ask(client, "status")

    def used(self):
        """Return the sender's recipients and messages, and the recipients of all mail."""
        return self.in_use("limit:ann,recipients"), self.in_use("limit:ann,messages"), self.in_use("limit:all,recipients") - 1

    def expect_fates(self, sender, wanted):
        def read():
            for path in glob.glob(self.path("slotshare.report-*")):
                with open(path, encoding="utf-8") as file, contextlib.suppress(ValueError):
                    counts = [row["fates"] for row in json.load(file).get("senders", ()) if row["name"] == sender]
                    return {fate: count for row in counts for fate, count in zip(FATES, row, strict=False) if count}
            return {}
        eventually("all are reported", lambda: sum(read().values()) >= sum(wanted.values()))
        self.assertEqual(read(), wanted)

    def test_each_recipient_and_message_counts_once_and_only_for_the_sender(self):
        self.begin()
        client = self.offer(3)
        self.assertEqual([self.answer(client, REJECTED), self.used()], ["y", (1, 1, 0)])
        self.assertEqual([self.answer(client, "send 2 accepted"), self.used()], ["y", (3, 1, 2)])
        self.assertEqual([self.answer(client, REJECTED), self.used()], ["y", (3, 1, 2)])  # the content was rejected

    def test_a_dead_domain_leaves_a_reservation_alone_and_then_waits(self):
        self.begin()
        offered, dead = self.offer(4), self.job(5)
        self.assertEqual([self.answer(dead, DEAD) for _ in range(3)], ["y", "y", "d"])
        self.assertEqual([self.answer(offered, "send 4 accepted"), self.used()], ["y", (6, 2, 4)])
        self.assertEqual(self.answer(self.job(sender="bob"), DEAD), "y")

    def test_the_tally_needs_no_limit_for_senders(self):
        self.begin("")
        client = self.offer(6)
        self.tell(client, f"bounced 1 sender {UNKNOWN}", f"bounced 2 alias {UNKNOWN}", "bounced 3 sender 550 5.7.1 blocked",
                  "reply 450 4.2.0 later", "reply 250 2", "left other", "done served")
        self.tell(self.job(), "bounced 4 sender no-domain", "done served")
        self.tell(self.job(sender="ann automatic=1"), "bounced 5 sender no-domain", "done served")
        self.tell(self.offer(9), "left other", "done served")  # an address probe
        self.tell(self.job(), "bounced 6 sender other", "done served")
        self.expect_fates("ann", {"accepted": 2, "no mailbox": 1, "no domain": 1, "rejected": 2, "excused": 2, "deferred": 1})

    def test_the_tally_has_a_held_bounce_once(self):
        self.begin()
        self.assertEqual(self.call(SLOTSHARE, "override", "set", "0", "--sender", "ann", "--for", "1d")[0], 0)
        self.assertEqual([self.answer(self.job(2), DEAD) for _ in range(2)], ["d", "d"])
        self.assertEqual(self.answer(self.job(3), f"connect 1 127.0.0.1 {self.port} a.example 10:{MX}"), "d")
        self.tell(self.job(), "bounced 1 sender other", "done served")
        self.expect_fates("ann", {"held without domain": 2, "rejected": 1})

    def test_queued_mail_waits_for_the_sender_that_has_its_envelope(self):
        def waiting():
            for path in glob.glob(self.path("slotshare.report-*")):
                with open(path, encoding="utf-8") as file, contextlib.suppress(ValueError):
                    return {row["name"]: row.get("waiting", 0) for row in json.load(file).get("senders", ())}

        self.begin("")
        self.list_queue([("active/A1", "", ""), ("hold/A2", ""), ("A3", refusal().replace(">", " sender=cid>"))])  # all are from a@b
        for sender, addresses in ("ann", "aaaaa"), ("bob", "bbbbb"), ("cid", "cdefg"):
            for n, address in enumerate(addresses):
                self.tell(self.job(sender=f"{sender} address=from:{address}@b"), f"bounced {n} sender no-domain", "done served")
        for n, address in enumerate(("w@far", "x@far", "y@far", "z@far", "a@b")):
            self.tell(self.job(sender=f"eve address=from:{address}"), f"bounced {n} sender no-domain", "done served")
        self.tell(self.job(sender="from:a@b"), "bounced 9 sender no-domain", "done served")
        eventually("a listing has counted them", lambda: waiting() == {"ann": 3, "bob": 0, "cid": 4, "eve": 0, "from:a@b": 3})

    def test_only_the_pause_of_its_sender_keeps_mail_young_and_holds_notices(self):
        self.begin()
        self.call(SLOTSHARE, "pause", "--to", "b.example")
        self.call(SLOTSHARE, "pause", "--from", "bob@shop.example")
        self.call(SLOTSHARE, "override", "set", "0", "--sender", "ann", "--for", "1d")
        for names, is_paused in (("bob@shop.example", True), (" origin=bob@shop.example", True), (" address=from:bob@shop.example", True),
                                 (" origin=ann", False)):
            client = self.job(sender=names)
            self.assertEqual(self.answer(client, f"connect 1 127.0.0.1 {self.port} a.example 10:{MX}"), "d" if is_paused else "r", names)
            self.assertEqual(self.ask(client, "paused"), "p4000" if is_paused else "y", names)
        self.call(SLOTSHARE, "pause", "--all-mail")
        self.assertEqual(self.ask(self.job(), "paused"), "y")

    def test_no_warning_says_that_a_paused_senders_mail_will_bounce(self):
        self.begin()
        self.call(SLOTSHARE, "pause", "--from", "bob")
        self.list_queue([(name.upper(), refusal().replace(">", f" sender={name}>")) for name in ("bob", "ann")], age_s=9 * 86400)
        self.assertIn("1 message for so long that Postfix can bounce the first, ANN",
                      eventually("a listing", lambda: self.ask(self.dial(), "status")[1:]))

    def test_renewed_mail_is_no_last_attempt(self):
        """That would wait in its process."""
        self.begin('[domain "a.example"]\ncluster_max_outbound_connections = 0\n')
        client = self.dial()
        client.send(f"job 1 smtp A1 1 1 1 ann renewed={int(time.time())}".encode())
        self.assertEqual(self.answer(client, f"connect 1 127.0.0.1 {self.port} a.example 10:{MX}"), "d")

    def bounce(self, recipient, status, reply=""):
        """Have the shim see one bounce of a login's mail. Return the error of its connect()."""
        for folder in "active", "private":
            os.makedirs(self.path(folder), exist_ok=True)
        self.write("active/A1", "".join(map(record, ("Sa@shop.example", "Asasl_username=ann", "M"))))
        smtp = self.smtp()
        words = "nrequest", "0", "original_recipient", recipient, "recipient", recipient, "status", status, "diag_text", reply, ""
        request = "\0".join(words)
        with socket.create_server(self.path("private/bounce"), family=socket.AF_UNIX):
            error = smtp("kept.update(socket=socket.socket(socket.AF_UNIX)) or kept['socket'].connect('private/bounce')")
            if not error:
                smtp(f"say({request!r})")
        os.unlink(self.path("private/bounce"))
        return error

    def test_the_shim_tells_the_cause(self):
        self.begin('[limit "ann"]\nsenders = ann\nrecipient_rate = 4/d\n')
        for n, cause in enumerate((("5.1.1", UNKNOWN), ("5.4.4",), ("5.1.0",), ("5.4.4", "550 5.4.4 not from you"))):
            self.assertIsNone(self.bounce(f"u{n}@a.example", *cause))
        self.expect_fates("ann", {"no mailbox": 1, "no domain": 2, "rejected": 1})
        self.assertIn("limit:ann,recipients", self.bounce("u@a.example", "5.4.4"))

    def test_without_a_watcher_mail_bounces(self):
        os.mkdir(self.path("slotshare"))
        os.mkdir(self.path("private"))
        with socket.create_server(self.path("private/slotshare-watcher"), family=socket.AF_UNIX) as service:
            threading.Thread(target=lambda: service.accept()[0].close(), daemon=True).start()
            self.assertIsNone(self.bounce("u@a.example", "5.4.4"))


if __name__ == "__main__":
    if os.geteuid() == 0:
        own_network()
    unittest.main()
