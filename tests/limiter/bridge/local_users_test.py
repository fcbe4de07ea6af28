#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""A local user in a cluster whose hosts give one number to different users. `run --sender uid:NUMBER` stands for the mail server."""
import json
import signal
import subprocess
import unittest
from pathlib import Path

from kit.bridges import Cluster, wait_for
from kit.support import FULL, SLOTSHARE

QUOTA = 60
EACH = f'[limit "each"]\ncount_per = sender\nrecipient_rate = {QUOTA}/h\n'
USERS = {"Web1": 1000}, {"bakery": 1000, "web1": 1005}, {"bakery": 1000}


def set_users(node, users):
    """Give the node's bridge and commands their own /etc/passwd."""
    path = Path(f"{node.directory}.passwd")
    path.write_text("".join(f"{name}:x:{number}:100::/:/bin/sh\n" for name, number in ({"root": 0} | users).items()), encoding="utf-8")
    node.prefix = ["unshare", "--map-current-user", "--keep-caps", "--mount", "sh", "-c",
                   'mount --bind "$0" /etc/passwd && exec "$@"', path]


def call(node, line):
    command, *words = line.split()
    return subprocess.run([*node.prefix, SLOTSHARE, command, "--name", node.segment, "--directory", node.directory, *words],
                          stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)


def counters(node, sender):
    """Return the counters of senders in which a message of this sender counts."""
    found = json.loads(call(node, f"explain --json --domain a.example --sender {sender}").stdout)["counters"]
    return sorted(each["counter"] for each in found if ",sender:" in each["counter"])


class LocalUsers(unittest.TestCase):
    def begin(self, limits=EACH, users=USERS):
        cluster = self.enterContext(Cluster(limits, start=False, session="5"))
        self.nodes = cluster.nodes
        for node, own in zip(self.nodes, users, strict=True):
            set_users(node, own)
        if subprocess.run([*self.nodes[0].prefix, "true"], check=False).returncode != 0:
            self.skipTest("no user namespaces")
        self.start()
        return self.nodes

    def start(self):
        for node in self.nodes:
            node.start()
        wait_for("sessions", lambda: all(node.status()["session"] for node in self.nodes))
        wait_for("contact", lambda: all(member.get("silent_ms") is not None or member["self"]
                                        for node in self.nodes for member in node.status()["members"]))

    def type(self, node, line, status=0):
        done = call(node, line)
        self.assertEqual(done.returncode, status, f"{line}\n{done.stdout}{done.stderr}")
        return done.stdout + done.stderr

    def leaves(self, node, number, recipients=1, wait=3):
        done = call(node, f"run --sender uid:{number} --domain a.example --recipients {recipients} --wait {wait} true")
        self.assertIn(done.returncode, (0, FULL), done.stderr)
        return done.returncode == 0

    def sends(self, node, number, recipients=1):
        wait_for(f"mail of {number} on {node.name}", lambda: self.leaves(node, number, recipients))

    def expect_held(self, *expected):
        """Of web1 on the first and on the second host, and of the bakery on the second and on the third."""
        first, second, third = self.nodes
        mail = (first, 1000), (second, 1005), (second, 1000), (third, 1000)
        self.assertEqual(tuple(not self.leaves(*each, wait=0) for each in mail), expected)

    def test_an_override_meets_a_user_that_only_other_hosts_have(self):
        first, second, _ = self.begin()
        self.sends(second, 1000)
        wait_for("its usage on the first host", lambda: json.loads(call(first, "sender bakery --json").stdout)["senders"][0]["seen"])
        self.assertNotIn("warning", self.type(first, "override set 0 --sender bakery --for 1h"))
        wait_for("the stop", lambda: not self.leaves(second, 1000, wait=0))
        self.sends(first, 1000)

        self.type(first, "override clear --sender bakery")
        self.sends(second, 1000)

    def test_an_override_meets_such_a_user_before_its_first_mail(self):
        first, second, _ = self.begin()
        self.type(first, "override set 0 --sender bakery --for 1h")
        wait_for("the override", lambda: "uid:bakery" in self.type(second, "override list"))
        self.assertFalse(self.leaves(second, 1000))
        self.sends(first, 1000)

    def test_a_pause_of_a_name_holds_that_user_on_each_host(self):
        first, second, third = self.begin(Cluster.LIMITS)
        for node, name in (first, "uid:Web1"), (first, "web1"), (second, "web1"), (third, "web1"):
            self.assertIn("the local user uid:web1\n", self.type(node, f"pause --from {name} --wait 120"))
            self.expect_held(True, True, False, False)
            self.type(third, f"resume --from {name} --wait 120")
            self.expect_held(False, False, False, False)

        self.assertIn("no such user", self.type(third, "pause --from uid:web1 --wait 120", FULL))
        self.expect_held(True, True, False, False)

    def test_a_pause_of_a_number_holds_it_on_all_hosts(self):
        self.type(self.begin(Cluster.LIMITS)[0], "pause --from uid:1000 --wait 120")
        self.expect_held(True, False, True, True)

    def test_a_user_without_a_name_in_mail_is_not_called_paused_on_other_hosts(self):
        """A name of this length counts by its number, as that of a directory's user does."""
        name = "d" * 49
        first = self.begin(Cluster.LIMITS, ({name: 1000}, {name: 1005}, {}))[0]
        answer = json.loads(self.type(first, f"pause --from {name} --wait 120 --json", FULL))
        self.assertEqual([[(gap["cause"], gap["command"]) for gap in host["gaps"]] for host in answer["hosts"]],
                         [[], *[[("by-number", f"id -u -- {name}")]] * 2])
        self.assertFalse(self.leaves(first, 1000, wait=0))
        self.type(first, f"resume --from {name} --wait 120")

    def reboot(self):
        for node in self.nodes:
            node.kill(signal.SIGTERM)
            node.reboot()
        self.start()

    def test_a_pause_holds_the_number_of_a_deleted_user_where_it_was_that_users(self):
        first, second, third = self.begin(Cluster.LIMITS)
        self.type(first, "pause --from web1 --wait 120")
        for node in first, second:
            wait_for("the stored number", lambda node=node: Path(node.state, f"{node.segment}.users").exists())
        set_users(first, {})
        self.expect_held(True, True, False, False)
        self.assertNotIn("waits, too", call(first, "status").stdout)

        set_users(first, {"newcomer": 1000})
        set_users(second, {"bakery": 1000, "florist": 1005})
        for step in (lambda: None), (lambda: self.type(third, "pause --from another --wait 120")), self.reboot:
            step()
            self.sends(second, 1000)
            self.expect_held(True, True, False, False)
            self.assertTrue(self.leaves(first, "1000/host:192.0.2.1"))
            for node, heir in (first, "newcomer"), (second, "florist"):
                wait_for("the reason", lambda node=node, heir=heir: f"{heir} waits, too" in " ".join(call(node, "status").stdout.split()))

        self.type(third, "resume --from web1 --wait 120")
        self.expect_held(False, False, False, False)

    def test_a_limit_keeps_a_user_whose_directory_is_silent_during_a_boot(self):
        name = "d" * 49  # counts by its number
        first = self.begin(f'[limit "own"]\nsenders = uid:{name}\nrecipient_rate = {QUOTA}/h\n', [{name: 5001}] * 3)[0]
        self.sends(first, 5001, QUOTA)
        for node in self.nodes:
            set_users(node, {})
        self.reboot()
        self.sends(first, 5002)
        self.assertFalse(self.leaves(first, 5001))

    def test_a_name_has_one_quota(self):
        first, second, _ = self.begin()
        self.sends(first, 1000, QUOTA)
        self.sends(second, 1000, QUOTA)
        self.assertFalse(self.leaves(second, 1005))

    def test_an_override_of_a_name_and_of_a_number(self):
        first, second, third = self.begin()
        for node, number in (first, 1000), (second, 1005), (second, 1000), (third, 1000):
            self.sends(node, number)

        for sender, held, free in (("web1", [(first, 1000), (second, 1005)], (third, 1000)),
                                   ("uid:1000", [(first, 1000), (third, 1000)], (second, 1005))):
            self.type(first, f"override set 0 --sender {sender} --for 1h")
            wait_for("the override", lambda: all(node.status()["changes"]["overrides"] for node in self.nodes))
            self.assertEqual([self.leaves(*each) for each in held], [False, False])
            self.sends(*free)
            self.type(first, "override clear --sender web1")
            for each in held:
                self.sends(*each)

    def test_a_limit_counts_by_the_spelling_that_it_lists(self):
        limits = "".join(f'[limit "{name}"]\ncount_per = sender\nsenders = {senders}\nrecipient_rate = 90/h\n' for name, senders in (
            ("name", "uid:web1"), ("number", "uid:1000"), ("others", "!uid:1000"), ("domain", "*.example")))
        first, second, third = self.begin(limits, (*USERS[:2], {"shop.example": 1001}))
        self.assertEqual(counters(first, "uid:1000"), ["limit:name,sender:uid:web1,recipients", "limit:number,sender:uid:1000,recipients"])
        self.assertEqual(counters(second, "uid:1000"), ["limit:number,sender:uid:1000,recipients"])
        self.assertEqual(counters(third, "uid:1001"), ["limit:others,sender:uid:shop.example,recipients"])
        self.sends(first, 1000, 90)  # which takes a share from the coordinator for both counters

    def test_usage_that_is_stored_by_number_counts_for_the_name(self):
        first, second, _ = self.begin(users=({}, {}, {}))
        for number, reboots in (1000, False), (1001, True):
            self.sends(first, number, QUOTA - 10)
            for node in self.nodes:
                node.kill(signal.SIGTERM)
                set_users(node, {f"web{number}": number})
                if reboots:
                    node.reboot()
            self.start()
            self.sends(second, number, 10)
            self.assertFalse(self.leaves(first, number))

    def test_a_boot_prefers_the_usage_of_the_name_to_that_of_the_number(self):
        first = self.begin(users=({}, {}, {}))[0]
        for recipients, reboots in (10, False), (QUOTA - 20, True):  # the number's counter stays, and is stored first
            self.sends(first, 1000, recipients)
            for node in self.nodes:
                node.kill(signal.SIGTERM)
                set_users(node, {"web1": 1000})
                if reboots:
                    node.reboot()
            self.start()

        self.sends(first, 1000, 5)
        self.assertFalse(self.leaves(first, 1000, 10))


class SingleHost(unittest.TestCase):
    type, leaves, sends = LocalUsers.type, LocalUsers.leaves, LocalUsers.sends

    def start(self, node):
        node.start()
        wait_for("the bridge", lambda: call(node, "changes").returncode == 0)

    def test_a_limit_and_a_pause_keep_their_numbers_over_a_boot(self):
        name = "d" * 49  # counts by its number, as a directory's user
        node = self.enterContext(Cluster(start=False, count=1)).nodes[0]
        node.write_config(f'[node]\n{node.places()}[limit "own"]\nsenders = uid:{name}\nrecipient_rate = {QUOTA}/h\n')
        set_users(node, {name: 5001, "web1": 1000})
        if subprocess.run([*node.prefix, "true"], check=False).returncode != 0:
            self.skipTest("no user namespaces")
        self.start(node)
        self.sends(node, 5001, QUOTA)
        self.type(node, "pause --from web1 --wait 120")

        set_users(node, {"newcomer": 1000, "bakery": 1001})
        for reboots in False, True, True:
            if reboots:
                node.kill(signal.SIGTERM)
                node.reboot()
                self.start(node)
            self.assertEqual([self.leaves(node, number, wait=0) for number in (5001, 1000, 1001)], [False, False, True])
            self.assertIn("newcomer waits, too", " ".join(call(node, "status").stdout.split()))

        self.type(node, "resume --from web1 --wait 120")
        self.sends(node, 1000)


if __name__ == "__main__":
    unittest.main()
