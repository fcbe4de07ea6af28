# SPDX-License-Identifier: MIT
"""Debian's Postfix, with Debian's master.cf and so in a chroot."""

import glob
import math
import os
import shutil
import signal
import time

from kit.namespaces import Failed, shell
from kit.polling import poll
from kit.servers import packages
from kit.trials.mail_server import OUTPUT, MailServer

MAIN_CF = {
    "compatibility_level": "2",
    "myhostname": "mta.sender.example",
    "maillog_file": "/var/log/postfix.log",
    "inet_interfaces": "loopback-only",
    "mydestination": "",
    "mynetworks": "127.0.0.0/8",
    "alias_maps": "",
    "in_flow_delay": "0",
    "smtpd_peername_lookup": "no",
    "smtpd_relay_restrictions": "permit_mynetworks, reject",
    "smtp_bind_address": "0.0.0.0",
    "smtp_bind_address6": "::",
    "smtp_tls_security_level": "may",
    "smtp_tls_CAfile": "/etc/same-mail/receiver.crt",
}
QUICK_RETRIES = {"minimal_backoff_time": "2s", "maximal_backoff_time": "4s", "queue_run_delay": "2s",
                 "service_throttle_time": "1s", "transport_retry_time": "2s"}
SASL = {"smtp_sasl_auth_enable": "yes", "smtp_sasl_security_options": "noanonymous"}
TRACE = "/var/log/trace"
QUEUES = ("maildrop", "incoming", "active", "deferred", "hold")


def table(pairs):
    return "inline:{ " + ", ".join(f"{{ {key} = {value} }}" for key, value in pairs.items()) + " }"


class Postfix(MailServer):
    own = ("etc/postfix", "var/spool/postfix", "var/lib/postfix")
    logs = ("/var/log/postfix.log", OUTPUT)
    compares_attempts = True
    deliverers = ("smtp",)
    spool = "/var/spool/postfix"
    queue_id = r"queued as (\w+)"

    @staticmethod
    def fetch(cache, release):
        return packages.debian(cache, release, "usr/sbin/postfix", "postfix", "libsasl2-modules")

    @staticmethod
    def version(layer):
        return f"Postfix {packages.version(layer, 'postfix')}"

    @staticmethod
    def install(root):
        shell(f"""chroot '{root}' sh -ec '
            getent group postdrop || groupadd --system postdrop
            getent passwd postfix || useradd --system --user-group --home-dir /var/spool/postfix postfix
            chgrp postdrop /usr/sbin/postdrop /usr/sbin/postqueue
            chmod 2555 /usr/sbin/postdrop /usr/sbin/postqueue
            cd /etc/postfix
            cp /usr/share/postfix/master.cf.dist master.cf
            cp master.cf master.cf.proto
            echo "compatibility_level = 2" | tee main.cf >main.cf.proto
            touch dynamicmaps.cf
            touch -d "1 minute ago" *.cf
            install -d -o postfix -g postfix /var/lib/postfix
            mkdir -p /var/spool/postfix
            postfix post-install create-missing'""")

    def run(self, *command, **options):
        self.age_configuration()
        return self.host.run(*command, **options)

    def age_configuration(self):
        """Postfix's programs sleep before they read a file that was changed within the last second. An older one is
        left alone, because the watcher reads a file only when nothing has touched it for a while."""
        for path in glob.glob(self.host.path("/etc/postfix*/m*.cf")):
            if os.stat(path).st_mtime > time.time() - 5:
                os.utime(path, (time.time() - 10,) * 2)

    def configure(self, relay="", logins=None, quick_retries=False, connect_timeout=0, tls_reuse=False, services=(),
                  on=(), instance=False, container=False, **main_cf):
        """relay: HOST:PORT; logins: {sender: password}; services: lines of master.cf; on: options of `slotshare postfix
        on`; instance: add a second instance that listens on port 26; container: /run is no file system of its own. In all
        values, {net} is the host's /24."""
        settings = {**MAIN_CF, **(QUICK_RETRIES if quick_retries else {}), **main_cf}
        if container:
            self.host.run("sh", "-ec", "umount /run; rm -rf /run/*")
        if relay:
            settings["relayhost"] = "[{}]:{}".format(*relay.split(":"))
        if logins:
            settings |= {**SASL, "smtp_sender_dependent_authentication": "yes",
                         "smtp_sasl_password_maps": table({login: f"{login}:{word}" for login, word in logins.items()})}
        if connect_timeout:
            settings["smtp_connect_timeout"] = f"{connect_timeout}s"
        if tls_reuse:
            settings["smtp_tls_connection_reuse"] = "yes"
            services = [*services, "tlsproxy unix - - y - 0 tlsproxy"]
        self.on = [*on, *self.options.on]
        self.host.write("/etc/postfix/main.cf",
                        "".join(f"{name} = {value}\n" for name, value in settings.items()).replace("{net}", self.net))
        self.host.write("/etc/postfix/master.cf", "".join(f"{line}\n" for line in services).replace("{net}", self.net), "a")
        if instance:
            self.add_instance()
        for spool in glob.glob(self.host.path("/var/spool/postfix*")):
            os.makedirs(f"{spool}/etc", exist_ok=True)
            for name in ("resolv.conf", "hosts", "nsswitch.conf", "services"):
                shutil.copy(self.host.path(f"/etc/{name}"), f"{spool}/etc")

    @staticmethod
    def drawn_settings(queue, hosts, login, password):
        """Return the settings for a drawn site, in which these hosts ask for a login."""
        passwords = table({name: f"{login}:{password}" for name in hosts})
        return {"tls_reuse": queue == "reuses TLS", **({**SASL, "smtp_sasl_password_maps": passwords} if hosts else {})}

    def add_instance(self):
        main_cf = self.host.read("/etc/postfix/main.cf")
        self.run("postmulti", "-e", "init")
        self.run("postmulti", "-I", "postfix-b", "-e", "create")
        self.host.write("/etc/postfix-b/main.cf", main_cf + "queue_directory = /var/spool/postfix-b\n"
                        "data_directory = /var/lib/postfix-b\nmulti_instance_name = postfix-b\nmulti_instance_enable = yes\n")
        self.host.write("/etc/postfix-b/master.cf",
                        self.host.read("/etc/postfix/master.cf").replace("\nsmtp      inet", "\n26        inet"))

    def turn_on(self):
        self.host.write(OUTPUT, self.run("slotshare", "postfix", "on", *self.on), "a")

    def start(self):
        self.run("postfix", "start")

    def queued(self):
        spools = [path.removeprefix(self.host.root) for path in glob.glob(self.host.path("/var/spool/postfix*"))]
        return len(self.files(*(f"{spool}/{queue}" for spool in spools for queue in QUEUES)))

    def flush(self):
        self.run("postqueue", "-f", check=False)  # fails while the queue manager restarts

    def reload(self):
        self.run("postfix", "reload")

    def stop(self):
        self.run("postfix", "stop")

    def restart(self):
        self.stop()
        self.start()

    def trace(self, daemon, *options):
        """Run strace on a daemon and on the processes that it starts from now on. Return when it is attached."""
        pid = min(self.host.processes(lambda name: name == daemon))
        tracer = self.host.start("strace", "-qqf", "-o", TRACE, "-p", str(pid), *options, log=OUTPUT)

        def is_attached():
            if "\nTracerPid:\t0\n" not in self.host.read(f"/proc/{pid}/status"):
                return True
            if tracer.poll() is not None:
                raise Failed(f"strace: {self.host.read(OUTPUT)[-200:]}")
            return False

        poll(is_attached, math.inf, 0.1)

    def postsuper(self, option, ids):
        self.run("postsuper", option, "-", input="".join(f"{queue_id}\n" for queue_id in ids))

    def delete(self, ids):
        self.postsuper("-d", ids)

    def hold(self, ids):
        self.postsuper("-h", ids)

    def requeue(self, ids):
        self.postsuper("-r", ids)
        self.wake_pickup()

    def wake_pickup(self):
        """pickup(8) can close the connection after the request's first byte, and postkick then ends with SIGPIPE."""
        self.run("sh", "-c", "postkick public pickup W || [ $? = 141 ]")

    def kill_deliveries(self):
        self.host.kill(lambda name: name in ("smtp", "scache"))

    def kill_all(self):
        """Return when Postfix can start again."""
        daemons = set(os.listdir(self.host.path("/usr/lib/postfix/sbin")))
        while self.host.processes(daemons.__contains__) or self.run("sh", "-c", "/usr/lib/postfix/sbin/master -t || echo locked"):
            self.host.kill(daemons.__contains__)
            time.sleep(0.05)

    def kill_slotshare(self):
        self.host.kill(lambda name: name.startswith("slotshare-") and name not in ("slotshare-bridg", "slotshare-keep"))

    def restart_adapter(self):
        for pid in self.host.processes(lambda name: name == "slotshare-watch"):
            os.kill(pid, signal.SIGTERM)
