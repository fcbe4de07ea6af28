# SPDX-License-Identifier: MIT
"""A DNS server in threads of the test, with UDP and TCP. The test can change its records at any time.

As a program, `name_server.py ADDRESS TABLE` takes the table of NameServer() as JSON, prints "ready" when it listens, and ends
with its standard input. That is for measurements, whose own work must not delay the answers."""

import collections
import contextlib
import json
import selectors
import socket
import struct
import sys
import threading

A, CNAME, MX, AAAA, TLSA, IN = 1, 5, 15, 28, 52, 1
RESPONSE, TRUNCATED, VALIDATED, SERVFAIL, NXDOMAIN = 0x8580, 0x200, 0x20, 2, 3
CERTIFICATE = b"\3\0\1"  # the server's own; all of it; its SHA-256
ASKED_NAME = b"\xc0\x0c"  # a pointer to the question
UDP_MAX, TTL, PREFERENCE = 512, 60, 10


def encode(name):
    return b"".join(bytes([len(label)]) + label.encode() for label in name.split(".") if label) + b"\0"


def record(owner, kind, data, ttl=TTL):
    return owner + struct.pack("!HHIH", kind, IN, ttl, len(data)) + data


class NameServer:
    """table: the first records, as {"mx": {domain: [host, ...]}, "a": {host: address}, "aaaa": {host: address}, "cname": {alias:
    host}, "tlsa": {name: SHA-256}, "fail": [name, ...], "silent": [name, ...]}. An MX host can also be [preference, host, ttl].
    A domain can begin with "*.". Other names get NXDOMAIN. Port 0 is any free one."""

    def __init__(self, address, table=None, port=53):
        table = collections.defaultdict(dict, table or {})
        self.mx = collections.defaultdict(list)  # domain: [(preference, host)], or with a TTL as the third
        for domain, hosts in table["mx"].items():
            self.mx[domain] = [(PREFERENCE, host) if isinstance(host, str) else host for host in hosts]
        self.addresses = collections.defaultdict(list)  # host: [IPv4 or IPv6 address]
        for host, own in (*table["a"].items(), *table["aaaa"].items()):
            self.addresses[host].append(own)
        self.aliases = dict(table["cname"])  # name: canonical name
        self.tlsa = dict(table["tlsa"])  # if there is any, all answers say that they were validated (DNSSEC)
        self.failing = set(table["fail"])  # names that get SERVFAIL
        self.silent = set(table["silent"])  # names that get no answer
        self.unanswered = 0
        self.asked = collections.Counter()  # by name
        self.listen(address, port)
        self.thread = threading.Thread(target=self.serve, daemon=True)
        self.thread.start()

    def listen(self, address, port):
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        while True:
            self.tcp, self.udp = socket.create_server((address, port), family=family), socket.socket(family, socket.SOCK_DGRAM)
            self.port = self.tcp.getsockname()[1]
            # A child that has not reached its exec() yet can still have the socket of the previous server.
            self.udp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, port != 0)
            try:
                return self.udp.bind((address, self.port))
            except OSError:
                self.tcp.close()
                self.udp.close()
                if port != 0:
                    raise

    def close(self):
        self.tcp.shutdown(socket.SHUT_RDWR)  # accept() fails now
        self.thread.join()
        self.tcp.close()
        self.udp.close()

    def serve(self):
        with selectors.DefaultSelector() as selector:
            for own in (self.tcp, self.udp):
                selector.register(own, selectors.EVENT_READ)
            while True:
                if selector.select()[0][0].fileobj is self.udp:
                    with contextlib.suppress(IndexError, OSError):  # not a question, or its sender is gone
                        query, client = self.udp.recvfrom(4096)
                        if answer := self.answer(query, UDP_MAX):
                            self.udp.sendto(answer, client)
                    continue
                try:
                    threading.Thread(target=self.serve_stream, args=(self.tcp.accept()[0],), daemon=True).start()
                except OSError:
                    return

    def serve_stream(self, connection):
        with connection, connection.makefile("rb") as stream, contextlib.suppress(IndexError, OSError):
            while size := stream.read(2):
                if answer := self.answer(stream.read(int.from_bytes(size, "big")), 65535):
                    connection.sendall(struct.pack("!H", len(answer)) + answer)

    def records(self, owner, name, kind):
        if kind == MX:
            return [record(owner, MX, struct.pack("!H", preference) + encode(host), *ttl)
                    for preference, host, *ttl in self.mx.get(name, ())]
        if kind == TLSA and name in self.tlsa:
            return [record(owner, TLSA, CERTIFICATE + bytes.fromhex(self.tlsa[name]))]
        return [record(owner, kind, socket.inet_pton(socket.AF_INET if kind == A else socket.AF_INET6, address))
                for address in self.addresses.get(name, ()) if kind == (AAAA if ":" in address else A)]

    def answer(self, query, most):
        """Return the answer, truncated if it has more than `most` bytes, or None."""
        at, labels = 12, []
        while query[at]:
            labels.append(query[at + 1:at + 1 + query[at]].decode(errors="replace").lower())
            at += 1 + query[at]
        name, kind, question = ".".join(labels), int.from_bytes(query[at + 1:at + 3], "big"), query[12:at + 5]
        self.asked[name] += 1
        if name in self.silent:
            self.unanswered += 1
            return None
        records, owner = [], ASKED_NAME
        while name in self.aliases:
            name = self.aliases[name]
            records.append(record(owner, CNAME, encode(name)))
            owner = encode(name)
        if (wildcard := "*." + name.partition(".")[2]) in self.mx:
            name = wildcard
        flags = RESPONSE | (VALIDATED if self.tlsa else 0)
        if name in self.failing:
            flags |= SERVFAIL
        elif name in self.mx or name in self.addresses or name in self.tlsa:
            records += self.records(owner, name, kind)
        else:
            flags |= NXDOMAIN
        if 12 + len(question) + sum(map(len, records)) > most:
            flags, records = flags | TRUNCATED, []
        return query[:2] + struct.pack("!5H", flags, 1, len(records), 0, 0) + question + b"".join(records)


if __name__ == "__main__":
    NameServer(sys.argv[1], json.loads(sys.argv[2]))
    print("ready", flush=True)
    sys.stdin.read()
