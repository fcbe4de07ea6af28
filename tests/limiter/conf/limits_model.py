# SPDX-License-Identifier: MIT
"""A model of the configuration, as short as possible. Model(text).resolve(binding, domain, host) returns the
counters of a connection, with their limits, and message() those of a message that it sends. limits_test.py
compares the library with it."""
import itertools
import re

SCOPES = ("bh", "h", "bd", "b", "d", "")  # by precedence; b: binding, d: domain, h: host
CLUSTER, NODE = "cluster_max_outbound_connections", "max_outbound_connections"
STARTS, MESSAGES = "cluster_outbound_throttle_connections", "cluster_outbound_throttle_messages"
NODE_STARTS, NODE_MESSAGES = "outbound_throttle_connections", "outbound_throttle_messages"
RATES = (STARTS, MESSAGES, NODE_STARTS, NODE_MESSAGES)
SUFFIX = {CLUSTER: "", NODE: ",node", STARTS: ",starts", MESSAGES: ",messages", NODE_STARTS: ",node-starts",
          NODE_MESSAGES: ",node-messages"}
WORDS = {"b": "binding", "d": "domain", "h": "host"}
RATE_SUFFIXES = tuple(SUFFIX[option] for option in RATES)
MOST = 8  # counters for one connection, and for one message


def fold(name, part):
    return name if part == "b" else name.lower().rstrip(".")


def matches(entry, name, part):
    if part == "b":
        return name == entry or (entry.endswith("*") and name.startswith(entry[:-1]))
    return name == entry or (entry.startswith("*.") and name.endswith(entry[1:]))


def endings(name):
    """Yield the name itself, then the patterns that it matches, the longest first."""
    yield name
    for match in re.finditer(r"\.", name):
        if name[:match.start()] != "*":
            yield "*" + name[match.start():]


class Section:
    def __init__(self, kind, names):
        self.kind, self.names = kind, names  # kind: letters of the parts, or "limit"
        self.option = {}
        self.count_per = None
        self.lists = {}  # of a limit: part -> names
        self.exceptions = {}

    def counts(self, known):
        """Return whether a limit counts this connection."""
        return all(part in known and any(matches(entry, known[part], part) for entry in names)
                   for part, names in self.lists.items()) and not any(
            part in known and matches(entry, known[part], part) for part, names in self.exceptions.items() for entry in names)


class Model:
    def __init__(self, text):
        self.sections = []
        for line in text.splitlines():
            header = re.fullmatch(r'\[(\w+)(?: "([^"]+)")?(?: (\w+) "([^"]+)")?\]', line)
            if header:
                self.add_section(*header.groups())
            elif line:
                self.set_option(self.sections[-1], *line.split(" = "))

    def add_section(self, first, name, second, other):
        if first == "limit":
            self.sections.append(Section("limit", {"limit": name}))
            return
        names = {word[0]: fold(value, word[0]) for word, value in ((first, name), (second, other)) if value}
        self.sections.append(Section("".join(part for part in "bdh" if part in names), names))

    @staticmethod
    def set_option(section, name, value):
        if name in SUFFIX:
            section.option[name] = value
        elif name == "count_per":
            section.count_per = [word[0] for word in value.split()]
        else:
            for entry in value.split():
                lists = section.exceptions if entry[0] == "!" else section.lists
                lists.setdefault(name[0], []).append(fold(entry.lstrip("!"), name[0]))

    def winner(self, option, known):
        """Find the first scope that sets the option. In a scope, prefer the name itself, then the longest pattern."""
        for kind in SCOPES:
            if any(part not in known for part in kind):
                continue
            last = kind.replace("b", "")
            for name in endings(known[last]) if last else [""]:
                names = {part: known["b"] if part == "b" else name for part in kind}
                for section in self.sections:
                    if section.names == names and section.kind != "limit" and option in section.option:
                        return section
        return None

    @staticmethod
    def counter(section, option, known):
        per = section.count_per
        if per is None:
            per = "" if section.kind or option in RATES else "d"
        parts = ["limit:" + section.names["limit"]] if section.kind == "limit" else []
        for part, word in WORDS.items():
            if part in per and part in known:
                parts.append(f"{word}:{known[part]}")
            elif part in section.names:
                parts.append(f"{word}:{section.names[part]}")
        return (",".join(parts) or "global") + SUFFIX[option]

    def resolve(self, binding, domain, host):
        return self.count((CLUSTER, NODE, STARTS, NODE_STARTS), binding, domain, host)

    def message(self, binding, domain, host):
        return self.count((MESSAGES, NODE_MESSAGES), binding, domain, host)

    def count(self, options, binding, domain, host):
        known = {part: fold(name, part) for part, name in zip("bdh", (binding, domain, host)) if name}
        found = []
        for option in options:
            section = self.winner(option, known)
            if section:
                found.append((self.counter(section, option, known), section.option[option]))
            elif option == CLUSTER:
                found.append(("domain:" + known["d"] if "d" in known else "global", "-1"))
            for section in self.sections:
                if section.kind == "limit" and option in section.option and section.counts(known):
                    found.append((self.counter(section, option, known), section.option[option]))
        return [(counter, limit) for counter, limit in found if limit != "-1" or not counter.endswith(RATE_SUFFIXES)]

    def most(self):
        """Return the highest number of counters for one connection or message, with all combinations of names in
        the file."""
        names = {part: {"", "other.invalid"} for part in "bdh"}
        for section in self.sections:
            for part in "bdh":
                entries = section.lists.get(part, []) + section.exceptions.get(part, [])
                names[part] |= {entry.replace("*", "any") for entry in entries} | {
                    name.replace("*.", "any.") for key, name in section.names.items() if key == part}
        return max(max(len(self.resolve(*connection)), len(self.message(*connection)))
                   for connection in itertools.product(*names.values()))
