#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Overrides and drained nodes: limits that operators change without the file."""
import json
import re
import threading
import unittest

from kit.bridges import Cluster, wait_for

LOST, WAITS, REFUSED = 73, 75, 78
HOST = ("--host", "mx.example.com")


class Case(unittest.TestCase):
    def settled(self, nodes):
        """Wait until all have committed what they know, and know the same."""
        def same():
            status = [n.status() for n in nodes]
            return (len({(s["epoch"], s["digest"], s["changes"]["version"]) for s in status}) == 1
                    and not any("pending" in s for s in status) and status[0])
        return wait_for(f"the same on {[n.name for n in nodes]}", same)

    def change(self, node, *words):
        """Make a change as soon as there is a coordinator."""
        def made():
            done = node.ask(*words)
            return done if "no coordinator" not in done[2] else None
        return wait_for(f"a coordinator for {words}", made)

    def override(self, node, *words):
        return self.change(node, "override", *words)

    def limits(self, workers, limit):
        wait_for(f"limit {limit}", lambda: all(w.explain().limit == limit for w in workers))


class Overrides(Case):
    def test_set_listed_replaced_and_cleared(self):
        """Run each command on one node: lower a limit, raise it, and add one without a section in the file."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            a, b, _ = cluster.nodes
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 12, 12)
            code, out, errors = self.override(a, "set", *HOST, "6", "--for", "1h", "--wait", "0",
                                              "--reason", "ticket #7; they asked for it")
            self.assertEqual((code, errors), (WAITS, ""))
            self.assertIn('limit of [host "mx.example.com"] 12 -> 6', out)
            wait_for("the proposal everywhere", lambda: all("pending" in n.status()
                                                            for n in cluster.nodes))
            for worker in workers:
                self.assertFalse(worker.take())
                worker.give_back(keep=2)
            self.limits(workers, 6)
            self.settled(cluster.nodes)
            cluster.take_until(workers, 6, 6)
            self.assertRegex(self.override(b, "list")[1],
                             r'^6 +\[host "mx.example.com"\] until [\w ]*\d\d:\d\d, .* left, '
                             r"by \S+: ticket #7, they asked for it\n$")
            for node in (a, b):
                node.says('reason="ticket #7, they asked for it"')
            found = json.loads(self.override(b, "list", "--json")[1])
            self.assertEqual(found["overrides"][0]["reason"], "ticket #7, they asked for it")
            self.assertEqual([(o["of"], o["scope"], o["limit"]) for o in found["overrides"]],
                             [('[host "mx.example.com"]', "host", 6)])
            self.assertIn('override     6         [host "mx.example.com"] until ', b.ask("status")[1])
            code, out, _ = b.ask("explain", "-v", *HOST)
            self.assertRegex(out, r"override until \S+Z, then .*mta2\.ini:\d+")
            code, out, errors = self.override(b, "set", *HOST, "9", "--for", "3600",
                                              "--wait", "50")
            self.assertEqual((code, errors), (0, ""), out)
            self.assertIn("committed", out)
            self.limits(workers, 9)
            cluster.take_until(workers, 9, 9)
            self.assertEqual(len(b.status()["changes"]["overrides"]), 1)
            # The file has no limit for the domain, so the override is its first.
            code, out, errors = self.override(a, "set", "--domain", "example.org", "4", "--for",
                                              "2d", "--wait", "50")
            self.assertEqual((code, errors), (0, ""), out)
            code, out, errors = self.override(a, "clear", *HOST, "--wait", "50")
            self.assertEqual((code, errors), (0, ""), out)
            self.limits(workers, 12)
            self.assertEqual(self.override(a, "clear", *HOST)[0], REFUSED)
            self.assertEqual(self.override(a, "clear", "--all", "--wait", "50")[0], 0)
            self.settled(cluster.nodes)
            self.assertEqual(self.override(b, "list")[1], "none\n")
            cluster.take_until(workers, 12, 12)

    def test_end(self):
        """A lower and a higher override end by themselves on all nodes, and no limit is exceeded."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            for times, limit in enumerate((3, 20), 1):
                code, out, errors = self.override(cluster.nodes[0], "set", *HOST, str(limit),
                                                  "--for", "3s", "--wait", "0")
                self.assertIn(code, (0, WAITS), out + errors)
                # Slots above the limit are in excess. It is committed when workers have ended them.
                def ended(times=times, limit=limit):
                    for worker in workers:
                        worker.shed()
                        worker.take_all()
                        self.assertLessEqual(cluster.held(), max(limit, 12))
                    return (all(n.log().count("event=override_ended") == times
                                for n in cluster.nodes)
                            and not any("pending" in n.status() for n in cluster.nodes)
                            and all(w.explain().limit == 12 for w in workers))
                wait_for("its end", ended)
                for worker in workers:
                    worker.shed()
                self.assertLessEqual(cluster.held(), 12)
                cluster.take_until(workers, 12, 12)
                for worker in workers:
                    worker.give_back(keep=0)
            self.assertEqual(self.settled(cluster.nodes)["changes"]["overrides"], [])

    def test_kept(self):
        """An override survives a reload of the file, restarts of all bridges, and a reboot of all hosts. A node
        that was down when it was set gets it, too."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            nodes = cluster.nodes
            a = nodes[0]
            self.assertEqual(self.override(a, "set", *HOST, "6", "--for", "1h", "--wait",
                                           "50")[0], 0)
            for node in nodes:
                node.reload(cluster.config_of(node, cluster.LIMITS +
                                              '[domain "d"]\ncluster_max_outbound_connections = 5\n'))
            wait_for("the file", lambda: all(n.status()["epoch"] == 3 for n in nodes))
            self.limits(workers, 6)
            leader = wait_for("a coordinator", cluster.coordinator)
            leader.kill()
            leader.start()
            wait_for("a coordinator", cluster.coordinator)
            cluster.wait_sessions(workers)
            self.settled(nodes)
            self.limits(workers, 6)
            late = next(n for n in nodes if n is not leader)
            late.kill()
            other = next(n for n in nodes if n not in (late, leader))
            wait_for("a coordinator", lambda: other.status()["coordinator"])
            code, out, _ = self.override(other, "set", *HOST, "3", "--for", "1h", "--wait", "0")
            self.assertEqual(code, WAITS, out)
            late.start()
            self.settled(nodes)
            self.limits(workers, 3)
            for worker in workers:
                worker.close()
            for node in nodes:
                node.kill()
            for node in nodes:
                node.reboot()
            for node in nodes:
                node.start()
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            self.settled(nodes)
            self.limits(workers, 3)
            self.assertEqual([o["limit"] for o in nodes[2].status()["changes"]["overrides"]], [3])

    def test_refused(self):
        with Cluster(limits=Cluster.LIMITS) as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            a = cluster.nodes[0]
            for words in (("set", "1", "--for", "1h"), ("set", *HOST, "1"), ("set", *HOST),
                          ("set", *HOST, "many", "--for", "1h"), ("set", *HOST, "1", "--for", "1w"),
                          ("set", *HOST, "--domain", "d", "1", "--for", "1h"),
                          ("set", *HOST, "--domain", "d", "--limit", "l", "1", "--for", "1h"),
                          ("set", "--host", "a b", "1", "--for", "1h"), ("show",), (),
                          ("set", *HOST, "--scope", "global", "1", "--for", "1h"),
                          ("set", *HOST, "1", "--for", "367d"), ("list", "x"), ("clear",)):
                self.assertEqual(self.override(a, *words)[0], 64, words)
            code, _, errors = self.override(a, "clear", *HOST)
            self.assertEqual(code, REFUSED)
            self.assertIn("no override", errors)
            code, _, errors = self.override(a, "set", "--limit", "google", "1", "--for", "1h")
            self.assertEqual(code, REFUSED)
            self.assertIn("no [limit] of this name", errors)
            self.assertEqual(a.status()["changes"]["version"], 0)
            # Without contact to the others, it could never be committed.
            for node in cluster.nodes[1:]:
                node.kill()
            wait_for("no coordinator", lambda: not a.status()["coordinator"])
            code, _, errors = a.ask("override", "set", *HOST, "1", "--for", "1h")
            self.assertEqual(code, REFUSED)
            self.assertIn("no coordinator", errors)


    def test_no_room(self):
        """A file that leaves no room for an override ends it, and says so."""
        limits = "".join(f'[limit "{name}"]\nmax_outbound_connections = 9\n' for name in "abcdef")
        with Cluster(limits=limits, count=1) as cluster:
            node = cluster.nodes[0]
            self.override(node, "set", "--limit", "a", "5", "--for", "1h")
            self.assertNotIn("has no effect", node.ask("status")[1])
            node.write_config(cluster.config_of(node, limits + '[limit "g"]\nmax_outbound_connections = 9\n'))
            code, out, _ = node.ask("reload", "--wait", "120")
            self.assertEqual(code, 0)
            self.assertIn('the override of [limit "a"] to 5 ends: a connection would', out)
            wait_for("the log", lambda: node.says('event=override_ended of="[limit \\"a\\"]"'))
            wait_for("its end", lambda: not node.status()["changes"]["overrides"])


class AtTheSameTime(Case):
    """Operators change limits on several nodes. In the end, all nodes have the same changes."""

    def at_once(self, *calls):
        """@return the output of each call (node, words...), in this order"""
        found = [None] * len(calls)
        start = threading.Barrier(len(calls))

        def call(i, node, words):
            start.wait()
            found[i] = node.ask(*words)
        threads = [threading.Thread(target=call, args=(i, node, words))
                   for i, (node, *words) in enumerate(calls)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        return found

    def in_force(self, nodes):
        return {o["of"]: o["limit"] for o in self.settled(nodes)["changes"]["overrides"]}

    def test_different_ones(self):
        """Override the limits of three hosts on three nodes at the same time. All three come into force."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            expected = {}
            for turn in range(8):
                calls = []
                for i, node in enumerate(cluster.nodes):
                    name = f"mx{turn}-{i}.example.net"
                    expected[f'[host "{name}"]'] = turn
                    calls.append((node, "override", "set", str(turn), "--host", name, "--for",
                                  "90m", "--wait", "50"))
                for code, out, errors in self.at_once(*calls):
                    self.assertEqual(code, 0, out)
                    self.assertRegex(errors, "^warning: a relay can take mail past this override.*\n$" if turn == 0 else "^$")
                    self.assertIn("committed on all hosts", out)
                self.assertEqual(self.in_force(cluster.nodes), expected)
            # Clear some overrides, and set others, at the same time.
            calls = [(node, "override", "clear", "--host", f"mx0-{i}.example.net", "--wait", "50")
                     for i, node in enumerate(cluster.nodes[:2])]
            calls.append((cluster.nodes[2], "override", "set", "5", "--host", "new", "--for", "1h",
                          "--wait", "50"))
            self.assertEqual([found[0] for found in self.at_once(*calls)], [0, 0, 0])
            for i in range(2):
                del expected[f'[host "mx0-{i}.example.net"]']
            expected['[host "new"]'] = 5
            self.assertEqual(self.in_force(cluster.nodes), expected)
            # A node that was down has the old overrides, and must not restore them.
            late = next(n for n in cluster.nodes if n is not cluster.coordinator())
            late.kill()
            other = next(n for n in cluster.nodes if n is not late)
            self.override(other, "clear", "--host", "new", "--wait", "0")
            late.start()
            del expected['[host "new"]']
            self.assertEqual(self.in_force(cluster.nodes), expected)

    def test_many_in_a_row(self):
        """Scripts on all nodes change limits without waiting. A change that one member has promised meanwhile
        can still be committed."""
        with Cluster() as cluster:
            cluster.wait_sessions([cluster.worker(i) for i in range(3)])

            def script(i, node):
                for n in range(60):
                    code, out, errors = self.override(node, "set", str(n), "--host", f"{i}-{n}",
                                                      "--for", "1h", "--wait", "0")
                    if code not in (0, WAITS):
                        failed.append((code, out, errors))
            failed = []
            threads = [threading.Thread(target=script, args=each)
                       for each in enumerate(cluster.nodes)]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
            self.assertEqual(failed, [])
            self.assertEqual(self.in_force(cluster.nodes),
                             {f'[host "{i}-{n}"]': n for i in range(3) for n in range(60)})

    def test_the_same_one(self):
        """If two operators override the same limit, one value applies on all nodes, and the other operator is
        notified."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            lost = 0
            for turn in range(6):
                nodes = cluster.nodes[turn % 3], cluster.nodes[(turn + 1) % 3]
                limits = 2 * turn + 13, 2 * turn + 14
                found = self.at_once(*((node, "override", "set", *HOST, str(limit), "--for", "1h",
                                        "--wait", "50") for node, limit in zip(nodes, limits)))
                now = self.in_force(cluster.nodes)['[host "mx.example.com"]']
                self.assertIn(now, limits)
                codes = dict(zip(limits, (code for code, _, _ in found)))
                self.assertEqual(codes.pop(now), 0, found)
                # One that was committed before the other one was made is not lost.
                self.assertIn(*codes.values(), (0, LOST), found)
                for node, (code, out, _) in zip(nodes, found):
                    if code == LOST:
                        lost += 1
                        self.assertIn("lost: another operator changed the same", out)
                        wait_for("a warning",
                                 lambda n=node: n.says("level=warning event=changes_lost "))
            self.assertGreater(lost, 0)
            self.limits(workers, now)

    def test_drains(self):
        """Drain both nodes of a cluster of two at the same time. One of them continues to take slots."""
        with Cluster(count=2) as cluster:
            workers = [cluster.worker(i) for i in range(2)]
            cluster.wait_sessions(workers)
            codes = [result[0] for result in self.at_once(*((node, "drain", "--wait", "50")
                                                            for node in cluster.nodes))]
            self.assertIn(sorted(codes), ([0, LOST], [0, REFUSED]))
            drained = self.settled(cluster.nodes)["changes"]["drained"]
            self.assertEqual(drained, [cluster.nodes[codes.index(0)].name])
            cluster.take_until([workers[1 - codes.index(0)]], 12, 12)


class Drained(Case):
    def test_drained_and_resumed(self):
        """A drained node gets no slots and ends its connections, and the others get its part. Then resume it."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            free = cluster.worker(2, "unlimited.example.com")
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 12, 12)
            self.assertEqual(free.take(2), 2)
            a, _, victim = cluster.nodes
            code, out, errors = self.change(a, "drain", "--node", "mta3", "--wait", "0")
            self.assertEqual(code, WAITS, out)
            self.assertIn("mta3 becomes a drained member", out)
            self.assertEqual(errors, "") # two of three would be a majority
            wait_for("its slots in the status", lambda: "domain example.com, 2 in use here" in
                     victim.ask("status")[1])
            self.assertFalse(workers[2].take())
            self.assertFalse(free.take())
            self.assertRegex(victim.ask("explain", "-v", *HOST)[1], "because +this host is drained")
            self.assertEqual(victim.status()["epoch"], 1)
            ended = workers[2].shed()[0] + free.shed()[0]
            self.assertGreaterEqual(ended, 3)
            workers[2].give_back(keep=0)
            for worker in workers[:2]:
                worker.give_back(keep=6)  # the commit waits until each fits its new home
            self.settled(cluster.nodes)
            cluster.take_until(workers[:2], 12, 12)
            self.assertFalse(workers[2].take())
            self.assertFalse(free.take())
            self.assertIn("override     drained   mta3", a.ask("status")[1])
            # It stays drained after a restart.
            victim.kill()
            victim.start()
            self.settled(cluster.nodes)
            self.assertFalse(workers[2].take())
            self.assertFalse(free.take())
            code, _, errors = self.change(a, "resume", "--node", "mta2")
            self.assertEqual(code, REFUSED)
            self.assertIn("not drained", errors)
            # The slots of the others must fit into their homes before the node gets its own.
            code, out, _ = self.change(victim, "resume", "--wait", "0")
            self.assertEqual(code, WAITS, out)
            for worker in workers[:2]:
                worker.give_back(keep=4)
            self.settled(cluster.nodes)
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 12, 12)
            wait_for("unlimited again", free.take)

    def test_not_the_last(self):
        with Cluster(count=2) as cluster:
            workers = [cluster.worker(i) for i in range(2)]
            cluster.wait_sessions(workers)
            a, b = cluster.nodes
            code, out, _ = self.change(a, "drain", "--wait", "50")
            self.assertEqual(code, 0, out)
            code, _, errors = self.change(b, "drain")
            self.assertEqual(code, REFUSED)
            self.assertIn("last host", errors)
            cluster.take_until([workers[1]], 12, 12)
            self.assertEqual(self.change(a, "drain", "--node", "nobody")[0], REFUSED)


class HostDown(Case):
    def test_no_session_ends(self):
        """A change that cannot be committed, because a host is down, is replaced again and again. The others keep
        their sessions, and use all of a lower limit. It is committed when the host is back."""
        with Cluster(session="15") as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 12, 12)
            reserve = workers[0].explain().reserve
            victim = next(n for n in cluster.nodes if n is not cluster.coordinator())
            next(w for w in workers if w.node is victim).close()
            victim.kill()
            live = [w for w in workers if w.node is not victim]
            a, b = (w.node for w in live)
            cluster.take_until(live, 12 - reserve, 12)

            def change(node, *words, left, wanted):
                """Make a change. Then `left` use `wanted` slots."""
                self.assertIn(self.change(node, *words, "--wait", "0")[0], (0, WAITS), words)

                def used():
                    for worker in live:
                        worker.shed()
                        worker.take_all()
                    return [sum(w.held for w in left), cluster.held()] == [wanted, wanted]
                wait_for(f"{wanted} slots after {words}", used)
            # The next one comes while slots above this one drain.
            self.assertIn(self.change(b, "override", "set", *HOST, "2", "--for", "1h", "--wait", "0")[0], (0, WAITS))
            for limit, wanted, node in (3, 3, a), (4, 4, b), (3, 3, b):
                change(node, "override", "set", *HOST, str(limit), "--for", "1h", left=live,
                       wanted=wanted)
            self.assertRegex(a.ask("override", "list")[1],
                             r"^3 .* left, by \S+\n +not yet confirmed by .*" + victim.name)
            for worker in live:  # with the overrides of trouble, on a node that was refused lately
                wait_for("the override in the status", lambda w=worker: not w.take() and re.search(
                    rf"(?m)^.*host mx.example.com: .*, override until .*, not yet confirmed by {victim.name};",
                    w.node.ask("status")[1]))
            self.assertRegex(a.ask("explain", "-v", *HOST)[1],
                             r"\noverride +3 .* until .* left, by \S+\n +not yet confirmed by .*" + victim.name)
            self.assertRegex(a.ask("explain", *HOST)[1].partition("\n")[0],
                             r"lowered from 12 to 3 by \S+ until .* not yet confirmed by .*" + victim.name)
            self.assertEqual([w.explain().limit for w in live], [3, 3])
            found = json.loads(b.ask("override", "list", "--json")[1])["overrides"]
            self.assertEqual([(o["limit"], o["scope"], victim.name in o["waits_for"])
                              for o in found], [(3, "host", True)])
            self.assertNotIn("higher limits", b.ask("status")[1])
            for busy, idle in live, reversed(live):  # one that needs nothing lends its part
                idle.give_back()
                cluster.take_until([busy], 3, 3)
            change(a, "override", "clear", *HOST, left=live, wanted=12 - reserve)
            self.assertEqual(a.ask("override", "list")[1], "none\n")
            for i, node in enumerate((a, b)):
                change(a, "drain", node.name, left=[live[1 - i]], wanted=12 - 2 * reserve)
                self.assertIn(f"do not stop the bridge of {node.name} now: without it, 1 of 3",
                              a.ask("drain", "--node", node.name, "--wait", "0")[2])
                change(b, "resume", node.name, left=live, wanted=12 - reserve)
            for node in a, b:
                self.assertNotIn("event=limits_raised", node.log())
                self.assertEqual(node.committed(), [])
            change(a, "override", "set", *HOST, "3", "--for", "1h", left=live, wanted=3)
            victim.start()

            def committed():
                for worker in live:
                    worker.shed()
                return all(n.status()["epoch"] == 2 for n in cluster.nodes)
            wait_for("the commit with the host that is back", committed)
            self.limits(live, 3)
            for node in a, b:
                self.assertNotIn("event=session_ended", node.log())


class Logged(Case):
    def test_level(self):
        """The configuration sets the log level, and a reload changes it."""
        with Cluster(start=False, count=1) as cluster:
            node = cluster.nodes[0]
            node.level = None

            def config(level):
                return cluster.config_of(node).replace("[node]\n", f"[node]\nlog_level = {level}\n")

            node.write_config(config("notice"))
            node.start()
            wait_for("a coordinator", lambda: node.status()["coordinator"])
            self.assertIn("level=notice event=started", node.log())
            self.assertNotIn("level=info", node.log())
            node.write_config(config("info"))
            self.assertEqual(node.ask("reload")[0], 0)
            wait_for("log lines of level info", lambda: node.says("level=info"))
            node.write_config(config("error"))
            self.assertEqual(node.ask("reload")[0], 0)
            told = node.log()
            self.assertEqual(node.ask("reload")[0], 0)
            self.assertEqual(node.log(), told)
            node.write_config(config("loud"))
            self.assertEqual(node.ask("reload")[0], REFUSED)
            wait_for("an error", lambda: node.says("write error, warning, notice"))


if __name__ == "__main__":
    unittest.main()
