#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Connections without a slot: found by slotshare status, shmstat check and the bridge.

Receivers are on ports of SMTP at loopback addresses, in a network of the test's own.
"""
import json
import os
import re
import socket
import subprocess
import sys
import unittest
import urllib.request

from kit.support import BUILD, CONFIG, SLOTSHARE, Case, eventually, own_network
from kit.fake_receiver import Receiver  # where `support` has added tests/kit to the path
from kit.members import member_config

SOURCE = os.environ["SLOTSHARE_SOURCE"]
BRIDGE = os.path.join(BUILD, "bin", "slotshare-bridge")
SANITIZED = not os.path.exists(os.path.join(BUILD, "tests", "complaints.so"))

# Connects again and again, and says so after the first time.
LOOP = """
import socket, sys, time
told = False
while True:
    with socket.create_connection((sys.argv[1], 25)) as client:
        client.recv(100)
        if not told:
            print("ready", flush=True)
        told = True
        time.sleep(0.5)
"""

# The same in many threads, each with a slot.
WORKERS = """
import socket, sys, threading, time
import slotshare
segment = slotshare.Segment(directory=sys.argv[2])
def work(number):
    while True:
        with segment.acquire(domain=f"d{number % 7}.example", wait=60) as slot:
            assert slot
            with socket.create_connection((sys.argv[1], 25)) as client:
                client.recv(100)
                time.sleep(number % 5 * 0.002)
for number in range(40):
    threading.Thread(target=work, args=(number,), daemon=True).start()
print("ready", flush=True)
sys.stdin.read()
"""


class WithoutSlot(Case):
    def python(self, code, *arguments, **environment):
        self.environment.update(environment)
        process = self.start(sys.executable, "-B", "-c", code, *arguments, stdin=subprocess.PIPE,
                             stdout=subprocess.PIPE)
        self.assertEqual(process.stdout.readline(), b"ready\n")
        return process

    def receive(self, address, port=25):
        self.addCleanup(Receiver(port=port).listen(address).close)

    def found(self):
        status, out, errors = self.call(SLOTSHARE, "status", "--json")
        self.assertEqual((status, errors), (0, ""))
        return json.loads(out)["without_slot"]

    def test_a_loop_is_named(self):
        self.make_segment()
        self.receive("127.0.0.2")
        self.assertEqual(self.found(), {"count": 0, "connections": 0, "slots": 0, "local": 0, "holders": []})
        loop = self.python(LOOP, "127.0.0.2")
        # On a busy machine, a connection can end before its process is found.
        holder = eventually("it is named", lambda: (found := self.found())["count"] == 1 and
                            found["holders"][0]["pid"] != 0 and found["holders"][0])
        self.assertEqual((holder["pid"], holder["connections"], holder["slots"], holder["to"]),
                         (loop.pid, 1, 0, ["127.0.0.2"]))
        eventually("its line", lambda: re.search(
            rf"^WARNING: .*; 1 connection has no slot, .*: python3\S* \(PID {loop.pid}, user \S+\) to 127.0.0.2; ",
            self.call(SLOTSHARE, "status")[1]))
        loop.kill()
        loop.wait()
        self.assertEqual(self.found()["count"], 0)

    def test_a_slot_of_any_segment(self):
        """A connection with a slot is none of these, whichever segment of the directory has the slot."""
        self.make_segment()
        self.receive("127.0.0.2")
        code = LOOP.replace("time.sleep(0.5)", "sys.stdin.read()")
        status, _, errors = self.call(SLOTSHARE, "run", "--name", "other", "--config", self.config(), "--host", "x",
                                      "true")
        self.assertEqual((status, errors), (0, ""))
        process = self.start(SLOTSHARE, "run", "--name", "other", "--host", "x", "--", sys.executable, "-c", code,
                             "127.0.0.2", stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.assertEqual(process.stdout.readline(), b"ready\n")
        found = self.found()
        self.assertEqual((found["count"], found["connections"], found["slots"]), (0, 1, 1))
        # If that segment cannot be read, nobody knows.
        with open(self.path("other.seg"), "r+b") as segment:
            segment.write(b"\0" * 64)
        self.assertIn("the slots of segment other are not known: ", self.found()["unknown"])

    def test_a_connection_counts_until_its_program_has_closed_it(self):
        """Exim shuts down its side, and then waits for the reply to its message."""
        self.make_segment()
        with socket.create_server(("127.0.0.2", 25)):
            with socket.create_connection(("127.0.0.2", 25)) as client:
                client.shutdown(socket.SHUT_WR)
                self.assertEqual(self.found()["connections"], 1)
            self.assertEqual(self.found()["connections"], 0)

    def test_all_ports_that_are_limited(self) -> None:
        self.make_segment()
        for port in (465, 587, 2525, 588):
            self.receive("127.0.0.2", port)
            self.python(LOOP.replace(", 25)", f", {port})").replace("time.sleep(0.5)", "sys.stdin.read()"), "127.0.0.2")
        self.assertEqual(self.found()["count"], 3)

    def test_a_port_that_another_program_limits(self) -> None:
        self.make_segment()
        code = LOOP.replace(", 25)", ", 588)").replace("time.sleep(0.5)", "sys.stdin.read()")
        self.receive("127.0.0.2", 588)
        bypass = self.python(code, "127.0.0.2")
        for name in ("0.port", "65536.port", "x.port", "25.port"):
            with open(self.path(name), "w", encoding="ascii"):
                pass
        self.assertEqual(self.found()["connections"], 0)
        if SANITIZED:
            self.skipTest("other programs cannot load a sanitized library")
        limited = self.start("env", "LD_PRELOAD=" + os.path.join(BUILD, "lib", "libslotshare-preload.so"),
                             f"SLOTSHARE_PRELOAD=directory={self.folder},port=588", sys.executable, "-c", code, "127.0.0.2",
                             stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.assertEqual(limited.stdout.readline(), b"ready\n")
        found = self.found()
        self.assertEqual((found["count"], found["connections"], found["holders"][0]["pid"]), (1, 2, bypass.pid))

    def test_networks_to_ignore(self):
        self.make_segment(CONFIG.replace("[node]\n", "[node]\nignore_connections_to = 127.0.0.8/29, ::2\n", 1))
        for address in ("127.0.0.15", "127.0.0.16"):
            self.receive(address)
            self.python(LOOP.replace("time.sleep(0.5)", "sys.stdin.read()"), address)
        self.let_go(self.hold())  # the counter of a limit names the file
        found = self.found()
        self.assertEqual((found["count"], found["holders"][0]["to"]), (1, ["127.0.0.16"]))

    def test_mail_for_the_own_mail_server(self):
        self.make_segment()
        self.receive("127.0.0.1")
        self.python(LOOP.replace("time.sleep(0.5)", "sys.stdin.read()"), "127.0.0.1")
        found = self.found()
        self.assertEqual((found["count"], found["connections"], found["local"]), (0, 0, 1))

    def test_the_bridge(self):
        """It finds them alone, and tells by its log, its status, the metrics and the page."""
        port = 7947
        head = member_config("mta1", {"mta1": "tcp://127.0.0.1:7946"},
                             f"directory = {self.folder}\nstate = {self.folder}\ncounters = 64\nowners = 64\n"
                             f"slots = 256\nhttp = http://127.0.0.1:{port}\n", session=1.5, drain=2)
        config = self.write("bridge.ini", f"{head}[global]\ncluster_max_outbound_connections = 30\n")
        log = self.path("log")
        with open(log, "wb") as errors:
            self.start(BRIDGE, "--config", config, "--found", stderr=errors)

        def read_log():
            with open(log, encoding="utf-8") as text:
                return text.read()
        eventually("a session", lambda: "event=session " in read_log())
        self.receive("127.0.0.2")
        eventually("the first look", lambda: self.found().get("count") == 0)
        if not SANITIZED:  # other programs cannot load a sanitized library
            workers = self.python(WORKERS, "127.0.0.2", self.folder,
                                  PYTHONPATH=os.path.join(SOURCE, "tools", "adapters", "python"),
                                  SLOTSHARE_LIBRARY=os.path.join(BUILD, "lib", "libslotshare.so.1"))
            for _ in range(20):
                found = eventually("connections", lambda: (result := self.found())["connections"] > 0 and result)
                self.assertEqual(found["count"], 0, found)
            self.assertNotIn("event=without_slot", read_log())
            workers.kill()
            workers.wait()
        loop = self.python(LOOP, "127.0.0.2")
        line = eventually("a line in the log", lambda: re.search("event=without_slot .*", read_log()))[0]
        self.assertRegex(line, r'connections=1 of="(python3\S* \(PID \d+, user \S+\)|user \S+) to 127.0.0.2" ')
        eventually("its name", lambda: self.found()["holders"][0]["pid"] == loop.pid)

        def get(path):
            with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=60) as answer:
                return answer.read().decode()
        eventually("the metric", lambda: "\nslotshare_bridge_connections_without_slot 1\n" in get("/metrics"))
        # An alert begins again when a label changes, so none may have the address.
        eventually("its labels", lambda: 'command="ignore_connections_to = ADDRESS"' in get("/metrics"))
        self.assertEqual(json.loads(get("/status.json"))["without_slot"]["count"], 1)
        loop.kill()
        loop.wait()
        eventually("the end", lambda: "\nslotshare_bridge_connections_without_slot 0\n" in get("/metrics"))


if __name__ == "__main__":
    if not own_network():
        print("skipped: this host allows no network namespaces")
        sys.exit(0)
    unittest.main()
