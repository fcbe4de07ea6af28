#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""The main job of slotshare on real SMTP traffic: a cluster of three nodes on this machine.

Three segments, three bridges over loopback ports, on each node several workers that deliver real
messages to a real SMTP server, and a witness that counts the server's connections in the kernel.
Then things go wrong: workers, the coordinator's bridge and a whole node are killed, and demand moves.
"""

import argparse
import collections
import json
import os
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time

import plan
from kit import receiver
from kit.members import free_ports
from node import Node
from processes import Problem, Processes
from verdict import Verdict
from view import View
from kit.world import kill_senders, unseen_by

BUILD = os.environ["SLOTSHARE_BUILD"]
FULL = 0.9  # of what can be had, in use: "has moved"; connections come and go all the time
SETTLE = 0.2  # seconds; the witness reports every 0.1 s
NOW, MOST = 0, 1  # in a report of the witness: open, and the most since the report before
PATIENCE = 300.0  # seconds until the demo gives up waiting for something to happen


class Demo:
    """The cluster, and time passing."""

    def __init__(self, build, directory, options):
        self.build, self.directory = build, directory
        self.short, self.limits = options.short, "" if options.no_limits else plan.LIMITS
        self.processes = Processes(directory)
        self.view = View()
        self.began = time.monotonic()
        self.counts, self.looks, self.longest_ms = {}, 0, 0.0
        self.unread, self.polled, self.arrived = b"", 0.0, 0
        self.measured = []
        self.strict = collections.deque(maxlen=20)  # connections to plan.STRICT in the last reports
        self.receiver_log = os.path.join(directory, "arrived")

    # ---- time passing ----

    def now(self):
        return time.monotonic() - self.began

    def event(self, text):
        self.view.event(self.now(), text)

    def tick(self):
        """Wait for the witness's next report (ten a second) and show it."""
        readable, _, _ = select.select([self.witness.stdout], [], [], 1.0)
        self.processes.check()
        if not readable:
            return
        self.unread += os.read(self.witness.stdout.fileno(), 65536)
        *lines, self.unread = self.unread.split(b"\n")
        for line in lines:
            report = json.loads(line)
            self.counts = dict(zip(self.watch_names, report["watch"]))
            self.strict.append(self.counts[plan.TOO_HIGH.name][MOST])
            self.looks, self.longest_ms = report["looks"], report["longest_ms"]
        if self.now() - self.polled >= 0.5:
            self.polled = self.now()
            self.poll()
        if self.counts:
            self.view.numbers(self.now(), self.counts, self.arrived)

    def poll(self):
        """How many messages the receiver's log has."""
        if os.path.exists(self.receiver_log):
            with open(self.receiver_log, "rb") as log:
                self.arrived = sum(1 for _ in log)

    def run(self, seconds):
        end = self.now() + seconds
        while self.now() < end:
            self.tick()

    def until(self, condition, patience=PATIENCE):
        """Let time pass until condition() holds. Returns seconds, or None out of patience."""
        start = self.now()
        while self.now() - start < patience:
            self.tick()
            if condition():
                return self.now() - start
        return None

    def measure(self, what, condition, settle=0.0):
        """Take the time until condition() holds. settle: how long the witness's reports may still
        be about what was before the event."""
        start = self.now()
        self.run(settle)
        seconds = self.until(condition)
        seconds = None if seconds is None else self.now() - start
        self.measured.append((what, seconds))
        self.event(f"{what}: {'never' if seconds is None else '%.2f s' % seconds}")

    # ---- what can be seen ----

    def open_of(self, counter, nodes):
        """Connections of these nodes that count against this limit, at the last look."""
        return sum(self.counts[f"{counter.name}@{node}"][0] for node in nodes)

    def open_on(self, nodes):
        return sum(self.open_of(counter, nodes) for counter in plan.SCOPES)

    def in_use_by(self, nodes, absent):
        """Do these nodes use nearly all slots that they can have? absent: number of nodes whose reserves are not available."""
        def room(counter):
            return counter.limit - absent * counter.reserve - self.open_of(counter, nodes)

        def enough():
            more = sum(max(0, min(room(c) for c in (scope, *plan.SECTIONS) if c.covers(scope)))
                       for scope in plan.SCOPES)
            return self.open_on(nodes) * (1 - FULL) >= more * FULL
        return enough

    def coordinator(self):
        """The node that moves the shares now."""
        for node in self.nodes:
            stat = node.stat()
            for member in stat["members"] if stat else ():
                if member["role"] == "coordinator":
                    return next(n for n in self.nodes if n.name == member["name"])
        raise Problem("no node knows a coordinator")

    # ---- the story ----

    def start(self):
        mail_port, = free_ports(1, [server.address for server in plan.SERVERS])
        ports = free_ports(2 * len(plan.NODES))
        pages = [f"http://127.0.0.1:{port}" for port in ports[len(plan.NODES):]]
        server = self.processes.start(
            "receiver", receiver.command(mail_port, self.receiver_log, plan.SERVERS),
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        if server.stdout.readline() != "ready\n":
            raise Problem(f"the SMTP server did not start{self.processes.complaints(server)}")
        arguments = plan.watches()
        self.watch_names = [argument.split(";")[0] for argument in arguments]
        self.witness = self.processes.start(
            "witness", [os.path.join(self.build, "bin", "demo-witness"), "--port",
                        str(mail_port), "--receivers", "--interval", "3", *arguments], stdout=subprocess.PIPE)
        self.nodes = [Node(self, name, f"tcp://127.0.0.1:{port}", mail_port) for name, port in zip(plan.NODES, ports)]
        for node, page in zip(self.nodes, pages):
            node.write_config(plan.config(node, self.nodes, page, self.limits))
            node.start_bridge()
        self.event(f"SMTP server, witness and {len(self.nodes)} bridges started")
        others = ", ".join(":" + page.split(":")[-1] for page in pages[1:])
        self.event(f"status pages, one for each node: {pages[0]}, {others}")

    def story(self):
        self.start()
        self.measure("all nodes have a session", lambda: all(node.has_session() for node in self.nodes))
        names = [node.name for node in self.nodes]
        began = self.now()
        for node in self.nodes:
            node.start_all_workers()
            node.start_workers("newsletter")
            node.start_workers("alerts")
        self.event("on each node "
                   f"{sum(plan.PROCESSES.values())} workers began to deliver")
        self.measure("nearly all slots are in use", self.in_use_by(names, 0))
        if not self.limits:
            self.run(4)
            return self.stop()
        self.find_hidden_limit(began)
        self.run(1 if self.short else 20)
        self.kill_workers(self.nodes[0])
        self.run(1 if self.short else 10)
        self.kill_bridge(self.coordinator())
        self.run(1 if self.short else 10)
        lost = self.coordinator()
        self.lose_node(lost)
        self.run(1 if self.short else 10)
        self.throttle(next(node for node in self.nodes if node is not lost))
        self.move_demand(lost)
        self.run(2 if self.short else 15)
        return self.stop()

    def find_hidden_limit(self, began):
        """Let the cluster find out how many connections a receiver accepts. `began`: when the workers did."""
        accepts = plan.STRICT.accepts

        def share():
            return sum(self.strict) / len(self.strict) / accepts
        found = self.until(lambda: max(self.strict) <= accepts and share() >= FULL)
        what = f"{plan.STRICT.host} has {FULL:.0%} of the connections that it accepts, and no more"
        self.measured.append((what, None if found is None else self.now() - began))
        self.event(f"{plan.STRICT.host} refuses more than {accepts} connections: "
                   f"the cluster uses {share():.0%} of these")
        for node in self.nodes:
            node.ask_workers_to_stop(plan.TOO_HIGH.bindings)
        for node in self.nodes:
            node.collect_workers(plan.TOO_HIGH.bindings)
        self.event(f"the workers for {plan.STRICT.host} have ended")

    def kill_workers(self, node):
        killed = node.some_workers(2)
        pids = {pid for some in killed.values() for pid in some}
        held = node.slots_of(pids)
        kill_senders(pids, self.witness)
        self.event(f"kill -9: {len(pids)} workers on {node.name}, which held {held} slots")
        self.measure("all slots of killed workers are free again",
                     lambda: node.slots_of(pids) == 0)
        self.measure("nearly all slots are in use again without killed workers",
                     self.in_use_by([n.name for n in self.nodes], 0), SETTLE)
        for binding, some in killed.items():
            node.start_workers(binding, len(some))
        self.event(f"new workers started on {node.name}, as an MTA's master would do")

    def kill_bridge(self, node):
        node.kill_bridge()
        self.event(f"kill -9: the bridge of {node.name}, the coordinator; its workers go on")
        self.run(2 * plan.SESSION)
        self.event(f"{node.name}, cut off, has {self.open_on([node.name])} connections (its reserve:"
                   f" {sum(c.reserve for c in plan.SCOPES + plan.SECTIONS)}); the others "
                   f"{self.open_on(n.name for n in self.nodes if n is not node)}")
        node.start_bridge()
        self.event(f"bridge of {node.name} started again")
        self.measure(f"{node.name} has a session again", node.has_session)
        self.measure("nearly all slots are in use after the bridge's return",
                     self.in_use_by([n.name for n in self.nodes], 0), SETTLE)

    def lose_node(self, node):
        with unseen_by(self.witness):
            node.kill_everything()
        others = [n.name for n in self.nodes if n is not node]
        self.event(f"kill -9: all of {node.name}, the coordinator (bridge, workers, segment)")
        self.measure("the others use what the lost node had", self.in_use_by(others, 1), SETTLE)

    def throttle(self, node):
        """A receiver complains while a change of another limit waits for the lost node."""
        node.override("set", "12", "--limit", "bulk-mail", "--for", "1h")
        self.event("slotshare override set 12 --limit bulk-mail: the lost node has yet to confirm it")
        node.override("set", "1", "--limit", "yahoo", "--for", "1h")
        self.event("slotshare override set 1 --limit yahoo: must not wait")

        def seen(which):
            return self.counts["limit:yahoo"][which]
        self.measure("the lower limit is kept", lambda: seen(NOW) <= 1)
        kept_since = self.now()

        def is_kept():
            """On a busy machine, the witness can be late to see a connection from before the override."""
            nonlocal kept_since
            if seen(MOST) > 1:
                kept_since = self.now()
            return self.now() - kept_since >= (1 if self.short else 5)
        if self.until(is_kept) is None:
            raise Problem("there are always more connections to yahoo than the 1 that an override allows")
        node.override("clear", "--all")
        self.event("slotshare override clear --all")

    def move_demand(self, node):
        node.start_bridge()
        self.event(f"{node.name} is up again, with a new segment")
        self.measure(f"{node.name} has a session", node.has_session)
        for other in self.nodes:
            if other is not node:
                other.ask_workers_to_stop()
        node.start_all_workers()
        self.event(f"all demand moves to {node.name}")
        self.measure(f"nearly all slots have moved to {node.name}",
                     self.in_use_by([node.name], 0), SETTLE)

    def stop(self):
        """Let the workers finish, then look at what they and the receiver wrote."""
        for node in self.nodes:
            node.ask_workers_to_stop()
        for node in self.nodes:
            node.collect_workers()
        self.run(0.5)
        self.event("workers stopped")

    def verdict(self):
        verdict = Verdict()
        verdict.limits(self.counts, self.looks, self.longest_ms)
        verdict.messages(self.nodes, self.receiver_log)
        verdict.times(self.measured)
        return verdict.end()


def stop_signal(number, frame):
    raise KeyboardInterrupt


def main():
    parser = argparse.ArgumentParser(description="tools/demo --help describes the options.")
    for option in ("--short", "--keep", "--no-limits"):
        parser.add_argument(option, action="store_true")
    arguments = parser.parse_args()
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, stop_signal)
    directory = tempfile.mkdtemp(prefix="slotshare-demo-")
    demo = Demo(BUILD, directory, arguments)
    try:
        print(f"Three nodes on this machine. Short timers: session {plan.SESSION:g} s, drain "
              f"{plan.DRAIN:g} s (defaults: 6 s, 30 s).")
        demo.story()
        demo.processes.kill_all()
        return demo.verdict()
    except (Problem, OSError, subprocess.TimeoutExpired) as problem:
        print(f"demo: {problem}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("demo: interrupted", file=sys.stderr)
        return 130
    finally:
        for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT):
            signal.signal(number, signal.SIG_IGN)
        demo.processes.kill_all()
        if arguments.keep:
            print(f"kept: {directory}", file=sys.stderr)
        else:
            shutil.rmtree(directory)


if __name__ == "__main__":
    sys.exit(main())
