# SPDX-License-Identifier: MIT
"""All that the judge knows of a month. Times are seconds since its beginning, and hosts are named as in the cluster."""

import collections
import json

# unit: "connections", "messages" or "recipients". per: "", "host" or "sender". An empty receiver or domain matches all.
Limit = collections.namedtuple("Limit", "name unit allowed window per receiver domain", defaults=(0, "", "", ""))
# recipients: {address: its receiver}. No address gets a second message.
Submission = collections.namedtuple("Submission", "at host sender recipients")
# A receiver has accepted the content for these recipients, or has refused them. It refuses a connection without recipients.
Attempt = collections.namedtuple("Attempt", "at host receiver sender recipients refusal", defaults=("",))
# The refusal of a first MX host that defers all mail. It goes by the name of the next one, with which it shares its limits.
FIRST_HOST = "first host"
Connection = collections.namedtuple("Connection", "began ended host receiver")
# The [host, receiver] of all connections that the kernel had open at once. A Connection can seem to end later than it did.
Census = collections.namedtuple("Census", "at open")
# about: a host, a receiver, or for a reload {name of a limit: its higher number}
Event = collections.namedtuple("Event", "began ended kind about")
# A warning or worse in the status of a host.
Alarm = collections.namedtuple("Alarm", "at host kind text")

TABLES = {"limits": Limit, "submissions": Submission, "attempts": Attempt, "connections": Connection, "censuses": Census,
          "events": Event, "alarms": Alarm}
# hosts: how many there are at the beginning
Records = collections.namedtuple("Records", ["title", "hosts", "end", *TABLES], defaults=[()] * len(TABLES))


def save(records, path):
    path.write_text(json.dumps(records._asdict()))


def load(path):
    fields = json.loads(path.read_text())
    return Records(**fields | {name: [row(*values) for values in fields[name]] for name, row in TABLES.items()})
