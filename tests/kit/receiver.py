# SPDX-License-Identifier: MIT
"""An SMTP server for tests (aiosmtpd), with one loopback address for each MX host.

Usage: receiver.py PORT LOG SERVERS [CERTIFICATE-AND-KEY]

SERVERS is JSON, see command(). Writes a line "ID MXHOST SENDER-ADDRESS" to LOG for each message, before it accepts
the message. So the log has every message that a sender considers delivered. With a certificate, it offers STARTTLS.
Prints "ready" when it listens.
"""

import asyncio
import functools
import json
import os
import selectors
import signal
import ssl
import sys
import time
from dataclasses import dataclass

from aiosmtpd.smtp import SMTP

SMTPS = 465


@dataclass(frozen=True)
class Server:
    """An address of an MX host, the domains whose mail it accepts, and its delay."""

    host: str
    address: str
    domains: tuple
    latency_ms: int
    accepts: int = 0  # connections at once, the others get a 421; 0: any number
    smtps: bool = False  # also listens on port 465, with TLS from the start
    closes_ms: int = 0  # how much later than its client it closes a connection; without STARTTLS
    record: str = ""  # a file for a line "SECONDS CONNECTION PHASE" whenever a connection begins to do something else


def command(port, log, servers, *certificate, program=None):
    """Return the command that starts this program for these servers, or another one with the same arguments."""
    return [sys.executable, "-B", program or __file__, str(port), log, json.dumps([vars(server) for server in servers]),
            *certificate]


class Receiver:
    """aiosmtpd's handler for one MX host."""

    def __init__(self, server, log):
        self.host = server.host
        self.domains = set(server.domains)
        self.delay = server.latency_ms / 1000
        self.log = log
        self.accepts = server.accepts
        self.closes = server.closes_ms / 1000
        self.open = 0
        self.record = os.open(server.record, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644) if server.record else None

    def note(self, connection: SMTP, phase: str) -> None:
        if self.record is not None:
            os.write(self.record, f"{time.monotonic():.6f} {id(connection)} {phase}\n".encode())

    async def handle_EHLO(self, server, session, envelope, hostname, responses):
        self.note(server, "ehlo")
        await asyncio.sleep(self.delay)
        self.note(server, "commands")
        session.host_name = hostname
        return responses

    async def handle_RCPT(self, server, session, envelope, address, options):
        if address.rpartition("@")[2].lower() not in self.domains:
            return "550 5.1.2 no such domain here"
        envelope.rcpt_tos.append(address)
        return "250 2.1.5 OK"

    async def handle_DATA(self, server, session, envelope):
        self.note(server, "message")
        await asyncio.sleep(self.delay)
        self.note(server, "idle")
        identity = envelope.rcpt_tos[0].rpartition("@")[0]
        if f"Message-ID: <{identity}@".encode() not in envelope.content:
            return "554 5.6.0 not the message that was announced"
        os.write(self.log, f"{identity} {self.host} {session.peer[0]} {time.monotonic():.3f}\n".encode())
        return "250 2.0.0 OK"


class Connection(SMTP):
    """A connection, or a refusal if its MX host has too many."""

    refused = None  # not known yet

    def connection_made(self, transport):
        handler = self.event_handler
        if self.refused is not None:  # called again after STARTTLS
            super().connection_made(transport)
            return
        self.refused = 0 < handler.accepts <= handler.open
        if self.refused:
            transport.write(b"421 4.7.0 too many concurrent connections\r\n")
            transport.close()
        else:
            handler.open += 1
            handler.note(self, "open")
            super().connection_made(transport)

    async def smtp_STARTTLS(self, arg: str | None) -> None:
        self.event_handler.note(self, "handshake")
        await super().smtp_STARTTLS(arg)

    async def smtp_MAIL(self, arg: str | None) -> None:
        self.event_handler.note(self, "commands")
        await super().smtp_MAIL(arg)

    async def smtp_QUIT(self, arg):
        self.event_handler.note(self, "closing")
        await asyncio.sleep(self.event_handler.closes)
        await super().smtp_QUIT(arg)

    def eof_received(self):
        """@return true: the connection stays open"""
        closes = self.event_handler.closes
        self.event_handler.note(self, "closing")
        if closes:
            self.loop.call_later(closes, self.transport.close)
        return super().eof_received() if not closes else True

    def connection_lost(self, error):
        if not self.refused:
            self.event_handler.open -= 1
            self.event_handler.note(self, "closed")
            super().connection_lost(error)


async def serve(port, log, servers, tls):
    loop = asyncio.get_running_loop()
    for server in servers:
        handler = Receiver(server, log)
        make = functools.partial(Connection, handler, hostname=handler.host, enable_SMTPUTF8=True)
        await loop.create_server(functools.partial(make, tls_context=tls), server.address, port, backlog=512)
        if server.smtps:
            await loop.create_server(make, server.address, SMTPS, backlog=512, ssl=tls)
    print("ready", flush=True)
    # End with the parent, which has the other end of stdin.
    await loop.run_in_executor(None, sys.stdin.buffer.read)


def main():
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the demo handles Ctrl-C
    port, log_name = int(sys.argv[1]), sys.argv[2]
    servers = [Server(**server) for server in json.loads(sys.argv[3])]
    log = os.open(log_name, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o644)
    tls = None
    if len(sys.argv) > 4:
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(sys.argv[4])
    # For measurements, a delay must be exact. epoll rounds it up to a millisecond, but select() takes only 1,024 descriptors.
    selector = selectors.SelectSelector() if any(server.record for server in servers) else None
    try:
        asyncio.SelectorEventLoop(selector).run_until_complete(serve(port, log, servers, tls))
    except OSError as error:
        sys.exit(f"receiver: cannot listen on port {port}: {error.strerror}; is another demo running?")


if __name__ == "__main__":
    main()
