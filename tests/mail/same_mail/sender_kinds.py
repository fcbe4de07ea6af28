# SPDX-License-Identifier: MIT
"""Settings and addresses with which a mail server knows a sender in different ways."""

from sites_senders import EXIM_LOGIN, XCLIENT

# The shortest content filter: Postfix hands each message straight to the port on which a filter returns it.
RETURN_PORT = "127.0.0.1:10025 inet n - y - - smtpd -o content_filter= -o myhostname=scanned.sender.example"
FILTER = {"content_filter": "scan:[127.0.0.1]:10025", "services": ["scan unix - - y - 2 smtp -o smtp_tls_security_level=none", RETURN_PORT]}


def login_settings(server):
    return XCLIENT if server == "postfix" else {"files": {"conf.d/auth/10_any": EXIM_LOGIN}}


def srs(address):
    user, _, domain = address.partition("@")
    return f"SRS0=ab12=XY={domain}={user}@sender.example"
