# SPDX-License-Identifier: MIT
"""What the plugin has found in Haraka at its last start: see internals.js, which writes the report."""
from __future__ import annotations

import contextlib
import glob
import hashlib
import json
import os
from typing import NamedTuple

from haraka_gaps import read_ini
from mailserver import read

START_TIME = 19  # among the fields after the program's name


class Findings(NamedTuple):
    problems: list[str]
    warnings: list[str]


def socket_path(folder: str) -> str:
    return read_ini(folder, "slotshare")["main"].get("socket", "/run/slotshare/socket")


def report_path(folder: str) -> str:
    name = hashlib.sha256(os.fsencode(os.path.realpath(folder))).hexdigest()[:16]
    return f"{os.path.dirname(socket_path(folder))}/haraka-{name}.json"


def start_times() -> set[str]:
    """Return those of all processes, as field 22 of proc(5)."""
    found = set()
    for path in glob.glob("/proc/[0-9]*/stat"):
        with contextlib.suppress(OSError, IndexError):  # it has just ended
            found.add(read(path).rpartition(")")[2].split()[START_TIME])
    return found


def is_of_earlier_start(folder: str) -> bool:
    """Return whether the Haraka that has written the report has ended. One that runs has then started without the plugin."""
    try:
        return str(json.loads(read(report_path(folder)))["started"]) not in start_times()
    except (OSError, ValueError, KeyError, TypeError):
        return False


def findings(folder: str) -> Findings:
    """Only for a Haraka that runs."""
    if is_of_earlier_start(folder):
        return Findings([f"the Haraka in {folder} has started without the plugin: restart it"], [])

    directory = os.path.dirname(socket_path(folder))
    try:
        report = json.loads(read(report_path(folder)))
        version, tested, missing, is_untested = report["version"], report["tested"], ", ".join(report["missing"]), report["isUntested"]
    except (OSError, ValueError, KeyError, TypeError):
        return Findings([], [f"the plugin has not reported whether it fits the Haraka in {folder}: restart Haraka, and let it "
                             f"write to {directory}"])

    if missing:
        return Findings([f"all mail waits, because Haraka {version} lacks {missing}, which the plugin needs: install Haraka {tested}, "
                         "or a slotshare that is tested with yours"], [])
    if is_untested:
        return Findings([], [f"Haraka {version} is newer than {tested}, the last that this slotshare is tested with: watch its mail, "
                             f"or install Haraka {tested}"])
    return Findings([], [])
