#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Files that are wrong, cut off or different. The limits stay, and every display begins with a warning."""
import json
import os
import signal
import subprocess
import unittest
import urllib.request
from pathlib import Path

from kit.bridges import BAD_CONFIG, BUILD, Cluster, Node, free_ports, wait_for

SHMSTAT = os.path.join(BUILD, "bin", "shmstat")
TYPO = "cluster_max_outbound_connection = 10\n"
NOT_LOADED = "the file is not loaded"


def limit(number: int, host: str = "mx.example.com") -> str:
    return f'[host "{host}"]\ncluster_max_outbound_connections = {number}\n'


def shmstat(node: Node, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([SHMSTAT, *words, "--name", node.segment, "--directory", node.directory],
                          capture_output=True, text=True, check=False)


def warns(node: Node, text: str) -> bool:
    return text in node.ask("status")[1]


class Start(unittest.TestCase):
    def test_every_first_line(self) -> None:
        port = free_ports(1)[0]
        with Cluster(count=1, start=False) as cluster:
            node = cluster.nodes[0]
            good = cluster.config_of(node).replace("[cluster]", f"http = http://127.0.0.1:{port}\n[cluster]")
            node.write_config(good)
            node.start().kill()
            node.write_config(good + TYPO)
            node.reboot()
            node.start()
            cluster.take_until([cluster.worker(0)], 12, 12)

            def get(path: str) -> str:
                with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=60) as answer:
                    return answer.read().decode()
            wait_for("the warning", lambda: warns(node, NOT_LOADED))
            code, out, _ = node.ask("status", "--check")
            check = shmstat(node, "check", "--waiting", "300")  # the limit is full
            self.assertEqual((code, check.returncode), (1, 1))
            for text in (out, check.stdout, shmstat(node, "--once").stdout,
                         json.loads(get("/status.json"))["trouble"][0]["text"]):
                self.assertRegex(text.splitlines()[0], rf"{NOT_LOADED}.*mta1\.ini:\d+: .*outbound_connection\b")
            for text in (get("/metrics"), shmstat(node, "--openmetrics").stdout):
                self.assertIn('slotshare_trouble_seconds{kind="file-refused",level="warning",member="mta1",', text)
            self.assertTrue(node.says("event=reload_refused"))
            node.write_config(good)
            wait_for("the end of the warning", lambda: not warns(node, NOT_LOADED))
            self.assertNotIn('kind="file-refused"', get("/metrics"))
            node.write_config(good + TYPO)
            self.assertEqual(node.ask("reload")[0], BAD_CONFIG)
            self.assertIn(NOT_LOADED, shmstat(node, "--once").stdout)
            node.kill()
            self.assertNotIn(NOT_LOADED, shmstat(node, "--once").stdout)

    def test_another_encoding(self) -> None:
        """In the file or in a drop-in, at a reload and at a start. A comment can have any byte."""
        with Cluster(count=1, start=False) as cluster:
            node = cluster.nodes[0]
            good = cluster.config_of(node).replace("state =", "state\xa0=").encode() + b"; caf\xe9\n"
            main, drop_in = Path(node.config), Path(f"{node.config}.d/more.ini")
            drop_in.parent.mkdir()
            main.write_bytes(good)
            node.start()
            for path, data in ((drop_in, limit(3, "b.example").encode("utf-16")),
                               (main, good.replace(b"= 12", b"=\xa099"))):
                path.write_bytes(data)
                code, _, errors = node.ask("reload", "--all")
                self.assertEqual(code, BAD_CONFIG)
                self.assertRegex(errors, rf"{path.name}:\d+: .*save it as UTF-8")
                node.kill()
                node.reboot()
                node.start()
                wait_for("the warning", lambda: warns(node, "save it as UTF-8"))
                drop_in.unlink(missing_ok=True)
            cluster.take_until([cluster.worker(0)], 12, 12)

    def test_any_section(self) -> None:
        """An earlier version has stored only the committed text, which serves, too."""
        with Cluster(count=1) as cluster:
            node = cluster.nodes[0]
            good = cluster.config_of(node)
            for right, wrong in (("owners =", "ownres ="), ("member ", "membre "), ("[cluster]", "[clustre]")):
                node.kill()
                os.unlink(os.path.join(node.state, "mta1.loaded"))
                node.write_config(good.replace(right, wrong))
                node.reboot()
                node.start()
                wait_for("the warning", lambda: warns(node, NOT_LOADED))
                node.write_config(good)
                self.assertEqual(node.ask("reload", "--wait", "60")[0], 0)
                self.assertFalse(warns(node, NOT_LOADED))
            node.kill()
            node.write_config(good.replace("name = mta1", "name = other") + TYPO)
            node.run()
            self.assertEqual(node.wait(), BAD_CONFIG)

    def test_what_was_not_committed(self) -> None:
        """A lower limit that waits for the other member, and a file that the other member has sent."""
        with Cluster(count=2) as cluster:
            one, two = cluster.nodes

            def limit_after_reboot(node: Node) -> int:
                node.kill()
                node.write_config(cluster.config_of(node) + TYPO)
                node.reboot()
                node.start()
                worker = cluster.worker(cluster.nodes.index(node))
                found = worker.explain().limit
                worker.close()
                return found
            one.write_config(cluster.config_of(one, limit(8)))
            self.assertEqual(one.ask("reload", "--all", "--wait", "170")[0], 0)
            wait_for("the commit", lambda: two.status()["epoch"] == 2)
            self.assertEqual(limit_after_reboot(two), 8)
            self.assertNotIn("pending", two.status())
            one.write_config(cluster.config_of(one, limit(4)))
            one.ask("reload", "--wait", "0")
            limit_after_reboot(one)
            self.assertIn("8 -> 4", one.status()["pending"]["changes"])


class Follow(unittest.TestCase):
    OTHER = limit(30, "other.example.com")

    def test_cut_off(self) -> None:
        """All hosts run at the same time, because each look at the file takes seconds."""
        whole = self.OTHER + limit(10) + "warm_up = 10 + 1% daily from 2100-01-01\n"
        cases = ((True, self.OTHER, "takes limits away"), (False, self.OTHER, "takes limits away"),
                 (True, self.OTHER + limit(10), "takes limits away"), (True, whole[:-1], "last line has no end"))
        nodes = []
        for clustered, cut, _ in cases:
            cluster = self.enterContext(Cluster(count=1, start=False))
            node = cluster.nodes[0]
            before, _, rest = cluster.config_of(node, "\n").partition("[cluster]")
            head = f"{before}follow = yes\n" + (f"[cluster]{rest}" if clustered else "")
            node.write_config(head + whole)
            nodes.append(node.start())
            os.truncate(node.config, len(head + cut))
        for node, (clustered, _, reason) in zip(nodes, cases):
            wait_for("the warning", lambda n=node, r=reason: r in shmstat(n, "check").stdout)
            self.assertEqual(node.cluster.worker(0).explain().limit, 10)
            wait = ["--wait", "170"] if clustered else []
            self.assertEqual(node.ask("reload", "--config", node.config, *wait)[0], 0)
        for node in nodes:
            wait_for("the end of the warning", lambda n=node: not warns(n, NOT_LOADED))
        for node in nodes[:2]:
            self.assertEqual(node.cluster.workers[0].explain().limit, -1)

    def start(self, clustered: bool, limits: str, drop_in: str = "") -> tuple[Node, str]:
        cluster = self.enterContext(Cluster(count=1, start=False))
        node = cluster.nodes[0]
        before, _, rest = cluster.config_of(node, "\n").partition("[cluster]")
        head = f"{before}follow = yes\n" + (f"[cluster]{rest}" if clustered else "")
        node.write_config(head + limits)
        os.mkdir(f"{node.config}.d")
        Path(f"{node.config}.d/more.ini").write_text(drop_in, encoding="ascii")
        return node.start(), head

    def test_edits(self) -> None:
        """A complete file is loaded, whatever it removes. Of one that may be cut off, the lower limits apply."""
        complete, partial = [], []
        for clustered in (True, False):
            for before, after, expected in ((limit(10) + self.OTHER, limit(2), 2), (self.OTHER + limit(10), self.OTHER, -1)):
                node, head = self.start(clustered, before)
                node.write_config(head + after)
                complete.append((node, expected))
            node, _ = self.start(clustered, self.OTHER, drop_in=limit(10))
            os.unlink(f"{node.config}.d/more.ini")
            complete.append((node, -1))
            node, head = self.start(clustered, limit(10) + self.OTHER)
            os.unlink(f"{node.config}.d/more.ini")
            node.write_config(head + limit(2)[:-1])
            partial.append((node, head))
        for node, expected in complete:
            worker = node.cluster.worker(0)
            wait_for("the new limit", lambda w=worker, e=expected: w.explain().limit == e)
        for node, head in partial:
            worker = node.cluster.worker(0)
            wait_for("the lower limit", lambda w=worker: w.explain().limit == 2)
            node.cluster.take_until([worker], 2, 2)
            self.assertEqual(node.cluster.worker(0, "other.example.com").explain().limit, 30)
            wait_for("the warning", lambda n=node: warns(n, NOT_LOADED))
            node.write_config(head + limit(10) + self.OTHER)
        partial[-1][0].kill()  # a single host needs no bridge to end the ceiling
        for node, _ in partial:
            self.assertIn(node.ask("reload", "--config", node.config)[0], (0, 75))
            node.cluster.take_until(node.cluster.workers[:1], 10, 10)


class Members(unittest.TestCase):
    def test_another_file(self) -> None:
        with Cluster() as cluster:
            wrong = cluster.nodes[-1]
            self.check_draft(wrong)
            wrong.reload(cluster.config_of(wrong, limit(60)))
            for node in cluster.nodes:
                wait_for("the warning", lambda n=node: "mta3 has a different configuration" in shmstat(n, "check").stdout)
                self.assertIn('{kind="files-differ",level="warning",member="mta3",', shmstat(node, "--openmetrics").stdout)
            wrong.reload(cluster.config_of(wrong))
            wait_for("their end", lambda: not any(warns(n, "different configuration") for n in cluster.nodes))
            self.assertEqual(wrong.kill(signal.SIGTERM), 0)
            self.assertFalse([name for name in os.listdir(wrong.directory) if "bulletin" in name])

    def test_a_file_that_the_segment_has_no_room_for(self) -> None:
        """As with a typo, the bridge starts with the committed limits. A new segment has room."""
        with Cluster(count=1) as cluster:
            node = cluster.nodes[0]
            cluster.take_until([cluster.worker(0)], 12, 12)
            node.kill(signal.SIGTERM)
            many = "".join(limit(1, f"mx{i}.{'x' * 60}.example") for i in range(16000))
            node.write_config(cluster.config_of(node) + many)
            node.start()
            wait_for("the warning", lambda: warns(node, NOT_LOADED))
            self.assertTrue(node.says("boot this host with this file"))
            self.assertNotIn("pending", node.status())

            cluster.workers.pop().close()
            node.kill(signal.SIGTERM)
            node.reboot()
            node.start()
            wait_for("the commit", lambda: node.status()["epoch"] == 2)

    def test_drained(self) -> None:
        """A drained node has no session, which is no reason for a warning."""
        with Cluster() as cluster:
            node = cluster.nodes[1]
            wait_for("the drain", lambda: node.ask("drain", "--wait", "60")[0] == 0)
            node.kill(signal.SIGTERM)
            node.start()
            wait_for("what operators wait for", lambda: node.says("event=coordinator"))
            self.assertFalse(warns(node, "no session"))

    def check_draft(self, node: Node) -> None:
        """An operator can try a file before it replaces the one of the bridge."""
        draft = os.path.join(node.cluster.directory, "draft.ini")
        text = node.cluster.config_of(node, limit(60))
        for content, status, said in ((text, 0, "12 -> 60"), (text + TYPO, BAD_CONFIG, "unknown option"),
                                      (text.replace("drain = 2", "drain = 3"), 0, "drain 2000 -> 3000"),
                                      (text.replace("drain = 2", "drain = 1"), BAD_CONFIG, "cannot change"),
                                      (node.cluster.config_of(node, "\n"), BAD_CONFIG, "sets no limits")):
            with open(draft, "w", encoding="ascii") as file:
                file.write(content)
            code, out, errors = node.ask("reload", "--dry-run", draft)
            self.assertEqual(code, status, out + errors)
            self.assertIn(said, out + errors)
        self.assertNotIn("pending", node.status())


if __name__ == "__main__":
    unittest.main()
