#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""A receiver refuses connections: the whole cluster opens fewer, and more again later."""
import json
import os
import pathlib
import re
import subprocess
import sys
import time
import unittest

from kit.bridges import BUILD, PATIENCE, Cluster, Worker, wait_for

HOST = ("--host", "mx.example.com")
EACH = '[limit "each"]\nhosts = *.example.com\ncount_per = host\n'
REPLY = "421 4.7.0 Too many concurrent connections"
# Session for replies that the coordinator adds up. Each is sent once, and with shorter sessions a busy machine
# has no coordinator at times.
STEADY = "6"
HALF = "back_off = 50% for 1h\n"
MANY_SENDERS = f"""
import slotshare, sys
with slotshare.Segment(name=sys.argv[1], directory=sys.argv[2]) as segment:
    for i in range(1000):
        with segment.acquire(host="mx.example.com", sender=f"user{{i}}", wait={PATIENCE}) as slot:
            slot.report("451 4.7.500 Server busy")
"""


def limits(more=HALF):
    return Cluster.LIMITS + more


class BackOff(unittest.TestCase):
    def everywhere(self, workers, limit):
        """The limit is this on all nodes, and no more is held than it allows."""
        def there():
            lowered = all(w.explain().limit == limit for w in workers)
            for worker in workers:
                worker.shed()
            return lowered
        wait_for(f"limit {limit}", there)

    def divided(self, workers, limit):
        """The lower shares come a moment after the lower limit."""
        def there():
            shares = sum(w.explain().share for w in workers)
            for worker in workers:
                worker.shed()
            return shares <= limit and sum(w.held for w in workers) <= limit
        wait_for(f"shares of {limit}", there)

    def test_lowered_everywhere(self):
        """Half of what was open, on all nodes, after three refusals anywhere; it says why; an
        operator has the last word."""
        with Cluster(limits(), session=STEADY) as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            a, _, c = cluster.nodes
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 12, 12)
            wait_for("the sum", lambda: workers[1].explain().cluster_in_use == 12)
            for _ in range(9):  # two connections prove nothing, however often
                workers[0].report(1)
                workers[1].report(1)
            time.sleep(4)
            self.assertFalse(any(n.says("event=backed_off") for n in cluster.nodes))
            workers[2].report(1)
            self.everywhere(workers, 6)
            self.divided(workers, 6)
            cluster.take_until(workers, 6, 6)
            logs = "".join(n.log() for n in cluster.nodes)
            self.assertEqual(re.findall("event=backed_off (.*?) reply", logs),
                             ["counter=host:mx.example.com from=12 to=6 seconds=3600 node=mta3"])
            why = rf"was 12; at [\w ]*\d\d:\d\d a receiver replied to mta3: {REPLY}"
            for words in (("override", "list"), ("explain", "-v", *HOST), ("status",)):
                wait_for(f"{words} says why", lambda words=words: re.search(why, c.ask(*words)[1]))
            found = json.loads(c.ask("override", "list", "--json")[1])["overrides"]
            self.assertEqual([(o["limit"], o["lowered"]["node"], o["lowered"]["reply"],
                               o["lowered"]["from"]) for o in found], [(6, "mta3", REPLY, 12)])
            code, out, errors = a.ask("override", "set", *HOST, "9", "--for", "1h", "--wait", "50")
            self.assertEqual((code, errors), (0, ""), out)
            cluster.take_until(workers, 9, 9)
            workers[1].report(workers[1].held)
            workers[0].report(workers[0].held)
            self.everywhere(workers, 9)
            wait_for("its end", lambda: "lowered" not in json.dumps(c.status()["changes"]))
            self.assertFalse(any(n.says("event=changes_lost") for n in cluster.nodes))

    def test_many_refusals(self):
        """Replies come faster than the segment can keep them."""
        with Cluster(limits()) as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 12, 12)

            def lowered():
                for worker in 10 * workers:
                    worker.report(worker.held)
                return any(node.says("event=backed_off") for node in cluster.nodes)
            wait_for("a lower limit", lowered)

    def test_climbs_back(self):
        """In steps, up to the limit of the file. Nothing is committed for that."""
        with Cluster(limits=limits("back_off = 50% for 12s\n"), session=STEADY) as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 12, 12)
            wait_for("the sum", lambda: workers[0].explain().cluster_in_use == 12)
            workers[0].report(3)
            self.everywhere(workers, 6)
            self.everywhere(workers, 9)
            self.everywhere(workers, 12)
            self.divided(workers, 12)
            cluster.take_until(workers, 12, 12)
            wait_for("the end", lambda: cluster.nodes[0].status()["changes"]["overrides"] == [])
            self.assertEqual([node.status()["epoch"] for node in cluster.nodes], [1, 1, 1])

    def test_a_file_ends_it(self):
        """With `back_off = no` in the file of the coordinator, the old limit is back at once."""
        with Cluster(limits(), session=STEADY) as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 12, 12)
            wait_for("the sum", lambda: workers[0].explain().cluster_in_use == 12)
            workers[0].report(3)
            self.everywhere(workers, 6)
            for node in cluster.nodes:
                node.reload(cluster.config_of(node, limits("back_off = no\n")))
            self.everywhere(workers, 12)
            wait_for("the end", lambda: cluster.nodes[0].status()["changes"]["overrides"] == [])

    def test_too_fast(self):
        """Replies to three nodes lower a rate on all of them."""
        with Cluster(limits=limits("cluster_outbound_throttle_connections = 900/3\n" + HALF +
                                   "[defaults]\ntoo_fast = too many\n"), session=STEADY) as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            for worker in workers:
                wait_for("a connection", lambda worker=worker: worker.take_all(1) == 1)
                worker.report(1)
            for node in cluster.nodes:
                wait_for("a lower rate", lambda node=node: re.search(
                    r'^1 +\[host "mx.example.com"\] for connections begun until',
                    node.ask("override", "list")[1], re.MULTILINE))
            self.assertEqual(workers[0].explain().limit, 12)

    def test_a_gap_is_shared_and_a_pause_is_not(self):
        """One node is refused until it pauses. Only that one waits, and says why. Any node can end that."""
        with Cluster(limits("[defaults]\ntoo_fast = too many\n"), session=STEADY) as cluster:
            workers = [cluster.worker(i) for i in range(2)]
            first, second, _ = cluster.nodes
            cluster.wait_sessions(workers)
            wait_for("connections", lambda: workers[0].take_all(2) == 2)
            wait_for("the log", lambda: workers[0].ask("report 2") and second.says(
                "event=slowed receiver=host:mx.example.com messages_per_minute="))
            self.assertRegex(second.ask("override", "list")[1], "(?s)slowed to at most.*holds no mail on this host")

            wait_for("a pause", lambda: workers[0].ask("bounce 2") and first.says("event=paused"))
            wait_for("a connection elsewhere", lambda: workers[0].ask("bounce 2") and workers[1].take_all(1) == 1)
            self.assertEqual(workers[0].take(), 0)
            self.assertRegex(first.ask("changes")[1], "slows the mail that was refused.*\n.*\n *in force")
            for words in (("override", "list"), ("explain", *HOST), ("status",)):
                wait_for(f"{words} says why", lambda words=words: workers[0].ask("bounce 2") and re.search(
                    'paused until .* after the reply "550 5.4.5', first.ask(*words)[1]))

            wait_for("its end", lambda: second.ask("override", "clear", *HOST) and first.says("event=pace_ended"))
            wait_for("a connection", lambda: workers[0].take_all(3) == 3)

    @unittest.skipIf(os.environ.get("SLOTSHARE_SANITIZE"), "Python cannot load a sanitized library")
    def test_a_full_table_of_streams_is_told(self):
        python = pathlib.Path(__file__).resolve().parents[3] / "tools/adapters/python"
        environment = {**os.environ, "PYTHONPATH": str(python), "LD_LIBRARY_PATH": os.path.join(BUILD, "lib")}
        with Cluster(limits(""), count=1, session=STEADY) as cluster:
            node = cluster.nodes[0]
            cluster.wait_sessions([cluster.worker(0)])
            subprocess.run([sys.executable, "-B", "-c", MANY_SENDERS, node.segment, node.directory], env=environment, check=True)
            wait_for("the log", lambda: node.says("the table of refused streams is full"))

    def fill(self, workers: list[Worker], wanted: int) -> None:
        """These workers come to hold so many slots together, and get no more."""
        def held() -> int:
            for worker in workers:
                worker.shed()
                worker.take_all(24)
            return sum(w.held for w in workers)
        wait_for(f"{wanted} slots", lambda: all(held() == wanted and not time.sleep(0.1) for _ in range(8)))

    def settled(self, workers: list[Worker], limit: int) -> None:
        """A new lowering follows what all nodes have open. So open no more until they know that."""
        self.everywhere(workers, limit)
        wait_for("the sum", lambda: all(w.shed() and w.explain().cluster_in_use <= limit for w in workers))
        self.fill(workers, limit)

    def test_one_of_several_counters(self) -> None:
        """Of a [limit] that counts each host, only the one that refuses gets fewer connections, from all nodes.
        That outlasts the host that got the reply. Its reserve takes nothing of what is left, and it learns the
        lowering again. Any node can end it."""
        with Cluster(limits=EACH + "cluster_max_outbound_connections = 48\nback_off = 25% for 1h\n", session=STEADY) as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            other = cluster.worker(1, "mx2.example.com")
            first, second, third = cluster.nodes
            cluster.wait_sessions(workers)
            wait_for("slots", lambda: workers[0].take_all(8) == 8)
            workers[0].report(3)
            self.settled(workers, 2)
            wait_for("the other host", lambda: other.take_all(20) == 20)
            answer = third.ask("explain", *HOST)[1].splitlines()[0]
            self.assertRegex(answer, rf"lowered from 48 to 2 by a receiver's reply \({REPLY}\) until ")

            workers.pop(0).kill()
            first.kill()
            first.reboot()
            wait_for("another coordinator", cluster.coordinator)
            for worker in workers:
                worker.give_back()
            self.fill(workers, 2)
            first.start()
            wait_for("its list", lambda: '[limit "each"] to mx.example.com until' in first.ask("override", "list")[1])
            self.assertEqual(second.ask("override", "clear", "--limit", "each")[0], 0)
            self.fill(workers, 48)
            wait_for("its list", lambda: first.ask("override", "list")[1] == "none\n")

    def test_without_a_limit(self) -> None:
        """The nodes share the limit that a reply gives to a domain, also if it has fewer slots than there are
        nodes. Afterwards the domain has no limit again."""
        with Cluster(limits("[defaults]\n" + HALF), session=STEADY) as cluster:
            workers = [cluster.worker(i, "unknown.example") for i in range(3)]
            cluster.wait_sessions(workers)
            workers[2].take(4)
            workers[2].report(2)
            self.settled(workers, 2)
            for alone in workers:
                for worker in workers:
                    worker.give_back()
                self.fill([alone], 2)
            self.assertEqual(cluster.nodes[0].ask("override", "clear", "--domain", "example.com")[0], 0)
            self.fill(workers, 72)
            wait_for("no shares", lambda: all(w.explain().share == -1 for w in workers))
            self.assertFalse(any(n.says("event=limits_differ") or n.says("level=error") for n in cluster.nodes))

    def test_by_hand(self) -> None:
        """An operator lowers one address on any node, and follows the advice of another one to end that."""
        with Cluster(limits='[limit "g"]\nhosts = mx.example.com\ncount_per = binding\n'
                            "cluster_max_outbound_connections = 12\n", session=STEADY) as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            first, second, _ = cluster.nodes
            cluster.wait_sessions(workers)
            self.assertEqual(second.ask("override", "set", "1", "--limit", "g", "--binding", "bulk", "--for", "1h",
                                        "--reason", "cold"), (0, "in force\n", ""))
            self.fill(workers, 1)
            self.assertIn("of 12 in use", first.ask("explain", "--binding", "other", *HOST)[1])
            wait_for("the log", lambda: second.says("event=backed_off counter=limit:g,binding:bulk from=12 to=1"))
            advice = wait_for("advice", lambda: workers[0].take() == 0 and re.search(
                r"lowered from 12 to 1 for bulk by \S+ \(cold\) until .*; end that: slotshare (.*)",
                first.ask("explain", "--binding", "bulk", *HOST)[1]))
            self.assertEqual(first.ask(*advice[1].split())[0], 0)
            self.fill(workers, 12)

    def test_only_observed(self):
        """Nothing is lowered; the log has what would have been."""
        with Cluster(limits=limits("enforce = no\n"), session=STEADY) as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            workers[0].take(10)
            workers[0].report(3)
            wait_for("the log", lambda: any(n.says("event=would_back_off") for n in cluster.nodes))
            self.assertEqual(workers[0].explain().limit, 12)
            self.assertEqual(cluster.nodes[0].status()["changes"]["overrides"], [])


if __name__ == "__main__":
    unittest.main()
