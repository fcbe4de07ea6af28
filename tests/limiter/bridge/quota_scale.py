#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Measure what many counters of a daily quota cost the bridges, from their first message to a drain and a crash.

Usage: tests/limiter/bridge/quota_scale.py [--single] COUNTERS...

One of three members sends a message to each of so many new domains, without waiting. For each step, this prints the CPU time of all
bridges, and the longest turn of a main loop (turn_meter.c). The exit status is 1 if a first message is refused, if usage is lost, or
if a turn takes more than 100 ms of CPU. $SLOTSHARE_BUILD names another build than build/release.
"""
import argparse
import contextlib
import itertools
import json
import os
import pathlib
import re
import resource
import signal
import sys
import time
from collections.abc import Iterator

from kit.bridges import Cluster, Node
from kit.paths import BUILD
from kit.polling import wait_for

EACH = '[limit "each"]\ncount_per = domain\ncluster_outbound_throttle_connections = {}/1d\n'
STALL_US = 100000
IDLE_S = 10


def cpu_seconds(node: Node) -> float:
    fields = pathlib.Path(f"/proc/{node.process.pid}/stat").read_text(encoding="ascii").rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def contains(path: pathlib.Path, text: bytes) -> bool:
    time.sleep(1)  # the file is large
    return text in path.read_bytes()


def await_base_shares(node: Node) -> None:
    """Until a new coordinator knows the usage of all members, a member sends only what it was granted. A domain that was refused soon
    has a grant, so each attempt needs a new one."""
    domains = (f"probe{number}.example.net" for number in itertools.count())
    wait_for("a first message without a wait", lambda: node.ask("run", "--domain", next(domains), "--wait", "0", "true")[0] == 0, pause=0.5)


class Measurement:
    def __init__(self, cluster: Cluster, count: int, single: bool) -> None:
        self.cluster, self.count, self.single = cluster, count, single
        self.ended_cpu = 0.0
        self.stalls = 0

    def write_files(self, limit: int) -> None:
        for node in self.cluster.nodes:
            text = self.cluster.config_of(node, EACH.format(limit)).replace("counters = 1024\n", "")  # the default tables
            node.write_config(text[:text.index("[cluster]")] + EACH.format(limit) if self.single else text)

    def cpu(self) -> float:
        return self.ended_cpu + sum(cpu_seconds(node) for node in self.cluster.nodes)

    def turns(self) -> list[tuple[int, str]]:
        logs = "".join(path.read_text(encoding="utf-8") for path in pathlib.Path(self.cluster.directory).glob("*.log*"))
        return [(int(us), step) for us, step in re.findall(r"turn_us=(\d+) step=(\w+)", logs)]

    @contextlib.contextmanager
    def step(self, what: str) -> Iterator[None]:
        cpu, turns = self.cpu(), set(self.turns())
        yield
        us, where = max(set(self.turns()) - turns, default=(0, ""))
        self.stalls += us > STALL_US
        longest = f"{us / 1000:.0f} ms ({where})" if us > 0 else "below 2 ms"
        print(f"| {self.count} | {what} | {self.cpu() - cpu:.1f} s | {longest} |", flush=True)

    def operate(self, node: Node, *command: str) -> None:
        status, out, errors = node.ask(*command, *([] if self.single else ["--wait", "170"]))
        assert status == 0, out + errors

    def counted(self, node: Node) -> bool:
        """Return whether a node counts the messages to the first and to the last domain."""
        found = [json.loads(node.ask("explain", "--domain", f"d{i}.example.net", "--json")[1]) for i in (0, self.count - 1)]
        return all(one["counters"][-1]["in_use"] > 0 for one in found)

    def reboot(self, node: Node, how: int) -> None:
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        node.kill(how)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        self.ended_cpu += after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
        node.reboot()
        node.start(found=False)
        wait_for("a session", lambda: self.single or node.says("event=session "))
        assert self.counted(node), "usage was lost"

    def run(self) -> None:
        nodes = self.cluster.nodes
        self.write_files(1000)
        for node in nodes:
            node.program, node.level = os.path.join(BUILD, "tests", "bridge_turn_meter"), "info"
            node.start()
        sender = self.cluster.worker(0)
        await_base_shares(nodes[0])
        with self.step("a first message to each domain"):
            sent = int(sender.ask(f"names {self.count}").split()[0])
            assert sent == self.count, f"only {sent} first messages needed no wait"
            last = f"domain:d{self.count - 1}.example.net".encode()
            checkpoint = pathlib.Path(nodes[0].state, f"{nodes[0].segment}.starts")
            wait_for("the checkpoint", lambda: contains(checkpoint, last))
        sender.close()
        with self.step(f"{IDLE_S} s without mail, and `status`"):
            time.sleep(IDLE_S)
            nodes[0].status()
        with self.step("lower the limit"):
            self.write_files(900)
            for node in nodes[1:]:
                node.ask("reload", "--wait", "0")
            self.operate(nodes[0], "reload", *(["--config", nodes[0].config] if self.single else []))
        with self.step("reboot"):
            self.reboot(nodes[0], signal.SIGTERM)
        with self.step("crash"):
            self.reboot(nodes[0], signal.SIGKILL)
        if not self.single:
            with self.step("drain and resume"):
                self.operate(nodes[0], "drain")
                assert nodes[0].says("event=quota_handed_over") and any(map(self.counted, nodes[1:])), "usage was lost"
                self.operate(nodes[0], "resume")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--single", action="store_true", help="a single host instead of a cluster")
    parser.add_argument("counts", type=int, nargs="+", metavar="COUNTERS")
    options = parser.parse_args()
    stalls = 0
    print("| counters | step | CPU of all bridges | longest turn |\n|---|---|---|---|")
    for count in options.counts:
        with Cluster(session="6", start=False, count=1 if options.single else 3) as cluster:
            measurement = Measurement(cluster, count, options.single)
            measurement.run()
            stalls += measurement.stalls
    return int(stalls > 0)


if __name__ == "__main__":
    sys.exit(main())
