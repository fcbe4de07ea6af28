# SPDX-License-Identifier: MIT
"""Sites for what the operator sees."""

from trial import site, to


@site("postfix", "exim-heavy", short=("postfix",))
def first_daily_limit(t):
    """`on` has started the bridge of a single host, so a daily limit can be used at once, and there is a history."""
    t.receiver("mx.one.example", "one.example")
    t.limit(host="mx.one.example", messages=(200, 86400))
    t.start()
    t.send(to("one.example", 5))
    t.finish()
    if t.with_slotshare:
        t.until("the history has the limit", lambda: "mx.one.example" in t.servers[0].host.run("slotshare", "history"))
