# SPDX-License-Identifier: MIT
"""Sites of Exim in which waiting mail could reach a backup or fallback host, or keep other mail from one."""

import time

from kit.trials.trial import SENDER, site, to
from sites import EXIM, greylist, service_stalls
from sites_exim import is_deferred, until_refused

NO_WAIT = "SLOTSHARE_SETTINGS = wait=0\nSLOTSHARE_WAIT_S = 0\n"


@site(*EXIM)
def two_addresses_two_domains(t):
    """A greylisting primary with two addresses and one slot serves both domains of each message. The backup gets nothing."""
    rule = greylist()
    t.receiver("mx1.one.example", "one.example", "two.example", refuse=rule, message_s=0.5)
    t.receiver("mx1.one.example", refuse=rule, message_s=0.5)
    t.receiver("mx2.one.example", "one.example", "two.example", preference=20)
    t.limit(host="mx1.one.example", connections=1)
    t.start()
    t.send([(SENDER, [f"u{n}@one.example", f"u{n}@two.example"]) for n in range(24)])
    t.finish()


@site(*EXIM)
def slot_for_deferring_address(t):
    """The primary has no slot at its working address, and has one when Exim gets to its other address, after a slow lookup. That
    one defers, which is no reason to use the backup. Exim picks the order at random, hence ten messages."""
    t.receiver("mx1.one.example", "one.example")
    deferring = t.address("mx1.one.example")
    t.receiver("mx1.one.example", address=deferring, refuse=lambda _: "451 4.3.0 try again later")
    t.receiver("mx2.one.example", "one.example", preference=20)
    closed = t.limit(host="mx1.one.example", connections=10, closed=True)
    t.start(transport="  interface = ${if eq{$host_address}{" + deferring + "}{${run{/bin/sleep 5}{}{}}}}\n")
    t.send(to("one.example", 10))
    time.sleep(2)
    t.open(closed)
    t.finish()


def parts_before_fallback(t, max_rcpt):
    """A message leaves in parts. The primary refuses the first one, so Exim skips it for the others, without an event. It then
    regroups all recipients for the fallback host."""
    t.receiver("mx1.one.example", "one.example")
    t.receiver("mx2.one.example")
    closed = t.limit(host="mx1.one.example", connections=2, closed=True)
    t.start(macros="remote_max_parallel = 1\n",
            transport=f"  max_rcpt = {max_rcpt}\n  fallback_hosts = mx2.one.example\n  connection_max_messages = 1\n")
    sent = t.send([(SENDER, [f"u{n}@one.example" for n in range(count)]) for count in (3, 4, 5)])
    until_refused(t, sent)
    t.open(closed)
    t.finish()


@site(*EXIM)
def fallback_for_each_recipient(t):
    """Each recipient has a connection of its own, and none goes to the fallback host while the primary has no slot."""
    parts_before_fallback(t, max_rcpt=1)


@site(*EXIM)
def fallback_for_pairs(t):
    """The same with two recipients in each connection."""
    parts_before_fallback(t, max_rcpt=2)


@site(*EXIM)
def logged_wait(t):
    """The main log names the limit that mail waits for."""
    t.receiver("mx1.one.example", "one.example")
    t.receiver("mx2.one.example")
    t.limit(host="mx1.one.example", messages=(2, 5))
    t.start(macros=NO_WAIT, transport="  fallback_hosts = mx2.one.example\n")
    t.send(to("one.example", 4))
    t.finish()
    log = t.servers[0].host.read("/var/log/exim4/mainlog").replace('\\"', '"')  # Exim 4.100 escapes quotes
    t.require('slotshare: mail waits for [host "mx1.one.example"]: ' in log, "the limit is not in the log")


SPLIT_ROUTERS = {  # Debian's own router would copy its route to the whole domain
    "conf.d/router/100_hub": "hub:\n  driver = manualroute\n  local_parts = ^hub\n  route_list = * inside.example\n"
                             "  transport = remote_smtp\nothers:\n  driver = dnslookup\n  transport = remote_smtp\n"}


@site(*EXIM)
def split_domain(t):
    """Some mailboxes of a domain are on a hub. They get their mail while the MX host of the others is closed."""
    t.receiver("mx.one.example", "one.example")
    t.receiver("inside.example")
    closed = t.limit(host="mx.one.example", connections=2, closed=True)
    t.start(macros="remote_max_parallel = 1\n", files=SPLIT_ROUTERS)
    recipients = ["u@one.example", "v@one.example", "hub1@one.example", "hub2@one.example"]
    sent = t.send([(SENDER, recipients), (SENDER, recipients[::-1])])
    t.until("the hub has its mail", lambda: t.missing(sent) <= 4)
    t.open(closed)
    t.finish()


@site(*EXIM)
def split_domain_dead_hub(t):
    """The hub is down. That sends no waiting mail of the other mailboxes to the fallback host."""
    t.receiver("mx.one.example", "one.example")
    t.address("inside.example")
    t.receiver("fallback.example")
    closed = t.limit(host="mx.one.example", connections=2, closed=True)
    t.start(transport="  fallback_hosts = fallback.example\n", files=SPLIT_ROUTERS)
    sent = t.send([(SENDER, ["u@one.example", "hub1@one.example"])])
    if t.with_slotshare:
        t.until("the mail is deferred or gone", lambda: is_deferred(sent[0]) or not t.missing(sent))
    t.open(closed)
    t.finish()


@site(*EXIM)
def fallback_for_other_domain(t):
    """A host defers the text for one domain, which uses up its rate. The waiting mail of another domain stays with that host."""
    t.receiver("mx.one.example", "one.example", "two.example",
               refuse_text=lambda recipients: "451 4.7.1 greylisted" if "u@two.example" in recipients else None)
    t.receiver("fallback.example")
    t.limit(host="mx.one.example", messages=(1, 8))
    t.start(macros=NO_WAIT + "remote_max_parallel = 1\n",
            transport="  fallback_hosts = fallback.example\n  max_rcpt = 1\n  connection_max_messages = 1\n")
    t.send([(SENDER, ["u@two.example", "u@one.example"])])
    t.finish()


@site(*EXIM)
def backup_beside_closed_domain(t):
    """Two domains have the same dead primary, and one of them is closed. The other recipient of the message goes to the backup."""
    t.mx("mx1.one.example", ["one.example", "two.example"])
    t.address("mx1.one.example")
    t.receiver("mx2.one.example", "one.example", "two.example", preference=20)
    closed = t.limit(domain="one.example", connections=2, closed=True)
    t.start(macros="remote_max_parallel = 1\nremote_sort_domains = one.example\n",
            transport="  connection_max_messages = 1\n")
    sent = t.send([(SENDER, ["u@one.example", "u@two.example"])])
    t.until("the open domain has its mail", lambda: t.missing(sent) <= 1)
    t.open(closed)
    t.finish()


@site(*EXIM)
def fallback_in_next_delivery(t):
    """The primary is dead, and has no slot. Once it has one, the next delivery reaches the fallback host, also if it is forced."""
    t.mx("mx1.one.example", ["one.example"])
    t.address("mx1.one.example")
    t.receiver("mx2.one.example")
    closed = t.limit(host="mx1.one.example", connections=2, closed=True)
    t.start(transport="  fallback_hosts = mx2.one.example\n", queue_runs=False)
    sent = t.send([(SENDER, ["u@one.example", "v@one.example"])])
    until_refused(t, sent)
    t.open(closed)
    t.finish(flush=True)


@site(*EXIM)
def own_hosts(t):
    """The transport names its hosts and a fallback host, and the router names none."""
    t.receiver("relay.example")
    t.receiver("fallback.example")
    closed = t.limit(host="relay.example", connections=2, closed=True)
    t.start(transport="  hosts = relay.example\n  fallback_hosts = fallback.example\n",
            files={"conf.d/router/100_all": "all:\n  driver = accept\n  transport = remote_smtp\n"})
    sent = t.send([(SENDER, ["u@one.example", "u@two.example"])])
    until_refused(t, sent)
    t.open(closed)
    t.finish()


@site(*EXIM)
def parts_for_dead_primary(t):
    """One part of a message has the only slot of a dead primary until its time-out, so the other part gets none. Both go to the
    fallback host."""
    t.mx("mx1.one.example", ["one.example"])
    t.drop_syns(t.address("mx1.one.example"))
    t.receiver("mx2.one.example")
    t.limit(host="mx1.one.example", connections=1)
    t.start(macros=NO_WAIT, transport="  fallback_hosts = mx2.one.example\n  connection_max_messages = 1\n", connect_timeout=3)
    t.send([(SENDER, [f"u{n}@one.example" for n in range(150)])])
    t.finish()


@site(*EXIM)
def fallback_for_full_mailbox(t):
    """The primary defers one recipient, has no slot for the next one, and has a dead backup. Only the first goes to the fallback
    host."""
    t.receiver("mx1.one.example", "one.example", refuse=lambda recipient: "452 4.2.2 mailbox full" if "full" in recipient else None)
    t.mx("mx2.one.example", ["one.example"], preference=20)
    t.address("mx2.one.example")
    t.receiver("fallback.example")
    t.limit(host="mx1.one.example", messages=(1, 6))
    t.start(macros=NO_WAIT + "remote_max_parallel = 1\n",
            transport="  max_rcpt = 1\n  fallback_hosts = fallback.example\n  connection_max_messages = 1\n")
    time.sleep(7)  # a new segment has no room in a rate
    t.send([(SENDER, ["full@one.example", "u@one.example"])])
    t.finish()


@site(*EXIM)
def open_beside_closed_domain(t):
    """Each message has recipients in a closed and in an open domain of one host. The retry records of the refusals hold up none of
    the latter."""
    count = 20
    t.receiver("mx.one.example", "one.example", "two.example", message_s=0)
    closed = t.limit(domain="one.example", connections=2, closed=True)
    t.start(macros="remote_max_parallel = 1\nremote_sort_domains = one.example\nqueue_only = true\n",
            transport="  connection_max_messages = 1\n", queue_runs=False)
    sent = t.send([(SENDER, [f"u{n}@one.example", f"u{n}@two.example"]) for n in range(count)])
    for server in t.servers:
        server.host.run("exim4", "-q")
    t.require(t.missing(sent) == count, "one queue run did not deliver all mail of the open domain")
    t.open(closed)
    t.finish(flush=True)


@site(*EXIM)
def reuse_before_fallback(t):
    """A new Exim delivers several messages in one process, and skips a host that was refused for an earlier one. That is no reason
    to use the backup or the fallback host."""
    t.receiver("mx1.one.example", "one.example", "two.example", message_s=0.2)
    t.receiver("mx2.one.example", "one.example", "two.example", preference=20)
    t.receiver("fallback.example")
    t.limit(host="mx1.one.example", connections=1)
    t.start(macros="SLOTSHARE_REUSE = 10\n" + NO_WAIT, transport="  fallback_hosts = fallback.example\n  max_rcpt = 2\n")
    t.send([(SENDER, [f"u{n}@one.example" for n in range(5)] + ["u@two.example", "v@two.example"])] * 10)
    t.finish()


@site(*EXIM)
def broken_hints(t):
    """Exim's database "seen" is corrupt. Mail for a dead primary still goes to the fallback host, and waiting mail does not."""
    t.mx("mx.dead.example", ["dead.example"])
    t.address("mx.dead.example")
    t.receiver("mx.one.example", "one.example")
    t.receiver("fallback.example")
    closed = t.limit(host="mx.one.example", connections=2, closed=True)
    t.start(transport="  fallback_hosts = fallback.example\n")
    t.servers[0].host.run("sh", "-ec", "cd /var/spool/exim4; mkdir -p db; seq 9999 >db/seen; chown -R Debian-exim: db")
    waiting = t.send(to("one.example", 1))
    t.until_arrived(t.send(to("dead.example", 1)), "the fallback host has its mail")
    until_refused(t, waiting)
    t.open(closed)
    t.finish(flush=True)


@site(*EXIM)
def callout_holds_connection(t):
    """Exim delivers through the connection of its call-out, but not if that has gone to the backup for want of a slot."""
    t.receiver("mx1.one.example", "one.example")
    t.receiver("mx2.one.example", "one.example", preference=20)
    closed = t.limit(host="mx1.one.example", connections=2, closed=True)
    t.start(macros="MAIN_ACL_CHECK_RCPT = accept verify = recipient/callout=use_sender,no_cache,hold\n")
    t.send(to("one.example", 3))
    time.sleep(3)
    t.open(closed)
    t.finish()


@site(*EXIM)
def sender_callout(t):
    """The call-out for a sender gets no slot. Mail for another domain needs no queue run for that."""
    t.receiver("mx.one.example", "one.example")
    t.receiver("mx.free.example", "free.example")
    t.limit(host="mx.one.example", connections=2, closed=True)
    t.start(queue_runs=False, macros="MAIN_ACL_CHECK_RCPT = accept verify = sender/callout=no_cache,defer_ok\n")
    t.send(to("free.example", 1, "news@one.example"))
    t.finish()


@site("exim-light")
def stall_before_fallback(t):
    """slotshare-socket stands still during a delivery. That is no reason to use a fallback host."""
    service_stalls(t, transport="  fallback_hosts = mx2.one.example\n")


@site("exim-light")
def restart_before_fallback(t):
    """slotshare-socket refuses one recipient, and restarts in the same second, while another one is delivered. Exim then turns to
    the fallback host."""
    t.receiver("mx1.one.example", "one.example")
    t.receiver("mx2.one.example")
    slow = t.receiver("mx.slow.example", "slow.example")
    closed = t.limit(host="mx1.one.example", connections=2, closed=True)
    t.start(transport="  fallback_hosts = mx2.one.example\n")
    slow.flowing.clear()
    time.sleep(3 - time.time() % 1)
    t.send([(SENDER, ["u@one.example", "u@slow.example"])])
    t.until("the slow host has the message", lambda: any(m.session.host == slow.name for m in t.ledger.messages))
    t.each("kill_slotshare")
    time.sleep(3)
    slow.flowing.set()
    time.sleep(4)
    t.open(closed)
    t.finish()


@site("exim-light")
def restart_in_split_domain(t):
    """slotshare-socket refuses the MX host of a domain, and forgets that in a restart. Then the dead hub of other mailboxes has
    a slot for one part, and none for the next. Only the mail of the hub goes to the fallback host."""
    t.receiver("mx.one.example", "one.example")
    t.drop_syns(t.address("inside.example"))
    t.receiver("fallback.example")
    slow = t.receiver("mx.slow.example", "slow.example")
    closed = t.limit(host="mx.one.example", connections=2, closed=True)
    t.limit(host="inside.example", connections=1)
    t.start(macros=NO_WAIT, files=SPLIT_ROUTERS, connect_timeout=4,
            transport="  fallback_hosts = fallback.example\n  max_rcpt = 1\n  connection_max_messages = 1\n")
    slow.flowing.clear()
    sent = t.send([(SENDER, ["u@one.example", "u@slow.example", "v@slow.example", "hub1@one.example", "hub2@one.example"])])
    t.until("the slow host has both processes", lambda: sum(m.session.host == slow.name for m in t.ledger.messages) == 2)
    t.each("kill_slotshare")
    slow.flowing.set()
    t.until("the mail is deferred or gone", lambda: is_deferred(sent[0]) or not t.missing(sent))
    t.open(closed)
    t.finish()


@site(*EXIM)
def cutthrough(t):
    """Exim passes mail on while it receives it. A message without a slot is queued instead of being refused."""
    t.receiver("mx.one.example", "one.example")
    t.receiver("mx2.one.example", "one.example", preference=20)
    closed = t.limit(host="mx.one.example", connections=2, closed=True)
    t.start(macros="MAIN_ACL_CHECK_RCPT = accept control = cutthrough_delivery\n")
    t.send(to("one.example", 2))
    t.open(closed)
    t.send(to("one.example", 2))
    t.finish()


@site(*EXIM)
def fallback_with_one_slot(t):
    """The MX host is down, and the only slot of the domain is free again for the fallback host, whose delivery does not wait."""
    t.mx("mx1.one.example", ["one.example"])
    t.address("mx1.one.example")
    t.receiver("mx2.one.example")
    t.limit(domain="one.example", connections=1)
    t.start(macros="SLOTSHARE_WAIT_S = 0\nSLOTSHARE_SETTINGS = wait=0\n", quick_retries=True,
            transport="  fallback_hosts = mx2.one.example\n")
    sent = t.send(to("one.example", 1))
    t.finish()
    t.facts["refused"] = "alternate response" in sent[0].server.host.read("/var/log/exim4/mainlog")
