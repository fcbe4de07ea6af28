# SPDX-License-Identifier: MIT
"""Sites with settings that only Exim has, and hosts with a history."""

import math
import threading
import time

from sites import EXIM, greylist, service_stalls
from trial import SENDER, mixed, site, to

NO_WAIT = "SLOTSHARE_SETTINGS = wait=0\nSLOTSHARE_WAIT_S = 0\n"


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


def beside_deferring_host(t, preference=20, **settings):
    """mx1.one.example defers each recipient, and mx2.one.example would accept it. The only host of later.example defers, too."""
    t.receiver("mx1.one.example", "one.example", refuse=lambda _: "451 4.3.0 try again later")
    t.receiver("mx2.one.example", *([] if settings else ["one.example"]), preference=preference)
    t.receiver("mx.later.example", "later.example", refuse=lambda _: "451 4.7.1 come back later")
    closed = t.limit(host="mx2.one.example", connections=2, closed=True)
    t.start(macros="queue_only = true\n", **settings)  # a late immediate delivery would ignore the retry times of a queue run
    sent = t.send([(SENDER, [f"u{n}@one.example", f"u{n}@later.example", *[f"v{n}@one.example"] * (n % 2)]) for n in range(4)])
    if t.with_slotshare:
        time.sleep(16)  # for a retry that still finds no slot
    t.open(closed)
    t.until("the other host has the mail", lambda: t.missing(sent) == len(sent))
    time.sleep(4)  # for another queue run
    t.facts["attempts at the receiver that said later"] = sum("@later" in recipient for recipient, _ in t.ledger.refusals)
    t.facts["recipients that a host has deferred twice"] = len(t.ledger.refusals) - len(set(t.ledger.refusals))


@site(*EXIM)
def primary_defers(t):
    """The primary MX host defers a recipient, and the backup has no slot. The mail waits for the slot, not for Exim's next retry,
    and the primary is not asked again."""
    beside_deferring_host(t)


@site(*EXIM)
def equal_mx_defers(t):
    """The same with MX hosts of equal priority."""
    beside_deferring_host(t, preference=10)


@site(*EXIM)
def fallback_after_deferral(t):
    """The same with a fallback host."""
    beside_deferring_host(t, files={"conf.d/router/150_one": "one:\n  driver = dnslookup\n  domains = one.example\n"
                                    "  transport = remote_smtp\n  fallback_hosts = mx2.one.example\n"})


def beside_closed_backup(t, rules, deferrals):
    """mx1.one.example defers so many attempts, and its backup takes no mail. Return the times of the attempts, and the message."""
    attempts = []

    def refuse(_):
        attempts.append(time.monotonic())
        return "450 4.2.0 greylisted" if len(attempts) <= deferrals else None
    t.receiver("mx1.one.example", "one.example", refuse=refuse)
    t.receiver("mx2.one.example", "one.example", preference=20, refuse=lambda _: "450 4.2.0 greylisted")
    t.limit(host="mx2.one.example", connections=2, closed=True)
    t.start(files={"conf.d/retry/30_exim4-config": rules})
    return attempts, t.send(to("one.example", 1))


@site(*EXIM)
def own_retry_rule(t):
    """While the backup stays closed, the primary is asked at the intervals of the operator's rule for its reply."""
    attempts, _ = beside_closed_backup(t, "one.example rcpt_450 F,10s,15s; F,4d,25s\n* * F,4d,1h\n", deferrals=2)
    t.options.patience = max(t.options.patience, 120)
    t.finish()
    t.facts["the intervals are kept"] = [later - earlier > least - 1 for earlier, later, least in zip(attempts, attempts[1:], (15, 25))]


@site(*EXIM)
def forced_after_deferral(t):
    """A forced delivery asks the primary at once."""
    _, sent = beside_closed_backup(t, "* * F,4d,1h\n", deferrals=1)
    until_deferred(t, sent)
    t.finish(flush=True)


@site(*EXIM)
def rule_for_sender(t):
    """The operator's rule for one sender and recipient has a shorter interval than all others."""
    beside_closed_backup(t, f"u0@one.example rcpt_4xx senders={SENDER} F,4d,5s\n* * F,4d,1h\n", deferrals=1)
    t.finish()


@site(*EXIM)
def deferred_until_bounce(t):
    """Both MX hosts defer a recipient for longer than the retry rule lasts. The backup opens just after the primary was asked, so
    their intervals end at different times. The recipient still bounces."""
    attempts, _ = beside_closed_backup(t, "* * F,10s,15s\n", deferrals=math.inf)
    t.until("the primary is asked again", lambda: len(attempts) > 1)
    time.sleep(5)
    t.open(*t.limits)
    t.finish()


@site(*EXIM)
def second_address_after_deferral(t):
    """One address of the primary greylists each message, and then there is no slot for its other address. Later deliveries pass
    over the first address, but must not skip the second one for the backup. Exim picks the order at random, hence ten messages."""
    rule, count = greylist(), 10

    def close():
        primary.closed_from = primary.closed_until = math.inf  # as t.close(), but these connections may stay
        t.reload_limits()
    all_connected = threading.Barrier(count, close)

    def refuse(recipient):
        if reply := rule(recipient):
            all_connected.wait()
        return reply
    t.receiver("mx1.one.example", "one.example", refuse=refuse)
    t.receiver("mx1.one.example", refuse=refuse)
    t.receiver("mx2.one.example", "one.example", preference=20)
    primary = t.limit(host="mx1.one.example", connections=count)
    t.start(macros="smtp_accept_queue_per_connection = 0\n")
    sent = t.send(to("one.example", count))
    if t.with_slotshare:
        until_deferred(t, sent)
    t.open(primary)
    t.finish()


@site(*EXIM)
def backup_skipped_after_deferral(t):
    """A closed host is the only one of two.example, and the backup of one.example, whose primary defers. After its refusal for one
    recipient, Exim skips it for the other without an event. That one waits for the slot, too, and not for Exim's next retry."""
    t.receiver("mx1.one.example", "one.example", refuse=lambda _: "451 4.3.0 try again later")
    t.receiver("mx2.one.example", "one.example", "two.example", preference=20)
    closed = t.limit(host="mx2.one.example", connections=2, closed=True)
    t.start(macros="queue_only = true\nremote_max_parallel = 1\nremote_sort_domains = two.example\nSLOTSHARE_OWN_ROUTERS = yes\n",
            transport="  connection_max_messages = 1\n")  # or a new Exim would use its open connection to the backup
    t.send([(SENDER, [f"u{n}@one.example", f"u{n}@two.example"]) for n in range(8)])
    t.until("the mail is deferred", lambda: len(t.ledger.refusals) >= 8)
    time.sleep(2)
    t.open(closed)
    t.finish()
    t.facts["deferrals"] = len(t.ledger.refusals)


@site(*EXIM)
def deferred_in_large_message(t):
    """Most of the 102 recipients of a message are accepted elsewhere. The primary that has deferred two is not asked again."""
    t.receiver("mx1.one.example", "one.example", refuse=lambda _: "451 4.3.0 try again later")
    t.receiver("mx2.one.example", "one.example", preference=20)
    t.receiver("mx.two.example", "two.example")
    closed = t.limit(host="mx2.one.example", connections=2, closed=True)
    t.start(macros="queue_only = true\n")
    t.send([(SENDER, ["u@one.example", "v@one.example", *(f"u{n}@two.example" for n in range(100))])])
    if t.with_slotshare:
        time.sleep(20)  # for a retry that still finds no slot
    t.open(closed)
    t.finish()
    t.facts["deferrals"] = len(t.ledger.refusals)


@site(*EXIM)
def deferred_phone_number(t):
    """The primary defers a recipient that begins with a plus sign, for which Exim finds the retry rule by another key."""
    t.receiver("mx1.one.example", "one.example", refuse=lambda _: "451 4.3.0 try again later")
    t.receiver("mx2.one.example", "one.example", preference=20)
    closed = t.limit(host="mx2.one.example", connections=2, closed=True)
    t.start(macros="queue_only = true\n")
    t.send([(SENDER, "+15550100@one.example")])
    t.until("the recipient is deferred", lambda: t.ledger.refusals)
    time.sleep(3)
    t.open(closed)
    t.finish()


def beside_full_mailbox(t, recipients, max_rcpt):
    """A message leaves in parts. The primary defers only the first recipient, whose backup is closed, and then has no slot for
    the other parts. These belong at the primary, also while deliveries pass over it for the first recipient."""
    full = []

    def refuse(recipient):
        if not full:
            full.append(recipient)
            primary.closed_from = primary.closed_until = math.inf  # as t.close(), but this connection may stay
            t.reload_limits()
        return "452 4.2.2 mailbox full" if recipient in full else None
    t.receiver("mx1.one.example", "one.example", refuse=refuse)
    t.receiver("mx2.one.example", "one.example", preference=20)
    primary = t.limit(host="mx1.one.example", connections=1)
    backup = t.limit(host="mx2.one.example", connections=2, closed=True)
    t.start(macros="queue_only = true\nremote_max_parallel = 1\nSLOTSHARE_OWN_ROUTERS = yes\n",
            transport=f"  max_rcpt = {max_rcpt}\n  connection_max_messages = 1\n")
    t.send([(SENDER, [f"u{n}@one.example" for n in range(recipients)])])
    t.until("the first recipient is deferred", lambda: t.ledger.refusals)
    if t.with_slotshare:
        time.sleep(12)  # until that recipient is retried
    t.open(primary, backup)
    t.finish()


@site(*EXIM)
def one_recipient_each(t):
    """Each recipient has a connection of its own, and the primary has deferred only one of them."""
    beside_full_mailbox(t, 5, max_rcpt=1)


@site(*EXIM)
def several_recipients_each(t):
    """The same with two recipients in each connection."""
    beside_full_mailbox(t, 9, max_rcpt=2)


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
    t.start(macros="SLOTSHARE_OWN_ROUTERS = yes\n",
            transport="  interface = ${if eq{$host_address}{" + deferring + "}{${run{/bin/sleep 5}{}{}}}}\n")
    t.send(to("one.example", 10))
    time.sleep(2)
    t.open(closed)
    t.finish()


def parts_before_fallback(t, max_rcpt):
    """A message leaves in parts. The primary refuses the first one, so Exim skips it for the others, without an event. It then
    groups all recipients anew for the fallback host."""
    t.receiver("mx1.one.example", "one.example")
    t.receiver("mx2.one.example")
    closed = t.limit(host="mx1.one.example", connections=2, closed=True)
    t.start(macros="remote_max_parallel = 1\nSLOTSHARE_OWN_ROUTERS = yes\n",
            transport=f"  max_rcpt = {max_rcpt}\n  fallback_hosts = mx2.one.example\n  connection_max_messages = 1\n")
    sent = t.send([(SENDER, [f"u{n}@one.example" for n in range(count)]) for count in (3, 4, 5)])
    if t.with_slotshare:
        until_deferred(t, sent)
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


@site("exim-heavy")
def logged_wait(t):
    """The adapter logs that mail waits for a rate limit. The delivery survives that, or the mail would go to the fallback host."""
    t.receiver("mx1.one.example", "one.example")
    t.receiver("mx2.one.example")
    t.limit(host="mx1.one.example", messages=(2, 5))
    t.start(macros=NO_WAIT + "SLOTSHARE_OWN_ROUTERS = yes\n", transport="  fallback_hosts = mx2.one.example\n")
    t.send(to("one.example", 4))
    t.finish()
    t.require("slotshare: mail waits for " in t.servers[0].host.read("/var/log/exim4/mainlog"), "the wait is not in the log")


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
    t.start(macros=NO_WAIT + "SLOTSHARE_OWN_ROUTERS = yes\nremote_max_parallel = 1\n",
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
    t.start(macros="remote_max_parallel = 1\nremote_sort_domains = one.example\nSLOTSHARE_OWN_ROUTERS = yes\n",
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
    t.start(macros="SLOTSHARE_OWN_ROUTERS = yes\n", transport="  fallback_hosts = mx2.one.example\n", queue_runs=False)
    sent = t.send([(SENDER, ["u@one.example", "v@one.example"])])
    if t.with_slotshare:
        until_deferred(t, sent)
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
    if t.with_slotshare:
        until_deferred(t, sent)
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
    t.start(macros=NO_WAIT + "remote_max_parallel = 1\nSLOTSHARE_OWN_ROUTERS = yes\n",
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
    t.start(macros="remote_max_parallel = 1\nremote_sort_domains = one.example\nSLOTSHARE_OWN_ROUTERS = yes\nqueue_only = true\n",
            transport="  connection_max_messages = 1\n", queue_runs=False)
    sent = t.send([(SENDER, [f"u{n}@one.example", f"u{n}@two.example"]) for n in range(count)])
    t.servers[0].host.run("exim4", "-q")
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
    t.start(macros="SLOTSHARE_OWN_ROUTERS = yes\n", transport="  fallback_hosts = fallback.example\n")
    t.servers[0].host.run("sh", "-ec", "cd /var/spool/exim4; mkdir -p db; seq 9999 >db/seen; chown -R Debian-exim: db")
    waiting = t.send(to("one.example", 1))
    t.until_arrived(t.send(to("dead.example", 1)), "the fallback host has its mail")
    if t.with_slotshare:
        until_deferred(t, waiting)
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
    t.start(macros="SLOTSHARE_OWN_ROUTERS = yes\n", transport="  fallback_hosts = mx2.one.example\n")  # so the transport refuses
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
