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

import contextlib
import itertools
import os
import re
from collections.abc import Callable, Iterable, Iterator

import mailbox_domains
import postfix_patterns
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
NAMED_MAX = 3  # recipients of one relay
UNCHANGED = ":"  # an entry of transport_maps that leaves the route to the address class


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


def is_dunno(entry: str) -> bool:
    return entry.upper() == "DUNNO"


def fixed_relays(hops: Iterable[Hop]) -> list[Hop]:
    """Leave out those whose name a rule takes from the address."""
    return [hop for hop in hops if "$" not in hop["name"]]


def name_recipients(names: list[str]) -> str:
    text = ", ".join(sorted(names)[:NAMED_MAX])
    if len(names) > NAMED_MAX:
        text += f" and {len(names) - NAMED_MAX} more"
    return text


def route_of_some(entry: str, recipients: str, is_uncertain: bool) -> Route:
    route = parse_entry(entry)
    if route.doubt or fixed_relays(route.relays) != list(route.relays):
        return Route(doubt=f"it routes {recipients} to {entry}")
    return Route([hop | Hop(only_for=recipients, is_uncertain=is_uncertain) for hop in route.relays])


def group_by_relay(entries: dict[str, str]) -> list[Hop]:
    """Return the relays of whole domains, first those with the fewest."""
    domains: dict[str, list[str]] = {}  # by entry
    for key, entry in sorted(entries.items()):
        if not re.search("[@*]", key) and fixed_relays(parse_entry(entry).relays):
            domains.setdefault(entry, []).append("any" * key.startswith(".") + key)

    hops = [parse_entry(entry).relays[0] | Hop(domains=names) for entry, names in domains.items()]
    return sorted(hops, key=lambda hop: len(hop["domains"]))


class Router:
    """One instance of Postfix."""

    def __init__(self, setting: Callable[[str], str], postmap: Callable[..., tuple[int, str]]) -> None:
        self.setting, self.postmap = setting, postmap
        self.unread: dict[str, str] = {}  # by setting, a table that cannot be read

    # ---- tables ----

    def search(self, setting: str, table: str, keys: Iterable[str]) -> dict[str, str]:
        """postmap has the same exit status for a table that it cannot read, and for one without any of the keys. So a second table
        answers for each key that the first one lacks."""
        lines = "".join(f"{key}\n" for key in keys)
        if not lines:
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
        all_keys = dict.fromkeys(itertools.chain.from_iterable(keys.values()))
        entries: dict[str, str] = {}
        for table in words(self.setting(setting)):
            wanted = [key for key in all_keys if key not in entries]
            if table.startswith(PATTERN_TABLES):
                wanted = [key for key in wanted if key == "*" or "@" in key[1:]]
            entries |= self.search(setting, table, wanted)

        found = {}
        for name, keys_of_name in keys.items():
            for key in keys_of_name:
                if key in entries:
                    found[name] = entries[key]
                    break
        return found

    def parents(self, setting: str, domain: str) -> list[str]:
        dot = "" if setting in words(self.setting("parent_domain_matches_subdomains")) else "."
        return [dot + domain[match.end():] for match in re.finditer(r"\.", domain)]

    def list_entries(self, setting: str) -> tuple[dict[str, str], bool]:
        """Return the entries of a setting's tables, and whether these are all. postmap sleeps for a second before it fails."""
        entries: dict[str, str] = {}
        is_complete = True
        for table in reversed(words(self.setting(setting))):  # the first table's entry counts
            status, output = self.postmap("-s", table) if table.startswith(LISTED_TABLES) else (1, "")
            entries |= entries_of(output)
            is_complete &= status == 0
        return entries, is_complete

    def list_rules(self, setting: str) -> list[postfix_patterns.Rule]:
        """Return the rules of a setting's regexp and pcre tables. search() notes one that cannot be read."""
        rules: list[postfix_patterns.Rule] = []
        for table in words(self.setting(setting)):
            kind, _, source = table.partition(":")
            if kind not in ("regexp", "pcre"):
                continue
            if source.startswith("{"):
                rules += postfix_patterns.parse([rule[1:-1] for rule in words(source[1:-1])])
            else:
                with contextlib.suppress(OSError), open(source, encoding="utf-8", errors="replace") as file:
                    rules += postfix_patterns.parse(postfix_patterns.logical_lines(file.read()))
        return rules

    # ---- address classes ----

    def read_list(self, setting: str, path: str) -> str:
        try:
            with open(path, encoding="utf-8", errors="replace") as file:
                return re.sub(r"#.*", "", file.read())
        except OSError:
            self.unread[setting] = path
            return ""

    def items(self, setting: str, value: str, files: tuple[str, ...] = ()) -> Iterator[tuple[bool, str]]:
        """Yield the names and tables of a list of domains, each after whether it is an exception. files: those that are being read"""
        for word in words(value):
            is_exception = word.startswith("!")
            item = word.lstrip("!").removeprefix("proxy:")
            if not item.startswith("/"):
                yield is_exception, item
            elif item not in files:
                for is_inner_exception, name in self.items(setting, self.read_list(setting, item), (*files, item)):
                    yield is_exception != is_inner_exception, name

    def matched_domains(self, setting: str, item: str, keys: dict[str, set[str]]) -> list[str]:
        """Return the domains that one name or table of a list matches. keys: those of each domain"""
        if ":" not in item:
            matches = {item.lower()}
        elif item.startswith(PATTERN_TABLES):
            matches = set(self.search(setting, item, keys.keys()))
        else:
            matches = set(self.search(setting, item, set().union(*keys.values())))
        return [domain for domain in keys if keys[domain] & matches]

    def members(self, setting: str, domains: list[str]) -> list[str]:
        """Return the domains of a class. The first item that matches decides. Only relay_domains has subdomains."""
        if not domains:
            return []

        undecided = {domain: {domain} for domain in domains}
        if setting == "relay_domains":
            for domain, keys in undecided.items():
                keys.update(self.parents(setting, domain))

        found = []
        for is_exception, item in self.items(setting, self.setting(setting)):
            for domain in self.matched_domains(setting, item, undecided):
                del undecided[domain]
                if not is_exception:
                    found.append(domain)
        return found

    def own_entries(self, domains: list[str]) -> dict[str, tuple[str, str]]:
        """For each domain that has a route of its own, return the setting that lists it, and its "transport:nexthop"."""
        keys = {}
        for domain in domains:
            keys[domain] = [LOCAL_PART + domain, domain, *self.parents("transport_maps", domain), "*"]

        found = {}
        for domain, entry in self.first_entries("transport_maps", keys).items():
            if entry != UNCHANGED:
                found[domain] = "transport_maps", entry

        for setting, transport in CLASSES.items():
            rest = [domain for domain in domains if domain not in found]
            for domain in self.members(setting, rest):
                found[domain] = setting, self.setting(transport)
        return found

    # ---- routes ----

    def entry_of_sender(self, setting: str, sender: str | None) -> str:
        if not sender or "@" not in sender:
            return ""

        at_domain = sender[sender.rindex("@"):]
        entry = self.first_entries(setting, {sender: [sender, at_domain]}).get(sender, "")
        return "" if is_dunno(entry) else entry

    def relays_of_senders(self, setting: str) -> tuple[list[Hop], bool]:
        """Return the relays in a setting's tables, and whether these are all."""
        entries, is_complete = self.list_entries(setting)
        results = [rule.result for rule in self.list_rules(setting)]
        relays: list[Hop] = []
        for entry in dict.fromkeys([*entries.values(), *results]):
            if is_dunno(entry):
                continue
            relays += hops_of(entry) if setting == RELAYS_OF_SENDERS else parse_entry(entry).relays
        return fixed_relays(relays), is_complete

    def with_relayhost(self, route: Route, sender: str | None, tables: list[str]) -> Route:
        """tables: the settings by which the sender can choose the transport"""
        relays = list(route.relays)
        if not relays and route.transport not in WITHOUT_SMTP:
            relays = hops_of(self.entry_of_sender(RELAYS_OF_SENDERS, sender) or self.setting("relayhost"))
            tables = [*tables, RELAYS_OF_SENDERS]
        if sender is None:
            for setting in tables:
                relays += self.relays_of_senders(setting)[0]
        return route._replace(relays=relays, is_certain=not any(map(self.setting, tables)))

    def usual_route(self, sender: str | None) -> Route:
        entry = self.entry_of_sender(TRANSPORTS_OF_SENDERS, sender)
        route = self.with_relayhost(parse_entry(entry or self.setting("default_transport")), sender, [TRANSPORTS_OF_SENDERS])
        if self.setting(TRANSPORTS_OF_SENDERS) and not entry:
            return route._replace(transport="")  # the table can have another spelling of the sender
        return route

    def own_route(self, setting: str, entry: str, sender: str | None) -> Route:
        if setting == "relay_domains":
            return self.with_relayhost(parse_entry(entry), sender, [])
        return parse_entry(entry)._replace(is_certain=True)

    def find(self, names: list[str], sender: str | None) -> list[Route]:
        """names: domains, or whole addresses. Without a sender, the route of a domain has the relays of any mail to it."""
        domains = {name: name.rpartition("@")[2].lower() for name in names}
        own = self.own_entries(list(domains.values()))
        usual = self.usual_route(sender)
        route_of_entry = {(setting, entry): self.own_route(setting, entry, sender) for setting, entry in set(own.values())}
        of_address = self.first_entries("transport_maps", {name: [name] for name in names if "@" in name})
        exceptions = self.routes_of_addresses(set(domains.values())) if sender is None else {}

        found = []
        for name in names:
            domain = domains[name]
            if of_address.get(name, UNCHANGED) != UNCHANGED:
                route = self.own_route("transport_maps", of_address[name], sender)
            elif domain in own:
                route = route_of_entry[own[domain]]
            else:
                route = usual
            route = self.qualify(domain, route)
            for exception in exceptions.get(domain, ()):
                route = route._replace(relays=[*route.relays, *exception.relays], doubt=route.doubt or exception.doubt)
            found.append(route)
        return found

    def routes_of_addresses(self, domains: set[str]) -> dict[str, list[Route]]:
        """Return by domain the routes that transport_maps has for only some of its recipients. The certain ones come first."""
        addresses: dict[tuple[str, str], list[str]] = {}  # by domain and entry
        for key, entry in self.list_entries("transport_maps")[0].items():
            if "@" in key:
                addresses.setdefault((key.rpartition("@")[2].lower(), entry), []).append(key)

        found: dict[str, list[Route]] = {}
        for (domain, entry), keys in addresses.items():
            found.setdefault(domain, []).append(route_of_some(entry, name_recipients(keys), is_uncertain=False))

        for rule in self.list_rules("transport_maps"):
            pattern = rule.pattern_of_addresses()
            route = route_of_some(rule.result, f"addresses that match {pattern}", is_uncertain=True)
            if pattern and (route.relays or route.doubt):
                for domain in filter(rule.can_match, domains):
                    found.setdefault(domain, []).append(route)
        return found

    def relay_domains_bypass(self, usual: Route) -> bool:
        return self.setting("relay_domains") != "" and Route(hops_of(self.setting("relayhost"))).relay != usual.relay

    def qualify(self, domain: str, route: Route) -> Route:
        """Say how sure a route is."""
        # Another instance on this host obeys the same limits, and its routes are not known here.
        if self.setting("multi_instance_directories") and re.fullmatch(r"127\..*|localhost|.*::1", route.relay):
            return Route()

        rivals = ["transport_maps"]  # the settings that can give a domain another relay
        for setting, transport in CLASSES.items():
            if parse_entry(self.setting(transport)).relay not in ("", route.relay):
                rivals.append(setting)

        for setting in rivals:
            if setting in self.unread:
                return route._replace(is_certain=False, doubt=f"{self.unread[setting]} cannot be read")

        has_exceptions = domain == UNLISTED and (any(map(self.setting, rivals)) or self.relay_domains_bypass(route))
        return route._replace(is_certain=route.is_certain and not route.doubt and not has_exceptions)

    # ---- all next hops ----

    def relays_of_domains(self, entries: dict[str, str]) -> list[Hop]:
        """Those of the large providers come first. postmap tells their routes in any kind of table."""
        keys = {domain: [LOCAL_PART + domain, domain] for domain in mailbox_domains.DOMAINS}
        of_providers = self.first_entries("transport_maps", keys)
        of_rules = {domain: rule.result for rule in reversed(self.list_rules("transport_maps")) for domain in rule.patterns[-1].domains()}
        others = {key: entry for key, entry in (of_rules | entries).items() if key not in of_providers}
        return group_by_relay(of_providers) + group_by_relay(others)

    def survey(self) -> Survey:
        entries, is_complete = self.list_entries("transport_maps")
        lists_all_domains = is_complete
        direct = []
        for key, entry in list(entries.items()):
            # A transport without a next hop sends straight to the domain of its key.
            domain = key.rpartition("@")[2]
            if not re.fullmatch(rf"[^:]+(:|:{re.escape(domain)})?", entry):
                continue
            del entries[key]
            if domain.startswith((".", "*")):
                is_complete = False
            else:
                direct.append(Hop(name=domain, is_direct=True))

        relays = hops_of(self.setting("relayhost")) + hops_of(self.setting("smtp_fallback_relay")) + self.relays_of_domains(entries)
        for entry in {*entries.values(), *map(self.setting, WITH_TRANSPORT)}:
            relays += parse_entry(entry).relays
        for rule in self.list_rules("transport_maps"):
            relays += fixed_relays(parse_entry(rule.result).relays)
        for setting in RELAYS_OF_SENDERS, TRANSPORTS_OF_SENDERS:
            of_senders, is_listed = self.relays_of_senders(setting)
            relays += of_senders
            is_complete &= is_listed

        # Without a relayhost, mail for relay_domains goes straight to them.
        if not self.setting("relayhost") or self.setting("multi_instance_directories"):
            is_complete = False
        return Survey(relays + direct, is_complete, lists_all_domains=lists_all_domains)


def rate_delay_warnings() -> list[dict[str, str]]:
    _, settings = routes.run("postconf", "-nx")
    warnings = []
    for line, name in re.findall(r"(?m)^((\S+_rate_delay) = 0*[1-9].*)", settings):
        text = (f"Postfix has {line}. It also waits that long after each message that a limit defers, so held mail delays other "
                "mail. If that transport sends by SMTP, write a message_rate instead, and run")
        warnings.append({"text": text, "command": f"postconf -X {name} && postfix reload"})
    return warnings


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
