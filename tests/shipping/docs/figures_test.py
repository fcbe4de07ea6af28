#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick unsanitized
"""The README and its picture repeat figures of docs/performance.md, and must agree with its tables."""
import re
import unittest

from kit.paths import SOURCE

README = " ".join((SOURCE / "README.md").read_text(encoding="utf-8").split())
QUICK, ALONE, TUNED = "slotshare, the quick start", "Postfix alone", "Postfix, tuned with a delay of 1 s"


def column(section, title):
    """Return each row's figure in this column, without its range."""
    text = (SOURCE / "docs/performance.md").read_text(encoding="utf-8").partition(f"## {section}\n")[2].partition("\n## ")[0]
    head, _, *rows = ([cell.strip() for cell in line.split("|")] for line in text.splitlines() if line.startswith("|"))
    return {row[1].replace("`", ""): float(row[head.index(title)].split()[0].replace("-", "inf")) for row in rows}


class Figures(unittest.TestCase):
    def test_the_headline_is_that_of_the_day(self):
        deferred, seconds = column("What you gain", "deferred by receivers, %"), column("What you gain", "90%, s")
        self.assertIn(f"deferred {deferred[QUICK]:.0f}% of the mail", README)
        self.assertIn(f" {deferred[ALONE]:.0f}% with Postfix alone", README)
        self.assertIn(f"had {deferred[TUNED]:.0f}% deferred", README)
        self.assertIn(f"needed {seconds[TUNED] / 60:.0f} minutes instead of {seconds[QUICK] / 60:.0f} to deliver 90%", README)

    def test_the_headline_has_the_time_for_95_percent(self):
        seconds = column("What you gain", "95%, s")
        for variant in QUICK, TUNED:
            self.assertIn(f"For 95%, both took {seconds[variant] / 60:.0f} minutes", README)

    def test_the_cpu_time_is_that_of_the_day(self):
        self.assertIn(f" {column('What you gain', 'bridge and watcher, % of a core')[QUICK]:.1f}% of a core", README)

    def test_the_use_of_a_limit_is_that_of_the_mail_servers(self):
        used = column("Mail servers", "of what the receiver can take").values()
        self.assertIn(f"reach {100 * min(used):.0f} to {100 * max(used):.0f}%", README)

    def test_the_picture_shows_the_day(self):
        _, *texts = re.findall(r">([^<]+)</text>", (SOURCE / "docs/day.svg").read_text(encoding="utf-8"))
        self.assertEqual(dict(zip(texts[::2], texts[1::2])),
                         {name: f"{percent:.1f}%" for name, percent in column("What you gain", "deferred by receivers, %").items()})


if __name__ == "__main__":
    unittest.main()
