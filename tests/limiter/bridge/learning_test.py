#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""With `auto`, real bridges find the hidden limit of a receiver, and keep it over a boot."""
import json
import os
import re
import unittest

from kit.bridges import Cluster, wait_for

AUTO = '[host "mx.example.com"]\ncluster_max_outbound_connections = auto\n'


def send(workers, accepts):
    """Each worker opens what it may. The receiver refuses what is above its limit. @return the number of refusals"""
    refusals = 0
    for worker in workers:
        worker.shed()
        worker.take_all(10)
        refused = max(0, min(worker.held, sum(w.held for w in workers) - accepts))
        worker.report(refused)
        worker.give_back(keep=worker.held - refused)
        refusals += refused
    return refusals


def stored_limit(node):
    try:
        with open(os.path.join(node.state, node.segment + ".lowerings"), encoding="utf-8") as file:
            found = re.search(r"^limit = (\d+)", file.read(), re.MULTILINE)
    except FileNotFoundError:
        return None
    return found and int(found[1])


class Learning(unittest.TestCase):
    def settle(self, workers, accepts):
        def there():
            return send(workers, accepts) == 0 and sum(w.held for w in workers) == accepts and all(
                w.explain().limit == accepts for w in workers)
        wait_for(f"a limit of {accepts}", there)

    def boot(self, cluster, accepts):
        """Without mail, the limit stays. A probe may have begun just before."""
        for worker in cluster.workers:
            worker.close()
        cluster.workers.clear()
        wait_for("the state", lambda: all(stored_limit(node) in (accepts, accepts + 1) for node in cluster.nodes))
        for node in cluster.nodes:
            node.kill()
            node.reboot()
        for node in cluster.nodes:
            node.start()
        workers = [cluster.worker(i) for i in range(len(cluster.nodes))]
        wait_for("the limit after a boot", lambda: all(w.explain().limit in (accepts, accepts + 1) for w in workers))
        return workers

    def test_three_hosts(self):
        with Cluster(AUTO, session="6") as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            for worker in workers:  # so that each host has a part of what is accepted
                wait_for("connections", lambda worker=worker: worker.take_all(2) == 2)
            wait_for("the log", lambda: send(workers, 7) == 0 and any(
                re.search(r"event=backed_off \S+ from=\d+ to=7 ", n.log()) for n in cluster.nodes))
            self.settle(workers, 7)
            workers = self.boot(cluster, 7)
            self.settle(workers, 4)
            wait_for("more", lambda: send(workers, 30) == 0 and sum(w.held for w in workers) > 5)

    def test_a_single_host_with_a_bridge(self):
        with Cluster(AUTO, count=1, start=False) as cluster:
            node, = cluster.nodes
            node.write_config(cluster.config_of(node).partition("[cluster]")[0] + AUTO)
            node.start(found=False)
            self.assertEqual(send([cluster.worker(0)], 3), 7)
            self.boot(cluster, 3)
            listed = json.loads(node.ask("override", "list", "--json")[1])["overrides"]
            self.assertEqual([one["lowered"]["from"] for one in listed], [100])


if __name__ == "__main__":
    unittest.main()
