#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick
"""The source address of Exim's mail, in the forms that a transport's `interface` can have."""
import multiprocessing
import os
import unittest

from kit.support import BUILD, SHMSTAT, Case, eventually
from test_socket_exim import request

LIMITS = '[limit "each"]\ncount_per = address\nconnections = 50\n[node]\nsource_address = 203.0.113.99\n'
# Without a line of its own, an address counts as 203.0.113.99.
SOURCES = {"203.0.113.1": "203.0.113.1", "<, 203.0.113.2": "203.0.113.2", "<;203.0.113.3 ": "203.0.113.3", " 203.0.113.4": "203.0.113.4",
           "<; 2001:db8::5": "2001:db8::5", "2001::db8::::6": "2001:db8::6", "2001:db8::7": "2001:db8::7"}


class SourceTest(Case):
    def setUp(self):
        super().setUp()
        lines = "".join(f"source_address = {address} for {address}\n" for address in SOURCES.values())
        self.start(os.path.join(BUILD, "bin", "slotshare-socket"), "--socket", self.path("socket"), "--config", self.config(LIMITS + lines))
        eventually("the service listens", lambda: request(self.path("socket"), "hello"))
        self.delivery = multiprocessing.get_context("fork").Pool(1)  # it must be younger than the service
        self.addCleanup(self.delivery.terminate)

    def ask(self, event, source):
        words = f"exim message=m binding=exim domain=d.example host=mx.d.example address=192.0.2.1 source={source} wait=0 event={event}"
        return self.delivery.apply(request, (self.path("socket"), words))

    def counted(self, source):
        self.assertRegex(self.ask("routed", source), "^ok")
        return self.call(SHMSTAT, "--json", "--idle")[1]

    def test_a_list_of_one_address_counts_under_it(self):
        for source, address in SOURCES.items():
            self.assertRegex(self.ask("check", source), "^ok")
            self.assertIn(f'address:{address}"', self.counted(source))

    def test_other_lists_count_under_the_default(self):
        for source in "<; 203.0.113.1 ; 2001:db8::5", "<,203.0.113.1,203.0.113.2", "203.0.113.1:203.0.113.2", "<,", "<", "", "1" * 99:
            self.assertNotIn('address:203.0.113.1"', self.counted(source))
        self.assertIn("address:203.0.113.99", self.counted(""))


if __name__ == "__main__":
    unittest.main()
