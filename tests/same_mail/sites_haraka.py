# SPDX-License-Identifier: MIT
"""Sites with settings that only Haraka has, or with faults that it was the first to show."""

import concurrent.futures
import smtplib
import time

import fates
from sites import EXIM, HARAKA
from trial import SENDER, site, to


@site(*HARAKA)
def new_password(t):
    """The relay's password changes while mail waits for it."""
    relay = t.receiver("relay.example", port=587, passwords={SENDER: "old"})
    t.limit(host="relay.example", connections=1)
    t.start(relay="relay.example:587", logins=relay.passwords)
    with t.slots_taken(relay, "far.example"):
        t.let_wait(t.send(to("far.example", 5)))
        relay.passwords = {SENDER: "new"}
        t.each("route", "relay.example:587", relay.passwords)
        time.sleep(12)
    t.finish()


@site(*HARAKA)
def graceful_restart(t):
    """The workers are replaced while mail waits for a closed limit."""
    t.receiver("mx.one.example", "one.example")
    closed = t.limit(host="mx.one.example", connections=2, closed=True)
    t.start(workers=2)
    t.send(to("one.example", 10))
    time.sleep(3)
    t.each("restart_gracefully")
    time.sleep(40)  # Haraka kills an old worker after 30 s
    t.open(closed)
    t.finish()


@site(*HARAKA)
def disabled(t):
    """The operator disables outbound mail for a while, when a backlog waits for a rate limit."""
    t.receiver("mx.one.example", "one.example")
    t.limit(host="mx.one.example", messages=(5, 2))
    t.start()
    t.send(to("one.example", 60))
    t.each("set_disabled", "true")
    time.sleep(15)
    t.each("set_disabled", "false")
    t.finish()


@site(*HARAKA)
def outbound_ip(t):
    """A plugin chooses the source address with notes.outbound_ip, and a limit counts that binding."""
    t.receiver("mx.one.example", "one.example", message_s=0.5)
    t.limit(binding="second", scope=False, connections=2)
    t.start(files={"slotshare.ini": "[bindings]\n{net}.3 = second\n"},
            code="exports.hook_send_email = (next, hmail) => { hmail.todo.notes.outbound_ip = '{net}.3'; next(); };\n")
    t.send(to("one.example", 10))
    t.finish()


@site(*HARAKA)
def smtp_forward(t):
    """queue/smtp_forward passes the mail of six clients on to a relay."""
    t.receiver("relay.example", message_s=0.5, tls="none")
    t.limit(host="relay.example", connections=2)
    t.start(plugins="queue/smtp_forward", files={"smtp_forward.ini": "host=relay.example\nport=25\nenable_outbound=true\n"})
    t.began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(6) as pool:
        list(pool.map(t.servers[0].submit, [[(f"m{n}", SENDER, [f"u{n}@far.example"])] for n in range(6)]))
    t.finish()


@site(*HARAKA)
def silent_tls_session(t):
    """A TLS session runs into Haraka's time-out and is reset, while other mail awaits the reply to its final dot."""
    t.receiver("mx.one.example", "one.example", hangs=True)
    t.receiver("mx.two.example", "two.example", message_s=3)
    t.limit(host="mx.unused.example", connections=1)
    t.start(connect_timeout=4)
    t.send(to("one.example", 1))
    time.sleep(2.8)
    t.until_arrived(t.send(to("two.example", 3)), "the other mail has arrived")
    time.sleep(10)
    t.facts["Haraka runs"] = all(server.is_ready() for server in t.servers)
    t.finish(stays=1)


@site(*HARAKA)
def slow_dns(t):
    """Each lookup of the MX host's IPv6 address takes 11 s, longer than a slot is otherwise kept unused."""
    t.receiver("mx.one.example", "one.example", message_s=0.5)
    t.limit(host="mx.one.example", connections=1)
    t.start(code="require('dns').promises.Resolver.prototype.resolve6 = (name) =>\n"
                 "    new Promise((_, fail) => setTimeout(fail, name === 'mx.one.example' ? 11000 : 0));\n")
    t.send(to("one.example", 8))
    t.finish()


@site(*HARAKA)
def slow_forward(t):
    """A relay needs most of the time that Haraka gives a hook. A wait for a slot must not use up that time, because the client
    would get a 4xx reply for a message that arrives."""
    t.receiver("relay.example", message_s=4, tls="none")
    t.limit(host="relay.example", connections=1)
    t.start(plugins="queue/smtp_forward", files={"smtp_forward.ini": "host=relay.example\nport=25\nenable_outbound=true\n",
                                                 "plugin_timeout": "7\n"})

    def submit(identity):
        with t.servers[0].host.network(), smtplib.SMTP("127.0.0.1", 25, local_hostname="client.example") as client:
            client.ehlo()
            client.mail(SENDER)
            client.rcpt("u@far.example")
            return client.data(fates.text(identity, SENDER))[0]

    t.began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        t.facts["replies to the clients"] = list(pool.map(submit, ["m0", "m1"]))
    t.until("the mail arrives", lambda: len(t.ledger.messages) >= 2)


@site(*HARAKA, *EXIM, short=HARAKA)
def equal_mx_recovers(t):
    """One of two equal MX hosts is closed, and the other one is down at first. When it is back, it gets the mail."""
    t.receiver("mx1.one.example", "one.example")
    t.mx("mx2.one.example", ["one.example"])
    address = t.address("mx2.one.example")
    t.alike("host", "mx1.one.example", "mx2.one.example")
    t.limit(host="mx1.one.example", closed=True)
    t.start(quick_retries=True)
    t.send(to("one.example", 3))
    time.sleep(3)
    t.receiver("mx2.one.example", address=address)
    t.finish()


@site(*HARAKA, *EXIM)
def mx_moves(t):
    """A domain gets another MX host while its mail waits for the old one, which stays closed."""
    t.receiver("old.one.example", "one.example", refuse=lambda _: "451 4.3.2 moving")
    t.receiver("new.one.example")
    t.limit(host="old.one.example", closed=True)
    t.start(quick_retries=True)
    t.send(to("one.example", 4))
    time.sleep(4)
    t.dns.mx["one.example"] = [(10, "new.one.example")]
    t.options.patience = max(t.options.patience, 150)  # the old record can be cached for a minute, and routing repeats after two
    t.finish()


@site(*HARAKA)
def quota_opens(t):
    """A quota that just fits the mail opens for all of it at once, when its routes are old. Routing it again uses up nothing."""
    count, window = 16, 12
    t.receiver("mx.one.example", "one.example")
    t.limit(host="mx.one.example", messages=(count, window))  # a new rate limit allows nothing for one window
    t.start()
    t.send(to("one.example", count))
    t.finish()
    t.require(t.ledger.messages[-1].latest - t.ledger.messages[0].latest < 0.8 * window, "the mail needed more than one quota")
