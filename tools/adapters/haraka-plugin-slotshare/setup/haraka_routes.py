#!/usr/bin/python3 -BS
# SPDX-License-Identifier: MIT
"""Say whether Haraka may send mail through a relay. Its plugins choose the next hop, and nothing can ask them, so each route is either
that of the DNS, or in doubt."""
from __future__ import annotations

import glob
from collections.abc import Iterator

import haraka_gaps
import haraka_process
import routes
from mailserver import read
from routes import Hop, Route, Survey


def relays(folder: str) -> list[str]:
    """Return the hosts to which any outbound mail is forwarded. Haraka's default is localhost."""
    sections = [options for plugin in haraka_gaps.FORWARDERS for options in haraka_gaps.forwarding_sections(folder, plugin)]
    lists = [options.get("forwarding_host_pool") or options.get("host") or "localhost" for options in sections]
    return sorted({hop["name"] for hosts in lists for hop in routes.hops_of(hosts)})


def doubts(folder: str) -> Iterator[str]:
    yield from (f"it forwards mail to {host}" for host in relays(folder))
    for name in haraka_gaps.plugins(folder):
        paths = glob.glob(f"{glob.escape(folder)}/plugins/{glob.escape(name)}.js")
        if any("get_mx" in read(path) for path in paths):
            yield f"its plugin {name} has the hook get_mx"


def main() -> None:
    routes.begin()
    found: list[str] = []
    hops: list[Hop] = []
    for folder in sorted({*haraka_process.changed_units().values(), *haraka_process.folders()}):
        try:
            found += doubts(folder)
            hops += [Hop(name=host, is_host=True) for host in relays(folder)]
        except PermissionError as error:
            found.append(f"{error.filename} cannot be read")
    routes.answer(lambda domains, _: [Route(doubt=found[0] if found else "")] * len(domains), lambda: Survey(hops))


if __name__ == "__main__":
    main()
