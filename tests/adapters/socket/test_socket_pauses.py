#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""What slotshare-socket does about the pause of an address."""
import os
import shutil
import socket
import time
import unittest

from kit.paths import SOURCE
from kit.support import BUILD, CONFIG, PATIENCE, SLOTSHARE, Case, eventually
from test_socket_exim import request

LIMITS = CONFIG + '[host "one.example"]\nconnections = 1\n'


class Pauses(Case):
    def setUp(self):
        super().setUp()
        os.mkdir(self.path("run"))
        self.start(os.path.join(BUILD, "bin", "slotshare-socket"), "--socket", self.path("run/socket"), "--config", self.config(LIMITS))
        eventually("the service listens", lambda: self.ask("hello"))

    def ask(self, line):
        return request(self.path("run/socket"), line)

    def begin(self, line):
        client = self.enterContext(socket.socket(socket.AF_UNIX))
        client.settimeout(PATIENCE)
        client.connect(self.path("run/socket"))
        client.sendall(f"{line}\n".encode())
        return client

    def pause(self, *option):
        self.assertEqual(self.call(SLOTSHARE, "pause", *option)[0], 0)

    def test_the_answer_says_for_how_long_and_by_which_name(self):
        self.pause("--from", "bob@shop.example", "--for", "1h")
        self.assertRegex(self.ask("paused sender=shop from=Bob+1@shop.example."), r"^yes 3\d{6} sender=from:bob@shop.example$")
        self.assertRegex(self.ask("paused sender=bob@shop.example from=ann@shop.example"), r"^yes 3\d{6}$")
        self.assertEqual(self.ask("paused sender=shop from=ann@shop.example"), "no")

    def test_a_long_address_is_held(self):
        self.pause("--from", "bob@shop.example")
        for user in "bob+" + 3000 * "x", '"bob+' + 3000 * "x" + '"':
            self.assertRegex(self.ask(f"paused from={user}@shop.example"), "^yes")
            self.assertEqual(self.ask(f"paused from={user}@other.example"), "no")

    @unittest.skipUnless(shutil.which("node"), "node is not installed")
    def test_a_long_address_is_held_in_node(self):
        self.pause("--from", "bob@shop.example")
        script = """const [module, path, from] = process.argv.slice(1), slots = new (require(module).Slots)(path);
                    slots.paused({ from }).then((pause) => { console.log(pause?.sender); slots.close(); })"""
        for domain, name in ("shop.example", "from:bob@shop.example"), ("other.example", "undefined"):
            self.assertEqual(self.call("node", "-e", script, f"{SOURCE}/tools/adapters/node/slotshare.js", self.path("run/socket"),
                                       f"bob+{5000 * 'x'}@{domain}")[1], name + "\n")

    def test_a_pause_of_just_that_sender_holds_no_login(self):
        self.pause("--from", "from:bob@shop.example")
        self.assertEqual(self.ask("paused sender=shop from=bob@shop.example"), "no")

    def test_a_timed_pause_ends_although_nobody_asks_for_a_slot(self):
        self.pause("--from", "bob@shop.example", "--for", "1s")
        eventually("it is over", lambda: self.ask("paused sender=shop from=bob@shop.example") == "no")

    def test_the_answer_is_never_longer_than_the_rest_of_the_pause(self):
        """Otherwise a program would give up, although it may wait for long enough."""
        self.pause("--from", "bob", "--for", "1h")
        latest_end = time.monotonic() + 3600
        for _ in range(4):
            time.sleep(0.3)
            asked = time.monotonic()
            self.assertLessEqual(int(self.ask("paused sender=bob").split()[1]) / 1000, latest_end - asked)

    def test_requests_wait_out_a_timed_pause(self):
        run = SLOTSHARE, "run", "--sender", "bob", "--host", "other.example", "--wait", "60", "true"
        for option in ("--from", "bob"), ("--all-mail",):
            self.pause(*option, "--for", "1s")
            self.assertRegex(self.ask("take sender=bob host=other.example send wait=60"), "^ok")
            self.pause(*option, "--for", "1s")
            self.assertEqual(self.call(*run)[0], 0)

    def test_a_delivery_of_exim_that_waits_for_a_slot_meets_a_new_pause(self):
        holder = self.begin("take host=one.example")
        self.assertRegex(holder.recv(99), b"^ok")
        waiter = self.begin("exim event=tcp:connect message=m recipients=1 binding=exim sender=shop from=bob@shop.example "
                            "domain=d.example host=one.example address=192.0.2.1 port=465 single wait=600")
        eventually("it waits", lambda: self.counter("host:one.example")["waiting"] == 1)

        self.pause("--from", "bob@shop.example")
        holder.close()
        self.assertRegex(waiter.recv(999), b"^no mail waits .*pause")
        self.assertEqual(self.ask("look host=one.example"), "yes")


class WithoutLimits(Case):
    def test_the_first_pause_holds_at_once(self):
        path = self.path("socket")
        self.start(os.path.join(BUILD, "bin", "slotshare-socket"), "--socket", path)
        self.assertEqual(eventually("the service listens", lambda: request(path, "paused host=one.example")), "no")
        self.assertEqual(self.call(SLOTSHARE, "pause", "--all-mail")[0], 0)
        self.assertRegex(request(path, "paused host=one.example"), "^yes")


if __name__ == "__main__":
    unittest.main()
