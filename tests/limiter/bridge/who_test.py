#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Who changed what: `slotshare changes` on each node of a cluster, and on a single host."""
import contextlib
import json
import os
import pwd
import re
import unittest
from typing import Any
from unittest import mock

from kit.bridges import Cluster, Node, wait_for

HOST = ("--host", "mx.example.com")
OF = '[host "mx.example.com"]'
OTHER = '[host "other.example"]'
Row = tuple[str, str, str, str]


def limits(first: int = 12, second: int = 6) -> str:
    return "".join(f"{of}\ncluster_max_outbound_connections = {limit}\n" for of, limit in ((OF, first), (OTHER, second)))


def name_of(user: str) -> str:
    """Return the name that a command records. Only root without a login can act as several users."""
    try:
        return os.getlogin()
    except OSError:
        return user if os.getuid() == 0 else pwd.getpwuid(os.getuid()).pw_name


def sender() -> str:
    """Return the name that a bridge records for a signal of this process."""
    with contextlib.suppress(OSError, KeyError), open("/proc/self/loginuid", encoding="ascii") as file:
        return pwd.getpwuid(int(file.read())).pw_name
    return "root" if os.getuid() == 0 else ""


def act(user: str, node: Node, *words: str) -> str:
    """Run a command as soon as there is a coordinator. Its reason names the user, too."""
    def done() -> Any:
        result = node.ask(*words, "--reason", f"for {user}", "--wait", "0")
        return "no coordinator" not in result[2] and result
    with mock.patch.dict(os.environ, SUDO_USER=user):
        code, out, errors = wait_for(f"a coordinator for {words}", done)
    assert code in (0, 75), errors
    return str(out)


def changes(node: Node, *words: str) -> list[dict[str, Any]]:
    code, out, errors = node.ask("changes", "--json", *words)
    assert code == 0, errors
    return list(json.loads(out)["changes"])


class Case(unittest.TestCase):
    maxDiff = None

    def expect(self, nodes: list[Node], *rows: Row) -> None:
        """Wait until the newest changes are these on all nodes: (user, where, what, state)."""
        wanted = [(sender(), "", *rest) if user == "SIGHUP" else (user and name_of(user), user and f"for {user}", *rest)
                  for user, *rest in rows]
        for node in nodes:
            def found(node: Node = node) -> list[tuple[str, ...]]:
                return [(c.get("user", ""), c.get("reason", ""), " ".join(sorted(c["nodes"])), c["what"], c["state"])
                        for c in changes(node)[:len(rows)]]
            try:
                wait_for("the changes", lambda: found() == wanted)
            except AssertionError:
                self.assertEqual(found(), wanted, node.name)


class InACluster(Case):
    def test_a_night(self) -> None:
        with Cluster(limits=limits()) as cluster:
            a, b, c = nodes = cluster.nodes
            self.assertRegex(a.ask("changes")[1], "^no changes since yesterday 00:00\n$")
            act("anna", a, "override", "set", "5", *HOST, "--for", "2h")
            self.expect(nodes, ("anna", "mta1", f"{OF} 12 -> 5", "in force"))
            wait_for("the commit", lambda: all("note" not in changes(node)[0] for node in nodes))
            self.assertRegex(c.ask("changes")[1], rf"^(today|yesterday) \d\d:\d\d +{name_of('anna')}, on mta1\n"
                             rf"  {re.escape(OF)} 12 -> 5 until to\w+ \d\d:\d\d\n  why: for anna\n  in force\n$")

            # A wrong file on one node: lower limits apply, and higher ones wait.
            c.write_config(cluster.config_of(c, limits(second=60)))
            act("carl", c, "reload")
            wrong = ("carl", "mta3", f"{OTHER} 6 -> 60", "waiting")
            self.expect(nodes, wrong)
            self.assertEqual(act("bob", c, "override", "set", "3", *HOST, "--for", "2h").split("\n")[0],
                             f"limit of {OF} 5 -> 3")
            self.expect(nodes, ("bob", "mta3", f"{OF} 5 -> 3", "in force"), wrong,
                        ("anna", "mta1", f"{OF} 12 -> 5", "replaced"))
            act("dora", b, "override", "clear", *HOST)
            self.expect(nodes, ("dora", "mta2", f"{OF} override cleared", "waiting"),
                        ("bob", "mta3", f"{OF} 5 -> 3", "cleared"), wrong, ("anna", "mta1", f"{OF} 12 -> 5", "in force"))
            self.assertEqual([row["what"] for row in changes(a, "OTHER.ex")], [wrong[2]])
            for node in nodes:  # the log has each name beside that user's change alone
                wait_for("the log", lambda: node.says('reason="for dora"'))
                self.assertEqual(re.findall(r'event=changes_loaded .* changes="limit of .*?\] (.*)" user=.* reason="for (\w+)"',
                                            node.log()), [("12 -> 5", "anna"), ("5 -> 3", "bob"), ("3 -> 12", "dora")])

            # The file is corrected while the bridge is stopped, and that node misses two changes.
            c.kill()
            c.write_config(cluster.config_of(c, limits()))
            act("anna", a, "drain", "mta2")
            act("anna", a, "resume", "mta2")
            c.start(found=False)
            self.expect(nodes, ("", "mta3", f"{OTHER} 60 -> 6", "in force"), ("anna", "mta1", "mta2 resumed", "in force"),
                        ("anna", "mta1", "mta2 drained", "replaced"), ("dora", "mta2", f"{OF} override cleared", "in force"),
                        ("bob", "mta3", f"{OF} 5 -> 3", "cleared"), (*wrong[:3], "replaced"),
                        ("anna", "mta1", f"{OF} 12 -> 5", "replaced"))

            # The same file on all nodes is one row. A later file leaves it in force.
            for first, second in ((10, 6), (10, 8)):
                for node in nodes:
                    node.write_config(cluster.config_of(node, limits(first, second)))
                    act("erik", node, "reload")
                self.expect(nodes, *[("erik", "mta1 mta2 mta3", what, "in force")
                                     for what in (f"{OTHER} 6 -> 8", f"{OF} 12 -> 10")[second == 6:]])

            # A file that is sent to all is listed once, with its user. A large change has a row for the rest.
            a.write_config(cluster.config_of(a, limits(10, 8) + "".join(
                f'[host "h{i}.example"]\ncluster_max_outbound_connections = 3\n' for i in range(10, 31))))
            act("finn", a, "reload", "--all")
            wait_for("the row", lambda: [(row.get("reason"), row.get("how"), sorted(row["nodes"]), row["state"])
                                           for row in changes(b, "h30.")] ==
                     [("for finn", "reload --all", ["mta1"], "in force")])

            # All hosts boot. One has lost its journal, and another one has a damaged copy.
            before = wait_for("the commit, and all entries on all nodes", lambda: (
                "note" not in (rows := changes(a))[0] and rows == changes(b) == changes(c) and rows))
            for node in nodes:
                node.kill(15)
                node.reboot()
            os.remove(f"{b.state}/{b.segment}.journal")
            os.truncate(f"{c.state}/{c.segment}.journal", 200)
            for node in nodes:
                node.start(found=False)
                wait_for(f"the same on {node.name}", lambda: changes(node) == before)

    def test_replies_and_single_counters(self) -> None:
        each = '[limit "each"]\nhosts = *.example.org\ncount_per = host\ncluster_max_outbound_connections = 9\n'
        with Cluster(limits=limits() + each + "[defaults]\nback_off = 50% for 1h\n") as cluster:
            a, b, _ = nodes = cluster.nodes
            worker = cluster.worker(1)
            cluster.take_until([worker], 12, 12)
            worker.report(3)
            self.expect(nodes, ("", "mta2", f"{OF} 12 -> 6", "in force"))
            self.assertRegex(a.ask("changes")[1], r" a reply to mta2\n.*\n  why: 421 ")
            one = ("--limit", "each", "--host", "mx.example.org")
            act("anna", a, "override", "set", "2", *one, "--for", "1h")
            act("bob", a, "override", "clear", *HOST)
            act("carl", a, "override", "clear", *one)
            act("dora", b, "override", "set", "1", "--host", "new.example", "--for", "1s")
            title = '[limit "each"] to mx.example.org'
            worker.give_back()
            self.expect(nodes, ("dora", "mta2", '[host "new.example"] set to 1', "ended"),
                        ("carl", "mta1", f"{title} override cleared", "in force"),
                        ("bob", "mta1", f"{OF} override cleared", "in force"),
                        ("anna", "mta1", f"{title} 9 -> 2", "cleared"))


class OnASingleHost(Case):
    def test_commands_and_signals(self) -> None:
        with Cluster(start=False, count=1) as cluster:
            node, = cluster.nodes
            head = f"[node]\nname = mta1\nsegment = mta1\ndirectory = {node.directory}\nstate = {node.state}\n"
            node.write_config(head + limits())
            node.start()
            wait_for("the first look", lambda: os.path.exists(f"{node.state}/{node.segment}.recorded"))
            act("anna", node, "override", "set", "5", *HOST, "--for", "2h")
            act("bob", node, "override", "clear", *HOST)
            act("carl", node, "drain")
            act("dora", node, "resume")
            node.write_config(head + limits(second=7))
            act("erik", node, "reload", node.config)
            node.reload(head + limits(second=7).replace(OF, '[host "new.example"]'))
            rows = [("SIGHUP", "mta1", f"{OF} removed, was 12", "in force"),
                    ("SIGHUP", "mta1", '[host "new.example"] set to 12', "in force"),
                    ("erik", "mta1", f"{OTHER} 6 -> 7", "in force"), ("dora", "mta1", "mta1 resumed", "in force"),
                    ("carl", "mta1", "mta1 drained", "replaced"), ("bob", "mta1", f"{OF} override cleared", "in force"),
                    ("anna", "mta1", f"{OF} 12 -> 5", "cleared")]
            self.expect([node], *rows)
            self.assertEqual(changes(node)[0]["how"], "SIGHUP")
            node.kill()
            node.reboot()
            node.start(found=False)
            self.expect([node], *rows)

            # Hours and a warm-up leave the number as it is.
            node.write_config(head + limits(second=7).replace(OF, '[host "new.example"]\nhours = Mon 09:00-10:00 UTC')
                              + "warm_up = 2 + 50% daily from 2099-01-04\n")
            act("finn", node, "reload", node.config)
            what = f'hours of [host "new.example"] changed, or the limit within them, warm_up of {OTHER} changed'
            self.expect([node], ("finn", "mta1", what, "in force"), rows[0])

            # What was full stays known after a boot.
            def history() -> Any:
                return json.loads(node.ask("history", "--json")[1])["counters"]
            act("gina", node, "override", "set", "1", *HOST, "--for", "1h")
            worker = cluster.worker(0)
            self.assertEqual(worker.take(), 1)
            wait_for("a full limit", lambda: any(counter["full_s"] > 0 for counter in history()))
            worker.close()
            node.kill(15)
            node.reboot()
            node.start(found=False)
            self.assertEqual([(c["name"], c["sent"], c["full_s"] > 0) for c in wait_for("the history", history)],
                             [("host:mx.example.com", 1, True)])


if __name__ == "__main__":
    unittest.main()
