# SPDX-License-Identifier: MIT
"""Read the rules of a regexp_table(5) or pcre_table(5), which postmap cannot list.

postmap tells the route of one address, but not whether another address of its domain has a different one. So a rule is taken to select
some addresses of any domain, unless its patterns plainly show otherwise. No pattern is run, and the order of the rules is ignored."""
from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

LINE = re.compile(r"(?P<if>if\b\s*)?(?P<not>!?)(?P<mark>[^\w\s])(?P<pattern>(?:\\.|[^\\])*?)(?P=mark)\S*\s*(?P<result>.*)", re.IGNORECASE)
GROUP = r"\([^()@]*\)"
ANYTHING = r"\^?\(?\.[*+]?\)?"
OF_DOMAINS = re.compile(rf"({ANYTHING})?@[^@|]*"  # such as ^.*@a\.example$
                        rf"|({ANYTHING})?[\w-]*(\\\.[\w-]+)*\$?"  # such as \.example$, or .*
                        r"|([\w\[\]{},?*+-]|\\\.)+\$"  # an end that cannot reach the "@"
                        r"|\^[\w-]+(\\\.[\w-]+)+\$")  # a bare domain, which no address matches
SPELLED_DOMAINS = re.compile(r"@(?=[\w(])([\w.-]*)(?:\(([\w.|-]+)\)([\w.-]*))?\$?$")
BEGINNING_OF_DOMAIN = re.compile(r"@((?:(?:[\w-]|\\\.)(?![?*{]))*)")


class Pattern(NamedTuple):
    text: str
    is_negated: bool

    def plain_text(self) -> str:
        return self.text.lower().replace("[^@]", ".").replace("\\@", "@")

    def tests_only_domain(self) -> bool:
        """Then postmap's answer for one address holds for all of its domain."""
        text = self.plain_text()
        if "@" not in text and "\\." not in text:
            return bool(re.fullmatch(rf"{ANYTHING}\$?", text))

        local_part, at, domain = text.rpartition("@")
        return bool(OF_DOMAINS.fullmatch(local_part + at + re.sub(GROUP, "x", domain)))

    def domains(self) -> list[str]:
        """Return the domains that it spells out after its "@", with at most one choice, as in @(one|two)\\.example$."""
        found = SPELLED_DOMAINS.search(self.plain_text().replace("\\.", "."))
        if not found or self.is_negated:
            return []
        return [found[1] + choice + (found[3] or "") for choice in (found[2] or "").split("|")]

    def can_match(self, domain: str) -> bool:
        beginnings = [text.replace("\\", "") for text in BEGINNING_OF_DOMAIN.findall(self.plain_text())]
        return self.is_negated or not beginnings or domain.startswith(tuple(beginnings))


class Rule(NamedTuple):
    patterns: list[Pattern]  # those of the "if" lines around it, and its own
    result: str

    def pattern_of_addresses(self) -> str:
        """Return the pattern by which it takes only some addresses of a domain; "": it takes all or none."""
        for pattern in self.patterns:
            if not pattern.tests_only_domain():
                return f"{'!' * pattern.is_negated}/{pattern.text}/"
        return ""

    def can_match(self, domain: str) -> bool:
        return all(pattern.can_match(domain) for pattern in self.patterns)


def logical_lines(text: str) -> list[str]:
    without_comments = re.sub(r"(?m)^\s*#.*", "", text)
    return re.sub(r"\n\s*[ \t]", " ", without_comments).splitlines()


def parse(lines: list[str]) -> Iterator[Rule]:
    conditions: list[Pattern] = []
    for line in map(str.strip, lines):
        if line.lower().startswith("endif"):
            conditions = conditions[:-1]
        elif found := LINE.match(line):
            patterns = [*conditions, Pattern(found["pattern"], is_negated=bool(found["not"]))]
            if found["if"]:
                conditions = patterns
            else:
                yield Rule(patterns, found["result"])
