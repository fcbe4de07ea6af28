#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""The views of the status page in a real browser, served by real bridges."""
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
import unittest
import unittest.mock
import urllib.parse
from collections.abc import Callable
from typing import Any

from kit.bridges import PATIENCE, SLOTSHARE, Node, wait_for
from kit.browser import Browser
from kit.paths import SOURCE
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

# The limits of the quick start, and one with a rate and connections.
QUICK_START = (SOURCE / "conf/providers.ini.example").read_text() + (
    '[limit "partner"]\ndomains = partner.example\nmessage_rate = 3/h\n'
    '[limit "both"]\ndomains = both.example\nconnections = 3\nmessage_rate = 4/h\n'
    '[limit "each"]\ncount_per = sender\nrecipient_rate = 200/h\n')


def send(node: Node, *names: str, count: int = 1) -> None:
    for _ in range(count):
        wait_for(f"a message of {names}", lambda: node.ask("run", *names, "--wait", "5", "--", "true")[0] == 0)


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

    def click(self, selector: str, first: str) -> None:
        wait_for(selector, lambda: self.page.run(f"(link => (link?.click(), !!link))(document.querySelector({json.dumps(selector)}))"))
        self.see("h1", first)

    def search(self, text: str, first: str) -> None:
        self.enter("#find", text)
        self.page.press("Enter")
        self.see("h1", first)

    def run_command(self, number: int = 0, after: str = "To (change|raise) it", within: str = "#limits") -> None:
        """Run the first command that follows these words."""
        command = wait_for(after, lambda: self.page.run(
            f"[...document.querySelectorAll('{within} p')].find(p => /^{after}/.test(p.innerText))?.querySelector('code').textContent"))
        done = subprocess.run(["bash", "-c", command.replace("NUMBER", str(number))], capture_output=True, text=True, timeout=PATIENCE,
                              env={"PATH": os.path.dirname(SLOTSHARE) + os.pathsep + os.defpath}, check=False)
        self.assertEqual(done.returncode, 0, (command, done.stdout, done.stderr))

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
    def test_a_full_quota_of_senders_has_one_row_without_their_names(self) -> None:
        with Served(limits='[limit "each"]\ncount_per = sender\nmessage_rate = 1/h\n', count=1) as cluster:
            for sender in "ann", "bob":
                send(cluster.nodes[0], "--sender", sender, "--domain", "a.example")
            self.open(cluster)
            self.see("#today", r"1 limit was full.* any sender limit “each”, messages [^“]*$")

    def test_a_pause_is_told_once(self) -> None:
        with Served(limits='[limit "big"]\nhosts = mx.example.com\ncount_per = address\nconnections = 5\n', count=1) as cluster:
            node, worker = cluster.nodes[0], cluster.worker(0)
            act("anna", node, "override", "set", "0", "--limit", "big", "--for", "3h")
            self.open(cluster)
            row = {"name": "limit:big", "queued": 9, "closed": 9, "opens_at": int(time.time()) + 3 * 3600}
            with reporting(os.path.join(node.directory, node.segment), row):
                self.see("#queues", "big until .*: for anna.* 9 .* stopped$", worker.take)
                self.assertEqual(self.text("#queues").count("until"), 1)
                self.see("h1[data-level=warning]", "^STOPPED: mail under limit “big”$")

    def test_an_operators_pause_is_the_verdict(self) -> None:
        with Served(count=1) as cluster:
            node = cluster.nodes[0]
            wait_for("a pause", lambda: node.ask("pause", "--to", "blue.example")[0] == 0)
            self.open(cluster)
            with reporting(os.path.join(node.directory, node.segment), {"name": "limit:pause:to:blue.example", "queued": 9, "closed": 9}):
                self.see("h1", "^PAUSED: --to blue.example$")
                self.see("#holds", "slotshare resume --to blue.example")
                self.see("#queues", "blue.example.*paused$")
                self.assertNotIn("pause:", self.text("#queues"))

    def test_mail_of_other_hosts(self) -> None:
        """The host with the page has none of these counters."""
        with Served(limits=QUICK_START, session="6") as cluster:
            _, b, c = cluster.nodes
            send(b, "--domain", "a.example", "--sender", "alice.smith", "--recipients", "8", count=6)
            send(c, "--domain", "a.example", "--sender", "alice.smith", "--recipients", "8", count=5)
            send(c, "--domain", "a.example", "--sender", "Müller & Söhne")
            send(b, "--domain", "partner.example", count=3)
            cluster.take_until([cluster.worker(1, "smtp.google.com"), cluster.worker(2, "smtp.google.com")], 5, 5)
            self.open(cluster)
            self.see("#senders", "alice.smith 88 of 200 .* mta2, mta3 ")

            self.search("alice.smith", "alice.smith: 88 of 200 ")
            self.assertNotIn("0 of 20", self.text("main"))
            self.search("smith", "1 sender and 0 receivers found$")
            self.click("#sender a", "alice.smith: 88 of 200 ")
            view = json.loads(cluster.nodes[0].ask("sender", "alice.smith", "--json")[1])["senders"][0]
            self.see("#sender", re.escape(view["limits"][0]["text"]))
            self.run_command(300, within="#sender")
            self.see("#sender", "88 of 300 ")
            self.search("Müller & Söhne", ": 1 of 200 ")

            self.search("jane.doe", "0 senders and 0 receivers found$")
            self.assertNotIn("override set", self.text("#limits"))
            self.click("#limits a", "^Mail to jane.doe may wait")
            self.search("Google", "1 receiver found$")
            self.search("@Partner.example", "^Mail to partner.example ")

            self.search("gmail.com", "^Mail to gmail.com may wait")
            self.see("#limits", "cannot see the MX hosts .* slotshare explain gmail.com ")
            self.see("#others tbody", "^google (?!.*partner).*5 of 5 connections")  # partner is full, but lists other domains
            self.search("oogl", "1 receiver found$")
            self.click("#queues a", "^Mail under limit “google” (waits|would wait: its limit is full)$")
            self.see("#limits", r"Full: 5 of 5 connections .* mta1 0 .* mta2 [1-4] .* mta3 [1-4] ")
            self.run_command(9)
            self.see("#limits", "5 of 9 connections")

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
            self.see("#today", r"^1 limit was full .* mx.example.com host (\d+[sm] )+0 connections ", want)
            def was_full(node: Node) -> bool:
                want()
                return re.search(r"\nhost mx.example.com +6 .* \d+[sm]\n", node.ask("history")[1]) is not None
            wait_for("the history", lambda: all(map(was_full, (a, b, c))))
            self.check_access("To do", "Mail", "Hosts", "Changes", "Full today", "Limits")

            # With the keyboard: to the receiver, and to a command that stops its mail.
            self.tab_to("#queues a[href*='mx.example']")
            self.page.press("Enter")
            self.see("h1", "^Mail to mx.example.com waits$", want)
            self.assertEqual(self.page.run("document.activeElement.id"), "first")
            self.see("#limits", r"Mail waits since .* 1 is kept for mta4.* mta1 0 .* mta2 [1-4] [1-4] .* mta4 – – – down ", want)
            self.see("#tasks", "mta4 is down")
            self.see("#changes", "^when who what state [^→]* 6 → 60[^→]* waiting[^→]*$")
            self.check_access("To do", "Mail", "Changes", "Full today", "mx.example.com host")
            self.tab_to("#limits button")
            self.page.press("Enter")
            command = self.text("#limits code")
            self.assertRegex(command, "^slotshare override set --host mx.example.com NUMBER --for 1h ")
            self.assertIn(a.ask("override", "set", "--host", "mx.example.com", "0", "--for", "1h", "--wait", "0")[0], (0, 75))
            self.see("h1", "^Mail to mx.example.com is stopped$")
            self.enter("#find", "")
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
            "[global]\ncluster_max_outbound_connections = 20\ncluster_outbound_throttle_messages = 100/1h\n"
            f'[binding "{DISGUISED}"]\ncluster_max_outbound_connections = 9\n'
            '[host "*.example.net"]\ncluster_max_outbound_connections = 8\n'
            '[limit "each"]\nhosts = *.example.org\ncount_per = host\ncluster_max_outbound_connections = 9\n'
            '[limit "here"]\nmax_outbound_connections = 150\n')

        def limit_of(name: str) -> int:
            query = urllib.parse.urlencode({"counter": name})
            found = json.loads(cluster.get(f"/page.json?{query}")[2])["limits"]
            return int(next(limit for limit in found if limit["counter"] == name)["limit"])
        self.open(cluster)
        self.see("h1", "^OK. No mail waits")
        part, other = "limit:each,host:a.example.org", "limit:each,host:b.example.org"
        for name, title, words, to, neighbour, wide in (
                ("domain:a.example", "a.example", "To change it", 40, "domain:b.example", False),
                ("host:*.example.net", r"\*.example.net", "To change it", 3, "domain:b.example", False),
                (f"binding:{DISGUISED}", "binding “x\ufffdgnp.exe”", "To change it", 4, "domain:b.example", False),
                (part, "a.example.org", "To change it", 30, other, True)):
            with self.subTest(name=name, to=to):
                before = limit_of(neighbour)
                self.go(name, f"[Mm]ail (to|under) {title} ")
                self.assertEqual(f"{words}, for all that" in self.text("#limits > section"), wide)
                self.assertNotIn("\u202e", self.page.run("document.body.textContent"))
                self.run_command(to, words)
                self.assertEqual((limit_of(name), limit_of(neighbour)), (to, to if wide else before))
        self.go("domain:a.example", "mail to a.example")
        self.run_command(after="To return")
        self.assertEqual(limit_of("domain:a.example"), 20)
        self.go("limit:here,node", "^Mail under limit “here” has room")
        self.see("#limits", r"\.ini:\d+\. .* Only its file can raise it")
        self.assertEqual(self.page.run("['starts', 'recipients', 'node-recipients'].map(end => nameOf(`host:a,${end}`).rest)"),
                         ["host, new connections", "host, recipients", "host, recipients of each host"])
        for state, text in (("works", "at least 4 of 6"), ("down", "4 of 6")):  # a node behind a cut link has slots, too
            status = {"segment": {"node": "a"}, "cluster": [{"name": "a", "unheard": ["b"]}, {"name": "b", "state": state}]}
            self.assertEqual(self.page.run(f"usage({{in_use: 4, limit: 6, partial: isPartial({json.dumps(status)})}})[0]"), text)
        self.go(f"limit:{MARKUP}", f"^This page knows of no limit on mail under limit “{re.escape(MARKUP)}”$")

    def test_a_row_opens_the_limit_that_is_full(self) -> None:
        cluster, node = self.start(QUICK_START)
        self.assertEqual(cluster.worker(0, "smtp.google.com").take_all(), 5)
        send(node, "--domain", "partner.example", count=3)
        send(node, "--domain", "both.example", count=4)
        send(node, "--domain", "c.example", "--sender", "bob", "--recipients", "200")
        self.hold(node, 20, "--domain", "plain.example")
        self.open(cluster)
        for row, full, raised in (("limit:google", "5 of 5 connections .* this host bridge_holder: 5 5 ", "5 of 600 connections"),
                                  ("domain:plain.example", "20 of 20 connections .* this host slotshare: 20 ", "20 of 600 connections"),
                                  ("limit:partner", "3 of 3 messages an hour", "3 of 600 messages"),
                                  ("limit:both", "4 of 4 messages an hour", "0 of 3 connections .* 4 of 600 messages"),
                                  ("limit:each,sender:bob", "200 of 200 recipients an hour", "200 of 600 recipients")):
            with self.subTest(row=row), reporting(os.path.join(node.directory, node.segment), {"name": row, "queued": 60}):
                self.click("#back a", "^OK. 60 messages ")
                self.click(f"#queues a[href='#{urllib.parse.urlencode({'counter': row})}']", "^Mail .* waits$")
                self.see("#limits > section", f"Full: {full}")
                self.run_command(600)
                self.see("#limits", raised)
        self.run_command(after="For more about it")

    def hold(self, node: Node, count: int, *names: str) -> None:
        for _ in range(count):
            process = self.enterContext(subprocess.Popen(
                [SLOTSHARE, "run", "--name", node.segment, "--directory", node.directory, *names, "--", "sh", "-c", "echo; read -r _"],
                stdin=subprocess.PIPE, stdout=subprocess.PIPE))
            self.assertEqual(process.stdout.readline(), b"\n")

    def test_what_stops_mail_is_at_the_top(self) -> None:
        cluster, node = self.start(QUICK_START)
        self.open(cluster)
        self.page.resize(390, 700)
        self.see("h1[data-level=ok]", "^OK")

        # No mail has been tried, so there is no counter.
        act("anna", node, "override", "set", "0", "--limit", "google", "--for", "1h")
        self.see("h1[data-level=warning]", "^STOPPED: mail under limit “google”$")
        self.click("#holds a", "^Mail under limit “google” is stopped$")
        self.run_command(after="To end the override", within="#holds")
        self.click("#back a", "^OK")

        self.assertEqual(node.ask("pause", "--to", "gmail.com", "--for", "2h", "--reason", MARKUP)[0], 0)
        rows = [{"name": f"domain:{n}.example", "queued": 20} for n in range(7)]
        with reporting(os.path.join(node.directory, node.segment), *rows, {"name": "limit:pause:to:gmail.com", "queued": 9, "closed": 9}):
            self.see("#holds", rf"^PAUSED: --to gmail.com until .*, by \S+: {re.escape(MARKUP)} To end the pause: slotshare resume ")
            self.assertLess(self.page.run("document.querySelector('#holds code').getBoundingClientRect().bottom"), 500)
            self.see("#queues [data-key*=pause]", r"^gmail.com paused until .* – 9 .* paused$")
            self.click("#queues [data-key*=pause] a", "^Mail to gmail.com is paused$")
        self.click("#back a", "^Paused, unless a relay takes it: mail to gmail.com$")
        self.search("GMail.com", "^Mail to gmail.com is paused, unless a relay takes it$")
        self.run_command(after="To end the pause", within="#holds")
        self.see("h1", "^This page cannot tell whether mail to gmail.com waits$")

        self.assertEqual(node.ask("pause", "--from", "eve")[0], 0)
        self.search("eve", "eve is paused$")
        self.run_command(after="To end the pause", within="#sender")
        self.click("#back a", "^OK")

    def test_each_of_many_pauses_is_listed(self) -> None:
        cluster, node = self.start(QUICK_START)
        for n in range(60):
            self.assertEqual(node.ask("pause", "--to", f"{n}.example")[0], 0)
        self.open(cluster)
        self.see("h1", r"^Paused, unless a relay takes it: mail to .* \(and 59 more\)$")
        self.see("#holds", " of 60. Show more")
        self.assertEqual(cluster.get("/metrics")[2].count('kind="pause"'), 60)

    def test_a_row_and_its_page_have_the_same_times(self) -> None:
        self.enterContext(unittest.mock.patch.dict(os.environ, TZ="CET-1CEST,M3.5.0,M10.5.0/3"))
        cluster, node = self.start('[limit "each"]\ncount_per = sender\nrecipient_rate = 20/2h\n' + limits())
        send(node, "--domain", "c.example", "--sender", "bob", "--recipients", "20")
        self.open(cluster)
        with reporting(os.path.join(node.directory, node.segment), {"name": "limit:each,sender:bob", "queued": 60, "oldest_s": 9000}):
            self.see("#queues", "20 of 20 recipients in 2h 60 .* 2h 30m ")
            self.search("bob", "20 of 20 recipients in 2h ")
            self.see("#sender", "the oldest for 2h 30m")

        self.go("host:blue.example", "blue.example")
        for days in 90, 180, 270:  # one of them is beyond a change of the offset
            self.assertEqual(node.ask("override", "set", "--host", "blue.example", str(days), "--for", f"{days}d")[0], 0)
            [override] = json.loads(node.ask("override", "list", "--json")[1])["overrides"]
            until = subprocess.check_output(["date", "-d", f"@{override['until']}", "+%F %R"], text=True).strip()
            self.see("#limits", f"0 of {days} .*Override until {until},")

    def test_a_long_pause_has_an_end(self) -> None:
        cluster, node = self.start(limits())
        self.assertEqual(node.ask("pause", "--from", "eve", "--for", "340d")[0], 0)
        self.open(cluster)
        self.see("#holds", r"^PAUSED: --from eve until \d{4}-\d\d-\d\d \d\d:\d\d, by ")

    def test_commands_stay_what_they_were(self) -> None:
        cluster, node = self.start('[limit "each"]\nhosts = *.example.org\ncount_per = host\nconnections = 9\n' + limits())
        self.open(cluster)
        self.go("host:blue.example", "blue.example")
        self.tab_to("#limits button")
        self.page.press("Enter")
        self.see("#copied", r"^Copied\.$", lambda: self.page.press("Enter"))
        self.assertTrue(self.page.run("(copy(document.activeElement), (box => box.width > 40 && box.bottom < innerHeight)"
                                      "(byId('copied').getBoundingClientRect()))"))
        focused = self.page.run("document.activeElement.ariaLabel")
        self.run_command(30)
        self.see("#limits", "override clear")
        self.assertEqual(self.page.run("document.activeElement.ariaLabel"), focused)

        self.assertEqual(node.ask("override", "set", "--limit", "each", "--host", "a.example.org", "2", "--for", "1h")[0], 0)
        self.go("limit:each,host:a.example.org", "a.example.org")
        self.see("#limits", "0 of 2 connections .* override clear")
        self.assertNotIn("Only its file", self.text("#limits"))

    def test_a_list_of_senders(self) -> None:
        cluster, node = self.start(QUICK_START)
        for n in range(20):
            send(node, "--domain", "c.example", "--sender", f"user{n:02}")
        self.assertEqual(node.ask("pause", "--from", "user18")[0], 0)
        self.open(cluster)
        self.page.resize(1000, 500)
        self.see("#senders", "user17 1 of .* user18 paused 1 of .* user19 1 of ")
        self.assertLess(*self.page.run("['search', 'holds'].map(id => byId(id).getBoundingClientRect().top)"))

        link = "#senders a[href$=user19]"
        for back in "history.back()", "document.querySelector('#back a').click()":
            top = self.page.run(f"document.querySelector('{link}').scrollIntoView(), scrollY")
            self.assertGreater(top, 500)
            self.click(link, "user19")
            self.assertEqual(self.page.run("scrollY"), 0)
            self.page.run(back)
            self.see("h1", "^PAUSED")
            self.assertEqual(self.page.run(f"[scrollY, document.activeElement.matches('{link}')]"), [top, True])

        self.search("user1", "10 senders")
        self.see("#sender", "user17 1 of .* user18 paused 1 of ")

    def test_a_stale_page_is_never_green(self) -> None:
        cluster, node = self.start(limits())
        self.open(cluster)
        self.see("h1[data-level=ok]", "^OK")
        self.page.run("document.querySelector('#pause').click()")
        self.see("h1[data-level=note]", "^Updates are paused")
        self.page.run("document.querySelector('#pause').click()")
        self.see("h1[data-level=ok]", "^OK")

        node.process.send_signal(signal.SIGSTOP)
        self.addCleanup(node.process.send_signal, signal.SIGCONT)
        self.see("h1[data-level=critical]", "^No current status$")
        self.page.run("document.querySelector('#log').open = true")
        self.see("#events", "started")
        self.page.run("document.querySelector('#grants').click()")
        self.assertEqual(self.text("h1[data-level=critical]"), "No current status")
        node.process.send_signal(signal.SIGCONT)
        self.see("h1[data-level=ok]", "^OK")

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
        self.see("#limits", r"[12] are known to be sent. Only assumed: 1\d, because this host .* just before a boot \(until \S+")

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
            self.see("#queues", r"4 of 4 messages in 10s \d+ of 50 new connections in 10s", send)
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

        self.search("4999", "1 receiver found$")
        self.see("#queues tbody", r"^\S*4999\S* domain 1 of 20 connections ")
        self.search("blue.example", "mail to blue.example")
        self.see("#limits", "blue.example host 0 of 12 connections")


if __name__ == "__main__":
    unittest.main()
