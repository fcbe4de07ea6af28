#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""Build the site strictly. MkDocs makes other anchors than a forge in some cases, and does not check them, so follow each link."""
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from kit.paths import SOURCE


class Site(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.site = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="slotshare-site-")))
        subprocess.run(["mkdocs", "build", "--strict", "--site-dir", cls.site], cwd=SOURCE, check=True,
                       env={**os.environ, "PYTHONDONTWRITEBYTECODE": "1"})
        cls.pages = {page: page.read_text() for page in cls.site.rglob("*.html") if page.name != "404.html"}

    def test_each_page_can_be_reached(self):
        pages = [page.relative_to(SOURCE) for page in SOURCE.glob("docs/**/*.md")]
        self.assertGreater(len(pages), 25)
        self.assertEqual([page for page in pages if self.site / page.with_suffix(".html") not in self.pages], [], "add these to mkdocs.yml")

    def test_links(self):
        self.assertGreater(len(self.pages), 25)
        for page, text in self.pages.items():
            for path, anchor in re.findall(r'<(?:a|img) [^>]*?(?:href|src)="([^"#:]*)(?:#([^"]*))?"', text):
                target = Path(os.path.normpath(page.parent / path)) if path else page
                self.assertTrue(target.exists(), f"{page}: {path}")
                self.assertTrue(not anchor or f'id="{anchor}"' in self.pages[target], f"{page}: {path}#{anchor}")

    def test_the_search_knows_the_options(self):
        index = json.loads((self.site / "search/search_index.json").read_text())
        self.assertIn("docs/reference/configuration.html#count_per", [entry["location"] for entry in index["docs"]])


if __name__ == "__main__":
    if shutil.which("mkdocs") is None:
        print("skipped: mkdocs is not installed")
        sys.exit(77)
    unittest.main()
