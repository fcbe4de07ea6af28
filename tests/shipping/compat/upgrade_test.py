#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""A cluster and a single host upgrade from the previous release, whose workers stay attached and keep their slots."""
import signal
import unittest
from pathlib import Path

import previous
from kit.bridges import wait_for
from kit.enrolled import Case
from kit.paths import BUILD

LIMIT, QUOTA, HELD = 12, 300, 75
CONNECTIONS = f'[host "mx.example.com"]\nconnections = {LIMIT}\n'
EACH = '[limit "each"]\ncount_per = sender\nsenders = bob carl\nrecipient_rate = 10/s\n'
RAISE = "override", "set", "20", "--for", "1h", "--wait", "20", "--sender"


class Upgrade(Case):
    def old_host(self, name, limits=""):
        host = self.host(name, limits)
        host.use_build(OLD)
        return host

    def upgrade(self, host):
        """As the packages do: restart the services, and leave the workers alone."""
        host.kill(signal.SIGTERM)
        host.use_build(BUILD)
        host.start(found=False)
        if host.service is not None:
            host.serve()

    def do(self, host, *command):
        """Repeat a command while the cluster has no coordinator, which load can cause at any time."""
        wait_for(f"{command} on {host.name}", lambda: host.ask(*command)[0] == 0)

    def sends(self, host, *mail, wait=0):
        status, _, errors = host.ask("run", *mail, "--wait", str(wait), "true")
        self.assertIn(status, (0, HELD), errors)
        return status == 0


class Rolling(Upgrade):
    def setUp(self):
        super().setUp()
        self.cluster.options = "session = 4\ndrain = 2\n"
        first = self.old_host("mta1", CONNECTIONS + EACH + f'[host "quota.example"]\nrecipient_rate = {QUOTA}/day\n')
        self.invitation = self.found(first)
        self.hosts = [first, self.add(self.old_host("mta2"), self.invitation), self.add(self.old_host("mta3"), first.invite())]
        self.workers = [self.cluster.worker(index) for index in range(3)]
        self.cluster.wait_sessions(self.workers)

    def use_quota(self, host, recipients):
        wait_for("the quota", lambda: self.sends(host, "--host", "quota.example", "--recipients", str(recipients), wait=5))

    def is_paused(self, host, sender):
        return not self.sends(host, "--sender", sender, "--domain", "other.example")

    def move_all_slots_to(self, worker):
        for other in self.cluster.workers:
            other.give_back()
        self.cluster.take_until([worker], LIMIT, LIMIT)

    def expect_obeyed(self, author):
        """Hosts of both releases follow an override and a pause that one of them has made."""
        for worker in self.cluster.workers:
            worker.give_back()
        self.do(author, "override", "set", "6", "--host", "mx.example.com", "--for", "1h", "--wait", "20")
        self.cluster.take_until(self.workers, 6, 6)
        self.do(author, "override", "clear", "--host", "mx.example.com", "--wait", "20")
        self.cluster.take_until(self.workers, LIMIT, LIMIT)

        self.do(author, "pause", "--from", "eve", "--wait", "20")
        self.assertEqual([self.is_paused(host, "eve") for host in self.hosts], [True] * 3)
        self.do(author, "resume", "--from", "eve", "--wait", "20")
        self.assertEqual([self.is_paused(host, "eve") for host in self.hosts], [False] * 3)

    def test_one_host_at_a_time(self):
        self.do(self.hosts[2], "pause", "--from", "mallory", "--wait", "20")
        token_of_old_release = self.hosts[0].invite()

        for index, host in enumerate(self.hosts):
            self.use_quota(host, 30)
            self.move_all_slots_to(self.workers[index])
            self.upgrade(host)

            new_worker = self.cluster.worker(index)
            self.cluster.wait_sessions(self.cluster.workers)
            self.assertEqual([worker.take() for worker in self.cluster.workers], [0] * len(self.cluster.workers))
            self.move_all_slots_to(new_worker)
            self.move_all_slots_to(self.workers[index - 1])
            self.assertTrue(self.is_paused(host, "mallory"))
            self.assertFalse(self.is_paused(host, "anna"))
            if index == 0:
                self.expect_obeyed(host)
                self.expect_obeyed(self.hosts[2])
                self.do(host, *RAISE, "bob")
                self.do(self.hosts[2], *RAISE, "carl")

        self.use_quota(self.hosts[0], QUOTA - 90)
        self.assertEqual([self.sends(host, "--host", "quota.example", wait=1) for host in self.hosts], [False] * 3)
        for log in Path(self.cluster.directory).glob("*.log*"):
            self.assertNotRegex(log.read_text(), "message_refused|changes_refused")

        # The files of enrollment are those that the previous release has written.
        for worker in self.cluster.workers:
            worker.give_back()
        certificate = (self.hosts[1].etc / "node.pem").read_text()
        self.assertEqual(self.hosts[1].command("enroll", "--renew")[0], 0)
        self.assertNotEqual((self.hosts[1].etc / "node.pem").read_text(), certificate)
        self.assertEqual(self.host("mta4").join(token_of_old_release)[0], 0)

    def test_an_old_member_hands_its_usage_to_new_ones(self):
        self.use_quota(self.hosts[2], 150)
        for host in self.hosts[:2]:
            self.upgrade(host)
        self.cluster.wait_sessions(self.workers)
        self.do(self.hosts[2], "drain", "--wait", "20")
        self.use_quota(self.hosts[0], QUOTA - 150)
        self.assertEqual([self.sends(host, "--host", "quota.example", wait=1) for host in self.hosts], [False] * 3)

    def test_a_quota_that_is_renamed_meanwhile_goes_on(self):
        self.use_quota(self.hosts[0], 200)
        for worker in self.workers:
            worker.close()
        for host in self.hosts:
            host.write_config(Path(host.config).read_text().replace('[host "quota.example"]', '[limit "new"]\nhosts = quota.example'))
        for host in self.hosts[:2]:
            self.upgrade(host)
        self.hosts[0].ask("reload", "--all", "--wait", "3")
        self.use_quota(self.hosts[2], 50)
        self.assertEqual([self.sends(host, "--host", "quota.example", "--recipients", "51", wait=1) for host in self.hosts], [False] * 3)

        self.upgrade(self.hosts[2])
        wait_for("the commit", lambda: all("pending" not in host.status() for host in self.hosts))
        self.use_quota(self.hosts[1], 50)
        self.assertEqual([self.sends(host, "--host", "quota.example", wait=1) for host in self.hosts], [False] * 3)

    def test_both_releases_share_a_pace(self):
        new, old, _ = self.hosts
        self.upgrade(new)
        new_worker = self.cluster.worker(0)
        self.cluster.wait_sessions([new_worker, *self.workers])
        for worker, other in (new_worker, old), (self.workers[1], new):
            self.move_all_slots_to(worker)
            wait_for("the pace", lambda worker=worker, other=other: worker.ask("bounce 2") and "slowed" in other.ask("override", "list")[1])
            self.do(other, "override", "clear", "--host", "mx.example.com")
            wait_for("its end", lambda: not any("after the reply" in host.ask("override", "list")[1] for host in self.hosts))


class Single(Upgrade):
    def test_both_releases_share_a_segment(self):
        host = self.old_host("single", CONNECTIONS + EACH)
        host.start(found=False)
        old_worker = self.cluster.worker(0)
        self.assertEqual(old_worker.take(8), 8)

        host.use_build(BUILD)
        new_worker = self.cluster.worker(0)
        self.assertEqual(new_worker.take_all(), LIMIT - 8)
        self.upgrade(host)
        self.do(host, "override", "set", "15", "--host", "mx.example.com", "--for", "1h")
        self.assertEqual((old_worker.take(2), new_worker.take(9)), (2, 1))


if __name__ == "__main__":
    OLD = previous.build()
    unittest.main()
