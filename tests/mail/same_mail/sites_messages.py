# SPDX-License-Identifier: MIT
"""Sites for the story of one message: `slotshare explain QUEUE-ID`, the mail log and the history."""

import json
import re

from kit.trials.mail_server import CONFIG
from kit.trials.trial import site, to
from sender_kinds import login_settings
from sites import EXIM, POSTFIX
from sites_senders_scale import is_postfix

BOB, ALICE, LOGIN = "bob@sender.example", "alice@sender.example", "secret-login"
AS_A_USER = "setpriv --reuid=nobody --regid=slotshare --clear-groups"


def typed(t, line):
    """Return the output on one line, and the exit status after it."""
    return " ".join(t.servers[0].host.run("sh", "-c", f'{line} 2>&1; echo "[$?]"').split())


def until_explained(t, operand, pattern):
    def is_explained():
        answers.append(typed(t, f"slotshare explain '{operand}'"))
        return re.search(pattern, answers[-1])

    answers = []
    try:
        t.until(f"explain {operand} says {pattern}", is_explained)
    finally:
        t.servers[0].host.write(t.servers[0].logs[-1], f"$ slotshare explain {operand}\n{answers[-1]}\n", "a")
    return answers[-1]


def lines_about(t, sent, text):
    return [line for line in t.log().splitlines() if sent.queue_id in line and text in line]


def until_logged(t, messages, text, count=1):
    t.until(f"the log says '{text}'", lambda: all(len(lines_about(t, sent, text)) >= count for sent in messages))


def story_of_a_quota(t, receiver, **settings):
    """The mail is deferred for a busy connection, and then waits for its sender's quota, a pause, and the quota again."""
    t.limit(host="mx.one.example", connections=1)
    quota = t.limit(scope=False, per="sender", messages=(2, 3600))
    t.options.nodes = 1
    t.start(bridge=True, **login_settings(t.options.server), **settings)

    receiver.flowing.clear()
    t.until_arrived(t.send(to("one.example", 1, ALICE)), "the connection is busy")
    waiting = t.send(to("one.example", 3, BOB), login=LOGIN)
    if t.with_slotshare:
        until_logged(t, waiting, "mail waits")
    t.until_arrived(t.send(to("two.example", 2, BOB), login=LOGIN), "the quota is used up")
    return quota, waiting


@site(*POSTFIX, *EXIM, short=(*POSTFIX, "exim-light"))
def story_of_a_message(t):
    """The log and `explain` follow a message from a busy connection to a quota and a pause. A bystander's mail passes."""
    receiver = t.receiver("mx.one.example", "one.example", message_s=0)
    t.receiver("mx.two.example", "two.example", message_s=0)
    brief_waits = {"on": ["--set", "wait=0"]} if is_postfix(t) else {"macros": "SLOTSHARE_WAIT_S = 0\n"}
    quota, waiting = story_of_a_quota(t, receiver, **brief_waits)
    receiver.flowing.set()
    t.until_arrived(t.send(to("one.example", 1, ALICE)), "a bystander's mail has arrived")

    if t.with_slotshare:
        first, used_up = waiting[0].queue_id, "the limit of 2/h is used up"
        until_logged(t, waiting, used_up)
        until_explained(t, first, rf"^{first} to one.example: mail WAITS.*limit1.*next can begin.* since [^<]*<{BOB}>.*{LOGIN}.*\[0]$")
        answer = json.loads(t.servers[0].host.run("slotshare", "explain", "--json", first))
        t.require([(one["recipients"], one["limits"]["decided_by"]) for one in answer["receivers"]] ==
                  [(waiting[0].recipients, f"limit:limit1,sender:{LOGIN},messages")], f"the JSON is {answer}")

        public = typed(t, f"{AS_A_USER} slotshare explain {first}")
        t.require(public.endswith("run it with sudo [69]"), f"another user gets: {public}")
        if is_postfix(t):
            queue = typed(t, "postqueue -p")
            t.require("2/h" in queue and "in use" not in queue and LOGIN not in queue, f"mailq says: {queue}")

        typed(t, f"slotshare pause --from {BOB}")  # by its address
        until_explained(t, first, rf"^\S+ to one.example: mail is PAUSED: --from {BOB}")
        typed(t, f"slotshare pause --from {LOGIN}; slotshare resume --from {BOB}")
        until_explained(t, first, rf"^\S+ to one.example: mail is PAUSED: --from {LOGIN}")
        until_logged(t, waiting, "pause")
        told = len(lines_about(t, waiting[0], used_up))
        t.require(told == 1 or not is_postfix(t), f"the log names the quota {told} times")
        typed(t, f"slotshare resume --from {LOGIN}")
        until_logged(t, waiting[:1], used_up, told + 1)

        def total():
            counters = json.loads(t.servers[0].host.run("slotshare", "history", "--json", "limit1"))["counters"]
            return [(one["name"], one["limit"], one["full_s"] > 0) for one in counters]
        t.until("the history has the quota", lambda: total() == [("limit:limit1,sender:*,messages", 2, True)])

    quota.messages = (9, 3600)
    t.reload_limits()
    t.finish()
    if t.with_slotshare:
        until_explained(t, waiting[0].queue_id, r"is not in the queue.*\[68]$")


@site(*POSTFIX, short=POSTFIX)
def login_behind_a_paused_address(t):
    """An address has used up its quota, and is paused. After `resume`, a login's mail with that address leaves, and no other."""
    t.receiver("mx.one.example", "one.example", message_s=0)
    quota = t.limit(scope=False, per="sender", messages=(2, 3600))
    t.options.nodes = 1
    t.start(bridge=True, minimal_backoff_time="1h", queue_run_delay="1h", **login_settings(t.options.server))
    t.until_arrived(t.send(to("one.example", 2, BOB)), "the quota is used up")

    if t.with_slotshare:
        typed(t, f"slotshare pause --from {BOB}")
    of_address, of_login = t.send(to("one.example", 1, BOB)), t.send(to("one.example", 2, BOB), login=LOGIN)
    if t.with_slotshare:
        until_logged(t, of_address + of_login, "is paused")
        typed(t, f"slotshare resume --from {BOB}")
        until_logged(t, of_address, "the limit of 2/h is used up")
    t.until_arrived(of_login, "the login's mail has arrived")
    t.require(t.missing(of_address), "the address has passed its quota")

    quota.messages = (9, 3600)
    t.reload_limits()
    t.finish()


@site(*EXIM)
def story_of_held_mail(t):
    """Exim holds the mail before routing, which logs no reason. The log gets one line for the quota, however often the queue runs."""
    t.receiver("mx.one.example", "one.example", message_s=0)
    quota = t.limit(scope=False, per="sender", messages=(1, 3600))
    t.options.nodes = 1
    t.start(bridge=True, macros="SLOTSHARE_MXS = mx.$domain\n")
    t.until_arrived(t.send(to("one.example", 1, BOB)), "the quota is used up")
    waiting = t.send(to("one.example", 2, BOB))
    t.until_arrived(t.send(to("one.example", 1, ALICE)), "a bystander's mail has arrived")

    if t.with_slotshare:
        until_logged(t, waiting, "domain is held", 3)
        told = [len(lines_about(t, sent, "the limit of 1/h is used up")) for sent in waiting]
        t.require(told == [1, 1], f"the log names the quota {told} times")
        until_explained(t, waiting[0].queue_id, r"^\S+ to one.example: mail WAITS")
    quota.messages = (9, 3600)
    t.reload_limits()
    t.finish()


@site(*POSTFIX, *EXIM, short=(*POSTFIX, "exim-light"))
def message_that_waits_for_no_limit(t):
    """One domain of a message defers it, and another is closed. Then it is put on hold. Each command that `explain` prints works."""
    receiver = t.receiver("mx.one.example", "one.example", message_s=0, refuse=lambda _: "451 4.3.0 slotshare: mailbox busy")
    t.receiver("mx.two.example", "two.example", message_s=0)
    t.receiver("mx.three.example", "three.example", message_s=0)
    t.uncompared.append(receiver)
    closed = t.limit(host="mx.two.example", connections=1, closed=True)
    t.options.nodes = 1
    t.start(**{"enable_long_queue_ids": "yes"} if is_postfix(t) else {"macros": "split_spool_directory\n"})
    sent, = t.send([(BOB, ["u@one.example", "u@two.example", "u@three.example"])])
    t.until("the receiver has deferred it", lambda: t.ledger.refusals)

    name, failed = sent.queue_id, "to one.example: it waits for no limit; its last attempt has FAILED: .*451 4.3.0 slotshare: mailbox busy"
    if t.with_slotshare:
        until_explained(t, name, rf"^{name} to two.example: mail WAITS(?!.*three.example).*is closed.* {name} {failed}.*\[0]$")
        t.open(closed)
        until_explained(t, name, rf"^{name} {failed}.*To try now")

        def is_held():
            t.on_queue("hold", [sent])
            return "ON HOLD" in typed(t, f"slotshare explain {name}")
        t.until("it is on hold", is_held)
        answer = until_explained(t, f"{name}!" if is_postfix(t) else name, rf"^{name}: it is ON HOLD.*waits for no limit")
        typed(t, re.search(r"To release it: (.*) \[0]", answer)[1])
        answer = until_explained(t, name, "To try now")

    receiver.refuse = None
    if t.with_slotshare:
        t.until("the command has sent it", lambda: not t.missing([sent]), nudge=lambda: typed(t, re.search(r"now: (.*) \[0]", answer)[1]))
    t.finish(flush=True)


@site(*POSTFIX, short=POSTFIX)
def message_with_a_route_of_its_own(t):
    """One recipient's mail goes through a relay, which is paused. `explain` follows that route, and the domain's other mail leaves."""
    t.receiver("mx.one.example", "one.example", message_s=0)
    t.receiver("relay.example", message_s=0)
    t.limit(host="mx.one.example", connections=5)
    t.options.nodes = 1
    t.start(transport_maps="inline:{vip@one.example=smtp:[relay.example]}")

    if t.with_slotshare:
        typed(t, "slotshare pause --to relay.example")
    relayed, direct = t.send([(BOB, "vip@one.example"), (BOB, "other@one.example")])
    t.until_arrived([direct], "the other recipient has its mail")
    if t.with_slotshare:
        until_explained(t, relayed.queue_id, "mail is PAUSED: --to relay.example")
        typed(t, "slotshare resume --to relay.example")
    t.finish()


@site(*POSTFIX)
def message_of_a_hanging_postfix(t):
    """`explain` ends although postcat hangs, and claims nothing. A limit whose name looks like an ID is still found."""
    t.receiver("mx.one.example", "one.example", message_s=0)
    closed = t.limit(host="mx.one.example", connections=1, closed=True)
    t.options.nodes = 1
    t.start()
    sent, = t.send(to("one.example", 1))
    if t.with_slotshare:
        until_explained(t, f"{sent.queue_id}*", "mail WAITS")
        typed(t, "printf '#!/bin/sh\\nexec sleep 1000\\n' >/usr/sbin/postcat")
        until_explained(t, sent.queue_id, r"is unknown, because Postfix has not answered.*\[75]$")

        t.servers[0].host.write(CONFIG, '[limit "FACADE"]\ndomains = two.example\nmessage_rate = 5/s\n', "a")
        typed(t, "slotshare reload")
        until_explained(t, "FACADE", r"^FACADE: its limits have room")
    t.open(closed)
    t.finish()
