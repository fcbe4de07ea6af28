# SPDX-License-Identifier: MIT
"""Sites with large backlogs of senders, and with many senders. They are small by default, and have the sizes of their
descriptions with --scale 100. Mail that is deleted in the end is only sent with slotshare, and is not compared."""

import json
import time

from kit.trials import fates
from kit.trials.trial import site, to
from sites import EXIM, POSTFIX
from sites_senders import EXIM_LOGIN, XCLIENT, deferred, require_no_suspension

COUNT_ONE_EACH = """if True:
    import ctypes, sys, time
    library, handle = ctypes.CDLL("libslotshare.so.1"), ctypes.c_void_p()
    assert library.slotshare_open(ctypes.byref(handle), None, None) == 0
    waiting, deadline = range(*map(int, sys.argv[1:])), time.monotonic() + 600
    while waiting := [n for n in waiting if library.slotshare_count(handle, (ctypes.c_char_p * 3)(b",u%d" % n), 1, 1, None)]:
        assert time.monotonic() < deadline, f"{len(waiting)} senders cannot send"
        time.sleep(0.5)"""


def send_uncompared(t, messages, **options):
    sent = t.send(messages if t.with_slotshare else [], prefix="x", **options)
    t.ignored += [each.identity for each in sent]
    return sent


def is_postfix(t):
    return t.options.server in POSTFIX


def start_with_logins(t):
    if is_postfix(t):
        t.start(**XCLIENT)
    else:  # each message gets a delivery at once, as in Postfix
        t.start(bridge=True, files={"conf.d/auth/10_any": EXIM_LOGIN}, macros="smtp_accept_queue_per_connection = 0\n")


def arrivals(t, prefix):
    return [message for message in list(t.ledger.messages) if fates.keys(message)[0][0].startswith(prefix)]


def behind_a_large_campaign(t, **limit):
    receiver = t.receiver("mx.one.example", "one.example")
    t.limit(host="mx.one.example", connections=2, **limit)
    t.limit(scope=False, per="sender", messages=(100000, 1))
    start_with_logins(t)
    receiver.message_s = 1 if t.with_slotshare else 0
    campaign = send_uncompared(t, to("one.example", t.scaled(100) + 100), login="news")
    t.until("the campaign is overdue", lambda: len(arrivals(t, "x")) >= min(12, len(campaign)))
    if t.with_slotshare and is_postfix(t):
        t.until("the campaign begins to leave the active queue", lambda: deferred(t) > 0)
    ahead, began = len(campaign) - len(arrivals(t, "x")) - deferred(t), time.monotonic()
    single = t.send(to("one.example", 1, "password@sender.example"), login="password")
    t.until("the single message has arrived", lambda: not t.missing(single), lambda: len(t.ledger.messages) + deferred(t))
    if t.with_slotshare:
        ended = arrivals(t, "m")[0].latest
        passed = sum(began < message.latest < ended for message in arrivals(t, "x"))
        print(f"    the single message took {ended - began:.1f} s, while {passed} of {len(campaign)} others left"
              + f"; {ahead} were not deferred yet" * is_postfix(t), flush=True)
        t.require(t.missing(campaign) > len(campaign) / 4, "the single message has waited for the campaign")
    require_no_suspension(t)


@site(*POSTFIX, *EXIM)
def rival_of_a_large_campaign(t):
    """A single message passes 10,000 of another sender."""
    behind_a_large_campaign(t)


@site(*POSTFIX, *EXIM)
def urgent_behind_a_large_campaign(t):
    """The same with `first`."""
    behind_a_large_campaign(t, first="sender:password")


def flood_under_a_quota(t, count):
    """Send a flood of the login mallory through the first host, and check that exactly its quota leaves."""
    servers, t.servers = t.servers, t.servers[:1]
    flood = send_uncompared(t, to("one.example", count, "forged@sender.example"), login="mallory")
    t.servers = servers
    other = t.send(to("one.example", 10, "alice@sender.example"), login="alice")
    t.until("other mail has arrived", lambda: not t.missing(other))  # the flood's quota may leave first, so that is progress, too
    if t.with_slotshare:
        t.until("the quota is used, and the rest is deferred",
                lambda: len(arrivals(t, "x")) >= 200 and (not is_postfix(t) or deferred(t) >= count - len(arrivals(t, "x"))),
                lambda: (len(t.ledger.messages), deferred(t)))
    return flood


def start_with_a_quota(t):
    receiver = t.receiver("mx1.one.example", "one.example", message_s=0)
    t.receiver("mx2.one.example", "one.example", preference=20)
    t.limit(scope=False, per="sender", messages=(200, 3600))
    start_with_logins(t)
    return receiver


def messages_per_second(t, receiver, login):
    """Send other mail that a limit of connections holds back, and return the rate at which it arrives."""
    receiver.message_s = 0.2
    t.until_arrived(t.send(to("one.example", 100, f"{login}@sender.example"), prefix=login, login=login), f"{login}'s mail has arrived")
    receiver.message_s = 0
    times = [message.latest for message in arrivals(t, login)]
    return (len(times) - 1) / (max(times) - min(times))


def require_only_the_quota(t):
    left = arrivals(t, "x")
    t.require(len(left) == 200, f"{len(left)} messages of the flood have left")
    t.require(all(message.session.host == "mx1.one.example" for message in left), "mail has bounced, or gone to the backup")
    require_no_suspension(t)


@site(*POSTFIX, *EXIM)
def hacked_account_under_a_quota(t):
    """Of 50,000 messages, exactly 200 leave, and other mail waits only for its connections. The operator then follows the runbook."""
    def queued_of_mallory():
        rows = json.loads(server.host.run("slotshare", "status", "--json"))["mail"]["limits"]
        return next((row["queued"] for row in rows if row["name"].endswith(",sender:mallory")), None)

    t.limit(host="mx1.one.example", connections=2)
    receiver = start_with_a_quota(t)
    server = t.servers[0]
    before = messages_per_second(t, receiver, "bob")
    flood = flood_under_a_quota(t, t.scaled(500))
    after = messages_per_second(t, receiver, "carol")
    if t.with_slotshare:
        print(f"    other mail left at {before:.1f}/s before the flood, and at {after:.1f}/s beside it", flush=True)
    t.until_arrived(t.send(to("one.example", 50, "alice@sender.example"), login="alice"), "later mail has arrived")
    if t.with_slotshare:
        t.until("status names the sender", lambda: queued_of_mallory() == len(flood) - 200, queued_of_mallory)
        t.require("of sender mallory is full" in server.host.run("slotshare", "explain", "one.example"), "explain omits the sender")
        server.host.run("slotshare", "override", "set", "0", "--sender", "mallory", "--for", "1d")
        server.host.run("slotshare", "postfix" if is_postfix(t) else "exim", "delete", "--sender", "mallory")
        server.host.run("slotshare", "override", "clear", "--sender", "mallory")
    t.finish()
    of_flood = {f"{sent.queue_id}:" for sent in flood}
    others = [line for line in t.log().splitlines() if "status=deferred" in line and of_flood.isdisjoint(line.split())]
    for line in others:  # a burst of any sender can be deferred at the limit of connections, also without a flood
        t.require("free: host:mx1.one.example: " in line or "other mail is ahead" in line, f"the flood has deferred {line}")
    require_only_the_quota(t)


@site(*POSTFIX)
def many_senders_on_three_members(t):
    """After 50,000 senders have sent through the library, one gets its whole quota on one member, and no more on the others."""
    t.options.nodes = 3
    start_with_a_quota(t)
    for number, server in enumerate(t.servers * t.with_slotshare):
        server.run("python3", "-B", "-c", COUNT_ONE_EACH, str(number), str(t.scaled(500)), "3")
    flood_under_a_quota(t, 230)
    send_uncompared(t, to("one.example", 30, "forged@sender.example"), login="mallory")
    if t.with_slotshare:
        t.until("the further mail is deferred", lambda: deferred(t) + len(arrivals(t, "x")) >= 260, lambda: deferred(t))
    t.until_arrived(t.send(to("one.example", 9, "alice@sender.example"), login="alice"), "later mail has arrived")
    require_only_the_quota(t)


@site(*POSTFIX)
def probe_of_senders(t):
    """`check` tries that senders arrive, and says that a content filter loses the login."""
    t.receiver("mx.one.example", "one.example")
    t.limit(scope=False, per="sender", messages=(1000, 2))
    t.start(services=["587 inet n - y - - smtpd -o content_filter=smtp:[127.0.0.1]:10024"])
    t.send(to("one.example", 2))
    t.finish()
    script = ("import sys; sys.path.insert(0, '/usr/share/slotshare'); import socket, postfix_probe as probe; {}; "
              "print(probe.failed_assumptions('libslotshare-postfix.so', True))")
    faults = {"probe.LOGIN = 'Other'": "see the sender",  # which the shim does not report in this spelling
              "probe.RENEWAL_S = 2**40": "beyond its lifetime",  # which the shim does not take
              "send = socket.socket.send; socket.socket.send = lambda to, data: data == b's' or send(to, data)": "defer one sender's mail"}
    for server in t.servers * t.with_slotshare:
        printed = server.run("slotshare", "postfix", "check", check=False)
        t.require("probe" not in printed and "loses its login" in printed, f"check printed: {printed}")
        for fault, words in faults.items():
            printed = server.run("python3", "-B", "-c", script.format(fault), check=False)
            t.require(words in printed, f"with {fault}, the probe returned: {printed}")
