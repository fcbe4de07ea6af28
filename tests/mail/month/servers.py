# SPDX-License-Identifier: MIT
"""Debian's Postfix and Exim as outbound relays, in clean roots that stay in build/debian."""

import collections
import subprocess

from kit.booted import dependencies
from kit.paths import SOURCE
from plan import RELAY

Server = collections.namedtuple("Server", "package configure use_relay flush")
SERVERS = {
    "postfix": Server(
        "postfix",
        """postconf -e myhostname=out.shop.example mydestination= relayhost= inet_interfaces=all inet_protocols=ipv4 \\
            mynetworks=198.18.0.0/15 smtpd_peername_lookup=no default_transport=smtp relay_transport=relay""",
        f"postconf -e 'relayhost=[{RELAY}]'",
        "postqueue -f"),
    # It retries after 5 minutes, as Postfix does. With Debian's 15, one outage would excuse the rest of the month.
    "exim": Server(
        "exim4-daemon-light",
        """cd /etc/exim4
        printf '%s\\n' dc_eximconfig_configtype=internet dc_local_interfaces=0.0.0.0 dc_relay_nets=198.18.0.0/15 >>update-exim4.conf.conf
        echo 'tls_advertise_hosts =' >exim4.conf.localmacros
        sed -i 's/F,2h,15m/F,2h,5m/; /^tls_advertise_hosts/d' exim4.conf.template""",
        f"printf '%s\\n' dc_eximconfig_configtype=smarthost dc_smarthost={RELAY} >>/etc/exim4/update-exim4.conf.conf",
        "for runner in 1 2 3; do systemd-run exim4 -qf; done"),
}


def root(plan):
    return SOURCE / f"build/debian/month-{plan.release}-{plan.server}"


def prepare_root(plan, packages):
    """A root that is ready stays untouched, because the hosts of another run may have booted from it."""
    server, stamp = SERVERS[plan.server], root(plan) / "prepared"
    script = f"""export DEBIAN_FRONTEND=noninteractive
        echo exit 101 | install /dev/stdin /usr/sbin/policy-rc.d
        apt-get -qq update
        apt-get -qq -y satisfy --no-install-recommends 'systemd,systemd-sysv,dbus,{server.package},{dependencies(packages)}'
        rm -f /usr/sbin/policy-rc.d /etc/systemd/system/timers.target.wants/*
        {server.configure}"""
    if not stamp.exists() or stamp.read_text() != script:
        subprocess.run([SOURCE / "tools/packaging/in-debian", root(plan), plan.release, "sh", "-ec", script],
                       stdout=subprocess.DEVNULL, check=True)
        stamp.write_text(script)
