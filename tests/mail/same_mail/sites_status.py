# SPDX-License-Identifier: MIT
"""Sites for what the operator sees."""

import json
import math
import os
import signal
import time

from kit.trials.server_haraka import HOME
from kit.trials.trial import SENDER, site, to
from sites_postfix_attempts import until_deferred


def rows(t):
    return json.loads(t.servers[0].host.run("sh", "-c", "slotshare status --json", check=False))["mail"]["limits"]


def until_stuck(t, text):
    t.options.patience += 75
    t.next_status = math.inf
    t.until(f"status says: {text}", lambda: time.sleep(2) or any(text in problem for problem in t.stuck_mail()))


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
    free = t.receiver("mx.free.example", "free.example")
    t.limit(host="mx.one.example", connections=2)
    t.start()
    free.flowing.clear()
    # One that is stopped while it starts the watcher would keep the lock for that.
    t.until_arrived(t.send(to("free.example", len(t.servers))), "Postfix works")
    t.until("each has a queue manager", lambda: len(managers()) == len(t.servers))
    signal_managers(signal.SIGSTOP)
    free.flowing.set()  # the delivery then waits for the queue manager to read its result
    t.send(to("one.example", 5))
    if t.with_slotshare:
        until_stuck(t, "is stuck")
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
def large_message_is_explained(t):
    """A quota has room for the average message of the queue, but not for the oldest. `explain` says that mail waits."""
    t.receiver("mx.one.example", "one.example")
    quota = t.limit(host="mx.one.example", recipients=(40, 86400))
    t.options.nodes = 1
    t.start()
    large = [(SENDER, [f"u{n}@one.example" for n in range(40)])]
    t.until_arrived(t.send(large), "the quota is used up")
    t.send(large)
    time.sleep(1)  # Postfix lists the time of arrival in seconds
    t.send(to("one.example", 5))
    if t.with_slotshare:
        until_deferred(t, 6)
        t.until("status counts it", lambda: time.sleep(0.5) or [row["queued"] for row in rows(t)] == [6])
        quota.recipients = (70, 86400)
        t.reload_limits()
        t.until("explain says why it waits",
                lambda: time.sleep(1) or "of 70 used within 1d; the next" in t.servers[0].run("slotshare", "explain", "one.example"))
    quota.recipients = (200, 86400)
    t.reload_limits()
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


@site("haraka", short=("haraka",))
def status_of_haraka(t):
    """status counts the mail that waits, also after some is discarded, and the mail that has left."""
    def shows(queued, sent):
        def counts():
            mail = json.loads(t.servers[0].host.run("slotshare", "status", "--json"))["mail"]
            return mail["uncounted_on"] or [(row["queued"], row["sent_per_minute"]) for row in mail["limits"]]
        t.until(f"status has {queued} queued and {sent} sent", lambda: time.sleep(0.5) or counts() == [(queued, sent)])

    t.receiver("mx.one.example", "one.example", "two.example")
    closed = t.limit(host="mx.one.example", connections=1, closed=True)
    t.options.nodes = 1
    t.start()
    t.send(to("one.example", 20) + to("two.example", 2))
    if t.with_slotshare:
        discarded = t.send(to("one.example", 3), prefix="discarded")
        shows(25, 0)
        t.servers[0].delete([sent.queue_id for sent in discarded])
        shows(22, 0)
    t.open(closed)
    if t.with_slotshare:
        shows(0, 22)
    t.finish()


@site("haraka", short=("haraka",))
def haraka_hangs(t):
    """Haraka hangs with all slots of a limit. `status --check` fails until the mail leaves."""
    receiver = t.receiver("mx.one.example", "one.example")
    t.limit(host="mx.one.example", connections=2)
    t.options.nodes = 1
    t.start(connect_timeout=900)  # which is also for each reply
    receiver.flowing.clear()
    t.send(to("one.example", 10))
    if t.with_slotshare:
        t.until("status counts the mail", lambda: time.sleep(0.5) or [row["queued"] for row in rows(t)] == [8])
        t.servers[0].master.send_signal(signal.SIGSTOP)
        until_stuck(t, "mail under host:mx.one.example is stuck")
        t.servers[0].master.send_signal(signal.SIGCONT)
    receiver.flowing.set()
    t.finish()


@site("haraka", short=("haraka",))
def haraka_tries_nothing(t):
    """Another plugin keeps all mail from being routed, which no check knows. `status --check` fails until the mail leaves."""
    t.receiver("mx.one.example", "one.example")
    t.limit(host="mx.one.example", connections=2)
    t.options.nodes = 1
    t.start(files={"site.timeout": "0\n"}, code=f"""exports.hook_send_email = function wait(next) {{
        if (fs.existsSync('{HOME}/go')) next(); else setTimeout(wait, 200, next);
    }};""")
    t.send(to("one.example", 5))
    if t.with_slotshare:
        until_stuck(t, "mail that was never tried is stuck")
    t.servers[0].host.write(f"{HOME}/go", "")
    t.finish()


@site("haraka", short=("haraka",))
def haraka_waits_for_a_minute(t):
    """Mail waits for limits that are closed, used up or in use, and for receivers that are down or defer. None of it is stuck."""
    for name in ("closed", "quota"):
        t.receiver(f"mx.{name}.example", f"{name}.example")
    slow = t.receiver("mx.slow.example", "slow.example")
    t.receiver("mx.grey.example", "grey.example", refuse=lambda *_: "450 4.2.0 greylisted")
    t.address("mx.down.example")
    t.mx("mx.down.example", ["down.example"])
    closed, quota = t.limit(host="mx.closed.example", connections=2, closed=True), t.limit(host="mx.quota.example", recipients=(4, 86400))
    for name in ("slow", "grey", "down"):
        t.limit(host=f"mx.{name}.example", connections=1)
    t.options.nodes = 1
    t.start(bridge=True, connect_timeout=900)
    slow.flowing.clear()
    t.send(to("closed.example", 3) + to("slow.example", 3) + to("grey.example", 3) + to("down.example", 3))
    t.send([(SENDER, [f"{name}{n}@quota.example" for name in "abc"]) for n in range(2)])  # one recipient is left for the second
    if t.with_slotshare:
        t.options.patience += 75
        t.until("mail has waited for a minute", lambda: time.sleep(2) or max((row["oldest_ms"] or 0 for row in rows(t)), default=0) > 60000)
        t.require(not t.stuck_mail(), "status calls mail stuck that has a reason to wait")
    slow.flowing.set()
    quota.recipients = (100, 86400)
    t.open(closed)
    t.finish(stays=6)
