# SPDX-License-Identifier: MIT
"""Sites for what the operator sees."""

import json
import math
import os
import signal
import time

from trial import site, to


@site("postfix", short=("postfix",))
def first_daily_limit(t):
    """`on` has started the bridge of a single host, so a daily limit can be used at once, and there is a history."""
    t.receiver("mx.one.example", "one.example")
    t.limit(host="mx.one.example", messages=(200, 86400))
    t.start()
    t.send(to("one.example", 5))
    t.finish()
    if t.with_slotshare:
        t.until("the history has the limit", lambda: "mx.one.example" in t.servers[0].host.run("slotshare", "history"))


@site("postfix", short=("postfix",))
def unknown_cause(t):
    """The queue manager hangs, which no check knows. `status --check` fails until the mail leaves."""
    def managers():
        return [pid for server in t.servers for pid in server.host.processes(lambda name: name == "qmgr")]

    def signal_managers(number):
        for pid in managers():
            os.kill(pid, number)

    t.receiver("mx.one.example", "one.example")
    t.receiver("mx.free.example", "free.example")
    t.limit(host="mx.one.example", connections=2)
    t.start()
    # One that is stopped while it starts the watcher would keep the lock for that, and a delivery that waits for it would never end.
    t.until_arrived(t.send(to("free.example", len(t.servers))), "Postfix works")
    t.finish()
    t.until("each has a queue manager", lambda: len(managers()) == len(t.servers))
    signal_managers(signal.SIGSTOP)
    t.send(to("one.example", 5))
    if t.with_slotshare:
        t.options.patience += 60
        t.next_status = math.inf
        t.until("status finds the mail stuck", lambda: time.sleep(2) or t.stuck_mail())
    signal_managers(signal.SIGCONT)
    t.finish()


@site("postfix")
def waits_for_a_minute(t):
    """Mail waits for a used-up quota, a closed limit and Postfix's own rate delay. `status --check` calls none of it stuck."""
    for name in ("quota", "closed", "paced"):
        t.receiver(f"mx.{name}.example", f"{name}.example")
    quota, closed = t.limit(host="mx.quota.example", messages=(2, 86400)), t.limit(host="mx.closed.example", connections=2, closed=True)
    t.limit(host="mx.paced.example", connections=2)
    t.start(services=["slow unix - - y - - smtp"], transport_maps="inline:{paced.example=slow:}", slow_destination_rate_delay="80s")
    t.options.patience += 80
    messages = t.send(to("paced.example", 2))
    t.send(to("quota.example", 4) + to("closed.example", 4))
    t.until_arrived(messages, "the second message has had its delay")
    quota.messages = (100, 86400)
    t.open(closed)
    t.finish()


@site("postfix")
def forgotten(t):
    """Postfix is not under the limits. `status` names the command for that, and not the one that hides the problem."""
    def commands(server):
        return [entry["command"] for entry in json.loads(server.run("slotshare", "status", "--json"))["trouble"]
                if entry["kind"] == "without-slot" and entry["level"] == "warning"]

    receiver = t.receiver("mx.one.example", "one.example")
    t.limit(host="mx.one.example", connections=9)
    t.start()
    for server in t.servers * t.with_slotshare:
        server.run("slotshare", "postfix", "off")
    t.each("restart")
    t.until_ready()
    receiver.flowing.clear()
    t.send(to("one.example", len(t.servers)))
    for server in t.servers * t.with_slotshare:
        t.until("status names the command", lambda server=server: set(commands(server)) == {"sudo slotshare postfix on"})
    receiver.flowing.set()
    t.finish()
