#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""A bridge whose main loop hangs ends itself, so that a service manager can start it again. A bridge that was stopped
as a whole continues. The timeout is 5 seconds here instead of a minute, and all bridges wait at the same time."""
import ctypes
import os
import resource
import signal
import subprocess
import time
import unittest
import urllib.error
import urllib.request

from kit.bridges import BRIDGE, BUILD, PATIENCE, Cluster, free_ports, wait_for

IMPATIENT = os.path.join(BUILD, "tests", "bridge_impatient")
STOPPED = 7  # seconds: more than its patience
PTRACE_SEIZE, PTRACE_INTERRUPT = 0x4206, 0x4207


def hold_loop(pid):
    """Stop only the thread of the main loop, like a debugger. @return false: not permitted here"""
    libc = ctypes.CDLL(None, use_errno=True)
    libc.ptrace.argtypes = (ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p)
    libc.ptrace.restype = ctypes.c_long
    if any(libc.ptrace(request, pid, None, None) != 0
           for request in (PTRACE_SEIZE, PTRACE_INTERRUPT)):
        return False
    _, status = os.waitpid(pid, 0)
    assert os.WIFSTOPPED(status), status
    return True


def fill(pipe):
    """Fill a pipe. `pipe` is its other end."""
    end = os.open(f"/proc/self/fd/{pipe}", os.O_WRONLY | os.O_NONBLOCK)
    for size in (4096, 1):
        try:
            while True:
                os.write(end, b"x" * size)
        except BlockingIOError:
            pass
    os.close(end)


class Watchdog(unittest.TestCase):
    def setUp(self):
        before = resource.getrlimit(resource.RLIMIT_CORE)
        resource.setrlimit(resource.RLIMIT_CORE, (0, before[1]))
        self.addCleanup(resource.setrlimit, resource.RLIMIT_CORE, before)

    def node(self):
        """Start a cluster of one node."""
        cluster = Cluster(count=1, start=False)
        cluster.__enter__()
        self.addCleanup(cluster.__exit__, None, None, None)
        cluster.nodes[0].program = IMPATIENT
        return cluster.nodes[0]

    def start_unread(self, node):
        """Start a bridge whose log is full, because no process reads it. @return the reading end"""
        read, write = os.pipe()
        self.addCleanup(os.close, read)
        node.process = subprocess.Popen(
            [IMPATIENT, "--config", node.config, "--found", "--log-level", "debug"], stderr=write,
            stdin=subprocess.DEVNULL)
        os.close(write)
        log = b""
        while b"event=started" not in log:
            log += os.read(read, 4096)
        fill(read)
        return read

    def test_all(self):
        held, stopped, unread = (self.node() for _ in range(3))
        worker = held.start().cluster.worker(0)
        wait_for("slots", lambda: worker.take_all(5) == 5)
        stopped.start()
        log = self.start_unread(unread)
        traced = hold_loop(held.process.pid)
        stopped.process.send_signal(signal.SIGSTOP)
        for _ in range(STOPPED):
            unread.process.send_signal(signal.SIGHUP)  # so that it writes to the log
            unread.process.send_signal(signal.SIGUSR1)  # as logrotate may do
            unread.process.send_signal(signal.SIGUSR2)
            time.sleep(1)
        stopped.process.send_signal(signal.SIGCONT)
        self.check_stopped(stopped)
        self.check_unread(unread, log)
        if not traced:
            self.skipTest("no process may be traced here: nothing else can hold the loop alone")
        self.check_held(held, worker)

    def test_page(self):
        """The status page says so, also to a request that came before."""
        port, = free_ports(1)
        node = self.node()
        node.program = BRIDGE
        node.write_config(node.cluster.config_of(node).replace(
            "[cluster]", f"http = http://127.0.0.1:{port}\n[cluster]"))
        node.start()
        if not hold_loop(node.process.pid):
            self.skipTest("no process may be traced here")
        with self.assertRaises(urllib.error.HTTPError) as caught:
            urllib.request.urlopen(f"http://127.0.0.1:{port}/nodes.json", timeout=PATIENCE)
        with caught.exception as answer:
            self.assertEqual(answer.read(), b"the main loop of the bridge hangs\n")

    def check_stopped(self, node):
        for _ in range(3):
            self.assertEqual(node.status()["node"], node.name)
        self.assertFalse(node.says("event=main_loop_hangs"))
        self.assertEqual(node.kill(signal.SIGTERM), 0)

    def check_unread(self, node, log):
        """Check that it continues, and that the lines arrive when the log is read again."""
        node.process.send_signal(signal.SIGHUP)
        self.assertEqual(node.status()["node"], node.name)
        os.set_blocking(log, False)
        text = b""

        def told():
            nonlocal text
            try:
                text += os.read(log, 65536)
            except BlockingIOError:
                pass
            return b"event=config_in_force_already" in text
        wait_for("what has waited", told)
        node.process.terminate()
        self.assertEqual(node.process.wait(PATIENCE), 0)

    def check_held(self, node, worker):
        """Check that it has logged why it ended, and that slots in use stayed in use."""
        wait_for("its end", node.ended)
        self.assertEqual(node.process.returncode, -signal.SIGABRT)
        [line] = [line for line in node.log().splitlines() if "event=main_loop_hangs" in line]
        self.assertRegex(line, r"level=error event=main_loop_hangs step=[a-z]+ seconds=5 note=")
        os.rename(node.log_file, node.log_file + ".held")
        node.start()
        self.assertEqual(worker.explain().in_use, 5)


if __name__ == "__main__":
    unittest.main()
