# SPDX-License-Identifier: MIT
"""What the plugin has found in Haraka at its last start: see internals.js, which writes the report."""
from __future__ import annotations

import hashlib
import json
import os
from typing import NamedTuple

from haraka_gaps import read_ini
from mailserver import read

PARENT, START_TIME = 1, 19  # in stat_fields()


class Findings(NamedTuple):
    problems: list[str]
    warnings: list[str]


def socket_path(folder: str) -> str:
    return read_ini(folder, "slotshare")["main"].get("socket", "/run/slotshare/socket")


def report_path(folder: str) -> str:
    name = hashlib.sha256(os.fsencode(os.path.realpath(folder))).hexdigest()[:16]
    return f"{os.path.dirname(socket_path(folder))}/haraka-{name}.json"


def stat_fields(pid: str) -> list[str]:
    """Return those of /proc/PID/stat after the program's name."""
    return read(f"/proc/{pid}/stat").rpartition(")")[2].split()


def is_of_earlier_start(folder: str, pid: str) -> bool:
    """Return whether the Haraka with this process has started without the plugin, after a start with it."""
    try:
        started = json.loads(read(report_path(folder)))["started"]
        own = stat_fields(pid)
        return str(started) not in (own[START_TIME], *stat_fields(own[PARENT])[START_TIME:START_TIME + 1])
    except (OSError, ValueError, LookupError, TypeError):
        return False


def findings(folder: str, pid: str) -> Findings:
    """pid: a process of that Haraka"""
    if is_of_earlier_start(folder, pid):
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
