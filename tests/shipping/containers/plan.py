# SPDX-License-Identifier: MIT
"""What is set up: MX hosts, domains and mail. The containers' limits are in the files that are tested."""

from kit.servers.cluster import mixed
from kit.receiver import Server

NODES = 0
RESOLVER = "198.18.0.1"
COMMON = Server("mx.common.example", "198.18.1.1", ("one.example", "two.example"), 60)
SERVERS = (COMMON,)
LIMIT = 2
PODS = {f"mta-{number}": f"192.0.2.{10 + number}" for number in range(4)}


def dns_table():
    return {"mx": {domain: [COMMON.host] for domain in COMMON.domains},
            "a": {COMMON.host: COMMON.address, **{f"{name}.mta": address for name, address in PODS.items()}}}


def watches():
    """Arguments for demo-witness."""
    return [f"{COMMON.host};{LIMIT};*/{COMMON.address}"]


def messages(name, count):
    """Return a line for each message: its identity, and its recipient."""
    made = (f"{name}x{i}" for i in range(count))
    return [f"{identity} {identity}@{domain}" for identity, domain in zip(made, mixed(COMMON.domains, count))]
