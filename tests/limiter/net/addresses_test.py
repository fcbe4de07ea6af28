#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""The addresses of init and join, on hosts with networks of their own."""
import json
import os
import shutil
import tempfile
import unittest
from pathlib import Path

from kit.enrolled import Case
from kit.net.nodes import Cluster, wait_for
from kit.net.space import Network, command, isolate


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


class Moves(Hosts):
    def two(self):
        first, second = self.host_at(1, "mta1"), self.host_at(2, "mta2")
        self.add(second, self.found_with(first))
        return first, second

    def renumber(self, host, address):
        host.machine.run("ip", "-4", "address", "flush", "dev", host.machine.device)
        host.machine.run("ip", "address", "add", f"{address}/24", "dev", host.machine.device)

    def clone(self, original):
        """Copy its disk to the third machine, and boot that."""
        copy = self.host_at(3, original.name, label="copy")
        shutil.copytree(original.etc, copy.etc, dirs_exist_ok=True)
        for path in Path(original.state).iterdir():
            shutil.copy(path, Path(copy.state, path.name.replace(original.segment, copy.segment)))
        text = Path(copy.config).read_text().replace(str(original.etc), str(copy.etc))
        copy.write_config(text.replace(original.segment, copy.segment))
        copy.start(found=False, says="event=start_waits")
        return copy

    def await_contact(self, *hosts):
        for host in hosts:
            wait_for(f"all members at {host.name}", lambda host=host: [
                one["self"] or one["connected"] and one.get("silent_ms", 9999) < 1000 for one in host.status()["members"]
            ] == [True] * len(hosts))
        self.share_the_limit(*hosts)

    def share_the_limit(self, *hosts):
        """Each can get more than its base share, which needs all the others."""
        for host in hosts:
            worker = self.cluster.worker(self.cluster.nodes.index(host))
            wait_for(f"the slots of {host.name}", lambda worker=worker: worker.take_all(8) == 8)
            worker.close()

    def test_a_member_and_then_the_ca_host(self):
        first, second = self.two()
        third = self.add(self.host_at(3, "mta3"), self.init(first))  # its file has the old addresses of both
        second.kill()
        self.renumber(second, "10.1.0.22")
        second.start(says="event=start_waits")
        self.assertIn("slotshare join", second.ask("status")[2])
        status, out = second.join(self.init(first))
        self.assertEqual((status, "is at tls+tcp://10.1.0.22:7946" in out), (0, True), out)
        second.kill()
        second.start_bridge()
        third.kill()
        third.start_bridge()
        self.await_contact(first, second, third)

        self.renumber(first, "10.1.0.11")
        self.assertEqual(first.command("init")[0], 64)
        invitation = self.init(first, "--address", "10.1.0.11")
        first.kill()
        first.start()
        first.serve()
        self.assertEqual(second.join(invitation)[0], 0)
        self.await_contact(first, second, third)
        self.assertEqual(second.command("enroll", "--renew")[0], 0)

        self.assertEqual(second.command("leave")[0], 0)
        second.wait()
        self.renumber(second, "10.1.0.33")
        self.add(second, self.init(first))
        self.await_contact(first, second, third)

    def check_clone(self, first, second, original):
        copy = self.clone(original)
        status, out, _ = copy.ask("status", "--check")
        self.assertEqual((status, "clone, which can EXCEED limits" in out), (2, True), out)
        invitation = self.init(first)
        self.refused_unchanged(copy, invitation)
        status, out = copy.join(invitation, "--node", "mta3")
        self.assertEqual(status, 0, out)
        copy.kill()
        copy.start_bridge()
        self.assertNotIn("level=error", copy.log())
        self.assertEqual(first.members(), ["mta1", "mta2", "mta3"])
        self.assertFalse((copy.etc / "enrollment/ca.key").exists())
        self.assertNotEqual((copy.etc / "node.key").read_text(), (original.etc / "node.key").read_text())
        self.assertEqual([host.command("enroll", "--renew")[0] for host in (second, copy)], [0, 0])
        self.share_the_limit(original, copy)

    def refused_unchanged(self, copy, invitation):
        before = copy.files()
        status, out = copy.join(invitation, "--node", copy.name)
        self.assertEqual((status, "a name of its own" in out, copy.files()), (1, True, before), out)

    def test_a_clone_of_a_member(self):
        first, second = self.two()
        self.check_clone(first, second, second)

    def test_a_clone_of_the_ca_host(self):
        first, second = self.two()
        self.check_clone(first, second, first)


if __name__ == "__main__":
    isolate()
    unittest.main()
