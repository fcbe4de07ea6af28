# SPDX-License-Identifier: MIT
"""Sites of Exim in which a host defers some mail, and a slot is refused beside that."""

import math
import threading
import time

from kit.trials.trial import SENDER, site, to
from sites import EXIM, greylist
from sites_exim import until_deferred, until_refused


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
    if not settings:  # while a fallback host has no slot, the whole message is retried early
        t.facts["attempts at the receiver that said later"] = sum("@later" in recipient for recipient, _ in t.ledger.refusals)


@site(*EXIM)
def primary_defers(t):
    """The primary MX host defers a recipient, and the backup has no slot. The mail waits for the slot, not for Exim's next retry."""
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


@site(*EXIM)
def deferral_among_many_domains(t):
    """The same for one domain in the middle of a message with many others."""
    domains = [f"one-of-many-domains-with-a-long-name-{n}.example" for n in range(40)]
    t.receiver("mx.many.example", *domains, message_s=0, tls="none")
    t.receiver("mx1.one.example", "one.example", refuse=lambda _: "451 4.3.0 try again later")
    t.receiver("mx2.one.example", "one.example", preference=20)
    closed = t.limit(host="mx2.one.example", connections=2, closed=True)
    t.start()
    domains.insert(len(domains) // 2, "one.example")
    until_refused(t, t.send([(SENDER, [f"u@{domain}" for domain in domains])]))
    t.open(closed)
    t.finish()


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
    """While the backup stays closed, the primary is asked again, and takes the mail."""
    beside_closed_backup(t, "one.example rcpt_450 F,10s,15s; F,4d,25s\n* * F,4d,1h\n", deferrals=2)
    t.options.patience = max(t.options.patience, 120)
    t.finish()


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
    """One address of the primary greylists each message, and then there is no slot for its other address. Later deliveries
    must not skip either for the backup. Exim picks the order at random, hence ten messages."""
    rule, count = greylist(), 10

    def close():
        t.close_in_use(primary)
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
    until_refused(t, sent)
    t.open(primary)
    t.finish()


@site(*EXIM)
def backup_skipped_after_deferral(t):
    """A closed host is the only one of two.example, and the backup of one.example, whose primary defers. After its refusal for one
    recipient, Exim skips it for the other without an event. That one waits for the slot, too, and not for Exim's next retry."""
    t.receiver("mx1.one.example", "one.example", refuse=lambda _: "451 4.3.0 try again later")
    t.receiver("mx2.one.example", "one.example", "two.example", preference=20)
    closed = t.limit(host="mx2.one.example", connections=2, closed=True)
    t.start(macros="queue_only = true\nremote_max_parallel = 1\nremote_sort_domains = two.example\n",
            transport="  connection_max_messages = 1\n")  # or a new Exim would use its open connection to the backup
    t.send([(SENDER, [f"u{n}@one.example", f"u{n}@two.example"]) for n in range(8)])
    t.until("the mail is deferred", lambda: len(t.ledger.refusals) >= 8)
    time.sleep(2)
    t.open(closed)
    t.finish()


@site(*EXIM)
def deferred_in_large_message(t):
    """Most of the 102 recipients of a message are accepted elsewhere. The two that the primary has deferred wait for the backup."""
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
    the other parts. These belong at the primary."""
    full = []

    def refuse(recipient):
        if not full:
            full.append(recipient)
            t.close_in_use(primary)
        return "452 4.2.2 mailbox full" if recipient in full else None
    t.receiver("mx1.one.example", "one.example", refuse=refuse)
    t.receiver("mx2.one.example", "one.example", preference=20)
    primary = t.limit(host="mx1.one.example", connections=1)
    backup = t.limit(host="mx2.one.example", connections=2, closed=True)
    t.start(macros="queue_only = true\nremote_max_parallel = 1\n",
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


def close_during_first_connection(t, host):
    """Send one message. The host's limit closes during its first connection, and opens when the next one has been refused."""
    limit = t.limit(host=host, connections=1)
    t.start(ipv6=True, macros="queue_only = true\n")
    sent = t.send(to("one.example", 1))
    t.until("the first address is asked", lambda: t.ledger.sessions)
    t.close_in_use(limit)
    until_refused(t, sent)
    t.open(limit)
    t.finish()


def before_second_address(t, **behaviour):
    """The IPv6 address of a host, which Exim tries first, defers the mail, and the limit closes meanwhile."""
    t.receiver("mx.one.example", address=t.address("mx.one.example", ipv6=True), greeting_s=3, **behaviour)
    t.receiver("mx.one.example", "one.example")
    close_during_first_connection(t, "mx.one.example")


@site(*EXIM)
def second_address_after_greeting(t):
    """One address of a host answers 421, and there is no slot for the other."""
    before_second_address(t, greeting="421 4.3.2 busy")


@site(*EXIM)
def second_address_after_text(t):
    """The same if it defers the text."""
    before_second_address(t, refuse_text=lambda _: "451 4.3.0 try again later")


@site(*EXIM)
def refused_before_dead_address(t):
    """TLS fails with the only working address of the primary, and there is no slot for the connection in the clear. That address
    has deferred nothing, so the next delivery must not skip it for the backup."""
    t.receiver("mx1.one.example", "one.example", address=t.address("mx1.one.example", ipv6=True), greeting_s=3, tls="broken")
    t.address("mx1.one.example")
    t.receiver("mx2.one.example", "one.example", preference=20)
    close_during_first_connection(t, "mx1.one.example")


def past_deferring_hosts(t, deferring, mail, quota=False, **limit):
    """The attempts at the first hosts use up a limit that the last one needs, too. No message has to begin again."""
    for number in range(deferring):
        t.receiver(f"mx{number}.one.example", "one.example", preference=number, refuse=lambda _: "451 4.3.0 try again later")
    t.receiver("last.one.example", "one.example", preference=50)
    t.receiver("mx.two.example", "two.example")
    t.limit(domain="one.example", **limit)
    if quota:
        t.limit(scope=False, per="sender", recipients=(1000, 86400))
    t.options.patience = max(t.options.patience, 240)
    t.start(bridge=True)
    t.send(mail)
    t.until_arrived(t.send(to("two.example", 2)), "other mail has arrived")
    t.finish()
    recipients = sum(len(sent.recipients) for sent in t.sent) - 2
    t.require(len(t.ledger.refusals) == deferring * recipients, f"{recipients} recipients were deferred {len(t.ledger.refusals)} times")


@site(*EXIM)
def third_host_under_a_rate_of_recipients(t):
    """Each attempt takes most of a minute's recipients."""
    past_deferring_hosts(t, 2, [(SENDER, [f"u{n}@one.example" for n in range(40)])], recipients=(60, 60))


@site(*EXIM)
def next_host_under_a_slow_rate_of_connections(t):
    """One connection in more than a minute."""
    past_deferring_hosts(t, 1, to("one.example", 1), connects=(1, 80))


@site(*EXIM)
def backlog_for_the_third_host(t):
    """Untried mail competes for the rate, and the sender has a quota."""
    past_deferring_hosts(t, 2, to("one.example", 20), quota=True, messages=(4, 8))
