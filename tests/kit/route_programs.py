# SPDX-License-Identifier: MIT
"""Shell scripts that stand in for the programs which slotshare asks for routes."""

import unittest

from kit.paths import HAS_ADAPTERS

needs_adapters = unittest.skipUnless(HAS_ADAPTERS, "only an adapter knows its mail server")
POSTCONF = 'shift; for name; do printenv "$name" || echo; done'  # each setting is a variable of the environment


def postmap(entries: dict[str, str]) -> str:
    """Each table has these entries."""
    listing = "".join(f"printf '%s\\t%s\\n' '{key}' '{value}'; " for key, value in entries.items())
    cases = "".join(f"'{key}') value='{value}';; " for key, value in entries.items())
    return (f'if [ "$1" = -s ]; then {listing}exit; fi\n'
            f'while read -r key; do case "$key" in {cases}*) value=${{4#static:}};; esac; printf "%s\\t%s\\n" "$key" "$value"; done')


def exim(driver: str, host: str) -> str:
    """A router of the operator takes each address."""
    return (f'if [ "$1" = -bP ]; then printf "own router:\\ndriver = {driver}\\n"; exit; fi\n'
            f'shift; for address; do printf "%s\\n  router = own, transport = remote_smtp\\n  host {host} [192.0.2.1]\\n" "$address"; done')


def smarthost(hosts: str) -> str:
    """Debian's router of that name takes each address, and its hosts do not resolve."""
    return f"printf 'smarthost router:\\nroute_list = * {hosts} byname\\n'"
