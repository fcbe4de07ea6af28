#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""The man pages describe all options, functions and events, and man prints no warning for them."""
import glob
import os
import re
import shutil
import subprocess
import unittest

SOURCE = os.environ["SLOTSHARE_SOURCE"]
BUILD = os.environ["SLOTSHARE_BUILD"]


def read(*path):
    with open(os.path.join(SOURCE, *path), encoding="utf-8") as text:
        return text.read()


def page(name):
    return read("docs", "man", name).replace("\\-", "-").replace("\\(dq", '"')


class Pages(unittest.TestCase):
    def test_every_option_of_the_configuration(self):
        options = re.findall(r'^    \{"([a-z_]+)", [A-Z]', read("conf", "parse", "options.c"), re.MULTILINE)
        options += re.findall(r'^#define OPTION_\w+ "(\w+)"', read("conf", "base", "option_table.h"), re.MULTILINE)
        self.assertGreater(len(options), 15)
        told = read(BUILD, "docs", "man", "slotshare.ini.5")
        for option in options:
            self.assertTrue(re.search(rf"(?m)^\.B {option}\b", told),
                            f"docs/reference/configuration.md does not describe {option}")

    def test_every_function(self):
        functions = set()
        for header in glob.glob(os.path.join(SOURCE, "include", "slotshare", "*.h")):
            with open(header, encoding="utf-8") as text:
                functions |= set(re.findall(r"SLOTSHARE_API [a-z_ *]*?\*?(slotshare_\w+)\(",
                                            text.read()))
        self.assertGreater(len(functions), 20)
        told = page("libslotshare.3")
        for function in sorted(functions):
            self.assertTrue(re.search(rf"\b{function}\b", told),
                            f"docs/man/libslotshare.3 does not mention {function}()")

    def test_every_event_of_the_log(self):
        events = set()
        for name in glob.glob(os.path.join(SOURCE, "bridge", "**", "*.c"), recursive=True):
            with open(name, encoding="utf-8") as source:
                text = source.read()
            for call in re.findall(r"log_(?:event|begin|config|member)\(([^;]*);", text):
                first = re.match(r'(?![^"]*\bevent,)[^"\[]*"([a-z_]+)"(?:\s*:\s*"([a-z_]+)")?', call)
                events |= {event for event in first.groups() if event} if first else set()
            events |= set(re.findall(r'\[RELOAD_\w+\] = "(config_[a-z_]+)"', text))
        self.assertGreater(len(events), 30)
        told = read("docs", "reference", "messages.md")
        for event in sorted(events):
            self.assertIn(f"`{event}`", told, "docs/reference/messages.md does not mention it")

    def test_sound(self):
        pages = glob.glob(os.path.join(SOURCE, "docs", "man", "*.[0-9]"))
        pages += glob.glob(os.path.join(BUILD, "docs", "man", "**", "*.[0-9]"), recursive=True)
        if shutil.which("man") is None:
            self.skipTest("man is not installed")
        for name in pages:
            seen = subprocess.run(["man", "--warnings", "-l", name], check=True, text=True,
                                  capture_output=True, env={**os.environ, "MANPAGER": "cat"})
            self.assertEqual(seen.stderr, "", name)
            self.assertIn("SEE ALSO", seen.stdout, name)
            self.assertNotIn(BUILD, seen.stdout, name)


if __name__ == "__main__":
    unittest.main()
