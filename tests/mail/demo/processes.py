# SPDX-License-Identifier: MIT
"""Child processes of the demo: none of them outlives it, whatever happens."""

import ctypes
import os
import signal
import subprocess


PR_SET_CHILD_SUBREAPER = 36  # prctl(2)
DIES_WITH_US = ["setpriv", "--pdeathsig", "KILL", "--"]  # before a command


class Problem(Exception):
    """Something that ends the demo; the text is for the user."""


class Processes:
    """All that was started, with the files that they complain into."""

    def __init__(self, directory):
        self.directory = directory
        self.running = []
        # Children of killed children become ours, so that we can wait for their end.
        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)

    def start(self, name, command, **options):
        """Start a process in its own group. With setpriv, the kernel kills it when this process dies."""
        log = os.path.join(self.directory, name + ".log")
        with open(log, "ab") as errors:
            process = subprocess.Popen([*DIES_WITH_US, *command],
                                       stderr=errors, start_new_session=True,
                                       **{"stdin": subprocess.DEVNULL, **options})
        return self.adopt(name, process, log)

    def adopt(self, name, process, log):
        """Take care of a process that was started in the same way."""
        process.name, process.log, process.expected = name, log, False
        self.running.append(process)
        return process

    def check(self):
        """Raise an error if a process has ended unexpectedly."""
        for process in self.running:
            if not process.expected and process.poll() is not None:
                raise Problem(f"{process.name} ended (status {process.returncode})"
                              f"{self.complaints(process)}")

    def complaints(self, process):
        with open(process.log, encoding="utf-8", errors="replace") as log:
            lines = log.read().splitlines()[-15:]
        return "".join(f"\n    {line}" for line in lines)

    def kill(self, process):
        """kill -9, with all its children; returns when all are gone and their sockets closed."""
        process.expected = True
        try:
            os.killpg(process.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
        process.wait()
        try:
            while True:
                os.waitpid(-process.pid, 0)
        except ChildProcessError:
            self.forget(process)

    def forget(self, process):
        if process in self.running:
            self.running.remove(process)

    def kill_all(self):
        for process in list(self.running):
            self.kill(process)


def children(process):
    """The pids of a process's children."""
    path = f"/proc/{process.pid}/task/{process.pid}/children"
    with open(path, encoding="ascii") as text:
        return [int(pid) for pid in text.read().split()]
