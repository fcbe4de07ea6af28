# SPDX-License-Identifier: MIT
"""Sites that every mail server with a queue must pass. They use only the settings that all of them understand."""

import collections
import itertools
import time

from kit.trials.trial import SENDER, mixed, site, to

POSTFIX, EXIM, HARAKA = ("postfix",), ("exim-light", "exim-heavy"), ("haraka",)
ALL = POSTFIX + EXIM + HARAKA


def greylist():
    """Return a rule that defers the first attempt for each recipient."""
    attempts = collections.Counter()

    def refuse(recipient):
        attempts[recipient] += 1
        return "450 4.2.0 greylisted" if attempts[recipient] == 1 else None
    return refuse


def unknown_users(recipient):
    return "550 5.1.1 no such user" if recipient.startswith("unknown") else None


@site(*ALL, short=POSTFIX)
def backup_mx(t):
    """A full primary MX host sends no mail to the backup, and unknown recipients bounce once."""
    t.receiver("mx1.one.example", "one.example", refuse=unknown_users, message_s=0.2)
    t.receiver("mx2.one.example", "one.example", preference=20)
    t.limit(host="mx1.one.example", connections=2)
    t.start()
    t.send(to("one.example", t.scaled(12)) + [(SENDER, [f"v{n}@one.example", f"unknown{n}@one.example"]) for n in range(4)])
    t.finish()


@site(*ALL)
def slow_greetings(t):
    """Three busy hosts share limits of 1, 2 and 5 at receivers that greet after 0.5 and 6 s. Each connection carries mail."""
    batches = []
    for n, (slots, greeting_s) in enumerate(itertools.product((1, 2, 5), (0.5, 6))):
        t.receiver(f"mx.slow{n}.example", f"slow{n}.example", greeting_s=greeting_s)
        t.limit(host=f"mx.slow{n}.example", connections=slots)
        batches.append(to(f"slow{n}.example", t.scaled(slots * (18 if greeting_s < 1 else 9))))
    t.receiver("mx.free.example", "free.example")
    t.options.nodes = 3
    t.start()

    for batch in [*batches, to("free.example", 6)]:
        t.send(batch)
    t.finish()
    unused = collections.Counter(session.host for session in t.ledger.sessions if session.messages == 0)
    t.require(not unused, f"connections without a message: {dict(unused)}")


@site(*ALL)
def many_logins(t):
    """40 customers send through one relay, each with a login of its own."""
    logins = {f"c{n}@sender.example": f"secret{n}" for n in range(40)}
    t.receiver("relay.example", port=587, passwords=logins, tls="none", message_s=0)
    t.limit(host="relay.example", connections=10)
    without_tls = {"outbound": "tls=none\n"} if t.options.server in HARAKA else {}  # or it sends no password
    t.start(relay="relay.example:587", logins=logins, **without_tls)
    t.send([(f"c{n * n % 97 % 40}@sender.example", f"u{n}@far.example") for n in range(t.scaled(400))])
    t.finish()


@site(*ALL)
def shared_mx(t):
    """Two domains have one MX host, and only one of them has limits."""
    t.receiver("mx.shared.example", "open.example", "limited.example", tls="none")
    t.limit(domain="limited.example", connections=1, messages=(8, 4))
    t.start()
    time.sleep(5)
    t.send(mixed(to("open.example", 60), to("limited.example", 30)))
    t.finish()


@site(*ALL)
def closed_on_shared_mx(t):
    """A domain with a limit of 0 gets nothing over the connections of another one, whose mail flows meanwhile."""
    t.receiver("mx.shared.example", "open.example", "closed.example", tls="none")
    closed = t.limit(domain="closed.example", connections=2, closed=True)
    t.start()
    sent = t.send(mixed(to("open.example", 40), to("closed.example", 15)))
    t.until_arrived([s for s in sent if "@open" in s.recipients[0]], "mail without a limit has arrived")
    t.open(closed)
    t.finish()


@site(*ALL, short=POSTFIX)
def closed_limits(t):
    """Mail without a limit passes the backlog of three closed limits, which then leaves without the operator's help."""
    names = ("one", "two", "three")
    for name in (*names, "free"):
        t.receiver(f"mx.{name}.example", f"{name}.example")
    closed = [t.limit(host=f"mx.{name}.example", connections=2, closed=True) for name in names]
    t.start()
    t.send(mixed(*(to(f"{name}.example", t.scaled(5)) for name in names)))
    t.until_arrived(t.send(to("free.example", 3)), "mail without a limit has arrived")
    t.open(*closed)
    t.finish()


@site(*ALL)
def many_tenants(t):
    """150 domains wait for one provider whose slots are all taken, and mail without a limit passes them."""
    domains = [f"tenant{n}.example" for n in range(150)]
    provider = t.receiver("mx.provider.example", *domains, tls="none", message_s=0.01)
    t.receiver("mx.free.example", "free.example")
    t.limit(host="mx.provider.example", connections=5)
    t.start(connect_timeout=600)  # Haraka also waits so long for a reply, which the provider withholds
    if t.with_slotshare:
        provider.flowing.clear()
    t.send([(SENDER, f"u{n}@{domains[n % 150]}") for n in range(t.scaled(450))])
    t.until_arrived(t.send(to("free.example", 5)), "mail without a limit has arrived")
    provider.flowing.set()
    t.finish()


@site(*EXIM, *HARAKA)
def many_domains(t):
    """200 domains, half of them with an MX host of their own, wait for one limit. Mail without a limit passes them while it
    is closed, and while it is full. `--scale 25` makes that 5,000."""
    domains = [f"tenant{n}.example" for n in range(t.scaled(200))]
    provider = t.receiver("mx.provider.example", *domains[::2], tls="none", message_s=0)
    for n, domain in enumerate(domains[1::2]):
        t.mx(f"mx{n}.provider.example", [domain])
        t.dns.addresses[f"mx{n}.provider.example"] = t.dns.addresses[provider.name]
    t.receiver("mx.free.example", "free.example")
    closed = t.limit(host="*.provider.example", scope=False, connections=10, closed=True)
    t.start(connect_timeout=600)  # Haraka also waits so long for a reply, which the provider withholds
    t.send([(SENDER, f"u@{domain}") for domain in domains])
    t.until_arrived(t.send(to("free.example", 5)), "mail has passed the closed limit")
    if t.with_slotshare:
        provider.flowing.clear()
    t.open(closed)
    t.until("the provider gets mail", lambda: len(t.ledger.messages) > 5)
    t.until_arrived(t.send(to("free.example", 5)), "mail has passed the full limit")
    provider.flowing.set()
    t.finish()


def queue_command(t, command, stays):
    receiver = t.receiver("mx.one.example", "one.example")
    t.limit(host="mx.one.example", connections=1)
    t.start()
    with t.slots_taken(receiver, "one.example"):
        waiting = t.send(to("one.example", 6))
        t.let_wait(waiting)
        t.facts["messages in the queue"] = sum(server.queued() for server in t.servers)
        t.on_queue(command, waiting[:4])
    t.until_arrived(t.send([(SENDER, "last@one.example")]), "later mail has arrived")
    t.finish(stays)
    time.sleep(3)  # for mail that should not come


@site(*ALL)
def deleted(t):
    """Mail that the operator deletes while it waits is not sent, and does not block later mail."""
    queue_command(t, "delete", 0)


@site(*POSTFIX, *EXIM)
def held(t):
    """Mail that the operator puts on hold while it waits is not sent."""
    queue_command(t, "hold", 4)


@site(*POSTFIX)
def requeued(t):
    """Mail that the operator requeues while it waits arrives once."""
    queue_command(t, "requeue", 0)


@site(*ALL)
def greylisting(t):
    """Both MX hosts defer the first attempt for each recipient."""
    refuse = greylist()
    t.receiver("mx1.one.example", "one.example", refuse=refuse)
    t.receiver("mx2.one.example", "one.example", refuse=refuse)
    t.alike("host", "mx1.one.example", "mx2.one.example")
    t.limit(per="host", connections=3)
    t.start(quick_retries=True)
    t.send(to("one.example", t.scaled(30)))
    t.finish()


@site(*ALL)
def deferred_elsewhere(t):
    """A receiver that has said "later" is not asked again just because the limit of another one opens."""
    t.receiver("mx.later.example", "later.example", refuse=lambda _: "451 4.7.1 come back later")
    t.receiver("mx.one.example", "one.example")
    closed = t.limit(host="mx.one.example", connections=2, closed=True)
    t.start()
    t.send(to("later.example", 3))
    t.until("the mail is deferred", lambda: len(t.ledger.refusals) >= 3)
    waiting = t.send(to("one.example", 6))
    time.sleep(3)
    t.open(closed)
    t.until_arrived(waiting, "the waiting mail has arrived")
    time.sleep(2)
    t.facts["attempts at the receiver that said later"] = len(t.ledger.refusals)


@site(*ALL)
def stalled_equal_mx(t):
    """One of two equal MX hosts stops answering. Only the messages that have its slots wait for it."""
    stalled = t.receiver("mx1.one.example", "one.example")
    t.receiver("mx2.one.example", "one.example")
    t.alike("host", "mx1.one.example", "mx2.one.example")
    t.limit(per="host", connections=2)
    t.start()
    if t.with_slotshare:
        stalled.flowing.clear()
    t.until_arrived(t.send(to("one.example", t.scaled(60))), "the other host has got the rest")
    stalled.flowing.set()
    t.finish()


@site(*ALL)
def closed_equal_mx(t):
    """One of two equal MX hosts has a limit of 0, so the other one gets all mail."""
    t.receiver("mx1.one.example", "one.example")
    t.receiver("mx2.one.example", "one.example")
    t.alike("host", "mx1.one.example", "mx2.one.example")
    t.limit(host="mx1.one.example", closed=True)
    t.limit(host="mx2.one.example", connections=2)
    t.start()
    t.send(to("one.example", t.scaled(30)))
    t.finish()


def beside_useless_mx(t):
    t.receiver("mx2.one.example", "one.example", message_s=0.3)
    t.limit(host="mx2.one.example", connections=2)
    t.start()
    t.send(to("one.example", 30))
    t.finish()


@site(*ALL)
def equal_mx_down(t):
    """One of two equal MX hosts refuses connections. Mail waits for the other one, not for the mail server's next retry."""
    t.mx("mx1.one.example", ["one.example"])
    t.address("mx1.one.example")
    beside_useless_mx(t)


@site(*POSTFIX, *EXIM)
def equal_mx_busy(t):
    """One of two equal MX hosts greets with 421. Mail waits for the other one, not for the mail server's next retry."""
    t.receiver("mx1.one.example", "one.example", greeting="421 4.3.2 down for maintenance")
    beside_useless_mx(t)


@site(*POSTFIX, *HARAKA)
def primary_recovers(t):
    """The primary MX host misses one connection, and then works. When its slots are taken, mail does not go to the backup."""
    t.mx("mx1.one.example", ["one.example"])
    address = t.address("mx1.one.example")
    t.drop_syns(address)
    t.receiver("mx2.one.example", "one.example", preference=20)
    t.limit(host="mx1.one.example", connections=2)
    t.start(connect_timeout=6)  # Haraka also waits so long for a reply
    t.until_arrived(t.send(to("one.example", 1)), "the backup has the first message")
    t.stop_dropping()
    t.receiver("mx1.one.example", address=address, message_s=3)
    t.send(to("one.example", 8))
    t.finish()


def beside_bad_address(t, **behaviour):
    t.receiver("mx1.one.example", "one.example", message_s=0.5)
    if behaviour:
        t.receiver("mx1.one.example", **behaviour)
    else:
        t.address("mx1.one.example")
    t.receiver("mx2.one.example", "one.example", preference=20)
    t.limit(host="mx1.one.example", connections=1)
    t.start()
    t.send(to("one.example", 24))
    t.finish()


@site(*POSTFIX, *EXIM)
def one_address_defers(t):
    """One of the primary's two addresses defers each recipient. Mail waits for a slot at the other one, and avoids the backup."""
    beside_bad_address(t, refuse=lambda _: "451 4.3.0 try again later")


@site(*POSTFIX, *EXIM)
def one_address_busy(t):
    """The same with an address that greets with 421."""
    beside_bad_address(t, greeting="421 4.3.2 down for maintenance")


@site(*ALL)
def one_address_down(t):
    """The same with an address that refuses connections."""
    beside_bad_address(t)


@site(*ALL)
def dead_primary(t):
    """The primary MX host drops SYNs. Mail must not queue for its slots, one time-out after the other."""
    count, slots, timeout = 40, 2, 3
    t.mx("mx1.one.example", ["one.example"])
    t.drop_syns(t.address("mx1.one.example"))
    t.receiver("mx2.one.example", "one.example", preference=20)
    t.limit(per="host", connections=slots)
    t.start(connect_timeout=timeout)
    t.send(to("one.example", count))
    t.finish()
    t.require(t.ledger.messages[-1].latest - t.began < 0.8 * count / slots * timeout,
              "each message waited for a slot of the dead host")


@site(*ALL)
def no_ipv6_route(t):
    """The receiver has IPv6 addresses that this host cannot reach. They use up none of a quota that just fits the mail."""
    count, window = 10, 20
    t.receiver("mx.one.example", "one.example", ipv6=True)
    t.address("mx.one.example", ipv6=True)
    t.limit(host="mx.one.example", messages=(count, window))
    t.start()
    t.send(to("one.example", count))
    t.finish()
    t.require(t.ledger.messages[-1].latest - t.ledger.messages[0].latest < window, "the mail needed more than one quota")


@site(*ALL)
def dual_stack(t):
    """A host's limit counts its IPv4 and its IPv6 connections together."""
    t.receiver("mx.one.example", "one.example", ipv6=True)
    t.limit(host="mx.one.example", connections=3)
    t.start(ipv6=True)
    for server in t.servers:
        t.alike("source", server.host.addresses[0], server.host.address6)
    t.send(to("one.example", t.scaled(50)))
    t.finish()


@site(*POSTFIX, *EXIM)
def broken_starttls(t):
    """STARTTLS fails, so each message needs a second connection in plain text. A rate of one message must allow that."""
    t.receiver("mx.one.example", "one.example", tls="broken")
    t.limit(host="mx.one.example", messages=(1, 6))
    t.start(quick_retries=True)
    t.send(to("one.example", 2))
    t.finish()


@site(*ALL)
def relay_alias(t):
    """The limit names the relay as the configuration does, and that name is a CNAME."""
    t.receiver("pool7.provider.example", port=587, message_s=0.3)
    t.dns.aliases["relay.example"] = "pool7.provider.example"
    t.limit(host="relay.example", canonical="pool7.provider.example", connections=2)
    t.start(relay="relay.example:587")
    t.send(to("far.example", 20))
    t.finish()


@site(*ALL)
def unusual_port(t):
    """The relay listens on a port that is not known for mail."""
    t.receiver("relay.example", port=2526, message_s=0.3)
    t.limit(host="relay.example", connections=2)
    t.start(relay="relay.example:2526")
    t.send(to("far.example", 20))
    t.finish()


@site(*ALL)
def recipient_rate(t):
    """Large and small messages share a rate of recipients, at a receiver without PIPELINING."""
    t.receiver("mx.one.example", "one.example", pipelining=False)
    t.limit(host="mx.one.example", recipients=(40, 4))
    t.start()
    t.send(mixed([(SENDER, [f"r{n}x{i}@one.example" for i in range(25)]) for n in range(4)], to("one.example", 20)))
    t.finish()


@site(*ALL)
def closing_receivers(t):
    """One receiver ends a session after three messages, and another one when it has been idle for a second."""
    t.receiver("mx.one.example", "one.example", per_session=3, tls="none")
    t.receiver("mx.two.example", "two.example", idle_s=1, tls="none")
    t.limit(per="host", connections=3)
    t.start(quick_retries=True)
    t.send(to("one.example", t.scaled(40)))
    for _ in range(3):
        t.send(to("two.example", 10))
        time.sleep(1.5)
    t.finish()


@site(*ALL)
def odd_domains(t):
    """A null MX, a missing domain, a domain without MX, and unusual names end as they do without slotshare."""
    long = "x" * 60 + "." + "y" * 60 + ".example"
    t.receiver("mx.odd.example", long, "xn--bcher-kva.example", "upper.example")
    t.receiver("bare.example")
    t.mx("", ["null.example"], 0)
    t.limit(connections=2, per="host")
    t.start()
    t.send([(SENDER, f"u@{domain}")
            for domain in (long, "xn--bcher-kva.example", "UPPER.Example", "bare.example", "null.example", "missing.example")])
    t.finish()


@site(*ALL)
def reloads(t):
    """The operator reloads the mail server and flushes its queue while mail waits."""
    t.receiver("mx.one.example", "one.example", "two.example", message_s=0.2)
    t.limit(host="mx.one.example", connections=3)
    t.start(quick_retries=True)
    t.send(mixed(to("one.example", t.scaled(40)), to("two.example", t.scaled(40))))
    for action in ("reload", "flush") * 2:
        time.sleep(1)
        t.each(action)
    t.finish(flush=True)


@site(*ALL)
def slotshare_killed(t):
    """The process of slotshare that holds the slots is killed twice while mail flows."""
    t.receiver("mx1.one.example", "one.example", message_s=0.3)
    t.receiver("mx2.one.example", "one.example", preference=20)
    t.limit(host="mx1.one.example", connections=3)
    t.start()
    t.send(to("one.example", 50))
    for count in (5, 25):
        t.until("mail flows", lambda count=count: len(t.ledger.messages) >= count)
        t.each("kill_slotshare")
    t.finish(flush=t.options.server == "kumomta")  # which counts an attempt for a message whose request gets no answer


@site("exim-light", *HARAKA)
def service_stalls(t, **settings):
    """slotshare-socket stands still while connections await their greeting, for longer than the mail server waits for a
    reply. That is no failure of the primary MX host."""
    t.receiver("mx1.one.example", "one.example", "two.example", greeting_s=2)
    t.receiver("mx2.one.example", *([] if settings else ["one.example", "two.example"]), preference=20)
    t.limit(host="mx1.one.example", connections=3, messages=(100, 2))
    t.start(connect_timeout=12, **settings)  # Haraka also waits so long for a reply
    time.sleep(3)  # a new rate limit allows nothing for one window
    t.send([(SENDER, [f"u{n}@one.example", f"u{n}@two.example"]) for n in range(6)])
    t.until("the mail server has connected", lambda: t.ledger.sessions)
    with t.service_stopped():
        time.sleep(20)
    t.finish()


@site("exim-light", *HARAKA)
def counted_during_stall(t):
    """slotshare-socket stands still when a message is to be counted, and the mail server gives up the request. That uses up
    none of a quota that just fits the mail."""
    count, window = 3, 40
    t.receiver("mx.one.example", "one.example", greeting_s=2)
    t.limit(host="mx.one.example", messages=(count, window))
    t.start(connect_timeout=12)
    time.sleep(window + 1 if t.with_slotshare else 0)  # a new rate limit allows nothing for one window
    t.send(to("one.example", count))
    t.until("the mail server has connected", lambda: t.ledger.sessions)
    with t.service_stopped():
        time.sleep(11)
    stall_ended = time.monotonic()
    t.finish()
    t.require(t.ledger.messages[-1].latest - stall_ended < 0.8 * window, "the mail needed more than one quota")
