#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Every edit of a quota loads. A renamed quota keeps its usage and its overrides, and operators see only its new name.

The class Drawn draws files and edits by a seed, and compares the mail that leaves with a model. SLOTSHARE_EDIT_SEEDS=1-50 runs more."""
import collections
import contextlib
import dataclasses
import json
import os
import random
import signal
import subprocess
import time
import unittest
import urllib.request
from pathlib import Path

from kit.bridges import Cluster, wait_for
from kit.members import free_ports

HOST = "smtp.relay.example"
WAITS = 75
OTHER = '[host "other.example"]\nconnections = 5\n'
SCOPE = f'[host "{HOST}"]\nmessage_rate = 9/day\n'


def limit(name, *lines):
    return f'[limit "{name}"]\n' + "".join(f"{line}\n" for line in lines or (f"hosts = {HOST}", "message_rate = 9/day"))


def each(name, *lines):
    return limit(name, "count_per = sender", "message_rate = 6/day", *lines)


class Site(unittest.TestCase):
    hosts = 1

    def begin(self, limits, spare=0, node=""):
        self.cluster = self.enterContext(Cluster(start=False, count=self.hosts + spare))
        self.node_lines = node
        self.nodes = self.cluster.nodes[:self.hosts]
        self.first = self.nodes[0]
        self.port = free_ports(1)[0]
        self.write(limits)
        self.start(self.nodes)
        if self.hosts == 1:
            wait_for("the record", Path(self.first.state, "mta1.recorded").exists)

    def start(self, nodes):
        for node in nodes:
            node.start()
        if self.hosts > 1:
            wait_for("sessions", lambda: all(node.status()["session"] for node in nodes))

    def write(self, limits, nodes=None):
        for node in nodes or self.nodes:
            text = f"[node]\n{node.places()}{OTHER}{limits}"
            if self.hosts > 1:
                text = self.cluster.config_of(node, OTHER + limits, self.nodes)
            page = f"http = http://127.0.0.1:{self.port}\nrecord_senders = yes\n{self.node_lines}" if node is self.first else ""
            node.write_config(text.replace("[node]\n", "[node]\n" + page))

    def type(self, *words, node=None, status=0):
        found, out, errors = (node or self.first).ask(*words)
        self.assertEqual(found, status, out + errors)
        return out + errors

    def settle(self):
        if self.hosts > 1:
            wait_for("the commit", lambda: all("pending" not in (status := node.status()) and status["session"] for node in self.nodes))

    def reload(self, limits):
        self.write(limits)
        answer = self.type("reload", self.first.config, "--wait", "120", *["--all"] * (self.hosts > 1))
        self.settle()
        return answer

    def shut_down(self, nodes):
        for node in nodes:
            node.process.send_signal(signal.SIGPWR)
            node.kill(signal.SIGTERM)
            node.reboot()

    def boot(self, limits=None):
        self.shut_down(self.nodes)
        if limits is not None:
            self.write(limits)
        self.start(self.nodes)
        self.settle()

    def override(self, *words):
        self.type("override", *words, "--wait", "120")
        self.settle()

    def leaves(self, node, wait, sender="bob", host=HOST):
        status, _, errors = node.ask("run", "--host", host, "--sender", sender, "--wait", str(wait), "true")
        self.assertIn(status, (0, WAITS), errors)
        return status == 0

    def send(self, count, node=None, **mail):
        """All on one host, so that a member borrows the shares of the others."""
        for number in range(count):
            wait_for(f"message {number + 1} of {count}", lambda: self.leaves(node or self.first, 1, **mail))

    def assert_rest(self, count, **mail):
        self.send(count, self.nodes[-1], **mail)
        self.assertEqual([node.name for node in self.nodes if self.leaves(node, 0.3, **mail)], [])


class SingleHost(Site):
    def test_through_several_names_and_boots(self):
        self.begin(limit("old"))
        self.send(5)
        self.assertIn('[limit "new"] for messages keeps the usage of [limit "old"]', self.reload(limit("new")))
        self.send(1)
        self.boot(SCOPE)
        self.boot()
        self.assert_rest(3)

    def test_a_new_quota_under_the_former_name(self):
        self.begin(limit("old"))
        self.send(7)
        self.reload(limit("new"))
        answer = self.reload(limit("new") + limit("old", "hosts = b.example", "message_rate = 3/day"))
        self.assertIn('[limit "old"] for messages is a new quota, and counts from now', answer)
        self.assert_rest(3, host="b.example")
        self.assert_rest(2)

    def test_overrides_follow(self):
        self.begin(each("old") + limit("relay", "hosts = b.example", "message_rate = 9/day"))
        self.send(5)
        self.override("set", "8", "--sender", "bob", "--for", "1h")
        self.override("set", "0", "--sender", "eve", "--for", "1h")
        self.override("set", "2", "--limit", "relay", "--rate", "messages", "--for", "1h")
        self.override("set", "1", "--limit", "relay", "--connections", "--for", "1h")
        for names in ("new", "ses"), ("old", "relay"), ("new", "ses"):
            self.assertNotIn("ends", self.reload(each(names[0]) + limit(names[1], "hosts = b.example", "message_rate = 9/day")))

        listed = self.type("override", "list")
        self.assertEqual((listed.count('"ses"'), "relay" in listed, "old" in listed), (2, False, False), listed)
        self.assert_rest(3)
        self.assert_rest(0, sender="eve")
        self.assert_rest(2, sender="carol", host="b.example")
        self.override("clear", "--sender", "eve")
        self.send(1, sender="eve")

    def test_reload_and_changes_say_that_it_is_one_quota(self):
        self.begin(each("old") + limit("relay"))
        self.override("set", "8", "--sender", "bob", "--for", "1h")
        renames = ('[limit "old"] for messages becomes [limit "new"], limit of [limit "new"] for messages 6 per day -> 7 per day, '
                   f'[limit "relay"] for messages becomes [host "{HOST}"]')
        self.assertIn(f": {renames}\n", self.reload(each("new").replace("6/day", "7/day") + SCOPE))

        def edits():
            return [change["what"] for change in json.loads(self.type("changes", "--json"))["changes"] if change["kind"] == "file"]
        self.assertEqual(wait_for("the entry", edits), [renames])

    def test_reload_says_that_a_quota_has_lost_a_name_on_its_way_to_a_scope(self):
        self.begin(limit("relay", f"hosts = {HOST} b.example", "message_rate = 9/day"))
        self.assertIn(f'names in [host "{HOST}"] for messages changed', self.reload(SCOPE))

    def test_two_names_are_swapped(self):
        def plans(of_bob, of_eve):
            return each(of_bob, "senders = bob") + each(of_eve, "senders = eve")
        self.begin(plans("basic", "pro"))
        self.send(5)
        self.override("set", "8", "--sender", "bob", "--for", "1h")
        self.override("set", "1", "--limit", "pro", "--rate", "messages", "--for", "1h")
        self.reload(plans("pro", "basic"))
        self.assert_rest(3)
        self.assert_rest(1, sender="eve")

    def test_the_names_of_an_hourly_and_a_daily_quota_are_swapped(self):
        def plans(hourly, daily):
            return limit(hourly, "count_per = sender", "message_rate = 4/h") + each(daily)
        self.begin(plans("a", "b"))
        self.send(3)
        self.override("set", "50", "--sender", "bob", "--limit", "b", "--rate", "messages", "--for", "1h")
        answer = self.reload(plans("b", "a"))
        self.assertIn('[limit "a"] for messages keeps the usage of [limit "b"]', answer)
        self.assertNotIn("no longer raised", answer)
        self.assert_rest(1)

    def test_a_quota_with_another_window_is_not_taken_for_renamed(self):
        self.begin(each("plan", "senders = bob eve"))
        self.send(4)
        answer = self.reload(each("plan", "senders = bob eve").replace("6/day", "5/h") + each("other", "senders = eve"))
        self.assertNotIn("keeps the usage", answer)
        self.assert_rest(1)

    def test_each_override_that_ends_is_named(self):
        customers = [f"c{number}@shop.example" for number in range(7)]
        self.begin(each("each"))
        for customer in customers:
            self.override("set", "8", "--sender", f"login:{customer}", "--for", "1h")
        answer = self.reload(each("each", "senders = " + " ".join(f"!{customer}" for customer in customers[1:])))
        self.assertEqual([customer for customer in customers if f"sender:{customer},messages to 8 ends" in answer], customers[1:])
        wait_for("their end", lambda: len(json.loads(self.type("override", "list", "--json"))["overrides"]) == 1)

    def test_a_lower_limit_that_has_ended_stays_away_when_its_quota_returns(self):
        self.begin(each("each"))
        self.override("set", "0", "--sender", "eve", "--for", "1h")
        self.assertIn("sender:eve,messages to 0 ends", self.reload(SCOPE))
        self.reload(each("each"))
        self.assert_rest(6, sender="eve")

    def test_check_says_what_reload_would_refuse(self):
        def check():
            return subprocess.run([self.first.slotshare, "check", self.first.config], capture_output=True, text=True, check=True).stderr
        self.begin(limit("old"))
        self.write(limit("new"))
        self.assertNotIn("would refuse", check())
        text = Path(self.first.config).read_text()
        self.first.write_config(text[:text.index(OTHER)])
        self.assertRegex(check(), "would refuse this: .* sets no limits")

    def test_a_file_that_may_be_cut_off_lowers_a_renamed_quota(self):
        self.begin(limit("old"), node="follow = yes\n")
        self.send(5)
        self.reload(limit("new"))
        self.write(limit("new").replace("9/day\n", "5/day"), [self.first])
        wait_for("the lower limit", lambda: json.loads(self.first.ask("explain", "limit:new,messages", "--json")[1])["limit"] == 5)
        self.assertFalse(self.leaves(self.first, 0.3))

    def answers(self):
        commands = (("explain", "--host", HOST, "--sender", "bob", "--json"), ("explain", "limit:newrelay,messages"), ("sender", "bob"),
                    ("sender", "--json"), ("status",), ("override", "list", "--json"))
        found = {" ".join(words): "".join(self.first.ask(*words)[1:]) for words in commands}
        found["problems"] = json.dumps(self.first.status()["trouble"])
        found["shmstat"] = json.dumps(self.first.stat()["counters"])
        browser = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        for path in "metrics", "page.json", "page.json?counter=limit:newrelay,messages", "senders.json?name=bob":
            with browser.open(f"http://127.0.0.1:{self.port}/{path}") as page:
                found[path] = page.read().decode()
            if path.startswith("page.json"):  # its log has the names of the time, and so the former ones until the edit
                data = json.loads(found[path])
                data["events"] = [event for event in data.get("events", ()) if event["time_ms"] > self.edited_ms]
                found[path] = json.dumps(data)
        return found

    def test_operators_see_only_the_new_names(self):
        self.begin(limit("formerrelay") + each("formerplan"))
        self.send(4, self.nodes[-1])
        self.override("set", "5", "--sender", "bob", "--for", "1h")
        self.reload(limit("newrelay") + each("newplan"))

        def usage():
            found = json.loads(self.type("explain", "--host", HOST, "--sender", "bob", "--json"))["counters"]
            return {row["counter"]: row["cluster_in_use"] for row in found if "limit:" in row["counter"]}
        wait_for("the whole usage", lambda: usage() == {"limit:newrelay,messages": 4, "limit:newplan,sender:bob,messages": 4})
        self.edited_ms = time.time() * 1000
        self.send(1)
        wait_for("the problem",
                 lambda: not self.leaves(self.first, 0.3) and "limit:newplan,sender:bob,messages" in self.answers()["problems"])
        # Some answers are from a sample that the bridge takes every few seconds.
        def wrong():
            return {asked: answer for asked, answer in self.answers().items() if "new" not in answer or "former" in answer}
        with contextlib.suppress(AssertionError):
            wait_for("only new names", lambda: not wrong())
        self.assertEqual(wrong(), {})

        for counter in "limit:formerrelay,messages", "limit:formerplan,sender:bob,messages":
            status, _, errors = self.first.ask("quota", "set-used", counter, "0")
            self.assertEqual((status, "no quota has this name" in errors), (78, True), errors)
        self.assertIn('[limit "newrelay"] for messages: 8 of 9 used', self.type("quota", "set-used", "limit:newrelay,messages", "8"))
        self.assert_rest(1, sender="eve")


class ClosingHours(Site):
    def refusal(self, advice):
        def find():
            return [entry for entry in self.first.status()["trouble"] if entry["kind"] == "file-refused" and advice in entry["advice"]]
        return wait_for(advice, find)[0]

    def test_status_knows_whether_closing_hours_are_in_force(self):
        self.begin(each("plan"))
        self.write("".join(limit(hours, f"hosts = {HOST}", f"hours = {hours} UTC") for hours in ("8-20", "20-8")))
        self.assertIn("never open together", self.refusal("correct it, then load it")["cost"])

        self.shut_down(self.nodes)
        self.type("run", "--config", self.first.config, "--host", "mx.elsewhere.example", "true")
        self.start(self.nodes)
        command = self.refusal("such hours are in force")["command"]
        self.assertFalse(self.leaves(self.first, 0.3))

        self.write(each("plan"))
        subprocess.run([self.first.slotshare, *command.split()[1:]], capture_output=True, check=True)
        self.send(1)
        wait_for("its end", lambda: "file-refused" not in json.dumps(self.first.status()["trouble"]))


class ThreeHosts(SingleHost):
    hosts = 3

    def test_while_a_member_is_down(self):
        self.begin(limit("old"))
        self.send(6)
        self.rename_while_a_member_is_down(limit("new"))
        left = sum(self.leaves(node, 0.3) for node in self.nodes[1:] * 3)
        self.assertLessEqual(left, 3)

        self.start([self.first])
        self.settle()
        self.assert_rest(3 - left)

    def rename_while_a_member_is_down(self, limits):
        self.shut_down([self.first])
        self.write(limits)
        for node in self.nodes[1:]:
            self.type("reload", "--wait", "0", node=node, status=WAITS)
        wait_for("a coordinator", lambda: self.nodes[1].status()["session"])

    def test_override_takes_a_name_that_waits_for_a_member(self):
        self.begin(each("old"))
        self.rename_while_a_member_is_down(each("new"))
        answer = self.type("override", "set", "2", "--sender", "bob", "--limit", "new", "--for", "1h", node=self.nodes[1])
        self.assertIn('[limit "new"] is still [limit "old"]', answer)

        self.start([self.first])
        self.settle()
        self.assert_rest(2)

    def test_override_refuses_a_name_that_two_files_give_to_different_quotas(self):
        def plans(hourly, daily):
            return limit(hourly, "count_per = sender", "message_rate = 40/h") + each(daily)
        messages, recipients, hosts = "message_rate = 9/day", "recipient_rate = 9/day", "hosts = b.example"
        self.begin(plans("a", "b") + limit("c", hosts, messages) + limit("d", hosts, recipients))
        self.rename_while_a_member_is_down(plans("b", "a") + limit("merged", hosts, messages, recipients))
        for names in ("--sender", "bob", "--limit", "a"), ("--limit", "merged", "--rate", "messages"):
            answer = self.type("override", "set", "8", *names, "--for", "1h", node=self.nodes[1], status=78)
            self.assertIn("has other quotas in the new file than now", answer)
        answer = self.type("quota", "set-used", "limit:a,sender:bob,messages", "3", node=self.nodes[1], status=78)
        self.assertIn("has other quotas in the new file than now", answer)

    def test_a_comment_on_one_member_needs_no_commit(self):
        limits = [limit(name, f"hosts = {host}.example", "message_rate = 9/day") for name, host in zip("abzy", "abab", strict=True)]
        self.begin("".join(limits[:2]))
        self.reload("".join(limits[2:]))
        self.write("".join(limits[2:]) + "; a comment\n", [self.first])
        self.assertIn("in force already", self.type("reload"))

    def test_a_pause_without_the_bridge_keeps_the_usage(self):
        self.begin(limit("old"))
        self.send(9)
        self.reload(limit("new"))
        self.first.kill(signal.SIGTERM)
        self.first.ask("pause", "--from", "eve")
        rows = json.loads(self.first.ask("explain", "--host", HOST, "--json")[1])["counters"]
        self.assertEqual([(row["counter"], row["in_use"]) for row in rows if "limit:" in row["counter"]], [("limit:new,messages", 9)])

    def test_a_new_member_learns_the_names(self):
        """It arrives with a further rename, and has no committed file to compare that with."""
        self.begin(limit("old"), spare=1)
        self.send(7)
        self.reload(limit("middle"))
        self.nodes = self.cluster.nodes
        self.write(limit("new"))
        for node in self.nodes[:-1]:
            self.type("reload", "--wait", "0", node=node, status=WAITS)
        self.nodes[-1].start(found=False, says="event=config_committed")
        self.settle()
        self.assertLessEqual(sum(self.leaves(node, 0.3) for node in self.nodes * 3), 2)


# ---- drawn edits ----

SENDERS = ("bob", "eve")
NAMES = ("a", "b", "c", "d", "e", "f")


@dataclasses.dataclass
class Quota:
    """Each has a host of its own, or else none and a count for each sender. So no scope hides another."""
    host: str
    name: str  # "": it is a [host]
    number: int
    unit: str = "message"
    per_sender: bool = False
    further_host: bool = False
    highest: int = 0
    used: collections.Counter = dataclasses.field(default_factory=collections.Counter)

    def text(self):
        rate = f"{self.unit}_rate = {self.number}/day"
        if not self.name:
            return f'[host "{self.host}"]\n{rate}\n'
        hosts = [f"hosts = {self.host}" + f" mx2.{self.host}" * self.further_host] * bool(self.host)
        return limit(self.name, rate, *hosts, *["count_per = sender"] * self.per_sender)

    def key(self, sender):
        return sender if self.per_sender else ""


class Drawn(Site):
    def edit(self, draw):
        """Change each quota in some way. A quota that is removed and comes back within its window can find its usage again, so the
        names of those are not drawn again. Those that a rename has left are."""
        free = [name for name in NAMES if name not in self.retired and name not in [quota.name for quota in self.quotas]]
        draw.shuffle(free)
        for position, quota in enumerate(self.quotas):
            how = draw.choice(("number", "rename", "rename", "section", "more", "unit", "count_per", "replace"))
            name = free.pop() if free else f"n{draw.randrange(10 ** 6)}"
            if how in ("unit", "count_per", "replace"):
                self.retired |= self.former_names.pop(position, set()) | {quota.name}
                self.quotas[position] = quota = dataclasses.replace(quota, name=f"n{draw.randrange(10 ** 6)}", highest=0,
                                                                    used=collections.Counter())
            elif how != "number":
                self.former_names.setdefault(position, set()).add(quota.name)
                may_be_scope = how == "section" and quota.name and not quota.per_sender and "" not in self.retired
                quota.name, quota.further_host = "" if may_be_scope else name, how == "more"

            if how == "unit" or (how != "count_per" and not quota.host and quota.highest == 0):
                quota.unit = "recipient" if quota.unit == "message" else "message"
            elif how == "count_per" and quota.host:
                quota.per_sender = not quota.per_sender
            elif how == "count_per":
                quota.unit = "recipient" if quota.unit == "message" else "message"
            elif how == "replace":
                quota.host = f"h{draw.randrange(10 ** 6)}.example"
            quota.number = draw.randint(6, 12) * (1 if quota.host else 2)
            quota.highest = max(quota.highest, quota.number)

    def file(self):
        return "".join(quota.text() for quota in self.quotas)

    def send_some(self, draw, most):
        """Send up to `most` messages of one kind. If the model has room for fewer, try to exceed it on every host."""
        mail = {"sender": draw.choice(SENDERS), "host": draw.choice([quota.host for quota in self.quotas if quota.host])}
        counts = [(quota, quota.key(mail["sender"])) for quota in self.quotas if quota.host in ("", mail["host"])]
        room = max(0, min(quota.number - quota.used[key] for quota, key in counts))
        sent = min(room, most)
        self.send(sent, draw.choice(self.nodes), **mail)
        for node in self.nodes * (most > room):
            while sent < most and self.leaves(node, 0, **mail):
                sent += 1

        for quota, key in counts:
            quota.used[key] += sent
            # A member keeps the share of a number that has been lowered since.
            self.assertTrue(sent == 0 or quota.used[key] <= (quota.highest if self.hosts > 1 else quota.number), (quota, mail))

    def play(self, seed):
        draw = random.Random(seed)
        self.quotas = [Quota("h1.example", "a", 9, highest=9), Quota("h2.example", "", 9, highest=9),
                       Quota("", "b", 18, per_sender=True, highest=18)]
        self.retired, self.former_names = set(), {}
        self.begin(self.file())
        for _ in range(3):
            for _ in range(2):
                self.send_some(draw, draw.randint(2, 6))
            self.edit(draw)
            draw.choice((self.reload, self.reload, self.boot))(self.file())
            self.send_some(draw, 99)

    def test_seeds(self):
        first, _, last = os.environ.get("SLOTSHARE_EDIT_SEEDS", "1-4" if self.hosts == 1 else "1").partition("-")
        for seed in range(int(first), int(last or first) + 1):
            with self.subTest(seed=seed):
                self.play(seed)
            self.doCleanups()


class DrawnOnThreeHosts(Drawn):
    hosts = 3


if __name__ == "__main__":
    unittest.main()
