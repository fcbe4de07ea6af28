# SPDX-License-Identifier: MIT
"""One node of the cluster: a root directory, a bridge, and a Haraka from npm."""

import os
import shutil
import smtplib
import time
from typing import Any, Iterable

from kit.servers import overlay
from kit.servers.host import Host, write
from kit.servers.unpack import Missing, run

PLUGIN = "tools/adapters/haraka-plugin-slotshare"
# Accept all mail, and deliver nothing before the file "go" is there.
TEST_PLUGIN = """\
const go = () => require('fs').existsSync('/haraka/go');
exports.hook_connect = (next, connection) => { connection.relaying = true; next(); };
exports.hook_rcpt = (next) => next(OK);
exports.hook_get_mx = (next) => {
    const timer = setInterval(() => { if (go()) { clearInterval(timer); next(); } }, 20);
};
"""


def install(cache: str) -> str:
    """Download Haraka with npm, once. Return the folder that has its node_modules."""
    if os.path.exists(os.path.join(cache, "node_modules", "Haraka")):
        return cache
    if not shutil.which("npm"):
        raise Missing("npm is not installed")
    os.makedirs(cache, exist_ok=True)
    status, text = run("npm", "install", "--prefix", cache, "--no-audit", "--no-fund", "Haraka@3")
    if status != 0:
        raise Missing(f"npm cannot install Haraka: {text[-300:]}")
    return cache


class Node(Host):
    """A host with Haraka."""

    programs = ("node",)

    def __init__(self, number: int, where: str, plan: Any) -> None:
        super().__init__(number, where, plan)
        self.address = f"127.0.0.{number + 1}"
        self.haraka: Any = None
        self.service: Any = None
        overlay.make(self.folder, plan.unpacked, plan.build)
        os.makedirs(self.path("var/lib/slotshare"), exist_ok=True)

    def configure(self, limits: str | None = None, concurrency: int | None = None) -> None:
        """limits: text for slotshare; None: Haraka alone, with so many deliveries at once."""
        shutil.rmtree(self.path("haraka"), ignore_errors=True)
        modules = self.path("haraka/node_modules")
        os.makedirs(modules)
        shutil.copytree(os.path.join(self.plan.source_folder, PLUGIN), os.path.join(modules, "haraka-plugin-slotshare"))
        for name, text in {
                "config/me": f"{self.name}.example\n", "config/log.ini": "[main]\nlevel=notice\n",
                "config/plugin_timeout": "0\n", "config/plugins": "test\n" + ("slotshare\n" if limits else ""),
                "config/smtp.ini": f"listen={self.address}:2525\nnodes=0\n",
                "config/outbound.ini": f"concurrency_max={concurrency or 100}\nenable_tls={str(self.plan.tls).lower()}\n"
                                       "temp_fail_intervals=5s*50\n",
                "plugins/test.js": TEST_PLUGIN}.items():
            write(self.path("haraka", name), text)
        shutil.copy(self.path("node_modules/Haraka/config/connection.ini"), self.path("haraka/config"))

    def start_service(self) -> None:
        self.service = self.inside("/usr/bin/slotshare-socket")

    def queue(self, messages: Iterable[tuple[str, str, str]]) -> None:
        """Start Haraka, and put messages into its queue, where they wait."""
        self.haraka = self.inside("node", "/node_modules/Haraka/bin/haraka", "-c", "/haraka", stdout=self.errors())
        with self.connect() as server:
            for identity, sender, recipient in messages:
                server.sendmail(sender, [recipient], f"Message-ID: <{identity}@test.example>\r\n\r\nHello.\r\n")

    def connect(self) -> smtplib.SMTP:
        """Connect as soon as Haraka listens."""
        while True:
            try:
                return smtplib.SMTP(self.address, 2525, timeout=60)
            except OSError as problem:
                if self.haraka.poll() is not None:
                    raise Missing(f"Haraka ended with status {self.haraka.returncode}") from problem
                time.sleep(0.1)

    def start_mail_server(self) -> None:
        """Let the mail go."""
        write(self.path("haraka/go"), "")

    def queued(self) -> int:
        return sum(len(files) for _, _, files in os.walk(self.path("haraka/queue")))

    def own(self) -> list[Any]:
        return [p for p in (self.haraka, self.service) if p]

    def stop(self) -> None:
        super().stop()
        self.haraka = self.service = None
