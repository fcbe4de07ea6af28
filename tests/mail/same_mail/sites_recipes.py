# SPDX-License-Identifier: MIT
"""Sites that follow the recipes for two relays, and for an application that relays through Postfix."""

import re

from kit.trials.limits import Limit
from kit.trials.server_postfix import SASL, table
from kit.trials.trial import site, to
from sites import POSTFIX
from sites_hosting import DOCS

RECIPES = (DOCS / "recipes.md").read_text()


class Recipe(Limit):
    def __init__(self, file):
        super().__init__()
        self.text = re.search(f"file: {file} -->\n```ini\n(.*?)```", RECIPES, re.S)[1]

    def section(self, _number):
        return self.text


@site(*POSTFIX)
def two_relays_each_get_their_quota(t):
    """The rest waits, and leaves when one relay has room again. Each has its own password, and one name is an alias."""
    first = t.receiver("smtp.first.example", port=587, message_s=0, passwords={"one": "secret1"})
    second = t.receiver("pool.second.example", port=587, message_s=0, passwords={"two": "secret2"})
    t.dns.aliases["smtp.second.example"] = second.name
    for domain, preference, host in re.findall(r"(\S+)\. +MX +(\d+) +(\S+)\.", RECIPES):
        t.mx(host, [domain], int(preference))
    t.alike("host", first.name, second.name)
    t.alike("login", "one", "two")
    t.limits = [Recipe("relays.ini")]
    t.options.nodes = 1
    t.start(bridge=True, relayhost=re.search(r"relayhost = (relays[^`]+)", RECIPES)[1], **SASL,
            smtp_sasl_password_maps=table({"smtp.first.example": "one:secret1", "smtp.second.example": "two:secret2"}))

    sent = t.send(to("far.example", 430))
    if t.with_slotshare:
        t.until("both quotas are used", lambda: t.missing(sent) <= 30 and t.servers[0].queued() <= 30 and "status=deferred" in t.log())
        counts = len(first.mails), len(second.mails)
        t.require(counts == (100, 300), f"the relays have got {counts}")
        t.servers[0].run("slotshare", "quota", "set-used", "limit:first,messages", "0")  # in place of a day

    t.finish()
    t.require(len(second.mails) == 300, "the full relay has got more mail")


@site(*POSTFIX)
def each_sender_of_an_application_has_its_limit(t):
    """The application submits without a login. Postfix accepts a whole campaign, and another sender's mail passes what waits."""
    t.receiver("mx.one.example", "one.example", message_s=0)
    t.limits = [Recipe("application.ini")]
    t.options.nodes = 1
    t.start(bridge=True)

    campaign = t.send(to("one.example", 130, "news@shop.example"))
    t.until("the campaign has used its limit", lambda: t.missing(campaign) <= 30)
    t.until_arrived(t.send(to("one.example", 5, "orders@shop.example")), "the other sender's mail has arrived")
    t.require(t.missing(campaign) == 30, "the campaign has passed its limit")

    if t.with_slotshare:  # in place of an hour
        t.servers[0].run("slotshare", "quota", "set-used", "limit:application,messages", "0")
    t.finish()
