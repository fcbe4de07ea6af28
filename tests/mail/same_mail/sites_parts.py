# SPDX-License-Identifier: MIT
"""Sites whose messages have more recipients than a limit ever admits, so that they must leave in parts."""
from __future__ import annotations

import re
import signal
import time

from kit.fake_receiver import Receiver
from kit.trials import fates
from kit.trials.trial import SENDER, Sent, Trial, site
from sites import ALL, EXIM, HARAKA, POSTFIX

OTHER = "other@sender.example"
FILTER = ("scan unix - - n - 4 smtp -o smtp_send_xforward_command=yes -o smtp_tls_security_level=none -o myhostname=scan.sender.example",
          "127.0.0.1:10024 inet n - n - - smtpd -o content_filter= -o smtpd_authorized_xforward_hosts=127.0.0.0/8")
RETRY_RECORDS = "exim_dumpdb /var/spool/exim4 retry"
NO_RETRIES = {"minimal_backoff_time": "1h", "maximal_backoff_time": "1h", "queue_run_delay": "1h"}


def people(count: int, name: str = "r") -> list[str]:
    return [f"{name}{n}@one.example" for n in range(count)]


def receiver_of(t: Trial) -> Receiver:
    return t.receiver("mx.one.example", "one.example", message_s=0)


def sizes(t: Trial, sent: Sent) -> list[int]:
    """Return the number of recipients of each part of a message that has arrived, the largest first."""
    return sorted((len(mail.recipients) for mail in list(t.ledger.messages) if fates.keys(mail)[0][0] == sent.identity), reverse=True)


def require_parts(t: Trial, sender: str, count: int, expected: list[int]) -> None:
    (sent,) = t.send([(sender, people(count))])
    t.until_arrived([sent], f"the message to {count} has arrived")
    t.require(sizes(t, sent) == expected, f"the parts of a message of {sender} are {sizes(t, sent)}, not {expected}")


def command(t: Trial, line: str) -> str:
    """Run a line of the shell on the first host, in the trial with slotshare. A failure is part of the output."""
    return t.servers[0].host.run("sh", "-c", f"({line}) 2>&1; true") if t.with_slotshare else ""


def await_output(t: Trial, line: str, text: str) -> None:
    t.until(f"`{line}` says {text}", lambda: not t.with_slotshare or text in command(t, line))


def await_recipients(t: Trial, sent: Sent, count: int) -> None:
    t.until(f"{count} recipients have {sent.identity}", lambda: sum(sizes(t, sent)) >= count)


def queue_manager(t: Trial) -> set[int]:
    return set(t.servers[0].host.processes(lambda name: name == "qmgr"))


def await_other_queue_manager(t: Trial, before: set[int]) -> None:
    t.until("Postfix is reloaded", lambda: queue_manager(t) not in (before, set()))


@site(*ALL, short=("postfix", "haraka"))
def parts_for_each_sender(t: Trial) -> None:
    """Each sender may have 30 recipients an hour, behind a relay. A message to 60 uses all of that, and holds up nobody else."""
    t.options.nodes = 1
    t.receiver("relay.example", message_s=0)
    quota = t.limit(per="sender", scope=False, recipients=(30, 3600))
    t.start(bridge=True, relay="relay.example:25")
    large = t.send([(SENDER, people(60))])
    await_recipients(t, large[0], 30)
    require_parts(t, OTHER, 30, [30])
    t.require(t.missing(large) == 30, f"{60 - t.missing(large)} recipients have passed a limit of 30")

    if t.with_slotshare and t.options.server in HARAKA:
        t.each("restart")
        t.until_ready()
    quota.recipients = 500, 3600
    t.reload_limits()
    t.finish()
    require_parts(t, OTHER, 45, [45])


@site(*EXIM, *HARAKA, short=("exim-light", "haraka"))
def parts_for_one_sender(t: Trial) -> None:
    """The limit of a named sender, and then an override, cut only the mail to which they apply."""
    t.options.nodes = 1
    receiver_of(t)
    t.limit(scope=False, senders=f"from:{SENDER}", recipients=(8, 1))
    t.limit(host="mx.one.example", recipients=(500, 1))
    t.start()
    cut, whole = t.send([(SENDER, people(12)), (OTHER, people(20))])
    t.until_arrived([cut, whole], "both messages have arrived")
    t.require((sizes(t, cut), sizes(t, whole)) == ([8, 4], [20]), f"their parts are {sizes(t, cut)} and {sizes(t, whole)}")
    command(t, "slotshare override set --host mx.one.example --rate recipients 15 --for 1h")
    require_parts(t, OTHER, 20, [15, 5])
    t.finish()


def parts_for_a_lowered_sender(t: Trial, nodes: int) -> None:
    t.options.nodes = nodes
    receiver_of(t)
    t.limit(per="sender", scope=False, recipients=(200, 3600))
    t.start(bridge=True)
    await_output(t, f"slotshare override set 30 --sender {SENDER} --for 1d; echo status $?", "status 0")
    (large,) = t.send([(SENDER, people(40))])
    await_recipients(t, large, 30)
    require_parts(t, OTHER, 40, [40])
    t.require(sizes(t, large) == [30], f"the parts are {sizes(t, large)}")
    command(t, f"slotshare override clear --sender {SENDER}")
    t.finish()


@site(*EXIM, *HARAKA, short=("exim-light", "haraka"))
def parts_for_one_of_all_senders(t: Trial) -> None:
    """An override lowers the limit of each sender for one of them. That cuts only this sender's mail."""
    parts_for_a_lowered_sender(t, nodes=1)


@site(*EXIM, *HARAKA)
def parts_for_one_sender_of_a_cluster(t: Trial) -> None:
    """The same on three hosts."""
    parts_for_a_lowered_sender(t, nodes=3)


@site(*EXIM, short=("exim-light",))
def parts_of_several_batches(t: Trial) -> None:
    """Messages exceed both their sender's limit and max_rcpt. That defers no other mail to their host, and raises no warning."""
    t.options.nodes = 1
    receiver_of(t)
    t.limit(scope=False, senders=f"from:{SENDER}", recipients=(90, 1))
    t.start()
    for _ in range(2):
        (large,) = t.send([(SENDER, people(210))])
        await_output(t, f"grep {large.queue_id} /var/log/exim4/mainlog", "leaves in parts")
        t.require("not forced" not in (status := command(t, "slotshare status")), status)
        (bystander,) = t.send([(OTHER, people(1))])
        t.until_arrived([bystander], "the other sender's message has arrived")
        t.require("defer" not in (log := command(t, f"grep {bystander.queue_id} /var/log/exim4/mainlog")), log)
    t.finish()
    refused = t.servers[0].host.read("/var/log/exim4/mainlog").count("alternate response")
    t.require(refused <= 2, f"{refused} transports were refused, and a second one of a message can make Exim skip the host")


@site(*EXIM, short=("exim-light",))
def parts_beside_a_dead_primary(t: Trial) -> None:
    """The primary MX host is down, and its retry record is due. A message that exceeds a limit defers no other mail."""
    t.options.nodes = 1
    t.mx("mx1.one.example", ["one.example"])
    t.address("mx1.one.example")
    t.receiver("mx2.one.example", "one.example", preference=20, message_s=0)
    t.limit(scope=False, senders=f"from:{SENDER}", recipients=(60, 1))
    t.start(files={"conf.d/retry/30_exim4-config": "* * F,4d,1s\n"})
    for _ in range(2):  # the first error leaves no record for other mail
        t.until_arrived(t.send([(OTHER, people(1))]), "the backup has the message")
    time.sleep(2)  # for the retry record to be due

    (large,) = t.send([(SENDER, people(70))])
    await_output(t, f"grep {large.queue_id} /var/log/exim4/mainlog", "leaves in parts")
    bystanders = t.send([(OTHER, people(1))] * 4)
    t.finish()
    for sent in bystanders:
        t.require("slotshare" not in (log := command(t, f"grep {sent.queue_id} /var/log/exim4/mainlog")), log)
    t.require(sizes(t, large) == [60, 10], f"the parts are {sizes(t, large)}")


@site(*EXIM)
def parts_beside_a_hanging_primary(t: Trial) -> None:
    """One part times out at the primary MX host while the next one waits, and other mail tries that host. Exim then skips it."""
    t.options.nodes = 1
    t.mx("mx1.one.example", ["one.example"])
    t.drop_syns(t.address("mx1.one.example"))
    backup = t.receiver("mx2.one.example", "one.example", preference=20, message_s=0)
    t.limit(per="sender", scope=False, recipients=(5, 3600))
    t.start(bridge=True, connect_timeout=6)

    backup.flowing.clear()
    large = t.send([(SENDER, people(8))])
    t.until("the first part has turned to the backup", lambda: t.ledger.sessions)
    t.send([(OTHER, people(1))])
    time.sleep(1)  # for its connection to begin
    backup.flowing.set()
    t.until("Exim has written the record", lambda: not t.with_slotshare or "mx1" in command(t, RETRY_RECORDS))
    last, due = re.search(r"mx1.*\n\S+ \S+ +(\S+ \S+) +(\S+ \S+)", command(t, RETRY_RECORDS) or "mx1\n- - - - - -").groups()
    t.require(last[:-len(":00")] != due[:-len(":00")], f"the primary has failed at {last}, and is tried again at {due}")

    t.limits[0].recipients = 50, 3600
    t.reload_limits()
    t.until_arrived(large, "the rest has arrived")
    t.finish()


@site(*EXIM, short=("exim-light",))
def part_that_waits_for_its_sender(t: Trial) -> None:
    """A part needs all of a receiver's rate, but waits for its sender's quota. It keeps no other mail from that receiver."""
    t.options.nodes = 1
    receiver_of(t)
    t.limit(host="mx.one.example", recipients=(10, 3))
    quota = t.limit(per="sender", scope=False, recipients=(15, 3600))
    t.start(bridge=True)
    (large,) = t.send([(SENDER, people(20))])
    await_recipients(t, large, 10)
    time.sleep(5)  # the rate has room for that part again

    (bystander,) = t.send([(OTHER, people(1))])
    t.until_arrived([bystander], "the other sender's message has arrived")
    t.require("defer" not in (log := command(t, f"grep {bystander.queue_id} /var/log/exim4/mainlog")), log)
    quota.recipients = 50, 3600
    t.reload_limits()
    t.finish()


@site(*HARAKA)
def limit_falls_below_waiting_mail(t: Trial) -> None:
    """A message is parked when its limit falls below its recipients, of whom some are unknown, and some greylisted."""
    t.options.nodes = 1
    replies = {"r3@one.example": ["550 5.1.1 no such user"] * 9, "r9@one.example": ["450 4.2.0 greylisted"]}
    t.receiver("mx.one.example", "one.example", message_s=0, refuse=lambda to: replies[to].pop() if replies.get(to) else None)
    rate = t.limit(host="mx.one.example", recipients=(50, 1), connections=5, closed=True)
    t.start(quick_retries=True)
    t.send([(SENDER, people(20))])
    t.until("it is parked", lambda: not t.with_slotshare or re.search(r'"queued": ?1\b', command(t, "slotshare status --json")))
    rate.recipients = 6, 1
    t.open(rate)
    t.finish()


@site(*EXIM)
def parts_of_an_alias(t: Trial) -> None:
    """Exim asks again about the members of an alias that have the message. The others must still get their turn."""
    t.options.nodes = 1
    receiver = receiver_of(t)
    t.limit(scope=False, senders=f"from:{SENDER}", recipients=(5, 1))
    router = f"team:\n  driver = redirect\n  domains = team.example\n  data = {', '.join(people(12))}\n"
    t.start(files={"conf.d/router/050_team": router})
    t.send([(SENDER, "all@team.example")])
    t.finish()
    arrived = sorted(to for mail in receiver.mails for to in mail.recipients)
    t.require(arrived == sorted(people(12)), f"the message has reached {arrived}")


@site(*POSTFIX, short=POSTFIX)
def remedy_for_one_sender(t: Trial) -> None:
    """The small limits of two named senders split nobody's mail. The commands name each message, and both remedies work."""
    t.options.nodes = 1
    receiver_of(t)
    t.limit(scope=False, senders=f"from:{SENDER}", recipients=(8, 3600))
    t.limit(scope=False, senders=f"from:{OTHER}", recipients=(6, 1))
    t.start(bridge=True, **NO_RETRIES)
    *raised, split = t.send([(SENDER, people(12)), (SENDER, people(10)), (OTHER, people(12))])
    require_parts(t, "third@sender.example", 20, [20])
    require_parts(t, SENDER, 3, [3])  # the advised raise must leave room for this

    for stuck, sender, remedy in (raised, SENDER, r"slotshare override set .*"), ([split], OTHER, r"postconf [^']*"):
        for question in f"sender {sender}", "status", f"explain --sender {sender} --domain one.example":
            for sent in stuck:
                await_output(t, f"slotshare {question}", sent.queue_id)
        answer = command(t, f"slotshare sender {sender}")
        t.require("no mail is reported to wait" not in answer, answer)
        command(t, "".join(re.findall(remedy, answer)[:1]))
        t.until_arrived(stuck, "the remedy has let it leave")
    t.finish()
    t.until("the warnings end", lambda: "cannot leave" not in command(t, "slotshare status"))
    t.limits[0].recipients = 8 + 12 + 10, 3600  # as raised


@site(*POSTFIX)
def sizes_of_postfix(t: Trial) -> None:
    """Behind a filter, transports have sizes of their own. The larger ones are lowered, and `off` restores the files."""
    t.options.nodes = 1
    t.receiver("mx.one.example", "one.example", "slow.example", "bulk.example", message_s=0)
    rate = t.limit(host="mx.one.example", recipients=(14, 1))
    t.start(content_filter="scan:[localhost]:10024", smtp_host_lookup="native, dns", default_destination_recipient_limit=80,
            transport_maps="inline:{slow.example=slow:, bulk.example=bulk:}", slow_destination_recipient_limit=5,
            smtp_destination_recipient_limit=100,
            services=[*FILTER, "slow unix - - y - - smtp", "bulk unix - - y - - smtp -o bulk_destination_recipient_limit=3"])
    server = t.servers[0]
    server.run("postconf", "-P", "qmgr/unix/bulk_destination_recipient_limit=0")
    server.reload()
    command(t, "slotshare reload")

    for domain, largest in ("one", 14), ("slow", 5), ("bulk", 14):
        (sent,) = t.send([(SENDER, [f"r{n}@{domain}.example" for n in range(20)])])
        t.until_arrived([sent], f"the message to {domain}.example has arrived")
        t.require(sizes(t, sent)[0] == largest, f"the parts for {domain}.example are {sizes(t, sent)}")
    rate.recipients = 60, 1
    t.reload_limits()
    require_parts(t, SENDER, 70, [60, 10])
    t.finish()

    command(t, "slotshare postfix off")
    t.facts["sizes"] = re.findall(r"\S*_destination_recipient_limit.*", server.run("sh", "-c", "cat /etc/postfix/m*.cf"))


@site(*EXIM)
def sizes_of_exim(t: Trial) -> None:
    """Transports have a larger max_rcpt, a smaller one, or none. Each batch counts as what it is, and `off` restores the files."""
    t.options.nodes = 1
    t.receiver("mx.one.example", "one.example", "slow.example", "plain.example", message_s=0)
    t.limit(per="sender", scope=False, recipients=(30, 3600))
    routers = "".join(f"{name}:\n  driver = dnslookup\n  domains = {name}.example\n  transport = {name}\n" for name in ("slow", "plain"))
    transports = "slow:\n  driver = smtp\n  max_rcpt = 10\nplain:\n  driver = smtp\n"
    t.start(bridge=True, transport="  max_rcpt=500\n", files={"conf.d/router/050_own": routers, "conf.d/transport/40_own": transports})

    for domain, expected in ("one", [30]), ("slow", [10, 10, 10]), ("plain", [30]):
        (sent,) = t.send([(f"{domain}@sender.example", [f"r{n}@{domain}.example" for n in range(40)])])
        await_recipients(t, sent, 30)
        t.require(sizes(t, sent) == expected, f"the parts for {domain}.example are {sizes(t, sent)}")
    t.require("max_rcpt" not in (said := command(t, "slotshare exim check")), said)
    t.limits[0].recipients = 1000, 3600
    t.reload_limits()
    require_parts(t, SENDER, 120, [120])
    t.finish()

    t.limits[0].recipients = 200, 3600
    t.reload_limits()
    command(t, "slotshare exim off")
    t.facts["transports"] = t.servers[0].host.run("sh", "-c", "cd /etc/exim4/conf.d/transport; cat *_remote_smtp 40_own")


@site(*ALL, short=POSTFIX)
def parts_after_the_bridges_reload(t: Trial) -> None:
    """The bridge loads a lower limit by itself, and later a higher one. No command runs."""
    t.options.nodes = 1
    receiver_of(t)
    rate = t.limit(host="mx.one.example", recipients=(500, 1))
    t.start(bridge=True, **(NO_RETRIES if t.options.server in POSTFIX else {}))

    for allowed, expected in (14, [14, 6]), (400, [20]):
        rate.recipients = allowed, 1
        if t.with_slotshare:
            before = queue_manager(t)
            t.write_limits()
            t.servers[0].bridge.process.send_signal(signal.SIGHUP)
            await_output(t, "slotshare __limits", f'"limit":{allowed},')
            if t.options.server in POSTFIX and allowed > 20:  # a message that is too large would just wait for that
                await_other_queue_manager(t, before)
        require_parts(t, SENDER, 20, expected)
    t.finish()


@site(*ALL)
def parts_in_a_cluster(t: Trial) -> None:
    """One of three hosts pushes a limit of 30 an hour for each sender. On each host, another sender has 40 recipients."""
    t.options.nodes = 3
    receiver_of(t)
    quota = t.limit(per="sender", scope=False, recipients=(500, 3600))
    t.start()

    def push(allowed: int) -> None:
        quota.recipients = allowed, 3600
        if t.with_slotshare:
            t.servers[0].host.run("sed", "-i", f"s/_recipients = .*/_recipients = {allowed}\\/3600/", "/etc/slotshare/slotshare.ini")
            t.until("the limit is pushed", lambda: "status 0" in command(t, "slotshare reload --all; echo status $?"))

    push(30)
    large = t.send([(f"list{n}@sender.example", people(40)) for n in range(3)])
    t.until("each has had a part", lambda: all(t.missing([sent]) < 40 for sent in large))
    t.until_arrived(t.send([(OTHER, people(2))] * 3), "other mail has arrived")
    t.require(all(t.missing([sent]) >= 10 for sent in large), "a message has passed its limit")
    push(500)
    t.finish()


@site(*ALL)
def parts_of_a_shared_rate(t: Trial) -> None:
    """Three hosts share a rate. Each has a message with more recipients than all of it, among small ones."""
    t.options.nodes = 3
    receiver_of(t)
    t.limit(host="mx.one.example", recipients=(14, 1))
    t.start()
    t.send([(OTHER, people(1))] * 15 + [(SENDER, people(20))] * 3 + [(OTHER, people(1))] * 15)
    t.finish()
