#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Limits survive what operators do to a cluster: renames, reboots, and hosts that are down."""
import signal
import subprocess
import time
import unittest

from kit.bridges import SLOTSHARE, Cluster, wait_for
from quota_test import FULL, HOST, finish, in_use, limit, send, stored
from warm_up_test import in_days, set_day


class Maintenance(unittest.TestCase):
    def test_a_bridge_starts_after_its_limit_was_renamed(self):
        """The segment still has a grant for the old name, which no rule counts any more."""
        section = f'[limit "{{}}"]\nhosts = {HOST}\ncluster_outbound_throttle_recipients = 600/1d\n'
        with Cluster(section.format("relay")) as cluster:
            node = cluster.nodes[1]
            self.assertEqual(finish(send(node, 250)), (0, ""))
            for epoch, limits in (2, section.format("relay") + section.format("provider")), (3, section.format("provider")):
                for each in cluster.nodes:
                    each.reload(cluster.config_of(each, limits))
                wait_for("the commit", lambda epoch=epoch: all(each.status()["epoch"] == epoch for each in cluster.nodes))
            node.kill(signal.SIGTERM)
            node.start()
            self.assertEqual(finish(send(node, 250)), (0, ""))  # more than its base share

    def test_a_closed_limit_opens_while_a_host_is_down(self):
        with Cluster(Cluster.LIMITS.replace("12", "0")) as cluster:
            worker = cluster.worker(0)
            cluster.wait_sessions([cluster.worker(i) for i in range(3)])
            cluster.nodes[2].kill()
            for node in cluster.nodes[:2]:
                node.reload(cluster.config_of(node, Cluster.LIMITS))
            wait_for("five slots", lambda: worker.take_all(5) == 5)

    def test_a_pause_ends_while_a_host_is_down(self):
        """The file has no limit for that domain, and its limit for the MX host still holds."""
        with Cluster(drain="1000") as cluster:
            node = cluster.nodes[0]

            def sends():
                return node.ask("run", "--domain", "far.example", "--host", "mx.example.com", "true")[0] == 0

            def pause():
                node.ask("override", "set", "0", "--domain", "far.example", "--for", "1h")
                wait_for("the pause", lambda: not sends())

            worker = cluster.worker(0)
            cluster.wait_sessions([worker, cluster.worker(1), cluster.worker(2)])
            pause()
            wait_for("the commit", lambda: all(each.status()["epoch"] == 2 for each in cluster.nodes))
            cluster.nodes[2].kill()
            for again in True, False:
                node.ask("override", "clear", "--domain", "far.example")
                wait_for("the end of the pause", sends)
                if again:
                    pause()
            self.assertLessEqual(worker.take(20), 8)
            worker.give_back()
            cluster.nodes[2].start()
            wait_for("the next commit", lambda: all(each.status()["epoch"] > 2 for each in cluster.nodes))
            wait_for("mail", sends)

    def test_providers_on_a_member_that_uses_a_sent_file(self):
        with Cluster() as cluster:
            sender, other, _ = cluster.nodes
            sender.write_config(cluster.config_of(sender, Cluster.LIMITS.replace("12", "15")))
            sender.ask("reload", "--all")
            wait_for("the sent file", lambda: other.status().get("adopted"))
            done = subprocess.run([SLOTSHARE, "providers", "--config", other.config, "on"], capture_output=True, text=True, check=False)
            self.assertEqual((done.returncode, done.stdout), (78, ""))
            self.assertIn("reload --all", done.stderr)

    def test_providers_on_succeeds_if_the_sent_file_has_them(self):
        def turn_on(node):
            return subprocess.run([SLOTSHARE, "providers", "--config", node.config, "on"], capture_output=True, text=True, check=False)

        with Cluster() as cluster:
            sender, other, _ = cluster.nodes
            self.assertIn("the same command on each member", turn_on(sender).stdout)
            sender.ask("reload", "--all")
            wait_for("the sent file", lambda: other.status().get("adopted"))
            done = turn_on(other)
            self.assertEqual((done.returncode, done.stderr), (0, ""))
            self.assertIn("limits are on", done.stdout)

    def test_a_quota_warms_up_without_one_node(self):
        """Its host is down, or it has another file, as a member or as the coordinator."""
        quota = limit("600/1d") + f"warm_up = 60 + 100% daily from {in_days(0)}\n"
        for fault in "down", "member", "coordinator":
            # After an election without the host that is down, a quota rises only a window later. So no stall may end a session.
            with self.subTest(fault), Cluster(quota, session="8", start=False) as cluster:
                for node in cluster.nodes:
                    set_day(node, 0)
                    node.start()
                wait_for("sessions", lambda: all(node.says("event=session ") for node in cluster.nodes))
                leader = wait_for("a coordinator", cluster.coordinator)
                sender, other = (node for node in cluster.nodes if node is not leader)
                odd = leader if fault == "coordinator" else other
                self.assertEqual(finish(send(sender, 50)), (0, ""))
                if fault == "down":
                    odd.kill()
                else:
                    odd.reload(cluster.config_of(odd, quota + '[host "other.example"]\ncluster_max_outbound_connections = 3\n'))
                for node in cluster.nodes:
                    set_day(node, 5)
                wait_for("the higher limit", lambda sender=sender: finish(send(sender, 250))[0] == 0)
                self.assertEqual(finish(send(sender, 301, 0.5))[0], FULL)
                self.assertEqual(sender.status()["epoch"], 1)

    def test_hours_open_and_close_without_a_commit(self):
        """One host is down, and another one has another file. A rate limit could not rise without a commit."""
        day = time.strftime("%a", time.gmtime(time.time() + 3 * 86400))
        after = time.strftime("%a", time.gmtime(time.time() + 4 * 86400))  # in case midnight passes
        limits = f'[limit "news"]\nhours = {day},{after} 0:00-24:00 UTC\ncluster_outbound_throttle_recipients = 600/1d\n'
        with Cluster(limits, start=False) as cluster:
            for node in cluster.nodes:
                set_day(node, 0)
                node.start()
            first, other, down = cluster.nodes
            wait_for("sessions", lambda: all(node.says("event=session ") for node in cluster.nodes))
            self.assertEqual(finish(send(first, 1, 0.5))[0], FULL)
            down.kill()
            other.reload(cluster.config_of(other, limits + '[host "other.example"]\ncluster_max_outbound_connections = 3\n'))
            for node in first, other:
                set_day(node, 3)
            self.assertEqual([finish(send(node, 10)) for node in (first, other)], [(0, "")] * 2)
            for node in first, other:
                set_day(node, 6)
            wait_for("the end", lambda: "set at           closed until" in first.ask("explain", "-v", "--host", HOST)[1])
            self.assertEqual(finish(send(first, 1, 0.5))[0], FULL)
            self.assertEqual(first.status()["epoch"], 1)

    def test_an_override_of_one_counter_of_an_observed_limit_is_enforced(self):
        limits = '[limit "all"]\ncount_per = host\ncluster_max_outbound_connections = 12\nenforce = no\n'
        with Cluster(limits, session="20", drain="600") as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            status, _, errors = cluster.nodes[0].ask("override", "set", "4", "--limit", "all", "--host", HOST, "--for", "1h")
            self.assertEqual(status, 0, errors)
            wait_for("the override", lambda: all(worker.explain().limit == 4 for worker in workers))

            def one_host_has_all():  # the shares follow a moment after the limit
                for worker in workers:
                    worker.give_back()
                wait_for("four slots", lambda: workers[0].take_all(4) == 4)
                return workers[0].explain().share == 4 and all(worker.explain().share == 0 for worker in workers[1:])

            wait_for("the shares", one_host_has_all)
            for _ in range(100):  # each refusal asks the coordinator for a share
                self.assertEqual([worker.take() for worker in workers], [0, 0, 0])
                cluster.nodes[0].status()

    def test_a_clean_reboot_counts_only_what_was_sent(self):
        with Cluster(limit("600/1d")) as cluster:
            node = cluster.nodes[0]
            self.assertEqual(finish(send(node, 60)), (0, ""))
            node.kill(signal.SIGTERM)
            self.assertEqual(sum(count for count, _ in stored(node)), 60)  # with their age, so that they expire
            node.reboot()
            node.start()
            self.assertEqual(in_use(node), 60)
            self.assertEqual(finish(send(node, 540)), (0, ""))
            self.assertEqual(finish(send(node, 1, 0.5))[0], FULL)


if __name__ == "__main__":
    unittest.main(verbosity=2)
