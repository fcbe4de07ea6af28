# SPDX-License-Identifier: MIT
"""Find limits that name a large provider's mailbox domain as a host, such as `hosts = gmail.com`.

Another domain can be its own MX host, or the relay of some program, so `slotshare check` only warns of it. No mail connects to a host
with one of these names, so such a limit certainly selects nothing, and the `check` of a mail server fails."""
from __future__ import annotations

import json
from collections.abc import Iterator

DOMAINS = frozenset(("aol.com", "gmail.com", "googlemail.com", "hotmail.com", "icloud.com", "live.com", "me.com", "msn.com", "outlook.com",
                     "yahoo.com", "ymail.com"))


def problems(listing: str) -> Iterator[str]:
    """listing: of `slotshare __sections`. Beside a pattern for the hosts below it, a domain is part of a whole suffix."""
    found = {(section["header"], host): None for section in json.loads(listing)["sections"] if not section["is_unlimited"]
             for host in section["hosts"] if host in DOMAINS and f"*.{host}" not in section["hosts"]}
    for header, host in found:
        yield f"{header} misses the mail to {host}, which is no host: write it as a domain, or name the hosts of 'slotshare mx {host}'"
