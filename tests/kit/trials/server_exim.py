# SPDX-License-Identifier: MIT
"""Debian's Exim, with its split configuration."""

import glob
import math
import os
import signal
import time

from kit.namespaces import shell
from kit.polling import poll
from kit.servers import packages
from kit.trials.mail_server import OUTPUT, MailServer

MACROS = """\
primary_hostname = mta.sender.example
tls_advertise_hosts =
smtp_accept_max_nonmail = -1
smtp_accept_max_per_connection = 0
MAIN_TLS_VERIFY_CERTIFICATES = /etc/same-mail/receiver.crt
REMOTE_SMTP_SMARTHOST_TLS_VERIFY_CERTIFICATES = /etc/same-mail/receiver.crt
REMOTE_SMTP_SMARTHOST_TLS_VERIFY_HOSTS = !*
"""
AUTHENTICATOR = """\
by_sender:
  driver = plaintext
  public_name = PLAIN
  client_send = ^$sender_address^${lookup{$sender_address}lsearch{/etc/exim4/logins}}
"""
CONF_D = "/etc/exim4/conf.d"


class EximHeavy(MailServer):
    package = "exim4-daemon-heavy"
    own = ("etc/exim4", "var/spool/exim4", "var/log/exim4", "var/lib/exim4")
    logs = ("/var/log/exim4/mainlog", "/var/log/exim4/paniclog", OUTPUT)
    deliverers = ("exim4", "sendmail")
    spool = "/var/spool/exim4/input"
    queue_id = r"id=(\S+)"

    @classmethod
    def fetch(cls, cache, release):
        return packages.debian(cache, release, "usr/sbin/exim4", cls.package, "exim4-base", "exim4-config", "libfaketime")

    @staticmethod
    def version(layer):
        return f"Exim {packages.version(layer, 'exim4-base')}"

    @staticmethod
    def install(root):
        shell(f"""chroot '{root}' sh -ec '
            getent passwd Debian-exim || useradd --system --user-group --home-dir /var/spool/exim4 Debian-exim
            install -d -m 750 -o Debian-exim -g Debian-exim /var/spool/exim4 /var/log/exim4
            mkdir -p /var/lib/exim4
            touch /etc/aliases'""")

    def configure(self, relay="", logins=None, quick_retries=False, connect_timeout=0, days_ago=0, macros="", transport="",
                  files=None, queue_runs=True):
        """days_ago: Exim's clock is behind until today(); macros, transport: more lines for these parts; files: more of
        /etc/exim4; queue_runs: can also be the daemon's option."""
        self.days_ago, self.queue_runs = days_ago, queue_runs
        self.host.write("/etc/exim4/update-exim4.conf.conf", "".join(f"{name}='{value}'\n" for name, value in {
            "dc_eximconfig_configtype": "smarthost" if relay else "internet", "dc_smarthost": relay.replace(":", "::"),
            "dc_use_split_config": "true", "dc_local_interfaces": "127.0.0.1", "dc_other_hostnames": "",
            "dc_hide_mailname": "false", "dc_minimaldns": "false", "CFILEMODE": "644"}.items()))
        self.host.write(f"{CONF_D}/main/000_localmacros", MACROS + macros.replace("{net}", self.net))
        if logins:
            self.host.write("/etc/exim4/logins", "".join(f"{login}: {word}\n" for login, word in logins.items()))
            self.host.write("/etc/exim4/passwd.client", "*:by:sender\n")
            self.host.write(f"{CONF_D}/auth/30_exim4-config_examples", AUTHENTICATOR)
            transport += "  connection_max_messages = 1\n"  # Exim would pass a session on to another sender's message
            transport += "" if relay else "  hosts_try_auth = *\n"
        if connect_timeout:
            # With TCP Fast Open, command_timeout would apply instead.
            transport += f"  connect_timeout = {connect_timeout}s\n  hosts_try_fastopen =\n"
        name = "remote_smtp_smarthost" if relay else "remote_smtp"
        self.host.write(f"{CONF_D}/transport/30_exim4-config_{name}", transport.replace("{net}", self.net), "a")
        if quick_retries:
            self.host.write(f"{CONF_D}/retry/30_exim4-config", "* * F,4d,2s\n")
        for path, text in (files or {}).items():
            self.host.write(f"/etc/exim4/{path}", text)
        self.host.run("sh", "-ec", "chmod 644 /etc/exim4/passwd.client; update-exim4.conf")

    @staticmethod
    def drawn_settings(queue, hosts, login, password):
        """Return the settings for a drawn site, in which these hosts ask for a login."""
        return {"queue_runs": queue, "transport": f"  hosts_require_auth = {' : '.join(hosts)}\n",
                "files": {"passwd.client": f"*:{login}:{password}\n"}}

    def turn_on(self):
        self.start_service()
        self.host.write(OUTPUT, self.host.run("slotshare", "exim", "on", *self.options.on), "a")

    def start(self):
        clock = []
        if self.days_ago:
            library = glob.glob(self.host.path("/usr/lib/*/faketime/libfaketime.so.1"))[0].removeprefix(self.host.root)
            clock = ["env", f"LD_PRELOAD={library}", f"FAKETIME=-{self.days_ago}d", "FAKETIME_DONT_FAKE_MONOTONIC=1",
                     "FAKETIME_DISABLE_SHM=1"]
            # Exim removes LD_PRELOAD before it runs itself again, so the daemon only queues, and we start the runners.
            self.daemon = self.host.start(*clock, "/usr/sbin/exim4", "-bdf", "-odq", log=OUTPUT)
            self.runners = self.host.start("sh", "-c", 'while sleep 2; do "$@" /usr/sbin/exim4 -q; done', "sh", *clock,
                                           log=OUTPUT)
        else:
            interval = min(60, max(3, round(3 * self.options.scale)))  # or the runners of a large backlog use all processors
            runs = [self.queue_runs] if isinstance(self.queue_runs, str) else [f"-q{interval}s"] * self.queue_runs
            self.daemon = self.host.start("/usr/sbin/exim4", "-bdf", *runs, log=OUTPUT)

    def today(self):
        """Let the days pass."""
        for process in (self.runners, self.daemon):
            process.terminate()
            process.wait()
        poll(lambda: not self.host.processes(lambda name: name == "exim4"), math.inf, 0.2)
        self.days_ago = 0
        self.start()

    def stop(self):
        """End the daemon and all deliveries."""
        self.daemon.terminate()
        self.daemon.wait()
        while self.host.processes(self.deliverers.__contains__):
            self.host.kill(self.deliverers.__contains__)
            time.sleep(0.05)

    def restart_adapter(self):
        self.restart_service("")

    def restart(self):
        self.daemon.terminate()
        self.daemon.wait()
        poll(lambda: not self.is_ready(), math.inf, 0.1)  # a child that was just forked still has the daemon's port
        self.start()

    def queued(self):
        return sum(name.endswith("-H") for name in self.files("/var/spool/exim4/input"))

    def flush(self):
        self.host.start("/usr/sbin/exim4", "-qf", log=OUTPUT)

    def reload(self):
        os.kill(self.daemon.pid, signal.SIGHUP)
        time.sleep(1)
        poll(self.is_ready, math.inf, 0.2)

    def on_messages(self, option, ids):
        """Exim refuses to change a message that a process has open, so the operator repeats the command."""
        for queue_id in ids:
            for _ in range(self.options.patience * 2):
                if "is locked" not in self.host.run("exim4", option, queue_id, check=False):
                    break
                time.sleep(0.5)

    def delete(self, ids):
        self.on_messages("-Mrm", ids)

    def hold(self, ids):
        self.on_messages("-Mf", ids)


class EximLight(EximHeavy):
    package = "exim4-daemon-light"
