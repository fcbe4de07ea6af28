# SPDX-License-Identifier: MIT
"""The common sites that apply to KumoMTA, and sites with settings that only it has."""

import functools
import signal
import time

from kit.trials.mail_server import OUTPUT
from kit.trials.trial import SENDER, site, to
import sites
from sites_senders import counted_senders

for common in (sites.backup_mx, sites.shared_mx, sites.closed_on_shared_mx, sites.closed_limits, sites.many_tenants,
               sites.greylisting, sites.deferred_elsewhere, sites.closed_equal_mx, sites.equal_mx_down, sites.dead_primary,
               sites.no_ipv6_route, sites.dual_stack, sites.relay_alias, sites.unusual_port, sites.closing_receivers,
               sites.slotshare_killed, sites.service_stalls, sites.many_domains, sites.equal_mx_busy):
    site("kumomta")(common)

# As the example in KumoMTA's reference, this ignores the name of the hook.
TAKES_ALL_RECORDS = """\
kumo.on('should_enqueue_log_record', function(message)
  message:set_meta('queue', 'webhook')
  return true
end)
"""


@site("kumomta")
def odd_domains(t):
    """Unusual domains end as they do without slotshare. KumoMTA keeps the mail for a domain that does not exist."""
    t.finish = functools.partial(t.finish, stays=1)
    sites.odd_domains(t)


def webhook(t, **place):
    t.receiver("mx.one.example", "one.example", refuse=sites.unknown_users)
    t.receiver("mx.later.example", "later.example", refuse=lambda _: "451 4.7.1 come back later")
    t.limit(host="mx.one.example", connections=1, messages=(2, 3))
    t.start(webhook=True, **place)
    t.send(to("one.example", 4) + to("later.example", 2) + [(SENDER, "unknown@one.example")])
    t.finish(stays=2)
    time.sleep(3)  # for records that should not come
    for kind in ("Reception", "Delivery", "TransientFailure", "Bounce", "Expiration"):
        t.facts[f"records of the type {kind}"] = sum(server.records()[kind] for server in t.servers)


@site("kumomta")
def webhook_before(t):
    """A handler that ignores the name of the log hook precedes slotshare, and gets each record once."""
    webhook(t, before=TAKES_ALL_RECORDS)


@site("kumomta")
def webhook_after(t):
    """The same handler follows slotshare."""
    webhook(t, after=TAKES_ALL_RECORDS)


def queue_command(t, command, count):
    receiver = t.receiver("mx.one.example", "one.example")
    t.limit(host="mx.one.example", connections=1)
    t.start(campaigns=True)
    with t.slots_taken(receiver, "one.example"):
        waiting = t.send(to("one.example", 6))
        t.let_wait(waiting)
        t.on_queue(command, waiting[:count])
    time.sleep(8)  # for mail that should not come, and for the connection to end
    t.until_arrived(waiting[count:] + t.send([(SENDER, "last@one.example")]), "the other mail has arrived")


@site("kumomta")
def suspended(t):
    """Mail that the operator suspends while it waits is not sent."""
    queue_command(t, "hold", 4)


@site("kumomta")
def bounced(t):
    """Mail that the operator bounces while it waits is not sent. That is all waiting mail, because a connection of KumoMTA
    2026.06.23 applies its decision about one message to all later ones, also without slotshare."""
    queue_command(t, "delete", 6)


@site("kumomta")
def restart(t):
    """kumod restarts while mail waits for a closed limit."""
    t.receiver("mx.one.example", "one.example")
    closed = t.limit(host="mx.one.example", connections=2, closed=True)
    t.start()
    t.send(to("one.example", 10))
    time.sleep(3)
    t.each("restart")
    t.until_ready()
    t.open(closed)
    t.finish()


@site("kumomta")
def killed_before_greeting(t):
    """slotshare-socket is replaced while a connection awaits its greeting. That is no failure of the message."""
    t.receiver("mx.one.example", "one.example", greeting_s=5)
    t.limit(host="mx.one.example", connections=2)
    t.start()
    t.send(to("one.example", 1))
    t.until("kumod has connected", lambda: t.ledger.sessions)
    t.each("kill_slotshare")
    t.finish()


@site("kumomta")
def broken_starttls(t):
    """STARTTLS fails, so each message needs a second connection in plain text. A rate of one message must allow that."""
    t.start = functools.partial(t.start, path={"opportunistic_tls_reconnect_on_failed_handshake": True})
    sites.broken_starttls(t)


@site("kumomta")
def long_outage(t):
    """slotshare-socket ends while a connection awaits its greeting, and returns later than anything stands in for it."""
    t.receiver("mx.one.example", "one.example", greeting_s=5)
    t.limit(host="mx.one.example", connections=2)
    t.start()
    t.send(to("one.example", 4))
    t.until("kumod has connected", lambda: t.ledger.sessions)
    if t.with_slotshare:
        t.each("signal_service", signal.SIGKILL)
        time.sleep(80)
        t.send(to("one.example", 4))
        t.each("kill_slotshare")
    else:
        t.send(to("one.example", 4))
    t.finish()


@site("kumomta")
def near_expiry(t):
    """Mail for a closed domain nears its max_age. kumod warns of that early enough for the operator to open the limit."""
    t.receiver("mx.shared.example", "open.example", "closed.example")
    closed = t.limit(domain="closed.example", connections=2, closed=True)
    t.start(max_age="6m")
    t.until_arrived(t.send(to("open.example", 1)), "mail without a limit has arrived")
    t.send(to("closed.example", 6))
    if t.with_slotshare:
        time.sleep(170)
        t.until("kumod warns", lambda: any("Raise max_age" in server.host.read(OUTPUT) for server in t.servers))
    t.open(closed)
    t.finish()


def behind_closed_domain(t, meanwhile):
    """The ready queue is named after a domain without a limit, and then holds only mail of a closed one."""
    t.receiver("mx.shared.example", "open.example", "closed.example")
    closed = t.limit(domain="closed.example", connections=2, closed=True)
    t.start()
    t.until_arrived(t.send(to("open.example", 1)), "mail without a limit has arrived")
    t.send(to("closed.example", 8))
    if t.with_slotshare:
        meanwhile()
    t.until_arrived(t.send(to("open.example", 3)), "mail without a limit has arrived")
    t.open(closed)
    t.finish()


@site("kumomta")
def many_held(t):
    """Many messages for a closed domain come while another one has mail. KumoMTA offers one in 60 of them again at once, by recursion."""
    t.receiver("mx.shared.example", "open.example", "closed.example", tls="none", message_s=0)
    closed = t.limit(domain="closed.example", connections=2, closed=True)
    t.start()
    t.until_arrived(t.send(to("open.example", 1)), "mail without a limit has arrived")
    t.send(to("closed.example", t.scaled(300)))
    t.open(closed)
    t.finish()


@site("kumomta")
def closed_over_restart(t):
    """A new slotshare-socket does not know which domains a ready queue holds, and still sends nothing to a closed one."""
    def restart_service():
        time.sleep(3)
        t.each("kill_slotshare")
        time.sleep(15)
    behind_closed_domain(t, restart_service)


@site("kumomta")
def closed_during_stall(t):
    """Mail for a closed domain comes while slotshare-socket stands still, and so cannot learn of it."""
    t.receiver("mx.shared.example", "open.example", "closed.example")
    closed = t.limit(domain="closed.example", connections=2, closed=True)
    t.start()
    t.until_arrived(t.send(to("open.example", 1)), "mail without a limit has arrived")
    with t.service_stopped():
        time.sleep(5)
        t.send(to("closed.example", 4))
    t.until_arrived(t.send(to("open.example", 3)), "mail without a limit has arrived")
    time.sleep(5)  # for mail that should not come
    t.open(closed)
    t.finish()


@site("kumomta")
def closed_for_long(t):
    """A domain stays closed for 11 minutes after its last message has come."""
    behind_closed_domain(t, lambda: time.sleep(t.scaled(660)))


@site("kumomta")
def domain_closes(t):
    """A domain without a limit is closed while its mail is in the ready queue, in front of that of another domain."""
    receiver = t.receiver("mx.shared.example", "open.example", "closing.example")
    t.limit(host="mx.shared.example", connections=1)
    t.start()
    if t.with_slotshare:
        receiver.flowing.clear()
    t.until_arrived(t.send(to("open.example", 1)), "the slot is taken")
    t.send(to("closing.example", 5))
    other = t.send(to("open.example", 5))
    closed = t.limit(domain="closing.example", scope=False, connections=1)
    if t.with_slotshare:
        t.close(closed)
    before = len(t.ledger.messages)
    receiver.flowing.set()
    t.until_arrived(other, "mail without a limit has arrived")
    t.require(len(t.ledger.messages) == before + len(other), "the closed domain has got mail")
    t.open(closed)
    t.finish()


@site("kumomta")
def two_message_limits(t):
    """The host of a site has a rate limit, and its second domain has a stricter one."""
    t.receiver("mx.shared.example", "open.example", "limited.example")
    t.limit(host="mx.shared.example", scope=False, messages=(100, 4))
    t.limit(domain="limited.example", scope=False, messages=(3, 4))
    t.start()
    time.sleep(4)
    t.until_arrived(t.send(to("open.example", 1)), "the first message has arrived")
    t.send(to("limited.example", 12))
    t.finish()


@site("kumomta")
def tenants(t):
    """Mail of a stopped tenant waits, while that of others passes. Each message counts once, also if a shared rate puts it off."""
    t.receiver("mx1.one.example", "one.example", message_s=0)
    t.receiver("mx2.one.example", "one.example", preference=20)
    t.limit(scope=False, per="sender", messages=(1000, 30))
    t.limit(scope=False, domain="one.example", messages=(3, 4))
    t.start(tenants=True)
    operator = t.servers[0]
    if t.with_slotshare:
        operator.host.run("slotshare", "override", "set", "0", "--sender", "mallory", "--for", "1d")
        for server in t.servers:
            t.until("all hosts have the override", lambda server=server: "mallory" in server.host.run("slotshare", "override", "list"))
    flood = t.send(to("one.example", 4, "mallory@sender.example"))
    t.until_arrived(t.send(to("one.example", 6, "alice@sender.example")), "other mail has arrived")
    t.require(t.missing(flood) == len(flood), "mail of the stopped tenant has left")
    if t.with_slotshare:
        t.require(counted_senders(t) == {"alice": 6}, f"counted {counted_senders(t)}")
        operator.host.run("slotshare", "override", "clear", "--sender", "mallory")
    t.finish()


@site("kumomta")
def tenant_rate(t):
    """Two tenants send more than the rate that each has."""
    t.receiver("mx.one.example", "one.example", tls="none", message_s=0)
    t.limit(scope=False, per="sender", messages=(2, 8))
    t.start(tenants=True)
    t.send(to("one.example", 8, "bob@sender.example") + to("one.example", 8, "alice@sender.example"))
    t.finish()


@site("kumomta")
def closed_backup_mx(t):
    """A backup MX host with a limit of 0 does not keep mail from the primary one."""
    t.receiver("mx1.one.example", "one.example")
    t.receiver("mx2.one.example", "one.example", preference=20)
    t.limit(host="mx2.one.example", closed=True)
    t.start()
    t.send(to("one.example", 8))
    t.finish()


@site("kumomta")
def backup_elsewhere(t):
    """Two MX hosts have their backup at another provider, so the name of the site has a group within a group."""
    t.receiver("mx1.one.example", "one.example", message_s=0.3)
    t.receiver("mx2.one.example", "one.example", preference=20)
    t.receiver("backup.two.example", "one.example", preference=30)
    t.limit(host="mx1.one.example", connections=1)
    t.start()
    t.send(to("one.example", 30))
    t.finish()


@site("kumomta")
def closed_hosts_swap(t):
    """Of two equal MX hosts, the closed one opens, and the open one closes."""
    t.receiver("mx1.one.example", "one.example")
    t.receiver("mx2.one.example", "one.example")
    t.alike("host", "mx1.one.example", "mx2.one.example")
    first = t.limit(host="mx1.one.example", connections=2, closed=True)
    second = t.limit(host="mx2.one.example", connections=2)
    t.start()
    t.until_arrived(t.send(to("one.example", 6)), "the open host has the mail")
    time.sleep(5)  # for idle connections to end
    t.close(second)
    t.open(first)
    t.send(to("one.example", 6))
    t.finish()


@site("kumomta")
def host_closes(t):
    """One of two equal MX hosts is closed after kumod has configured their site."""
    t.receiver("mx1.one.example", "one.example")
    t.receiver("mx2.one.example", "one.example")
    t.alike("host", "mx1.one.example", "mx2.one.example")
    limit = t.limit(host="mx1.one.example", connections=2)
    t.start()
    t.until_arrived(t.send(to("one.example", 2)), "the first mail has arrived")
    time.sleep(5)  # for idle connections to end
    if t.with_slotshare:
        t.close(limit)
    t.send(to("one.example", 8))
    t.finish()


@site("kumomta")
def closed_first_over_restart(t):
    """The ready queue is named after a closed domain, and mail for another one comes after a restart of slotshare-socket."""
    t.receiver("mx.shared.example", "open.example", "closed.example")
    closed = t.limit(domain="closed.example", connections=2, closed=True)
    t.start()
    t.send(to("closed.example", 4))
    time.sleep(2)
    t.each("kill_slotshare")
    time.sleep(8)
    t.until_arrived(t.send(to("open.example", 3)), "mail without a limit has arrived")
    t.open(closed)
    t.finish()


@site("kumomta")
def exhausted_on_shared_mx(t):
    """A domain has used up its quota, and the mail of another one with the same MX host does not wait for the next."""
    t.receiver("mx.shared.example", "open.example", "limited.example")
    t.limit(domain="limited.example", messages=(3, 100))
    t.start(bridge=True)
    t.send(to("limited.example", 6))
    t.until("the quota is used", lambda: len(t.ledger.messages) >= 3)
    t.until_arrived(t.send(to("open.example", 5)), "mail without a limit has arrived")
    t.require(len(t.ledger.messages) == 8, "that mail has waited for the next quota")
    t.finish()
