#!/usr/bin/python3 -BS
# SPDX-License-Identifier: MIT
"""Find Postfix's routes. It has no command that routes an address, so this follows trivial-rewrite(8), with one run of postmap for
each table. The first of these rows that has the recipient's domain gives "transport:nexthop":

    transport_maps                its entry
    mydestination                 local_transport
    virtual_mailbox_domains       virtual_transport
    relay_domains                 relay_transport
    any other                     sender_dependent_default_transport_maps, or else default_transport

If one of the last two has no next hop, the mail takes that of sender_dependent_relayhost_maps, or else relayhost."""
from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Iterator

import routes
from routes import LOCAL_PART, UNLISTED, Hop, Route, Survey, hops_of

RELAYS_OF_SENDERS, TRANSPORTS_OF_SENDERS = "sender_dependent_relayhost_maps", "sender_dependent_default_transport_maps"
CLASSES = {"mydestination": "local_transport", "virtual_mailbox_domains": "virtual_transport", "relay_domains": "relay_transport"}
WITH_TRANSPORT = "default_transport", "content_filter", *CLASSES.values()
SETTINGS = ("relayhost", "transport_maps", RELAYS_OF_SENDERS, TRANSPORTS_OF_SENDERS, *WITH_TRANSPORT, *CLASSES, "smtp_fallback_relay",
            "parent_domain_matches_subdomains", "multi_instance_directories")

WITH_SMTP = "", "smtp", "relay"
WITHOUT_SMTP = "error", "retry", "discard", "lmtp", "local", "virtual"  # they take a text or a path in place of a next hop
PATTERN_TABLES = "regexp:", "pcre:", "tcp:", "socketmap:"  # Postfix gives them a whole address or domain, and none of its parts
LISTED_TABLES = "hash:", "btree:", "lmdb:", "cdb:", "dbm:", "sdbm:", "texthash:", "inline:"  # postmap -s prints their entries
NO_ENTRY = "-"


def words(value: str) -> list[str]:
    """Split a list, in which braces can enclose separators. A table is opened directly, because proxymap(8) may not run."""
    found, depth = [""], 0
    for character in value:
        depth += (character == "{") - (character == "}")
        if depth <= 0 and character in ", \t\n":
            found.append("")
        else:
            found[-1] += character
    return [word.removeprefix("proxy:") for word in found if word]


def entries_of(output: str) -> dict[str, str]:
    return dict(re.findall(r"(?m)^([^\t\n]*)\t(.*)", output))


def parse_entry(entry: str) -> Route:
    """Parse "transport:nexthop". The operator's own transport can be a pipe, whose next hop is any word."""
    transport, _, next_hop = entry.partition(":")
    if transport in WITHOUT_SMTP or not next_hop:
        return Route(transport=transport)
    if transport in WITH_SMTP or re.match(r"\[|[^:\s]*\.", next_hop):
        return Route(hops_of(next_hop), transport=transport)
    return Route(transport=transport, doubt=f"the next hop of {entry} can be a host")


class Router:
    """One instance of Postfix."""

    def __init__(self, setting: Callable[[str], str], postmap: Callable[..., tuple[int, str]]) -> None:
        self.setting, self.postmap = setting, postmap
        self.unread: dict[str, str] = {}  # by setting, a table that cannot be read

    # ---- tables ----

    def search(self, setting: str, table: str, keys: Iterable[str]) -> dict[str, str]:
        """postmap has the same exit status for a table that it cannot read, and for one without any of the keys. So a second table
        answers for each key that the first one lacks."""
        if not (lines := "".join(f"{key}\n" for key in keys)):
            return {}

        path = table.partition(":")[2]
        is_secret = os.path.exists(path) and not os.access(path, os.R_OK) and not table.startswith(LISTED_TABLES)
        status, output = (1, "") if is_secret else self.postmap("-q", "-", table, f"static:{NO_ENTRY}", keys=lines)
        if status != 0:
            self.unread[setting] = table
            return {}
        return {key: entry for key, entry in entries_of(output).items() if entry != NO_ENTRY}

    def first_entries(self, setting: str, keys: dict[str, list[str]]) -> dict[str, str]:
        """keys: those of each name in their order, which begins with a whole address. Return the entry of each name that has one."""
        found: dict[str, str] = {}
        for table in words(self.setting(setting)):
            wanted = dict.fromkeys(key for some in keys.values() for key in some if key not in found)
            is_pattern = table.startswith(PATTERN_TABLES)
            found |= self.search(setting, table, [key for key in wanted if not is_pattern or key == "*" or "@" in key[1:]])
        return {name: entries[0] for name, some in keys.items() if (entries := [found[key] for key in some if key in found])}

    def parents(self, setting: str, domain: str) -> list[str]:
        dot = "" if setting in words(self.setting("parent_domain_matches_subdomains")) else "."
        return [dot + domain[match.end():] for match in re.finditer(r"\.", domain)]

    def list_entries(self, setting: str) -> tuple[dict[str, str], bool]:
        """Return the entries of a setting's tables, and whether these are all. postmap sleeps for a second before it fails."""
        tables = words(self.setting(setting))
        listings = [self.postmap("-s", table) if table.startswith(LISTED_TABLES) else (1, "") for table in reversed(tables)]
        return entries_of("\n".join(output for _, output in listings)), all(status == 0 for status, _ in listings)

    # ---- address classes ----

    def items(self, setting: str, value: str, files: tuple[str, ...] = ()) -> Iterator[tuple[bool, str]]:
        """Yield the names and tables of a list of domains, each after whether it is an exception. files: those that are being read"""
        for word in words(value):
            is_exception, item = word.startswith("!"), word.lstrip("!").removeprefix("proxy:")
            if not item.startswith("/"):
                yield is_exception, item
            elif item not in files:
                try:
                    with open(item, encoding="utf-8", errors="replace") as file:
                        text = re.sub(r"#.*", "", file.read())
                except OSError:
                    self.unread[setting], text = item, ""
                yield from ((is_exception != inner, name) for inner, name in self.items(setting, text, (*files, item)))

    def members(self, setting: str, domains: list[str]) -> list[str]:
        """Return the domains of a class. The first item that matches decides. Only relay_domains has subdomains."""
        keys = {domain: {domain, *(self.parents(setting, domain) if setting == "relay_domains" else ())} for domain in domains}
        found = []
        for is_exception, item in self.items(setting, self.setting(setting) if domains else ""):
            wanted = keys if item.startswith(PATTERN_TABLES) else {key for some in keys.values() for key in some}
            matches = self.search(setting, item, wanted) if ":" in item else [item.lower()]
            for domain in [domain for domain, some in keys.items() if not some.isdisjoint(matches)]:
                del keys[domain]
                found += [] if is_exception else [domain]
        return found

    def own_entries(self, domains: list[str]) -> dict[str, tuple[str, str]]:
        """For each domain that has a route of its own, return the setting that lists it, and its "transport:nexthop"."""
        keys = {domain: [LOCAL_PART + domain, domain, *self.parents("transport_maps", domain), "*"] for domain in domains}
        found = {domain: ("transport_maps", entry) for domain, entry in self.first_entries("transport_maps", keys).items() if entry != ":"}
        for setting, transport in CLASSES.items():
            rest = [domain for domain in domains if domain not in found]
            found |= dict.fromkeys(self.members(setting, rest), (setting, self.setting(transport)))
        return found

    # ---- routes ----

    def entry_of_sender(self, setting: str, sender: str | None) -> str:
        keys = {sender: [sender, sender[sender.rindex("@"):]]} if sender and "@" in sender else {}
        entry = self.first_entries(setting, keys).get(sender or "", "")
        return "" if entry.upper() == "DUNNO" else entry

    def relays_of_senders(self, setting: str) -> tuple[list[Hop], bool]:
        entries, is_complete = self.list_entries(setting)
        return [hop for entry in dict.fromkeys(entries.values()) if entry.upper() != "DUNNO"
                for hop in (hops_of(entry) if setting == RELAYS_OF_SENDERS else parse_entry(entry).relays)], is_complete

    def with_relayhost(self, route: Route, sender: str | None, tables: list[str]) -> Route:
        """tables: the settings by which the sender can choose the transport"""
        relays = list(route.relays)
        if not relays and route.transport not in WITHOUT_SMTP:
            relays = hops_of(self.entry_of_sender(RELAYS_OF_SENDERS, sender) or self.setting("relayhost"))
            tables = [*tables, RELAYS_OF_SENDERS]
        if sender is None:
            relays += [hop for setting in tables for hop in self.relays_of_senders(setting)[0]]
        return route._replace(relays=relays, is_certain=not any(map(self.setting, tables)))

    def usual_route(self, sender: str | None) -> Route:
        entry = self.entry_of_sender(TRANSPORTS_OF_SENDERS, sender)
        route = self.with_relayhost(parse_entry(entry or self.setting("default_transport")), sender, [TRANSPORTS_OF_SENDERS])
        # The table can have another spelling of the sender.
        return route._replace(transport="") if self.setting(TRANSPORTS_OF_SENDERS) and not entry else route

    def own_route(self, setting: str, entry: str, sender: str | None) -> Route:
        if setting == "relay_domains":
            return self.with_relayhost(parse_entry(entry), sender, [])
        return parse_entry(entry)._replace(is_certain=True)

    def find(self, names: list[str], sender: str | None) -> list[Route]:
        """names: domains, or whole addresses. Without a sender, the route of a domain has the relays of any mail to it."""
        domains = {name: name.rpartition("@")[2].lower() for name in names}
        own = self.own_entries(list(domains.values()))
        usual = self.usual_route(sender)
        distinct = {found: self.own_route(*found, sender) for found in set(own.values())}
        of_address = self.first_entries("transport_maps", {name: [name] for name in names if "@" in name})
        other_relays = self.relays_of_addresses() if sender is None else {}

        found = []
        for name in names:
            domain = domains[name]
            if of_address.get(name, ":") != ":":
                route = self.own_route("transport_maps", of_address[name], sender)
            else:
                route = distinct[own[domain]] if domain in own else usual
            route = self.qualify(domain, route)
            found.append(route._replace(relays=[*route.relays, *other_relays.get(domain, ())]))
        return found

    def relays_of_addresses(self) -> dict[str, list[Hop]]:
        """Return by domain the relays that transport_maps has for single recipients."""
        found: dict[str, list[Hop]] = {}
        for key, entry in self.list_entries("transport_maps")[0].items():
            if "@" in key:
                found.setdefault(key.rpartition("@")[2].lower(), []).extend(parse_entry(entry).relays)
        return found

    def relay_domains_bypass(self, usual: Route) -> bool:
        return self.setting("relay_domains") != "" and Route(hops_of(self.setting("relayhost"))).relay != usual.relay

    def qualify(self, domain: str, route: Route) -> Route:
        """Say how sure a route is."""
        # Another instance on this host obeys the same limits, and its routes are not known here.
        if self.setting("multi_instance_directories") and re.fullmatch(r"127\..*|localhost|.*::1", route.relay):
            return Route()

        rivals = ["transport_maps", *(setting for setting, transport in CLASSES.items()
                                      if parse_entry(self.setting(transport)).relay not in ("", route.relay))]
        doubt = next((f"{self.unread[setting]} cannot be read" for setting in rivals if setting in self.unread), route.doubt)
        has_exceptions = domain == UNLISTED and (any(map(self.setting, rivals)) or self.relay_domains_bypass(route))
        return route._replace(is_certain=route.is_certain and not doubt and not has_exceptions, doubt=doubt)

    # ---- all next hops ----

    def survey(self) -> Survey:
        entries, is_complete = self.list_entries("transport_maps")
        # A transport without a next hop sends straight to the domain of its key.
        direct = [key.rpartition("@")[2] for key, entry in entries.items() if re.fullmatch(r"[^:]+:?", entry)]
        named = [Hop(name=domain, is_direct=True) for domain in direct if not domain.startswith((".", "*"))]
        relays = hops_of(f"{self.setting('relayhost')} {self.setting('smtp_fallback_relay')}")
        relays += [hop for entry in {*entries.values(), *map(self.setting, WITH_TRANSPORT)} for hop in parse_entry(entry).relays]
        for setting in RELAYS_OF_SENDERS, TRANSPORTS_OF_SENDERS:
            of_senders, is_listed = self.relays_of_senders(setting)
            relays += of_senders
            is_complete &= is_listed

        # Without a relayhost, mail for relay_domains goes straight to them.
        is_complete &= len(named) == len(direct) and self.setting("relayhost") != "" and not self.setting("multi_instance_directories")
        return Survey(relays + named, is_complete)


def rate_delay_warnings() -> list[dict[str, str]]:
    return [{"text": f"Postfix has {line}. It also waits that long after each message that a limit defers, so held mail delays other "
                     "mail. If that transport sends by SMTP, write a message_rate instead, and run",
             "command": f"postconf -X {name} && postfix reload"}
            for line, name in re.findall(r"(?m)^((\S+_rate_delay) = 0*[1-9].*)", routes.run("postconf", "-nx")[1])]


def main() -> None:
    routes.begin()
    status, output = routes.run("postconf", "-xh", *SETTINGS)
    if status != 0:
        routes.answer(lambda domains, _: [Route(doubt="postconf fails")] * len(domains), Survey)
        return

    values = dict.fromkeys(SETTINGS, "") | dict(zip(SETTINGS, output.split("\n")))
    router = Router(values.__getitem__, lambda *arguments, keys="": routes.run("postmap", *arguments, keys=keys))
    routes.answer(router.find, lambda: router.survey()._replace(warnings=rate_delay_warnings()))


if __name__ == "__main__":
    main()
