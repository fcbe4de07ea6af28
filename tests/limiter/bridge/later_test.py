#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""A file that is loaded on one node after the others have promised another one. The promised file is committed first,
without an operator, and then this one."""
import os
import signal
import threading
import unittest

from kit.bridges import BAD_CONFIG, Cluster, wait_for

WAITS = 75
STEPS_BACK = "event=config_later reason=\"other members have promised"


def limit(number):
    return f'[host "mx.example.com"]\ncluster_max_outbound_connections = {number}\n'


class Later(unittest.TestCase):
    def begin(self, cluster):
        """Let two of three nodes promise one file, while the third one has proposed another."""
        self.cluster = cluster
        self.workers = [self.cluster.worker(i) for i in range(3)]
        self.cluster.wait_sessions(self.workers)
        *self.others, self.victim = self.cluster.nodes
        self.obstacle = os.path.join(self.victim.state, self.victim.segment + ".promised.new")
        os.mkdir(self.obstacle)
        for node in self.cluster.nodes:
            node.reload(self.cluster.config_of(node, limit(6)))
        self.wait_for_promises()

    def wait_for_promises(self):
        wait_for("promises in the status", lambda: all(
            m.get("ready") == 2 for m in self.victim.status()["members"] if not m["self"]))

    def waits(self):
        """Wait until the victim has proposed the promised file, and keeps its own for later."""
        wait_for("the first file", lambda: self.victim.status()["file_later"] and len(
            {n.status().get("pending", {}).get("digest") for n in self.cluster.nodes}) == 1)

    def reload_later(self):
        """Check what an operator sees, if the others are in contact (a slow bridge may lose it)."""
        def reported():
            code, out, errors = self.victim.ask("reload", "--wait", "0")
            self.assertEqual((code, errors), (WAITS, ""))
            return "later: another change is promised already, and comes first" in out
        wait_for("a word of the first file", reported)

    def reach(self, epoch):
        wait_for(f"epoch {epoch}", lambda: all(n.status()["epoch"] == epoch
                                               for n in self.cluster.nodes))

    def write(self, node, limits):
        node.write_config(self.cluster.config_of(node, limits))

    def finish(self, epoch, number):
        """Check that all commit this epoch, and that nothing else is stored as proposed."""
        self.reach(epoch)
        wait_for("its limit", lambda: all(w.explain().limit == number for w in self.workers))
        self.assertFalse(any("pending" in n.status() for n in self.cluster.nodes))
        for node in self.cluster.nodes:
            self.assertFalse([name for name in os.listdir(node.state)
                              if ".promised" in name or ".proposed" in name])
        self.cluster.wait_sessions(self.workers)
        self.cluster.take_until(self.workers, number, number)

    def test_nothing_takes_its_place(self):
        """The file differs from the promised one and from the one in force. It waits, and is then committed."""
        with Cluster() as cluster:
            self.begin(cluster)
            for limits in (limit(9), None):
                self.write(self.victim, limits)
                self.reload_later()
                self.waits()
            said = []
            for node in self.cluster.nodes:
                self.write(node, limit(9))
            waiting = threading.Thread(target=lambda: said.append(
                self.victim.ask("reload", "--wait", "50")))
            waiting.start()
            for node in self.others:
                self.assertEqual(node.ask("reload", "--wait", "0")[0], WAITS)
            wait_for("all to wait", lambda: all(n.status()["file_later"]
                                                for n in self.cluster.nodes))
            os.rmdir(self.obstacle)
            waiting.join()
            self.assertEqual(said[0][0], 0, said)
            self.assertIn("committed on all hosts", said[0][1])
            self.assertEqual(self.victim.status()["epoch"], 3, "it has waited for its own file, and not for the first")
            self.finish(3, 9)

    def test_what_an_operator_lowers_does_not_wait(self):
        """An override and a drain apply at once on every node, even if they are committed later."""
        with Cluster() as cluster:
            self.begin(cluster)
            self.cluster.take_until(self.workers, 6, 6)
            code, out, errors = self.victim.ask("override", "set", "1", "--host", "mx.example.com",
                                                "--for", "1h", "--wait", "0")
            self.assertEqual((code, errors), (WAITS, ""), out)

            def held_now():
                for worker in self.workers:
                    worker.shed()
                    worker.take_all()
                return self.cluster.held()
            wait_for("one connection", lambda: held_now() == 1)
            keeper = next(w for w in self.workers if w.held)
            self.assertEqual(keeper.explain().share, 1)
            self.assertEqual(keeper.node.ask("drain", "--wait", "0")[0], WAITS)
            wait_for("none", lambda: held_now() == 0)
            self.assertEqual(keeper.node.ask("resume", "--wait", "0")[0], WAITS)
            wait_for("one again", lambda: held_now() == 1)
            os.rmdir(self.obstacle)
            self.reach(3)
            wait_for("the override's limit", lambda: all(w.explain().limit == 1
                                                         for w in self.workers))
            wait_for("one connection still", lambda: held_now() == 1)

    def test_all_that_waits_lowers(self):
        """A file and several changes of operators wait, more than can be proposed in sequence."""
        with Cluster() as cluster:
            self.begin(cluster)
            hosts = [f"mx{i}.example.com" for i in range(6)]
            self.write(self.victim, limit(6) + limit(0).replace("mx.", "file."))
            self.reload_later()
            for host in hosts:
                self.assertEqual(self.victim.ask("override", "set", "0", "--host", host, "--for",
                                                 "1h", "--wait", "0")[0], WAITS)
            for host in ("file.example.com", *hosts):
                self.assertEqual(cluster.worker(2, host).take(), 0, host)

    def test_a_bad_file_does_not_take_its_place(self):
        """A file with errors is refused. The one that waits still closes the destination, also after the commit."""
        with Cluster() as cluster:
            self.begin(cluster)
            self.write(self.victim, limit(0))
            self.reload_later()
            with open(self.victim.config, encoding="ascii") as config:
                good = config.read()
            self.victim.write_config(good + "nonsense\n")
            self.assertEqual(self.victim.ask("reload", "--wait", "0")[0], BAD_CONFIG)
            self.assertTrue(self.victim.status()["file_later"])
            os.rmdir(self.obstacle)
            self.reach(2)
            self.assertEqual(self.workers[2].take(), 0)
            self.victim.write_config(good)
            self.victim.ask("reload", "--wait", "0")
            for node in self.others:
                node.reload(self.cluster.config_of(node, limit(0)))
            self.finish(3, 0)

    def test_back_after_a_start(self):
        """The victim restarts with another file, and gets the promised one from the others."""
        with Cluster() as cluster:
            self.begin(cluster)
            for _ in range(2):
                self.victim.kill()
                self.write(self.victim, limit(9))
                self.victim.start()
                self.assertTrue(self.victim.says("pending=proposed"))
                wait_for("the way back", lambda: self.victim.says(STEPS_BACK))
                self.waits()
            os.rmdir(self.obstacle)
            self.reach(2)
            wait_for("its own file", lambda: "limit of [host \"mx.example.com\"] 6 -> 9" in
                     self.victim.status().get("pending", {}).get("changes", ""))
            for node in self.others:
                node.reload(self.cluster.config_of(node, limit(9)))
            self.finish(3, 9)

    def unheard(self, limits):
        """Start the victim's bridge while the others are stopped, and load this file."""
        self.victim.kill()
        for node in self.others:
            node.process.send_signal(signal.SIGSTOP)
        self.victim.start()
        self.victim.reload(self.cluster.config_of(self.victim, limits))
        wait_for("its file", lambda: self.victim.says(
            "event=config_withdrawn" if limits is None else "event=config_proposed"))
        for node in self.others:
            node.process.send_signal(signal.SIGCONT)
        wait_for("the way back", lambda: self.victim.says(STEPS_BACK))
        self.waits()

    def test_back_to_the_promise(self):
        """Load another file, and the one in force, on a node that does not know of the promises."""
        with Cluster() as cluster:
            self.begin(cluster)
            self.unheard(limit(9))
            self.unheard(None)
            # Load a third file on another member, which has promised the first.
            self.others[0].reload(self.cluster.config_of(self.others[0], limit(7)))
            os.rmdir(self.obstacle)
            self.reach(2)
            wait_for("three files", lambda: len({
                n.status().get("pending", {}).get("changes", "none")
                for n in self.cluster.nodes}) == 3)
            for node in self.cluster.nodes:
                node.reload(self.cluster.config_of(node, limit(9)))
            self.finish(3, 9)

    def test_alone_with_it(self):
        """The nodes that had promised the first file have lost their disks, and return with another file. So no node
        waits for the first one."""
        with Cluster() as cluster:
            self.begin(cluster)
            self.write(self.victim, limit(9))
            self.reload_later()
            for worker in self.workers[:2]:
                worker.close()
            for node in self.others:
                node.kill()
                node.reboot()
                for name in os.listdir(node.state):
                    os.unlink(os.path.join(node.state, name))
                self.write(node, limit(9))
                node.start(found=False, says="event=waiting")
            wait_for("its file", lambda: "-> 9" in
                     self.victim.status().get("pending", {}).get("changes", ""))
            os.rmdir(self.obstacle)
            self.reach(2)
            self.workers[:2] = [self.cluster.worker(i) for i in range(2)]
            self.finish(2, 9)


if __name__ == "__main__":
    unittest.main(verbosity=2)
