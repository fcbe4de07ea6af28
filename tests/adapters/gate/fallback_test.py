#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""A wait at the gate does not change the address at which a program reaches its receiver."""
import itertools
import select
import socket
import subprocess
import sys
import time
import unittest

from kit.gate.case import CLIENT, MX, Case, limit
from kit.gate.internet import Network, enter, eventually, name_server
from direct_test import GREETING, finish

numbers = itertools.count(1)


class Fallback(Case):
    """MX has an address of each family. To try both at once is what happy eyeballs does when a SYN is held."""

    def setUp(self) -> None:
        super().setUp()
        self.six = f"fd00:25::a:{next(numbers)}"
        self.dns.close()
        self.dns.enter_context(name_server({"a": {MX: self.address}, "aaaa": {MX: self.six}}))

    def gate(self, *options: str) -> None:
        self.host.gate(*options)
        with self.host.inside():
            socket.getaddrinfo(MX, 25)

    def drop_ipv6(self) -> None:
        subprocess.run(["nft", f"table ip6 lost {{ chain c {{ type filter hook input priority 0; ip6 daddr {self.six} drop; }}; }}"],
                       check=True)

    def another_program(self, to: str) -> "subprocess.Popen[str]":
        return self.host.start(sys.executable, "-c", CLIENT, to, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)

    def keeps_its_family(self, network: Network) -> None:
        self.host.configure(limit(1) + "count_per = binding\n")
        self.listen(self.six)
        self.gate()
        busy = self.greeted(25, self.six)
        time.sleep(0.35)  # if the gate was slow with that SYN, it counts as a first attempt for 0.3 s; longer does no harm
        first, fallback = self.begin(self.six, network), self.begin(self.address, network)
        other = self.another_program(self.address)
        self.assertNotIn(fallback, select.select([other.stdout, fallback], [], [])[0])
        self.assertEqual((other.communicate()[0], len(self.receiver.peers)), ("220\n", 1))  # another program need not wait
        finish(busy)
        self.assertEqual((first.recv(100), fallback.recv(100)), (GREETING, GREETING))

    def test_a_fallback_does_not_overtake_a_held_syn(self) -> None:
        self.keeps_its_family(self.host)

    def test_nor_does_that_of_a_container(self) -> None:
        container = self.host.container()
        self.host.shell("""echo 1 >/proc/sys/net/ipv6/conf/all/forwarding; ip link set docker0 address 02:00:00:00:00:03
            ip address add fd00:17::1/64 dev docker0 nodad
            nft 'table ip6 nat { chain out { type nat hook postrouting priority 100; oif eth0 masquerade; }; }'""")
        container.shell("""ip address add fd00:17::2/64 dev eth0 nodad; ip route add default via fd00:17::1
            ip neighbour add fd00:17::1 lladdr 02:00:00:00:00:03 dev eth0
            ip neighbour add 172.17.0.1 lladdr 02:00:00:00:00:03 dev eth0""")
        self.keeps_its_family(container)

    def test_attempts_at_a_silent_address_leave_the_queue_to_others(self) -> None:
        self.host.configure(limit(1))
        self.drop_ipv6()
        self.gate()
        for _ in range(70):  # in turn, they would need longer than the test waits
            self.begin(self.six)
        def stand_back() -> bool:
            counter = self.counter()
            return bool(counter["takes"] >= 2 and counter["waiting"] == 0)
        eventually("none is in the queue", stand_back)
        self.greeted(25, self.address)

    def test_a_silent_address_gets_no_421_in_place_of_its_timeout(self) -> None:
        self.host.configure(limit(1))
        self.drop_ipv6()
        self.gate("--wait", "0.2")
        self.begin(self.six)
        eventually("it has lost its slot, and got it again", lambda: self.counter()["takes"] >= 2)
        self.host.configure(limit(0))
        self.host.shell(f"slotshare reload {self.host.config}")
        silent = self.begin(self.six)
        self.assertEqual(self.another_program(self.address).communicate()[0], "421\n")
        self.assertEqual(select.select([silent], [], [], 0.3)[0], [])

    def test_a_fallback_is_better_than_a_421(self) -> None:
        self.host.configure(limit(1) + "count_per = binding\n")
        self.listen(self.six)
        self.gate("--wait", "2")
        self.greeted(25, self.six)
        _, fallback = self.begin(self.six), self.begin(self.address)
        self.assertEqual(fallback.recv(100), GREETING)

    def test_a_421_does_not_overtake_an_attempt_on_the_wire(self) -> None:
        self.host.configure(limit(0, f'binding "{self.host.address}"'))
        self.drop_ipv6()
        self.gate()
        began = time.monotonic()
        _, fallback = self.begin(self.six), self.begin(self.address)
        self.assertIn(b"421 ", fallback.recv(100))
        self.assertGreater(time.monotonic() - began, 1.5)  # a slow machine only makes it later

    def test_the_syn_of_a_closed_socket_does_not_pass(self) -> None:
        self.host.configure(limit(1))
        self.host.shell("nft 'table ip count { chain c { type filter hook output priority 0; tcp dport 25 tcp flags rst counter; }; }'")
        self.gate()
        busy, waiter = self.greeted(25, self.address), self.begin()
        eventually("it waits", lambda: self.counter()["waiting"])
        select.select([waiter], [], [], 0.1)  # the gate trusts a SYN that is only a few milliseconds old
        waiter.close()
        finish(busy)
        self.greeted(25, self.address)
        self.assertIn("packets 0 ", self.host.shell("nft list table ip count"))  # no SYN-ACK had to be reset


if __name__ == "__main__":
    enter()
    unittest.main()
