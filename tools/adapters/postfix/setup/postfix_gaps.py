# SPDX-License-Identifier: MIT
"""What the mail of Postfix lacks for a limit: see limit_gaps.py. The instances of postmulti share the limits, so one is enough."""
from __future__ import annotations

import functools
import os
import re
import shlex
from collections.abc import Iterator, Sequence

import limit_gaps
import mailserver
import postfix_inward
import postfix_routes
from limit_gaps import Gap, Limits, Section, lists_binding
from postfix_senders import Setup
from routes import UNLISTED

USUAL, RELAY = "smtp", "relay"  # the transports that each master.cf has
# A table in these parameters can name any transport, also by the action FILTER.
ROUTING = r"transport_maps|_checks$|_restrictions$"
LISTED_TABLES = "hash", "btree", "lmdb", "texthash", "inline"  # postmap -s prints their entries
PATTERN_TABLES = "regexp", "pcre", "cidr"
ADDRESS_PARAMETERS = "smtp_bind_address", "smtp_bind_address6", "inet_interfaces", "inet_protocols"
LOOKUPS_MAX = 20  # domains; each starts a program for each table
HOW_TO_ROUTE = "in transport_maps or sender_dependent_default_transport_maps"


# ---- bindings ----

def transports(setup: Setup) -> list[str]:
    return [service.rpartition("/")[0] for service, command in setup.commands.items() if command[0] == "smtp"]


def results_of_table(table: str) -> str | None:
    """None: it can yield anything, as a database does, or a pattern that substitutes."""
    kind, _, path = table.partition(":")
    if kind in PATTERN_TABLES and path.startswith("/") and os.access(path, os.R_OK):
        text = re.sub(r"(?m)^\s*#.*", "", mailserver.read(path))
        return None if re.search(r"\s[^\s:]*\$[{(]?\d", text) else text

    if kind not in LISTED_TABLES:
        return None
    status, text = mailserver.Tables.query("-s", table)
    return re.sub(r"(?m)^\S*", "", text) if status == 0 else None


def words_of_tables(setup: Setup) -> set[str] | None:
    """Return each word that a table can yield as a transport; None: any."""
    if setup.value("smtpd_restriction_classes"):
        return None

    values = [value for name, value in setup.parameters.items() if re.search(ROUTING, name)]
    found: set[str] = set()
    for table in {word for value in values for word in postfix_routes.words(value) if ":" in word}:
        results = results_of_table(table)
        if results is None:
            return None
        found.update(re.findall(r"(?<=\s)[^\s:]+", results))
    return found


def routed_transports(setup: Setup) -> list[str]:
    """Return those that can get mail."""
    in_tables = words_of_tables(setup)
    if in_tables is None:
        return transports(setup)

    routes = [value for name, value in setup.parameters.items() if name.endswith(("_transport", "_filter"))]
    routes.append(setup.value("default_transport") or USUAL)
    if setup.value_or_default("relay_domains"):
        routes.append(setup.value("relay_transport") or RELAY)
    named = in_tables | {route.partition(":")[0] for route in routes}
    return [name for name in transports(setup) if name in named]


def fixed_binding(setup: Setup) -> str:
    return next((part.removeprefix("binding=") for part in setup.settings if part.startswith("binding=")), "")


def command_to_add_transport(binding: str) -> str:
    name = binding.removesuffix("*") + "1" * binding.endswith("*")
    return "sudo postconf -M " + shlex.quote(f"{name}/unix={name} unix - - n - - smtp")


def binding_gaps(setups: Sequence[Setup]) -> Iterator[Gap]:
    if all(map(fixed_binding, setups)):
        fixed = sorted(set(map(fixed_binding, setups)))
        yield limit_gaps.missing_bindings("Postfix", fixed, f"All its mail has the binding {' or '.join(fixed)}: write that, or "
                                          "remove binding= from the settings of 'slotshare postfix on'")
        return

    defined = {name for setup in setups for name in transports(setup)} | set(filter(None, map(fixed_binding, setups)))
    routed = {fixed_binding(setup) or name for setup in setups for name in routed_transports(setup)}
    undefined = limit_gaps.missing_bindings("Postfix", defined, "A binding is an smtp transport in master.cf. Correct the name, or add "
                                            f"that transport, and route mail to it {HOW_TO_ROUTE}", command_to_add_transport)
    yield undefined

    unrouted = limit_gaps.missing_bindings("Postfix", routed, "")
    yield Gap("Postfix routes no mail to these transports, so they select nothing", f"Name them {HOW_TO_ROUTE}",
              lambda section: sorted(set(unrouted.find(section)) - set(undefined.find(section))), other_hosts_may_fill=True)


# ---- count_per = binding, as choose_shared_binding() of the watcher applies it ----

def covers_receivers(section: Section, other: Section) -> bool:
    names = {*section.domains, *section.hosts}
    return not names or not names.isdisjoint((*other.domains, *other.hosts))


def transports_by_address(setup: Setup) -> list[list[str]]:
    """The first of each list gives its name to the others."""
    groups: dict[tuple[str, ...], list[str]] = {}
    for name in sorted(transports(setup), key=lambda name: name != USUAL):
        groups.setdefault(tuple(setup.value(parameter, f"{name}/unix") for parameter in ADDRESS_PARAMETERS), []).append(name)
    return list(groups.values())


def shared_counts(limits: Limits, setup: Setup) -> Gap:
    """Nobody has added RELAY, or the transport of a content filter, to give it a count of its own."""
    groups = transports_by_address(setup)
    for_filters = {route.partition(":")[0] for route in setup.filters()} - {USUAL}
    meant = set(routed_transports(setup)) - {RELAY} - for_filters

    @functools.cache
    def differences(one: str, other: str) -> list[Section]:
        """Return the sections that treat two transports differently. Their mail then keeps its own bindings."""
        return [section for section in limits.sections
                if any(lists_binding(names, one) != lists_binding(names, other) for names in (section.bindings, section.first))]

    def sharers(section: Section, group: list[str]) -> list[str]:
        if not section.per_binding or (section.bindings and not lists_binding(section.bindings, group[0])):
            return []
        return [name for name in group
                if name in meant and not any(covers_receivers(other, section) for other in differences(group[0], name))]

    def find(section: Section) -> list[str]:
        return [" + ".join(names) for group in groups if len(names := sharers(section, group)) > 1]

    return Gap("under count_per = binding, transports with the same source address count as one",
               "For a count of its own, give each transport its address with -o smtp_bind_address, or a [limit] with bindings = NAME. "
               "If you mean the address, write count_per = address", find)


# ---- senders and receivers ----

def has_logins(setup: Setup) -> bool:
    """A trusted hop or a proxy can pass on a login, too."""
    return bool(setup.given) or any(setup.value("smtpd_sasl_auth_enable", service).lower() == "yes"
                                    or setup.value("smtpd_authorized_xclient_hosts", service) for service in setup.listeners)


def rerouted_domains(limits: Limits, setup: Setup) -> Gap:
    """The next hop takes the place of the domain."""
    named = dict.fromkeys(domain for section in limits.sections for domain in section.domains if not domain.startswith("*"))
    looked_up = list(named)[:LOOKUPS_MAX]

    @functools.cache
    def next_hop(domain: str) -> str:
        return postfix_inward.smtp_host(setup, postfix_inward.route_of(setup, domain, ""), "")

    def find(section: Section) -> list[str]:
        return [f"{domain} goes to {hop}" for domain in section.domains
                if domain in looked_up and (hop := next_hop(domain)) and not limit_gaps.lists_host(section.domains, hop)]

    return Gap("Postfix counts mail under its next hop, so these domains select nothing",
               "Write the next hop into domains", find, other_hosts_may_fill=True)


def limits_behind_relay(config: str, setup: Setup) -> list[str]:
    """Return a problem for each limit that a relay defeats. This fails a check, so it must be certain: another member of a cluster, or
    the program behind a binding, can have the mail of such a limit."""
    router = postfix_inward.router_of(setup)
    relay = router.find([UNLISTED], "")[0].relay if config else ""
    limits = limit_gaps.load(config, router.survey()) if relay else None
    if limits is None or limits.is_cluster:
        return []
    headers = [section.header for section in limits.sections if section.misses_all_mail and not (section.is_provider or section.bindings)]
    return [f'Postfix does not obey {header}, because it sends that mail through {relay}. Limit the relay instead, or see "With a relay" '
            "in docs/mta/postfix.md" for header in dict.fromkeys(headers)]


def gaps(limits: Limits, setups: Sequence[Setup]) -> Iterator[Gap]:
    yield from binding_gaps(setups)
    for setup in setups:
        if not fixed_binding(setup):
            yield shared_counts(limits, setup)
    if not any(map(has_logins, setups)):
        yield limit_gaps.missing_logins("Postfix")
    if len(setups) == 1:  # among several, the next hop is often another instance
        yield rerouted_domains(limits, setups[0])
