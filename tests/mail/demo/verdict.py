# SPDX-License-Identifier: MIT
"""The results of the demo: the table at its end, and the exit status."""

import plan

USUAL = 30  # seconds: on a machine that is not busy, everything happens within them


def read_log(path):
    """Return the lines of a log of messages as {ID: (second word, third word)}, and their number."""
    entries, lines = {}, 0
    try:
        with open(path, encoding="ascii") as log:
            for line in log:
                identity, *rest = line.split()
                entries[identity] = tuple(rest)
                lines += 1
    except FileNotFoundError:
        pass
    return entries, lines


class Verdict:
    """Prints the results, and collects the failures, what did not happen, and what only took longer."""

    def __init__(self):
        self.wrong = []
        self.missed = []
        self.late = []

    def require(self, good, complaint):
        if not good:
            self.wrong.append(complaint)

    def limits(self, counts, looks, longest_ms):
        print(f"\nThe witness counted the connections {looks} times, at most {longest_ms:.0f} ms apart.\n")
        print(f"{'counter':34} {'scope':15} {'limit':>5} {'highest seen':>12}   verdict")
        for counter in plan.COUNTERS:
            _, _, highest, over = counts[counter.name]
            good = highest <= counter.limit and over == 0
            word = "never over" if good else f"OVER in {over} looks"
            word += "" if highest < counter.limit else ", fully used" if good else ""
            print(f"{counter.name:34} {counter.scope:15} {counter.limit:5} {highest:12}   {word}")
            self.require(good, f"{counter.name}: {highest} connections, limit {counter.limit}")
            self.require(highest > 0, f"{counter.name}: no connection was ever seen")

    def messages(self, nodes, receiver_log):
        """Every message that a worker reported as delivered must have arrived, once."""
        arrived, lines = read_log(receiver_log)
        reported = {}
        for node in nodes:
            entries, _ = read_log(node.delivered)
            reported.update(entries)
        missing = reported.keys() - arrived.keys()
        astray = [i for i in reported.keys() & arrived.keys() if reported[i][1] != arrived[i][0]]
        totals = [t for node in nodes for t in node.totals]
        print(f"\nMessages: {len(arrived)} arrived. Workers reported {len(reported)} as delivered; {len(missing)} of these "
              f"are missing, and {lines - len(arrived)} arrived twice.\nFor "
              f"{len(arrived.keys() - reported.keys())} messages, the worker was killed before it could report them.")
        print(f"Workers, without those of the lost node: {sum(t['connections'] for t in totals)} connections, "
              f"{sum(t['failed'] for t in totals)} failures, {sum(t['refused'] for t in totals)} times no free slot.")
        self.require(arrived, "no message arrived")
        self.require(not missing, f"{len(missing)} messages were reported as delivered but did "
                                  "not arrive")
        self.require(not astray, f"{len(astray)} messages arrived at another host than reported")
        self.require(lines == len(arrived), f"{lines - len(arrived)} messages arrived twice")
        for total in totals:
            self.require(total["failed"] == 0 or total["binding"] in plan.TOO_HIGH.bindings,
                         f"{total['name']}: {total['failed']} failures{total['complaints']}")

    def times(self, measured):
        """measured: [(what, seconds; None: never)]"""
        print("\nTimes until the witness saw the effect:")
        for what, seconds in measured:
            if seconds is None:
                self.missed.append(what)
            elif seconds > USUAL:
                self.late.append(f"{what}: {seconds:.0f} s")
            print(f"  {'%6.2f s' % seconds if seconds is not None else '   never'}  {what}")

    def end(self):
        """Print the last word. Returns the exit status."""
        print()
        for complaint in self.wrong:
            print(f"WRONG: {complaint}")
        for text in self.late:
            print(f"this took longer than {USUAL} s, as on a busy machine: {text}")
        for what in self.missed:
            print(f"the demo gave up waiting for this: {what}")
        kept = "every limit was kept, every message is accounted for"
        if self.missed:
            kept += ", but not everything happened in time; if the machine is busy, try again later"
        print("VERDICT: " + ("not as promised" if self.wrong else kept))
        return 1 if self.wrong or self.missed else 0
