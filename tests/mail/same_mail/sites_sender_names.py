# SPDX-License-Identifier: MIT
"""Sites in which a pause or a limit must meet the sender that the operator means, and must not betray a login."""

import json
import os
import smtplib
import time

from kit.trials import fates
from kit.trials.server_postfix import table
from kit.trials.trial import site, to
from sender_kinds import FILTER, RETURN_PORT, login_settings, srs
from sites import EXIM, POSTFIX
from sites_senders import XCLIENT, counted_senders, deferred
from sites_senders_scale import send_uncompared

MALLORY, ALICE, LOGIN = "mallory@sender.example", "alice@sender.example", "k4711"
NOTES = "/var/spool/postfix/slotshare/logins-1"
WATCH_S = 4  # so that mail that must not leave has had its chance
DROPS_HEADERS = r"""
import os, socket, sys, threading
postfix = socket.create_connection(("127.0.0.1", 10025))
threading.Thread(target=lambda: [os.write(1, line) for line in postfix.makefile("rb")], daemon=True).start()
for line in sys.stdin.buffer:
    if not line.startswith((b"Received:", b"\t")):
        postfix.sendall(line)
"""


def operator_types(t, line, status=0):
    """Return the answer on one line."""
    if not t.with_slotshare:
        return ""
    answer = " ".join(t.servers[0].host.run("sh", "-c", f"{line}; echo status $?").split())
    t.require(answer.endswith(f"status {status}"), f"{line}: {answer}")
    return answer


def failures_of_check(t):
    """Its exit status would not do, because it also minds the segments of trials that run beside this one."""
    said = t.servers[0].run("slotshare", "postfix", "check", check=False) if t.with_slotshare else ""
    return said.partition("advice: ")[0]


def require_held(t, messages):
    time.sleep(WATCH_S)
    left = [sent.identity for sent in messages if not t.missing([sent])]
    t.require(not left, f"paused mail has left: {left}")


def start(t, **settings):
    t.options.nodes = 1
    receiver = t.receiver("mx.one.example", "one.example", message_s=0)
    t.limit(scope=False, per="sender", messages=(1000, 2))
    t.start(bridge=True, **settings)
    return receiver


@site(*POSTFIX, *EXIM, short=POSTFIX)
def pause_of_an_address(t):
    """It holds that address in each spelling, whoever submits it, and also mail that waits for a slot. Other mail of the same
    accounts passes. After the pause, each message counts for its own sender."""
    t.limit(host="mx.one.example", connections=1)
    receiver = start(t, **login_settings(t.options.server))
    receiver.flowing.clear()
    t.until_arrived(t.send(to("one.example", 1, ALICE), login="shop"), "the slot is taken")
    held = t.send(to("one.example", 2, MALLORY), login="shop")
    time.sleep(2)
    operator_types(t, f"slotshare pause --from {MALLORY}; slotshare pause --from '*@bücher.example.'")
    receiver.flowing.set()

    held += t.send(to("one.example", 1, MALLORY), by="sendmail", user="www-data")
    spellings = "Mallory+x@Sender.example", '"mallory"@sender.example', srs(MALLORY), "info@xn--bcher-kva.example"
    spellings += (f"prvs=0123abcdef={MALLORY}",)
    held += t.send([(sender, "u@one.example") for sender in spellings], login="shop")
    t.until_arrived(t.send(to("one.example", 1, ALICE), login="shop") + t.send(to("one.example", 1, ALICE), by="sendmail", user="www-data"),
                    "other mail passes")
    require_held(t, held)

    operator_types(t, f"slotshare resume --from {MALLORY}; slotshare resume --from '*@xn--bcher-kva.example'")
    t.finish()
    if t.with_slotshare:
        counted = {name.partition("/")[0]: count for name, count in counted_senders(t).items()}
        t.require(counted == {"shop": 9, "uid:www-data": 2}, f"counted {counted}")


@site(*EXIM)
def login_with_an_umlaut(t):
    """Exim escapes such a login. Its pause and `list` find it all the same."""
    start(t, **login_settings(t.options.server))
    operator_types(t, "slotshare pause --from jürgen")
    held = t.send(to("one.example", 1, ALICE), login="jürgen")
    t.until_arrived(t.send(to("one.example", 1, ALICE), login="jörgen"), "other mail passes")
    require_held(t, held)
    t.require(held[0].queue_id in operator_types(t, "slotshare exim list --sender jürgen"), "list misses the message")
    operator_types(t, "slotshare resume --from jürgen")
    t.finish()


def pause_a_login_that_forges(t):
    t.require("loses its login" not in failures_of_check(t), "check fails")
    operator_types(t, f"slotshare pause --from {LOGIN}")
    held = t.send([(f"forged{n}@sender.example", "u@one.example") for n in range(3)], login=LOGIN)
    t.until_arrived(t.send(to("one.example", 2, "forged0@sender.example"), login="alice"), "other mail passes")
    require_held(t, held)
    operator_types(t, f"slotshare resume --from {LOGIN}")
    t.finish()
    if t.with_slotshare:
        t.require(counted_senders(t) == {LOGIN: 3, "alice": 2}, f"counted {counted_senders(t)}")


@site(*POSTFIX, short=POSTFIX)
def login_behind_a_filter(t):
    """With the default headers, the login is paused and counted, and stays out of the mail. `off` deletes the notes at once."""
    start(t, **XCLIENT, **FILTER)
    pause_a_login_that_forges(t)
    t.require(not any(LOGIN.encode() in message.text for message in t.ledger.messages), "a message names its login")

    notes = t.servers[0].host.path(NOTES)
    t.require(os.path.exists(notes) and os.stat(notes).st_mode & 0o7 == 0, "the notes are missing, or open to all")
    operator_types(t, "slotshare postfix off")
    t.require(not os.path.exists(notes), "the notes have outlasted off")


def mend_filter_without_notes(t, **settings):
    start(t, **XCLIENT, **settings)
    remedy = "postconf -e smtpd_sasl_authenticated_header=yes"
    t.require(remedy in failures_of_check(t), "check lacks the remedy")
    t.require(remedy in operator_types(t, f"slotshare pause --from {LOGIN}", 75), "pause lacks the remedy")
    t.servers[0].run("sh", "-c", remedy)
    t.each("restart")
    t.until_ready()
    pause_a_login_that_forges(t)


@site(*POSTFIX)
def filter_behind_a_pipe(t):
    """No login is noted there, so `check` and `pause` fail before any mail has passed, until the operator follows them."""
    mend_filter_without_notes(t, services=[
        "smtp inet n - y - - smtpd -o content_filter=scan",
        "scan unix - n n - 2 pipe null_sender= user=backup argv=/usr/sbin/sendmail -oi -f $sender -- $recipient"])


@site(*POSTFIX)
def filter_as_a_proxy(t):
    """The same for a filter that gets a message before the queue does."""
    mend_filter_without_notes(t, smtpd_proxy_filter="127.0.0.1:10025", services=[f"{RETURN_PORT} -o smtpd_proxy_filter="])


@site(*POSTFIX)
def filter_that_drops_headers(t):
    """A pause says so after the first message, although no limit has named senders until then."""
    t.options.nodes = 1
    t.receiver("mx.one.example", "one.example")
    t.limit(host="mx.one.example", connections=5)
    t.start(bridge=True, **XCLIENT, content_filter="scan:[127.0.0.1]:10024",
            services=[*FILTER["services"], "127.0.0.1:10024 inet n n n - - spawn user=nobody argv=/usr/bin/python3 /etc/postfix/filter"])
    t.servers[0].host.write("/etc/postfix/filter", DROPS_HEADERS)
    t.until_arrived(t.send(to("one.example", 1), login=LOGIN), "a message has passed")
    t.require("missing or hidden" in operator_types(t, f"slotshare pause --from {LOGIN}", 75), "pause does not name the cause")
    t.require("missing or hidden" in failures_of_check(t), "check does not name the cause")
    t.finish()


@site(*POSTFIX, short=POSTFIX)
def logins_stay_secret(t):
    """Neither mailq nor a notice names the login whose limit or pause holds a message. The next watcher still knows it."""
    def notices(action):
        return [message for message in list(t.ledger.messages) if not message.sender and f"Action: {action}".encode() in message.text]

    def require_secret():
        t.until("the mail is deferred", lambda: deferred(t) == len(held))
        listing = server.run("mailq")
        t.require("slotshare: " in listing and LOGIN not in listing, f"mailq: {listing}")

    t.options.nodes = 1
    t.receiver("mx.one.example", "one.example")
    t.limit(scope=False, host="mx.one.example", per="sender", recipients=(1, 3600))
    t.start(bridge=True, delay_warning_time="1s", **XCLIENT)
    server = t.servers[0]
    t.until_arrived(t.send(to("one.example", 1), login=LOGIN), "the quota is used up")
    if not t.with_slotshare:
        return

    held = send_uncompared(t, to("one.example", 2, ALICE), login=LOGIN)
    require_secret()
    t.each("kill_slotshare")
    t.until("the next watcher knows the sender", lambda: time.sleep(1) or queued_of(server, LOGIN) == len(held))
    t.require(t.log().count("status=deferred") == len(held), "the next watcher has retried the mail to learn its sender")

    t.until("the sender is warned", lambda: len(notices("delayed")) == len(held), nudge=server.flush)
    operator_types(t, f"slotshare pause --from {LOGIN}")
    t.until("the pause is the reason", lambda: "paused" in server.run("mailq"), nudge=server.flush)
    require_secret()
    server.run("postsuper", "-e", "ALL")
    t.until("the pause keeps the mail", lambda: t.log().count("stays in the queue") >= len(held), nudge=server.flush)
    t.require(not notices("failed"), "paused mail has bounced")
    operator_types(t, f"slotshare resume --from {LOGIN}")
    t.until("the mail has bounced", lambda: len(notices("failed")) == len(held), nudge=server.flush)
    t.require(not any(LOGIN.encode() in message.text for message in t.ledger.messages), "a notice names the login")


def queued_of(server, sender):
    rows = json.loads(server.host.run("slotshare", "status", "--json", check=False))["mail"]["limits"]
    return next((row["queued"] for row in rows if row["name"].endswith(f",sender:{sender}")), None)


def forward_a_strangers_mail(t, **settings):
    aliases = {"info@shop.example": "owner@one.example", "team@shop.example": "a@one.example b@one.example"}
    start(t, inet_interfaces="all", relay_domains="shop.example", transport_maps=table({"shop.example": "discard:"}),
          smtpd_relay_restrictions="permit_mynetworks, reject_unauth_destination", virtual_alias_maps=table(aliases), **settings)
    with smtplib.SMTP(t.servers[0].host.addresses[0], 25, "stranger.example", t.options.patience) as stranger:
        for n, recipients in enumerate((["info@shop.example"], ["mailbox@shop.example", "team@shop.example"])):
            stranger.sendmail(ALICE, recipients, fates.text(f"claim{n}", ALICE))
    t.send([(ALICE, "u@one.example"), (ALICE, "info@shop.example"), (ALICE, ["info@shop.example", "v@one.example"])])
    t.finish()
    if t.with_slotshare:
        t.require(counted_senders(t) == {f"from:{ALICE}": 3, f"from:{ALICE}.forwarded": 2}, f"counted {counted_senders(t)}")


@site(*POSTFIX, short=POSTFIX)
def stranger_at_an_alias(t):
    """Its mail counts apart from the address that it claims. The operator's own mail to that alias does not."""
    forward_a_strangers_mail(t)


@site(*POSTFIX)
def stranger_at_an_alias_before_a_filter(t):
    """The same if Postfix expands the alias before a content filter."""
    forward_a_strangers_mail(t, **FILTER)
