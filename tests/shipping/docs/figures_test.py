#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick unsanitized
"""The README and day.svg repeat figures of docs/performance.md, and must agree with its tables."""
import re
import unittest

from kit.paths import SOURCE

README = " ".join((SOURCE / "README.md").read_text(encoding="utf-8").split())
QUICK, ALONE = "slotshare, the quick start", "Postfix alone"


def cells(section, title):
    """Return each row's text in this column of the section's first table."""
    text = (SOURCE / "docs/performance.md").read_text(encoding="utf-8").partition(f"## {section}\n")[2]
    table = re.search(r"(?m)(^\|.*\n)+", text)[0]
    head, _, *rows = ([cell.strip() for cell in line.split("|")] for line in table.splitlines())
    return {row[1].replace("`", ""): row[head.index(title)] for row in rows}


def column(section, title):
    """Return each row's figure in this column, without its range."""
    return {name: float(cell.split()[0].replace("-", "inf")) for name, cell in cells(section, title).items()}


class Figures(unittest.TestCase):
    def test_the_headline_is_that_of_the_day(self):
        deferred = column("What you gain", "deferred by receivers, %")
        self.assertIn(f"deferred {100 * (1 - deferred[QUICK] / deferred[ALONE]):.0f}% less mail", README)

    def test_the_cpu_time_is_that_of_a_member_with_postfix(self):
        idle = column("Sizing a host", "the same in a cluster of three")["Postfix"]
        alone, limited = map(float, cells("Sizing a host", "each message, ms")["Postfix"].split("→"))
        self.assertIn(f"{idle:.0f}% of a core, and {limited - alone:.1f} ms more for each message", README)

    def test_the_use_of_a_limit_is_that_of_the_mail_servers(self):
        used = column("Mail servers", "of what the receiver can take").values()
        self.assertIn(f"reach {100 * min(used):.0f} to {100 * max(used):.0f}%", README)

    def test_the_picture_shows_the_day(self):
        _, *texts = re.findall(r">([^<]+)</text>", (SOURCE / "docs/day.svg").read_text(encoding="utf-8"))
        self.assertEqual(dict(zip(texts[::2], texts[1::2])),
                         {name: f"{percent:.1f}%" for name, percent in column("What you gain", "deferred by receivers, %").items()})


if __name__ == "__main__":
    unittest.main()
