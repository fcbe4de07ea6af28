# SPDX-License-Identifier: MIT
"""A small internet for the gate. This process is in its middle, with the receivers at 198.18.0.0/15 and fd00:25::/64,
and a name server. Each host is a network namespace with a link to it."""
import contextlib
import itertools
import json
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Callable
from typing import IO, Any, TypeVar

from kit import namespaces
from kit.fake_receiver import Receiver
from kit.name_server import NameServer
from kit.polling import poll

BIN = os.path.join(os.environ["SLOTSHARE_BUILD"], "bin")
PATIENCE = 120  # seconds until something that must happen counts as never happening
SKIPPED = 77
T = TypeVar("T")


def eventually(what: str, condition: Callable[[], T]) -> T:
    """Wait until condition() is true, and return what it gave."""
    if result := poll(condition, PATIENCE, 0.02):
        return result
    raise AssertionError("never happened: " + what)


def enter() -> None:
    """Continue in namespaces of this program's own, and set them up. Exit with SKIPPED if that is impossible."""
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    owner = "" if "SLOTSHARE_NO_TABLE_OWNER" in os.environ else "flags owner;"  # see ./kernel
    rules = ('table inet t { ' + owner + ' chain c { type nat hook prerouting priority 0; meta iifkind "veth" '
             "fib daddr type unicast log group 1 meta l4proto tcp redirect; }; }")
    namespaces.enter_or_skip(namespaces.MACHINE, "root, iproute2, and nftables with NAT",
                             f"ip link add type veth; ip link add type bridge; nft '{rules}'")
    namespaces.become_internet("198.18.0.0/15", "fd00:25::/64")
    if "SLOTSHARE_NESTED" not in os.environ:  # else a test has started this one, and has replaced these files
        replace_file("/etc/resolv.conf", f"nameserver {namespaces.NAME_SERVER}\noptions timeout:30\n")
        replace_file("/etc/group", "root:x:0:\nslotshare:x:4242:daemon\n")


def replace_file(path: str, text: str) -> None:
    """Replace a file for the processes of the test."""
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(text)
        file.flush()
        os.chmod(file.name, 0o644)
        subprocess.run(["mount", "--bind", file.name, path], check=True)


def name_server(table: dict[str, Any]) -> contextlib.closing[NameServer]:
    return contextlib.closing(NameServer(namespaces.NAME_SERVER, table))


def receive(stack: contextlib.ExitStack, address: str, port: int = 25, **behaviour: Any) -> Receiver:
    """Start a receiver that takes commands in any order, so that a test needs only those that it is about."""
    receiver = Receiver(port=port, greeting="220 receiver", strict=False, pipelining=False, **behaviour)
    return stack.enter_context(contextlib.closing(receiver.listen(address)))


class Network:
    """A network namespace. Its processes are killed when `stack` ends."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.stack = stack
        self.environment = {k: v for k, v in os.environ.items() if not k.startswith("SLOTSHARE")}
        self.environment["PATH"] = BIN + ":" + os.environ["PATH"]
        holder = stack.enter_context(subprocess.Popen(["unshare", "--net", "sh", "-c", "ip link set lo up; echo; exec cat"],
                                                      stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert holder.stdout is not None and holder.stdout.readline()
        self.pid = holder.pid

    def inside(self) -> contextlib.AbstractContextManager[None]:
        return namespaces.network(f"/proc/{self.pid}/ns/net")

    def start(self, *command: str, **options: Any) -> "subprocess.Popen[str]":
        with self.inside():
            process = self.stack.enter_context(
                subprocess.Popen(command, env=self.environment, text=True, start_new_session=True, **options))
        self.stack.callback(kill_group, process.pid)
        return process

    def call(self, *command: str) -> tuple[int, str]:
        """Return the status, and all output."""
        with self.inside():
            done = subprocess.run(command, env=self.environment, text=True, stdout=subprocess.PIPE,
                                  stderr=subprocess.STDOUT, timeout=PATIENCE, check=False)
        return done.returncode, done.stdout

    def shell(self, script: str) -> str:
        status, out = self.call("sh", "-ec", script)
        assert status == 0, f"{script}: {out}"
        return out


def kill_group(leader: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(leader, signal.SIGKILL)


def kill_children(process: "subprocess.Popen[str]") -> None:
    """Stop a process, so that it cannot react, and kill its children."""
    process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, process.pid, os.WSTOPPED)
    with open(f"/proc/{process.pid}/task/{process.pid}/children", encoding="ascii") as children:
        for child in children.read().split():
            os.kill(int(child), signal.SIGKILL)


class Host(Network):
    """A host with the addresses 10.N.0.2, 10.N.0.3 and fd00:N::2, and a folder for its segment."""

    numbers = itertools.count(1)
    mode: tuple[str, ...] = ()  # the options that choose the mode of each gate

    def __init__(self, stack: contextlib.ExitStack, config: str = "") -> None:
        super().__init__(stack)
        n = 100 + next(self.numbers)
        self.address, self.second, self.address6 = f"10.{n}.0.2", f"10.{n}.0.3", f"fd00:{n}::2"
        self.folder = tempfile.mkdtemp(prefix="slotshare-gate-")
        stack.callback(shutil.rmtree, self.folder)
        self.environment["SLOTSHARE_DIR"] = self.folder
        self.config = os.path.join(self.folder, "test.ini")
        self.configure(config)
        # A new link has no IPv6 for a second, unless its neighbours are known.
        subprocess.run(["ip", "-batch", "-"], text=True, check=True, input=f"""
            link add h{n} address 02:00:00:00:00:01 type veth peer eth0 address 02:00:00:00:00:02 netns {self.pid}
            address add 10.{n}.0.1/24 dev h{n}
            address add fd00:{n}::1/64 dev h{n} nodad
            link set h{n} up
            neighbour add {self.address6} lladdr 02:00:00:00:00:02 dev h{n}
            """)
        self.shell(f"""ip -batch - <<END
            address add {self.address}/24 dev eth0
            address add {self.second}/24 dev eth0
            address add {self.address6}/64 dev eth0 nodad
            link set eth0 up
            neighbour add fd00:{n}::1 lladdr 02:00:00:00:00:01 dev eth0
            route add default via 10.{n}.0.1
            route add default via fd00:{n}::1\nEND""")

    def configure(self, text: str, node: str = "") -> None:
        with open(self.config, "w", encoding="utf-8") as file:
            file.write(f"[node]\ncounters = 1024\nowners = 256\n{node}\n{text}")

    def log(self) -> str:
        with open(os.path.join(self.folder, "log"), encoding="utf-8") as file:
            return file.read()

    def gate(self, *options: str, before: tuple[str, ...] = (), idle: bool = True, **more: Any) -> "subprocess.Popen[str]":
        """Start a gate, and wait until it is on. idle: give it an --idle that never comes; more: as for Popen."""
        log: IO[str]
        with open(os.path.join(self.folder, "log"), "a", encoding="utf-8") as log:
            starts = self.log().count(": on;")
            gate = self.start(*before, "slotshare-gate", "--config", self.config, "--wait", str(PATIENCE),
                              *(("--idle", str(PATIENCE)) if idle else ()), *self.mode, *options, stderr=log, **more)
        eventually("the gate is on", lambda: self.log().count(": on;") > starts or gate.poll() is not None)
        assert gate.poll() is None, self.log()
        return gate

    def counters(self) -> dict[str, Any]:
        status, out = self.call("shmstat", "--json", "--idle")
        return {counter["name"]: counter for counter in json.loads(out)["counters"]} if status == 0 else {}

    def container(self, number: int = 2) -> Network:
        """Start a container with the address 172.17.0.NUMBER, behind a bridge and NAT, as Docker does."""
        inner = Network(self.stack)
        self.shell(f"""if ip link add docker0 type bridge; then
                ip address add 172.17.0.1/24 dev docker0; ip link set docker0 up; echo 1 >/proc/sys/net/ipv4/ip_forward
                nft 'table ip nat {{ chain out {{ type nat hook postrouting priority 100; oif eth0 ip saddr 172.17.0.0/24 masquerade; }}; }}'
            fi
            ip link add c{number} master docker0 up type veth peer eth0 netns {inner.pid}""")
        inner.shell(f"ip address add 172.17.0.{number}/24 dev eth0; ip link set eth0 up; ip route add default via 172.17.0.1")
        return inner
