#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""The contract, for programs that hold their own slots: with smtp.h, with slotshare.smtp, and with the preloaded library."""
import subprocess
import sys

from kit.paths import BUILD, PYTHON_ADAPTER, SOURCE
import contract
from contract import LOGIN, Sender

PROGRAM = (sys.executable, "-BS", SOURCE / "tests/adapters/holders/program.py")


class Process(Sender):
    """It has a child, which answers each line with True or False."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.child = self.host.start(*self.command(), stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def ask(self, line):
        print(line, file=self.child.stdin, flush=True)
        return {"True\n": True, "False\n": False}[self.child.stdout.readline()]


class Steps(Process):
    tell_reply = Process.ask

    def may(self, step):
        return self.ask(f"{step} {self.recipients}")

    def command(self):
        return f"{BUILD}/tests/smtp_steps", self.name, str(self.wait_s), LOGIN

    def tell_closed(self):
        self.ask("closed")


class Program(Process):
    """The child has the connection."""

    def connect(self):
        return self.ask("connect")

    def start_tls(self, certificate):
        return self.ask(f"starttls {certificate}")

    def send(self):
        return self.ask(f"send {self.recipients}")

    def close(self):
        self.ask("close")


class WithModule(Program):
    def command(self):
        return "env", f"LD_LIBRARY_PATH={BUILD}/lib", f"PYTHONPATH={PYTHON_ADAPTER}", *PROGRAM, self.name, str(self.wait_s), LOGIN


class Preloaded(Program):
    def command(self):
        settings = f"wait={self.wait_s},directory={self.host.folder}"
        return "env", f"LD_PRELOAD={BUILD}/lib/libslotshare-preload.so", f"SLOTSHARE_PRELOAD={settings}", *PROGRAM, self.name


class C(contract.Contract):
    kind, waits_out_a_pause = Steps, True

    def test_a_pause_that_ends_within_the_wait(self):
        self.prepare(contract.limit(2), "override", "set", "--host", contract.MX, "0", "--for", "1h")
        delivery = self.threads.submit(self.sender().deliver)
        contract.eventually("it waits", lambda: self.counter()["waiting"] == 1)
        self.host.shell(f"slotshare override clear --host {contract.MX}")
        self.assertTrue(delivery.result())

    def test_a_rate_that_another_host_has_used_up(self):
        """This host has no share, and so cannot know when it may send. It waits all the same."""
        first, second, _ = self.start_three_members(contract.limit(3) + "message_rate = 1/5\n")
        for host in (first, second, first):
            self.assertTrue(self.kind(host, contract.MX, contract.WAIT_S).deliver())
            contract.eventually("all know of it", lambda: self.counter()["cluster_in_use"] == 0)


class Python(C):
    kind = WithModule


class Preload(contract.Contract):
    kind, counts_connection_as_message = Preloaded, True
    sees_inside_tls = knows_senders = reports_outcomes = False
    says_of_senders = "The preloaded library names none"
    pauses_open_connections = False


if __name__ == "__main__":
    contract.main()
