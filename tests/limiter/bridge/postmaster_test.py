#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""`slotshare notify` beside real bridges: what it pauses, and what it mails. The holders' reports are given, and a script
stands in for sendmail."""
import email
import email.policy
import json
import os
import signal
import subprocess
import unittest
from pathlib import Path

from kit.bridges import Cluster, wait_for
from kit.holder_report import reporting

EACH = '[limit "each"]\ncount_per = sender\nsenders = !exempt\nrecipient_rate = 200/h\n'
NOTIFY = "[defaults]\nnotify = postmaster@example.org\n"
SENDMAIL = """#!/bin/sh
[ ! -e "$0.broken" ] || { echo "sendmail: fatal: the disk is full" >&2; exit 75; }
{ echo "X-Arguments: $*"; /bin/cat; } >"$0.$$.part" && /bin/mv "$0.$$.part" "$0.$$.mail"
"""


def fates(name, accepted=0, unknown=0, rejected=0):
    return {"name": name, "fates": [accepted, unknown, 0, rejected]}


def flood(name, oldest_s=600):
    row = f"limit:each,sender:{name}"
    rate = {"counter": f"{row},recipients", "of": row, "limit": 200, "window_s": 3600, "used": 200, "retry_s": 9, "recipients": True}
    return {"name": row, "queued": 900, "recipients": 900, "oldest_s": oldest_s, "rates": [rate]}


def report(node, *rows, **fields):
    return reporting(os.path.join(node.directory, node.segment), *rows, **fields)


class Case(unittest.TestCase):
    def begin(self, limits, hosts=1):
        self.cluster = self.enterContext(Cluster(limits, session="6", count=hosts, start=False))
        self.nodes, self.services = self.cluster.nodes, {}
        self.node = self.nodes[0]
        self.sendmail = Path(self.cluster.directory, "sendmail")
        self.sendmail.write_text(SENDMAIL)
        self.sendmail.chmod(0o755)
        self.path = self.cluster.directory

        if hosts == 1:
            self.write_limits(limits)
        for node in self.nodes:
            node.start()
        for node in self.nodes:
            wait_for("all is well but the service", lambda node=node: set(self.kinds(node)) == {"notify"})
        for node in self.nodes:
            self.serve(node)
        for node in self.nodes:
            wait_for("all is well", lambda node=node: not self.kinds(node))
        self.rounds(4)
        self.take_mail()  # of the services that had not started yet

    def write_limits(self, limits):
        self.node.write_config(f"[node]\n{self.node.places()}counters = 1024\nslots = 4096\nowners = 64\n{limits}")

    def command(self, node, *words):
        return [node.slotshare, "notify", "--name", node.segment, "--directory", node.directory, *words]

    def serve(self, node):
        self.services[node] = service = subprocess.Popen(self.command(node, "--every", "0.1", "--state", node.state),
                                                         env={**os.environ, "PATH": self.path}, stderr=subprocess.DEVNULL)
        self.addCleanup(service.wait)
        self.addCleanup(service.kill)

    def end_service(self, node):
        service = self.services.pop(node)
        service.kill()
        service.wait()

    def send_test(self):
        done = subprocess.run(self.command(self.node, "--test"), env={**os.environ, "PATH": self.path}, capture_output=True, text=True)
        return done.returncode, done.stdout + done.stderr

    def rounds(self, count=6):
        """Wait until each service has made so many rounds. Each ends by writing its report."""
        files = [Path(node.directory, f"{node.segment}.notifier") for node in self.services]
        for _ in range(count):
            before = {file: file.exists() and file.stat().st_mtime_ns for file in files}
            wait_for("a round", lambda before=before: all(file.exists() and file.stat().st_mtime_ns != before[file] for file in files))

    def kinds(self, node=None):
        return sorted(entry["kind"] for entry in (node or self.node).status()["trouble"] if entry["level"] != "note")

    def pauses(self, node=None):
        return sorted(pause["pause"] for pause in (node or self.node).status()["pauses"])

    def take_mail(self):
        files = sorted(Path(self.cluster.directory).glob("*.mail"), key=lambda file: file.stat().st_mtime_ns)
        mail = [email.message_from_bytes(file.read_bytes(), policy=email.policy.default) for file in files]
        for file in files:
            file.unlink()
        return mail

    def one_mail(self):
        """Wait for a mail, and check that no other follows."""
        mail = wait_for("a mail", self.take_mail)
        self.rounds()
        mail += self.take_mail()
        self.assertEqual(len(mail), 1, [one["Subject"] for one in mail])
        return mail[0]

    def no_mail(self):
        self.rounds()
        self.assertEqual([one["Subject"] for one in self.take_mail()], [])


class Pauses(Case):
    def end_of_alarms(self):
        """A real holder ends a paused sender's alarm. That of a removed report lasts a moment, and would pause again."""
        wait_for("the end of the alarms", lambda: not self.kinds())
        self.rounds(2)

    def test_only_a_login_or_user_under_that_limit_is_paused(self):
        self.begin(EACH + "pause_when = rejected\n" + NOTIFY)
        hacked = [fates(name, 30, 170) for name in ("eve@shop.example", "uid:4242", "from:boss@shop.example", "exempt")]
        with report(self.node, flood("news"), senders=[*hacked, fates("news", 180, 20), fates("blocked", 0, 20, 180)]):
            wait_for("the pauses", lambda: len(self.pauses()) >= 2)
            self.rounds()
            self.assertEqual(self.pauses(), ["--from login:eve@shop.example", "--from uid:4242"])
            self.assertEqual(self.kinds(), ["flood"] + ["rejected"] * 4)

            text = "".join(one.get_content().split("Also at present:")[0] for one in self.take_mail())
            self.assertEqual(text.count("PAUSED: --from uid:4242; by pause_when: within an hour, 170 recipients were unknown, and 30 "
                                        "accepted; to end the pause: slotshare resume --from uid:4242"), 1, text)
            self.assertIn("results  in the last hour, or since a restart, 180 recipients were accepted, and 20 rejected; "
                          "at least 20 of those do not exist\n",
                          self.node.ask("sender", "news")[1])

        self.end_of_alarms()
        self.assertEqual(self.node.ask("resume", "--from", "eve@shop.example")[0], 0)
        self.assertEqual(self.pauses(), ["--from uid:4242"])

    def test_one_resume_also_ends_the_automatic_pause(self):
        self.begin(EACH + "pause_when = rejected\n" + NOTIFY)
        with report(self.node, senders=[fates("eve@shop.example", 30, 170)]):
            self.assertIn("PAUSED", self.one_mail().get_content())
        self.end_of_alarms()
        self.no_mail()  # the end of the alarm would read like an all-clear

        self.assertEqual(self.node.ask("pause", "--from", "eve@shop.example")[0], 0)
        self.assertEqual(len(self.pauses()), 2)
        self.assertEqual(self.node.ask("resume", "--from", "eve@shop.example")[0], 0)
        self.assertEqual(self.pauses(), [])

    def test_nobody_is_paused_without_the_option(self):
        self.begin(EACH + NOTIFY)
        with report(self.node, flood("eve"), senders=[fates("eve", 30, 170)]):
            self.assertRegex(self.one_mail()["Subject"], r"^slotshare on .*: WARNING: sender eve floods the queue \(and 1 more\)$")
            self.assertEqual(self.pauses(), [])

    def test_a_flood_pauses_once_and_a_new_flood_again(self):
        self.begin(EACH + "pause_when = flood\n")
        with report(self.node, flood("eve")):
            wait_for("the pause", self.pauses)
            self.assertIn("a flood: 900 messages wait", self.node.status()["pauses"][0]["reason"])
            self.assertEqual(self.node.ask("resume", "--from", "login:eve")[0], 0)
            self.rounds()
            self.end_service(self.node)
            self.serve(self.node)
            self.rounds()
            self.assertEqual((self.kinds(), self.pauses()), (["flood"], []))
        with report(self.node, flood("eve", oldest_s=0)):
            wait_for("the next pause", self.pauses)

    def test_half_of_the_pauses_are_left_to_the_operator(self):
        self.begin(EACH + "pause_when = rejected\n")
        for first in range(0, 140, 20):
            with report(self.node, senders=[fates(f"eve{n}", 0, 50) for n in range(first, first + 20)]):
                wait_for("the pauses", lambda first=first: len(self.pauses()) >= min(first + 20, 128))
                self.rounds(3)
        self.assertEqual(len(self.pauses()), 128)


class Notices(Case):
    def test_a_problem_begins_and_ends(self):
        self.begin(EACH + NOTIFY)
        with report(self.node, unreachable_s=60):
            mail = self.one_mail()
            self.assertEqual([mail[name] for name in ("X-Arguments", "To", "Auto-Submitted")],
                             ["-i -- postmaster@example.org", "postmaster@example.org", "auto-generated"])
            self.assertRegex(mail.get_content(), r"\nWARNING: Postfix reaches no receiver since .*; no mail leaves; check DNS")
            self.end_service(self.node)
            self.serve(self.node)
            self.no_mail()
        self.assertRegex(self.one_mail()["Subject"], "ended: Postfix reaches no receiver$")

    def test_a_state_of_format_1_opens(self):
        self.begin(EACH + NOTIFY)
        self.end_service(self.node)
        Path(self.node.state, "mta1.notified").write_text(
            '{"format":1,"told":{"unreachable  ":{"kind":"unreachable","level":1,"what":"as it was","is_mine":true}},'
            '"floods":{"eve":{"seen_at":1800000000,"paused_at":1800000000}},"due_at":0}')
        self.serve(self.node)
        self.assertRegex(self.one_mail()["Subject"], "ended: as it was")

    def test_a_dead_bridge_and_a_broken_file_are_reported(self):
        self.begin(EACH + NOTIFY)
        self.node.kill(signal.SIGKILL)
        self.assertRegex(self.one_mail()["Subject"], "the bridge does not run$")
        self.write_limits(EACH + "nonsense\n")
        self.assertRegex(self.one_mail()["Subject"], r"\.ini is not loaded$")

    def test_a_quota_runs_low(self):
        others = '[limit "relay"]\nmessage_rate = 10/day\n[limit "hour"]\nmessage_rate = 10/h\n'
        self.begin(EACH.replace("200/h", "10/day") + others + NOTIFY)

        def send(count):
            for _ in range(count):
                self.assertEqual(self.node.ask("run", "--host", "mx.example.com", "--sender", "bob", "--wait", "60", "true")[0], 0)

        send(8)
        self.no_mail()
        send(1)
        mail = self.one_mail()
        self.assertRegex(mail["Subject"], r": limit:relay,messages: nine tenths of the quota are used$")
        self.assertIn("9 of 10 used within 1d", mail.get_content())
        send(1)
        self.no_mail()

    def test_a_crowd_of_problems_makes_one_mail(self):
        self.begin(EACH + NOTIFY)
        with report(self.node, *(flood(f"eve{n}") for n in range(20))):
            self.assertRegex(self.one_mail()["Subject"], r"\(and 19 more\)$")
            with report(self.node, *(flood(f"mallory{n}") | {"queued": 5000} for n in range(20)), number=1):
                wait_for("the table shows others", lambda: "mallory0 floods" in self.node.ask("status")[1])
                self.no_mail()

    def test_outsiders_write_no_header(self):
        self.begin(EACH + NOTIFY)
        name = "=?utf-8?b?SGk=?=\r\nBcc: spy@example.net\n\n.\nüber"
        with report(self.node, refusing=[{"name": name, "reply": name, "for_s": 200}]):
            mail = self.one_mail()
        self.assertEqual(mail.keys(), ["X-Arguments", "To", "Subject", "Auto-Submitted", "MIME-Version", "Content-Type",
                                       "Content-Transfer-Encoding"])
        self.assertRegex(mail["Subject"], r"WARNING: _\?utf-8\?b\?SGk_\?_\?\?Bcc: spy@example.net[?.]+ber accepts no mail$")
        self.assertNotIn("\nBcc", mail.get_content())

    def test_a_mail_that_fails_is_a_problem_and_is_repeated(self):
        self.begin(EACH + NOTIFY)
        self.assertEqual(self.send_test()[0], 0)
        self.assertRegex(self.one_mail()["Subject"], ": a test$")

        broken = Path(f"{self.sendmail}.broken")
        broken.touch()
        self.assertEqual(self.send_test(), (69, f"slotshare notify: {self.sendmail} has failed with the status 75: "
                                                "sendmail: fatal: the disk is full\n"))
        with report(self.node, unreachable_s=60):
            wait_for("the warning", lambda: self.kinds() == ["notify", "unreachable"])
            broken.unlink()
            self.assertRegex(self.one_mail()["Subject"], "reaches no receiver$")
            wait_for("its end", lambda: self.kinds() == ["unreachable"])

        self.assertRegex(self.one_mail()["Subject"], ": ended: ")
        broken.touch()
        with report(self.node, unreachable_s=60):
            wait_for("the warning", lambda: self.kinds() == ["notify", "unreachable"])
        wait_for("its end, because nothing is left to tell", lambda: not self.kinds())

    @unittest.skipIf(os.path.exists("/usr/sbin/sendmail"), "this machine has a mailer")
    def test_a_host_without_a_mailer_says_so(self):
        self.begin(EACH + NOTIFY)
        self.sendmail.unlink()
        status, text = self.send_test()
        self.assertEqual(status, 69)
        self.assertIn("this host has no sendmail", text)
        wait_for("the warning", lambda: "notices cannot be sent; " in self.node.ask("status")[1].replace(" since", ";"))

    def test_a_test_needs_an_address(self):
        self.begin(EACH + "pause_when = rejected\n")
        self.assertEqual(self.send_test()[0], 78)
        self.write_limits(EACH + NOTIFY)
        self.assertIn("pause_when of [limit \"each\"]", self.node.ask("reload", self.node.config)[1])
        self.assertEqual(self.node.ask("pause", "--to", "far.example")[0], 0)  # this compiles the limits in force again
        self.assertEqual(self.send_test()[0], 0)


class InACluster(Case):
    def test_one_host_acts_for_all(self):
        self.begin(EACH + "pause_when = rejected\n" + NOTIFY, hosts=3)
        first, second, third = self.nodes

        with report(third, senders=[fates("eve", 2, 12), fates("news", 300)]):
            wait_for("the figures", lambda: json.loads(first.ask("sender", "--json", "news")[1])["senders"][0]["seen"])
            with report(second, senders=[fates("eve", 2, 12), fates("news", 0, 25)]):
                for node in self.nodes:
                    wait_for("the pause", lambda node=node: self.pauses(node) == ["--from login:eve"])
                self.assertRegex(self.one_mail()["Subject"], "^slotshare on mta1: PAUSED: --from login:eve")
            wait_for("the end of the alarm", lambda: not self.kinds(first))
            self.no_mail()

        self.end_service(first)
        mail = self.one_mail()
        self.assertRegex(mail["Subject"], "^slotshare on mta2: WARNING: mta1: slotshare notify does not run$")
        self.assertRegex(mail.get_content(), "Also at present:\\s+note: PAUSED: --from login:eve")
        self.serve(first)
        self.assertRegex(self.one_mail()["Subject"], "^slotshare on mta2: ended: mta1: slotshare notify does not run$")

        for node in self.nodes:
            node.reload(self.cluster.config_of(node, EACH + NOTIFY.replace("postmaster", "abuse")))
        wait_for("the new address", lambda: "abuse@example.org" in self.send_test()[1])
        self.take_mail()

        first.kill()
        subjects = []
        wait_for("both mails", lambda: subjects.extend(one["Subject"] for one in self.take_mail()) or (
            "slotshare on mta1: CRITICAL: mta1: the bridge is dead" in subjects and any("mta2: WARNING" in one for one in subjects)))

    def test_a_member_without_its_bridge_only_tells(self):
        """Its pause would hold on no other host, and rest on its own figures."""
        self.begin(EACH + "pause_when = rejected\n" + NOTIFY, hosts=3)
        third = self.nodes[2]
        third.kill()
        with report(third, senders=[fates("eve", 2, 40)]):
            texts = []
            wait_for("the alarm", lambda: texts.extend(one.get_content() for one in self.take_mail()) or "sends mostly" in "".join(texts))
            self.rounds()
        self.assertNotIn("PAUSED", "".join(texts + [one.get_content() for one in self.take_mail()]))


if __name__ == "__main__":
    unittest.main()
