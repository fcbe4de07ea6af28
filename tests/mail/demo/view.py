# SPDX-License-Identifier: MIT
"""How the demo shows itself: a table that is redrawn on a terminal, plain lines elsewhere."""

import shutil
import sys

import plan

PLAIN_EVERY = 5.0  # seconds between two lines of numbers


class View:
    """Prints events as they happen, and the numbers below them."""

    def __init__(self):
        self.live = sys.stdout.isatty()
        self.drawn = 0
        self.last_line = None

    def event(self, seconds, text):
        """Something that happened, once."""
        self._erase()
        print(f"{seconds:6.1f} s  {text}", flush=True)

    def numbers(self, seconds, counts, arrived):
        """counts: name -> (now, most, highest, over)"""
        if self.live:
            lines = table(counts)
            self._erase()
            lines.append(f"{seconds:6.1f} s  messages arrived: {arrived}")
            width = shutil.get_terminal_size().columns - 1
            sys.stdout.write("".join(line[:width] + "\n" for line in lines))
            sys.stdout.flush()
            self.drawn = len(lines)
        elif self.last_line is None or seconds - self.last_line >= PLAIN_EVERY:
            self.last_line = seconds
            print(f"{seconds:6.1f} s  {summary(counts)}, {arrived} messages arrived", flush=True)

    def _erase(self):
        if self.drawn:
            sys.stdout.write(f"\x1b[{self.drawn}A\x1b[J")
            self.drawn = 0


def summary(counts):
    """One line without the names of the limits."""
    full = sum(counts[c.name][0] >= c.limit for c in plan.COUNTERS)
    open_now = [sum(counts[f"{c.name}@{node}"][0] for c in plan.SCOPES) for node in plan.NODES]
    nodes = ", ".join(f"{node} {count}" for node, count in zip(plan.NODES, open_now))
    return f"{sum(open_now)} connections ({nodes}), {full} of {len(plan.COUNTERS)} limits full"


def bar(counts, counter):
    """One place for each connection that the limit allows: the number of the node that has it."""
    taken = "".join(node[-1] * counts[f"{counter.name}@{node}"][0] for node in plan.NODES)
    return taken.ljust(counter.limit, "\u00b7")


def table(counts):
    """The live table."""
    lines = ["", f"{'limit':34} open highest  connections, by node"]
    for counter in plan.COUNTERS:
        now, _, highest, over = counts[counter.name]
        lines.append(f"{counter.name:34} {f'{now}/{counter.limit}':>5} {highest:6}  "
                     f"{bar(counts, counter)}{'   OVER' if over else ''}")
    return lines
