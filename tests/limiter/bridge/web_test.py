#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""The HTTP server of a real bridge."""
import contextlib
import http.client
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import unittest
import urllib.error
import urllib.parse
import urllib.request

import prometheus_client.parser
from prometheus_client.openmetrics.parser import text_string_to_metric_families

from kit.bridges import BRIDGE, HOLDER, PATIENCE, SLOTSHARE, Cluster, free_ports, lone_config, wait_for

MEMBERS = ("mta1", "mta2")


def config_of(directory, http, *ports):
    """Return the configuration of a cluster with a member on each port. The first one serves HTTP."""
    return lone_config(
        directory, "".join(f"member mta{i} = tcp://127.0.0.1:{port}\n"
                           for i, port in enumerate(ports, 1)),
        node=f"http = http://127.0.0.1:{http}\n",
        limits="[host \"mx.example.com\"]\ncluster_max_outbound_connections = 4\n" + "".join(
            f"[{section}]\ncluster_max_outbound_connections = 9\n"
            for section in ('host "a.example"', 'host "b.example"', 'host "c.example"')))


def fetch(port, path, **headers):
    """@return status, type, text"""
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", headers=headers)
    try:
        with urllib.request.urlopen(request, timeout=PATIENCE) as answer:
            return answer.status, answer.headers["Content-Type"], answer.read().decode()
    except urllib.error.HTTPError as answer:
        with answer:
            return answer.code, answer.headers["Content-Type"], answer.read().decode()


def samples(text):
    """Parse metrics: {(name, value of the label): value}. Raises an exception for every error in their format."""
    return {(s.name, next((v for k, v in s.labels.items() if k != "scope"), None)): s.value
            for family in text_string_to_metric_families(text) for s in family.samples}


class Web(unittest.TestCase):
    def setUp(self):
        scratch = tempfile.TemporaryDirectory(prefix="slotshare-web-")
        self.addCleanup(scratch.cleanup)
        self.directory = scratch.name

    def start(self, alone=True):
        one, two, self.port = free_ports(3)
        config = os.path.join(self.directory, "slotshare.ini")
        with open(config, "w", encoding="utf-8") as out:
            out.write(config_of(self.directory, self.port, *([one] if alone else [one, two])))
        bridge = subprocess.Popen([BRIDGE, "--config", config], stderr=subprocess.DEVNULL)
        self.addCleanup(bridge.wait)
        self.addCleanup(bridge.kill)
        wait_for("the web server", lambda: bridge.poll() is not None or self.answers())
        return bridge

    def answers(self):
        try:
            self.get("/healthz")
            return True
        except (urllib.error.URLError, ConnectionError):
            return False

    def get(self, path, **headers):
        return fetch(self.port, path, **headers)

    def hold(self, slots, host="mx.example.com"):
        holder = subprocess.Popen([HOLDER, self.directory, "mta1", host],
                                  stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.addCleanup(holder.wait)
        self.addCleanup(holder.stdout.close)
        self.addCleanup(holder.stdin.close)
        held = 0
        def more():
            nonlocal held
            holder.stdin.write(f"take {slots - held}\n")
            holder.stdin.flush()
            held = int(holder.stdout.readline())
            return held == slots
        wait_for("slots", more)
        return holder

    def test_alone(self):
        self.start()
        wait_for("a session", lambda: self.get("/healthz") ==
                 (200, "text/plain; charset=utf-8", "ok\n"))
        self.assertEqual(self.get("/readyz"), self.get("/healthz"))
        self.hold(3)
        # The classic format, unless the client prefers the other one, as Prometheus does.
        status, kind, classic = self.get("/metrics")
        self.assertEqual((status, kind), (200, "text/plain; version=0.0.4; charset=utf-8"))
        values = {(s.name, s.labels.get("counter")): s.value
                  for family in prometheus_client.parser.text_string_to_metric_families(classic)
                  for s in family.samples}
        self.assertEqual(values["slotshare_counter_takes_total", "host:mx.example.com"], 3)
        self.assertEqual(set(re.findall("^# TYPE .* (.*)$", classic, re.MULTILINE)), {"gauge", "counter"})
        self.assertIn("\n# TYPE slotshare_bridge_refused_connections_total counter\n", classic)
        if shutil.which("promtool") is not None:
            checked = subprocess.run(["promtool", "check", "metrics"], input=classic, text=True, check=False,
                                     capture_output=True)
            self.assertNotIn("error", checked.stderr)
        for accept, openmetrics in (
                ("application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,"
                 "text/plain;version=0.0.4;q=0.5,*/*;q=0.1", True),
                ("Application/OpenMetrics-Text; version=1.0.0", True),
                ("text/plain;version=0.0.4;q=0.6,application/openmetrics-text;q=0.5", False),
                ("*/*", False), (",;,q=;;", False)):
            kind = self.get("/metrics", Accept=accept)[1]
            self.assertEqual(kind.startswith("application/openmetrics-text;"), openmetrics, accept)
        status, kind, text = self.get("/metrics", Accept="application/openmetrics-text")
        self.assertEqual((status, kind.split(";")[0]), (200, "application/openmetrics-text"))
        values = samples(text)
        self.assertEqual(values["slotshare_counter_in_use", "host:mx.example.com"], 3)
        self.assertEqual(values["slotshare_session", None], 1)

        status, kind, text = self.get("/status.json?again")
        self.assertEqual((status, kind), (200, "application/json"))
        found = json.loads(text)
        self.assertEqual([(c["name"], c["in_use"], c["limit"]) for c in found["counters"]],
                         [("host:mx.example.com", 3, 4)])
        self.assertEqual([m["name"] for m in found["members"]], ["mta1"])
        self.assertLessEqual({"started", "coordinator", "session"},
                             {e["event"] for e in found["events"]})
        status, kind, text = self.get("/")
        self.assertEqual((status, kind), (200, "text/html; charset=utf-8"))
        self.assertTrue(text.startswith("<!DOCTYPE html>") and text.endswith("</html>\n"))
        self.assertNotRegex(text, r"(src|href)=\"(https?:)?//")  # it loads nothing from other hosts
        self.assertEqual(self.get("/other")[0], 404)
        # Without JavaScript, the page links to the text version.
        self.assertRegex(text, r"<noscript>(?s:.*?)<a href=\"status.txt\">")
        status, kind, text = self.get("/status.txt")
        self.assertEqual((status, kind), (200, "text/plain; charset=utf-8"))
        self.assertRegex(text, r"^segment +mta1 (?s:.*)\nhost:mx.example.com +3 +4 +4 (?s:.*)"
                               r"\nmta1 +this node (?s:.*) started +version=")

    def test_search_and_history(self):
        """The server searches, because the page gets only some of many counters."""
        self.start()
        wait_for("the session", lambda: self.get("/readyz")[0] == 200)
        for host, slots in (("a.example", 1), ("b.example", 3), ("c.example", 2)):
            self.hold(slots, host)

        found = json.loads(self.get("/page.json?find=C.exa")[2])["rows"]
        self.assertEqual([row["name"] for row in found if row["role"] == "matches"], ["host:c.example"])
        self.assertEqual(self.get("/page.json?find=" + "x" * 999)[0], 400)
        for odd in ("%ff", ",", "domain:%ff", "limit:,sender:", "address:,", "limit:pause:to:", "-a.b", "*.a", "a." * 120):
            for query in ("page.json?find=", "page.json?counter="):
                status, _, text = self.get(f"/{query}{odd}")
                self.assertEqual((status, json.loads(text)["verdict"]["level"]), (200, ""), odd)
        # What the limits did in the last hours: at the second reading of the bridge, five seconds later.
        def today():
            found = {c["name"]: c for c in json.loads(self.get("/history.json")[2])["counters"]}
            return found if "host:b.example" in found else None
        found = wait_for("the day", today)["host:b.example"]
        self.assertEqual((found["limit"], found["refused"]), (9, 0))
        done = subprocess.run([SLOTSHARE, "history", "--name", "mta1", "--directory", self.directory], check=True,
                              capture_output=True, text=True)
        self.assertRegex(done.stdout, r"^since \d+-.*; limits in use: \d+, .* never reached: \d+\nLIMIT +ALLOWS +SENT")
        self.assertRegex(done.stdout, r"\nhost b.example +9 +\d+ +0 +- +-\n")
        done = subprocess.run([SLOTSHARE, "history", "--name", "mta1", "--directory", self.directory, "host:b.example"],
                              check=True, capture_output=True, text=True)
        self.assertRegex(done.stdout, r"^HOUR FROM .*\n\d+-\d+-\d+ \d+:00 +\d+ +0 ")

    def test_waiting(self):
        """A new node without contact to the other one has no segment yet."""
        self.start(alone=False)
        # The first turn of its main loop logs what it waits for. The page is available before that.
        wait_for("whom it waits for", lambda: "mta2" in self.get("/healthz")[2])
        self.assertEqual(self.get("/healthz")[0], 200) # a restart would not help
        status, _, text = self.get("/readyz")
        self.assertEqual(status, 503)
        self.assertRegex(text, "^without a session: .*mta2")
        self.assertEqual(self.get("/metrics")[0], 503)
        self.assertEqual(self.get("/status.json")[0], 503)
        self.assertEqual(self.get("/status.txt")[0], 503)
        self.assertEqual([n["state"] for n in json.loads(self.get("/nodes.json")[2])["nodes"]],
                         ["this node", "no contact"])
        self.assertEqual(self.get("/")[0], 200)

    def test_a_port_in_use(self):
        """The bridge works without the page, and serves it when the port is free."""
        one, self.port = free_ports(2)
        config = os.path.join(self.directory, "slotshare.ini")
        with open(config, "w", encoding="utf-8") as out:
            out.write(config_of(self.directory, self.port, one))
        log = os.path.join(self.directory, "log")
        with socket.create_server(("127.0.0.1", self.port)), open(log, "wb") as errors:
            bridge = subprocess.Popen([BRIDGE, "--config", config], stderr=errors)
            self.addCleanup(bridge.wait)
            self.addCleanup(bridge.kill)
            wait_for("the segment", lambda: os.path.exists(os.path.join(self.directory, "mta1.seg")))
            self.hold(3)
        with open(log, encoding="utf-8") as text:
            self.assertIn(f'event=http_not_served reason="http = http://127.0.0.1:{self.port}: '
                          'cannot serve there: Address already in use"', text.read())
        wait_for("the page", self.answers)
        self.assertIn("slotshare_counter_in_use", self.get("/metrics")[2])
        bridge.terminate()
        self.assertEqual(bridge.wait(PATIENCE), 0)


class Served(Cluster):
    """A cluster whose first node serves HTTP."""

    def __init__(self, **options):
        self.port, = free_ports(1)
        super().__init__(**options)

    def config_of(self, node, limits=None, members=None):
        text = super().config_of(node, limits, members)
        if node is self.nodes[0]:
            text = text.replace("[node]\n", f"[node]\nhttp = http://127.0.0.1:{self.port}\n", 1)
        return text

    def get(self, path, **headers):
        return fetch(self.port, path, **headers)

    def nodes_of(self, counter):
        status, kind, text = self.get("/nodes.json?" + urllib.parse.urlencode({"counter": counter}))
        assert (status, kind) == (200, "application/json"), text
        return {n["name"]: n for n in json.loads(text)["nodes"]}


class Nodes(unittest.TestCase):
    COUNTER = "host:mx.example.com"

    def test_what_each_holds(self):
        with Served() as cluster:
            workers = [cluster.worker(i) for i in range(3)]
            other = cluster.worker(1, "other.example.com")
            cluster.wait_sessions(workers)
            cluster.take_until(workers, 12, 12)
            wait_for("a slot without a limit", lambda: other.take() == 1)

            def told():
                rows = cluster.nodes_of(self.COUNTER)
                return ([(rows[n]["in_use"], rows[n]["share"]) for n in ("mta1", "mta2", "mta3")]
                        == [(w.held, w.held) for w in workers])
            wait_for("the parts of all", told)
            wait_for("all counters together", lambda: [n["in_use"] for n in json.loads(
                cluster.get("/nodes.json")[2])["nodes"]] ==
                [workers[0].held, workers[1].held + 1, workers[2].held])
            self.assertEqual([n["in_use"] for n in cluster.nodes_of("host:none").values()],
                             [0, 0, 0])
            # Invalid requests, and more at a time than are accepted.
            for query in ("?", "?counter", "?counter=", "?x=1&y", "?" + "&" * 500):
                self.assertEqual(cluster.get("/nodes.json" + query)[0], 200, query)
            for query in ("?counter=%", "?counter=%zz", "?counter=%00", "?x&counter=a+b%2", "?counter=" + "%ff" * 100):
                try:
                    self.assertEqual(cluster.get("/nodes.json" + query)[0], 200, query)
                except ConnectionResetError:  # nng 1.12 checks the escapes itself, and hangs up
                    self.assertEqual(cluster.get("/nodes.json")[0], 200, query)
            self.assertEqual(cluster.get("/nodes.json?counter=" + "x" * 2000)[::2],
                             (400, "the counter's name is too long\n"))
            found = []
            threads = [threading.Thread(target=lambda: found.append(cluster.get("/nodes.json")[0]))
                       for _ in range(60)]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
            self.assertEqual((len(found), set(found) - {503}), (60, {200}))
            # A bridge ends on request, even while clients wait for an answer.
            def ask():
                with contextlib.suppress(OSError, http.client.HTTPException):
                    while True:
                        cluster.get("/nodes.json")
            asking = threading.Thread(target=ask)
            asking.start()
            self.assertEqual(cluster.nodes[0].kill(signal.SIGTERM), 0)
            asking.join()

    def test_connections_count_once(self):
        """All counters together: a connection that two limits count is one connection, on each node."""
        both = Cluster.LIMITS + '[limit "all"]\nhosts = *.example.com\ncluster_max_outbound_connections = 12\n'
        with Served(limits=both) as cluster:
            cluster.wait_sessions([cluster.worker(i) for i in range(3)])
            for node in cluster.nodes[:2]:
                holder = subprocess.Popen(
                    [SLOTSHARE, "run", "--name", node.segment, "--directory", node.directory, "--wait", "60",
                     "--host", "mx.example.com", "--", "sh", "-c", "echo held; read end"],
                    stdin=subprocess.PIPE, stdout=subprocess.PIPE)
                self.addCleanup(holder.wait)
                self.addCleanup(holder.stdout.close)
                self.addCleanup(holder.stdin.close)
                self.assertEqual(holder.stdout.readline(), b"held\n")
            wait_for("two counters", lambda: [c["cluster_in_use"] for c in json.loads(
                cluster.get("/status.json")[2])["counters"]] == [2, 2])
            wait_for("one connection on each of two", lambda: [n["in_use"] for n in json.loads(
                cluster.get("/nodes.json")[2])["nodes"]] == [1, 1, 0])

    def test_who_was_refused(self):
        """Return the refused connections between bridges, by reason."""
        with Served(scheme="tls+tcp") as cluster:
            name = "slotshare_bridge_refused_connections_total"
            node = cluster.nodes[0]

            def figures():
                found = samples(cluster.get("/metrics", Accept="application/openmetrics-text")[2])
                return {label: int(value) for (metric, label), value in found.items()
                        if metric == name}
            wait_for("a segment", lambda: cluster.get("/metrics")[0] == 200)
            before = figures()
            self.assertIn("wrong-ca", before)
            self.assertEqual(len(before), 14)
            for _ in range(3):
                with socket.create_connection(("127.0.0.1", int(node.url.rsplit(":", 1)[1])),
                                              timeout=PATIENCE) as stream:
                    stream.sendall(b"GET / HTTP/1.0\r\n\r\n")
                    try:
                        while stream.recv(100):
                            pass
                    except ConnectionError:
                        pass
            wait_for("three more", lambda: figures()["plain"] == before["plain"] + 3)
            found = json.loads(cluster.get("/status.json")[2])["refused"]
            self.assertEqual(set(found), set(before))
            self.assertEqual(found["plain"], before["plain"] + 3)


if __name__ == "__main__":
    unittest.main()
