#!/usr/bin/env python3
# SPDX-License-Identifier: MIT
"""Usage: one_command.py <compile_commands.json

Print a compilation database with one command for each file. clang-tidy checks a file once for each of its commands, and
many files are in several targets. A further command stays if it defines a macro that an #if of the file tests."""
import json
import re
import sys
from pathlib import Path


def tested_macros(entry):
    path = Path(entry["file"])
    conditions = re.findall(r"(?m)^\s*#\s*(?:el)?if.*", path.read_text(encoding="utf-8")) if path.exists() else []
    return frozenset(re.findall(r" -D(\w+)", entry["command"])) & set(re.findall(r"\w+", " ".join(conditions)))


kept = {}
for entry in sorted(json.load(sys.stdin), key=lambda entry: len(re.findall(r" -(D|include )", entry["command"]))):
    kept.setdefault((entry["file"], tested_macros(entry)), entry)
json.dump(list(kept.values()), sys.stdout)
