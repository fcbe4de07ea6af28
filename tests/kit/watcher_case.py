# SPDX-License-Identifier: MIT
"""The real watcher without Postfix: postconf and postqueue have stand-ins, and the test plays the shim."""
import json
import os
import signal
import socket
import subprocess
import time

from kit.support import BUILD, CLUSTER_SEGMENT, PATIENCE, SIZES, Case, eventually, gone

WATCHER = os.path.join(BUILD, "libexec", "slotshare", "slotshare-watcher")
MX, COUNTER = "mx.example", "host:mx.example"
MASTER = ("smtp unix - - y - 8 smtp\nslow unix - - y - - smtp\nbulk unix - - y - - smtp -o smtp_bind_address=192.0.2.1\n")


def refusal(service="smtp", domain="a.example", host=MX):
    return f"connect to {host}[192.0.2.1]:25: slotshare: no slot <{service} {domain} {host}>"


class WatcherCase(Case):
    def begin(self, limits, settings="wait=600000", deferred=(), main_cf="", shared="", share=1):
        """No job gives up during a test, unless its settings say so. deferred: see list_queue(); shared: a counter of which
        this host has that share, as a member of a cluster"""
        if shared:
            members = "".join(f"member mta{n} = tcp://192.0.2.{n}:4802\n" for n in (1, 2, 3))
            config = self.config(f"[node]\nname = mta1\n{SIZES}[cluster]\nreplicate = outbound_domains\ntls = off\n"
                                 f"insecure = yes\n{members}{limits}")
            self.start(CLUSTER_SEGMENT, config, self.folder, shared, str(share), stdin=subprocess.PIPE,
                       stdout=subprocess.PIPE).stdout.readline()
        else:
            self.make_segment(f"[node]\n{SIZES}{limits}")
        self.server = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(self.server.close)
        self.server.settimeout(PATIENCE)
        self.port = self.server.getsockname()[1]
        self.write("master", MASTER)
        self.write("main", main_cf +  # the first line of a name wins
                           f"slotshare_environment = {{SLOTSHARE_PRELOAD={settings},port={self.port},directory={self.folder}}}\n"
                           "default_process_limit = 100\nsmtp_connection_cache_time_limit = 1h\nsmtp_destination_recipient_limit = 3\n"
                           "connection_cache_ttl_limit = 1h\n")
        self.list_queue(deferred)
        for name, text in (("postconf", '[ "$1" = -Mx ] && cat master || cat main'),
                           ("postqueue", '[ "$1" = -j ] && cat listing && echo >>listed || echo "$2" >>retried')):
            os.chmod(self.write(name, f"#!/bin/sh\n{text}\n"), 0o755)
        self.write("retried", "")
        self.write("listed", "")
        os.mkdir(self.path("slotshare"))
        self.start_watcher()

    def list_queue(self, messages, age_s=0):
        """messages: (queue ID, the reason of each recipient), oldest first. An ID can begin with "QUEUE/"."""
        lines = [{"queue_name": name.rpartition("/")[0] or "deferred", "queue_id": name.rpartition("/")[2], "sender": "a@b",
                  "arrival_time": int(time.time()) - age_s - len(messages) + n,
                  "recipients": [{"delay_reason": reason} for reason in reasons]} for n, (name, *reasons) in enumerate(messages)]
        os.rename(self.write("listing.new", "".join(f"{json.dumps(line)}\n" for line in lines)), self.path("listing"))

    def start_watcher(self):
        self.assertEqual(self.call(WATCHER, self.folder, cwd=self.folder)[0], 0)
        self.assertEqual(self.ask(self.dial(), "status"), "y")
        self.watcher = eventually("the watcher has the segment", lambda: [
            owner["pid"] for owner in self.json("--idle")["owners"] if owner["process"] == "slotshare-watch" and not gone(owner["pid"])])[0]
        self.addCleanup(lambda pid=self.watcher: gone(pid) or os.kill(pid, signal.SIGKILL))

    def dial(self):
        client = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.addCleanup(client.close)
        client.settimeout(PATIENCE)
        client.connect(self.path("slotshare/socket"))
        return client

    @staticmethod
    def ask(client, request):
        client.send(request.encode())
        return client.recv(9000).decode()

    @staticmethod
    def verdict(client):
        """Return the next answer, without the note that limits depend on senders."""
        answer = client.recv(9000).decode()
        return client.recv(9000).decode() if answer.startswith("s") else answer

    def await_listings(self, count):
        """After three, the watcher has read the present queue, and has had time to retry its mail."""
        wanted = os.path.getsize(self.path("listed")) + count
        eventually("it has listed the queue", lambda: os.path.getsize(self.path("listed")) >= wanted)

    def retried(self):
        with open(self.path("retried"), encoding="ascii") as file:
            return file.read().split()
