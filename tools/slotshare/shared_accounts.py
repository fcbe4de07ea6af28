# SPDX-License-Identifier: MIT
"""Find local users that send the mail of many customers, but have the limit of one sender."""
from __future__ import annotations

import contextlib
import json
import pwd
from collections.abc import Iterable, Iterator

import mailserver

MAILBOXES, SITES = "the Sieve redirects and replies of all mailboxes", "the mail of all web sites that run as that user"
USUAL = {"vmail": MAILBOXES, "www-data": SITES, "apache": SITES, "nginx": SITES}


def sections_counting(uid: int, config: str) -> list[str]:
    """Return the sections that have a count for this user alone."""
    status, text = mailserver.call("slotshare", "explain", "--json", "--config", config, "--sender", f"uid:{uid}")
    counters = json.loads(text)["counters"] if status == 0 else []
    names = {counter["counter"].split(",")[0].removeprefix("limit:") for counter in counters if f",sender:uid:{uid}," in counter["counter"]}
    return [f'[limit "{name}"]' for name in sorted(names)]


def advice(config: str, mailbox_owners: Iterable[str] = ()) -> Iterator[str]:
    """mailbox_owners: further users, by name or number."""
    users = {}
    for name, mail in (dict.fromkeys(mailbox_owners, MAILBOXES) | USUAL).items():
        with contextlib.suppress(KeyError):
            users[pwd.getpwuid(int(name)) if name.isdecimal() else pwd.getpwnam(name)] = mail

    for user, mail in users.items():
        if config and (sections := sections_counting(user.pw_uid, config)):
            yield (f"{user.pw_name} has one count for {mail}. If customers share it, add this line to {' and '.join(sections)}:\n"
                   f"    senders = !uid:{user.pw_uid}")
