# SPDX-License-Identifier: MIT
"""Limits for recipients, with the real mail servers of a cluster."""

from typing import Any, Callable, Sequence

from kit.servers.cluster import Cluster

QUOTA, SMALL = "mx.common.example", "mx.free.example"
LIMITS = f"""\
[host "{QUOTA}"]
cluster_outbound_throttle_recipients = 37/86400

[host "{SMALL}"]
cluster_outbound_throttle_recipients = 10/2
"""
Submit = Callable[[Any, Sequence[str], str], None]  # a node, recipients, and the text


def addresses(name: str, count: int, domain: str = "one.example") -> list[str]:
    return [f"{name}.{i}@{domain}" for i in range(count)]


def text_for(recipients: Sequence[str]) -> str:
    """Return a message that the receiver accepts, whichever recipient is the first."""
    return "Subject: quota\r\n\r\n" + "".join(f"Message-ID: <{recipient}>\r\n" for recipient in recipients)


def counted(cluster: Cluster, host: str) -> int:
    return sum(counter["in_use"] for node in cluster.nodes for counter in node.bridge.stat()["counters"]
               if counter["name"] == f"host:{host},recipients")


def story(cluster: Cluster, submit: Submit, check: Callable[[bool, str], None]) -> None:
    """The nodes are configured with LIMITS, and their bridges run."""
    first = cluster.nodes[0]

    def send(node: Any, recipients: Sequence[str]) -> None:
        submit(node, recipients, text_for(recipients))

    def arrived(host: str) -> int:
        return len(cluster.arrived()[1].get(host, ()))

    for node in cluster.nodes:
        for number in range(2):
            send(node, addresses(f"{node.name}-{number}", 15))
    cluster.start_mail_servers()
    cluster.until("two messages arrive", lambda: arrived(QUOTA) >= 2, 300)
    cluster.run(6)
    cluster.log(f"quota 37: {arrived(QUOTA)} of {2 * len(cluster.nodes)} messages with 15 recipients have arrived, "
                f"{counted(cluster, QUOTA)} are counted")
    check((arrived(QUOTA), counted(cluster, QUOTA)) == (2, 30), "not just two messages with 15 recipients")

    send(first, addresses("two", 2, "two.example") + addresses("three", 3, "three.example") + addresses("one", 1))
    cluster.until("a smaller message passes", lambda: arrived(QUOTA) >= 5, 300)
    cluster.log(f"a message to 2, 3 and 1 recipients in three domains has passed, {counted(cluster, QUOTA)} are counted")
    check(counted(cluster, QUOTA) == 36, "the smaller message has not counted 6")

    send(first, addresses("large", 25, "free.example"))
    cluster.until("the message arrives in parts", lambda: arrived(SMALL) >= 3, 300)
    times = cluster.arrived()[1][SMALL]
    cluster.log(f"it has arrived in {len(times)} parts within {max(times) - min(times):.1f} s")
    check(arrived(QUOTA) == 5, "more than the quota")
