# SPDX-License-Identifier: MIT
"""What a drawn site can be like, and the choices that a seed makes.

Faults that the written sites miss usually need two ordinary circumstances at once. So the seeds form rounds, and each round is
a pairwise covering array: a site is drawn at random, and then improved by hill climbing until it has as many pairs of choices
as possible that its round still lacks. A site has several destinations, and each of them makes one row of the array."""

import functools
import itertools
import random

ROUND = 48  # seeds 1 to 48 are the first round
DESTINATIONS = 4  # a relay gets all mail, so it is the only destination of its site

BEHAVIOURS = ("accepts", "greylists some", "greylists all", "has full mailboxes", "answers 421", "answers 421 when busy",
              "refuses the login", "is slow", "is dead", "is unreachable", "hangs")
OF_SITE = {
    "intake": ("SMTP", "sendmail", "jobs"),
    "operator": ("does nothing", "restarts the mail server", "stops the mail server", "restarts slotshare"),
    "pause": ("none", "of the account", "of the address", "of the domain"),
}
SENDERS = ("login", "local user", "envelope", "SRS")  # how the mail server knows the sender whom the pause is meant for
FILTERED = "login behind a filter"
QUEUES = {"postfix": ("as installed", "reuses TLS"), "exim-light": ("-q1m", "-qq1m"), "exim-heavy": ("-q1m", "-qq1m")}
OF_DESTINATION = {
    "layout": ("backup MX", "equal MX", "two addresses", "relay"),
    "first": BEHAVIOURS,
    "second": (*BEHAVIOURS, "is absent"),
    "limit": ("connections", "message_rate", "recipient_rate", "connection_rate", "sender's quota"),
    "covers": ("the domain", "all hosts", "each host", "the first host", "the second host"),
    "mail": ("a few", "a campaign", "lists"),
    "rejects": ("a few mailboxes", "most mailboxes", "by policy", "the text"),
}
IMPOSSIBLE = {
    (("second", "is absent"), ("covers", "the second host")),
    (("limit", "sender's quota"), ("covers", "each host")),
    *((("pause", "of the account"), ("sender", sender)) for sender in ("envelope", "SRS")),
    # These layouts have only one name.
    *((("layout", layout), ("covers", covers)) for layout in ("two addresses", "relay")
      for covers in ("each host", "the first host", "the second host")),
}


def seeds(text):
    first, _, last = text.partition("-")
    if not (found := range(int(first), int(last or first) + 1)):
        raise ValueError(text)
    return found


def factors_of(server):
    senders = (*SENDERS, FILTERED) if server == "postfix" else SENDERS
    return {**OF_SITE, "sender": senders, "queue": QUEUES[server], **OF_DESTINATION}


def all_pairs(server):
    choices = [[(factor, value) for value in values] for factor, values in factors_of(server).items()]
    return {pair for one, other in itertools.combinations(choices, 2) for pair in itertools.product(one, other)} - IMPOSSIBLE


def pairs_of(rows):
    return {pair for row in rows for pair in itertools.combinations(row.items(), 2)}


def draw_row(rng, factors, fixed, wanted):
    """Return a possible row that has the `fixed` choices, and many of the `wanted` pairs."""
    def worth(row):
        pairs = pairs_of([row])
        return -len(pairs & IMPOSSIBLE), len(pairs & wanted)

    row = {factor: fixed.get(factor) or rng.choice(values) for factor, values in factors.items()}
    free = [factor for factor in factors if factor not in fixed]
    for factor in rng.sample(free, len(free)) * 2:
        values = rng.sample(factors[factor], len(factors[factor]))
        row = max(({**row, factor: value} for value in values), key=worth)
    return row


def draw_site(rng, factors, wanted):
    """Return the rows of a site. Each begins with one of the `wanted` pairs, if any fits."""
    def row_with_wanted_pair(factors, fixed, wanted):
        fitting = sorted(pair for pair in wanted
                         if all(value in factors[factor] and fixed.get(factor, value) == value for factor, value in pair))
        return draw_row(rng, factors, {**fixed, **dict(rng.choice(fitting) if fitting else ())}, wanted)

    rows = [row_with_wanted_pair(factors, {}, wanted)]
    of_site = {factor: value for factor, value in rows[0].items() if factor not in OF_DESTINATION}
    direct = {**factors, "layout": tuple(layout for layout in factors["layout"] if layout != "relay")}
    while rows[0]["layout"] != "relay" and len(rows) < DESTINATIONS:
        rows.append(row_with_wanted_pair(direct, of_site, wanted - pairs_of(rows)))
    return rows


@functools.cache
def draw_round(server, number):
    """Return the sites of a round. Should they miss a pair, the round is drawn again."""
    for attempt in itertools.count():
        rng = random.Random(f"{number}.{attempt}")
        missing, sites = all_pairs(server), []
        while len(sites) < ROUND:
            sites.append(draw_site(rng, factors_of(server), missing))
            missing -= pairs_of(sites[-1])
        if not missing:
            return sites


def rows_of(server, seed):
    """Return the choices of a seed: a dictionary for each destination, which also has those of the whole site."""
    number, index = divmod(seed - 1, ROUND)
    return draw_round(server, number)[index]


def missing_pairs(server, seeds):
    return sorted(all_pairs(server) - pairs_of(row for seed in seeds for row in rows_of(server, seed)))


def describe(rows):
    def words(row, is_of_destination):
        return "; ".join(f"{factor}: {value}" for factor, value in row.items() if (factor in OF_DESTINATION) == is_of_destination)

    return [words(rows[0], False), *(f"d{n}.example: {words(row, True)}" for n, row in enumerate(rows))]
