# SPDX-License-Identifier: MIT
"""One table of cases for every holder of slots. services_test.py and libraries_test.py have a Sender for each holder, which asks it
as its real clients do, and talks to a receiver that counts for itself."""
import contextlib
import itertools
import json
import os
import shlex
import smtplib
import socket
import ssl
import subprocess
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from kit.gate.case import COUNTER, MX, Case, addresses, limit
from kit.gate.internet import enter, eventually, name_server
from kit.members import cluster_section, start_bridge
from kit.paths import BUILD

WAIT_S = 120  # the longest that the gate can hold a SYN
LOGIN = "bob@sender.example"
TOO_FAST = "450 4.7.28 Our system has detected an unusual rate of mail from your IP address"
MEMBERS = cluster_section({f"mta{n}": f"tcp://192.0.2.{n}:4802" for n in (1, 2, 3)})


class Sender:
    """An SMTP client with one connection at a time. connect() and send() return whether they have succeeded."""

    def __init__(self, host, name, wait_s):
        self.host, self.name, self.wait_s = host, name, wait_s
        self.recipients = 1
        self.smtp = smtplib.SMTP(local_hostname="sender.example", timeout=2 * WAIT_S)
        host.stack.callback(self.smtp.close)

    @staticmethod
    def start_holder(host):
        pass

    def may(self, step):
        """Ask the holder before "connect", "mail" or "data"."""
        return True

    def tell_reply(self, reply):
        pass

    def tell_accepted(self):
        pass

    def tell_closed(self):
        pass

    def succeeds(self, reply):
        code, text = reply
        self.tell_reply(f"{code} {text.decode()}")
        return code < 400

    def connect(self):
        try:
            with self.host.inside():
                return self.may("connect") and self.succeeds(self.smtp.connect(self.name)) and self.succeeds(self.smtp.helo())
        except ConnectionRefusedError:
            return False

    def start_tls(self, certificate):
        self.succeeds(self.smtp.docmd("STARTTLS"))
        self.smtp.sock = ssl.create_default_context(cafile=certificate).wrap_socket(self.smtp.sock, server_hostname=self.name)
        self.smtp.file = None
        return self.succeeds(self.smtp.helo())

    def send(self):
        is_sent = (self.may("mail") and self.succeeds(self.smtp.mail(LOGIN))
                   and all(self.succeeds(self.smtp.rcpt(f"{n}@slow.example")) for n in range(self.recipients))
                   and self.may("data") and self.succeeds(self.smtp.data("Hello")))
        if is_sent:
            self.tell_accepted()
        return is_sent

    def close(self):
        with contextlib.suppress(OSError):
            self.smtp.docmd("QUIT")
            self.smtp.sock.shutdown(socket.SHUT_WR)
            self.smtp.sock.recv(1)
        self.smtp.close()
        self.tell_closed()

    def deliver(self, certificate=None):
        is_sent = self.connect() and (not certificate or self.start_tls(certificate)) and self.send()
        self.close()
        return is_sent


class Pauses(Case):
    """The part of the contract that also fits clients_test.py. A subclass names its Sender in `kind`. The other attributes are all in
    which holders may differ. The cases verify them, and table_test.py compares most with the manual."""

    kind = Sender
    waits_out_a_pause = False  # its programs may have no queue, so it waits for as long as they ask
    counts_connection_as_message = False
    sees_inside_tls = True
    knows_senders = True
    knows_sender_of_queued_mail = True
    says_of_senders = "only with their option 'sender'"  # in the answer of `slotshare pause --from`; any host can have such a program
    pauses_open_connections = True
    reports_outcomes = True
    reports_queue = False

    def setUp(self):
        self.threads = self.enterContext(ThreadPoolExecutor(64))
        super().setUp()

    def prepare(self, limits, *command):
        """Create the segment, run a command of slotshare, and start the holder."""
        self.host.configure(limits)
        self.host.shell(f"slotshare run --config {self.host.config} --host unlimited.example true")
        if command:
            self.host.call("slotshare", *command)
        self.kind.start_holder(self.host)

    def prepare_with_bridge(self, limits):
        self.host.configure(limits, f"state = {self.host.folder}/state")
        os.mkdir(f"{self.host.folder}/state", 0o700)
        start_bridge(self.host.start, self.host.config)
        eventually("the bridge answers", lambda: self.host.call("slotshare", "changes")[0] == 0)
        self.kind.start_holder(self.host)

    def sender(self, wait_s=WAIT_S):
        return self.kind(self.host, MX, wait_s)

    def deliver_first_message(self):
        self.assertTrue(self.sender().deliver())

    def open_early_connection(self):
        sender = self.sender(1)
        self.assertTrue(sender.connect())
        return sender

    def pause(self, *option):
        status, answer = self.host.call("slotshare", "pause", *option)
        return status, " ".join(answer.split())

    def test_pauses(self):
        """A pause holds new mail, and the next message of an open connection. If it cannot, its answer says so."""
        self.prepare(limit(20))  # so that the slots of closed connections delay nothing
        self.deliver_first_message()
        for option, is_its_mail in ((("--from", LOGIN), True), (("--to", MX), True), (("--all-mail",), True),
                                    (("--from", "eve@sender.example"), False), (("--to", "other.example"), False)):
            with self.subTest(option):
                is_of_sender = option[0] == "--from"
                early = self.open_early_connection()
                self.assertTrue(early.send())
                status, answer = self.pause(*option)
                if is_of_sender:
                    self.assertIn(self.says_of_senders, answer)
                self.assertEqual(status, 75 if is_of_sender and "NOT" in self.says_of_senders else 0, answer)

                is_free = not is_its_mail or (is_of_sender and not self.knows_senders)
                goes_on = not self.pauses_open_connections or (is_of_sender and not self.knows_sender_of_queued_mail)
                self.assertEqual(self.sender(1).deliver(), is_free)
                self.assertEqual(self.sends_in_open_connection(early), is_free or goes_on)
                if not is_free and not self.pauses_open_connections:
                    self.assertIn("already open", answer)
                early.close()
                if self.waits_out_a_pause and not is_free:
                    self.resume_beside_waiting_mail(option)
                else:
                    self.host.shell(shlex.join(("slotshare", "resume", *option)))
                    eventually("its mail leaves", self.sender().deliver)

    def test_a_timed_pause(self):
        """On a quiet host without a bridge, nothing but the waiting program can notice that the pause is over."""
        if not self.waits_out_a_pause:
            return
        self.prepare(limit(20))
        for option in ("--from", LOGIN), ("--to", MX):
            with self.subTest(option):
                sender = self.sender(WAIT_S // 4)
                self.assertEqual(self.pause(*option, "--for", "1s")[0], 0)
                self.assertTrue(sender.deliver())

    def resume_beside_waiting_mail(self, option):
        """A program waits only for a pause that ends within its wait."""
        before = len(self.receiver.mails)
        self.assertFalse(self.threads.submit(self.sender().deliver).result(WAIT_S / 2))
        self.pause(*option, "--for", f"{WAIT_S}s")
        delivery = self.threads.submit(self.sender(2 * WAIT_S).deliver)
        self.assertRaises(TimeoutError, delivery.result, 1)
        self.host.shell(shlex.join(("slotshare", "resume", *option)))
        self.assertEqual((delivery.result(), len(self.receiver.mails)), (True, before + 1))

    @staticmethod
    def sends_in_open_connection(sender):
        try:
            return sender.send()
        except smtplib.SMTPServerDisconnected:
            return False


class Contract(Pauses):
    def is_admitted_at_once(self, sender):
        """The sender may wait twice as long, so an answer proves that the holder has not waited in vain."""
        return self.threads.submit(sender.connect).result(WAIT_S / 2)

    def expect_refusal(self):
        self.assertFalse(self.is_admitted_at_once(self.sender(1 if self.waits_out_a_pause else WAIT_S)))
        self.assertEqual((self.counter()["takes"], self.receiver.peers), (0, []))

    # ---- limits ----

    def test_a_limit_of_0(self):
        self.prepare(limit(0))
        self.expect_refusal()

    def test_closed_hours(self):
        hour = (time.gmtime().tm_hour + 12) % 24
        self.prepare(limit(2) + f"hours = {hour:02}:00-{hour:02}:30 UTC\n")
        self.expect_refusal()

    def test_a_drained_host(self):
        self.prepare(limit(2), "drain")
        self.expect_refusal()

    def test_a_drained_host_and_a_receiver_without_a_limit(self):
        self.prepare(limit(2, 'host "other.example"'), "drain")
        self.expect_refusal()

    def test_a_used_up_rate(self):
        self.prepare(f'[host "{MX}"]\ncluster_outbound_throttle_messages = 1/1d\n', "run", "--host", MX, "true")
        self.assertFalse(self.is_admitted_at_once(self.sender()))
        self.assertEqual(self.receiver.peers, [])

    def test_a_small_share(self):
        """The share can grow, so the second attempt waits, and the bridge can see that."""
        self.host.configure(MEMBERS + limit(5), node="name = mta1")
        bridge = self.host.start(f"{BUILD}/tests/cluster_segment", self.host.config, self.host.folder, COUNTER, "1",
                                 stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.assertEqual(bridge.stdout.readline(), "ready\n")
        self.kind.start_holder(self.host)
        first = self.sender()
        self.assertTrue(first.connect())
        second = self.threads.submit(self.sender().connect)
        eventually("it waits", lambda: self.counter()["waiting"] == 1)
        first.close()
        self.assertTrue(second.result())

    def test_a_health_check(self):
        """A connection without a message uses nothing of a rate of messages."""
        self.prepare(limit(1) + "cluster_outbound_throttle_messages = 5/1\n")
        time.sleep(1.5)  # in its first window, a new host counts each message with its slot
        sender = self.sender()
        for connections, messages in enumerate((0, 0, 1), 1):
            self.assertTrue(sender.connect())
            if messages:
                self.assertTrue(sender.send())
            sender.close()
            eventually("the slot is free", lambda: self.counter()["in_use"] == 0)
            self.assertEqual(self.counter(COUNTER + ",messages")["takes"], connections if self.counts_connection_as_message else messages)

    def count_a_batch(self, has_tls):
        """Send two messages with three recipients each in one connection."""
        rates = "message_rate = 1000/h\nrecipient_rate = 1000/h\n"
        self.prepare_with_bridge(limit(1) + rates + '[limit "each"]\ncount_per = sender\n' + rates)
        self.use_tls()
        sender = self.sender()
        sender.recipients = 3
        self.assertTrue(sender.connect())
        if has_tls:
            self.assertTrue(sender.start_tls(self.certificate))
        self.assertEqual([sender.send(), sender.send(), self.counter()["in_use"]], [True, True, 1])
        sender.close()
        eventually("the slot is free", lambda: self.counter()["in_use"] == 0)
        self.assertEqual([session.tls for session in self.receiver.ledger.sessions], [has_tls])

        def used(counter):
            return [self.counter(f"{counter},{unit}")["in_use"] for unit in ("messages", "recipients")]

        is_blind = self.counts_connection_as_message or (has_tls and not self.sees_inside_tls)
        self.assertEqual(used(COUNTER), [1, 1] if is_blind else [2, 6])
        self.assertEqual(used(f"limit:each,sender:{LOGIN}"), [2, 6] if self.knows_senders else [0, 0])

    def test_a_batch(self):
        self.count_a_batch(has_tls=False)

    def test_a_batch_with_tls(self):
        self.count_a_batch(has_tls=True)

    # ---- reports ----

    def test_what_status_knows(self):
        self.prepare_with_bridge(limit(2))
        self.use_tls()
        sender = self.sender()
        self.assertEqual([sender.deliver(), sender.deliver(self.certificate)], [True, True])

        def knows(field):
            status = json.loads(self.host.call("slotshare", "status", "--json")[1])
            return any(row.get(field) is not None for row in status["mail"]["limits"])

        time.sleep(3)  # so that a report that must not come has had its chance
        eventually("just those fields", lambda: (knows("deferred_percent"), knows("queued")) == (self.reports_outcomes, self.reports_queue))

    # ---- replies ----

    def test_too_many_connections_lower_the_limit(self):
        self.prepare(limit(5) + "back_off = 50% for 1h\n")
        self.receiver.greeting = "421 4.7.0 Too many concurrent connections from your address"
        sender = self.sender()
        for _ in range(3):
            self.assertFalse(sender.deliver())
        eventually("a lower limit", lambda: self.counter()["limit"] == 1)

    def test_too_fast_begins_a_pace_under_which_mail_still_leaves(self):
        self.prepare(limit(5))
        self.receiver.refuse = lambda _: TOO_FAST
        sender = self.sender()
        eventually("a pace", lambda: not sender.deliver() and self.paces())
        self.assertEqual(self.counter()["limit"], 5)
        self.receiver.refuse = None
        eventually("mail leaves", sender.deliver)

    def test_too_fast_inside_tls(self):
        self.prepare(limit(5))
        self.use_tls()
        self.receiver.refuse = lambda _: TOO_FAST
        sender = self.sender()
        while len(self.receiver.ledger.refusals) < 12 and not self.paces():
            self.assertTrue(sender.connect() and sender.start_tls(self.certificate))
            self.assertFalse(sender.send())
            sender.close()
        self.assertEqual(bool(self.paces()), self.sees_inside_tls)

    def test_other_refusals_slow_nothing(self):
        self.prepare(limit(5))
        replies = itertools.cycle(("450 4.2.0 Greylisted", "550 5.1.1 No such user", "452 4.2.2 Mailbox full"))
        self.receiver.refuse = lambda _: next(replies)
        sender = self.sender()
        for _ in range(12):
            self.assertFalse(sender.deliver())
        self.assertEqual((len(self.receiver.ledger.refusals), self.counter()["limit"], self.paces()), (12, 5, []))

    # ---- a cluster ----

    def test_three_busy_hosts_and_slow_greetings(self):
        """A slot moves on sooner than the receiver greets. Each connection carries its message all the same."""
        settings = {f"mx{n}.slow.example": each for n, each in enumerate(itertools.product((1, 2, 5), (0.5, 6)))}
        records = {name: next(addresses) for name in settings}
        self.dns.close()
        self.dns.enter_context(name_server({"a": records}))
        hosts = self.start_three_members("".join(limit(slots, f'host "{name}"') for name, (slots, _) in settings.items()))
        for host in hosts:
            self.kind.start_holder(host)

        def work(sender, messages):
            for _ in range(messages):
                eventually("a message leaves", sender.deliver)

        expected, workers = {}, []
        for name, (slots, greeting_s) in settings.items():
            receiver = self.listen(records[name], name=name, greeting_s=greeting_s)
            senders, messages = hosts * slots, 6 if greeting_s < 1 else 1
            expected[receiver] = slots, len(senders) * messages
            workers += [self.threads.submit(work, self.kind(host, name, WAIT_S), messages) for host in senders]
        for worker in workers:
            worker.result()

        for receiver, (slots, messages) in expected.items():
            with self.subTest(limit=slots, greeting_s=receiver.greeting_s):
                self.expect(messages, slots, receiver)
                self.assertEqual([session.messages for session in receiver.ledger.sessions], [1] * messages)


def main():
    enter()
    unittest.main()
