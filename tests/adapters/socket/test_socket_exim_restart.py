#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""The slot of a delivery of Exim outlasts a restart of slotshare-socket, and its own process, for as long as its connection does."""
import contextlib
import fcntl
import multiprocessing
import os
import signal
import socket
import threading
import time
import unittest

from kit.support import BUILD, CONFIG, SLOTSHARE, Case, eventually, own_network

IS_ROOT, NOBODY = os.geteuid() == 0, 65534
WORDS = "exim message=m recipients=1 domain=d.example host=one.example address=192.0.2.1 port=25 single wait=0"
connections = []  # of the delivery's process


def ask(path, text):
    with socket.socket(socket.AF_UNIX) as client:
        if client.connect_ex(path) != 0:
            return ""
        client.sendall(text.encode() + b"\n")
        return client.recv(1000).decode()


def answers(path):
    """The socket of the service before can still listen, until its killed keeper has ended."""
    try:
        return ask(path, "hello")
    except ConnectionError:
        return ""


def connect(address, shuts_down):
    connections.append(socket.create_connection(address))
    if shuts_down:
        connections[0].shutdown(socket.SHUT_WR)


class Store:
    """systemd's store of descriptors."""

    def __init__(self, manager):
        self.manager = manager
        self.stored = []  # names and descriptors
        self.is_synced = threading.Event()
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self):
        while True:
            text, fds, _, _ = socket.recv_fds(self.manager, 100, 1)
            fields = dict(line.split("=") for line in text.decode().splitlines())
            if "FDSTOREREMOVE" in fields:
                for entry in [entry for entry in self.stored if entry[0] == fields["FDNAME"]]:
                    self.stored.remove(entry)
                    os.close(entry[1])
            elif fds and any(os.path.sameopenfile(fds[0], fd) for _, fd in self.stored):
                os.close(fds[0])
            elif fds:
                self.stored.append((fields["FDNAME"], fds[0]))
            elif "SYNC" in fields:
                self.is_synced.set()

    def sync(self):
        self.is_synced.clear()
        self.manager.sendto(b"SYNC=1", self.manager.getsockname())
        self.is_synced.wait()

    @contextlib.contextmanager
    def passed(self):
        """Yield the start of a command that gets the descriptors, and the copies that it needs for that."""
        self.sync()
        copies = [fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, 100) for _, fd in self.stored]
        names = ":".join(name for name, _ in self.stored)
        moves = " ".join(f"{3 + i}<&{fd}-" for i, fd in enumerate(copies))
        yield ("bash", "-c", f'exec {moves}; LISTEN_PID=$$ LISTEN_FDS={len(copies)} LISTEN_FDNAMES={names} exec "$@"', "bash"), copies
        for fd in copies:
            os.close(fd)


def children(service):
    with open(f"/proc/{service.pid}/task/{service.pid}/children", encoding="ascii") as listed:
        return [int(pid) for pid in listed.read().split()]


class RestartTest(Case):
    def serve(self, prefix=(), fds=()):
        service = self.start(*prefix, os.path.join(BUILD, "bin", "slotshare-socket"), "--socket", self.path("socket"),
                             "--config", self.config(CONFIG + '[host "one.example"]\nconnections = 1\n'), pass_fds=fds)
        eventually("the service answers", lambda: answers(self.path("socket")))
        os.chmod(self.folder, 0o755)
        os.chmod(self.path("socket"), 0o666)
        return service

    def is_free(self):
        return self.call(SLOTSHARE, "run", "--host", "one.example", "true")[0] == 0

    def assert_slot_outlasts_restart(self, user, shuts_down):
        service = self.serve()
        with socket.create_server(("127.0.0.1", 25)) as receiver:
            with multiprocessing.get_context("fork").Pool(1) as delivery:
                self.assertRegex(delivery.apply(ask, (self.path("socket"), f"{WORDS} event=routed")), "^ok")
                delivery.apply(os.setuid, (user,))
                for event in "host", "tcp:connect":
                    self.assertRegex(delivery.apply(ask, (self.path("socket"), f"{WORDS} event={event}")), "^ok")
                delivery.apply(connect, (receiver.getsockname(), shuts_down))

                service.terminate()
                self.assertEqual(service.wait(), 0)
                self.serve()
                end = time.monotonic() + 4  # longer than the keeper waits for a connection that no process has
                while time.monotonic() < end:
                    self.assertFalse(self.is_free())
                    time.sleep(0.2)
            eventually("the slot is free", self.is_free)

    @unittest.skipUnless(IS_ROOT, "needs root")
    def test_the_transport_has_another_user_than_its_parent(self):
        self.assert_slot_outlasts_restart(NOBODY, shuts_down=False)

    def test_the_transport_has_shut_down_its_side_and_awaits_the_reply(self):
        self.assert_slot_outlasts_restart(os.geteuid(), shuts_down=True)

    def test_all_processes_are_killed_after_a_restart(self):
        """As by `systemctl kill`, which also ends the keepers of earlier services."""
        manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        manager.bind(self.path("notify"))
        self.environment["NOTIFY_SOCKET"] = self.path("notify")
        store = Store(manager)

        def serve():
            with store.passed() as (prefix, fds):
                return self.serve(prefix, fds)

        def close_stored():
            for _, fd in store.stored:
                os.close(fd)

        service = serve()
        store.sync()
        with multiprocessing.get_context("fork").Pool(1, close_stored) as delivery, socket.create_server(("127.0.0.1", 25)) as receiver:
            for event in "routed", "host", "tcp:connect":
                self.assertRegex(delivery.apply(ask, (self.path("socket"), f"{WORDS} event={event}")), "^ok")
            delivery.apply(connect, (receiver.getsockname(), False))
            keepers = children(service)
            service.terminate()
            self.assertEqual(service.wait(), 0)

            for _ in range(2):
                service = serve()
                for pid in *keepers, service.pid, *children(service):
                    with contextlib.suppress(ProcessLookupError):  # a keeper without connections ends with its service
                        os.kill(pid, signal.SIGKILL)
                service.wait()
                keepers = []

            serve()
            end = time.monotonic() + 4
            while time.monotonic() < end:
                self.assertFalse(self.is_free())
                time.sleep(0.2)
        eventually("the slot is free", self.is_free)
        eventually("only the last service's descriptor is stored", lambda: [name for name, _ in store.stored] == ["slots"])

    def test_a_reused_connection_is_shut_down_by_another_process(self):
        """With SLOTSHARE_REUSE, the transport that got the slot passes its socket on, and ends."""
        self.serve()
        with socket.create_server(("127.0.0.1", 25)) as receiver, socket.create_connection(receiver.getsockname()) as passed:
            ends = "ends=%s,%d,%s,%d" % (*passed.getsockname(), *passed.getpeername())
            with multiprocessing.get_context("fork").Pool(1) as delivery:
                for event in "routed", "host", "tcp:connect", f"smtp:connect {ends}":
                    self.assertRegex(delivery.apply(ask, (self.path("socket"), f"{WORDS} event={event}")), "^ok")
            passed.shutdown(socket.SHUT_WR)

            end = time.monotonic() + 4  # longer than the service waits for a connection that no process has
            while time.monotonic() < end:
                self.assertFalse(self.is_free())
                time.sleep(0.2)
            passed.close()
            eventually("the slot is free", self.is_free)


if __name__ == "__main__":
    if not own_network():  # the keeper would also wait for the connections of other tests
        RestartTest.setUp = lambda self: self.skipTest("needs a network namespace")
    unittest.main()
