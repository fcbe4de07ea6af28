# SPDX-License-Identifier: MIT
"""Sites in which Postfix bounces a sender's mail: what the sender's limit counts of that, and what its pause holds."""

import json
import re
import smtplib
import time

from kit.trials import fates
from kit.trials.server_postfix import table
from kit.trials.trial import site, to
from sender_kinds import FILTER
from sites import POSTFIX, unknown_users
from sites_pauses import operator_types
from sites_senders import XCLIENT, deferred

LOGIN, FORGED, ALICE = "mallory", "forged@sender.example", "alice@sender.example"
LIFETIME_S = 3


def start(t, rate=(1000, 2), **settings):
    t.receiver("mx.one.example", "one.example", message_s=0, refuse=unknown_users)
    t.limit(scope=False, per="sender", recipients=rate)
    t.start(bridge=True, **XCLIENT, **settings)


def pause(t, *names):
    for name in names:
        operator_types(t, f"slotshare pause --from {name}")


def used(t, sender):
    counters = [counter for server in t.servers for counter in json.loads(server.host.run("shmstat", "--json", "--idle"))["counters"]]
    return sum(counter["in_use"] for counter in counters if f",sender:{sender}," in counter["name"])


def settled(t, messages):
    """Return how many of their recipients have got the mail, or have bounced."""
    return sum(len(sent.recipients) for sent in messages) - t.missing(messages)


def sent_or_bounced(t):
    """Return the recipients that Postfix is done with. Those that it has only passed to a filter are left out."""
    return set(re.findall(r"to=<(\S+)>, relay=(?!127\.).* status=(?:sent|bounced)", t.log()))


def require_held(t, held):
    """All have had an attempt when they are deferred, and later mail has arrived."""
    if t.with_slotshare:
        t.until("the mail is deferred", lambda: deferred(t) >= len(held), lambda: deferred(t))
    others = t.send([(ALICE, "u@one.example"), (ALICE, "unknown@one.example"), (ALICE, "u@gone.example")], login="alice")
    t.until_arrived(others, "a bystander has its mail and its bounces")
    if t.with_slotshare:
        t.require(settled(t, held) == 0, f"{settled(t, held)} messages or notices have left")


def dead_list(t, **settings):
    quota = 12
    start(t, rate=(quota, 3600), **settings)
    kinds = "unknown{}@one.example", "u{}@gone.example", "u{}@one.example"
    flood = t.send([(FORGED, kinds[n % 3].format(n)) for n in range(3 * quota)], login=LOGIN)
    typos = t.send([(ALICE, ["u@one.example", "unknown@one.example", "u@gone.example"])], login="alice")
    typos += t.send(to("gone.example", 6, ALICE), login="bob")  # in a cluster, only these bounces ask for his shares
    t.until_arrived(typos, "bystanders have their mail and their bounces")

    if t.with_slotshare:
        t.until("all has left or waits", lambda: settled(t, flood) + deferred(t) >= len(flood), lambda: deferred(t))
        t.until("the quota is used", lambda: settled(t, flood) >= quota)
        t.each("flush")
        time.sleep(2)
        t.require(settled(t, flood) == quota, f"{settled(t, flood)} recipients under a limit of {quota}")
        counted = [used(t, login) for login in (LOGIN, "alice", "bob")]
        t.require(counted == [quota, 3, 6], f"counted {counted}")
        t.each("kill_slotshare")  # the next watcher knows the mail only from the reasons in the queue
        t.limits[0].recipients = 1000, 3600
        t.reload_limits()
        recipients = {recipient for sent in flood for recipient in sent.recipients}
        t.until("the rest has left by itself", lambda: recipients <= sent_or_bounced(t), lambda: len(sent_or_bounced(t)))
    # That has reloaded Postfix. If a delivery was under way then, its file and its notice wait for the next scan of the queue.
    t.finish(flush=t.with_slotshare)


@site(*POSTFIX, short=POSTFIX)
def dead_list_within_the_limit(t):
    """Unknown users, within TLS, and unknown domains use up a login's quota. The rest leaves when it is raised."""
    dead_list(t)


@site(*POSTFIX)
def dead_list_behind_a_filter(t):
    """The same behind a content filter, where each recipient counts once."""
    dead_list(t, **FILTER)


@site(*POSTFIX)
def what_is_no_bounce(t):
    """A filter's rejection counts for the sender. Address probes count nothing, and a report of success nothing further."""
    rejects = "check_recipient_access " + table({"spam@one.example": "REJECT"})
    t.options.nodes = 1
    start(t, rate=(100, 3600), filter_restrictions=rejects, content_filter="smtp:[127.0.0.1]:10024",
          services=["127.0.0.1:10024 inet n - n - - smtpd -o content_filter= -o myhostname=scan.sender.example "
                    "-o smtpd_recipient_restrictions=$filter_restrictions"])
    t.send([(FORGED, ["spam@one.example", "u@one.example"])], login=LOGIN)

    server = t.servers[0]
    server.run("sendmail", "-f", ALICE, "-bv", "unknown@one.example", "u@gone.example")
    server.host.run("sendmail", "-f", ALICE, "-N", "success", "u@one.example", input=fates.text("traced", ALICE))
    t.until("the probes are done", lambda: t.log().count("deliverable") >= 2)
    t.finish()
    if t.with_slotshare:
        t.require((used(t, LOGIN), used(t, "uid:root")) == (2, 1), f"counted {used(t, LOGIN)} and {used(t, 'uid:root')}")


@site(*POSTFIX, short=POSTFIX)
def paused_beyond_the_lifetime(t):
    """A paused login's mail does not expire, and causes no warning of delay, even if it was on hold for longer than its
    lifetime. After `resume`, each message arrives or bounces once."""
    on_hold = {"smtpd_sender_restrictions": "check_sender_access " + table({"held@sender.example": "HOLD"})}
    start(t, maximal_queue_lifetime=f"{LIFETIME_S}s", delay_warning_time="1s", **on_hold)
    t.ignored.append("notice (delayed)")  # a bystander's, on a slow machine
    pause(t, LOGIN)
    held = t.send([(sender, f"u@{domain}") for sender in (FORGED, "held@sender.example") for domain in ("one.example", "gone.example")],
                  login=LOGIN)
    time.sleep(LIFETIME_S + 1)
    for server in t.servers:
        server.run("postsuper", "-H", "ALL")
    t.each("flush")

    require_held(t, held)
    t.require(deferred(t) == len(held) or not t.with_slotshare, "there are notices in the queue")
    operator_types(t, f"slotshare resume --from {LOGIN}")
    t.finish()


@site(*POSTFIX)
def paused_mail_that_smtp_never_sees(t):
    """Paused mail outlasts its lifetime while its domain's DNS fails, and Postfix has suspended that destination."""
    t.receiver("mx.two.example", "two.example", message_s=0)
    if t.with_slotshare:
        t.dns.failing.add("two.example")
    start(t, maximal_queue_lifetime="0")
    pause(t, LOGIN)
    held = t.send(to("two.example", 20 * len(t.servers), FORGED), login=LOGIN)

    require_held(t, held)
    t.require(not t.with_slotshare or "temporarily suspended" in t.log(), "smtp(8) has seen all mail")
    t.dns.failing.clear()
    operator_types(t, f"slotshare resume --from {LOGIN}")
    t.finish(flush=True)


@site(*POSTFIX)
def notices_about_paused_mail(t):
    """Postfix itself bounces mail of a paused login, local user and address. The notices wait, and count for nobody.
    `delete` removes those of one sender."""
    t.options.nodes = 1
    start(t, rate=(100, 3600), transport_maps=table({"refused.example": "error:no such domain"}), smtpd_reject_unlisted_recipient="no")
    pause(t, LOGIN, "www-data", "shop@sender.example", "spammer")
    held = [*t.send(to("refused.example", 2, FORGED), login=LOGIN),
            *t.send(to("refused.example", 2, FORGED), by="sendmail", user="33"),
            *t.send(to("refused.example", 2, "shop@sender.example"), login="bob")]
    deleted = t.send(to("refused.example", 2, FORGED), prefix="deleted", login="spammer") if t.with_slotshare else []
    t.until_arrived(t.send(to("refused.example", 1, FORGED), login="alice"), "a bystander has its bounce")

    require_held(t, held + deleted)
    operator_types(t, "slotshare postfix delete --sender spammer")
    for name in LOGIN, "www-data", "shop@sender.example", "spammer":
        operator_types(t, f"slotshare resume --from {name}")
    t.finish()
    if t.with_slotshare:
        t.require(settled(t, deleted) == 0, "a deleted sender's notice has left")
        t.require(used(t, LOGIN) + used(t, "uid:www-data") + used(t, "bob") == 0, "a notice was counted")


@site(*POSTFIX)
def login_after_helo(t):
    """Behind a content filter, a pause holds a login that has said HELO, although its Received header shows no login."""
    t.options.nodes = 1
    start(t, **FILTER)
    pause(t, LOGIN)
    t.began = time.monotonic()
    with t.servers[0].host.network():
        client = smtplib.SMTP("127.0.0.1", 25, local_hostname="client.example", timeout=t.options.patience)
    with client:
        client.docmd("XCLIENT", f"LOGIN={LOGIN}")
        client.helo()
        client.sendmail(FORGED, "u@one.example", fates.text("helo", FORGED))

    if t.with_slotshare:
        t.until("the mail is deferred or has left", lambda: deferred(t) or t.ledger.messages)
        t.require(not t.ledger.messages, "paused mail has left")
    operator_types(t, f"slotshare resume --from {LOGIN}")
    t.finish()
