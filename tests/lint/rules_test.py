#!/usr/bin/env -S sh -c 'exec "${0%/*}/../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Check the way from a rule to its code: a comment above a function names each numbered rule of
docs/internals/protocol-rules.md, each has a mutant, and no comment names a rule that does not exist.

Some headers have numbered rules, too. "Rule 4" means such a header if its name stands next to it, or
if it is the header of the comment's file. Otherwise it means the protocol.
"""
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path

PROTOCOL = "protocol-rules.md"
MUTANTS = "tests/limiter/sim/mutants.c"
FOLDERS = ["include", "conf", "shm", "bridge", "tools"]
COMMENT = re.compile(r'"(?:\\.|[^"\\\n])*"|(/\*.*?\*/)', re.DOTALL)  # "/*" can be in a string
FUNCTION = re.compile(r"\n\w[^;{}=]*\) {")
RULES = re.compile(r"\b[Rr]ules? (\d+(?:(?:, | and | to )\d+)*)")


def numbers(text: str, prefix: str) -> list[int]:
    return [int(number) for number in re.findall(rf"^{prefix}(\d+)\. ", text, re.MULTILINE)]


def references(path: Path, lists: dict[str, list[int]]) -> Iterator[tuple[int, str, int, bool]]:
    """Yield (line, list, rule, whether a function follows) for each rule that a comment names."""
    text = path.read_text(encoding="utf-8")
    for comment in COMMENT.finditer(text):
        words = re.sub(r"\s*\n\s*\* ?", " ", comment[1] or "")
        for found in RULES.finditer(words):
            near = words[max(0, found.start() - 12):found.end() + 20]
            names = re.findall(r"\w+\.h\b", near) + [PROTOCOL if "protocol" in near else path.stem + ".h", PROTOCOL]
            name = next(name for name in names if name in lists)
            for rule in re.findall(r"\d+", found[1]):
                yield (text.count("\n", 0, comment.start()) + 1, name, int(rule),
                       FUNCTION.match(text, comment.end()) is not None)


def main() -> int:
    source = Path(os.environ["SLOTSHARE_SOURCE"])
    files = sorted(path for folder in FOLDERS for path in (source / folder).rglob("*.[ch]"))
    lists = {path.name: rules for path in files if path.suffix == ".h"
             if (rules := numbers(path.read_text(encoding="utf-8"), r" \* +"))}
    protocol = (source / "docs/internals" / PROTOCOL).read_text(encoding="utf-8")
    rules = lists[PROTOCOL] = numbers(protocol.split("\n## Rules\n")[1].split("\n## ")[0], "")
    wrong, kept = [], set()
    if not rules or sorted(rules) != list(range(1, len(rules) + 1)):
        wrong.append(f"docs/internals/{PROTOCOL}: a number is missing or used twice; number the rules from 1")
    for path in files:
        for line, name, rule, at_function in references(path, lists):
            if rule not in lists[name]:
                wrong.append(f"{path.relative_to(source)}:{line}: {name} has no rule {rule}")
            elif name == PROTOCOL and at_function:
                kept.add(rule)
    wrong += [f'docs/internals/{PROTOCOL}: no function keeps rule {rule}; write "Rule {rule}." above it'
              for rule in rules if rule not in kept]
    rows = re.findall(r'{[A-Z_]+, "([^"]*)",', (source / MUTANTS).read_text(encoding="utf-8"))
    mutated = {int(rule) for row in rows for rule in re.findall(r"\d+", row)}
    wrong += [f"{MUTANTS}: no mutant leaves out rule {rule}; add a row, and its change to mutants.diff"
              for rule in rules if rule not in mutated]
    print("\n".join(wrong) or f"{len(rules)} rules: each is named at a function, and has a mutant")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
