# SPDX-License-Identifier: MIT
"""Receivers from Debian's packages, their limits, and what their logs say. Each listens on all addresses of its host."""

import dataclasses
import re

from kit.polling import wait_for
from kit.servers import packages
from kit.trials.mail_server import OUTPUT
from kit.trials.server_exim import EximLight
from kit.trials.server_postfix import Postfix

CERTIFICATE = "/etc/same-mail/receiver.pem"
FILTER = "127.0.0.1:10040"

EXIM_CONF = f"""\
primary_hostname = mx.receiver.example
disable_ipv6
keep_environment =
queue_only
tls_certificate = {CERTIFICATE}
tls_verify_certificates = {CERTIFICATE}
log_selector = +received_recipients
smtp_accept_max = 100
acl_smtp_rcpt = rcpt
"""
# Only the module ratelimit runs.
RSPAMD_CONF = """\
options { filters = ""; url_tld = "/etc/tld"; disable_hyperscan = true; disable_monitoring = true; hs_cache_dir = "/tmp"; }
logging { type = "console"; level = "warning"; }
actions { reject = 15; }
modules { path = "/usr/share/rspamd/plugins/ratelimit.lua"; }
redis { servers = "127.0.0.1"; timeout = 10s; }
worker "rspamd_proxy" { bind_socket = "%s"; milter = yes; count = 1; upstream "local" { default = yes; self_scan = yes; } }
ratelimit { rates { ip { selector = "ip"; bucket { %s } } } }
"""


def serve(host, address, *command):
    process = host.start(*command, log=OUTPUT)
    wait_for(f"{command[0]} listens", lambda: process.poll() or address in host.run("ss", "-ltn"))
    assert not process.poll(), host.read(OUTPUT)


class ReceivingPostfix(Postfix):
    """Discards what it accepts."""

    accepted = re.compile(r"postfix/discard.* to=<(\S+)>")
    refused = re.compile(r"reject: |warning: [\w ]+ limit exceeded")

    @staticmethod
    def fetch(cache, release):
        return packages.debian(cache, release, "usr/sbin/postfix", "postfwd", "postgrey", "rspamd", "redis-server", "postfix")

    def receive(self, postscreen=False, policy=(), bucket="", **main_cf):
        """policy: the command of a policy server; bucket: rspamd's, for each client."""
        if policy:
            serve(self.host, FILTER, *policy)
            main_cf["smtpd_recipient_restrictions"] = f"check_policy_service inet:{FILTER}"
        if bucket:
            self.host.write("/etc/tld", "example\n")
            self.host.write("/etc/rspamd.conf", RSPAMD_CONF % (FILTER, bucket))
            serve(self.host, ":6379", "redis-server", "--bind", "127.0.0.1", "--save", "", "--hz", "1")
            serve(self.host, FILTER, "rspamd", "-f", "-c", "/etc/rspamd.conf", "-u", "nobody", "-g", "nogroup")
            main_cf["smtpd_milters"] = f"inet:{FILTER}"

        self.configure(myhostname="mx.receiver.example", inet_interfaces="all", inet_protocols="ipv4", relay_domains="static:all",
                       relay_transport="discard", smtpd_relay_restrictions="reject_unauth_destination",
                       smtpd_tls_security_level="may", smtpd_tls_chain_files=CERTIFICATE, **main_cf)
        if postscreen:
            self.run("postconf", "-M", "smtp/inet=smtp inet n - y - 1 postscreen", "smtpd/pass=smtpd pass - - y - - smtpd",
                     "tlsproxy/unix=tlsproxy unix - - y - 0 tlsproxy")
        self.run("/usr/lib/postfix/sbin/master", "-w")


class ReceivingExim(EximLight):
    """Keeps what it accepts in its queue."""

    accepted = re.compile(r" <= .* for (\S+)")
    refused = re.compile(r" refused: | rejected RCPT ")

    def receive(self, option="", acl=""):
        self.host.write("/etc/exim4/exim4.conf", f"{EXIM_CONF}{option}\nbegin acl\nrcpt:\n{acl}\naccept\n")
        serve(self.host, ":25", "/usr/sbin/exim4", "-bdf")


@dataclasses.dataclass
class Receiver:
    title: str
    server: type
    settings: dict  # for its receive()
    mx_hosts: int = 1  # of equal preference, which share the limit
    sending_hosts: int = 1  # behind one address


# anvil-100 has ISPConfig's default, and rspamd-60 the bucket that rspamd's manual explains. The others are common in guides.
RECEIVERS = {
    "exim-5": Receiver("Exim, 5 connections", ReceivingExim, {"option": "smtp_accept_max_per_host = 5"}),
    "postscreen-10": Receiver("postscreen, 10 connections", ReceivingPostfix, {
        "postscreen": True, "postscreen_greet_action": "enforce", "smtpd_client_connection_count_limit": 10}),
    "anvil-10": Receiver("Postfix, 10 connections; three sending hosts", ReceivingPostfix,
                         {"smtpd_client_connection_count_limit": 10}, sending_hosts=3),
    "anvil-100": Receiver("Postfix, 100 messages a minute; three MX hosts", ReceivingPostfix,
                          {"smtpd_client_message_rate_limit": 100}, mx_hosts=3),
    "rspamd-60": Receiver("rspamd, 60 messages a minute", ReceivingPostfix, {"bucket": 'burst = 100; rate = "60 / 1m";'}),
    "postfwd-30": Receiver("postfwd, 30 messages a minute", ReceivingPostfix, {"policy": (
        *"postfwd1 --daemon --nodns --cache 0 -u nobody -g nogroup --pidfile /tmp/postfwd.pid -i 127.0.0.1 -p 10040 -r".split(),
        "action=rate(client_address/30/60/450 4.7.1 rate limit exceeded)")}),
    "anvil-30": Receiver("Postfix, 30 connections a minute", ReceivingPostfix,
                         {"smtpd_client_connection_count_limit": 10, "smtpd_client_connection_rate_limit": 30}),
    "postgrey": Receiver("postgrey", ReceivingPostfix, {"policy": (
        "postgrey", f"--inet={FILTER}", "--dbdir=/run/lock", "--user=nobody", "--group=nogroup")}),
}
