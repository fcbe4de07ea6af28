# SPDX-License-Identifier: MIT
"""Namespaces for everything that the test starts, which ends with them, and the end of processes."""

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Collection, Iterator

from kit.servers import unpack
from kit import namespaces

MARK = "SLOTSHARE_TEST_WORLD"  # in the environment, after enter()


def enter():
    """Continue in new namespaces for networks, mounts and processes."""
    if os.geteuid() != 0:
        raise unpack.Missing("needs root: for network namespaces, chroot, ports 25 and 53")
    if why := namespaces.obstacle(namespaces.MACHINE):
        raise unpack.Missing(f"may not make namespaces here: {why}")
    # The witness reads the whole table of connections hundreds of times a second. So give the network a small one, where the
    # kernel can (6.1). That is a setting of the network around it.
    namespaces.enter(namespaces.NEWNET)
    namespaces.shell("echo 4096 >/proc/sys/net/ipv4/tcp_child_ehash_entries || true")
    namespaces.enter(namespaces.MACHINE)
    os.environ[MARK] = "1"


def set_up():
    """Give loopback 198.18.0.0/15, the range for tests. Exim does not consider these addresses local, and Debian's
    configuration delivers to them."""
    namespaces.shell("ip address add 198.18.0.1/15 dev lo")


def process(pid):
    """Return its state, as one letter, and its parent; "X": there is no such process."""
    try:
        with open(f"/proc/{pid}/stat", encoding="ascii", errors="replace") as stat:
            return stat.read().rsplit(")", 1)[1].split()[:2]
    except OSError:
        return ["X", "0"]


def gone(pid):
    """True when the process has ended, reaped or not. Its last thread closes its files."""
    try:
        threads = os.listdir(f"/proc/{pid}/task")
    except OSError:
        return True
    return all(process(f"{pid}/task/{thread}")[0] in "ZX" for thread in threads)


@contextlib.contextmanager
def unseen_by(witness: subprocess.Popen) -> Iterator[None]:
    """Stop the witness while the block kills senders, and returns when they have ended. A killed process cannot wait
    until the receiver has closed its connections. It also closes its files one by one, so its slots can be free just
    before its connections end. When the witness continues, it leaves out the connections of killed processes, and finds
    a limit exceeded if there are too many others."""
    witness.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        witness.send_signal(signal.SIGCONT)


def kill_senders(pids: Collection[int], witness: subprocess.Popen) -> None:
    """Kill processes, and return when they have ended."""
    with unseen_by(witness):
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        while not all(map(gone, pids)):
            time.sleep(0.001)


def port_25():
    """Inodes of sockets that are connected to port 25."""
    found = set()
    for family in ("tcp", "tcp6"):
        with open(f"/proc/net/{family}", encoding="ascii") as table:
            next(table)
            for line in table:
                fields = line.split()
                if fields[2].endswith(":0019") and fields[3] == "01":
                    found.add(fields[9])
    return found
