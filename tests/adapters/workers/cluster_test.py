#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""The installed examples and the Python client on three bridges. Each program has its own receiver for each scenario, and
all run at once, so each is a bystander of the others. $PACED is the number of messages for a receiver with a rate of its own."""
import os
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from pathlib import Path

from kit import polling
from kit.bridges import BUILD, Cluster
from kit.fake_receiver import Receiver
from kit.paths import SOURCE

PACED = int(os.environ.get("PACED", "100"))


def run(*command, **options):
    return subprocess.run(command, text=True, stdout=subprocess.PIPE, check=True, **options).stdout


def wait_for(what, condition):
    polling.wait_for(what, condition, 600 + PACED, pause=0.5)


class Scenario:
    """Five workers on three hosts send to a receiver that accepts all."""

    limits, messages, recipients = "connections = 3", 6, 1
    workers, delays = (2, 2, 1), {}

    def __init__(self, program, address):
        self.program, self.address = program, address
        self.name = f"{type(self).__name__.lower()}-{program}"
        self.receiver = Receiver(port=0, refuse=self.refuse, **self.delays).listen(address)
        self.section = f'[limit "{self.name}"]\nhosts = {address}\n{self.limits}\n'
        self.seen, self.lock = [], threading.Lock()
        self.processes, self.logs = [], []

    def refuse(self, recipient):
        return None

    def start(self, command, cluster, environment):
        for node, workers in zip(cluster.nodes, self.workers):
            self.logs.append(Path(cluster.directory, f"{self.name}.{node.name}"))
            with self.logs[-1].open("w") as log:
                self.processes.append(subprocess.Popen(
                    [*command, f"-w{workers}", f"-n{self.messages}", f"-r{self.recipients}", "-c", node.config,
                     f"{self.name}.example", self.address, str(self.receiver.port)],
                    env=environment, stderr=log, start_new_session=True))

    def stop(self):
        for process in self.processes:
            if process.poll() is None:
                os.killpg(process.pid, 9)
                process.wait()
        self.receiver.close()

    def await_end(self):
        wait_for(f"the end of {self.name}", lambda: all(process.poll() is not None for process in self.processes))
        assert not any(process.returncode for process in self.processes), [log.read_text() for log in self.logs]

    def await_recipients(self, count):
        wait_for(f"{count} recipients of {self.name}", lambda: len(self.arrived()) >= count)

    def await_hold(self):
        wait_for(f"held mail of {self.name}", lambda: all(f"held: limit:{self.name}" in log.read_text() for log in self.logs))

    def arrived(self):
        return [address for mail in self.receiver.ledger.messages for address in mail.recipients]


class Quota(Scenario):
    limits, messages, recipients = "recipient_rate = 30/h", 10, 5


class Greylisted(Quota):
    def refuse(self, recipient):
        self.seen.append(recipient)
        return "450 4.2.0 Greylisted" if self.seen.count(recipient) == 1 else None


class Counted(Greylisted):
    limits, messages, recipients = "connections = 3", 3, 2


class Rejecting(Scenario):
    def refuse(self, recipient):
        return "554 5.7.1 Rejected by policy"


class Paced(Scenario):
    """It accepts 60 messages in any minute, which no limit says."""

    limits, messages = "connections = 6", PACED // 5

    def refuse(self, recipient):
        with self.lock:
            if len(self.seen) >= 60 and time.monotonic() - self.seen[-60] < 60:
                return "450 4.7.28 Our system has detected an unusual rate of mail from your IP address"
            self.seen.append(time.monotonic())
            return None


def busy(slots, greeting_s):
    """Return a scenario in which each host has workers for the whole limit, and the receiver greets late."""
    return type(f"Busy-{slots}-{int(1000 * greeting_s)}", (Scenario,), {
        "slots": slots, "limits": f"connections = {slots}", "workers": (slots,) * 3,
        "delays": {"greeting_s": greeting_s, "message_s": 0.5}, "messages": 20 if greeting_s < 1 else 4})


BUSY = [busy(slots, greeting_s) for slots in (1, 2, 5) for greeting_s in (0.5, 6)]


class Workers(unittest.TestCase):
    @classmethod
    def install_and_compile(cls):
        prefix = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        run("cmake", "--install", f"{BUILD}/shm", "--prefix", prefix)
        run("cmake", "--install", f"{BUILD}/docs", "--prefix", prefix, "--component", "documentation")
        libraries = next(prefix.rglob("libslotshare.so")).parent
        environment = {**os.environ, "PKG_CONFIG_PATH": libraries / "pkgconfig", "LD_LIBRARY_PATH": libraries,
                       "PYTHONPATH": SOURCE / "tools/adapters/python"}
        cls.flags = ["-Wall", "-Wextra", "-Wpedantic", "-Werror",
                     *run("pkg-config", "--cflags", "--libs", "slotshare", env=environment).split()]
        cls.examples = prefix / "share/doc/slotshare/examples"

        commands = {"python": [sys.executable, "-B", SOURCE / "tests/adapters/workers/client.py"]}
        for name in ("prefork", "epoll"):
            run("cc", "-o", name, f"{name}.c", *cls.flags, cwd=cls.examples)
            commands[name] = [cls.examples / name]
        return commands, environment

    @classmethod
    def setUpClass(cls):
        cls.commands, cls.environment = cls.install_and_compile()
        cls.scenarios = {kind: [kind(program, f"127.0.{row}.{column}") for column, program in enumerate(cls.commands, 1)]
                         for row, kind in enumerate((Scenario, Quota, Greylisted, Counted, Rejecting, Paced, *BUSY), 1)}
        everything = [each for row in cls.scenarios.values() for each in row]

        cls.cluster = cls.enterClassContext(Cluster("".join(each.section for each in everything), session="20", drain="30"))
        wait_for("sessions", lambda: all(node.has_session() for node in cls.cluster.nodes))
        for each in everything:
            cls.addClassCleanup(each.stop)
            each.start(cls.commands[each.program], cls.cluster, cls.environment)

    def test_a_receiver_that_rejects_everything_raises_the_alarm(self):
        def is_named():
            status, text, _ = self.cluster.nodes[0].ask("status", "--check")
            return status != 0 and "554 5.7.1" in text and all(each.name in text for each in self.scenarios[Rejecting])
        wait_for("the alarms", is_named)

    def test_all_mail_arrives_once_within_the_limit_of_connections(self):
        for each in self.scenarios[Scenario]:
            each.await_end()
            self.assertEqual((len(each.arrived()), len(set(each.arrived()))), (30, 30), each.name)
            self.assertLessEqual(each.receiver.most, 3, each.name)

    def test_counts_in_status_are_those_of_the_receiver(self):
        def agrees(each):
            accepted = sum(time.monotonic() - mail.latest < 60 for mail in each.receiver.mails)
            if accepted == 0:  # a busy machine has missed that minute
                each.start(self.commands[each.program], self.cluster, self.environment)
                each.await_end()
                return False
            rows = self.cluster.nodes[0].status().get("mail", {}).get("limits", [])
            return (f"limit:{each.name}", accepted) in [(row["name"], row["sent_per_minute"]) for row in rows]

        for each in self.scenarios[Counted]:
            each.await_end()
            wait_for(f"the count of {each.name}", lambda each=each: agrees(each))

    def test_each_connection_of_busy_hosts_carries_mail(self):
        for each in (each for kind in BUSY for each in self.scenarios[kind]):
            each.await_end()
            is_used = [session.messages > 0 for session in each.receiver.ledger.sessions]
            print(f"{each.name}: mail in {sum(is_used)} of {len(is_used)} connections, at most {each.receiver.most} at once")
            self.assertGreaterEqual(sum(is_used), 0.98 * len(is_used), each.name)
            self.assertLessEqual(each.receiver.most, each.slots, each.name)
            self.assertEqual({len(each.arrived()), len(set(each.arrived()))}, {sum(each.workers) * each.messages}, each.name)

    def test_examples_compile_as_cxx(self):
        run("c++", "-xc++", "-std=c++11", "-fsyntax-only", "prefork.c", "epoll.c", *self.flags, cwd=self.examples)

    def test_pace_leaves_at_most_20_refusals_for_100_messages_once_it_is_found(self):
        """Finding it costs about 30. Without a pace, these workers would meet five in each second."""
        for each in self.scenarios[Paced]:
            each.await_end()
            print(f"{each.name}: {len(each.receiver.ledger.refusals)} refusals")
            self.assertEqual(len(each.arrived()), PACED, each.name)
            self.assertLessEqual(len(each.receiver.ledger.refusals), max(60, PACED // 5), each.name)

    def test_quota_of_30_recipients_is_used_exactly_also_with_greylisting(self):
        for each in self.scenarios[Quota] + self.scenarios[Greylisted]:
            each.await_recipients(30)
            each.await_hold()
            self.assertEqual(len(each.arrived()), 30, each.name)


if __name__ == "__main__":
    unittest.main()
