#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""A quota is used in full, and never twice, while nodes are drained, removed, rebooted and reinstalled."""
import json
import pathlib
import re
import shutil
import signal
import time
import unittest

from kit.bridges import PATIENCE, Cluster, wait_for
from many_test import ask
from quota_test import FULL, HOST, finish, in_use, limit, send, stored
from warm_up_test import set_day

QUOTA = limit("600/1d")
OTHER_HOST = "mx.other.example"
OTHER_QUOTA = f'[host "{OTHER_HOST}"]\ncluster_outbound_throttle_connections = 30/1d\n'


def problems(node):
    return {entry["kind"] for entry in node.status()["trouble"]}


def breakdown(node):
    """Return what `explain` says was sent, is assumed and is set aside, and the causes."""
    quota = json.loads(node.ask("explain", "--host", HOST, "--json")[1])["counters"][-1].get("quota")
    return quota and (quota["sent"], quota["assumed"], quota["set_aside"], [(r["node"], r["cause"]) for r in quota["reasons"]])


def share(node):
    return json.loads(node.ask("explain", "--host", HOST, "--json")[1])["counters"][-1]["share"]


def notes(node):
    return "".join(path.read_text(encoding="ascii") for path in pathlib.Path(node.state).glob("*.notes"))


def reinstall(node):
    node.reboot()
    shutil.rmtree(node.state)
    node.start(found=False)


class Steps(unittest.TestCase):
    def sends(self, node, count):
        self.assertEqual(finish(send(node, count)), (0, ""))

    def sends_the_rest(self, node, count):
        self.sends(node, count)
        self.assertEqual(finish(send(node, 1, 0.5))[0], FULL)

    def operate(self, node, *command):
        """A bridge refuses changes until it has heard from a coordinator, as after a start or during an election."""
        status, _, errors = wait_for("a coordinator", lambda: (
            "there is no coordinator" not in (done := node.ask(*command, "--wait", str(int(PATIENCE))))[2] and done))
        self.assertEqual(status, 0, errors)

    def override(self, node, count):
        """None clears it."""
        words = ["clear"] if count is None else ["set", str(count), "--for", "1h"]
        self.operate(node, "override", *words, "--host", HOST, "--rate", "recipients")

    def shows(self, node, pattern):
        """Both `explain` and `status` say this."""
        for command in ("explain", "--host", HOST), ("status", "--verbose"):
            wait_for(pattern, lambda command=command: re.search(pattern, " ".join(node.ask(*command)[1].split())))

    def remove_dead(self, node, dead):
        wait_for("its removal", lambda: node.ask("member", "remove", dead.name, "--dead", "--wait", "5")[0] == 0
                 or node.status()["epoch"] > 1)

    def started(self, cluster):
        """Wait until each member knows that the others have a state, and of which version they are. Each must also have
        joined the coordinator, or the loss of its state costs the whole quota (rule 57)."""
        wait_for("sessions", lambda: all(node.says("event=session ") for node in cluster.nodes))
        wait_for("notes", lambda: all("served 7" in notes(node) for node in cluster.nodes))
        return cluster.nodes


class PatchDay(Steps):
    def test_draining_each_node_costs_nothing(self):
        with Cluster(QUOTA) as cluster:
            nodes = self.started(cluster)
            for node in nodes:
                self.sends(node, 50)
                self.operate(node, "drain")
                self.assertTrue(node.says("event=quota_handed_over"))
                self.operate(node, "resume")
            self.sends_the_rest(nodes[2], 450)
            wait_for("base shares", lambda: any(node.says("the mail of former members") for node in nodes))

    def test_a_busy_node_is_drained_and_reinstalled(self):
        with Cluster(QUOTA) as cluster:
            first, busy, last = self.started(cluster)
            self.sends(busy, 400)
            self.operate(busy, "drain")
            busy.kill()
            self.sends(last, 150)  # while its host is off
            reinstall(busy)
            self.operate(first, "resume", busy.name)
            self.sends_the_rest(busy, 50)
            self.assertFalse(busy.says("event=state_lost"))

    def test_a_member_without_its_state_does_not_send_twice(self):
        with Cluster(QUOTA, session="20") as cluster:
            nodes = self.started(cluster)
            self.sends(nodes[1], 550)
            nodes[1].kill()
            reinstall(nodes[1])
            wait_for("its admission", lambda: in_use(nodes[1]) >= 550)
            self.assertEqual([finish(send(node, 51, 0.5))[0] for node in nodes], [FULL] * 3)
            wait_for("the warning", lambda: "quota-assumed" in problems(nodes[1]))
            self.shows(nodes[0], r"known to be sent: 0;? only assumed: (5[5-9]\d|600), "
                                 "because mta2 may have sent them before its state was lost")

    def test_a_lost_state_costs_its_part_only_once(self):
        """Neither an override nor the drain of another member makes it more."""
        with Cluster(QUOTA, session="20") as cluster:
            first, lost, last = self.started(cluster)
            lost.kill()
            reinstall(lost)
            self.sends(lost, 10)
            self.override(first, 3000)
            self.sends(lost, 10)
            self.override(first, None)
            lost.kill(signal.SIGTERM)
            lost.start()
            self.operate(last, "drain")
            self.sends(first, 300)
            self.operate(last, "resume")
            self.sends_the_rest(last, 80)

    def test_a_crash_costs_little_of_a_higher_limit(self):
        """It costs 2% of the limit in the file, whatever the limit was before, or is afterwards."""
        with Cluster(limit("30000/1d"), count=1) as cluster:
            node = cluster.nodes[0]
            self.sends(node, 10)
            node.write_config(cluster.config_of(node, QUOTA))
            self.operate(node, "reload")
            self.override(node, 30000)
            self.sends(node, 10)
            node.kill()
            node.reboot()
            node.start()
            self.sends(node, 10)
            self.override(node, None)
            self.sends(node, 557)

    def test_a_crash_does_not_count_a_list_that_has_waited(self):
        with Cluster(QUOTA) as cluster:
            first, crashed, _ = self.started(cluster)
            self.sends(first, 450)
            self.assertEqual(finish(send(crashed, 200, 2))[0], FULL)
            crashed.kill()
            crashed.reboot()
            crashed.start(found=False)
            self.assertLessEqual(wait_for("its usage", lambda: in_use(crashed)), 13)
            self.sends(crashed, 137)

    def test_a_cluster_is_founded_with_a_member_missing(self):
        """Only its reserve is kept, also after the founder's restart that the manual asks for."""
        with Cluster(QUOTA, start=False) as cluster:
            founder, second, _ = cluster.nodes
            founder.start().kill(signal.SIGTERM)
            founder.start()
            second.start(found=False)
            self.sends_the_rest(second, 550)

    def test_a_member_is_missing_after_a_weekend(self):
        """After a shorter time, nobody knows what it has sent."""
        with Cluster(QUOTA, start=False) as cluster:
            for node in cluster.nodes:
                set_day(node, 0)
                node.start()
            first, second, missing = self.started(cluster)
            self.sends(first, 10)
            self.sends(missing, 540)
            wait_for("gossip, which has the time", lambda: breakdown(first) == breakdown(second) == (550, 0, 0, []))
            for day, count in (0, 0), (3, 550):
                for node in first, second:
                    node.kill(signal.SIGTERM)
                    node.reboot()
                    set_day(node, day)
                if not missing.ended():
                    missing.kill()
                for node in first, second:
                    node.start()
                for node in first, second:
                    wait_for("a session", lambda node=node: node.status()["session"])
                if count > 0:
                    self.sends(first, count)
                self.assertEqual(finish(send(first, 1, 2))[0], FULL)
                if count == 0:  # an override would not help
                    wait_for("the advice", lambda: "why: slotshare status" in first.ask("explain", "--host", HOST)[1])

    def test_a_dead_member_is_set_aside_and_shown(self):
        with Cluster(QUOTA) as cluster:
            first, _, dead = self.started(cluster)
            self.sends(first, 10)
            dead.kill()
            self.remove_dead(first, dead)
            wait_for("the warning", lambda: "quota-set-aside" in problems(first))
            self.assertEqual(finish(send(first, 590, 0.5))[0], FULL)
            self.shows(first, r"known to be sent: 10;? set aside: up to \d+, because mta3 has left without handing over .* \(until ")

    def test_a_dead_member_costs_its_part_only_once(self):
        """The others reboot together after its removal, so only their disks know what it can have sent."""
        with Cluster(QUOTA, session="6") as cluster:
            first, second, dead = self.started(cluster)
            self.sends(dead, 10)
            dead.kill()
            self.remove_dead(first, dead)
            for node in first, second:
                wait_for("the bound", lambda node=node: re.search(r"vacant \d+ \d+ [1-9]", notes(node)))
            for node in first, second:
                node.kill(signal.SIGTERM)
                node.reboot()
            for node in first, second:
                node.start()
            self.sends_the_rest(second, 400)

    def test_a_quota_that_a_dead_member_has_used_up_costs_no_other_quota(self):
        with Cluster(QUOTA + OTHER_QUOTA, session="6") as cluster:
            first, second, dead = self.started(cluster)
            worker = cluster.worker(2, OTHER_HOST)
            cluster.take_until([worker], 30, 30)
            worker.close()
            dead.kill()
            self.remove_dead(first, dead)
            for node in first, second:
                wait_for("the bound", lambda node=node: re.search(r"vacant \d+ \d+ [1-9]", notes(node)))
            for node in first, second:
                node.kill(signal.SIGTERM)
                node.reboot()
            for node in first, second:
                node.start()
            self.sends_the_rest(second, 400)
            self.assertEqual([cluster.worker(i, OTHER_HOST).take() for i in range(2)], [0, 0])

    def test_a_dead_member_is_removed_although_another_change_commits_first(self):
        """`remove --dead` makes two requests. Here the waiting override always commits between them."""
        with Cluster(QUOTA) as cluster:
            first, _, dead = self.started(cluster)
            dead.kill()
            wait_for("a proposal", lambda: first.ask("override", "set", "900", "--for", "1h", "--host", HOST, "--rate", "recipients",
                                                     "--wait", "0") and first.status().get("pending"))
            wait_for("the declaration", lambda: "errors" not in ask(first, {"command": "member-dead", "member": dead.name}))
            wait_for("its commit", lambda: first.status()["epoch"] > 1)
            self.operate(first, "member", "remove", dead.name)

    def test_a_member_is_lost_in_a_power_failure(self):
        """Nobody knows what it had borrowed, so only the operator can let mail go on."""
        with Cluster(QUOTA) as cluster:
            first, second, dead = self.started(cluster)
            self.sends(dead, 400)
            for node in cluster.nodes:
                node.process.send_signal(signal.SIGSTOP)
            for node in cluster.nodes:
                node.kill()
            for node in first, second:
                node.reboot()
                node.start()
            self.remove_dead(first, dead)
            self.assertEqual(finish(send(first, 201, 0.5))[0], FULL)
            self.shows(first, "which can be all of it .* slotshare quota set-used")
            wait_for("the statement", lambda: first.ask("quota", "set-used", f"host:{HOST},recipients", "400")[0] == 0)
            self.sends_the_rest(first, 200)

    def test_a_lower_quota_counts_what_an_idle_member_has_sent(self):
        """That was within its base share, so the coordinator had no need to know it."""
        with Cluster(QUOTA) as cluster:
            first, idle, last = self.started(cluster)
            self.sends(idle, 190)
            wait_for("base shares", lambda: all(share(node) == 200 for node in cluster.nodes))
            self.override(first, 300)
            wait_for("its report", lambda: share(first) + share(last) <= 110)
            self.sends_the_rest(last, 110)

    def test_an_override_ends_while_the_busy_member_is_off(self):
        with Cluster(QUOTA, session="6") as cluster:
            first, busy, last = self.started(cluster)
            self.override(first, 1200)
            self.sends(busy, 550)
            busy.kill(signal.SIGTERM)
            wait_for("a coordinator", lambda: first.ask("override", "clear", "--host", HOST, "--rate", "recipients", "--wait", "0")[0] == 0
                     or first.status().get("pending"))
            wait_for("the lower shares", lambda: share(first) + share(last) <= 50)
            self.assertEqual(finish(send(last, 51, 2))[0], FULL)
            self.sends(last, 25)

    def test_what_a_crash_costs_is_shown_as_assumed(self):
        """All members show it, also after a restart of the bridge. A drain moves it, and does not count it twice."""
        with Cluster(QUOTA) as cluster:
            first, crashed, last = self.started(cluster)
            self.sends(crashed, 60)
            wait_for("their age is stored", lambda: stored(crashed))
            crashed.kill()
            crashed.reboot()
            crashed.start()
            assumed = in_use(crashed) - 60
            self.assertIn(assumed, range(1, 14))
            wait_for("the breakdown", lambda: breakdown(last) == (60, assumed, 0, [("mta2", "boot")]))
            self.shows(last, rf"known to be sent: 60;? only assumed: {assumed}, because mta2 .* just before a boot \(until ")
            until = last.status()["quotas"][0]["reasons"][0]["until"]
            self.assertLess(abs(until - time.time() - 1.02 * 86400), 3600)
            crashed.kill(signal.SIGTERM)
            crashed.start()
            self.assertEqual(breakdown(crashed)[:2], (60, assumed))
            self.operate(crashed, "drain")
            wait_for("the heir", lambda: breakdown(last) in [(60, assumed, 0, [(heir.name, "inherited")]) for heir in (first, last)])
            self.operate(crashed, "resume")
            self.sends_the_rest(crashed, 540 - assumed)

    def test_the_heir_assumes_what_a_crash_may_have_lost(self):
        """The crashed member has no line for these counters, but may have used each just before."""
        with Cluster(QUOTA + QUOTA.replace(HOST, "new.example"), count=2) as cluster:
            heir, crashed = cluster.nodes
            self.sends(heir, 60)
            wait_for("a checkpoint", lambda: list(pathlib.Path(crashed.state).glob("*.starts")))
            crashed.kill()
            crashed.reboot()
            crashed.start()
            self.operate(crashed, "drain")
            self.assertIn(in_use(heir), (72, 73))
            for recipients, wait, status in (588, PATIENCE, 0), (1, 0.5, FULL):
                self.assertEqual(heir.ask("run", "--host", "new.example", "--recipients", str(recipients), "--wait", str(wait),
                                          "true")[0], status)

    def test_a_bridge_that_ends_before_its_workers_costs_little(self):
        """So it is in a pod, whose containers all get SIGTERM at once."""
        with Cluster(QUOTA.replace("recipients", "connections"), count=2) as cluster:
            node, worker = cluster.nodes[0], cluster.worker(0)
            wait_for("a connection", worker.take)
            node.kill(signal.SIGTERM)
            sent = worker.take_all()
            worker.close()
            node.reboot()
            node.start()
            self.assertEqual((sent, in_use(node)), (7, 7))  # the first one, and 2% of its base share

    def test_a_weekend_switched_off(self):
        with Cluster(QUOTA, start=False, count=1) as cluster:
            node = cluster.nodes[0]
            set_day(node, 0)
            node.start()
            self.sends(node, 550)
            node.kill(signal.SIGTERM)
            node.reboot()
            set_day(node, 3)
            node.start()
            wait_for("the usage to expire", lambda: in_use(node) == 0)  # until then, `run` would not wait
            self.sends_the_rest(node, 600)


if __name__ == "__main__":
    unittest.main(verbosity=2)
