#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick unsanitized
"""The table in docs/guarantees.md says of each holder what its class of the contract declares, and what the cases of that verify."""
import re
import unittest

from kit.paths import SOURCE
import libraries_test
import services_test

PAGE = SOURCE / "docs/guarantees.md"
GRADES = ["absent", "approximate", "exact"]
HOLDERS = {"Postfix": [services_test.Watcher], "the socket protocol": [services_test.Socket],
           "the gate": [services_test.Gate, services_test.Relay], "`smtp.h`": [libraries_test.C], "Python": [libraries_test.Python],
           "the preloaded library": [libraries_test.Preload]}
# The contract has no Sender for these. All but the last are clients of the socket service, and each has tests of its own.
OTHERS = {"Exim", "Haraka", "KumoMTA", "Node", "`slotshare run`"}


def read_table(has_tls):
    """Return the grades by way and column. A cell is GRADE, or "GRADE (TLS: GRADE)"."""
    section = PAGE.read_text(encoding="utf-8").partition("## What each way of connecting gives\n")[2].partition("\n## ")[0]
    head, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in section.splitlines() if line.startswith("|"))
    table = {}
    for ways, *cells in rows:
        grades = [re.fullmatch(r"(\w+)(?: \(TLS: (\w+)\))?", cell).groups() for cell in cells]
        for way in re.sub(r"\[(.*?)\]\(.*?\)", r"\1", ways).split(", "):
            table[way] = {column: tls if has_tls and tls else plain for column, (plain, tls) in zip(head[1:], grades, strict=True)}
    return table


def declared(holder, has_tls):
    is_blind = has_tls and not holder.sees_inside_tls
    counts = "approximate" if is_blind or holder.counts_connection_as_message else "exact"
    return {"connections": "exact", "messages": counts, "recipients": counts, "senders": "exact" if holder.knows_senders else "absent",
            "learning": "approximate" if is_blind else "exact",  # it still reads the greeting
            "alarms": "exact" if holder.reports_outcomes else "absent"}


class Table(unittest.TestCase):
    def test_each_way_has_a_grade_in_each_column(self):
        for table in read_table(False), read_table(True):
            self.assertEqual(set(table), {*HOLDERS, *OTHERS})
            self.assertEqual({grade for row in table.values() for grade in row.values()}, set(GRADES))

    def test_the_cells_are_those_of_the_contract(self):
        for has_tls in False, True:
            for way, holders in HOLDERS.items():
                row = read_table(has_tls)[way]
                has_queue = row.pop("queue") != "absent"
                for holder in holders:
                    with self.subTest(holder.__name__, has_tls=has_tls):
                        self.assertEqual((row, has_queue), (declared(holder, has_tls), holder.reports_queue))


if __name__ == "__main__":
    unittest.main()
