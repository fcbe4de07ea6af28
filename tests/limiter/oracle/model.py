# SPDX-License-Identifier: MIT
"""Random configurations, and what slotshare.ini(5) says that they mean. This shares no code with slotshare."""
import dataclasses
import fnmatch
import math
import time
from collections import namedtuple

OPEN, NODE_OPEN = "cluster_max_outbound_connections", "max_outbound_connections"
STARTS, MESSAGES, RECIPIENTS = (f"cluster_outbound_throttle_{what}" for what in ("connections", "messages", "recipients"))
BINDINGS = ("tx", "bulk-1", "bulk-2")
RECEIVERS = (("a.test", "mx1.big.test"), ("b.test", "mx2.big.test"), ("b.test", "mx.small.test"), ("c.test", "mx.small.test"))
SENDERS = ("", "alice@shop.test", "bob@shop.test", "eve@acme.test")
NODES = 3
QUOTA_S = 3600
# The scopes, in the order in which they apply. An exact name comes before a pattern.
SCOPES = ({"binding": "tx", "host": "mx1.big.test"}, {"host": "mx2.big.test"}, {"host": "*.big.test"},
          {"binding": "bulk-1", "domain": "b.test"}, {"binding": "bulk-2"}, {"domain": "c.test"}, {})

Mail = namedtuple("Mail", "node binding domain host recipients sender", defaults=[""])
# key: identifies the count. seconds: the window of a rate limit, else 0. weight: what this mail adds to the count.
Counter = namedtuple("Counter", "key most seconds enforced weight section option")


def matches(name, patterns):
    wanted = [p for p in patterns if not p.startswith("!")]
    return ((not wanted or any(fnmatch.fnmatchcase(name, p) for p in wanted))
            and not any(fnmatch.fnmatchcase(name, p[1:]) for p in patterns if p.startswith("!")))


@dataclasses.dataclass(eq=False)
class Section:
    name: str        # of a [limit]; "": a scope
    names: dict      # binding, sender, domain or host -> its patterns
    limits: dict     # option -> (most, seconds)
    count_per: tuple = ()
    enforce: bool = True
    first: tuple = ()
    hours: str = ""  # "open" or "closed", for the next hours
    warm_up: int = 0

    def applies(self, mail):
        return (all(matches(getattr(mail, part), patterns) for part, patterns in self.names.items())
                and (mail.sender or not {"sender", "sender_domain"} & {*self.count_per}))

    def is_for_senders(self):
        return bool({"sender", "sender_domain"} & {*self.names, *self.count_per})

    def goes_first(self, mail):
        return any(fnmatch.fnmatchcase(name, pattern) for name in (mail.binding, f"sender:{mail.sender}") for pattern in self.first)

    def parts(self, option):
        """Return the parts of a connection that have counts of their own."""
        is_global = not self.name and not self.names
        return self.count_per or (("domain",) if is_global and option in (OPEN, NODE_OPEN) else ())

    def options(self):
        """Return the options of `slotshare override` that name the section."""
        if self.name:
            return ["--limit", self.name]
        return [word for part, (name,) in self.names.items() for word in (f"--{part}", name)] or ["--scope", "global"]

    def text(self, now):
        if self.name:
            lines = [f'[limit "{self.name}"]', *(f"{part}s = {' '.join(names)}" for part, names in self.names.items())]
        else:
            lines = ["[" + (" ".join(f'{part} "{name}"' for part, (name,) in self.names.items()) or "global") + "]"]
        lines += [f"{option} = {most}" + (f"/{seconds}" if seconds else "") for option, (most, seconds) in self.limits.items()]
        hour = time.gmtime(now).tm_hour + (-3 if self.hours == "open" else 8)
        yesterday = time.strftime("%Y-%m-%d", time.gmtime(now - 86400))
        optional = {"count_per": " ".join(self.count_per), "first": " ".join(self.first), "enforce": "" if self.enforce else "no",
                    "hours": self.hours and f"{hour % 24:02}:00-{(hour + 8) % 24:02}:30 UTC",
                    "warm_up": self.warm_up and f"{self.warm_up} " * 3 + f"daily from {yesterday}"}
        return "".join(f"{line}\n" for line in lines + [f"{key} = {value}" for key, value in optional.items() if value])


class World:
    """The file, and what operators and replies have changed."""

    def __init__(self, sections, addresses=("192.0.2.1",) * NODES, pool=""):
        """addresses: that of each node. pool: the address of the bindings bulk-* on all nodes, if they have one"""
        self.addresses, self.pool = addresses, pool
        self.sections = sections  # the scopes among them are in the order of SCOPES
        self.overrides = {}       # section -> limit
        self.throttles = {}       # key of a counter -> limit
        self.drained = set()
        self.began = time.time()

    def text(self):
        return "[defaults]\nback_off = 50% for 1h\n" + "".join(section.text(self.began) for section in self.sections)

    def node_text(self, node):
        """Return the lines for the [node] of a node."""
        return f"source_address = {self.addresses[node]}\n" + (self.pool and f"source_address = {self.pool} for bulk-*\n")

    def part(self, mail, part):
        """Return what a word of count_per is for this mail."""
        if part == "address":
            return self.pool if self.pool and mail.binding.startswith("bulk-") else self.addresses[mail.node]
        return mail.sender.partition("@")[2] if part == "sender_domain" else getattr(mail, part)

    def counter(self, section, option, mail):
        most, seconds = section.limits[option]
        key = (self.sections.index(section), option, mail.node if option == NODE_OPEN else None,
               tuple(self.part(mail, part) for part in section.parts(option)))
        enforced = section.enforce
        if option == OPEN and section in self.overrides:
            most, enforced = self.overrides[section], True
        elif not seconds:
            most = 0 if section.hours == "closed" else min(most, section.warm_up or most)
        if key in self.throttles:
            most, enforced = min(most, self.throttles[key]), True
        return Counter(key, most, seconds, enforced, mail.recipients if option == RECIPIENTS else 1, section, option)

    def counters(self, mail):
        """Each [limit] that matches counts the mail. Of the scopes, the first one that sets an option does,
        and in addition each one with names whose override does not raise its limit.
        The scope of a binding does not displace one that counts by address."""
        found, scoped, unbound = [], set(), set()
        for section in self.sections:
            for option in section.limits if section.applies(mail) else ():
                lowers = option == OPEN and section.names and self.overrides.get(section, math.inf) <= section.limits[OPEN][0]
                alone = next((n for n, c in enumerate(found) if c.section.names == {"host": [mail.host]} and c.option == OPEN), None)
                if lowers and not section.name and section.count_per == ("host",) and alone is not None:
                    found[alone] = found[alone]._replace(most=min(found[alone].most, self.overrides[section]))  # both count this host
                elif section.name or option not in scoped or lowers or ("address" in section.count_per and option not in unbound):
                    found.append(self.counter(section, option, mail))
                if not section.name:
                    scoped.add(option)
                if not section.name and "binding" not in section.names:
                    unbound.add(option)
        return found


def random_rate(random):
    option = random.choice((STARTS, MESSAGES, RECIPIENTS))
    return {option: (random.randint(6, 30), QUOTA_S) if random.random() < 0.4 else (random.randint(6, 12), 1)}


def random_limit(random, name):
    names = {part: random.choice(choices) for part, choices in (
        ("binding", (["tx"], ["bulk-*"], ["tx", "bulk-1"])),
        ("host", (["*.big.test"], ["*.test", "!mx2.big.test"], ["!mx.small.test"])),
        ("domain", (["b.test"], ["a.test", "c.test"]))) if random.random() < 0.35}
    section = Section(name, names, {OPEN: (random.randint(1, 7), 0)},
                      count_per=random.choice(((), ("address",), ("address", "host"), ("binding",), ("host",), ("binding", "domain"))),
                      first=random.choice(((), ("tx",), ("sender:alice@shop.test",), ("bulk-*", "sender:*@acme.test"))))
    kind = random.choice(("plain", "plain", "rate", "rate", "node", "hours", "observed", "warm_up"))
    if kind == "rate":
        section.limits.update(random_rate(random))
    elif kind == "node":
        section.limits[NODE_OPEN] = (random.randint(1, 3), 0)
    elif kind == "hours":
        section.hours = random.choice(("open", "closed")) if names else "open"
    elif kind == "observed":
        section.enforce = False
    elif kind == "warm_up":
        section.limits[OPEN], section.warm_up = (9, 0), random.randint(1, 4)
    return section


def random_limit_of_senders(random):
    count_per = random.choice(((), ("sender",), ("sender",), ("sender_domain",), ("sender", "domain")))
    senders = random.choice((["*@shop.test"], ["!alice@shop.test"], ["*.test", "!*@acme.test"], *[None] * len(count_per)))
    rate = (random.randint(6, 20), QUOTA_S) if random.random() < 0.6 else (random.randint(6, 12), 1)
    return Section("senders", {"sender": senders} if senders else {}, {random.choice((MESSAGES, RECIPIENTS)): rate}, count_per)


def random_world(random):
    scopes = [Section("", {part: [name] for part, name in names.items()}, {OPEN: (random.randint(1, 8), 0)},
                      first=random.choice(((), ("tx",))))
              for names in SCOPES if random.random() < 0.3]
    for scope in scopes:
        if list(scope.names) in ([], ["host"]) and "mx2.big.test" not in scope.names.get("host", ()) and random.random() < 0.4:
            scope.count_per = ("host",)
        elif not scope.names and random.random() < 0.6:
            scope.count_per = ("address", "domain")
        elif random.random() < 0.25:
            scope.limits[STARTS] = (random.randint(6, 12), 1)
    limits = [random_limit(random, f"l{i}") for i in range(random.randint(1, 3))]
    limits += [random_limit_of_senders(random)] if random.random() < 0.6 else []
    return World(scopes + limits, [f"192.0.2.{random.randint(1, 3)}" for _ in range(NODES)],
                 random.choice(("", "192.0.2.1", "2001:db8::7")))
