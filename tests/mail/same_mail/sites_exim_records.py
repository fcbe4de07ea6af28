# SPDX-License-Identifier: MIT
"""Sites of Exim in which retry records matter: those of refusals, and those of hosts that have failed."""

import datetime
import re
import time

from kit.trials.trial import SENDER, site, to
from sites import EXIM, greylist
from sites_exim import until_deferred, until_refused

TO_TRANSPORT = {"conf.d/router/100_one": "one:\n  driver = accept\n  domains = one.example\n  transport = remote_smtp\n"}


def wait_out_short_outage(t):
    """After this, the errors of a host that has failed get the operator's retry rule. Only Exim's clock can skip days."""
    time.sleep(120 * t.with_slotshare)  # of host_errors.c


def refused_twice(t, address="", **settings):
    t.receiver("mx.one.example", "one.example", address=address)
    limit = t.limit(domain="one.example", connections=2, closed=True) if address else t.limit(
        host="mx.one.example", connections=2, closed=True)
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
    refused_twice(t, transport="  hosts = mx.one.example\n", files=TO_TRANSPORT)


def hub_without_name(t, ipv6):
    address = t.address("hub.example", ipv6)
    refused_twice(t, address, ipv6=ipv6, files={"hubbed_hosts": f"one.example: {address.replace(':', '::')}\n"})


@site(*EXIM)
def ipv4_hub_days_ago(t):
    """The same with a host that is only an IPv4 address, which a new Exim puts in brackets to find its retry rule."""
    hub_without_name(t, ipv6=False)


@site(*EXIM)
def ipv6_hub_days_ago(t):
    """The same with an IPv6 address, which an old Exim cuts at the first colon."""
    hub_without_name(t, ipv6=True)


@site(*EXIM)
def burst_refused_days_ago(t):
    """The same with a burst that the transport refuses. With SQLite, Exim drops concurrent writes to its hints databases."""
    t.receiver("mx.one.example", "one.example", message_s=0)
    limit = t.limit(host="mx.one.example", connections=10, closed=True)
    t.start(days_ago=5, macros="smtp_accept_queue_per_connection = 0\n")
    for count in (1, 150):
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


def beside_expired_host(t, preference=20, **settings):
    """mx1.one.example has been down for five days, which is longer than any retry rule lasts."""
    t.mx("mx1.one.example", ["one.example"])
    t.address("mx1.one.example")
    t.receiver("mx2.one.example", *([] if settings else ["one.example"]), preference=preference)
    limit = t.limit(host="mx2.one.example", connections=2)
    t.start(days_ago=5, **settings)
    for is_first in (True, False):
        t.send(to("one.example", 1 if preference == 20 else 5))  # of equal hosts, Exim tries either first
        t.finish()
        if is_first:
            wait_out_short_outage(t)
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


def expired_host(t, rules="* * F,4d,2s\n", macros="", **limit):
    """The only MX host has been down for five days, which is longer than the retry rule lasts. Return its address and limit."""
    t.mx("mx.one.example", ["one.example"])
    address = t.address("mx.one.example")
    limit = t.limit(**({"host": "mx.one.example"} | limit))
    t.start(days_ago=5, macros=f"remote_max_parallel = 1\n{macros}",
            files={"conf.d/retry/30_exim4-config": rules}, transport="  connection_max_messages = 1\n")
    time.sleep(limit.messages[1] if limit.messages else 0)  # a new segment sends nothing for one window
    until_deferred(t, t.send(to("one.example", 1)))
    wait_out_short_outage(t)
    time.sleep(6)  # for another attempt
    t.each("today")
    t.until_ready()
    t.finish()
    time.sleep(4)  # for the next retry time
    return address, limit


def in_parts(parts):
    return [(SENDER, [f"u{n}@one.example" for n in range(100 * parts - 50)])]


@site(*EXIM)
def recovered_without_slot(t):
    """An expired host is back, and has no slot for a message in two parts. None of them bounces."""
    address, limit = expired_host(t, connections=2)
    t.receiver("mx.one.example", address=address)
    if t.with_slotshare:
        t.close(limit)
    until_refused(t, t.send(in_parts(2)))
    t.open(limit)
    t.finish()


@site(*EXIM)
def recovered_with_low_rate(t):
    """The first part reaches the host, and the second is refused. Exim deletes the expired record only after the third."""
    address, _ = expired_host(t, macros="SLOTSHARE_WAIT_S = 0\nSLOTSHARE_SETTINGS = wait=0\n", messages=(1, 5))
    t.receiver("mx.one.example", address=address)
    t.send(in_parts(3))
    t.finish()


@site(*EXIM)
def recovered_and_forced(t):
    """The operator forces the first attempt, hours before it is due, and there is no slot for it."""
    address, limit = expired_host(t, "* * F,4d,6h\n", connections=2)
    t.receiver("mx.one.example", address=address)
    for server in t.servers:
        server.host.write("/etc/exim4/conf.d/main/01_by_hand", "queue_only = true\n")
        server.host.run("update-exim4.conf")
        server.queue_runs = False
    t.each("restart")
    t.until_ready()
    if t.with_slotshare:
        t.close(limit)
    sent = t.send(in_parts(2))
    t.each("flush")
    until_refused(t, sent)
    t.open(limit)
    t.finish(flush=True)


@site(*EXIM)
def expired_and_not_due(t):
    """Mail for an expired host that Exim does not ask bounces at once, although its limit is closed."""
    _, limit = expired_host(t, "* * F,4d,6h\n", connections=2)
    if t.with_slotshare:
        t.close(limit)
    t.send(in_parts(2))
    t.finish()


@site(*EXIM)
def expired_and_still_down(t):
    """All parts bounce after a real failure."""
    expired_host(t, connections=1)
    t.send(in_parts(3))
    t.finish()


@site(*EXIM)
def address_expired_twice(t):
    """The primary has been down for days. Its address is due only under another name, so Exim skips it, and the mail does not wait
    for its closed limit."""
    t.mx("mx1.one.example", ["one.example"])
    t.mx("mx.old.example", ["old.example"])
    t.dns.addresses["mx.old.example"].append(t.address("mx1.one.example"))
    t.receiver("mx2.one.example", "one.example", preference=20)
    limit = t.limit(host="mx1.one.example", connections=2)
    t.start(days_ago=5, files={"conf.d/retry/30_exim4-config": "mx.old.example * F,4d,2s\n* * F,4d,6h\n"})
    t.send(to("one.example", 1))
    t.finish()
    until_deferred(t, t.send(to("old.example", 1)))
    wait_out_short_outage(t)
    t.until_arrived(t.send(to("one.example", 1)), "the backup has further mail")
    time.sleep(6)  # for another attempt under the other name
    t.each("today")
    t.until_ready()
    t.send(to("one.example", 1))
    t.finish()
    time.sleep(3)  # for the next retry time of the other name
    if t.with_slotshare:
        t.close(limit)
    t.send([(SENDER, ["u@one.example", "v@one.example"])])
    t.finish()


@site(*EXIM)
def message_has_expired(t):
    """A host has deferred the text of one message until that bounced. Now it is down, and not due. It has not expired, so other
    mail goes to the backup, and does not wait for its closed limit."""
    primary = t.receiver("mx1.one.example", "one.example", refuse_text=lambda _: "451 4.3.0 try again later")
    backup = t.receiver("mx2.one.example", "one.example", preference=20, refuse_text=primary.refuse_text)
    limit = t.limit(host="mx1.one.example", connections=2)
    t.start(days_ago=5, files={"conf.d/retry/30_exim4-config": "* data_4xx F,4d,2s\n* * F,4d,6h\n"})
    until_deferred(t, t.send(to("one.example", 1)))
    t.each("today")
    t.until_ready()
    t.finish()
    primary.greeting, backup.refuse_text = "421 4.3.2 busy", None
    t.send(to("one.example", 1))
    t.finish()
    wait_out_short_outage(t)
    t.send(to("one.example", 1))
    t.finish()
    time.sleep(3)  # for the next retry time of the bounced message
    if t.with_slotshare:
        t.close(limit)
    t.send([(SENDER, ["u@one.example", "v@one.example"])])
    t.finish()


def retry_interval(t, key):
    """Wait for a retry record whose key ends with this text. Return the seconds from its last failure to its next attempt."""
    def find():
        dump = t.servers[0].host.run("exim_dumpdb", "/var/spool/exim4", "retry", check=False)
        return re.search(rf":{re.escape(key)} .*\n\S+ \S+ +(\S+ \S+) +(\S+ \S+)", dump)
    t.until("the failure is recorded", find)
    last, due = (datetime.datetime.strptime(text, "%d-%b-%Y %H:%M:%S") for text in find().groups())
    return (due - last).total_seconds()


def busy_before_closed_host(t, macros, nudge=None):
    busy = t.address("a.relay.example")
    first = t.receiver("a.relay.example", address=busy, greeting="421 4.3.2 busy")
    t.receiver("b.relay.example")
    limit = t.limit(host="b.relay.example", connections=1)
    t.start(macros=macros, files=TO_TRANSPORT, transport="  hosts = a.relay.example : b.relay.example\n")
    t.until_arrived(t.send(to("one.example", 1)), "the first host has failed")
    wait_out_short_outage(t)
    if t.with_slotshare:
        t.close(limit)

    sent = t.send(to("one.example", 1))
    t.facts["retry interval"] = retry_interval(t, busy)
    t.open(limit)
    t.until("the mail arrives", lambda: not t.missing(sent), nudge=nudge)
    t.require(len(first.peers) == 2, f"the busy host was asked {len(first.peers)} times for two messages")


@site(*EXIM)
def named_host_is_busy(t):
    """The first host that a transport names keeps answering 421, and the second has no slot. The first keeps its retry time."""
    busy_before_closed_host(t, "queue_only = true\nsplit_spool_directory = true\n")


@site(*EXIM)
def busy_host_in_named_queue(t):
    """The same in a named queue, which has its own directory for the logs of messages."""
    busy_before_closed_host(t, "MAIN_ACL_CHECK_RCPT = accept queue = bulk\n", lambda: t.servers[0].host.run("exim4", "-qGbulk"))


@site(*EXIM)
def router_defers_beside_refusal(t):
    """A router defers one domain of a message, and another domain has no slot. The first keeps its retry time."""
    t.receiver("mx.one.example", "one.example")
    closed = t.limit(host="mx.one.example", connections=1, closed=True)
    t.start(macros="queue_only = true\n", files={"conf.d/router/100_later": (
        "later:\n  driver = manualroute\n  route_list = later.example nowhere.example\n  host_find_failed = defer\n"
        "  transport = remote_smtp\n")})
    t.send([(SENDER, ["u@one.example", "u@later.example"])])
    t.facts["retry interval"] = retry_interval(t, "later.example")
    t.open(closed)
    t.until("the other domain has the mail", lambda: t.ledger.messages)


@site(*EXIM)
def first_address_is_busy(t):
    """The IPv6 address of a host answers 421, which uses up its rate of connections. The delivery waits for the next one, and so
    the failure keeps its retry time."""
    busy = t.address("mx.one.example", ipv6=True)
    t.receiver("mx.one.example", address=busy, greeting="421 4.3.2 busy")
    t.receiver("mx.one.example", "one.example")
    t.limit(host="mx.one.example", connects=(1, 4))
    t.start(ipv6=True, macros="queue_only = true\nSLOTSHARE_WAIT_S = 0\nSLOTSHARE_SETTINGS = wait=0\n")
    t.send(to("one.example", 1))
    t.finish()
    t.facts["sessions"] = len(t.ledger.sessions)


@site(*EXIM)
def recovered_own_host(t):
    """The first host that a transport names has failed, is back and due, and is closed. Each refusal renews its retry record for a
    second, which sends no mail to the second host."""
    address = t.address("a.relay.example")
    t.receiver("b.relay.example", tls="none", message_s=0)
    limit = t.limit(host="a.relay.example", connections=2)
    t.start(quick_retries=True, macros="smtp_accept_queue_per_connection = 0\n", files=TO_TRANSPORT,
            transport="  hosts = a.relay.example : b.relay.example\n")
    t.send(to("one.example", 1))
    t.finish()
    t.receiver("a.relay.example", address=address, tls="none", message_s=0)
    if t.with_slotshare:
        t.close(limit)
    time.sleep(4)  # for its retry time
    until_refused(t, t.send(to("one.example", 20)))
    t.open(limit)
    t.finish()
