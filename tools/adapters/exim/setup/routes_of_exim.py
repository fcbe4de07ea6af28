#!/usr/bin/python3 -BS
# SPDX-License-Identifier: MIT
"""Find Exim's routes. `exim -bt` runs the routers for an address of each domain, and prints:

    any@gmail.com
      router = send_via_relay, transport = remote_smtp
      host relay.isp.example [192.0.2.1]

The hosts are relays, unless the router's driver is dnslookup. Limits know the hosts of Debian's router "smarthost" by the names in its
route_list, and other hosts by the names that Exim prints. That list also stands in if Exim names no router, as when it cannot resolve
the smarthost. No route is certain, because a router can depend on the sender or the local part.

A process is named after its script, and probe.c takes any whose name begins with "exim" for Exim."""
from __future__ import annotations

import re
import shutil

import exim_gaps
import routes
from exim_gaps import Options
from routes import LOCAL_PART, Hop, Route, Survey

PROGRAMS = "exim4", "exim"
DEBIAN_ROUTER = "smarthost"


def program() -> str:
    """Return the name of the program. Its unit has the same one."""
    return next((name for name in PROGRAMS if shutil.which(name, path=routes.search_path())), "")


def parse_drivers(listing: str, kind: str) -> dict[str, Options]:
    """Return the options of each router, transport or authenticator, in their order. A flag is "true" or empty."""
    found: dict[str, Options] = {}
    options: Options = {}
    for line in listing.splitlines():
        name, has_value, value = map(str.strip, line.partition("="))
        if head := re.fullmatch(rf"(\S+) {kind}:", line):
            options = found[head[1]] = {}
        elif has_value:
            options[name] = value
        else:
            options[name.removeprefix("no_")] = "" if name.startswith("no_") else "true"
    return found


def named_hosts(options: Options) -> set[str]:
    """Return the names of hosts in the options of a router or a transport, and in the text files that these look up."""
    texts = [options.get(name, "") for name in ("route_data", "hosts", "fallback_hosts")]
    texts += [rule.split(None, 1)[-1] for rule in options.get("route_list", "").split(";") if rule.strip()]
    for path in re.findall(exim_gaps.FIXED_FILE, " ".join(texts)):
        texts += exim_gaps.values_in_file(path).splitlines()
    return {name.lower() for text in texts for name in re.findall(r"(?<![\w./$-])(?:[\w-]+\.)+[A-Za-z][\w-]*(?![\w./-])", text)}


def smarthosts(hosts: str) -> list[str]:
    """Split a list such as "name::port:name/MX". Limits know a name with "/MX" only if it is the only item."""
    items = re.split(r"(?<!:):(?!:)", hosts)
    return [hop["name"] for item in items if "/" not in item or len(items) == 1 for hop in routes.hops_of(item.partition("/")[0])]


def route_of(result: str | None, routers: dict[str, Options]) -> Route:
    """result: the indented lines that the test of an address has printed; None: it has had no outcome"""
    if result is None and DEBIAN_ROUTER not in routers and any(map(named_hosts, routers.values())):
        return Route(doubt=f"'{program()} -bt' cannot route it now")

    result = result or ""
    name = [DEBIAN_ROUTER, *re.findall(r"(?m)^\s+router = ([^,\n]+)", result)][-1]
    options = routers.get(name, {})
    hosts = re.findall(r"(?m)^\s+host (\S+)", result)
    if options.get("driver") == "dnslookup":
        hosts = []
    elif name == DEBIAN_ROUTER and (listed := re.match(r"\* ([^$\s]\S*)", options.get("route_list", ""))):
        hosts = smarthosts(listed[1])
    return Route([Hop(name=host) for host in dict.fromkeys(hosts)])  # a host is printed once for each of its addresses


def main() -> None:
    routes.begin()
    status, listing = routes.run(program(), "-bP", "routers")
    routers = parse_drivers(listing, "router")

    def find(domains: list[str], _: str | None) -> list[Route]:
        if status != 0:
            return [Route(doubt=f"'{program()} -bP routers' fails")] * len(domains)
        addresses = [LOCAL_PART + domain.rpartition("@")[2].lower() for domain in domains]
        output = routes.run(program(), "-bt", *addresses)[1]
        results = dict(re.findall(r"(?m)^(\S+)(?: is undeliverable.*)?\n((?: .*\n)*)", output))
        return [route_of(results.get(address), routers) for address in addresses]

    routes.answer(find, lambda: Survey([Hop(name=name) for options in routers.values() for name in sorted(named_hosts(options))]))


if __name__ == "__main__":
    main()
