# SPDX-License-Identifier: MIT
"""The mail servers of a hosting provider. Each takes logins, and forwards oldN@shop.example and info@shop.example for strangers.

A *filter* is the usual one of each server. Postfix hands a message to it by SMTP and gets a new one back, so the login is no longer in
the envelope. Exim's and Haraka's change a message without queueing it again."""

from typing import Any

from kit.trials.server_exim import EximLight
from kit.trials.server_haraka import Haraka
from kit.trials.server_postfix import Postfix, table

DOMAIN = "shop.example"
FORWARDS = {"info": "live-owner@one.example", **{f"old{n}": f"dead-moved{n}@one.example" for n in range(25)}}

EXIM_LOGIN = """\
any_login:
  driver = plaintext
  public_name = PLAIN
  server_condition = yes
  server_set_id = $auth2
"""
EXIM_FORWARDS = f"""\
forwards:
  driver = redirect
  domains = {DOMAIN}
  data = ${{lookup{{$local_part}}lsearch{{/etc/exim4/forwards}}}}
"""
HARAKA_HOOKS = """
exports.hook_connect = (next) => next();
exports.hook_capabilities = (next, connection) => { connection.capabilities.push('AUTH PLAIN'); next(); };
exports.hook_unrecognized_command = (next, connection, [verb, words]) => {
    if (verb.toUpperCase() !== 'AUTH') return next();
    connection.notes.auth_user = Buffer.from(words.split(' ')[1], 'base64').toString().split('\\0')[1];
    connection.relaying = true;
    connection.respond(235, 'welcome', () => next(OK));
};
exports.hook_rcpt = (next, connection, [recipient]) => {
    const target = recipient.host === '%s' && %s[recipient.user];
    if (target) connection.transaction.rcpt_to.splice(-1, 1, new recipient.constructor(`<${target}>`));
    if (target || connection.remote.is_local) connection.relaying = true;
    next(OK);
};
"""
HARAKA_FILTER = """
exports.hook_data_post = (next, { transaction }) => { transaction.add_header('X-Scanned', 'yes'); setTimeout(next, 20); };
"""
HARAKA_SENDMAIL = """\
#!/usr/bin/python3
import email, email.utils, smtplib, sys
text = sys.stdin.buffer.read()
to = [word for word in sys.argv[1:] if "@" in word] or [email.utils.parseaddr(email.message_from_bytes(text)["To"])[1]]
with smtplib.SMTP("127.0.0.1", 25, "localhost") as client:
    client.sendmail("slotshare@mta.sender.example", to, b"\\r\\n".join(text.splitlines()))
"""


class HostingPostfix(Postfix):
    has_local_users, adapter_with_list = True, "postfix"

    def configure(self, has_filter: bool) -> None:
        scanner: dict[str, Any] = {"content_filter": "scan:[127.0.0.1]:10025", "services": [
            "scan unix - - y - 2 smtp -o smtp_tls_security_level=none",
            "127.0.0.1:10025 inet n - y - - smtpd -o content_filter= -o myhostname=scanned.sender.example"]}
        super().configure(quick_retries=True, inet_interfaces="all", smtpd_authorized_xclient_hosts="127.0.0.1",
                          smtpd_relay_restrictions="permit_mynetworks, reject_unauth_destination", virtual_alias_domains=DOMAIN,
                          virtual_alias_maps=table({f"{alias}@{DOMAIN}": target for alias, target in FORWARDS.items()}),
                          **(scanner if has_filter else {}))


class HostingExim(EximLight):
    has_local_users, adapter_with_list = True, "exim"

    def configure(self, has_filter: bool) -> None:
        macros = f"MAIN_LOCAL_INTERFACES = 0.0.0.0\nMAIN_LOCAL_DOMAINS = @ : localhost : {DOMAIN}\nMAIN_HOST_LOOKUP =\n"
        super().configure(quick_retries=True, macros=macros,
                          transport="  transport_filter = /bin/sed '1i X-Scanned: yes'\n" if has_filter else "",
                          files={"conf.d/auth/10_any": EXIM_LOGIN, "conf.d/router/350_forwards": EXIM_FORWARDS,
                                 "forwards": "".join(f"{alias}: {target}\n" for alias, target in FORWARDS.items())})


class HostingHaraka(Haraka):
    has_local_users, adapter_with_list = False, ""

    def configure(self, has_filter: bool) -> None:
        # Haraka 3.3.4 waits only connect_timeout for the reply to a final dot, which a story withholds, and then sends the message again.
        super().configure(quick_retries=True, connect_timeout=600,
                          code=HARAKA_HOOKS % (DOMAIN, FORWARDS) + (HARAKA_FILTER if has_filter else ""),
                          files={"smtp.ini": "listen=0.0.0.0:25\npublic_ip=192.0.2.1\nnodes=0\n"})
        self.host.run("rm", "-f", "/usr/sbin/sendmail")
        self.host.write("/usr/sbin/sendmail", HARAKA_SENDMAIL)
        self.host.run("chmod", "755", "/usr/sbin/sendmail")


STACKS = {"postfix": HostingPostfix, "exim": HostingExim, "haraka": HostingHaraka}
