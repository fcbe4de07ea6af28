#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Change configurations while the cluster runs: limits, members, new nodes, and stored state."""
import json
import os
import shutil
import signal
import socket
import stat
import subprocess
import threading
import unittest

from kit.bridges import BAD_CONFIG, BRIDGE, HOLDER, PATIENCE, Cluster, wait_for

WAITS, REFUSED = 75, 78


def limit(number):
    return f'[host "mx.example.com"]\ncluster_max_outbound_connections = {number}\n'


class Case(unittest.TestCase):
    def reach(self, nodes, epoch):
        """Wait until all have committed this epoch."""
        wait_for(f"epoch {epoch} on {[n.name for n in nodes]}",
                 lambda: all(n.status()["epoch"] == epoch for n in nodes))

    def write(self, nodes, limits, members=None):
        for node in nodes:
            node.write_config(node.cluster.config_of(node, limits, members))

    def load(self, nodes, limits, members=None):
        """Replace the file on these nodes, and send SIGHUP."""
        for node in nodes:
            node.reload(node.cluster.config_of(node, limits, members))


class Limits(Case):
    def test_lowered_and_raised(self):
        """A lower limit applies at once, and is committed when all have the file and have drained. A higher limit
        applies when all have the file."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            a, b, late = cluster.nodes
            cluster.wait_sessions(workers)
            for worker in workers:
                self.assertEqual(worker.take_all(4), 4)
            self.write([a, b], limit(6))
            code, out, _ = a.ask("reload", "--wait", "0")
            self.assertEqual(code, WAITS)
            self.assertIn('limit of [host "mx.example.com"] 12 -> 6', out)
            self.assertIn("host mx.example.com, 4 in use here", out)
            # A session needs only the coordinator, so mta1 may not have heard of mta3 yet.
            wait_for("mta3 is named", lambda: "mta3 (has a different configuration)" in a.ask("reload", "--wait", "0")[1])
            b.process.send_signal(signal.SIGHUP)
            wait_for("the proposal", lambda: b.says("event=config_proposed"))
            # On every node that knows the file: no more than the new opening deal, at once.
            for worker in workers[:2]:
                self.assertEqual(worker.explain().share, 2)
                worker.give_back(keep=3)
                self.assertFalse(worker.take())
            self.load([late], limit(6))
            wait_for("promises", lambda: all(n.says("event=config_promised epoch=2")
                                             for n in cluster.nodes))
            self.assertEqual(a.status()["epoch"], 1)
            self.assertIn("drains", a.ask("status")[1])
            for worker in workers:
                worker.give_back(keep=2)
            self.reach(cluster.nodes, 2)
            self.assertEqual([w.explain().limit for w in workers], [6, 6, 6])
            cluster.take_until(workers, 6, 6)
            self.write(cluster.nodes, limit(9))
            self.assertEqual([n.ask("reload", "--wait", "0")[0] for n in cluster.nodes[:2]],
                             [WAITS, WAITS])
            self.assertFalse(any(w.take() for w in workers)) # not raised before all agree
            code, out, _ = late.ask("reload", "--wait", "150")
            self.assertEqual(code, 0, out)
            self.assertIn("committed on all hosts", out)
            self.reach(cluster.nodes, 3)
            cluster.take_until(workers, 9, 9)
            code, out, _ = late.ask("reload")
            self.assertEqual((code, out), (0, f"{late.config}: in force already on all hosts\n"))

    def test_raise_lowers_no_share(self):
        """A node that has the whole limit keeps it until all have the file, and gets the rest."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            cluster.take_until(workers[:1], 12, 12)
            self.write(cluster.nodes, limit(24))
            for node in cluster.nodes[:2]:
                self.assertEqual(node.ask("reload", "--wait", "0")[0], WAITS)
            wait_for("the whole limit", lambda: workers[0].explain().share == 12)
            self.load(cluster.nodes[2:], limit(24))
            self.reach(cluster.nodes, 2)
            cluster.take_until(workers[:1], 24, 24)

    def test_raise_without_a_dead_bridge(self):
        """While one bridge is dead, the others get a higher limit. It returns with the old file, takes nothing
        back, and loads the new one later."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            others, dead = cluster.nodes[:2], cluster.nodes[2]
            cluster.wait_sessions(workers)
            dead.kill()
            self.load(others, limit(24))
            cluster.take_until(workers[:2], 22, 24) # all but the reserve of the third
            for node, worker in zip(others, workers):
                wait_for("the log to say so", lambda n=node: n.says("event=limits_raised"))
                self.assertEqual((node.status()["epoch"], worker.explain().limit), (1, 24))
                self.assertIn("mta3 (not connected)", node.ask("status")[1])
                self.assertIn("use the higher limits already", node.ask("status")[1])
            dead.start()
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 24, 24)
            self.assertEqual(workers[2].explain().limit, 12)
            self.load([dead], limit(24))
            self.reach(cluster.nodes, 2)
            self.assertNotIn("pending", others[0].status())
            workers[0].give_back()
            workers[1].give_back()
            cluster.take_until(workers[2:], 24, 24)

    def test_files_that_are_not_loaded(self):
        """Reload files with errors, with changes that need a restart, and a proposal that is replaced and withdrawn."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            a = cluster.nodes[0]
            cluster.wait_sessions(workers)
            self.write([a], limit("many"))
            code, _, errors = a.ask("reload")
            self.assertEqual(code, REFUSED)
            self.assertRegex(errors, r"mta1\.ini:\d+: .*many")
            a.process.send_signal(signal.SIGHUP)
            wait_for("the log to say so", lambda: a.log().count("event=reload_refused") == 2)
            for change in (("session = 1.5", "session = 2"), ("name = mta1", "name = mta2"),
                           ("[cluster]", "[cluster]\nname = other"), ("[cluster]\n", "")):
                a.write_config(cluster.config_of(a).replace(*change, 1))
                code, _, errors = a.ask("reload")
                self.assertEqual(code, REFUSED, errors)
            os.unlink(a.config)
            self.assertEqual(a.ask("reload")[0], REFUSED)
            self.assertNotIn("pending", a.status())
            workers[0].take_all(4)
            for number, share in ((6, 2), (3, 1), (9, 3)):
                self.write([a], limit(number))
                self.assertEqual(a.ask("reload", "--wait", "0")[0], WAITS)
                wait_for("its share", lambda s=share: workers[0].explain().share == s)
            self.write([a], None)
            code, out, _ = a.ask("reload")
            self.assertEqual(code, 0)
            self.assertIn("withdrawn on all hosts", out)
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 12, 12)
            self.assertEqual(a.committed(), [])

    def test_a_file_cut_off(self):
        """An editor may be saving the file while the bridge reads it, by any way. Then all limits stay."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            a, last = cluster.nodes[0], cluster.nodes[2]
            cluster.wait_sessions(workers)
            self.write(cluster.nodes, "\n")
            for more in ([], ["--dry-run"]):
                code, out, errors = a.ask("reload", *more)
                self.assertEqual((code, out), (REFUSED, ""))
                self.assertIn(f"{a.config}: sets no limits, but limits are in force", errors)
            a.process.send_signal(signal.SIGHUP)
            wait_for("the log to say so", lambda: a.log().count("event=reload_refused") == 2)
            last.kill()
            last.start()
            self.assertTrue(last.says("event=reload_refused"))
            self.assertEqual([n.status().get("pending") for n in cluster.nodes], [None] * 3)
            code, out, _ = a.ask("reload", "--dry-run", "--no-limits")
            self.assertEqual((code, out), (0, f'{a.config}: limit of 12 for [host "mx.example.com"] removed\n'
                                              f"{a.config}: good, and not loaded\n"))
            self.assertNotIn("pending", a.status())
            for node in cluster.nodes:
                self.assertIn(node.ask("reload", "--no-limits", "--wait", "0")[0], (0, WAITS))
                node.process.send_signal(signal.SIGHUP) # the operator's word counts for the file
            self.reach(cluster.nodes, 2)
            wait_for("no limit", lambda: [w.explain().limit for w in workers] == [-1] * 3)

    def test_a_file_is_followed(self):
        """A platform replaces the files, and nobody tells the bridges."""
        with Cluster(start=False) as cluster:
            def text(node, limits=None):
                return cluster.config_of(node, limits).replace("[cluster]", "follow = yes\n[cluster]")
            for node in cluster.nodes:
                node.write_config(text(node))
                node.start()
            for node in cluster.nodes:
                node.write_config(text(node, limit(6)))
            self.reach(cluster.nodes, 2)
            a = cluster.nodes[0]
            a.write_config("")
            wait_for("the log to say so", lambda: a.says("event=reload_refused"))
            a.write_config(text(a, limit(5)))
            wait_for("the good file", lambda: "pending" in a.status())
            self.assertEqual(a.log().count("event=reload_refused"), 1)

    def test_one_file_for_all(self):
        """Send one node's file to all, also to one that returns later, after a restart of the sender. Each uses it
        until its own file changes."""
        with Cluster() as cluster:
            a, b, down = cluster.nodes
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            down.kill()
            self.write([a], limit(6))
            code, out, errors = a.ask("reload", "--all", "--wait", "0")
            self.assertEqual(code, WAITS, out + errors)
            wait_for("the file", lambda: b.says("event=file_adopted"))
            self.write([b], limit(8))
            b.ask("reload", "--wait", "0")
            for node in (a, b):
                node.kill()
                node.start()
            down.start()
            wait_for("the file", lambda: down.says("event=file_adopted"))
            self.assertIn("12 -> 8", b.ask("status")[1])
            self.write([b], None)
            b.ask("reload", "--wait", "0")
            a.ask("reload", "--all", "--wait", "0")
            self.reach(cluster.nodes, 2)
            self.assertEqual([w.explain().limit for w in workers], [6, 6, 6])
            for node in (b, down):
                self.assertIn("replaced by what another member has sent", node.ask("status", "-v")[1])
                node.kill()
                node.start()
                self.assertNotIn("pending", node.status())
            cluster.wait_sessions(workers)
            self.write([b], limit(5))
            self.assertEqual(b.ask("reload", "--dry-run")[0], 0)
            self.assertIn("adopted", b.status())
            self.assertEqual(b.ask("reload", "--wait", "0")[0], WAITS)
            self.assertNotIn("adopted", b.status())
            self.write([b], None)  # as it was before
            self.assertEqual(b.ask("reload", "--wait", "0")[0], WAITS)
            self.assertIn("6 -> 12", b.ask("status")[1])

    def test_one_file_for_all_again(self):
        """Send a file while another one is promised, and one that the others have used before, even if a disk
        was full."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            a = cluster.nodes[0]
            cluster.wait_sessions(workers)
            for worker in workers:
                self.assertEqual(worker.take_all(4), 4)
            self.write([a], limit(6))
            a.ask("reload", "--all", "--wait", "0")
            wait_for("promises", lambda: all(n.says("event=config_promised epoch=2") for n in cluster.nodes))
            self.write([a], limit(5))
            self.assertIn("later", a.ask("reload", "--all", "--wait", "0")[1])
            for worker in workers:
                worker.give_back()
            self.reach(cluster.nodes, 3)
            self.load(cluster.nodes, limit(7))
            self.reach(cluster.nodes, 4)
            self.write([a], limit(5) + "; a long comment\n" * 190000)
            self.assertIn("cannot be sent", a.ask("reload", "--all")[2])
            self.assertNotIn("pending", a.status())
            obstacle = os.path.join(cluster.nodes[1].state, "mta2.adopted.new")
            os.mkdir(obstacle)
            self.write([a], limit(5))
            a.ask("reload", "--all", "--wait", "0")
            wait_for("the log to say so", lambda: cluster.nodes[1].says("event=file_not_adopted"))
            os.rmdir(obstacle)
            self.reach(cluster.nodes, 5)
            self.assertEqual([w.explain().limit for w in workers], [5, 5, 5])

    def test_all_by_two_operators(self):
        """Two operators send different files at the same time. All members use the same one."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            for node, number in zip(cluster.nodes, (6, 9)):
                self.write([node], limit(number))
            commands = [threading.Thread(target=node.ask, args=("reload", "--all", "--wait", "0"))
                        for node in cluster.nodes[:2]]
            for command in commands:
                command.start()
            for command in commands:
                command.join()
            wait_for("one file", lambda: [w.explain().limit for w in workers] in ([6] * 3, [9] * 3))

    def test_all_and_back(self):
        """A node that uses the file of another one sends its own. That one's file has not changed since."""
        with Cluster() as cluster:
            a, b = cluster.nodes[:2]
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            self.write([a], limit(6))
            a.ask("reload", "--all", "--wait", "0")
            self.reach(cluster.nodes, 2)
            self.assertEqual(b.ask("reload", "--all")[0], 78)
            b.ask("reload", "--all", "--force", "--wait", "0")
            self.reach(cluster.nodes, 3)
            self.assertEqual([w.explain().limit for w in workers], [12, 12, 12])

    def test_an_outdated_file_is_not_sent(self):
        """Another line is edited in a file that `reload --all` has replaced."""
        other = '[host "other.example"]\ncluster_max_outbound_connections = 9\n'
        with Cluster(count=2) as cluster:
            a, b = cluster.nodes
            workers = [cluster.worker(i) for i in range(2)]
            cluster.wait_sessions(workers)
            self.write([a], limit(4))
            a.ask("reload", "--all", "--wait", "0")
            self.reach(cluster.nodes, 2)
            self.assertRegex(b.ask("status", "-v")[1], "outdated .* 4 -> 12")
            self.write([b], limit(12) + other)
            for _ in range(2):  # also after it was loaded here
                code, _, errors = b.ask("reload", "--all")
                self.assertEqual(code, 78)
                self.assertRegex(errors, r"(?s)would undo .* 4 -> 12\n.*--force")
                self.assertIn("is outdated", b.ask("reload", "--wait", "0")[2])
                self.assertNotIn("adopted", b.status())
                self.assertIn("has loaded its own file, which undoes", b.ask("status")[1])
            self.assertEqual([w.explain().limit for w in workers], [4, 4])
            self.write([b], limit(4) + other)
            b.ask("reload", "--all", "--wait", "0")
            self.reach(cluster.nodes, 3)
            self.write([b], limit(12) + other)  # now on purpose
            self.assertIn(b.ask("reload", "--all", "--wait", "0")[0], (0, WAITS))
            self.reach(cluster.nodes, 4)
            a.ask("reload", "--wait", "0")  # its own file, which has not changed
            self.assertIn("12 -> 4", a.ask("status")[1])

    def test_an_edit_of_node_keeps_the_file_that_was_sent(self):
        with Cluster(count=2) as cluster:
            a, b = cluster.nodes
            workers = [cluster.worker(i) for i in range(2)]
            cluster.wait_sessions(workers)
            self.write([a], limit(20))
            a.ask("reload", "--all", "--wait", "0")
            self.reach(cluster.nodes, 2)

            b.write_config(cluster.config_of(b).replace("[node]\n", "[node]\nlog_level = loud\n"))
            b.kill()
            b.start()
            advice = wait_for("the refusal", lambda: [one["command"] for one in b.status()["trouble"] if one["kind"] == "file-refused"])
            self.assertEqual(advice, ["systemctl restart slotshare-bridge"])

            for limits, is_kept in (None, True), (None, True), ("  " + limit(11), False):
                b.write_config(cluster.config_of(b, limits).replace("[node]\n", "; for a day\n[node]\nlog_level = debug\n"))
                b.kill()
                b.start()
                cluster.wait_sessions(workers)
                self.assertEqual(("adopted" in b.status(), "pending" in b.status()), (is_kept, not is_kept))

    def test_hours_alone_are_named(self):
        with Cluster(count=1) as cluster:
            node = cluster.nodes[0]
            cluster.wait_sessions([cluster.worker(0)])
            self.write([node], limit(12) + '[limit "day"]\ndomains = a.example\nhours = Mon 09:00-17:00 UTC\n')
            self.assertIn('hours for [limit "day"] added', node.ask("reload", "--dry-run")[1])

    def test_settings_that_need_a_restart(self):
        with Cluster(count=1) as cluster:
            node = cluster.nodes[0]
            cluster.wait_sessions([cluster.worker(0)])
            self.assertNotIn("not applied", node.ask("reload")[1])
            node.write_config(cluster.config_of(node).replace("[node]\n", "[node]\nhttp = http://127.0.0.1:9\n"))
            self.assertIn("not applied: http; that needs: systemctl restart", node.ask("reload")[1])
            wait_for("the log", lambda: node.says("event=restart_needed settings=http"))

    def test_one_file_for_all_removes_a_node(self):
        """A large file arrives that has no new node any more, while messages of that node and of others wait."""
        with Cluster(count=4, start=False) as cluster:
            first, new = cluster.nodes[:3], cluster.nodes[3]
            self.write(first, None, first)
            for node in first:
                node.start()
            cluster.wait_sessions([cluster.worker(i) for i in range(3)])
            a, b, c = first
            self.load([a, b], None, cluster.nodes)
            new.run()
            wait_for("its connection", lambda: a.says("event=member_connected member=mta4"))
            a.process.send_signal(signal.SIGSTOP)
            self.write([b], limit(6) + "; a long comment\n" * 55000, first)
            b.ask("reload", "--all", "--wait", "0")
            wait_for("many messages", lambda: any(m.get("silent_ms", 0) > 3000 for m in c.status()["members"]))
            a.process.send_signal(signal.SIGCONT)
            self.reach(first, 2)
            self.assertFalse(a.ended())

    def test_killed_and_rebooted(self):
        """Kill a bridge while a file is proposed, promised, and committed. Then a host loses its segment, but not its
        stored state."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            victim = cluster.nodes[2]
            cluster.wait_sessions(workers)
            for worker in workers:
                self.assertEqual(worker.take_all(4), 4)
            self.load([victim], limit(6))
            wait_for("its proposal", lambda: victim.says("event=config_proposed"))
            victim.kill()
            victim.start()
            self.assertTrue(victim.says("pending=proposed"))
            self.assertEqual((workers[2].explain().limit, victim.status()["epoch"]), (6, 1))
            self.load(cluster.nodes[:2], limit(6))
            wait_for("its promise", lambda: victim.says("event=config_promised epoch=2"))
            victim.kill()
            self.write([victim], limit(3)) # must wait for the promised file
            victim.start()
            self.assertTrue(victim.says("pending=promised"))
            self.assertTrue(victim.status()["file_later"])
            for worker in workers:
                worker.give_back(keep=2)
            # The commit succeeds, whenever the bridge restarts.
            for _ in range(2):
                victim.kill()
                victim.start()
            self.reach(cluster.nodes, 2)
            # Its own file is different. The bridge reads it now, and proposes it.
            wait_for("the file that came later", lambda: "pending" in victim.status())
            self.load([victim], limit(6))
            wait_for("the withdrawal", lambda: "pending" not in victim.status())
            victim.kill()
            workers[2].close()
            victim.reboot()
            cluster.workers.remove(workers[2])
            victim.start()
            self.assertTrue(victim.says("epoch=2 "))
            workers[2] = cluster.worker(2)
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 6, 6)

    def test_old_backup(self):
        """A host that was restored from a backup has at most its reserve of the current limits."""
        with Cluster(limits=limit(60)) as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            victim = cluster.nodes[2]
            cluster.wait_sessions(workers)
            backup = victim.state + ".backup"
            shutil.copytree(victim.state, backup)
            self.load(cluster.nodes, limit(6))
            self.reach(cluster.nodes, 2)
            cluster.wait_sessions(workers)
            reserve = workers[2].explain().reserve
            victim.kill()
            workers.pop().close()
            victim.reboot()
            shutil.rmtree(victim.state)
            os.rename(backup, victim.state)
            self.write([victim], limit(60))
            victim.start()
            workers.append(cluster.worker(2))

            def held_now():
                workers[2].shed()
                return workers[2].take_all()
            wait_for("the reserve of today", lambda: held_now() <= reserve)
            wait_for("the log to say so", lambda: victim.says("event=files_differ member="))
            self.load([victim], limit(6))
            self.reach([victim], 2)
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 6, 6)

    def test_cannot_be_stored(self):
        """A bridge that cannot store a promise does not make it. One that cannot store a commit ends."""
        with Cluster() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            victim = cluster.nodes[2]
            cluster.wait_sessions(workers)
            obstacle = os.path.join(victim.state, victim.segment + ".promised.new")
            os.mkdir(obstacle)
            self.load(cluster.nodes, limit(6))
            wait_for("the log to say so", lambda: victim.says("event=state_not_written"))
            self.assertEqual([n.status()["epoch"] for n in cluster.nodes], [1, 1, 1])
            later = os.path.join(victim.state, victim.segment + ".committed.new")
            os.mkdir(later)
            os.rmdir(obstacle)
            wait_for("the end of the bridge", victim.ended)
            self.assertEqual(victim.process.returncode, 5)
            self.reach(cluster.nodes[:2], 2)
            os.rmdir(later)
            victim.kill()
            victim.start()
            self.reach(cluster.nodes, 2)
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 6, 6)


class Members(Case):
    def test_added_and_removed(self):
        """Add a new member, remove a member that runs, and remove a dead one."""
        with Cluster(count=4, start=False) as cluster:
            first, fourth = cluster.nodes[:3], cluster.nodes[3]
            self.write(first, None, first)
            for node in first:
                node.start()
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 12, 12)
            with open(first[0].config, "a", encoding="ascii") as config:
                config.write("; kept\n")
            for node in first:
                code, out, errors = node.ask("member", "add", fourth.name, fourth.url)
                self.assertEqual(code, WAITS, errors)
            self.assertIn("On mta4: copy the file, except [node]", out)
            with open(first[0].config, encoding="ascii") as config:
                text = config.read()
            self.assertIn("; kept\n", text)
            self.assertIn(f"member mta3 = {first[2].url}\nmember mta4 = {fourth.url}\n", text)
            self.assertEqual(node.ask("member", "add", fourth.name, fourth.url, "--wait", "0")[0], WAITS)
            self.assertEqual(node.ask("member", "add", fourth.name, first[0].url)[0], REFUSED)
            fourth.run()
            wait_for("why it waits", lambda: "mta1 (drains)" in fourth.ask("status")[1])
            for worker in workers:
                worker.give_back(keep=3)
            self.reach(cluster.nodes, 2)
            workers.append(cluster.worker(3))
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 12, 12)
            # The member ran when it was removed, so it released its slots before the others get its
            # part.
            for node in cluster.nodes:
                node.ask("member", "remove", "mta2", "--wait", "0")
            wait_for("promises", lambda: all(n.says("event=config_promised epoch=3")
                                             for n in cluster.nodes))
            workers[1].give_back()
            rest = [n for n in cluster.nodes if n.name != "mta2"]
            self.reach(rest, 3)
            wait_for("the removed one to know", lambda: first[1].says("not a member any more"))
            self.assertFalse(workers[1].take())
            self.assertEqual(first[1].kill(signal.SIGTERM), 0)
            others = [workers[i] for i in (0, 2, 3)]
            cluster.take_until(others, 12, 12)
            refused = subprocess.run([BRIDGE, "--config", first[1].config], capture_output=True,
                                     text=True, timeout=PATIENCE, check=False)
            self.assertEqual(refused.returncode, BAD_CONFIG)
            self.assertIn("is not a member of the cluster any more", refused.stderr)
            # The member is dead, and an operator confirms that on one node.
            self.assertEqual(rest[0].ask("member", "remove", "mta4", "--dead")[0], REFUSED)
            fourth.kill()
            workers[3].close()
            wait_for("its silence", lambda: rest[0].ask("member", "remove", "mta4", "--dead",
                                                        "--wait", "0")[0] in (0, WAITS))
            # Where the file comes from elsewhere, it may have changed already.
            self.assertIn("has no such member",
                          rest[0].ask("member", "remove", "mta4", "--dead", "--wait", "0")[1])
            code, out, errors = rest[1].ask("member", "remove", "mta4", "--wait", "150")
            self.assertEqual(code, 0, out + errors)
            self.reach([rest[0], rest[1]], 4)
            cluster.take_until([workers[0], workers[2]], 12, 12)


    def test_one_command_for_all(self):
        """One node is told of a new member, and of one to remove. The others learn it, and still know it when they
        start again with their old files."""
        with Cluster(count=4, start=False) as cluster:
            first, fourth = cluster.nodes[:3], cluster.nodes[3]
            self.write(first, None, first)
            for node in first:
                node.start()
            before = [os.stat(node.config) for node in first[1:]]
            wait_for("contact", lambda: all(node.status()["coordinator"] for node in first))
            code, out, errors = first[0].ask("member", "add", fourth.name, fourth.url, "--wait", "0", "--reason",
                                             "more mail")
            self.assertEqual(code, WAITS, out + errors)
            self.assertIn('reason="more mail"', first[0].log())
            fourth.run()
            self.reach(cluster.nodes, 2)
            code, out, errors = first[0].ask("member", "remove", "mta2", "--wait", "150")
            self.assertEqual(code, 0, out + errors)
            rest = [first[0], first[2], fourth]
            self.reach(rest, 3)
            self.assertEqual([os.stat(node.config) for node in first[1:]], before)
            first[2].kill()
            first[2].start(found=False)
            wait_for("its members", lambda: [member["name"] for member in first[2].status()["members"]] ==
                     ["mta1", "mta3", "mta4"])
            self.assertIsNone(first[2].status().get("pending"))
            # The last member that holds slots stays.
            for name in ("mta1", "mta3"):
                self.assertEqual(fourth.ask("member", "remove", name, "--wait", "150")[0], 0)
            code, out, errors = fourth.ask("member", "remove", "mta4")
            self.assertEqual((code, errors), (REFUSED, "mta4: no other member takes slots\n"))
            # Added again, although the file of the first node has not changed.
            self.assertEqual(fourth.ask("member", "add", "mta4", fourth.url)[0], 0)

    def test_returned_from_the_dead(self):
        """A member that was declared dead returns with its old state and the same file. It learns what to do."""
        with Cluster() as cluster:
            a, b, dead = cluster.nodes
            wait_for("contact", lambda: a.says("event=member_connected member=mta3"))
            dead.kill()
            wait_for("its silence", lambda: a.ask("member", "remove", "mta3", "--dead", "--wait", "0")[0] in (0, WAITS))
            b.ask("member", "remove", "mta3", "--wait", "0")
            self.reach([a, b], 2)
            for node in (a, b):
                node.ask("member", "add", "mta3", dead.url, "--wait", "0")
            dead.start(found=False)
            wait_for("advice", lambda: dead.says('difference=nothing reason="the files are the same, but'))
            self.assertIn("remove the segment and its files in state", dead.ask("status")[1])
            dead.kill()
            dead.reboot()
            for name in os.listdir(dead.state):
                os.unlink(os.path.join(dead.state, name))
            dead.start(found=False)
            self.reach(cluster.nodes, 3)


class NewNodes(Case):
    def open_segment(self, node):
        """Return the error for a worker that opens the segment."""
        return subprocess.run([HOLDER, node.directory, node.segment, "mx.example.com"], text=True,
                              stdin=subprocess.DEVNULL, capture_output=True, timeout=PATIENCE,
                              check=False).stderr

    def test_founded_by_all(self):
        """Without --found, a cluster begins when all have the same file. Until then, there is no segment."""
        with Cluster(start=False) as cluster:
            a, b, c = cluster.nodes
            self.write([c], limit(7))
            for node in cluster.nodes:
                node.start(found=False, says="event=waiting")
            wait_for("why they wait", lambda: a.says("mta3 (has a different configuration)"))
            self.assertIn("mta3 (has a different configuration)", self.open_segment(a))
            status = b.ask("status", "-v")[1]
            self.assertIn("nothing yet: a new host", status)
            self.assertRegex(status, "^CRITICAL: .*this new host has no limits yet since .*; it waits for ")
            self.assertEqual(b.ask("status", "--check")[0], 2)
            c.kill()
            self.assertNotIn("there is no such segment yet", self.open_segment(c))
            c.start(found=False, says="event=waiting")
            self.load([c], None)
            self.reach(cluster.nodes, 1)
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 12, 12)

    def test_one_founds_and_one_lost_its_state(self):
        """With --found, it begins at once. A node that has lost its stored state joins as a new one."""
        with Cluster(start=False) as cluster:
            first, second, third = cluster.nodes
            first.start()
            second.start(found=False)
            third.start(found=False)
            self.reach(cluster.nodes, 1)
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 12, 12)
            self.load(cluster.nodes, limit(15))
            self.reach(cluster.nodes, 2)
            third.kill()
            for name in os.listdir(third.state):
                os.unlink(os.path.join(third.state, name))
            third.run()
            self.assertEqual(third.process.wait(timeout=PATIENCE), 1)
            self.assertIn("Restore that file", third.log())
            workers[2].close()
            cluster.workers.remove(workers[2])
            third.reboot()
            third.start(found=False)
            self.assertTrue(third.says("config_committed epoch=2"))
            workers[2] = cluster.worker(2)
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 15, 15)


class State(Case):
    def refused(self, node, text, *options):
        result = subprocess.run([BRIDGE, "--config", node.config, *options], timeout=PATIENCE, text=True,
                                stdin=subprocess.DEVNULL, capture_output=True, check=False)
        self.assertEqual(result.returncode, 1, result.stderr)
        self.assertIn(text, result.stderr)

    def test_bad_directories(self):
        with Cluster(start=False) as cluster:
            node, other = cluster.nodes[:2]
            os.chmod(node.state, 0o770)
            self.refused(node, "others may write to it")
            os.rmdir(node.state)
            with open(node.config, encoding="ascii") as config:
                text = config.read()
            node.write_config(text.replace(node.state, node.state + "/deeper"))
            self.refused(node, "install -d -m 0700") # only the last folder is created
            node.write_config(text)
            os.symlink(other.state, node.state)
            self.refused(node, "a symbolic link")
            os.unlink(node.state)
            os.mkdir(node.state, 0o700)
            other.start()
            other.kill()
            shutil.copy(os.path.join(other.state, "mta2.committed"),
                        os.path.join(node.state, "mta1.committed"))
            self.refused(node, "is the state of host mta2")
            with open(os.path.join(node.state, "mta1.committed"), "r+b") as file:
                file.seek(200)
                file.write(b"\0")
            self.refused(node, "is damaged")
            self.write([other], limit(3))
            self.refused(other, "already belongs to a cluster", "--found")


    def test_removed(self):
        """The status says so before a change fails."""
        with Cluster() as cluster:
            node = cluster.nodes[0]
            wait_for("a coordinator", lambda: node.status()["coordinator"])
            self.assertNotIn("state_error", node.status())
            shutil.rmtree(node.state)
            self.assertIn("CRITICAL", node.ask("status")[1])
            self.assertRegex(node.ask("status")[1], "state = .*: this directory was removed")


class Admin(Case):
    """The admin socket beside the segment, used directly: one line for a question, one for the answer."""

    def connect(self, node):
        client = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.addCleanup(client.close)
        client.settimeout(PATIENCE)
        client.connect(os.path.join(node.directory, node.segment + ".admin"))
        return client

    def ask(self, node, line):
        client = self.connect(node)
        client.sendall(line)
        answer = b""
        while (more := client.recv(65536)):
            answer += more
        client.close()
        return json.loads(answer)

    def answered_beside(self, node, count):
        """Ask while this many connections are silent. @return how many of them are still connected then"""
        silent = [self.connect(node) for _ in range(count)]
        self.assertTrue(self.ask(node, b'{"slotshare": 1, "command": "status"}\n')["ok"])
        connected = 0
        for client in silent:
            client.setblocking(False)
            try:
                self.assertEqual(client.recv(1), b"")
            except BlockingIOError:
                connected += 1
            client.close()
        return connected

    def test_silent_clients(self):
        """Silent clients do not delay others. If there are too many, the oldest are disconnected."""
        with Cluster(count=1) as cluster:
            node = cluster.nodes[0]
            self.assertEqual(self.answered_beside(node, 12), 12)
            before = len(os.listdir(f"/proc/{node.process.pid}/fd"))
            self.assertEqual(self.answered_beside(node, 60), 15)
            wait_for("the descriptors of those that were cut off to be closed",
                     lambda: len(os.listdir(f"/proc/{node.process.pid}/fd")) < before + 20)

    def test_hostile(self):
        with Cluster(count=1) as cluster:
            node = cluster.nodes[0]
            path = os.path.join(node.directory, node.segment + ".admin")
            self.assertEqual(stat.S_IMODE(os.stat(path).st_mode), 0o660)
            self.assertTrue(self.ask(node, b'{"slotshare": 1, "command": "status"}\n')["ok"])
            for line in (b"", b"{", b"[]", b"7", b'"status"', b"\xff\0", b"[" * 9000,
                         b'{"slotshare": 1}',
                         b'{"slotshare": 1, "command": 5}', b'{"command": "status"}',
                         b'{"slotshare": "1", "command": "status"}',
                         b'{"slotshare": 2, "command": "status"}',
                         b'{"slotshare": 1, "command": "status", "command": "reload"}',
                         b'{"slotshare": 1, "command": "format"}',
                         b'{"slotshare": 1, "command": "member-dead"}',
                         b'{"slotshare": 1, "command": "member-dead", "member": ["mta1"]}',
                         b'{"slotshare": 1, "command": "member-dead", "member": "mta1"}',
                         b'{"slotshare": 1, "command": "member-dead", "member": "' + b"x" * 8000
                         + b'"}'):
                answer = self.ask(node, line + b"\n")
                self.assertFalse(answer["ok"])
                self.assertTrue(answer["errors"])
            self.assertIn("too long", self.ask(node, b"x" * (4 << 20))["errors"][0])
            # Clients that send without an end, are silent, ask and disconnect, or disconnect at
            # once.
            self.connect(node).sendall(b'{"slotshare": 1, "com')
            self.connect(node)
            for i in range(100):
                gone = self.connect(node)
                if i % 2:
                    gone.sendall(b'{"slotshare": 1, "command": "status"}\n')
                gone.close()
            wait_for("an answer", lambda: node.ask("status")[0] == 0)
            self.assertFalse(node.ended())


if __name__ == "__main__":
    unittest.main(verbosity=2)
