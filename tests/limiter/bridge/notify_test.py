#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Messages of the bridge to a service manager: ready, alive, stopping. If the bridge hangs, the messages stop."""
import os
import re
import signal
import socket
import subprocess
import tempfile
import unittest

from kit.bridges import BRIDGE, PATIENCE, free_ports, lone_config


class Notify(unittest.TestCase):
    def setUp(self):
        self.scratch = tempfile.TemporaryDirectory(prefix="slotshare-notify-")
        self.addCleanup(self.scratch.cleanup)
        self.config = os.path.join(self.scratch.name, "slotshare.ini")
        self.text = lone_config(self.scratch.name,
                                f"member mta1 = tcp://127.0.0.1:{free_ports(1)[0]}\n")
        with open(self.config, "w", encoding="ascii") as out:
            out.write(self.text)
        self.manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.addCleanup(self.manager.close)
        self.address = os.path.join(self.scratch.name, "notify")
        self.manager.bind(self.address)

    def run_bridge(self, **environment):
        bridge = subprocess.Popen([BRIDGE, "--config", self.config, "--found"],
                                  stderr=subprocess.DEVNULL,
                                  env={**os.environ, "NOTIFY_SOCKET": self.address, **environment})
        self.addCleanup(bridge.wait)
        self.addCleanup(bridge.kill)
        self.manager.settimeout(PATIENCE)
        return bridge

    def start(self, **environment):
        bridge = self.run_bridge(**environment)
        self.assertEqual(self.message(), b"READY=1")
        return bridge

    def message(self):
        return self.manager.recv(2000)

    def test_only_lines_for_the_journal_have_priorities(self):
        def first_line(*options, is_journal=True):
            ours, theirs = socket.socketpair()
            with ours, theirs:
                stream = os.fstat((theirs if is_journal else ours).fileno())
                environment = {**os.environ, "JOURNAL_STREAM": f"{stream.st_dev}:{stream.st_ino}"}
                with subprocess.Popen([BRIDGE, "--config", self.config, *options], stderr=theirs, env=environment) as bridge:
                    ours.settimeout(PATIENCE)
                    try:
                        return ours.makefile().readline()
                    finally:
                        bridge.kill()

        priorities = {"error": 3, "warning": 4, "notice": 5, "info": 6}
        priority, level = re.match(r"<(\d)>\S+ level=(\w+) ", first_line("--found")).groups()
        self.assertEqual(int(priority), priorities[level])
        self.assertRegex(first_line(is_journal=False), r"^\d\S+ level=")
        os.unlink(self.config)
        self.assertRegex(first_line(), "^<3>")

    def test_alive(self):
        bridge = self.start(WATCHDOG_USEC="400000")
        for _ in range(3):
            self.assertEqual(self.message(), b"WATCHDOG=1")
        bridge.send_signal(signal.SIGSTOP)
        with self.assertRaises(TimeoutError):
            while True:
                self.manager.settimeout(2)
                self.assertEqual(self.message(), b"WATCHDOG=1")
        bridge.send_signal(signal.SIGCONT)
        self.manager.settimeout(PATIENCE)
        self.assertEqual(self.message(), b"WATCHDOG=1")
        bridge.terminate()
        self.assertEqual(bridge.wait(PATIENCE), 0)
        self.last(b"STOPPING=1")

    def test_not_watched(self):
        """Without a valid interval for this process, there are only the messages that every manager needs."""
        for environment in ({}, {"WATCHDOG_USEC": "soon"}, {"WATCHDOG_USEC": "0"},
                            {"WATCHDOG_USEC": "10000", "WATCHDOG_PID": "1"}):
            bridge = self.start(**environment)
            bridge.terminate()
            self.assertEqual(bridge.wait(PATIENCE), 0)
            self.assertEqual(self.message(), b"STOPPING=1")

    def test_waits(self):
        """The port is in use at the start. The bridge reports that it is ready, so the manager does not wait."""
        port = int(re.search(r"127.0.0.1:(\d+)", self.text)[1])
        with socket.create_server(("127.0.0.1", port)):
            for wanted in (signal.SIGTERM, None):
                bridge = self.run_bridge(WATCHDOG_USEC="400000")
                self.assertRegex(self.message(), rb"^READY=1\nSTATUS=waits: cannot listen on tcp://.*"
                                              rb" the port is in use")
                for _ in range(3):
                    self.assertEqual(self.message(), b"WATCHDOG=1")
                if wanted:
                    bridge.send_signal(wanted)
                    self.assertEqual(bridge.wait(PATIENCE), 0)
                    self.last(b"STOPPING=1")
        self.last(b"STATUS=")
        self.last(b"READY=1")
        self.last(b"WATCHDOG=1")  # of the main loop
        bridge.terminate()
        self.assertEqual(bridge.wait(PATIENCE), 0)

    def last(self, wanted):
        while self.message() != wanted:
            pass


if __name__ == "__main__":
    unittest.main()
