# SPDX-License-Identifier: MIT
"""What the tests of the gate share. Receivers count their connections themselves."""
import contextlib
import itertools
import json
import os
import re
import smtplib
import socket
import ssl
import subprocess
import sys
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from kit.gate.internet import PATIENCE, Host, Network, Receiver, eventually, name_server, receive
from kit.members import cluster_section, start_bridge

MX = "mx.slow.example"
COUNTER = "host:" + MX
GREETING = b"220 receiver\r\n"
addresses = (f"198.18.1.{n}" for n in itertools.count(1))
# Connects, prints the beginning of the greeting, and keeps the connection until its input ends.
CLIENT = ("import socket, sys; s = socket.create_connection((sys.argv[1], 25)); print(s.recv(3).decode(), flush=True); "
          "sys.stdin.read()")


def limit(number: int, section: str = f'host "{MX}"') -> str:
    return f"[{section}]\ncluster_max_outbound_connections = {number}\n"


def connect(network: Network, to: str = MX, port: int = 25, source: str = "") -> smtplib.SMTP:
    with network.inside():
        return smtplib.SMTP(to, port, "sender.example", PATIENCE, (source, 0) if source else None)


def send(client: smtplib.SMTP, text: bytes = b"Hello\r\n") -> None:
    client.sendmail("a@sender.example", "b@slow.example", text)


def burst(networks: list[Network], to: str = MX, port: int = 25, source: str = "") -> None:
    """Send a message from each of these, all at once."""
    def deliver(network: Network) -> None:
        with connect(network, to, port, source) as client:
            send(client)
    with ThreadPoolExecutor(len(networks)) as pool:
        list(pool.map(deliver, networks))


class Case(unittest.TestCase):
    """A host with a limit of 2 for MX, and a receiver there."""

    def setUp(self) -> None:
        self.stack = contextlib.ExitStack()
        self.addCleanup(self.stack.close)
        self.address = next(addresses)
        self.receiver = self.listen(self.address)
        self.dns = self.stack.enter_context(contextlib.ExitStack())
        self.dns.enter_context(name_server({
            "mx": {"slow.example": [MX], "free.example": [MX]},
            "a": {MX: self.address, "www.other.example": self.address}, "aaaa": {"six.slow.example": "fd00:25::6"}}))
        self.host = Host(self.stack, limit(2))

    def tearDown(self) -> None:
        if os.path.exists(os.path.join(self.host.folder, "log")):
            self.assertNotRegex(self.host.log(), "Sanitizer|runtime error|invariant violated")

    def listen(self, address: str, port: int = 25, **behaviour: Any) -> Receiver:
        return receive(self.stack, address, port, message_s=0.03, **behaviour)

    def open(self, port: int = 25, to: str = MX, network: Network | None = None, local: int = 0) -> socket.socket:
        with (network or self.host).inside():
            return self.stack.enter_context(socket.create_connection((to, port), PATIENCE, ("", local)))

    def begin(self, to: str = "", network: Network | None = None) -> socket.socket:
        """Send a SYN, and do not wait for the answer. The first recv() does."""
        with (network or self.host).inside():
            client = self.stack.enter_context(socket.socket(socket.AF_INET6 if ":" in to else socket.AF_INET))
        client.setblocking(False)
        client.connect_ex((to or self.address, 25))
        client.settimeout(PATIENCE)
        return client

    def use_tls(self) -> ssl.SSLContext:
        """Let the receiver offer STARTTLS. Return a context for clients."""
        folder = self.stack.enter_context(tempfile.TemporaryDirectory())
        self.host.shell(f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={MX} "
                        f"-addext subjectAltName=DNS:{MX} -keyout {folder}/key -out {folder}/crt; cat {folder}/crt >>{folder}/key")
        self.receiver.use_certificate(folder + "/key")
        self.certificate = folder + "/crt"
        return ssl.create_default_context(cafile=self.certificate)

    def greeted(self, port: int = 25, to: str = MX, network: Network | None = None, local: int = 0) -> socket.socket:
        """Return a connection that is busy, so that it keeps its slot."""
        client = self.open(port, to, network, local)
        self.assertEqual(client.recv(100), b"220 receiver\r\n")
        client.sendall(b"DATA\r\n")
        self.assertEqual(client.recv(100), b"354 Go on\r\n")
        client.sendall(b"text")
        return client

    def program(self, *before: str, code: str = CLIENT) -> "subprocess.Popen[str]":
        process = self.host.start(*before, sys.executable, "-c", code, MX, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert process.stdout is not None
        self.assertEqual(process.stdout.readline(), "220\n")
        return process

    def counter(self, name: str = COUNTER) -> Any:
        return self.host.counters().get(name, {"in_use": 0, "waiting": 0, "takes": 0})

    def paces(self) -> Any:
        return json.loads(self.host.shell("slotshare override list --json")).get("paces", [])

    def start_three_members(self, limits: str) -> list[Host]:
        hosts = [self.host, Host(self.stack), Host(self.stack)]
        cluster = cluster_section({f"mta{n}": f"tcp://{host.address}:7946" for n, host in enumerate(hosts)})
        for n, host in enumerate(hosts):
            host.configure(cluster + limits, f"name = mta{n}\nstate = {host.folder}")
            start_bridge(host.start, host.config)

        for host in hosts:
            eventually("a segment", lambda host=host: host.call("shmstat", "--json")[0] == 0)
            eventually("a session", lambda host=host: json.loads(host.shell("shmstat --json"))["segment"]["session"])
        return hosts

    def expect(self, mails: int, most: int, receiver: Receiver | None = None) -> None:
        receiver = receiver or self.receiver
        self.assertEqual(len(receiver.mails), mails)
        self.assertLessEqual(receiver.most, most)

    def expect_first_line(self, text: str) -> None:
        for command in (("slotshare", "status"), ("shmstat", "check"), ("shmstat", "--once")):
            out = self.host.call(*command)[1]
            self.assertIn(text, out.splitlines()[0], out)

    def rules_of_gate(self) -> str:
        """nft cannot name that table."""
        return re.search(r"(?ms)^table inet slotshare_gate .*?^}", self.host.shell("nft list ruleset 2>/dev/null"))[0]

    def has_nft_queue(self) -> bool:
        """Otherwise the kernel has only xt_NFQUEUE."""
        return self.host.call("nft", "--check", "table ip t { chain c { queue; }; }")[0] == 0

    def saved_firewall(self) -> str:
        """Return the listing, without what this kernel cannot load."""
        saved = self.host.shell("nft list ruleset 2>/dev/null")
        return saved if self.has_nft_queue() else re.sub(r"(?m) (queue (num|to) \d+|xt target .*|# xt_NFQUEUE)$", "", saved)

    def tables(self) -> list[str]:
        return sorted(self.host.shell("nft list tables").split()[2::3])
