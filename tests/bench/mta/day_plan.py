# SPDX-License-Identifier: MIT
"""The receivers and the mail of tests/bench/mta/day. A seed decides the receivers' limits, and who gets which message.

The receivers are as slow as it takes for their limits, not the processors, to set the pace."""

import dataclasses
import math
import os
import random
import re
from typing import Any

from kit.paths import SOURCE
from kit.receiver import Server

PROVIDERS_FILE = os.path.join(SOURCE, "conf/providers.ini.example")
CAMPAIGN, TRANSACTIONAL = "news@sender.example", "app@sender.example"
TRANSACTIONAL_PART = 0.2
DELAYS = 3  # of a message: EHLO, EHLO within TLS, and the text. Postfix does not reuse such a connection
# The providers that also limit a rate, and for how many seconds each blocks a sender that exceeds it.
BLOCKS_S = {"google": 0, "outlook.com": 0, "yahoo": 120}
TAIL, TAIL_PERCENT, TAIL_ACCEPTS = 200, 26, 10
NUMBER = re.compile(r"(?m)^((?:cluster_max_outbound_)?connections = )(\d+)")

Message = tuple[str, str, str]  # identity, sender, recipient


@dataclasses.dataclass(frozen=True)
class Host(Server):
    """An MX host, with what quick_receiver.py can do besides."""

    provider: str = ""
    greylists_s: int = 0
    per_minute: int = 0
    blocks_s: int = 0


@dataclasses.dataclass(frozen=True)
class Provider:
    name: str  # of its [limit] in the providers' file
    hosts: tuple[tuple[int, str], ...]  # preference and name
    domains: dict[str, float]  # percent of all mail. Those in .example are its customers, which an operator does not know


def customers(letter: str, count: int, percent: float) -> dict[str, float]:
    return {f"{letter}{i}.example": percent / count for i in range(count)}


PROVIDERS = (
    Provider("google", ((5, "gmail-smtp-in.l.google.com"), (10, "alt1.gmail-smtp-in.l.google.com")),
             {"gmail.com": 27, **customers("g", 30, 8)}),
    Provider("outlook.com", ((2, "outlook-com.olc.protection.outlook.com"),), {"hotmail.com": 7, "outlook.com": 4}),
    Provider("microsoft-365", ((0, "customer.mail.protection.outlook.com"),), customers("m", 30, 12)),
    Provider("yahoo", ((1, "mta5.am0.yahoodns.net"), (1, "mta6.am0.yahoodns.net")), {"yahoo.com": 7, "aol.com": 1}),
    Provider("apple", ((10, "mx01.mail.icloud.com"), (10, "mx02.mail.icloud.com")), {"icloud.com": 4}),
    Provider("gmx", ((10, "mx00.emig.gmx.net"), (10, "mx01.emig.gmx.net")), {"gmx.de": 2.5}),
    Provider("orange", ((10, "smtp-in.orange.fr"),), {"orange.fr": 1.5}),
)


def sections() -> list[tuple[str, str]]:
    """Split the providers' file. Each part has the name of its [limit], or ""."""
    with open(PROVIDERS_FILE, encoding="utf-8") as file:
        parts = re.split(r"(?m)^(?=\[)", file.read())
    return [(found[1] if (found := re.match(r'\[limit "(.*?)"', part)) else "", part) for part in parts]


def providers_file(numbers: dict[str, Any], rates: dict[str, int]) -> str:
    """Return the providers' file with other numbers of connections for these providers, and with their messages a minute."""
    def changed(name: str, part: str) -> str:
        rate = f"message_rate = {rates[name]}/min\n" if name in rates else ""
        return NUMBER.sub(rf"{rate}\g<1>{numbers[name]}", part)
    return "".join(changed(name, part) if name in numbers else part for name, part in sections())


class Plan:
    """What Cluster has to know, and the mail. Of every hundred small domains, five greylist, one has a closed port, and one hangs."""

    NODES, RECEIVER = 3, os.path.join(SOURCE, "tests/kit/servers/quick_receiver.py")

    def __init__(self, seed: int, total: int, rate: int, limits_rates: bool, record: str) -> None:
        """total: messages; rate: how many of them the hidden limits of connections allow in a second"""
        self.dice = random.Random(seed)
        known = {name: int(found[2]) for name, part in sections() if (found := NUMBER.search(part))}
        self.ours = {one.name: known[one.name] for one in PROVIDERS}
        self.hidden = {name: max(1, round(ours * math.exp(self.dice.uniform(math.log(1 / 3), math.log(5)))))
                       for name, ours in self.ours.items()}
        self.mx: dict[str, list[Any]] = {}
        self.addresses: dict[str, str] = {}
        self.weights: dict[str, float] = {}
        self.dead: set[str] = set()
        self.SERVERS: list[Host] = []
        self.record = record
        self.latency_ms = round(1000 / rate / self.delays_for_each_message(self.hidden))
        self.span = total / rate  # of the transactional mail
        # In a minute, such a provider takes from a quarter to three quarters of all its mail.
        self.rates = {one.name: math.ceil(total * sum(one.domains.values()) / 100 * self.dice.uniform(0.25, 0.75))
                      for one in PROVIDERS if limits_rates and one.name in BLOCKS_S}
        self.add_providers()
        self.add_tail()
        domains = self.dice.choices(list(self.weights), list(self.weights.values()), k=total)
        split = round(total * TRANSACTIONAL_PART)
        self.transactional_domains, self.campaign_domains = domains[:split], domains[split:]

    def add_host(self, name: str, listens: bool = True, hangs: bool = False, **fields: Any) -> None:
        high, low = divmod(len(self.addresses), 250)
        self.addresses[name] = f"198.18.{1 + high}.{1 + low}"
        if listens:
            self.SERVERS.append(Host(name, self.addresses[name], (), 3600000 if hangs else self.latency_ms, record=self.record, **fields))

    def add_providers(self) -> None:
        for one in PROVIDERS:
            for _, name in one.hosts:
                self.add_host(name, provider=one.name, accepts=self.hidden[one.name], per_minute=self.rates.get(one.name, 0),
                              blocks_s=BLOCKS_S.get(one.name, 0))
            self.mx |= dict.fromkeys(one.domains, [[preference, name, 60] for preference, name in one.hosts])
            self.weights |= one.domains

    def add_tail(self) -> None:
        for i, (domain, percent) in enumerate(customers("t", TAIL, TAIL_PERCENT).items()):
            closed, hangs, greylists = i % 100 == 99, i % 100 == 98, i % 100 < 5
            self.add_host(f"mx.{domain}", not closed, hangs, accepts=TAIL_ACCEPTS, greylists_s=3 if greylists else 0)
            self.mx[domain], self.weights[domain] = [f"mx.{domain}"], percent
            if closed or hangs:
                self.dead.add(domain)

    @staticmethod
    def delays_for_each_message(limits: dict[str, int]) -> float:
        """The provider that needs longest for its part sets the pace."""
        return max(DELAYS * sum(one.domains.values()) / 100 / limits[one.name] for one in PROVIDERS)

    def mail(self, prefix: str) -> tuple[list[Message], list[Message]]:
        """Return the campaign and the transactional mail."""
        def messages(kind: str, sender: str, domains: list[str]) -> list[Message]:
            return [(f"{prefix}{kind}{i}", sender, f"{prefix}{kind}{i}@{domain}") for i, domain in enumerate(domains)]
        return messages("c", CAMPAIGN, self.campaign_domains), messages("t", TRANSACTIONAL, self.transactional_domains)

    def dns_table(self) -> dict[str, dict[str, Any]]:
        return {"mx": self.mx, "a": self.addresses}

    @staticmethod
    def watches() -> list[str]:
        return []
