# SPDX-License-Identifier: MIT
"""Sites in which Postfix's attempts could cost a receiver, a quota or other mail more than without slotshare."""

import json
import threading
import time

from kit.trials.trial import SENDER, site, to
from sites import POSTFIX, greylist


def until_deferred(t, count):
    def deferred():
        return sum(len(server.files("/var/spool/postfix/deferred")) for server in t.servers)
    t.until("the mail is deferred", lambda: deferred() >= count, deferred)


def until_left_alone(t):
    """Wait until the receivers have had connections, and then none for a while."""
    t.until("a receiver is asked", lambda: t.ledger.sessions)
    t.until("it is left alone", lambda: time.monotonic() - t.ledger.sessions[-1].began > 5)


def backlog_for_a_blocking_receiver(t, messages, limited, greeting):
    """The limit of one host opens for a backlog, while mx.one.example refuses. After a while, that recovers."""
    blocking = t.receiver("mx.one.example", "one.example", greeting=greeting)
    t.receiver("mx.two.example", "two.example")
    limit = t.limit(host=limited, connections=5, closed=True)
    t.start()
    t.send(messages)
    until_deferred(t, len(messages))
    t.open(limit)
    until_left_alone(t)
    blocking.greeting = ""
    t.finish(flush=True)


@site(*POSTFIX, short=POSTFIX)
def blocked(t):
    """The receiver of a backlog greets with 421. Retries pause as Postfix's own would."""
    backlog_for_a_blocking_receiver(t, to("one.example", 60), "mx.one.example", "421 4.7.0 blocked for now")


@site(*POSTFIX)
def blocked_for_good(t):
    """The same with a greeting of 554."""
    backlog_for_a_blocking_receiver(t, to("one.example", 60), "mx.one.example", "554 5.7.1 not from you")


@site(*POSTFIX)
def blocked_beside_a_limit(t):
    """Each message also has a recipient at a receiver without a limit, which blocks us. Retries for the other leave it alone."""
    backlog_for_a_blocking_receiver(t, [(SENDER, [f"u{n}@one.example", f"u{n}@two.example"]) for n in range(60)],
                                    "mx.two.example", "421 4.7.0 blocked for now")


@site(*POSTFIX)
def full_for_a_minute(t):
    """The receiver has accepted mail just before its 421. The untried backlog goes on without waiting for Postfix's retry."""
    receiver = t.receiver("mx.one.example", "one.example")
    limit = t.limit(host="mx.one.example", connections=1)
    t.options.patience += 60
    t.start(minimal_backoff_time="1h")
    t.send(to("one.example", 1))
    t.finish()
    t.close(limit)
    receiver.greeting = "421 4.7.0 not now"
    t.send(to("one.example", 30))
    until_deferred(t, 30)
    t.open(limit)
    t.until("the receiver refuses", lambda: len(t.ledger.sessions) > 1)
    until_left_alone(t)
    receiver.greeting = ""
    t.until("the backlog goes on", lambda: not t.with_slotshare or len(receiver.mails) > 10)
    t.finish(flush=True)


@site(*POSTFIX, short=POSTFIX)
def list_under_a_quota(t):
    """A list's messages go to a relay without PIPELINING, in parallel sessions. Each is counted once, with all its recipients."""
    t.receiver("relay.example", pipelining=False, refuse=lambda _: time.sleep(0.02))
    t.limit(host="relay.example", recipients=(100, 8))
    t.start(relay="relay.example:25")
    t.send([(SENDER, [f"r{n}x{i}@one.example" for i in range(25)]) for n in range(10)])
    t.finish()
    if t.with_slotshare:
        counted = sum(counter["takes"] for server in t.servers
                      for counter in json.loads(server.run("shmstat", "--json", "--idle"))["counters"]
                      if counter["name"].endswith(",recipients"))
        t.require(counted == 10, f"recipients were counted in {counted} steps instead of 10")


@site(*POSTFIX, short=POSTFIX)
def dead_host_of_a_provider(t):
    """One host of a provider drops SYNs. Mail for its other host arrives while those attempts still wait."""
    t.mx("dead.provider.example", ["old.example"])
    t.drop_syns(t.address("dead.provider.example"))
    t.receiver("good.provider.example", "one.example")
    t.limit(host="*.provider.example", connections=5, scope=False)
    t.start(connect_timeout=600)
    stuck = t.send(to("old.example", 5), prefix="dead")
    time.sleep(2)
    t.send(to("one.example", 5))
    t.finish(stays=len(stuck))


def outage_under_a_quota(t, **behaviour):
    messages, each = 4, 3
    relay = t.receiver("relay.example", refuse=lambda _: "451 4.3.0 out of order", **behaviour)
    t.limit(host="relay.example", messages=(messages + 2, 86400), recipients=((messages + 2) * each, 86400))
    t.start(relay="relay.example:25", bridge=True)
    t.send([(SENDER, [f"r{n}x{i}@one.example" for i in range(each)]) for n in range(messages)])
    t.until("the relay has deferred four attempts", lambda: len(t.ledger.refusals) >= 4 * messages * each,
            lambda: len(t.ledger.refusals), lambda: t.each("flush"))
    relay.refuse = None
    t.finish(flush=True)


@site(*POSTFIX, short=POSTFIX)
def relay_outage(t):
    """A relay defers everything for four attempts. The mail then leaves under a daily quota that two would have used up."""
    outage_under_a_quota(t)


@site(*POSTFIX)
def plain_relay_outage(t):
    """The same without TLS and PIPELINING, so that Postfix reuses its connections."""
    outage_under_a_quota(t, tls="none", pipelining=False)


def content_without_a_count(t, tls="starttls", **settings):
    may_answer, is_asked = threading.Event(), threading.Event()

    def hesitate(_):
        is_asked.set()
        may_answer.wait()
    t.receiver("mx1.one.example", "one.example", refuse=hesitate, tls=tls)
    t.receiver("mx2.one.example", "one.example", preference=20)
    t.limit(host="mx1.one.example", recipients=(10, 86400))
    t.start(bridge=True, smtp_header_checks="regexp:/etc/postfix/padding", **settings)
    for server in t.servers:  # so that the content takes several writes
        server.host.write("/etc/postfix/padding", f"/^/ PREPEND X-Padding: {'x' * 30000}\n")
    t.send(to("one.example", 1))
    t.until("the receiver is asked", is_asked.is_set)
    t.each("kill_slotshare")
    may_answer.set()
    t.finish(flush=True)
    t.require("while sending message body" in t.log(), "the content was not held back")


@site(*POSTFIX)
def killed_before_content(t):
    """The watcher dies while a quota is owed. The message is deferred at once, and goes to no backup host."""
    content_without_a_count(t)


@site(*POSTFIX)
def killed_before_plain_content(t):
    """The same without TLS."""
    content_without_a_count(t, tls="none")


@site(*POSTFIX)
def killed_before_proxied_content(t):
    """The same through tlsproxy."""
    content_without_a_count(t, tls_reuse=True)


@site(*POSTFIX)
def greylisting_under_a_quota(t):
    """Two MX hosts defer the first attempt for a third of the recipients, over reused TLS connections. A quota that just fits
    the mail is enough."""
    later = greylist()
    for name in ("mx1.one.example", "mx2.one.example"):
        t.receiver(name, "one.example", refuse=lambda recipient: later(recipient) if "x0" in recipient else None)
    t.alike("host", "mx1.one.example", "mx2.one.example")
    t.limit(domain="one.example", connections=3, recipients=(90, 86400))
    t.start(bridge=True, quick_retries=True, tls_reuse=True)
    t.send([(SENDER, [f"r{n}x{i}@one.example" for i in range(3)]) for n in range(30)])
    t.finish()
