# SPDX-License-Identifier: MIT
"""Sites in which mail servers send lists and retries under quotas, and report what receivers do."""

import collections
import contextlib
import json
import time

from kit.namespaces import Failed
from kit.trials.trial import SENDER, site, to
from sites import EXIM, HARAKA, POSTFIX
from sites_hosting import MALLORY, Recipe, runbook
from sites_senders import EXIM_LOGIN

SHORT = "exim-light", "haraka"


def people(count, domain="one.example", name="u"):
    return [f"{name}{n}@{domain}" for n in range(count)]


def require_used(t, counter, wanted):
    if t.with_slotshare:
        counters = json.loads(t.servers[0].host.run("shmstat", "--json", "--idle"))["counters"]
        used = sum(one["in_use"] for one in counters if one["name"].endswith(f"{counter},recipients"))
        t.require(used == wanted, f"{counter} has used {used} instead of {wanted}")


def defers(times, text):
    """Return a receiver's refuse(), which defers each recipient so often."""
    asked = collections.Counter()

    def refuse(recipient):
        asked[recipient] += 1
        return text if asked[recipient] <= times else None
    return refuse


@site(*EXIM, short=SHORT)
def hosting_with_exim(t):
    """200 an hour for each login. Lists and greylisted mail count once. A hacked login gets its limit, and the runbook ends that."""
    def send(login, recipients):
        return t.send([(SENDER, recipients)], login=login)

    def has_deleted():
        with contextlib.suppress(Failed):  # a queue runner can have locked a message
            runbook(server, "exim delete")
        return server.queued() == 1

    t.receiver("mx.one.example", "one.example", message_s=0)
    t.receiver("mx1.grey.example", "grey.example", message_s=0, refuse=defers(1, "451 4.7.1 greylisted"))
    t.receiver("mx2.grey.example", "grey.example", preference=20, refuse=lambda _: "451 4.7.1 greylisted")
    t.limits = [Recipe()]
    t.options.nodes = 1
    t.start(bridge=True, quick_retries=True, files={"conf.d/auth/10_any": EXIM_LOGIN})
    server = t.servers[0]

    honest = send("club", people(180)) + send("alice", people(120, "grey.example") + people(5))
    t.until_arrived(honest, "the mail under the limit has arrived")
    require_used(t, "club", 180)
    require_used(t, "alice", 125)

    large = send("league", people(500))
    t.until("two parts of the large list have arrived", lambda: t.missing(large) <= 300)
    t.until_arrived(send("bob", people(1)), "other mail passes it")
    t.require(t.missing(large) == 300, "the large list has passed its limit")

    if t.with_slotshare:
        flood = t.send([(f"forged{n}@sender.example", people(50)) for n in range(6)], login=MALLORY, prefix="flood")
        t.until("the hacked login has used its limit", lambda: t.missing(flood) <= 100)
        runbook(server, "pause")
        t.until("its mail is deleted", has_deleted)
        runbook(server, "resume")
        runbook(server, "quota set-used")
        t.ignored += [sent.identity for sent in flood]
    t.until_arrived(send(MALLORY, people(1)), "the login sends again")
    if t.with_slotshare:
        t.require(t.missing(flood) == 100, "the hacked login has passed its limit")

    for left in 100, 0:
        if t.with_slotshare:  # in place of an hour
            server.host.run("slotshare", "quota", "set-used", "limit:each,sender:league,recipients", "0")
        t.until("further parts of the large list have arrived", lambda left=left: t.missing(large) <= left)
    t.finish()
    require_used(t, "league", 100)

    if t.with_slotshare:
        server.host.write("/etc/exim4/conf.d/transport/30_exim4-config_remote_smtp", "  max_rcpt = 500\n", "a")
        server.host.run("update-exim4.conf")
        t.require("max_rcpt of the" in server.host.run("slotshare", "exim", "check", check=False), "check misses that parts have grown")


@site(*POSTFIX, *EXIM, short=("postfix",))
def small_mail_behind_lists(t):
    """A relay's daily quota has no room for a further list. Single messages that were deferred after those lists use the rest."""
    t.receiver("relay.example", message_s=0)
    quota = t.limit(host="relay.example", recipients=(39, 86400))
    pause = t.limit(connections=9)
    t.start(bridge=True, relay="relay.example:25")
    t.until_arrived(t.send([(SENDER, people(10))] * 3), "three lists have arrived")
    t.close_in_use(pause)
    lists = t.send([(SENDER, people(10))] * 3)
    time.sleep(1)  # queues know the age of mail in seconds
    singles = [t.send(to("one.example", 1, sender))[0] for sender in (SENDER, "other@sender.example") * 3]
    time.sleep(3)
    t.require(t.missing(singles) == 6, "the pause has not deferred the single messages")

    t.open(pause)
    t.until_arrived(singles, "the single messages have arrived")
    t.require(t.missing(lists) == 30, "a list has passed the quota")
    quota.recipients = 100, 86400
    t.reload_limits()
    t.finish()


@site(*POSTFIX, *EXIM)
def more_recipients_than_a_rate(t):
    """A message leaves in parts, whether its limit comes with `on` or with a reload."""
    receiver = t.receiver("mx.one.example", "one.example", message_s=0)
    t.options.nodes = 1
    rate = t.limit(host="mx.one.example", recipients=(14, 1))
    t.start(quick_retries=True)
    for allowed, parts in (14, 2), (7, 3), (500, 1):
        if allowed != 14:
            rate.recipients = allowed, 1
            t.reload_limits()
        before = len(receiver.mails)
        t.until_arrived(t.send([(SENDER, people(20))]), f"the message has passed a limit of {allowed}")
        found = len(receiver.mails) - before
        t.require(found == parts or not t.with_slotshare, f"under a limit of {allowed}, it has left in {found} parts")
    t.finish()


@site(*POSTFIX)
def override_below_a_message(t):
    """A message that is too large for an override leaves when that ends, or when Postfix gets the advised size of parts, and not
    only at Postfix's next attempt."""
    t.receiver("mx.one.example", "one.example", message_s=0)
    t.options.nodes = 1
    t.limit(host="mx.one.example", recipients=(100, 1))
    t.start(minimal_backoff_time="1h", maximal_backoff_time="1h", queue_run_delay="1h")
    run = t.servers[0].host.run
    override = ("--host", "mx.one.example", "--rate", "recipients")
    if t.with_slotshare:
        run("slotshare", "override", "set", *override, "2", "--for", "1h")

    large = t.send([(SENDER, people(7, name=name)) for name in "ab"])
    t.until_arrived(t.send([(SENDER, people(2, name="c"))]), "a smaller message has arrived")
    if t.with_slotshare:
        t.until("both are deferred", lambda: run("mailq").count("has 7 recipients") == 2)
        t.until("status warns", lambda: "has 7 recipients" in run("sh", "-c", "slotshare status; true"))
        t.require("until an override ends" in run("sh", "-c", "slotshare postfix check || true"), "check does not name the override")
        run("slotshare", "override", "clear", *override)
    t.until_arrived(large, "the large messages have arrived")

    if t.with_slotshare:
        run("slotshare", "override", "set", *override, "2", "--for", "1h")
    large = t.send([(SENDER, people(7, name="d"))])
    if t.with_slotshare:
        t.until("it is deferred", lambda: "has 7 recipients" in run("mailq"))
        run("sh", "-c", "postconf -e default_destination_recipient_limit=2; postfix reload")
    t.until_arrived(large, "it has arrived in parts")
    t.finish()


def limit_each_sender(t):
    t.limit(per="sender", scope=False, recipients=(10, 86400))


def outage(t, messages):
    t.receiver("relay.example", message_s=0, refuse=defers(4, "451 4.3.0 local error"))
    t.limit(host="relay.example", messages=messages)
    limit_each_sender(t)
    t.options.nodes = 1
    t.start(bridge=True, relay="relay.example:25", quick_retries=True)
    # A new rate limit admits nothing for one window, and with Haraka, mail that has waited for a rate limit gets no refund.
    time.sleep(messages[1] + 1)
    t.send([(SENDER, people(5, name=name)) for name in "ab"])


@site(*EXIM, *HARAKA, short=SHORT)
def outage_of_a_relay(t):
    """A relay defers everything four times. The mail then leaves under a sender's quota that has room for it only once."""
    outage(t, messages=(100, 1))
    t.finish()
    require_used(t, SENDER, 10)


@site(*POSTFIX, *EXIM)
def relay_defers_the_content(t):
    """A relay defers each message three times after its content, under a sender's quota that has room for it only once."""
    refuse = defers(3, "451 4.3.0 the scanner is down")
    t.receiver("relay.example", message_s=0, refuse_text=lambda recipients: refuse(min(recipients)))
    limit_each_sender(t)
    t.options.nodes = 1
    t.start(bridge=True, relay="relay.example:25", quick_retries=True)
    t.send([(SENDER, people(5, name=name)) for name in "ab"])
    t.finish()
    require_used(t, SENDER, 10)


@site(*EXIM)
def forced_runs_in_an_outage(t):
    """In an outage of the relay, the operator forces the attempts, which also wait for a rate limit."""
    outage(t, messages=(1, 2))
    t.until("all mail was tried", lambda: len({recipient for recipient, _ in t.ledger.refusals}) == 10)
    t.until("the mail has arrived", lambda: t.servers[0].host.run("exim4", "-qff") is not None and not t.missing(t.sent))
    t.finish()
    require_used(t, SENDER, 10)


@site(*HARAKA)
def stopped_before_the_content(t):
    """The operator stops a sender while the receiver answers RCPT TO. The message waits, and then arrives once."""
    def override(*words):
        t.servers[0].host.run("slotshare", "override", *words, "--sender", f"from:{SENDER}")

    def stop_once(_):
        receiver.refuse = None
        override("set", "0", "--for", "1d")

    receiver = t.receiver("mx.one.example", "one.example", refuse=stop_once if t.with_slotshare else None)
    t.limits = [Recipe()]
    t.options.nodes = 1
    t.start(bridge=True)
    sent = t.send([(SENDER, people(3))])
    if t.with_slotshare:
        t.until("the connection has ended", lambda: receiver.refuse is None and receiver.open == 0)
        t.require(t.missing(sent) == 3, "the content has left")
        override("clear")
    t.finish()
    require_used(t, SENDER, 3)


@site(*EXIM, *HARAKA, short=SHORT)
def status_of_outcomes(t):
    """Each attempt has one outcome, however many recipients it has."""
    def totals():
        time.sleep(0.5)
        try:
            rows = json.loads(t.servers[0].host.run("sh", "-c", "cat /run/slotshare/*.report-*", check=False))["limits"]
        except ValueError:  # it is being written
            return None
        return {row["name"]: row.get("outcomes", {}).get("total") for row in rows}

    def has_all_outcomes():
        """In a short outage, each of Exim's queue runs makes an attempt, and logs it before the report has it."""
        found, most = totals(), max(1, t.log().count("defer (111)"))
        return found in [{"host:mx.one.example": [2, 1, 2, 0], "host:mx.down.example": [0, 0, 0, n]} for n in range(1, most + 1)]

    t.receiver("mx.one.example", "one.example", message_s=0,
               refuse=lambda recipient: {"g": "450 4.2.0 greylisted", "x": "550 5.1.1 no such user"}.get(recipient[0]),
               refuse_text=lambda recipients: "554 5.7.1 spam" if recipients[0][0] == "s" else None)
    t.address("mx.down.example")
    t.mx("mx.down.example", ["down.example"])
    for name in "one", "down":
        t.limit(host=f"mx.{name}.example", connections=9)
    t.options.nodes = 1
    t.start()
    t.send([(SENDER, people(3, name=name)) for name in "ugxs"] + [(SENDER, ["x@one.example", "u@one.example"])] + to("down.example", 1))
    if t.with_slotshare:
        t.until("the report has all outcomes", has_all_outcomes)
    t.finish(stays=2)


@site(*EXIM, *HARAKA)
def mail_waits_for_a_pace(t):
    """A receiver defers all but one message in three seconds. Its replies start a pace, under which all mail leaves."""
    def refuse(_):
        if t.with_slotshare and time.monotonic() < accepted[-1] + 3:
            return "451 4.7.1 Too many messages, slow down"
        accepted.append(time.monotonic())
        return None

    accepted = [0]
    t.receiver("mx.one.example", "one.example", message_s=0, refuse=refuse)
    t.limit(host="mx.one.example", connections=2)
    t.start(quick_retries=True)
    t.send(to("one.example", 25))
    if t.with_slotshare:
        t.until("the receiver has a pace", lambda: time.sleep(1) or "slow down" in t.servers[0].host.run("slotshare", "override", "list"))
    t.finish()


def refuse_one_part(t, other_sender, other_domain, recipients=1, **settings):
    """Defer a batch until its stream pauses, and then until other mail for the same MX host has arrived."""
    def listed():
        return json.loads(t.servers[0].host.run("slotshare", "override", "list", "--json")).get("paces", [])

    def refuse(recipient):
        return "451 4.7.500 Server busy. Please try again later" if is_refusing and recipient.startswith("bad") else None

    is_refusing = t.with_slotshare
    t.uncompared.append(t.receiver("mx.one.example", "one.example", "two.example", message_s=0, refuse=refuse))
    t.limit(host="mx.one.example", connections=2)
    t.start(quick_retries=True, **settings)
    t.send([(SENDER, people(recipients, name=f"bad{n}-")) for n in range(20)])
    if t.with_slotshare:
        t.until("the stream pauses", lambda: time.sleep(1) or any(pace["paused_until"] for pace in listed()),
                lambda: len(t.ledger.refusals))

    t.until_arrived(t.send(to(other_domain, 5, other_sender)), "other mail has arrived")
    if t.with_slotshare:
        t.require([pace["streams"] for pace in listed()] == [1], "the pace does not hold exactly the refused stream")
        is_refusing = False
        t.servers[0].host.run("slotshare", "override", "clear", "--all")
    t.finish(flush=True)


@site(*POSTFIX, *EXIM, *HARAKA)
def refused_tenant(t):
    """A provider defers one of its domains. Mail to another one does not wait."""
    refuse_one_part(t, SENDER, "two.example")


@site(*POSTFIX, *EXIM, *HARAKA)
def refused_sender(t):
    """A receiver defers one sender. Mail of another one does not wait."""
    refuse_one_part(t, "other@sender.example", "one.example", recipients=2)


@site(*POSTFIX, *EXIM, *HARAKA)
def refused_recipient(t):
    """A receiver defers one recipient of each message as too fast, and accepts the other. That begins no pace."""
    once = defers(1, "451 4.7.1 Rate limit exceeded")
    t.receiver("mx.one.example", "one.example", message_s=0, refuse=lambda name: once(name) if name.startswith("bad") else None)
    t.limit(host="mx.one.example", connections=2)
    t.start(quick_retries=True)
    t.send([(SENDER, [f"bad{n}@one.example", f"good{n}@one.example"]) for n in range(20)])
    t.finish(flush=True)
    if t.with_slotshare:
        t.require("slowed" not in t.servers[0].host.run("slotshare", "override", "list"), "accepted mail is slowed")


@site(*POSTFIX, *EXIM, *HARAKA)
def rejected_recipient(t):
    """A receiver rejects recipients as too fast. That pauses a stream only if it accepts none of a message."""
    def is_paused():
        return "paused" in t.servers[0].host.run("slotshare", "override", "list")

    t.options.nodes = 1
    t.receiver("mx.one.example", "one.example", message_s=0, refuse=lambda name: "550 5.7.1 Rate limit exceeded" if "bad" in name else None)
    t.limit(host="mx.one.example", connections=2)
    t.start()
    t.send([(SENDER, [f"{name}@one.example" for name in names]) for names in (("bad", "good"), ("good", "bad"))])
    t.finish()
    t.require(not t.with_slotshare or not is_paused(), "accepted mail is paused")

    t.send([(SENDER, people(3, name="bad"))])
    t.finish()
    t.require(not t.with_slotshare or is_paused(), "rejected mail is not paused")


@site(*EXIM, *HARAKA)
def refused_binding(t):
    """A receiver defers one binding. The same sender's mail with another one does not wait."""
    settings = {"macros": "SLOTSHARE_BINDING = ${if match{$sender_address}{second}{second}{first}}\n"}
    if t.options.server in HARAKA:
        settings = {"files": {"slotshare.ini": "[bindings]\n{net}.3 = second\n"},
                    "code": "exports.hook_send_email = (next, { todo }) => {\n"
                            "    if (/second/.test(todo.mail_from.user)) todo.notes.outbound_ip = '{net}.3';\n    next();\n};\n"}
    refuse_one_part(t, SENDER.replace("@", "+second@"), "one.example", **settings)
