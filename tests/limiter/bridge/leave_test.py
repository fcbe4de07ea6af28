#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""slotshare leave, while workers hold their handles and slots."""
import os
import shutil
import signal
import unittest
from pathlib import Path

from kit.bridges import Cluster, wait_for
from kit.enrolled import Case

QUOTA = '[host "relay.example"]\ncluster_outbound_throttle_connections = 100/1d\n'


def send(worker, count):
    sent = 0

    def step():
        nonlocal sent
        sent += worker.take(count - sent)
        worker.give_back()
        return sent == count
    wait_for(f"{count} connections on {worker.node.name}", step)


class Leave(Case):
    def leave(self, host, *words):
        status, out = host.command("leave", *words)
        self.assertEqual(status, 0, out)
        host.wait()
        self.assertNotIn("[cluster]", Path(host.config).read_text())
        self.assertFalse([name for name in ("enrollment", "node.key") if (host.etc / name).exists()])
        return out

    def test_leave_join_again_and_leave_to_the_last(self):
        cluster = self.cluster
        first, second = self.host("mta1", Cluster.LIMITS + QUOTA + Cluster.LIMITS.replace("mx.", "stopped.")), self.host("mta2")
        self.add(second, self.found(first))
        relays = [cluster.worker(0, "relay.example"), cluster.worker(1, "relay.example")]
        stopped, worker = cluster.worker(1, "stopped.example.com"), cluster.worker(1)
        send(relays[1], 30)
        wait_for("more than its base share", lambda: worker.take_all(9) == 9)
        worker.give_back()
        first.write_config(Path(first.config).read_text().replace("= 12", "= 10"))
        self.assertEqual(first.ask("reload", "--all", "--wait", "150")[0], 0)
        self.assertEqual(first.ask("override", "set", "0", "--host", "stopped.example.com", "--for", "1h", "--wait", "150")[0], 0)

        out = self.leave(second)
        self.assertNotIn("Nobody knows", out)
        self.assertEqual(first.members(), ["mta1"])
        self.assertEqual((worker.take_all(), stopped.take()), (10, 0), "the limit that was pushed, and the override")
        self.assertEqual(second.command("leave"), (0, "This is a single host already.\n"))
        second.start(found=False)
        send(relays[1], 5)
        send(relays[0], 20)
        self.assertEqual(second.ask("status", "--check")[0], 0)

        second.kill()
        self.add(second, first.invite())
        self.assertEqual(first.members(), ["mta1", "mta2"])
        worker.give_back()
        wait_for("a share", lambda: worker.take_all(6) == 6)
        worker.give_back()

        self.assertIn("init --new-ca", self.leave(first))
        wait_for("the end of the enrollment service", lambda: first.service.poll() == 0)
        self.assertNotIn("Nobody knows", self.leave(second))
        second.start(found=False)
        send(relays[1], 25)
        self.assertEqual(worker.take_all(), 10)
        for one in cluster.workers:
            one.close()
        second.process.send_signal(signal.SIGPWR)
        second.kill(signal.SIGTERM)
        second.reboot()
        second.start(found=False)
        relay = cluster.worker(1, "relay.example")
        send(relay, 20)
        self.assertEqual(relay.take(), 0, "the last member has all that the cluster has sent, also after a boot")

    def test_a_renamed_quota_goes_on(self):
        host = self.host("mta1", QUOTA)
        self.found(host)
        relay = self.cluster.worker(0, "relay.example")
        send(relay, 95)
        host.write_config(Path(host.config).read_text().replace('[host "relay.example"]', '[limit "new"]\nhosts = relay.example'))
        self.assertEqual(host.ask("reload", "--wait", "150")[0], 0)
        self.leave(host)
        host.start(found=False)
        send(relay, 5)
        self.assertEqual(relay.take(), 0)

    def test_the_others_are_gone(self):
        first, second = self.host("mta1", Cluster.LIMITS + QUOTA), self.host("mta2")
        self.add(second, self.found(first))
        worker, relay = self.cluster.worker(1), self.cluster.worker(1, "relay.example")
        wait_for("a slot", worker.take)
        first.stop_service()
        first.kill()
        wait_for("its silence", lambda: any(one.get("silent_ms", 0) > 3000 for one in second.status()["members"]))
        before = second.files()
        status, out = second.command("leave")
        self.assertEqual((status, "--force" in out, second.files()), (1, True, before))
        self.assertIn("Nobody knows", self.leave(second, "--force"))
        second.start(found=False)
        self.assertEqual((worker.take_all(), relay.take()), (12, 0))
        status, _, errors = second.ask("quota", "set-used", "host:relay.example,starts", "90")
        self.assertEqual(status, 0, errors)
        send(relay, 10)
        self.assertEqual(relay.take(), 0)

        self.assertEqual(first.command("leave")[0], 69, "its bridge does not run")
        self.assertEqual(first.command("leave", "--force")[0], 0)
        self.assertEqual(self.cluster.worker(0).take_all(), 12)

    def test_a_quota_waits_after_a_boot_and_a_forced_leave(self):
        """The member's file of usage has only its own mail."""
        first, second = self.host("mta1", QUOTA), self.host("mta2")
        self.add(second, self.found(first))
        relay = self.cluster.worker(1, "relay.example")
        send(relay, 5)
        relay.close()
        first.kill()
        second.kill(signal.SIGTERM)
        second.reboot()
        self.assertIn("Nobody knows", second.command("leave", "--force")[1])
        second.start(found=False)
        wait_for("the offer", lambda: "quota set-used" in second.ask("explain", "--host", "relay.example")[1])
        self.assertEqual(self.cluster.worker(1, "relay.example").take(), 0)

    @unittest.skipUnless(os.geteuid() == 0, "needs root")
    def test_the_printed_command_runs_the_bridge_as_the_owner_of_its_state(self):
        host = self.host("mta1")
        shutil.chown(host.state, "nobody")
        _, out = host.command("init", "--address", "127.0.0.1", "--port", host.port, "--enroll-port", host.enroll_port)
        self.assertIn(f"runuser -u nobody -- slotshare-bridge --config {host.config}", out)

    def test_the_last_member_does_not_know_what_a_dead_one_has_sent(self):
        first, second = self.host("mta1", QUOTA), self.host("mta2")
        self.add(second, self.found(first))
        second.kill()
        wait_for("its removal", lambda: first.ask("member", "remove", "mta2", "--dead", "--wait", "150")[0] == 0)
        self.assertIn("Nobody knows", self.leave(first))


if __name__ == "__main__":
    unittest.main(verbosity=2)
