#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Clients of the status page can take only a bounded part of a bridge."""
import os
import select
import socket
import unittest

from kit.bridges import PATIENCE, free_ports, wait_for
from sender_test import EACH, hosts, send
from web_test import fetch

CONNECTIONS, WAITING = 256, 16


def read_all(link):
    with link.makefile("rb") as stream:
        return stream.read()


class Bounds(unittest.TestCase):
    def setUp(self):
        self.port, = free_ports(1)
        self.node, = self.enterContext(hosts(1, f"http = http://127.0.0.1:{self.port}\n{EACH}"))
        send(self.node, "first", 1)

    def connect(self, request=b""):
        link = self.enterContext(socket.create_connection(("127.0.0.1", self.port), PATIENCE))
        link.sendall(request)
        return link

    def sockets(self):
        with open(f"/proc/{self.node.process.pid}/net/tcp", encoding="ascii") as table:
            rows = [line.split() for line in table][1:]
        return sum(row[1].endswith(f":{self.port:04X}") and row[9] != "0" for row in rows) - 1  # those with a descriptor, but the listener

    def test_idle_connections_give_way_and_end(self):
        links = [self.connect() for _ in range(CONNECTIONS + 100)]
        self.assertEqual(fetch(self.port, "/healthz")[0], 200)
        self.assertLessEqual(self.sockets(), CONNECTIONS + 1)
        send(self.node, "second", 1)
        self.assertEqual(read_all(links[-1]), b"")

    def test_a_connection_that_gives_way_gets_503(self):
        def oldest_answer():
            links = [self.connect() for _ in range(CONNECTIONS + 1)]
            answer = read_all(links[0])  # on a slow machine, its time can end first
            for link in links:
                link.close()
            return answer
        self.assertRegex(wait_for("an answer", oldest_answer), b"^HTTP/1.1 503 ")

    def test_waiting_requests_of_one_path_leave_room_for_others(self):
        """The reader is kept waiting for an admin socket that does not answer."""
        path = os.path.join(self.node.directory, f"{self.node.segment}.admin")
        os.unlink(path)
        with socket.socket(socket.AF_UNIX) as silent:
            silent.bind(path)
            silent.listen()
            links = [self.connect(b"GET /senders.json HTTP/1.0\r\n\r\n") for _ in range(3 * WAITING)]
            refused = select.select(links[WAITING:], [], [], PATIENCE)[0][0]
            self.assertRegex(read_all(refused), b"(?s)^HTTP/1.1 503 .*too many requests")
            self.assertEqual([fetch(self.port, path)[0] for path in ("/healthz", "/nodes.json", "/")], [200] * 3)
            metrics = self.connect(b"GET /metrics HTTP/1.0\r\n\r\n")
        self.assertEqual([read_all(link)[:12] for link in (metrics, *links[:WAITING])], [b"HTTP/1.1 200"] * (1 + WAITING))
        self.assertEqual(fetch(self.port, "/senders.json")[0], 200)

    def test_odd_requests(self):
        for request, answer in ((b"HEAD /healthz HTTP/1.1\r\n\r\n", rb"(?s)200 .*Content-Length: 3\r\n.*\r\n\r\n$"),
                                (b"GET http://a:1/healthz HTTP/1.0\n\n", rb"(?s)200 .*ok\n$"),
                                (b"POST / HTTP/1.1\r\nContent-Length: 2\r\n\r\nab", b"405 "), (b"GET /\r\n\r\n", b"400 "),
                                (b"\r\n\r\n", b"400 "), (b"GET /" + b"a" * 40000, b"400 ")):
            self.assertRegex(read_all(self.connect(request)), answer)

        link = self.connect(b"GET /heal")
        self.assertEqual(fetch(self.port, "/other")[0], 404)
        link.sendall(b"thz HTTP/1.1\r\n\r\n")
        self.assertRegex(read_all(link), b"^HTTP/1.1 200 ")


if __name__ == "__main__":
    unittest.main()
