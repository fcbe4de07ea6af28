# SPDX-License-Identifier: MIT
"""The receivers of a month, and their logs. Each has three addresses, and defers a few recipients and messages once.

A first MX host that takes no mail has only one address, because Postfix ends a delivery after two sessions."""

import functools
import random
import time

from kit.fake_receiver import Ledger, Receiver
from kit.name_server import NameServer
from kit.namespaces import NAME_SERVER
from plan import ARCHIVE, FIRST_MX, FURTHER_MX, MX, RELAY
from records import FIRST_HOST, Attempt, Census, Connection

REFUSALS = {"greeting": "421 4.3.2 Service not available", "recipient": "451 4.3.0 Temporary lookup failure",
            "content": "451 4.3.0 Error: queue file write error"}
DEFERRED = 0.02
MESSAGE_S, ARCHIVE_S = 0.3, 3  # a slow receiver makes a long backlog of few messages, which spares the CPU


def host_at(address):
    return f"mta{address.split('.')[2]}"


class Receivers:
    def __init__(self, plan):
        self.seed, self.ledger, self.by_name = plan.seed, Ledger(), {}
        self.defers = True
        self.broken = None  # (receiver, stage)
        self.closures = []  # (receiver, began, ended)
        self.refusals, self.refused = [], set()  # the set leaves out those of a first host

        names = NameServer(NAME_SERVER, {"mx": {domain: [name] for domain, name in (MX | FURTHER_MX).items()}})
        for number, name in enumerate([*MX.values(), RELAY, *FIRST_MX, ARCHIVE], 1):
            self.by_name[name] = Receiver(self.ledger, name, greeting_s=random.Random(f"{self.seed}{name}").choice((0, 0.2, 1)),
                                          message_s=ARCHIVE_S if name == ARCHIVE else MESSAGE_S,
                                          refuse=lambda recipient, name=name: self.refuse(name, "recipient", [recipient]),
                                          refuse_text=functools.partial(self.refuse, name, "content"))
            names.addresses[name] = [f"198.18.{number}.{last}" for last in (1, 2, 3)]
            for address in names.addresses[name]:
                self.by_name[name].listen(address)

        for domain, name in FURTHER_MX.items():
            if name in FIRST_MX:
                names.mx[domain] = [(10, FIRST_MX[name]), (20, name)]
        for number, (name, first) in enumerate(FIRST_MX.items(), 1):
            address = f"198.18.100.{number}"
            names.addresses[first] = [address]
            if plan.first_host == "defers":
                Receiver(self.ledger, name, greeting_s=0.1, refuse=functools.partial(self.put_off, name)).listen(address)

    def put_off(self, name, recipient):
        self.refusals.append((time.monotonic(), name, [recipient], FIRST_HOST))
        return REFUSALS["recipient"]

    def refuse(self, name, stage, recipients):
        is_unlucky = recipients[0] not in self.refused and random.Random(f"{self.seed}{stage}{recipients[0]}").random() < DEFERRED
        if not (self.defers and is_unlucky) and self.broken != (name, stage):
            return None
        self.refused.update(recipients)
        self.refusals.append((time.monotonic(), name, recipients[:], stage))
        return REFUSALS[stage]

    def fail(self, name, stage, seconds):
        receiver, began = self.by_name[name], time.monotonic()
        self.broken = name, stage
        if stage == "greeting":
            receiver.greeting = REFUSALS[stage]
            self.closures.append((name, began - receiver.greeting_s, began + seconds))
        time.sleep(seconds)
        self.broken, receiver.greeting = None, ""

    def arrived(self):
        return {recipient for message in self.ledger.messages[:] for recipient in message.recipients}

    def logs(self, zero, submissions):
        """The tables of Records that the receivers fill."""
        mail = {recipient: one for one in submissions for recipient in one.recipients}
        sessions = self.ledger.sessions[:]
        attempts = [Attempt(one.latest - zero, host_at(one.session.source), one.session.host, one.sender, one.recipients)
                    for one in self.ledger.messages[:]]
        attempts += [Attempt(at - zero, mail[recipients[0]].host, name, mail[recipients[0]].sender, recipients, stage)
                     for at, name, recipients, stage in self.refusals[:]]
        attempts += [Attempt(one.began - zero, host_at(one.source), name, "", [], "greeting") for name, began, ended in self.closures
                     for one in sessions if one.host == name and began <= one.began < ended and not one.helo]
        return {"attempts": sorted(attempts),
                "connections": [Connection(one.began - zero, one.ended - zero, host_at(one.source), one.host) for one in sessions],
                "censuses": [Census(at - zero, [(host_at(one.source), one.host) for one in found])
                             for at, found in self.ledger.censuses[:]]}
