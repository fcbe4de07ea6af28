# SPDX-License-Identifier: MIT
"""A machine for tests, with hosts in it. Nothing is left of it, even if the test is killed."""
import os
import signal
import subprocess
import sys
import tempfile

from kit.net.history import BUILD
from kit import namespaces

PING = os.path.join(BUILD, "tests", "net_ping")
RELAY = os.path.join(BUILD, "tests", "net_relay")
SKIP = 77


def skip(reason):
    print(f"skipped: {reason}")
    sys.exit(SKIP)


def reap(process, number=signal.SIGKILL):
    """End a process from a signal handler. Popen.wait() may be waiting for it already."""
    try:
        os.kill(process.pid, number)
        os.waitpid(process.pid, 0)
    except (ProcessLookupError, ChildProcessError):
        pass


def command(*words, check=True):
    """Run a command. @return its output; None: it failed."""
    result = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True,
                            check=False)
    if result.returncode != 0:
        if check:
            raise RuntimeError(f"{' '.join(words)}: {result.stderr.strip()}")
        return None
    return result.stdout


def isolate():
    """Continue in new namespaces, with temporary files that end with them."""
    mounts = "mkdir -p /run/netns; mount -t tmpfs tmpfs /run/netns; mount -t tmpfs tmpfs /dev/shm"
    namespaces.enter_or_skip(namespaces.MACHINE | namespaces.NEWUSER, "namespaces, veth devices, iproute2 and iptables",
                             f"{mounts}; tc -V; ss -V; ip netns add try; ip link add type veth; ip netns exec try iptables -L")
    namespaces.shell(mounts)
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    tempfile.tempdir = "/dev/shm"


class Host:
    """A network namespace with one device."""

    def __init__(self, number, device, address):
        self.name, self.device, self.address = f"mta{number}", device, address

    def prefix(self):
        return ["ip", "netns", "exec", self.name]

    def run(self, *words, check=True):
        return command(*self.prefix(), *words, check=check)

    # Faults. Each has a method that ends it.

    def lose(self, probability):
        self.run("iptables", "-w", "-A", "INPUT", "-i", self.device, "-m", "statistic", "--mode", "random",
                 "--probability", str(probability), "-j", "DROP")

    def hear_not(self, other):
        """Drop packets in one direction."""
        self.run("iptables", "-w", "-A", "INPUT", "-s", other.address, "-j", "DROP")

    def hear_again(self):
        self.run("iptables", "-w", "-F", "INPUT")

    def throttle(self, rate):
        self.run("tc", "qdisc", "replace", "dev", self.device, "root", "tbf", "rate", rate,
                 "burst", "8kb", "latency", "200ms")

    def throttle_end(self):
        self.run("tc", "qdisc", "del", "dev", self.device, "root", check=False)

    def link(self, up):
        self.run("ip", "link", "set", self.device, "up" if up else "down")

    def kill_connections(self):
        self.run("ss", "-K", "state", "established")

    def heal(self):
        self.hear_again()
        self.throttle_end()
        self.link(True)


class Network:
    """Hosts that reach each other: by veth devices and a switch, or with a delay (in milliseconds for each direction)
    by TUN devices and a relay."""

    def __init__(self, count, delay=0.0, jitter=0.0):
        self.relay = None
        self.hosts = []
        if delay == 0:
            command("ip", "link", "add", "switch0", "type", "bridge")
            command("ip", "link", "set", "switch0", "up")
        for i in range(1, count + 1):
            host = Host(i, "slow0" if delay else "wire0", f"10.1.0.{i}")
            command("ip", "netns", "add", host.name)
            host.run("ip", "link", "set", "lo", "up")
            self.hosts.append(host)
            if delay == 0:
                command("ip", "link", "add", f"port{i}", "type", "veth", "peer", "name", "wire0",
                        "netns", host.name)
                command("ip", "link", "set", f"port{i}", "master", "switch0", "up")
        if delay:
            self.relay = subprocess.Popen(
                [RELAY, str(int(delay * 1000)), str(int(jitter * 1000)),
                 *(host.name for host in self.hosts)],
                stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
            if self.relay.stdout.readline() != "ready\n":
                raise RuntimeError(self.relay.stderr.read())
        for host in self.hosts:
            host.run("ip", "address", "add", host.address + "/24", "dev", host.device)
            host.run("ip", "link", "set", host.device, "up")

    def round_trip(self, a=0, b=1, rounds=200):
        """@return median and 90% of a message's round trip, in microseconds."""
        one, two = self.hosts[a], self.hosts[b]
        urls = [f"tcp://{host.address}:7900" for host in (one, two)]
        with subprocess.Popen([*two.prefix(), PING, "echo", urls[1], urls[0]]) as echo:
            try:
                answer = one.run(PING, "ask", urls[0], urls[1], str(rounds))
            finally:
                echo.kill()
        return [float(word) for word in answer.split()]

    def close(self):
        if self.relay is not None:
            self.relay.kill()
            self.relay.wait()
            self.relay.stdout.close()
            self.relay.stderr.close()
        for host in self.hosts:
            command("ip", "netns", "del", host.name)
        command("ip", "link", "del", "switch0", check=False)


def tun_works():
    """Can a relay work here? Without a TUN device, tests run without delays."""
    return os.access("/dev/net/tun", os.R_OK | os.W_OK)
