# SPDX-License-Identifier: MIT
"""Refuse an Exim that is too old. It would accept the configuration, and fail only in a delivery."""
import re

from mailserver import UNAVAILABLE, Failure

OLDEST = (4, 96)  # has the ACL condition "seen"


def require_supported(banner: str) -> None:
    """banner: the output of `exim -bV`."""
    found = re.search(r"Exim version (\d+)\.(\d+)", banner)
    if found and (int(found[1]), int(found[2])) < OLDEST:
        raise Failure(UNAVAILABLE, f"this is Exim {found[1]}.{found[2]}, and slotshare needs {OLDEST[0]}.{OLDEST[1]} or later, so "
                                   "nothing is changed. Upgrade Exim, or use the gate: see docs/mta/gate.md")
