# SPDX-License-Identifier: MIT
"""List what a compiled program relies on in libslotshare, as names with values:

    symbol slotshare_close = SLOTSHARE_1
    function slotshare_close = void (slotshare *)
    size struct slotshare_slot = 16
    field struct slotshare_options.size = size_t at 0
    constant SLOTSHARE_FULL = 1 in enum slotshare_result

The symbols come from the library. All else comes from the debug information of a small file that includes the
headers. So it has the constants and types that no function names, and does not depend on how the library was built.
Of a macro that is no number, such as an initializer, the only fact is that it is defined."""
import os
import re
import subprocess
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

PRIVATE = "slotshare_private_"
KEYWORD = {"structure_type": "struct", "enumeration_type": "enum"}


def run(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True, env=os.environ | {"LC_ALL": "C"})


def symbols_of(library: Path) -> dict[str, str]:
    """Return the version of each exported symbol."""
    return dict(re.findall(r" (\w+)@@(\S+)", run("nm", "--dynamic", "--defined-only", library)))


@dataclass
class Entry:
    """An entry of DWARF, without DW_TAG_ and DW_AT_ in its names."""
    tag: str
    attributes: dict[str, str] = field(default_factory=dict)
    children: list["Entry"] = field(default_factory=list)
    type: "Entry | None" = None

    @property
    def name(self) -> str:
        return self.attributes.get("name", "")

    def number(self, attribute: str) -> int:
        return int(self.attributes[attribute], 0)


def read_dwarf(program: Path) -> list[Entry]:
    """Return the entries at file scope."""
    entries: dict[int, Entry] = {}
    path: list[Entry] = []  # the last entry at each depth
    for line in run("readelf", "--debug-dump=info", program).splitlines():
        if found := re.match(r" <(\d+)><(\w+)>: .*\(DW_TAG_(\w+)\)", line):
            depth, entry = int(found[1]), Entry(found[3])
            entries[int(found[2], 16)] = entry
            if depth > 0:
                path[depth - 1].children.append(entry)
            path[depth:] = [entry]
        elif found := re.match(r" +<\w+> +DW_AT_(\w+) *: (?:\(.*?\):? )?(.*)", line):
            path[-1].attributes[found[1]] = found[2].strip()
    for entry in entries.values():
        if "type" in entry.attributes:
            entry.type = entries[int(entry.attributes["type"].strip("<>"), 16)]
    return path[0].children


def spell(entry: Entry | None) -> str:
    """Name a type, with each qualifier behind what it qualifies. A structure without a name is spelled out."""
    if entry is None:
        return "void"
    if entry.tag in ("base_type", "typedef"):
        return entry.name
    if entry.tag in KEYWORD:
        fields = "; ".join(f"{child.name} {place(child)}" for child in entry.children if child.tag == "member")
        return f"{KEYWORD[entry.tag]} {entry.name or '{' + fields + '}'}"
    if entry.tag == "array_type":
        return spell(entry.type) + "".join(f"[{bound.number('upper_bound') + 1}]" for bound in entry.children)
    if entry.tag == "subroutine_type":
        return f"{spell(entry.type)} ({', '.join(spell(parameter.type) for parameter in entry.children)})"
    return f"{spell(entry.type)} {'*' if entry.tag == 'pointer_type' else entry.tag.removesuffix('_type')}"


def place(member: Entry) -> str:
    return f"{spell(member.type)} at {member.number('data_member_location')}"


def facts_of_entry(entry: Entry) -> dict[str, str]:
    if entry.tag == "enumeration_type":
        where = f" in enum {entry.name}" if entry.name else ""
        return {"constant " + child.name.removeprefix("MACRO_"): f"{child.number('const_value')}{where}"
                for child in entry.children if "SLOTSHARE_" in child.name}
    if entry.tag == "typedef" and entry.name.startswith("FUNCTION_"):
        return {"function " + entry.name.removeprefix("FUNCTION_"): spell(entry.type)}
    if not entry.name.startswith("slotshare"):
        return {}
    if entry.tag == "typedef":
        return {"type " + entry.name: spell(entry.type)}
    if not entry.children:  # an opaque structure
        return {}
    fields = {f"field {spell(entry)}.{child.name}": place(child) for child in entry.children}
    return {"size " + spell(entry): str(entry.number("byte_size")), **fields}


def facts_of(include: Path, symbols: dict[str, str]) -> dict[str, str]:
    """Return the facts of the headers in include/slotshare, and of a library with these symbols."""
    with tempfile.TemporaryDirectory() as folder:
        source, program = Path(folder, "probe.c"), Path(folder, "probe.o")
        lines = [f"#include <slotshare/{header.name}>" for header in sorted(include.glob("slotshare/*.h"))]
        source.write_text("\n".join(lines) + "\n")

        # Debug information has neither macros nor unused declarations, so declare something for each.
        macros = dict(re.findall(r"(?m)^#define (SLOTSHARE_\w+) ?(.*)", run("gcc", "-E", "-dM", "-I", include, source)))
        numbers = [name for name, body in macros.items() if re.match(r"[-(]*\d", body) and "_VERSION_" not in name]
        lines += [f"enum {{ MACRO_{name} = {name} }};" for name in sorted(numbers)]
        functions = [name for name in symbols if not name.startswith(PRIVATE)]
        functions += re.findall(r"static inline [^(]*\b(slotshare_\w+)\(", run("gcc", "-E", "-I", include, source))
        lines += [f"typedef __typeof__({name}) FUNCTION_{name};" for name in sorted(functions)]
        source.write_text("\n".join(lines) + "\n")
        run("gcc", "-c", "-g", "-fno-eliminate-unused-debug-types", "-I", include, source, "-o", program)
        entries = read_dwarf(program)

    facts = {f"macro {name}": "defined" for name in sorted(macros) if name not in numbers}
    for entry in entries:
        facts |= facts_of_entry(entry)
    return facts | {f"symbol {name}": symbols[name] for name in sorted(symbols)}
