#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""slotshare-socket: its line protocol, and that it releases slots."""
import contextlib
import ctypes
import os
import random
import re
import resource
import select
import shutil
import signal
import socket
import subprocess
import sys
import time
import unittest
import uuid

from kit.support import BUILD, CONFIG, HOST, SLOTSHARE, Case, eventually

SERVICE = os.path.join(BUILD, "bin", "slotshare-socket")
LAYOUT = 8  # offset of its number in a segment
CLIENT = """\
import socket, sys
s = socket.socket(socket.AF_UNIX); s.connect(sys.argv[1])
s.sendall(sys.argv[2].encode() + b"\\n"); s.shutdown(socket.SHUT_WR)
print(s.makefile().read(), end="", flush=True); s.close(); sys.stdin.read()
"""


class Client:
    """A connection to the service."""

    def __init__(self, path):
        self.socket = socket.socket(socket.AF_UNIX)
        try:
            self.socket.connect(path)
        except OSError:
            self.socket.close()
            raise
        self.socket.settimeout(60)
        self.file = self.socket.makefile("r", encoding="utf-8")

    def send(self, text):
        self.socket.sendall(text.encode() + b"\n")

    def receive(self):
        return self.file.readline().rstrip("\n")

    def ask(self, text):
        self.send(text)
        return self.receive()

    def close(self):
        self.file.close()
        self.socket.close()


class SocketTest(Case):
    """One service, one segment of one host: two slots on HOST."""

    def setUp(self):
        super().setUp()
        self.socket = self.path("socket")
        self.service = self.start_service()

    def start_service(self, config=CONFIG):
        with contextlib.suppress(FileNotFoundError):
            os.unlink(self.socket)
        options = ["--config", self.config(config)] if config else []
        service = self.start(SERVICE, "--socket", self.socket, *options, stderr=subprocess.PIPE)
        eventually("the service listens", lambda: os.path.exists(self.socket) and self.answers())
        return service

    def answers(self):
        try:
            Client(self.socket).close()
            return True
        except (FileNotFoundError, ConnectionRefusedError, PermissionError):
            return False

    def connect(self):
        client = Client(self.socket)
        self.addCleanup(client.close)
        return client

    def full(self):
        """A client that holds both slots."""
        client = self.connect()
        for _ in range(2):
            self.assertRegex(client.ask(f"take host={HOST}"), r"^ok \d+$")
        return client

    def test_take_and_give(self):
        client = self.connect()
        self.assertEqual(client.ask(f"look host={HOST}"), "yes")
        first = client.ask(f"take binding=b domain=d.example host={HOST}").split()
        self.assertEqual(first[0], "ok")
        second = client.ask(f"take host={HOST}").split()
        self.assertEqual(self.in_use(), 2)
        self.assertEqual(client.ask(f"look host={HOST}"), "no")
        self.assertEqual(client.ask(f"look host={HOST},other.example"), "yes")
        self.assertEqual(client.ask(f"look host={HOST} waiters=1"), "yes")
        self.assertEqual(client.ask(f"take host={HOST}"), "full")
        self.assertEqual(client.ask(f"give id={first[1]}"), "ok")
        self.assertEqual(client.ask(f"give id={first[1]}"), "error no such slot")
        self.assertEqual(self.in_use(), 1)
        self.assertEqual(self.connect().ask(f"give id={second[1]}"), "error no such slot")
        self.assertEqual(client.ask("give untied"), "ok")
        self.assertEqual(self.in_use(), 0)

    def test_keep_and_waiters(self):
        holder, other = self.connect(), self.connect()
        first, second = (holder.ask(f"take host={HOST}").split()[1] for _ in range(2))
        self.assertEqual([holder.ask(f"keep id={first}{word}") for word in ("", " idle")], ["yes", "yes"])
        self.assertEqual((other.ask(f"keep id={first}"), other.ask(f"waiters host={HOST}")), ("no", "ok 0"))

        other.send(f"take host={HOST} wait=600")
        eventually("it waits", lambda: holder.ask(f"waiters host={HOST}") == "ok 1")
        self.assertEqual([holder.ask(f"keep id={first}{word}") for word in ("", " idle")], ["wanted", "wanted"])
        holder.ask(f"give id={second}")
        self.assertRegex(other.receive(), r"^ok \d+$")
        eventually("a served waiter is forgotten", lambda: holder.ask(f"keep id={first}") == "yes")
        self.assertEqual([holder.ask(f"keep id={first} idle") for _ in range(3)], ["yes"] * 3)

        self.assertEqual(other.ask(f"take host={HOST}"), "full")
        self.assertEqual([holder.ask(f"keep id={first}{word}") for word in (" idle", " idle", "")], ["yes", "wanted", "yes"])
        self.assertEqual(self.call(SLOTSHARE, "override", "--host", HOST, "set", "0", "--for", "1h")[0], 0)
        self.assertEqual(holder.ask(f"keep id={first}"), "no")

    def test_a_refusal_at_one_limit_ends_no_idle_connection_at_another(self):
        holder = self.start_quota(f'[host "{HOST}"]\nconnections = 1\n[host "other.example"]\nconnections = 1\n')
        first, second = (holder.ask(f"take host={host} wait=60").split()[1] for host in (HOST, "other.example"))
        self.assertEqual([holder.ask(f"keep id={each} idle") for each in (first, second)], ["yes", "yes"])
        self.assertEqual(self.connect().ask(f"take host={HOST}"), "full")
        self.assertEqual([holder.ask(f"keep id={each} idle") for each in (first, first, second)], ["yes", "wanted", "yes"])

    def test_messages_get_a_rate_in_the_order_of_their_requests(self):
        clients = [self.start_quota(f'[host "{HOST}"]\nmessage_rate = 1/s\n'), self.connect()]
        for client in clients:
            self.assertRegex(client.ask(f"take host={HOST} wait=60"), "^ok")
        old, new = clients
        self.assertEqual(old.ask("send wait=60"), "ok")
        new.send("send wait=60")
        self.connect().ask("hello")  # by then, the service has read that request
        self.assertEqual(old.ask("send wait=60"), "ok")
        self.assertEqual(select.select([new.socket], [], [], 0)[0], [new.socket])

    def test_a_look_reclaims_the_slots_of_dead_processes(self):
        """A client that is told "no" does not try, so nothing else would reclaim them."""
        client = self.connect()
        self.assertEqual(client.ask(f"look host={HOST}"), "yes")
        holders = [self.hold() for _ in range(2)]
        self.assertEqual(client.ask(f"look host={HOST}"), "no")
        for holder in holders:
            holder.kill()
            holder.stdin.close()
        eventually("a slot is free", lambda: client.ask(f"look host={HOST}") == "yes")

    def test_a_client_ends_while_a_new_keeper_has_its_descriptor(self):
        """A keeper has all descriptors in its first moments. Here, this process takes its part."""
        pidfd_getfd, client = 438, self.connect()
        self.assertRegex(client.ask("hello"), "^ok ")
        process = os.pidfd_open(self.service.pid)
        self.addCleanup(os.close, process)
        copies = [ctypes.CDLL(None).syscall(pidfd_getfd, process, int(fd), 0)
                  for fd in os.listdir(f"/proc/{self.service.pid}/fd")]
        if max(copies) < 0:
            self.skipTest("pidfd_getfd() is not allowed")
        for copy in set(copies) - {-1}:
            self.addCleanup(os.close, copy)
        other = self.connect()
        self.assertRegex(other.ask("hello"), "^ok ")
        client.close()
        for _ in range(5):
            self.assertRegex(other.ask("hello"), "^ok ")

    def start_quota(self, limits):
        """Start again with a bridge, which knows that nothing of a quota is used yet."""
        self.service.terminate()
        self.service.wait()
        for name in ("slotshare.seg", "slotshare.lock"):
            with contextlib.suppress(FileNotFoundError):
                os.unlink(self.path(name))
        config = self.write("quota.ini", f"[node]\ndirectory = {self.folder}\nstate = {self.folder}\n{limits}")
        self.start(os.path.join(BUILD, "bin", "slotshare-bridge"), "--config", config, "--found", stderr=subprocess.DEVNULL)
        self.service = self.start_service(None)
        client = self.connect()
        eventually("the quota has room", lambda: client.ask("look domain=warm.example") == "yes")
        return client

    def test_an_attempt_that_was_given_up_counts_nothing(self):
        client = self.start_quota('[limit "q"]\ndomains = *.example\ncluster_outbound_throttle_messages = 1/1h\n')
        take = "take attempt domain=d.example wait=60"
        for ask_before, given_up in ((take, "send"), ("hello", f"{take} send")):
            impatient = self.connect()
            self.assertRegex(impatient.ask(ask_before), "^ok ")
            self.service.send_signal(signal.SIGSTOP)
            os.waitid(os.P_PID, self.service.pid, os.WSTOPPED)
            impatient.send(given_up)
            impatient.close()
            self.service.send_signal(signal.SIGCONT)
            self.assertRegex(self.connect().ask("hello"), "^ok ")  # so the service has read the older client
        self.assertIn("due=", client.ask(take))

    def test_an_attempt_counts_its_message_once(self):
        client = self.start_quota('[limit "q"]\ndomains = *.example\ncluster_outbound_throttle_messages = 2/1h\n')
        take = "take attempt domain=d.example"
        for _ in range(3):  # addresses that cannot be reached
            key = re.fullmatch(r"ok \d+ due=(\w+)", client.ask(f"{take} wait=60"))[1]
            client.ask("give untied")
        for _ in range(2):
            self.assertIn("due=", client.ask(f"{take} wait=60"))
        self.assertRegex(client.ask(take), r"^full 0 limit=\w+$")  # both have reserved their room
        waiter = self.connect()
        waiter.send(f"{take} wait=60")
        self.assertEqual(client.ask("send wait=60"), "ok")
        client.ask("give untied")
        self.assertIn("due=", waiter.receive())
        self.assertEqual(waiter.ask("send wait=60"), "ok")
        self.assertRegex(client.ask(f"{take} wait=60"), r"^full [1-9]\d{6} limit=\w+$")
        self.assertRegex(client.ask(f"{take} counted={key}"), rf"^ok \d+ counted={key}$")

    def test_nobody_waits_for_a_closed_limit(self):
        client = self.connect()
        self.assertEqual(client.ask(f"look host={HOST}"), "yes")  # so the service has created the segment
        self.assertEqual(self.call(SLOTSHARE, "override", "--host", HOST, "set", "0", "--for", "1h")[0], 0)
        self.assertEqual(client.ask(f"look host={HOST} waiters=2 wait=5"), "no")
        answers = {client.ask(f"take attempt domain=d{i}.example host={HOST} wait=600") for i in range(2)}
        self.assertRegex(" | ".join(answers), r"^full 0 limit=\w+ closed$")

    def test_a_delivery_that_is_older_than_the_service_is_refused(self):
        client = self.connect()
        self.assertRegex(client.ask(f"take attempt host={HOST} wait=600 age=86400"), "^full ")
        eventually("the service is older", lambda: client.ask(f"take attempt host={HOST} age=1").startswith("ok "))

    def test_an_attempt_does_not_join_a_crowd(self):
        client = self.full()
        self.connect().send(f"take attempt host={HOST} wait=600 waiters=1")
        eventually("one client waits", lambda: client.ask(f"look host={HOST} waiters=1") == "no")
        self.assertRegex(client.ask(f"take attempt host={HOST} wait=600 waiters=1"), r"^full 0 limit=\w+$")

    def test_refused_clients_are_told(self):
        self.assertRegex(self.connect().ask("hello"), "^ok ")
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        if hard < 5000:
            self.skipTest("too few descriptors")
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 5000), hard))
        for _ in range(4095):
            self.connect()
        self.assertRegex(self.connect().receive(), "^error .* table of clients is full")
        self.assertIn(b"4096 clients are connected", self.service.stderr.readline())

    def test_send(self):
        """One message per second. A refused message releases the slot that was acquired for it."""
        self.service.terminate()
        self.service.wait()
        os.unlink(self.path("slotshare.seg"))
        self.start_service(f'[host "{HOST}"]\ncluster_max_outbound_connections = 1000\n'
                           "cluster_outbound_throttle_messages = 1\n")
        client, answers = self.connect(), []

        def take():
            answers.append(client.ask(f"take host={HOST} send"))
            return answers[-1]

        self.assertEqual(client.ask("send"), "error no such slot")
        eventually("a message can go", lambda: take().startswith("ok "))
        eventually("another one must wait", lambda: re.fullmatch(r"full \d+", take()))
        self.assertEqual(self.in_use(), sum(answer.startswith("ok ") for answer in answers))
        eventually("the next can go", lambda: client.ask("send") == "ok")
        eventually("another one must wait", lambda: client.ask("send").startswith("full "))
        eventually("a look shows it", lambda: client.ask("send") != "ok" and
                   client.ask(f"look host={HOST}") == "no")

    def test_recipients(self) -> None:
        """A message takes all its recipients, or waits whole."""
        self.service.terminate()
        self.service.wait()
        os.unlink(self.path("slotshare.seg"))
        self.start_service(f'[host "{HOST}"]\noutbound_throttle_recipients = 20/1\n'
                           '[domain "late"]\noutbound_throttle_recipients = 20/3600\n')
        client = self.connect()
        for _ in range(2):
            self.assertRegex(client.ask(f"take host={HOST} recipients=15 wait=50"), r"^ok ")
        self.assertRegex(client.ask("take domain=late recipients=15 wait=50"), r"^full 3\d{6}$")
        for request in (f"take host={HOST} wait=50", "send"):
            self.assertRegex(client.ask(f"{request} recipients=21"), r"^full 60000 host:.* has 21 .* fewer at a time")
        self.assertEqual(client.ask("send recipients=0"), "error invalid: recipients=0")
        eventually("another 20 can go", lambda: client.ask("send recipients=20") == "ok")

    def test_looks(self) -> None:
        client = self.connect()
        for domain in "a", "b", "a":
            client.ask(f"look domain={domain} message=m")
        self.assertEqual([client.ask(f"looks domain={domain} message=m") for domain in "abc"], ["ok 2", "ok 1", "ok 0"])
        self.call(sys.executable, "-c", CLIENT, self.socket, "look domain=a message=m")  # another delivery
        self.assertEqual(client.ask("looks domain=a message=m"), "ok 1")

    def test_rate(self):
        """A refusal says when the next connection may begin."""
        self.service.terminate()
        self.service.wait()
        os.unlink(self.path("slotshare.seg"))
        self.start_service(f'[host "{HOST}"]\ncluster_outbound_throttle_connections = 1/2\n')
        client = self.connect()
        eventually("a connection can begin",
                   lambda: client.ask(f"take host={HOST}").startswith("ok "))
        eventually("another one must wait",
                   lambda: re.fullmatch(r"full \d+", client.ask(f"take host={HOST}")))

    def test_no_wait_for_a_late_rate(self) -> None:
        """As Exim asks. In a new segment, a rate has room when its time has passed."""
        self.service.terminate()
        self.service.wait()
        os.unlink(self.path("slotshare.seg"))
        self.start_service(f'[host "{HOST}"]\ncluster_outbound_throttle_connections = 1/3600\n')
        self.assertRegex(self.connect().ask(f"take until=exit host={HOST} wait=600"), r"^full 3\d{6}$")

    def test_report(self):
        """A receiver refuses three connections: the limit goes down from two to one."""
        client = self.connect()
        self.assertEqual(client.ask("report reply=421 too many sessions"), "error no such slot")
        for _ in range(3):
            number = client.ask(f"take host={HOST}").split()[1]
            self.assertEqual(client.ask(f"report id={number}"), "error reply=TEXT is missing")
            self.assertEqual(client.ask(f"report id={number} reply=421 4.7.0 too many sessions"),
                             "ok")
            self.assertEqual(client.ask(f"give id={number}"), "ok")
        self.assertRegex(client.ask(f"take host={HOST}"), r"^ok \d+$")
        self.assertEqual(client.ask(f"take host={HOST}"), "full")

    def test_report_closed(self):
        """The same, when the slots are already released."""
        client = self.connect()
        client.ask(f"take host={HOST}")
        client.ask("give untied")
        for _ in range(3):
            self.assertEqual(client.ask(f"report host={HOST} reply=421 too many sessions"), "ok")
        client.ask(f"take host={HOST}")
        self.assertEqual(client.ask(f"take host={HOST}"), "full")

    def test_report_twice(self):
        """Exim has several events about one reply. So a message can report a host once."""
        client = self.connect()

        def limit_after(message):
            client.ask(f"take host={HOST}")
            client.ask("give untied")
            self.assertEqual(client.ask(f"report host={HOST} message={message} reply=421 too many sessions"), "ok")
            return self.counter()["limit"]
        self.assertEqual([limit_after("m1") for _ in range(4)], [2] * 4)
        self.assertIn(1, [limit_after(f"m{i}") for i in range(2, 5)])

    def test_connection_ends(self):
        self.full().close()
        eventually("both slots are back", lambda: self.in_use() == 0)

    def test_wait(self):
        holder, first, second = self.full(), self.connect(), self.connect()
        first.send(f"take host={HOST} wait=60\nlook host={HOST}")
        eventually("it waits", lambda: holder.ask(f"look host={HOST} waiters=1") == "no")
        eventually("shmstat shows that", lambda: self.counter()["waiting"] == 1)
        second.send(f"take host={HOST} wait=0.05")
        self.assertEqual(second.receive(), "full")
        holder.ask("give untied")
        self.assertRegex(first.receive(), "^ok")
        eventually("it waits no more", lambda: self.counter()["waiting"] == 0)
        self.assertEqual(first.receive(), "yes", "in the order of the lines")

    def test_who_waits_and_goes(self):
        holder, waiter = self.full(), self.connect()
        waiter.send(f"take host={HOST} wait=600")
        eventually("it waits", lambda: holder.ask(f"look host={HOST} waiters=1") == "no")
        waiter.close()
        eventually("it waits no more", lambda: holder.ask(f"look host={HOST} waiters=1") == "yes")
        holder.ask("give untied")
        eventually("nothing is held", lambda: self.in_use() == 0)

    def process(self, line):
        process = self.start(sys.executable, "-c", CLIENT, self.socket, line,
                             stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        return process, process.stdout.readline()

    def test_until_exit(self):
        for how in (lambda p: p.stdin.close(), lambda p: p.send_signal(signal.SIGKILL)):
            process, answer = self.process(f"take until=exit host={HOST}")
            self.assertRegex(answer, "^ok")
            self.assertEqual(self.in_use(), 1)
            how(process)
            process.wait()
            eventually("its slot is back", lambda: self.in_use() == 0)

    def test_tied(self):
        """The connection outlives the process that took the slot, and its own close."""
        server = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(server.close)
        mail = socket.create_connection(server.getsockname())
        there, _ = server.accept()
        self.addCleanup(there.close)
        ends = "ends=%s,%d,%s,%d" % (*mail.getsockname(), *mail.getpeername())
        process, _ = self.process(f"take until=exit host={HOST}\ntie {ends}\ngive untied")
        self.assertEqual(process.stdout.readline(), "ok\n")
        self.assertEqual(process.stdout.readline(), "ok\n")
        process.stdin.close()
        process.wait()
        other = self.connect()
        for _ in range(3):
            self.assertEqual(other.ask(f"give {ends}"), "ok")
        self.assertEqual(self.in_use(), 1, "the kernel says that it is open")
        mail.close()
        there.close()
        eventually("the slot is back", lambda: self.in_use() == 0)

    def test_a_slow_receiver(self):
        """The slot is kept until the receiver has closed the connection, too, but only for a while."""
        server = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(server.close)
        client = self.connect()
        for closes in (True, False):
            mail = socket.create_connection(server.getsockname())
            there, _ = server.accept()
            ends = "ends=%s,%d,%s,%d" % (*mail.getsockname(), *mail.getpeername())
            client.ask(f"take host={HOST}")
            self.assertEqual(client.ask(f"tie {ends}"), "ok")
            began = time.monotonic()
            mail.close()
            self.assertEqual(client.ask(f"give {ends}"), "ok")
            held = self.in_use()
            if time.monotonic() - began < 2:
                self.assertEqual(held, 1, "the receiver has not closed it")
            if closes:
                there.close()
            eventually("the slot is back", lambda: self.in_use() == 0)
            there.close()

    def test_refused(self):
        self.full()
        client = self.connect()
        self.assertEqual(client.ask(f"take host={HOST} message=m1"), "full")
        self.assertEqual(client.ask("refused message=m1"), HOST)
        self.assertEqual(client.ask("refused message=m2"), "")
        client.ask(f"look host={HOST} message=m1")
        self.assertEqual(client.ask("refused message=m1"), "")

    def test_mail_waits_for_its_host(self):
        """A recipient whose mail got no slot for a host gets none for another host, until the message is tried again."""
        held = self.full()
        client = self.connect()

        def take(recipient, host):
            return client.ask(f"take host={host} message=m1 recipient={recipient}").split()[0]

        def waits(recipient, host):
            return client.ask(f"waits message=m1 recipient={recipient} host={host}")
        self.assertEqual((waits("r1", HOST), take("r1", HOST), waits("r1", HOST)), ("no", "full", "yes"))
        self.assertEqual((waits("r1", "backup.example"), take("r1", "backup.example")), ("yes", "full"))
        self.assertEqual((waits("r2", "other.example"), take("r2", "other.example")), ("no", "ok"))
        self.assertEqual((waits("r3", HOST), take("r3", "backup.example")), ("yes", "full"))  # r3's client skips the host
        client.ask(f"look host={HOST} message=m1")
        self.assertEqual((take("r1", HOST), take("r1", "backup.example")), ("full", "full"))
        held.close()
        eventually("a slot is free", lambda: take("r1", HOST) == "ok")
        self.assertEqual(take("r1", "backup.example"), "ok", "the first host can be down")

    def test_nonsense(self):
        client = self.connect()
        draw = random.Random(1)
        for line in ("", "take wait=x", "take wait=nan", "give", "tie", "tie ends=1,2,3,4", "TAKE",
                     "take host", "look =", "take until=never", "give id=-1", "give id=1e30",
                     "look host=,,,"):
            answer = client.ask(line)
            self.assertTrue(answer.startswith(("error", "yes")), f"{line!r}: {answer!r}")
        # No limit can have these names. The other names still count.
        for line in ("take host=" + "x" * 300, "take host=a\x01b"):
            self.assertRegex(client.ask(line), r"^ok \d+$")
        many = self.connect()  # more than there is room for answers: none is forgotten
        many.send("\n".join(["look"] * 800))
        self.assertEqual({many.receive() for _ in range(800)}, {"yes"})
        # A long line has one answer, and its rest is no request.
        report = "report host=a.example reply=450 ".ljust(4096, "x")
        self.assertEqual([client.ask(report + rest) for rest in ("", "hello", "x" * 9000)], ["ok"] * 3)
        # Without its last words, a request would miss their limits.
        look = f" host={HOST}".rjust(4095 - len("look"))
        self.assertEqual(client.ask(f"look{look}"), "yes")
        for request in f"look {look}", f"take sender={'x' * 4100} host={HOST}":
            self.assertEqual(client.ask(request), "error the request is longer than 4095 bytes")
        self.assertRegex(client.ask("hello"), "^ok protocol")
        self.connect().send("x" * 100000)
        for _ in range(50):
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                self.connect().socket.sendall(draw.randbytes(draw.randrange(9000)))
        self.assertRegex(client.ask(f"take host={HOST}"), "^ok")
        self.assertIsNone(self.service.poll())

    def test_without_segment(self):
        self.service.terminate()
        self.assertEqual(self.service.wait(60), 0)
        self.assertFalse(os.path.exists(self.socket))
        os.unlink(self.path("slotshare.seg"))
        service = self.start_service(config=None)
        client = self.connect()
        for _ in range(5):
            self.assertRegex(client.ask(f"take host={HOST}"), "^error there is no segment")
        self.make_segment()
        eventually("it is found", lambda: client.ask(f"take host={HOST}").startswith("ok"))
        service.terminate()
        lines = service.communicate(timeout=60)[1].decode().splitlines()
        self.assertEqual(len(lines), 2, lines)

    def test_unusable_segment(self):
        """Clients can deliver after "there is no segment". So every other problem is a refusal, with its reason."""
        self.service.terminate()
        self.service.wait(60)
        self.write("slotshare.seg", "not a segment")
        service = self.start_service(config=None)
        client = self.connect()
        for _ in range(3):
            self.assertRegex(client.ask(f"take host={HOST} message=m1"), r"^full 1000 \S.*slotshare\.seg")
            self.assertRegex(client.ask(f"look host={HOST}"), r"^no \S.*slotshare\.seg")
        self.assertEqual(client.ask("refused message=m1"), ",".join([HOST] * 3))
        service.terminate()
        lines = service.communicate(timeout=60)[1].decode().splitlines()
        self.assertEqual(len(lines), 1, lines)
        self.assertIn("slotshare.seg", lines[0])

    def another_version_asks(self):
        """A program finds a segment with another layout. That is how programs of another version find this one.
        The service is stopped meanwhile: if it started again, it would see the layout change while it opens the segment."""
        segment, config = self.path("slotshare.seg"), self.config()
        self.service.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.service.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        with open(segment, "r+b") as file:
            file.seek(LAYOUT)
            layout = file.read(1)
            for value in (bytes([layout[0] + 1]), layout):
                file.seek(LAYOUT)
                file.write(value)
                file.flush()
                if value != layout:
                    self.call(SLOTSHARE, "run", "--config", config, "--host", HOST, "true")
        self.service.send_signal(signal.SIGCONT)

    def test_another_version_needs_a_new_segment(self):
        """The service gives no more slots, and starts itself again when none is held."""
        holder, waiting, client = self.full(), self.connect(), self.connect()
        waiting.send(f"take host={HOST} wait=600")

        def refused():
            self.another_version_asks()
            return re.match(r"full 1000 \S.*another version", client.ask("take host=unlimited.example"))

        def closed():
            self.another_version_asks()
            return select.select([holder.socket], [], [], 0)[0]

        def gives():
            with contextlib.suppress(OSError):  # The last question can cause another start.
                return self.connect().ask(f"take host={HOST}").startswith("ok ")
            return False

        eventually("no slot is given", refused)
        self.assertRegex(waiting.receive(), r"^full 1000 \S.*another version")
        self.assertEqual(self.in_use(), 2)
        self.assertEqual(holder.ask("give untied"), "ok")
        eventually("the service ends its connections", closed)
        self.assertEqual(holder.receive(), "")
        eventually("it gives slots", gives)
        self.assertIsNone(self.service.poll())

    def test_upgrade(self):
        """Another file takes the place of the program. The service starts again from it when it has no client."""
        program, fresh = self.path("program"), self.path("fresh")
        shutil.copy(SERVICE, program)
        service = self.start(program, "--socket", self.path("other"))
        shutil.copy(SERVICE, fresh)
        eventually("it listens", lambda: os.path.exists(self.path("other")))
        os.replace(fresh, program)
        eventually("it is the new program", lambda: os.readlink(f"/proc/{service.pid}/exe") == program)

    def test_bad_config(self):
        self.service.terminate()
        self.service.wait(60)
        os.unlink(self.path("slotshare.seg"))
        self.start_service("nonsense\n")
        self.assertRegex(self.connect().ask(f"take host={HOST}"), r"^full 1000 \S.*test\.ini:1")

    def test_many_clients(self):
        """Also where processes begin with a low limit of open files, as in containers."""
        self.service.terminate()
        self.service.wait(60)
        self.start("prlimit", "--nofile=64:1024", SERVICE, "--socket", self.socket)
        eventually("the service listens", self.answers)
        self.assertEqual([self.connect().ask("look") for _ in range(100)], ["yes"] * 100)

    def test_hello(self):
        self.assertRegex(self.connect().ask("hello"), r"^ok protocol=1 version=\d+\.\d+\.\d+")

    def test_second_service(self):
        status, _, errors = self.call(SERVICE, "--socket", self.socket)
        self.assertEqual(status, 71)
        self.assertIn("another service", errors)
        self.assertEqual(self.call(SERVICE, "--help")[0], 0)
        self.assertEqual(self.call(SERVICE, "x")[0], 64)


CLOSED = '\n[host "closed.example"]\ncluster_max_outbound_connections = 0\n'


class RedisCase(Case):
    """A service that KumoMTA believes to be a Redis."""

    NAME = f"slotshare binding=b domain=d.example host={HOST}"
    SCRIPT = "0" * 40  # the service knows the script by its arguments

    CONFIG = f'{CONFIG}\n[limit "messages"]\ncluster_outbound_throttle_messages = 1\n'
    IMPATIENT = True

    def setUp(self):
        super().setUp()
        self.redis = self.path("redis")
        config = self.config(self.CONFIG + CLOSED)
        self.service = self.start(SERVICE, "--socket", self.path("socket"), "--redis", self.redis,
                                  "--config", config, stderr=subprocess.DEVNULL)
        eventually("the service listens", lambda: os.path.exists(self.redis)
                   and self.call("redis-cli", "-s", self.redis, "PING")[1] == "PONG\n")
        if self.IMPATIENT:
            self.give_up()

    def give_up(self):
        """Send another request while one waits for a slot. From now on, the service refuses after 0.2 s, not 30."""
        client = KumoMta(self.redis)
        client.request("slotshare host=closed.example")
        self.assertEqual([client.ask("PING"), client.receive()], [":1", "+PONG"])
        client.close()

    def client(self):
        """A client that sends requests with redis-cli."""
        return self.start("redis-cli", "-s", self.redis, stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE, encoding="utf-8")

    @staticmethod
    def ask(client, *words):
        client.stdin.write(" ".join(f'"{word}"' for word in words) + "\n")
        client.stdin.flush()
        return client.stdout.readline().rstrip("\n")

    def lease(self, client, name=NAME, seconds=600.5, limit=1000):
        """KumoMTA's script; returns its answer and the lease's id."""
        lease, now = str(uuid.uuid4()), time.time()
        return self.ask(client, "EVALSHA", self.SCRIPT, 1, name, now, now + seconds, limit,
                        lease), lease


@unittest.skipUnless(shutil.which("redis-cli"), "redis-tools is not installed")
class KumoMtaTest(RedisCase):
    """The requests of KumoMTA."""

    def test_leases_are_slots(self):
        client = self.client()
        answer, first = self.lease(client)
        self.assertEqual((answer, self.lease(client)[0], self.in_use()), ("OK", "OK", 2))
        self.assertEqual(self.lease(client)[0], "1")
        self.assertEqual(self.ask(client, "ZADD", self.NAME, "XX", "CH", time.time() + 9, first),
                         "1")
        self.assertEqual(self.ask(client, "ZREM", self.NAME, first), "1")
        self.assertEqual(self.ask(client, "ZREM", self.NAME, first), "0")
        self.assertEqual(self.ask(client, "ZADD", self.NAME, "XX", "CH", time.time() + 9, first),
                         "0")
        eventually("there is a slot again", lambda: self.lease(client)[0] == "OK")

    def test_a_process_ends(self):
        client = self.client()
        self.lease(client)
        self.lease(client, "kumomta.connection_limit.x", limit=1)
        client.kill()
        client.wait()
        eventually("its slot is back", lambda: self.in_use() == 0)
        self.assertEqual(self.lease(self.client(), "kumomta.connection_limit.x", limit=1)[0], "OK")

    def test_a_lease_runs_out(self):
        client = self.client()
        _, kept = self.lease(client, seconds=0.5)
        self.assertEqual(
            self.ask(client, "ZADD", self.NAME, "XX", "CH", time.time() + 600, kept), "1")
        self.lease(client, seconds=0.5)
        eventually("one slot is back", lambda: self.in_use() == 1)
        self.assertEqual(self.ask(client, "ZREM", self.NAME, kept), "1")

    def test_messages(self):
        """One message per second, whatever KumoMTA's own limit is."""
        client = self.client()

        def throttled():
            words = ["CL.THROTTLE", f"{self.NAME}:100000:100000:1", 100000, 100000, 1, 1]
            answer = self.ask(client, *words)
            return answer if answer.startswith("ERR") else [answer, *(client.stdout.readline() for _ in range(4))]
        self.assertEqual(throttled()[0], "1")  # without a slot, as after a restart; an error would fail the message
        self.lease(client)
        self.assertRegex(self.ask(client, "CL.THROTTLE", f"{self.NAME}:1:1:1", 1, 1, 1, 10**9), "^ERR .*at most 1000")
        client.stdout.readline()  # redis-cli ends an error with an empty line
        eventually("a message can go", lambda: throttled()[0] == "0")
        eventually("another one must wait", lambda: throttled()[0] == "1" and int(throttled()[3]) in (1, 2))
        eventually("the next can go", lambda: throttled()[0] == "0")

    def test_limits_of_kumomta(self):
        client, name = self.client(), "kumomta.connection_limit.s->mx.example@smtp_client"
        answer, first = self.lease(client, name, limit=1)
        self.assertEqual((answer, self.lease(client, name, limit=1)[0]), ("OK", "1"))
        self.assertEqual(self.ask(client, "ZREM", name, first), "1")
        self.assertEqual(self.lease(client, name, limit=1)[0], "OK")

    def test_a_url_with_password_and_database(self):
        """The first requests of a client, in both versions of the protocol."""
        with socket.socket(socket.AF_UNIX) as client:
            client.connect(self.redis)
            client.settimeout(60)
            file = client.makefile("rb")

            def ask(*words):
                parts = [f"${len(word)}\r\n{word}\r\n" for word in words]
                client.sendall((f"*{len(words)}\r\n" + "".join(parts)).encode())
                return file.readline()
            for words in (["AUTH", "secret"], ["AUTH", "user", "secret"], ["SELECT", "3"],
                          ["CLIENT", "SETINFO", "LIB-NAME", "redis-rs"]):
                self.assertEqual(ask(*words), b"+OK\r\n")
            self.assertEqual(ask("HELLO", "4"), b"-NOPROTO unsupported protocol version\r\n")
            for version, start, lines in (("2", b"*14\r\n", 25), ("3", b"%7\r\n", 25)):
                self.assertEqual(ask("HELLO", version, "AUTH", "default", "secret"), start)
                answer = [file.readline() for _ in range(lines)]
                self.assertEqual((answer[0], answer[1]), (b"$6\r\n", b"server\r\n"))
                self.assertIn(f":{version}\r\n".encode(), answer)
                self.assertEqual(answer[-1], b"*0\r\n")
            self.assertEqual(ask("PING"), b"+PONG\r\n")
            file.close()

    def test_a_client_library(self):
        try:
            import redis  # pylint: disable=import-outside-toplevel
        except ImportError:
            self.skipTest("python3-redis is not installed")
        with redis.Redis.from_url(f"unix://user:secret@{self.redis}?db=2") as client:
            self.assertTrue(client.ping())
            now = time.time()
            arguments = (1, self.NAME, now, now + 600, 1000)
            leases = [str(uuid.uuid4()) for _ in range(3)]
            self.assertEqual([client.evalsha(self.SCRIPT, *arguments, lease) for lease in leases],
                             [b"OK", b"OK", 1])
            self.assertEqual(client.zrem(self.NAME, leases[0]), 1)
            # A burst of 3 and one more, then one in 1000 s.
            rate = ("CL.THROTTLE", "kumomta.max_message_rate.x:1:3:1000", 3, 1, 1000, 1)
            answers = [client.execute_command(*rate) for _ in range(5)]
            self.assertEqual([answer[:3] for answer in answers],
                             [[0, 4, 3], [0, 4, 2], [0, 4, 1], [0, 4, 0], [1, 4, 0]])
            self.assertEqual({answer[3] for answer in answers[:4]}, {-1})
            self.assertTrue(0 < answers[4][3] <= 1000 and 3000 < answers[4][4] <= 4000, answers)

    def test_nonsense(self):
        client = self.client()
        self.assertEqual(self.ask(client, "COMMAND", "INFO", "CL.THROTTLE"), "cl.throttle")
        for words in (["GET", "x"], ["EVALSHA", self.SCRIPT, 1, "x", 1, 2, 3, 4],
                      ["CL.THROTTLE", "x", 1, 0, 1, 1], ["ZADD", "x", "XX", "CH", "never", "y"]):
            self.assertRegex(self.ask(client, *words), "^ERR ")
            client.stdout.readline()  # redis-cli ends an error with an empty line
        self.assertRegex(self.lease(client, "slotshare host")[0], "^ERR write the name as")
        client.stdout.readline()
        for text in (b"PING\r\n", b"*1\r\n$9999999\r\n" + b"x" * 100000, b"*-5\r\n", b"\0" * 99,
                     b"*2\r\n*1\r\n:1\r\n$-1\r\n", b"*99999999999999\r\n", b"*0\r\n"):
            with socket.socket(socket.AF_UNIX) as other, contextlib.suppress(ConnectionError):
                other.connect(self.redis)
                other.sendall(text)
                other.shutdown(socket.SHUT_WR)
                other.recv(100)
        with socket.socket(socket.AF_UNIX) as other:  # many at once, and none is forgotten
            other.connect(self.redis)
            other.sendall(b"*1\r\n$4\r\nPING\r\n" * 2000)
            other.settimeout(60)
            left = len(b"+PONG\r\n") * 2000
            while left:
                left -= len(other.recv(left))
        self.assertEqual(self.lease(client)[0], "OK")


class KumoMta:
    """A connection of KumoMTA's pool. All have this process."""

    def __init__(self, path):
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.connect(path)
        self.socket.settimeout(60)
        self.file = self.socket.makefile("r", encoding="utf-8", newline="\r\n")

    def send(self, *words):
        parts = [f"${len(str(word))}\r\n{word}\r\n" for word in words]
        self.socket.sendall((f"*{len(words)}\r\n" + "".join(parts)).encode())

    def receive(self):
        return self.file.readline().rstrip("\r\n")

    def ask(self, *words):
        self.send(*words)
        return self.receive()

    def request(self, name=RedisCase.NAME):
        """Ask for a lease, and return its id."""
        lease, now = str(uuid.uuid4()), time.time()
        self.send("EVALSHA", RedisCase.SCRIPT, 1, name, now, now + 600, 1000, lease)
        return lease

    def extend(self, lease):
        return self.ask("ZADD", RedisCase.NAME, "XX", "CH", time.time() + 600, lease)

    def release(self, lease):
        return self.ask("ZREM", RedisCase.NAME, lease)

    def close(self):
        self.file.close()
        self.socket.close()


class PoolCase(RedisCase):
    """With connections like those of KumoMTA."""

    IMPATIENT = False

    def pool(self, count):
        pool = [KumoMta(self.redis) for _ in range(count)]
        for connection in pool:
            self.addCleanup(connection.close)
            self.assertEqual(connection.ask("PING"), "+PONG")
        return pool


@unittest.skipUnless(shutil.which("redis-cli"), "redis-tools is not installed")
class WaitTest(PoolCase):
    """KumoMTA asks for one slot after another, and again 3 s after a refusal."""

    def full(self, connection):
        """Take both slots."""
        leases = [connection.request() for _ in range(2)]
        self.assertEqual([connection.receive() for _ in range(2)], ["+OK"] * 2)
        return leases

    def refusals(self):
        return self.counter()["refusals"]

    def test_answer_when_a_slot_is_free(self):
        first, second = self.pool(2)
        leases = self.full(first)
        second.request()
        before = self.refusals()
        eventually("the cluster sees what it wants", lambda: self.refusals() > before + 1)
        self.assertEqual(first.release(leases[0]), ":1")
        self.assertEqual(second.receive(), "+OK")
        self.assertEqual(self.in_use(), 2)

    def test_refused_and_kept(self):
        """A slot that is free after the refusal waits for the next request of the same process."""
        first, second = self.pool(2)
        leases = self.full(first)
        self.give_up()
        second.request()
        self.assertEqual(second.receive(), ":1")
        first.release(leases[0])
        eventually("the slot is taken again", lambda: self.in_use() == 2)
        second.request()
        self.assertEqual(second.receive(), "+OK")
        self.assertEqual(self.in_use(), 2)

    def test_nobody_asks_again(self):
        first, second = self.pool(2)
        leases = self.full(first)
        self.give_up()
        second.request()
        self.assertEqual(second.receive(), ":1")
        for lease in leases:
            first.release(lease)
        eventually("no slot is kept for ever", lambda: self.in_use() == 0)

    def test_half_of_the_connections_stay_free(self):
        pool = self.pool(5)
        self.full(pool[0])
        names = [f"slotshare binding=b{i} host={HOST}" for i in range(5)]
        for i in (1, 2, 3):
            pool[i].request(names[i])
        self.assertEqual(pool[3].receive(), ":1", "refused at once")
        self.assertEqual(pool[3].ask("PING"), "+PONG")
        self.assertEqual(select.select([p.socket for p in pool], [], [], 0)[0], [], "two wait")

    def test_given_up(self):
        """KumoMTA uses a connection again after it has given up a request."""
        first, second = self.pool(2)
        leases = self.full(first)
        second.request()
        self.assertEqual(second.ask("PING"), ":1")
        self.assertEqual(second.receive(), "+PONG")
        second.request()
        second.close()
        for lease in leases:
            first.release(lease)
        eventually("nobody has a slot", lambda: self.in_use() == 0)

    def test_lower_limit(self):
        """KumoMTA ends a connection if it cannot extend its lease."""
        first, = self.pool(1)
        leases = self.full(first)
        self.assertEqual([first.extend(lease) for lease in leases], [":1"] * 2)
        self.config(self.CONFIG.replace("connections = 2", "connections = 1"))
        self.assertEqual(self.call(SLOTSHARE, "reload", "--config", self.path("test.ini"))[0], 0)
        self.assertEqual(sorted(first.extend(lease) for lease in leases), [":0", ":1"])

    def test_the_service_ends(self):
        """First it lets KumoMTA end its connections."""
        first, = self.pool(1)
        leases = self.full(first)
        self.service.terminate()
        eventually("no lease can be extended", lambda: first.extend(leases[0]) == ":0")
        self.assertEqual(self.in_use(), 2)
        for lease in leases:
            first.release(lease)
        self.assertEqual(self.service.wait(60), 0)


@unittest.skipUnless(shutil.which("redis-cli"), "redis-tools is not installed")
class EndTest(PoolCase):
    """A slot is free when its connection has ended for the receiver, too. KumoMTA does not say which one that is."""

    def setUp(self):
        super().setUp()
        self.kumomta, = self.pool(1)
        for port in random.sample(range(2000, 30000), 100):  # Clients get higher ports.
            with contextlib.suppress(OSError):
                self.server = socket.create_server(("127.0.0.1", port))
                break
        self.addCleanup(self.server.close)

    def connect(self):
        mail = socket.create_connection(self.server.getsockname())
        there, _ = self.server.accept()
        self.addCleanup(mail.close)
        self.addCleanup(there.close)
        self.talk(mail, there)
        return mail, there

    @staticmethod
    def talk(mail, there, text=b"mail " * 100):
        """Send something, and get a reply."""
        mail.sendall(text)
        there.recv(1000)
        there.sendall(b"250 ok")
        mail.recv(1000)

    def lease(self):  # pylint: disable=arguments-differ
        lease = self.kumomta.request()
        self.assertEqual((self.kumomta.receive(), self.kumomta.extend(lease)), ("+OK", ":1"))
        return lease

    def is_early(self, quits_first):
        """Whether a slot is free before it is in any case, after 2 s. It must not be free too early."""
        lease = self.lease()
        mail, there = self.connect()
        if quits_first:
            self.talk(mail, there, b"QUIT")
            mail.close()
        began = time.monotonic()
        self.assertEqual(self.kumomta.release(lease), ":1")
        for _ in range(2):
            time.sleep(0.1)
            held = self.in_use()
            if time.monotonic() - began < 1.9:
                self.assertEqual(held, 1, "the receiver has not closed it")
            if not quits_first:
                self.talk(mail, there, b"QUIT")
                mail.close()
                quits_first = True
        there.close()
        eventually("the slot is free", lambda: self.in_use() == 0)
        return time.monotonic() - began < 1.9

    def test_closed_before_the_release(self):
        eventually("the slot is free early", lambda: self.is_early(True))

    def test_closed_after_the_release(self):
        eventually("the slot is free early", lambda: self.is_early(False))

    def test_others_go_on(self):
        """The connections of other leases do not matter."""
        others = [self.connect() for _ in range(5)]

        def is_early():
            for other in others:
                self.talk(*other)
            lease = self.lease()
            mail, there = self.connect()
            self.talk(mail, there, b"QUIT")
            mail.close()
            there.close()
            began = time.monotonic()
            self.kumomta.release(lease)
            for other in others:
                self.talk(*other)
            eventually("the slot is free", lambda: self.in_use() == 0)
            return time.monotonic() - began < 1.9
        eventually("the slot is free early", is_early)

    def test_others_wait_for_a_reply(self) -> None:
        """They do not delay the slot, also if they have sent their message in the same millisecond as they got a reply."""
        def is_free_at_once(pause_s: float) -> bool:
            eventually("no slot is in use", lambda: not (self.counter() or {}).get("in_use"))
            lease = self.lease()
            with socket.create_connection(self.server.getsockname()), self.server.accept()[0]:  # It gets no greeting.
                mail, there = self.connect()
                there.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
                self.talk(mail, there)
                mail.sendall(b"mail " * 100)
                time.sleep(pause_s)
                self.kumomta.release(lease)
                return bool(self.in_use() == 0)
        eventually("before the message is acknowledged", lambda: is_free_at_once(0))
        eventually("after it is acknowledged", lambda: is_free_at_once(0.25))

    def test_the_queue_goes_on(self) -> None:
        """A connection with a fast reply can be that of the lease, unless it was active after the last extension."""
        other = self.lease()

        def is_free(extended_last: bool, pause_s: float) -> bool:
            eventually("only the other slot is in use", lambda: self.in_use() == 1)
            lease = self.lease()
            time.sleep(0.05)
            mail, there = self.connect()
            if extended_last:
                self.kumomta.extend(lease)
            began = time.monotonic()
            self.kumomta.release(lease)
            time.sleep(pause_s)
            self.kumomta.extend(other)
            is_in_time = pause_s > 0 or time.monotonic() - began < 0.008
            time.sleep(0.1)
            free = self.in_use() == 1 and time.monotonic() - began < 0.9  # After 1 s, it is free in any case.
            mail.close()
            there.close()
            return bool(free) and is_in_time
        eventually("the slot is free early", lambda: is_free(False, 0.02))
        self.assertFalse(is_free(True, 0.02))
        for _ in range(3):
            self.assertFalse(is_free(False, 0), "this extension may have begun before the queue was halted")

    def test_quit_after_a_reply(self) -> None:
        """While the queue goes on, a connection that sends QUIT keeps the slot, unless it has waited for a reply first."""
        other = self.lease()

        def is_free(gets_reply: bool) -> bool:
            eventually("only the other slot is in use", lambda: self.in_use() == 1)
            lease = self.lease()
            time.sleep(0.05)
            mail, there = self.connect()
            began = time.monotonic()
            self.kumomta.release(lease)
            if gets_reply:
                there.sendall(b"250 ok")
            mail.sendall(b"QUIT")
            time.sleep(0.02)
            self.kumomta.extend(other)
            time.sleep(0.1)
            free = self.in_use() == 1 and time.monotonic() - began < 0.9  # A later QUIT is not waited for.
            mail.close()
            there.close()
            return bool(free)
        eventually("the slot is free early", lambda: is_free(True))
        self.assertFalse(is_free(False))

    def test_without_a_connection(self):
        """KumoMTA had no more mail: it has not even extended the lease."""
        self.connect()
        lease = self.kumomta.request()
        self.assertEqual((self.kumomta.receive(), self.kumomta.release(lease)), ("+OK", ":1"))
        self.assertEqual(self.in_use(), 0)


@unittest.skipUnless(shutil.which("redis-cli"), "redis-tools is not installed")
class FullTableTest(RedisCase):
    """Each domain needs counters, and the table has room for few."""

    CONFIG = ("[node]\ncounters = 32\ncounters_max = 32\nowners = 64\nslots = 1024\n"
              '[limit "open"]\ncount_per = domain\ncluster_max_outbound_connections = 5\n'
              '[limit "messages"]\ncount_per = domain\ncluster_outbound_throttle_messages = 1000\n')

    def test_no_permission(self):
        """KumoMTA takes "retry after 0 s" as permission."""
        client = self.client()
        name = "slotshare domain=d0.example"
        self.assertEqual(self.lease(client, name)[0], "OK")
        count = 1
        while (answer := self.lease(client, f"slotshare domain=d{count}.example")[0]) == "OK":
            count += 1
            self.assertLess(count, 100)
        self.assertRegex(answer, "^ERR slotshare: .*full")
        client.stdout.readline()
        answer = self.ask(client, "CL.THROTTLE", f"{name}:100000:100000:1", 100000, 100000, 1, 1)
        retry_s = [client.stdout.readline() for _ in range(4)][2]
        self.assertEqual((answer, int(retry_s)), ("1", 5))  # an error would count as a failed delivery


SITES = """
[limit "gmx"]
hosts = *.gmx.net
cluster_max_outbound_connections = 4

[host "mx01.gmx.net"]
cluster_max_outbound_connections = 3

[host "gmail-smtp-in.l.google.com"]
cluster_max_outbound_connections = 1

[host "two.example"]
cluster_max_outbound_connections = 2

[host "relay.example"]
cluster_max_outbound_connections = 1

[host "b.c.net"]
cluster_max_outbound_connections = 2

[limit "each"]
hosts = *.many.example
count_per = host
cluster_max_outbound_connections = 1

[host "two.post.example"]
cluster_outbound_throttle_messages = 1/60

[domain "gmx.de"]
cluster_max_outbound_connections = 1
"""


@unittest.skipUnless(shutil.which("redis-cli"), "redis-tools is not installed")
class SiteTest(RedisCase):
    """A lease is for any host of a site, in KumoMTA's notation."""

    CONFIG = SITES

    def leases(self, site, domain="x.example"):
        """How many leases a site gets. They are released."""
        client = self.client()
        name = f"slotshare binding=b domain={domain} host={site}"
        count = 0
        while (answer := self.lease(client, name)[0]) == "OK":
            count += 1
            self.assertLess(count, 20, site)
        self.assertEqual(answer, "1")
        client.kill()
        client.wait()
        eventually("all slots are free", lambda: all(c["in_use"] == 0 for c in self.json("--idle")["counters"]))
        return count

    def test_sites(self):
        for site, limit in (
                ("(mx00|mx02).gmx.net", 4), ("(mx00|mx01).gmx.net", 3), ("MX01.gmx.net.", 3),
                ("(alt1|alt2|alt3|alt4)?.gmail-smtp-in.l.google.com", 1), ("mail?.two.example", 2),
                ("relay.example:587", 1), ("(a|b).(c|d).(com|net)", 2), ("(x|b).c.(net:123|net:456)", 2),
                ("(" + "|".join(f"m{i}" for i in range(30)) + ").many.example", 1)):
            with self.subTest(site):
                self.assertEqual(self.leases(site), limit)
        self.assertEqual(self.leases("(mx00|mx01).gmx.net", "gmx.de"), 1, "and the limit of the domain")

    def test_a_shared_limit_counts_once(self):
        client = self.client()
        self.assertEqual(self.lease(client, "slotshare host=(mx00|mx01|mx02|mx03).gmx.net")[0], "OK")
        self.assertEqual(self.in_use("limit:gmx"), 1)
        self.assertEqual(self.in_use("host:mx01.gmx.net"), 1)

    def test_messages(self):
        """A limit for messages of the second host."""
        client, name = self.client(), "slotshare host=(one|two).post.example"
        self.assertEqual(self.lease(client, name)[0], "OK")

        def throttled():
            answer = self.ask(client, "CL.THROTTLE", f"{name}:100000:100000:1", 100000, 100000, 1, 1)
            rest = [client.stdout.readline() for _ in range(4)]
            return answer == "1" and int(rest[2]) > 0
        eventually("another one must wait", throttled)

    def test_endless_site(self):
        """A receiver chooses the names of its hosts, and must not stop the service."""
        client = self.client()
        for site in (".".join(["(a|b)"] * 20), ".".join(["(a|b)"] * 60), "(" * 40 + "a" + "|b)" * 40):
            self.assertRegex(self.lease(client, f"slotshare host={site}.example")[0], "^ERR slotshare: too many hosts")
            client.stdout.readline()
        for site in ("(", "()", "(a", "a)", "a|b", "?", "(a|b)x.example", "..", "(a||b).example", "::1", "192.0.2.1"):
            with self.subTest(site):
                self.assertEqual(self.lease(client, f"slotshare host={site}")[0], "OK")

    def test_limits_change(self):
        """A lease gets the limits that are in force now."""
        client, name = self.client(), "slotshare host=(mx00|mx02).gmx.net"
        self.assertEqual(self.lease(client, name)[0], "OK")
        self.config(SITES.replace("= 4", "= 2"))
        self.assertEqual(self.call(SLOTSHARE, "reload", "--config", self.path("test.ini"))[0], 0)
        self.assertEqual([self.lease(client, name)[0] for _ in range(2)], ["OK", "1"])


if __name__ == "__main__":
    unittest.main()
