# SPDX-License-Identifier: MIT
"""What is set up: MX hosts, domains, limits, mail, and what the witness counts.

Which limit applies to which mail is written down here by hand; the witness gets addresses and numbers
and nothing else.
"""

from dataclasses import dataclass

from cluster import mixed
from receiver import Server

NODES = 2

COMMON = Server("mx.common.example", "198.18.1.1",
                ("one.example", "two.example", "three.example", "routed.example", "gone.example"), 80)
BIG_1 = Server("mx1.big.example", "198.18.1.2", ("big.example",), 120)
BIG_2 = Server("mx2.big.example", "198.18.1.3", ("big.example",), 120)
SIX = Server("mx.six.example", "2001:db8::6", ("six.example",), 80)
BOTH_4 = Server("mx.both.example", "198.18.1.4", ("both.example",), 80)
BOTH_6 = Server("mx.both.example", "2001:db8::4", ("both.example",), 80)
BULK = Server("mx.net.example", "198.18.1.5", ("net.example",), 60)
RELAY = Server("relay.example", "198.18.1.6", ("far.example", "farther.example", "routed.example", "one.example"), 60)
FREE = Server("mx.free.example", "198.18.1.7", ("free.example",), 100)
# Its messages have a header in UTF-8, which the receiver must offer to take. Each domain needs TLS in another form.
TLS_LEVELS = "may", "encrypt", "verify", "secure", "fingerprint", "dane", "dane-only"
SHUT = Server("mx.shut.example", "198.18.1.8",
              tuple(f"{level}.shut.example" for level in (*TLS_LEVELS, "smtps")), 60, smtps=True)
STRICT = Server("mx.strict.example", "198.18.1.9", ("strict.example",), 1000, accepts=20)
RATED = Server("mx.rated.example", "198.18.1.10", ("rated.example",), 80)
LATE = Server("mx.late.example", "198.18.1.11", ("late.example",), 20, closes_ms=300)
SERVERS = (COMMON, BIG_1, BIG_2, SIX, BOTH_4, BOTH_6, BULK, RELAY, FREE, SHUT, STRICT, RATED, LATE)

LIMITS = """\
[host "mx.common.example"]
cluster_max_outbound_connections = 2
cluster_outbound_throttle_messages = 100000/3600   ; never reached: it only counts

[domain "big.example"]
cluster_max_outbound_connections = 5

[host "mx.six.example"]
cluster_max_outbound_connections = 2

[host "mx.both.example"]
cluster_max_outbound_connections = 2

[binding "bulk" host "mx.net.example"]
cluster_max_outbound_connections = 1

[host "relay.example"]
cluster_max_outbound_connections = 2

[host "mx.shut.example"]
cluster_max_outbound_connections = 0

[host "mx.late.example"]
cluster_max_outbound_connections = 2

[host "mx.rated.example"]
cluster_outbound_throttle_messages = 4/10
"""
RATE, RATE_SECONDS = 4, 10
# More than the receiver accepts.
TOO_HIGH = """\
[host "mx.strict.example"]
cluster_max_outbound_connections = 30
back_off = 90% for 10s
"""
# Another transport, and so another binding; one with a single process, which keeps its connection for all messages; and a
# relay host, which is asked for by its own name.
TRANSPORTS = {"net.example": "bulk:", "rated.example": "single:", "far.example": "smtp:[relay.example]",
              "farther.example": "smtp:[relay.example]", "smtps.shut.example": "smtps:[mx.shut.example]:465"}

# An operator's own ways to route mail, for a while. Each message is (sender, recipient's domain, MX host where it
# arrives, address that it comes from). A host that is None: nowhere; an address that is None: any.
OWN_ADDRESS = "198.19.1.77"
OWN_ROUTES = {
    "transport_maps": {**TRANSPORTS, "routed.example": "smtp:[relay.example]:25", "gone.example": "discard:"},
    "sender_dependent_relayhost_maps": {"by-relay@test.example": "[relay.example]"},
    "sender_dependent_default_transport_maps": {"own-address@test.example": "own-address:"},
}
ROUTED = (("sender@test.example", "routed.example", RELAY.host, None),
          ("sender@test.example", "gone.example", None, None),
          ("by-relay@test.example", "one.example", RELAY.host, None),
          ("own-address@test.example", "three.example", COMMON.host, OWN_ADDRESS))

# Settings that send all mail one way: the port where it arrives, the domain, and the name of the limit.
RELAY_PORT = 2525
DEFAULT_ROUTES = (
    ({"relayhost": f"[{RELAY.host}]:{RELAY_PORT}"}, RELAY_PORT, "one.example", "relay.example, for two domains"),
    ({"default_transport": f"smtp:[{RELAY.host}]:{RELAY_PORT}"}, RELAY_PORT, "one.example", "relay.example, for two domains"),
    ({"relayhost": f"[{RELAY.host}]", "smtp_tcp_port": str(RELAY_PORT)}, RELAY_PORT, "one.example",
     "relay.example, for two domains"),
    ({"default_transport": "bulk:", "transport_maps": ""}, 25, "net.example", "bulk to mx.net.example"),
)

# Without STARTTLS, so that Postfix keeps the connections for later messages.
PLAIN = ("one.example", "two.example", "three.example", "free.example", "rated.example", "late.example")


@dataclass(frozen=True)
class Counter:
    """A limit, and the addresses that connections to count against it."""

    name: str
    limit: int  # -1: none
    servers: tuple


COUNTERS = (
    Counter("mx.common.example", 2, (COMMON,)),
    Counter("big.example, two MX hosts", 5, (BIG_1, BIG_2)),
    Counter("mx.six.example, IPv6", 2, (SIX,)),
    Counter("mx.both.example, both families", 2, (BOTH_4, BOTH_6)),
    Counter("bulk to mx.net.example", 1, (BULK,)),
    Counter("relay.example, for two domains", 2, (RELAY,)),
    Counter("mx.free.example", -1, (FREE,)),
    Counter("mx.shut.example, opened later", 1, (SHUT,)),
)

# Of 100 messages of a node: how many are for each domain.
MAIL = (("one.example", 9), ("two.example", 9), ("three.example", 6), ("big.example", 18),
        ("six.example", 11), ("both.example", 11), ("net.example", 6), ("far.example", 6),
        ("farther.example", 6), ("free.example", 12), ("rated.example", 6))
# A backlog for limited hosts, and mail that it is not to delay.
BACKLOG = (("one.example", 20), ("two.example", 20), ("three.example", 20), ("big.example", 20),
           ("six.example", 10), ("both.example", 10))
OTHER = (("free.example", 1),)
SILENT = tuple((f"silent{n}.example", 1) for n in range(5))  # their DNS servers do not answer
STRICT_MAIL = (("strict.example", 1),)
LATE_MAIL = (("late.example", 1),)
# For a single host. After it has started, a limit for messages would have to wait for its whole time.
CONTAINER_MAIL = (("one.example", 1), ("two.example", 1), ("six.example", 2))
CONTAINER_LIMITS = """\
[host "mx.common.example"]
cluster_max_outbound_connections = 2

[host "mx.six.example"]
cluster_max_outbound_connections = 2
"""
# And this waits until its limit is raised.
LATER = tuple((domain, 1) for domain in SHUT.domains)
# What share of the mail is in the queue of which node.
SKEW = (0.7, 0.3)


def source(number):
    """The addresses that a node sends from."""
    return f"198.19.{number}.1", f"2001:db8::1:{number}"


def ipv6_addresses():
    return [s.address for s in SERVERS if ":" in s.address] + \
        [source(number + 1)[1] for number in range(NODES)]


def dns_table():
    hosts = {}
    for server in SERVERS:
        for domain in server.domains if server is not RELAY else ():
            hosts.setdefault(domain, {})[server.host] = None
    return {"mx": {domain: list(names) for domain, names in hosts.items()},
            "a": {s.host: s.address for s in SERVERS if ":" not in s.address},
            "aaaa": {s.host: s.address for s in SERVERS if ":" in s.address},
            "silent": [domain for domain, _ in SILENT]}


def watches():
    """Arguments for demo-witness."""
    return [f"{c.name};{'-' if c.limit < 0 else c.limit};*/{'+'.join(s.address for s in c.servers)}"
            for c in (*COUNTERS, Counter(STRICT.host, -1, (STRICT,)), Counter(LATE.host, 2, (LATE,)))]


def messages(number, count, mail=MAIL, prefix=""):
    """(identity, sender, recipient), the domains mixed."""
    kinds = [domain for domain, of_100 in mail for _ in range(of_100)]
    made = []
    for i, domain in enumerate(mixed(kinds, count)):
        identity = f"{prefix}n{number}x{i}"
        made.append((identity, "sender@test.example", f"{identity}@{domain}"))
    return made
