#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Omit one call of the watcher at a time, and expect the seeded day to notice. A new clean-up call is a mutant by itself.

Usage: mutants.py copy FOLDER FILE...   write copies in which $OMIT selects a call
       mutants.py run PROGRAM           try each one
"""
import functools
import os
import re
import subprocess
import sys
from pathlib import Path

from kit.paths import SOURCE

WATCHER = SOURCE / "tools/adapters/postfix/watcher"
# From 1000001 on, a part of the mail is refused. In 9, a delivery hangs. In 28, a next hop is paused.
# In 55 and 69, quotas get capacity just after the watcher has looked.
SEEDS = [1, 2, 3, *range(1000001, 1000009), 1000011, 1000016, 9, 28, 55, 69, *range(4, 301)]
CLEAN_UP = (r"(job_release_slot|job_cancel_slot_requests|job_drop_promise|booking_cancel|booking_keep_quotas|slotshare_queue_cancel)\("
            r"|slotshare_release\(segment.handle, \w+->slot")
# A call, what is put before it, and how the day must fail without it.
KINDS = [
    (rf"(\(void\))?({CLEAN_UP})", "if (!{}) ", ""),
    (r"backlog_saves_capacity_of\(", "!{} && ", "starved"),
    (r"line->hold = \(struct hold\)\{\.at = now\}", "if (!{}) ", "mx.dead.example is called stuck"),
    (r"line->hold = \(struct hold\)\{\.at = now,", "if (!{}) ", "wrong reason"),
    (r"booking_add_to_view\(bound", "if (!{}) ", "loop"),
    (r"note_deliveries\(", "if (!{}) ", "is called stuck"),
    (r"oldest->destination->was_passed = ", "if (!{}) ", "waits behind new mail"),
    (r"lets_newest_pass\(", "!{} && ", "waits behind the campaign"),
    (r"(?<=\|\| )route->probe_may_bounce", "!{} && ", "is the probe"),
    (r"(?<=return )route_find_pace\(route\) != NULL;", "!({} && route->is_paused) && ", "waits behind refused mail"),
    (r"newest->destination == ", "!{} && ", "that does not fit"),
]


def mutate(path):
    """Return the text of the copy, and [(name, call, failure)]."""
    lines, mutants = path.read_text(encoding="utf-8").splitlines(), []
    for index, line in enumerate(lines):
        for pattern, guard, failure in KINDS:
            if line.startswith("    ") and (call := re.search(pattern, line)):
                name = f"{path.name}:{index + 1}"
                lines[index] = line[:call.start()] + guard.format(f'is_omitted("{name}")') + line[call.start():]
                mutants.append((name, line.strip(), failure))
    return "\n".join(lines) + "\n", mutants


@functools.cache
def failure_of(program, name, seed):
    day = subprocess.run([program, str(seed)], env={**os.environ, "OMIT": name}, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                         encoding="utf-8", errors="replace", check=False)
    return day.stdout.splitlines()[0].strip() if day.returncode != 0 else None


def is_caught(program, name, call, expected):
    for seed in SEEDS:
        failure = failure_of(program, name, seed)
        if failure is not None and expected in failure and failure_of(program, "", seed) is None:
            print(f"{name} {call}\n    seed {seed}: {failure}", flush=True)
            return True
    print(f"{name} {call}\n    SURVIVES: remove the call, add a check, or add its file to tests/adapters/postfix/watcher/CMakeLists.txt",
          flush=True)
    return False


def main(command, target, *files):
    if command == "copy":
        for file in files:
            copy = Path(target, file)
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_text(mutate(WATCHER / file)[0], encoding="utf-8")
        return 0

    mutants = [mutant for path in sorted(WATCHER.rglob("*.c")) for mutant in mutate(path)[1]]
    if len({failure for _, _, failure in mutants}) != len(KINDS):
        return "a pattern of KINDS matches no call"
    caught = sum(is_caught(target, *mutant) for mutant in mutants)
    print(f"{caught} of {len(mutants)} mutants were caught")
    return int(caught < len(mutants))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
