# SPDX-License-Identifier: MIT
"""Each attempt to connect to an address of this network, also where nothing listens or answers. Needs root."""

import ctypes
import socket
import struct
import threading
import time

SO_ATTACH_FILTER = 26
# Classic BPF for an IPv4 packet: X = the length of its header; A = TCP's flags; keep it if A & (SYN | ACK) == SYN.
ONLY_SYN = [(0xb1, 0, 0, 0), (0x50, 0, 0, 13), (0x54, 0, 0, 0x12), (0x15, 0, 1, 0x02), (0x06, 0, 0, 80), (0x06, 0, 0, 0)]


class SynLog:
    def __init__(self):
        self.first_seen = {}  # (address, source port, sequence number): time. A retransmission has the same key
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP)
        program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *instruction) for instruction in ONLY_SYN))
        self.socket.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", len(ONLY_SYN), ctypes.addressof(program)))
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self):
        while packet := self.socket.recv(80):
            port, _, sequence = struct.unpack_from("!HHI", packet, (packet[0] & 15) * 4)
            self.first_seen.setdefault((socket.inet_ntoa(packet[16:20]), port, sequence), time.monotonic())

    def times(self, address):
        return sorted(at for key, at in self.first_seen.copy().items() if key[0] == address)
