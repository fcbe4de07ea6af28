#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""`slotshare sender` on one host and on three. `slotshare run --sender` stands for the mail server."""
import contextlib
import json
import os
import shlex
import signal
import time
import unittest

from kit.bridges import Cluster, wait_for
from kit.holder_report import reporting

EACH = '[limit "each"]\ncount_per = sender\nrecipient_rate = 200/h\n'
PLANS = ('[limit "each"]\ncount_per = sender\nsenders = !news@shop.example !*@acme.example !vip\nrecipient_rate = 200/h\n'
         '[limit "acme"]\nsenders = *@acme.example\nrecipient_rate = 5000/day\n'
         '[limit "vip"]\nsenders = vip\nrecipient_rate = 900/h\n'
         '[limit "pair"]\ncount_per = sender domain\nsenders = bob\nrecipient_rate = 100/h\n')
LONG = "a-very-long-name-of-an-account-that-does-not-fit-into-a-counter@shop.example"


@contextlib.contextmanager
def hosts(count, limits=EACH):
    with Cluster(limits, start=False, count=count, session="3") as cluster:
        if count == 1:
            node = cluster.nodes[0]
            node.write_config(f"[node]\n{node.places()}counters = 1024\nslots = 4096\nowners = 64\n{limits}")
        for node in cluster.nodes:
            node.start()
        yield cluster.nodes
        assert not any(node.process and node.ended() for node in cluster.nodes), "a bridge has ended"


def send(node, sender, recipients, domain="a.example"):
    wait_for(f"mail of {sender} on {node.name}", lambda: node.ask(
        "run", "--sender", sender, "--domain", domain, "--recipients", str(recipients), "--wait", "2", "true")[0] == 0)


def text(node, *name):
    status, out, errors = node.ask("sender", *name)
    assert status == 0, errors
    return out


def answer(node, *name):
    return json.loads(text(node, "--json", *name))


def sender(node, name):
    [only] = answer(node, name)["senders"]
    return only


def figures(node, name, *keys):
    return [tuple(limit[key] for key in keys or ("used", "left")) for limit in sender(node, name)["limits"]]


def listed(found):
    return [(each["sender"], each["limits"][0]["used"], *each["hosts"]) for each in found]


def follow(node, command, number=""):
    """Type a command that an answer has printed. It names the segment itself."""
    _, verb, *words = shlex.split(command.replace("NUMBER", str(number)))
    status, out, errors = node.ask(verb, *words)
    assert status == 0, out + errors


def report(node, name, queued):
    row = f"limit:each,sender:{name}"
    rate = {"counter": f"{row},recipients", "of": row, "used": 200, "limit": 200, "window_s": 3600, "retry_s": 60, "recipients": True}
    rows = [{"name": row, "queued": queued, "recipients": queued, "oldest_s": 420, "rates": [rate]}] if queued else []
    return reporting(os.path.join(node.directory, node.segment), *rows)


class Case(unittest.TestCase):
    def check_frees_after_an_hour(self, node, name, before, after):
        """A window is 2% longer, its times are kept in slices, and the answer is rounded up to a minute."""
        [(more_at,)] = figures(node, name, "more_at")
        self.assertTrue(before + 3600 <= more_at <= after + 3672 + 65, (before, more_at, after))

    def check_raise(self, asked, sending):
        follow(asked, sender(asked, "bob")["limits"][0]["command"], 500)
        for node in asked, sending:
            wait_for("the higher limit", lambda node=node: figures(node, "bob", "used", "left", "limit") == [(88, 412, 500)])
            self.assertRegex(text(node, "bob"), r"88 of 500 .*\n +an override has raised it from 200 until tomorrow \d\d:\d\d\n")
            self.assertEqual(figures(node, "eve", "limit"), [(200,)])
        send(sending, "bob", 412)
        wait_for("the rest is used", lambda: figures(asked, "bob") == [(500, 0)])


class OneHost(Case):
    def test_the_view_follows_the_mail(self):
        with hosts(1) as [node]:
            self.assertEqual(text(node), "No mail is known to count under a limit for senders.\n")
            before = time.time()
            send(node, "bob", 88)
            self.check_frees_after_an_hour(node, "bob", before, time.time())
            send(node, "eve", 5)
            self.assertRegex(text(node, "Bob"), r"^sender   login bob\n"
                             r"limit    each: 88 of 200 recipients in 1h used, 112 left; more is free by (tomorrow )?\d\d:\d\d\n"
                             r"queue    not known: .*\nto raise slotshare override set .*--sender bob .*\n$")
            self.assertRegex(text(node), r"^SENDER +USED +LEFT +LIMIT  OF\nbob +88 +112 +200  recipients in 1h\neve +5 ")

            node.ask("pause", "--from", "bob", "--reason", "unpaid\x1b[31m")
            self.assertRegex(text(node, "bob"), r"\nPAUSED   by \S+: unpaid[^\x1b]*\nto end   slotshare resume --from bob")
            self.assertEqual(sender(node, "eve")["pauses"], [])
            follow(node, sender(node, "bob")["pauses"][0]["command"])
            self.assertEqual(sender(node, "bob")["pauses"], [])

    def test_the_command_raises_one_sender(self):
        with hosts(1) as [node]:
            send(node, "bob", 88)
            self.check_raise(node, node)

    def test_spellings(self):
        with hosts(1) as [node]:
            for count, name in enumerate(("uid:0", "from:ann@shop.example", LONG, "jürgen@shop.example"), 1):
                send(node, name, count)
            for typed, used in (("root", 1), ("uid:root", 1), ("uid:0", 1), ("login:root", 0), ("Ann@Shop.example", 2),
                                ("address:ann+x@shop.example", 2), (LONG, 3), ("jürgen@shop.example", 4)):
                self.assertEqual(figures(node, typed, "used"), [(used,)], typed)
            for each in answer(node)["senders"]:
                self.assertEqual(sender(node, each["sender"])["limits"][0]["used"], each["limits"][0]["used"])
            for part, used in ("jür", [4]), ("VERY-long", [3]), ("*@shop.example", [4, 3, 2]):
                self.assertEqual([each[1] for each in listed(answer(node, part)["matches"])], used, part)

            send(node, "root", 9)
            self.assertEqual([each["title"] for each in answer(node, "root")["senders"]], ["local user root", "login root"])
            self.assertFalse(sender(node, "rooot")["seen"])
            self.assertIn("or is misspelt", text(node, "rooot"))
            self.assertEqual(node.ask("sender", "")[0], 64)

    def test_each_kind_of_limit(self):
        with hosts(1, PLANS) as [node]:
            for name, count, domain in (("a@acme.example", 7, "a.example"), ("vip", 30, "a.example"), ("bob", 4, "a.example"),
                                        ("bob", 6, "b.example")):
                send(node, name, count, domain)
            self.assertEqual(listed(answer(node)["senders"]), [("vip", 30), ("bob", 10), ("*@acme.example", 7)])
            self.assertEqual(figures(node, "vip", "used", "left", "shared"), [(30, 870, False)])
            self.assertEqual(figures(node, "typo@acme.example", "used", "shared"), [(7, True)])
            self.assertFalse(sender(node, "typo@acme.example")["seen"])
            self.assertEqual(sorted(figures(node, "bob")), [(4, 96), (6, 94), (10, 190)])
            self.assertIn("6 of 100 recipients to b.example in 1h", text(node, "bob"))
            self.assertIn("no limit for senders applies", text(node, "news@shop.example"))

    def test_a_user_that_is_listed_by_number(self):
        with hosts(1, EACH + '[limit "number"]\ncount_per = sender\nsenders = uid:0\nrecipient_rate = 40/h\n') as [node]:
            send(node, "uid:0", 3)
            for typed in "root", "uid:0":
                self.assertEqual(sorted(figures(node, typed)), [(3, 37), (3, 197)])

    def test_a_long_list_is_cut_and_says_so(self):
        with hosts(1) as [node]:
            for count in (*range(1, 24, 2), *range(24, 0, -2)):
                send(node, f"user{count}", count)
            top = answer(node)
            self.assertEqual((listed(top["senders"]), top["more"]), ([(f"user{n}", n) for n in range(24, 4, -1)], True))
            self.assertEqual(figures(node, "user1"), [(1, 199)])

    def test_without_a_bridge(self):
        with hosts(1) as [node]:
            send(node, "bob", 88)
            before = time.time()
            send(node, "eve", 200)
            after = time.time()
            node.stop()
            self.check_frees_after_an_hour(node, "eve", before, after)
            self.assertEqual((figures(node, "bob", "used", "left", "is_complete"), answer(node)["gaps"]), ([(88, 112, True)], []))
            self.assertEqual(listed(answer(node)["senders"]), [("eve", 200), ("bob", 88)])
            refused = node.ask("run", "--sender", "bob", "--domain", "a.example", "--recipients", "50", "--wait", "0", "true")
            self.assertEqual(refused[0], 75)
            self.assertIn("slotshare-bridge does not run", text(node, "bob"))


class ThreeHosts(Case):
    def test_each_host_knows_the_mail_of_all(self):
        with hosts(3, PLANS) as (first, second, third):
            before = time.time()
            send(second, "uid:0", 50)
            after = time.time()
            send(third, "uid:0", 38)
            send(third, "vip", 30)
            send(third, LONG, 3)
            send(third, "uid:4242/bakery", 2)  # a user that only this host has
            for node in first, second, third:
                wait_for("the list", lambda node=node: [row[1:] for row in listed(answer(node)["senders"])] == [
                    (88, "mta2", "mta3"), (30, "mta3"), (3, "mta3"), (2, "mta3")] and not answer(node)["gaps"])
                self.assertRegex(text(node, "root"),
                                 r"^sender   local user root, counted on mta2, mta3\nlimit    each: 88 of 200 .* 112 left;")
                self.check_frees_after_an_hour(node, "root", before, after)
                self.assertEqual(figures(node, LONG), [(3, 197)])
                self.assertEqual([figures(node, name) for name in ("bakery", "uid:bakery")], [[(2, 198)]] * 2)
                self.assertEqual([row[1] for row in listed(answer(node, "very-long")["matches"])], [3])
                self.assertEqual(listed(answer(node, "vi")["matches"]), [("vip", 30, "mta3")])

    def test_the_command_raises_one_sender(self):
        with hosts(3) as (first, second, _):
            send(second, "bob", 88)
            self.check_raise(first, second)

    def test_an_override_knows_the_senders_of_other_hosts(self):
        with hosts(3) as (first, second, third):
            for node, name in (first, "bob"), (third, "eve"):  # at least one is not the coordinator
                send(second, name, 88)
                wait_for("the usage", lambda node=node, name=name: (name, 88, "mta2") in listed(answer(node)["senders"]))
                for typed, warns in (name, False), (f"{name}-typo", True):
                    status, _, errors = node.ask("override", "set", "0", "--sender", typed, "--for", "1h")
                    self.assertEqual((status, "warning: no mail" in errors), (0, warns), errors)

    def test_the_queue_and_the_alarm(self):
        with hosts(3) as (first, second, third):
            send(second, "uid:0", 1)
            with report(second, "uid:root", 500), report(first, "", 0):
                wait_for("the queue", lambda: sender(first, "root")["queue"]["held"] == 500)
                self.assertIn("queue    500 messages wait, the oldest for 7m; the queue is not fully counted on mta3\n",
                              text(first, "root"))
                self.assertEqual(sender(first, "bob")["queue"]["held"], 0)
                wait_for("the alarm", lambda: "local user root on mta2 floods the queue" in third.ask("status")[1])

    def test_a_paused_login_has_the_mail_that_is_reported_under_its_address(self):
        with hosts(1) as [node]:
            send(node, "bob@shop.example", 8)
            node.ask("pause", "--from", "bob@shop.example")
            row = {"name": "limit:pause:from:bob@shop.example,sender:from:bob@shop.example", "queued": 3, "recipients": 3, "oldest_s": 9}
            with reporting(os.path.join(node.directory, node.segment), row):
                wait_for("the queue", lambda: sender(node, "login:bob@shop.example")["queue"]["held"] is not None)
                self.assertEqual(sender(node, "bob@shop.example")["queue"]["held"], 3)

    def test_paused_mail_of_an_address_without_usage_can_be_of_its_login(self):
        with hosts(1) as [node]:
            node.ask("pause", "--from", "bob@shop.example")
            row = {"name": "limit:pause:from:bob@shop.example,sender:from:bob@shop.example", "queued": 3, "recipients": 3, "oldest_s": 9}
            with reporting(os.path.join(node.directory, node.segment), row):
                wait_for("the queue", lambda: sender(node, "login:bob@shop.example")["queue"]["held"] is not None)
                self.assertEqual([each["kind"] for each in answer(node, "bob@shop.example")["senders"]], ["login", "address"])

    def test_it_says_what_it_does_not_know(self):
        with hosts(3) as (first, second, _):
            send(first, "bob", 8)
            send(second, "bob", 80)
            wait_for("all usage", lambda: figures(first, "bob", "used", "is_complete") == [(88, True)])

            # From its first answer on, a bridge has all usage, or says that it has not.
            first.stop()
            self.assertRegex(text(first, "bob"), r"at least 8 of 200 .* at most 192 left(.*\n)+unknown  only this host's mail")
            self.assertNotIn("misspelt", text(first, "eve"))
            first.launch()

            def is_complete():
                [(used, complete)] = figures(first, "bob", "used", "is_complete")
                self.assertTrue(used == 88 or not complete, used)
                return complete
            wait_for("all usage again", is_complete)

            second.process.send_signal(signal.SIGSTOP)
            try:
                wait_for("its usage is dropped", lambda: figures(first, "bob", "used") == [(8,)])
                found = answer(first, "bob")
            finally:
                second.process.send_signal(signal.SIGCONT)
            [limit] = found["senders"][0]["limits"]
            self.assertIn(("mta2", "silent"), [(gap["host"], gap["cause"]) for gap in found["gaps"]])
            self.assertFalse(limit["is_complete"])
            self.assertLessEqual(limit["left"], 112)


if __name__ == "__main__":
    unittest.main()
