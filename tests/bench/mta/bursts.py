# SPDX-License-Identifier: MIT
"""How one of three nodes gets the free slots of a limit, with real bridges. SLOTSHARE_BUILD names the build folder."""

import time
from collections.abc import Iterator

from kit.bridges import Cluster, Worker, wait_for

POLL_SECONDS = 3
SETTLE_SECONDS = 3  # until the shares of idle nodes are at home
LOSS_SECONDS = 12  # until the session and the drain of a lost host are over


def write_limit(limit: int) -> str:
    return f'[host "mx.example.com"]\ncluster_max_outbound_connections = {limit}\n'


def make_cluster(limit: int) -> Cluster:
    return Cluster(write_limit(limit) + "back_off = 50% for 1h\n", session="6", drain="2")


def start_workers(cluster: Cluster) -> list[Worker]:
    """Return a worker for each node. The one on the coordinator is the last."""
    workers = [cluster.worker(i) for i in range(len(cluster.nodes))]
    cluster.wait_sessions(workers)
    time.sleep(SETTLE_SECONDS)
    coordinator = wait_for("a coordinator", cluster.coordinator)
    return sorted(workers, key=lambda worker: worker.node is coordinator)


def take_in_a_row(limit: int) -> str:
    with make_cluster(limit) as cluster:
        worker = start_workers(cluster)[0]
        began = time.monotonic()
        while worker.take_all(limit) < limit and time.monotonic() - began < 60:
            time.sleep(0.001)
        return f"{worker.held} in {time.monotonic() - began:.3f} s"


def fill_by_polling(limit: int) -> str:
    with make_cluster(limit) as cluster:
        worker, refusals = start_workers(cluster)[0], 0
        while worker.take_all(limit) < limit and refusals < limit:
            refusals += 1
            time.sleep(POLL_SECONDS)
        return f"{worker.held} after {refusals} refusals"


def poll_beside_busy_node(limit: int) -> str:
    """The busy node ends its connections each 0.1 s, and takes all slots that it can get."""
    with make_cluster(limit) as cluster:
        poller, busy, _ = start_workers(cluster)
        cluster.take_until([busy], limit, limit)
        refusals = 0
        while not poller.take() and refusals < 10:
            refusals += 1
            end = time.monotonic() + POLL_SECONDS
            while time.monotonic() < end:
                busy.give_back()
                busy.take_all()
                time.sleep(0.1)
        return f"{'a' if poller.held else 'no'} slot after {refusals} refusals"


def use_lowered_limit(by_reply: bool) -> str:
    """Lower a limit of 12 to 4: by the files, or by a receiver that refuses one of 8 connections."""
    with make_cluster(12) as cluster:
        busy, lost, other = start_workers(cluster)
        lost.kill()
        lost.node.kill()
        time.sleep(LOSS_SECONDS)
        wait_for("8 slots", lambda: busy.take_all(8) == 8)
        if by_reply:
            busy.report(busy.held)
        else:
            for node in busy.node, other.node:
                node.reload(cluster.config_of(node, write_limit(4)))
        for _ in range(100):
            busy.give_back()
            busy.take_all()
            time.sleep(0.1)
        return f"{busy.held} in use"


def measure() -> Iterator[tuple[str, str]]:
    """Yield what was measured, and the result."""
    yield "200 free slots on one of three nodes, taken one after another", take_in_a_row(200)
    yield f"a program that asks again {POLL_SECONDS} s after a refusal fills 60 free slots", fill_by_polling(60)
    yield "the same program, while another node uses all of 6 slots", poll_beside_busy_node(6)
    yield "the file lowers a limit to 4 while a host is down, one busy node", use_lowered_limit(by_reply=False)
    yield "a reply of the receiver does the same", use_lowered_limit(by_reply=True)
