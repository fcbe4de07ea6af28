#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""An override of one counter is kept like any limit: over a restart, a resume and a boot."""
import contextlib
import json
import os
import signal
import subprocess
import unittest

from kit.bridges import SLOTSHARE, Cluster, wait_for

LIMITS = '[limit "each"]\nhosts = *.example.com\ncount_per = host\ncluster_max_outbound_connections = 99\n'
ONE = ("--limit", "each", "--host", "mx.example.com")


class Throttle(unittest.TestCase):
    def command(self, node, *words):
        """A busy machine can be without a coordinator for a moment."""
        wait_for(words, lambda: node.ask(*words)[0] in (0, 75))

    def throttle(self, cluster, workers):
        cluster.wait_sessions(workers)
        self.command(cluster.nodes[0], "override", "set", "4", *ONE, "--for", "1h")
        wait_for("the override", lambda: all(w.explain().limit == 4 for w in workers))

    def test_restart_and_resume(self):
        """mta1 holds all 4, and the others try for more while their shares are reset."""
        with Cluster(LIMITS, session="600", drain="600") as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            a, b, c = cluster.nodes
            self.throttle(cluster, workers)
            cluster.take_until(workers[:1], 4, 4)
            wait_for("the shares", lambda: [w.explain().share for w in workers] == [4, 0, 0])

            def unchanged_until(what, condition):
                def step():
                    self.assertEqual([w.take(4) for w in workers[1:]], [0, 0], what)
                    return condition()
                wait_for(what, step)
                step()

            b.kill(signal.SIGTERM)
            b.start()
            unchanged_until("a restart", lambda: b.says("event=session "))
            for word in ("drain", "resume"):
                before = [len(n.committed()) for n in cluster.nodes]
                self.command(a, word, c.name, "--wait", "0")
                unchanged_until(word, lambda before=before: all(
                    len(n.committed()) > count for n, count in zip(cluster.nodes, before)))
            # Slots that become free move on long before the drain time has passed.
            workers[0].give_back(keep=1)
            cluster.take_until(workers[1:], 3, 4)

    def test_a_throttled_quota_over_restarts(self):
        """mta1 has used 3 of 4, so exactly one of the callers that wait elsewhere may connect."""
        with Cluster(LIMITS.replace("max_outbound_connections = 99", "outbound_throttle_connections = 999/1h"),
                     session="600", drain="600") as cluster, contextlib.ExitStack() as stack:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            self.command(cluster.nodes[0], "override", "set", "4", *ONE, "--rate", "connections", "--for", "1h")

            def quota(node):
                return json.loads(node.ask("explain", "--json", "--host", "mx.example.com")[1])["counters"][-1]

            def restart(node):
                node.kill(signal.SIGTERM)
                node.start()
                wait_for("a session", lambda: node.says("event=session "))

            wait_for("the override", lambda: all(quota(node)["limit"] == 4 for node in cluster.nodes))
            wait_for("three connections", lambda: workers[0].take_all(3) == 3)
            wait_for("the shares", lambda: sum(quota(node)["share"] for node in cluster.nodes[1:]) <= 1)
            restart(wait_for("a coordinator", cluster.coordinator))
            callers = []
            for node in cluster.nodes[1:] * 2:
                callers.append(stack.enter_context(subprocess.Popen(
                    [SLOTSHARE, "run", "--name", node.segment, "--directory", node.directory, "--host", "mx.example.com",
                     "--wait", "3600", "--", "true"])))
                stack.callback(callers[-1].kill)
            wait_for("the last connection", lambda: any(caller.poll() == 0 for caller in callers))
            for node in cluster.nodes:
                restart(node)
            self.assertEqual([caller.poll() for caller in callers].count(None), 3)

    def test_boot_of_all_nodes(self):
        self.check_boot(LIMITS)

    def test_a_limit_of_one_node_lasts_over_a_boot(self):
        self.check_boot(LIMITS.replace("cluster_max", "max"))

    def check_boot(self, limits):
        with Cluster(limits, count=1) as cluster:
            node, = cluster.nodes

            def boot():
                cluster.workers.pop().close()
                node.kill()
                node.reboot()
                node.start()
                worker = cluster.worker(0)
                cluster.wait_sessions([worker])
                return worker

            def stored(text):
                path = os.path.join(node.state, node.segment + ".lowerings")
                if not os.path.exists(path):
                    return False
                with open(path, encoding="utf-8") as file:
                    return text in file.read()

            self.throttle(cluster, [cluster.worker(0)])
            wait_for("the state", lambda: stored("limit = 4"))
            cluster.take_until([boot()], 4, 4)
            self.command(node, "override", "clear", *ONE)
            wait_for("the tombstone", lambda: stored("over = 1"))
            self.assertEqual(boot().explain().limit, 99)

    def test_clearing_the_section_leaves_the_counter(self):
        with Cluster(LIMITS, count=1) as cluster:
            node, = cluster.nodes
            one, other = cluster.worker(0), cluster.worker(0, "other.example.com")
            self.throttle(cluster, [one])
            self.command(node, "override", "set", "8", "--limit", "each", "--for", "1h")
            wait_for("the override", lambda: other.explain().limit == 8)
            self.command(node, "override", "clear", "--limit", "each")
            wait_for("its end", lambda: other.explain().limit == 99)
            self.assertEqual(one.explain().limit, 4)


if __name__ == "__main__":
    unittest.main()
