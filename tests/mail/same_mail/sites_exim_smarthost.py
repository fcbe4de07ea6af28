# SPDX-License-Identifier: MIT
"""Sites in which a smarthost counts the messages that Exim sends to several domains at once."""

import re

from kit.trials.trial import SENDER, site
from sites import EXIM
from sites_exim import until_refused
from sites_quotas import defers, require_used

RELAY = "relay.example"
OPTIONAL_RELAY = f"""optional:
  driver = manualroute
  domains = ! +local_domains
  require_files = /etc/exim4/has-relay
  route_list = * {RELAY}::587
  transport = remote_smtp
"""


def spread(people, domains, name="u"):
    return SENDER, [f"{name}{n}@d{n % domains}.example" for n in range(people)]


def start(t, **behaviour):
    t.receiver(RELAY, port=587, **behaviour)
    t.options.nodes = 1
    t.start(relay=f"{RELAY}:587", bridge=True, quick_retries=True)


def finish_with(t, messages):
    t.finish()
    t.require(len(t.ledger.messages) == messages, f"the smarthost has got {len(t.ledger.messages)} messages instead of {messages}")


@site(*EXIM, short=["exim-light"])
def smarthost_counts_messages(t):
    """A message to several domains stays one message, and a list one for each 100 people. Each recipient counts once."""
    t.limit(per="domain", connections=20)  # as in the providers' list
    t.limit(host=RELAY, messages=(25, 3600), recipients=(1000, 3600))
    start(t)
    t.until_arrived(t.send([spread(5, 5)] * 6), "the short messages have arrived")
    t.send([spread(150, 120)])
    finish_with(t, 8)
    require_used(t, RELAY, 180)


@site(*EXIM)
def smarthost_behind_an_alias(t):
    """An alias for people in several domains becomes one message. Local addresses count nothing."""
    t.limit(host=RELAY, recipients=(100, 3600))
    start(t)
    t.servers[0].host.write("/etc/aliases", f"club: {', '.join(spread(6, 3)[1])}\nsink: :blackhole:\n")
    t.send([(SENDER, ["club@localhost", "sink@localhost", "u@far.example"])])
    finish_with(t, 1)
    require_used(t, RELAY, 7)


@site(*EXIM)
def smarthost_after_waiting(t):
    """A message to several domains stays one, after it has waited for a slot and has been greylisted. It counts once."""
    closed = t.limit(host=RELAY, connections=1, recipients=(100, 3600), closed=True)
    start(t, refuse=defers(1, "451 4.7.1 greylisted"))
    until_refused(t, t.send([spread(8, 4, name) for name in "abc"]))
    t.open(closed)
    finish_with(t, 3)
    require_used(t, RELAY, 24)


@site(*EXIM)
def smarthost_with_a_closed_domain(t):
    """A domain is closed while its message waits. The other domains leave without it, in one message."""
    relay = t.limit(host=RELAY, connections=2, closed=True)
    start(t)
    sent = t.send([spread(4, 4), (SENDER, spread(4, 4)[1][::-1])])
    until_refused(t, sent)
    domain = t.limit(domain="d0.example", connections=2, scope=False, closed=True)
    t.open(relay)
    t.until("the other domains have their mail", lambda: t.missing(sent) <= 2)
    t.require(not t.with_slotshare or t.missing(sent) == 2, "the closed domain has got mail")
    t.open(domain)
    finish_with(t, 4 if t.with_slotshare else 2)


@site(*EXIM)
def smarthost_with_a_small_rate(t):
    """A message with more recipients than a rate limit allows leaves in parts."""
    t.limit(host=RELAY, recipients=(6, 4))
    start(t)
    t.send([spread(16, 8)])
    t.finish()


@site(*EXIM)
def smarthost_with_a_rate_of_messages(t):
    """Messages to several domains stay whole while they wait for a rate limit."""
    t.limit(host=RELAY, messages=(2, 2))
    start(t)
    t.send([spread(5, 5)] * 10)
    finish_with(t, 10)


@site(*EXIM)
def smarthost_takes_few_recipients(t):
    """The further messages after "452 too many recipients" obey a limit of messages, for one domain as for several."""
    t.limit(host=RELAY, messages=(3, 8))
    start(t, per_message=2)
    t.send([spread(8, 8), spread(8, 1)])
    finish_with(t, 8)
    t.require(len(t.ledger.sessions) <= 30, "Exim connects again and again while it waits")
    if t.with_slotshare:
        t.require("can exceed" not in t.servers[0].host.run("sh", "-c", "slotshare exim check 2>&1", check=False), "check doubts that")


def crowd(t, relay, *hosts):
    """Each of these hosts takes two connections. Only they get a throttle, and all mail arrives."""
    for name in hosts:
        t.uncompared.append(t.receiver(name, "relays.example", port=587, message_s=0.5, accepts=2))
    t.alike("host", *hosts)
    t.limit(per="domain", connections=20)  # as in the providers' list
    t.options.nodes = 1
    t.start(relay=relay, bridge=True, quick_retries=True, macros="smtp_accept_queue_per_connection = 0\n")
    t.until_arrived(t.send([spread(1, 1, "first")]), "the smarthost works")
    t.send([(SENDER, f"u{n}@d{n % 6}.example") for n in range(30)])
    t.finish()
    if t.with_slotshare:
        throttled = re.findall(r"domain:([\w.-]+)", t.servers[0].host.run("slotshare", "override", "list", "--json"))
        t.require(throttled and all("relay" in name for name in throttled), f"these domains have a throttle: {set(throttled)}")


@site(*EXIM)
def crowded_smarthost(t):
    """A smarthost without a limit refuses connections."""
    crowd(t, f"{RELAY}:587", RELAY)


@site(*EXIM)
def crowded_smarthost_with_mx_hosts(t):
    """The same if Exim finds it by MX records."""
    crowd(t, "relays.example/MX:587", RELAY)


@site(*EXIM)
def two_crowded_smarthosts(t):
    """The same with a second smarthost."""
    crowd(t, f"{RELAY}:587;second-{RELAY}:587", RELAY, f"second-{RELAY}")


@site(*EXIM, short=["exim-light"])
def optional_smarthost(t):
    """The relay's router has a condition. While that holds, only a domain with a limit leaves apart. Later, each MX host counts only
    its own recipients, and one that is closed delays no other."""
    t.receiver(RELAY, port=587)
    for n in range(4):
        t.receiver(f"mx.d{n}.example", f"d{n}.example")
    t.limit(domain="d3.example", connections=2, scope=False)
    t.limit(host="mx.d1.example", recipients=(100, 3600))
    closed = t.limit(host="mx.d0.example", connections=2, closed=True)
    t.options.nodes = 1
    t.start(bridge=True, files={"conf.d/router/160_optional": OPTIONAL_RELAY, "has-relay": ""})
    t.send([spread(8, 4)] * 2)
    finish_with(t, 4 if t.with_slotshare else 2)

    t.servers[0].host.run("rm", "/etc/exim4/has-relay")
    sent = t.send([spread(8, 4)])
    t.until("the other domains have their mail", lambda: t.missing(sent) <= 2)
    t.open(closed)
    t.finish()
    require_used(t, "mx.d1.example", 2)

    if t.with_slotshare:
        host = t.servers[0].host
        host.write("/etc/exim4/conf.d/main/000_localmacros", "remote_sort_domains = d0.example\n", "a")
        said = host.run("sh", "-c", "slotshare exim on 2>&1")
        t.require("for each domain of the recipients" in said, f"on hides that the domains stay apart: {said}")
