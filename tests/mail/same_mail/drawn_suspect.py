# SPDX-License-Identifier: MIT
"""The *suspect* of a drawn site, whom the operator may pause, and a *neighbour*, whose mail must pass. The mail server knows both in
the same way, and they share all that the pause does not name."""

from drawn_choices import FILTERED
from sender_kinds import FILTER, login_settings, srs

DOMAINS = ("suspect.example", "neighbour.example")
SUSPECT, NEIGHBOUR = 0, 1
LOGINS, USERS = ("mallory", "alice"), ("www-data", "backup")
ADDRESSES = {"of the account": ("info@suspect.example",) * 2, "of the address": ("mallory@suspect.example", "alice@suspect.example")}
OF_TWO_DOMAINS = ("mallory@suspect.example", "mallory@neighbour.example")


def settings(server, row):
    return login_settings(server) | (FILTER if row["sender"] == FILTERED else {})


def submission(row, who):
    """Return the envelope sender, and the options of Trial.send()."""
    address = ADDRESSES.get(row["pause"], OF_TWO_DOMAINS)[who]
    account = who if row["pause"] == "of the account" else SUSPECT
    if row["sender"] == "local user":
        return address, {"by": "sendmail", "user": USERS[account]}
    if row["sender"] in ("login", FILTERED):
        return address, {"login": LOGINS[account]}
    return srs(address) if row["sender"] == "SRS" else address, {}


def paused_name(row):
    """Return the value of --from."""
    account = (USERS if row["sender"] == "local user" else LOGINS)[SUSPECT]
    return {"of the account": account, "of the address": OF_TWO_DOMAINS[SUSPECT], "of the domain": f"*@{DOMAINS[SUSPECT]}"}[row["pause"]]
