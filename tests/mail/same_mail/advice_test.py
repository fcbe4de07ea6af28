#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: servers
"""Make `slotshare postfix|exim|haraka on` and `check` print each of their lines, by the steps of advice_steps.py. Needs root.

The commands ask Debian's real Postfix and Exim, because a stand-in answers as its author expects. A step must print its lines and no
others, so it is also the control for those of all other steps."""

import argparse
import functools
import os
import re
import socket
import sys

from kit import namespaces
from kit.name_server import NameServer
from kit.paths import BUILD, SOURCE
from kit.servers.unpack import Missing
from kit.trials.layer import prepare_layer
import advice_steps
from servers import SERVERS


def differences(printed, patterns):
    """An indented line belongs to the message before it."""
    messages = [" ".join(text.split()) for text in re.findall(r"(?m)^\S.*(?:\n .*)*", printed)]
    return ([f"missing: {pattern}" for pattern in patterns if not any(re.match(pattern, text) for text in messages)]
            + [f"unexpected: {text}" for text in messages if not any(re.match(pattern, text) for pattern in patterns)])


def play(options, layer, folder, steps):
    namespaces.become_internet()
    NameServer(namespaces.NAME_SERVER)
    receiver = socket.create_server((advice_steps.RECEIVER, 25))
    host = namespaces.Host(1, folder, layer)
    SERVERS[options.server](host, options).configure()
    host.run("sh", "-ec", advice_steps.FUNCTIONS + "boot")

    failed = []
    for step in steps:
        host.run("sh", "-ec", advice_steps.FUNCTIONS + step.change)
        printed = host.run("sh", "-c", step.command, check=False)
        host.write(advice_steps.PRINTED, printed)
        wrong = differences(printed, step.lines)
        print(f"{'FAILED' if wrong else 'ok':6} {step.name}: {step.command}", *wrong, sep="\n    ", flush=True)
        if wrong:
            failed.append(step.name)
    receiver.close()
    assert not failed, failed


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--server", choices=advice_steps.STORIES, help="default: both")
    parser.add_argument("--release", default="", help="take the mail server from this release of Debian, such as trixie")
    parser.add_argument("--build", type=os.path.abspath, default=str(BUILD))
    parser.add_argument("-v", action="store_true", help=argparse.SUPPRESS)
    parser.set_defaults(cache=f"{SOURCE}/build/same_mail", short=False, nodes=1, on=[])
    options = parser.parse_args()

    children = []
    try:
        for server in [options.server] if options.server else advice_steps.STORIES:
            options.server, work = server, f"{options.cache}/advice-{server}"
            with open("/proc/self/ns/mnt", "rb") as mounts:
                layer = prepare_layer(SERVERS[options.server], options, work)
                children += [namespaces.isolated(functools.partial(play, options, layer, f"{work}/{number}", steps))
                             for number, steps in enumerate(advice_steps.STORIES[server])]
                namespaces.call("setns", mounts.fileno(), namespaces.NEWNS)
    except Missing as missing:
        print(f"skipped: {missing}")
        return namespaces.SKIPPED
    statuses = [os.waitpid(child, 0)[1] for child in children]
    return 1 if any(statuses) else 0


if __name__ == "__main__":
    sys.exit(main())
