# SPDX-License-Identifier: MIT
"""What the plugin has found in Haraka at its last start: see internals.js, which writes the report."""
from __future__ import annotations

import hashlib
import json
import os
from typing import NamedTuple

from haraka_gaps import read_ini
from mailserver import read


class Findings(NamedTuple):
    problems: list[str]
    warnings: list[str]


def socket_path(folder: str) -> str:
    return read_ini(folder, "slotshare")["main"].get("socket", "/run/slotshare/socket")


def findings(folder: str) -> Findings:
    """Only for a Haraka that runs."""
    name = hashlib.sha256(os.fsencode(os.path.realpath(folder))).hexdigest()[:16]
    directory = os.path.dirname(socket_path(folder))
    try:
        report = json.loads(read(f"{directory}/haraka-{name}.json"))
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
