# SPDX-License-Identifier: MIT
"""What all mail servers of the comparison have in common.

A subclass has these methods, besides those for the queue commands that its sites use:

    fetch(cache, release)   return a directory with the unpacked server
    configure(**settings)   write the site's configuration
    turn_on()               add slotshare, as its manual says
    start(), queued()

Drawn sites also need stop(), restart(), restart_adapter() and drawn_settings().
"""

import base64
import math
import os
import re
import smtplib
import socket
import time

from kit.members import Bridge
from kit.namespaces import ENVIRONMENT
from kit.polling import poll
from kit.trials import fates

CONFIG = "/etc/slotshare/slotshare.ini"
SEGMENT = "/run/slotshare/slotshare.seg"
OUTPUT = "/var/log/output.log"
JOB = 'sendmail -odi -oi -f "$@" <"/run/$0"; sleep 2.$(($$ % 10)); pkill --ns $$ --nslist uts'


class MailServer:
    own = ()  # directories in which this machine may have the files of its own mail server
    logs = (OUTPUT,)
    compares_attempts = False  # whether a site also fails if a receiver is asked much more often
    deliverers = ()  # the names of the processes that deliver mail
    spool = ""  # the directory of its queue
    queue_id = ""  # a pattern for the id in the reply to a submission

    def __init__(self, host, options):
        self.host, self.options = host, options
        self.net = host.addresses[0].rpartition(".")[0]  # replaces {net} in a site's settings
        self.config_option = ["--config", CONFIG] if options.nodes == 1 else []  # in a cluster, the bridge reads it
        self.service = None
        as_its_user = host.command("setpriv", "--reuid=slotshare", "--regid=slotshare", "--init-groups")
        self.bridge = Bridge(CONFIG, host.path(OUTPUT), as_its_user, host.root, env=ENVIRONMENT, start_new_session=True)

    @staticmethod
    def install(root):
        """Do what the scripts of the server's packages would, once for all trials."""

    @staticmethod
    def version(_layer):
        """Return the name and version of the server in the files of the trials; empty if they are not known."""
        return ""

    def start_service(self):
        has_limits = os.path.exists(self.host.path(CONFIG))  # otherwise no segment comes, and the service's unit names no file
        self.service = self.host.start("slotshare-socket", "--group", "slotshare", *self.config_option * has_limits, log=OUTPUT)
        files = [self.host.path(path) for path in ("/run/slotshare/socket", *[SEGMENT] * has_limits)]
        poll(lambda: self.service.poll() is not None or all(map(os.path.exists, files)), math.inf, 0.1)

    def restart_service(self, meanwhile):
        """Stop slotshare-socket, run a script, and start it again."""
        self.service.terminate()
        self.service.wait()
        self.host.run("sh", "-ec", meanwhile)
        self.start_service()

    def is_ready(self):
        with self.host.network(), socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", 25)) == 0

    def submit(self, messages, port=25, login=""):
        """messages: (identity, sender, recipients). login: by XCLIENT, or with any password. Return their ids in the queue."""
        with self.host.network():
            client = smtplib.SMTP("127.0.0.1", port, local_hostname="client.example", timeout=self.options.patience)
        ids = []
        with client:
            client.ehlo()
            if login and client.has_extn("xclient"):
                client.docmd("XCLIENT", f"LOGIN={login}")
                client.ehlo()
            elif not login.isascii():  # smtplib cannot encode it
                client.docmd("AUTH PLAIN", base64.b64encode(f"\0{login}\0any".encode()).decode())
            elif login:
                client.login(login, "any")
            for identity, sender, recipients in messages:
                client.mail(sender)
                for recipient in recipients:
                    client.rcpt(recipient)
                found = re.search(self.queue_id, client.data(fates.text(identity, sender))[1].decode())
                ids.append(found and found[1])
        return ids

    def sendmail(self, messages, user=""):
        """As submit(), but as a local program of this user; by default of root."""
        as_user = ["setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups"] if user else []
        for identity, sender, recipients in messages:
            self.host.run(*as_user, "sendmail", "-oi", "-f", sender, *recipients, input=fates.text(identity, sender))
        return [None] * len(messages)

    def send_in_jobs(self, messages):
        """Start a job for each message. It waits for sendmail, works for a moment, and ends all processes that it has left, as
        systemd does with a unit. A namespace of its own marks them."""
        for identity, sender, recipients in messages:
            self.host.write(f"/run/{identity}", fates.text(identity, sender))
            self.host.start("unshare", "--uts", "sh", "-c", JOB, identity, sender, *recipients, log=OUTPUT)
            time.sleep(0.05)
        return [None] * len(messages)

    def identities_in_queue(self):
        """Look twice, because a message can be missed while it moves between two directories."""
        found = set()
        for _ in range(2):
            for folder, _, names in os.walk(self.host.path(self.spool)):
                for path in filter(os.path.isfile, (f"{folder}/{name}" for name in names)):
                    found.update(re.findall(r"<([\w-]+)@same-mail\.example>", self.host.read(path.removeprefix(self.host.root))))
        return found

    def files(self, *folders):
        return [name for folder in folders for _, _, names in os.walk(self.host.path(folder)) for name in names]

    def signal_service(self, number):
        if self.service:
            self.service.send_signal(number)

    def kill_slotshare(self):
        """Kill slotshare-socket, and start it again as systemd would."""
        if self.service:
            self.service.kill()
            self.service.wait()
            self.start_service()
