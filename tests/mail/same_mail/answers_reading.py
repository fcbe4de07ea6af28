# SPDX-License-Identifier: MIT
"""What an operator takes from an answer: whether mail waits, how much is used, and what to type. All that the drawn answers know of
the wording is here."""

import collections
import re
import shlex

WAITS = re.compile(r"(?<!not )(?<!never )\b(waits?|waiting|paused|stopped|used up|is full|at its limit)\b", re.I)
SHOUTS = re.compile(r"(?<!NOT )(?<!not )\b(WAITS?|PAUSED|STOPPED)\b")
CLAIMS_PAUSE = re.compile(r"\bPAUSED\b|\bis paused$")
CLAIMS_ROOM = re.compile(r"\bha(s|ve) room\b")
DENIES = re.compile(r"\b(no mail|nothing)\b[^;:\n]*?\b(waits?|waiting)\b", re.I)
COUNTS_WAITING = re.compile(r"\b[1-9]\d* messages?\b[^;:\n]*\bwaits?\b")
FINDS_NOTHING = re.compile(r"\bis called\b|\bnot found\b|\bno such\b|\bno current\b|\bnothing is (known|counted)\b", re.I)
CANNOT_APPLY = re.compile(r"(not|never) (appl|count|limit)|\bnothing\b", re.I)
COMMAND = re.compile(r"""(?P<quote>['`])?\b(?P<command>slotshare\ (?:override\ +(?:set|clear)|resume|explain|sender)\b
                         (?(quote)[^'`]*|.*))""", re.X)
NUMBER = re.compile(r"NUMBER|N|LIMIT|[1-9]\d*")
OF_NO_EFFECT = ("--for", "--reason")  # on the mail of the next minutes

Command = collections.namedtuple("Command", "words lowers")


def first_line(text):
    return text.partition("\n")[0]


def says_waits(line):
    """line: NAME: VERDICT: CAUSE; FURTHER CLAUSES"""
    verdict = ": ".join(line.partition(";")[0].split(": ")[:2])
    return bool(WAITS.search(DENIES.sub("", verdict)))


def warnings(text):
    """Return each message, with its indented lines, that says that something cannot apply."""
    return [message for message in re.split(r"\n(?! )", text) if CANNOT_APPLY.search(message)]


def figures(text, limit):
    """Return each N of "N of LIMIT"."""
    return {int(used) for used in re.findall(rf"\b(\d+) of {limit}\b", text)}


def commands(text):
    """Return each command that an operator could paste, and whether it is offered only for a lower number, such as its own 0."""
    found = [(shlex.split(match["command"].rstrip(". ")), clause[:match.start()].lower())
             for clause in re.split("[;\n]", text) for match in COMMAND.finditer(clause)]
    return [Command(words, "to lower" in before or "0" in words) for words, before in found]


def is_change(words):
    return words[1] in ("override", "resume")


def option(words, name):
    return words[words.index(name) + 1] if name in words else ""


def with_number(words, number):
    """Fill in the placeholders of a command, or replace the number that it suggests."""
    def filled(before, word):
        if before == "--for":
            return "1h"
        return str(number) if NUMBER.fullmatch(word) and not before.startswith("--") else word

    return [filled(before, word) for before, word in zip(["", *words], words)]


def essence(words):
    """Return what is the same for commands that do the same."""
    pairs = zip(["", *words], with_number(words, 1))
    return frozenset(word for before, word in pairs if word not in OF_NO_EFFECT and before not in OF_NO_EFFECT)
