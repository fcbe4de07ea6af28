#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Check the pages of docs/: configuration files must be valid, and links must lead somewhere. examples_test.py runs the commands."""
import functools
import glob
import json
import os
import re
import subprocess
import tempfile
import unittest

SOURCE = os.environ["SLOTSHARE_SOURCE"]
BUILD = os.environ["SLOTSHARE_BUILD"]
DOCS = os.path.join(SOURCE, "docs")
README = "../README.md"
PAGES = [README, *glob.glob("**/*.md", root_dir=DOCS, recursive=True)]
BLOCK = re.compile(r"^(?:<!-- file: (\S+) -->\n)?```(\w+)\n(.*?)^```$", re.M | re.S)

def read(name):
    with open(os.path.join(DOCS, name), encoding="utf-8") as page:
        return page.read()

def headings(path):
    """Return the headings in the form of links."""
    with open(path, encoding="utf-8") as page:
        return [re.sub(r"[^\w -]", "", line.strip("# \n").lower()).replace(" ", "-")
                for line in page if line.startswith("#")]

class Docs(unittest.TestCase):
    def test_configurations(self):
        """Check every configuration, even if no command of the page reads it. Certificates can be missing."""
        with tempfile.TemporaryDirectory(prefix="slotshare-docs-") as folder:
            for page in PAGES:
                for _, kind, text in (m.groups() for m in BLOCK.finditer(read(page))):
                    if kind != "ini":
                        continue
                    path = os.path.join(folder, "test.ini")
                    with open(path, "w", encoding="utf-8") as out:
                        out.write(text)
                    done = subprocess.run([os.path.join(BUILD, "bin", "slotshare"), "check", path],
                                          capture_output=True, text=True, check=False)
                    self.assertEqual(done.returncode, 0, done.stderr + text)
                    if page == "recipes.md":
                        about_this_host = r".*(does not exist|unless slotshare-bridge runs) on this host.*\n"
                        self.assertEqual(re.sub(about_this_host, "", done.stderr), "", text)

    def test_the_example_file(self):
        """It must load on a single host, as it is and with each option that it has as a comment."""
        text = read("../conf/slotshare.ini.example")
        for variant, limits in (text, "1 limit"), (re.sub(r"(?m)^;(?=\S)", "", text), "3 limits"):
            with tempfile.NamedTemporaryFile("w", suffix=".ini") as file:
                file.write(variant), file.flush()
                done = subprocess.run([os.path.join(BUILD, "bin", "slotshare"), "check", file.name],
                                      capture_output=True, text=True, check=False)
            self.assertEqual((done.returncode, done.stderr), (0, ""))
            self.assertIn(f"good: {limits}", done.stdout)

    def test_limits_for_large_receivers(self):
        done = subprocess.run([os.path.join(BUILD, "bin", "slotshare"), "check",
                               os.path.join(SOURCE, "conf", "providers.ini.example")],
                              capture_output=True, text=True, check=False)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        for host, limit in ("mx1.smtp.goog", 5), ("mx.unknown.example", 20), ("mx1.comcast.net", 25):
            found = subprocess.run([os.path.join(BUILD, "bin", "slotshare"), "explain", "--config", done.args[-1], "--json",
                                    "--binding", "a", "--domain", "d.example", "--host", host], capture_output=True, check=False)
            limits = [counter["limit"] for counter in json.loads(found.stdout)["counters"]]
            self.assertEqual(min(number for number in limits if number not in (None, -1)), limit, host)

    def test_no_example_weakens_a_shipped_limit(self):
        """Paste each configuration of the guides after `providers on`, and ask about each provider and each receiver that it names."""
        folder = self.enterContext(tempfile.TemporaryDirectory(prefix="slotshare-docs-"))
        os.mkdir(f"{folder}/slotshare.ini.d")
        providers = read("../conf/providers.ini.example")
        with open(f"{folder}/slotshare.ini.d/providers.ini", "w", encoding="utf-8") as file:
            file.write(providers)

        def receivers(text):
            lists = re.findall(r'(?m)^(?:hosts = |domains = |\[host "|\[domain ")([^";\n]*)', text)
            return {name.replace("*", "mx").lstrip("!") for names in lists for name in names.split()}

        @functools.cache
        def enforced(text, host):
            with open(f"{folder}/slotshare.ini", "w", encoding="utf-8") as file:
                file.write(text)
            answer = subprocess.check_output([os.path.join(BUILD, "bin", "slotshare"), "explain", "--json", "--config", file.name,
                                              "--address", "198.51.100.1", "--domain", host, "--host", host])
            return [counter for counter in json.loads(answer)["counters"] if counter["limit"] not in (None, -1) and not counter["observed"]]

        def is_as_tight(own, shipped, is_named):
            """A count for each MX host, in place of one for each domain, multiplies the limit, unless it is for one named host."""
            is_split_further = not set(own["counter"].split(",")) <= set(shipped["counter"].split(","))
            return own["option"] == shipped["option"] and own["limit"] <= shipped["limit"] and (is_named or not is_split_further)

        guides = [page for page in PAGES if not page.startswith(("reference/", "internals/"))]
        examples = [(page, text) for page in guides + glob.glob("../tools/adapters/*/README.md", root_dir=DOCS)
                    for _, kind, text in BLOCK.findall(read(page)) if kind == "ini"]
        self.assertGreater(len(examples), 25)
        for page, text in examples:
            with self.subTest(page=page, text=text):
                for host in sorted(receivers(providers + text) | {"mx.unknown.example"}):
                    self.assertTrue(enforced("; nothing\n", host), host)
                    for shipped in enforced("; nothing\n", host):
                        self.assertTrue(any(is_as_tight(own, shipped, f'[host "{host}"]' in text) for own in enforced(text, host)),
                                        f"{host} loses {shipped['counter']}")

    def test_no_recipe_multiplies_the_limit_of_an_address(self):
        """The recipes for customers and for priority, together. With count_per = binding instead, `check` warns."""
        blocks = dict(re.findall(r"<!-- file: (\S+) -->\n```ini\n(.*?)```", read("recipes.md"), re.S))
        text = blocks["orange.ini"] + "[node]\nfollow = yes\n" + blocks["customers.ini"] + blocks["first.ini"] + "first = password-*\n"
        with tempfile.NamedTemporaryFile("w", suffix=".ini") as file:
            def run(text, command, *words):
                file.truncate(0), file.seek(0), file.write(text), file.flush()
                return subprocess.run([os.path.join(BUILD, "bin", "slotshare"), command, *words, file.name],
                                      capture_output=True, text=True, check=True)
            counters = {counter["counter"] for binding in ("smtp", "password-1", "cust-a") for sender in ("bob", "login@shop.example")
                        for counter in json.loads(run(text, "explain", "--json", "--binding", binding, "--sender", sender, "--host",
                                                      "smtp-in.orange.fr", "--config").stdout)["counters"] if counter["limit"] == 2}
            self.assertEqual(len(counters), 1, counters)
            self.assertEqual(run(text, "check").stderr, "")
            self.assertRegex(run(text.replace("= address", "= binding"), "check").stderr,
                             r'Write count_per = address in .*\[limit "orange"\]')

    def test_messages_are_those_of_the_programs(self):
        """Every message in the first column of reference/messages.md must be in a program."""
        said = []
        for folder in ("bridge", "conf", "shm", "tools"):
            for place, _, files in os.walk(os.path.join(SOURCE, folder)):
                for file in files:
                    if file.endswith(".c"):
                        with open(os.path.join(place, file), encoding="utf-8") as text:
                            said.append(re.sub(r'"\s*"', "", text.read()))
        said = "\n".join(said)
        symptoms = "\n".join(line.split("|")[1] for line in read("reference/messages.md").splitlines()
                             if line.startswith("|"))
        quoted = re.findall(r'"([^"]+)"', symptoms)
        self.assertGreater(len(quoted), 20)
        for piece in (p.strip() for text in quoted for p in text.split("...")):
            self.assertIn(piece, said)
        for event in re.findall(r"`(\w+_\w+)`", symptoms):
            self.assertIn(f'"{event}"', said)

    def test_each_alert_leads_to_its_section(self):
        sections = headings(os.path.join(DOCS, "runbook.md"))
        alerts = read("monitoring/slotshare.rules.yml").split("- alert: ")[1:]
        kinds = [kind for cell, level in re.findall(r"^\| (`.*?) \| (.*?) \|", read("reference/messages.md"), re.M)
                 if re.search("warning|critical", level) for kind in re.findall(r"`([a-z-]+)`", cell)]
        self.assertGreater(len(alerts), 5)
        self.assertGreater(len(kinds), 20)
        for alert in alerts:
            self.assertIn("/docs/runbook.md#", alert)
            section = re.search(r'runbook\.md#(.*)"', alert)[1]
            for wanted in kinds if section == "{{ $labels.kind }}" else [section]:
                self.assertIn(wanted, sections)

    def test_what_is_pointed_to_is_there(self):
        for page in PAGES:
            text = read(page)
            folder = os.path.dirname(os.path.join(DOCS, page))
            for target, heading in re.findall(r"\]\(([^)#:]*)(?:#([^)]+))?\)", text):
                path = os.path.join(folder, target) if target else os.path.join(DOCS, page)
                self.assertTrue(os.path.exists(path), f"{page}: {target}")
                if heading:
                    self.assertIn(heading, headings(path), f"{page}: {target}")
            for path in re.findall(r"`((?:bridge|tools|tests)/[\w./-]+)`", text):
                self.assertTrue(os.path.exists(os.path.join(SOURCE, path)), f"{page}: {path}")

    def test_links_of_the_installed_pages(self):
        with tempfile.TemporaryDirectory(prefix="slotshare-docs-") as folder:
            for part in "docs", "tools/adapters":
                subprocess.run(["cmake", "--install", f"{BUILD}/{part}", "--prefix", folder], check=True, stdout=subprocess.DEVNULL)
            pages = glob.glob(os.path.join(folder, "**", "*.md"), recursive=True)
            self.assertGreater(len(pages), 15)
            self.assertEqual(len([page for page in pages if "/share/slotshare/" in page]), 3, "the READMEs of adapters")
            self.assertEqual([page for page in pages if re.search("/(internals|tests)/", os.path.relpath(page, folder))], [])
            for page in pages:
                with open(page, encoding="utf-8") as text:
                    links = re.findall(r"\]\(([^)#:]+)(?:#[^)]*)?\)", text.read())
                for link in links:
                    self.assertTrue(os.path.exists(os.path.join(os.path.dirname(page), link)),
                                    f"{os.path.relpath(page, folder)}: {link}")

if __name__ == "__main__":
    unittest.main()
