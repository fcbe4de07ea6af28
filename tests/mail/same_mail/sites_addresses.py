# SPDX-License-Identifier: MIT
"""Sites with a receiver that allows each source address two connections, as Orange does."""

import json

from kit.trials.server_postfix import table
from kit.trials.trial import mixed, site, to
from sites import ALL, EXIM, POSTFIX
from sites_gate import RELAY

CUSTOMERS = ("cust-a", "cust-b", "cust-c")


def orange(t, ipv6=False, **limit):
    t.receiver("smtp-in.orange.example", "orange.example", message_s=0.3, ipv6=ipv6)
    t.limit(host="smtp-in.orange.example", scope=False, per="address", connections=2, **limit)


def start_services(t, options, **settings):
    """Each sender NAME@sender.example has a service NAME with these options."""
    t.start(services=[f"{name} unix - - y - - smtp {more}" for name, more in options.items()],
            sender_dependent_default_transport_maps=table({f"{name}@sender.example": f"{name}:" for name in options}), **settings)


def send_as(t, *names):
    t.send(mixed(*(to("orange.example", t.scaled(5) * len(t.servers), f"{name}@sender.example") for name in names)))
    t.finish()


def require_counted(t, *ends):
    """Each host has counted under just these of its addresses, given by their last numbers."""
    for server in t.servers if t.with_slotshare else ():
        counters = json.loads(server.host.run("shmstat", "--json", "--idle"))["counters"]
        found = {counter["name"].partition(",address:")[2] for counter in counters if counter["takes"]} - {""}
        t.require(found == {f"{server.net}.{end}" for end in ends}, f"{server.host.name} has counted under {found}")


@site(*ALL)
def default_address(t):
    """A mail server as it is installed counts under the address of its host. Limits and priority for senders add nothing."""
    orange(t, first="sender:from:cust-a@sender.example")
    t.limit(scope=False, per="sender", messages=(1000, 2))
    t.start()
    send_as(t, *CUSTOMERS)
    require_counted(t, 2)


@site(*POSTFIX, short=POSTFIX)
def services_of_one_address(t):
    """Customers have services with rates and priority of their own, and spell one address in four ways. Another service
    has an address of its own."""
    orange(t, first="cust-a")
    t.limit(scope=False, binding="cust-*", per="binding", messages=(1000, 2))
    start_services(t, {"cust-a": "", "cust-b": "-o { smtp_bind_address = {net}.2 }",
                       "cust-c": "-o smtp_bind_address= -o { inet_interfaces = 127.0.0.1, {net}.4 }",
                       "bulk": "-o smtp_bind_address=$bulk_address"}, bulk_address="{net}.3")
    send_as(t, *CUSTOMERS, "other", "bulk")
    require_counted(t, 2, 3)


@site(*POSTFIX)
def interfaces_by_name(t):
    """Postfix binds to the only address of inet_interfaces, also if that is a name, but not if localhost is beside it."""
    t.options.nodes = 1
    orange(t)
    t.dns.addresses["out.sender.example"].append("198.19.1.3")
    start_services(t, {"named": "-o smtp_bind_address= -o inet_interfaces=out.sender.example",
                       "two": "-o smtp_bind_address= -o inet_interfaces=localhost,{net}.4"})
    send_as(t, "named", "two")
    require_counted(t, 2, 3)


@site(*POSTFIX)
def services_of_one_ipv6_address(t):
    """Two services have IPv4 addresses of their own, but deliver over IPv6 from the same one."""
    orange(t, ipv6=True)
    start_services(t, {f"ip{n}": f"-o smtp_bind_address={{net}}.{n}" for n in (3, 4)}, ipv6=True, smtp_address_preference="ipv6")
    send_as(t, "ip3", "ip4")
    require_counted(t, 2)


@site(*EXIM)
def bindings_of_one_address(t):
    """Each sender is a binding with a rate of its own."""
    orange(t)
    t.limit(scope=False, per="binding", messages=(1000, 2))
    t.start(macros="SLOTSHARE_BINDING = $sender_address\n")
    send_as(t, *CUSTOMERS)
    require_counted(t, 2)


@site(*EXIM)
def interfaces_of_exim(t):
    """The transport's interface depends on the sender, and the settings repeat that expansion, which yields lists."""
    orange(t)
    interface = "${if eq{$sender_address_local_part}{cust-a}{<, OWN_NET.3}{<; OWN_NET.4}}"
    t.start(macros="OWN_NET = {net}\n" + f"SLOTSHARE_SETTINGS = source={interface}\n", transport=f"  interface = {interface}\n")
    send_as(t, *CUSTOMERS)
    require_counted(t, 3, 4)


@site("gate")
def named_addresses(t):
    """The host's SNAT gives one user another address, which --bindings names."""
    t.receiver(RELAY, message_s=0.3)
    t.limit(host=RELAY, scope=False, per="address", connections=2)
    t.start(script="nft 'add table ip nat; add chain ip nat out { type nat hook postrouting priority 100; };"
                   " add rule ip nat out meta skuid 65534 snat to {net}.3'",
            gate=["--bindings", ",".join(f"198.19.{n + 1}.3=bulk" for n in range(t.options.nodes))])
    t.send(to("far.example", 6), host=RELAY)
    t.send(to("far.example", 6), host=RELAY, wrapper=("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"))
    t.finish()
    require_counted(t, 2, 3)
