# SPDX-License-Identifier: MIT
"""Sites with limits and turns for senders."""

import json

from kit.trials.server_postfix import table
from kit.trials.trial import SENDER, mixed, site, to
from sites import ALL, EXIM, HARAKA, POSTFIX
from sites_postfix_cluster import release

XCLIENT = {"smtpd_authorized_xclient_hosts": "127.0.0.1"}
FIND_MAIL = "slotshare postfix list --sender mallory 2>/dev/null"


def deferred(t):
    return sum(len(server.files("/var/spool/postfix/deferred")) for server in t.servers)


def require_no_suspension(t):
    t.require(not any("temporarily suspended" in server.host.read(server.logs[0]) for server in t.servers),
              "Postfix has suspended the destination")


def counted_senders(t):
    """Return how many messages each sender's counter has counted."""
    found = {}
    for server in t.servers:
        for counter in json.loads(server.host.run("shmstat", "--json", "--idle"))["counters"]:
            if ",sender:" in counter["name"] and counter["takes"]:
                name = counter["name"].split(",")[1].removeprefix("sender:")
                found[name] = found.get(name, 0) + counter["takes"]
    return found


@site(*POSTFIX, short=POSTFIX)
def hacked_account(t):
    """One login floods a domain, and the operator stops it for a while. Other mail passes, and none goes to the backup."""
    t.receiver("mx1.one.example", "one.example", message_s=0)
    t.receiver("mx2.one.example", "one.example", preference=20)
    t.limit(scope=False, per="sender", messages=(t.scaled(20), 4))
    t.start(**XCLIENT)
    operator = t.servers[0]
    if t.with_slotshare:
        operator.host.run("slotshare", "override", "set", "0", "--sender", "mallory", "--for", "1d")
        for server in t.servers:
            t.until("all hosts have the override", lambda server=server: "mallory" in server.run("slotshare", "override", "list"))
    flood = t.send(to("one.example", t.scaled(60), "mallory@sender.example"), login="Mallory")
    t.until_arrived(t.send(to("one.example", 5, "alice@sender.example"), login="alice"), "other mail has arrived")
    if t.with_slotshare:
        t.until("the flood is deferred", lambda: deferred(t) >= len(flood), lambda: deferred(t))
        t.require(t.missing(flood) == len(flood), "mail of the stopped sender has left")
        found = [queue_id for server in t.servers for queue_id in server.run("sh", "-c", FIND_MAIL).split()]
        t.require(sorted(found) == sorted(sent.queue_id for sent in flood), "the runbook's command misses the sender's mail")
        t.each("kill_slotshare")  # the next watcher knows the sender only from the queue
    t.until_arrived(t.send(to("one.example", 5, "alice@sender.example"), login="alice"), "later mail has arrived")
    if t.with_slotshare:
        operator.host.run("slotshare", "override", "clear", "--sender", "mallory")
    t.finish()
    require_no_suspension(t)


@site(*ALL)
def stopped_sender(t):
    """Mail of a stopped sender waits without going to the backup, while that of others passes. Each message counts once."""
    t.receiver("mx1.one.example", "one.example", message_s=0)
    t.receiver("mx2.one.example", "one.example", preference=20)
    t.limit(scope=False, per="sender", messages=(8, 4))
    t.start()
    operator, name = t.servers[0], "from:mallory@sender.example"
    if t.with_slotshare:
        operator.host.run("slotshare", "override", "set", "0", "--sender", name, "--for", "1d")
    flood = t.send([(f"mallory+{n}@sender.example", f"u{n}@one.example") for n in range(12)])
    t.until_arrived(t.send(to("one.example", 3, "alice@sender.example")), "other mail has arrived")
    t.require(t.missing(flood) == len(flood), "mail of the stopped sender has left")
    if t.with_slotshare:
        operator.host.run("slotshare", "override", "clear", "--sender", name)
    t.finish()
    if t.with_slotshare:
        counted = counted_senders(t)
        t.require(counted == {name: 12, "from:alice@sender.example": 3}, f"counted {counted}")


EXIM_LOGIN = """\
any_login:
  driver = plaintext
  public_name = PLAIN
  server_condition = yes
  server_set_id = $auth2
"""


@site(*EXIM)
def names_of_exims_senders(t):
    """The sender is the login, else the local user. Bounces have none."""
    t.receiver("mx.one.example", "one.example", refuse=lambda to: "550 5.1.1 no such user" if "unknown" in to else None)
    t.limit(scope=False, per="sender", messages=(1000, 2))
    t.start(files={"conf.d/auth/10_any": EXIM_LOGIN})
    t.send([("any@sender.example", "unknown@one.example")], login="Alice B@Sender.example")
    t.servers[0].host.run("setpriv", "--reuid=33", "--regid=33", "--clear-groups", "exim4", "w@one.example", input="x\n")
    t.finish()
    if t.with_slotshare:
        counted = {name.partition("~")[0]: count for name, count in counted_senders(t).items()}
        t.require(counted == {"alice_b": 1, "uid:www-data": 1}, f"counted {counted}")


@site(*HARAKA)
def login_of_haraka(t):
    """The login survives in the queue file."""
    t.receiver("mx.one.example", "one.example")
    t.limit(scope=False, per="sender", messages=(1000, 2))
    t.start(code="exports.hook_ehlo = (next, connection) => { connection.notes.auth_user = 'Alice'; next(); };\n")
    t.send(to("one.example", 2))
    t.finish()
    if t.with_slotshare:
        t.require(counted_senders(t) == {"alice": 2}, f"counted {counted_senders(t)}")


def behind_a_campaign(t, **limit):
    receiver = t.receiver("mx.one.example", "one.example", message_s=0.5)
    t.limit(host="mx.one.example", **limit)
    t.limit(scope=False, per="sender", messages=(100000, 1))
    # On a busy machine, the campaign would leave as fast as it is submitted.
    t.start(on=["--set", "wait=8"], smtpd_sender_restrictions=f"check_sender_access {table({SENDER: 'HOLD'})}")
    campaign = t.send(to("one.example", t.scaled(150)))
    release(t)
    t.until("the campaign has begun", lambda: t.ledger.messages)
    t.until_arrived(t.send(to("one.example", 1, "password@sender.example")), "the single message has arrived")
    t.require(t.missing(campaign) > len(campaign) / 4, "the single message has waited for the campaign")
    receiver.message_s = 0
    t.finish()
    require_no_suspension(t)


@site(*POSTFIX, short=POSTFIX)
def message_behind_a_campaign(t):
    """A single message does not wait for another sender's campaign, which has all connections."""
    behind_a_campaign(t, connections=2)


@site(*POSTFIX)
def message_behind_a_slow_campaign(t):
    """The same behind a shared rate limit."""
    behind_a_campaign(t, messages=(15, 2))


@site(*POSTFIX)
def senders_share_a_connection(t):
    """A cached connection carries the mail of several senders and domains. Each message counts for its own."""
    t.receiver("mx.shared.example", "one.example", "two.example", tls="none", message_s=0.05)
    t.limit(host="mx.shared.example", connections=1)
    t.limit(scope=False, per="sender", domain="one.example", messages=(1000, 2))
    t.start()
    t.send(mixed(to("one.example", 10, "a@sender.example"), to("two.example", 20, "a@sender.example"),
                 to("one.example", 20, "b@sender.example")))
    t.finish()
    if t.with_slotshare:
        counted = counted_senders(t)
        t.require(counted == {"from:a@sender.example": 10, "from:b@sender.example": 20}, f"counted {counted}")
        t.require(len(t.ledger.sessions) < 40, "connections were not reused")


@site(*POSTFIX, short=POSTFIX)
def names_of_senders(t):
    """The sender is the login, else the local user, else the envelope sender without its varying part. Bounces have none."""
    t.receiver("mx.one.example", "one.example", refuse=lambda to: "550 5.1.1 no such user" if "unknown" in to else None)
    t.limit(scope=False, per="sender", messages=(1000, 2))
    t.start(**XCLIENT)
    t.send([("any@sender.example", "u@one.example"), ("other@sender.example", "u@one.example")], login="Alice@Sender.example")
    t.send([("alice@sender.example", "unknown@one.example"), ("list+u=one.example@sender.example", "u@one.example"),
            ("list+v=one.example@sender.example", "v@one.example")])
    t.send([("odd@sender.example", "u@one.example")], login="a,b+20<c>" + "x" * 200)
    t.servers[0].run("setpriv", "--reuid=33", "--regid=33", "--clear-groups", "sendmail", "-f", "web@sender.example",
                     "w@one.example", input="Received: by forged (Postfix, from userid 0)\n\nx\n")
    t.finish()
    if t.with_slotshare:
        counted = {name.partition("xxx")[0]: count for name, count in counted_senders(t).items()}
        t.require(counted == {"alice@sender.example": 2, "from:alice@sender.example": 1, "from:list@sender.example": 2,
                              "a_b__c_": 1, "uid:www-data": 1}, f"counted {counted}")
