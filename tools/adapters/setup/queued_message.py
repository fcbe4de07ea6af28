# SPDX-License-Identifier: MIT
"""The private verb '__message' of 'slotshare postfix' and 'slotshare exim': what the mail server knows of one queued message, for
'slotshare explain QUEUE-ID'. README.md has the protocol.

A listing of the queue would take longest when a limit holds much mail. So this opens only the files of that message."""
from __future__ import annotations

import contextlib
import glob
import json
import os
import pwd
import re
import shlex
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

import mailserver
import queued_mail
from envelopes import Envelope
from mailserver import Failure
from queued_mail import ANYBODY, EximQueue, PostfixQueue

MARK = b"slotshare: "  # DEFERRAL_MARK of the shim, and Slotshare_why of slotshare.main
POSTFIX_REFUSAL = re.compile(rb"(?:delivery temporarily suspended: )?connect to \S+ " + MARK)
POSTFIX_STATES = {"hold": "held", "active": "active", "deferred": "deferred"}
EXIM_DEFERRAL = re.compile(rb"(?m)^[\d-]+ [\d:.]+ (?:[+-]\d{4} )?(?:\[\d+] )?(\S+) (?:<(\S+)>:? )?.*?\bdefer \((-?\d+)\):? *(.*)")
EXIM_HELD = b"-23"  # the error of hold_domains


class Attempt(NamedTuple):
    """Why the last attempt for a recipient has not delivered it."""
    reason: bytes = b""
    is_limit: bool = False


class Found(NamedTuple):
    state: str  # new, active, deferred or held
    envelope: Envelope
    sender: queued_mail.Message | None
    attempts: dict[bytes, Attempt]  # by recipient
    command: list[str]  # releases it if it is held, and otherwise tries it now
    next_attempt: int = 0  # in seconds since 1970; 0: unknown
    at_once: int = 0  # the most recipients of one delivery; 0: as many as the limits admit


def text(data: bytes) -> str:
    return data.decode(errors="replace").replace("\0", "?")


# ---- Postfix ----

def postfix_files(queue: PostfixQueue, names: Iterable[str], queue_id: str) -> list[tuple[str, str]]:
    """Return the queues that have this file, each with its path. hash_queue_depth can put it into subdirectories."""
    return [(name, path) for name in names for depth in range(4)
            for path in glob.glob(os.path.join(glob.escape(queue.directory), name, *"?" * depth, queue_id))]


def postfix_envelope(records: bytes) -> Envelope:
    """records: the output of 'postcat -e', in which a delivered recipient is a 'done_recipient'"""
    queued_at = 0
    if arrival := re.search(rb"(?m)^message_arrival_time: (.*)", records):
        with contextlib.suppress(ValueError, OverflowError):
            queued_at = int(time.mktime(time.strptime(text(arrival[1]))))

    sender = re.search(rb"(?m)^sender: (.*)", records)
    return Envelope(queued_at, sender[1] if sender else b"", re.findall(rb"(?m)^recipient: (.*)", records))


def postfix_attempts(log: bytes) -> dict[bytes, Attempt]:
    """log: the message's file in the directory 'defer', from which mailq has its reasons"""
    entries = re.findall(rb"(?m)^recipient=(.*)\n(?:.+\n)*?reason=(.*)", log)
    return {recipient: Attempt(reason, bool(POSTFIX_REFUSAL.match(reason))) for recipient, reason in entries}


def read(path: str) -> bytes:
    with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
        return file.read()
    return b""


def read_postfix_message(queue: PostfixQueue, name: str, path: str) -> Found:
    queue_id, option = os.path.basename(path), ["-c", queue.config] if queue.label else []
    records = queued_mail.feed(["postcat", "-c", queue.config, "-e", path], b"")
    senders = queued_mail.select([os.fsencode(path)], ANYBODY, str(pwd.getpwnam(queue.owner).pw_uid), queue.trust,
                                 directory=queue.directory)
    log = b"".join(read(file) for _, file in postfix_files(queue, ["defer"], queue_id))
    modified = int(os.stat(path).st_mtime)  # last, so that it fails if the file has moved meanwhile
    if records.returncode != 0:
        raise Failure(mailserver.UNAVAILABLE, records.stderr.decode(errors="replace").strip())

    at_once = mailserver.must("postconf", "-c", queue.config, "-xh", "smtp_destination_recipient_limit")
    return Found(POSTFIX_STATES.get(name, "new"), postfix_envelope(records.stdout), senders.get(0), postfix_attempts(log),
                 ["postsuper", *option, "-H", queue_id] if name == "hold" else ["postqueue", *option, "-i", queue_id],
                 next_attempt=modified if name == "deferred" else 0, at_once=int(at_once) if at_once.isdecimal() else 0)


def find_in_postfix(queue: PostfixQueue, queue_id: str) -> Found | None:
    """A file can move between two queues meanwhile, so look several times."""
    for _ in range(queued_mail.PASSES):
        for name, path in postfix_files(queue, queued_mail.POSTFIX_QUEUES, queue_id):
            with contextlib.suppress(FileNotFoundError):
                return read_postfix_message(queue, name, path)
    return None


# ---- Exim ----

def exim_attempts(log: bytes) -> dict[bytes, Attempt]:
    """log: the message's own, as 'exim -Mvl' prints it. An address that an alias has made is followed by the original one."""
    attempts: dict[bytes, Attempt] = {}
    for address, original, error, reason in EXIM_DEFERRAL.findall(log):
        if error == EXIM_HELD:  # that was no attempt, so an earlier failure still counts
            attempts.setdefault(original or address, Attempt(reason, is_limit=True))
        else:
            attempts[original or address] = Attempt(reason, MARK in reason.partition(b"SMTP error")[0])
    return attempts


def find_in_exim(queue: EximQueue, queue_id: str) -> Found | None:
    """split_spool_directory puts the files into the subdirectory of the sixth character of the ID."""
    for subdirectory in "", queue_id[5:6]:
        path = os.path.join(queue.directory, subdirectory, f"{queue_id}-H")
        sender = queue.sender_of(path)
        with contextlib.suppress(FileNotFoundError), open(path, "rb") as header:
            if not (envelope := queued_mail.exim_envelope(header)):
                raise Failure(mailserver.UNAVAILABLE, f"{path} is damaged")

            header.seek(0)
            for _ in range(4):
                header.readline()
            options = queued_mail.read_exim_options(header)
            state = "held" if b"frozen" in options else "new" if b"deliver_firsttime" in options else "deferred"
            log = read(os.path.join(os.path.dirname(queue.directory), "msglog", subdirectory, queue_id))
            return Found(state, envelope, queued_mail.select([sender], ANYBODY).get(0), exim_attempts(log),
                         [*queue.command, "-Mt" if state == "held" else "-M", queue_id])
    return None


# ---- the answer ----

def receivers_of(found: Found) -> list[dict[str, object]]:
    """Group the recipients by their domain, and by whether a limit has deferred them. The groups that have failed come last."""
    groups: dict[tuple[bool, str], list[bytes]] = {}
    for recipient in found.envelope.recipients:
        attempt = found.attempts.get(recipient, Attempt())
        domain = text(recipient).rpartition("@")[2].lower() if b"@" in recipient else ""
        groups.setdefault((bool(attempt.reason) and not attempt.is_limit, domain), []).append(recipient)

    return [{"domain": domain, "recipients": list(map(text, recipients)), "has_failed": has_failed,
             "last_reason": text(found.attempts.get(recipients[0], Attempt()).reason)}
            for (has_failed, domain), recipients in sorted(groups.items(), key=lambda group: group[0][0])]


def describe(found: Found) -> dict[str, object]:
    return {"state": found.state, "queued_at": found.envelope.queued_at, "from": text(found.envelope.sender),
            "sender": found.sender.sender if found.sender else "", "next_attempt": found.next_attempt, "at_once": found.at_once,
            "command": shlex.join(found.command), "receivers": receivers_of(found)}


def look_up(queues: Sequence[PostfixQueue | EximQueue], queue_id: str) -> dict[str, object]:
    for queue in queues if re.fullmatch(r"[0-9A-Za-z-]+", queue_id) else ():
        if found := find_in_postfix(queue, queue_id) if isinstance(queue, PostfixQueue) else find_in_exim(queue, queue_id):
            return describe(found)
    return {"state": "gone"}


def answer(queues: Callable[[], Sequence[PostfixQueue | EximQueue]]) -> int:
    print(flush=True)  # from here, the mail server has five seconds
    try:
        found = look_up(queues(), json.load(sys.stdin)["id"])
    except Failure as failure:
        found = {"error": failure.args[1]}
    except OSError as error:
        found = {"error": f"{error.filename}: {error.strerror}"}
    print(json.dumps(found))
    return 0
