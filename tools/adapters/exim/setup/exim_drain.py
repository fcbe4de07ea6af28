# SPDX-License-Identifier: MIT
"""The timer `drain` of a cluster with Exim. After that time, the others use the slots of a host that has fallen silent. Nothing ends
Exim's connections, because that could double mail, so the timer must outlast them."""
from __future__ import annotations

import limit_gaps

REPLY_WAIT_S = 600  # Exim's default of final_timeout
CHOSEN_S = 900  # that, and the default of command_timeout


def problems(config: str) -> list[str]:
    limits = limit_gaps.load(config)
    if limits is None or not limits.is_cluster or limits.drain_s >= REPLY_WAIT_S:
        return []
    return [f"Exim can wait {REPLY_WAIT_S // 60} minutes for a slow receiver, but the cluster has drain = {limits.drain_s:g}, so it can "
            f"exceed a limit while this host is cut off: set drain = {CHOSEN_S} in [cluster] on the host where you edit "
            "the limits, and run there:\n    sudo slotshare reload --all"]
