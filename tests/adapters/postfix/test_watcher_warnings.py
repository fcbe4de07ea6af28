#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""Warnings that `slotshare postfix check` passes on from the watcher. Other tests have those about mail."""
import resource
import unittest

from kit.support import eventually
import test_watcher


class Warnings(test_watcher.WatcherCase):
    job, connect, connected = test_watcher.WatcherTest.job, test_watcher.WatcherTest.connect, test_watcher.WatcherTest.connected
    cookie = staticmethod(test_watcher.WatcherTest.cookie)

    def setUp(self):
        super().setUp()
        self.begin(test_watcher.ONE)
        self.check = self.dial()
        self.assertEqual(self.ask(self.check, "status"), "y")

    def expect(self, warning):
        eventually(warning, lambda: warning in self.ask(self.check, "status"))

    def test_an_unknown_request(self):
        self.dial().send(b"later")
        self.expect('has sent the invalid request "later"')

    def test_a_delivery_without_a_queue_file(self):
        self.job(name="-")
        self.expect("does not open its queue files as slotshare expects")

    def test_tls_that_the_shim_cannot_read(self):
        client, _, _ = self.connected()
        client.send(b"left opaque")
        self.expect("does not call SSL_write()")

    def test_no_descriptor_is_left(self):
        resource.prlimit(self.watcher, resource.RLIMIT_NOFILE, (3, 3))
        self.dial()
        self.expect("cannot serve another smtp process")


if __name__ == "__main__":
    unittest.main()
