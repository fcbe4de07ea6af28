# SPDX-License-Identifier: MIT
"""Hosts on loopback that 'slotshare init' and 'join' set up, with real bridges."""
import contextlib
import io
import json
import socket
import ssl
import subprocess
import time
import unittest
from pathlib import Path
from unittest import mock

from kit.bridges import PATIENCE, Cluster, Node, free_ports, wait_for
from kit.paths import COMMAND_MODULES, import_product_from

import_product_from(COMMAND_MODULES)
from enrollment import join, renewal  # noqa: E402
from enrollment.base import Failure  # noqa: E402
from enrollment.host import Host  # noqa: E402

DAY = 86400
SUBSCRIBER, PUBLISHER = b"\0SP\0\0\x21\0\0", b"\0SP\0\0\x20\0\0"


class Member(Node):
    """A host with a directory like /etc/slotshare. It has no systemd, so the test starts the services."""

    def __init__(self, cluster, name, limits="", label=None, port=None):
        super().__init__(cluster, f"host-{label or name}", None)
        self.name = name
        self.etc = Path(cluster.directory, f"{label or name}.etc")
        self.etc.mkdir()
        self.config = str(self.etc / "slotshare.ini")
        self.port, self.enroll_port = (str(one) for one in free_ports(2))
        self.port = port or self.port
        self.service = None
        self.write_config(f"[node]\nname = {name}\n{self.places()}counters = 64\nslots = 64\nowners = 16\n{limits}")
        cluster.nodes.append(self)

    def command(self, *words, **options):
        done = subprocess.run([*self.prefix, self.slotshare, words[0], "--config", self.config, *words[1:]], capture_output=True,
                              text=True, timeout=3 * PATIENCE, check=False, **options)
        return done.returncode, done.stdout + done.stderr * bool(done.returncode)

    def invite(self, *words):
        status, out = self.command("init", "--json", "--address", "127.0.0.1", "--port", self.port,
                                   "--enroll-port", self.enroll_port, *words)
        assert status == 0, out
        invitation = json.loads(out)
        return invitation["address"], invitation["token"]

    def join(self, invitation, *words):
        return self.command("join", "--port", self.port, *words, *invitation)

    def join_as_service(self, invitation, meanwhile):
        """Join as on a host with systemd, and call meanwhile() just before the bridge starts. Return the status and the errors."""
        def systemctl(_, verb, *_units):
            if verb == "restart":
                meanwhile()
                self.launch(found=False)

        with mock.patch.object(Host, "has_units", return_value=True), mock.patch.object(Host, "systemctl", systemctl), \
                contextlib.redirect_stdout(io.StringIO()), contextlib.redirect_stderr(io.StringIO()) as errors:
            try:
                return join.main(["--config", self.config, "--port", self.port, *invitation]), errors.getvalue()
            except Failure as failure:
                return failure.status, f"{errors.getvalue()}{failure}"

    def serve(self):
        self.stop_service()
        path = Path(self.log_file + ".enroll")
        with path.open("w") as log:
            self.service = subprocess.Popen([*self.prefix, self.slotshare, "enroll", "--config", self.config], stderr=log)
        wait_for("the enrollment server", lambda: "listening" in path.read_text())

    def stop_service(self):
        if self.service is not None:
            self.service.kill()
            self.service.wait()

    def start_bridge(self):
        self.start(found=False, says="event=session")

    def members(self):
        return sorted(one["name"] for one in self.status()["members"] if one["member_now"] or one["member_then"])

    def files(self):
        return {str(path): path.read_bytes() for path in self.etc.rglob("*") if path.is_file()}

    def trust(self):
        """Fetch ca.pem, and load it now."""
        self.renew()
        assert self.ask("reload", "--wait", "0")[0] in (0, 75)

    def listen_as(self, other):
        """Subscribe to this bridge with the certificate of another host."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.load_cert_chain(other.etc / "node.pem", other.etc / "node.key")
        stream = context.wrap_socket(socket.create_connection(("127.0.0.1", int(self.port)), PATIENCE))
        stream.sendall(SUBSCRIBER)
        return stream

    def admits(self, other):
        with contextlib.suppress(ConnectionError, ssl.SSLError), self.listen_as(other) as stream:
            return stream.recv(len(PUBLISHER)) == PUBLISHER
        return False

    def renew(self, days=0):
        """What the service does each minute, so many days from now."""
        with mock.patch("time.time", return_value=time.time() + days * DAY):
            return renewal.renew(Host({"config": self.config}))


class Case(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(start=False, count=1))
        self.cluster.nodes.clear()

    def host(self, *words, **options):
        host = Member(self.cluster, *words, **options)
        self.addCleanup(host.stop_service)
        return host

    def found(self, first):
        """Return the first invitation. The timers are short, so that the test is."""
        invitation = first.invite()
        text = Path(first.config).read_text()
        first.write_config(text.replace("[cluster]\n", f"[cluster]\n{self.cluster.options}"))
        first.start_bridge()
        first.serve()
        return invitation

    def add(self, host, invitation, *words):
        status, out = host.join(invitation, *words)
        self.assertEqual(status, 0, out)
        host.start_bridge()
        return host

    def refused(self, host, invitation, text, *words, status=1):
        """The join fails, and changes no file of any host."""
        for one in self.cluster.nodes:
            if one.service is not None and one.service.poll() is None:
                one.renew()  # or the service might update ca.pem during the join
        before = [one.files() for one in self.cluster.nodes]
        result = host.join(invitation, *words)
        self.assertEqual(result[0], status, result[1])
        self.assertIn(text, result[1])
        self.assertEqual([one.files() for one in self.cluster.nodes], before)
