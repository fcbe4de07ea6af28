# SPDX-License-Identifier: MIT
"""One node of the cluster: a root directory, a bridge, and a sender that asks slotshare or Redis for leases."""

import os
import shutil
import subprocess
import sys
from typing import Any, Iterable

from kit.servers import overlay
from kit.servers.host import Host, write

PORT = 6379
SENDER = os.path.join(os.environ["SLOTSHARE_SOURCE"], "tests/kit/sender.py")


class Node(Host):
    """A host with the sender, and with slotshare-socket or a Redis server."""

    def __init__(self, number: int, where: str, plan: Any) -> None:
        super().__init__(number, where, plan)
        self.sender: Any = None
        self.service: Any = None
        self.lease: tuple[str, str, int] = ("", "", 0)
        overlay.make(self.folder, plan.unpacked, plan.build)
        os.makedirs(self.path("var/lib/slotshare"), exist_ok=True)

    def configure(self, limits: str | None = None, leases: int = 0) -> None:
        """limits: text for slotshare; None: so many leases, in the Redis server of the first node."""
        shutil.rmtree(self.path("mail"), ignore_errors=True)
        if limits:
            self.lease = (f"unix://{self.path('run/slotshare/redis')}",
                          f"slotshare binding=leases host={self.plan.receiver.host}", 100000)
        else:
            self.lease = (f"redis://127.0.0.1:{PORT}", "leases", leases)

    def start_service(self) -> None:
        self.service = self.inside("/usr/bin/slotshare-socket", "--redis", "/run/slotshare/redis")

    def start_redis(self) -> None:
        self.service = self.inside("/usr/bin/redis-server", "--bind", "127.0.0.1", "--port", str(PORT), "--save", "")

    def queue(self, messages: Iterable[tuple[str, str, str]]) -> None:
        for identity, _, recipient in messages:
            write(self.path("mail", recipient), f"Message-ID: <{identity}@test.example>\r\n\r\nHello.\r\n")

    def start_mail_server(self) -> None:
        command = [sys.executable, "-B", SENDER, *map(str, self.lease), self.plan.receiver.address, self.path("mail"), "20"]
        self.sender = subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=self.errors())

    def queued(self) -> int:
        return len(os.listdir(self.path("mail")))

    def own(self) -> list[Any]:
        return [p for p in (self.sender, self.service) if p]

    def stop(self) -> None:
        super().stop()
        self.sender = self.service = None
