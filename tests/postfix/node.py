# SPDX-License-Identifier: MIT
"""One node of the cluster: a root directory, a bridge, a Postfix with Debian's own configuration."""

import contextlib
import hashlib
import os
import re
import shutil
import signal
import smtplib
import socket
import ssl
import subprocess
import time

import overlay
import plan as plans
import root
import world
from cluster import node_config
from host import Host, write
from unpack import Missing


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
    "transport_maps": inline(plans.TRANSPORTS),
    "unused": "and postconf warns of it each time",
}
# So that a killed process does not stop the test for a minute, nor its message for 5 minutes.
IMPATIENT = {"minimal_backoff_time": "2s", "maximal_backoff_time": "4s", "queue_run_delay": "2s",
             "service_throttle_time": "1s"}


class Node(Host):
    """A host with Postfix."""

    bridge_program, config = "/usr/sbin/slotshare-bridge", "/etc/slotshare/slotshare.ini"

    def __init__(self, number, where, plan):
        super().__init__(number, where, plan)
        self.address = f"127.0.0.{number + 1}"
        self.programs = ("smtp", *sorted(set(os.listdir(
            os.path.join(plan.unpacked, "usr/lib/postfix/sbin"))) - {"smtp"}))
        root.make(self.folder, plan.unpacked, plan.build, plan.container)

    def install(self, build):
        """Install another build, as its packages would."""
        overlay.install(self.path("next"), build)
        overlay.replace_files(self.path("next"), self.folder)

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

    def tls_policies(self):
        """Return what Postfix requires of each domain's host. The certificate's file is that of the test."""
        if not self.plan.tls:
            return {}
        shutil.copy(self.path("../certificate.pem"), self.path("etc/postfix"))
        with open(self.path("etc/postfix/certificate.pem"), encoding="ascii") as file:
            digest = hashlib.sha256(ssl.PEM_cert_to_DER_cert(file.read())).hexdigest()
        levels = {level: level for level in plans.TLS_LEVELS} | {
            "fingerprint": "fingerprint match=" + ":".join(re.findall("..", digest))}
        return {f"{name}.{plans.SHUT.host.partition('.')[2]}": level for name, level in levels.items()}

    def configure(self, limits=None, members=(), _native=""):
        """limits: text for slotshare; None: there will be no segment."""
        v4, v6 = plans.source(self.number)
        settings = {**SETTINGS, **IMPATIENT, "myhostname": f"{self.name}.test.example",
                    "smtp_bind_address": v4,
                    "smtp_bind_address6": v6,
                    "smtp_tls_security_level": "may",
                    "smtp_tls_policy_maps": inline({**dict.fromkeys(plans.PLAIN, "none"), **self.tls_policies()}),
                    "smtp_tls_CAfile": "/etc/postfix/certificate.pem", "smtp_tls_fingerprint_digest": "sha256",
                    "smtp_dns_support_level": "dnssec"}
        self.run("postconf", "-e", *(f"{name}={value}" for name, value in settings.items()))
        self.run("postconf", "-MX", "smtp/inet")
        listen = f"{self.address}:smtp"
        self.run("postconf", "-M", f"{listen}/inet={listen} inet n - y - - smtpd",
                 "bulk/unix=bulk unix - - y - - smtp", "single/unix=single unix - - y - 1 smtp",
                 "tlsproxy/unix=tlsproxy unix - - y - 0 tlsproxy",
                 "smtps/unix=smtps unix - - y - - smtp -o smtp_tls_wrappermode=yes -o smtp_tls_security_level=encrypt")
        if limits is not None:
            write(self.path(self.config[1:]), node_config(self.name, members, limits))
        self.run("slotshare", "postfix", "on", *self.plan.on_options)

    def route(self, tables):
        """Set the operator's own routing. {}: as it was."""
        self.run("postconf", "-X", *plans.OWN_ROUTES)
        self.run("postconf", "-e", f"transport_maps={SETTINGS['transport_maps']}",
                 *(f"{name}={inline(table)}" for name, table in tables.items()))
        if tables:
            self.run("postconf", "-M", "own-address/unix=own-address unix - - y - - smtp "
                     f"-o smtp_bind_address={plans.OWN_ADDRESS}")
        else:
            self.run("postconf", "-MX", "own-address/unix")

    def kill_watcher(self):
        """Not its keeper, which has the same program."""
        for pid in self.pids("slotshare-watcher"):
            with contextlib.suppress(OSError), open(f"/proc/{pid}/comm", encoding="ascii") as name:
                if name.read() != "slotshare-keep\n":
                    os.kill(pid, signal.SIGKILL)

    def stop(self):
        self.kill_mail_server()
        self.kill_programs("slotshare-watcher")
        super().stop()

    def own_limit(self, domain, limit):
        """What operators do without slotshare. Exact only without kept connections."""
        self.run("postconf", "-M", f"own/unix=own unix - - y - {limit} smtp "
                 "-o smtp_connection_cache_on_demand=no")
        self.run("postconf", "-e", f"own_destination_concurrency_limit={limit}", "transport_maps="
                 + inline({**plans.TRANSPORTS, domain: "own:"}))

    def no_own_limit(self):
        self.run("postconf", "-MX", "own/unix")
        self.run("postconf", "-X", "own_destination_concurrency_limit")
        self.run("postconf", "-e", f"transport_maps={SETTINGS['transport_maps']}")

    def be_patient(self):
        """Have Postfix put off mail for the usual 5 minutes and more."""
        self.run("postconf", "-X", *IMPATIENT)
        self.restart()

    def restart(self):
        masters = self.pids("master")
        self.run("postfix", "abort")  # as stop, without a pause
        while not all(map(world.gone, masters)):
            time.sleep(0.01)  # it can still have its lock
        self.run("postfix", "start")

    def complaints(self):
        """What `slotshare postfix check` finds wrong."""
        done = subprocess.run(["chroot", self.folder, "slotshare", "postfix", "check"],
                              stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8",
                              check=False)
        return re.sub("(?m)^advice: .*\n", "", done.stdout + done.stderr) if done.returncode else ""

    def start_service(self):
        """Nothing but the bridge."""

    def queue(self, messages):
        """Put messages into the queue, where they are held."""
        if not self.pids("master"):
            self.run("postfix", "start")
        with smtplib.SMTP(self.address, 25, timeout=60) as server:
            for identity, sender, recipient in messages:
                particular = recipient.partition("@")[2] in plans.SHUT.domains
                subject = "\N{SNOWMAN}" if particular else identity
                text = (f"Message-ID: <{identity}@test.example>\r\nFrom: <{sender}>\r\nTo: <{recipient}>\r\n"
                        f"Subject: {subject}\r\n\r\nHello.\r\n")
                server.sendmail(sender, [recipient], text.encode(), ["SMTPUTF8"] if particular else [])

    def start_mail_server(self):
        """Let the mail go."""
        self.run("postsuper", "-H", "ALL")
        self.run("postqueue", "-f")

    def scan_queue(self):
        """Have Postfix look at all messages now: those that were in delivery at a reload it leaves
        alone for a minute."""
        with socket.socket(socket.AF_UNIX) as manager:
            manager.connect(self.path("var/spool/postfix/public/qmgr"))
            manager.sendall(b"AID")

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
