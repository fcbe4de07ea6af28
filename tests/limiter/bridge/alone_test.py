#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""The bridge of a single host: it stores what has begun, and serves the status page. Workers also run without it."""
import json
import os
import signal
import socket
import subprocess
import unittest
import urllib.request
from pathlib import Path

from kit.bridges import BUILD, Cluster, free_ports, wait_for
from kit.holder_report import reporting
from warm_up_test import set_day

SHMSTAT = os.path.join(BUILD, "bin", "shmstat")
HOST = "mx.example.com"
DAY = f'[host "{HOST}"]\ncluster_outbound_throttle_connections = 20/86400\n'


class Alone(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(start=False, count=1))
        self.node = self.cluster.nodes[0]
        self.begun = 0

    def configure(self, limits, more="", name="mail"):
        node = self.node
        node.write_config(f"[node]\nname = {name}\nsegment = {node.segment}\ndirectory = {node.directory}\n"
                          f"state = {node.state}\ncounters = 64\nslots = 64\nowners = 16\n{more}{limits}")

    def begin(self, worker):
        """Begin what is possible now. @return how many have begun in this test"""
        while worker.take():
            self.begun += 1
            worker.give_back()
        return self.begun

    def test_a_day(self):
        """The day's count goes on after the bridge, and after the host has started again."""
        self.configure(DAY)
        self.node.start()
        worker = self.cluster.worker(0)
        wait_for("the first starts", lambda: self.begin(worker) >= 4)
        self.node.kill()
        self.node.start(found=False)
        wait_for("starts with the next bridge", lambda: self.begin(worker) >= 8)
        for name in ("mail", "renamed"):  # the file counts a few starts that workers could have made
            worker.close()
            self.cluster.workers.clear()
            self.node.kill()
            self.node.reboot()
            self.configure(DAY, name=name)
            self.node.start(found=False)
            worker = self.cluster.worker(0)
            code, out, errors = self.node.ask("explain", "--host", HOST, "--json")
            self.assertEqual(code, 0, errors)
            rate = next(c for c in json.loads(out)["counters"] if c["counter"].endswith(",starts"))
            self.assertGreaterEqual(rate["in_use"], self.begun)
        wait_for("all that is left", lambda: self.begin(worker) >= 8 and rate["limit"] <= json.loads(
            self.node.ask("explain", "--host", HOST, "--json")[1])["counters"][-1]["in_use"])
        self.assertLessEqual(self.begun, 20)

    def test_a_time_off(self):
        """What has begun ends while the host is off, but not when its clock jumps."""
        node = self.node
        self.configure(DAY)
        set_day(node, 0)
        node.start()
        boot = os.path.join(self.cluster.directory, "boot")

        def restart(days, booted, wanted):
            """Start with a new segment, and wait until so many can begin, but no more."""
            self.cluster.workers.pop().close()
            node.process.send_signal(signal.SIGPWR)
            node.kill(signal.SIGTERM if days % 2 else signal.SIGKILL)
            node.reboot()
            set_day(node, days)
            if booted:
                with open(boot, "a", encoding="ascii") as out:
                    out.write("1")
            node.start(found=False)
            spend(wanted)

        def spend(wanted):
            worker = self.cluster.worker(0)
            self.begun = 0
            wait_for(f"{wanted} starts", lambda: self.begin(worker) >= wanted)
            node.ask("history")  # the bridge has had a turn
            self.assertLessEqual(self.begin(worker), 20 if wanted else 0)
        spend(20)
        restart(2, False, 0)  # a jump
        restart(4, True, 17)  # after a kill, what was allowed in advance counts
        restart(7, True, 20)  # after a clean stop, nothing does
        restart(7, True, 0)
        restart(300, True, 0)  # workers may have continued without the bridge, or the clock is wrong

    def boot(self, limits):
        """Start again with a new segment. Return a worker."""
        for worker in self.cluster.workers:
            worker.close()
        self.cluster.workers.clear()
        self.node.reboot()
        self.configure(limits)
        self.node.start(found=False)
        return self.cluster.worker(0)

    def test_a_first_quota_can_be_used_at_once(self):
        """Also if nothing shows that the configuration is younger than the boot."""
        self.configure(DAY)
        with open(self.node.config, encoding="ascii") as file:
            self.node.config = f"/proc/{os.getpid()}/fd/{file.fileno()}"
            self.node.start(found=False)
            worker = self.cluster.worker(0)
            wait_for("starts", lambda: self.begin(worker))

    def test_only_a_first_quota_can_do_without_a_checkpoint(self):
        """If the file is lost, nobody knows what was sent. But the operator may know that it was nothing."""
        def is_recorded(text):
            path = os.path.join(self.node.state, f"{self.node.segment}.recorded")
            return os.path.exists(path) and text in Path(path).read_text(encoding="utf-8")

        self.configure("[global]\nconnections = 2\n")
        self.node.start(found=False)
        wait_for("the first file", lambda: is_recorded("connections = 2"))
        self.node.kill()
        worker = self.boot(DAY)
        wait_for("starts", lambda: self.begin(worker) and is_recorded("86400"))
        self.node.kill()
        os.unlink(os.path.join(self.node.state, f"{self.node.segment}.starts"))
        worker = self.boot(DAY)
        self.node.ask("history")  # the bridge has had a turn
        self.assertEqual(worker.take(), 0)
        self.node.kill()
        self.node.run("--found")
        wait_for("starts", worker.take)

    def test_no_mail_waits_once_the_queue_is_empty(self):
        """Although the limit that has refused it is still full."""
        def waits():
            return any(entry["kind"] == "mail-waits" for entry in json.loads(self.node.ask("status", "--json")[1])["trouble"])

        self.configure(f'[host "{HOST}"]\nconnections = 1\n')
        self.node.start(found=False)
        worker = self.cluster.worker(0)
        segment = os.path.join(self.node.directory, self.node.segment)
        with reporting(segment, {"name": f"host:{HOST}", "queued": 1}):
            wait_for("the note", lambda: worker.take(2) >= 0 and waits())
        with reporting(segment):
            wait_for("its end", lambda: not waits())

    def test_a_boot_with_errors_in_the_file(self):
        """The limits that a command has loaded last apply."""
        node = self.node
        self.configure("[global]\nconnections = 2\n")
        node.start(found=False)
        self.configure("[global]\nconnections = 3\n")
        self.assertEqual(node.ask("reload", node.config)[0], 0)
        wait_for("the record", lambda: "connections = 3" in Path(node.state, f"{node.segment}.recorded").read_text(encoding="utf-8"))
        node.kill()
        worker = self.boot("[global]\nconections = 4\n")
        self.assertEqual(worker.take(5), 3)
        self.assertEqual(node.ask("status", "--check")[0], 1)
        self.configure("[global]\nconnections = 4\n")
        self.assertEqual(node.ask("reload", node.config)[0], 0)
        self.assertEqual(worker.take(5), 1)
        wait_for("the end of the warning", lambda: "file-refused" not in node.ask("status", "--json")[1])

    def test_a_program_with_its_own_file(self):
        """The first program decides, unless the bridge's file has limits."""
        node = self.node
        own = Path(self.cluster.directory, "own.ini")
        own.write_text("[global]\nconnections = 2\n", encoding="ascii")

        def warns_after_run(config):
            self.assertEqual(node.ask("run", "--config", str(config), "--host", "other.example", "true")[0], 0)
            return "two-files" in node.ask("status", "--json")[1]

        worker = self.boot("")
        self.assertFalse(warns_after_run(own))
        self.configure("[global]\nconnections = 4\n")
        self.assertTrue(warns_after_run(node.config))
        self.assertEqual(worker.take(5), 2)
        self.assertEqual(node.ask("reload", str(own))[0], 0)
        self.assertFalse(warns_after_run(own))
        node.kill()
        worker = self.boot("[global]\nconnections = 4\n")
        self.assertTrue(warns_after_run(own))
        self.assertEqual(worker.take(5), 4)

    def test_status_says_that_a_program_came_before_the_bridge(self):
        own = Path(self.cluster.directory, "own.ini")
        own.write_text("[global]\nconnections = 8\n", encoding="ascii")
        self.assertEqual(self.node.ask("run", "--config", str(own), "--host", HOST, "true")[0], 0)
        self.configure("[global]\nconnections = 2\n")
        self.node.start(found=False)
        wait_for("the warning", lambda: "two-files" in self.node.ask("status", "--json")[1])

    @unittest.skipUnless(os.geteuid() == 0, "needs root")
    def test_a_file_that_the_services_cannot_read(self):
        node = self.node
        node.config = os.path.join(self.cluster.directory, "etc/slotshare/slotshare.ini")
        os.makedirs(os.path.dirname(node.config))
        worker = self.boot("[global]\nconnections = 2\n")
        os.chown(os.path.join(node.directory, f"{node.segment}.admin"), 65534, 65534)
        self.configure("[global]\nconnections = 3\n")
        code, _, errors = node.ask("reload")
        self.assertEqual((code, worker.take(5)), (78, 2))
        self.assertIn("Permission denied", errors)
        subprocess.run(["chmod", "-R", "o+rX", os.path.join(self.cluster.directory, "etc")], check=True)
        os.chmod(self.cluster.directory, 0o755)
        self.assertEqual((node.ask("reload")[0], worker.take(5)), (0, 1))

    def test_a_file_that_was_missing_at_the_boot(self):
        """systemd has then skipped the bridge."""
        node = self.node
        node.config = os.path.join(self.cluster.directory, "etc/slotshare/slotshare.ini")
        os.makedirs(os.path.dirname(node.config))
        self.configure("[global]\nconnections = 2\n")
        code, _, errors = node.ask("reload", "--all", node.config)
        self.assertEqual(code, 69)
        self.assertIn("sudo systemctl start slotshare-bridge", errors)
        node.start(found=False)
        self.assertEqual(self.cluster.worker(0).take(5), 2)

    def test_status_does_not_ask_for_a_file_that_is_back(self):
        node = self.node
        self.configure("[global]\nconnections = 2\n")
        installed = ["unshare", "--map-root-user", "--mount", "sh", "-ec",
                     'mount -t tmpfs none /usr/local; install -D "$0" /usr/local/etc/slotshare/slotshare.ini; exec "$@"', node.config]
        if subprocess.run([*installed, "true"], check=False).returncode != 0:
            self.skipTest("needs a mount namespace")
        done = subprocess.run([*installed, node.slotshare, "status", "--name", node.segment, "--directory", node.directory],
                              capture_output=True, text=True, check=False)
        self.assertIn("slotshare.ini in force: sudo systemctl start slotshare-bridge", done.stderr)
        node.start(found=False)
        self.assertEqual(self.cluster.worker(0).take(5), 2)

    def test_workers_need_no_bridge(self):
        self.configure('[host "' + HOST + '"]\ncluster_max_outbound_connections = 2\n')
        self.node.start(found=False)
        worker = self.cluster.worker(0)
        self.assertEqual(worker.take(5), 2)
        self.assertEqual(self.node.kill(signal.SIGTERM), 0)
        worker.give_back()
        self.assertEqual(worker.take(5), 2)

    def test_commands(self):
        """The bridge knows the last hours. Changes need no bridge, and take effect at once."""
        self.configure('[host "' + HOST + '"]\ncluster_max_outbound_connections = 2\n')
        self.node.start(found=False)
        worker = self.cluster.worker(0)
        self.assertEqual(worker.take(5), 2)
        wait_for("the hours", lambda: f"\nhost {HOST} " in self.node.ask("history")[1])
        self.assertEqual(self.node.ask("override", "set", "--host", HOST, "3", "--for", "1h")[0], 0)
        self.assertEqual(worker.take(5), 1)
        self.assertIn("of a single host\n", self.node.ask("status", "-v")[1])
        done = subprocess.run([SHMSTAT, "--events", "--name", self.node.segment, "--directory", self.node.directory],
                              capture_output=True, text=True, check=True)
        self.assertRegex(done.stdout, r" started +version=")
        self.assertIn("this is for clusters", self.node.ask("member", "remove", "x")[2])

    def test_the_page_listens_on_a_host_without_ipv6(self):
        network = ["unshare", "-rn", "sh", "-c",
                   'PATH=$PATH:/usr/sbin; ip link set lo up && ip addr add 192.0.2.1/32 dev lo && exec "$@"', "sh"]
        if subprocess.run([*network, "true"], capture_output=True, check=False).returncode != 0:
            self.skipTest("needs a network namespace")
        self.configure(DAY, "http = http://*:8946\n")
        self.node.prefix = network
        self.node.start(found=False)
        self.assertFalse(self.node.says("http_not_served"))

    def test_page_and_reload(self):
        port = free_ports(1)[0]
        limit = f'[host "{HOST}"]\ncluster_max_outbound_connections = '
        self.configure(limit + "2\n", f"http = http://*:{port}\n")
        self.node.start(found=False)
        worker = self.cluster.worker(0)
        worker.take(2)

        def get(path):
            with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=60) as answer:
                return answer.read().decode()

        def listens():
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0
        wait_for("the page", listens)
        wait_for("the counter on the page", lambda: f"host:{HOST}" in get("/status.json"))
        self.assertIn("slotshare_counter_in_use", get("/metrics"))
        self.assertEqual(json.loads(get("/nodes.json"))["nodes"], [])
        wait_for("the day", lambda: any(c["name"] == f"host:{HOST}" for c in json.loads(get("/history.json"))["counters"]))
        _, *table = self.node.ask("history")[1].splitlines()
        self.assertRegex("\n".join(table), rf"\nhost {HOST} +2 +\d+ +\d+ ")
        self.assertLessEqual(max(map(len, table)), 80)  # columns of a terminal
        self.assertRegex(self.node.ask("history", f"host:{HOST}")[1], r"^HOUR FROM .*\n\d+-\d+-\d+ \d+:00 ")
        self.assertRegex(self.node.ask("history", HOST)[1], r"^HOUR FROM ")
        self.assertEqual(self.node.ask("history", "unused.example")[0], 68)
        get("/healthz")
        get("/readyz")
        self.configure(limit + "3\n", f"http = http://*:{port}\n")
        self.node.process.send_signal(signal.SIGHUP)
        wait_for("the new limit", lambda: worker.take(5) == 1)
        wait_for("its line in the log", lambda: self.node.says("event=config_loaded"))
        self.assertIn(f"\nhost {HOST} ", self.node.ask("history")[1])  # from a page on all addresses


if __name__ == "__main__":
    unittest.main()
