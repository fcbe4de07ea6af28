# SPDX-License-Identifier: MIT
"""Sites in which two Postfixes share the limits of a cluster."""

import contextlib
import hashlib
import json
import re
import ssl
import time

from kit.namespaces import Failed
from kit.trials.mail_server import OUTPUT
from kit.trials.server_postfix import table
from kit.trials.trial import SENDER, mixed, site, to
from sites import POSTFIX

HOLD = {"smtpd_client_restrictions": "static:HOLD"}


def release(t):
    t.each("run", "postsuper", "-H", "ALL")
    t.each("flush")


def refusals(t):
    return [line for line in t.log().splitlines() if re.search("status=deferred.*slotshare: no slot for", line)]


def counted(t, name):
    return sum(counter["in_use"] for server in t.servers for counter in json.loads(
        server.run("shmstat", "--json", "--idle"))["counters"] if counter["name"] == name)


def override(t, *words):
    """A cluster that has just started refuses changes for a moment."""
    def is_accepted():
        try:
            t.servers[0].run("slotshare", "override", *words)
        except Failed as problem:
            if "no coordinator with a majority" not in str(problem):
                raise
            return False
        return True

    t.until("the cluster accepts an override", is_accepted)


@contextlib.contextmanager
def slots_held(t, *names):
    """Within the block, other programs of the first node have a slot for each of these hosts."""
    host = t.servers[0].host
    host.write("/run/held", "")
    for name in names * t.with_slotshare:
        host.start("slotshare", "run", "--host", name, "--wait", "600", "--", "sh", "-c",
                   "echo >>/run/held; while [ -s /run/held ]; do sleep 0.2; done", log=OUTPUT)
    t.until("the slots are taken", lambda: len(host.read("/run/held")) == len(names) * t.with_slotshare)
    yield
    host.write("/run/held", "")


@site(*POSTFIX, short=POSTFIX)
def cluster_in_trouble(t):
    """Mail flows under each kind of limit while deliveries, a watcher, a bridge and a whole Postfix are killed. Each message is
    counted, also in a connection that was kept."""
    t.options.nodes, rate, window = 2, 4, 10
    common = t.receiver("mx.common.example", "one.example", "two.example", "three.example", tls="none", message_s=0.15)
    rated = t.receiver("mx.rated.example", "rated.example", tls="none")
    t.receiver("mx.free.example", "free.example", tls="none")
    for name, domain, more in (("mx1.big", "big", {}), ("mx2.big", "big", {}), ("mx.both", "both", {"ipv6": True}),
                               ("mx.six", "six", {"address": t.address("mx.six.example", ipv6=True)}), ("mx.net", "net", {}),
                               ("relay", "unused", {})):
        t.receiver(f"{name}.example", f"{domain}.example", message_s=0.3, **more)
    t.limit(host=common.name, connections=2, messages=(100000, 3600))  # never reached: it only counts
    t.limit(host=rated.name, messages=(rate, window))
    t.limit(domain="big.example", connections=5)
    t.limit(host="mx.net.example", binding="bulk", scope=False, connections=1)
    for name in ("mx.six.example", "mx.both.example", "relay.example"):
        t.limit(host=name, connections=2)
    t.count_until_closed()
    # The transport "single" has one process, which keeps its connection for all messages.
    t.start(ipv6=True, quick_retries=True, services=["bulk unix - - y - - smtp", "single unix - - y - 1 smtp"], **HOLD,
            transport_maps=table({"net.example": "bulk:", "rated.example": "single:", "far.example": "smtp:[relay.example]",
                                  "farther.example": "smtp:[relay.example]"}))
    first, second = t.servers
    t.alike("host", "mx1.big.example", "mx2.big.example")
    t.alike("tls", True, False)  # at a kill, Postfix may try plain text; all other mail is checked below
    for server in t.servers:
        t.alike("source", server.host.addresses[0], server.host.address6)
    counts = {"one": 14, "two": 14, "three": 9, "big": 27, "six": 16, "both": 16, "net": 9, "far": 9, "farther": 9, "free": 18, "rated": 9}
    sent = t.send(mixed(*(to(f"{name}.example", t.scaled(count)) for name, count in counts.items())))
    release(t)

    def after(part):
        t.until("mail flows", lambda: t.missing(sent) <= (1 - part) * len(sent))

    for part in (0.1, 0.2):
        after(part)
        t.kill_deliveries()
    after(0.3)
    first.reload()
    after(0.35)
    second.kill_slotshare()
    after(0.4)
    first.bridge.stop()
    more = t.send(to("free.example", 16))
    release(t)
    t.until_arrived(more, "Postfix continues without its bridge")
    if t.with_slotshare:
        first.bridge.run()
    after(0.6)
    with t.killing():
        second.kill_all()
    second.start()
    t.finish(flush=True)
    plain = [mail.original for receiver in t.ledger.receivers if receiver.tls != "none" for mail in receiver.mails
             if not mail.session.tls and not any(mail.original.began < end and start < mail.original.ended for start, end in t.kills)]
    t.require(not plain, f"mail has left without TLS, although nothing was killed: {plain}")
    t.require(t.most("*.big.example") <= 5, f"the two MX hosts of a domain had {t.most('*.big.example')} connections")
    t.require("delivered without limits" not in t.log(), "a watcher had no segment")
    if t.with_slotshare:
        count = counted(t, f"host:{common.name},messages")
        t.require(count >= len(common.mails), f"{count} of {len(common.mails)} messages were counted")
    times = [mail.latest for mail in rated.mails]  # connecting takes a different time for each, so look at half a window
    most = max(sum(0 <= at - start < window / 2 for at in times) for start in times)
    t.require(most <= rate, f"{most} messages at once, where {rate} are allowed")


@site(*POSTFIX, short=POSTFIX)
def limit_is_raised(t):
    """Mail that got no slot leaves when a limit is raised: first one of 0, then one that is in use. It needs SMTPUTF8, and TLS in
    each form that Postfix knows. None of that hides slotshare's reason in the log, or sends mail to smtp_fallback_relay."""
    t.options.nodes, name = 2, "mx.shared.example"
    with open(f"{t.layer}/etc/same-mail/receiver.crt", encoding="ascii") as file:
        digest = hashlib.sha256(ssl.PEM_cert_to_DER_cert(file.read())).digest()
    policies = {f"{level}.example": level for level in ("may", "encrypt", "verify", "secure", "dane", "dane-only")}
    policies["print.example"] = f"fingerprint match={digest.hex(':')}"
    domains = [*policies, "smtps.example"]
    t.receiver(name, *policies)
    t.receiver(name, address=t.dns.addresses[name][0], port=465, tls="wrapper")
    t.receiver("relay.example")
    t.dns.tlsa[f"_25._tcp.{name}"] = digest.hex()
    limit = t.limit(host=name, connections=1, closed=True)  # another program has the second slot
    t.count_until_closed()
    t.start(on=["--set", "wait=1"], smtp_fallback_relay="[relay.example]", smtp_dns_support_level="dnssec",
            smtp_tls_policy_maps=table(policies), smtp_tls_fingerprint_digest="sha256",
            services=["smtps unix - - y - - smtp -o smtp_tls_wrappermode=yes -o smtp_tls_security_level=encrypt"],
            transport_maps=table({"smtps.example": f"smtps:[{name}]:465"}), smtputf8_autodetect_classes="all",
            sender_canonical_maps=table({SENDER: "n\u00e9ws@sender.example"}), sender_canonical_classes="envelope_sender")
    for number in (1, 2):
        with slots_held(t, *[name] * (number - 1)):
            sent = t.send([(SENDER, f"u{number}x{n}@{domain}") for domain in domains for n in range(2)])
            if t.with_slotshare:
                t.until("all mail is deferred", lambda sent=sent: all(f"<{one.recipients[0]}>" in "".join(refusals(t)) for one in sent))
                limit.closed_until = min(limit.closed_until, time.monotonic())
                override(t, "--host", name, "--for", "1h", "--wait", "600", "set", str(number))
            t.options.patience = min(t.options.patience, 240)  # Postfix alone would take 5 minutes
            t.finish()
    others = [line for line in t.log().splitlines() if "status=deferred" in line and f"slotshare: no slot for {name}" not in line]
    t.require(not others, f"the log does not name slotshare: {others}")


@site(*POSTFIX, short=POSTFIX)
def own_routes(t):
    """Mail takes the operator's routes, also if it has waited for slots in the deferred queue."""
    t.options.nodes = 2
    t.receiver("mx.common.example", "one.example", "three.example", "routed.example", "gone.example")
    t.receiver("relay.example")
    t.limit(per="host", connections=2)
    t.count_until_closed()
    t.start(services=["smtp unix - - y - 4 smtp", "own-address unix - - y - - smtp -o smtp_bind_address={net}.7"],
            transport_maps=table({"routed.example": "smtp:[relay.example]:25", "gone.example": "discard:"}),
            sender_dependent_relayhost_maps=table({"by-relay@sender.example": "[relay.example]"}),
            sender_dependent_default_transport_maps=table({"own-address@sender.example": "own-address:"}))
    with slots_held(t, *2 * ("relay.example", "mx.common.example")):
        t.send(to("routed.example", 6) + to("gone.example", 6) + to("one.example", 6, "by-relay@sender.example")
               + to("three.example", 6, "own-address@sender.example"))
        t.until("mail is deferred", lambda: len(refusals(t)) >= 2 * t.with_slotshare)
    t.finish()


@site(*POSTFIX, short=POSTFIX)
def late_receiver(t):
    """A receiver closes each connection 0.3 s later than Postfix, and never has more than the limit. Other mail waits all the
    time, and yet connections take further messages."""
    t.options.nodes = 2
    late = t.receiver("mx.late.example", "late.example", tls="none", message_s=0.02, greeting_s=0.02, closes_s=0.3)
    t.limit(host=late.name, connections=2)
    t.start(quick_retries=True, **HOLD)
    sent = t.send(to("late.example", t.scaled(100)))
    release(t)
    t.finish()
    t.require(late.most == 2, f"the receiver had {late.most} connections")
    t.require(len(late.peers) < 0.8 * len(sent), f"{len(sent)} messages took {len(late.peers)} connections")


@site(*POSTFIX)
def default_routes(t):
    """All mail goes to a relay on another port, in three ways, or by another service. The limits count it there, too."""
    t.options.nodes = 2
    ways = {"one": ["relayhost=[one.example]:2525"], "two": ["relayhost=", "default_transport=smtp:[two.example]:2525"],
            "three": ["default_transport=smtp", "relayhost=[three.example]", "smtp_tcp_port=2525"],
            "four": ["relayhost=", "smtp_tcp_port=25", "default_transport=bulk:"]}
    for name in ways:
        t.receiver(f"{name}.example", port=25 if name == "four" else 2525, message_s=0.2)
        t.limit(host=f"{name}.example", connections=2, **({"binding": "bulk", "scope": False} if name == "four" else {}))
    t.count_until_closed()
    t.start(services=["bulk unix - - y - - smtp"], **HOLD)
    for name, settings in ways.items():
        t.each("run", "postconf", "-e", *settings)
        t.until("all connections have ended", lambda: not any(receiver.open for receiver in t.ledger.receivers))
        t.each("restart")
        t.until_ready()
        t.send(to("four.example", t.scaled(40)))
        release(t)
        t.finish()
        t.require(t.most(f"{name}.example") == 2, f"with {settings}, the limit was not used")


@site(*POSTFIX)
def quota_of_recipients(t):
    """A quota of 37 recipients admits two messages with 15, and then a smaller one. A message with more recipients than another
    limit ever admits leaves in parts."""
    t.options.nodes = 2
    common = t.receiver("mx.common.example", "one.example", "two.example", "three.example")
    small = t.receiver("mx.small.example", "small.example")
    t.limit(host=common.name, recipients=(37, 86400))
    t.limit(host=small.name, recipients=(15, 2))
    t.start(quick_retries=True, default_destination_recipient_limit=50, on=["--set", "wait=3"])

    def expect(messages, recipients):
        if t.with_slotshare:
            found = len(common.mails), counted(t, f"host:{common.name},recipients")
            t.require(found == (messages, recipients), f"{found[0]} messages have arrived, and {found[1]} recipients are counted")

    t.ignored += [sent.identity for sent in t.send([(SENDER, [f"r{n}x{i}@one.example" for i in range(15)]) for n in range(4)])]
    t.until("two messages arrive", lambda: len(common.mails) >= 2)
    t.until("the others are deferred", lambda: len({line.split(": ")[1] for line in refusals(t)}) >= 2 * t.with_slotshare)
    expect(2, 30)
    t.send([(SENDER, [f"u{i}@{name}.example" for name, count in (("two", 2), ("three", 3), ("one", 1)) for i in range(count)])])
    t.until("a smaller message passes", lambda: len(common.mails) >= 5)
    expect(5, 36)
    large = t.send([(SENDER, [f"u{i}@small.example" for i in range(25)])])
    t.until_arrived(large, "the message has arrived in parts")
    expect(5, 36)


def mean_connections(t, receiver, seconds):
    """Return how many connections the receiver had on average in the last seconds."""
    now = time.monotonic()
    return sum(max(0, min(session.ended, now) - max(session.began, now - seconds))
               for session in list(t.ledger.sessions) if session.host == receiver.name) / seconds


@site(*POSTFIX)
def unknown_limit(t):
    """A receiver accepts fewer connections than the limit in the file. The cluster finds their number, and uses at least 90% of it
    for half a minute."""
    t.options.nodes = 2
    strict = t.receiver("mx.strict.example", "strict.example", accepts=20, greeting_s=2, message_s=1)
    t.uncompared.append(strict)
    t.limit(host=strict.name, connections=30, back_off="90% for 10s")
    t.start(quick_retries=True, **HOLD)
    t.send(to("sender.example", 1))
    t.ignored += [sent.identity for sent in t.send(to("strict.example", 1500 * t.with_slotshare))]
    release(t)
    t.until_arrived(t.sent[:1], "mail without a limit has arrived")
    if t.with_slotshare:
        t.until("90% of 20 connections are open", lambda: mean_connections(t, strict, 30) >= 0.9 * 20)
