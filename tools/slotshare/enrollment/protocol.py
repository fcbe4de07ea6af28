# SPDX-License-Identifier: MIT
"""The enrollment protocol, version 1: lines of JSON over TLS 1.3.

The server presents the CA's own certificate. So the client needs only its hash, the pin, and no member can pose as the
server. The first message of a client has a secret, and the server reads nothing else of it unless that is right.

    join:   token, name, host, port, request, certificate, has_state, replace, moves  ->  members, files
            go                                                       ->  certificate, ready, ca, secret, members, files
    renew:  name, secret, trusts, uses, request, now                 ->  certificate, ready, ca

"moves" is optional: the member with this key has this address now. An earlier server ignores it, and offers the old address.

An answer with "refused" ends the exchange. A join changes nothing before "go". If another host has joined meanwhile, the
answer to "go" is a new offer, which needs another "go".
"""
from __future__ import annotations

import base64
import contextlib
import hashlib
import ipaddress
import json
import re
import socket
import ssl
import threading
from collections.abc import Iterator
from typing import Any, TypeVar

from .base import REFUSED, UNAVAILABLE, USAGE, Failure, printable

VERSION = 1
BRIDGE_PORT, ENROLL_PORT = 7946, 7947
REQUEST_MAX, ANSWER_MAX = 16 << 10, 128 << 20  # an answer has the whole configuration
CONNECT_SECONDS, ANSWER_SECONDS = 10, 600  # joins wait for each other
NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._-]{0,127}")
TOKEN = re.compile(r"ss1\.([a-z2-7]{52})\.([a-z2-7]{32})")

Message = dict[str, Any]
T = TypeVar("T")


def base32(data: bytes) -> str:
    return base64.b32encode(data).decode().rstrip("=").lower()


def make_token(pin: str, secret: str) -> str:
    return f"ss1.{base32(bytes.fromhex(pin))}.{secret}"


def read_token(token: str) -> tuple[str, str]:
    """Return the pin and the secret."""
    found = TOKEN.fullmatch(token.strip())
    if found is None:
        raise Failure(USAGE, "this is not a token, or only a part of one: copy it from the output of 'slotshare init'")
    return base64.b32decode(found[1].upper() + "====").hex(), found[2]


def digest(secret: str) -> str:
    """The server stores only this of each secret."""
    return hashlib.sha256(secret.encode("utf-8", "replace")).hexdigest()


def is_host(text: str) -> bool:
    try:
        return not ipaddress.ip_address(text).is_unspecified and "%" not in text
    except ValueError:
        return len(text) < 254 and re.fullmatch(r"[A-Za-z0-9_][A-Za-z0-9_-]{0,62}(\.[A-Za-z0-9_-]{1,63})*\.?", text) is not None


def join_address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def bridge_url(host: str, port: int) -> str:
    return f"tls+tcp://{join_address(host, port)}"


def split_address(text: str, port: int) -> tuple[str, int]:
    """Read HOST, HOST:PORT, or the URL of a bridge."""
    text = text.removeprefix("tls+tcp://")
    found = re.fullmatch(r"(?:\[([^\]]+)\]|([^:]+))(?::([0-9]{1,5}))?", text)
    host, port = (found[1] or found[2], int(found[3] or port)) if found else (text, port)
    if not is_host(host) or not 0 < port < 65536:
        raise Failure(USAGE, f"'{printable(text)}' is not an address; write HOST or HOST:PORT")
    return host, port


def unreachable(host: str, port: int) -> str | None:
    """Return why no connection to a port can be opened."""
    try:
        socket.create_connection((host, port), CONNECT_SECONDS).close()
    except OSError as error:
        return error.strerror or str(error)
    return None


def is_loopback_alias(host: str) -> bool:
    """Debian's installer writes "127.0.1.1 HOST" into /etc/hosts, while other hosts find the real address of that name."""
    found = str(socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)[0][4][0])
    return host not in (found, "localhost") and ipaddress.ip_address(found).is_loopback


def listen(host: str, port: int) -> socket.socket:
    """Listen as the bridge does: "*", "::" and an alias of loopback mean all addresses of both families."""
    if host in ("*", "::") or is_loopback_alias(host):
        both = socket.has_dualstack_ipv6()
        return socket.create_server(("", port), family=socket.AF_INET6 if both else socket.AF_INET, dualstack_ipv6=both)
    family, _, _, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
    return socket.create_server(address, family=family)


@contextlib.contextmanager
def deadline(connection: socket.socket, seconds: float) -> Iterator[None]:
    """Bound the time of all that the block sends and receives. A socket's timeout applies to each call."""
    def shut_down() -> None:
        with contextlib.suppress(OSError):
            twin.shutdown(socket.SHUT_RDWR)

    with socket.fromfd(connection.fileno(), connection.family, connection.type) as twin:
        timer = threading.Timer(seconds, shut_down)
        timer.start()
        try:
            yield
        finally:
            timer.cancel()
            timer.join()


def field(message: Message, name: str, kind: type[T]) -> T:
    value = message.get(name)
    if type(value) is not kind:
        raise Failure(REFUSED, f"a message lacks '{name}'; is the other side slotshare?")
    return value


class Channel:
    def __init__(self, connection: socket.socket, most: int) -> None:
        self.connection, self.most = connection, most
        self.buffer = bytearray()

    def send(self, **message: Any) -> None:
        self.connection.sendall(json.dumps({"version": VERSION, **message}).encode() + b"\n")

    def receive(self) -> Message:
        end = self.buffer.find(b"\n")
        while end < 0:
            data = self.connection.recv(1 << 16)
            if not data or len(self.buffer) + len(data) > self.most:
                raise ConnectionError("the message is too long" if data else "the other side has closed the connection")
            self.buffer += data
            end = self.buffer.find(b"\n", len(self.buffer) - len(data))
        line, self.buffer = self.buffer[:end], self.buffer[end + 1:]
        try:
            message = json.loads(line)
        except (ValueError, RecursionError):
            message = None
        if not isinstance(message, dict) or message.get("version") != VERSION:
            raise Failure(REFUSED, f"the other side does not speak version {VERSION} of the enrollment protocol")
        return message

    def ask(self, **message: Any) -> Message:
        try:
            self.send(**message)
            answer = self.receive()
        except OSError as error:
            raise Failure(UNAVAILABLE, f"no answer from the CA host: {error}; see 'journalctl -u slotshare-enroll' there") from None
        if "refused" in answer:
            raise Failure(REFUSED, f"refused: {printable(field(answer, 'refused', str))}")
        return answer


def connect(host: str, port: int, pin: str) -> Channel:
    """Connect to the server that has the key of the CA with this pin."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    # The handshake proves that the server has the key of its certificate, and the pin that it is the right certificate.
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    try:
        connection = context.wrap_socket(socket.create_connection((host, port), CONNECT_SECONDS))
    except OSError as error:
        raise Failure(UNAVAILABLE, f"cannot connect to {join_address(host, port)}: {error.strerror or error}. Check the address. "
                      "If it is right, open that port, and check 'systemctl status slotshare-enroll' there") from None
    if hashlib.sha256(connection.getpeercert(binary_form=True) or b"").hexdigest() != pin:
        connection.close()
        raise Failure(REFUSED, f"{join_address(host, port)} does not have the expected CA, so nothing was sent to it. "
                      "Check the address, and get a new token with 'slotshare init' there")
    connection.settimeout(ANSWER_SECONDS)
    return Channel(connection, ANSWER_MAX)
