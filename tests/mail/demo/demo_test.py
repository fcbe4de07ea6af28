#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Tests of mailworker, demo-witness and the demo's SMTP server, on loopback addresses."""

import contextlib
import io
import json
import os
import smtplib
import socket
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from unittest import mock

BUILD = os.environ["SLOTSHARE_BUILD"]
SOURCE = os.environ["SLOTSHARE_SOURCE"]

from kit.receiver import Server, command as receiver_command
from demo import Demo
from kit.members import free_ports
from kit.polling import poll
from processes import Problem
from verdict import Verdict
from kit.world import kill_senders

MAILWORKER = os.path.join(BUILD, "bin", "mailworker")
SHMSTAT = os.path.join(BUILD, "bin", "shmstat")
WITNESS = os.path.join(BUILD, "bin", "demo-witness")
ADDRESS = "127.21.0.1"
REPORT_MS = 20
PATIENCE = 180  # seconds: far more than anything here takes
CONNECT = "import socket, sys, time; one = socket.create_connection(sys.argv[1:]); time.sleep(600)"


class Witness:
    """A running demo-witness; look() is its next report."""

    def __init__(self, port: int, *watches: str, receivers: bool = False) -> None:
        options = ["--port", str(port), "--report", str(REPORT_MS), *(["--receivers"] if receivers else [])]
        self.process = subprocess.Popen([WITNESS, *options, *watches], stdout=subprocess.PIPE, text=True)

    def look(self):
        """The next report that begins after this call: older ones may wait in the pipe."""
        called_ms = time.monotonic() * 1000
        for line in self.process.stdout:
            report = json.loads(line)
            if report["ms"] > called_ms + REPORT_MS:
                return report["watch"]
        raise AssertionError("the witness has ended")

    def wait_now(self, *numbers):
        """Reports until the numbers of open connections are these."""
        end = time.monotonic() + PATIENCE
        while time.monotonic() < end:
            watch = self.look()
            if [w[0] for w in watch] == list(numbers):
                return watch
        raise AssertionError(f"the witness saw {watch}, not {numbers}")

    def close(self):
        self.process.kill()
        self.process.wait()
        self.process.stdout.close()


class Receiver:
    """A running receiver.py for one MX host."""

    def __init__(self, directory, latency_ms=10):
        self.port = free_ports(1, [ADDRESS])[0]
        self.log = os.path.join(directory, "arrived")
        server = Server("mx.example.org", ADDRESS, ("example.org",), latency_ms)
        self.process = subprocess.Popen(
            receiver_command(self.port, self.log, [server]),
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        if self.process.stdout.readline() != "ready\n":
            raise AssertionError("the receiver did not start")

    def arrived(self):
        with open(self.log, encoding="ascii") as log:
            return [line.split()[0] for line in log]

    def close(self):
        self.process.stdin.close()
        self.process.wait()
        self.process.stdout.close()


class Case(unittest.TestCase):
    """Closes what it opened, also when a test fails."""

    def setUp(self):
        self.stack = contextlib.ExitStack()
        self.addCleanup(self.stack.close)
        self.directory = self.stack.enter_context(tempfile.TemporaryDirectory())

    def opened(self, thing):
        self.stack.callback(thing.close)
        return thing

    def listen(self):
        server = self.opened(socket.create_server((ADDRESS, 0)))
        return server, server.getsockname()[1]

    def config(self, text):
        path = os.path.join(self.directory, "slotshare.conf")
        with open(path, "w", encoding="ascii") as out:
            out.write(text)
        return path

    def mailworker(self, port, *arguments, config=None, until=None):
        """until: stop it when this is true of a counter"""
        command = [MAILWORKER, "--directory", self.directory, "--binding", "bulk",
                   f"example.org,mx.example.org,{ADDRESS}:{port}", *arguments]
        if config:
            command += ["--config", config]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as worker:
            try:
                if until:
                    self.assertTrue(poll(lambda: any(map(until, self.counters())), PATIENCE, 0.1))
                    worker.terminate()
                out, errors = worker.communicate(timeout=PATIENCE * 2)
            finally:
                worker.kill()
        return subprocess.CompletedProcess(command, worker.returncode, out, errors)

    def counters(self):
        done = subprocess.run([SHMSTAT, "--directory", self.directory, "--json", "--idle"], capture_output=True, check=False)
        return json.loads(done.stdout)["counters"] if done.returncode == 0 else []


class WitnessTest(Case):
    """What counts as an open connection."""

    def test_counts_by_address(self):
        _, port = self.listen()
        witness = self.opened(Witness(port, f"to;2;*/{ADDRESS}", "from;-;127.21.1.1/*",
                                      f"two rules;-;127.21.1.1/{ADDRESS};127.21.1.2/*",
                                      "elsewhere;-;*/127.21.0.9"))
        witness.wait_now(0, 0, 0, 0)
        for source in ("127.21.1.1", "127.21.1.2", "127.21.1.3"):
            self.opened(socket.create_connection((ADDRESS, port), source_address=(source, 0)))
        watch = witness.wait_now(3, 1, 2, 0)
        self.assertEqual([w[2] for w in watch], [3, 1, 2, 0])
        self.assertGreater(watch[0][3], 0, "three are more than the limit of two")
        self.assertEqual([w[3] for w in watch[1:]], [0, 0, 0])

    def test_counts_both_families(self):
        server = self.opened(socket.create_server(("::", 0), family=socket.AF_INET6,
                                                  dualstack_ipv6=True))
        port = server.getsockname()[1]
        witness = self.opened(Witness(port, "both;2;*/::1+127.0.0.1", "v4;-;127.0.0.1/*",
                                      "v6;-;*/::1", "elsewhere;-;*/::2"))
        # Also an IPv4 address on a socket of the other family.
        for address in ("::1", "127.0.0.1", "::ffff:127.0.0.1"):
            self.opened(socket.create_connection((address, port)))
        watch = witness.wait_now(3, 2, 1, 0)
        self.assertGreater(watch[0][3], 0, "three are more than the limit of two")

    def test_only_the_senders_end_counts_until_it_is_closed(self):
        server, port = self.listen()
        witness = self.opened(Witness(port, "all;-;*/*"))
        first = self.opened(socket.create_connection((ADDRESS, port)))
        self.opened(server.accept()[0])
        second = self.opened(socket.create_connection((ADDRESS, port)))
        second_end = self.opened(server.accept()[0])
        witness.wait_now(2)
        first.close()  # the server's end stays open
        witness.wait_now(1)
        second_end.close()  # the sender's end stays open
        for _ in range(5):
            self.assertEqual(witness.look()[0][0], 1)
        second.close()
        self.assertEqual(witness.wait_now(0)[0][2], 2)

    def test_receivers_count_until_they_have_closed(self):
        server, port = self.listen()
        witness = self.opened(Witness(port, "all;1;*/*", receivers=True))
        end = time.monotonic() + PATIENCE
        while witness.look()[0][3] == 0:  # The second one can be too late on a slow machine.
            self.assertLess(time.monotonic(), end, "the first connection does not count when its sender has closed it")
            socket.create_connection((ADDRESS, port)).close()
            first = server.accept()[0]
            second = socket.create_connection((ADDRESS, port))
            for _ in range(3):
                witness.look()
            first.close()
            witness.wait_now(1)
            server.accept()[0].close()  # The sender's end stays open.
            witness.wait_now(0)
            second.close()

    def test_receivers_that_do_not_close(self):
        """A sender does not wait for them for ever."""
        _, port = self.listen()
        witness = self.opened(Witness(port, "all;-;*/*", receivers=True))
        with socket.create_connection((ADDRESS, port)):
            witness.wait_now(1)
        witness.wait_now(0)

    def test_killed_senders(self):
        """Their connections do not count, although the receiver has yet to close them. Others do."""
        _, port = self.listen()
        witness = self.opened(Witness(port, "all;2;*/*", receivers=True))
        killed = [subprocess.Popen([sys.executable, "-c", CONNECT, ADDRESS, str(port)]) for _ in range(2)]
        witness.wait_now(2)
        kill_senders([process.pid for process in killed], witness.process)
        for _ in range(2):
            self.opened(socket.create_connection((ADDRESS, port)))
        for process in killed:
            process.wait()
        for _ in range(5):
            self.assertEqual(witness.look()[0][2:], [2, 0], "highest, and looks with more than the limit")
        self.opened(socket.create_connection((ADDRESS, port)))
        self.assertGreater(witness.wait_now(3)[0][3], 0, "three are more than the limit of two")

    def test_counts_what_begins(self):
        _, port = self.listen()
        witness = self.opened(Witness(port, "open;-;*/*", "begun;2/600000;*/*", "just begun;-/50;*/*"))
        witness.wait_now(0, 0, 0)
        for begun in (1, 2, 3):
            with socket.create_connection((ADDRESS, port)):
                witness.wait_now(1, begun, 0)
            watch = witness.wait_now(0, begun, 0)
        self.assertGreater(watch[1][3], 0, "three are more than the limit of two")

    def test_wrong_command_lines(self):
        for arguments in ([], ["--port", "25"], ["--port", "0", "a;1;*/*"], ["--port", "25", "a"],
                          ["--port", "25", "a;x;*/*"], ["--port", "25", "a;1;*"],
                          ["--port", "25", "a;1;127.0.0.300/*"], ["--port", "25", "a;-5;*/*"],
                          ["--port", "25", "a;5/0;*/*"]):
            done = subprocess.run([WITNESS, *arguments], stderr=subprocess.PIPE, check=False)
            self.assertEqual(done.returncode, 2, arguments)
            self.assertIn(b"Usage", done.stderr)


class ReceiverTest(Case):
    """The server refuses what is not for it."""

    def test_recipients(self):
        receiver = self.opened(Receiver(self.directory))
        with smtplib.SMTP(ADDRESS, receiver.port, timeout=PATIENCE) as client:
            client.sendmail("a@b.example", ["1@example.org"], "Message-ID: <1@x>\r\n\r\nhello\r\n")
            with self.assertRaises(smtplib.SMTPRecipientsRefused):
                client.sendmail("a@b.example", ["2@example.net"], "Message-ID: <2@x>\r\n\r\n")
            with self.assertRaises(smtplib.SMTPDataError):
                client.sendmail("a@b.example", ["3@example.org"], "Message-ID: <4@x>\r\n\r\n")
        self.assertEqual(receiver.arrived(), ["1"])


class CommandLineTest(Case):
    """mailworker's messages."""

    def test_wrong_command_lines(self):
        binding, destination = ["--binding", "b"], "DOMAIN,MXHOST,ADDRESS:PORT"
        good = [*binding, "d,h,127.0.0.1:25"]
        for arguments, word in (([], "--binding"), (binding, "a destination"),
                                ([*good, "--wait", "-1"], "--wait"),
                                ([*good, "--processes", "0"], "--processes"),
                                ([*good, "--messages", "many"], "--messages"),
                                ([*good, "x"], destination),
                                ([*binding, "d,h"], destination),
                                ([*binding, "d,h,1.2.3.4:0"], destination),
                                ([*binding, "d,h,1.2.3.4:25,0"], destination)):
            done = subprocess.run([MAILWORKER, *arguments], stdout=subprocess.PIPE,
                                  stderr=subprocess.PIPE, text=True, check=False)
            self.assertEqual(done.returncode, 64, arguments)
            self.assertIn(word, done.stderr)
            self.assertEqual(done.stdout, "")

    def test_help(self):
        done = subprocess.run([MAILWORKER, "--help"], stdout=subprocess.PIPE, text=True,
                              check=False)
        self.assertEqual(done.returncode, 0)
        self.assertIn("--per-connection", done.stdout)

    def test_no_segment(self):
        done = self.mailworker(25, "--messages", "1", "--name", "nosuch")
        self.assertEqual(done.returncode, 1)
        self.assertIn("nosuch", done.stderr)
        self.assertEqual(json.loads(done.stdout)["delivered"], 0)


class DeliveryTest(Case):
    """Real messages on one host, with the witness looking on."""

    def test_limit_is_kept_and_all_arrive(self):
        receiver = self.opened(Receiver(self.directory))
        witness = self.opened(Witness(receiver.port, "mx;2;*/*", receivers=True))
        log = os.path.join(self.directory, "delivered")
        config = self.config('[host "mx.example.org"]\ncluster_max_outbound_connections = 2\n')
        done = self.mailworker(receiver.port, "--messages", "120", "--processes", "3",
                               "--connections", "2", "--per-connection", "5", "--log", log,
                               "--source", "127.21.2.1", config=config)
        totals = json.loads(done.stdout)
        self.assertEqual((done.returncode, totals["delivered"], totals["failed"]), (0, 120, 0),
                         done.stderr)
        watch = witness.wait_now(0)[0]
        self.assertEqual(watch[2:], [2, 0], "highest is the limit, never over")
        arrived = receiver.arrived()
        with open(log, encoding="ascii") as lines:
            reported = [line.split()[0] for line in lines]
        self.assertEqual(len(arrived), 120)
        self.assertEqual(sorted(arrived), sorted(set(arrived)))
        self.assertEqual(sorted(arrived), sorted(reported))
        self.assertGreaterEqual(totals["connections"], 120 // 5)
        self.assertLess(totals["connections"], 120, "connections are used again")

    def test_closed_limit_opens_nothing(self):
        _, port = self.listen()
        witness = self.opened(Witness(port, "mx;0;*/*"))
        config = self.config('[host "mx.example.org"]\ncluster_max_outbound_connections = 0\n')
        done = self.mailworker(port, "--wait", "50", config=config, until=lambda counter: counter["refusals"] > 0)
        totals = json.loads(done.stdout)
        self.assertEqual(done.returncode, 0)
        self.assertGreater(totals["refused"], 0)
        self.assertEqual((totals["delivered"], totals["failed"], totals["connections"]),
                         (0, 0, 0))
        self.assertEqual(witness.look()[0][2], 0)


class HangUpServer(threading.Thread):
    """An SMTP server that hangs up after each message, without waiting for QUIT."""

    def __init__(self):
        super().__init__(daemon=True)
        self.server = socket.create_server((ADDRESS, 0))
        self.port = self.server.getsockname()[1]
        self.messages = 0
        self.start()

    def run(self):
        with contextlib.suppress(OSError):
            while True:
                connection, _ = self.server.accept()
                with connection, connection.makefile("rwb") as stream:
                    self.talk(stream)

    def talk(self, stream):
        def say(text):
            stream.write(text + b"\r\n")
            stream.flush()

        say(b"220 hello")
        for line in iter(stream.readline, b""):
            if line.upper().startswith(b"DATA"):
                say(b"354 go on")
                while stream.readline() not in (b".\r\n", b""):
                    pass
                self.messages += 1
                say(b"250 thank you")
                return
            say(b"250 yes")

    def close(self):
        with contextlib.suppress(OSError):
            self.server.shutdown(socket.SHUT_RDWR)
        self.server.close()
        self.join()


class TroubleTest(Case):
    """Slots are free again however a connection ends."""

    def one_slot(self):
        return self.config('[host "mx.example.org"]\ncluster_max_outbound_connections = 1\n')

    def test_server_that_hangs_up(self):
        server = self.opened(HangUpServer())
        witness = self.opened(Witness(server.port, "mx;1;*/*"))
        done = self.mailworker(server.port, "--messages", "20", "--connections", "3", "--wait",
                               "5000", config=self.one_slot())
        totals = json.loads(done.stdout)
        self.assertEqual(totals["delivered"], 20, done.stderr)
        self.assertEqual(server.messages, 20)
        self.assertGreaterEqual(totals["connections"], 20)
        self.assertLessEqual(witness.wait_now(0)[0][2], 1)

    def test_server_that_is_down(self):
        config = self.one_slot()
        port = free_ports(1, [ADDRESS])[0]
        done = self.mailworker(port, config=config, until=lambda counter: counter["takes"] > 2)
        totals = json.loads(done.stdout)
        self.assertEqual(done.returncode, 1)
        self.assertEqual(totals["delivered"], 0)
        self.assertGreater(totals["failed"], 1, "the only slot came back after each failure")
        self.assertEqual(totals["refused"], 0)
        self.assertIn("mx.example.org", done.stderr)

    def test_server_that_refuses(self):
        """Its greeting says that there are too many connections: then fewer are allowed, or they come slower."""
        class Refusing(HangUpServer):
            def talk(self, stream):
                stream.write(b"421 4.7.0 mx too many concurrent connections\r\n")
                stream.flush()

        server = self.opened(Refusing())
        config = self.config('[host "mx.example.org"]\ncluster_max_outbound_connections = 8\n')

        def listed():
            return subprocess.run([os.path.join(BUILD, "bin", "slotshare"), "override", "list", "--directory", self.directory],
                                  stdout=subprocess.PIPE, text=True, check=True).stdout

        self.mailworker(server.port, "--connections", "4", config=config, until=lambda _: "421 4.7.0 mx too many" in listed())
        self.assertRegex(listed(), r'^([1-4] +\[host "mx.example.org"\]|pace +host:mx.example.org)')

    def test_killed_workers(self):
        receiver = self.opened(Receiver(self.directory, latency_ms=100))
        config = self.one_slot()
        command = [MAILWORKER, "--directory", self.directory, "--config", config, "--binding",
                   "bulk", f"example.org,mx.example.org,{ADDRESS}:{receiver.port}"]
        witness = self.opened(Witness(receiver.port, "mx;1;*/*"))
        for _ in range(3):
            process = subprocess.Popen(command, stdout=subprocess.DEVNULL)
            witness.wait_now(1)
            process.kill()  # its worker ends, too
            process.wait()
        done = self.mailworker(receiver.port, "--messages", "3", "--wait", "10000", config=config)
        totals = json.loads(done.stdout)
        self.assertEqual((totals["delivered"], totals["failed"]), (3, 0), done.stderr)
        self.assertEqual(witness.wait_now(0)[0][2:], [1, 0])


class Replay(Demo):
    """A demo that gets these numbers of connections from its witness, one every 0.1 s, and the last one for ever."""

    def __init__(self, *numbers: int) -> None:  # pylint: disable=super-init-not-called
        self.numbers, self.seconds = list(numbers), 0.0
        self.short, self.measured = True, []
        self.tick()

    def now(self) -> float:
        return self.seconds

    def event(self, text: str) -> None:
        """Print nothing."""

    def tick(self) -> None:
        self.seconds += 0.1
        number = self.numbers.pop(0) if len(self.numbers) > 1 else self.numbers[0]
        self.counts = {"limit:yahoo": (number, number, 8, 0)}


class OverrideTest(unittest.TestCase):
    """What the demo says of an override that allows one connection."""

    def test_a_connection_that_the_witness_sees_late(self):
        Replay(8, 8, 1, 1, 1, 1, 2, 1).throttle(mock.Mock())

    def test_too_many(self):
        for numbers in ((8,), (8, 1, 2), 100 * (1, 1, 1, 1, 1, 2)):
            with self.assertRaises(Problem):
                Replay(*numbers).throttle(mock.Mock())


class VerdictTest(unittest.TestCase):
    """A slow machine is named as such, and what never happened is a failure, but no broken limit."""

    def end(self, seconds):
        said = io.StringIO()
        with contextlib.redirect_stdout(said):
            verdict = Verdict()
            verdict.times([("first", 0.5), ("second", seconds)])
            status = verdict.end()
        return status, said.getvalue()

    def test_times(self):
        kept = "VERDICT: every limit was kept"
        for seconds, status, words in ((29, 0, [kept]), (41, 0, [kept, "this took longer", "second: 41 s"]),
                                       (None, 1, [kept, "gave up waiting for this: second", "not everything happened"])):
            found, said = self.end(seconds)
            self.assertEqual(found, status, said)
            for word in words:
                self.assertIn(word, said)
            self.assertEqual("this took longer" in said, seconds == 41)


if __name__ == "__main__":
    unittest.main()
