#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""slotshare import does ten times the work for ten times the input. Work is counted in executed lines, not in time."""
import sys
import unittest

from kit.support import Case
from test_import import PROGRAM

# The beginning of a file, the part that is repeated with a number for each #, and the end.
SHAPES = {
    "virtual MTAs and domains": (
        "", "<virtual-mta v#>\n<domain *>\nmax-smtp-out 5\n</domain>\n</virtual-mta>\n<domain d#.test>\nmax-smtp-out 7\n</domain>\n", ""),
    "virtual MTAs and queues": (
        "", "<virtual-mta v#>\n</virtual-mta>\n<domain d#.test>\nqueue-to q#\n</domain>\n<domain q#>\nmax-smtp-out 7\n</domain>\n", ""),
    "a cold address": ("<virtual-mta v>\ncold-virtual-mta c\n", "<domain d#.test>\nmax-cold-virtual-mta-msg 10/day\n</domain>\n",
                       "</virtual-mta>\n"),
    "rates of domains": ("Outbound_Throttle_Messages = 5\n", 'Domain "/(^|[.])d#[.]test$/" { Outbound_Throttle_Messages = 7 }\n', ""),
    "rates of groups": ("", "Binding_Group g# { Outbound_Throttle_Messages = 7 Binding a# { } Binding b# { } }\n", ""),
    "hosts": ("", "Host h#.test { Max_Outbound_Connections = 5 }\n", ""),
    "hosts of bindings": ("", "Binding b# { Host h.test { Max_Outbound_Connections = 5 } }\n", ""),
    "providers and sites": (
        "", '[provider."p#"]\nmatch = [{DomainSuffix=".p#.test"}]\nconnection_limit = 4\n["d#.test"]\nconnection_limit = 4\n', ""),
    "a shared limit": ("", '["d#.test"]\nadditional_connection_limits = {all = 5}\n', "")}


class Scale(Case):
    def work(self, shape, count):
        head, part, tail = shape
        path = self.write("source", head + "".join(part.replace("#", str(i)) for i in range(count)) + tail)
        PROGRAM.translate([path])  # compiles the regular expressions
        lines = 0

        def trace(*_):
            nonlocal lines
            lines += 1
            return trace
        sys.settrace(trace)
        try:
            result = PROGRAM.translate([path])
        finally:
            sys.settrace(None)
        self.assertGreaterEqual(len(result.table), count)
        return lines

    def test_work_is_linear(self):
        for name, shape in SHAPES.items():
            with self.subTest(name):
                self.assertLess(self.work(shape, 100), 11 * self.work(shape, 10))


if __name__ == "__main__":
    unittest.main()
