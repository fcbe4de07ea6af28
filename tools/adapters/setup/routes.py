# SPDX-License-Identifier: MIT
"""What the programs share that tell slotshare's commands where a mail server routes mail. README.md has their protocol.

A command waits for such a program, and ends it if it hangs. So these modules set no time limits, and import little."""
from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Sequence
from typing import NamedTuple, TypedDict

UNLISTED = "unlisted.invalid"  # stands for the domains that have no route of their own
LOCAL_PART = "any@"


class Hop(TypedDict, total=False):
    name: str
    is_host: bool  # it is used without a look-up of MX hosts
    is_direct: bool  # it is no relay, but a recipients' domain that bypasses the usual one
    only_for: str  # the recipients that take it, in words; absent: any of the domain
    domains: list[str]  # in a survey: those whose own route it is
    is_uncertain: bool  # the domain may have no such recipient


class Route(NamedTuple):
    relays: Sequence[Hop] = ()
    is_certain: bool = False  # nothing can choose another first relay
    transport: str = ""
    doubt: str = ""  # why the mail can take a relay that is not listed

    @property
    def relay(self) -> str:
        return self.relays[0]["name"] if self.relays else ""


class Survey(NamedTuple):
    next_hops: Sequence[Hop] = ()
    is_complete: bool = False  # mail has no other next hop, as from a database or a pattern
    warnings: Sequence[dict[str, str]] = ()  # of settings by which held mail delays other mail; each has a "text" and a "command"
    lists_all_domains: bool = False  # no database or pattern can give a relay to a domain that no hop lists


def search_path() -> str:
    return f"{os.environ.get('PATH', '')}:/usr/sbin"


def run(*command: str, keys: str = "") -> tuple[int, str]:
    """Return the exit status and the output. keys: the standard input"""
    try:
        done = subprocess.run(command, input=keys, capture_output=True, encoding="utf-8", errors="replace", check=False,
                              env={**os.environ, "PATH": search_path()})
    except (OSError, ValueError):
        return os.EX_UNAVAILABLE, ""
    return done.returncode, done.stdout


def hops_of(text: str) -> list[Hop]:
    """Split a list of NAME, NAME:PORT or [NAME]:PORT."""
    found = re.findall(r"(?:\[(?:ipv6:)?([^]]+)]|([^\s,:]+))[^\s,]*", text.lower())
    return [Hop(name=host or name, is_host=bool(host)) for host, name in found]


def begin() -> None:
    """Start the time that the mail server has for its answers."""
    print(flush=True)


def answer(find: Callable[[list[str], str | None], list[Route]], survey: Callable[[], Survey]) -> None:
    question = json.load(sys.stdin.buffer)
    found: dict[str, object] = {"routes": [route._asdict() for route in find(question["domains"], question["sender"])]}
    print(json.dumps(found | (survey()._asdict() if question["survey"] else {})))
