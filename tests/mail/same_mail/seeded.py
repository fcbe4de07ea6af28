# SPDX-License-Identifier: MIT
"""A random site. Its seed decides the receivers, limits, settings, mail and the operator's actions, but not the timing."""

import random
import time

from kit.trials.trial import SENDER
from sites import greylist, unknown_users

ACTIONS = ("reload", "flush", "kill_slotshare", "kill_deliveries", "hold_and_release")


def add_provider(t, rng, name, logins):
    """Add a provider with one or two domains, and return them."""
    domains = [f"{name}.example", f"hosted.{name}.example"][:rng.randint(1, 2)]
    kind = rng.choice(["plain", "backup", "equal", "slow", "dead primary", "greylisting", "closing", "no IPv6 route"])
    behaviour = {"tls": rng.choice(["starttls", "none"]), "pipelining": rng.random() < 0.7, "passwords": logins,
                 "refuse": greylist() if kind == "greylisting" else unknown_users, "ipv6": kind == "no IPv6 route",
                 "greeting_s": 1 if kind == "slow" else 0}
    if kind == "closing":
        behaviour |= {"per_session": 3, "tls": "none"}  # after a 421 within TLS, Postfix may go on in plain text
    first, second = f"mx1.{name}.example", f"mx2.{name}.example"
    t.receiver(first, *domains, **behaviour)
    if kind in ("backup", "equal"):
        t.receiver(second, *domains, preference=10 if kind == "equal" else 20, **behaviour)
    if kind == "equal":
        t.alike("host", first, second)
    if kind == "dead primary":
        t.mx(second, domains, 5)
        t.drop_syns(t.address(second))
    where = rng.choice([{"host": first}, {"domain": domains[0]}, {"host": f"*.{name}.example", "scope": False}, None])
    if where:
        rate = rng.choice([{}, {}, {"messages": (8, 4)}, {"recipients": (15, 4)}])
        t.limit(**where, **rate, connections=rng.randint(1, 4), closed=rng.random() < 0.3)
    return domains


def site(seed, t):
    rng = random.Random(seed)
    logins = {f"c{n}@sender.example": f"secret{n}" for n in range(5)} if rng.random() < 0.4 else None
    providers = [add_provider(t, rng, f"p{n}", logins) for n in range(rng.randint(2, 4))]
    t.receiver("mx.free.example", "free.example", passwords=logins)
    t.limit(host="mx.unused.example", connections=1)
    domains = [domain for names in providers for domain in names]
    t.start(quick_retries=True, connect_timeout=5, logins=logins, **t.server_class.random_settings(rng))

    def message(n):
        return (rng.choice(list(logins or [SENDER])),
                [f"{'unknown' if rng.random() < 0.05 else 'u'}{n}x{i}@{rng.choice(domains)}"
                 for i in range(rng.choice([1, 1, 1, 2, 5]))])

    for batch in range(4):
        t.send([message(f"{batch}x{n}") for n in range(t.scaled(15))])
        time.sleep(rng.uniform(0, 2))
        action = rng.choice([action for action in ACTIONS if hasattr(t.server_class, action)])
        if action == "kill_deliveries":
            t.kill_deliveries()
        else:
            t.each(action)
    free = t.send([(rng.choice(list(logins or [SENDER])), f"u{n}@free.example") for n in range(3)])
    t.until_arrived(free, "mail without a limit has arrived")
    t.open(*(limit for limit in t.limits if limit.closed_until))
    t.finish(flush=True)
