# SPDX-License-Identifier: MIT
"""One node of the demo's cluster: a segment, a bridge, and workers."""

import json
import os
import signal
import subprocess
import time

from kit import bridges
import plan
from processes import DIES_WITH_US, Problem, children


class Node(bridges.Node):
    """Everything that belongs to one host."""

    def __init__(self, demo, name, url, mail_port):
        super().__init__(demo, name, url)
        self.prefix, self.level = DIES_WITH_US, None
        self.processes = demo.processes
        self.bin = os.path.join(demo.build, "bin")
        self.mail_port = mail_port
        self.delivered = os.path.join(demo.directory, name + ".delivered")
        self.workers = []
        self.totals = []

    def start_bridge(self):
        self.run(start_new_session=True)
        self.processes.adopt(f"bridge-{self.name}", self.process, self.log_file)

    def start_workers(self, binding, processes=None):
        command = [os.path.join(self.bin, "mailworker"), "--name", self.name,
                   "--directory", self.directory, "--binding", binding,
                   "--source", plan.source(self.name, binding),
                   "--sender", f"demo@{binding}.example", "--log", self.delivered,
                   "--processes", str(processes or plan.PROCESSES[binding]),
                   "--connections", str(plan.CONNECTIONS[binding]),
                   "--per-connection", "5", "--lifetime", "1500", "--wait", "300"]
        command += [f"{domain},{server.host},{server.address}:{self.mail_port},{weight}"
                    for domain, server, weight in plan.DEMAND[binding]]
        worker = self.processes.start(f"mailworker-{self.name}-{binding}", command,
                                      stdout=subprocess.PIPE, text=True)
        worker.binding = binding
        self.workers.append(worker)

    def start_all_workers(self):
        for binding in plan.BINDINGS:
            self.start_workers(binding)

    def ask_workers_to_stop(self, bindings=plan.DEMAND):
        """SIGTERM: each finishes the message at hand."""
        for worker in self.workers_of(bindings):
            # On a slow machine, it may not handle the signal yet. It does so before it starts its processes.
            while worker.poll() is None and not children(worker):
                time.sleep(0.05)
            worker.expected = True
            worker.send_signal(signal.SIGTERM)

    def workers_of(self, bindings):
        return [worker for worker in self.workers if worker.binding in bindings]

    def collect_workers(self, bindings=plan.DEMAND):
        """Wait for workers that were asked to stop, and keep what they counted."""
        for worker in self.workers_of(bindings):
            text, _ = worker.communicate(timeout=300)
            if not text:
                raise Problem(f"{worker.name} ended without a word (status {worker.returncode})"
                              f"{self.processes.complaints(worker)}")
            self.workers.remove(worker)
            self.totals.append({"name": worker.name, "binding": worker.binding,
                                "status": worker.returncode,
                                "complaints": self.processes.complaints(worker),
                                **json.loads(text)})
            self.processes.forget(worker)

    def some_workers(self, count):
        """So many worker processes of each binding: {binding: pids}."""
        return {worker.binding: children(worker)[:count] for worker in self.workers}

    def slots_of(self, pids):
        """Return how many slots these processes hold, by shmstat."""
        stat = self.stat()
        return sum(1 for slot in stat["slots"] if slot["pid"] in pids) if stat else 0

    def override(self, *arguments):
        """`slotshare override`; in force here afterwards if it lowers a limit."""
        status, out, errors = self.ask("override", "--wait", "0", *arguments)
        if status not in (0, 75):  # 75: not yet committed by all members
            raise Problem(f"slotshare override {' '.join(arguments)}: {out}{errors}")

    def kill_bridge(self):
        self.processes.kill(self.process)

    def kill_everything(self):
        """The host loses its power: bridge and workers are gone, and so is /run with the segment."""
        for worker in self.workers:
            self.processes.kill(worker)
        self.workers = []
        self.kill_bridge()
        self.reboot()
