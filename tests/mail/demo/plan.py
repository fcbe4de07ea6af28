# SPDX-License-Identifier: MIT
"""What the demo sets up: bindings, domains, MX hosts, limits, nodes, and what the witness counts.

Which limit applies to which connection is written down here by hand, from the precedence in the
manual; the witness gets addresses and numbers and nothing else.
"""

import datetime
from dataclasses import dataclass

from kit.members import member_config
from kit.receiver import Server

NODES = ("mta1", "mta2", "mta3")
BINDINGS = ("bulk", "transactional")

# The protocol's timers, shorter than the defaults (6 s and 30 s), so that a demo shows in a minute
# what takes its time in operation. A worker here ends a connection within two seconds or so, which
# is what `drain` promises to the cluster.
SESSION, DRAIN, GRACE = 2.0, 5.0, 2.0
RESERVE = 0.25


EDGE = Server("edge.omniti.com", "127.20.0.1", ("messagesystems.com", "omniti.com"), 60)
YAHOO_5 = Server("mta5.yahoo.example", "127.20.0.2", ("yahoo.example",), 90)
YAHOO_6 = Server("mta6.yahoo.example", "127.20.0.3", ("yahoo.example",), 120)
ORG = Server("mx.example.org", "127.20.0.4", ("example.org",), 100)
NET = Server("mx.example.net", "127.20.0.5", ("example.net",), 80)
SLOW = Server("mx.slow.example", "127.20.0.6", ("slow.example",), 250)
STRICT = Server("mx.strict.example", "127.20.0.7", ("strict.example",), 100, accepts=24)
RATED = Server("mx.rated.example", "127.20.0.8", ("rated.example",), 50)
SERVERS = (EDGE, YAHOO_5, YAHOO_6, ORG, NET, SLOW, STRICT, RATED)

# Until the end of this day, a limit has the first number of its warm_up.
TOMORROW = datetime.datetime.now(datetime.timezone.utc).date() + datetime.timedelta(days=1)

LIMITS = f"""\
[global]
cluster_max_outbound_connections = 12
count_per = host

[binding "bulk"]
cluster_max_outbound_connections = 12

[domain "yahoo.example"]
cluster_max_outbound_connections = 100
warm_up = 6 9 20 daily from {TOMORROW}

[domain "slow.example"]
cluster_max_outbound_connections = 3
back_off = 0% for 1h

[binding "bulk" domain "yahoo.example"]
cluster_max_outbound_connections = 4

[host "edge.omniti.com"]
cluster_max_outbound_connections = 2

[binding "bulk" host "mx.slow.example"]
cluster_max_outbound_connections = 1

[host "mx.strict.example"]
cluster_max_outbound_connections = 30
back_off = 90% for 10s

[host "mx.rated.example"]
cluster_outbound_throttle_connections = 20/5
outbound_throttle_connections = 9/5

[limit "yahoo"]
hosts = *.yahoo.example
cluster_max_outbound_connections = 8

[limit "bulk-mail"]
bindings = bulk*
hosts = !mx.slow.example
cluster_max_outbound_connections = 15
"""


@dataclass(frozen=True)
class Counter:
    """A limit, and the connections that count against it: from these bindings to these servers.

    Each connection counts against one scope, and against each `limit` that covers it.
    """

    name: str
    scope: str
    limit: int
    bindings: tuple
    servers: tuple
    window: float = 0  # seconds; of a rate, which counts connections that begin
    nodes: tuple = NODES

    @property
    def reserve(self):
        """What is kept for a node that is lost, and what it has itself when it is cut off."""
        return max(int(RESERVE * self.limit / len(NODES)), int(self.limit >= len(NODES)))

    def covers(self, other):
        return set(other.bindings) <= set(self.bindings) and set(other.servers) <= set(self.servers)


SCOPES = (
    Counter("binding:bulk,host:mx.slow.example", "binding::host", 1, ("bulk",), (SLOW,)),
    Counter("host:edge.omniti.com", "host", 2, BINDINGS, (EDGE,)),
    Counter("binding:bulk,domain:yahoo.example", "binding::domain", 4, ("bulk",),
            (YAHOO_5, YAHOO_6)),
    Counter("binding:bulk", "binding", 12, ("bulk",), (ORG, NET)),
    Counter("domain:yahoo.example", "domain", 6, ("transactional",), (YAHOO_5, YAHOO_6)),
    Counter("domain:slow.example", "domain", 3, ("transactional",), (SLOW,)),
    Counter("host:mx.example.org", "global", 12, ("transactional",), (ORG,)),
    Counter("host:mx.example.net", "global", 12, ("transactional",), (NET,)),
)
SECTIONS = (
    Counter("limit:yahoo", "limit", 8, BINDINGS, (YAHOO_5, YAHOO_6)),
    Counter("limit:bulk-mail", "limit", 15, ("bulk",), tuple(s for s in SERVERS if s != SLOW)),
)
# Its receiver accepts fewer connections than this limit allows.
TOO_HIGH = Counter("host:mx.strict.example", "host", 30, ("newsletter",), (STRICT,))
RATE = Counter("host:mx.rated.example,starts", "host", 20, ("alerts",), (RATED,), 5)
NODE_RATE = Counter("host:mx.rated.example,node-starts", "host, mta1", 9, ("alerts",), (RATED,), 5, NODES[:1])
COUNTERS = SCOPES + SECTIONS + (TOO_HIGH, RATE, NODE_RATE)

# What the workers of one node deliver, per binding: (domain, server, weight), and how many
# connections they try to have at once: one node alone can use up every limit.
DEMAND = {
    "bulk": (("messagesystems.com", EDGE, 1), ("yahoo.example", YAHOO_5, 2),
             ("yahoo.example", YAHOO_6, 2), ("example.org", ORG, 6), ("example.net", NET, 6),
             ("slow.example", SLOW, 1)),
    "transactional": (("omniti.com", EDGE, 1), ("messagesystems.com", EDGE, 1),
                      ("yahoo.example", YAHOO_5, 3), ("yahoo.example", YAHOO_6, 3),
                      ("example.org", ORG, 12), ("example.net", NET, 12),
                      ("slow.example", SLOW, 4)),
    "newsletter": (("strict.example", STRICT, 1),),
    "alerts": (("rated.example", RATED, 1),),
}
PROCESSES = {"bulk": 3, "transactional": 4, "newsletter": 1, "alerts": 3}
CONNECTIONS = {"bulk": 10, "transactional": 12, "newsletter": 12, "alerts": 2}  # per process


def source(node, binding):
    """Return the address that a node sends from. Each binding has its own, so that the witness can distinguish them."""
    return f"127.31.{NODES.index(node) + 1}.{list(DEMAND).index(binding) + 1}"


def watches():
    """Arguments for demo-witness: each counter, then each counter at each node."""
    plain = [_watch(c.name, c.limit, c, NODES) for c in COUNTERS]
    return plain + [_watch(f"{c.name}@{node}", "-", c, (node,)) for c in COUNTERS
                    for node in NODES]


def _watch(name, limit, counter, nodes):
    if counter.window:
        # On a busy machine, a worker connects a little after it has acquired its slot.
        limit = f"{limit}/{(counter.window - 0.25) * 1000:.0f}"
    sources = "+".join(source(n, b) for n in nodes if n in counter.nodes for b in counter.bindings) or "127.0.0.0"
    return f"{name};{limit};{sources}/{'+'.join(s.address for s in counter.servers)}"


def config(node, nodes, page, limits=LIMITS):
    """The config file of one node. All but [node] is the same on all of them."""
    head = member_config(node.name, {member.name: member.url for member in nodes},
                         f"{node.places()}http = {page}\ncounters = 1024\nowners = 1024\nslots = 4096\n",
                         session=f"{SESSION:g}", drain=f"{DRAIN:g}", reserve=f"{RESERVE:.0%}")
    return f"{head}\n{limits}"
