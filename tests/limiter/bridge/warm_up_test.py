#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""A limit that rises each day is the same on all nodes, even while their calendars differ."""
import datetime
import os
import unittest

from kit.bridges import BUILD, Cluster, wait_for


def set_day(node, days):
    """Set the calendar of a node so many days ahead."""
    path = os.path.join(node.cluster.directory, node.name + ".day")
    with open(path + ".new", "w", encoding="ascii") as out:
        out.write(str(days))
    os.replace(path + ".new", path)
    node.program = os.path.join(BUILD, "tests", "bridge_calendar")
    node.prefix = ["env", f"CALENDAR={path}"]


def in_days(days):
    return datetime.datetime.now(datetime.timezone.utc).date() + datetime.timedelta(days=days)


class WarmUp(unittest.TestCase):
    def test_a_jump_changes_nothing(self):
        """One wrong clock neither raises nor lowers a limit, also if that bridge starts again."""
        with Cluster(limits=f"{Cluster.LIMITS}warm_up = 3 + 100% daily from {in_days(-1)}\n",
                     start=False) as cluster:
            for node in cluster.nodes:
                set_day(node, 0)
                node.start()
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 6, 6)
            for i, (node, days) in enumerate(zip(cluster.nodes * 2, (300, -300, 300, -300, 1, -1))):
                set_day(node, days)
                if i >= 3:
                    node.kill()
                    node.start()
                    cluster.wait_sessions(workers)
                # A change that all members commit after the jump.
                wait_for("an override", lambda i=i, node=node: node.ask(
                    "override", "set", "--host", f"other{i}", "--for", "1h", "5")[0] == 0)
                wait_for("its commit", lambda i=i: all(
                    f"other{i}" in n.ask("override", "list")[1] for n in cluster.nodes))
                for worker in workers:
                    worker.take_all()
                    self.assertEqual(worker.explain().limit, 6)
                self.assertEqual(cluster.held(), 6)
                set_day(node, 0)
            for node in cluster.nodes:
                self.assertLessEqual(node.log().count("a new day for warm_up"), 1)

    def test_rises_and_returns(self):
        """The day that most nodes have counts for all."""
        with Cluster(limits=f"{Cluster.LIMITS}warm_up = 3 + 100% daily from {in_days(10)}\n",
                     start=False) as cluster:
            for node in cluster.nodes:
                set_day(node, 0)
            for node in cluster.nodes:
                node.start()
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 3, 3)
            for day, limit in ((11, 6), (14, 12)):
                for node in cluster.nodes:
                    set_day(node, day)
                    for worker in workers:
                        worker.take_all()
                    self.assertLessEqual(cluster.held(), limit)
                cluster.take_until(workers, limit, limit)
            for node in cluster.nodes:
                set_day(node, 9)

            def lower():
                for worker in workers:
                    worker.shed()
                return all(w.explain().limit == 3 for w in workers) and cluster.held() == 3
            wait_for("the first limit, after a wrong calendar", lower)


if __name__ == "__main__":
    unittest.main()
