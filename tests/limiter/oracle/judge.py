# SPDX-License-Identifier: MIT
"""Open connections on real nodes, and compare each result with the model.

The judge knows every connection that is open, so it knows whether the next one may open:

OVER  a connection got a slot although one of its limits had no room
IDLE  it got none although all had room, or mail that goes first was passed
LIE   an explanation has other limits, or other connections in use, than there are

No verdict depends on the speed of the machine. What must happen gets a long time, and a slow machine can only hide what must not.
"""
import threading
import time

import slotshare

from kit.polling import poll
import model


class FindingError(Exception):
    def __init__(self, verdict, text):
        super().__init__(f"{verdict}: {text}")
        self.verdict = verdict


class Attempt(threading.Thread):
    """A caller that waits. It has its own handle, because closing that ends the wait and releases the slot."""

    def __init__(self, node, mail, seconds):
        super().__init__()
        self.mail, self.seconds, self.slot = mail, seconds, None
        self.segment = slotshare.Segment(node.segment, node.directory)
        self.counters = []  # when it got its slot; a node's address can change later
        self.asked = self.got = time.monotonic()
        self.closing = False
        self.start()

    def run(self):
        mail = self.mail
        try:
            self.slot = self.segment.acquire(mail.binding, mail.domain, mail.host, wait=self.seconds, recipients=mail.recipients,
                                             sender=mail.sender)
        except slotshare.Error:
            if not self.closing:
                raise
        self.got = time.monotonic()

    def close(self):
        self.closing = True
        self.segment.close()
        self.join()


class Judge:
    def __init__(self, world, nodes, patience, glance):
        """patience: seconds for what must happen; glance: for what must not"""
        self.world, self.nodes, self.patience, self.glance = world, nodes, patience, glance
        self.segments = [slotshare.Segment(node.segment, node.directory) for node in nodes]
        self.open = []         # attempts with a slot
        self.sent = []         # all that ever had one
        self.disturbed = False  # a node was drained or restarted, which may cost a part of a quota

    def close(self):
        self.release(self.open)
        for segment in self.segments:
            segment.close()

    def attempt(self, mail, seconds):
        return Attempt(self.nodes[mail.node], mail, seconds)

    def release(self, attempts):
        for attempt in list(attempts):
            attempt.close()
            self.open.remove(attempt)

    def used(self, counter, attempts):
        return sum(c.weight for a in attempts for c in a.counters if c.key == counter.key)

    def obstacles(self, mail, without=None):
        """Return the counters that have no room for the mail, however long it waits."""
        still_open = [a for a in self.open if a is not without]
        return [c for c in self.world.counters(mail) if c.enforced and c.seconds in (0, model.QUOTA_S)
                and self.used(c, self.sent if c.seconds else still_open) + c.weight > c.most]

    def must_go(self, mail, without=None):
        """The manual lets nodes set a part of a quota aside, so only its first half is certain."""
        return mail.node not in self.world.drained and not self.obstacles(mail, without) and not any(
            c.enforced and c.seconds == model.QUOTA_S
            and (self.disturbed or self.used(c, self.sent) + c.weight > c.most // 2)
            for c in self.world.counters(mail))

    def note(self, attempt, drained=()):
        """Judge an attempt that has ended, and keep its slot. Return whether it has one."""
        if not attempt.slot:
            attempt.close()
            return False
        obstacles = self.obstacles(attempt.mail)
        attempt.counters = self.world.counters(attempt.mail)
        self.open.append(attempt)
        self.sent.append(attempt)
        if obstacles or attempt.mail.node in drained:
            raise FindingError("OVER", f"{attempt.mail} got a slot despite {obstacles or 'the drain'}")
        for counter in self.world.counters(attempt.mail):
            for start in self.sent if counter.enforced and counter.seconds == 1 else ():
                window = [a for a in self.sent if a.asked >= start.asked and a.got < start.asked + 1]
                if self.used(counter, window) > counter.most:
                    raise FindingError("OVER", f"{self.used(counter, window)} in one window of {counter}")
        return True

    def probe(self, mail):
        must = self.must_go(mail)
        attempt = self.attempt(mail, self.patience if must else self.glance)
        attempt.join()
        if not self.note(attempt, self.world.drained) and must:
            raise FindingError("IDLE", f"{mail} got no slot of {self.world.counters(mail)}: {self.explain(mail).reason}")

    def burst(self, mails, during=lambda: None):
        """Let callers race for slots, and hold those, while something happens that changes no limit."""
        attempts = [self.attempt(mail, self.glance) for mail in mails]
        during()
        for attempt in attempts:
            attempt.join()
        for attempt in attempts:
            self.note(attempt)

    def beside_waiter(self, blocked, mails):
        """A caller that cannot connect takes nothing away from others."""
        waiter = self.attempt(blocked, None)
        try:
            for mail in mails:
                self.probe(mail)
            if waiter.slot:
                raise FindingError("OVER", f"{blocked} got a slot despite {self.obstacles(blocked)}")
        finally:
            waiter.close()

    def rivals(self, holder, mails):
        """Return a mail that goes first and one that does not, which both need only the slot of this holder."""
        found = {}
        for mail in (m._replace(node=holder.mail.node) for m in mails):
            counters, obstacles = self.world.counters(mail), self.obstacles(mail)
            if len(obstacles) == 1 and not any(c.seconds for c in counters) and self.must_go(mail, holder):
                full = obstacles[0]
                found.setdefault(full.key, {})[full.section.goes_first(mail)] = mail
        return next(((pair[True], pair[False]) for pair in found.values() if len(pair) == 2), None)

    def goes_first(self, holder, first, other):
        """The others get every fourth slot, and priority lapses if its caller does not run for 0.16 s. So allow many rounds."""
        mail = holder.mail
        end = time.monotonic() + self.patience
        while time.monotonic() < end:
            waiters = []
            for rival in (other, first):
                waiters.append(self.attempt(rival, None))
                time.sleep(0.15)
            self.release([holder])
            self.eventually("IDLE", f"neither {first} nor {other} got a slot", lambda waiters=waiters: any(w.slot for w in waiters))
            won = bool(waiters[1].slot)
            for waiter in waiters:
                waiter.close()
            if won or not self.must_go(mail):
                return
            self.probe(mail)
            holder = self.open[-1]
        raise FindingError("IDLE", f"{first} goes first, but {other} always got the slot")

    def explain(self, mail):
        return self.segments[mail.node].explain(mail.binding, mail.domain, mail.host, recipients=mail.recipients, sender=mail.sender)

    def shown(self, mail):
        why = self.explain(mail)
        return [limit for limit in why.counter[:why.count] if limit.limit >= 0]

    def eventually(self, verdict, text, condition):
        if not poll(condition, self.patience, 0.01):
            raise FindingError(verdict, text() if callable(text) else text)

    def check_explanation(self, mail):
        here = [a for a in self.open if a.mail.node == mail.node]
        drained = mail.node in self.world.drained  # such a node enforces every limit
        true = sorted((c.most, c.seconds, 0 if c.seconds else self.used(c, here), c.enforced or drained)
                      for c in self.world.counters(mail))

        def said():
            return sorted((limit.limit, limit.seconds, 0 if limit.seconds else limit.in_use, not limit.observed)
                          for limit in self.shown(mail))
        self.eventually("LIE", lambda: f"(limit, window, in use, enforced) of {mail} are {true}, not {said()}", lambda: said() == true)
