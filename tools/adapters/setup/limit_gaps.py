# SPDX-License-Identifier: MIT
"""Name the limits that cannot act as written on the mail of this host's mail server.

A *gap* is something that the server's mail lacks, such as a binding, a login or a known source address, together with a test for the
sections that need it. postfix_gaps.py, exim_gaps.py and haraka_gaps.py read their server's configuration, and yield its gaps. What they
cannot read, such as a database or a plugin, is taken to provide anything, because the operator could not silence a wrong warning.

Mistakes that show in the file alone are warnings of 'slotshare check', and so is a relay for all of Postfix's mail."""
from __future__ import annotations

import dataclasses
import functools
import ipaddress
import json
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

import mailserver
from routes import Survey

SENDER = "sender:"  # before a sender in `first`
REPEATS_MAX = 3  # sections that add no name to a warning, because the providers' list alone has twenty
COMMANDS_MAX = 5  # an import can have hundreds of bindings


@dataclasses.dataclass(frozen=True)
class Section:
    """One limit of a section, as section_list.c prints it. The lists have names and patterns, but no exceptions."""
    header: str
    bindings: Sequence[str] = ()
    domains: Sequence[str] = ()
    hosts: Sequence[str] = ()
    senders: Sequence[str] = ()
    first: Sequence[str] = ()
    source_names: Sequence[str] = ()  # only of [node]: bindings in source_address
    is_provider: bool = False
    is_unlimited: bool = False
    misses_all_mail: bool = False  # only with a survey
    per_binding: bool = False
    per_address: bool = False
    per_sender: bool = False
    counts_messages: bool = False
    is_recipient_quota: bool = False

    def named_bindings(self) -> list[str]:
        return [*self.bindings, *self.source_names, *(name for name in self.first if not name.startswith(SENDER))]

    def named_senders(self) -> list[str]:
        return [*self.senders, *(name.removeprefix(SENDER) for name in self.first if name.startswith(SENDER))]


@dataclasses.dataclass(frozen=True)
class Limits:
    sections: Sequence[Section]  # also [defaults] and [node], for the names in `first` and source_address
    source_names: Sequence[str]  # after the "for" of source_address
    is_cluster: bool
    drain_s: float


@dataclasses.dataclass(frozen=True)
class Gap:
    cause: str
    remedy: str
    find: Callable[[Section], Sequence[str]]  # returns what a section has written in vain
    command: Callable[[str], str] | None = None  # returns the line that provides one of these
    other_hosts_may_fill: bool = False


def load(config: str, survey: Survey | None = None) -> Limits | None:
    """None: there is no file, or it has errors."""
    status, text = mailserver.call("slotshare", "__sections", config, *["-"] * bool(survey), input=json.dumps(survey and survey._asdict()))
    if status != 0:
        return None

    found = json.loads(text)
    known = {field.name for field in dataclasses.fields(Section)}  # during an upgrade, the next release can print more
    sections = [Section(**{name: value for name, value in fields.items() if name in known}) for fields in found["sections"]]
    sections.append(Section("[defaults]", first=found["first"]))
    if any(section.per_address for section in sections):  # otherwise source_address has no effect anyway
        sections.append(Section("[node]", source_names=[name for name in found["source_names"] if not is_address(name)]))
    return Limits(sections, found["source_names"], found["is_cluster"], found["drain_s"])


# ---- names ----

def is_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True


def lists_binding(patterns: Iterable[str], binding: str) -> bool:
    return any(binding.startswith(pattern[:-1]) if pattern.endswith("*") else binding == pattern for pattern in patterns)


def lists_host(patterns: Iterable[str], host: str) -> bool:
    """Domains have the same patterns."""
    host = host.lower().rstrip(".")
    return any(host.endswith(pattern[1:]) if pattern.startswith("*.") else host == pattern for pattern in patterns)


def has_own_address(limits: Limits, binding: str) -> bool:
    return is_address(binding) or lists_binding(limits.source_names, binding)


# ---- gaps that several servers can have ----

def missing_bindings(server: str, present: Collection[str], remedy: str, command: Callable[[str], str] | None = None) -> Gap:
    @functools.cache
    def is_missing(name: str) -> bool:
        return not any(lists_binding([name], binding) for binding in present)

    def find(section: Section) -> list[str]:
        return list(filter(is_missing, section.named_bindings()))

    return Gap(f"no mail of {server} has these bindings, so they select nothing", remedy, find, command, other_hosts_may_fill=True)


def missing_logins(server: str) -> Gap:
    """A pattern also matches envelope senders, and so does a list that has both spellings."""
    def find(section: Section) -> list[str]:
        names = section.named_senders()
        return [name for name in names if not name.startswith(("*", "from:", "uid:")) and f"from:{name}" not in names]

    return Gap(f"no client logs in to {server}, so these logins select nothing",
               "For mail that comes by SMTP without a login, write its envelope sender as from:ADDRESS", find, other_hosts_may_fill=True)


def unreached_hosts(server: str, relays: Collection[str]) -> Gap:
    """relays: the only hosts to which the server connects. The providers' list is for any site, so it has no mistakes."""
    def find(section: Section) -> Sequence[str]:
        return () if section.is_provider or any(lists_host(section.hosts, relay) for relay in relays) else section.hosts

    return Gap(f"{server} sends its mail through {' or '.join(sorted(relays))}, so these hosts select nothing",
               "To limit the relay, write its name into hosts. To limit a receiver behind it, write domains instead",
               find, other_hosts_may_fill=True)


def one_address(cause: str, remedy: str) -> Gap:
    return Gap(f"{cause}, so these sections count several source addresses as one", remedy,
               lambda section: ["count_per = address"] * section.per_address)


# ---- the report ----

def findings(limits: Limits, gap: Gap) -> dict[str, list[str]]:
    """Return what each header has written in vain."""
    return {section.header: list(dict.fromkeys(names))
            for section in limits.sections if not section.is_unlimited and (names := gap.find(section))}


def section_lines(found: dict[str, list[str]]) -> Iterator[str]:
    """Each name appears at least once."""
    seen: set[str] = set()
    repeats = 0
    for header, names in found.items():
        if seen.issuperset(names):
            repeats += 1
            if repeats > REPEATS_MAX:
                continue
        seen.update(names)
        yield f"{header}: {', '.join(names)}"

    if repeats > REPEATS_MAX:
        yield f"and {repeats - REPEATS_MAX} more"


def describe(limits: Limits, gap: Gap) -> str:
    """Return the warning; empty: no section needs what is missing."""
    if not (found := findings(limits, gap)):
        return ""

    may_be_right = limits.is_cluster and gap.other_hosts_may_fill
    lines = [f"advice: on this host, {gap.cause}:" if may_be_right else f"warning: {gap.cause}:", *section_lines(found)]
    if may_be_right:
        lines.append("That is right if another host of the cluster sends such mail.")

    lines.append(gap.remedy + (":" if gap.command else "."))
    if gap.command:
        names = list(dict.fromkeys(name for names in found.values() for name in names))
        lines += [f"  {gap.command(name)}" for name in names[:COMMANDS_MAX]]
    return "\n  ".join(lines)


def warn(config: str, gaps_of: Callable[[Limits], Iterable[Gap]]) -> None:
    """This changes no exit status, because another program or host can have the mail of such a limit."""
    if limits := load(config):
        for text in filter(None, (describe(limits, gap) for gap in gaps_of(limits))):
            print(text, file=sys.stderr)
