# SPDX-License-Identifier: MIT
"""A limit of a site. It writes its section of slotshare.ini, and checks itself against what the receivers recorded."""

import collections
import dataclasses
import fnmatch
import math

# The part of a rate's window by which a sender may be late between slotshare's count and the receiver's.
LATENESS = 0.25


@dataclasses.dataclass
class Limit:
    host: str = ""  # a name or a pattern
    domain: str = ""
    binding: str = ""  # in a [limit]; all mail of the site must have it
    per: str = ""  # count_per: "host", "domain", "address", "binding" or "sender", which the receiver knows by its address
    senders: str = ""  # in a [limit]: from:ADDRESS
    first: str = ""
    back_off: str = ""
    connections: int | None = None
    messages: tuple | None = None  # (N, seconds)
    connects: tuple | None = None  # a rate of connections, which excesses() does not check
    recipients: tuple | None = None
    scope: bool = True  # [host], [domain] or [global]; otherwise a [limit]
    canonical: str = ""  # the receiver's own name, if `host` is an alias
    closed_from: float = 0  # between these times, the limit is 0 connections
    closed_until: float = 0

    def section(self, number):
        if not self.scope:
            lines = [f'[limit "limit{number}"]', self.host and f"hosts = {self.host}",
                     self.domain and f"domains = {self.domain}", self.binding and f"bindings = {self.binding}",
                     self.senders and f"senders = {self.senders}"]
        else:
            lines = [f'[host "{self.host}"]' if self.host else f'[domain "{self.domain}"]' if self.domain else "[global]"]
        connections = 0 if self.closed_until == math.inf else self.connections
        lines += [self.per and f"count_per = {self.per}", self.first and f"first = {self.first}",
                  self.back_off and f"back_off = {self.back_off}",
                  connections is not None and f"cluster_max_outbound_connections = {connections}",
                  self.connects and f"cluster_outbound_throttle_connections = {self.connects[0]}/{self.connects[1]}",
                  *(f"cluster_outbound_throttle_{unit} = {rate[0]}/{rate[1]}" for unit, rate in self.rates())]
        return "".join(f"{line}\n" for line in lines if line)

    def rates(self):
        return [(unit, rate) for unit, rate in (("messages", self.messages), ("recipients", self.recipients)) if rate]

    def counter(self, session):
        """Return the name of the counter that this session belongs to, or None."""
        if not (fnmatch.fnmatch(session.host, self.canonical or self.host or "*")
                and fnmatch.fnmatch(session.domain, self.domain or "*")):
            return None
        each = {"host": session.host, "domain": session.domain, "address": session.source, "binding": session.source,
                "sender": "", "": ""}[self.per]
        return each or self.host or self.domain or "all"

    def excesses(self, ledger, began, sliding):
        """Yield a sentence for each way in which the receivers got more than this limit allows."""
        most = collections.Counter()
        for at, sessions in ledger.censuses:
            allowed = 0 if self.closed_from <= at < self.closed_until else self.connections
            for counter, count in collections.Counter(map(self.counter, sessions)).items():
                if counter and allowed is not None and count > allowed:
                    most[counter, allowed] = max(most[counter, allowed], count)
        for (counter, allowed), count in most.items():
            yield f"{counter} had {count} connections at a limit of {allowed}"
        counted = collections.defaultdict(list)
        for message in sorted(ledger.messages, key=lambda m: m.latest):
            if (counter := self.counter(message.session)) and self.senders in ("", f"from:{message.sender}"):
                counted[message.sender if self.per == "sender" else counter].append(message)
        for unit, (allowed, window) in self.rates():
            for counter, messages in counted.items():
                events = [(m.earliest, m.latest, len(m.recipients) if unit == "recipients" else 1) for m in messages]
                if excess := over_rate(events, allowed, window, began, sliding):
                    yield f"{counter} got {excess[0]} {unit} in {excess[1]:.1f} s at a limit of {allowed}/{window}"


def over_rate(events, allowed, window, began, sliding):
    """Return (count, seconds) of an excess, or None. events: (earliest, latest, count).

    A receiver sees a message some time after slotshare has counted it, so a stalled sender can move it into the next
    window. The total since the first submission holds however late a sender is. The sliding window is sharper, but
    it assumes that no sender stalls for more than LATENESS of the window."""
    total = 0
    for _, latest, count in events:
        total += count
        if total > allowed * math.ceil((latest - began) / window):
            return total, latest - began
    for start, _, _ in events if sliding else ():
        span = window * (1 - LATENESS)
        total = sum(count for earliest, latest, count in events if earliest >= start and latest < start + span)
        if total > allowed:
            return total, span
    return None
