#!/usr/bin/python3
# SPDX-License-Identifier: MIT
"""Copy sources, and make mistakes in the copies, for tests that must notice them.

Usage: mutate.py EDITS SOURCE_FOLDER COPY_FOLDER FILE...

EDITS is like a patch without line numbers: "--- FILE", and for each edit "@@" and its lines. Those
with "-" are replaced by those with "+", and those with a space only show the place. The place must
occur exactly once in the file.
"""
import os
import sys


def read(path):
    with open(path, encoding="utf-8") as text:
        return text.read()


def edits_of(path):
    """Yield (line number, file, text before, text after) for each edit."""
    name, start, before, after = None, 0, "", ""
    for number, line in enumerate(read(path).splitlines(keepends=True) + ["@@"], 1):
        if line.startswith(("---", "@@")):
            if before or after:
                yield start, name, before, after
            name = line[3:].strip() if line.startswith("---") else name
            start, before, after = number, "", ""
        elif line[0] != "#":
            before += line[1:] if line[0] in " -" else ""
            after += line[1:] if line[0] in " +" else ""


def main():
    edits, source, copy, *files = sys.argv[1:]
    texts = {name: read(os.path.join(source, name)) for name in files}
    for number, name, before, after in edits_of(edits):
        found = ("\n" + texts.get(name, "")).count("\n" + before)
        if found != 1:
            sys.exit(f"{edits}:{number}: this is {found} times in {name}, not once:\n{before}")
        texts[name] = ("\n" + texts[name]).replace("\n" + before, "\n" + after)[1:]
    for name, text in texts.items():
        path = os.path.join(copy, name)
        if not os.path.exists(path) or read(path) != text:  # compile only what has changed
            os.makedirs(os.path.dirname(path), exist_ok=True)
            with open(path, "w", encoding="utf-8") as out:
                out.write(text)


if __name__ == "__main__":
    main()
