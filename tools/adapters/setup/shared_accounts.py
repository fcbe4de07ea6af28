# SPDX-License-Identifier: MIT
"""Find local users that send the mail of many customers, but have the limit of one sender."""
from __future__ import annotations

import contextlib
import glob
import json
import os
import pwd
from collections.abc import Iterable, Iterator
from typing import Any

import mailserver

MAILBOXES, SITES = "the Sieve redirects and replies of all mailboxes", "the mail of all web sites that run as that user"
USUAL = {"vmail": MAILBOXES, "www-data": SITES, "apache": SITES, "nginx": SITES}
LARGER = 10  # times the limit of one sender
RATES = {"cluster_outbound_throttle_recipients": "recipient_rate", "cluster_outbound_throttle_messages": "message_rate"}
WINDOWS = {1: "s", 60: "min", 3600: "h", 86400: "day"}


def own_counters(config: str, sender: str, *options: str) -> list[dict[str, Any]]:
    """Return the enforced counters that this sender has for itself or its domain. options: of 'explain'."""
    status, text = mailserver.call("slotshare", "explain", "--json", "--config", config, "--sender", sender, *options)
    counters = json.loads(text)["counters"] if status == 0 else []
    return [counter for counter in counters if ",sender:" in counter["counter"] and counter["limit"] > 0 and not counter["observed"]]


def running_users() -> set[int]:
    users = set()
    for path in glob.glob("/proc/[0-9]*"):
        with contextlib.suppress(OSError):
            users.add(os.stat(path).st_uid)
    return users


def accounts(mailbox_owners: Iterable[str] = ()) -> dict[pwd.struct_passwd, str]:
    """Return each with the mail that it sends. Debian has the user of a web server even without one."""
    found, running = {}, running_users()
    for name, mail in (dict.fromkeys(mailbox_owners, MAILBOXES) | USUAL).items():
        with contextlib.suppress(KeyError):
            user = pwd.getpwuid(int(name)) if name.isdecimal() else pwd.getpwnam(name)
            if mail == MAILBOXES or user.pw_uid in running:
                found[user] = mail
    return found


def larger_limits(user: pwd.struct_passwd, counters: list[dict[str, Any]]) -> list[str]:
    """Return the lines of a section in place of each that has these counters."""
    sections: dict[str, list[str]] = {}
    for counter in counters:
        name = counter["counter"].split(",")[0].removeprefix("limit:")
        window = WINDOWS.get(counter["seconds"], f"{counter['seconds']}s")
        lines = sections.setdefault(name, [f'[limit "{name}-{user.pw_name}"]', f"senders = uid:{user.pw_uid}"])
        lines.append(f"{RATES.get(counter['option'], counter['option'])} = {LARGER * counter['limit']}/{window}")
    return [line for lines in sections.values() for line in lines]


def sections_of(counters: list[dict[str, Any]]) -> str:
    return " and ".join(sorted({counter["section"] for counter in counters}))


def advice(config: str, mailbox_owners: Iterable[str] = ()) -> Iterator[str]:
    """mailbox_owners: further users, by name or number. A hacked site sends as such a user, so it must keep some limit."""
    for user, mail in accounts(mailbox_owners).items():
        if config and (counters := own_counters(config, f"uid:{user.pw_uid}")):
            yield (f"{user.pw_name} has one count for {mail}. If customers share it, give it a larger limit of its own:\n"
                   + "".join(f"    {line}\n" for line in larger_limits(user, counters))
                   + f"  and only then add this line to {sections_of(counters)}:\n    senders = !uid:{user.pw_uid}")
