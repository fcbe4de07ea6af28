# SPDX-License-Identifier: MIT
"""Sites with settings that only Exim has, and hosts with a history."""

import time

from sites import EXIM, greylist
from trial import SENDER, mixed, site, to


def is_deferred(sent):
    return f"{sent.queue_id} == " in sent.server.host.read("/var/log/exim4/mainlog")


def until_deferred(t, messages):
    t.until("the mail is deferred", lambda: all(map(is_deferred, messages)))


def refused_twice(t, **settings):
    t.receiver("mx.one.example", "one.example")
    limit = t.limit(host="mx.one.example", connections=2, closed=True)
    t.start(days_ago=5, **settings)
    for again in (False, True):
        if again:
            t.close(limit)
            t.each("today")
            t.until_ready()
        t.send(to("one.example", 1))
        time.sleep(10)
        t.open(limit)
        t.finish()


@site(*EXIM)
def refused_days_ago(t):
    """One delivery got no slot five days ago, and left later. A new message that gets none today must not bounce."""
    refused_twice(t)


@site(*EXIM)
def transport_host_days_ago(t):
    """The same with a host that the transport names."""
    refused_twice(t, transport="  hosts = mx.one.example\n",
                  files={"conf.d/router/100_one": "one:\n  driver = accept\n  domains = one.example\n  transport = remote_smtp\n"})


@site(*EXIM)
def burst_refused_days_ago(t):
    """The same with a burst that the transport refuses. With SQLite, Exim drops concurrent writes to its hints databases."""
    t.receiver("mx.one.example", "one.example", message_s=0)
    limit = t.limit(host="mx.one.example", connections=10, closed=True)
    t.start(days_ago=5, macros="SLOTSHARE_OWN_ROUTERS = yes\nsmtp_accept_queue_per_connection = 0\n")
    for count in (1, 60):
        if count > 1:
            t.close(limit)
            t.each("today")
            t.until_ready()
        t.send(to("one.example", count))
        time.sleep(10)
        t.open(limit)
        t.finish()


@site(*EXIM)
def greylisted_after_days(t):
    """A message has waited five days for its limit, and is greylisted at its first attempt."""
    t.receiver("mx.one.example", "one.example", refuse=greylist())
    closed = t.limit(host="mx.one.example", connections=2, closed=True)
    t.ignored.append("notice (delayed)")  # it is late, so its sender may be told
    t.start(days_ago=5, quick_retries=True)
    t.send(to("one.example", 1))
    time.sleep(8)
    if not t.with_slotshare:
        t.finish()
    t.each("today")
    time.sleep(10)  # for a queue run that finds the limit still closed
    t.open(closed)
    t.finish(flush=True)  # slotshare's retry rule for such mail has its own interval


@site(*EXIM)
def address_per_sender(t):
    """The source address and the HELO name depend on the sender."""
    t.receiver("mx.one.example", "one.example", message_s=0.2)
    t.limit(host="mx.one.example", connections=2)
    t.start(transport="  interface = {net}.${if eq{$sender_address_local_part}{a}{3}{4}}\n  connection_max_messages = 1\n"
                      "  helo_data = $sender_address_local_part.sender.example\n")
    t.send(mixed(to("one.example", 6, "a@sender.example"), to("one.example", 6, "b@sender.example")))
    t.finish()


@site(*EXIM)
def smarthost_without_dns(t):
    """Behind a smarthost, the DNS of the recipients' domains does not matter, even if it never answers."""
    t.receiver("relay.example", port=587)
    t.dns.silent.add("silent.example")
    t.limit(host="relay.example", connections=2)
    t.start(relay="relay.example:587")
    t.send([(SENDER, ["u@far.example", "u@silent.example"])])
    t.finish()
    t.facts["questions that got no answer"] = t.dns.unanswered


def past_a_closed_mx(t, files):
    """The mail for hub.example goes to a hub, although its MX host is the closed one of one.example."""
    t.receiver("mx.one.example", "one.example", "hub.example")
    t.receiver("inside.example")
    closed = t.limit(host="mx.one.example", connections=2, closed=True)
    t.start(files=files)
    t.send(to("one.example", 2))
    t.until_arrived(t.send(to("hub.example", 2)), "the hub has its mail")
    t.open(closed)
    t.finish()


@site(*EXIM)
def hubbed_hosts(t):
    """Mail that Debian's hubbed_hosts sends elsewhere does not wait for the limits of its MX hosts."""
    past_a_closed_mx(t, {"hubbed_hosts": "hub.example: inside.example\n"})


@site(*EXIM, short=EXIM)
def own_router(t):
    """Mail that a router of the operator sends elsewhere does not wait for the limits of its MX hosts."""
    past_a_closed_mx(t, {"conf.d/router/100_hub": "hub:\n  driver = manualroute\n  route_list = hub.example inside.example\n"
                                                  "  transport = remote_smtp\n"})


@site(*EXIM)
def deleted_in_burst(t):
    """Spam arrives in a burst, and waits in processes that lock it. The operator closes the limit, which ends these waits
    within 10 s, and deletes it."""
    receiver = t.receiver("mx.one.example", "one.example")
    limit = t.limit(host="mx.one.example", connections=2)
    t.start()
    with t.slots_taken(receiver, "one.example", slots=2):
        waiting = t.send(to("one.example", 6))
        t.ignored += [sent.identity for sent in waiting]  # one of them leaves with slotshare
        if t.with_slotshare:
            limit.connections = 3  # new mail waits longer while its limit gives slots
            t.reload_limits()
            t.until("one more message flows", lambda: t.missing(waiting) < len(waiting))
            t.servers[0].host.run("slotshare", "override", "set", "--host", limit.host, "0", "--for", "1h")
            time.sleep(11)
        else:
            t.let_wait(waiting)
        stuck = [sent for sent in waiting if t.missing([sent])]
        log = t.servers[0].host.read("/var/log/exim4/mainlog")
        t.require(all(f"{sent.queue_id} == " in log for sent in stuck), "new mail still waits for the closed limit")
        t.on_queue("delete", stuck)


@site(*EXIM)
def locked_in_burst(t):
    """New mail that waits for a slot is locked as in a slow delivery, but only for `burst` seconds, although slots keep turning
    over. Then -Mf and -Mrm work, with the limit as it is."""
    receiver = t.receiver("mx.one.example", "one.example", message_s=4)
    t.limit(host="mx.one.example", connections=1)
    t.start(macros="SLOTSHARE_SETTINGS = wait=0 burst=10\nSLOTSHARE_BURST_S = 10\nSLOTSHARE_WAIT_S = 0\n",
            queue_runs=False)  # a queue runner that takes a new message first does not wait
    if not t.with_slotshare:
        receiver.flowing.clear()
    t.until_arrived(t.send(to("one.example", 1)), "the first delivery has begun")
    host, last = t.servers[0].host, t.send(to("one.example", 5))
    t.ignored += [one.identity for one in last]  # without slotshare, they cannot be stopped
    if t.with_slotshare:
        time.sleep(1)  # for their deliveries to begin
    else:
        t.until_arrived(last, "the deliveries have begun")
    t.facts["locked"] = ["is locked" in host.run("exim4", "-Mf", one.queue_id, check=False) for one in last]
    receiver.flowing.set()
    t.on_queue("hold", last)
    t.require(t.missing(last) > 1, "the mail was locked until it had left")  # two or three get a slot, in any order
    t.on_queue("delete", last)
    t.finish()


def beside_expired_host(t, preference=20, **settings):
    """mx1.one.example has been down for five days, which is longer than any retry rule lasts."""
    t.mx("mx1.one.example", ["one.example"])
    t.address("mx1.one.example")
    t.receiver("mx2.one.example", *([] if settings else ["one.example"]), preference=preference)
    limit = t.limit(host="mx2.one.example", connections=2)
    t.start(days_ago=5, **settings)
    t.send(to("one.example", 1 if preference == 20 else 5))  # of equal hosts, Exim tries either first
    t.finish()
    t.each("today")
    t.until_ready()
    if t.with_slotshare:
        t.close(limit)
    for _ in range(2):  # Exim tries the dead host for the first message, and skips it for the second
        t.send(to("one.example", 1))
        time.sleep(6)
    t.open(limit)
    t.finish()


@site(*EXIM)
def primary_expired(t):
    """The primary MX host has been down for days, and the backup has no slot. That is no reason for a bounce."""
    beside_expired_host(t)


@site(*EXIM)
def equal_mx_expired(t):
    """The same with MX hosts of equal priority."""
    beside_expired_host(t, preference=10)


@site(*EXIM)
def fallback_after_expiry(t):
    """The same with a fallback host."""
    beside_expired_host(t, transport="  fallback_hosts = mx2.one.example\n")


@site(*EXIM)
def recovered_without_slot(t):
    """The only MX host is back after five days, and has no slot for a message in several parts. With the setting that the manual
    names, none of them bounces."""
    t.mx("mx.one.example", ["one.example"])
    address = t.address("mx.one.example")
    limit = t.limit(host="mx.one.example", connections=2)
    t.start(days_ago=5, macros="SLOTSHARE_OWN_ROUTERS = yes\nremote_max_parallel = 1\n", quick_retries=True,
            transport="  connection_max_messages = 1\n  delay_after_cutoff = false\n")
    until_deferred(t, t.send(to("one.example", 1)))
    t.each("today")
    t.until_ready()
    t.finish()
    t.receiver("mx.one.example", address=address)
    time.sleep(4)  # for the next retry time
    if t.with_slotshare:
        t.close(limit)
    sent = t.send([(SENDER, [f"u{n}@one.example" for n in range(150)])])
    if t.with_slotshare:
        until_deferred(t, sent)
    t.open(limit)
    t.finish()
