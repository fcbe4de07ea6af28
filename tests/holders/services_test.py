#!/usr/bin/env python3
# SPDX-License-Identifier: MIT
"""The contract, for the processes that hold slots for others: the watcher, the socket service, and the gate in both modes."""
import itertools
import os
import socket

import contract
from contract import BUILD, WAIT_S, Sender, eventually

numbers = itertools.count(1)


class ServiceSender(Sender):
    """It asks on a Unix socket, which it opens for each connection."""

    def dial(self, name, kind):
        self.service = self.host.stack.enter_context(socket.socket(socket.AF_UNIX, kind))
        eventually("it listens", lambda: self.service.connect_ex(os.path.join(self.host.folder, name)) == 0)
        self.service.settimeout(2 * WAIT_S)

    def ask(self, request):
        self.service.send(request.encode())
        return self.service.recv(999).decode()

    def tell_closed(self):
        self.service.close()


class Shim(ServiceSender):
    @staticmethod
    def start_holder(host):
        settings = f"slotshare_environment = {{SLOTSHARE_PRELOAD=wait={WAIT_S},directory={host.folder}}}"
        host.shell(f"""cd {host.folder}; mkdir slotshare
            printf '#!/bin/sh\\n[ "$1" = -Mx ] && echo smtp unix - - y - 100 smtp || echo "{settings}"\\n' >postconf
            printf '#!/bin/sh\\n' >postqueue; chmod +x postconf postqueue
            {BUILD}/libexec/slotshare/slotshare-watcher {host.folder} >>log 2>&1""")

    def may(self, step):
        if step != "connect":
            return step == "data" or self.ask("send 1") == "y"

        number, route = next(numbers), f"to.{self.name} 10:{self.name}"
        self.dial("slotshare/socket", socket.SOCK_SEQPACKET)
        self.service.send(f"job 1 smtp A{number} 0 1".encode())
        assert self.ask(f"turn {route}") == "y"
        return self.ask(f"connect {number} {socket.gethostbyname(self.name)} 25 {route}") in ("y", "r")

    def tell_reply(self, reply):
        if reply[0] in "45":
            self.service.send(f"reply {reply}".encode())


class SocketClient(ServiceSender):
    @staticmethod
    def start_holder(host):
        host.start("slotshare-socket", "--socket", os.path.join(host.folder, "socket"))

    def may(self, step):
        if step == "connect":
            self.dial("socket", socket.SOCK_STREAM)
            self.answer = self.ask(f"take host={self.name} attempt wait={self.wait_s}\n")
        elif step == "mail" and "due=" in self.answer:
            self.answer = self.ask("send\n")
        assert self.answer.startswith(("ok", "full")), self.answer
        return self.answer.startswith("ok")

    def tell_reply(self, reply):
        if reply[0] in "45":
            assert self.ask(f"report reply={reply}\n") == "ok\n"


class BehindGate(Sender):
    @staticmethod
    def start_holder(host):
        host.gate("--wait", str(WAIT_S), idle=False)


class BehindRelay(Sender):
    @staticmethod
    def start_holder(host):
        host.gate("--wait", str(WAIT_S), "--relay")  # with its default --idle, it would end a sender that stalls for a second


class Watcher(contract.Contract):
    kind = Shim


class Socket(contract.Contract):
    kind = SocketClient


class Gate(contract.Contract):
    kind = BehindGate


class Relay(contract.Contract):
    kind = BehindRelay


if __name__ == "__main__":
    contract.main()
