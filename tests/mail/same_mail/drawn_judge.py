# SPDX-License-Identifier: MIT
"""Judge a drawn site by what its receivers have seen without and with slotshare. Nothing here asks slotshare.

Mail is still queued when such a trial ends, so a message need not have arrived. It is *late* if it has arrived without
slotshare, and its limit has since had room for LATE_S on end. Each allowance below is a cost that the manual states."""

import collections
import dataclasses
import fnmatch
import math
import time
from collections.abc import Iterator

from kit.trials import fates
from kit.trials.limits import Limit, over_rate

LATE_S = 120
FULL = 0.9  # the part of a short rate that a mail server reaches
IN_TRANSFER_S = 3  # a message that was admitted before a pause can reach the receiver so much later
HELD_S = 25  # mail without a limit that has taken so long, and until the end of a pause, has waited for it
BUSY = 2  # a busy host answers 421 to further connections
CONNECT_TIMEOUT_S = {"postfix": 30, "exim": 135}  # Exim waits for as long as the kernel repeats its SYN
BOUNCING = ("unknown", "blocked", "spam")  # the first words of the recipients that receivers reject
STALLING = ("hangs", "is unreachable")
FAILING = ("answers 421", "answers 421 when busy", "is dead", "is unreachable")  # "Errors of a working host" in Exim's reference


@dataclasses.dataclass
class Target:
    """One address of an MX host or a relay."""

    name: str
    address: str
    behaviour: str
    receiver: object = None  # until the trial ends; None if nothing answers
    attempts: list = dataclasses.field(default_factory=list)  # the time of each SYN
    sessions: list = dataclasses.field(default_factory=list)
    answered: set = dataclasses.field(default_factory=set)  # the recipients that it has accepted or rejected


@dataclasses.dataclass
class Destination:
    domain: str
    targets: list
    limit: Limit
    is_ordered: bool = True  # otherwise, the mail server chooses among the targets at random
    is_relay: bool = False
    width: int = 1  # the most recipients in a message

    def has(self, *behaviours):
        return any(target.behaviour in behaviours for target in self.targets)

    def counters(self):
        """Return the targets of each of the limit's counters."""
        covered = [target for target in self.targets if fnmatch.fnmatch(target.name, self.limit.host or "*")]
        return [[target] for target in covered] if self.limit.per == "host" else [covered]


@dataclasses.dataclass
class Record:
    """One trial. Times are those of time.monotonic()."""

    server: str
    destinations: list
    began: float
    ended: float = math.inf
    sent: dict = dataclasses.field(default_factory=dict)  # (message, recipient): when it was submitted
    arrived: dict = dataclasses.field(default_factory=dict)  # a key of fates.keys(): when it has first arrived
    queued: set = dataclasses.field(default_factory=set)  # the messages that are in the queue at the end
    suspended: set = dataclasses.field(default_factory=set)  # recipients that Postfix has not tried after a busy host's 421s
    stopped: tuple = ()  # from when until when the operator has stopped or restarted something
    has_new_watcher: bool = False  # the operator has restarted Postfix's watcher
    left_while_stopped: int = 0
    of_suspect: set = dataclasses.field(default_factory=set)  # the messages for which a pause is meant
    paused: tuple = ()  # from when until when that was in force
    dialed: dict = dataclasses.field(default_factory=dict)  # as `arrived`: when its connection began, or had ended the last message
    processes: int = 0  # the most that have delivered mail at once
    slow_runs: list = dataclasses.field(default_factory=list)  # times at which Exim's latest queue run had not ended for long

    @property
    def is_exim(self):
        return self.server.startswith("exim")

    def close(self, ledger, syns):
        self.ended = time.monotonic()
        for message in list(ledger.messages):
            for key in fates.keys(message):
                self.arrived.setdefault(key, message.latest)
                self.dialed.setdefault(key, message.earliest)
        for target in (target for destination in self.destinations for target in destination.targets):
            target.attempts = syns.times(target.address)
            target.sessions = list(target.receiver.sessions) if target.receiver else []
            target.receiver = None

    def destination_of(self, recipient):
        """Return None for the bystander, unless its mail goes through the relay, too."""
        return next((one for one in self.destinations if one.is_relay or recipient.endswith(f"@{one.domain}")), None)

    def messages_to(self, destination):
        return len({message for message, recipient in self.sent if self.destination_of(recipient) is destination})


# Room


def connections_at(record, targets, at):
    timeout = CONNECT_TIMEOUT_S["exim" if record.is_exim else "postfix"]
    return sum(sum(began <= at < began + timeout for began in target.attempts) if target.behaviour == "is unreachable" else
               sum(session.began <= at < session.ended for session in target.sessions) for target in targets)


def counted_in(record, destination, session):
    """Return when the session has used the destination's rate of messages or recipients, once for each."""
    times, cost = (session.recipients, destination.width) if destination.limit.recipients else (session.offers, 1)
    # Exim counts a message at the greeting, and if it has waited, even before.
    return times or [session.began] * cost * record.is_exim


def is_full(record, destination, targets, at):
    limit = destination.limit
    if limit.connections:
        return connections_at(record, targets, at) >= limit.connections
    if limit.connects:
        return sum(at - limit.connects[1] <= began <= at for target in targets for began in target.attempts) >= FULL * limit.connects[0]
    allowed, window = limit.messages or limit.recipients
    used = sum(at - window <= counted <= at for target in targets for session in target.sessions
               for counted in counted_in(record, destination, session))
    return used + (destination.width if limit.recipients else 1) > allowed or (window <= 60 and used >= FULL * allowed)


def is_connected_to(behaviours, record, destinations, at):
    return connections_at(record, [target for one in destinations for target in one.targets if target.behaviour in behaviours], at) > 0


def has_room(record, destination, at, was_paused):
    if record.stopped and record.stopped[0] <= at <= record.stopped[1]:
        return False
    if was_paused and record.paused[0] <= at <= record.paused[1]:
        return False
    if destination is None and not record.stopped and not was_paused:
        return True  # nothing has left the bystander's mail in the queue
    # Mail in Exim's queue waits for a queue run, which any stalling or slow address can keep.
    if any(abs(at - seen) < 2 for seen in record.slow_runs) and is_connected_to((*STALLING, "is slow"), record, record.destinations, at):
        return False
    if destination is None:
        return True
    # Chance decides which mail meets a stalling address, or waits behind that mail, also without slotshare.
    if not destination.is_ordered and is_connected_to(STALLING, record, [destination], at):
        return False
    # slotshare learns a lower limit from a busy host.
    if destination.has("answers 421 when busy") and connections_at(record, destination.targets, at):
        return False
    return not any(is_full(record, destination, targets, at) for targets in destination.counters())


def spans_of_room(record, destination, was_paused):
    """Return the spans of time in which the destination's limit had room, each as [start, end]. was_paused: for the suspect."""
    spans, had_room = [], False
    for second in range(int(record.ended - record.began) + 1):
        at = record.began + second
        if (room := has_room(record, destination, at, was_paused)) and not had_room:
            spans.append([at, at])
        if had_room := room:
            spans[-1][1] = at
    return spans


# The checks


def late_mail(without, limited):
    late = collections.defaultdict(list)
    spans = {(id(destination), was_paused): spans_of_room(limited, destination, was_paused)
             for destination in (*limited.destinations, None) for was_paused in {False, bool(limited.paused)}}
    for key, arrived_alone in sorted(without.arrived.items()):
        mail = key[:2]
        if mail not in without.sent or mail not in limited.sent or key[1] in limited.suspended:
            continue
        destination = limited.destination_of(key[1])
        due = limited.sent[mail] + arrived_alone - without.sent[mail]
        arrived = limited.arrived.get(key, math.inf)
        was_paused = bool(limited.paused) and key[0] in limited.of_suspect
        if any(min(end, arrived) - max(start, due) > LATE_S for start, end in spans[id(destination), was_paused]):
            late[id(destination)].append((key, due - limited.began, arrived - limited.began))

    for destination in (*limited.destinations, None):
        # A busy host turns other messages away in each trial, and those wait for the mail server's own retry.
        turned_away = sum(len(target.attempts) - len(target.sessions) for target in destination.targets
                          if target.behaviour == "answers 421 when busy") * destination.width if destination else 0
        if len(cases := late[id(destination)]) > turned_away:
            (message, recipient, kind), due, arrived = cases[0]
            yield (f"{len(cases)} x late although its limit had room, such as the {kind} {message} to {recipient}: due at {due:.0f} s, "
                   + ("never arrived" if arrived == math.inf else f"arrived at {arrived:.0f} s"))


def broken_pause(without, limited):
    """The suspect's mail must not leave. A pause is shorter than LATE_S, so other mail that it holds needs a check of its own."""
    if not limited.paused:
        return
    began, ended = limited.paused
    left = [key for key, at in sorted(limited.arrived.items()) if key[0] in limited.of_suspect and key[2] == "mail" and at < ended
            and (limited.sent[key[:2]] > began or limited.dialed[key] > began + IN_TRANSFER_S)]
    if left:
        yield f"{len(left)} x left during its pause, such as {left[0][0]} to {left[0][1]}"

    others = [(*mail, "mail") for mail, at in sorted(limited.sent.items())
              if mail[0] not in limited.of_suspect and limited.destination_of(mail[1]) is None and began < at < ended - HELD_S]
    held = [key for key in others if key in without.arrived and limited.arrived.get(key, math.inf) > ended and not limited.stopped]
    if held:
        yield f"{len(held)} x held by another sender's pause, such as {held[0][0]} to {held[0][1]}"


def lost_mail(record):
    def may_be_unsubmitted(at):  # stopping Exim also ends each sendmail of a job
        return record.is_exim and record.stopped and record.stopped[0] - 10 <= at <= record.stopped[0]

    done = {key[:2] for key in record.arrived}
    lost = [mail for mail, at in record.sent.items() if mail not in done and mail[0] not in record.queued and not may_be_unsubmitted(at)]
    if lost:
        yield f"{len(lost)} x neither arrived nor queued, such as {lost[0][0]} to {lost[0][1]}"


def changed_mail(without, limited):
    """without, limited: the fates. Mail that has arrived only with slotshare must have arrived once, and no bounce may be new."""
    def expected(key, copies):
        return copies[:1] if key[2] == "mail" or key[1].startswith(BOUNCING) else []

    return fates.differences({key: without.get(key) or expected(key, copies) for key, copies in limited.items()}, limited)


def allowed_attempts(record, destination, target, alone):
    messages = record.messages_to(destination)
    allowed = 2 * alone + 10
    if record.is_exim and target.behaviour in FAILING:
        allowed += 3 * messages  # in the first two minutes of an outage: at its arrival, and in two queue runs
    else:
        allowed += messages  # mail that leaves one by one shares no connection, and lets Postfix suspend no destination
    if record.has_new_watcher and destination.is_ordered and target in destination.targets[:-1]:
        allowed += messages  # mail that waits for the next host asks this one once more
    return allowed


def allowed_failed_logins(record, destination, alone):
    """With the queue settings of `on`, Postfix can try each message before it suspends a destination."""
    return 2 * alone + 5 + (0 if record.is_exim else record.messages_to(destination))


def further_attempts(without, limited):
    for before, destination in zip(without.destinations, limited.destinations, strict=True):
        for alone, target in zip(before.targets, destination.targets, strict=True):
            where = f"{target.name} at {target.address}, which {target.behaviour},"
            logins = [sum(session.failed_logins for session in one.sessions) for one in (target, alone)]
            if logins[0] > allowed_failed_logins(limited, destination, logins[1]):
                yield f"{where} had {logins[0]} failed logins instead of {logins[1]}"
            elif len(target.attempts) > allowed_attempts(limited, destination, target, len(alone.attempts)):
                yield f"{where} had {len(target.attempts)} attempts instead of {len(alone.attempts)}"


def allowed_processes(record, alone):
    if not record.is_exim:
        return max(alone, 50) + 25  # half of the 100 smtp processes may wait, beside those that deliver
    waiters = 0
    for destination in record.destinations:
        limit = destination.limit
        slots = limit.connections or (limit.connects or limit.messages or limit.recipients)[0]
        waiters += min(5 * slots * len(destination.counters()), 100, record.messages_to(destination))
    return alone + alone // 2 + 10 + waiters


def excess_connections(record):
    for destination in record.destinations:
        for targets in destination.counters() if destination.limit.connects else ():
            if destination.is_relay and destination.limit.domain:
                continue  # a SYN does not show whose mail it is for
            attempts = sorted((at, at, 1) for target in targets if target.sessions for at in target.attempts)
            if excess := over_rate(attempts, *destination.limit.connects, record.began, sliding=True):
                yield f"{targets[0].name} had {excess[0]} connections in {excess[1]:.1f} s at a limit of {destination.limit.connects}"


def excess_of_sender(record: Record) -> Iterator[str]:
    """A sender's quota counts each recipient that is delivered or bounced. The messages whose names begin with "m" have one sender."""
    for destination in (one for one in record.destinations if one.limit.per == "sender"):
        answered = set().union(*(target.answered for target in destination.counters()[0]))
        ended = {(message, recipient) for message, recipient, kind in record.arrived
                 if message.startswith("m") and recipient in answered and kind in ("mail", "notice (failed)")
                 and fnmatch.fnmatch(recipient, f"*@{destination.limit.domain or '*'}")}
        if len(ended) > (allowed := destination.limit.recipients[0]):
            yield f"{len(ended)} recipients for {destination.domain} were delivered or have bounced at a sender's quota of {allowed}"


def findings(without, limited):
    """Yield a sentence for each way in which two outcomes of a drawn site differ by more than they may."""
    yield from changed_mail(without.fates, limited.fates)
    before, after = without.record, limited.record
    yield from lost_mail(after)
    yield from late_mail(before, after)
    yield from broken_pause(before, after)
    yield from further_attempts(before, after)
    yield from excess_connections(after)
    yield from excess_of_sender(after)
    if after.processes > allowed_processes(after, before.processes):
        yield f"{after.processes} processes have delivered mail at once instead of {before.processes}"
    if after.left_while_stopped > before.left_while_stopped:
        yield f"{after.left_while_stopped} queued messages have left while the mail server was stopped"
