# SPDX-License-Identifier: MIT
"""Sites of Exim with mail that bounces: a sender's limit counts it, and a sender's pause holds it."""

import time

from kit.trials import fates
from kit.trials.trial import Trial, site, to
from sites import EXIM
from sites_pauses import ALICE, MALLORY, operator_types
from sites_senders import EXIM_LOGIN

FORGED = "victim@sender.example"
LOGINS = {"conf.d/auth/10_any": EXIM_LOGIN}
BOUNCE, WARNING = "notice (failed)", "notice (delayed)"


def seen(t: Trial, prefix: str, kind: str = "") -> int:
    """Count the recipients of the messages with this prefix for which a receiver has got the mail, or this kind of notice."""
    return sum(key[0].startswith(prefix) and kind in ("", key[2]) for message in list(t.ledger.messages) for key in fates.keys(message))


def run_queue(t: Trial, *options: str) -> None:
    """Try all mail, and send the notices that result."""
    for option in *options, "-q":
        for server in t.servers:
            server.host.run("exim4", option)


def is_idle(t: Trial) -> bool:
    return all(len(server.host.processes(lambda name: name == "exim4")) == 1 for server in t.servers)


def settle(t: Trial, *options: str) -> None:
    t.until("no delivery runs", lambda: is_idle(t))
    run_queue(t, *options)
    t.until("no delivery runs", lambda: is_idle(t))


@site(*EXIM, short=("exim-light",))
def bounces_use_up_a_senders_limit(t: Trial) -> None:
    """Dead domains, an unknown mailbox and a refused greeting use up a login's quota. The rest bounces when the quota is raised. A
    failing DNS and tests of addresses count nothing, and local mail and a bystander's typo in the same domain do not wait."""
    t.receiver("mx.one.example", "one.example", message_s=0, refuse=lambda recipient: "550 5.1.1 no such user" * ("gone" in recipient))
    t.uncompared.append(t.receiver("mx.rude.example", "rude.example", greeting="554 5.7.1 go away"))
    t.mx("mx.one.example", ["flaky.example"])
    t.dns.failing.add("flaky.example")
    limit = t.limit(scope=False, per="sender", recipients=(6, 3600))
    t.options.nodes = 1
    t.start(bridge=True, queue_runs=False, quick_retries=True, files=LOGINS)
    server = t.servers[0]

    t.send(to("flaky.example", 2, FORGED), prefix="flaky", login=MALLORY)
    t.send([(FORGED, "gone@one.example"), (FORGED, ["a@rude.example", "b@rude.example"])], prefix="spam", login=MALLORY)
    for option in "-bt", "-bv":
        server.host.run("exim4", "-oMa", "192.0.2.1", "-oMai", MALLORY, "-f", FORGED, option, "u@dead.example", check=False)
    t.until("the receivers have rejected it", lambda: seen(t, "spam") == 3)
    settle(t)

    t.send([(FORGED, ["a@dead.example", "b@void.example"]), *to("dead.example", 4, FORGED)], prefix="spam", login=MALLORY)
    settle(t, "-qf")
    t.require(seen(t, "spam") == 6, f"{seen(t, 'spam')} recipients have bounced under a limit of 6")
    answer = server.host.run("exim4", "-oMa", "192.0.2.1", "-oMai", MALLORY, "-f", FORGED, "-bt", "u@dead.example", check=False)
    t.require("Unrouteable address" in answer, f"a test of an address says: {answer}")

    t.send([(FORGED, "root@localhost")], prefix="local", login=MALLORY)
    t.until("local mail arrives", lambda: "local0@" in server.host.read("/var/mail/mail"))
    if t.with_slotshare:
        server.host.run("mv", "/run/slotshare/socket", "/run/slotshare/away")
        t.send([(ALICE, "root@localhost"), (ALICE, "u@void.example")], prefix="down", login=ALICE)
        t.until("local mail arrives without the service", lambda: "down0@" in server.host.read("/var/mail/mail"))
        t.until("the dead domain waits for the service", lambda: "== u@void.example" in t.log())
        server.host.run("mv", "/run/slotshare/away", "/run/slotshare/socket")
        t.ignored.append("down1")
    t.until_arrived(t.send(to("dead.example", 1, ALICE), prefix="typo", login=ALICE), "the bystander gets the bounce")

    t.dns.failing.clear()
    limit.recipients = (100, 3600)
    t.reload_limits()
    t.finish(flush=True)


@site(*EXIM)
def bounces_of_a_paused_sender(t: Trial) -> None:
    """A login, a local user and an address are paused for five days, with mail that would bounce in several ways. No notice leaves,
    even in forced runs. A bystander behind a closed limit is warned. After `resume`, the DNS still fails for a moment."""
    t.receiver("mx.one.example", "one.example", message_s=0)
    t.receiver("mx.shut.example", "shut.example", message_s=0)
    t.mx("mx.one.example", ["flaky.example"])
    shut = t.limit(host="mx.shut.example", connections=1, closed=True)
    t.options.nodes = 1
    t.start(bridge=True, days_ago=5, files=LOGINS)
    t.ignored.append(WARNING)
    paused = f"login:{MALLORY}", "uid:www-data", "shop@sender.example"
    for name in paused:
        operator_types(t, f"slotshare pause --from {name}")
    t.dns.failing.update(["flaky.example"] * t.with_slotshare)

    recipients = "u@one.example", "u@dead.example", "u@flaky.example", "nobody-here@localhost"
    t.send([(FORGED, recipient) for recipient in recipients], prefix="spam", login=MALLORY)
    t.send([("shop@sender.example", recipient) for recipient in recipients], prefix="spam", login=ALICE)
    t.send([(FORGED, recipient) for recipient in recipients], prefix="spam", by="sendmail", user="www-data")
    t.send(to("shut.example", 1, ALICE), prefix="honest", login=ALICE)
    t.until_arrived(t.send(to("dead.example", 1, ALICE), prefix="typo", login=ALICE), "the bystander gets the bounce")
    t.each("today")
    t.until_ready()

    if t.with_slotshare:
        run_queue(t, "-q", "-qf", "-qff")
        t.until("the bystander is warned", lambda: seen(t, "honest", WARNING))
        t.until_arrived(t.send(to("one.example", 1, ALICE), prefix="later"), "other mail passes")
        t.require(not seen(t, "spam"), f"mail or notices have left for {seen(t, 'spam')} paused recipients")
        t.require('mail waits for [limit "pause:' in t.log(), "the log does not name the pause")
        t.ignored.append("later0")

        for name in paused:
            operator_types(t, f"slotshare resume --from {name}")
        time.sleep(1)  # for the retry records of the forced runs
        run_queue(t, "-qf")
        t.require("retry timeout exceeded" not in t.log(), "the time of the pause has bounced mail")
    t.dns.failing.clear()
    t.open(shut)
    t.finish(flush=True)
