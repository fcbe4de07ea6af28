# SPDX-License-Identifier: MIT
"""Sites of Exim in which a host has errors, under Debian's retry rule of 15 minutes. Alone, Exim overcomes them only if another
connection happens to be open, so its operator flushes the queue. With slotshare, nobody does."""

import contextlib
import functools
import socket
import threading
import time

from kit.trials.trial import SENDER, site, to
from sites import EXIM
from sites_exim import is_deferred, until_deferred
from sites_exim_records import retry_interval, wait_out_short_outage

HOST, DOMAIN = "mx1.one.example", "one.example"
AT_ONCE = "smtp_accept_queue_per_connection = 0\n"
CROWDED = "421 4.7.0 Too many concurrent connections from your address"


def drop(_recipient):
    raise ConnectionResetError


@contextlib.contextmanager
def failing(t, receiver, error):
    if error == "refused":
        with receiver.listeners.pop() as listener:  # close() would end open sessions, too
            listener.shutdown(socket.SHUT_RDWR)
    receiver.greeting = {"busy": "421 4.3.2 try again later", "crowded": CROWDED}.get(error, "")
    receiver.refuse = drop if error == "dropped" else None
    yield
    receiver.greeting, receiver.refuse = "", None
    if error == "refused":
        receiver.listen(t.dns.addresses[receiver.name][0])


def deliver(t, count=1, **options):
    """Send messages one after the other, and return when each has had its attempt, and its retry records."""
    def is_idle():
        return all(len(server.host.processes(lambda name: name == "exim4")) == 1 for server in t.servers)

    for _ in range(count):
        [sent] = t.send(to(DOMAIN, 1), **options)
        t.until("the mail is tried", lambda sent=sent: (is_deferred(sent) or not t.missing([sent])) and is_idle())


def finish(t):
    for server in t.servers:
        server.queue_runs = True
    t.each("restart")
    t.finish(flush=not t.with_slotshare)


def one_error(error, others, t):
    hosts = [t.receiver(HOST, DOMAIN, tls="none")]
    if others != "only":
        second = t.receiver("mx2.one.example", DOMAIN, tls="none", preference=20 if others == "primary" else 10)
        t.alike("host", HOST, second.name)
        hosts += [second] * (others == "equal")
    t.limit(domain=DOMAIN, connections=3)
    t.start(macros=AT_ONCE, queue_runs=False)
    while not all(host.mails for host in hosts):
        deliver(t, prefix="first")
        t.ignored.append(t.sent[-1].identity)

    with contextlib.ExitStack() as stack:
        for host in hosts:
            stack.enter_context(failing(t, host, error))
        deliver(t)
    t.send(to(DOMAIN, 8))
    finish(t)
    t.require("retry time not reached" not in t.log(), "mail has skipped a host that works")
    if others == "primary":
        t.require(len(second.mails) == 1, f"the backup has {len(second.mails)} messages instead of 1")


for kind in ("busy", "refused", "dropped"):
    for role in ("only", "equal", "primary"):
        function = functools.partial(one_error, kind, role)
        function.__name__ = f"{role}_mx_{kind}_once"
        function.__doc__ = f"Amid good connections, one is {kind} at each {role} MX host. The next messages go there at once."
        site(*EXIM, short=EXIM[:1] if (kind, role) == ("dropped", "primary") else ())(function)


@site(*EXIM)
def crowded_from_the_start(t):
    """Other hosts with our address have all of the receiver's connections, so the first one is too many."""
    receiver = t.receiver(HOST, DOMAIN)
    t.limit(host=HOST, connections=3)
    t.start(queue_runs=False)
    with failing(t, receiver, "crowded"):
        deliver(t)
    finish(t)


@site(*EXIM)
def crowded_after_another_error(t):
    """An earlier error does not turn "too many connections" into that of a host which is down."""
    receiver = t.receiver(HOST, DOMAIN)
    t.limit(host=HOST, connections=3)
    t.start(queue_runs=False)
    for error in "busy", "crowded":
        with failing(t, receiver, error):
            deliver(t)
    finish(t)


@site(*EXIM)
def refused_beside_open_connection(t):
    """A firewall refuses each further connection while the first message is still on its way."""
    receiver = t.receiver(HOST, DOMAIN)
    t.limit(host=HOST, connections=3)
    t.start(queue_runs=False)
    receiver.flowing.clear()
    t.until_arrived(t.send(to(DOMAIN, 1)), "a connection is open")
    with failing(t, receiver, "refused"):
        for _ in range(5):
            until_deferred(t, t.send(to(DOMAIN, 1)))
            time.sleep(1)
    receiver.flowing.set()
    finish(t)


@site(*EXIM)
def many_errors_in_a_short_outage(t):
    """A host restarts, and each of several messages meets that."""
    receiver = t.receiver(HOST, DOMAIN, tls="none")
    t.limit(host=HOST, connections=3)
    t.start(queue_runs=False)
    with failing(t, receiver, "busy"):
        for _ in range(6):
            deliver(t)
            time.sleep(1)
    finish(t)


@site(*EXIM)
def first_connection_fails(t):
    """The very first connection is dropped while further messages wait for its slot."""
    def drop_first(recipient):
        if recipient.startswith("first") and not has_more_mail.is_set():
            has_more_mail.wait()
            drop(recipient)

    has_more_mail = threading.Event()
    receiver = t.receiver(HOST, DOMAIN, tls="none", refuse=drop_first)
    t.limit(host=HOST, connections=1)
    t.start(macros=AT_ONCE, queue_runs=False)
    t.send([(SENDER, f"first@{DOMAIN}")])
    t.until("it has a connection", lambda: receiver.peers)
    t.send(to(DOMAIN, 8))
    t.until("further mail is tried", lambda: receiver.mails or "mail waits" in t.log())
    has_more_mail.set()
    finish(t)


@site(*EXIM)
def first_connection_after_a_pause_fails(t):
    """The same for mail that a closed limit has left in the queue."""
    errors = [drop]
    t.receiver(HOST, DOMAIN, tls="none", refuse=lambda recipient: errors.pop()(recipient) if errors else None)
    limit = t.limit(host=HOST, connections=3, closed=True)
    t.start(macros=AT_ONCE, queue_runs=False)
    deliver(t, 4)
    t.open(limit)
    finish(t)


@site(*EXIM)
def relay_refuses_the_login(t):
    """Relays lock an account after some failed logins. Alone, Exim tries once, and then waits for its retry time."""
    relay = t.receiver("relay.example", passwords={"shop": "secret"}, refuse_login="454 4.7.0 Log in later")
    t.limit(host=relay.name, connections=3)
    t.start(relay=f"{relay.name}:25", files={"passwd.client": "*:shop:secret\n"}, queue_runs=False)
    for _ in range(6):
        deliver(t)
        time.sleep(1)
    t.require(0 < len(relay.peers) <= 2, f"the relay has refused {len(relay.peers)} logins")
    relay.refuse_login = ""
    t.finish(flush=True)


def outlast_short_outage(t, receiver):
    """Send mail to an address that is down. After a short outage, one more error must be its last attempt."""
    deliver(t)
    wait_out_short_outage(t)
    before = len(receiver.peers)
    for _ in range(3):
        deliver(t)
        time.sleep(1)
    vain = len(receiver.peers) - before
    t.require(vain == 1, f"the address was asked {vain} times after two minutes of errors")


def down_after(t, delivered):
    receiver = t.receiver(HOST, DOMAIN, tls="none")
    t.limit(host=HOST, connections=3)
    t.start(queue_runs=False)
    deliver(t, delivered)
    with failing(t, receiver, "busy"):
        outlast_short_outage(t, receiver)
        t.facts["retry interval"] = retry_interval(t, t.dns.addresses[HOST][0])
    t.finish(flush=True)


@site(*EXIM)
def down_from_the_start(t):
    """A host that stays down gets the operator's retry rule."""
    down_after(t, delivered=0)


@site(*EXIM)
def down_amid_mail(t):
    """The same after it has accepted mail."""
    down_after(t, delivered=6)


@site(*EXIM)
def dead_address_of_working_host(t):
    """Mail that a host accepts over IPv4 does not end the outage of its IPv6 address."""
    dead = t.receiver(HOST, address=t.address(HOST, ipv6=True), greeting="421 4.3.2 try again later")
    t.receiver(HOST, DOMAIN, tls="none")
    t.limit(host=HOST, connections=3)
    t.start(ipv6=True, queue_runs=False)
    outlast_short_outage(t, dead)


@site(*EXIM)
def old_mail_at_crowded_host(t):
    """A message is older than the retry rule lasts, and bounces at an error that new mail would overcome."""
    receiver = t.receiver(HOST, DOMAIN, refuse=lambda _: "451 4.3.0 try again later")
    t.limit(host=HOST, connections=3)
    t.start(days_ago=5)
    until_deferred(t, t.send([(SENDER, f"old@{DOMAIN}")]))
    with failing(t, receiver, "crowded"):
        t.each("today")
        t.finish()
    t.facts["attempts"] = len(receiver.peers)
