# SPDX-License-Identifier: MIT
"""A provider's hosts, its customers, and the receivers, which alone say what became of each customer's mail.

An address is WORD-CUSTOMER-NUMBER@DOMAIN. Receivers know all but those whose word is "dead", and the DNS lacks gone*.example."""

import argparse
import collections
import dataclasses
import json
import math
import smtplib
import time
from typing import Any

from kit.members import member_config
from kit.trials import fates
from kit.trials.mail_server import OUTPUT
from kit.trials.trial import Trial
from stacks import DOMAIN, FORWARDS

POSTMASTER = "postmaster@ops.example"
Mail = list[tuple[str, list[str]]]  # the envelope sender and the recipients of each message
Copy = tuple[str, str]  # a message and one of its recipients


@dataclasses.dataclass(eq=False)
class Customer:
    name: str
    kind: str = "login"  # or "local user", or "stranger"
    written: int = 0  # addresses
    sent: list[Copy] = dataclasses.field(default_factory=list)

    def address(self, word: str, domain: str) -> str:
        self.written += 1
        return f"{word}-{self.name}-{self.written}@{domain}"


def is_in_dead_domain(recipient: str) -> bool:
    return recipient.partition("@")[2].startswith("gone")


def must_bounce(recipient: str) -> bool:
    return recipient.startswith("dead") or recipient.endswith("@blocking.example")


class Scene(Trial):
    def __init__(self, options: argparse.Namespace, stack: type, layer: str, folder: str) -> None:
        super().__init__(options, stack, layer, folder, with_slotshare=True)
        self.next_status = math.inf
        self.config = ""
        self.offered: dict[str, float] = {}  # when a receiver has first given each recipient a final answer
        self.greylisted: set[str] = set()
        self.notes: list[str] = []

        self.receiver("mx.one.example", "one.example", refuse=self.answer, message_s=0)
        self.receiver("mx.slow.example", "slow.example", refuse=self.answer, greeting_s=1, message_s=1)
        self.receiver("mx.grey.example", "grey.example", refuse=self.answer, message_s=0)
        self.receiver("mx.blocking.example", "blocking.example", refuse=self.answer)
        self.receiver("mx.ops.example", "ops.example", message_s=0)
        self.mx("mx.sender.example", ["mta.sender.example", "victim.example", "stranger.example", "home.example"])

    def answer(self, recipient: str) -> str | None:
        if recipient.endswith("@grey.example") and recipient not in self.greylisted:
            self.greylisted.add(recipient)
            return "450 4.2.0 Greylisted"

        self.offered.setdefault(recipient, time.monotonic())
        if recipient.endswith("@blocking.example"):
            return "550 5.7.1 Your address is blocked"
        return "550 5.1.1 No such user" if recipient.startswith("dead") else None

    # The provider

    def write_limits(self) -> None:
        urls = {server.host.name: f"tcp://{server.host.addresses[0]}:7946" for server in self.servers}
        for server in self.servers:
            server.host.write("/run/systemd/container", "")  # a whole system, which shares no segment with others
            server.bridge.write_config((member_config(server.host.name, urls) if len(urls) > 1 else "") + self.config)

    def open_for_business(self, config: str, customers: list[Customer], has_filter: bool) -> None:
        self.config = config
        self.start(bridge=True, has_filter=has_filter)
        for server in self.servers:
            for number, user in enumerate(customer.name for customer in customers if customer.kind == "local user"):
                server.host.run("useradd", "--user-group", "--uid", str(3000 + 10 * server.host.number + number), user)
        if len(self.servers) > 1:
            self.until("the cluster is ready", lambda: all(server.bridge.has_session() for server in self.servers))

    def start_notifiers(self, every_s: int) -> None:
        for server in self.servers:
            server.host.start("slotshare", "notify", "--every", str(every_s), log=OUTPUT)

    def ask(self, server: Any, command: str) -> dict[str, Any]:
        return json.loads(server.host.run("sh", "-c", f"slotshare {command} --json 2>/dev/null", check=False) or "{}")

    def paused(self) -> list[set[str]]:
        """Return for each host the names that it has paused, without the prefixes for their kinds."""
        return [{pause["pause"].split()[-1].rpartition(":")[2] for pause in self.ask(server, "override list").get("pauses", ())}
                for server in self.servers]

    def alarms(self) -> list[str]:
        return [json.dumps(problem) for server in self.servers for problem in self.ask(server, "status").get("trouble", ())
                if problem["kind"] == "rejected"]

    # The customers

    def send_as(self, customer: Customer, mail: Mail) -> list[Copy]:
        if customer.kind == "stranger":
            copies = self.send_to_aliases(customer, mail)
        else:
            options = {"login": customer.name} if customer.kind == "login" else {"by": "sendmail", "user": customer.name}
            copies = [(sent.identity, to) for sent in self.send(mail, f"{customer.name}-", **options) for to in sent.recipients]
        customer.sent += copies
        return copies

    def send_to_aliases(self, stranger: Customer, mail: Mail) -> list[Copy]:
        copies = []
        for n, (sender, recipients) in enumerate(mail):
            identity = f"{stranger.name}-{len(stranger.sent)}-{n}"
            with smtplib.SMTP(self.servers[n % len(self.servers)].host.addresses[0], 25, "stranger.example", self.options.patience) as link:
                link.sendmail(sender, recipients, fates.text(identity, sender))
            copies += [(identity, FORWARDS[alias.removesuffix(f"@{DOMAIN}")]) for alias in recipients]
        return copies

    # What the receivers have seen

    def ends(self) -> dict[Copy, list[tuple[str, float]]]:
        """Return each arrival of a copy or of a notice about it, with its time. A notice can name an alias, or its target."""
        found = collections.defaultdict(list)
        for message in list(self.ledger.messages):
            for identity, recipient, kind in fates.keys(message):
                found[identity, FORWARDS.get(recipient.removesuffix(f"@{DOMAIN}"), recipient)].append((kind, message.latest))
        return dict(found)

    def ended(self, copies: list[Copy]) -> list[Copy]:
        ends = self.ends()
        return [copy for copy in copies if copy in ends]

    def until_ended(self, copies: list[Copy], what: str) -> None:
        self.until(what, lambda: len(self.ended(copies)) == len(copies), lambda: len(self.ended(copies)))

    def mail_to_postmaster(self) -> list[Any]:
        return [message for message in list(self.ledger.messages) if POSTMASTER in message.recipients]
