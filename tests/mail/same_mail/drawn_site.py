# SPDX-License-Identifier: MIT
"""The site that a seed has drawn (drawn_choices.py). Its mail server has the default timers, and nobody flushes the queue.

Each destination gets a burst of mail. Single messages to working mailboxes follow, also to a bystander without a limit, and
so do those of the two senders of drawn_suspect.py. Both trials last equally long, and end before Postfix or Exim would retry what
a receiver has deferred. The seed fixes the site, the mail and the operator's schedule, but not the mail server's timing."""

import contextlib
import math
import os
import random
import re
import threading
import time

import drawn_choices
import drawn_suspect
from drawn_judge import BUSY, Destination, Record, Target
from kit.syn_log import SynLog
from kit.trials.trial import SENDER, mixed

FIRST_WINDOW_S = 63  # after a boot, mail under a rate limit waits for one window
DURATION_S = 320  # from the end of the burst, as the other times
STOPPED_S = 30
SINGLES_AT = (15, 40, 65, 90, 115)
SUSPECT_AT = (0, 45, 70, 130)
PAUSE_FROM, PAUSE_UNTIL = (2, 40), (75, 125)  # between which times it begins and ends
BURSTS = {"a few": (12, 1), "a campaign": (100, 1), "lists": (12, 4)}  # messages, and recipients in each
LIMITS = {"connections": {"connections": 3}, "message_rate": {"messages": (10, 60)}, "recipient_rate": {"recipients": (20, 60)},
          "connection_rate": {"connects": (10, 60)}, "sender's quota": {"recipients": (60, 3600), "per": "sender"}}
RELAY, LOGIN, PASSWORD = "relay.example", "shop", "secret"
GREYLISTED, MAILBOX_FULL = "450 4.2.0 Greylisted, try again in five minutes", "452 4.2.2 The mailbox is full"
REJECTIONS = {"unknown": "550 5.1.1 no such user", "blocked": "550 5.7.1 Your address is blocked"}
# The first word of the recipients that bounce, and their part of those that no host puts off.
REJECTS = {"a few mailboxes": ("unknown", 0.1), "most mailboxes": ("unknown", 0.8),
           "by policy": ("blocked", 0.8), "the text": ("spam", 0.5)}
# Postfix gives the error of the last address that it has tried: a busy host, or the dead one after it.
SUSPENDED = re.compile(r"to=<(\S+)>, .* temporarily suspended: (?:host \S+ refused to talk to me: 421|connect to \S+ Connection refused)")


def recipient_rule(behaviour, answered):
    """The first word of a recipient says what a receiver knows of it. answered: gets those that it has not put off."""
    def refuse(recipient):
        is_odd = recipient.startswith("odd")
        if behaviour == "greylists all" or (behaviour == "greylists some" and is_odd):
            return GREYLISTED
        if behaviour == "has full mailboxes" and is_odd:
            return MAILBOX_FULL
        answered.add(recipient)
        return next((reply for word, reply in REJECTIONS.items() if recipient.startswith(word)), None)
    return refuse


def refuse_text(recipients: list[str]) -> str | None:
    return "554 5.7.1 This looks like spam" if recipients[0].startswith("spam") else None


def add_target(t, rng, name, behaviour, is_relay):
    """Give a host one more address, which behaves like this."""
    address, receiver, answered = t.address(name), None, set()
    if behaviour == "is unreachable":
        t.drop_syns(address)
    elif behaviour != "is dead":
        options = {"answers 421": {"greeting": "421 4.3.2 Service not available"}, "answers 421 when busy": {"accepts": BUSY},
                   "refuses the login": {"refuse_login": rng.choice(["535 5.7.8 Wrong password", "454 4.7.0 Log in later"])},
                   "is slow": {"greeting_s": 4, "message_s": 2}, "hangs": {"hangs": True, "pipelining": False}}.get(behaviour, {})
        passwords = {LOGIN: PASSWORD} if is_relay or behaviour == "refuses the login" else None
        receiver = t.receiver(name, address=address, refuse=recipient_rule(behaviour, answered), refuse_text=refuse_text,
                              passwords=passwords, **{"message_s": 0.7, **options})
    return Target(name, address, behaviour, receiver, answered=answered)


def add_limit(t, row, domain, names):
    covers = row["covers"]
    if covers == "the domain" and row["layout"] == "relay" and t.options.server == "postfix":
        covers = "all hosts"  # Postfix counts a relay's mail under the name of the relay
    where = {"the domain": {"domain": domain}, "all hosts": {"host": RELAY if row["layout"] == "relay" else f"*.{domain}"},
             "each host": {"host": f"*.{domain}", "per": "host"},
             "the first host": {"host": names[0]}, "the second host": {"host": names[1]}}[covers]
    return t.limit(scope=False, **where, **LIMITS[row["limit"]])


def add_destination(t, rng, row, domain):
    layout = row["layout"]
    names = {"relay": [RELAY] * 2, "two addresses": [f"mx.{domain}"] * 2}.get(layout, [f"mx1.{domain}", f"mx2.{domain}"])
    behaviours = [behaviour for behaviour in (row["first"], row["second"]) if behaviour != "is absent"]
    targets = [add_target(t, rng, name, behaviour, layout == "relay") for name, behaviour in zip(names, behaviours)]
    if layout == "relay":
        t.mx(f"mx.{domain}", [domain])
    else:
        for n, name in enumerate(dict.fromkeys(target.name for target in targets)):
            t.mx(name, [domain], 10 + 10 * n * (layout == "backup MX"))
    if layout == "equal MX" or row["first"] == "answers 421 when busy":
        t.alike("host", *names)
    return Destination(domain, targets, add_limit(t, row, domain, names), is_ordered=layout == "backup MX" or len(targets) == 1,
                       is_relay=layout == "relay", width=BURSTS[row["mail"]][1])


def start(t, row, destinations):
    relay = f"{RELAY}:25" if destinations[0].is_relay else ""
    asking = sorted({target.name for destination in destinations for target in destination.targets
                     if target.receiver and target.receiver.passwords})
    settings = t.server_class.drawn_settings(row["queue"], asking, LOGIN, PASSWORD)
    for name, value in drawn_suspect.settings(t.options.server, row).items():
        settings[name] = settings[name] | value if name in settings else value
    t.start(bridge=True, relay=relay, **settings)


def burst(rng, row, domain):
    count, width = BURSTS[row["mail"]]
    odd = rng.choice([0.25, 0.75, 1]) if row["rejects"] == "a few mailboxes" else 0.25  # the part that some hosts put off
    rejected, part = REJECTS[row["rejects"]]

    def words():
        if rejected != "spam":
            return ["odd" if rng.random() < odd else rejected if rng.random() < part else "known" for _ in range(width)]
        # The reply to a text is for all its recipients.
        return ["spam"] * width if rng.random() < part else ["odd" if rng.random() < odd else "known" for _ in range(width)]
    return [(SENDER, [f"{word}{n}x{i}@{domain}" for i, word in enumerate(words())]) for n in range(count)]


def send(t, intake, messages, record):
    """A client sends a few messages in each connection, so Exim begins to deliver each at once."""
    for n in range(0, len(messages), 5):
        at = time.monotonic()
        for sent in t.send(messages[n:n + 5], by={"SMTP": "submit", "sendmail": "sendmail", "jobs": "send_in_jobs"}[intake]):
            record.sent.update({(sent.identity, recipient): at for recipient in sent.recipients})


def send_as_suspect_and_neighbour(t, row, domains, record):
    for who in drawn_suspect.SUSPECT, drawn_suspect.NEIGHBOUR:
        sender, options = drawn_suspect.submission(row, who)
        at = time.monotonic()
        for sent in t.send([(sender, f"known-of{who}@{domain}") for domain in domains], f"of{who}-", **options):
            record.sent[sent.identity, sent.recipients[0]] = at
            if who == drawn_suspect.SUSPECT:
                record.of_suspect.add(sent.identity)


def pause(t, row, record):
    if t.with_slotshare and row["pause"] != "none":
        answer = t.servers[0].host.run("sh", "-c", 'slotshare pause --from "$0" || echo FAILS', drawn_suspect.paused_name(row))
        t.require("FAILS" not in answer, f"pause: {' '.join(answer.split())}")
        record.paused = (time.monotonic(), math.inf)


def resume(t, row, record):
    if record.paused:
        record.paused = (record.paused[0], time.monotonic())
        t.servers[0].host.run("slotshare", "resume", "--from", drawn_suspect.paused_name(row))


def stop_for_a_while(t, record):
    """While the mail server is stopped, a local program sends a message. That must not release the queue."""
    with t.killing():
        t.each("stop")
    time.sleep(3)
    quiet_since = time.monotonic()
    local = t.send([(SENDER, f"known-local@{destination.domain}") for destination in record.destinations], "local", by="sendmail")
    time.sleep(STOPPED_S)
    record.left_while_stopped = sum(message.latest > quiet_since and b"<local" not in message.text for message in list(t.ledger.messages))
    record.sent.update({(sent.identity, sent.recipients[0]): quiet_since for sent in local})
    t.each("start")
    t.until_ready()


def restart_slotshare(t):
    for server in t.servers if t.with_slotshare else ():
        server.bridge.kill(15)
        server.bridge.run()
        server.restart_adapter()


def restart_mail_server(t):
    with t.killing():
        t.each("restart")
    t.until_ready()


def operate(t, action, record):
    began = time.monotonic()
    if action == "restarts the mail server":
        restart_mail_server(t)
    elif action == "stops the mail server":
        stop_for_a_while(t, record)
    elif action == "restarts slotshare":
        restart_slotshare(t)
        record.has_new_watcher = not record.is_exim
        if record.has_new_watcher and any(destination.has("hangs") for destination in record.destinations):
            # The new watcher does not know the sessions that hang, so status calls the mail behind them stuck.
            t.next_status, t.options.patience = math.inf, max(t.options.patience, 120)
    else:
        return
    record.stopped = (began, time.monotonic())


def watch_processes(t, record):
    host, runs = t.servers[0].host, {}  # when each process of Exim's regular queue runs was first seen
    while record.ended == math.inf:
        now, pids = time.monotonic(), host.processes(t.server_class.deliverers.__contains__)
        record.processes = max(record.processes, len(pids))
        with contextlib.suppress(ProcessLookupError):
            runs = {pid: runs.get(pid, now) for pid in pids if host.read(f"/proc/{pid}/cmdline").endswith(("\0-q\0", "\0-qq\0"))}
        if any(10 < now - began < 60 for began in runs.values()):
            record.slow_runs.append(now)
        time.sleep(2)


def site(rows, seed, t):
    os.setsid()  # Linux shares CPU time by session, and many sites run side by side
    rng = random.Random(seed)
    destinations = [add_destination(t, rng, row, f"d{n}.example") for n, row in enumerate(rows)]
    t.receiver("mx.free.example", "free.example")
    t.mx("mx.sender.example", drawn_suspect.DOMAINS)
    start(t, rows[0], destinations)
    syns = SynLog()
    time.sleep(FIRST_WINDOW_S)

    intake, record = rows[0]["intake"], Record(t.options.server, destinations, time.monotonic())
    threading.Thread(target=watch_processes, args=(t, record), daemon=True).start()
    send(t, intake, mixed(*(burst(rng, row, destination.domain) for row, destination in zip(rows, destinations))), record)

    began = time.monotonic()
    domains = [*(destination.domain for destination in destinations), "free.example"]
    schedule = [(rng.uniform(0, 70), lambda: operate(t, rows[0]["operator"], record)),
                *((at, lambda at=at: send(t, intake, [(SENDER, f"known-at{at}@{domain}") for domain in domains], record))
                  for at in SINGLES_AT),
                *((at, lambda: send_as_suspect_and_neighbour(t, rows[0], domains, record)) for at in SUSPECT_AT),
                (rng.uniform(*PAUSE_FROM), lambda: pause(t, rows[0], record)),
                (rng.uniform(*PAUSE_UNTIL), lambda: resume(t, rows[0], record)), (DURATION_S, lambda: None)]
    for at, step in sorted(schedule, key=lambda entry: entry[0]):
        t.until("the time has come", lambda at=at: time.monotonic() >= began + at, progress=time.monotonic)
        step()

    record.queued = t.servers[0].identities_in_queue()
    suspended = SUSPENDED.findall(t.log())
    record.suspended = {to for to in suspended if (its := record.destination_of(to)) and its.has("answers 421 when busy")}
    record.close(t.ledger, syns)
    t.record = record


def site_of(server, seed):
    rows = drawn_choices.rows_of(server, seed)

    def function(t):
        site(rows, seed, t)
    function.__doc__ = " | ".join(drawn_choices.describe(rows))
    return function
