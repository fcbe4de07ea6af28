# SPDX-License-Identifier: MIT
"""A stand-in for a holder that reports its queue, in the format of shm/monitor/mail/report.c."""
import contextlib
import fcntl
import json
import time
from collections.abc import Iterator


@contextlib.contextmanager
def reporting(segment: str, *limits: dict[str, object], number: int = 0, **fields: object) -> Iterator[None]:
    """segment: its path without the ending"""
    with open(f"{segment}.report-0-{number}", "w", encoding="utf-8") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        # From the future, so that it does not go stale on a busy machine.
        json.dump({"format": 1, "server": "Postfix", "time": int(time.time()) + 3600, "listed": True, "limits": limits, **fields}, file)
        file.flush()
        yield
