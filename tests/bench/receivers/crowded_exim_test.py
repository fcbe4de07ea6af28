#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: servers
"""A short row of the benchmark: Exim goes on after a real Exim has told it "421 Too many concurrent SMTP connections"."""
import runpy

from kit.paths import SOURCE

MESSAGES = 30
benchmark = runpy.run_path(f"{SOURCE}/tests/bench/receivers/run")

# With this delay, the connections overlap on a slow machine, too.
benchmark["RECEIVERS"]["exim-5"].settings = {"option": "smtp_accept_max_per_host = 2", "acl": "warn delay = 3s"}
# The run ends before Exim would retry a host that it takes for down.
options = benchmark["parse"](f"--senders exim-light --receivers exim-5 --sides with --messages {MESSAGES} --minutes 10".split())
options.scale = 3  # for more queue runs

[[figures]] = benchmark["measure"](options).values()
assert figures.refusals > 0, "the mail has not met the receiver's limit"
assert (figures.arrived, figures.bounces, figures.doubled) == (MESSAGES, 0, 0), figures
