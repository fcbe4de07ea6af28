# SPDX-License-Identifier: MIT
"""The envelopes of queued messages, for 'list --long'. A spammer has chosen their bytes, so a line has only printable ASCII."""
from __future__ import annotations

import json
import re
import time
from collections.abc import Iterable, Iterator
from typing import NamedTuple

UNSAFE = re.compile(rb"[^!-\[\]-~]")  # also a space, which separates the fields, and the backslash


class Envelope(NamedTuple):
    queued_at: int  # in seconds since 1970
    sender: bytes
    recipients: list[bytes]  # those that are still to be delivered


def of_postfix(listing: bytes) -> Iterator[tuple[str, Envelope]]:
    """Yield the ID and the envelope of each line of 'postqueue -j'."""
    def encoded(address: str) -> bytes:
        return address.encode(errors="surrogateescape")

    for line in listing.splitlines():
        try:
            message = json.loads(line.decode(errors="surrogateescape"), strict=False)
        except ValueError:
            continue  # postqueue was interrupted
        sender = "" if message["sender"] == "MAILER-DAEMON" else message["sender"]
        recipients = [encoded(recipient["address"]) for recipient in message["recipients"]]
        yield message["queue_id"], Envelope(message["arrival_time"], encoded(sender), recipients)


def of_exim(queued_at: int, sender: bytes, lines: Iterable[bytes]) -> Envelope:
    """lines: those of a -H file behind its options. They have the tree of delivered addresses, a count, and so many recipients."""
    rest = (line.rstrip(b"\n") for line in lines)
    delivered = set()
    for line in rest:
        if line.isdigit():
            break
        delivered.add(line[len("YN "):])

    # Further fields follow an address if its line ends in '#' and their flags.
    addresses = (re.sub(rb"(@[^ @]+) .*#\d+$", rb"\1", line) for line in iter(lambda: next(rest, b""), b""))
    return Envelope(queued_at, sender, [address for address in addresses if address not in delivered])


def escaped(address: bytes) -> str:
    return UNSAFE.sub(lambda byte: b"\\x%02x" % byte[0][0], address).decode()


def describe(envelope: Envelope) -> str:
    queued_at = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(envelope.queued_at))
    return f"{queued_at}  <{escaped(envelope.sender)}>  {' '.join(map(escaped, envelope.recipients))}".rstrip()
