# SPDX-License-Identifier: MIT
"""What is set up: MX hosts, domains, limits, mail, and what the witness counts.

Which limit applies to which mail is written down here by hand, from the precedence in the manual;
the witness gets addresses and numbers and nothing else.
"""

from dataclasses import dataclass

from kit.servers.cluster import mixed
from kit.receiver import Server

NODES = 3
BINDINGS = ("bulk", "other")

COMMON = Server("mx.common.example", "198.18.1.1", ("one.example", "two.example", "three.example"),
                80)
BIG_1 = Server("mx1.big.example", "198.18.1.2", ("big.example",), 120)
BIG_2 = Server("mx2.big.example", "198.18.1.3", ("big.example",), 120)
ORG = Server("mx.org.example", "198.18.1.4", ("org.example",), 60)
NET = Server("mx.net.example", "198.18.1.5", ("net.example", "netz.example"), 60)
FREE = Server("mx.free.example", "198.18.1.6", ("free.example",), 100)
LATE = Server("mx.late.example", "198.18.1.7", ("late.example",), 20, closes_ms=300)
# MX hosts with a backup. Two domains share both. In the second pair, nothing listens on the first host.
FIRST = Server("mx1.order.example", "198.18.1.8", ("order.example", "same.example", "after.example"), 20)
BACKUP = Server("mx2.order.example", "198.18.1.9", ("order.example", "same.example", "after.example"), 20)
DOWN_HOST, DOWN_ADDRESS = "mx1.down.example", "198.18.1.10"
SPARE = Server("mx2.down.example", "198.18.1.11", ("down.example", "gone.example"), 20)
ORDERED = {domain: [[10, first, 60], [20, second.host, 60]] for domain, first, second in (
    ("order.example", FIRST.host, BACKUP), ("same.example", FIRST.host, BACKUP), ("down.example", DOWN_HOST, SPARE))}
# Domains with one MX host, for which Exim has fallback_hosts: the second one.
FALLBACK = {"after.example": (FIRST.host, BACKUP.host), "gone.example": (DOWN_HOST, SPARE.host)}
SERVERS = (COMMON, BIG_1, BIG_2, ORG, NET, FREE, LATE, FIRST, BACKUP, SPARE)
DOMAINS = {domain: tuple(s for s in SERVERS if domain in s.domains)
           for server in SERVERS for domain in server.domains}

LIMITS = """\
[host "mx.common.example"]
cluster_max_outbound_connections = 2

[domain "big.example"]
cluster_max_outbound_connections = 5

[binding "bulk"]
cluster_max_outbound_connections = 6

[domain "org.example"]
cluster_max_outbound_connections = 9

[binding "bulk" host "mx.net.example"]
cluster_max_outbound_connections = 1

[host "mx.late.example"]
cluster_max_outbound_connections = 2

[domain "free.example"]
cluster_max_outbound_connections = -1

[host "mx1.order.example"]
cluster_max_outbound_connections = 0
"""


@dataclass(frozen=True)
class Counter:
    """A limit, and the connections that count against it: from these bindings to these servers."""

    name: str
    scope: str
    limit: int  # -1: none
    bindings: tuple
    servers: tuple


COUNTERS = (
    Counter("mx.common.example", "host", 2, BINDINGS, (COMMON,)),
    Counter("big.example, not bulk", "domain", 5, ("other",), (BIG_1, BIG_2)),
    Counter("org.example, not bulk", "domain", 9, ("other",), (ORG,)),
    Counter("bulk", "binding", 6, ("bulk",), (BIG_1, BIG_2, ORG, FREE)),
    Counter("bulk to mx.net.example", "binding::host", 1, ("bulk",), (NET,)),
    Counter("mx.free.example, not bulk", "(none)", -1, ("other",), (FREE,)),
)

# Of 100 messages of a node: how many are for each domain, and how many of these are bulk.
MAIL = (("one.example", 8, 4), ("two.example", 8, 0), ("three.example", 6, 2),
        ("big.example", 20, 6), ("org.example", 24, 10), ("net.example", 6, 6),
        ("free.example", 28, 8))
LATE_MAIL = (("late.example", 100, 0),)
# What share of the mail is in the queue of which node.
SKEW = (0.6, 0.3, 0.1)


def source(number, binding):
    """Return the address that a node sends from. Each binding has its own, so that the witness can distinguish them."""
    return f"198.19.{number}.{1 + BINDINGS.index(binding)}"


def daemon_address(number):
    return f"198.19.{number}.9"


def dns_table():
    return {"mx": {domain: [s.host for s in servers] for domain, servers in DOMAINS.items()} | ORDERED | {
                domain: [first] for domain, (first, _) in FALLBACK.items()},
            "a": {server.host: server.address for server in SERVERS} | {DOWN_HOST: DOWN_ADDRESS}}


def watches():
    """Arguments for demo-witness: each limit, then each MX host."""
    limits = [_watch(c.name, c.limit, c.bindings, c.servers) for c in COUNTERS]
    return limits + [_watch(s.host, -1, BINDINGS, (s,)) for s in SERVERS]


def _watch(name, limit, bindings, servers):
    sources = "+".join(source(n + 1, b) for n in range(NODES) for b in bindings)
    return f"{name};{'-' if limit < 0 else limit};{sources}/{'+'.join(s.address for s in servers)}"


def messages(number, count, mail=MAIL, prefix=""):
    """(identity, sender, recipient), the domains mixed."""
    kinds = []
    for domain, of_100, bulk in mail:
        kinds += [(domain, "bulk" if i < bulk else "other") for i in range(of_100)]
    made = []
    for i, (domain, binding) in enumerate(mixed(kinds, count)):
        identity = f"{prefix}n{number}x{i}"
        made.append((identity, f"sender@{binding}.example", f"{identity}@{domain}"))
    return made
