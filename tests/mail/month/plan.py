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

# A site without a relay also sends to a slow archive, and to two receivers whose first MX host takes no mail. These are two, because
# a burst under a rate would fill the campus's slots for a moment, and so excuse its mail.
CAMPUS, SCHOOL, ARCHIVE = "mx2.campus.example", "mx2.school.example", "mx.archive.example"
FIRST_MX = {CAMPUS: "mx1.campus.example", SCHOOL: "mx1.school.example"}
FURTHER_MX = {"campus.example": CAMPUS, "school.example": SCHOOL, "college.example": SCHOOL, "library.example": SCHOOL,
              "archive.example": ARCHIVE}
FURTHER_LIMITS = [Limit("campus", "connections", 5, receiver=CAMPUS),
                  Limit("school", "recipients", 60, 60, domain="school.example"),
                  Limit("college", "messages", 10, 60, domain="college.example"),
                  Limit("library", "recipients", 100, 240, domain="library.example"),  # a crash costs a smaller one more than 2%
                  Limit("archive", "connections", 5, per="host", receiver=ARCHIVE)]
FIRST_HOSTS = ("defers", "defers", "is dead")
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
        self.first_host = ""  # what those of FIRST_MX do, if they get mail
        if only_reboots:
            self.draw_reboots()
        else:
            self.draw_mail()
            self.draw_events()
        if self.has_relay:
            self.draw_quota()
        elif not only_reboots:
            self.limits += FURTHER_LIMITS
            self.draw_next_hosts()
            self.draw_backlog()
        if self.has_relay and self.server == "postfix":  # its domain is then the relay, as `slotshare reload` warns
            self.limits = [limit for limit in self.limits if not limit.domain]
        self.mail.sort()

    def __str__(self):
        route = f", a first MX host {self.first_host}" if self.first_host else ", relay" * self.has_relay
        return f"seed {self.seed} ({self.hosts} x {self.server} on {self.release}{route})"

    def has(self, kind):
        return any(step.kind == kind for step in self.steps)

    def receiver(self, address):
        return RELAY if self.has_relay else (MX | FURTHER_MX)[address.partition("@")[2]]

    def send(self, at, sender, count=1, domains=tuple(MX), choice=None):
        recipients = [f"r{next(self.numbers)}@{self.random.choice(domains)}" for _ in range(count)]
        if choice is None:
            choice = self.random.randrange(6)
        self.mail.append(Mail(at, choice, f"{sender}@shop.example", recipients))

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

    def draw_next_hosts(self):
        """Each kind of limit stands between the two MX hosts."""
        draw = self.random
        self.first_host = FIRST_HOSTS[(self.seed // 2 + self.seed // 12) % len(FIRST_HOSTS)]  # in turn, for each size of a cluster
        for at in self.times(100, draw.uniform(0, 600), 5):
            self.send(at, "dean", 1, ["campus.example"])

        # The attempts at the first host leave no room in these rates for those at the second.
        for since in 0, MONTH_S / 2:
            self.send(since + draw.uniform(0, 240), "teacher", 40, ["school.example"])
        for at in self.times(15, draw.uniform(0, 500), 5):
            self.send(at, "tutor", 1, ["college.example"])

        # The last of these leave when the quota's window has ended twice.
        for number, at in enumerate(self.times(55, 0, 60)):
            self.send(at, f"loans{number % 2}", 4, ["library.example"])

    def draw_backlog(self):
        """One host gets far more than can wait in processes. Its slots can send that in two minutes, but one connection needs eight."""
        choice = self.random.randrange(6)
        for at in self.times(150, self.random.uniform(0, 500), 5):
            self.send(at, "scans", 1, ["archive.example"], choice)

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
