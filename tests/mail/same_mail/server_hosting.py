# SPDX-License-Identifier: MIT
"""A hosting provider's stack of Debian's packages: Postfix behind amavis or spamc, with Dovecot for logins and Sieve, and postsrsd."""

import os
import smtplib
import socket

from kit.namespaces import shell
from kit.servers.unpack import unpack
from kit.trials import fates
from kit.trials.mail_server import OUTPUT
from kit.trials.server_postfix import Postfix

DOMAIN, PASSWORD = "shop.example", "secret"
MAIN_CF = {
    "inet_interfaces": "all",
    "inet_protocols": "ipv4",
    "smtpd_relay_restrictions": "permit_mynetworks, permit_sasl_authenticated, reject_unauth_destination",
    "smtpd_sasl_type": "dovecot",
    "smtpd_sasl_path": "private/auth",
    "content_filter": "amavis:[127.0.0.1]:10024",
    "virtual_mailbox_domains": DOMAIN,
    "virtual_transport": "lmtp:unix:private/dovecot-lmtp",
    "sender_canonical_maps": "tcp:127.0.0.1:10001",
    "sender_canonical_classes": "envelope_sender",
}
SERVICES = ["587 inet n - y - - smtpd -o smtpd_sasl_auth_enable=yes",
            "amavis unix - - y - 2 smtp -o smtp_send_xforward_command=yes -o smtp_tls_security_level=none",
            "127.0.0.1:10025 inet n - y - - smtpd -o content_filter= -o smtpd_authorized_xforward_hosts=127.0.0.0/8"
            " -o smtpd_proxy_filter= -o receive_override_options=no_address_mappings"]
SPAMC = {"content_filter": "", "services": [
    "587 inet n - y - - smtpd -o smtpd_sasl_auth_enable=yes -o content_filter=spamc",
    "spamc unix - n n - 2 pipe null_sender= user=debian-spamd argv=/usr/bin/spamc -x -e /usr/sbin/sendmail -oi -f $sender -- $recipient"]}
SPAM, SPAM_RULES = "X-Offer: pills\r\n", "/etc/spamassassin/rules/own.cf"
DOVECOT = f"""\
log_path = /var/log/dovecot.log
ssl = no
protocols = lmtp
mail_location = maildir:~/Maildir
passdb {{
  driver = static
  args = password={PASSWORD}
}}
userdb {{
  driver = static
  args = uid=vmail gid=vmail home=/var/vmail/%n allow_all_users=yes
}}
protocol lmtp {{
  mail_plugins = sieve
}}
""" + "".join(f"service {service} {{\n  unix_listener /var/spool/postfix/private/{name} {{\n    user = postfix\n  }}\n}}\n"
              for service, name in (("auth", "auth"), ("lmtp", "dovecot-lmtp")))
AMAVIS = ("$smtp_connection_cache_enable = $smtp_connection_cache_on_demand = 0; "  # a restart of Postfix would break that connection
          "$myhostname = 'mta.sender.example'; $inet_socket_bind = '127.0.0.1'; $enable_db = 0; @bypass_header_checks_maps = (1); 1;\n")


class Hosting(Postfix):
    own = (*Postfix.own, "etc/dovecot", "etc/amavis", "var/lib/amavis")
    logs = (*Postfix.logs, "/var/log/dovecot.log")

    @staticmethod
    def fetch(cache, release):
        """Only Postfix and its libraries come from that release."""
        stack = unpack(cache, "hosting", "usr/sbin/spamd", "postfix", "dovecot-core", "dovecot-lmtpd", "dovecot-sieve",
                       "amavisd-new", "postsrsd", "spamc", "spamd")
        if not release:
            return stack
        both = f"{stack}-{release}"
        if not os.path.exists(both):
            shell(f"""rm -rf '{both}.new'; cp -al '{stack}' '{both}.new'
                rm -r '{both}.new/etc/postfix' '{both}.new/usr/lib/postfix'
                cp -al --remove-destination '{Postfix.fetch(cache, release)}/.' '{both}.new'; mv '{both}.new' '{both}'""")
        return both

    @staticmethod
    def install(root):
        Postfix.install(root)
        shell(f"""chroot '{root}' sh -ec '
            for user in dovecot dovenull amavis debian-spamd; do getent passwd $user || useradd --system --user-group $user; done
            getent passwd vmail || useradd --user-group vmail
            install -d -o amavis -g amavis /var/lib/amavis /var/lib/amavis/tmp /var/lib/amavis/db /var/lib/amavis/virusmails
            rm /etc/amavis/conf.d/05-node_id'""")

    def configure(self, redirects, **settings):
        """redirects: {mailbox: address}, for Sieve."""
        settings = {"services": SERVICES, **MAIN_CF, **settings}
        super().configure(**settings)
        self.has_amavis = settings["services"] != SPAMC["services"]
        self.host.write(SPAM_RULES, "header OFFER X-Offer =~ /pills/\nscore OFFER 20\nuse_bayes 0\n")
        self.host.write("/etc/dovecot/dovecot.conf", DOVECOT)
        self.host.write("/etc/amavis/conf.d/50-user", AMAVIS)
        self.host.write("/etc/postsrsd.secret", "0123456789abcdef0123\n")
        for mailbox, address in redirects.items():
            self.host.write(f"/var/vmail/{mailbox}/.dovecot.sieve", f'redirect "{address}";\n')
        self.host.run("sh", "-ec", "chown -R vmail: /var/vmail; install -d -o amavis -g amavis /run/amavis")

    def start_spamd(self):
        self.host.start("spamd", "-L4x", "-m2", "-i127.0.0.1", "-udebian-spamd", "-sstderr", "-C", os.path.dirname(SPAM_RULES), log=OUTPUT)

    def start(self):
        if self.has_amavis:
            self.host.start("amavisd", "foreground", log=OUTPUT)
        else:
            self.start_spamd()
        self.host.start("postsrsd", "-4", "-s/etc/postsrsd.secret", "-dsender.example", f"-X{DOMAIN}", log=OUTPUT)
        self.host.run("dovecot")
        super().start()

    def listens(self, port):
        with self.host.network(), socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    def is_ready(self):
        return all(map(self.listens, (10024 if self.has_amavis else 783, 10001, 25)))

    def submit(self, messages, login="", headers=""):
        """Send from the internet. The filter changes the ids in the queue, so there are none."""
        with smtplib.SMTP(self.host.addresses[0], 587 if login else 25, "client.example", self.options.patience) as client:
            if login:
                client.login(login, PASSWORD)
            for identity, sender, recipients in messages:
                client.sendmail(sender, recipients, headers + fates.text(identity, sender))
        return [None] * len(messages)
