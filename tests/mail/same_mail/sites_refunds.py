# SPDX-License-Identifier: MIT
"""Sites in which receivers defer mail that quotas have counted."""

import collections
import json
import time

from kit.trials.trial import SENDER, Stuck, site, to
from sites import EXIM, HARAKA, POSTFIX
from sites_quotas import defers, people

RELAY, LATER, DAY = "relay.example", "451 4.3.0 the scanner is down", 86400


def used(t, counter):
    """Add up the recipients in a quota on all hosts."""
    return sum(one["in_use"] for server in t.servers for one in json.loads(server.host.run("shmstat", "--json", "--idle"))["counters"]
               if one["name"].endswith(f"{counter},recipients"))


def until_used(t, counter, wanted):
    if t.with_slotshare:
        try:
            t.until(f"{counter} has used {wanted}", lambda: used(t, counter) == wanted)
        except Stuck as stuck:
            raise Stuck(f"{stuck}; it has used {used(t, counter)}") from None


def defers_content(times):
    refuse = defers(times, LATER)
    return lambda recipients: refuse(min(recipients))


def hang_up(_):
    raise ConnectionResetError


def send_through_relay(t):
    t.limit(host=RELAY, recipients=(100, DAY))
    t.start(bridge=True, relay=f"{RELAY}:25", quick_retries=True)
    t.send(to("one.example", 25))


@site(*POSTFIX, *EXIM, *HARAKA, short=("exim-light",))
def refund_of_content(t):
    """A relay with three addresses and 100 a day defers the content of 25 messages five times. They count as 25."""
    relay = t.receiver(RELAY, message_s=0, refuse_text=defers_content(5))
    for _ in range(2):
        relay.listen(t.address(RELAY))
    send_through_relay(t)
    t.finish(flush=True)
    until_used(t, RELAY, 25)


@site(*POSTFIX, *EXIM)
def refund_at_each_step(t):
    """A relay fails at one step after the other, from the connection to the content. Nothing of that stays in its quota."""
    def fail_a_round():
        wanted = len(relay.peers) + 10
        t.until("the mail is tried", lambda: len(relay.peers) >= wanted, lambda: len(relay.peers), lambda: t.each("flush"))

    address = t.address(RELAY)
    send_through_relay(t)
    t.until("a connection is refused", lambda: "Connection refused" in t.log())
    relay = t.receiver(RELAY, address=address, message_s=0, greeting="421 4.3.2 shutting down", refuse_text=lambda _: LATER)
    t.uncompared.append(relay)
    fail_a_round()
    for refuse in hang_up, lambda _: "421 4.3.2 shutting down", lambda _: LATER, None:
        relay.greeting, relay.refuse = "", refuse
        fail_a_round()

    relay.refuse_text = None
    t.finish(flush=True)
    until_used(t, RELAY, 25)


def two_mx_hosts(t, first, backup):
    t.receiver("mx1.one.example", "one.example", message_s=0, refuse_text=first)
    t.receiver("mx2.one.example", "one.example", preference=20, message_s=0, refuse_text=backup)


@site(*POSTFIX, *EXIM)
def no_refund_without_a_reply(t):
    """The first MX host hangs up after the content, which it may have kept. That counts, and so does the backup's copy."""
    two_mx_hosts(t, hang_up, None)
    t.limit(domain="one.example", recipients=(100, DAY))
    t.start(bridge=True, **({"macros": "split_spool_directory\n"} if t.options.server in EXIM else {}))
    t.until_arrived(t.send([(SENDER, people(3))]), "the backup has the mail")
    until_used(t, "one.example", 6)


@site(*POSTFIX, *EXIM)
def refund_with_a_dead_backup(t):
    """The first MX host defers the content, and the backup is down, so that Exim skips it without an event."""
    seen = []
    first = t.receiver("mx1.one.example", "one.example", refuse_text=lambda recipients: seen.append(recipients) or LATER)
    t.address("mx2.one.example")
    t.mx("mx2.one.example", ["one.example"], 20)
    t.limit(domain="one.example", recipients=(100, DAY))
    t.start(bridge=True)
    for count in 1, 2, 3:
        t.send([(SENDER, people(3))])
        t.until("it is deferred", lambda count=count: len(seen) >= count)
        until_used(t, "one.example", 0)

    first.refuse_text = None
    t.finish(flush=True)
    until_used(t, "one.example", 9)


def interrupt_deferred_mail(t, interrupt):
    seen = set()
    receiver = t.receiver("mx1.one.example", "one.example", refuse_text=lambda recipients: seen.update(recipients) or LATER)
    t.limit(per="sender", scope=False, recipients=(20, DAY))
    t.start(bridge=True)
    t.send(to("one.example", 16))
    t.until("all is deferred", lambda: len(seen) == 16 and t.log().count(LATER) >= 16)
    interrupt()
    receiver.refuse_text = None
    t.finish(flush=True)
    until_used(t, SENDER, 16)


@site(*POSTFIX, *EXIM)
def refund_before_a_drain(t):
    """A host is drained and resumed while deferred mail fills most of its sender's quota. That mail counts once."""
    def drain_and_resume():
        for verb in ("drain", "resume") * t.with_slotshare:
            t.servers[1].host.run("slotshare", verb, "--wait", "100")

    t.options.nodes = 3
    interrupt_deferred_mail(t, drain_and_resume)


@site(*POSTFIX)
def refund_before_a_restart(t):
    """The same with a restart of Postfix."""
    interrupt_deferred_mail(t, lambda: t.each("restart"))


def flood_deferring_hosts(t, most):
    def refuse(recipients):
        if recipients[0].startswith("other"):
            return None
        seen[recipients[0]] += 1
        return LATER

    seen = collections.Counter()
    two_mx_hosts(t, refuse, refuse)
    t.limit(per="sender", scope=False, recipients=(10, DAY))
    t.start(bridge=True)
    t.send(to("one.example", 60 if t.with_slotshare else 10))
    t.until("the sender has used its quota", lambda: len(seen) >= 10)
    time.sleep(15)  # several queue runs
    t.until_arrived(t.send([("other@sender.example", "other@one.example")], prefix="other"), "other mail has arrived")
    t.require(len(seen) <= most, f"the MX hosts have seen {len(seen)} messages in {sum(seen.values())} attempts")


@site(*POSTFIX, *EXIM)
def refund_gives_a_sender_no_attempts(t):
    """Two MX hosts defer the content of a sender with 10 a day. Until its retries are due, its other 50 messages wait."""
    flood_deferring_hosts(t, 15)  # one takes the room of each that is refused the backup while the bridge stores the quota


@site(*POSTFIX, *EXIM)
def no_refund_for_a_closed_backup(t):
    """The same, but a limit keeps the mail from the second MX host."""
    t.limit(host="mx2.one.example", messages=(100, DAY), closed=True)
    flood_deferring_hosts(t, 10)


@site(*POSTFIX, *EXIM)
def next_address_under_a_rate(t):
    """The first MX host defers all content. Both attempts count in a short rate, and each message once in its sender's quota."""
    attempts = []
    two_mx_hosts(t, lambda _: attempts.append(time.monotonic()) or LATER, lambda _: attempts.append(time.monotonic()))
    t.limit(domain="one.example", messages=(20, 60))
    t.limit(per="sender", scope=False, recipients=(15, DAY))
    t.options.patience = max(t.options.patience, 120)  # for one window
    t.start(bridge=True)
    t.send(to("one.example", 15))
    t.finish()
    t.require(all(count < 20 * (1 + (at - t.began) // 60) for count, at in enumerate(sorted(attempts))), "the attempts exceed the rate")
    until_used(t, SENDER, 15)
