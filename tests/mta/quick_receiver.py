# SPDX-License-Identifier: MIT
"""A receiver that needs little of a processor, so that hundreds of messages a second leave room for their senders.

It has the arguments and the log of tests/demo/receiver.py, and its delays for EHLO, a message and QUIT. But it is one
server, whose `record` gets the number of open connections, as a line for each new one.
A message takes from half of the delay to one and a half times that, evenly. With equal times, all connections of a
sender fall into step, and then each message waits for the sender's work on all others.
"""

import asyncio
import functools
import itertools
import json
import os
import sys
import time
from typing import Any, cast

GOLDEN_RATIO = (1 + 5 ** 0.5) / 2
factors = (0.5 + number * GOLDEN_RATIO % 1 for number in itertools.count())  # Their mean is 1, also in a short run.


class Connection(asyncio.BufferedProtocol):
    """The client must wait for each reply, because this server offers no pipelining."""

    buffer = bytearray(65536)  # asyncio would allocate one for each read
    count = 0

    def __init__(self, server: dict[str, Any], log: int, record: int) -> None:
        self.server, self.log, self.record = server, log, record
        self.unread = self.recipient = b""
        self.in_message = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        Connection.count += 1
        os.write(self.record, b"%d\n" % Connection.count)
        self.transport.write(b"220 receiver\r\n")

    def connection_lost(self, exc: Exception | None) -> None:
        Connection.count -= 1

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
            later(self.server["latency_ms"] / 1000, self.transport.write, b"250 receiver\r\n")
        elif verb == b"QUIT":
            later(self.server["closes_ms"] / 1000, self.end)
        else:
            self.recipient = text.partition(b"<")[2].partition(b"@")[0] if verb == b"RCPT" else self.recipient
            self.in_message = verb == b"DATA"
            self.transport.write(b"354 Go on\r\n" if self.in_message else b"250 Ok\r\n")

    def accept_message(self) -> None:
        peer = self.transport.get_extra_info("peername")[0]
        os.write(self.log, f"{self.recipient.decode()} {self.server['host']} {peer} {time.monotonic():.3f}\n".encode())
        self.transport.write(b"250 2.0.0 Ok\r\n")

    def end(self) -> None:
        self.transport.write(b"221 Bye\r\n")
        self.transport.close()

    def eof_received(self) -> bool:
        asyncio.get_running_loop().call_later(self.server["closes_ms"] / 1000, self.transport.close)
        return True


async def serve(port: str, log_name: str, servers: str) -> None:
    loop = asyncio.get_running_loop()
    server, = json.loads(servers)
    files = [os.open(name, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644) for name in (log_name, server["record"])]
    await loop.create_server(functools.partial(Connection, server, *files), server["address"], int(port), backlog=512)
    print("ready", flush=True)
    await loop.run_in_executor(None, sys.stdin.buffer.read)  # The parent has the other end.


if __name__ == "__main__":
    asyncio.run(serve(*sys.argv[1:]))
