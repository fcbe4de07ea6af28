# SPDX-License-Identifier: MIT
"""The lines that keep Exim's notices within a sender's limits and pauses: for dead domains, and for warnings of delay."""
from __future__ import annotations

import re

from exim_batches import looks_up_mx_hosts, mentions

DEAD = "Slotshare_dead"
DEAD_OPTION = "fail_defer_domains"
WARNING_OPTION = "delay_warning_condition"  # slotshare.main sets it only if a macro says that it is free
# The condition keeps mail going if somebody removes only the .include lines.
DEAD_LINES = f".ifdef {DEAD}", f"{DEAD_OPTION} = {DEAD}", ".endif # slotshare"
MANUAL = "see 'Bounces and warnings' in docs/reference/exim.md"


def find_last_lookup(router: list[str]) -> int | None:
    """Return the index of a router's driver if an address bounces when that finds no domain. Otherwise, it may yet be delivered."""
    is_last = any(re.fullmatch(r"(?i)not?_more|more\s*=\s*(false|no)", text) for text in router)
    if not is_last or mentions(router, DEAD_OPTION) or mentions(router, "widen_domains"):
        return None
    return next((index for index, text in enumerate(router) if re.fullmatch(r'driver\s*=\s*"?dnslookup"?', text)), None)


def warnings(statements: list[str]) -> list[str]:
    """Return the macro that withholds a paused sender's warnings of delay, unless its option is in use."""
    return [] if mentions(statements, WARNING_OPTION) else ["Slotshare_warnings='yes'"]


def advice(routers: dict[str, dict[str, str]], warning_condition: str) -> list[str]:
    """Name the notices that pass a sender's limits or its pause."""
    texts = []
    lookups = {name: options for name, options in routers.items() if looks_up_mx_hosts(options)}
    if lookups and "event=dead" not in list(lookups.values())[-1].get(DEAD_OPTION, ""):
        texts.append(f"the router {list(lookups)[-1]} lacks '{DEAD_OPTION} = {DEAD}', so a sender's limits miss dead domains")
    if "event=pause" not in next(iter(routers.values()), {}).get("data", ""):
        texts.append("slotshare.router is not the first router, so a forced delivery can bounce a paused sender's mail")
    if "slotshare_paused" not in warning_condition:
        texts.append(f"{WARNING_OPTION} does not know of pauses, so a paused sender's mail causes warnings of delay")
    return [f"{text}: run 'slotshare exim on', or {MANUAL}" for text in texts]
