#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""`slotshare pause` in a cluster of real bridges: without a majority, beside a pending change, and over reboots."""
import json
import os
import unittest

from kit.bridges import Cluster, wait_for

BOB = "bob@shop.example"
INCOMPLETE = 75


def leaves(node, sender=BOB, domain="a.example"):
    return node.ask("run", "--sender", sender, "--domain", domain, "--wait", "0", "true")[0] == 0


def gaps(node, *words):
    """Return the causes by host, and under "" those of no host. The exit status must agree with them."""
    status, out, errors = node.ask(*words, "--json", *(() if "--wait" in words else ("--wait", "120")))
    assert status in (0, INCOMPLETE), errors
    answer = json.loads(out)
    found = {host["name"]: [gap["cause"] for gap in host["gaps"]] for host in (*answer["hosts"], answer | {"name": ""}) if host["gaps"]}
    assert (status == 0) == answer["done"] == (not found), out
    return found


def reboot(*nodes):
    for node in nodes:
        node.stop()
        node.reboot()
    for node in nodes:
        node.start()
    wait_for("their segments", lambda: all(os.path.exists(f"{node.directory}/{node.segment}.seg") for node in nodes))


class Pauses(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster())
        self.nodes = self.cluster.nodes
        wait_for("sessions", lambda: all(node.status()["session"] for node in self.nodes))
        wait_for("contact", lambda: all(member.get("silent_ms") is not None or member["self"]
                                        for node in self.nodes for member in node.status()["members"]))

    def expect(self, is_paused, nodes=None):
        for node in nodes or self.nodes:
            self.assertEqual([leaves(node), leaves(node, "eve")], [not is_paused, True], node.name)

    def test_it_holds_on_all_when_the_answer_comes(self):
        first, second, third = self.nodes
        epoch = first.status()["epoch"]
        self.assertEqual(gaps(first, "pause", "--from", BOB, "--reason", "hacked"), {})
        self.expect(True)
        self.assertRegex(third.ask("status")[1], f"^PAUSED: --from {BOB}, by .*: hacked")
        self.assertEqual(third.status()["changes"]["overrides"], [])
        changes = wait_for("the change", lambda: json.loads(third.ask("changes", "bob", "--json")[1])["changes"])
        self.assertEqual([(change["what"], change["nodes"], change["state"]) for change in changes],
                         [(f"pause --from {BOB}", ["mta1"], "in force")])

        reboot(*self.nodes)
        self.expect(True)
        wait_for("contact", lambda: not gaps(second, "pause", "--from", BOB))
        self.assertEqual(gaps(second, "resume", "--from", BOB), {})
        self.expect(False)
        self.assertEqual(first.status()["epoch"], epoch)
        reboot(*self.nodes)
        self.expect(False)

    def test_without_a_majority(self):
        first, *others = self.nodes
        for node in others:
            node.stop()
        self.assertEqual(gaps(first, "pause", "--from", BOB), {"mta2": ["no-contact"], "mta3": ["no-contact"]})
        reboot(first)
        self.expect(True, [first])

        for node in others:
            node.start()
        wait_for("they follow", lambda: not any(map(leaves, others)))
        self.expect(True)

    def test_a_member_that_was_off_does_not_bring_it_back(self):
        first, _, third = self.nodes
        gaps(first, "pause", "--all-mail")
        third.stop()
        self.assertEqual(gaps(first, "resume", "--all-mail"), {"mta3": ["no-contact"]})
        third.reboot()
        third.start()
        wait_for("it follows", lambda: leaves(third))
        self.expect(False)

    def test_beside_a_pending_change(self):
        first, second, _ = self.nodes
        gaps(first, "pause", "--from", "earlier")
        first.reload(self.cluster.config_of(first, Cluster.LIMITS.replace("12", "13")))
        wait_for("a pending change", lambda: "pending" in first.status())

        for option in ("--from", BOB), ("--to", "b.example"):
            self.assertEqual(gaps(first, "pause", *option), {})
        reboot(first)
        self.expect(True)
        self.assertFalse(leaves(first, "eve", "b.example"))
        for names in ("--sender", BOB), ("--domain", "b.example"):
            self.assertIn("mail is PAUSED", first.ask("explain", *names)[1])

        # Whether the end of a pause must wait depends on the host, but the answer agrees with the mail.
        for sender in BOB, "earlier":
            waiting = gaps(first, "resume", "--from", sender, "--wait", "5")
            self.assertEqual(leaves(first, sender), "mta1" not in waiting)
        first.reload(self.cluster.config_of(first))
        wait_for("all mail leaves", lambda: all(leaves(node, sender) for node in self.nodes for sender in (BOB, "earlier")))
        self.assertFalse(leaves(second, "eve", "b.example"))

    def test_on_a_member_whose_bridge_is_down(self):
        first, second, third = self.nodes
        gaps(first, "pause", "--from", "earlier")
        third.stop()
        self.assertEqual(gaps(third, "pause", "--from", BOB), {"": ["bridge-down"]})
        self.assertEqual(gaps(third, "resume", "--from", "earlier"), {"mta3": ["bridge-down"], "": ["bridge-down"]})
        self.assertEqual([leaves(third), leaves(third, "earlier"), leaves(third, "eve"), leaves(second)], [False, False, True, True])

        third.start()
        wait_for("the others follow", lambda: not leaves(first) and not leaves(second))
        self.assertFalse(leaves(third, "earlier"))

    def test_a_longer_one_on_a_member_whose_bridge_is_down(self):
        first, _, third = self.nodes
        gaps(first, "pause", "--from", BOB, "--for", "1h")
        third.stop()
        until = json.loads(third.ask("pause", "--from", BOB, "--for", "2d", "--json")[1])["until"]

        third.start()
        wait_for("the later end", lambda: all(json.loads(node.ask("override", "list", "--json")[1])["pauses"][0]["until"] == until
                                              for node in self.nodes))

    def test_clear_all_leaves_it(self):
        first, second, third = self.nodes
        gaps(first, "pause", "--from", BOB)
        wait_for("a coordinator", self.cluster.coordinator)
        self.assertEqual(second.ask("override", "set", "0", "--domain", "a.example", "--for", "1d", "--wait", "120")[0], 0)
        self.assertIn(f"PAUSED: --from {BOB}", second.ask("override", "clear", "--all", "--wait", "120")[1])
        wait_for("other mail leaves", lambda: all(leaves(node, "eve") for node in self.nodes))
        self.expect(True)

        third.stop()
        gaps(third, "pause", "--from", "carol")
        third.ask("override", "clear", "--all")
        self.assertFalse(leaves(third, "carol"))

    def test_a_limit_with_many_names(self):
        first, second, _ = self.nodes
        partners = '[limit "partners"]\nconnections = 5\n' + "".join(f"domains = d{i}.example\n" for i in range(500))
        first.write_config(self.cluster.config_of(first, Cluster.LIMITS + partners))
        self.assertEqual(first.ask("reload", "--all", "--wait", "120")[0], 0)
        for verb in "pause", "resume":
            self.assertEqual(gaps(second, verb, "--to", "partners"), {})
            self.assertEqual([leaves(node, domain="d499.example") for node in self.nodes], [verb == "resume"] * 3)

    def test_a_state_file_that_cannot_be_written(self):
        first, second, _ = self.nodes
        os.mkdir(os.path.join(second.state, "mta2.pauses"))
        status, out, _ = first.ask("pause", "--from", BOB, "--wait", "120")
        self.assertEqual(status, 0)
        self.assertIn("A reboot of mta2 can undo this there", out)
        self.expect(True)


if __name__ == "__main__":
    unittest.main()
