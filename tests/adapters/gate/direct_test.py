#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""The gate leaves a program's connection alone: its path, its timers, its end, and over restarts of the gate."""
import array
import contextlib
import itertools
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
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from kit.gate.case import CLIENT, COUNTER, GREETING, MX, Case, burst, connect, limit, send
from kit.gate.internet import PATIENCE, SKIPPED, Host, Network, enter, eventually, kill_children
from kit.paths import SOURCE

HERE = os.path.dirname(os.path.abspath(__file__))
EACH_HOST = "[global]\ncluster_max_outbound_connections = 1\ncount_per = host\n"
TCP_TIMESTAMP = 24


def finish(client: socket.socket) -> bytes:
    """End the message of Case.greeted(), and the connection. Return the reply."""
    with client:
        client.sendall(b"\r\n.\r\n")
        return client.recv(100)[:3]  # with unread data, close() would reset the connection


def count_timeouts(client: socket.socket) -> int:
    return client.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 3)[2]  # tcpi_retransmits


class Path(Case):
    def queued_syns(self) -> int:
        return int(self.host.shell("awk '$1 == 7925 { print $3 }' /proc/net/netfilter/nfnetlink_queue"))

    def counters_in_use(self) -> list[str]:
        return [name for name, counter in self.host.counters().items() if counter["in_use"]]

    def test_a_program_can_try_its_next_address(self) -> None:
        self.host.configure(limit(1, 'limit "both"') + f"hosts = {MX} 198.18.5.1\n")
        self.host.gate()
        self.assertRaises(ConnectionRefusedError, self.open, 587)
        subprocess.run(["nft", "table ip lost { chain c { type filter hook input priority 0; ip daddr 198.18.5.1 drop; }; }"],
                       check=True)
        self.begin("198.18.5.1")  # it gets the only slot, and no answer
        eventually("it has the slot", lambda: self.counter("limit:both")["takes"] >= 2)
        self.greeted()

    def test_the_firewall_decides_first(self) -> None:
        forbidden, allowed = self.host.container(2), self.host.container(3)
        self.host.shell(f"""nft 'table ip own {{
            chain o {{ type filter hook output priority 0; policy drop; oif lo accept; ct state established,related accept
                       udp dport 53 accept; meta skuid 2 reject; tcp dport 25 meta mark set 25 accept; }}
            chain f {{ type filter hook forward priority 0; ip saddr 172.17.0.2 reject; }}
            chain n {{ type nat hook postrouting priority 90; tcp dport 25 snat to {self.host.second}; }}; }}'""")
        self.host.configure(limit(2) + "count_per = binding\n")
        self.host.gate("--wait", "0.5")
        status, out = self.host.call("setpriv", "--reuid", "2", sys.executable, "-c", CLIENT, self.address)
        self.assertEqual((status, "ConnectionRefusedError" in out), (1, True), out)
        self.assertRaises(ConnectionRefusedError, self.open, 25, self.address, forbidden)
        self.greeted(), self.greeted(25, MX, allowed)
        for network in (self.host, allowed):  # both leave from one address, which is their binding
            self.assertIn(b"421 4.3.2", self.open(25, MX, network).recv(100))
        self.assertEqual(self.receiver.peers, [self.host.second] * 2)
        self.assertEqual([self.host.second in name for name in self.host.counters()], [True])

    def test_the_slot_is_for_the_address_that_rotating_snat_has_chosen(self) -> None:
        """SNAT chooses anew for each repeated SYN. Here a first one gets the busy address, and later ones the other."""
        container = self.host.container()
        self.host.configure(limit(1) + "count_per = binding\n")
        self.host.gate()
        for network, loses_held_syn in ((self.host, False), (container, False), (container, True)):
            with self.subTest(is_local=network is self.host, loses_held_syn=loses_held_syn):
                eventually("all slots are free", lambda: not self.counters_in_use())
                self.host.shell("nft 'table ip turns; flush table ip turns'")
                busy = self.greeted()
                self.host.shell(f"""nft 'table ip turns {{ chain c {{ type nat hook postrouting priority 90
                    tcp dport 25 quota until 90 bytes snat to {self.host.address}; tcp dport 25 snat to {self.host.second}; }}; }}'""")
                with self.begin(network=network) as client:
                    eventually("it has asked again", lambda: count_timeouts(client) >= 2 or select.select([client], [], [], 0)[0])
                    if loses_held_syn:  # the kernel empties its queues when a hook is removed
                        self.host.shell("nft 'table ip gone { chain c { type filter hook input priority 0; }; }'; nft delete table ip gone")
                    finish(busy)
                    self.assertEqual(client.recv(100), GREETING)
                    eventually("one slot is in use", lambda: len(self.counters_in_use()) == 1)
                    self.assertIn(self.receiver.peers[-1], self.counters_in_use()[0])

    def test_a_syn_that_crosses_the_admitted_one_changes_nothing(self) -> None:
        """A guest has repeated its SYN before the first one passes, and SNAT has given it another address or port."""
        container = self.host.container()
        self.host.configure(limit(1) + "count_per = binding\ncluster_outbound_throttle_recipients = 1/1\n")
        gate = self.host.gate()
        for port, later_address in ((2000, self.host.second), (3000, self.host.address)):
            with self.subTest(later_address=later_address):
                eventually("all slots are free", lambda: not self.counters_in_use())
                self.host.shell(f"""nft 'table ip turns; flush table ip turns; table ip turns {{ chain c {{
                    type nat hook postrouting priority 90; tcp dport 25 quota until 90 bytes snat to {self.host.address}:{port}
                    tcp dport 25 snat to {later_address}:{port + 1}; }}; }}'""")
                gate.send_signal(signal.SIGSTOP)
                with self.begin(network=container) as client:
                    eventually("two SYNs wait", lambda: self.queued_syns() >= 2)
                    gate.send_signal(signal.SIGCONT)
                    self.assertEqual((client.recv(100), self.receiver.peers[-1]), (GREETING, self.host.address))
                    self.assertEqual([self.host.address in name for name in self.counters_in_use()], [True])
                    for command in (b"MAIL FROM:<a>", b"RCPT TO:<b>", b"RCPT TO:<c>", b"DATA"):
                        client.sendall(command + b"\r\n")
                        reply = client.recv(1000)
                    self.assertIn(b"421 4.4.2", reply)  # the gate needs the right port for that

    def test_inbound_mail_for_a_container_needs_no_slot(self) -> None:
        self.host.configure(limit(0, "global") + limit(0, 'host "172.17.0.3"'))
        with self.host.container(2).inside():
            self.listen("172.17.0.2")
        self.host.gate()
        self.greeted(25, "172.17.0.2")
        self.assertIn(b"421 ", self.open(25, "172.17.0.3").recv(100))  # a limit names it

    def test_a_limited_container_gets_no_mail_after_a_kill(self) -> None:
        self.host.configure(limit(0, 'host "172.17.0.2"'))
        with self.host.container(2).inside():
            receiver = self.listen("172.17.0.2")
        self.host.gate().kill()
        eventually("its rules are gone", lambda: "slotshare_gate" not in self.tables())
        with self.host.inside():
            self.assertRaises(TimeoutError, socket.create_connection, ("172.17.0.2", 25), 2)
        self.assertEqual(receiver.peers, [])

    def test_untracked_mail_does_not_pass_unnoticed(self) -> None:
        self.host.shell("nft 'table ip raw { chain o { type filter hook output priority -300; tcp dport 25 notrack; }; }'")
        self.host.gate()
        self.begin()
        eventually("it says so", lambda: "conntrack does not follow" in self.host.log())
        self.assertEqual(self.receiver.peers, [])
        self.expect_first_line("the gate drops mail")

    def test_a_held_syn_gets_a_current_timestamp(self) -> None:
        """TCP takes the age of the echoed timestamp for the round trip."""
        self.host.configure(limit(1))
        self.host.gate()
        def is_renewed() -> bool:
            busy = self.greeted()
            with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP) as sniffer, self.begin() as client:
                def clock() -> int:
                    return client.getsockopt(socket.IPPROTO_TCP, TCP_TIMESTAMP)
                began = clock()
                eventually("it has waited", lambda: (clock() - began) % 2**32 > 1700)
                finish(busy)
                self.assertEqual(client.recv(100), GREETING)
                while (packet := sniffer.recv(200))[33] != 2 or packet[16:20] != socket.inet_aton(self.address):
                    pass  # until the SYN
            # The held SYN is from 1 s after the first one. A gate that has read it late adds less, so try again.
            return bool(1400 < (struct.unpack_from("!I", packet, packet.index(b"\10\12", 40) + 2)[0] - began) % 2**32 < 2**31)
        eventually("a SYN has a later timestamp", is_renewed)

    def test_a_slot_waits_for_a_syn_that_comes_late(self) -> None:
        """The gate drops a first SYN, so a slot can come between two. Here the next ones are lost for a while."""
        self.host.configure(limit(1))
        self.host.gate()
        def takes_one_slot() -> bool:
            busy, before = self.greeted(), self.counter()["takes"]
            self.host.shell("nft 'table ip lost { chain c { type filter hook output priority -300; "
                            "tcp flags syn tcp dport 25 quota over 90 bytes drop; }; }'")
            with self.begin() as client:
                eventually("it waits", lambda: self.counter()["waiting"])
                end = time.monotonic() + 3  # a gate that has missed the moment keeps it
                eventually("its first SYN is dropped", lambda: self.queued_syns() == 0 or time.monotonic() > end)
                finish(busy)
                time.sleep(2.5)  # longer than a SYN without an answer keeps its slot
                self.host.shell("nft flush table ip lost")
                self.assertEqual(client.recv(100), GREETING)
            return bool(self.counter()["takes"] == before + 1)
        self.assertTrue(takes_one_slot())

    def test_a_stalled_gate_keeps_a_first_syn(self) -> None:
        """TCP has backed off meanwhile, so the next SYN could come much later than the slot. Here it never does."""
        self.host.configure(limit(1))
        gate = self.host.gate()
        busy = self.greeted()
        gate.send_signal(signal.SIGSTOP)
        client = self.begin()
        eventually("it has backed off", lambda: count_timeouts(client) >= 2)
        self.host.shell("nft 'table ip lost { chain c { type filter hook output priority -300; tcp flags syn drop; }; }'")
        gate.send_signal(signal.SIGCONT)
        eventually("it waits", lambda: self.counter()["waiting"])
        seen = count_timeouts(client)
        eventually("its timer has run out again", lambda: count_timeouts(client) >= seen + 2)
        finish(busy)
        self.assertEqual(client.recv(100), GREETING)

    def test_mail_flows_while_the_gate_waits_for_facts_about_the_host(self) -> None:
        """The user database hangs, as LDAP can. It stands for the kernel's lock of the interfaces, too."""
        self.host.gate()
        burst([self.host], self.address)
        fifo = os.path.join(self.host.folder, "fifo")
        os.mkfifo(fifo)
        subprocess.run(["mount", "--bind", fifo, "/etc/passwd"], check=True)
        self.stack.callback(subprocess.run, ["umount", "--lazy", "/etc/passwd"], check=True)
        def sends_meanwhile() -> bool:
            time.sleep(2.5)  # the gate reads the users every 2 s
            burst([self.host] * 4, self.address)
            with contextlib.suppress(OSError):
                os.close(os.open(fifo, os.O_WRONLY | os.O_NONBLOCK))  # this fails unless a reader waits
                return True
            return False
        eventually("mail was sent while the gate waited", sends_meanwhile)
        self.assertLessEqual(self.receiver.most, 2)

    def test_a_held_syn_passes(self) -> None:
        """No further SYN arrives, so this one must not get lost."""
        self.host.configure(limit(1))
        self.host.gate()
        busy, client = self.greeted(), self.begin()
        eventually("it has backed off", lambda: count_timeouts(client) >= 2)
        self.assertRaises(ConnectionRefusedError, self.open, 25, "198.18.5.2")  # so the gate is not about to drop the first SYN
        eventually("its SYN is held", lambda: self.queued_syns() == 1)
        self.host.shell("nft 'table ip lost { chain c { type filter hook output priority -300; tcp flags syn drop; }; }'")
        finish(busy)
        self.assertEqual(client.recv(100), GREETING)

    def test_it_works_in_an_unprivileged_container(self) -> None:
        """Newer kernels let nobody change a packet there. These are the tests in which the gate wants to."""
        if self.host.call("unshare", "--map-root-user", "--net", "true")[0] != 0:
            self.skipTest("needs user namespaces")
        environment = {**os.environ, "SLOTSHARE_NESTED": "1"}
        for file, *tests in (("direct_test.py", "Path.test_a_held_syn_passes", "Zones.test_of_a_container",
                              "Ending.test_a_late_reply_reaches_a_program_whose_connection_was_ended"),
                             ("gate_test.py", "Gate.test_commands_before_a_waiting_message_pass")):
            done = subprocess.run(["unshare", "--map-root-user", sys.executable, os.path.join(HERE, file), *tests], text=True,
                                  env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)
            if done.returncode == SKIPPED:
                self.skipTest(done.stdout)
            self.assertEqual(done.returncode, 0, done.stdout)

    def test_the_manual_saves_the_firewall_without_the_gate(self) -> None:
        with open(SOURCE / "docs/reference/gate.md", encoding="utf-8") as manual:
            command = next(line.strip() for line in manual if line.startswith("    nft list ruleset"))
        self.host.shell("nft 'table inet own { chain c { type filter hook input priority 0; tcp dport 23 drop; }; }'")
        own = self.host.shell("nft list ruleset")
        self.host.gate()
        self.assertEqual(self.host.shell(f"({command}) 2>/dev/null").strip(), own.strip())

    def test_the_table_that_the_gate_owns_has_no_set(self) -> None:
        """The kernel of RHEL 9.0 tells its elements only to the owner, so `nft list ruleset` would crash."""
        self.host.container()
        for options in ((), ("--relay",)):
            gate = self.host.gate("--except-from", "2,10.9.0.0/16", "--except-to", "10.8.0.1,fd00:8::/64", "--ports", "26,27", *options)
            self.assertNotRegex(self.rules_of_gate(), r"\{.*\}|\t(set|map) ")
            gate.terminate()
            gate.wait(PATIENCE)

    def test_a_saved_firewall_loads_at_a_boot_and_holds_no_mail(self) -> None:
        """The bridge of the containers does not exist yet. The next gate takes the copy over, so mail waits after its kill."""
        self.host.container()
        for options in ((), ("--relay",)):
            gate = self.host.gate(*options)
            burst([self.host])
            saved = self.saved_firewall()
            gate.terminate()
            gate.wait(PATIENCE)
            booted = Host(self.stack, limit(2))
            with booted.inside():
                subprocess.run(["nft", "-f", "/dev/stdin"], input=saved, text=True, check=True)
            burst([booted] * 3)
            booted.gate(*options).kill()
            eventually("its rules are gone", lambda: "slotshare_gate" not in booted.shell("nft list tables"))  # noqa: B023
            with booted.inside():
                self.assertRaises(TimeoutError, socket.create_connection, (self.address, 25), 1.5)

    def test_a_saved_firewall_loads_beside_the_gate(self) -> None:
        """As in `systemctl restart nftables`. Mail that waits for a slot goes on waiting, and no copy of a table stays."""
        self.host.shell("nft 'table inet own { chain c { type filter hook input priority 0; tcp dport 23 drop; }; }'")
        for options, flush in itertools.product(((), ("--relay",)), ("", "flush ruleset")):
            gate = self.host.gate(*options)
            tables, saved = self.tables(), self.saved_firewall()
            busy, waiter = [self.greeted(), self.greeted()], self.begin()
            eventually("it waits", lambda: self.counter()["waiting"] == 1)
            self.host.shell("nft flush ruleset")
            with self.host.inside():
                subprocess.run(["nft", "-f", "/dev/stdin"], input=f"{flush}\n{saved}\n", text=True, check=True)
            eventually("all tables are back, once", lambda: self.tables() == tables)  # noqa: B023
            self.assertEqual((finish(busy[0]), waiter.recv(100), finish(busy[1])), (b"250", GREETING, b"250"))
            waiter.close()
            burst([self.host] * 6)
            gate.terminate()
            gate.wait(PATIENCE)
        self.expect(4 * 8, 2)

    def test_a_copy_of_the_tables_neither_holds_mail_nor_counts_it_twice(self) -> None:
        """A copy lasts as long as the nft that loads it, which here stays."""
        for options in ((), ("--relay",)):
            self.host = Host(self.stack, limit(2) + "message_rate = 100/s\nrecipient_rate = 100/s\n")
            self.host.gate(*options)
            saved = os.path.join(self.host.folder, "saved")
            with open(saved, "w", encoding="utf-8") as file:
                file.write(f"flush ruleset\n{self.saved_firewall()}\n")
            loader = self.host.start("nft", "-i", stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
            print(f'include "{saved}"', file=loader.stdin, flush=True)
            eventually("the copy exists", lambda: self.tables().count("slotshare_gate") == 2)
            eventually("the rates have room",
                       lambda: json.loads(self.host.call("slotshare", "explain", "--json", "--host", MX)[1])["would_admit"])

            burst([self.host] * 5)
            with connect(self.host) as client:
                for _ in range(3):
                    send(client)
            self.assertEqual([self.counter(COUNTER + unit)["takes"] for unit in ("", ",messages", ",recipients")], [6, 8, 8])
        self.expect(2 * 8, 2)

    def test_status_and_a_stop_find_a_saved_firewall(self) -> None:
        """It is in a file that the main one includes, as on RHEL."""
        gate = self.host.gate()
        saved = os.path.join(self.host.folder, "saved")
        self.host.shell(f"mkdir -p {saved}/nftables; nft list ruleset >{saved}/nftables/main.nft")
        overlay = ["mount", "-t", "overlay", "overlay", "-o", f"lowerdir={saved}:/etc", "/etc"]
        if subprocess.run(overlay, check=False).returncode != 0:
            self.skipTest("this needs overlayfs")
        self.stack.callback(subprocess.run, ["umount", "--lazy", "/etc"], check=True)
        gate.terminate()
        gate.wait(PATIENCE)
        self.assertIn("/etc/nftables/main.nft has a copy", self.host.log())
        self.expect_first_line("/etc/nftables/main.nft")


class Ending(Case):
    def test_a_slot_is_free_however_its_connection_ends(self) -> None:
        self.host.configure(EACH_HOST)
        container = self.host.container()
        self.host.gate()
        def end(number: int, network: Network, how: str) -> None:
            address = f"198.18.6.{number}"
            receiver = self.listen(address)
            client, waiter = self.greeted(25, address, network), self.begin(address)
            if how == "reset":
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                client.close()
            else:
                client.sendall(b"\r\n.\r\n")
            if how == "half close":
                client.shutdown(socket.SHUT_WR)
            if how != "reset":
                self.assertEqual(client.recv(100)[:3], b"250")
            if how == "only the receiver closes":
                client.sendall(b"QUIT\r\n")
            self.assertEqual((waiter.recv(100), receiver.most), (GREETING, 1))
        cases = [(network, how) for network in (self.host, container) for how in ("reset", "half close", "only the receiver closes")]
        with ThreadPoolExecutor(len(cases)) as pool:
            for done in [pool.submit(end, number, *case) for number, case in enumerate(cases, 1)]:
                done.result()

    def test_a_repeated_fin_does_not_end_a_half_closed_connection(self) -> None:
        """Conntrack takes it for the FIN of the other side."""
        self.host.configure(limit(1))
        container = self.host.container()
        self.host.gate()
        listener = self.stack.enter_context(socket.create_server((self.address, 587)))
        client = self.open(587, MX, container)
        with listener.accept()[0] as server:
            container.shell("nft 'table ip deaf { chain c { type filter hook input priority 0; drop; }; }'")
            client.shutdown(socket.SHUT_WR)
            eventually("it has repeated its FIN", lambda: re.search("backoff:[2-9]", container.shell("ss -Htni")))
            self.assertEqual(self.counter()["in_use"], 1)
            container.shell("nft flush ruleset")
            server.sendall(b"250")
        self.assertEqual(client.recv(3), b"250")
        eventually("its slot is free", lambda: self.counter()["in_use"] == 0)

    def test_an_idle_connection_stays_until_a_waiter_would_be_refused(self) -> None:
        self.host.configure(limit(1))
        self.host.gate(idle=False)
        with connect(self.host) as pooled:
            send(pooled)
            self.begin()
            eventually("one has waited for longer than --idle", lambda: self.counter().get("longest_wait_ms", 0) > 2000)
            send(pooled)

    def test_a_guest_that_has_given_up_waits_no_more(self) -> None:
        self.host.configure(limit(1))
        container = self.host.container()
        self.host.gate()
        self.greeted()
        with self.begin(network=container) as client:
            eventually("it waits", lambda: self.counter()["waiting"])
            seen = count_timeouts(client)  # the gate may have read these all at once
            eventually("it has asked again", lambda: count_timeouts(client) >= seen + 2)
        eventually("it waits no more", lambda: not self.counter()["waiting"])
        self.assertNotIn("no slot is free", self.host.log())

    def test_a_pool_that_sends_noop_after_a_restart_is_idle(self) -> None:
        """To count messages, the next gate must assume that one has begun. That must not make a connection look busy."""
        self.host.configure(limit(2) + "cluster_outbound_throttle_messages = 100/1\n")
        gate = self.host.gate("--idle", "5")
        within, between = (self.stack.enter_context(contextlib.closing(connect(self.host))) for _ in range(2))
        gate.send_signal(signal.SIGHUP)
        eventually("it is on again", lambda: self.host.log().count(": on;") == 2)
        self.assertEqual((within.mail("a@sender.example")[0], between.noop()[0], between.noop()[0]), (250, 250, 250))
        self.greeted()
        self.assertEqual(within.rcpt("b@slow.example")[0], 250)

    def test_a_late_reply_reaches_a_program_whose_connection_was_ended(self) -> None:
        """With pipelining, the receiver has sent last while it still checks a message."""
        self.host.configure(EACH_HOST)
        container = self.host.container()
        self.host.gate("--idle", "0.1")
        reply = bytes(range(256)) * 20  # as with TLS, and in several packets
        for network, address in ((self.host, "198.18.7.1"), (container, "198.18.7.2"), (self.host, "fd00:25::7")):
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            listener = self.stack.enter_context(socket.create_server((address, 25), family=family))
            client = self.open(25, address, network)
            with listener.accept()[0] as server, ThreadPoolExecutor() as pool:
                server.settimeout(PATIENCE)
                client.sendall(b"a message")
                server.recv(100)
                server.sendall(b"250 sender\r\n")
                waiter = pool.submit(self.open, 25, address)
                self.assertEqual(server.recv(100), b"")
                client.sendall(b"too late")
                server.sendall(reply)
                self.assertEqual(client.makefile("rb").read(12 + len(reply)), b"250 sender\r\n" + reply)
                self.assertFalse(waiter.done())
                server.close()
                waiter.result()


class Zones(Case):
    """The host's rules put connections into conntrack zones other than the default one."""

    def is_limited(self, network: Network, rules: str) -> None:
        self.host.shell(f"nft 'table inet raw {{ {rules} }}'")
        self.host.configure(limit(0) + limit(1, 'host "198.18.8.1"') + "cluster_outbound_throttle_recipients = 2/1\n")
        receiver = self.listen("198.18.8.1")
        if "SLOTSHARE_NESTED" not in os.environ:  # the gate's notes in that field must not leave the host, if it can remove them
            subprocess.run(["nft", "table ip strict { chain c { type filter hook input priority 0; tcp urgptr != 0 drop; }; }"],
                           check=True)
        gate = self.host.gate("--idle", "0.1")
        self.assertIn(b"421 4.3.2", self.open(25, self.address, network).recv(100))
        idle = self.open(25, "198.18.8.1", network)
        self.assertEqual(idle.recv(100), GREETING)
        busy = self.greeted(25, "198.18.8.1", network)
        self.assertEqual(idle.recv(100), b"")
        gate.send_signal(signal.SIGHUP)
        eventually("it is on again", lambda: self.host.log().count(": on;") == 2)
        self.assertEqual((self.counter("host:198.18.8.1")["in_use"], finish(busy)), (1, b"250"))
        with connect(network, "198.18.8.1") as client, self.assertRaisesRegex(smtplib.SMTPDataError, "421.*3 recipients"):
            client.sendmail("a@b", ["c@d", "e@f", "g@h"], "Hello")
        eventually("the receiver has got the reset", lambda: receiver.open == 0)
        self.expect(1, 1, receiver)

    def test_of_an_interface(self) -> None:
        self.is_limited(self.host, "chain o { type filter hook output priority raw; oif eth0 ct zone set 32773; }; "
                                   "chain p { type filter hook prerouting priority raw; iif eth0 ct zone set 32773; };")

    def test_of_a_container(self) -> None:
        self.is_limited(self.host.container(),
                        "chain p { type filter hook prerouting priority raw; iif { docker0, eth0 } ct zone set 258; };")

    def test_of_one_direction(self) -> None:
        self.is_limited(self.host.container(),
                        "chain p { type filter hook prerouting priority raw; iif docker0 ct original zone set 7; };")


class Restart(Case):
    def compete(self) -> "subprocess.Popen[str]":
        """Start a worker that waits for a slot without the gate, and exits when it has one."""
        worker = self.host.start("slotshare", "run", "--host", MX, "--wait", str(PATIENCE), "--", "true")
        eventually("it waits", lambda: self.counter()["waiting"])
        return worker

    def test_connections_and_their_slots_go_on(self) -> None:
        container = self.host.container()
        gate = self.host.gate()
        busy = [self.greeted(), self.greeted(25, MX, container)]
        worker = self.compete()
        gate.send_signal(signal.SIGHUP)
        eventually("it is on again", lambda: self.host.log().count(": on;") == 2)
        for kill in (os.kill, os.killpg):
            kill(gate.pid, signal.SIGKILL)
            gate.wait()
            gate = self.host.gate()
        self.assertEqual((worker.poll(), self.counter()["in_use"]), (None, 2))
        self.assertEqual(finish(busy[1]), b"250")
        self.assertEqual(worker.wait(PATIENCE), 0)  # although the other connection is still open
        self.assertEqual(finish(busy[0]), b"250")
        eventually("all slots are free", lambda: self.counter()["in_use"] == 0)

    def offloaded_container(self) -> Network:
        container = self.host.container()
        if self.host.call("nft", "table ip fast { flowtable f { hook ingress priority 0; devices = { docker0, eth0 }; }; "
                                 "chain c { type filter hook forward priority 0; meta l4proto tcp flow add @f; }; }")[0] != 0:
            self.skipTest("the kernel has no flowtables")
        return container

    def test_a_connection_in_a_flowtable_keeps_its_slot(self) -> None:
        container = self.offloaded_container()
        gate = self.host.gate()
        busy = self.greeted(25, MX, container)
        self.assertIn("[OFFLOAD]", self.host.shell("cat /proc/net/nf_conntrack"))
        gate.send_signal(signal.SIGHUP)
        eventually("it is on again", lambda: self.host.log().count(": on;") == 2)
        self.assertEqual((self.counter()["in_use"], finish(busy)), (1, b"250"))
        eventually("its slot is free", lambda: self.counter()["in_use"] == 0)

    def test_a_busy_connection_in_a_flowtable_does_not_count_as_silent(self) -> None:
        """The second gate reads in the store that the last packet was seen 12 minutes ago."""
        self.host.configure(limit(1))
        container = self.offloaded_container()
        gate = self.host.gate()
        began_ms = int(time.monotonic() * 1000)
        busy = self.greeted(25, MX, container)
        gate.kill()
        gate.wait()
        with open(os.path.join(self.host.folder, "slotshare.flows"), "r+b") as store:
            words = array.array("q", store.read())
            (active_at,) = (at for at, word in enumerate(words) if began_ms <= word <= time.monotonic() * 1000)
            words[active_at] -= 12 * 60000
            store.seek(0)
            store.write(words)
        self.host.gate("--idle", "1")
        waiter = self.begin()
        eventually("it waits", lambda: self.counter()["waiting"] or len(self.receiver.peers) > 1)
        for _ in range(20):  # a gate spares a connection that it has known for less than 5 s
            busy.sendall(b"more")
            time.sleep(0.5)
        self.assertEqual(len(self.receiver.peers), 1, self.host.log())
        self.assertEqual((finish(busy), waiter.recv(100)), (b"250", GREETING))

    def test_a_late_reply_survives_a_kill(self) -> None:
        self.host.configure(limit(1))
        container = self.host.container()
        gate = self.host.gate("--idle", "0.1")
        listener = self.stack.enter_context(socket.create_server((self.address, 587)))
        client = self.open(587, MX, container)
        with listener.accept()[0] as server:
            server.settimeout(PATIENCE)
            server.sendall(b"250 sender\r\n")
            waiter = self.begin()
            self.assertEqual(server.recv(100), b"")
            gate.kill()
            eventually("its rules are gone", lambda: self.tables() == ["nat", "slotshare_hold"])
            server.sendall(b"250 accepted\r\n")
        self.host.gate()
        self.assertEqual(client.makefile("rb").read(), b"250 sender\r\n250 accepted\r\n")
        self.assertEqual(waiter.recv(100), GREETING)

    def test_without_a_next_gate_the_slots_end_with_the_connections(self) -> None:
        gate = self.host.gate()
        busy = [self.greeted(), self.greeted()]
        worker = self.compete()
        gate.kill()
        self.assertEqual([finish(client) for client in busy], [b"250"] * 2)
        self.assertEqual(worker.wait(PATIENCE), 0)

    def manager(self) -> socket.socket:
        """Return the socket of a service manager: see sd_notify(3)."""
        manager = self.stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        manager.bind(os.path.join(self.host.folder, "notify"))
        manager.settimeout(PATIENCE)
        self.host.environment.update(NOTIFY_SOCKET=manager.getsockname(), INVOCATION_ID="1")
        return manager

    def test_the_service_manager_keeps_the_slots(self) -> None:
        manager = self.manager()
        gate = self.host.gate()
        self.assertIn(b"FDSTOREREMOVE=1", manager.recv(100))
        message, (stored,), _, _ = socket.recv_fds(manager, 100, 1)
        self.stack.callback(os.close, stored)
        self.assertIn(b"FDSTORE=1", message)
        busy = [self.greeted(), self.greeted()]
        worker = self.compete()
        kill_children(gate)  # as systemd does
        gate.kill()
        gate.wait()
        as_systemd = f'LISTEN_PID=$$ LISTEN_FDS=1 LISTEN_FDNAMES=slots exec "$@" 3<&{stored}'
        self.host.gate(before=("bash", "-c", as_systemd, "sh"), pass_fds=[stored])
        self.assertEqual((worker.poll(), self.counter()["in_use"]), (None, 2))
        self.assertEqual((finish(busy[0]), worker.wait(PATIENCE)), (b"250", 0))

    def test_a_stop_works_after_a_restart_with_wrong_options(self) -> None:
        manager = self.manager()
        gate = self.host.gate()
        gate.send_signal(signal.SIGHUP)
        self.assertEqual(gate.wait(PATIENCE), 75)
        wrong = self.host.start("slotshare-gate", "--except-from", "no-such-user", stderr=subprocess.DEVNULL)
        eventually("it says so", lambda: b"Wrong options" in manager.recv(200))
        self.expect_first_line("the gate has ended, so mail waits")
        wrong.terminate()
        self.assertEqual((wrong.wait(PATIENCE), self.tables()), (0, []))

    def test_off_cuts_nothing_and_frees_all(self) -> None:
        gate = self.host.gate()
        busy = [self.greeted(), self.greeted()]
        waiter = self.begin()
        eventually("it waits", lambda: self.counter()["waiting"])
        gate.terminate()
        self.assertEqual((gate.wait(PATIENCE), self.tables(), self.counter()["in_use"]), (0, [], 0))
        self.assertEqual((waiter.recv(100), finish(busy[0])), (GREETING, b"250"))

    def test_connections_that_passed_meanwhile_get_slots(self) -> None:
        gate = self.host.gate("--if-ended", "pass")
        gate.kill()
        eventually("its rules are gone", lambda: self.tables() == ["slotshare_hold"])
        self.expect_first_line("the gate has ended, so mail passes")
        busy = [self.greeted() for _ in range(3)]
        self.host.gate("--if-ended", "pass")
        eventually("they have the slots", lambda: self.counter()["in_use"] == 2)
        waiter = self.begin()
        self.assertEqual([finish(client) for client in busy[:2]], [b"250"] * 2)
        self.assertEqual(waiter.recv(100), GREETING)
        self.assertEqual((self.counter()["in_use"], self.receiver.most), (2, 3))

    def test_mail_waits_after_a_flush_and_a_kill(self) -> None:
        gate = self.host.gate()
        self.host.shell("nft flush ruleset")
        eventually("the table is back", lambda: "slotshare_hold" in self.tables())
        def list_rules() -> str:
            return self.host.shell("nft --handle list chain inet slotshare_hold unseen")
        def is_left_alone() -> bool:
            """Each needless reload would stay in the memory of the gate's nft."""
            self.host.shell("nft flush chain inet slotshare_hold unseen")
            eventually("the rules are back", lambda: "drop" in list_rules())
            rules = list_rules()
            self.host.shell("nft 'table ip other; delete table ip other'")
            time.sleep(4.5)  # the gate looks every 2 s
            return rules == list_rules()
        eventually("intact rules are not loaded again", is_left_alone)
        gate.kill()
        eventually("its rules are gone", lambda: self.tables() == ["slotshare_hold"])
        mail = threading.Thread(target=burst, args=([self.host] * 3, self.address))
        mail.start()
        eventually("they wait", lambda: self.host.shell("ss -Htn state syn-sent").count("\n") == 3)
        self.assertEqual(self.receiver.peers, [])
        self.host.gate()
        mail.join()
        self.expect(3, 2)


if __name__ == "__main__":
    enter()
    unittest.main()
