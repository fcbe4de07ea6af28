# SPDX-License-Identifier: MIT
"""Sites in which the first MX host does not take the mail, and a limit stops it on its way to the next one.

The mail servers keep their default back-off, which is far longer than a site's patience. So mail that is left to it fails the site.
"""

import time

from kit.trials.trial import SENDER, site, to
from sites import HARAKA, POSTFIX
from sites_refunds import hang_up

LATER, TOO_FAST = "451 4.3.0 temporary lookup failure", "451 4.7.1 Rate limit exceeded, slow down"
MINUTE = 60


def first_host_fails(t, **behaviour):
    first = t.receiver("mx1.one.example", "one.example", **(behaviour or {"refuse": lambda _: LATER}))
    t.receiver("mx2.one.example", "one.example", preference=20)
    t.receiver("mx.other.example", "other.example")
    return first


def send_beside_a_bystander(t, first, count):
    """Each message may ask the first host once, as without slotshare, and a few a second time."""
    t.send(to("one.example", count))
    t.until_arrived(t.send(to("other.example", 1, "app@sender.example"), prefix="other"), "the bystander's mail has arrived")
    t.finish()
    t.require(len(first.peers) <= count * 1.25, f"the first host has had {len(first.peers)} connections for {count} messages")


def await_first_window(t):
    """A new rate limit admits nothing for one window. That, and each later one, is longer than the usual patience."""
    t.options.patience = max(t.options.patience, 2 * MINUTE)


@site(*POSTFIX)
def next_host_for_a_large_message(t):
    """Under 60 recipients a minute, the first attempt of a message to 40 leaves no room for its second."""
    first = first_host_fails(t)
    t.limit(domain="one.example", recipients=(60, MINUTE))
    t.start(bridge=True)
    await_first_window(t)
    t.send([(SENDER, [f"u{n}@one.example" for n in range(40)])])
    t.finish()
    t.require(len(first.peers) == 1, f"the first host has had {len(first.peers)} connections")


@site(*POSTFIX)
def next_host_under_a_minute(t):
    """The first attempts of a burst use up the messages of a minute."""
    first = first_host_fails(t)
    t.limit(domain="one.example", messages=(10, MINUTE))
    t.start(bridge=True)
    await_first_window(t)
    send_beside_a_bystander(t, first, 10)


@site(*POSTFIX, short=POSTFIX)
def next_host_under_connections(t):
    """Senders take turns for two connections, so the backlog is in the deferred queue, and no delivery may wait."""
    first = first_host_fails(t, refuse=lambda _: LATER, greeting_s=0.1)
    t.limit(domain="one.example", connections=2)
    t.limit(per="sender", scope=False, recipients=(200, 3600))
    t.start(bridge=True)
    send_beside_a_bystander(t, first, 30)


@site(*POSTFIX)
def next_host_without_waiting(t):
    """With wait=0, each message is deferred between its two attempts."""
    first = first_host_fails(t)
    t.limit(domain="one.example", messages=(1, 2))
    t.start(bridge=True, on=["--set", "wait=0"])
    send_beside_a_bystander(t, first, 6)


@site(*POSTFIX)
def next_host_after_a_refused_greeting(t):
    """The greeting of the first host uses up a rate of connections, for longer than a delivery may wait."""
    first = first_host_fails(t, greeting="421 4.3.2 shutting down for maintenance")
    t.limit(domain="one.example", connects=(4, 30))
    t.start(bridge=True)
    send_beside_a_bystander(t, first, 4)


@site(*POSTFIX, *HARAKA)
def next_host_after_a_lost_connection(t):
    """The first host hangs up, which is the only refusal after which Haraka goes on. The rates are used up by then."""
    first = first_host_fails(t, refuse=hang_up)
    t.limit(domain="one.example", connects=(4, MINUTE), messages=(4, MINUTE))
    t.start(bridge=True)
    t.options.patience = max(t.options.patience, 3 * MINUTE)  # nothing arrives in the first window, or in that of the first host
    send_beside_a_bystander(t, first, 4)


@site(*POSTFIX)
def next_host_under_a_senders_rate(t):
    """While a sender's mail waits between two hosts, other senders reach that domain."""
    first = first_host_fails(t)
    t.limit(per="sender", scope=False, messages=(20, 30))
    t.start(bridge=True)
    campaign = t.send(to("one.example", 20))
    t.until("the campaign has begun", lambda: first.peers, lambda: len(first.peers))
    t.until_arrived(t.send(to("one.example", 1, "app@sender.example"), prefix="other"), "the other sender's mail has arrived")
    t.require(t.missing(campaign) > 0, "the other sender's mail has waited for the whole campaign")
    t.finish()


@site(*POSTFIX)
def next_host_behind_a_closed_limit(t):
    """The mail leaves as soon as the operator opens the limit of the second host, and does not ask the first again."""
    first = first_host_fails(t)
    closed = t.limit(host="mx2.one.example", connections=2, closed=True)
    t.start()
    t.send(to("one.example", 4))
    t.until("the first host has deferred all", lambda: len(t.ledger.refusals) >= 4)
    time.sleep(2)
    t.open(closed)
    t.finish()
    t.require(len(t.ledger.refusals) == 4, f"the first host has been asked {len(t.ledger.refusals)} times, {len(first.peers)} sessions")


@site(*POSTFIX)
def next_host_at_a_pace(t):
    """Only the first host says "too fast", so the pace that it causes must not keep the mail from the second."""
    t.uncompared.append(first_host_fails(t, refuse=lambda _: TOO_FAST))
    t.limit(domain="one.example", connections=5)
    t.start(bridge=True)
    await_first_window(t)
    t.send(to("one.example", 12))
    t.finish()


@site(*POSTFIX)
def no_third_session_after_a_wait(t):
    """Postfix gives up after two hosts have deferred a message, so the third gets none, also if a limit came in between."""
    first_two = [t.receiver(f"mx{n}.one.example", "one.example", preference=n, refuse=lambda _: LATER) for n in (1, 2)]
    t.receiver("mx3.one.example", "one.example", preference=3)
    closed = t.limit(host="mx2.one.example", connections=2, closed=True)
    t.start()
    t.send(to("one.example", 3))
    t.until("the first host has deferred all", lambda: len(t.ledger.refusals) >= 3)
    time.sleep(2)
    t.open(closed)
    t.until("the second host has deferred all", lambda: len(t.ledger.refusals) >= 6)
    time.sleep(5)
    t.require(len(t.ledger.refusals) == 6, "the mail was retried before its time")

    for receiver in first_two:
        receiver.refuse = None
    t.finish(flush=True)


@site(*POSTFIX)
def next_host_is_dead(t):
    """The first host greylists a burst. Postfix alone has had sessions there, so the dead backup does not suspend the domain."""
    first = t.receiver("mx1.one.example", "one.example", refuse=lambda recipient: LATER if recipient.startswith("u") else None)
    t.mx("mx2.one.example", ["one.example"], 20)
    t.address("mx2.one.example")
    closed = t.limit(host="mx2.one.example", connections=2, closed=True)
    t.limit(per="sender", scope=False, recipients=(200, 3600))  # so that the closed limit itself suspends nothing
    t.start(bridge=True)
    t.send(to("one.example", 12))
    t.until("the first host has deferred all", lambda: len(t.ledger.refusals) >= 12)
    time.sleep(2)
    t.open(closed)
    t.until("the backup was tried for all", lambda: t.log().count("Connection refused)") >= 12, lambda: len(t.log()))
    t.until_arrived(t.send([(SENDER, "known@one.example")]), "a later message has arrived")

    first.refuse = None
    t.finish(flush=True)


@site(*POSTFIX)
def rate_of_a_backup(t):
    """The first host is dead. Each message passes it, and counts only once in the backup's rate of connections."""
    t.mx("mx1.one.example", ["one.example"])
    t.address("mx1.one.example")
    t.receiver("mx2.one.example", "one.example", preference=20)
    t.limit(host="mx2.one.example", connects=(6, 3600))
    t.start(bridge=True)
    for message in to("one.example", 6):
        t.until_arrived(t.send([message]), "the message has arrived")
    t.finish()


@site(*POSTFIX)
def back_to_a_full_equal_host(t):
    """Mail that was sent on to an equal host, and is deferred there, returns to the one that had no slot."""
    t.receiver("mx1.one.example", "one.example", message_s=0.5)
    t.uncompared.append(t.receiver("mx2.one.example", "one.example", refuse=lambda _: LATER))
    t.limit(host="mx1.one.example", connections=1)
    t.start()
    t.send(to("one.example", 12))
    t.finish()
