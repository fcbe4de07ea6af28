# SPDX-License-Identifier: MIT
"""slotshare leave: make a member a single host again.

The cluster first removes the member, which hands over its usage of quotas. Only then does the host change, in an order in
which the next run can finish one that was interrupted.
"""
from __future__ import annotations

import json
import shutil

from . import config
from .base import BIN, LATER, OS_ERROR, REFUSED, UNAVAILABLE, USAGE, Failure, parse
from .host import BRIDGE, BRIDGE_UNIT, COMMIT_SECONDS, Host, call, wait_for, witnesses
from .protocol import Message

HELP = """Usage: slotshare leave [OPTION]...

Take this host out of its cluster, and make it a single host with the same limits.

For example,
  slotshare leave
  slotshare leave --force

The mail server keeps running. The cluster removes this member, which hands over what it has sent
under quotas. Then this removes [cluster] from the configuration, and the certificates of
'slotshare init' or 'join'. It keeps a copy of each file that it changes. The host can join
again later.

From then on, this host and the cluster EACH use the whole of every limit. If they still share an
address or an account, divide the limits between them.

Options:
  -c, --config FILE       the configuration (default: /etc/slotshare/slotshare.ini)
      --force             leave although other members are gone, or the bridge does not run.
                          What they have sent is then unknown, so mail under each rate limit
                          waits for one window
  -h, --help              print this and exit

Exit status:
  0      this host is a single host
  1      refused, for example because a member is down; nothing was changed
  64     wrong usage
  69     the bridge does not run, or systemctl failed
  71     an error of the operating system
  75     the members have not agreed yet; run this again
  77     no permission: use sudo
  78     the configuration would have errors; nothing was changed
"""

QUOTA_SECONDS = 60  # a rate limit with a longer window is a quota
BRIDGE_END_SECONDS = 30
# In the state directory. The usage of quotas, the audit log and the history stay.
CLUSTER_STATE = ("promised", "proposed1", "proposed2", "proposed3", "proposed4", "notes", "adopted", "command", "loaded", "replaced",
                 "lowerings", "pauses", "committed")


def single_files(host: Host, status: Message) -> config.Files:
    """Return the limits that are in force, without [cluster]."""
    files = host.with_own_node(host.committed()) if status.get("adopted") else host.files()
    return config.without_section(files, "cluster")


def has_quota(host: Host) -> bool:
    status, text = call(BIN / "slotshare", "__limits", host.path)
    return status != 0 or any(limit["window_s"] > QUOTA_SECONDS for limit in json.loads(text))


def other_members(status: Message) -> list[Message]:
    return [one for one in status.get("members", []) if not one["self"] and (one["member_now"] or one["member_then"])]


def has_part_set_aside(host: Host) -> bool:
    """The bridge reports that two sessions after a removal."""
    return has_quota(host) and wait_for(lambda: any(one["kind"] == "quota-set-aside" for one in host.status().get("trouble", [])),
                                        2 * host.session_seconds() + 2)


def withdraw(host: Host, status: Message, force: bool) -> bool:
    """Let the cluster remove this member. Return whether all that the cluster has sent is accounted for."""
    if not any(one["self"] and one["member_now"] for one in status["members"]):
        return True
    if all(one["name"] in witnesses(status) for one in other_members(status)):
        return not has_part_set_aside(host)
    wait_for(lambda: all(map(host.is_in_contact, other_members(host.status()))), 5)
    if down := [one["name"] for one in other_members(host.status()) if not host.is_in_contact(one)]:
        if force:
            return False
        raise Failure(REFUSED, f"all members must agree, but these are down: {', '.join(down)}. Start them, or remove each with "
                      "'slotshare member remove NAME --dead'. If the cluster is gone for good, add --force")
    code, text = host.slotshare("member", "--reason", "slotshare leave", "--wait", str(COMMIT_SECONDS), "remove", status["node"])
    if code == LATER and not force:
        raise Failure(LATER, "the members have not agreed yet, and this host's mail under limits waits. 'slotshare status' says "
                      "what they wait for. Then run 'slotshare leave' again")
    if code != 0 and not force:
        raise Failure(REFUSED, f"the cluster does not remove this member: {text}")
    return code == 0


def become_single(host: Host, files: config.Files, usage_known: bool) -> bool:
    """Change the files and the segment, and end the bridge. Return whether rate limits need not wait."""
    host.save(files, ".before-leave")
    if host.enrollment.exists():  # otherwise the certificates are the operator's
        with host.certificates_lock():
            for path in (host.key, host.certificate, host.ca):
                path.unlink(missing_ok=True)
            shutil.rmtree(host.enrollment)
    host.stop()
    code, text = 0, "unknown"

    def convert() -> bool:
        nonlocal code, text
        code, text = call(BRIDGE, "__single", host.path, "known" if usage_known else "unknown")
        return code != LATER

    if host.directory().exists():
        wait_for(convert, BRIDGE_END_SECONDS)
    if code != 0:
        raise Failure(OS_ERROR, f"{text}. Stop slotshare-bridge if it runs, and run 'slotshare leave' again")
    for suffix in CLUSTER_STATE:
        host.committed_path().with_suffix(f".{suffix}").unlink(missing_ok=True)
    return text == "known"


def main(words: list[str]) -> int:
    options, operands = parse(words, ["config"], ["force"])
    if operands:
        raise Failure(USAGE, "takes no operands")
    host = Host(options)
    host.lock()
    status = host.status()
    is_member = bool(status or config.has_members(host.files()) or host.enrollment.exists())
    if not is_member and not host.committed_path().exists():
        print("This is a single host already.")
        return 0
    if is_member and not status and "force" not in options:
        raise Failure(UNAVAILABLE, "the bridge does not run as a member, so the cluster cannot be told. Start slotshare-bridge. If "
                      "that fails, or the cluster has removed this host or is gone, add --force")
    name, files, was_ca_host = host.name(), single_files(host, status), (host.enrollment / "ca.key").exists()
    host.check(files)
    is_accounted_for = bool(status) and withdraw(host, status, "force" in options)
    others = ", ".join(one["name"] for one in other_members(status))
    usage_known = become_single(host, files, is_accounted_for)
    if host.has_units():
        host.systemctl("start", BRIDGE_UNIT)
    print(f"{name} is a single host now, with the limits of {host.path}.")
    if others and is_accounted_for:
        print(f"It uses the whole of each limit, and so does the cluster ({others}). Divide the limits that both must keep together.")
    elif others or not status:
        print(f"If its cluster still exists and lists this host, run there:\n    sudo slotshare member remove {name} --dead")
    if others and was_ca_host:
        print("This was the CA host. Before their certificates expire, the others need a new one. Run on one of them:\n"
              "    sudo slotshare init --new-ca")
    if not usage_known:
        print("Nobody knows what the other members have sent, so mail under each rate limit waits for one window. To end that\n"
              "for a quota, state what is used of it:\n    sudo slotshare quota set-used COUNTER NUMBER")
    if not host.has_units():
        print(f"Start this again as a service:\n    {host.bridge_command()}")
    return 0
