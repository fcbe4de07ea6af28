# SPDX-License-Identifier: MIT
"""Translate the rates of tenants in the files of KumoMTA's queue helper. A tenant is a sender."""
from __future__ import annotations

import re
from typing import Any

from kumomta import Keys, KumoMta
from result import MESSAGES

OVERALL, EACH_QUEUE = "overall_max_message_rate", "max_message_rate"
TENANT = re.compile(r"[A-Za-z0-9@._+=:~/-]{1,64}")  # slotshare keeps such a name as it is


def translate_queues(reader: KumoMta) -> None:
    """Take the queue helper's sections from the reader. Translate [tenant.T] and [queue.DOMAIN.T], and name all other rates."""
    tenants, domains = reader.table.pop("tenant", {}), reader.table.pop("queue", {})
    blocks: list[tuple[Keys, Any]] = [(("tenant", name), block) for name, block in tenants.items()]
    for domain, block in domains.items():
        if isinstance(block, dict) and domain != "default":
            blocks += [(("queue", domain, name), inner) for name, inner in block.items()]
        else:
            reader.name_others(("queue",), {domain: block}, ())
    for keys, block in blocks:
        if not isinstance(block, dict):
            reader.name_others(keys[:-1], {keys[-1]: block}, ())
            continue
        known = (OVERALL, EACH_QUEUE) if keys[0] == "tenant" else (EACH_QUEUE,)
        reader.name_others(keys, block, known)
        for name in (name for name in known if name in block):
            translate_rate(reader, keys, name, block[name])


def translate_rate(reader: KumoMta, keys: Keys, name: str, text: Any) -> None:
    place, tenant, result = reader.place(*keys, name), keys[-1], reader.result
    option, value = reader.number(place, name, text, MESSAGES)
    if not TENANT.fullmatch(tenant):
        result.fail(place, f"the tenant '{tenant}' has another name here; write a [limit] with count_per = sender, "
                    "or with the name that 'slotshare explain --sender' shows")
        return
    if value is None:
        return
    if name == EACH_QUEUE:
        result.fail(place, f"{name} counts each campaign by itself, and replaces wider ones; here all campaigns count "
                    "together, and the lowest rate applies")
    domains = [keys[1].lower().removesuffix(".")] if keys[0] == "queue" else []
    is_one_count = name == OVERALL or (bool(domains) and "*" not in domains[0])
    result.limit(place, tenant, option, value, "" if is_one_count else "domain", True, domains=domains,
                 senders=[tenant.lower()])
