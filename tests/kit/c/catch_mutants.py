#!/usr/bin/python3
# SPDX-License-Identifier: MIT
"""Make each mistake of a mutants.diff, and expect one of the tests to fail. Usage: catch_mutants.py EDITS PROGRAM..."""
import os
import re
import subprocess
import sys
from pathlib import Path


def all_pass(mutant):
    return all(subprocess.run([program], env={**os.environ, "OMIT": mutant}, capture_output=True, check=False).returncode == 0
               for program in sys.argv[2:])


def main():
    if not all_pass(""):
        return "the tests fail without a mutant"
    names = re.findall(r"MUTANT\((\w+)\)", Path(sys.argv[1]).read_text(encoding="utf-8"))
    survivors = list(filter(all_pass, names))
    print(f"{len(names) - len(survivors)} of {len(names)} mutants were caught")
    return f"these survive: {' '.join(survivors)}" if survivors else 0


if __name__ == "__main__":
    sys.exit(main())
