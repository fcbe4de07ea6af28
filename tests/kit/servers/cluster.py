# SPDX-License-Identifier: MIT
"""Everything that runs: a DNS server, MX hosts, a witness, and the nodes."""

import hashlib
import json
import os
import random
import select
import ssl
import subprocess
import sys
import time

from kit import receiver
from kit import world
from kit.members import member_config

HERE = os.path.dirname(os.path.abspath(__file__))
PATIENCE = 60  # seconds until something that must happen counts as never happening
SESSION, DRAIN = 2, 5  # seconds; shorter than in operation, so that losses show in a minute


class Problem(Exception):
    """Something that ends the test; the text is for the user."""


def mixed(kinds, count):
    """So many of these, in an order that mixes them, the same one each time."""
    step = 37
    while len(kinds) % step == 0:
        step += 1
    return [kinds[i * step % len(kinds)] for i in range(count)]


class Cluster:
    """Nodes with queues, and the world that they deliver to."""

    resolver = "127.0.0.1"  # the address of the DNS server

    def __init__(self, options, where, plan, node):
        """plan: the module that says what is set up; node: the class of a host"""
        self.options, self.where, self.plan = options, where, plan
        self.helpers = []
        self.nodes = [node(n + 1, where, options) for n in range(plan.NODES)]
        self.names = [w.split(";")[0] for w in plan.watches()]
        self.report, self.unread = None, b""
        self.sent = {}
        self.arrived_file = os.path.join(where, "arrived")

    def log(self, text):
        print(f"{time.monotonic() - self.options.began:6.1f} s  {text}", flush=True)

    def helper(self, name, *command, **options):
        complaints = open(os.path.join(self.where, name + ".log"), "ab")
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                   stderr=complaints, **options)
        self.helpers.append(process)
        return process

    def ended(self, name, process):
        """@return what to report about a helper that has ended by itself. Its log is removed soon."""
        with open(os.path.join(self.where, name + ".log"), encoding="utf-8", errors="replace") as log:
            complaint = log.read().strip()[-1000:]
        return Problem(f"the {name} process ended with status {process.wait()}: {complaint or 'it wrote nothing'}")

    def make_certificate(self):
        """Make a certificate for all servers and their domains. Return the file that also has its key, and its SHA-256."""
        both, alone = (os.path.join(self.where, name) for name in ("tls.pem", "certificate.pem"))
        names = sorted({name for server in self.plan.SERVERS for name in (server.host, *server.domains)})
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj",
                        "/CN=mx", "-days", "2", "-addext", f"subjectAltName=DNS:{',DNS:'.join(names)}", "-keyout", both,
                        "-out", alone], check=True, stderr=subprocess.DEVNULL)
        with open(both, "a", encoding="ascii") as out, open(alone, encoding="ascii") as certificate:
            text = certificate.read()
            out.write(text)
        return both, hashlib.sha256(ssl.PEM_cert_to_DER_cert(text)).hexdigest()

    def start_world(self):
        arguments, table = [], self.plan.dns_table()
        if self.options.tls:
            file, digest = self.make_certificate()
            arguments = [file]
            table["tlsa"] = {f"_25._tcp.{server.host}": digest for server in self.plan.SERVERS}
        for name, command in (
                ("dns", [sys.executable, "-B", os.path.join(HERE, "..", "name_server.py"), self.resolver,
                         json.dumps(table)]),
                ("smtp", receiver.command(25, self.arrived_file, self.plan.SERVERS, *arguments,
                                          program=getattr(self.plan, "RECEIVER", None)))):
            process = self.helper(name, *command)
            if process.stdout.readline() != b"ready\n":
                raise self.ended(name, process)

    def start_witness(self, port: int = 25, interval_ms: int = 3) -> None:
        """Count connections as the receivers do."""
        self.report, self.unread = None, b""
        self.witness = self.helper("witness", os.path.join(self.options.build, "bin/demo-witness"),
                                   "--port", str(port), "--receivers", "--interval", str(interval_ms), *self.plan.watches())

    def stop_witness(self):
        self.run(0.3)
        self.witness.kill()
        self.witness.wait()
        self.helpers.remove(self.witness)

    # ---- time passing ----

    def tick(self):
        """Wait for the witness's next report, ten a second."""
        readable, _, _ = select.select([self.witness.stdout], [], [], 1.0)
        if readable:
            self.unread += os.read(self.witness.stdout.fileno(), 65536)
            *lines, self.unread = self.unread.split(b"\n")
            for line in lines:
                self.report = json.loads(line)
        if self.witness.poll() is not None:
            raise self.ended("witness", self.witness)

    def run(self, seconds):
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.tick()

    def until(self, what, condition, patience=PATIENCE):
        end = time.monotonic() + patience
        while not condition():
            self.tick()
            if time.monotonic() > end:
                raise Problem(f"never happened: {what}")

    def until_arrived(self, enough):
        """Wait until enough(messages that have arrived) is true. A machine can be slow, and a limit low, but some mail
        must arrive all the time. The longest pause is that of Postfix, which leaves some messages alone for a minute
        after a reload."""
        count, since = -1, 0.0
        while not enough(arrived := len(self.arrived()[0])):
            if arrived != count:
                count, since = arrived, time.monotonic()
            if time.monotonic() - since > 3 * PATIENCE:
                raise Problem(f"no mail arrives any more after {count} messages")
            self.run(0.1)

    def watch(self, name):
        """now, most since the last report, highest ever, looks that found more than the limit"""
        return self.report["watch"][self.names.index(name)]

    # ---- the nodes ----

    def configure(self, limits, native=""):
        """limits: text for slotshare; None: the mail server runs alone, with the settings `native`."""
        urls = {node.name: f"tcp://127.0.0.1:{7900 + node.number}" for node in self.nodes}
        for node in self.nodes:
            if limits is not None:
                node.bridge.write_config(member_config(node.name, urls, session=SESSION, drain=DRAIN) + limits)
            node.configure(limits, native)

    def start_bridges(self):
        for node in self.nodes:
            node.bridge.run()
        self.until("all nodes have a session", lambda: all(node.bridge.has_session() for node in self.nodes))
        for node in self.nodes:
            node.start_service()

    def fill_queues(self, total, mail=None, prefix=""):
        for node, part in zip(self.nodes, self.plan.SKEW):
            made = self.plan.messages(node.number, round(total * part), mail or self.plan.MAIL,
                                      prefix)
            node.queue(made)
            self.sent.update({identity: recipient.partition("@")[2]
                              for identity, _, recipient in made})

    def start_mail_servers(self):
        for node in self.nodes:
            node.start_mail_server()

    def arrived(self):
        """identity -> how often, and MX host -> the times of its messages, in seconds"""
        counts, hosts = {}, {}
        try:
            with open(self.arrived_file, encoding="ascii") as log:
                for line in log:
                    identity, host, _, at = line.split()
                    counts[identity] = counts.get(identity, 0) + 1
                    hosts.setdefault(host, []).append(float(at))
        except FileNotFoundError:
            pass
        return counts, hosts

    def queued(self):
        return sum(node.queued() for node in self.nodes)

    def await_delivery(self, patience):
        began = time.monotonic()
        looked = 0.0

        def done():
            nonlocal looked
            if time.monotonic() - looked < 0.2:
                return False
            looked = time.monotonic()
            return self.queued() == 0
        self.until("all queues are empty", done, patience)
        return time.monotonic() - began

    def kill_deliveries(self, count):
        """kill -9 of processes that have a connection open."""
        victims = [pid for node in self.nodes for pid in node.delivering()]
        random.shuffle(victims)
        world.kill_senders(victims[:count], self.witness)
        return len(victims[:count])

    def stop(self):
        for node in self.nodes:
            node.stop()

    def end(self):
        self.stop()
        for process in self.helpers:
            process.kill()
            process.wait()
