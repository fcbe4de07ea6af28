#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Test random configurations: the library must count each connection as limits_model.py does. Before, test both with
examples.

Usage: limits_test.py RESOLVE [SEED [FILES]]"""
import random
import subprocess
import sys
import tempfile

from limits_model import (CLUSTER, MESSAGES, MOST, NODE, NODE_MESSAGES, NODE_STARTS, RATE_SUFFIXES, RATES, STARTS, Model,
                          matches)

BINDINGS = ["bulk", "Bulk", "tx", "bulk-2", "b*"]
BEGINNINGS = ["bulk*", "b*", "*", "bulk-*", "t*"]
NAMES = ["a.example.net", "b.example.net", "x.a.example.net", "example.net", "other.example", "net"]
PATTERNS = ["*.example.net", "*.a.example.net", "*.net", "*.example"]


# (file, BINDING|DOMAIN|HOST, counters of the connection; those of a message)
EXAMPLES = [(text, names, wanted) for text, rows in {
    # a default for each MX host, one with more, and a customer with a pool of addresses
    '''[global]
cluster_max_outbound_connections = 3
count_per = host
[host "big.example"]
cluster_max_outbound_connections = 30
[binding "slow"]
cluster_max_outbound_connections = 1
count_per = binding host
[limit "customer"]
bindings = cust-* old
domains = !own.example !*.own.example
cluster_max_outbound_connections = 9
''': {
        "tx|a.example|MX.a.example.": "host:mx.a.example=3; ",
        "tx|a.example|big.example": "host:big.example=30; ",
        "tx|a.example|": "global=3; ",
        "slow|a.example|mx.a.example": "binding:slow,host:mx.a.example=1; ",
        "slow|a.example|": "binding:slow=1; ",
        "cust-1|a.example|mx.a.example": "host:mx.a.example=3 limit:customer=9; ",
        "cust-|own.example.org|big.example": "limit:customer=9 host:big.example=30; ",
        "Cust-1|a.example|mx.a.example": "host:mx.a.example=3; ",
        "old|x.own.example|big.example": "host:big.example=30; ",
        "old||big.example": "limit:customer=9 host:big.example=30; ",
        "older|a.example|big.example": "host:big.example=30; ",
        "|a.example|big.example": "host:big.example=30; ",
    },
    # rates of each node, and one of -1 that ends the search
    '''[domain "a.example"]
outbound_throttle_connections = 5/10
cluster_outbound_throttle_connections = 7/10
outbound_throttle_messages = -1
[global]
outbound_throttle_messages = 100/1
[limit "relay"]
hosts = *.relay.example !new.relay.example
outbound_throttle_messages = 1000/3600
''': {
        "tx|a.example|new.relay.example": "domain:a.example=-1 domain:a.example,node-starts=5/10 "
                                          "domain:a.example,starts=7/10; ",
        "tx|b.example|old.relay.example": "domain:b.example=-1; global,node-messages=100/1 "
                                          "limit:relay,node-messages=1000/3600",
    },
}.items() for names, wanted in rows.items()]


def section(draw):
    name = draw.choice(NAMES + PATTERNS)
    if draw.random() < 0.2:
        name = name.upper() + draw.choice(["", "."])
    kind = draw.choice(["global", "binding", "domain", "host", "binding domain", "binding host", "limit", "limit"])
    binding = draw.choice(BINDINGS)
    if kind == "global":
        return kind, "[global]"
    if kind == "limit":
        return kind, f'[limit "{draw.choice("abcdefghij")}"]'
    if kind == "binding":
        return kind, f'[binding "{binding}"]'
    words = kind.split()
    return kind, "[" + (f'binding "{binding}" ' if len(words) == 2 else "") + f'{words[-1]} "{name}"]'


def body(draw, kind):
    options = draw.choice([[CLUSTER], [CLUSTER], [NODE], [CLUSTER, NODE], [STARTS], [CLUSTER, STARTS, MESSAGES],
                           [NODE_STARTS], [CLUSTER, NODE_MESSAGES], [NODE_STARTS, NODE_MESSAGES, STARTS]])
    lines = [f"{option} = {draw.choice(['-1', '1/1', '7/60', '9/60'] if option in RATES else [-1, 0, 1, 5, 1000])}"
             for option in options]
    last = "host" if "host" in kind else "domain"
    per = ["binding", last, f"binding {last}"]
    if kind in ("limit", "global", "binding"):
        per = ["binding", "domain", "host", "binding domain", "host binding"]
    if kind == "limit":
        for part, names in (("bindings", BINDINGS + BEGINNINGS), ("domains", NAMES + PATTERNS), ("hosts", NAMES + PATTERNS)):
            exceptions = draw.sample(names, draw.choice([0, 0, 1, 2])) if part != "bindings" else []
            names = [name for name in names if not any(matches(entry, name, part[0]) for entry in exceptions)]
            for _ in range(draw.choice([0, 0, 1, 2])):
                lines.append(f"{part} = {' '.join(draw.choices(names, k=draw.randint(1, 3)))}")
            lines += [f"{part} = !{name}" for name in exceptions]
    if draw.random() < 0.3 and (kind != "global" or len({option in RATES for option in options}) == 1):
        lines.append("count_per = " + draw.choice(per))
    return lines


def configuration(draw):
    sections = {}
    for _ in range(draw.randint(1, draw.choice([14] * 7 + [30]))):
        kind, header = section(draw)
        sections.setdefault(header.lower() if kind != "limit" and "inding" not in header else header, (kind, header))
    seen, lines = set(), []
    for kind, header in sections.values():
        key = Model(header).sections[0]
        key = (key.kind, tuple(sorted(key.names.items())))
        if key not in seen:
            seen.add(key)
            lines += [header] + body(draw, kind)
    return "\n".join(lines) + "\n"


def in_order(found):
    counter, limit = found
    number = int(limit.split("/")[0])
    rate = counter.endswith(RATE_SUFFIXES)
    return (rate, not counter.endswith((",node", ",node-starts", ",node-messages")), number if number >= 0 else float("inf"),
            counter)


def said(found):
    return " ".join(f"{counter}={limit}" for counter, limit in sorted(found, key=in_order))


def resolve_all(resolve, text, connections):
    with tempfile.NamedTemporaryFile("w", suffix=".ini") as file:
        file.write(text)
        file.flush()
        return subprocess.run([resolve, file.name], input="".join(f"{names}\n" for names in connections),
                              capture_output=True, text=True, check=False)


def check_examples(resolve):
    for text, names, wanted in EXAMPLES:
        library = resolve_all(resolve, text, [names])
        model = Model(text)
        found = f"{said(model.resolve(*names.split('|')))}; {said(model.message(*names.split('|')))}"
        if library.stdout != wanted + "\n" or found != wanted:
            sys.exit(f"{names} in\n{text}library: {library.stdout}{library.stderr}\nmodel: {found}\nwanted: {wanted}")


def check(resolve, draw, number):
    """@return whether the file is valid."""
    text = configuration(draw)
    model = Model(text)
    connections = [(draw.choice(BINDINGS + ["", "other"]), draw.choice(NAMES + ["", "q.other.example", "x.NET."]),
                    draw.choice(NAMES + ["", "y.x.a.example.net"])) for _ in range(40)]
    done = resolve_all(resolve, text, ["|".join(names) for names in connections])
    if model.most() > MOST:
        if done.returncode != 1 or "limits" not in done.stderr:
            sys.exit(f"file {number} has a connection with {model.most()} counters, and was accepted:\n{text}{done.stderr}")
        return False
    if done.returncode != 0:
        sys.exit(f"file {number} was refused:\n{text}{done.stderr}")
    for names, line in zip(connections, done.stdout.splitlines(), strict=True):
        wanted = f"{said(model.resolve(*names))}; {said(model.message(*names))}"
        if line != wanted:
            sys.exit(f"file {number}, connection {names}:\n{text}library: {line}\nmodel:   {wanted}")
    return True


def main():
    resolve = sys.argv[1]
    seed = int(sys.argv[2]) if len(sys.argv) > 2 else 1
    files = int(sys.argv[3]) if len(sys.argv) > 3 else 150
    check_examples(resolve)
    used = sum(check(resolve, random.Random(f"{seed} {number}"), number) for number in range(files))
    if used < files // 2:
        sys.exit(f"only {used} of {files} files were valid, so this test proves too little")
    print(f"ok: {used} of {files} files, 40 connections each; the others have one with too many limits")


main()
