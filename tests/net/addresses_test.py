#!/usr/bin/env python3
# SPDX-License-Identifier: MIT
"""The addresses of init and join, on hosts with networks of their own."""
import json
import os
import tempfile
import unittest
from pathlib import Path

from nodes import Cluster
from enrolled import Case
from space import Network, command, isolate


class Hosts(Case):
    def setUp(self):
        super().setUp()
        self.network = Network(3)
        self.addCleanup(self.network.close)
        for i in 1, 2, 3:  # the kernel would remove them only later
            self.addCleanup(command, "ip", "link", "del", f"port{i}")

    def host_at(self, number, *words, **options):
        host = self.host(*words, **options, port="7946")
        host.machine = self.network.hosts[number - 1]
        host.prefix = host.machine.prefix()
        return host

    def init(self, host, *words):
        status, out = host.command("init", "--json", *words)
        self.assertEqual(status, 0, out)
        invitation = json.loads(out)
        return invitation["address"], invitation["token"]

    def found_with(self, first, *words):
        first.write_config(f"{Path(first.config).read_text()}[cluster]\n{self.cluster.options}{Cluster.LIMITS}")
        invitation = self.init(first, *words)
        first.start_bridge()
        first.serve()
        return invitation


class Init(Hosts):
    def test_own_names_on_debian(self):
        """Each host finds its own name on loopback, and the other one at its real address."""
        hosts = self.host_at(1, "mta1"), self.host_at(2, "mta2")
        for host, other in (hosts, hosts[::-1]):
            path = os.path.join(tempfile.gettempdir(), f"hosts.{host.name}")
            Path(path).write_text(f"127.0.1.1 {host.name}.example\n{other.machine.address} {other.name}.example\n", encoding="ascii")
            host.prefix += ["sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', path]
        self.add(hosts[1], self.found_with(hosts[0], "--address", "mta1.example"), "--address", "mta2.example")

    def test_both_families(self):
        first = self.host_at(1, "mta1", "listen = tls+tcp://[::]:7946\n")
        self.add(self.host_at(2, "mta2"), self.found_with(first))

    def test_only_ipv6(self):
        for i, machine in enumerate(self.network.hosts, 1):
            machine.run("ip", "-4", "address", "flush", "dev", machine.device)
            machine.run("ip", "address", "add", f"2001:db8::{i}/64", "dev", machine.device, "nodad")
        invitation = self.found_with(self.host_at(1, "mta1"))
        self.assertEqual(invitation[0], "[2001:db8::1]:7947")
        self.add(self.host_at(2, "mta2"), invitation)


if __name__ == "__main__":
    isolate()
    unittest.main()
