# SPDX-License-Identifier: MIT
"""A DNS server in a thread of the test. The test can change its records at any time."""

import collections
import socket
import struct
import threading

A, CNAME, MX, AAAA = 1, 5, 15, 28
RESPONSE, NXDOMAIN = 0x8580, 3


def encode(name):
    return b"".join(bytes([len(label)]) + label.encode() for label in name.split(".") if label) + b"\0"


def record(name, kind, data):
    return encode(name) + struct.pack("!HHIH", kind, 1, 60, len(data)) + data


class NameServer:
    def __init__(self, address):
        self.mx = collections.defaultdict(list)  # domain: [(preference, host)]
        self.addresses = collections.defaultdict(list)  # host: [IPv4 or IPv6 address]
        self.aliases = {}  # name: canonical name
        self.silent = set()  # names that get no answer
        self.unanswered = 0
        self.asked = collections.Counter()  # by name
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((address, 53))
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        while True:
            query, client = self.socket.recvfrom(4096)
            if answer := self.answer(query):
                self.socket.sendto(answer, client)

    def answer(self, query):
        at, labels = 12, []
        while query[at]:
            labels.append(query[at + 1:at + 1 + query[at]].decode(errors="replace").lower())
            at += 1 + query[at]
        name, kind = ".".join(labels), int.from_bytes(query[at + 1:at + 3], "big")
        self.asked[name] += 1
        if name in self.silent:
            self.unanswered += 1
            return None
        records = []
        while name in self.aliases:
            records.append(record(name, CNAME, encode(self.aliases[name])))
            name = self.aliases[name]
        if kind == MX:
            records += [record(name, MX, struct.pack("!H", preference) + encode(host))
                        for preference, host in self.mx.get(name, ())]
        elif kind in (A, AAAA):
            records += [record(name, kind, socket.inet_pton(socket.AF_INET if kind == A else socket.AF_INET6, address))
                        for address in self.addresses.get(name, ()) if (":" in address) == (kind == AAAA)]
        flags = RESPONSE | (0 if name in self.mx or name in self.addresses else NXDOMAIN)
        return query[:2] + struct.pack("!5H", flags, 1, len(records), 0, 0) + query[12:at + 5] + b"".join(records)
