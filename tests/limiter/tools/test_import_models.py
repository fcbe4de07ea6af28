#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""slotshare import, with random files: the result never allows more than the mail server, and if it names no line, it limits
the same connections in the same way. Here are models of how each server finds its limits, after its manual."""
import itertools
import os
import random
import re
import subprocess
import unittest
from collections.abc import Callable, Iterable
from fractions import Fraction
from typing import Any

from kit.support import BUILD, Case
from test_import import PROGRAM

Connection = tuple[str, str, str]  # binding, domain, MX host
Limit = tuple[str, Fraction, frozenset[Connection]]  # kind, number or rate, what it counts together
Found = dict[tuple[str, str, Any], set[Connection]]  # (kind, value, what counts it): what it counts
FILES = int(os.environ.get("FILES", "120"))  # of each server

RESOLVE = os.path.join(BUILD, "bin", "conf_resolve_all")


def reduced(found: Found) -> set[Limit]:
    """Leave out limits that others imply, because these count more and allow less."""
    limits = {(kind, Fraction(value), frozenset(counted)) for (kind, value, _), counted in found.items()}
    return {one for one in limits if not any(
        other != one and other[0] in (one[0], "cluster " + one[0]) and one[2] <= other[2] and other[1] <= one[1]
        for other in limits)}


def higher(here: set[Limit], there: set[Limit]) -> list[tuple[str, Fraction, Connection]]:
    """Return the limits of a connection in the source that the result would let it exceed."""
    return [(kind, value, connection) for kind, value, counted in there for connection in counted if not any(
        own in (kind, "cluster " + kind) and number <= value and connection in some for own, number, some in here)]


class Momentum:
    """Only the most specific stanza with an option counts. A rate counts all that finds it, together."""
    file = "ecelerity.conf"
    usual = "$^"
    options = {"Max_Outbound_Connections": "connections", "Outbound_Throttle_Messages": "messages",
               "Outbound_Throttle_Connections": "starts"}
    regexes = {r'"/^(a|b)[.]net$/"': {"a.net", "b.net"}, r'"/(?:^|[.])a[.]net$/"': {"a.net", "x.a.net"},
               r'"/^.*\.net$/"': {"a.net", "b.net", "x.a.net"}, r'"/^x[.]a[.]net$/"': {"x.a.net"}}
    domains = ["a.net", "b.net", "x.a.net", "o.org"]
    groups = {"b1": "g", "b2": "g", "b3": "", "tx": ""}
    connections = list(itertools.product(groups, domains, ["mx.test"]))

    def __init__(self, draw: random.Random) -> None:
        self.rows: dict[tuple[str, str, str, str], int] = {}  # (option, Binding_Group, Binding, Domain): number
        options = draw.sample(list(self.options), draw.choice([1, 1, 2]))
        for _ in range(draw.randint(1, 5)):
            group, binding = draw.choice([("", ""), ("", ""), ("", "b3"), ("g", ""), ("g", "b1"), ("g", "b2")])
            domain = draw.choice(["", draw.choice(self.domains), draw.choice(list(self.regexes))])
            self.rows.setdefault((draw.choice(options), group, binding, domain), draw.choice([0, 2, 5, 9, 20, 50]))

    def text(self) -> str:
        lines = ["Binding_Group g { Binding b1 { } Binding b2 { } }"]
        for (option, group, binding, domain), number in self.rows.items():
            line = f"{option} = {number}"
            for kind, name in (("Domain", domain), ("Binding", binding), ("Binding_Group", group)):
                line = f"{kind} {name} {{ {line} }}" if name else line
            lines.append(line)
        return "\n".join(lines)

    def stanza(self, option: str, binding: str, domain: str) -> tuple[str, str, str, str] | None:
        group = self.groups[binding]

        def named(*scope: str) -> list[tuple[str, ...]]:
            """The name, then the expressions in the order in which this scope has them."""
            return [(*scope, domain), *(key[1:] for key in self.rows
                                        if key[:3] == (option, *scope) and domain in self.regexes.get(key[3], ()))]

        order = named(group, binding) + named(group, "") * bool(group)
        order += [(group, binding, "")] + [("g", "", "")] * bool(group) + named("", "") + [("", "", "")]
        return next((key for key in ((option, *place) for place in order) if key in self.rows), None)

    def limits(self) -> Found:
        found: Found = {}
        for (option, kind), connection in itertools.product(self.options.items(), self.connections):
            key = self.stanza(option, *connection[:2])
            if key and (self.rows[key] or kind == "connections"):
                found.setdefault((kind, str(self.rows[key]), connection if kind == "connections" else key),
                                 set()).add(connection)
        return found


class PowerMta:
    """Each virtual MTA has its own queue for a domain, or for all domains that are sent to the same queue."""
    file = "config"
    usual = "$^"
    options = {"max-smtp-out": "connections", "max-msg-rate": "recipients", "max-connect-rate": "starts"}
    names = {"$ab": {"a.net", "b.net"}, "[*.]w.net": {"x.w.net"}}
    pools = {"v1": "", "v2": "P", "v3": "P"}
    connections = list(itertools.product(pools, ["a.net", "b.net", "x.w.net", "q1.net", "q2.net"], ["mx.test"]))

    def __init__(self, draw: random.Random) -> None:
        self.rows: dict[tuple[str, str, str], str] = {}  # (option, owner, domain): value
        options = draw.sample(list(self.options), draw.choice([1, 1, 2]))
        for _ in range(draw.randint(1, 5)):
            option, number = draw.choice(options), draw.choice(["2", "5", "9", "20", "50"])
            value = draw.choice([number + "/s" * (option != "max-smtp-out")] * 15 + ["unlimited"])
            domain = draw.choice(["a.net", "b.net", "q.queue", "*", "*", *self.names])
            self.rows.setdefault((option, draw.choice(["", "", "", "v1", "v2", "P"]), domain), value)

    def text(self) -> str:
        lines = ["total-max-smtp-out 900", "domain-macro ab a.net,b.net", "<domain q1.net,q2.net>", "queue-to q.queue",
                 "</domain>", "<virtual-mta-pool P>", "virtual-mta v2", "virtual-mta v3", "</virtual-mta-pool>"]
        for (option, owner, domain), value in self.rows.items():
            block = [f"<domain {domain}>", f"{option} {value}", "</domain>"]
            kind = "virtual-mta-pool" if owner == "P" else "virtual-mta"
            lines += [f"<{kind} {owner}>", *block, f"</{kind}>"] if owner else block
        return "\n".join(lines)

    def limits(self) -> Found:
        found: Found = {("connections", "900", "all"): set(self.connections)}
        for (option, kind), connection in itertools.product(self.options.items(), self.connections):
            owner, domain = connection[0], "q.queue" if connection[1][0] == "q" else connection[1]
            owners = [owner, self.pools[owner]] if self.pools[owner] else [owner]
            named = [domain, *(name for name, domains in self.names.items() if domain in domains)]
            order = [(option, owner, name) for names in (named, ["*"]) for owner in owners for name in names]
            order += [(option, "", name) for name in [*named, "*"]]
            value = next((self.rows[key] for key in order if key in self.rows), "unlimited")
            if value != "unlimited":
                found.setdefault((kind, value.removesuffix("/s"), (owner, domain)), set()).add(connection)
        return found


class KumoMta:
    """Later blocks replace options: default, providers, domain, source. Here, each site has one domain."""
    file = "shaping.toml"
    usual = "counts domains with the same MX|counts each site of a provider by itself"  # not so here
    options = {"connection_limit": "connections", "max_message_rate": "messages", "max_connection_rate": "starts"}
    totals = {"provider_connection_limit": "connections", "provider_max_message_rate": "messages"}
    hosts = {"a.test": "mx.a.test", "b.test": "mx.b.test", "g.test": "mx.prov.test", "h.test": "mx.big.test"}
    providers = {'provider."P"': ('{MXSuffix=".prov.test"}', {"g.test"}),
                 'provider."H"': ('{HostName="mx.big.test"}', {"h.test"}),
                 'provider."R"': ('{MXSuffix=".big.test"}', {"h.test"}),
                 'provider."Q"': ('{MXSuffix=".big.test"}, {MXSuffix=".prov.test"}', {"g.test", "h.test"})}
    connections = [(source, *names) for source, names in itertools.product(["ip-1", "ip-2"], hosts.items())]

    def __init__(self, draw: random.Random) -> None:
        self.rows: dict[str, dict[str, str]] = {}  # of each section
        options = draw.sample(list(self.options), draw.choice([1, 1, 2]))
        for _ in range(draw.randint(1, 5)):
            domain = f'"{draw.choice(list(self.hosts))}"'
            section = draw.choice(['"default"', domain, domain, f'{domain}.sources."ip-{draw.randint(1, 2)}"',
                                   *draw.sample(list(self.providers), 3)])
            total = section.endswith('"Q"') or section in self.providers and draw.random() < 0.5
            option = draw.choice(list(self.totals) if total else options)
            value = draw.choice(["", "", "", "", "local:"]) + draw.choice(["2", "5", "9", "20", "50"])
            self.rows.setdefault(section, {}).setdefault(option, value + "/s" * ("rate" in option))

    def text(self) -> str:
        lines = []
        for section, options in self.rows.items():
            lines.append(f"[{section}]")
            if section in self.providers:
                lines.append(f"match=[{self.providers[section][0]}]")
            lines += [f'{option} = "{value}"' for option, value in options.items()]
        return "\n".join(lines)

    def limits(self) -> Found:
        found: Found = {}

        def add(kind: str, value: str, counter: Any, connection: Connection) -> None:
            local, number = value.startswith("local:"), value.removeprefix("local:").removesuffix("/s")
            found.setdefault((kind if local else "cluster " + kind, number, counter), set()).add(connection)

        for connection in self.connections:
            source, domain, _ = connection
            own = dict(self.rows.get('"default"', {}))
            for section, options in self.rows.items():
                if section in self.providers and domain in self.providers[section][1]:
                    own |= options
                    for option in set(options) & set(self.totals):
                        add(self.totals[option], own.pop(option), (section, source), connection)
            own |= self.rows.get(f'"{domain}"', {}) | self.rows.get(f'"{domain}".sources."{source}"', {})
            for option, value in own.items():
                add(self.options[option], value, (option, source, domain), connection)
        return found


class Models(Case):
    def resolved(self, config: str, connections: Iterable[Connection]) -> Found:
        """Return what slotshare does with a configuration."""
        result = subprocess.run([RESOLVE, self.write("random.ini", config)], check=False, capture_output=True,
                                input="".join("|".join(names) + "\n" for names in connections), text=True)
        self.assertEqual((result.returncode, result.stderr), (0, ""), config)
        found: Found = {}
        for connection, line in zip(connections, result.stdout.splitlines()):
            for counters, rate in zip(line.split(";"), ("starts", "messages")):
                for name, value in (counter.rsplit("=", 1) for counter in counters.split()):
                    kind = "recipients" if name.endswith("recipients") else rate if "/" in value else "connections"
                    if not re.search(r"(^|,)node(-\w+)?$", name):
                        kind = "cluster " + kind
                    if not value.startswith("-1"):
                        found.setdefault((kind, value, name), set()).add(connection)
        return found

    def check(self, model: Callable[[random.Random], Momentum | PowerMta | KumoMta]) -> None:
        exact = 0
        for seed in range(FILES):
            server = model(random.Random(seed))
            try:
                result = PROGRAM.translate([self.write(server.file, server.text())])
            except PROGRAM.Damaged as damage:
                self.assertIn("no limits of", damage.args[1])
                continue
            config = result.text([], False)
            here, there = reduced(self.resolved(config, server.connections)), reduced(server.limits())
            with self.subTest(seed=seed):
                self.assertEqual(higher(here, there), [], f"\n{server.text()}\n{config}")
                if all(re.search(server.usual, message) for *_, message in result.messages):
                    exact += 1
                    self.assertEqual(here, there, f"\n{server.text()}\n{config}")
        self.assertGreater(exact, FILES // 2)

    def test_momentum(self) -> None:
        self.check(Momentum)

    def test_powermta(self) -> None:
        self.check(PowerMta)

    def test_kumomta(self) -> None:
        self.check(KumoMta)


if __name__ == "__main__":
    unittest.main()
