#!/usr/bin/env python3
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""The Lua module of KumoMTA names its leases so that the service understands them, whichever version that is."""
import os
import shutil
import subprocess
import sys
import unittest

MODULE = os.path.join(os.environ["SLOTSHARE_SOURCE"], "tools/adapters/socket/kumomta/slotshare.lua")
SHORT = "slotshare binding=source domain=d.example host=mx.example"
POLICY = """
local function same(value) return value end
package.loaded.kumo = { make_egress_path = same, memoize = same, on = same }
package.loaded.redis = { open = function() return { query = function() %s end } end }
local function shaper() return { refresh_strategy = 'Epoch' } end
local path = dofile(arg[1]).setup { shaper = shaper } ('d.example', 'source', 'mx.example')
print(next(path.additional_connection_limits), path.refresh_strategy)
"""


def configure_path(service):
    """service: Lua that answers a request. Return the name of the lease, and when KumoMTA configures the path again."""
    done = subprocess.run(["lua5.4", "-", MODULE], input=POLICY % service, stdout=subprocess.PIPE, text=True, check=True)
    return done.stdout.rstrip("\n").split("\t")


class Module(unittest.TestCase):
    def test_a_current_service_learns_of_the_ready_queue(self):
        self.assertEqual(configure_path("return { { 'closed' } }"), [SHORT + " idle=2 ready=1024", "Epoch"])

    def test_an_older_service_gets_the_short_name(self):
        self.assertEqual(configure_path("return {}"), [SHORT, "Epoch"])

    def test_a_service_that_is_away_is_asked_again(self):
        self.assertEqual(configure_path("error 'connection refused'"), [SHORT, "Ttl"])


if __name__ == "__main__":
    if shutil.which("lua5.4") is None:
        print("needs lua5.4")
        sys.exit(77)
    unittest.main(verbosity=2)
