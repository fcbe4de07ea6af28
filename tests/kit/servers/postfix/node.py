# SPDX-License-Identifier: MIT
"""One node of a measured cluster: a root directory, a bridge, a Postfix with Debian's own configuration."""

import os
import shutil
import smtplib
import subprocess
import time

from kit.servers import overlay
from kit.servers.host import Host
from kit.trials.server_postfix import Postfix
from kit.servers.unpack import Missing


def inline(pairs):
    """A lookup table in the configuration itself."""
    return "inline:{ %s }" % ", ".join("{ %s = %s }" % pair for pair in pairs.items())


# Besides what the operator types: addresses of a test, and mail that waits until all of it is there.
SETTINGS = {
    "compatibility_level": "2",
    "maillog_file": "/var/log/postfix.log",
    "inet_interfaces": "loopback-only",
    "inet_protocols": "all",
    "mydestination": "",
    "mynetworks": "127.0.0.0/8",
    "smtpd_client_restrictions": "check_client_access static:HOLD",
    "smtpd_relay_restrictions": "permit_mynetworks, reject",
    "smtp_tls_security_level": "may",
    "smtp_dns_support_level": "dnssec",
}
# So that a killed process does not stop the test for a minute, nor its message for 5 minutes.
IMPATIENT = {"minimal_backoff_time": "2s", "maximal_backoff_time": "4s", "queue_run_delay": "2s",
             "service_throttle_time": "1s"}


class Node(Host):
    """A host with Postfix."""

    def __init__(self, number, where, plan):
        super().__init__(number, where, plan)
        self.address = f"127.0.0.{number + 1}"
        self.programs = ("smtp", *sorted(set(os.listdir(
            os.path.join(plan.unpacked, "usr/lib/postfix/sbin"))) - {"smtp"}))
        overlay.make(self.folder, plan.unpacked, plan.build, Postfix.own)
        overlay.add_user(self.folder)
        Postfix.install(self.folder)
        shutil.copy(self.path("usr/share/postfix/main.cf.debian"), self.path("etc/postfix/main.cf"))
        self.run("install", "-d", "-o", "slotshare", "-g", "slotshare", "-m", "2770", "/run/slotshare")
        self.run("chown", "root:", "/var/lib/slotshare")  # here, the bridge runs as root

    def run(self, *command):
        """Run a command here that must succeed. Returns what it printed."""
        done = subprocess.run(["chroot", self.folder, *command], stdin=subprocess.DEVNULL,
                              capture_output=True, encoding="utf-8", errors="replace", check=False)
        if done.returncode != 0:
            raise Missing(f"{self.name}: {' '.join(command)}: {done.stdout}{done.stderr}")
        # Postfix's programs wait for a second or two before they read a file that is newer.
        old = time.time() - 10
        os.utime(self.path("etc/postfix/main.cf"), (old, old))
        return done.stdout

    def configure(self, _limits=None, _native=""):
        """Postfix has the same configuration with and without limits. Without them, there will be no segment."""
        settings = {**SETTINGS, **IMPATIENT, "myhostname": f"{self.name}.test.example",
                    "smtp_bind_address": f"198.19.{self.number}.1"}
        self.run("postconf", "-e", *(f"{name}={value}" for name, value in settings.items()))
        self.run("postconf", "-MX", "smtp/inet")
        listen = f"{self.address}:smtp"
        self.run("postconf", "-M", f"{listen}/inet={listen} inet n - y - - smtpd",
                 "tlsproxy/unix=tlsproxy unix - - y - 0 tlsproxy")
        self.run("slotshare", "postfix", "on")

    def stop(self):
        self.kill_mail_server()
        self.kill_programs("slotshare-watcher")
        super().stop()

    def own_limit(self, domain, limit):
        """What operators do without slotshare. Exact only without kept connections."""
        self.run("postconf", "-M", f"own/unix=own unix - - y - {limit} smtp "
                 "-o smtp_connection_cache_on_demand=no")
        self.run("postconf", "-e", f"own_destination_concurrency_limit={limit}", "transport_maps="
                 + inline({domain: "own:"}))

    def start_service(self):
        """Nothing but the bridge."""

    def queue(self, messages):
        """Put messages into the queue, where they are held."""
        if not self.pids("master"):
            self.run("postfix", "start")
        with smtplib.SMTP(self.address, 25, timeout=60) as server:
            for identity, sender, recipient in messages:
                server.sendmail(sender, [recipient], f"Message-ID: <{identity}@test.example>\r\nFrom: <{sender}>\r\n"
                                f"To: <{recipient}>\r\nSubject: {identity}\r\n\r\nHello.\r\n")

    def start_mail_server(self):
        """Let the mail go."""
        self.run("postsuper", "-H", "ALL")
        self.run("postqueue", "-f")

    def queued(self):
        spool = self.path("var/spool/postfix")
        return sum(len(files) for queue in ("maildrop", "incoming", "active", "deferred", "hold")
                   for _, _, files in os.walk(os.path.join(spool, queue)))

    def log(self):
        try:
            with open(self.path("var/log/postfix.log"), encoding="utf-8", errors="replace") as text:
                return text.read()
        except FileNotFoundError:
            return ""
