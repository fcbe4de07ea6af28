#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""The questions of a night, each answered by one command on any node.

Of five nodes, mta5 is down, mta3 and mta4 do not hear each other, and mta3 gets a wrong file. One program connects
without a slot, and workers keep slots without a connection.
"""
import json
import os
import re
import shlex
import socket
import subprocess
import sys
import time
import unittest
import urllib.request
from collections.abc import Callable
from typing import Any

from kit.bridges import BUILD, Cluster, Node, free_ports, wait_for
from kit.support import own_network

SHMSTAT = os.path.join(BUILD, "bin", "shmstat")
FULL, DAILY, BLUE, OFFICE = "mx.example.com", "mx.daily.example", "mx.blue.example", "mx.office.example"
LIMITS = f"""
[host "{FULL}"]
cluster_max_outbound_connections = 6
[host "{BLUE}"]
cluster_max_outbound_connections = 12
[host "{DAILY}"]
cluster_outbound_throttle_connections = 10/86400
[host "{OFFICE}"]
cluster_max_outbound_connections = 5
hours = {time.strftime("%a", time.gmtime(time.time() + 3 * 86400))} 09:00-17:00 UTC
[limit "webmail"]
hosts = {FULL}
cluster_max_outbound_connections = 50
"""
ROGUE = "import socket, sys; s = socket.create_connection(('127.0.0.2', 25)); sys.stdin.read()"
Entry = dict[str, Any]


def shmstat(node: Node, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([SHMSTAT, *words, "--name", node.segment, "--directory", node.directory],
                          capture_output=True, text=True, check=False)


def facts(entries: list[Entry]) -> list[Entry]:
    """Leave out what changes from one moment to the next, and the options that name the node's segment."""
    return [{**{key: value for key, value in entry.items() if key not in ("text", "wait_ms", "since")},
             "command": entry["command"].partition(" --name ")[0]} for entry in entries]


class Night(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = self.enterContext(Cluster(LIMITS, count=5, start=False))
        self.nodes = self.cluster.nodes[:4]
        self.ports = dict(zip(self.cluster.nodes, free_ports(5)))
        self.nowhere = f"tcp://127.0.0.1:{free_ports(1)[0]}"
        for node in self.cluster.nodes:
            node.level = "info"
            node.write_config(self.config(node))
            node.start()

    def config(self, node: Node, limits: str = LIMITS) -> str:
        """mta3 and mta4 have a wrong address of each other."""
        text = self.cluster.config_of(node, limits)
        text = text.replace("[cluster]", f"http = http://127.0.0.1:{self.ports[node]}\n[cluster]")
        other = {"mta3": 3, "mta4": 2}.get(node.name)
        return text if other is None else text.replace(self.cluster.nodes[other].url, self.nowhere)

    def page(self, node: Node, path: str) -> str:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.ports[node]}/{path}", timeout=170) as answer:
            return answer.read().decode()

    def everywhere(self, kind: str, text: str, meanwhile: Callable[[], object] = lambda: None) -> Entry:
        """Wait until each node has an entry of this kind that matches."""
        def find(node: Node) -> Entry | None:
            meanwhile()
            entries = json.loads(self.page(node, "status.json"))["trouble"]
            return next((e for e in entries if e["kind"] == kind and re.search(text, e["text"])), None)
        try:
            found: list[Entry] = [wait_for(text, lambda n=node: find(n)) for node in self.nodes]
            return found[0]
        except AssertionError:
            print(*(node.ask("status")[1] for node in self.nodes), sep="\n")
            raise

    def answers(self, node: Node, pattern: str, *command: str, meanwhile: Callable[[], object] = lambda: None) -> str:
        """Wait until the output of a command matches."""
        said = [""]

        def matches() -> bool:
            meanwhile()
            said[0] = "".join(node.ask(*command)[1:])
            return re.search(pattern, said[0]) is not None
        try:
            wait_for(pattern, matches)
        except AssertionError:
            print(said[0])
            raise
        return said[0]

    def test_the_questions(self) -> None:
        cluster = self.cluster
        mta1, mta2, mta3, mta4, mta5 = cluster.nodes
        busy, blue, daily = cluster.worker(1, FULL), cluster.worker(0, BLUE), cluster.worker(0, DAILY)
        cluster.wait_sessions([busy, blue, cluster.worker(4)])
        wait_for("a start", daily.take)
        mta5.kill()
        wait_for("all that is not kept", lambda: busy.take_all(5) == 5)
        waiter = subprocess.Popen([os.path.join(BUILD, "bin", "slotshare"), "run", "--name", "mta2", "--directory",
                                   mta2.directory, "--host", FULL, "--wait", "forever", "true"])
        self.addCleanup(waiter.wait)
        self.addCleanup(waiter.kill)
        self.enterContext(socket.create_server(("127.0.0.2", 25)))
        rogue = self.enterContext(subprocess.Popen([sys.executable, "-c", ROGUE], stdin=subprocess.PIPE))

        # Which node is down, and what does it cost?
        down = self.everywhere("down", rf"^mta5 is down or cut off since \S+ ?\S* \(.*kept for it, such as [^;]*1 of 6 of host:{FULL}.*--dead")
        self.assertRegex(down["command"], r"^nc -vz \S+ \d+$")
        cut = self.everywhere("cut-link", "^mta3 and mta4 do not hear each other since ")
        self.assertEqual(cut["command"], "nc -vz " + self.nowhere.removeprefix("tcp://").replace(":", " "))

        # Why does mail wait, and is all of the limit in use?
        waits = self.everywhere("mail-waits", rf"^host:{FULL}: .*; 5 of 6 in use; 1 is kept for mta5, which is down; ")
        for node in (mta2, mta3):
            self.answers(node, r"^\S+: .*mail (WAITS|waits since).*1 is kept for mta5, which is down",
                         *shlex.split(waits["command"])[1:3])
        self.answers(mta3, "mta4 runs, but this host does not hear it", "explain", "-v", "--host", FULL)
        self.answers(mta2, rf"^webmail: mail WAITS for another limit.*: slotshare explain host:{FULL} --name mta2 ", "explain", "webmail")
        self.answers(mta2, rf"^{FULL}: mail WAITS", "explain", FULL, "--server", self.nowhere.removeprefix("tcp://"))

        # Who connects without asking? The spare slots of the workers do not hide it, and are named, too.
        self.everywhere("without-slot", rf"^mta2: .* 1 connection has no slot.*\(PID {rogue.pid}, .* to 127\.0\.0\.2; ")
        self.everywhere("idle-slots", rf"^mta2: slots have no .* 5 of them: bridge_holder \(PID {busy.process.pid}, ")

        # Tell me when a limit has been full for some time.
        wait_for("the alarm", lambda: f"host:{FULL}: mail waits" in shmstat(mta4, "check", "--full", "1").stdout)
        self.assertNotIn(": mail waits", shmstat(mta4, "check", "--full", "6000", "--waiting", "6000").stdout)

        # When is a daily rate free again?
        def used_up() -> bool:
            daily.give_back()
            return daily.take() == 0 and re.search(r"is used up here: [5-9] of 10 used within 1d .*; the next can begin "
                                                   r"(tomorrow|on \S+), about \d\d:\d\d, ",
                                                   mta1.ask("explain", "--host", DAILY)[1]) is not None
        wait_for("the end of the rate", used_up)
        # A refusal stops counting as waiting mail if the node's share grows later, so the worker keeps asking.
        self.everywhere("mail-waits", rf"^host:{DAILY}.* of 10 used within 1d; .*the next can begin .*about \d\d:\d\d",
                        meanwhile=used_up)
        self.answers(mta4, r"^\S+: mail WAITS.*the next can begin .*about \d\d:\d\d", "explain", "--host", DAILY,
                     meanwhile=lambda: mta4.ask("run", "--host", DAILY, "true"))
        self.answers(mta4, r"^\S+: mail WAITS: .* is closed until \w+day, 09:00", "explain", "--host", OFFICE)

        # What would this file change?
        draft = os.path.join(cluster.directory, "draft.ini")
        with open(draft, "w", encoding="ascii") as file:
            file.write(self.config(mta4, LIMITS.replace("= 12", "= 9")))
        self.answers(mta4, "12 -> 9\n.*not loaded", "reload", "--dry-run", draft)
        self.answers(mta2, "is the file of mta4; .*\n.*12 -> 9\n.*not loaded", "reload", "--dry-run", draft)

        # A file that lowers a limit applies while a node is down, and all screens have its number.
        lower = LIMITS.replace("= 12", "= 9")
        for node in self.nodes:
            node.reload(self.config(node, lower))
        wait_for("the number of the file", lambda: blue.take_all(1) == 1 and blue.explain().limit == 9)
        self.assertIn(f'slotshare_counter_limit{{counter="host:{BLUE}",scope="host"}} 9\n', self.page(mta1, "metrics"))
        self.everywhere("pending", r"^a change is not committed .* 12 -> 9; .* waits for .*mta5 \(not connected\)")

        # Lower it for two hours; stop all mail to it.
        mta2.ask("override", "set", "5", "--host", BLUE, "--for", "2h", "--wait", "0")
        self.everywhere("override", rf"^host:{BLUE} .*; 1 of 5 in use, override until ")
        self.assertIn("mail is stopped until ",
                      mta2.ask("override", "set", "0", "--host", BLUE, "--for", "2h", "--wait", "0")[1])
        for node in self.nodes:
            self.answers(node, "mail WAITS: .* is closed: its limit is 0", "explain", "--host", BLUE)

        mta2.ask("override", "set", "3", "--host", "unused.example", "--for", "2h", "--wait", "0", "--reason", "ticket 4711")
        self.everywhere("override", "^host:unused.example .*; the limit is 3, override until .*: ticket 4711; ")
        self.answers(mta2, r'^\S+: [\w ]+: .*\[host "unused.example"\].*, lowered from unlimited to 3 by ',
                     "explain", "--host", "unused.example")

        # Is anything wrong? All displays of all nodes have the same list.
        mta3.reload(self.config(mta3, lower.replace("= 6", "= 60")))
        self.everywhere("files-differ", rf'^mta3 has a different configuration since .*{FULL}.* 6 -> 60; no limit can rise')
        self.everywhere("override", "closed by the limit 0")
        self.answers(mta2, r"^\S+: mail WAITS.*; no limit can rise while mta3 has a different configuration", "explain", "--host", FULL)
        self.answers(mta4, "6 -> 60\n +waiting: not all hosts have this file", "changes")
        self.assertRegex(mta4.ask("override", "set", "20", "--host", BLUE, "--for", "1h", "--wait", "0")[1],
                         r"mta3 \(behind a cut link\)(.*\n)+the limit rises from 0 to 20 when ")
        self.answers(mta2, r"^\S+: .*; \d+ still applies, although it was set to 20 by .*mta3 \(has a different configuration\)",
                     "explain", "--host", BLUE)

        def lists() -> list[list[Entry]] | None:
            found = [facts(json.loads(text)["trouble"]) for node in self.nodes for text in (
                self.page(node, "status.json"), node.ask("status", "--json")[1], shmstat(node, "--json").stdout)]
            return found if all(one == found[0] for one in found) else None
        warnings = [entry["what"] for entry in wait_for("one list", lists)[0] if entry["level"] != "note"]
        self.assertEqual([what for what in warnings if "different configuration" in what], ["mta3 has a different configuration"])
        for node in self.nodes:
            code, out, _ = node.ask("status", "--check")
            self.assertEqual(code, 1)
            for text in (out, shmstat(node, "check").stdout, shmstat(node, "--once").stdout, self.page(node, "metrics")):
                for what in ("mta5 is down", "mta3 has a different configuration", "mta3 and mta4 do not hear each other"):
                    self.assertIn(what, text)
        wait_for("these states", lambda: {
            row["name"]: (row["state"], row["unheard"]) for row in json.loads(shmstat(mta3, "--json").stdout)["cluster"]
            if row["name"] > "mta2"} == {"mta3": ("works", ["mta4", "mta5"]), "mta4": ("works", ["mta3", "mta5"]), "mta5": ("down", [])})


if __name__ == "__main__":
    if not own_network():
        print("skipped: this host allows no network namespaces")
        sys.exit(0)
    unittest.main()
