#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""slotshare-gate keeps the limits for programs that know nothing about it. relay_test.py runs these tests, too."""
import contextlib
import json
import os
import re
import select
import signal
import smtplib
import socket
import struct
import subprocess
import sys
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from kit.gate.case import CLIENT, COUNTER, GREETING, MX, Case, burst, connect, limit, send
from kit.gate.internet import BIN, PATIENCE, Host, enter, eventually, name_server
from kit.members import cluster_section


class Gate(Case):
    # ---- limits ----

    def test_on_and_off(self) -> None:
        gate = self.host.gate()
        self.assertEqual(self.tables(), ["slotshare_gate", "slotshare_hold", *["slotshare_queue"] * (0 if Host.mode else 2)])
        self.assertIn("another gate runs", self.host.call("slotshare-gate")[1])
        self.host.shell("nft flush ruleset")  # as a reload of the firewall does
        burst([self.host] * 12)
        self.expect(12, 2)
        self.assertEqual(self.counter()["takes"], 12)
        self.assertEqual(self.host.call("slotshare-gate", "--off"), (0, ""))
        self.assertEqual((gate.wait(PATIENCE), self.tables()), (0, []))
        for _ in range(3):
            self.greeted()

    def test_nothing_passes_during_a_restart(self) -> None:
        self.host.configure(limit(0))
        gate = self.host.gate()
        gate.send_signal(signal.SIGHUP)
        def is_back() -> bool:
            with contextlib.suppress(OSError), self.host.inside():
                socket.create_connection((MX, 25), 0.01).close()
            return self.host.log().count(": on;") == 2
        with ThreadPoolExecutor() as pool:
            for done in [pool.submit(eventually, "it is on again", is_back) for _ in range(4)]:
                done.result()
        self.assertIn(b"421 ", self.open().recv(100))
        self.assertEqual((gate.poll(), self.receiver.peers), (None, []))

    def test_ports_ipv6_and_bindings(self) -> None:
        self.host.configure(limit(2, 'host "*.slow.example"') + "count_per = binding\n")
        self.host.gate("--ports", "26", "--bindings", f"{self.host.second}=bulk")
        for address, to, port, source, peer in (
                (self.address, MX, 587, self.host.second, self.host.second), (self.address, MX, 2525, "", self.host.address),
                (self.address, MX, 26, "", self.host.address), ("fd00:25::6", "six.slow.example", 25, "", self.host.address6)):
            receiver = self.listen(address, port)
            burst([self.host] * 4, to, port, source)
            self.expect(4, 2, receiver)
            self.assertEqual(set(receiver.peers), {peer})
        takes = {name: counter["takes"] for name, counter in self.host.counters().items() if counter["takes"]}
        self.assertEqual(sorted(takes.values()), [4, 4, 8], takes)
        for binding in ("bulk", self.host.address):
            self.assertIn(f"binding:{binding}", " ".join(takes))

    def test_a_domain_with_a_program_that_connects_to_the_address(self) -> None:
        self.host.configure(limit(2, 'domain "*.example"') + limit(-1, 'domain "free.example"') +
                            limit(-1, 'domain "www.other.example"'))
        self.host.gate()
        for domain in ("slow.example", "free.example"):  # newer names without a limit do not hide it
            self.host.shell(f"slotshare mx {domain} --config {self.host.config}; getent ahostsv4 {MX} www.other.example")
        burst([self.host] * 6, self.address)
        self.expect(6, 2)
        self.assertEqual(self.counter("domain:*.example")["takes"], 6)

    def test_overlapping_lookups_do_not_hide_a_limited_domain(self) -> None:
        """Another domain with the same MX host is looked up between the MX record and the address."""
        self.host.configure(limit(2, 'domain "*.slow.example"'))
        self.dns.close()
        self.dns.enter_context(name_server({"mx": {"news.slow.example": [MX], "free.example": [MX]}, "a": {MX: self.address}}))
        self.host.gate()
        for domain in ("news.slow.example", "free.example"):
            self.host.shell(f"slotshare mx {domain} --config {self.host.config}")
        burst([self.host] * 6)
        self.expect(6, 2)
        self.assertEqual(self.counter("domain:*.slow.example")["takes"], 6)

    def test_a_relay_that_no_program_looks_up(self) -> None:
        for text in (limit(2), limit(2, 'domain "slow.example"'), limit(2, 'limit "all"') + f"hosts = {MX}\n"):
            host = Host(self.stack, text)
            host.gate()
            burst([host] * 6, self.address)
        self.expect(18, 2)

    def test_containers(self) -> None:
        self.host.configure(limit(2, 'host "*.slow.example"'))
        one, other = self.host.container(2), self.host.container(3)
        self.host.gate()
        burst([one, other] * 4)
        burst([one, self.host] * 2)
        self.expect(12, 2)
        self.assertEqual(set(self.receiver.peers), {self.host.address})
        # Mail for this host and its containers is not outgoing, even if it arrives over a veth.
        subprocess.run(["ip", "route", "add", "172.17.0.0/24", "via", self.host.address], check=True)
        with other.inside():
            inner = self.listen("172.17.0.3")
        with self.host.inside():
            own = self.listen("0.0.0.0")
        self.greeted(25, "172.17.0.3", one)
        self.stack.enter_context(socket.create_connection(("172.17.0.3", 25), PATIENCE)).recv(100)
        self.greeted(25, self.host.address, one)
        self.greeted(25, self.host.address)
        self.greeted(25, "127.0.0.1")
        self.assertEqual((inner.peers, len(own.peers)), (["172.17.0.2", self.host.address[:-1] + "1"], 3))
        self.assertEqual(sum(counter["takes"] for counter in self.host.counters().values()), 12)

    def two_members(self, limits: str, **options: int) -> list[Host]:
        hosts = [self.host, Host(self.stack)]
        cluster = cluster_section({f"n{i}": f"tcp://{host.address}:7941" for i, host in enumerate(hosts)}, **options)
        for i, host in enumerate(hosts):
            host.configure(cluster + limits, f"name = n{i}\nstate = {host.folder}")
            host.start("slotshare-bridge", "--config", host.config, stderr=subprocess.DEVNULL)
            host.gate()
        return hosts

    def test_two_nodes(self) -> None:
        hosts = self.two_members(limit(2))
        burst([*hosts] * 6)
        self.expect(12, 2)
        self.assertEqual([host.counters()[COUNTER]["takes"] for host in hosts], [6, 6])

    def test_tls_passes_untouched(self) -> None:
        context = self.use_tls()
        wrapped = self.listen(self.address, 465, tls="wrapper")
        wrapped.context = self.receiver.context
        self.host.configure(limit(1))
        self.host.gate("--idle", "0.1")
        text = b"".join(os.urandom(35).hex().encode() + b"\r\n" for _ in range(100000))  # more than sockets take
        first = connect(self.host)
        self.stack.callback(first.close)
        first.starttls(context=context)
        send(first, text)
        with self.host.inside(), smtplib.SMTP_SSL(MX, 465, "sender.example", timeout=PATIENCE, context=context) as second:
            time.sleep(0.8)  # the first connection was ended, because it was idle. Now nobody waits
            send(second, text)
        self.assertTrue([mail.text for mail in self.receiver.mails] == [mail.text for mail in wrapped.mails] == [text])
        self.assertRaises(smtplib.SMTPServerDisconnected, first.noop)

    # ---- waiting ----

    def test_refusals_name_slotshare(self) -> None:
        self.host.configure(limit(1) + limit(0, 'host "198.18.2.1"'))
        self.host.gate("--wait", "0.5")
        self.greeted()
        self.assertIn(f"421 4.3.2 slotshare: {MX}: no slot is free", self.open().recv(200).decode())
        self.assertIn(b"421 4.3.2 slotshare: 198.18.2.1: no slot", self.open(25, "198.18.2.1").recv(200))
        self.assertIn(b"421 4.3.2 slotshare", self.open(25, self.address, self.host.container()).recv(200))
        self.assertEqual(self.receiver.most, 1)

    def test_a_drained_host_refuses_as_a_limit_of_0_does(self) -> None:
        self.host.gate()
        self.host.shell("slotshare drain")
        client = self.begin()
        client.settimeout(PATIENCE / 2)  # so only a refusal before the end of --wait arrives
        self.assertEqual((client.recv(9), self.receiver.peers), (b"421 4.3.2", []))

    def test_a_program_that_gives_up_takes_no_slot(self) -> None:
        self.host.configure(limit(1))
        self.host.gate()
        first, second = self.greeted(), self.begin()
        eventually("it waits", lambda: self.counter()["waiting"])
        second.close()
        eventually("it waits no more", lambda: not self.counter()["waiting"])
        first.close()
        burst([self.host])
        self.assertEqual(len(self.receiver.peers), 2)

    def test_a_connection_in_excess_ends(self) -> None:
        self.host.gate("--idle", "0.1")
        for _ in range(2):
            send(self.stack.enter_context(connect(self.host)))
        self.host.configure(limit(1))
        self.host.shell(f"slotshare reload --config {self.host.config}")
        eventually("one has ended", lambda: self.receiver.open == 1)

    def test_each_message_counts(self) -> None:
        self.host.configure(limit(2) + "cluster_outbound_throttle_messages = 100/1\n")
        self.host.gate("--wait", "0.5")
        self.await_room()
        client = connect(self.host)
        self.stack.callback(client.close)
        for _ in range(3):
            send(client)
        self.assertEqual(sorted(counter["takes"] for counter in self.host.counters().values()), [1, 3])
        self.host.configure(limit(2) + "cluster_outbound_throttle_messages = 1/3600\n")
        self.host.shell(f"slotshare reload --config {self.host.config}")
        with self.assertRaisesRegex(smtplib.SMTPSenderRefused, "421.*slotshare.*a limit for messages"):
            for _ in range(2):
                send(client)

    def await_room(self) -> None:
        explain = ("slotshare", "explain", "--json", "--host", MX)
        eventually("the rate has room", lambda: json.loads(self.host.call(*explain)[1])["would_admit"])

    def rated_gate(self, messages: int, connections: int, more: str = "") -> "subprocess.Popen[str]":
        self.host.configure(limit(connections, 'limit "both"') + f"hosts = {MX} 198.18.5.2\n"
                            f"cluster_outbound_throttle_messages = {messages}/1\n{more}")
        gate = self.host.gate()
        self.await_room()
        return gate

    def counted(self) -> Any:
        return self.counter("limit:both,messages")["takes"]

    def expect_refusal_by_receiver(self, client: socket.socket) -> None:
        if Host.mode:  # a relay has accepted the connection
            self.assertRegex(client.recv(200), b"^421 4.4.1 .*Connection refused")
        else:
            self.assertRaises(ConnectionRefusedError, client.recv, 100)

    def test_a_connection_without_a_message_uses_no_quota(self) -> None:
        self.rated_gate(100, 10)
        for _ in range(2):
            self.expect_refusal_by_receiver(self.begin("198.18.5.2"))
            connect(self.host).quit()  # a health check
            burst([self.host])
        self.assertEqual(self.counted(), 2)

    def test_a_connection_waits_while_others_have_reserved_the_quota(self) -> None:
        def waits() -> bool:
            with connect(self.host), self.begin() as second:
                is_greeted = bool(select.select([second], [], [], 0.3)[0])
            return not is_greeted
        self.rated_gate(1, 5)
        eventually("the second one waits", waits)  # on a slow machine, a reservation expires
        burst([self.host])

    def count_for_a_refused_waiter(self) -> int:
        """Let a connection wait for a slot, and then fail. Return how many messages are counted for it."""
        busy, before = self.greeted(), self.counted()
        dead = self.begin("198.18.5.2")
        eventually("it waits", lambda: self.counter("limit:both")["waiting"])
        busy.close()
        self.expect_refusal_by_receiver(dead)
        return int(self.counted() - before)

    def test_a_wait_for_a_slot_uses_no_quota(self) -> None:
        self.rated_gate(100, 1)
        self.assertEqual(self.count_for_a_refused_waiter(), 0)

    def test_a_waiter_that_sends_nothing_leaves_its_count_to_the_next(self) -> None:
        def is_passed_on() -> bool:
            in_advance, before = self.count_for_a_refused_waiter(), self.counted()
            burst([self.host])
            return bool((in_advance, self.counted()) == (1, before))
        self.rated_gate(100, 1, "cluster_outbound_throttle_connections = 100/1\n")
        eventually("one message counts once", is_passed_on)  # a count is passed on only for a few seconds

    def test_a_message_that_passes_while_the_gate_is_dead_counts(self) -> None:
        if Host.mode:
            self.skipTest("the connections of a relay end with it")
        gate = self.rated_gate(100, 5)
        with connect(self.host) as client:
            gate.kill()
            eventually("its rules are gone", lambda: self.tables() == ["slotshare_hold"])
            send(client)
            self.host.gate()
        self.assertEqual(self.counted(), 1)

    def test_each_recipient_counts(self) -> None:
        def deliver(client: smtplib.SMTP, recipients: int) -> None:
            client.sendmail("a@sender.example", [f"{n}@slow.example" for n in range(recipients)], "Hello")
        self.host.configure(limit(2) + "cluster_outbound_throttle_messages = 100/1\n"
                            "cluster_outbound_throttle_recipients = 10/1\n")
        self.host.gate()
        with connect(self.host) as client:
            for recipients in (3, 8):  # the second message waits for room
                deliver(client, recipients)
            with self.assertRaisesRegex(smtplib.SMTPDataError, "421.*slotshare.*11 recipients"):
                deliver(client, 11)
        with connect(self.host) as client:
            client.docmd("STARTTLS")
        self.assertEqual(sorted(counter["takes"] for counter in self.host.counters().values()), [2, 3, 3])
        self.expect(2, 2)

    def test_pipelined_messages_with_bare_lf_count(self) -> None:
        self.host.configure(limit(2) + "cluster_outbound_throttle_messages = 100/1\n")
        self.host.gate()
        lines = self.stack.enter_context(socket.create_server((self.address, 587)))
        client = self.open(587)
        server = self.stack.enter_context(lines.accept()[0])
        for sender, reader, text in ((server, client, b"220 x\n"), (client, server, b"MAIL FROM:<>\nDATA\n"),
                                     (server, client, b"250 x\n354 x\n"), (client, server, b"MAIL\n.\nMAIL FROM:<>\n")):
            sender.sendall(text)
            self.assertEqual(reader.makefile("rb").read(len(text)), text)
        self.assertEqual(sorted(counter["takes"] for counter in self.host.counters().values()), [1, 2])

    def test_commands_before_a_waiting_message_pass(self) -> None:
        """Also if their first packet is lost on its way."""
        self.host.configure(limit(2) + "cluster_outbound_throttle_messages = 100/1\n")
        self.host.gate("--wait", "0.5")
        self.await_room()
        client = connect(self.host)
        self.stack.callback(client.close)
        client.docmd("MAIL FROM:<>")
        client.docmd("DATA")
        self.host.configure(limit(2) + "cluster_outbound_throttle_messages = 1/3600\n")
        self.host.shell(f"slotshare reload --config {self.host.config}")
        self.receiver.message_s = 1  # a 421 after --wait would overtake this reply
        for sent in (1, 2):  # the new limit may have room for one
            subprocess.run(["nft", "table ip lossy; flush table ip lossy; table ip lossy { chain c { type filter hook input "
                            f"priority 0; ip daddr {self.address} tcp flags & psh != 0 quota until 70 bytes drop; }}; }}"], check=True)
            client.send(b"text\r\n.\r\nMAIL FROM:<>\r\n")
            self.assertEqual(client.getreply()[0], 250)
            self.assertEqual([mail.text for mail in self.receiver.mails], [b"text\r\n"] * sent)
            if client.getreply()[0] == 421:
                return
            client.docmd("DATA")
        self.fail("no message was refused")

    def test_status_names_a_rate_that_tls_hides(self) -> None:
        context = self.use_tls()
        self.host.configure(limit(2) + "cluster_outbound_throttle_messages = 100/1\n")
        self.host.gate()
        with connect(self.host) as client:
            client.starttls(context=context)
            eventually("it says so", lambda: re.search(f"(?s)^OK.*{MX}.*TLS", self.host.call("slotshare", "status")[1]))
            def warns() -> bool:
                for _ in range(5):
                    send(client)
                return "TLS" in self.host.call("slotshare", "status")[1].splitlines()[0]
            eventually("it warns", warns)

    def test_a_cname_of_a_limited_host(self) -> None:
        self.host.configure(limit(0, 'host "*.slow.example"'))
        self.host.gate()
        def record(name: bytes, kind: int, data: bytes) -> bytes:
            return name + struct.pack("!HHIH", kind, 1, 0, len(data)) + data
        alias, target = b"\4smtp\4shop\7example\0", b"\1m\4slow\7example\0"
        answer = (struct.pack("!6H", 1, 0x8180, 1, 2, 0, 0) + alias + b"\0\1\0\1" + record(alias, 5, target) +
                  record(target, 1, socket.inet_aton(self.address)))
        with self.host.inside():
            resolver = self.stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        with socket.socket(type=socket.SOCK_DGRAM) as server:
            server.bind((self.address, 53))
            resolver.sendto(b"?", (self.address, 53))
            server.sendto(answer, server.recvfrom(10)[1])
        resolver.recv(100)
        self.assertIn(b"421 4.3.2 slotshare: m.slow.example", self.open(25, self.address).recv(200))

    def test_replies_lower_the_limit(self) -> None:
        self.host.configure(limit(8))
        self.host.gate()
        for _ in range(4):
            self.greeted()
        self.receiver.greeting = "421 4.7.0 Too many concurrent SMTP connections from your IP"
        def is_lowered() -> bool:
            with self.open() as client:
                self.assertEqual(client.recv(100).decode(), self.receiver.greeting + "\r\n")
            # The gate reads a copy of the reply, maybe after the program, but before it releases the slot.
            eventually("its slot is free", lambda: self.counter()["in_use"] == 4)
            return bool(self.counter()["limit"] < 8)
        eventually("the limit is lower", is_lowered)

    # ---- eviction ----

    def test_an_unfinished_greeting_is_not_idle(self) -> None:
        """postscreen pauses after the first line. The other connection is younger, but it must go first."""
        self.host.gate("--idle", "1")
        listener = self.stack.enter_context(socket.create_server((self.address, 587)))
        slow, server = self.open(587), self.stack.enter_context(listener.accept()[0])
        server.sendall(b"220-wait\r\n")
        self.assertEqual(slow.recv(100), b"220-wait\r\n")
        idle = self.open()
        self.assertEqual(idle.recv(100), GREETING)
        self.greeted()
        self.assertRaises(BlockingIOError, server.recv, 1, socket.MSG_DONTWAIT)  # it has got no FIN

    def test_idle_means_the_same_under_a_limit_for_messages(self) -> None:
        """Commands then reach the gate by another path. The connection between messages is younger, but it must go first."""
        self.host.configure(limit(2) + "cluster_outbound_throttle_messages = 100/1\n")
        self.host.gate("--idle", "5")
        within, between = (self.stack.enter_context(contextlib.closing(connect(self.host))) for _ in range(2))
        self.assertEqual(within.mail("a@sender.example")[0], 250)
        send(between)
        self.greeted()
        self.assertEqual(within.rcpt("b@slow.example")[0], 250)

    def test_only_one_idle_connection_ends_for_one_waiter(self) -> None:
        self.host.gate("--idle", "0.1")
        def spares_one() -> bool:
            eventually("all slots are free", lambda: self.counter()["in_use"] == 0)
            with self.open() as one, self.open() as other:
                self.assertEqual((one.recv(100), other.recv(100)), (GREETING, GREETING))
                with self.greeted():
                    return self.receiver.open == 2
        eventually("only one ends", spares_one)  # if a receiver is slow to close, another connection must go
        self.assertEqual(self.receiver.most, 2)

    def test_a_busy_connection_is_cut_only_at_the_deadline_of_drain(self) -> None:
        hosts = self.two_members(limit(4), drain=2)
        for _ in range(3):
            self.greeted()
        for _ in range(2):
            self.greeted(network=hosts[1])
        self.assertIn("the slot of this connection has ended", self.host.log())
        self.assertLessEqual(self.receiver.most, 4)

    # ---- programs that ask themselves ----

    def test_programs_with_slots_need_no_second_one(self) -> None:
        self.host.configure(limit(3))
        self.host.gate()
        self.program("slotshare", "run", "--host", MX, "--", "sh", "-c", '"$@"; exit', "sh")
        library = os.path.join(BIN, "..", "lib", "libslotshare-preload.so")
        if "san." in self.host.shell(f"ldd {library}"):  # other programs cannot load a sanitized library
            self.program("slotshare", "run", "--host", MX, "--")
        else:
            self.program("env", "LD_PRELOAD=" + library)
        self.assertEqual(self.counter()["in_use"], 2)
        self.program()  # of the same user
        self.assertEqual(self.counter()["in_use"], 3)

    def test_clients_of_the_socket_need_no_second_slot(self) -> None:
        self.host.configure(limit(3))
        self.host.gate()
        path = os.path.join(self.host.folder, "socket")
        self.host.start("slotshare-socket", "--socket", path)
        asks = (f"import os, socket; os.seteuid(%d); u = socket.socket(socket.AF_UNIX); u.connect({path!r}); "
                f"u.send(b'take host={MX} wait=100\\n'); assert u.recv(2) == b'ok'; ")
        eventually("it listens", lambda: path in self.host.shell("ss -Hxl"))
        os.chmod(self.host.folder, 0o755)
        os.chmod(path, 0o666)
        for user in (0, 2):  # the second as with SupplementaryGroups= of systemd, which /etc/group does not show
            self.program(code=asks % user + CLIENT)
        self.assertEqual(self.counter()["in_use"], 2)
        self.program()
        self.assertEqual(self.counter()["in_use"], 3)

    def test_one_slot_of_a_program_is_for_one_connection(self) -> None:
        self.host.configure(limit(1))
        self.host.gate()
        code = f"""if True:
            import smtplib, threading
            def send():
                with smtplib.SMTP("{MX}", 25, "me") as client:
                    client.sendmail("a@b", "c@d", "Hello")
            for _ in range(5):
                threading.Thread(target=send).start()"""
        self.assertEqual(self.host.call("slotshare", "run", "--host", MX, "--", sys.executable, "-c", code), (0, ""))
        self.expect(5, 1)

    def test_a_slot_for_one_host_is_none_for_another(self) -> None:
        self.host.configure(limit(0) + limit(5, 'host "other.example"'))
        self.host.gate()
        run = ("slotshare", "run", "--host", "other.example", "--", sys.executable, "-c", CLIENT.replace("sys.stdin.read()", ""))
        self.assertEqual((self.host.call(*run, MX), self.receiver.peers), ((0, "421\n"), []))

    def test_exceptions(self) -> None:
        self.host.configure(limit(0, "global"))
        self.host.gate("--except-from", f"bin,{self.host.second}", "--except-to", "198.18.4.0/24,fd00::1")
        self.program("setpriv", "--reuid", "daemon")  # of the group slotshare
        self.program("setpriv", "--reuid", "bin")
        burst([self.host], source=self.host.second)
        self.listen("198.18.4.1")
        self.greeted(25, "198.18.4.1")
        self.assertIn(b"421 ", self.open().recv(100))
        for option, value in (("--except-to", "1.2.3.4/8;flush"), ("--except-from", "no-such-user"), ("--ports", "0"),
                              ("--ports", "26x"), ("--ports", ",".join(map(str, range(1000, 1065)))),
                              ("--bindings", "bulk"), ("--bindings", "1.2.3.4=a b"), ("--if-ended", "maybe")):
            status, out = self.host.call("slotshare-gate", option, value)
            self.assertEqual((status, option in out), (64, True), out)

    def test_its_connections_are_no_bypass(self) -> None:
        self.host.gate()
        self.greeted(), self.greeted(), self.begin(), self.begin()
        eventually("they wait", lambda: self.counter()["waiting"])
        found = json.loads(self.host.call("slotshare", "status", "--json")[1])["without_slot"]
        self.assertEqual((found["count"], found["connections"], found["slots"]), (0, 2, 2))

    def test_a_bypass_on_a_further_port(self) -> None:
        def count() -> Any:
            return json.loads(self.host.call("slotshare", "status", "--json")[1])["without_slot"]["count"]
        self.listen(self.address, 26)
        self.greeted(26)
        gate = self.host.gate("--ports", "26")
        self.greeted(26).close()  # through the gate
        eventually("its slot is free", lambda: self.counter()["in_use"] == 0)
        self.assertEqual(count(), 1)
        gate.terminate()
        gate.wait(PATIENCE)
        self.assertEqual(count(), 0)

    # ---- faults ----

    def test_killed_and_mail_waits(self) -> None:
        self.host.configure(limit(2, 'host "*.slow.example"'))
        gate = self.host.gate()
        busy = [self.greeted(), self.greeted()]
        self.dns.close()  # so only the killed gate has seen the name
        gate.kill()
        eventually("its rules are gone", lambda: self.tables() == ["slotshare_hold"])
        with ThreadPoolExecutor() as pool:
            mail = pool.submit(burst, [self.host] * 6, self.address)
            eventually("they wait", lambda: self.host.shell("ss -Htn state syn-sent").count("\n") == 6)
            self.assertEqual(len(self.receiver.peers), 2)
            self.expect_first_line("the gate has ended, so mail waits")
            self.host.gate()
            for client in busy:
                client.close()
            mail.result()
        self.expect(6, 2)
        self.assertEqual(self.counter("host:*.slow.example")["takes"], 8)

    def test_killed_and_switched_off(self) -> None:
        os.killpg(self.host.gate().pid, signal.SIGKILL)
        eventually("its rules are gone", lambda: self.tables() == ["slotshare_hold"])
        self.assertEqual((self.host.call("slotshare-gate", "--off"), self.tables()), ((0, ""), []))
        self.assertNotIn("gate has", self.host.call("shmstat", "check")[1])
        self.greeted()

    def test_full_table_of_names(self) -> None:
        self.host.gate()
        burst([self.host], self.address)  # so the gate has looked the name up
        self.dns.close()
        names = {f"h{n}": f"198.19.{n // 250}.{n % 250}" for n in range(4200)}
        with name_server({"a": names}), self.host.inside():
            for name in names:
                socket.getaddrinfo(name + ".", 25, socket.AF_INET)
        burst([self.host] * 6, self.address)
        self.expect(7, 2)
        self.assertEqual(self.counter()["takes"], 7)

    def test_the_segment_is_removed(self) -> None:
        self.host.gate()
        first, second = self.greeted(), self.greeted()
        os.remove(os.path.join(self.host.folder, "slotshare.seg"))
        eventually("the gate notices", lambda: "mail waits\n" in self.host.log().split("\n", 1)[1])
        with ThreadPoolExecutor() as pool:
            mail = pool.submit(burst, [self.host] * 4)
            first.close()
            second.close()
            mail.result()
        self.expect(4, 2)


if __name__ == "__main__":
    enter()
    unittest.main()
