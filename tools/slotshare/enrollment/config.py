# SPDX-License-Identifier: MIT
"""Edits of slotshare.ini that keep its comments and order. What a line says, only the parser in C knows, so this asks
'slotshare __statements'. The files can have errors; 'slotshare check' judges the result."""
from __future__ import annotations

import functools
import re
import subprocess
from collections.abc import Callable, Iterator
from typing import NamedTuple

from .base import BIN, OS_ERROR, Failure

# The main file under the name "", and the files of slotshare.ini.d under their names.
Files = dict[str, str]

DROP_IN = re.compile(r"[^./\0\r\n][^/\0\r\n]*\.ini")


class Line(NamedTuple):
    text: str  # as it is in the file, with a line feed
    kind: str  # "header", "option", "unknown", or "comment", which includes a blank line
    is_utf8: bool
    section: str  # without the brackets
    option: str  # in lower case
    value: str


@functools.lru_cache(maxsize=64)
def lines(text: str) -> tuple[Line, ...]:
    """Return all lines of a file. Comments belong to the section of the line after them."""
    done = subprocess.run([BIN / "slotshare", "__statements"], input=text.encode("utf-8", "surrogateescape"),
                          capture_output=True, check=False)
    if done.returncode != 0:
        raise Failure(OS_ERROR, "the configuration cannot be parsed; 'slotshare check' says why")
    rows = (row.split("\0") for row in done.stdout.decode("utf-8", "surrogateescape").split("\n")[:-1])
    statements = {int(row[0]): row[1:] for row in rows}

    found = []
    section = statements[max(statements)][2] if statements else ""
    for number, line in reversed(list(enumerate(re.findall(r"[^\n]+\n?|\n", text), 1))):
        kind, is_utf8, section, option, value = statements.get(number, ["comment", "1", section, "", ""])
        found.append(Line(line.removesuffix("\n") + "\n", kind, is_utf8 == "1", section[1:-1], option.lower(), value))
    return tuple(reversed(found))


def all_lines(files: Files) -> Iterator[Line]:
    return (line for text in files.values() for line in lines(text))


def rewrite(files: Files, new_text: Callable[[Line], str]) -> Files:
    return {file: "".join(map(new_text, lines(text))) for file, text in files.items()}


def is_utf8(files: Files) -> bool:
    return all(line.is_utf8 for line in all_lines(files))


def get(files: Files, section: str, key: str) -> str | None:
    return next((line.value for line in all_lines(files) if (line.section, line.option) == (section, key)), None)


def seconds(files: Files, timer: str, default: float) -> float:
    number = re.match(r"[0-9]+(\.[0-9]+)?", get(files, "cluster", timer) or "")
    return float(number[0]) if number else default


def section_text(files: Files, section: str) -> str:
    return "".join(line.text for line in all_lines(files) if line.section == section)


def without_section(files: Files, section: str) -> Files:
    return rewrite(files, lambda line: "" if line.section == section else line.text)


def put(files: Files, section: str, settings: dict[str, str]) -> Files:
    """Set options of [node] or [cluster]. A missing section goes to the end of the main file."""
    new, keys = "".join(f"{key} = {value}\n" for key, value in settings.items()), {key.lower() for key in settings}
    if not section_text(files, section):
        main = files.get("", "").rstrip("\n")
        return {**files, "": f"{main}\n\n[{section}]\n{new}".lstrip("\n")}

    def new_text(line: Line) -> str:
        if line.section != section:
            return line.text
        if line.kind == "header":
            return line.text + new
        return "" if line.option in keys else line.text

    return rewrite(files, new_text)


def is_member(line: Line) -> bool:
    return line.section == "cluster" and line.option.startswith(("member ", "witness "))


def has_members(files: Files) -> bool:
    return any(map(is_member, all_lines(files)))


def with_members(files: Files, members: dict[str, str]) -> Files:
    """Replace the lines of members and witnesses, except patterns. members: {"member NAME": URL}"""
    return put(rewrite(files, lambda line: "" if is_member(line) and "*" not in line.option else line.text), "cluster", members)


def limits(files: Files) -> list[str]:
    """Return each setting outside [node] and [cluster], in a form for comparisons. A faulty line may be meant as one."""
    return [f"[{line.section}] {line.option} = {' '.join(line.value.split())}" if line.kind == "option" else line.text.strip()
            for line in all_lines(files) if line.kind in ("option", "unknown") and line.section not in ("node", "cluster")]
