#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""`slotshare quota set-used` ends each doubt about a quota, and a lost usage file is never taken for an empty one."""
import json
import pathlib
import signal
import unittest

from kit.bridges import Cluster, wait_for
from patch_day_test import OTHER_HOST, OTHER_QUOTA, QUOTA, Steps, breakdown, problems, reinstall
from quota_test import FULL, HOST, finish, in_use, send

COUNTER = f"host:{HOST},recipients"
TITLE = f"host {HOST} for recipients"
OFFER = f"if you know how much is used: slotshare quota set-used {COUNTER} NUMBER"
EACH = '[limit "each"]\ncount_per = sender\nrecipient_rate = 200/1d\n'


def sends_as(node, sender, count):
    return node.ask("run", "--host", "mx.example", "--sender", sender, "--recipients", str(count), "--wait", "1", "true")[0] == 0


def explains(node, recipients):
    return " ".join(node.ask("explain", "--host", "mx.example", "--sender", "anna", "--recipients", str(recipients))[1].split())


def usage_file(node):
    return next(pathlib.Path(node.state).glob("*.starts"))


def damage(node):
    usage_file(node).write_bytes(usage_file(node).read_bytes()[:-20])


def boot(node, fault=lambda node: None):
    node.kill()
    node.reboot()
    fault(node)
    node.start(found=False)


class Stating(Steps):
    def state(self, node, used):
        """The command says when to repeat it, as after an election on a busy machine. A member that is not in contact
        just then keeps its own count."""
        def total(member):
            return json.loads(member.ask("explain", "--host", HOST, "--json")[1])["counters"][-1]["cluster_in_use"]

        def is_stated():
            answer = node.ask("quota", "set-used", COUNTER, str(used), "--reason", "dashboard")
            return (answer[:2] == (0, f"{TITLE}: {used} of 600 used\n")
                    and all(each.ended() or total(each) == used for each in node.cluster.nodes))
        wait_for("the statement", is_stated)

    def is_refused(self, node, count):
        self.assertEqual(finish(send(node, count, 0.5))[0], FULL)


class SingleHost(Stating):
    def host(self, limits=QUOTA, found=True):
        cluster = self.enterContext(Cluster(limits, count=1, start=False))
        node = cluster.nodes[0]
        node.write_config(f"[node]\nname = {node.name}\nsegment = {node.segment}\ndirectory = {node.directory}\n"
                          f"state = {node.state}\n{limits}")
        return node.start(found=found)

    def test_one_command_frees_all_senders_but_no_other_quota(self):
        node = self.host(EACH + QUOTA)
        self.sends(node, 1)
        boot(node, damage)
        self.assertFalse(sends_as(node, "anna", 1))
        self.assertEqual(node.ask("quota", "set-used", "limit:each", "0")[0], 0)
        for sender in "anna", "bob":
            wait_for(sender, lambda sender=sender: sends_as(node, sender, 200))
        self.is_refused(node, 1)

    def test_one_command_drops_what_a_crash_has_cost_all_senders(self):
        node = self.host(EACH)
        wait_for("mail", lambda: sends_as(node, "first", 1))
        boot(node)
        wait_for("mail after the boot", lambda: sends_as(node, "anna", 1))
        self.assertFalse(sends_as(node, "anna", 199))
        self.assertEqual(node.ask("quota", "set-used", "limit:each", "0")[0], 0)
        wait_for("the rest of a known sender", lambda: sends_as(node, "anna", 199))
        wait_for("a new sender", lambda: sends_as(node, "bob", 1))
        wait_for("its rest", lambda: sends_as(node, "bob", 199))

    def test_a_damaged_file_holds_mail_until_the_usage_is_stated(self):
        node = self.host(QUOTA + OTHER_QUOTA)
        self.sends(node, 500)
        boot(node, damage)
        self.assertTrue(node.says("it is damaged"))
        self.is_refused(node, 1)
        self.assertIn(OFFER, " ".join(node.ask("explain", "--host", HOST)[1].split()))
        self.state(node, 500)
        self.sends(node, 40)
        self.assertEqual(node.cluster.worker(0, OTHER_HOST).take(), 0)  # nobody has stated that one
        node.kill(signal.SIGTERM)
        node.start(found=False)
        self.sends_the_rest(node, 60)
        change = json.loads(node.ask("changes", "--json")[1])["changes"][0]
        self.assertEqual([change[field] for field in ("kind", "what", "reason", "state")],
                         ["quota", f"{TITLE} stated as 500 used", "dashboard", "in force"])

    def test_a_second_boot_does_not_forget_that_the_file_was_lost(self):
        node = self.host()
        self.sends(node, 500)
        boot(node, damage)
        wait_for("a new file", lambda: b"unknown" in usage_file(node).read_bytes())
        boot(node)
        self.is_refused(node, 1)
        self.state(node, 500)
        self.assertNotIn("quota-assumed", problems(node))
        boot(node)
        self.sends(node, 80)  # the crash has cost 2%
        self.is_refused(node, 21)

    def test_the_number_can_be_lower_or_higher(self):
        node = self.host()
        self.sends(node, 500)
        self.state(node, 0)
        self.sends(node, 300)
        self.state(node, 590)
        self.sends_the_rest(node, 10)

    def test_wrong_input_changes_nothing(self):
        node = self.host()
        self.sends(node, 5)
        for words, status in ((["set-used", COUNTER], 64), (["used", COUNTER, "1"], 64), (["set-used", COUNTER, "1k"], 64),
                              (["set-used", COUNTER, ""], 64), (["set-used", COUNTER, "99999999999"], 78),
                              (["set-used", f"host:{HOST}", "1"], 78), (["set-used", "relay", "1"], 78)):
            self.assertEqual(node.ask("quota", *words)[0], status, words)
        self.assertEqual(in_use(node), 5)


class Members(Stating):
    def test_one_command_frees_all_senders_of_a_limit(self):
        with Cluster(EACH, session="20") as cluster:
            first, lost, _ = self.started(cluster)
            wait_for("mail before the loss", lambda: sends_as(first, "anna", 50))
            lost.kill()
            reinstall(lost)
            wait_for("mail after it", lambda: sends_as(lost, "anna", 10))
            self.assertFalse(sends_as(first, "anna", 140))
            wait_for("the advice", lambda: "set-used limit:NAME 0" in first.ask("status")[1])
            for node, used in (first, "0"), (lost, "1"):
                self.assertEqual(node.ask("quota", "set-used", "limit:each", used)[0], 78)

            wait_for("the statement", lambda: lost.ask("quota", "set-used", "limit:each", "0")[0] == 0)
            wait_for("the rest of a known sender", lambda: sends_as(first, "anna", 140))
            wait_for("all of a new one", lambda: sends_as(first, "bob", 200))
            self.assertFalse(sends_as(lost, "anna", 1))
            wait_for("status", lambda: "quota-assumed" not in problems(lost))

    def test_the_number_replaces_what_the_members_count(self):
        with Cluster(QUOTA) as cluster:
            first, busy, last = self.started(cluster)
            self.sends(busy, 550)
            self.state(first, 100)
            self.assertEqual(sum(map(in_use, cluster.nodes)), 100)
            self.sends(busy, 400)
            self.state(last, 700)
            self.assertEqual(sum(map(in_use, cluster.nodes)), 700)
            for node in cluster.nodes:
                self.is_refused(node, 1)
            self.state(busy, 580)
            self.sends_the_rest(last, 20)
            wait_for("the audit log", lambda: f"{TITLE} stated as 580 used" in first.ask("changes")[1])

    def test_a_damaged_or_missing_file_is_a_lost_state(self):
        for fault in damage, lambda node: usage_file(node).unlink():
            with self.subTest(), Cluster(QUOTA, session="20") as cluster:
                first, busy, _ = self.started(cluster)
                self.sends(busy, 500)
                boot(busy, fault)
                wait_for("its admission", lambda busy=busy: in_use(busy) >= 500)
                self.assertTrue(busy.says("event=state_lost"))
                self.is_refused(first, 101)
                self.shows(first, OFFER)
                self.state(first, 500)
                self.assertNotIn("quota-assumed", problems(busy))
                self.sends_the_rest(busy, 100)

    def test_a_lost_state_is_not_assumed_again_after_a_restart(self):
        with Cluster(QUOTA, session="20") as cluster:
            first, lost, _ = self.started(cluster)
            lost.kill()
            reinstall(lost)
            self.sends(lost, 10)
            self.assertGreaterEqual(in_use(lost), 210)
            self.state(first, 30)
            lost.kill(signal.SIGTERM)
            lost.start()
            self.sends_the_rest(lost, 570)

    def test_one_of_two_hosts_is_lost(self):
        with Cluster(QUOTA, count=2) as cluster:
            first, dead = cluster.nodes
            for node in cluster.nodes:
                self.sends(node, 20)
            dead.kill()
            wait_for("the advice", lambda: "member remove NAME --dead" in first.ask("quota", "set-used", COUNTER, "40")[2])
            self.remove_dead(first, dead)
            self.shows(first, OFFER)
            self.state(first, 40)
            self.assertEqual(breakdown(first), (40, 0, 0, []))
            self.assertNotIn("quota-set-aside", problems(first))
            self.sends_the_rest(first, 560)

    def test_one_of_two_hosts_reboots_while_the_other_is_off(self):
        with Cluster(QUOTA, count=2) as cluster:
            first, off = cluster.nodes
            for node in cluster.nodes:
                self.sends(node, 20)
            off.kill()
            boot(first)
            wait_for("the warning", lambda: "its reserves of quotas are set aside" in " ".join(first.ask("status")[1].split()))
            self.is_refused(first, 1)
            self.remove_dead(first, off)
            self.state(first, 40)
            self.sends_the_rest(first, 560)

    def test_the_advice_frees_all_senders_of_what_is_set_aside(self):
        with Cluster(EACH, count=2) as cluster:
            first, off = cluster.nodes
            wait_for("mail before the fault", lambda: sends_as(first, "anna", 1))
            off.kill()
            boot(first)
            self.remove_dead(first, off)
            wait_for("the advice", lambda: "give it 'enforce = no'" in " ".join(first.ask("status")[1].split()))
            wait_for("the warning without a sender", lambda: "is set aside" in first.ask("explain", "--host", "mx.example")[1])
            self.assertFalse(sends_as(first, "bob", 200))

            first.reload(cluster.config_of(first, EACH + "enforce = no\n"))
            wait_for("mail of a new sender", lambda: sends_as(first, "bob", 200))

    def test_a_host_that_is_left_alone_before_all_have_returned_says_that_mail_waits(self):
        with Cluster(EACH + QUOTA) as cluster:
            first, second, third = self.started(cluster)
            self.sends(first, 20)
            for node in cluster.nodes:
                node.kill()
            for node in first, second:
                node.reboot()
                node.start(found=False)
            wait_for("sessions", lambda: first.has_session() and second.has_session())
            self.shows(first, OFFER)
            second.kill()

            wait_for("the warning", lambda: f"{first.name}: its reserves of quotas" in " ".join(first.ask("status")[1].split()))
            explanation = " ".join(first.ask("explain", "--host", "mx.example", "--sender", "anna")[1].split())
            self.assertIn("mail waits until it reaches a coordinator", explanation)
            for text in explanation, " ".join(first.ask("status")[1].split()):
                self.assertNotRegex(text, "if you know how much|all senders of a limit")
                self.assertIn("mail under quotas waits", text)
            self.assertFalse(sends_as(first, "anna", 1))
            self.assertIn("until it reaches a coordinator, or until that mail no longer counts", explains(first, 2))
            self.assertRegex(explains(first, 150),
                             "too small for a message with 150 recipients: mail waits until it reaches a coordinator(?!,)")

            for node in second, third:  # as the warning advises
                first.ask("member", "remove", node.name, "--dead", "--wait", "0")
            wait_for("a session", first.has_session)
            self.state(first, 20)
            self.sends_the_rest(first, 580)

    def test_a_host_without_a_reserve_waits_only_for_a_coordinator(self):
        with Cluster("reserve = 0%\n" + EACH, count=2) as cluster:
            alone, other = cluster.nodes
            wait_for("a session", alone.has_session)
            other.kill()
            wait_for("the end of the session", lambda: not alone.has_session())
            self.assertRegex(explains(alone, 1),
                             "its reserve of 0 is too small for any mail: mail waits until it reaches a coordinator(?!,)")

    def test_no_statement_is_advised_under_a_coordinator_without_a_majority(self):
        with Cluster("take_over_after = 6\n" + QUOTA) as cluster:
            first, second, third = self.started(cluster)
            self.sends(first, 20)
            boot(first)
            self.shows(first, OFFER)
            for node in second, third:
                node.kill()
            wait_for("the take-over", lambda: first.status()["minority"])
            self.assertTrue(json.loads(first.ask("explain", "--host", HOST, "--json")[1])["counters"][-1]["quota"]["lacks_coordinator"])
            for command in ("explain", "--host", HOST), ("status", "--verbose"):
                text = " ".join(first.ask(*command)[1].split())
                self.assertIn("assumed", text)
                self.assertNotRegex(text, "if you know how much|all senders of a limit")

    def test_an_overdrawn_quota_stops_no_other_sender_on_a_host_that_is_left_alone(self):
        with Cluster(EACH, count=2) as cluster:
            crashed, other = cluster.nodes
            for node in [crashed] * 6 + [other] * 4:  # the crash then adds 2% to what one has borrowed
                wait_for("mail", lambda node=node: sends_as(node, "news", 20))
            boot(crashed)
            for node in cluster.nodes:
                wait_for("a session", node.has_session)
            # Unlike an attempt, `explain` asks for no grant.
            wait_for("the end of the restriction", lambda: all(limit["would_admit"] for limit in json.loads(
                crashed.ask("explain", "--host", "mx.example", "--sender", "anna", "--json")[1])["counters"]))
            other.kill()
            wait_for("the end of the session", lambda: not crashed.has_session())
            wait_for("another sender's mail", lambda: sends_as(crashed, "bob", 1))
            self.assertFalse(sends_as(crashed, "news", 1))

    def test_a_member_that_stops_halfway_leaves_too_much_counted(self):
        with Cluster(QUOTA, session="3") as cluster:
            first, second, stopped = self.started(cluster)
            self.sends(first, 10)
            self.sends(stopped, 1)
            stopped.process.send_signal(signal.SIGSTOP)
            self.addCleanup(stopped.process.send_signal, signal.SIGCONT)
            status = first.ask("quota", "set-used", COUNTER, "500")[0]
            counted = in_use(first) + in_use(second)  # once the third goes on, it can take its part after all
            stopped.process.send_signal(signal.SIGCONT)
            if status != 78:  # on a busy machine, the session may have ended before
                self.assertIn(status, (75, 0))  # or the contact, so that the others take the whole number
                self.assertGreaterEqual(counted, 500)
            self.state(second, 500)
            self.sends_the_rest(second, 100)


if __name__ == "__main__":
    unittest.main()
