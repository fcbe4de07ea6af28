#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Random programs at a gate that checks its invariants, while its limits change. $SEEDS, such as "1 2 3", chooses the
runs. A seed fixes what each program does, but not their order."""
import contextlib
import os
import random
import socket
import struct
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from kit.gate.case import Case, burst, limit
from kit.gate.internet import PATIENCE, Host, enter, eventually

PROGRAMS, SESSIONS = 6, 12
RATES = ("cluster_outbound_throttle_messages = 8/1\n", "cluster_outbound_throttle_recipients = 8/1\n", "")
COMMANDS = (b"EHLO a\r\n", b"MAIL FROM:<a@b>\r\n", b"RCPT TO:<c@d>\r\n", b"RCPT TO:<grey@d>\r\n", b"RSET\r\n", b"QUIT\r\n",
            b"MAIL FROM:<a@b>\r\nRCPT TO:<c@d>\r\nDATA\r\ntext\r\n.\r\n", b"DATA\r\n", b"BDAT 1\r\n", b"NO")


class RandomPrograms(Case):
    def session(self, chance: random.Random) -> None:
        """It can give up at any point. Nothing listens on port 587."""
        with self.host.inside():
            client = socket.socket()
        with client, contextlib.suppress(OSError):
            if chance.random() < 0.1:
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            client.settimeout(chance.choice((0.01, 0.3, 2, 2)))
            client.connect((self.address, 587 if chance.random() < 0.1 else 25))
            for command in chance.choices(COMMANDS, k=chance.randrange(6)):
                client.recv(999)
                client.settimeout(0.3)
                time.sleep(chance.choice((0, 0, 0, 0, 0.5)))
                client.sendall(command)

    def run_program(self, seed: str) -> None:
        for number in range(SESSIONS):
            self.session(random.Random(f"{seed} {number}"))

    def set_limits(self, text: str) -> None:
        self.host.configure(text)
        self.host.shell(f"slotshare reload {self.host.config}")

    def run_seed(self, seed: str, *mode: str) -> None:
        chance = random.Random(seed)
        self.host = Host(self.stack, limit(3) + RATES[0])
        gate = self.host.gate(*mode, "--idle", "0.2", idle=False)
        self.receiver.refuse = lambda to: "450 4.2.0 greylisted" if "grey" in to else None
        self.open().close()  # the gate learns the name

        with ThreadPoolExecutor(PROGRAMS) as pool:
            programs = [pool.submit(self.run_program, f"{seed} {number}") for number in range(PROGRAMS)]
            while not all(program.done() for program in programs):
                time.sleep(2)
                self.set_limits(limit(chance.randint(1, 3)) + chance.choice(RATES))
            for program in programs:
                program.result(PATIENCE)

        eventually("nothing is held", lambda: gate.poll() is not None or self.counter()["in_use"] == self.counter()["waiting"] == 0)
        self.assertIsNone(gate.poll(), self.host.log())
        self.set_limits(limit(1) + "cluster_outbound_throttle_messages = 1/1\n")  # one leaked reservation would fill it
        burst([self.host])

    def run_seeds(self, *mode: str) -> None:
        for seed in os.environ.get("SEEDS", "1").split():
            with self.subTest(seed=seed):
                self.run_seed(seed, *mode)

    def test_direct(self) -> None:
        self.run_seeds()

    def test_relay(self) -> None:
        self.run_seeds("--relay")


if __name__ == "__main__":
    enter()
    unittest.main()
