#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Each spelling of a name in each command, and in the search of the page, on a single host with its bridge."""
import json
import shlex
import unittest
import urllib.parse

from kit.bridges import free_ports, wait_for
from kit.support import serve_dns
from sender_test import hosts, send
from web_test import fetch

UNICODE, ASCII = "müller.example", "xn--mller-kva.example"
LIMITS = ('[limit "each"]\ncount_per = sender\nrecipient_rate = 200/h\n'
          '[limit "google"]\nhosts = *.google.com\ncount_per = address\nconnections = 5\n'
          f'[limit "Partner"]\ndomains = partner.example {UNICODE}\nmessage_rate = 90/h\n'
          '[host "*.yahoodns.net"]\nconnections = 4\n[global]\nconnections = 20\n')

# The name under which mail is sent, and what an operator can type for it.
SENDERS = {"uid:0": ("root", "Root", "uid:root", "UID:Root", "uid:0"),
           "bob@shop.example": ("Bob@Shop.example", "<bob@shop.example>", "Bob <bob@shop.example>", "bob@shop.example.",
                                "login:bob@shop.example"),
           "from:news@shop.example": ("news@shop.example", "from:News+7@shop.example", "address:news@shop.example"),
           f"kontakt@{UNICODE}": (f"kontakt@{UNICODE}", f"kontakt@{ASCII}", "Kontakt@MÜLLER.example"),
           f"from:info@{ASCII}": (f"info@{UNICODE}", f"from:info@{UNICODE}"),
           "Müller & Söhne": ("Müller & Söhne",),
           "jane.smith": ("Jane.Smith",)}


class Case(unittest.TestCase):
    def setUp(self):
        self.port, = free_ports(1)
        self.node, = self.enterContext(hosts(1, f"http = http://127.0.0.1:{self.port}\n{LIMITS}"))
        send(self.node, "first", 1)

    def type(self, line, status=0):
        found, out, errors = self.node.ask(*shlex.split(line))
        self.assertEqual(found, status, f"{line}\n{out}{errors}")
        return out + errors

    def json(self, *words):
        return json.loads(self.node.ask(*words, "--json")[1])

    def quota(self, name):
        [sender] = self.json("sender", name)["senders"]
        return sender["limits"][0]["used"], sender["limits"][0]["limit"]

    def raised(self):
        return sorted(each["counter"].split(",")[1].removeprefix("sender:") for each in self.json("override", "list")["overrides"])

    def get(self, path, **query):
        status, _, text = fetch(self.port, f"/{path}?{urllib.parse.urlencode(query)}")
        self.assertEqual(status, 200, text)
        return json.loads(text)

    def search(self, name):
        answer = self.get("senders.json", name=name, search=1)
        return [each["sender"] for each in answer["senders"] if each["known"]], sorted(each["sender"] for each in answer["matches"])

    def rows(self, name):
        return [row["name"] for row in self.get("page.json", find=name)["rows"] if row["role"] != "may apply"]


class Senders(Case):
    def test_each_spelling_in_each_command(self):
        for sent, spellings in SENDERS.items():
            send(self.node, sent, 7)
            [shown] = self.json("sender", sent)["senders"]
            name = shown["sender"]
            for used, typed in enumerate(spellings, 10):
                with self.subTest(typed):
                    quoted = shlex.quote(typed)
                    self.assertEqual([each["sender"] for each in self.json("sender", typed)["senders"]], [name])
                    self.assertEqual(self.search(typed)[0], [name])

                    answer = self.type(f"quota set-used limit:Each,sender:{quoted},recipients {used}")
                    spelled = sent if "~" in name else name  # a name with a hash has lost letters
                    self.assertIn(f"for recipients of sender {spelled}: {used} of 200".lower(), answer.lower())
                    self.type(f"override set 500 --for 1h --sender {quoted}")
                    self.assertEqual((self.quota(sent), self.raised()), ((used, 500), [name]))
                    self.type(f"override clear --sender {quoted}")

                    self.type(f"pause --from {quoted}")
                    self.assertEqual(self.node.ask("run", "--sender", sent, "--wait", "0", "true")[0], 75)
                    self.assertIn("PAUSED", self.type(f"explain --sender {quoted}"))
                    if sent != "jane.smith":  # as an operand, that goes to the DNS first
                        self.assertIn("PAUSED", self.type(f"explain {quoted}"))
                    self.type(f"resume --from {quoted}")
                    self.assertEqual(self.type("override list"), "none\n")

    def test_a_domain_of_senders(self):
        for sender in f"a@{UNICODE}", f"b@{ASCII}", "c@möller.example":
            send(self.node, sender, 1)
        for typed in f"@{UNICODE}", f"@{ASCII}", f"*@{UNICODE}", f"@{ASCII.upper()}":
            self.assertEqual([name[0] for name in self.search(typed)[1]], ["a", "b"], typed)

        send(self.node, "bob@shop.example", 1)
        self.type("pause --from @shop.example")
        self.assertIn("PAUSED", self.type("explain @Shop.example"))
        self.type("resume --from *@shop.example")
        self.type("override set @shop.example 0 --for 1h", 64)

    def test_resume_ends_the_pause_of_each_meaning(self):
        for paused, resumed in (("uid:root", "root"), ("uid:0", "root"), ("login:root", "Root"), ("from:a@b.example", "a@b.example"),
                                (f"login:a@{UNICODE}", f"a@{ASCII}"), (f"from:a@{ASCII}", f"a@{UNICODE}")):
            self.type(f"pause --from {paused}")
            self.type(f"resume --from {resumed}")
            self.assertEqual(self.type("override list"), "none\n")

    def test_a_raise_is_for_one_sender(self):
        self.assertIn("login:root or --sender uid:root", self.type("override set 500 --for 1h --sender root", 78))
        self.type("override set 500 --for 1h --sender idle@shop.example")
        send(self.node, "root", 1)
        self.type("override set 500 --for 1h --sender root")
        self.assertEqual(self.raised(), ["idle@shop.example", "root"])

        self.type("override clear --all")
        send(self.node, "uid:0", 1)
        self.type("override set 500 --for 1h --sender root", 78)
        for sender in self.json("sender", "root")["senders"]:
            self.type(sender["limits"][0]["command"].removeprefix("slotshare ").replace("NUMBER", "500"))
            self.assertEqual(self.raised(), [sender["sender"]])
            self.type("override clear --sender root")

    def test_a_raise_takes_a_login_before_its_address_in_any_spelling(self):
        for sender in f"bob@{ASCII}", f"from:bob@{UNICODE}":
            send(self.node, sender, 1)
        self.type(f"override set 500 --for 1h --sender bob@{UNICODE}")
        self.assertEqual(self.raised(), [f"bob@{ASCII}"])

    def test_a_pause_does_not_decide_who_is_raised(self):
        self.type("pause --from uid:root")
        self.type("override set 500 --for 1h --sender root", 78)

    def test_set_used_refuses_what_it_does_not_know(self):
        for sender in "frist", "login:frist", "from:frist@shop.example":
            self.assertIn("no sender", self.type(f"quota set-used limit:each,sender:{sender},recipients 0", 78))
        self.type("quota set-used limit:each,sender:new,recipients 5", 78)
        self.type("quota set-used limit:each,sender:login:new,recipients 5")
        for _ in range(2):
            self.type("quota set-used limit:each,sender:new,recipients 0")

        send(self.node, "root", 3)
        send(self.node, "uid:0", 4)
        self.assertIn("uid:root,recipients, which stays", self.type("quota set-used limit:each,sender:root,recipients 1"))
        self.assertEqual([self.quota("login:root")[0], self.quota("uid:root")[0]], [1, 4])

    def test_the_search(self):
        for sender in "ann", "joanna":
            send(self.node, sender, 1)
        self.type("override set 500 --for 1h --sender hanna")
        self.assertEqual(self.search("Ann"), (["ann"], ["hanna", "joanna"]))
        self.assertEqual(self.search("hanna"), (["hanna"], []))
        self.assertEqual(self.search("jane.doe"), ([], []))
        self.assertEqual([self.get("page.json", find=name)["knows_domain"] for name in ("jane.doe", "partner.example", "a.example")],
                         [False, True, True])


class Receivers(Case):
    def test_each_spelling_in_each_command(self):
        server = serve_dns({"mx": {"gmail.com": ["smtp.google.com"]}}, self.addCleanup)
        for typed in "google", "Google", "goog":
            self.assertEqual(self.rows(typed), ["limit:google"])
        for typed in "partner", "PARTNER", UNICODE, f"@{ASCII}", "Partner.Example.":
            self.assertIn("limit:Partner", self.rows(typed))

        for domain, host in ("gmail.com", "smtp.google.com"), ("yahoo.com", "mta5.am0.yahoodns.net"), (UNICODE, "mx.example"):
            wait_for("mail", lambda to=("--domain", domain, "--host", host): self.node.ask("run", *to, "--wait", "2", "true")[0] == 0)
        for counter, spellings in (("limit:google,address:", ("google", "Google", "limit:Google", "SMTP.google.com.")),
                                   ("host:*.yahoodns.net", ("yahoo", "mta5.am0.yahoodns.net")),
                                   ("limit:Partner,messages", ("partner", UNICODE, ASCII, f"@{UNICODE}"))):
            wait_for("its history", lambda counter=counter: counter in self.type("history --json"))
            for typed in spellings:
                found = self.json("history", "--server", server, typed)["counters"]
                self.assertTrue(any(each["name"].startswith(counter) and each["hours"] for each in found), typed)
        [found] = [each["name"] for each in self.json("history", "--server", server, "gmail.com")["counters"]
                   if each["name"].startswith("limit:")]
        self.assertRegex(found, "^limit:google,address:")

        for typed, section in ("Google", '[limit "google"]'), ("PARTNER", '[limit "Partner"]'), ("Yahoo", '[host "*.yahoodns.net"]'):
            self.assertIn(section, self.type(f"explain {typed}"))
        for typed in "partner 5", "--limit partner 5", f"{UNICODE} 5 --server {server}":
            self.type(f"override set {typed} --rate messages --for 1h")
            self.assertIn("Partner", self.type("override list"))
            self.type("override clear --limit PARTNER --rate messages")
        self.type(f"pause --to @{UNICODE}")
        self.type(f"resume --to {ASCII}")
        self.assertIn('[limit "Partner"] for messages: 3 of 90', self.type("quota set-used limit:partner,messages 3"))


if __name__ == "__main__":
    unittest.main()
