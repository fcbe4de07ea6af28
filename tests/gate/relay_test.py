#!/usr/bin/python3
# SPDX-License-Identifier: MIT
"""slotshare-gate --relay, and when the gate chooses that mode itself."""
import contextlib
import json
import os
import signal
import smtplib
import socket
import subprocess
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor

from case import MX, Case, burst, connect, limit, send
from internet import PATIENCE, enter, eventually, kill_children


class Relay(Case):
    def relay(self, *options: str, before: tuple[str, ...] = ()) -> "subprocess.Popen[str]":
        return self.host.gate("--relay", *options, before=before)

    def test_a_long_wait_needs_the_relay(self) -> None:
        self.host.configure(limit(1))
        self.host.gate("--wait", "121")
        self.greeted()
        self.open()  # connect() returns without a slot
        self.assertNotIn("relay", self.host.call("slotshare", "status")[1])

    def test_without_the_right_to_send_packets_it_is_a_relay(self) -> None:
        gate = self.host.gate(before=("setpriv", "--bounding-set", "-net_raw"))
        self.assertRegex(self.host.log(), "(?s)CAP_NET_RAW.*: on; it is a relay")
        burst([self.host] * 6)
        self.expect(6, 2)
        gate.kill()
        gate.wait()
        self.host.gate()  # with that right
        self.assertIn("slotshare_queue", self.tables())

    def test_an_upgrade_keeps_the_relay(self) -> None:
        with open(os.path.join(self.host.folder, "slotshare.gate"), "w", encoding="ascii") as file:
            file.write("wait\n")  # as 0.2.0 leaves it at a restart
        gate = self.host.gate()
        gate.send_signal(signal.SIGHUP)
        eventually("it is on again", lambda: self.host.log().count(": on; it is a relay") == 2)
        self.assertRegex(self.host.call("slotshare", "status")[1], "(?s)^OK.*still a relay")
        gate.terminate()
        gate.wait(PATIENCE)
        self.host.gate()
        self.assertIn("slotshare_queue", self.tables())

    def test_a_script_that_closes_its_side_while_it_waits(self) -> None:
        """As `printf ... | nc -N` does."""
        self.relay()
        busy = [self.greeted(), self.greeted()]
        script = self.open()
        script.sendall(b"DATA\r\n")
        script.shutdown(socket.SHUT_WR)
        eventually("it waits", lambda: self.counter()["waiting"] == 1)
        busy[0].close()
        self.assertEqual(script.makefile("rb").readline(), b"220 receiver\r\n")

    def test_off_lets_a_message_end(self) -> None:
        gate = self.relay()
        client = self.greeted()
        gate.terminate()
        eventually("new connections wait", lambda: "drop" in self.host.shell("nft list chain inet slotshare_gate lead"))
        client.sendall(b"\r\n.\r\n")
        self.assertEqual(client.recv(14), b"250 2.0.0 Ok\r\n")
        client.close()
        self.assertEqual((gate.wait(PATIENCE), self.tables()), (0, []))

    def test_nothing_passes_during_a_restart(self) -> None:
        self.host.configure(limit(0))
        gate = self.relay()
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

    def test_containers(self) -> None:
        self.host.configure(limit(2, 'host "*.slow.example"'))
        one, other = self.host.container(2), self.host.container(3)
        self.relay()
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

    def test_refusals_name_slotshare(self) -> None:
        self.host.configure(limit(1) + limit(0, 'host "198.18.2.1"'))
        self.relay("--wait", "0.5")
        self.greeted()
        self.assertIn(f"421 4.3.2 slotshare: {MX}: no slot is free", self.open().recv(200).decode())
        self.assertIn(b"421 4.3.2 slotshare: 198.18.2.1: no slot", self.open(25, "198.18.2.1").recv(200))
        # An unknown address waits until the gate has looked up the names of the limits.
        eventually("it tries to connect", lambda: self.open(25, "198.18.2.2").recv(200) ==
                   b"421 4.4.1 slotshare: 198.18.2.2: Connection refused\r\n")
        self.assertEqual(self.open(7925, "127.0.0.1").recv(100), b"")  # it is no proxy for others
        self.assertEqual(self.receiver.most, 1)

    def test_idle_programs_do_not_notice_that_they_gave_way(self) -> None:
        self.relay("--idle", "0.1")
        clients = [connect(self.host) for _ in range(5)]
        for client in clients * 2:
            send(client)
        self.assertEqual([client.quit()[0] for client in clients], [221] * 5)
        self.expect(10, 2)
        self.assertGreaterEqual(self.receiver.verbs.count(b"EHLO"), 8)

    def test_each_recipient_counts(self) -> None:
        def deliver(client: smtplib.SMTP, recipients: int) -> None:
            client.sendmail("a@sender.example", [f"{n}@slow.example" for n in range(recipients)], "Hello")
        self.host.configure(limit(2) + "cluster_outbound_throttle_messages = 100/1\n"
                            "cluster_outbound_throttle_recipients = 10/1\n")
        self.relay()
        with connect(self.host) as client:
            for recipients in (3, 8):  # the second message waits for room
                deliver(client, recipients)
            with self.assertRaisesRegex(smtplib.SMTPDataError, "421.*slotshare.*11 recipients"):
                deliver(client, 11)
        with connect(self.host) as client:
            client.docmd("STARTTLS")
        self.assertEqual(sorted(counter["takes"] for counter in self.host.counters().values()), [2, 3, 3])
        self.expect(2, 2)

    def test_one_slot_of_a_program_is_for_one_connection(self) -> None:
        self.host.configure(limit(1))
        self.relay()
        # The gate sees another port than the program has, because this connection has the same.
        self.listen("198.18.3.1")
        code = f"""if True:
            import smtplib, socket, threading
            both = [socket.socket(), socket.socket()]
            for s, to in zip(both, ("198.18.3.1", "{MX}")):
                s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1), s.bind(("", 20000))
            both[0].connect(("198.18.3.1", 25)), both[0].recv(100), both[0].send(b"QUIT\\r\\n"), both[0].recv(100), both[0].close()
            both[1].connect(("{MX}", 25)), both[1].recv(100), both[1].close()
            def send():
                with smtplib.SMTP("{MX}", 25, "me") as client:
                    client.sendmail("a@b", "c@d", "Hello")
            for _ in range(5):
                threading.Thread(target=send).start()"""
        self.assertEqual(self.host.call("slotshare", "run", "--host", MX, "--", sys.executable, "-c", code), (0, ""))
        self.expect(5, 1)

    def test_its_connections_are_no_bypass(self) -> None:
        self.relay()
        self.greeted(), self.greeted(), self.open(), self.open()
        eventually("they wait", lambda: self.counter()["waiting"])
        found = json.loads(self.host.call("slotshare", "status", "--json")[1])["without_slot"]
        self.assertEqual((found["count"], found["connections"], found["slots"]), (0, 2, 2))

    def test_killed_and_mail_passes(self) -> None:
        gate = self.relay("--if-ended", "pass")
        client = self.open()
        self.assertEqual(client.recv(100), b"220 receiver\r\n")
        kill_children(gate)
        eventually("its rules are gone", lambda: self.tables() == ["slotshare_hold"])
        gate.kill()
        gate.wait()
        with contextlib.suppress(ConnectionResetError):
            self.assertEqual(client.recv(100), b"")  # the program does not wait in vain
        self.expect_first_line("the gate has ended, so mail passes")
        for _ in range(3):
            self.greeted()

    def test_full_table_of_connections(self) -> None:
        self.relay(before=("prlimit", "--nofile=80"))
        busy = [self.greeted(), self.greeted(), *(self.open() for _ in range(6))]
        for _ in range(100):
            with self.open() as client:
                self.assertIn(b"too many connections wait at the gate", client.recv(200))
        for client in busy:
            client.close()
        eventually("there is room", lambda: self.open().recv(3) == b"220")
        self.expect(0, 2)


if __name__ == "__main__":
    enter()
    unittest.main()
