# SPDX-License-Identifier: MIT
"""A stand-in for KumoMTA: a small sender that asks for leases and rates in the same order, and with the same pauses.

Usage: sender.py URL NAME LIMIT ADDRESS FOLDER MESSAGES

It sends the messages in FOLDER to ADDRESS, so many MESSAGES in a connection. Each file is a message, and its name is the
recipient. A connection needs a lease from the server at URL: one of at most LIMIT with this NAME.
"""

import collections
import contextlib
import math
import os
import smtplib
import socket
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, BinaryIO

RETRY_S, REST_S = 3, 60  # after a refusal, and after an error
RECONNECT_S, LEASE_S = 1.5, 1200
# Arguments: now, end of the lease, limit, lease.
SCRIPT = """\
redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', ARGV[1])
if redis.call('ZCARD', KEYS[1]) >= tonumber(ARGV[3]) then
    return 1
end
redis.call('ZADD', KEYS[1], ARGV[2], ARGV[4])
return redis.status_reply('OK')
"""


def read_answer(stream: BinaryIO) -> Any:
    line = stream.readline().decode().rstrip("\r\n")
    if line[:1] in ("", "-"):
        raise OSError(line or "the server has closed the connection")
    if line[0] == "*":
        return [read_answer(stream) for _ in range(int(line[1:]))]
    if line[0] == "$":
        return stream.read(int(line[1:]) + 2)[:-2].decode()
    return int(line[1:]) if line[0] == ":" else line[1:]


def send_request(connection: socket.socket, *words: object) -> None:
    parts = [str(word).encode() for word in words]
    connection.sendall(b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts))


def exchange(connection: socket.socket, *words: object) -> Any:
    send_request(connection, *words)
    with connection.makefile("rb") as stream:
        return read_answer(stream)


class Pool:
    """Connections to the server. Each carries one request at a time, and gets a PING before it is used again."""

    def __init__(self, url: str, size: int = 64) -> None:
        self.url, self.script = url, "0" * 40
        self.room = threading.Semaphore(size)
        self.idle: collections.deque[socket.socket] = collections.deque()

    def connect(self) -> socket.socket:
        scheme, _, place = self.url.partition("://")
        if scheme != "unix":
            host, _, port = place.partition(":")
            return socket.create_connection((host, int(port)))
        connection = socket.socket(socket.AF_UNIX)
        if error := connection.connect_ex(place):
            connection.close()
            raise OSError(error, os.strerror(error))
        return connection

    def take(self) -> socket.socket:
        with contextlib.suppress(IndexError):
            while True:
                connection = self.idle.popleft()
                try:
                    exchange(connection, "PING")
                    return connection
                except OSError:
                    connection.close()
        try:
            return self.connect()
        except OSError:
            time.sleep(RECONNECT_S)
            return self.connect()

    def ask(self, *words: object) -> Any:
        """Return the answer. Raise OSError after an error."""
        with self.room:
            connection = self.take()
            try:
                return exchange(connection, *words)
            finally:
                self.idle.append(connection)

    def close(self) -> None:
        while self.idle:
            self.idle.pop().close()


@dataclass
class Path:
    """What the policy says about a site."""

    name: str  # of the lease
    address: tuple[str, int]
    limit: int = 100000  # of leases
    connections: int = 32  # that a full queue asks for
    messages: int = 1024  # in a connection
    idle_s: float = 2
    site: str = ""  # in log records: with it, refusals of the receiver are reported


class Queue:
    """The mail for a site. One thread acquires leases, one after another, and starts a thread for each connection."""

    def __init__(self, pool: Pool, path: Path, sent: Callable[[str], None] = lambda _: None) -> None:
        self.pool, self.path, self.sent = pool, path, sent
        self.ready: collections.deque[str] = collections.deque()
        self.changed, self.arrived = threading.Event(), threading.Condition()
        self.threads: list[threading.Thread] = []
        self.errors: list[str] = []  # instead of a lease
        self.delays: list[int] = []  # that rates have asked for
        self.refusals = 0
        self.stopped = False
        threading.Thread(target=self.maintain, daemon=True).start()

    def add(self, recipients: Iterable[str]) -> None:
        with self.arrived:
            self.ready.extend(recipients)
            self.arrived.notify_all()
        self.changed.set()

    def stop(self) -> None:
        self.stopped = True
        self.add([])

    def after(self, seconds: float, action: Callable[[], None]) -> None:
        timer = threading.Timer(seconds, action)
        timer.daemon = True
        timer.start()

    def acquire(self) -> str:
        while not self.stopped:
            lease, now = str(uuid.uuid4()), time.time()
            if self.pool.ask("EVALSHA", self.pool.script, 1, self.path.name, now, now + LEASE_S, self.path.limit,
                             lease) == "OK":
                return lease
            self.refusals += 1
            time.sleep(RETRY_S)
        raise OSError("stopped")

    def maintain(self) -> None:
        while not self.stopped:
            self.changed.wait(REST_S)
            self.changed.clear()
            self.threads = [thread for thread in self.threads if thread.is_alive()]
            size = len(self.ready)
            wanted = min(size, math.ceil(self.path.connections * (1 - math.exp(-0.023 * size))))
            try:
                for _ in range(len(self.threads), wanted):
                    thread = threading.Thread(target=self.dispatch, args=(self.acquire(),), daemon=True)
                    self.threads.append(thread)
                    thread.start()
            except OSError as error:
                self.errors.append(str(error))

    def next_message(self, wait_s: float) -> str | None:
        with self.arrived:
            self.arrived.wait_for(lambda: self.ready or self.stopped, wait_s)
            return self.ready.popleft() if self.ready and not self.stopped else None

    def extend(self, lease: str) -> bool:
        try:
            return bool(self.pool.ask("ZADD", self.path.name, "XX", "CH", time.time() + LEASE_S, lease))
        except OSError:
            return False

    def is_put_off(self, message: str) -> bool:
        """Wait for the rate of messages. A long wait puts off the whole queue instead."""
        while self.pool.url.startswith("unix"):
            delay = self.pool.ask("CL.THROTTLE", f"{self.path.name}:100000:100000:1", 100000, 100000, 1, 1)[3]
            if delay <= 0:
                break
            self.delays.append(delay)
            if delay >= self.path.idle_s:
                with self.arrived:
                    later = [message, *self.ready]
                    self.ready.clear()
                self.after(delay, lambda later=later: self.add(later))  # type: ignore[misc]
                return True
            time.sleep(delay)
        return False

    def report(self, refusal: smtplib.SMTPConnectError, message: str) -> None:
        status, _, text = os.fsdecode(refusal.smtp_error).partition(" ")
        kind, subject, detail = status.split(".")
        self.pool.ask("REPORT", self.path.site, message.partition("@")[2], "",
                      "400 KumoMTA internal: failed to connect to any candidate hosts: connect to "
                      f"{self.path.address[0]}:25 and read initial banner: Command rejected Response {{ code: "
                      f"{refusal.smtp_code}, enhanced_code: Some(EnhancedStatusCode {{ class: {kind}, subject: {subject}, "
                      f'detail: {detail} }}), content: "{text}", command: None }}')

    def dispatch(self, lease: str) -> None:
        """Send messages in one connection. The lease is extended before each."""
        client = smtplib.SMTP(local_hostname="sender.example")
        message, count = self.next_message(0), 0
        try:
            while (message or count) and count < self.path.messages and self.extend(lease):
                if not (message := message or self.next_message(self.path.idle_s)):
                    break
                if client.sock is None and (greeting := client.connect(*self.path.address))[0] != 220:
                    raise smtplib.SMTPConnectError(*greeting)
                if not self.is_put_off(message):
                    client.sendmail("sender@other.example", [message],
                                    f"Message-ID: <{message.partition('@')[0]}@test.example>\r\n\r\nHello.\r\n")
                    self.sent(message)
                message, count = None, count + 1
            if count == self.path.messages:  # Only then does QUIT come before the release.
                client.quit()
        except OSError as error:
            client.close()
            if isinstance(error, smtplib.SMTPConnectError) and self.path.site and message:
                self.report(error, message)
        with contextlib.suppress(OSError):
            self.pool.ask("ZREM", self.path.name, lease)
        with contextlib.suppress(OSError), contextlib.closing(client):
            client.quit()
        self.after(1, lambda: self.add([message] if message else []))


def main(url: str, name: str, limit: str, address: str, folder: str, messages: str) -> None:
    pool = Pool(url)
    while True:
        with contextlib.suppress(OSError):
            pool.connect().close()
            break
        time.sleep(0.05)  # The server is starting.
    if not url.startswith("unix"):
        pool.script = pool.ask("SCRIPT", "LOAD", SCRIPT)
    path = Path(name, (address, 25), int(limit), min(int(limit), 1000), int(messages))
    Queue(pool, path, lambda recipient: os.unlink(os.path.join(folder, recipient))).add(sorted(os.listdir(folder)))
    threading.Event().wait()


if __name__ == "__main__":
    main(*sys.argv[1:])
