#!/usr/bin/env python3
# SPDX-License-Identifier: MIT
"""One table of cases for every holder of slots: the watcher, the socket service, and the gate in both modes.

A subclass plays the senders of its holder. Its attempts may wait twice as long as this test's patience, so an answer
proves that the holder has not waited in vain."""
import os
import socket
import subprocess
import sys
import time
import unittest

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "gate"))

from case import COUNTER, MX, Case, limit
from internet import BIN, enter, eventually

BUILD = os.path.dirname(BIN)
WAIT_S = 120  # the longest that the gate can hold a SYN
PATIENCE = WAIT_S / 2
MEMBERS = "[cluster]\nreplicate = outbound_domains\ntls = off\ninsecure = yes\n" + "".join(
    f"member mta{n} = tcp://192.0.2.{n}:4802\n" for n in (1, 2, 3))


class Cases:
    """A subclass has these methods:

        start_holder()
        ask()              begin an attempt to connect to MX, and return it
        is_admitted(it)    wait for the answer
        send(it)           send a message in an attempt that was admitted
        end(it)            close its connection
    """

    def prepare(self, limits, *command):
        """Create the segment, run a command of slotshare, and start the holder."""
        self.host.configure(limits)
        self.host.shell(f"slotshare run --config {self.host.config} --host unlimited.example true")
        if command:
            self.host.call("slotshare", *command)
        self.start_holder()

    def expect_refusal(self):
        self.assertFalse(self.is_admitted(self.ask()))
        self.assertEqual((self.counter()["takes"], self.receiver.peers), (0, []))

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
        self.assertFalse(self.is_admitted(self.ask()))
        self.assertEqual(self.receiver.peers, [])

    def test_a_small_share(self):
        """The share can grow, so the second attempt waits, and the bridge can see that."""
        self.host.configure(MEMBERS + limit(5), node="name = mta1")
        bridge = self.host.start(f"{BUILD}/tests/cluster_segment", self.host.config, self.host.folder, COUNTER, "1",
                                 stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.assertEqual(bridge.stdout.readline(), "ready\n")
        self.start_holder()
        first = self.ask()
        self.assertTrue(self.is_admitted(first))
        second = self.ask()
        eventually("it waits", lambda: self.counter()["waiting"] == 1)
        self.end(first)
        self.assertTrue(self.is_admitted(second))

    def test_a_health_check(self):
        """A connection without a message uses nothing of a rate of messages."""
        self.prepare(limit(1) + "cluster_outbound_throttle_messages = 5/1\n")
        time.sleep(1.5)  # in its first window, a new host counts each message with its slot
        for messages in (0, 0, 1):
            attempt = self.ask()
            self.assertTrue(self.is_admitted(attempt))
            if messages:
                self.send(attempt)
            self.end(attempt)
            eventually("the slot is free", lambda: self.counter()["in_use"] == 0)
            self.assertEqual(self.counter(COUNTER + ",messages")["takes"], messages)


class ServiceCase(Case):
    """A holder that senders ask on a Unix socket."""

    def dial(self, name, kind):
        client = self.stack.enter_context(socket.socket(socket.AF_UNIX, kind))
        eventually("it listens", lambda: client.connect_ex(os.path.join(self.host.folder, name)) == 0)
        client.settimeout(PATIENCE)
        return client

    @staticmethod
    def end(client):
        client.close()


class Watcher(Cases, ServiceCase):
    def start_holder(self):
        settings = f"slotshare_environment = {{SLOTSHARE_PRELOAD=wait={WAIT_S},directory={self.host.folder}}}"
        self.host.shell(f"""cd {self.host.folder}; mkdir slotshare
            printf '#!/bin/sh\\n[ "$1" = -Mx ] && echo smtp unix - - y - 9 smtp || echo "{settings}"\\n' >postconf
            printf '#!/bin/sh\\n' >postqueue; chmod +x postconf postqueue
            {BUILD}/libexec/slotshare/slotshare-watcher {self.host.folder} >>log 2>&1""")

    def ask(self):
        client = self.dial("slotshare/socket", socket.SOCK_SEQPACKET)
        client.send(b"job 1 smtp A1 0 1")
        client.send(f"turn slow.example 10:{MX}".encode())
        return client

    def is_admitted(self, client):
        self.assertEqual(client.recv(9), b"y")
        client.send(f"connect 1 {self.address} 25 slow.example 10:{MX}".encode())
        return client.recv(999) in (b"y", b"r")

    def send(self, client):
        client.send(b"send 1")
        self.assertEqual(client.recv(9), b"y")


class Socket(Cases, ServiceCase):
    def start_holder(self):
        self.host.start("slotshare-socket", "--socket", os.path.join(self.host.folder, "socket"))

    def ask(self):
        client = self.dial("socket", socket.SOCK_STREAM)
        client.sendall(f"take host={MX} attempt wait={WAIT_S}\n".encode())
        return client

    def is_admitted(self, client):
        verdict = client.recv(999).split()[0]
        self.assertIn(verdict, (b"ok", b"full"))
        return verdict == b"ok"

    def send(self, client):
        client.sendall(b"send\n")
        self.assertEqual(client.recv(99), b"ok\n")


class Gate(Cases, Case):
    options = ()

    def start_holder(self):
        self.host.gate("--wait", str(WAIT_S), *self.options)

    def ask(self):
        with self.host.inside():
            socket.gethostbyname(MX)  # from which the gate learns the name
        client = self.begin()
        client.settimeout(PATIENCE)
        return client

    def is_admitted(self, client):
        try:
            return client.recv(999).startswith(b"220")
        except ConnectionRefusedError:
            return False

    def send(self, client):
        client.sendall(b"MAIL FROM:<a@sender.example>\r\n")
        self.assertEqual(client.recv(99), b"250 Ok\r\n")

    @staticmethod
    def end(client):
        client.close()


class Relay(Gate):
    options = ("--relay",)


if __name__ == "__main__":
    enter()
    unittest.main()
