#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""End to end: real bridges, real segments, real sockets on the loopback interface."""
import os
import re
import signal
import subprocess
import time
import unittest

from kit.bridges import BAD_CONFIG, BRIDGE, Cluster, free_ports, wait_for

LIMIT = 12


class Bridges(unittest.TestCase):
    def never_over(self, cluster, limit=LIMIT):
        self.assertLessEqual(cluster.held(), limit)

    def take_until(self, cluster, workers, wanted, limit=LIMIT):
        """Let all workers take slots until they hold `wanted` together."""
        def step():
            for worker in workers:
                worker.take_all()
                self.never_over(cluster, limit)
            return sum(w.held for w in workers) == wanted
        wait_for(f"{wanted} slots on {[w.node.name for w in workers]}", step)

    def test_split_and_move(self):
        """The limit is split; demand on one node moves the shares there, and back."""
        with Cluster() as cluster:
            a, b, c = (cluster.worker(i) for i in range(3))
            cluster.wait_sessions([a, b, c])
            for worker in (a, b, c):
                self.assertEqual(worker.take_all(4), 4)
            self.assertEqual(cluster.held(), LIMIT)
            for worker in (b, c):
                worker.give_back()
            self.assertEqual(a.explain().reserve, 1)
            self.take_until(cluster, [a], LIMIT)  # including the reserves of the others, which are lent
            a.give_back(keep=2)
            # b and c want all slots. a holds two, and wants no more.
            self.take_until(cluster, [b, c], LIMIT - 2)
            wait_for("what the cluster holds, for people",
                     lambda: a.explain().cluster_in_use == LIMIT)

    def test_burst(self):
        """One refusal doubles a share. What the node has not wanted of the idle reserves returns."""
        with Cluster(Cluster.LIMITS.replace("12", "60"), session="15") as cluster:
            a, b, c = (cluster.worker(i) for i in range(3))
            cluster.wait_sessions([a, b, c])
            wait_for("the home", lambda: a.take_all(20) == 20)
            a.take()
            wait_for("twice the share", lambda: a.explain().share >= 40)
            wait_for("a part of the reserves", lambda: a.take_all(52) == 52)
            wait_for("the rest of them", lambda: min(w.explain().share for w in (b, c)) >= 1)

    def test_cut_link(self):
        """The first node, which would lead, and the last one cannot reach each other. Both get slots."""
        with Cluster(start=False) as cluster:
            first, between, last = cluster.nodes
            nowhere = f"tcp://127.0.0.1:{free_ports(1)[0]}"
            for node, other in (first, last), (last, first):
                node.write_config(cluster.config_of(node).replace(other.url, nowhere))
            for node in cluster.nodes:
                node.start()
            for worker in cluster.worker(2), cluster.worker(0):
                self.take_until(cluster, [worker], LIMIT)
                worker.give_back()
            wait_for("the node between as coordinator", lambda: cluster.coordinator() is between)

    def test_fair_shares(self):
        """If three nodes want all slots, each gets a third."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            self.take_until(cluster, workers[:1], LIMIT)
            def fair():
                for worker in workers:  # also the second can have too many, if its demand was known before that of the third
                    worker.give_back(keep=worker.explain().share)
                    worker.take_all()
                    self.never_over(cluster)
                return all(w.held == 4 for w in workers)
            wait_for("a third each", fair)

    def test_bridge_killed(self):
        """Without its bridge, a node has only its reserve, and the others use the rest."""
        with Cluster() as cluster:
            a, b, c = (cluster.worker(i) for i in range(3))
            cluster.wait_sessions([a, b, c])
            victim = next(w for w in (a, b, c) if w.node is not wait_for(
                "a coordinator", cluster.coordinator))
            others = [w for w in (a, b, c) if w is not victim]
            self.assertEqual(victim.take_all(4), 4)
            victim.node.kill()
            wait_for("end of the session", lambda: not victim.explain().session)
            self.assertFalse(victim.take())
            victim.give_back(keep=1)
            self.take_until(cluster, others, LIMIT - 1)
            # The bridge starts again, and continues with the data in the segment.
            victim.node.start()
            cluster.wait_sessions([victim])
            self.assertTrue(victim.node.says("generation=2"))
            for worker in others:
                worker.give_back(keep=2)
            self.take_until(cluster, [victim], LIMIT - 4)

    def test_restart_keeps_share(self):
        """A bridge that restarts within the session continues as before."""
        with Cluster(session="6") as cluster:
            a, b, c = (cluster.worker(i) for i in range(3))
            cluster.wait_sessions([a, b, c])
            self.take_until(cluster, [a], LIMIT)
            a.node.kill()
            a.node.start()
            self.assertEqual(a.held, LIMIT)
            cluster.wait_sessions([a, b, c])
            self.assertEqual(b.take_all() + c.take_all(), 0)
            a.give_back()
            self.take_until(cluster, [b], LIMIT)

    def test_coordinator_killed(self):
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            first = wait_for("a coordinator", cluster.coordinator)
            rest = [w for w in workers if w.node is not first]
            first.kill()
            second = wait_for("another coordinator",
                              lambda: cluster.coordinator() not in (None, first)
                              and cluster.coordinator())
            self.assertIn(second, [w.node for w in rest])
            # The part of the dead node is usable, except its reserve.
            self.take_until(cluster, rest, LIMIT - 1)
            first.start()
            cluster.wait_sessions(workers)

    def test_host_reboot(self):
        """A host that has lost everything starts without slots, and gets its part again."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            a, b, c = workers
            cluster.wait_sessions(workers)
            a.take_all(4)
            b.take_all(4)
            a.node.kill()
            a.close()
            a.node.reboot()
            cluster.workers.remove(a)
            a.node.start()
            a = cluster.worker(0)
            cluster.wait_sessions([a, b, c])
            self.take_until(cluster, [a, c], LIMIT - 4)

    def test_majority_gone(self):
        """A node without contact to the majority has only its reserve."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            for worker in workers[1:]:
                worker.node.kill()
            wait_for("end of the session", lambda: not workers[0].explain().session)
            self.assertEqual(workers[0].take_all(), 1)
            wait_for("the log to say so", lambda: workers[0].node.says("event=session_ended"))

    def test_leave(self):
        """On SIGTERM, a bridge returns unused slots at once, if other nodes want slots of the counter."""
        with Cluster(session="6", drain="30") as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            first = wait_for("a coordinator", cluster.coordinator)
            leaver = next(w for w in workers if w.node is not first)
            rest = [w for w in workers if w is not leaver]
            for worker in workers:
                self.assertEqual(worker.take_all(4), 4)
            # All nodes want more, for long enough that the coordinator knows.
            for _ in range(40):
                self.assertFalse(any(w.take() for w in workers))
                time.sleep(0.02)
            leaver.give_back(keep=1)
            self.assertEqual(leaver.node.kill(signal.SIGTERM), 0)
            self.take_until(cluster, rest, LIMIT - 1)

    def leave_at_once(self, coordinator):
        """On SIGTERM, a bridge also returns unused slots of a counter that no other node wanted. Without that,
        it would take much longer."""
        with Cluster(session="6", drain="600") as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            first = wait_for("a coordinator", cluster.coordinator)
            leaver = next(w for w in workers if (w.node is first) == coordinator)
            rest = [w for w in workers if w is not leaver]
            self.assertEqual(leaver.node.kill(signal.SIGTERM), 0)
            self.take_until(cluster, rest, LIMIT - 1)
            self.assertEqual(leaver.take_all(), 1)

    def test_leave_uncontended(self):
        self.leave_at_once(coordinator=False)

    def test_leave_coordinator(self):
        self.leave_at_once(coordinator=True)

    def test_restart_in_use(self):
        """Restart a bridge with SIGTERM while workers hold slots. All slots stay counted."""
        with Cluster(session="6", drain="600") as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            a, b, c = workers
            cluster.wait_sessions(workers)
            self.take_until(cluster, [a], LIMIT)
            a.give_back(keep=7)
            self.assertEqual(a.node.kill(signal.SIGTERM), 0)
            self.take_until(cluster, [b, c], LIMIT - 7)
            self.assertEqual(a.take(), 0)
            a.node.start()
            cluster.wait_sessions(workers)
            self.assertEqual(a.explain().in_use, 7)
            self.assertFalse(any(w.take() for w in workers))
            a.give_back()
            self.take_until(cluster, [b, c], LIMIT)

    def test_excess(self):
        """Long connections hold all slots, and another node wants some. The workers learn which connections
        must end, and end them. The other node gets the slots long before the drain time is over."""
        with Cluster(session="6", drain="600") as cluster:
            a, a2, b = cluster.worker(0), cluster.worker(0), cluster.worker(1)
            cluster.wait_sessions([a, a2, b])
            wait_for("five slots", lambda: a.take_all(5) == 5)
            self.take_until(cluster, [a2], LIMIT - 5)
            self.assertEqual([w.shed() for w in (a, a2)], [(0, 0), (0, 0)])
            shed, lowest = [], []

            def moved():
                b.take_all()
                self.never_over(cluster)
                for worker in (a, a2):
                    share = worker.explain().share
                    ended, left = worker.shed()
                    if ended:
                        self.assertGreater(left, 0)
                        self.assertLessEqual(left, 600 * 1000)
                        shed.append((worker, ended))
                    lowest.append(min(share, worker.explain().share))
                    # No more than necessary ended: this host still holds what it is allowed to.
                    self.assertGreaterEqual(a.held + a2.held, min(*lowest, LIMIT))
                return b.held == LIMIT // 2
            wait_for("half of it on the other node", moved)
            # The worker that has held its slots longest releases first.
            self.assertIs(shed[0][0], a)

    def test_excess_without_bridge(self):
        """A host that is cut off has its reserve. The segment alone shows that the rest is in excess."""
        with Cluster(drain="600") as cluster:
            a, b = cluster.worker(0), cluster.worker(1)
            cluster.wait_sessions([a, b])
            self.take_until(cluster, [a], LIMIT)
            a.node.kill()
            wait_for("end of the session", lambda: not a.explain().session)
            ended, left = a.shed()
            self.assertEqual(ended, LIMIT - 1)
            self.assertGreater(left, 0)
            self.assertEqual(a.held, 1)

    def test_tls(self):
        with Cluster(scheme="tls+tcp") as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            self.take_until(cluster, workers[:1], LIMIT)
            workers[1].node.kill()
            workers[1].node.start()
            cluster.wait_sessions(workers)
            for worker in workers:
                self.assertEqual(worker.node.kill(signal.SIGINT), 0)

    def test_limit_below_nodes(self):
        """Three nodes take turns with one slot."""
        limits = '[host "mx.example.com"]\ncluster_max_outbound_connections = 1\n'
        with Cluster(limits=limits) as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            served = set()
            def go_round():
                for i, worker in enumerate(workers):
                    if worker.take():
                        served.add(i)
                        self.never_over(cluster, 1)
                        worker.give_back()
                return len(served) == 3
            wait_for("a turn for each node", go_round)

    def test_worker_reaped(self):
        """The bridge reclaims the slots of a dead process."""
        with Cluster() as cluster:
            a, victim = cluster.worker(0), cluster.worker(0)
            cluster.wait_sessions([a])
            self.assertEqual(victim.take_all(3), 3)
            victim.kill()
            wait_for("the reaping", lambda: a.explain().in_use == 0)
            wait_for("the log to say so", lambda: a.node.says("event=reaped slots=3"))


class Trace(unittest.TestCase):
    def test_the_log_says_why_something_was_refused(self) -> None:
        with Cluster(drain="60") as cluster:
            def logged(pattern: str) -> bool:
                return any(re.search(f"event=refused what={pattern}", node.log()) for node in cluster.nodes[:2])

            worker = cluster.worker(0)
            cluster.take_until([worker], 12, 12)
            wait_for("a slot", lambda: worker.take() == 0 and logged('slot counter=host:mx.example.com reason=".*12'))
            other = cluster.nodes[1]
            other.reload(cluster.config_of(other, limits=Cluster.LIMITS.replace("12", "13")))
            wait_for("a proposal", lambda: any(re.search(r"what=proposal member=mta. .* rule=22", node.log())
                                               for node in cluster.nodes))
            worker.close()
            for node in cluster.nodes:  # two hosts return, and do not know what the third one holds
                node.kill()
                node.reboot()
            for node in cluster.nodes[:2]:
                node.write_config(cluster.config_of(node))
                node.start()
            wait_for("a join", lambda: logged('join member=mta. reason="not all members are known.* rule=13'))

            def vote() -> bool:  # a host that has booted may have voted before
                follower = next(node for node in cluster.nodes[:2] if node is not cluster.coordinator())
                follower.kill()
                follower.reboot()
                follower.start()
                wait_for("a coordinator", cluster.coordinator)
                return logged('vote member=mta. reason="this host has just started" rule=8')
            wait_for("a vote", vote)


class Refusals(unittest.TestCase):
    """A failed start has a message and an exit status, and does not affect other bridges."""

    def run_bridge(self, *arguments):
        return subprocess.run([BRIDGE, *arguments], stdin=subprocess.DEVNULL, timeout=60,
                              capture_output=True, text=True, check=False)

    def refused(self, cluster, text, status=BAD_CONFIG):
        result = self.run_bridge("--config", cluster.nodes[0].config)
        self.assertEqual(result.returncode, status, result.stderr)
        self.assertIn(text, result.stderr)
        return result.stderr

    def test_command_line(self):
        result = self.run_bridge("--help")
        self.assertEqual(result.returncode, 0)
        self.assertIn("Exit status:", result.stdout)
        self.assertRegex(self.run_bridge("--version").stdout, r"^slotshare-bridge \d+\.\d+\.\d+$")
        self.assertEqual(self.run_bridge().returncode, 2)
        self.assertEqual(self.run_bridge("--nonsense").returncode, 2)
        self.assertEqual(self.run_bridge("--config", "x", "y").returncode, 2)
        result = self.run_bridge("--config", "x", "--log-level", "loud")
        self.assertEqual(result.returncode, 2)
        self.assertIn("'loud'", result.stderr)

    def test_bad_config(self):
        with Cluster(limits="[global]\ncluster_max_outbound_connections = many\n[nonsense]\n",
                     start=False) as cluster:
            text = self.refused(cluster, "mta1.ini:")
            self.assertRegex(text, r"mta1\.ini:\d+: .*many")
            self.assertRegex(text, r"mta1\.ini:\d+: .*nonsense")
            self.assertIn("No such file",
                          self.run_bridge("--config", cluster.directory + "/none.ini").stderr)

    @unittest.skipIf(os.environ.get("SLOTSHARE_SANITIZE"), "sanitizers reserve terabytes")
    def test_little_memory(self):
        """nng would crash, or hang and ignore signals."""
        with Cluster(start=False, count=1) as cluster:
            node = cluster.nodes[0]
            self.starts_or_says_why(node)
            # And on a single host, with a status page.
            node_section = cluster.config_of(node).partition("[cluster]")[0]
            node.write_config(f"{node_section}http = http://127.0.0.1:{free_ports(1)[0]}\n{cluster.limits}")
            node.reboot()
            self.starts_or_says_why(node)

    def starts_or_says_why(self, node):
        for megabytes in range(40, 280, 20):
            node.prefix = ["prlimit", f"--as={megabytes << 20}"]
            node.run("--found")
            wait_for("a start or an end", lambda: node.says("event=started") or node.ended())
            enough, log = node.says("event=started"), node.log()
            status = node.kill(signal.SIGTERM)
            self.assertIn(status, (0, 1) if enough else (1,), f"{megabytes} MB: {log}")
            self.assertTrue(enough or re.search("slotshare-bridge: .* memory", log), log)
        self.assertTrue(enough)

    def test_port_in_use(self):
        with Cluster(start=False) as cluster:
            first = cluster.nodes[0].start()
            other = cluster.nodes[1]
            other.write_config(cluster.config_of(other).replace(
                "counters = 1024", f"counters = 1024\nlisten = {first.url}"))
            other.start(says='event=start_waits reason="cannot listen on ')
            self.assertTrue(other.says("the port is in use"))
            worker = cluster.worker(1)
            wait_for("its reserve", lambda: worker.take_all() > 0)
            self.assertFalse(first.ended())
            first.kill()
            wait_for("its turn", lambda: other.says("event=started"))

    def test_name_not_known(self):
        """If the host name is unknown, the bridge waits, and reads the file again meanwhile."""
        with Cluster(count=1, start=False) as cluster:
            node = cluster.nodes[0]
            good = cluster.config_of(node)
            node.write_config(good.replace("[cluster]", "listen = tcp://mta1.invalid:7\n[cluster]"))
            node.start(says="event=start_waits")
            self.assertTrue(node.says("the host is unknown"))
            node.write_config(good)
            wait_for("the start", lambda: node.says("event=started"))
            self.assertEqual(node.log().count("event=start_waits"), 1)

    def test_second_address(self):
        """A member that answers only at the second address of its name cannot be reached. The bridge logs that."""
        port, = free_ports(1)
        urls = [f"tcp://{host}:{port}" for host in ("127.0.0.1", "two.example")]
        with Cluster(urls=urls, start=False) as cluster:
            node, other = cluster.nodes
            hosts = os.path.join(cluster.directory, "hosts")
            with open(hosts, "w", encoding="ascii") as out:
                out.write("127.0.0.2 two.example\n127.0.0.3 two.example\n")
            node.prefix = ["unshare", "--mount", "sh", "-c",
                           f"mount --bind '{hosts}' /etc/hosts && exec \"$@\"", "sh"]
            if subprocess.run([*node.prefix, "true"], capture_output=True, check=False).returncode:
                self.skipTest("needs the right to mount")
            other.write_config(cluster.config_of(other).replace(
                "[cluster]", f"listen = tcp://127.0.0.3:{port}\n[cluster]"))
            other.start()
            node.start()
            wait_for("the reason", lambda: node.says("event=member_unreachable") or node.ended())
            self.assertIn("connection refused: no bridge runs there", node.log())

    def test_second_bridge(self):
        with Cluster() as cluster:
            self.refused(cluster, cluster.nodes[0].directory, status=1)
            worker = cluster.worker(0)
            cluster.wait_sessions([worker])

    def test_bad_certificate(self):
        with Cluster(scheme="tls+tcp", start=False) as cluster:
            os.unlink(os.path.join(cluster.directory, "mta1.key"))
            self.refused(cluster, "cannot read key = ", status=1)

    def test_segment_removed(self):
        with Cluster() as cluster:
            node = cluster.nodes[0]
            node.reboot()
            wait_for("the end of its bridge", node.ended)
            self.assertEqual(node.process.returncode, 3)
            self.assertTrue(node.says("event=segment_gone"))

    def test_segment_removed_while_in_use(self):
        """The segment had open connections, so the next bridge has to wait for their end."""
        with Cluster() as cluster:
            node = cluster.nodes[0]
            worker = cluster.worker(0)
            worker.take()
            node.kill()
            node.reboot()
            node.start(says="event=start_waits")
            self.assertTrue(node.says("was removed while processes use it"))
            worker.close()
            wait_for("its turn", lambda: node.says("event=started"))

    def test_other_limits(self):
        """If the files differ, the lowest limit applies, and the log says which members differ, and in what."""
        with Cluster(start=False) as cluster:
            odd = cluster.nodes[2]
            odd.write_config(cluster.config_of(odd).replace("connections = 12", "connections = 6"))
            for node in cluster.nodes:
                node.start()
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            # Nodes report only counters that several of them want.
            def warned():
                for worker in workers:
                    worker.take_all()
                return [n for n in cluster.nodes if n.says("event=limits_differ")]
            for node in wait_for("a warning", warned):
                there, here = (6, 12) if node is not odd else (12, 6)
                self.assertRegex(node.log(), rf"event=limits_differ .*counter=host:mx\.example\.com "
                                 rf".*cluster_max_outbound_connections, {node.config}:\d+.* "
                                 rf"limit_here={here} limit_there={there} ")
            cluster.nodes[1].reload(cluster.config_of(cluster.nodes[1]).replace(
                "session =", "reserve = 10\nsession ="))
            for node, member, difference in (
                    (0, "mta2", "reserve 25 -> 10%"),
                    (0, "mta3", 'limit of [host \\"mx.example.com\\"] 12 -> 6'),
                    (2, "mta1", 'limit of [host \\"mx.example.com\\"] 6 -> 12')):
                event = "files_differ" if member == "mta2" else "founded_twice"
                wait_for(f"{difference} in the log of mta{node + 1}", lambda n=node, m=member,
                         d=difference, e=event: cluster.nodes[n].says(d) and re.search(
                             rf"event={e} member={m} .*{re.escape(d)}", cluster.nodes[n].log()))
            cluster.nodes[1].reload(cluster.config_of(cluster.nodes[1]))
            self.founded_once(cluster, odd, workers)

    def founded_once(self, cluster, odd, workers):
        """Two members were founded separately. To copy the file does not solve it, but to join again does."""
        odd.write_config(cluster.config_of(odd))
        def told():
            code, out, _ = odd.ask("reload", "--wait", "0")
            self.assertEqual(code, 75)
            return "mta1 (founded the cluster, as this host did: see founded_twice" in out
        wait_for("why it waits", told)
        workers.pop().close()
        odd.kill()
        odd.reboot()
        for name in os.listdir(odd.state):
            os.unlink(os.path.join(odd.state, name))
        odd.start(found=False)
        workers.append(cluster.worker(2))
        cluster.wait_sessions(workers)
        for worker in workers:
            worker.give_back()
        cluster.take_until(workers, 12, 12)

    def test_foreign_cluster(self):
        """If a member's URL leads to the bridge of another cluster, it is refused, and logged once."""
        with Cluster(start=False) as cluster:
            odd = cluster.nodes[2]
            odd.write_config(cluster.config_of(odd).replace("[cluster]", "[cluster]\nname = east"))
            for node in cluster.nodes:
                node.start()
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers[:2])
            wait_for("the log to say so", lambda: cluster.nodes[0].says("of another cluster"))
            self.assertFalse(workers[2].explain().session)
            self.assertEqual(cluster.nodes[0].log().count("of another cluster"), 1)


if __name__ == "__main__":
    unittest.main(verbosity=2)
