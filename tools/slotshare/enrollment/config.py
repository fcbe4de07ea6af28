# SPDX-License-Identifier: MIT
"""Edits of slotshare.ini that keep its comments and order. 'slotshare check' judges the result, so this reads only
sections and 'key = value'."""
from __future__ import annotations

import re
from collections.abc import Iterator

# The main file under the name "", and the files of slotshare.ini.d under their names.
Files = dict[str, str]

HEADER = re.compile(r"[\s\ufeff]*\[([^\]]*)\]")
COMMENT = re.compile(r"(^|\s)[;#].*", re.S)
DROP_IN = re.compile(r"[^./\0\r\n][^/\0\r\n]*\.ini")


def lines(text: str) -> Iterator[tuple[str, str]]:
    """Yield each line with its section, in lower case. A header, and the comments before it, belong to its own section."""
    section = ""
    held: list[str] = []
    for line in re.findall(r"[^\n]+\n?|\n", text):
        header = HEADER.match(line)
        section = " ".join(header[1].lower().split()) if header else section
        held.append(line if line.endswith("\n") else line + "\n")
        if COMMENT.sub("", line).strip():
            yield from ((section, one) for one in held)
            held.clear()
    yield from ((section, one) for one in held)


def setting(line: str) -> tuple[str, str]:
    key, _, value = COMMENT.sub("", line).partition("=")
    return " ".join(key.split()), value.strip().strip('"')


def get(files: Files, section: str, key: str) -> str | None:
    found = [setting(line) for text in files.values() for name, line in lines(text) if name == section]
    return next((value for name, value in found if name.lower() == key), None)


def seconds(files: Files, timer: str, default: float) -> float:
    number = re.match(r"[0-9]+(\.[0-9]+)?", get(files, "cluster", timer) or "")
    return float(number[0]) if number else default


def section_text(files: Files, section: str) -> str:
    return "".join(line for text in files.values() for name, line in lines(text) if name == section)


def without_section(files: Files, section: str) -> Files:
    return {file: "".join(line for name, line in lines(text) if name != section) for file, text in files.items()}


def put(files: Files, section: str, settings: dict[str, str]) -> Files:
    """Set options of [node] or [cluster]. A missing section goes to the end of the main file."""
    new, keys = "".join(f"{key} = {value}\n" for key, value in settings.items()), {key.lower() for key in settings}
    if not section_text(files, section):
        main = "".join(line for _, line in lines(files.get("", ""))).rstrip("\n")
        return {**files, "": f"{main}\n\n[{section}]\n{new}".lstrip("\n")}
    result = {}
    for file, text in files.items():
        result[file] = "".join(
            line if name != section else line + new if HEADER.match(line) else "" if setting(line)[0].lower() in keys else line
            for name, line in lines(text))
    return result


def has_members(files: Files) -> bool:
    return any(name == "cluster" and re.match(r"(?i)(member|witness) ", setting(line)[0])
               for text in files.values() for name, line in lines(text))


def with_members(files: Files, members: dict[str, str]) -> Files:
    """Replace the lines of members and witnesses, except patterns. members: {"member NAME": URL}"""
    def is_member(section: str, line: str) -> bool:
        return section == "cluster" and re.fullmatch(r"(?i)(member|witness) [^*]+", setting(line)[0]) is not None

    return put({file: "".join(line for name, line in lines(text) if not is_member(name, line)) for file, text in files.items()},
               "cluster", members)


def limits(files: Files) -> list[str]:
    """Return each setting outside [node] and [cluster], in a form for comparisons."""
    found = [(name, *setting(line)) for text in files.values() for name, line in lines(text)
             if name not in ("node", "cluster") and not HEADER.match(line)]
    return [f"[{name}] {key.lower()} = {' '.join(value.split())}" for name, key, value in found if key]
