# SPDX-License-Identifier: MIT
"""One host of a cluster: a root directory with a bridge and a mail server."""

import glob
import os
import signal
import subprocess
import time

from kit import world
from kit.members import Bridge


def write(path, text, mode="w"):
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, mode, encoding="utf-8") as out:
        out.write(text)


class Host:
    """The part that is the same for all mail servers."""

    programs: tuple[str, ...] = ()  # names of the mail server's programs; the first one delivers
    config = "/etc/slotshare/slotshare.ini"

    def __init__(self, number, where, plan):
        """plan: options of the command line, and paths."""
        self.number, self.plan = number, plan
        self.name = f"mta{number}"
        self.folder = os.path.join(where, self.name)
        self.bridge = Bridge(self.config, self.path("complaints"), ["chroot", self.folder], self.folder)

    def path(self, *parts):
        return os.path.join(self.folder, *parts)

    def inside(self, *command, **options):
        """Start a process in this node's root directory."""
        return subprocess.Popen(["chroot", self.folder, *command],
                                **{"stdin": subprocess.DEVNULL, "stderr": self.errors(),
                                   "stdout": subprocess.DEVNULL, **options})

    def errors(self):
        return open(self.path("complaints"), "ab")  # closed with its process

    def pids(self, *names):
        """Find processes of these programs in this root directory, or in one below it."""
        found = []
        for entry in os.listdir("/proc"):
            try:
                if (entry.isdigit()
                        and (os.readlink(f"/proc/{entry}/root") + "/").startswith(self.folder + "/")
                        and os.path.basename(os.readlink(f"/proc/{entry}/exe")) in names):
                    found.append(int(entry))
            except OSError:
                continue
        return found

    def delivering(self):
        """Find the mail server's processes with an open connection to port 25."""
        pids = self.pids(self.programs[0])
        sockets = {f"socket:[{inode}]" for inode in world.port_25()}
        return [pid for pid in pids if sockets & self.files(pid)]

    @staticmethod
    def files(pid):
        found = set()
        try:
            for fd in os.listdir(f"/proc/{pid}/fd"):
                found.add(os.readlink(f"/proc/{pid}/fd/{fd}"))
        except OSError:
            pass  # has ended, or closed a file
        return found

    def kill(self, process):
        if process:
            process.kill()
            process.wait()

    def kill_mail_server(self):
        self.kill_programs(*self.programs)

    def kill_programs(self, *names):
        """Kill their processes on this host, and return when their locks are free. An ending process still has its files
        for a moment when it has no program any more."""
        killed = set()
        while pids := self.pids(*names):
            killed.update(pids)
            for pid in pids:
                try:
                    os.kill(pid, signal.SIGKILL)
                except ProcessLookupError:
                    pass
        while not all(map(world.gone, killed)):
            time.sleep(0.01)

    def own(self):
        """Return the child processes that must be waited for, besides the bridge."""
        return []

    def stop(self):
        self.kill_mail_server()
        self.bridge.stop()
        for process in self.own():
            self.kill(process)
        self.kill_programs("slotshare-socket")  # its keeper

    def lose(self):
        """Kill the host. After the reboot, /run is empty, but the queue is not."""
        self.stop()
        for name in glob.glob(self.path("run/slotshare/*")):
            os.unlink(name)
