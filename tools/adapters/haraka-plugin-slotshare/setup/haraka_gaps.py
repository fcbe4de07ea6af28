# SPDX-License-Identifier: MIT
"""What the mail of Haraka lacks for a limit: see limit_gaps.py. Several Harakas share the limits, so one is enough."""
from __future__ import annotations

import glob
import re
from collections.abc import Iterator, Sequence

import limit_gaps
from limit_gaps import Gap, Limits
from mailserver import read

FORWARDERS = {"smtp_forward": "false", "smtp_proxy": "true", "smtp_bridge": "true"}  # with their default of enable_outbound
TRUE = "true", "yes", "ok", "enabled", "on", "1"  # as Haraka reads a boolean


def read_ini(folder: str, name: str) -> dict[str, dict[str, str]]:
    """Return the options of each section. Those before the first are of "main"."""
    sections: dict[str, dict[str, str]] = {"main": {}}
    options = sections["main"]
    for line in map(str.strip, read(f"{folder}/config/{name}.ini").splitlines()):
        key, has_value, value = line.partition("=")
        if line.startswith("["):
            options = sections.setdefault(line.strip("[] "), {})
        elif has_value and not line.startswith((";", "#")):
            options[key.strip()] = value.strip()
    return sections


def plugins(folder: str) -> list[str]:
    return re.findall(r"(?m)^\s*([^\s#]+)", read(f"{folder}/config/plugins"))


def has_logins(folder: str) -> bool:
    """A plugin that does not come with Haraka can set a login under any name."""
    def is_added(name: str) -> bool:
        return any(glob.glob(f"{glob.escape(folder)}/{place}{glob.escape(name)}*")
                   for place in ("plugins/", "node_modules/", "node_modules/haraka-plugin-"))

    return any(re.search("auth|ldap", name) or is_added(name) for name in plugins(folder) if not name.endswith("slotshare"))


def forwarding_sections(folder: str, plugin: str) -> list[dict[str, str]]:
    """Return the options of each section in which a plugin passes outbound mail on, including those that it inherits."""
    sections = read_ini(folder, plugin) if f"queue/{plugin}" in plugins(folder) else {}
    merged = [sections["main"] | options for options in sections.values()]
    return [options for options in merged if options.get("enable_outbound", FORWARDERS[plugin]).lower() in TRUE]


def relays(folder: str, plugin: str) -> set[str]:
    """Return the hosts to which a plugin passes all mail; empty: it does not, or they are in a pool."""
    sections = forwarding_sections(folder, plugin)
    if len(sections) < len(read_ini(folder, plugin)) or any(options.get("forwarding_host_pool") for options in sections):
        return set()
    return {options["host"] for options in sections if options.get("host")}


def relay_gaps(folder: str) -> Iterator[Gap]:
    if hosts := {host for plugin in FORWARDERS for host in relays(folder, plugin)}:
        yield limit_gaps.unreached_hosts("Haraka", hosts)
    if relays(folder, "smtp_proxy"):
        yield Gap("queue/smtp_proxy connects before it knows the recipients, so these domains select nothing",
                  "Write the relay's name into hosts, or use queue/smtp_forward",
                  lambda section: section.domains, other_hosts_may_fill=True)


def gaps(limits: Limits, folders: Sequence[str]) -> Iterator[Gap]:
    settings = [read_ini(folder, "slotshare") for folder in folders]
    of_addresses = {name for one in settings for name in one.get("bindings", {}).values()}
    bindings = sorted({*of_addresses, *(one["main"].get("binding", "haraka") for one in settings)})
    yield limit_gaps.missing_bindings("Haraka", bindings, f"Its mail has the binding {' or '.join(bindings)}. Correct the name, or give it "
                                      "to a local address, under [bindings] in Haraka's config/slotshare.ini",
                                      lambda name: f"ADDRESS = {name.removesuffix('*')}")

    if unknown := sorted(name for name in of_addresses if not limit_gaps.has_own_address(limits, name)):
        yield limit_gaps.one_address(f"source_address does not list the binding {' or '.join(unknown)} of Haraka",
                                     "Add to [node] for each: source_address = ADDRESS for BINDING")

    yield Gap("Haraka knows no local users, so these senders select nothing", "Write the login, or the envelope sender as from:ADDRESS",
              lambda section: [name for name in section.named_senders() if name.startswith("uid:")], other_hosts_may_fill=True)
    if not any(map(has_logins, folders)):
        yield limit_gaps.missing_logins("Haraka")
    if len(folders) == 1:  # among several, the relay is often another Haraka
        yield from relay_gaps(folders[0])
