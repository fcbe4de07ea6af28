#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""slotshare-socket: how the private requests of Haraka's plugin count rejected and bounced recipients, and tally them."""
import contextlib
import glob
import json
import unittest

from kit.support import SLOTSHARE, eventually
import test_socket_quotas

LIMITS = """\
[limit "each"]
count_per = sender
recipient_rate = 10/h
message_rate = 5/h
[host "relay.example"]
recipient_rate = 100/1d
"""


class Haraka(test_socket_quotas.ServiceCase):
    def limits(self):
        return LIMITS

    def setUp(self):
        super().setUp()
        self.plugin = self.connect()

    def counts(self):
        """Return the sender's recipients and messages, and the relay's recipients."""
        return self.used(), self.in_use("limit:each,sender:a,messages"), self.in_use("host:relay.example,recipients")

    def take(self, recipients, domain="d.example"):
        answer = self.plugin.ask(f"take attempt staged sender=a domain={domain} host=relay.example recipients={recipients}")
        self.assertRegex(answer, r"^ok \d+ stages=")
        return f"id={answer.split()[1]}"

    def offer(self, recipients, domain="d.example"):
        lease = self.take(recipients, domain)
        self.assertEqual(self.plugin.ask(f"haraka offer {lease} recipients={recipients} wait=30"), "ok")
        return lease

    def test_rejected_recipients_count_for_their_sender_alone(self):
        lease = self.offer(6)  # two are accepted, three rejected, and one is deferred
        self.assertEqual(self.counts(), (6, 1, 0))
        self.assertEqual(self.plugin.ask(f"send {lease} stage=accepted recipients=2 wait=30"), "ok")
        self.assertEqual(self.plugin.ask(f"haraka refund {lease} kept=5"), "ok")
        self.assertEqual(self.counts(), (5, 1, 2))

    def test_a_deferred_message_uses_no_quota(self):
        self.assertEqual(self.plugin.ask(f"haraka refund {self.offer(10)} kept=0"), "ok")
        self.assertEqual(self.counts(), (0, 0, 0))

    def test_an_offer_replaces_its_booking(self):
        self.offer(5)
        self.offer(5)
        self.assertRegex(self.plugin.ask("take attempt staged sender=a host=relay.example"), "^full")

    def test_an_offer_is_refused_if_other_mail_has_taken_its_room(self):
        lease = self.take(6)
        self.assertRegex(self.plugin.ask("take sender=a recipients=5 wait=30"), "^ok")
        self.assertRegex(self.plugin.ask(f"haraka offer {lease} recipients=6"), "^full")

    def test_a_domain_that_no_limit_can_name(self):
        lease = self.offer(2, domain="[192.0.2.1],")
        self.assertEqual(self.plugin.ask(f"send {lease} stage=accepted recipients=2 wait=30"), "ok")
        self.assertEqual(self.counts(), (2, 1, 2))

    def test_a_pause_after_the_offer_stops_the_content(self):
        lease = self.offer(2)
        self.assertEqual(self.call(SLOTSHARE, "pause", "--from", "a")[0], 0)
        self.assertRegex(self.plugin.ask(f"send {lease} stage=accepted recipients=2"), "^full")

    def bounce(self, due, words=""):
        """Ask as the plugin does, because the bridge grants a quota in steps. Return when so many are counted."""
        counted = 0

        def is_counted():
            nonlocal counted
            further = "further" if counted else ""
            answer = self.plugin.ask(f"haraka count sender=a domain=nowhere.example due={due - counted} {further} {words}")
            counted += int(answer.removeprefix("counted "))
            return counted == due
        eventually(f"{due} recipients are counted", is_counted)

    def test_bounces_count_as_far_as_there_is_room(self):
        self.bounce(4, "host=relay.example")
        self.assertEqual(self.counts(), (4, 1, 0))
        lease = self.take(3)
        self.bounce(3, "further")
        self.assertEqual(self.plugin.ask("haraka count sender=a due=1"), "counted 0", "the rest is booked")
        self.plugin.ask(f"give {lease}")
        eventually("the quota is used", lambda: self.plugin.ask("haraka count sender=a due=50 further") and self.used() == 10)
        self.assertEqual(self.plugin.ask("haraka count sender=a due=1"), "counted 0")
        self.assertEqual(self.counts(), (10, 1, 0))

    def test_a_pause_holds_a_bounce_by_login_or_address(self):
        for option in ("--from", "b"), ("--from", "eve@shop.example"), ("--to", "nowhere.example"):
            self.assertEqual(self.call(SLOTSHARE, "pause", *option)[0], 0)
        for names, answer in (("sender=b from=ann@shop.example", "paused b"),
                              ("sender=a from=eve@shop.example", "paused from:eve@shop.example"),
                              ("sender=a from=ann@shop.example", "counted 0")):
            self.assertEqual(self.plugin.ask(f"haraka count {names} domain=nowhere.example due=0"), answer)

    def test_the_report_has_the_tally(self):
        def reported():
            with contextlib.suppress(IndexError, KeyError, ValueError), open(glob.glob(self.path("*.report-*"))[0], "rb") as file:
                return {one["name"]: (one["fates"], one.get("waiting", 0)) for one in json.load(file)["senders"]}

        self.assertEqual(self.call(SLOTSHARE, "pause", "--from", "paused")[0], 0)
        for words in ("sender=a fate=accepted recipients=7", "sender=a fate=rejected recipient=1 reply=550 5.1.1 no such user",
                      "sender=a fate=rejected recipient=2 reply=554 5.7.1 blocked", "sender=a fate=no_domain recipient=3",
                      "sender=a fate=no_domain recipient=4 automatic", "sender=a fate=deferred recipients=2",
                      "sender=a fate=tried recipients=14", *["sender=a fate=held_no_domain recipients=4 recipient=5"] * 2,
                      "sender=paused fate=tried recipients=30", "sender=b fate=tried recipients=30"):
            self.assertEqual(self.plugin.ask(f"haraka {words}"), "ok")

        wanted = {"a": ([7, 1, 1, 1, 1, 2, 14, 4, 0], 4), "b": ([0, 0, 0, 0, 0, 0, 30, 0, 0], 30),
                  "paused": ([0] * 9, 0)}  # its pause is followed, and its mail counts nothing
        eventually("the report has it", lambda: reported() == wanted)


if __name__ == "__main__":
    unittest.main()
