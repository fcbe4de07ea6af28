#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Both pages in a real browser, served by real bridges."""
import json
import os
import re
import shutil
import subprocess
import tempfile
import time
import unittest
import urllib.parse
from collections.abc import Callable
from typing import Any

from kit.bridges import PATIENCE, SLOTSHARE, Node, wait_for
from kit.browser import Browser
from web_test import Served
from who_test import act, name_of
from kit.holder_report import reporting

DISGUISED = "x\u202egnp.exe"  # looks like x and exe.png
MARKUP = "<img src=x onerror='document.title=1'>"

# Texts whose contrast with their background is below 4.5, as WCAG computes it.
PALE = """(() => {
  const light = color => color.match(/[\\d.]+/g).slice(0, 3).map(v => v / 255)
    .map(v => v <= .04045 ? v / 12.92 : ((v + .055) / 1.055) ** 2.4).reduce((all, v, i) => all + v * [.2126, .7152, .0722][i], .05);
  const behind = e => (c => c === 'rgba(0, 0, 0, 0)' ? behind(e.parentElement) : c)(getComputedStyle(e).backgroundColor);
  return [...document.body.querySelectorAll('*')].filter(e => e.offsetParent && [...e.childNodes].some(n => n.data?.trim()))
    .filter(e => (r => Math.max(r, 1 / r) < 4.5)(light(getComputedStyle(e).color) / light(behind(e)))).map(e => e.textContent);
})()"""


def limits(first: int = 6) -> str:
    return (f'[host "mx.example.com"]\ncluster_max_outbound_connections = {first}\n'
            '[host "blue.example"]\ncluster_max_outbound_connections = 12\n')


@unittest.skipUnless(shutil.which("chromium"), "chromium is not installed")
class Case(unittest.TestCase):
    page: Browser

    def open(self, cluster: Served) -> None:
        # Processes of a browser that has ended can still write there.
        folder = self.enterContext(tempfile.TemporaryDirectory(prefix="slotshare-page-", ignore_cleanup_errors=True))
        self.page = self.enterContext(Browser(folder, f"http://127.0.0.1:{cluster.port}/"))

    def text(self, selector: str) -> str:
        return " ".join(self.page.run(f"document.querySelector({json.dumps(selector)})?.innerText ?? ''").split())

    def see(self, selector: str, pattern: str, meanwhile: Callable[[], Any] = lambda: None) -> None:
        def seen() -> bool:
            meanwhile()
            return re.search(pattern, self.text(selector)) is not None
        try:
            wait_for(pattern, seen)
        except AssertionError:
            self.assertRegex(self.text(selector), pattern, self.text("#stale"))

    def tab_to(self, selector: str) -> None:
        for _ in range(100):
            if self.page.run(f"document.activeElement.matches({json.dumps(selector)})"):
                return
            self.page.press("Tab")
        self.fail(f"the keyboard does not reach {selector}")

    def enter(self, selector: str, text: str) -> None:
        self.page.run(f"(field => (field.focus(), field.select()))(document.querySelector({json.dumps(selector)}))")
        self.page.write(text)

    def go(self, name: str, first: str) -> None:
        self.page.run(f"location.hash = '{urllib.parse.urlencode({'counter': name})}'")
        self.see("h1", first)

    def run_command(self) -> None:
        done = subprocess.run(self.text("#command code"), shell=True, capture_output=True, text=True, timeout=PATIENCE,
                              env={"PATH": os.path.dirname(SLOTSHARE) + os.pathsep + os.defpath}, check=False)
        self.assertIn(done.returncode, (0, 75), done.stderr)

    def check_access(self, *headings: str) -> None:
        """The page has enough contrast, fits a phone, and has a structure and names for a screen reader."""
        for dark in (True, False):
            self.page.darken(dark)
            self.assertEqual(self.page.run(PALE), [])
            self.assertEqual(self.page.run("getComputedStyle(document.body).backgroundColor") == "rgb(255, 255, 255)", not dark)
        for width in (320, 390, 820, 1000, 1280):
            self.page.resize(width, 900)
            self.assertLessEqual(self.page.run("document.documentElement.scrollWidth"), width)
            spoken = self.page.spoken()
            self.assertEqual([name for role, name in spoken if role == "heading"][1:], list(headings))
            self.assertLessEqual({"banner", "main", "contentinfo", "table", "columnheader", "rowheader"}, dict(spoken).keys())
            self.assertEqual([role for role, name in spoken if not name and role in (
                "link", "button", "table", "textbox", "searchbox", "spinbutton", "combobox", "radio", "checkbox", "image")], [])


class InACluster(Case):
    def test_a_pause_is_told_once(self) -> None:
        with Served(limits='[limit "big"]\nhosts = mx.example.com\ncount_per = address\nconnections = 5\n', count=1) as cluster:
            node, worker = cluster.nodes[0], cluster.worker(0)
            act("anna", node, "override", "set", "0", "--limit", "big", "--for", "3h")
            self.open(cluster)
            row = {"name": "limit:big", "queued": 9, "closed": 9, "opens_at": int(time.time()) + 3 * 3600}
            with reporting(os.path.join(node.directory, node.segment), row):
                self.see("#queues", "closed by the limit 0, override until .* for anna.* 3 h or more$", worker.take)
                self.assertEqual(self.text("#queues").count("override until"), 1)

    def test_an_operators_pause_is_the_verdict(self) -> None:
        with Served(count=1) as cluster:
            node = cluster.nodes[0]
            wait_for("a pause", lambda: node.ask("pause", "--to", "blue.example")[0] == 0)
            self.open(cluster)
            with reporting(os.path.join(node.directory, node.segment), {"name": "limit:pause:to:blue.example", "queued": 9, "closed": 9}):
                self.see("h1", "^PAUSED: --to blue.example$")
                self.see("#notes", "slotshare resume --to blue.example")
                self.see("#queues", "blue.example.*paused$")
                self.assertNotIn("pause:", self.text("#queues"))

    def test_a_night(self) -> None:
        """The node with the page sends no mail itself."""
        with Served(limits=limits(), count=4, session="6") as cluster:
            a, b, c, d = cluster.nodes
            self.open(cluster)
            self.see("h1", "^OK. No mail waits for a limit$")
            workers = [cluster.worker(1), cluster.worker(2)]
            wait_for("a slot", cluster.worker(1, "blue.example").take)
            d.kill()
            act("anna", b, "override", "set", "5", "--host", "blue.example", "--for", "2h")
            c.write_config(cluster.config_of(c, limits(60)))
            self.assertIn(c.ask("reload", "--wait", "0", "--reason", MARKUP)[0], (0, 75))

            def want() -> None:
                for worker in workers:
                    worker.shed()
                    worker.take()
            self.see("h1:not([data-level=ok])", r"^(Warning|Critical): mta[34] .* \(and \d more\)$", want)
            self.see("#tasks", r"(Warning|Critical): mta4 is down or cut off since .*slotshare member remove mta4 --dead")
            self.see("#tasks", r"Warning: mta3 has a different configuration")
            self.see("#queues", r"mx.example.com host .*1 is kept for mta4.* [1-5] of 6 ", want)
            self.see("#queues", rf"blue.example host .*override until .*Was 12 until .* {name_of('anna')}, on mta2: for anna")
            self.see("#nodes", r"mta2 .* mta4 mta3 .* mta4 down since ", want)
            self.see("#changes", rf'the file of mta3 \[host "mx.example.com"\] 6 → 60 {re.escape(MARKUP)} waiting .* '
                                 rf'{name_of("anna")}, on mta2 \[host "blue.example"\] 12 → 5 until .* for anna in force')
            self.assertEqual(self.page.run("document.images.length"), 0)

            # What was full today is known on each node.
            self.see("#today", r"^1 limit was full .* mx.example.com host \d+ (s|min) 0 connections ", want)
            def was_full(node: Node) -> bool:
                want()
                return re.search(r"\nhost:mx.example.com +6 .* \d+[sm]\n", node.ask("history")[1]) is not None
            wait_for("the history", lambda: all(map(was_full, (a, b, c))))
            self.check_access("To do", "Mail", "Hosts", "Changes since yesterday", "Full today", "Limits")

            # With the keyboard: to the receiver, and to a command that stops its mail.
            self.tab_to("#queues a[href*='mx.example']")
            self.page.press("Enter")
            self.see("h1", "^Mail to mx.example.com waits since ", want)
            self.assertEqual(self.page.run("document.activeElement.id"), "first")
            self.see("#why", "1 is kept for mta4.* mta4 is down", want)
            self.see("#holders", r"mta1 0 .* mta2 [1-4] [1-4] .* mta4 – – – down$", want)
            self.see("#past", "mta3: 6 → 60.* waiting")
            self.see("#happens", "at most 3 open connections from now on.*That end waits while mta3 has a different configuration. mta4 gets")
            self.enter("[name=limit]", "9")
            self.see("#happens", "up to 9 open connections.*A higher limit waits while mta3")
            self.check_access("Over time", "Who has the slots", "What a connection needs", "Change it for a time",
                              "Changes of this limit")
            self.page.run("document.querySelector('[value=stop]').click()")
            self.tab_to("[name=reason]")
            self.page.write("it's $(late)")
            self.tab_to("#command button")
            self.page.press("Enter")
            command = self.text("#command code")
            self.assertRegex(command, "^slotshare override set 0 --host mx.example.com --for 2h --reason ")
            self.run_command()
            self.see("h1", "^Mail to mx.example.com is stopped$")
            self.see("#past", r"6 → 0 until .*: it's \$\(late\) in force")
            self.assertTrue(self.page.run("document.activeElement.matches('#command button')"))
            self.page.run("document.querySelector('[name=reason]').removeAttribute('maxlength')")
            self.enter("[name=reason]", "")
            self.page.paste()
            self.assertEqual(self.page.run("document.activeElement.value"), command)

            a.kill()
            self.see("h1", "^No current status$")
            self.see("#stale", "does not answer.* The figures below are from ")


class OnASingleHost(Case):
    def start(self, sections: str) -> tuple[Served, Node]:
        cluster = self.enterContext(Served(start=False, count=1))
        node = cluster.nodes[0]
        with open(node.config, "w", encoding="utf-8") as out:
            out.write(f"[node]\nsegment = {node.segment}\ndirectory = {node.directory}\nstate = {node.state}\n"
                      f"http = http://127.0.0.1:{cluster.port}\n{sections}")
        node.start()
        return cluster, node

    def test_commands_change_what_the_page_shows(self) -> None:
        cluster, _ = self.start(
            "[global]\ncluster_max_outbound_connections = 20\ncluster_outbound_throttle_messages = 100/60\n"
            f'[binding "{DISGUISED}"]\ncluster_max_outbound_connections = 9\n'
            '[host "*.example.net"]\ncluster_max_outbound_connections = 8\n'
            '[limit "each"]\nhosts = *.example.org\ncount_per = host\ncluster_max_outbound_connections = 9\n'
            '[limit "here"]\nmax_outbound_connections = 150\n')

        def limit_of(name: str) -> int:
            query = urllib.parse.urlencode({"counter": name})
            return int(json.loads(cluster.get(f"/status.json?{query}")[2])["needs"][0]["limit"])
        self.open(cluster)
        self.see("h1", "^OK. No mail waits")
        part, other = "limit:each,host:a.example.org", "limit:each,host:b.example.org"
        for name, title, to, neighbour, wide in (
                ("domain:a.example", "a.example", 40, "domain:b.example", False),
                ("mx.example.net", r"\*.example.net", 3, "domain:b.example", False),
                (part, "a.example.org", 2, other, False),
                (f"binding:{DISGUISED}", "binding “x\ufffdgnp.exe”", 4, "domain:b.example", False),
                (part, "a.example.org", 5, other, False),
                ("global,messages", "global", 50, "domain:b.example", False),
                (other, "b.example.org", 30, "limit:each,host:c.example.org", True)):
            with self.subTest(name=name, to=to):
                before = limit_of(neighbour)
                self.go(name, f"^No mail (to|under) {title} waits")
                self.enter("[name=limit]", str(to))
                self.assertEqual("for every receiver" in self.text("#happens"), wide)
                self.assertNotIn("\u202e", self.page.run("document.body.textContent"))
                self.run_command()
                self.assertEqual((limit_of(name), limit_of(neighbour)), (to, to if wide else before))
        self.go("domain:a.example", "^No mail to a.example")
        self.see("#may-clear:not([hidden])", "Return")
        self.page.run("document.querySelector('[value=clear]').click()")
        self.run_command()
        self.assertEqual(limit_of("domain:a.example"), 20)
        self.go("limit:here,node", "^No mail under limit “here”")
        self.assertRegex(self.text("#change"), r"^Each host has this limit by itself.*\.ini:\d+, and run slotshare reload.$")
        self.assertEqual(self.page.run("['starts', 'recipients', 'node-recipients'].map(end => nameOf(`host:a,${end}`).rest)"),
                         ["host, new connections", "host, recipients", "host, recipients of each host"])
        for state, text in (("works", "at least 4 of 6"), ("down", "4 of 6")):  # a node behind a cut link has slots, too
            status = {"segment": {"node": "a"}, "cluster": [{"name": "a", "unheard": ["b"]}, {"name": "b", "state": state}]}
            self.assertEqual(self.page.run(f"usage({{in_use: 4, limit: 6, partial: isPartial({json.dumps(status)})}})[0]"), text)
        self.go(f"limit:{MARKUP}", f"^No limit is called limit:{re.escape(MARKUP)}$")

    def test_a_later_file_keeps_an_earlier_setting(self) -> None:
        cluster, node = self.start('[limit "big"]\nhosts = mx.example.com\ncount_per = address\nconnections = 5\n')
        wait_for("its first record", lambda: os.path.exists(os.path.join(node.state, f"{node.segment}.recorded")))
        for more, recorded in ("first = urgent\n", "'first'"), ("hosts = b.example\n", "unless"):
            with open(node.config, "a", encoding="utf-8") as out:
                out.write(more)
            self.assertEqual(node.ask("reload", node.config)[0], 0)
            wait_for(recorded, lambda: recorded in node.ask("changes")[1])
        self.open(cluster)
        self.see("#changes", "first.* in force unless")

    def test_a_quota_after_a_crash(self) -> None:
        cluster, node = self.start(limits().replace("= 6", "= 6\ncluster_outbound_throttle_connections = 600/1d"))
        worker = cluster.worker(0)
        wait_for("a connection", lambda: worker.take_all(1) and node.ask("history"))
        worker.close()
        node.kill()
        node.reboot()
        node.start()
        wait_for("its counter", cluster.worker(0).take)  # the crash may have come before it was stored
        self.open(cluster)
        self.go("mx.example.com", "mx.example.com")
        self.see("#why", r"[12] are known to be sent. Only assumed: 1\d, because this host .* just before a boot \(until \S+")

    def test_trouble_comes_first(self) -> None:
        cluster, node = self.start("[global]\nconnections = 20\n")

        def row(name: str, queued: int = 0, recent: tuple[int, ...] = (50, 1, 0, 0), **more: object) -> dict[str, object]:
            return {"name": f"domain:{name}", "queued": queued, "outcomes": {"recent": recent, "total": recent}, **more}

        def names(selector: str) -> list[str]:
            return list(self.page.run(f"[...document.querySelectorAll('{selector} a')].map(link => link.textContent)"))

        failing = [row(f"defers{n}", recent=(10 - n, 10 + n, 0, 0)) for n in range(9)]
        failing += [row("rejects", recent=(0, 0, 3, 0)), row("unreachable", recent=(4, 0, 0, 1)), row("stuck", 1, stuck_s=90)]
        self.open(cluster)
        with reporting(os.path.join(node.directory, node.segment), row("busy", 900), row("idle"), *failing):
            self.see("#tasks", "stuck")
            self.see("#queues", "12 of 14. Show more")
            self.assertEqual(names("#queues"), ["stuck", "rejects", *(f"defers{n}" for n in reversed(range(9))), "unreachable"])

            # The others have had no mail for a minute.
            self.see("#flows", "busy")
            self.assertEqual(names("#flows"), ["stuck", "busy"])

    def test_a_rate_has_a_bar(self) -> None:
        cluster, node = self.start('[limit "relay"]\nhosts = relay.example\nmessage_rate = 4/10s\nconnection_rate = 50/10s\n')

        def send() -> None:
            node.ask("run", "--host", "relay.example", "--wait", "0", "--", "true")
        self.open(cluster)
        with reporting(os.path.join(node.directory, node.segment), {"name": "limit:relay", "queued": 9}):
            self.see("#queues", r"4 of 4 messages in 10 s \d+ of 50 new connections in 10 s", send)
            self.assertEqual(self.page.run("document.querySelectorAll('#queues .bar').length"), 2)
            for width in (320, 820):
                self.page.resize(width, 900)
                self.assertLessEqual(self.page.run("document.documentElement.scrollWidth"), width)

    def test_many_counters(self) -> None:
        cluster, _ = self.start("[global]\ncluster_max_outbound_connections = 20\n" + limits())
        self.assertEqual(int(cluster.worker(0, "").ask("keep 5000")), 5000)
        worker = cluster.worker(0)
        worker.take(2)
        self.open(cluster)
        self.see("#counters", "10 of 5,001")
        self.assertLess(self.page.run("document.documentElement.scrollHeight"), 2 * 900)
        self.tab_to("#counters button")
        self.page.press("Enter")
        self.see("#counters", "50 of 5,001")

        # The focus and a selection stay while numbers change.
        self.page.run("document.querySelector('#counters a').focus();"
                      "getSelection().selectAllChildren(document.querySelector('#counters a'))")
        worker.take(1)
        self.see("#counters", "mx.example.com host 3 of 6")
        self.assertEqual(self.page.run("[document.activeElement.textContent, String(getSelection())]"), ["mx.example.com"] * 2)

        self.enter("#find", "4999")
        self.see("#counters tbody", r"^\S*4999\S* domain 1 of 20 \S+ \S+ \S+$")
        self.enter("#find", "blue.example")
        self.page.press("Enter")
        self.see("#why", "^Host: 0 of 12 in use.$")


if __name__ == "__main__":
    unittest.main()
