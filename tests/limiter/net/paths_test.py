#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Network paths with faults: large packets are lost, or one of two addresses does not answer."""
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import unittest

from kit.net.nodes import Cluster, SLOTSHARE, wait_for
from kit.bridges import Node
from kit.net.space import Network, command, isolate

ROOM = 1280  # bytes of a packet that every IPv6 path can carry
LIMITS = "".join(f'[host "mx{i}.example.com"]\ncluster_max_outbound_connections = 5\n'
                 for i in range(200))


def cluster_on(network, urls):
    """Return bridges that are not started yet, each on a host of the network."""
    cluster = Cluster(limits=LIMITS, urls=urls, start=False)
    for node, host in zip(cluster.nodes, network.hosts):
        node.prefix = host.prefix()
    return cluster


class Loopback(unittest.TestCase):
    """Bridges on 127.0.0.1 of a host that has no other IPv4 address, so AI_ADDRCONFIG can hide that one."""

    def test_the_probe_is_first(self):
        """The probe reaches a member before the dialer does, and so the dialer is replaced."""
        with Cluster(count=2, start=False) as cluster:
            one, two = cluster.nodes
            with socket.create_server(("127.0.0.1", int(two.url.rsplit(":", 1)[1]))) as listener:
                one.start()
                dialer = listener.accept()[0]  # it waits for a greeting
            with dialer:
                two.start()
                wait_for("the connection", lambda: one.says("event=member_connected") or one.ended())
            self.assertFalse(one.ended())

    def test_only_ipv6(self):
        command("ip", "address", "add", "2001:db8::9/128", "dev", "lo")
        self.addCleanup(command, "ip", "address", "del", "2001:db8::9/128", "dev", "lo")
        with Cluster(count=2, start=False) as cluster:
            one = cluster.nodes[0].start()
            wait_for("the reason", lambda: one.says("event=member_unreachable"))
            self.assertIn("this host has no IPv4 address", one.log())


class Paths(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.network = Network(3)
        cls.addClassCleanup(cls.network.close)

    def transfer(self):
        """Send some packets by TCP from the first host to the second. @return whether they arrive."""
        one, two = self.network.hosts[:2]
        receive = ("import socket; s = socket.create_server(('', 7000)); print(flush=True);"
                   "c = s.accept()[0]; c.settimeout(3); n = 0\n"
                   "while n < 9000: n += len(c.recv(9999))")
        send = f"import socket; socket.create_connection(('{two.address}', 7000)).send(b'x' * 9000)"
        with subprocess.Popen([*two.prefix(), sys.executable, "-c", receive], stdout=subprocess.PIPE,
                              stderr=subprocess.DEVNULL) as receiver:
            receiver.stdout.readline()
            one.run(sys.executable, "-c", send)
            return receiver.wait() == 0

    def test_large_packets_vanish(self):
        """A tunnel drops large packets, and a filter drops the ICMP messages about that."""
        self.assertTrue(self.transfer())
        for host in self.network.hosts:
            self.addCleanup(host.hear_again)
            host.run("ip", "link", "set", host.device, "gso_max_segs", "1")
            host.run("iptables", "-w", "-A", "INPUT", "-m", "length", "--length", f"{ROOM + 1}:65535",
                     "-j", "DROP")
        self.assertFalse(self.transfer())
        with cluster_on(self.network, [f"tcp://{h.address}:7946" for h in self.network.hosts[:2]]) as cluster:
            one, two = cluster.nodes
            one.start()
            two.start(found=False)
            wait_for("sessions", lambda: all(n.says("event=session ") for n in cluster.nodes))
            # The file of the other node is larger than a packet, and sent as one message.
            two.reload(cluster.config_of(two, LIMITS.replace("= 5", "= 4", 1)))
            wait_for("the other's file", lambda: one.says("difference="))
            self.assertFalse(one.says("event=member_silent"))

    def test_one_address_of_a_name(self):
        """The second host's name has an IPv6 and an IPv4 address. Its bridge listens on one of them."""
        first, second = (host.address for host in self.network.hosts[:2])
        for i, host in enumerate(self.network.hosts, 1):
            host.run("ip", "address", "add", f"2001:db8::{i}/64", "dev", host.device, "nodad")
        self.name("two.example", "2001:db8::2", second)
        for listens in (second, "[2001:db8::2]"):
            with self.subTest(listens), cluster_on(
                    self.network, [f"tcp://{first}:7946", "tcp://two.example:7946"]) as cluster:
                one, two = cluster.nodes
                two.write_config(cluster.config_of(two).replace(
                    "[cluster]", f"listen = tcp://{listens}:7946\n[cluster]"))
                one.start()
                two.start(found=False)
                wait_for("the connection", lambda: one.says("event=member_connected member=mta2"))

    def test_the_own_name_leads_nowhere(self):
        """Debian's installer writes "127.0.1.1 HOST" into /etc/hosts. Members are given by name."""
        urls = [f"tls+tcp://{host.name}:7946" for host in self.network.hosts[:2]]
        with Cluster(limits=LIMITS, urls=urls, scheme="tls+tcp", start=False) as cluster:
            for node, own in zip(cluster.nodes, self.network.hosts):
                path = os.path.join(cluster.directory, own.name + ".hosts")
                with open(path, "w", encoding="ascii") as out:
                    out.writelines(f"{'127.0.1.1' if host is own else host.address} {host.name}\n"
                                   for host in self.network.hosts)
                own_hosts = ["unshare", "--mount", "sh", "-c",
                             'mount --bind "$0" /etc/hosts && exec "$@"', path]
                node.prefix = own.prefix() + own_hosts
                checked = subprocess.run([*own_hosts, SLOTSHARE, "check", node.config], text=True,
                                         capture_output=True, check=False)
                self.assertEqual(checked.returncode, 0)
                self.assertIn(f"{own.name}, but in /etc/hosts here it is 127.0.1.1", checked.stderr)
            one, two = cluster.nodes
            one.start()
            two.start(found=False)
            wait_for("sessions", lambda: all(n.says("event=session ") for n in cluster.nodes))
            self.assertTrue(all(n.says("event=listens_everywhere") for n in cluster.nodes))
            self.assertTrue(all(n.says("address=:: port=7946") for n in cluster.nodes))
            # Without TLS, strangers could come in on other addresses.
            two.kill()
            two.write_config(cluster.config_of(two).replace("tls+tcp", "tcp").replace(
                "[cluster]", "[cluster]\ntls = off\ninsecure = yes"))
            two.run()
            wait_for("the reason", lambda: two.says("event=start_waits") and two.says("set listen = "))
            with open(two.config, encoding="ascii") as file:
                two.write_config(file.read().replace("[cluster]", f"listen = tcp://{self.network.hosts[1].address}:7946\n[cluster]"))
            wait_for("its start", lambda: two.says("event=started"))

    def tls_cluster(self, second):
        """Return two running bridges with certificates. second: the host in the URL of mta2"""
        urls = [f"tls+tcp://{host}:7946" for host in (self.network.hosts[0].address, second)]
        cluster = self.enterContext(Cluster(urls=urls, scheme="tls+tcp", start=False))
        for node, host in zip(cluster.nodes, self.network.hosts):
            node.prefix = host.prefix()
            node.start()
        wait_for("sessions", lambda: all(n.says("event=session ") for n in cluster.nodes))
        return cluster

    def test_another_address(self):
        """A member gets another address, and its name follows. Then its file names another port."""
        host, new = self.network.hosts[1], "10.1.0.22"

        def move(old, to):
            host.run("ip", "address", "del", f"{old}/24", "dev", host.device)
            host.run("ip", "address", "add", f"{to}/24", "dev", host.device)
        self.name("two.example", host.address)
        cluster = self.tls_cluster("two.example")
        one, two = cluster.nodes
        move(host.address, new)
        self.addCleanup(move, new, host.address)
        with open("/etc/hosts", "w", encoding="ascii") as out:  # the file of name()
            out.write(f"{new} two.example\n")
        wait_for("the new address", lambda: two.says(f"event=address_changed address={new} port=7946"))
        wait_for("new connections", lambda: all(n.log().count("event=member_connected") > 1 for n in cluster.nodes))
        cluster.take_until([cluster.worker(1)], 12, 12)
        two.url = f"tls+tcp://{new}:7947"
        for node in cluster.nodes:
            node.reload(cluster.config_of(node))
        wait_for("the new port", lambda: one.says(f"event=member_connected member=mta2 url={two.url}"))
        self.assertFalse(one.says("event=member_twice"))

    def test_a_clone(self):
        """A copy of a member, with its name, certificate and state, runs on a third host."""
        cluster = self.tls_cluster(self.network.hosts[1].address)
        one, two = cluster.nodes
        clone = Node(cluster, "clone", two.url)
        clone.prefix = self.network.hosts[2].prefix()
        shutil.copy(os.path.join(two.state, "mta2.committed"), clone.state)
        clone.write_config(cluster.config_of(two).replace(two.state, clone.state).replace(
            f"directory = {two.directory}", f"directory = {clone.directory}\nlisten = tls+tcp://0.0.0.0:7946"))
        cluster.nodes.append(clone.start())
        wait_for("the log", lambda: one.says("event=member_twice member=mta2"))

        def warns_first():  # while it has no session, status begins with that
            code, out, _ = one.ask("status", "--check")
            return code == 1 and "two machines are member mta2, at 10.1.0.2 and 10.1.0.3" in out.splitlines()[0]

        wait_for("the warning", warns_first)
        clone.kill()
        wait_for("the end of the warning", lambda: "two machines" not in one.ask("status")[1])

    def name(self, name, *addresses):
        """Set /etc/hosts for the processes here."""
        path = os.path.join(tempfile.gettempdir(), "hosts")
        with open(path, "w", encoding="ascii") as out:
            out.writelines(f"{address} {name}\n" for address in addresses)
        command("mount", "--bind", path, "/etc/hosts")
        self.addCleanup(command, "umount", "/etc/hosts")


if __name__ == "__main__":
    isolate()
    unittest.main()
