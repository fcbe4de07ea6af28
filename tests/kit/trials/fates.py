# SPDX-License-Identifier: MIT
"""What became of each message, and how that differs between two trials."""

import collections
import itertools
import re

# All that a receiver knows about one copy of a message, except for the time.
Arrival = collections.namedtuple("Arrival", "host port source helo tls certificate login sender intact")
RECIPIENT = re.compile(rb"^Final-Recipient: *[\w-]+; *(\S+)", re.M | re.I)
ACTION = re.compile(rb"^Action: *(\w+)", re.M | re.I)


def body(identity):
    """The text of a message, with lines that a careless relay would change."""
    return f"This is {identity}.\r\n.\r\n..two dots\r\nQUIT\r\nMAIL FROM:<nobody@example>\r\nThe end.\r\n"


def text(identity, sender):
    return f"From: <{sender}>\r\nMessage-ID: <{identity}@same-mail.example>\r\nSubject: {identity}\r\n\r\n{body(identity)}"


def keys(message):
    """Return (message, recipient, kind) for each recipient. A notice counts for the recipients that it reports on."""
    found = re.search(rb"<([\w-]+)@same-mail\.example>", message.text)
    identity = found[1].decode() if found else "unknown"
    if message.sender:
        return [(identity, recipient, "mail") for recipient in message.recipients]
    actions = ACTION.findall(message.text) or itertools.repeat(b"failed")  # Haraka names none if only some have failed
    reports = [*zip(RECIPIENT.findall(message.text), actions, strict=False)] or [(b"unknown",) * 2]
    return [(identity, recipient.decode(), f"notice ({action.decode()})") for recipient, action in reports]


def collect(ledger, blur, kills):
    """Return {key: [Arrival]}. blur(arrival) removes what the mail server chooses at random. SMTP repeats a message if
    its sender is killed before it has stored the reply, so a copy whose session saw a kill gives way to a later one."""
    copies = collections.defaultdict(list)
    for message in ledger.messages:
        for key in keys(message):
            copies[key].append(message)
    fates = {}
    for key, messages in copies.items():
        kept = [m for m in messages[:-1] if not any(m.earliest < end and start < m.original.ended for start, end in kills)]
        fates[key] = sorted(blur(Arrival(
            m.session.host, m.port, m.session.source, m.session.helo, m.session.tls, m.session.certificate,
            m.session.login, m.sender, not m.sender or body(key[0]).encode() in m.text)) for m in kept + messages[-1:])
    return fates


def differences(without, with_slotshare):
    """Yield one sentence for each kind of difference, with an example."""
    kinds = collections.defaultdict(list)
    for key in sorted({*without, *with_slotshare}):
        before, after = without.get(key, []), with_slotshare.get(key, [])
        where = f"{key[0]} to {key[1]}"
        if len(before) != len(after):
            kinds[f"{key[2]} arrived {len(after)} times instead of {len(before)}"].append(where)
            continue
        for old, new in zip(before, after, strict=True):
            for field, was, now in zip(Arrival._fields, old, new, strict=True):
                if was != now:
                    kinds[f"{key[2]} differs in {field}"].append(f"{where}: {now!r} instead of {was!r}")
    for kind, cases in kinds.items():
        yield f"{len(cases)} x {kind}, such as {cases[0]}"


def vain_attempts(ledger):
    """Count for each receiver how often it was asked and took no mail: its sessions without a message."""
    return collections.Counter(session.host for session in ledger.sessions if not session.messages)


def further_attempts(without, limited):
    """Return a sentence for each receiver that was asked in vain more than twice as often with slotshare, plus ten."""
    return [f"{host} was asked {count} times in vain instead of {without[host]}"
            for host, count in limited.items() if count > 2 * without[host] + 10]
