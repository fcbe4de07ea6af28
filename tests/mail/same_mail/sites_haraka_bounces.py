# SPDX-License-Identifier: MIT
"""Sites in which Haraka's recipients bounce, under the limit or the pause of their sender."""

import contextlib
import json
import smtplib
import time

from kit.trials import fates
from kit.trials.trial import site, to
from sites import HARAKA
from sites_pauses import ALICE, MALLORY, WATCH_S, operator_types
from sites_quotas import defers, people

HOUR = 3600
UNKNOWN = "550 5.1.1 no such user"
ONE_RETRY = {"outbound.ini": "temp_fail_intervals=5s\n"}
LOGIN = "exports.hook_mail = (next, { notes }, [from]) => { notes.auth_user = from.user.replace(/\\d+$/, ''); next(); };\n"


def knows_no_dead(recipient):
    return UNKNOWN if recipient.startswith("dead") else None


def used(t):
    """Return {(sender or "", unit): count} of the rate limits on the first host."""
    counters = json.loads(t.servers[0].host.run("shmstat", "--json", "--idle"))["counters"]
    return {(one["name"].partition("sender:")[2].partition(",")[0], one["name"].rpartition(",")[2]): one["in_use"]
            for one in counters if one["in_use"] and one["name"].endswith((",recipients", ",messages"))}


def require_used(t, wanted):
    if t.with_slotshare:
        t.require(used(t) == wanted, f"the limits have counted {used(t)} instead of {wanted}")


def returned(t, messages):
    """Return for how many recipients of these messages a notice has arrived."""
    identities = {sent.identity for sent in messages}
    return sum(key[0] in identities for message in list(t.ledger.messages) if not message.sender for key in fates.keys(message))


@site(*HARAKA, short=HARAKA)
def dead_list(t):
    """A login sends to dead addresses and domains, all at once. Its quota bounds both, and the rest bounces when that is raised."""
    t.receiver("mx.one.example", "one.example", message_s=0, reply_s=0.05, refuse=knows_no_dead)
    quota = t.limit(scope=False, per="sender", recipients=(12, HOUR))
    t.start(bridge=True, code=LOGIN)

    nowhere = [f"u@nowhere{n}.example" for n in range(20)]
    spam = t.send([(f"mallory{n}@sender.example", [f"dead{n}@one.example", nowhere[n]]) for n in range(20)])
    t.until("the quota is used", lambda: returned(t, spam) >= 12)
    t.until_arrived(t.send(to("one.example", 2, ALICE)), "other mail passes")
    time.sleep(2)
    t.require(returned(t, spam) == 12, f"{returned(t, spam)} recipients have bounced under a limit of 12")
    t.require(len(t.ledger.refusals) <= 12, f"{len(t.ledger.refusals)} recipients were rejected under a limit of 12")

    quota.recipients = (100, HOUR)
    t.reload_limits()
    t.finish()
    if len(t.servers) == 1:
        require_used(t, {("mallory", "recipients"): 40, ("alice", "recipients"): 2})


@site(*HARAKA)
def each_bounce_counts_once(t):
    """Recipients bounce at each step of a delivery. Their sender's quotas count them, and that of the receivers does not."""
    t.receiver("mx.one.example", "one.example", message_s=0, refuse=knows_no_dead)
    t.receiver("mx.grey.example", "grey.example", refuse=defers(1, "451 4.7.1 greylisted"))
    t.receiver("mx.full.example", "full.example", refuse=lambda _: "452 4.2.2 over quota")
    t.receiver("mx.rude.example", "rude.example", greeting="554 5.7.1 go away")
    t.receiver("mx.spam.example", "spam.example", refuse_text=lambda _: "554 5.7.1 spam")
    t.mx("", ["null.example"], preference=0)
    t.limit(scope=False, per="sender", recipients=(100, HOUR), messages=(100, HOUR))
    t.limit(host="mx.one.example", recipients=(100, HOUR))
    t.options.nodes = 1
    t.start(bridge=True, code=LOGIN, files=ONE_RETRY)

    lists = {"mixed": people(2) + people(3, name="dead"), "rejected": people(3, name="dead"), "grey": people(3, "grey.example"),
             "expired": people(3, "full.example"), "rude": people(3, "rude.example"), "content": people(3, "spam.example"),
             "nowhere": people(3, "nowhere.example"), "null": people(3, "null.example")}
    t.send([(f"{login}@sender.example", recipients) for login, recipients in lists.items()])
    t.finish()
    require_used(t, {("", "recipients"): 2} | {(login, "messages"): 1 for login in lists}
                 | {(login, "recipients"): len(recipients) for login, recipients in lists.items()})


@site(*HARAKA)
def paused_bounces(t):
    """A login and an address are paused while their domains are dead, or the DNS fails for all retries. Haraka restarts, too."""
    t.receiver("mx.one.example", "one.example", "flaky.example", message_s=0)
    t.limit(host="mx.one.example", connections=2)
    t.options.nodes = 1
    t.start(code=LOGIN, files=ONE_RETRY)
    pauses = "--from mallory", "--from shop1@sender.example"
    for pause in pauses:
        operator_types(t, f"slotshare pause {pause}")
    if t.with_slotshare:
        t.dns.failing.add("flaky.example")

    held = t.send([(sender, f"u@{name}.example") for sender in (MALLORY, "shop1@sender.example") for name in ("one", "nowhere", "flaky")])
    for restarts in True, False:
        t.until_arrived(t.send([("shop2@sender.example", ["u@one.example", "u@nowhere.example"])]), "other mail passes and bounces")
        if t.with_slotshare:
            t.until("the retries are used up", lambda restarts=restarts: t.log().count("Too many failures") >= (2 if restarts else 4))
            time.sleep(WATCH_S)
            t.require(t.missing(held) == len(held), "paused mail or its notice has left")
        if t.with_slotshare and restarts:
            t.each("restart")
            t.until_ready()

    t.dns.failing.clear()
    for pause in pauses:
        operator_types(t, f"slotshare resume {pause}")
    t.finish()


def rejections_of_a_relay(t, plugin, recipients):
    """The client gets the rejections, so they are the same without slotshare only up to the limit."""
    t.receiver("relay.example", message_s=0, tls="none", refuse=knows_no_dead)
    t.limit(scope=False, per="sender", recipients=(6, HOUR))
    t.options.nodes = 1
    t.start(bridge=True, code=LOGIN, plugins=f"queue/{plugin}",
            files={f"{plugin}.ini": "host=relay.example\nport=25\nenable_outbound=true\n"})

    def submit(sender, identity, addresses):
        with t.servers[0].host.network(), smtplib.SMTP("127.0.0.1", 25, local_hostname="client.example") as client, \
                contextlib.suppress(smtplib.SMTPException):
            client.sendmail(sender, addresses, fates.text(identity, sender))

    t.began = time.monotonic()
    for n in range(7 // recipients):
        submit(MALLORY, f"spam{n}", people(recipients, name="dead"))
    submit(ALICE, "other", people(3))
    t.require(len(t.ledger.refusals) == 6, f"{len(t.ledger.refusals)} recipients were rejected under a limit of 6")
    require_used(t, {("mallory", "recipients"): 6, ("alice", "recipients"): 3})


@site(*HARAKA)
def rejections_of_smtp_forward(t):
    """A relay rejects the recipients of queue/smtp_forward. They use up their sender's quota."""
    rejections_of_a_relay(t, "smtp_forward", recipients=1)


@site(*HARAKA)
def rejections_of_smtp_proxy(t):
    """The same with queue/smtp_proxy, whose client can offer any number in one transaction."""
    rejections_of_a_relay(t, "smtp_proxy", recipients=7)
