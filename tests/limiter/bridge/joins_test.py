#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Nodes that join the cluster when they start, and leave it when they end, without a command."""
import signal
import unittest

from kit.bridges import Cluster, Node, Worker, free_ports, wait_for
from warm_up_test import set_day

FOUNDERS = 3


def members(node: Node) -> list[str]:
    return sorted(member["name"] for member in node.status()["members"])


class Scaled(Cluster):
    """Five hosts. Their files name the first three, and let others join."""

    def __init__(self) -> None:
        port = free_ports(1)[0]
        urls = [f"tls+tcp://127.0.0.1{i}:{port}" for i in range(1, 6)]
        super().__init__(scheme="tls+tcp", urls=urls, start=False)
        self.by_name: dict[str, Worker] = {}
        for node in self.nodes:
            text = self.config_of(node, members=self.nodes[:FOUNDERS])
            joins = f"[cluster]\nmember mta* = tls+tcp://127.0.0.1*:{port}\n"
            node.write_config(text.replace("[cluster]\n", joins))

    def add(self, nodes: list[Node]) -> None:
        for node in nodes:
            node.run()
        for node in nodes:
            wait_for(f"{node.name} has its segment", lambda n=node: n.says("event=started"))
            self.by_name[node.name] = self.worker(self.nodes.index(node))

    def remove(self, nodes: list[Node]) -> None:
        """End these hosts at the same time: first their mail, then their bridges."""
        for node in nodes:
            worker = self.by_name.pop(node.name)
            worker.close()
            self.workers.remove(worker)
        for _ in range(2):  # as some service managers do
            for node in nodes:
                node.process.send_signal(signal.SIGTERM)
        for node in nodes:
            assert node.wait() == 0

    def send_mail(self) -> bool:
        """Take what each host can have, and release what is in excess. @return True"""
        for worker in self.by_name.values():
            worker.take_all()
            assert self.held() <= 12
            worker.shed()
        return True

    def check(self, nodes: list[Node]) -> None:
        """These are the members, and can use the whole limit, together and each of them alone."""
        names = [node.name for node in nodes]
        wait_for(f"the members {names}",
                 lambda: self.send_mail() and all(members(node) == names for node in nodes))
        workers = [self.by_name[name] for name in names]
        self.wait_sessions(workers)
        self.take_until(workers, 12, 12)
        for worker in workers:
            worker.give_back()
        self.take_until(workers[-1:], 12, 12)
        workers[-1].give_back()


class Joins(unittest.TestCase):
    def test_scaled(self) -> None:
        """Scale from three hosts to five, to three, and back. One that the file names stays a member when it ends."""
        with Scaled() as cluster:
            nodes = cluster.nodes
            cluster.add(nodes[:3])
            cluster.check(nodes[:3])
            cluster.add(nodes[3:])
            cluster.check(nodes)
            cluster.remove(nodes[3:])
            cluster.check(nodes[:3])
            cluster.remove(nodes[2:3])
            self.assertEqual(members(nodes[0]), ["mta1", "mta2", "mta3"])
            cluster.add(nodes[2:])
            cluster.check(nodes)

    def test_restarted(self) -> None:
        """A bridge that ends while mail is sent stays a member. An operator can remove it, and it stays away."""
        with Scaled() as cluster:
            nodes = cluster.nodes[:4]
            cluster.add(nodes)
            cluster.check(nodes)
            self.assertEqual(cluster.by_name["mta4"].take_all(1), 1)
            self.assertEqual(nodes[3].kill(signal.SIGTERM), 0)
            self.assertEqual(members(nodes[0]), ["mta1", "mta2", "mta3", "mta4"])
            nodes[3].start()
            cluster.check(nodes)
            self.assertEqual(nodes[0].ask("member", "remove", "mta4", "--wait", "150")[0], 0)
            wait_for("it to know", lambda: nodes[3].says("not a member any more"))
            cluster.by_name.pop("mta4").close()
            nodes[3].kill()
            nodes[3].reboot()
            nodes[3].run()
            wait_for("its connection", lambda: nodes[3].says("event=member_connected"))
            cluster.check(nodes[:3])

    def test_many_names(self) -> None:
        """Nodes with new names come and go for ever, although the list of changes has room for 64 nodes."""
        with Scaled() as cluster:
            nodes = cluster.nodes
            cluster.add(nodes[:3])
            cluster.check(nodes[:3])
            for i in range(70):
                for command in (["add", f"old{i}", nodes[4].url], ["remove", f"old{i}"]):
                    nodes[0].ask("member", *command, "--wait", "0")
            cluster.add(nodes[3:4])
            cluster.check(nodes[:4])
            cluster.remove(nodes[3:4])
            cluster.check(nodes[:3])
            cluster.add(nodes[4:])
            cluster.check([*nodes[:3], nodes[4]])

    def test_does_not_join(self) -> None:
        """A node connects and dies. It does not hold up other changes for ever, even if all clocks were ahead."""
        with Scaled() as cluster:
            nodes = cluster.nodes[:3]
            override = ("override", "set", "5", "--host", "mx.example.com", "--for", "1h", "--wait", "150")
            for node in nodes:
                set_day(node, 365)
            cluster.add(nodes)
            cluster.check(nodes)
            self.assertEqual(nodes[0].ask(*override)[0], 0)
            for node in nodes:
                set_day(node, 0)
            cluster.nodes[3].run()
            wait_for("its name", lambda: any("member mta4 added" in node.log() for node in nodes))
            cluster.nodes[3].kill()
            self.assertEqual(nodes[0].ask("override", "clear", *override[3:5], *override[7:])[0], 0)

    def test_allowed_by_one_file(self) -> None:
        """Only the file of the first node lets others join. It sends that to all, and they still know it after a
        restart."""
        with Scaled() as cluster:
            first, *others = nodes = cluster.nodes[:3]
            with open(first.config, encoding="ascii") as config:
                text = config.read()
            for node in nodes:
                node.write_config(cluster.config_of(node, members=nodes))
            cluster.add(nodes)
            cluster.check(nodes)
            first.write_config(text)
            self.assertEqual(first.ask("reload", "--all", "--wait", "50")[0], 0)
            for node in others:
                wait_for("the file", lambda n=node: n.says("event=file_adopted"))
                node.kill()
                node.start()
            first.kill()
            wait_for("another coordinator", lambda: others[0].status()["coordinator"] in ("mta2", "mta3"))
            first.start()
            cluster.add(cluster.nodes[3:4])
            cluster.check(cluster.nodes[:4])


if __name__ == "__main__":
    unittest.main(verbosity=2)
