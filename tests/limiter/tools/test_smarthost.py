#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Behind Exim's smarthost, a pause holds the mail of a domain, but none of an MX host. The system's DNS tells which a name is."""
import tempfile
import unittest

from kit import namespaces, route_programs
from kit.name_server import NameServer
from kit.support import FULL
import test_routes
from test_routes import RELAY

RECORDS = {"mx": {"gmail.com": ["mx.google.com"]}, "a": {"mx.google.com": "192.0.2.1"}, "fail": ["broken.example"]}


class Smarthost(test_routes.RoutesCase):
    def setUp(self):
        super().setUp()
        self.begin_with("Exim")
        self.program("exim4", route_programs.smarthost(f"{RELAY}::587"))

    def test_a_domain_is_held(self):
        self.all_say(True, "gmail.com", "gmail.com")

    def test_an_mx_host_is_not_held(self):
        for name in "mx.google.com", "*.google.com":
            self.all_say(False, name, "gmail.com")
        self.assertNotIn("PAUSED", self.type("explain mx.google.com"))

    def test_an_mx_host_is_held_with_the_smarthost(self):
        self.follow(self.type("pause --to mx.google.com", FULL), "pause --to smtp")
        self.all_say(True, "mx.google.com", "gmail.com")

    def test_the_relay_of_another_router_is_held(self):
        self.program("exim4", route_programs.smarthost(RELAY) + "; printf 'hub router:\\nroute_list = a.example hub.example\\n'")
        self.type("pause --to hub.example")

    def test_a_name_that_the_dns_cannot_tell_is_not_known_to_be_held(self):
        self.type("pause --to broken.example", FULL)
        self.assertEqual(self.causes(pause="--to broken.example"), ["no-answer"])


if __name__ == "__main__":
    namespaces.enter_or_skip(namespaces.MACHINE | namespaces.NEWUSER, "namespaces")
    with tempfile.NamedTemporaryFile("w") as resolver:
        print("nameserver 127.0.0.1", file=resolver, flush=True)
        namespaces.shell(f"mount --bind {resolver.name} /etc/resolv.conf")
        NameServer("127.0.0.1", RECORDS)
        unittest.main()
