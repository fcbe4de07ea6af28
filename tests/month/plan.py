# SPDX-License-Identifier: MIT
"""What a seed draws: the site, its mail and its events. Any 24 seeds in a row have each kind of site once."""

import collections
import itertools
import random

from records import Limit

MONTH_S = 900
RELAY = "smtp.relay.example"
MX = {"gmail.com": "gmail-smtp-in.l.google.com", "yahoo.com": "mta5.am0.yahoodns.net", "partner.example": "mx.partner.example",
      "office.example": "mx.office.example"}
# Those of `slotshare providers on` and of the README.
LIMITS = [Limit("google", "connections", 5, per="host", receiver=MX["gmail.com"]),
          Limit("yahoo", "connections", 5, per="host", receiver=MX["yahoo.com"]),
          Limit("partner", "messages", 300, 60, domain="partner.example"),
          Limit("each", "recipients", 200, 3600, per="sender")]
SITES = list(itertools.product(("bookworm", "trixie"), (False, True), (1, 2, 3), ("postfix", "exim")))
DURATIONS = {"power cut": (10, 60), "off": (150, 240), "drain": (30, 180), "outage": (90, 180)}

# `choice` picks a host, or a kind of outage, from those that there are at that time.
Mail = collections.namedtuple("Mail", "at choice sender recipients")
Step = collections.namedtuple("Step", "at choice kind seconds")


class Plan:
    def __init__(self, seed, only_reboots=False):
        self.seed, self.random, self.numbers = seed, random.Random(seed), itertools.count()
        self.release, self.has_relay, self.hosts, self.server = SITES[seed % len(SITES)]
        self.limits, self.mail, self.steps = LIMITS[:], [], []
        if only_reboots:
            self.draw_reboots()
        else:
            self.draw_mail()
            self.draw_events()
        if self.has_relay:
            self.draw_quota()
        if self.has_relay and self.server == "postfix":  # its domain is then the relay, as `slotshare reload` warns
            self.limits = [limit for limit in self.limits if not limit.domain]
        self.mail.sort()

    def __str__(self):
        return f"seed {self.seed} ({self.hosts} x {self.server} on {self.release}{', relay' * self.has_relay})"

    def has(self, kind):
        return any(step.kind == kind for step in self.steps)

    def receiver(self, address):
        return RELAY if self.has_relay else MX[address.partition("@")[2]]

    def send(self, at, sender, count=1, domains=tuple(MX)):
        recipients = [f"r{next(self.numbers)}@{self.random.choice(domains)}" for _ in range(count)]
        self.mail.append(Mail(at, self.random.randrange(6), f"{sender}@shop.example", recipients))

    def times(self, count, since=0, seconds=MONTH_S):
        return [since + self.random.uniform(0, seconds) for _ in range(count)]

    def draw_mail(self):
        draw = self.random
        for number, at in enumerate(self.times(130)):
            self.send(at, f"new{number}", draw.choice((1, 1, 1, 2, 3)))
        for at in self.times(40):
            self.send(at, draw.choice(("ann", "bob", "eve")))

        # A newsletter is over its limit early, and a list about halfway through.
        for at in self.times(draw.randint(55, 75), draw.uniform(0, 60), 60):
            self.send(at, "news", draw.choice((1, 1, 10, 10)), [draw.choice(list(MX))])
        for at in self.times(14):
            self.send(at, "club", draw.randint(20, 45), draw.sample(list(MX), draw.randint(1, 2)))

        if draw.random() < 0.3:
            for number, at in enumerate(self.times(330, draw.uniform(0, 600), 30)):
                self.send(at, f"invoices{number % 3}", 1, ["partner.example"])

    def draw_events(self):
        """One at a time, while the month lasts. An upgrade comes first, so that the faults of the earlier release decide nothing."""
        draw = self.random
        kinds = ["reboot", "power cut", "off", "reload"] + ["drain"] * (self.hosts > 1) + ["join"] * (self.hosts < 3)
        kinds = ["reboot", "outage", *draw.sample(kinds, 3)]
        draw.shuffle(kinds)
        if draw.random() < 0.4:
            kinds.insert(0, "upgrade")

        durations = [draw.randint(*DURATIONS.get(kind, (0, 0))) for kind in kinds]
        pauses = sorted(self.times(len(kinds), 30, MONTH_S - 210 - sum(durations)))
        for i, kind in enumerate(kinds):
            self.steps.append(Step(pauses[i] + sum(durations[:i]), draw.randrange(6), kind, durations[i]))

    def draw_reboots(self):
        """A sender needs the very last recipient of its quota after three clean reboots."""
        self.steps = [Step(20 + number, number, "reboot", 0) for number in range(3)]
        for at in self.times(9, 0, 5):
            self.send(at, "news", 20, ["office.example"])
        for at in self.times(25, 120, 5):
            self.send(at, "news", 1, ["office.example"])

    def draw_quota(self):
        """The operator has bought about as much as the senders may send."""
        wanted = collections.Counter(mail.sender for mail in self.mail for _ in mail.recipients)
        volume = sum(min(count, LIMITS[-1].allowed) for count in wanted.values())
        self.limits.append(Limit("relay", "recipients", round(volume * self.random.uniform(0.93, 1.05)), 86400, receiver=RELAY))
