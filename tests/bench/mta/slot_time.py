# SPDX-License-Identifier: MIT
"""Where the time of the slots goes: by the receiver's record of its connections, and by samples of the segments."""

import collections
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass
from types import TracebackType
from typing import Self

import slotshare

SAMPLE_SECONDS = 0.017
# The first ones are the phases of a connection in receiver.py.
PARTS = {
    "message": "receiver: a message",
    "ehlo": "receiver: EHLO",
    "closing": "receiver: closes",
    "open": "open, until EHLO",
    "handshake": "STARTTLS, until the next EHLO",
    "commands": "commands and data of a message",
    "idle": "open, after a message",
    "held": "slot held, no connection",
    "wanted": "slot free, a sender waits",
    "free": "slot free, no sender waits"}


class Sampler:
    """Reads the counter of a host in all segments, until its `with` block ends."""

    def __init__(self, directories: Sequence[str], host: str) -> None:
        self.segments = [slotshare.Segment(directory=directory, read_only=True) for directory in directories]
        self.host = host
        self.samples: list[tuple[float, int, bool]] = []  # when, slots in use, whether a sender waits
        self.ended = threading.Event()
        self.thread = threading.Thread(target=self.sample)

    def sample(self) -> None:
        while self.segments and not self.ended.wait(SAMPLE_SECONDS):
            counters = [segment.explain(host=self.host).counter[0] for segment in self.segments]
            self.samples.append((time.monotonic(), sum(c.in_use for c in counters), any(c.waiting for c in counters)))

    def __enter__(self) -> Self:
        self.thread.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.ended.set()
        self.thread.join()
        for segment in self.segments:
            segment.close()


@dataclass
class Use:
    """From the first connection until the receiver has accepted the last message."""

    seconds: float
    connections: int
    phases: dict[str, float]  # the mean seconds that a connection spends in each
    most: int  # open at once, by the receiver's own count
    percent: dict[str, float]  # of the time of all slots, for each of PARTS; empty without samples


def analyse(record: str, samples: Sequence[tuple[float, int, bool]], limit: int) -> Use:
    """record: the file that receiver.py has written"""
    with open(record, encoding="ascii") as file:
        events = [(float(at), connection, phase) for at, connection, phase in map(str.split, file)]
    begin, end = events[0][0], max(at for at, _, phase in events if phase == "idle")
    spent: dict[str, float] = collections.defaultdict(float)
    present: dict[str, tuple[str, float]] = {}
    most = 0
    for at, connection, phase in events:
        before, since = present.pop(connection, (phase, at))
        spent[before] += min(at, end) - min(since, end)
        if phase != "closed":
            present[connection] = phase, at
        most = max(most, len(present))
    for phase, since in present.values():
        spent[phase] += end - min(since, end)
    connected, connections = sum(spent.values()), sum(phase == "open" for _, _, phase in events)
    phases = {phase: seconds / connections for phase, seconds in spent.items()}
    samples = [sample for sample in samples if begin <= sample[0] <= end]
    for _, in_use, waits in samples:
        spent["held"] += in_use * (end - begin) / len(samples)
        spent["wanted" if waits else "free"] += (limit - in_use) * (end - begin) / len(samples)
    spent["held"] -= connected
    return Use(end - begin, connections, phases, most,
               {part: 100 * spent[part] / (limit * (end - begin)) for part in PARTS if samples})
