#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick unsanitized
"""The library and its headers keep each function, structure, field and constant that a release has offered.

released.txt has the facts (facts.py) that each release has added.

Usage: released_test.py [TEST]...
       released_test.py --record    add what is new to released.txt, under the version of the headers"""
import re
import shutil
import sys
import tempfile
import unittest
from pathlib import Path

from facts import PRIVATE, facts_of, symbols_of
from kit.paths import BUILD, SOURCE

RECORD = Path(__file__).with_name("released.txt")
INCLUDE = SOURCE / "include"
SYMBOLS = symbols_of(BUILD / "lib/libslotshare.so.1")

# The caller passes the size of the first three. The library allocates the others.
MAY_GROW = {f"struct slotshare_{name}" for name in (
    "options", "mail", "detail", "hold", "counter_stat", "owner_stat", "slot_stat", "member_stat", "blocked_stat", "pace_stat")}


def released() -> dict[str, str]:
    """Return the recorded facts. Of a structure that has grown, the last size counts."""
    return dict(re.findall(r"(?m)^(\w.*?) = (.*)$", RECORD.read_text()))


def bad_addition(name: str, value: str, old: dict[str, str]) -> str | None:
    """Return what is wrong with a fact that no release has."""
    kind, _, subject = name.partition(" ")
    if kind == "symbol" and value in old.values():
        return f"{value} is released; list the symbol under a new version in shm/slotshare.map"

    structure = subject.partition(".")[0]
    if kind != "field" or f"size {structure}" not in old:
        return None
    if structure not in MAY_GROW:
        return "the structure cannot grow; add another one, and a function for it"
    size = int(old[f"size {structure}"])
    if int(value.split()[-1]) < size:  # also in the padding, which an older caller need not have cleared
        return f"a new field must begin after the {size} bytes that were released; align it to 8"
    return None


def breaks(old: dict[str, str], new: dict[str, str]) -> list[str]:
    kept = {name: value for name, value in old.items() if name.removeprefix("size ") not in MAY_GROW}
    found = [f"{name}: was {value}, is {new.get(name, 'missing')}" for name, value in kept.items() if new.get(name) != value]
    for name, value in new.items():
        is_added = name not in kept and old.get(name) != value
        if is_added and (problem := bad_addition(name, value, old)):
            found.append(f"{name}: {problem}")
    return found


def heading() -> str:
    """Return the line of released.txt for the version of the headers."""
    parts = re.findall(r"#define SLOTSHARE_VERSION_(?:MAJOR|MINOR|PATCH) (\d+)", (INCLUDE / "slotshare/slotshare.h").read_text())
    return f"[{'.'.join(parts)}]"


def record() -> None:
    old, new = released(), facts_of(INCLUDE, SYMBOLS)
    if found := breaks(old, new):
        sys.exit("\n".join(["nothing is recorded, because this breaks a release:", *found]))
    added = [f"{name} = {value}" for name, value in new.items() if old.get(name) != value]
    start = [] if heading() in RECORD.read_text().splitlines() else ["", heading()]
    with RECORD.open("a") as file:
        file.writelines(line + "\n" for line in start + added)
    print(f"{RECORD}: added {len(added)} facts to {heading()}")


class Released(unittest.TestCase):
    def test_nothing_is_broken(self):
        if found := breaks(released(), facts_of(INCLUDE, SYMBOLS)):
            self.fail("\n".join(["programs of earlier releases would break:", *found]))

    def test_this_version_is_recorded(self):
        self.assertTrue(heading() in RECORD.read_text().splitlines(), f"the version is new: run {__file__} --record")

    def test_debian_lists_the_same_symbols(self):
        listed = re.findall(r"(?m)^ (slotshare_\w+)@(\S+)", (SOURCE / "debian/libslotshare1.symbols").read_text())
        self.assertEqual(dict(listed), SYMBOLS)


class Comparison(unittest.TestCase):
    """The comparison itself, with an edited copy of the headers, or with other symbols."""

    def breaks_after(self, header="stat.h", old="", new="", symbols=SYMBOLS):
        include = Path(self.enterContext(tempfile.TemporaryDirectory()))
        path = shutil.copytree(INCLUDE / "slotshare", include / "slotshare") / header
        text, count = re.subn(old, new, path.read_text(), count=1)
        self.assertEqual(count, 1)
        path.write_text(text)
        return [line.partition(":")[0] for line in breaks(facts_of(INCLUDE, SYMBOLS), facts_of(include, symbols))]

    def test_edits_that_break(self):
        for expected, *edit in (
                ("function slotshare_file", "stat.h", r"char \*path, size_t size", "char *path, int size"),
                ("function slotshare_is_full", "slotshare.h", "inline int slotshare_is_full", "inline int slotshare_has_no_room"),
                ("type slotshare_pace_visitor", "stat.h", r"int \(\*slotshare_pace_visitor", "void (*slotshare_pace_visitor"),
                ("field struct slotshare_pace_stat.per_minute", "stat.h", "unsigned per_minute;", "float per_minute;"),
                ("field struct slotshare_detail.section", "slotshare.h", r"char limit(\[SLOTSHARE_BINDING_MAX \+ 1\], )", r"char name\1"),
                ("field struct slotshare_segment_stat.more", "stat.h", "int drained;", "int drained, more;"),
                ("field struct slotshare_slot_stat.more", "stat.h", r"int32_t pid;\n", "int32_t pid, more;\n"),
                ("constant SLOTSHARE_DETAIL_PACE", "slotshare.h", "SLOTSHARE_DETAIL_PACE = 64", "SLOTSHARE_DETAIL_PACE = 1 << 20"),
                ("constant SLOTSHARE_AGAIN", "smtp.h", "#define SLOTSHARE_AGAIN 3", "#define SLOTSHARE_AGAIN 4"),
                ("macro SLOTSHARE_MAIL_INIT", "smtp.h", "#define SLOTSHARE_MAIL_INIT", "#define SLOTSHARE_MAIL_NEW")):
            with self.subTest(expected):
                self.assertIn(expected, self.breaks_after(*edit))

    def test_symbols_that_break(self):
        self.assertEqual(self.breaks_after(symbols=SYMBOLS | {"slotshare_count": "SLOTSHARE_9"}), ["symbol slotshare_count"])
        self.assertEqual(self.breaks_after(symbols=SYMBOLS | {PRIVATE + "new": "SLOTSHARE_PRIVATE"}), [f"symbol {PRIVATE}new"])
        without_refund = {name: version for name, version in SYMBOLS.items() if name != PRIVATE + "refund"}
        self.assertEqual(self.breaks_after(symbols=without_refund), [f"symbol {PRIVATE}refund"])

    def test_additions_break_nothing(self):
        self.assertEqual(self.breaks_after("stat.h", r"(?s)(struct slotshare_pace_stat \{.*?)\n\};", r"\1\nint64_t more; };"), [])
        self.assertEqual(self.breaks_after("stat.h", "#define SLOTSHARE_STAT_H", r"\g<0>\nint slotshare_new(void);",
                                           SYMBOLS | {"slotshare_new": "SLOTSHARE_9"}), [])


if __name__ == "__main__":
    if sys.argv[1:] == ["--record"]:
        record()
    else:
        unittest.main()
