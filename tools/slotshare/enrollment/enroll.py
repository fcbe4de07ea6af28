# SPDX-License-Identifier: MIT
"""slotshare enroll: the service that renews this member's certificate, and on the CA host serves the others."""
from __future__ import annotations

import contextlib
import socket
import ssl
import sys
import threading
import time
from collections import Counter

from . import config, protocol, renewal
from .authority import Authority
from .base import BAD_CONFIG, LATER, UNAVAILABLE, USAGE, Failure, parse, printable, read
from .host import Host

HELP = """Usage: slotshare enroll [OPTION]...

Keep the certificates of 'slotshare init' and 'slotshare join' valid.

For example,
  slotshare enroll --renew

This is the service slotshare-enroll, which both commands start. It renews this member's
key and certificate after a third of their lifetime, and fetches the list of revoked certificates
each minute. On the CA host, it also answers joins and renewals. Mail does not depend on it until
a certificate expires.

Options:
  -c, --config FILE       the configuration (default: /etc/slotshare/slotshare.ini)
      --renew             renew the certificate now, and exit
  -h, --help              print this and exit

Exit status:
  0      renewed
  1      the CA host has refused, and says why
  64     wrong usage
  69     the CA host does not answer, its port is in use, or openssl failed
  71     an error of the operating system
  75     not renewed yet, because other members do not trust the new CA
  77     no permission: use sudo
  78     this host was not set up by 'slotshare init' or 'slotshare join'
"""

STRANGERS_MAX, STRANGERS_PER_ADDRESS = 128, 8
STRANGER_SECONDS, CLIENT_SECONDS = 20, 120
CONTACT_SECONDS, TICK_SECONDS, LOG_SECONDS = 60, 5, 10
EXHAUSTED = MemoryError, RuntimeError  # the second: no further thread


def log(text: str) -> None:
    print(printable(text), file=sys.stderr, flush=True)


class Server:
    """A thread for each connection. Until a client has shown a secret, it is a stranger, with limits on number and time."""

    def __init__(self, host: Host, address: str, port: int) -> None:
        self.authority = Authority(host)
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.minimum_version = ssl.TLSVersion.TLSv1_3
        self.context.num_tickets = 0
        self.context.load_cert_chain(self.authority.certificate, self.authority.key)
        self.lock = threading.Lock()
        self.strangers: Counter[str] = Counter()
        self.quiet_until, self.unlogged = 0.0, 0
        try:
            self.listener = protocol.listen(address, port)
        except OSError as error:
            raise Failure(UNAVAILABLE, f"cannot listen on {protocol.join_address(address, port)}: {error.strerror}") from None

    def log_stranger(self, text: str) -> None:
        with self.lock:
            self.unlogged += 1
            if time.monotonic() >= self.quiet_until:
                log(text + (f" (and {self.unlogged - 1} more since the last such line)" if self.unlogged > 1 else ""))
                self.quiet_until, self.unlogged = time.monotonic() + LOG_SECONDS, 0

    def run(self) -> None:
        """Outlast a lack of descriptors, threads or memory, which ends with the connections that cause it."""
        while True:
            try:
                self.accept()
            except (OSError, *EXHAUSTED) as error:
                with contextlib.suppress(MemoryError):
                    self.log_stranger(f"cannot accept a connection: {str(error) or 'out of memory'}")
                time.sleep(0.1)

    def accept(self) -> None:
        connection, (peer, *_) = self.listener.accept()
        with self.lock:
            has_room = self.strangers[peer] < STRANGERS_PER_ADDRESS and sum(self.strangers.values()) < STRANGERS_MAX
            if has_room:
                self.strangers[peer] += 1
        if not has_room:
            connection.close()
            self.log_stranger(f"{peer}: refused: too many connections that have shown no secret")
            return
        try:
            threading.Thread(target=self.serve, args=(connection, peer), daemon=True).start()
        except EXHAUSTED:
            connection.close()
            self.forget_stranger(peer)
            raise

    def forget_stranger(self, peer: str) -> None:
        with self.lock:
            self.strangers -= Counter([peer])

    def serve(self, plain: socket.socket, peer: str) -> None:
        known = False
        channel = None
        try:
            try:
                with protocol.deadline(plain, STRANGER_SECONDS):
                    plain.settimeout(CLIENT_SECONDS)
                    channel = protocol.Channel(self.context.wrap_socket(plain, server_side=True), protocol.REQUEST_MAX)
                    message = channel.receive()
                self.authority.authenticate(message)
                known = True
            finally:
                self.forget_stranger(peer)
            if message["command"] == "join":
                self.authority.join(channel, message, lambda text: log(f"{peer}: {text}"))
            else:
                answer = self.authority.renew(message)
                channel.send(**answer)
                if answer["certificate"] and answer["ready"]:
                    log(f"{peer}: issued a certificate for {message['name']}")
        except (Failure, OSError, *EXHAUSTED) as error:
            if channel is None and isinstance(error, (ssl.SSLEOFError, ssl.SSLZeroReturnError)):
                return  # a check whether the port is open
            (log if known else self.log_stranger)(f"{peer}: refused: {error}")
            if channel is not None and (known or isinstance(error, Failure)):
                with contextlib.suppress(OSError):
                    channel.send(refused=str(error))
        finally:
            (channel.connection if channel is not None else plain).close()


def keep_renewed(host: Host) -> None:
    """Go by the wall clock, as certificates do, and also notice when it is set."""
    last, problem = 0.0, ""
    while host.enrollment.exists():  # until 'slotshare leave'
        if not last <= time.time() < last + CONTACT_SECONDS:
            last = time.time()
            try:
                if changes := renewal.renew(host):
                    log(changes)
                problem = ""
            except (Failure, OSError) as error:
                if str(error) != problem:
                    log(f"cannot renew now, and will try again: {error}")
                problem = str(error)
        time.sleep(TICK_SECONDS)


def main(words: list[str]) -> int:
    options, operands = parse(words, ["config"], ["renew"])
    if operands:
        raise Failure(USAGE, "takes no operands")
    host = Host(options)
    record = host.record()
    if not record:
        raise Failure(BAD_CONFIG, "this host was not set up by 'slotshare init' or 'slotshare join'")
    if "renew" in options:
        before, changes = read(host.certificate), renewal.renew(host, now=True)
        if read(host.certificate) == before:
            raise Failure(LATER, "not renewed yet: other members do not trust the new CA. Run 'slotshare join' there")
        print(changes)
        return 0
    if record.get("authority"):
        listen = config.get(host.files(), "node", "listen")  # behind NAT, the host does not have its own address
        address = listen.rpartition("//")[2].rpartition(":")[0].strip("[]") if listen else record["host"]
        server = Server(host, address, record["port"])
        threading.Thread(target=server.run, daemon=True).start()
        log(f"listening on {protocol.join_address(*server.listener.getsockname()[:2])}")
    keep_renewed(host)
    return 0
