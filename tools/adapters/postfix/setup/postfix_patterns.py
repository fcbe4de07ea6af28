# SPDX-License-Identifier: MIT
"""Read the rules of a regexp_table(5) or pcre_table(5), which postmap cannot list.

postmap tells the route of one address, but not whether another address of its domain has a different one. So this looks at the
patterns. It does not follow the order of the rules, and takes a pattern that Python cannot read to match any domain."""
from __future__ import annotations

import re
import warnings
from collections.abc import Iterator
from typing import NamedTuple

LINE = re.compile(r"(?P<if>if\b\s*)?(?P<not>!?)(?P<mark>[^\w\s])(?P<pattern>(?:\\.|[^\\])*?)(?P=mark)\S*\s*(?P<result>.*)", re.IGNORECASE)
ANY_LOCAL_PART = re.compile(r"[(^]*(\.[*+]?\??)?\)*")


class Pattern(NamedTuple):
    text: str
    is_negated: bool

    def parts(self) -> list[str]:
        """Split it at each "@"."""
        return self.text.replace("[^@]", ".").replace("\\@", "@").split("@")

    def tests_local_part(self) -> bool:
        """Without an "@", that is so if it fixes the beginning of the address."""
        first, *domains = self.parts()
        if domains:
            return not ANY_LOCAL_PART.fullmatch(first)
        if first.endswith("$") and not re.search(r"(?<!\\)\.[*+]", first):
            return False  # it is written for a bare domain, which Postfix never looks up here
        return first.startswith("^") and not re.match(r"\^\(*\.[*+]", first)

    def can_match(self, domain: str) -> bool:
        first, *domains = self.parts()
        if self.is_negated or "[:" in "".join(domains or [first]):  # Python lacks POSIX's classes
            return True

        try:
            with warnings.catch_warnings():
                warnings.simplefilter("ignore")
                if domains:
                    return any(re.match(without_group_of_address(part), domain, re.IGNORECASE) for part in domains)
                return self.tests_local_part() or bool(re.search(first, f"@{domain}", re.IGNORECASE))
        except re.error:
            return True


class Rule(NamedTuple):
    patterns: list[Pattern]  # those of the "if" lines around it, and its own
    result: str

    def pattern_of_addresses(self) -> str:
        """Return the pattern by which it takes only some addresses of a domain; "": it takes all or none."""
        for pattern in self.patterns:
            if pattern.tests_local_part():
                return f"{'!' * pattern.is_negated}/{pattern.text}/"
        return ""

    def can_match(self, domain: str) -> bool:
        return all(pattern.can_match(domain) for pattern in self.patterns)


def without_group_of_address(part: str) -> str:
    """Of ^(ann@one|bob@two)$, the part after an "@" has a parenthesis without its partner."""
    return part.replace(")", "") if "(" not in part else part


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
