#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""The Python binding."""
import asyncio
import os
import shutil
import signal
import socket
import sys
import threading
import time
import unittest

from kit.support import COUNTER, HOST, LIMIT, LIMIT_LINE, Case, eventually
from kit.paths import use_python_adapter

SOURCE = os.environ["SLOTSHARE_SOURCE"]
use_python_adapter()
import slotshare  # noqa: E402, found there


class PythonTest(Case):
    def setUp(self):
        super().setUp()
        self.segment = slotshare.Segment(directory=self.folder, config=self.config())
        self.addCleanup(lambda: self.segment.close())

    def test_take_and_give(self):
        with self.segment.acquire(binding="b", host=HOST) as first:
            self.assertTrue(first)
            second = self.segment.acquire(domain="d.example", host=HOST)
            self.assertEqual(self.in_use(), 2)
            self.assertFalse(self.segment.acquire(host=HOST))
            began = time.monotonic()
            self.assertFalse(self.segment.acquire(host=HOST, wait=0.05))
            self.assertGreaterEqual(time.monotonic() - began, 0.04)
            second.release()
            second.release()
            self.assertFalse(second)
            self.assertEqual(self.in_use(), 1)
        self.assertEqual(self.in_use(), 0)

    def test_signals(self):
        """Their handlers run while a program waits for a slot."""
        slots = [self.segment.acquire(host=HOST) for _ in range(2)]
        self.addCleanup(signal.signal, signal.SIGUSR1, signal.signal(signal.SIGUSR1, lambda *_: slots.pop().release()))

        def interrupt():
            eventually("it waits", lambda: self.counter()["waiting"])
            os.kill(os.getpid(), signal.SIGUSR1)

        thread = threading.Thread(target=interrupt)
        thread.start()
        self.assertTrue(self.segment.acquire(host=HOST, wait=60))
        thread.join()
        self.assertEqual(self.in_use(), 2)

    def test_signals_reach_the_event_loop(self):
        """asyncio has its own wake-up descriptor, which a wait replaces."""
        slots = [self.segment.acquire(host=HOST) for _ in range(2)]

        def interrupt():
            eventually("it waits", lambda: self.counter()["waiting"])
            os.kill(os.getpid(), signal.SIGUSR1)
            slots.pop().release()

        async def main():
            handled = asyncio.Event()
            asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, handled.set)
            thread = threading.Thread(target=interrupt)
            thread.start()
            self.assertTrue(self.segment.acquire(host=HOST, wait=None))
            thread.join()
            await asyncio.wait_for(handled.wait(), 60)
        asyncio.run(main())

    def test_a_deadline_in_the_past_is_no_wait(self):
        for _ in range(2):
            self.assertTrue(self.segment.acquire(host=HOST, wait=-1))

        async def main():
            queue = slotshare.Queue(self.segment)
            self.assertFalse(await asyncio.wait_for(queue.acquire(host=HOST, wait=-0.01), 60))
            self.assertFalse(await asyncio.wait_for(asyncio.to_thread(self.segment.acquire, host=HOST, wait=-0.01), 60))
        asyncio.run(main())

    def test_closing_beside_those_that_wait(self):
        """In a thread, in a queue, and in the main thread, while a thread or a signal handler closes."""
        def close_when(waiting, close):
            eventually("they wait", lambda: self.counter()["waiting"] == waiting)
            close()

        async def main(segment, close):
            slots = [segment.acquire(host=HOST) for _ in range(2)]
            queue = slotshare.Queue(segment)
            waits = [asyncio.create_task(queue.acquire(host=HOST)),
                     asyncio.create_task(asyncio.to_thread(segment.acquire, host=HOST, wait=None))]
            await asyncio.sleep(0)
            closer = threading.Thread(target=close_when, args=(3, close))
            closer.start()
            self.assertRaisesRegex(slotshare.Error, "has been closed", segment.acquire, host=HOST, wait=None)
            closer.join()
            ends = await asyncio.gather(*waits, return_exceptions=True)
            self.assertEqual([type(end) for end in ends], [asyncio.CancelledError, slotshare.Error])
            self.assertEqual(self.in_use(), 0)
            slots[0].release()
            queue.close()

        asyncio.run(main(self.segment, self.segment.close))
        other = slotshare.Segment(directory=self.folder)
        self.addCleanup(signal.signal, signal.SIGUSR1, signal.signal(signal.SIGUSR1, lambda *_: other.close()))
        asyncio.run(main(other, lambda: os.kill(os.getpid(), signal.SIGUSR1)))

    def test_a_binding_that_goes_first_waits(self) -> None:
        """Other bindings see that, and those that go first themselves do not."""
        with open(self.path("first.ini"), "w", encoding="ascii") as file:
            file.write(f'[defaults]\nfirst = urgent\n[host "{HOST}"]\ncluster_max_outbound_connections = 1\n')
        with slotshare.Segment("first", self.folder, self.path("first.ini")) as segment:
            def seen(binding: str) -> int:
                return segment.explain(binding, host=HOST).reason.count(b"; a binding that goes first is waiting")

            with segment.acquire("news", host=HOST):
                self.assertFalse(segment.acquire("other", host=HOST, wait=0.01))
                self.assertEqual(seen("news"), 0)
                thread = threading.Thread(target=lambda: segment.acquire("urgent", host=HOST, wait=600).release())
                thread.start()
                eventually("only the other binding sees it", lambda: (seen("urgent"), seen("news"), seen("urgent")) == (0, 1, 0))
            thread.join()
            self.assertEqual(seen("news"), 0)

    def test_explain(self):
        slot = self.segment.acquire(host=HOST)
        why = self.segment.explain(host=HOST)
        limit = why.counter[why.decisive]
        self.assertEqual((why.count, why.clustered, why.session, why.would_admit,
                          why.another_host), (1, 0, 1, 1, 0))
        self.assertEqual((limit.counter.decode(), limit.option.decode()),
                         (COUNTER, "cluster_max_outbound_connections"))
        self.assertTrue(limit.source.decode().endswith(f":{LIMIT_LINE}"), limit.source)
        self.assertEqual((limit.limit, limit.share, limit.in_use, limit.cluster_in_use,
                          limit.waiting, limit.would_admit), (2, 2, 1, 1, 0, 1))
        with self.segment.acquire(host=HOST):
            why = self.segment.explain(host=HOST)
            self.assertEqual((why.would_admit, why.another_host), (0, 1))
        slot.release()
        other = self.segment.explain(host="other.example")
        self.assertEqual(other.counter[0].limit, slotshare.UNLIMITED)

    def test_report(self):
        """A receiver refuses three connections: the limit goes down, and the list says why."""
        for _ in range(3):
            slot = self.segment.acquire(host=HOST)
            self.assertEqual(slot.report("450 4.2.0 greylisted"), 0)
            self.assertEqual(slot.report(b"452 connection rate limit exceeded \xff"),
                             slotshare.TOO_FAST)
            self.assertEqual(slot.report("421 too many sessions"), slotshare.TOO_MANY)
            slot.release()
        with self.assertRaises(slotshare.Error) as caught:
            slot.report("421 too many sessions")
        self.assertEqual(caught.exception.result, -8)
        self.assertEqual(self.segment.explain(host=HOST).counter[0].limit, 1)

    def test_message(self):
        """One message per second: the binding says when the next can go."""
        config = self.config(f'[host "{HOST}"]\ncluster_outbound_throttle_messages = 1\n')
        with slotshare.Segment(name="rates", directory=self.folder, config=config) as segment, \
                segment.acquire(host=HOST) as slot:
            eventually("a message can go", lambda: slot.message() == 0)
            eventually("another one must wait", lambda: 0 < slot.message() < 2)
            eventually("that is explained", lambda: slot.message() > 0 and
                       not segment.explain(host=HOST).would_admit)

    def test_recipients(self) -> None:
        config = self.config(f'[host "{HOST}"]\ncluster_outbound_throttle_recipients = 20/1\n'
                             '[limit "all"]\ncluster_outbound_throttle_recipients = 1000/60\nenforce = no\n')

        async def queued() -> None:
            queue = slotshare.Queue(segment)
            self.assertTrue(await queue.acquire(host=HOST, recipients=7))
            queue.close()

        with slotshare.Segment(name="rates", directory=self.folder, config=config) as segment, \
                segment.acquire(host=HOST, wait=None, recipients=15) as slot:
            asyncio.run(queued())
            eventually("a message can go", lambda: slot.message(20) == 0)
            self.assertEqual(segment.explain(host=HOST).counter[2].in_use, 42)
            self.assertFalse(segment.explain(host=HOST, recipients=21).would_admit)
            self.assertRaisesRegex(slotshare.Error, "allows only 20", slot.message, 21)
            self.assertRaisesRegex(slotshare.Error, "out of range", segment.acquire, host=HOST, recipients=2**32 + 1)

    def test_errors(self):
        with self.assertRaisesRegex(slotshare.Error, "test.ini:1"):
            slotshare.Segment(name="bad", directory=self.folder,
                              config=self.config("nonsense\n" + LIMIT))
        with self.assertRaises(slotshare.Error) as caught:
            slotshare.Segment(name="none", directory=self.folder)
        self.assertEqual((caught.exception.result, caught.exception.hold, caught.exception.full), (-3, False, False))
        with self.assertRaises(slotshare.Error) as caught:
            self.segment.acquire(host="x" * 300)
        self.assertEqual((caught.exception.result, caught.exception.hold), (-2, True))

    def test_hold(self):
        """Only without a segment and a configuration are there no limits. After every other error, mail waits."""
        self.write("other.seg", "not a segment")
        for options in ({"name": "other"}, {"name": "new", "config": self.write("bad.ini", "nonsense")}):
            with self.assertRaises(slotshare.Error) as caught:
                slotshare.Segment(directory=self.folder, **options)
            self.assertTrue(caught.exception.hold and caught.exception.full, caught.exception)

    def test_close(self):
        """The slot is free when the receiver has closed the connection, too, or after 2 s."""
        server = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(server.close)
        held = []

        def receive():
            there, _ = server.accept()
            while there.recv(100):
                pass
            held.append(self.in_use())
            there.close()
        receiver = threading.Thread(target=receive)
        receiver.start()
        slot = self.segment.acquire(host=HOST)
        slot.close(socket.create_connection(server.getsockname()))
        receiver.join()
        self.assertEqual((held, self.in_use()), ([1], 0))
        slot = self.segment.acquire(host=HOST)
        slot.close(socket.create_connection(server.getsockname()))  # nobody accepts it
        self.assertEqual(self.in_use(), 0)

    def test_close_does_not_wait_for_a_receiver_that_goes_on_talking(self):
        here, there = socket.socketpair()
        ends = []

        def talk():
            with there:
                try:
                    for _ in range(600):
                        there.send(b".")
                        time.sleep(0.1)
                except OSError:
                    ends.append("cut off")
        receiver = threading.Thread(target=talk)
        receiver.start()
        self.segment.acquire(host=HOST).close(here)
        receiver.join()
        self.assertEqual((ends, self.in_use()), (["cut off"], 0))

    def test_package(self):
        """pip installs the package from its folder, and programs find its types."""
        pip = [sys.executable, "-m", "pip"]
        if self.call(*pip, "--version")[0] or self.call(sys.executable, "-c", "import setuptools")[0]:
            self.skipTest("pip or setuptools is not installed")
        folder = shutil.copytree(os.path.join(SOURCE, "tools/adapters/python"), self.path("source"))
        status, _, errors = self.call(*pip, "install", "--no-build-isolation", "--no-index", "--no-deps", "--target",
                                      self.path("installed"), folder)
        self.assertEqual(status, 0, errors)
        self.assertTrue(os.path.exists(self.path("installed/slotshare/py.typed")))
        status, out, errors = self.call(
            sys.executable, "-c", "import slotshare; print(slotshare.Segment().acquire(host='x').message())",
            environment={"PYTHONPATH": self.path("installed"), "SLOTSHARE_LIBRARY": os.environ["SLOTSHARE_LIBRARY"]})
        self.assertEqual((status, out, errors), (0, "0\n", ""))

    def test_children(self):
        """A child has its own slots, which are free when it is killed. keep_fd() keeps those of its parent."""
        ready, tell = os.pipe()
        pid = os.fork()
        if pid == 0:
            self.segment.acquire(host=HOST)
            os.write(tell, b"x")
            signal.pause()
        os.read(ready, 1)
        self.assertEqual(self.in_use(), 1)
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
        with self.segment.acquire(host=HOST), self.segment.acquire(host=HOST, wait=60) as slot:
            self.assertTrue(slot, "a waiter must find dead processes")
        keep = self.segment.keep_fd()
        self.assertGreater(keep, 2)
        for fd in (keep, ready, tell):
            os.close(fd)

    def test_asyncio(self):
        async def deliver(queue, order, name):
            slot = await queue.acquire(host=HOST)
            order.append(name)
            await asyncio.sleep(0.005)
            slot.release()

        async def story():
            queue = slotshare.Queue(self.segment)
            order = []
            await asyncio.gather(*(deliver(queue, order, i) for i in range(20)))
            self.assertEqual(order, list(range(20)))
            held = [self.segment.acquire(host=HOST) for _ in range(2)]
            self.assertFalse(await queue.acquire(host=HOST, wait=0.02))
            self.assertFalse(await queue.acquire(host=HOST, wait=0))
            task = asyncio.ensure_future(queue.acquire(host=HOST))
            await asyncio.sleep(0.02)
            task.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await task
            for slot in held:
                slot.release()
            await asyncio.sleep(0.02)
            self.assertEqual(self.in_use(), 0)
            with self.assertRaises(slotshare.Error):
                await queue.acquire(host="x" * 300)
            queue.close()

        asyncio.run(story())


if __name__ == "__main__":
    unittest.main()
