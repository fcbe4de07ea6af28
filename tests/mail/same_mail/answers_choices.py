# SPDX-License-Identifier: MIT
"""What the set-up of a drawn answer can be like, and the choices that a seed makes.

The seeds form rounds, and each round is a pairwise covering array: each set-up is one of those with the most pairs of choices that
its round still lacks. A relay can hide the mail from a limit or a pause, whose further choices then prove nothing. So such a
set-up counts only for the pairs with its route, and for pairs of its own.

Each seed also has a twist: a fault at its end, and the spelling in which it changes things. These take turns."""

import collections
import functools
import itertools
import random

ROUND = 40  # seeds 1 to 40 are the first round

OF_RECEIVERS = ("receiver", "MX host", "named limit")
CHOICES = {
    "server": ("postfix", "exim-light", "haraka"),
    "hosts": ("one", "three, asked at the one that has sent", "three, asked at another"),
    "route": ("direct", "relay", "own route to a relay", "relay_transport"),
    "address": ("public", "private"),
    "kind": (*OF_RECEIVERS, "sender", "source address"),
    "counts": ("together", "apart"),
    "measure": ("connections", "rate", "quota", "rate and connections"),
    "state": ("room", "full", "used up", "paused", "overridden", "drained"),
}
STOPPED, BRIDGE_DOWN, HOST_DOWN = "the mail server is stopped", "the bridge is down", "another host is down"
# The other spellings of each kind of name
SPELLINGS = {"domain": ("{upper}", "{}.", "@{}"), "MX host": ("{upper}", "{}."), "limit": ("{upper}",),
             "sender": ("{upper}", "login:{}", "Bob <{}>")}

Twist = collections.namedtuple("Twist", "fault spelling")


class Setup(collections.namedtuple("Setup", CHOICES)):
    def __str__(self):
        return "; ".join(f"{factor}: {value}" for factor, value in self._asdict().items())

    @property
    def is_possible(self):
        if self.route == "relay_transport" and (self.server != "postfix" or self.kind == "MX host"):
            return False  # the MX host of a domain in relay_domains is this host
        if self.server == "haraka" and (self.route == "relay" or (self.route != "direct" and self.kind == "MX host")):
            return False  # its plugins for a relay have no queue, and no command can know which host a plugin's code chooses
        if "connections" not in self.measure:
            return self.state != "full"
        return self.kind != "sender" and (self.measure, self.state) != ("connections", "used up")

    @property
    def named(self):
        """What an operator names to ask about the mail."""
        if (self.kind, self.counts) == ("named limit", "together"):
            return "limit"
        return self.kind if self.kind in SPELLINGS else "domain"

    @property
    def sees_domain(self):
        return self.route == "direct" or self.server != "postfix"

    @property
    def sees_its_name(self):
        """Whether the mail server tells slotshare the name that the limit or the pause has."""
        if self.kind == "MX host":
            return self.route == "direct"
        return self.kind not in OF_RECEIVERS or self.sees_domain

    @property
    def is_typed(self):
        """Whether a command with the name leads to the state."""
        return self.state in ("paused", "overridden")

    @property
    def faults(self):
        """Nothing can tell that Haraka should run."""
        return [BRIDGE_DOWN, *[STOPPED] * (self.server != "haraka"), *[HOST_DOWN] * (self.hosts != "one")]

    @property
    def is_counted(self):
        """A limit for each domain counts all mail, if need be under the relay's name."""
        return self.sees_its_name or (self.kind, self.counts) == ("receiver", "apart")

    @property
    def is_hidden(self):
        if self.state == "paused":
            return not self.sees_its_name
        return self.state != "drained" and not self.is_counted

    @property
    def holds_mail(self):
        return self.state != "room" and not self.is_hidden


@functools.cache
def pairs_of(setup):
    choices = list(setup._asdict().items())
    pairs = set(itertools.combinations(choices, 2))
    if not setup.is_hidden:
        return pairs
    return {pair for pair in pairs if ("route", setup.route) in pair} | {(("limit", "hidden"), choice) for choice in choices}


POSSIBLE = [setup for setup in itertools.starmap(Setup, itertools.product(*CHOICES.values())) if setup.is_possible]
ALL_PAIRS = set().union(*map(pairs_of, POSSIBLE))
# The first seeds, for --short. They stay the same when a choice is added.
FIRST = [Setup("exim-light", "one", "relay", "private", "receiver", "apart", "rate and connections", "used up"),
         Setup("postfix", "one", "relay", "private", "named limit", "together", "connections", "overridden"),
         Setup("postfix", "three, asked at another", "direct", "public", "receiver", "together", "connections", "full"),
         Setup("exim-light", "three, asked at another", "direct", "private", "MX host", "apart", "rate", "room"),
         Setup("postfix", "one", "own route to a relay", "private", "sender", "apart", "quota", "paused"),
         Setup("exim-light", "one", "relay", "public", "MX host", "together", "quota", "paused"),
         Setup("postfix", "one", "relay_transport", "public", "receiver", "together", "rate", "paused"),
         Setup("haraka", "one", "own route to a relay", "public", "receiver", "together", "rate", "paused")]


@functools.cache
def draw_round(number):
    """Should the set-ups miss a pair, the round is drawn again."""
    for attempt in itertools.count():
        candidates = random.Random(f"{number}.{attempt}").sample(POSSIBLE, len(POSSIBLE))
        setups = list(FIRST) if number == 0 else []
        missing = ALL_PAIRS.difference(*map(pairs_of, setups))
        while len(setups) < ROUND:
            setups.append(max(candidates, key=lambda setup, missing=missing: len(pairs_of(setup) & missing)))
            candidates.remove(setups[-1])
            missing -= pairs_of(setups[-1])
        if not missing:
            return setups


def setup_of(seed):
    number, index = divmod(seed - 1, ROUND)
    return draw_round(number)[index]


def twist_of(seed):
    setup, earlier = setup_of(seed), [setup_of(other) for other in range(seed - (seed - 1) % ROUND, seed)]
    turn = (seed - 1) // ROUND
    like_hosts = sum((other.server, other.faults) == (setup.server, setup.faults) for other in earlier)
    like_name = sum(other.named == setup.named and other.is_typed == setup.is_typed for other in earlier)
    spellings = SPELLINGS[setup.named]
    return Twist(setup.faults[-(turn + like_hosts + 1) % len(setup.faults)], spellings[-(turn + like_name + 1) % len(spellings)])


def describe(seed):
    twist = twist_of(seed)
    return f"seed {seed}: {setup_of(seed)}; spelling: {spelled(twist.spelling, 'name')}; then {twist.fault}"


def spelled(spelling, name):
    return spelling.format(name, upper=name.upper())


def missing_pairs(seeds):
    return sorted(ALL_PAIRS.difference(*(pairs_of(setup_of(seed)) for seed in seeds)))
