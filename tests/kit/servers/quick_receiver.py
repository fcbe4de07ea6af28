# SPDX-License-Identifier: MIT
"""A receiver that needs little of a processor, so that hundreds of messages a second leave room for their senders.

It has the arguments and the log of tests/kit/receiver.py, and its delays for EHLO, a message and QUIT. A server's `record` gets
the number of open connections, as a line for each new one, or "refused". Servers with the same `provider` count their connections
together. One with `greylists_s` defers each recipient for so long. One with `per_minute` refuses further messages, and then
all for `blocks_s`.
A message takes from half of the delay to one and a half times that, evenly. With equal times, all connections of a
sender fall into step, and then each message waits for the sender's work on all others.
"""

import asyncio
import collections
import contextlib
import functools
import itertools
import json
import os
import ssl
import sys
import time
from typing import Any, cast

GOLDEN_RATIO = (1 + 5 ** 0.5) / 2
factors = (0.5 + number * GOLDEN_RATIO % 1 for number in itertools.count())  # Their mean is 1, also in a short run.


class Connection(asyncio.BufferedProtocol):
    """The client must wait for each reply, because this server offers no pipelining."""

    buffer = bytearray(65536)  # asyncio would allocate one for each read
    counts: collections.Counter[str] = collections.Counter()  # of open connections, by provider
    first_seen: dict[bytes, float] = {}  # by recipient
    begun: dict[str, collections.deque[float]] = collections.defaultdict(collections.deque)  # the last minute's messages, by provider
    blocked_until: dict[str, float] = {}

    def __init__(self, server: dict[str, Any], tls: ssl.SSLContext | None, log: int, record: int) -> None:
        self.server, self.tls, self.log, self.record = server, tls, log, record
        self.provider = server.get("provider") or server["host"]
        self.unread = self.recipient = b""
        self.in_message = self.counted = self.secure = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        if 0 < self.server["accepts"] <= self.counts[self.provider]:
            os.write(self.record, b"refused\n")
            asyncio.get_running_loop().call_later(self.server["latency_ms"] / 2000, self.end,
                                                  b"421 4.7.0 Too many concurrent connections\r\n")
            return
        self.counted = True
        self.counts[self.provider] += 1
        os.write(self.record, b"%d\n" % self.counts[self.provider])
        self.transport.write(b"220 receiver\r\n")

    def connection_lost(self, exc: Exception | None) -> None:
        self.counts[self.provider] -= self.counted
        self.counted = False

    def get_buffer(self, sizehint: int) -> bytearray:
        return self.buffer

    def buffer_updated(self, nbytes: int) -> None:
        self.unread += self.buffer[:nbytes]
        if not self.unread.endswith(b"\r\n.\r\n" if self.in_message else b"\r\n"):
            return
        text, self.unread = self.unread, b""
        verb, later = text[:4].upper(), asyncio.get_running_loop().call_later
        if self.in_message:
            self.in_message = False
            later(next(factors) * self.server["latency_ms"] / 1000, self.accept_message)
        elif verb == b"EHLO":
            offer = b"250-receiver\r\n250 STARTTLS\r\n" if self.tls and not self.secure else b"250 receiver\r\n"
            later(self.server["latency_ms"] / 1000, lambda: self.transport.write(offer))
        elif verb == b"STAR":
            self.handshake = asyncio.create_task(self.start_tls())
        elif verb == b"MAIL" and (refusal := self.count_message()):
            os.write(self.record, b"refused\n")
            self.end(refusal)
        elif verb == b"QUIT":
            later(self.server["closes_ms"] / 1000, self.end)
        else:
            self.recipient = text.partition(b"<")[2].partition(b"@")[0] if verb == b"RCPT" else self.recipient
            self.in_message = verb == b"DATA"
            self.transport.write(b"354 Go on\r\n" if self.in_message else
                                 b"450 4.2.0 Greylisted\r\n" if verb == b"RCPT" and self.greylists() else b"250 Ok\r\n")

    def count_message(self) -> bytes:
        """Return the refusal, if there is one."""
        if not self.server.get("per_minute"):
            return b""
        begun, now = self.begun[self.provider], time.monotonic()
        while begun and begun[0] < now - 60:
            begun.popleft()
        if now < self.blocked_until.get(self.provider, 0):
            return b"421 4.7.0 [TSS04] Messages temporarily deferred due to unexpected volume\r\n"
        if len(begun) >= self.server["per_minute"]:
            self.blocked_until[self.provider] = now + self.server["blocks_s"]
            return b"421 4.7.28 Mail from your IP address has been temporarily rate limited\r\n"
        begun.append(now)
        return b""

    def greylists(self) -> bool:
        seconds, now = self.server.get("greylists_s", 0), time.monotonic()
        return bool(seconds) and now < self.first_seen.setdefault(self.recipient, now) + seconds

    async def start_tls(self) -> None:
        """The client's first command can be read before start_tls() returns. It is an EHLO, whose reply comes later."""
        plain, self.secure = self.transport, True
        plain.write(b"220 Go on\r\n")
        with contextlib.suppress(OSError):
            self.transport = cast(asyncio.Transport, await asyncio.get_running_loop().start_tls(
                plain, self, cast(ssl.SSLContext, self.tls), server_side=True))
        if self.transport in (plain, None):
            self.connection_lost(None)

    def accept_message(self) -> None:
        peer = self.transport.get_extra_info("peername")[0]
        os.write(self.log, f"{self.recipient.decode()} {self.server['host']} {peer} {time.monotonic():.3f}\n".encode())
        self.transport.write(b"250 2.0.0 Ok\r\n")

    def end(self, reply: bytes = b"221 Bye\r\n") -> None:
        self.connection_lost(None)  # before the client can know
        self.transport.write(reply)
        self.transport.close()

    def eof_received(self) -> bool:
        if self.secure:  # TLS cannot stay half open
            self.connection_lost(None)
        else:
            asyncio.get_running_loop().call_later(self.server["closes_ms"] / 1000, self.end, b"")
        return not self.secure


async def serve(port: str, log_name: str, servers: str, certificate: str = "") -> None:
    loop, tls = asyncio.get_running_loop(), None
    if certificate:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certificate)
    append = functools.cache(lambda name: os.open(name, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644))
    for server in json.loads(servers):
        await loop.create_server(functools.partial(Connection, server, tls, append(log_name), append(server["record"])),
                                 server["address"], int(port), backlog=512)
    print("ready", flush=True)
    await loop.run_in_executor(None, sys.stdin.buffer.read)  # The parent has the other end.


if __name__ == "__main__":
    asyncio.run(serve(*sys.argv[1:]))
