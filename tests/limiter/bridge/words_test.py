#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Without --verbose, the commands speak of the limits of the file, are short, and do not contradict themselves."""
import json
import os
import re
import shlex
import subprocess
import unittest

from kit.bridges import Cluster, wait_for
from kit.holder_report import reporting

LIMITS = """[global]
connections = 20
[limit "relay"]
hosts = relay.example
message_rate = 6/day
[limit "big"]
hosts = mx.example.com
connections = 3
[limit "hourly"]
count_per = sender
recipient_rate = 100/h
[limit "daily"]
count_per = sender
senders = bob ann
recipient_rate = 30/day
"""
JARGON = re.compile(r"\b(counters?|shares?|streams?|epochs?|digests?)\b|\b(limit|host|domain|sender):\S", re.I)
COMMAND = re.compile(r"\bslotshare \w+ [^;\n]*")  # it can have the name of a counter


class Host(unittest.TestCase):
    def begin(self, count=1, limits=LIMITS):
        self.cluster = self.enterContext(Cluster(limits, count=count, start=count > 1, session="6"))
        self.node = self.cluster.nodes[0]
        if count == 1:
            self.node.write_config(f"[node]\n{self.node.places()}{limits}")
            self.node.start()

    def type(self, line, node=None):
        return "".join((node or self.node).ask(*shlex.split(line))[1:])

    def until(self, line, text):
        return wait_for(f"{line}: {text}", lambda: text in (answer := self.type(line)) and answer)

    def change(self, line):
        wait_for(line, lambda: self.node.ask(*shlex.split(line))[0] == 0)

    def send(self, options, node=None):
        wait_for(options, lambda: (node or self.node).ask("run", *options.split(), "--wait", "5", "true")[0] == 0)

    def on_terminal(self, line, columns=500):
        command = f"stty cols {columns}; {self.node.slotshare} {line} --name {self.node.segment} --directory {self.node.directory}"
        return subprocess.run(["script", "-qec", command, "/dev/null"], stdin=subprocess.DEVNULL, capture_output=True, text=True,
                              check=True).stdout

    def reporting(self, *rows, **fields):
        return reporting(os.path.join(self.node.directory, self.node.segment), *rows, **fields)


class Words(Host):
    def assert_plain(self, *lines):
        for line in lines:
            with self.subTest(line):
                answer = self.type(line)
                self.assertIsNone(JARGON.search(COMMAND.sub("", answer)), answer)

    def play_an_ordinary_day(self):
        nodes = self.cluster.nodes
        for i in range(6):
            self.send("--host relay.example", nodes[i % len(nodes)])
        self.send("--sender bob --domain a.example --recipients 30")
        self.send("--sender ann --domain a.example", nodes[-1])
        worker = self.cluster.worker(len(nodes) - 1)
        self.cluster.take_until([worker], 3, 3)

        def all_wait():
            for options in "--host relay.example", "--sender bob --domain a.example", "--host mx.example.com":
                self.type(f"run {options} true")
            return sum(entry["kind"] == "mail-waits" for entry in self.node.status()["trouble"]) == 3
        wait_for("waiting mail", all_wait)

        questions = ("status", "explain relay", "explain big", "explain bob", "explain ann", "explain --domain b.example", "sender",
                     "sender bob", "override list", "changes", "history", "history relay", "history bob")
        self.until("history", '[limit "daily"] for recipients of each sender ')
        self.assert_plain(*questions)
        worker.close()
        self.assert_plain("override set relay 5 --rate messages --for 1h", "override set 50 --sender ann --limit daily --for 1h",
                          "override set 3 --sender bob --limit daily --for 1h", "override set 9 --scope global --for 1h",
                          "quota set-used limit:relay,messages 2", "pause --from ann", *questions,
                          "resume --from ann", "override clear --sender ann --limit daily", "changes")
        self.assertIn('[limit "daily"] for recipients of sender bob until', self.type("override list"))
        self.assertIn("\nshare ", self.type("explain --verbose big"))

    def test_overrides_name_a_sender_as_it_is_written(self):
        self.begin()
        self.send("--sender a@münchen.example --domain a.example")
        for sender in "eve", "uid:root", "a@münchen.example", "from:b@münchen.example", "c@münchen.example":
            self.change(f"pause --from {sender}")
            for line in ("override set 0 --for 1h --sender {}", "override set 5 --for 1h --limit daily --sender {}", "override list",
                         "override clear --limit daily --sender {}", "override clear --sender {}", "override clear --sender {}",
                         "override set 0 --for 1h --sender {}", "override clear --all", "changes"):
                with self.subTest(line.format(sender)):
                    answer = self.type(line.format(sender))
                    self.assertNotRegex(answer, "uid:0/|pause:")
                    if "{}" in line:
                        self.assertIn(sender, answer)
                        self.assertNotRegex(answer, "~[0-9a-f]{8}|m_")
                    else:  # only the stored names are known
                        self.assertIn(sender.replace("münchen", "xn--mnchen-3ya"), answer)
        self.assertEqual(self.type("override set 500 --for 1h --sender d@münchen.example").count("in force"), 1)

    def test_on_one_host(self):
        self.begin()
        self.play_an_ordinary_day()

    def test_on_three_hosts(self):
        self.begin(3)
        self.play_an_ordinary_day()
        self.assertIn("in force     epoch", self.type("status --verbose"))


class Titles(Host):
    LOGIN, ADDRESS = "a@münchen.example", "from:c@münchen.example"

    def test_a_typed_sender_keeps_its_letters(self):
        self.begin(1, LIMITS + '[limit "town"]\nsenders = *@münchen.example\nmessage_rate = 50/day\n')
        for typed, shown, title in ((self.LOGIN, self.LOGIN, f"login {self.LOGIN}"), ("uid:0", "uid:root", "local user root"),
                                    (self.ADDRESS, self.ADDRESS, "envelope sender c@münchen.example")):
            with self.subTest(typed):
                self.send(f"--sender {typed} --domain a.example --recipients 100")
                self.assertRegex(self.type(f"sender {typed}"), f"^sender +{title}\n")
                self.assertIn(f"of sender {shown}: 100 of 100", self.type(f"quota set-used limit:hourly,sender:{typed},recipients 100"))

                answer = self.type(f"explain {typed}")
                self.assertRegex(answer, f"^{shown}: .*WAIT")
                self.change(re.search("to stop this sender: slotshare (.*?) --name", answer)[1])
                self.assertRegex(self.type(f"explain {typed}"), f"^{shown}: mail is PAUSED")

        self.assertIn("this explains the sender from:c@münchen.example, and not the login c@münchen.example",
                      self.type("explain c@münchen.example"))
        self.assertIn("\n*@xn--mnchen-3ya.example ", self.type("sender"))

    def test_the_history_names_pauses_and_cuts_no_title(self):
        domain = "a-domain-whose-name-is-longer-than-its-column.example"
        self.begin()
        self.change("pause --from bob")
        self.change("pause --to p.example")

        def listed():
            for options in f"--domain {domain}", "--domain p.example", "--sender bob --domain a.example":
                self.type(f"run {options} true")
            answer = self.type("history")
            return all(f"\n{title} " in answer for title in (f"domain {domain}", "the pause --to p.example", "the pauses of senders"))
        wait_for("the titles", listed)

        lines = self.on_terminal("history", columns=80).splitlines()
        self.assertRegex("\n".join(lines), rf"\ndomain {domain}\n +20 +\d+ ")
        self.assertLessEqual(max(map(len, lines)), 80)


class Status(Host):
    def test_a_pipe_gets_what_a_terminal_gets(self):
        self.begin(3)
        self.change("override set big 0 --for 2d")
        self.change("pause --from eve")
        self.until("status", "3 of 3 hosts are up, with the same limits")
        wait_for("the same text", lambda: self.type("status").split() == self.on_terminal("status").split())

    def test_an_override_that_holds_mail_is_among_the_few(self):
        self.begin()
        for i in range(12):
            self.change(f"override set 500 --sender login:c{i} --for 1h")
            self.change(f"override set 4 --domain d{i}.example --for 1h")
            self.change(f"pause --from login:s{i}")
        self.change("override set relay 1 --rate messages --for 1h")

        with self.reporting({"name": "limit:relay", "queued": 9}):
            answer = self.until("status", '1         [limit "relay"] for messages until')
        self.assertIn("and 20 more: slotshare override list", answer)
        self.assertIn("2 more senders are paused", answer)
        self.assertLessEqual(len(answer.splitlines()), 30, answer)

        verbose = self.type("status --verbose")
        self.assertEqual((verbose.count("\noverride "), verbose.count("PAUSED: ")), (25, 12))

    def test_mail_that_cannot_leave_is_no_empty_queue(self):
        self.begin()
        with self.reporting():
            self.until("status", "No mail waits")
        with self.reporting(warnings=[{"about": "limit:daily,sender:bob,recipients", "sender": "bob", "text": "A1 cannot leave"}]):
            wait_for("the warning", lambda: "warnings" in self.node.status()["mail"])
            self.assertNotIn("No mail waits", self.type("status"))


class Senders(Host):
    def test_the_limit_with_least_left_is_listed_and_offered(self):
        self.begin(3, LIMITS.replace('"hourly"', '"a-hourly"'))
        self.send("--sender bob --domain a.example --recipients 30", self.cluster.nodes[2])

        def listed():
            return [(limit["section"], limit["used"], limit["left"])
                    for sender in json.loads(self.type("sender --json"))["senders"] for limit in sender["limits"]]
        wait_for("the daily limit", lambda: listed() == [("daily", 30, 0)])
        self.assertEqual(re.findall(r"to raise .*--limit (\S+)", self.until("sender bob", "none left")), ["daily"])


class Contradictions(Host):
    def clear_without_the_rate(self):
        self.change("override set relay 5 --rate messages --for 1h")
        answer = self.type("override clear relay")
        self.assertRegex(answer, "no override of .* for open connections\nthe rate of messages is still overridden")
        self.change(re.search("end that: slotshare (.*) --name", answer)[1])
        self.assertNotIn("in force", self.until("changes relay", "override cleared\n  done\n"))

    def test_clear_on_one_host(self):
        self.begin()
        self.clear_without_the_rate()

    def test_clear_in_a_cluster(self):
        self.begin(3)
        self.clear_without_the_rate()

    def test_an_unknown_address_is_explained_as_a_sender(self):
        self.begin()
        self.send("--sender bob@shop.example --domain a.example")
        self.assertIn("a new SENDER", self.type("explain customer@far.example"))
        self.assertNotIn("a new SENDER", self.type("explain bob@shop.example"))

    def test_the_pause_of_a_login_spares_the_local_user(self):
        self.begin()
        self.send("--sender root --domain a.example --recipients 100")
        self.assertIn("pause --from login:root", self.type("explain login:root"))

    def test_clear_finds_the_override_of_a_senders_own_limit(self):
        self.begin(1, LIMITS + '[limit "eves"]\nsenders = eve\nrecipient_rate = 30/day\n')
        self.change("override set 0 --sender eve --limit eves --for 1h")
        self.change("override clear --sender eve")
        self.assertNotIn("eve", self.type("override list"))

    def test_clear_ends_all_overrides_of_a_sender(self):
        self.begin(3, LIMITS + '[limit "eves"]\nsenders = eve\nrecipient_rate = 30/day\n')
        for sender, limit in ("eve", "eves"), ("eve", "hourly"), ("ann", "hourly"):
            self.change(f"override set 50 --sender login:{sender} --limit {limit} --for 1h")
        self.assertEqual(self.node.ask("override", "clear", "--sender", "eve")[0], 0)
        self.assertRegex(self.type("override list"), r"^(?!(?s:.*)eve)(?s:.*)sender ann")

    def clear_names_what_is_left(self, count):
        self.begin(count, LIMITS + '[limit "shops"]\ncount_per = sender_domain\nsenders = *@shop.example\nmessage_rate = 70/h\n'
                   '[limit "own"]\nsenders = ann\nmessage_rate = 70/h\n')
        for sender, options, other in (("ann", "--limit hourly", "500 --sender ann --limit daily"),
                                       ("ann", "--limit hourly", "5 --sender ann --limit own"),
                                       ("ann", "--limit hourly", "0 --limit own"),
                                       ("ann", "", "5 --limit daily --rate recipients"),
                                       ("ann", "", "0 --limit hourly"),
                                       ("login:a@shop.example", "", "5 --sender *@shop.example")):
            with self.subTest(other):
                self.change(f"override set {other} --for 1h")
                self.change(f"override set 7 --sender {sender} --limit hourly --for 1h")
                answer = self.type(f"override clear --sender {sender} {options}")
                self.assertNotIn("of the file again", answer)
                [command] = re.findall(r"is still set to \d+; end that:\n +slotshare (.*) --name", answer)
                self.change(command)
                self.until("override list", "none")

        self.change("override set 5 --limit daily --rate recipients --for 1h")
        self.change("override set 7 --sender eve --for 1h")
        self.assertIn("eve has the limit of the file again", self.type("override clear --sender eve"))
        self.assertEqual([self.node.ask("override", "clear", "--sender", "ann", *more)[0] for more in ([], ["--all"])], [78, 64])
        self.assertIn('[limit "daily"]', self.type("override list"))

    def test_clear_names_what_is_left_on_one_host(self):
        self.clear_names_what_is_left(1)

    def test_clear_names_what_is_left_in_a_cluster(self):
        self.clear_names_what_is_left(3)

    def test_a_long_pause_has_its_end(self):
        self.begin()
        self.assertRegex(self.type("pause --from eve --for 340d"), "^Paused until (?!you)")
        self.assertRegex(self.type("status"), "^PAUSED: --from eve, until ")


if __name__ == "__main__":
    unittest.main()
