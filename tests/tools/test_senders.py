#!/usr/bin/env python3
# SPDX-License-Identifier: MIT
"""Limits for senders, as the commands show and change them on a single host."""
import json
import os
import shutil
import socket
import subprocess
import sys
import unittest

from support import BAD_CONFIG, BUILD, FULL, SHMSTAT, SIZES, SLOTSHARE, USAGE, Case, eventually

EACH = '[limit "each"]\ncount_per = sender\nsenders = !*@acme.example\nmessage_rate = 3/1h\n'
ACME = '[limit "acme"]\nsenders = *@acme.example\nmessage_rate = 4/1h\n'
DOMAINS = '[limit "domains"]\ncount_per = sender_domain\nrecipient_rate = 50/1h\n'


class SendersCase(Case):
    def begin(self, limits, sizes=SIZES):
        """Start a bridge, which knows that nothing of a quota is used yet."""
        config = self.config(f"[node]\ndirectory = {self.folder}\nstate = {self.folder}\n{sizes}{limits}")
        self.start(os.path.join(BUILD, "bin", "slotshare-bridge"), "--config", config, "--found", stderr=subprocess.DEVNULL)
        eventually("the quota has room", lambda: self.send("warm", "--wait", "0") == 0)

    def send(self, sender, *more):
        """The wait is for the bridge, which stores a quota before it is used. An exhausted one refuses at once."""
        return self.call(SLOTSHARE, "run", "--sender", sender, "--domain", "a.example", "--wait", "30", *more, "true")[0]

    def sends(self, sender, *more):
        return [self.send(sender, *more) for _ in range(5)].count(0)

    def override(self, *words):
        return self.call(SLOTSHARE, "override", *words)


class Commands(SendersCase):
    def test_each_sender_has_one_count_whatever_its_binding(self):
        self.begin(EACH + ACME)
        self.assertEqual([self.sends("bob", "--binding", "x"), self.sends("Bob", "--binding", "y"), self.sends("eve")], [3, 0, 3])
        self.assertEqual([self.sends("a@acme.example"), self.sends("b@acme.example")], [4, 0])
        self.assertEqual(self.sends(""), 5)

    def test_hostile_names(self):
        self.begin(EACH)
        for name in ('a,b "c"\n\x1b[2J', "x" * 5000, "x" * 5001, "*@shop.example", "jörg"):
            self.assertEqual(self.sends(name), 3)
        names = [counter["name"] for counter in self.json("--idle")["counters"] if "sender:" in counter["name"]]
        self.assertEqual(len(names), 1 + 5)
        for name in names:
            self.assertRegex(name, r"^limit:each,sender:[a-z0-9@._~]{1,64},messages$")

    def test_a_binding_cannot_pass_for_a_sender(self):
        self.begin(EACH)
        self.assertEqual(self.call(SLOTSHARE, "run", "--binding", "x,bob", "true")[0], USAGE)

    def test_many_senders_leave_room_for_other_mail(self):
        self.begin(EACH + '[global]\nmessage_rate = 100/1h\ncount_per = domain\n', "counters = 64\ncounters_max = 64\n")
        self.assertEqual(self.send("first"), 0)
        self.assertEqual([self.send(f"s{n}", "--wait", "0") for n in range(70)][-1], FULL)
        self.assertEqual(self.send("first"), 0)
        self.assertEqual(self.call(SLOTSHARE, "run", "--domain", "new.example", "--wait", "30", "true")[0], 0)
        self.assertIn("counters_max", self.call(SLOTSHARE, "explain", "--sender", "new", "--domain", "a.example")[1])

    def test_explain(self):
        self.begin(EACH)
        self.sends("bob@shop.example")
        why = json.loads(self.call(SLOTSHARE, "explain", "--json", "--binding", "smtp", "--sender", "Bob@shop.example")[1])
        self.assertEqual((why["binding"], why["sender"], why["would_admit"], why["decided_by"]),
                         ("smtp", "bob@shop.example", False, "limit:each,sender:bob@shop.example,messages"))
        out = self.call(SLOTSHARE, "explain", "--sender", "bob@shop.example")[1]
        self.assertRegex(out, r"^bob@shop.example: mail WAITS")
        self.assertRegex(out, r"\nsender +bob@shop.example\n")
        self.assertNotIn(",bob", out)

    def test_a_sender_is_stopped_and_released(self):
        self.begin(EACH + DOMAINS)
        self.assertEqual(self.send("mallory@shop.example"), 0)
        status, _, errors = self.override("set", "0", "--sender", "Mallory@shop.example", "--for", "1d")
        self.assertEqual((status, errors), (0, ""))
        self.assertEqual([self.sends("mallory@shop.example", "--wait", "0"), self.sends("other@shop.example")], [0, 3])
        self.assertIn("mallory@shop.example", self.override("list")[1])
        self.assertEqual(self.override("clear", "--sender", "mallory@shop.example")[0], 0)
        eventually("the sender can send again", lambda: self.send("mallory@shop.example") == 0)

    def test_a_domain_of_senders_is_stopped(self):
        self.begin(EACH + DOMAINS)
        self.assertEqual(self.override("set", "0", "--sender", "*@shop.example", "--for", "1d")[0], 0)
        self.assertEqual([self.sends("a@shop.example", "--wait", "0"), self.sends("a@other.example")], [0, 3])

    def test_an_override_that_would_stop_nothing_says_so(self):
        self.begin(EACH + ACME)
        status, _, errors = self.override("set", "0", "--sender", "a@acme.example", "--for", "1d")
        self.assertEqual(status, BAD_CONFIG)
        self.assertIn("no limit counts this sender by itself", errors)
        self.assertIn('no mail has been counted here for a sender "typo"',
                      self.override("set", "0", "--sender", "typo", "--for", "1d")[2])

    def test_metrics_have_no_logins(self):
        self.begin(EACH + ACME)
        self.sends("secret")
        self.sends("a@acme.example")
        self.assertEqual(self.override("set", "0", "--sender", "secret", "--for", "1d")[0], 0)
        metrics = self.call(SHMSTAT, "--prometheus")[1]
        self.assertIn("limit:acme,messages", metrics)
        self.assertNotIn("secret", metrics)

    def test_status_names_a_full_sender(self):
        self.begin(EACH)
        self.sends("bob@shop.example")
        eventually("status names it", lambda: self.send("bob@shop.example") and
                   "sender:bob@shop.example,messages: mail waits" in self.call(SLOTSHARE, "status")[1])

    def test_check_says_it_in_words(self):
        out = self.call(SLOTSHARE, "check", self.config(EACH + ACME + DOMAINS))[1]
        for words in ("3 messages per hour, for each sender, not from the senders *@acme.example",
                      "4 messages per hour, from the senders *@acme.example", "for each domain of senders",
                      "Senders are not known for mail of KumoMTA"):
            self.assertIn(words, out)


class Clients(SendersCase):
    """Each client counts an unusual name as `slotshare run` does."""

    NAME = "J\u00f6rg, \\x41\n@shop.example"

    def setUp(self):
        super().setUp()
        self.begin(EACH)
        self.assertEqual(self.send(self.NAME), 0)

    def start_service(self):
        self.start(os.path.join(BUILD, "bin", "slotshare-socket"), "--socket", self.path("socket"), stderr=subprocess.DEVNULL)
        client = socket.socket(socket.AF_UNIX)
        self.addCleanup(client.close)
        eventually("the service listens", lambda: client.connect_ex(self.path("socket")) == 0)
        return client

    def test_socket(self):
        word = "".join(f"\\x{byte:02x}" for byte in self.NAME.encode())
        with self.start_service().makefile("rw") as service:
            def ask(line):
                print(line, file=service, flush=True)
                return service.readline().split()[0]
            answers = [ask(f"take binding=b sender={word} domain=a.example send wait=30"), ask("send wait=30"),
                       ask("send wait=30"), ask("send sender=other wait=30"), ask(f"look sender={word} domain=a.example"),
                       ask("take sender= domain=a.example send")]
        self.assertEqual(answers, ["ok", "ok", "full", "ok", "no", "ok"])
        self.assertEqual(self.in_use("limit:each,sender:other,messages"), 1)

    def test_python(self):
        self.use_python()
        self.assertEqual(self.call(sys.executable, "-B", "-c", """if True:
            import sys, time, slotshare
            segment, name = slotshare.Segment(), sys.argv[1]
            slot = segment.acquire(binding="b", domain="a.example", recipients=1, wait=30, sender=name)
            for sender in (None, "other"):
                while 0 < slot.message(sender=sender) < 30:
                    time.sleep(0.05)
            print(slot.message() > 30, segment.explain(domain="a.example", sender=name).would_admit)""", self.NAME),
                         (0, "True 0\n", ""))
        self.assertEqual(self.in_use("limit:each,sender:other,messages"), 1)

    @unittest.skipUnless(shutil.which("node"), "node is not installed")
    def test_node(self):
        self.start_service()
        self.assertEqual(self.call("node", "-e", """(async () => {
            const slots = new (require(process.argv[1]).Slots)(process.argv[2]);
            const { slot } = await slots.acquire({ domain: 'a.example', sender: process.argv[3], send: true, wait: 30 });
            console.log(await slot.message(1, 30), await slot.message(1, 30) > 30000, await slot.message(1, 30, 'other'));
            await slot.give();
        })()""", os.environ["SLOTSHARE_SOURCE"], self.path("socket"), self.NAME), (0, "0 true 0\n", ""))


if __name__ == "__main__":
    unittest.main()
