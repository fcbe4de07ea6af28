#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""Kill a bridge after each write of its state while the members or the limits change. Afterwards each sender has the rest of
its quota, apart from what was stored in advance, and no more.

The suite tries a join, with a boot after the crash. --long also tries the other changes, and restarts without a boot."""
import itertools
import signal
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kit.bridges import BUILD, Cluster, wait_for

IS_LONG = "--long" in sys.argv
EACH = '[limit "each"]\ncount_per = sender\nrecipient_rate = 600/1d\n'
AT_ONCE = 5


def sends(node, sender, recipients):
    return node.ask("run", "--host", "mx.example", "--sender", sender, "--recipients", str(recipients), "--wait", "2", "true")[0] == 0


class Trial:
    """One change, in which the last node crashes after so many writes."""

    def __init__(self, cluster, writes, boots):
        self.cluster, self.writes, self.boots = cluster, writes, boots
        self.first, self.victim = cluster.nodes
        self.victim.program = f"{BUILD}/tests/bridge_crashing"
        self.fuse = Path(self.victim.state, "fuse")
        self.options = []
        self.has_crashed = False
        self.sent = 0

    def light_fuse(self):
        self.fuse.write_bytes(bytes(self.writes))

    def restart_if_crashed(self):
        if self.victim.process and self.victim.ended() and not self.has_crashed:
            assert self.victim.wait() == -signal.SIGKILL
            self.has_crashed = True
            if self.boots:
                self.victim.reboot()
            self.victim.run(*self.options)

    def until(self, what, condition):
        def step():
            self.restart_if_crashed()
            assert not (self.has_crashed and self.victim.says("event=state_lost")), f"state lost after write {self.writes}"
            return condition()
        wait_for(f"{what}, with a crash after write {self.writes}", step)

    def start(self, nodes, limits=EACH):
        for node in nodes:
            node.write_config(self.cluster.config_of(node, limits, nodes))
            node.start()
        self.until("sessions", lambda: all(node.has_session() for node in nodes))
        if limits == EACH:
            self.until("earlier mail", lambda: sends(nodes[-1], "anna", 200))
            self.sent = 200

    def init(self):
        self.first, self.options = self.victim, ["--found"]
        self.victim.write_config(self.cluster.config_of(self.victim, members=[self.victim]))
        self.light_fuse()
        self.victim.run("--found")
        self.until("a session", self.victim.has_session)

    def join(self):
        self.start([self.first])
        self.until("the proposal", lambda: self.first.ask("member", "add", self.victim.name, self.victim.url, "--wait", "0")[0] == 75)
        self.light_fuse()
        self.victim.run()
        self.until("a session", self.victim.has_session)

    def leave(self):
        self.start(self.cluster.nodes)
        self.light_fuse()
        self.until("the commit", lambda: self.first.committed() or self.first.ask("member", "remove", self.victim.name)[0] == 0)

    def reload(self):
        self.start(self.cluster.nodes, Cluster.LIMITS)
        self.light_fuse()
        for node in self.cluster.nodes:
            node.reload(self.cluster.config_of(node))
        self.until("the commit", self.first.committed)

    def check(self):
        self.until("a first message", lambda: sends(self.first, "carol", 1))
        self.fuse.unlink()  # a crash would cost the large messages, which are stored in advance
        self.until("the rest of a used quota", lambda: sends(self.first, "anna", 560 - self.sent))
        self.until("a new sender's quota", lambda: sends(self.first, "bob", 560))
        assert not sends(self.first, "anna", 41), f"the quota is exceeded after write {self.writes}"


class CrashPoints(unittest.TestCase):
    def survives(self, change):
        def crashes(writes, boots):
            with Cluster(EACH, count=2, session="6", start=False) as cluster:
                trial = Trial(cluster, writes, boots)
                change(trial)
                trial.check()
                return trial.has_crashed

        for boots in (True, False) if IS_LONG else (True,):
            results = []
            with ThreadPoolExecutor(AT_ONCE) as pool:
                while all(results):
                    first = len(results) + 1
                    results += pool.map(crashes, range(first, first + AT_ONCE), itertools.repeat(boots))
            print(f"{change.__name__}: {sum(results)} crash points, {boots=}")
            self.assertGreaterEqual(sum(results), 2)

    def test_a_join_survives_each_crash(self):
        self.survives(Trial.join)

    @unittest.skipUnless(IS_LONG, "needs --long")
    def test_a_founding_survives_each_crash(self):
        self.survives(Trial.init)

    @unittest.skipUnless(IS_LONG, "needs --long")
    def test_a_removal_survives_each_crash(self):
        self.survives(Trial.leave)

    @unittest.skipUnless(IS_LONG, "needs --long")
    def test_a_first_quota_survives_each_crash(self):
        self.survives(Trial.reload)


if __name__ == "__main__":
    unittest.main(argv=[word for word in sys.argv if word != "--long"])
