#!/usr/bin/env python3
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""Cause a problem, do what `status` or `explain` advises, and see the effect that it promises."""
import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import time
import unittest
from pathlib import Path

from bridges import BUILD, PATIENCE, Cluster, free_ports, wait_for

HOST = "mx.example.com"


def poll(what, condition):
    """As wait_for(), with longer pauses, because each attempt starts a program."""
    return wait_for(what, lambda: condition() or time.sleep(0.3))


def limit(number, host=HOST):
    return f'[host "{host}"]\ncluster_max_outbound_connections = {number}\n'


ONE_SLOT = limit(1)


def environment(node):
    return {**os.environ, "SLOTSHARE_DIR": node.directory, "PATH": f"{BUILD}/bin:{os.environ['PATH']}"}


def type_on(node, command):
    """Run a command as it was printed. Return its exit status and output."""
    done = subprocess.run(shlex.split(command), env=environment(node), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, timeout=PATIENCE, check=False)
    return done.returncode, done.stdout


def problems(node, kind, advice=""):
    """Return the entries of this kind. shmstat has them also while no bridge answers."""
    status, out = type_on(node, "slotshare status --json")
    status, out = (status, out) if status == 0 else type_on(node, "shmstat --json")
    return [entry for entry in (json.loads(out)["trouble"] if status == 0 else []) if entry["kind"] == kind and advice in entry["advice"]]


def appears(node, kind, advice=""):
    return poll(f"the problem {kind}", lambda: problems(node, kind, advice))[0]


def ends(node, kind):
    poll(f"the end of {kind}", lambda: not problems(node, kind))


def explain(node, *words):
    return type_on(node, shlex.join(["slotshare", "explain", *(words or ("--host", HOST))]))[1].partition("\n")[0]


def edit(node, old, new):
    text = Path(node.config).read_text()
    assert old in text, text
    node.write_config(text.replace(old, new))


class Case(unittest.TestCase):
    def cluster(self, count, limits=Cluster.LIMITS):
        """The segments have the default name, so that commands work as they are printed."""
        cluster = self.enterContext(Cluster(limits, count=count, start=False))
        for node in cluster.nodes:
            node.segment = "slotshare"
            node.write_config(cluster.config_of(node))
        return cluster

    def alone(self, limits=ONE_SLOT):
        node = self.cluster(1).nodes[0]
        node.write_config(f"[node]\ndirectory = {node.directory}\nstate = {node.state}\n{limits}")
        self.create_segment(node)
        return node

    def create_segment(self, node):
        self.succeeds(node, f"slotshare run --config {node.config} --host unlimited.example true")

    def succeeds(self, node, command, statuses=(0,)):
        status, out = type_on(node, command)
        self.assertIn(status, statuses, out)
        return out


class SingleHost(Case):
    def test_drained(self):
        node = self.alone()
        self.succeeds(node, "slotshare drain")
        worker = node.cluster.worker(0)
        self.assertEqual(worker.take(), 0)
        self.succeeds(node, appears(node, "drained")["command"])
        self.assertEqual((worker.take(), problems(node, "drained")), (1, []))

    def test_who_has_set_an_override(self):
        node = self.alone()
        self.succeeds(node, f"slotshare override set 5 --host {HOST} --for 1h --reason 'ticket 4711'")
        node.cluster.worker(0).take()
        self.assertRegex(self.succeeds(node, appears(node, "override")["command"]), rf"(?s){HOST}.*by \S+.*ticket 4711")

    def test_a_file_that_is_not_loaded(self):
        node = self.alone()
        edit(node, limit(1), limit(3))
        self.succeeds(node, appears(node, "file-refused", "load it")["command"])
        self.assertEqual((node.cluster.worker(0).take(9), problems(node, "file-refused")), (3, []))

    def test_a_file_with_a_cluster(self):
        node = self.alone()
        node.write_config(node.cluster.config_of(node))
        self.assertIn("restart slotshare-bridge", appears(node, "file-refused", "start the bridge")["command"])
        node.start(found=False)
        node.cluster.take_until([node.cluster.worker(0)], 12, 12)
        ends(node, "file-refused")

    def test_a_quota_after_a_boot(self):
        node = self.alone(f'[host "{HOST}"]\ncluster_outbound_throttle_connections = 5/86400\n')
        self.assertIn("start it once with slotshare-bridge --found --config FILE", explain(node))
        node.start(found=True)
        node.cluster.take_until([node.cluster.worker(0)], 5, 5)

    def test_more_than_the_list_shows(self):
        hosts = [f"mx{number}.example" for number in range(12)]
        node = self.alone("".join(limit(9, host) for host in hosts))
        for host in hosts:
            self.succeeds(node, f"slotshare override set 3 --host {host} --for 1h")
            node.cluster.worker(0, host).take()
        shown = self.succeeds(node, appears(node, "more")["command"])
        self.assertEqual([host for host in hosts if not re.search(rf"(?m)^host:{host} ", shown)], [])


class OneMember(Case):
    def member(self, limits=Cluster.LIMITS):
        return self.cluster(1, limits).nodes[0].start()

    def test_a_dead_bridge(self):
        node = self.member()
        node.kill()
        self.assertEqual(appears(node, "bridge-dead")["command"], "systemctl start slotshare-bridge")
        node.start()
        ends(node, "bridge-dead")
        node.cluster.wait_sessions([node.cluster.worker(0)])

    def test_a_file_with_errors(self):
        node = self.member()
        edit(node, "= 12", "= five")
        self.succeeds(node, "slotshare reload", (78,))
        command = appears(node, "file-refused", "the last good one applies")["command"]
        worker = node.cluster.worker(0)
        self.assertEqual(worker.explain().limit, 12)
        edit(node, "= five", "= 5")
        self.succeeds(node, command, (0, 75))
        self.assertEqual((worker.explain().limit, problems(node, "file-refused")), (5, []))

    def test_an_override_without_effect(self):
        def limits(names):
            return "".join(f'[limit "{name}"]\nmax_outbound_connections = 9\n' for name in names)
        node = self.member(limits("abcdef"))
        wait_for("a session", lambda: node.status()["session"])
        self.succeeds(node, "slotshare override set 5 --limit a --for 1h --wait 150")
        edit(node, limits("f"), limits("fg"))
        self.succeeds(node, "slotshare reload --wait 150")
        appears(node, "override-without-effect", "put the limit into the file")
        edit(node, limits("a"), limits("a").replace("9", "5"))
        self.succeeds(node, "slotshare reload --wait 150")
        node.cluster.take_until([node.cluster.worker(0)], 5, 5)
        self.succeeds(node, "slotshare override clear --limit a --wait 150")
        ends(node, "override-without-effect")

    def test_a_state_directory_that_was_removed(self):
        for is_restored in (True, False):
            node = self.member()
            node.process.send_signal(signal.SIGSTOP)  # so that it writes no file meanwhile
            os.waitpid(node.process.pid, os.WUNTRACED)
            shutil.copytree(node.state, f"{node.state}.backup")
            shutil.rmtree(node.state)
            node.process.send_signal(signal.SIGCONT)
            self.assertIn("Restore it and restart the bridge; or end the workers", appears(node, "state")["cost"])
            node.kill()
            if is_restored:
                os.rename(f"{node.state}.backup", node.state)
            else:
                node.reboot()
            node.start(found=False)
            edit(node, "= 12", "= 13")
            self.succeeds(node, "slotshare reload --wait 150")
            self.assertEqual(problems(node, "state"), [])


class Members(Case):
    def started(self, cluster):
        for node in cluster.nodes:
            node.start()
        workers = [cluster.worker(i) for i in range(len(cluster.nodes))]
        cluster.wait_sessions(workers)
        return cluster.nodes, workers

    def test_another_file(self):
        cluster = self.cluster(2)
        (one, two), workers = self.started(cluster)
        two.reload(cluster.config_of(two, limit(60)))
        command = appears(one, "files-differ", "correct the file there")["command"]
        why = poll("the reason", lambda: workers[0].take_all() and re.search("no limit can rise while .*: (slotshare .*)", explain(one)))
        self.assertIn("mta2 has another file", self.succeeds(one, why[1]))
        two.write_config(cluster.config_of(two))
        self.succeeds(two, command, (0, 75))
        self.succeeds(one, f"slotshare override set 14 --host {HOST} --for 1h --wait 150")
        cluster.take_until(workers, 14, 14)
        ends(one, "files-differ")

        # A file that another member has replaced is outdated.
        one.write_config(cluster.config_of(one, limit(12) + limit(3, "other.example")))
        self.succeeds(one, "slotshare reload --all --wait 150")
        poll("the advice", lambda: "copy the file of the member that has sent it" in self.succeeds(two, "slotshare status"))
        two.write_config(cluster.config_of(two, limit(12) + limit(3, "other.example")))
        self.assertNotIn("outdated", self.succeeds(two, "slotshare status"))
        self.succeeds(two, "slotshare reload --all --wait 150")

    def test_a_cut_link(self):
        cluster = self.cluster(3)
        three = cluster.nodes[2]
        wrong = f"tcp://127.0.0.1:{free_ports(1)[0]}"
        edit(cluster.nodes[1], three.url, wrong)
        (one, two, _), _ = self.started(cluster)
        entry = appears(one, "cut-link", "test on mta2")
        *command, host, port = entry["command"].split()
        self.assertEqual(command, ["nc", "-vz"])
        with self.assertRaises(ConnectionRefusedError):
            socket.create_connection((host, int(port)))
        edit(two, wrong, three.url)
        self.succeeds(two, "slotshare reload", (0, 75))
        ends(one, "cut-link")


if __name__ == "__main__":
    unittest.main(verbosity=2)
