#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Each message counts once, and no text counts as a command, wherever the gate begins to follow a connection."""
import signal
import socket
import unittest
from collections.abc import Callable
from typing import Any

from kit.gate.case import COUNTER, Case, limit
from kit.gate.internet import PATIENCE, enter, eventually

TEXT = b"Mailing lists\r\nMAIL FROM:<quoted>\r\nRCPT TO:<quoted>\r\nDATA\r\nStart here\r\nBDAT 5\r\n"
# The program and the receiver take turns. The text comes in two parts, without a reply between them.
MESSAGE = (b"MAIL FROM:<>\r\n", b"250 Ok\r\n", b"RCPT TO:<a>\r\n", b"250 Ok\r\n", b"DATA\r\n", b"354 Go on\r\n",
           TEXT, b"", TEXT + b".\r\n", b"250 Ok\r\n")
PIPELINED = (b"MAIL FROM:<>\r\nRCPT TO:<a>\r\nDATA\r\n", b"250 Ok\r\n250 Ok\r\n354 Go on\r\n", *MESSAGE[6:])
IN_TEXT = 8


class Session:
    """Both ends of a connection, after the greeting."""

    def __init__(self, case: Case, listener: socket.socket) -> None:
        self.client = case.open(587)
        self.server = case.stack.enter_context(listener.accept()[0])
        self.server.settimeout(PATIENCE)
        self.play((b"", b"220 receiver\r\n", b"EHLO me\r\n", b"250 receiver\r\n"))

    def play(self, turns: tuple[bytes, ...]) -> None:
        for number, data in enumerate(turns):
            sender, reader = (self.server, self.client) if number % 2 else (self.client, self.server)
            sender.sendall(data)
            assert reader.makefile("rb").read(len(data)) == data


class Midway(Case):
    def setUp(self) -> None:
        super().setUp()
        self.listener = self.stack.enter_context(socket.create_server((self.address, 587)))

    def configure(self, rate: str) -> None:
        self.host.configure(limit(20) + (rate and f"cluster_outbound_throttle_{rate}\n"))

    def counted(self) -> Any:
        return sum(counter["takes"] for name, counter in self.host.counters().items() if name != COUNTER)

    def restart(self, gate: Any) -> None:
        starts = self.host.log().count(": on;")
        gate.send_signal(signal.SIGHUP)
        eventually("it is on again", lambda: self.host.log().count(": on;") > starts)

    def interrupt_everywhere(self, interrupt: Callable[[], object]) -> None:
        """Interrupt one connection at each point of its first message. Each sends two."""
        cases = [(Session(self, self.listener), turns, at) for turns in (MESSAGE, PIPELINED) for at in range(0, len(turns) + 1, 2)]
        for session, turns, at in cases:
            session.play(turns[:at])
        interrupt()
        for session, turns, at in cases:
            session.play(turns[at:] + turns)
        self.assertEqual(self.counted(), 2 * len(cases))

    def test_a_restart(self) -> None:
        self.configure("messages = 10000/1")
        gate = self.host.gate()
        self.interrupt_everywhere(lambda: self.restart(gate))

    def test_a_kill(self) -> None:
        self.configure("messages = 10000/1")
        gate = self.host.gate()
        self.interrupt_everywhere(lambda: (gate.kill(), gate.wait(), self.host.gate()))

    def test_a_restart_under_a_limit_for_recipients(self) -> None:
        self.configure("recipients = 10000/1")
        gate = self.host.gate()
        self.interrupt_everywhere(lambda: self.restart(gate))

    def test_a_reload_adds_a_rate(self) -> None:
        self.configure("")
        self.host.gate()
        session = Session(self, self.listener)
        session.play(MESSAGE[:IN_TEXT])
        self.configure("messages = 10000/1")
        self.host.shell(f"slotshare reload --config {self.host.config}")
        def queued_packets() -> int:
            return int(self.host.shell("awk '$1 == 7924 { print $8 }' /proc/net/netfilter/nfnetlink_queue"))
        eventually("the gate inspects it", lambda: (session.play((TEXT,)), queued_packets())[1])
        session.play(MESSAGE[IN_TEXT:] + MESSAGE)
        self.assertEqual(self.counted(), 1)

    def test_data_passes_unseen(self) -> None:
        """The gate misses the beginning of a text, as when conntrack is flushed, or a flowtable has the connection."""
        self.configure("messages = 10000/1")
        self.host.gate()
        session = Session(self, self.listener)
        session.play(MESSAGE[:2])
        self.host.shell("echo 1 >/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal")  # as after a flowtable
        self.host.shell("nft 'table ip blind { chain o { type filter hook output priority raw; tcp dport 587 notrack; }; "
                        "chain p { type filter hook prerouting priority raw; tcp sport 587 notrack; }; }'")
        session.play(MESSAGE[2:IN_TEXT])
        eventually("all is acknowledged", lambda: self.host.shell("ss -Htn dport 587").split()[2] == "0")
        self.host.shell("nft delete table ip blind")
        session.play(MESSAGE[IN_TEXT:] + MESSAGE)
        self.assertEqual(self.counted(), 2)

    def test_a_script_does_not_wait_for_replies(self) -> None:
        """As `printf ... | nc` does."""
        self.configure("messages = 10000/1")
        self.host.gate()
        Session(self, self.listener).play((b"".join(MESSAGE[::2]) * 3, b"".join(MESSAGE[1::2]) * 3, *MESSAGE))
        self.assertEqual(self.counted(), 4)

    def test_a_refusal_counts_after_many_unknown_recipients(self) -> None:
        """The gate reports only 200 lines of one reply. That bound must not be for the whole session."""
        self.configure("messages = 10000/1")
        self.host.gate()
        def is_lowered() -> bool:
            sessions = [Session(self, self.listener) for _ in range(4)]
            for session in sessions:
                session.play(MESSAGE[:2] + (b"RCPT TO:<a>\r\n", b"550 5.1.1 No such user\r\n") * 200)
            for session in sessions:
                session.play((b"RSET\r\n", b"421 4.7.0 Too many concurrent SMTP connections from your IP\r\n"))
            for session in sessions:
                session.client.close(), session.server.close()
            eventually("their slots are free", lambda: self.counter()["in_use"] == 0)
            return bool(self.counter()["limit"] < 20)
        eventually("the limit is lower", is_lowered)


if __name__ == "__main__":
    enter()
    unittest.main()
