# SPDX-License-Identifier: MIT
"""Find next hops that are the operator's own, and whose mail a limit for each sender holds all the same."""
from __future__ import annotations

import contextlib
import functools
import re
from collections.abc import Iterator

import mailserver
import postfix_routes
import shared_accounts
from postfix_routes import words
from postfix_senders import Setup
from routes import Route, hops_of

DOMAINS_MAX = 20  # each takes a lookup, and most have the same next hop
UNKNOWN = "NEXT-HOP"


def host_of(next_hop: str) -> str:
    return Route(hops_of(next_hop)).relay


def smtp_host(setup: Setup, route: str, default: str) -> str:
    """Return where TRANSPORT:NEXTHOP leads; empty: slotshare does not count that."""
    transport, _, next_hop = route.partition(":")
    host = host_of(next_hop) or default
    is_smtp = setup.commands.get(f"{transport or 'smtp'}/unix", [""])[0] == "smtp"
    return host if is_smtp and not host.startswith(("127.", "::1", "localhost")) else ""


def listed_domains(value: str) -> Iterator[str]:
    """A database cannot be listed, so it yields UNKNOWN."""
    for word in words(value):
        if file := re.fullmatch(r"(?:(?:hash|btree|lmdb|cdb|texthash):)?(/.*)", word):
            with contextlib.suppress(PermissionError):
                yield from re.findall(r"(?m)^\w[\w.-]*", mailserver.read(file[1]))
        elif word[0].isalnum():
            yield UNKNOWN if ":" in word else word


@functools.cache
def router_of(setup: Setup) -> postfix_routes.Router:
    return postfix_routes.Router(functools.cache(setup.value_or_default), mailserver.Tables.query)


def route_of(setup: Setup, domain: str, default: str) -> str:
    own = router_of(setup).own_entries([domain]) if domain != UNKNOWN else {}
    return own[domain][1] if own else default


def mail_stores(setup: Setup) -> set[str]:
    """Return the next hops of incoming mail."""
    local = words(setup.value_or_default("mydestination"))
    hosts = set()
    for name, transport in ("relay_domains", "relay_transport"), ("virtual_mailbox_domains", "virtual_transport"):
        default = setup.value_or_default(transport)
        for domain in [domain for domain in listed_domains(setup.value(name)) if domain not in local][:DOMAINS_MAX]:
            hosts.add(smtp_host(setup, route_of(setup, domain, default), host_of(setup.value("relayhost")) or domain))
    return hosts


def remote_filters(setup: Setup) -> set[str]:
    """Without a trusted hop, the mail may never come back, and then counts only on its way there."""
    return {smtp_host(setup, route, "") for route in setup.filters() if setup.given}


def advice(setup: Setup, config: str) -> Iterator[str]:
    """An exception for the next hop of outgoing mail would end the limit, so none is advised."""
    outward = {"", host_of(setup.value("relayhost")), smtp_host(setup, setup.value("default_transport"), "")}
    for harm, hosts in (("holds incoming mail that this host passes on, by its envelope sender", mail_stores(setup)),
                        ("counts mail twice, before and after the content filter", remote_filters(setup))):
        counters = {host: found for host in sorted(hosts - outward)
                    if (found := shared_accounts.own_counters(config, "from:a@sender.invalid", "--domain", host, "--host", host))}
        if counters:
            sections = shared_accounts.sections_of([counter for found in counters.values() for counter in found])
            yield (f"{sections} {harm}. To leave out the next hops that are your own, add this line there:\n"
                   f"    domains = {' '.join(f'!{host}' for host in counters)}")
