# SPDX-License-Identifier: MIT
"""Rewrite LLVM 14 text for GenMC. No access to shared memory changes."""
import re
from collections.abc import Iterator

LONG = 4
CAST = re.compile(r"  (%[\w.]+) = bitcast (.*)\* [%@][\w.]+ to i8\*")
CALL = re.compile(r"  call void @llvm\.mem(?:set|cpy)\S*\(i8\* align \d+ (%[\w.]+), "
                  r"(?:i8 0|i8\* align \d+ (.*)), i64 \d+, i1 false\)")


def split(text: str) -> Iterator[str]:
    """Split a list of types at its own commas."""
    depth = start = 0
    for at, letter in enumerate(text + ","):
        depth += (letter in "([{") - (letter in ")]}")
        if letter == "," and depth == 0:
            yield text[start:at].strip()
            start = at + 1


def fields(kind: str, structs: dict[str, str], path: str = "i32 0") -> Iterator[tuple[str, str]]:
    """Yield the type and the indices of each number or pointer in a type."""
    if kind in structs:
        parts = list(split(structs[kind]))
    elif array := re.fullmatch(r"\[(\d+) x (.*)\]", kind):
        padding_or_text = array[2] == "i8"
        parts = [] if padding_or_text or int(array[1]) > LONG else [array[2]] * int(array[1])
    else:
        yield kind, path
        return
    for number, part in enumerate(parts):
        yield from fields(part, structs, f"{path}, i32 {number}")


def split_copies(text: str) -> str:
    """Clear and copy structures field by field, because each address must have one size.

    Leave out long arrays, because each element would be an event in each execution. GenMC reports a
    read of memory that was never written.
    """
    structs = dict(re.findall(r"^(%\S+) = type { (.*) }$", text, re.MULTILINE))
    types: dict[str, str] = {}
    out = []
    for number, line in enumerate(text.splitlines()):
        if line.startswith("define"):
            types = {}
        elif cast := CAST.match(line):
            types[cast[1]] = cast[2]
        call = CALL.match(line)
        known = [types[side] for side in call.groups() if side in types] if call else []
        if call is None or not known:
            out.append(line)
            continue
        whole = max(known, key=lambda kind: kind in structs)
        for index, (kind, path) in enumerate(fields(whole, structs)):
            name, value = f"%field.{number}.{index}", "zeroinitializer"
            for side, pointer in (("to", call[1]), ("from", call[2])):
                if pointer is not None:
                    out += [f"  {name}.{side}.all = bitcast i8* {pointer} to {whole}*",
                            (f"  {name}.{side} = getelementptr {whole}, {whole}* "
                             f"{name}.{side}.all, {path}")]
            if call[2] is not None:
                out.append(f"  {name} = load {kind}, {kind}* {name}.from")
                value = name
            out.append(f"  store {kind} {value}, {kind}* {name}.to")
    return "\n".join(out)


def keep_frames(text: str) -> str:
    """Put local variables on the heap for good, because GenMC 0.10.3 takes some for freed."""
    def allocate(found: re.Match[str]) -> str:
        name, kind, place = found[1], found[2], f"%frame.{found.start()}"
        size = f"ptrtoint ({kind}* getelementptr ({kind}, {kind}* null, i32 1) to i64)"
        return (f"  {place} = call i8* @__VERIFIER_malloc(i64 {size})\n"
                f"  {name} = bitcast i8* {place} to {kind}*")
    return (re.sub(r"^  (%\S+) = alloca (.*), align \d+$", allocate, text, flags=re.MULTILINE)
            + "declare i8* @__VERIFIER_malloc(i64)\n")
