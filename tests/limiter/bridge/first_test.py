#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""A password mail does not wait behind a newsletter, and a newsletter keeps to its hours, in a cluster."""
import datetime
import os
import select
import shutil
import subprocess
import unittest
from pathlib import Path

from kit.bridges import PATIENCE, SLOTSHARE, Cluster, Node, wait_for
from warm_up_test import in_days, set_day


class Mail:
    """A command that waits for a slot, and holds it until end()."""

    def __init__(self, node: Node, binding: str) -> None:
        self.node, self.binding = node, binding
        self.process = subprocess.Popen(
            [SLOTSHARE, "run", "--name", node.segment, "--directory", node.directory, "--binding", binding,
             "--host", "mx.example.com", "--wait", "3600", "--", "sh", "-c", "echo; read -r x; true"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def fileno(self) -> int:
        assert self.process.stdout
        return self.process.stdout.fileno()

    def sleeps(self) -> bool:
        folder = Path(f"/proc/{self.process.pid}")
        return b".seg" in (folder / "maps").read_bytes() and b") S " in (folder / "stat").read_bytes()

    def end(self) -> None:
        self.process.communicate(timeout=PATIENCE)


class Newsletter:
    """Twenty workers on each node."""

    def __init__(self, cluster: Cluster) -> None:
        self.waiting = [Mail(node, "news") for _ in range(20) for node in cluster.nodes]
        self.sending: list[Mail] = []

    def start_next(self) -> Mail:
        started, _, _ = select.select(self.waiting, [], [], PATIENCE)
        assert started and os.read(started[0].fileno(), 1) == b"\n"
        self.waiting.remove(started[0])
        self.sending.append(started[0])
        return self.sending[-1]

    def end(self, mail: Mail) -> None:
        self.sending.remove(mail)
        mail.end()
        if mail.binding == "news":
            self.waiting.append(Mail(mail.node, "news"))

    def close(self) -> None:
        for mail in self.waiting:
            mail.process.kill()
        for mail in self.waiting + self.sending:
            mail.end()


def weekday(days: int) -> str:
    date: datetime.date = in_days(days)
    return ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")[date.weekday()]


class Words(unittest.TestCase):
    def test_a_password_gets_the_next_slot(self) -> None:
        """On each node, whichever of two mails ends. A process that the machine stops for 0.16 s loses its
        place, so the six cases can be repeated. Without `first`, about every second one fails."""
        limits = "[defaults]\nfirst = password-*\n[host \"mx.example.com\"]\ncluster_max_outbound_connections = 2\n"
        with Cluster(limits=limits, session="20", drain="600") as cluster:
            watchers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(watchers)
            news = Newsletter(cluster)
            try:
                news.start_next()
                news.start_next()
                good = 0
                for case in range(60):
                    password = Mail(cluster.nodes[case % 3], "password-reset")
                    news.waiting.append(password)
                    wait_for("that all others give up their shares", lambda mail=password: mail.sleeps() and all(
                        w.explain().share == 0 for w in watchers if w.node is not mail.node))
                    news.end(news.sending[case % 2])
                    good = good + 1 if news.start_next() is password else 0
                    while password in news.waiting:
                        news.end(news.sending[0])
                        news.start_next()
                    news.end(password)
                    self.assertEqual(news.start_next().binding, "news")  # it uses both slots again
                    self.assertEqual(select.select(news.waiting, [], [], 0)[0], [])
                    if good == 6:
                        break
                self.assertEqual(good, 6)
            finally:
                news.close()

    def test_hours_open_although_one_file_differs(self) -> None:
        """A higher limit waits until all members have the same file, but an opening must not."""
        limits = Cluster.LIMITS + f"hours = {weekday(3)}-{weekday(4)} UTC\n" + '[host "other"]\ncluster_max_outbound_connections = '
        with Cluster(limits=limits + "9\n", start=False) as cluster:
            for node in cluster.nodes:
                set_day(node, 0)
                node.start()
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            odd = cluster.nodes[2].reload(cluster.config_of(cluster.nodes[2], limits + "8\n"))
            wait_for("its proposal", lambda: "pending" in odd.status())
            self.assertEqual([w.take() for w in workers], [0] * 3)
            for node in cluster.nodes:
                set_day(node, 3)
            wait_for("the opening", lambda: all(w.take_all(1) for w in workers))

    def test_hours_open_although_one_member_has_other_zone_data(self) -> None:
        """By its data, the zone is a whole day behind. So that member opens a day later, and the others do not wait for it."""
        today = int(datetime.datetime.now(datetime.timezone.utc).hour >= 12)  # in the zone of the others
        with Cluster(limits=Cluster.LIMITS + f"hours = {weekday(today + 3)}-{weekday(today + 5)} Here\n", start=False) as cluster:
            for node, zone in zip(cluster.nodes, ("GMT-12", "GMT-12", "GMT+12")):
                shutil.copy(f"/usr/share/zoneinfo/Etc/{zone}", Path(node.directory, "Here"))
                set_day(node, 0)
                node.prefix.append(f"TZDIR={node.directory}")
                node.start()
            workers = [cluster.worker(i) for i in range(3)]
            cluster.wait_sessions(workers)
            self.assertEqual([w.take() for w in workers], [0] * 3)
            for day, opened in ((3, workers[:2]), (4, workers)):
                for node in cluster.nodes:
                    set_day(node, day)
                wait_for("the opening", lambda opened=opened: all(w.take_all(1) for w in opened))

    def test_hours_follow_the_time_of_most(self) -> None:
        """Two days are open, so that the test can run over midnight."""
        hours = f"hours = {weekday(0)}-{weekday(1)} UTC\n"
        with Cluster(limits=Cluster.LIMITS + hours, start=False) as cluster:
            for node in cluster.nodes:
                set_day(node, 0)
                node.start()
            workers = [cluster.worker(i) for i in range(3)]
            cluster.take_until(workers, 12, 12)

            def closed() -> bool:
                for worker in workers:
                    worker.shed()
                return cluster.held() == 0 and all(
                    f"closed until {weekday(7)}, 00:00" in w.node.ask("explain", "--host", "mx.example.com")[1]
                    for w in workers)

            set_day(cluster.nodes[0], 3)  # one wrong clock, also at a start
            cluster.nodes[0].kill()
            cluster.nodes[0].start()
            wait_for("an override", lambda: cluster.nodes[1].ask(
                "override", "set", "--host", "other", "--for", "1h", "5")[0] == 0)
            self.assertEqual([w.explain().limit for w in workers], [12] * 3)
            set_day(cluster.nodes[1], 3)
            wait_for("the end of the hours", closed)
            self.assertEqual([w.take() for w in workers], [0] * 3)

            for worker in workers:  # a weekend without power
                worker.close()
                worker.node.kill()
                worker.node.reboot()
            for node in cluster.nodes:
                set_day(node, 7)
                node.start()
            # A member may have promised the closed limit just before. Its commit needs all members, and no slot in use.
            wait_for("what was promised", lambda: all("pending" not in node.status() for node in cluster.nodes))
            workers = [cluster.worker(i) for i in range(3)]
            cluster.take_until(workers, 12, 12)

            workers.pop().close()  # a host is lost: they close and open without it
            cluster.nodes[2].kill()
            for days, limit in ((10, 0), (14, 8)):
                for node in cluster.nodes:
                    set_day(node, days)
                wait_for("the hours", closed if limit == 0 else lambda: sum(w.take_all(4) for w in workers) == 8)


if __name__ == "__main__":
    unittest.main()
