# SPDX-License-Identifier: MIT
"""Find the names and patterns that overlap with a given one, without comparing it with all of them."""
from __future__ import annotations

import itertools
from collections.abc import Iterable, Sequence


def wider(name: str) -> list[str]:
    """Return the name and each pattern that matches all that it matches, such as *.net for a.net."""
    return list(dict.fromkeys([name, *("*" + name[at:] for at, char in enumerate(name) if char == ".")]))


class NameIndex:
    """Numbers, each filed under names or patterns. Searches return them in ascending order."""

    def __init__(self, lists: Iterable[Iterable[str]] = ()) -> None:
        """File the position of each list under its names."""
        self.exact: dict[str, list[int]] = {}
        self.below: dict[str, list[int]] = {}  # by each name or pattern that covers theirs
        for number, names in enumerate(lists):
            self.add(number, names)

    def add(self, number: int, names: Iterable[str]) -> None:
        for name in names:
            self.exact.setdefault(name, []).append(number)
            for wide in wider(name):
                self.below.setdefault(wide, []).append(number)

    def covering(self, names: Sequence[str]) -> list[int]:
        """Return the numbers with a name that covers one of these."""
        patterns = {wide for name in names for wide in wider(name)}
        return sorted({number for wide in patterns for number in self.exact.get(wide, ())})

    def covered(self, names: Sequence[str]) -> list[int]:
        """Return the numbers with a name that one of these covers."""
        return sorted({number for name in names for number in self.below.get(name, ())})

    def overlapping(self, names: Sequence[str]) -> list[int]:
        return sorted(set(itertools.chain(self.covering(names), self.covered(names))))
