# SPDX-License-Identifier: MIT
"""slotshare join: become a member of the cluster that has invited this host."""
from __future__ import annotations

import contextlib
import enum
import errno
import socket
import sys

from . import addresses, certificates, config, leave, protocol, renewal
from .authority import Authority
from .base import REFUSED, UNAVAILABLE, USAGE, Failure, number, parse, printable, read, waiting_for
from .host import Host, next_step
from .protocol import BRIDGE_PORT, ENROLL_PORT, Message, field

RAISE_DRAIN = "Raise it in [cluster] on the host where you edit the limits, and run 'slotshare reload --all' there"
HELP = """Usage: slotshare join [OPTION]... ADDRESS TOKEN

Make this host a member of a cluster, with the command that 'slotshare init' has printed.

For example,
  slotshare join 10.0.0.1:7947 TOKEN
  slotshare join --address 10.0.0.2 10.0.0.1:7947 -

This creates a key, gets a certificate and the cluster's configuration from the CA host at
ADDRESS, and starts the services slotshare-bridge and slotshare-enroll. It keeps this host's
[node], and a copy of each file that it replaces. With '-' as TOKEN, it reads the token from
standard input, where other users cannot see it.

If a member of this name and address is down, this host replaces it, as after 'slotshare member
remove --dead'. The old host must then never start again with its files.

On a member, this renews the certificates, and tells the cluster if its address has changed. On a
clone of a member that runs, it makes a new member, which is named by --node or the host name.

Options:
  -c, --config FILE       the configuration (default: /etc/slotshare/slotshare.ini)
      --node NAME         this member's name (default: name in [node], else the host name)
      --address HOST      where the others reach it (default: the address that reaches ADDRESS)
      --port PORT         of its bridge (default: 7946)
      --replace           also replace a dead member of this name that had another address
      --replace-limits    go on although this host has limits that the cluster does not have
  -h, --help              print this and exit

Exit status:
  0      this host is a member
  1      refused, for example because the token is wrong, used or expired
  64     wrong usage
  69     a host cannot be reached, or openssl or systemctl failed
  71     an error of the operating system
  75     the files are written, but the members have not agreed yet; the reason is printed
  77     no permission: use sudo
  78     the configuration would have errors; nothing was changed
"""


def own_files(host: Host, answer: Message, name: str) -> config.Files:
    """Return the cluster's files with this host's [node]."""
    files = field(answer, "files", dict)
    if "" not in files or not all(isinstance(text, str) and (not file or config.DROP_IN.fullmatch(file)) for file, text in files.items()):
        raise Failure(REFUSED, "the CA host has sent files that are no configuration")
    return host.as_member(host.with_own_node(files), name)


def check_offer(host: Host, offer: Message, name: str) -> None:
    """Find what would go wrong while the token is still unused."""
    files = own_files(host, offer, name)
    theirs = set(config.limits(files))
    lost = [line for line in config.limits(host.files()) if line not in theirs]
    if lost and "replace-limits" not in host.options:
        raise Failure(REFUSED, f"{host.path} has limits that the cluster does not have:\n"
                      + "".join(f"    {printable(line)}\n" for line in lost[:10])
                      + "Add them to the cluster's file first, or give them up with --replace-limits. The token is still valid")
    host.check(files)
    for member, url in field(offer, "members", dict).items():
        if member != name and (why := protocol.unreachable(*protocol.split_address(str(url), BRIDGE_PORT))):
            raise Failure(UNAVAILABLE, printable(f"cannot connect to {member} at {url}: {why}. Open that port. The token is still valid"))


def warn_of_shorter_drain(host: Host, answer: Message) -> None:
    own, theirs = config.seconds(host.files(), "drain", 0), config.seconds(answer["files"], "drain", 30)
    if theirs < own:
        print(f"warning: drain = {own:g} in {host.path} becomes the cluster's {theirs:g}, so a connection that lasts longer can "
              f"exceed a limit. {RAISE_DRAIN}", file=sys.stderr)
    elif not own and theirs < (needed := host.drain_for_server()).least:
        print(f"warning: the cluster has drain = {theirs:g}, but this host's {needed.server} needs at least {needed.least}, or a slow "
              f"delivery can exceed a limit. {RAISE_DRAIN}", file=sys.stderr)


def open_port(host: Host, address: str, port: int) -> contextlib.AbstractContextManager[socket.socket | None]:
    """Listen in place of the bridge, so that the CA host can try the port. Behind NAT, this host does not have its address."""
    try:
        return protocol.listen("*" if host.is_behind_nat() else address, port)
    except OSError as error:
        if error.errno == errno.EADDRINUSE and host.record():
            return contextlib.nullcontext()  # the bridge of an earlier attempt
        raise Failure(UNAVAILABLE, f"cannot listen on {protocol.join_address(address, port)}: {error.strerror}. "
                      "Use --address or --port; behind NAT, set listen in [node]") from None


class Kind(enum.Enum):
    NEW = "a host without the state of a member"
    SAME = "a member at its address"
    MOVED = "a member at another address"
    COPY = "a clone of a member, which becomes a new one"


def classify(host: Host, old_name: str, own: tuple[str, int], port: int) -> Kind:
    """Tell what a host is that has the state of the member `old_name` at `own`. The bridge of a copy never has a session,
    because the others listen to the original."""
    status, is_local = host.status(), addresses.is_local(own[0])
    if "address" not in host.options and not is_local and host.is_behind_nat() and not status.get("session"):
        raise Failure(USAGE, f"name the address of this host with --address; its member has {own[0]}")
    has_address = host.options.get("address", own[0]) == own[0] and port == own[1] and (is_local or host.is_behind_nat())
    is_original = status.get("session") or status and is_local and not protocol.is_loopback_alias(own[0])
    if not is_original and (host.name() != old_name or not has_address and protocol.unreachable(*own) is None):
        return Kind.COPY
    return Kind.SAME if has_address else Kind.MOVED


def name_of_copy(host: Host, old_name: str) -> str:
    if host.name() == old_name:
        host.options.setdefault("node", socket.gethostname().partition(".")[0])
    if host.name() == old_name:
        raise Failure(REFUSED, f"this host is a copy of {old_name}, which still runs. Give it a name of its own with --node")
    return host.name()


def follow_ca_host(host: Host, server: str, members: Message) -> None:
    """Bridges connect to each other, so none hears from a CA host that has moved, until one is told where it is."""
    for member in host.status().get("members", []):
        url = str(members.get(member["name"], member["url"]))
        if not member["self"] and url != member["url"] and protocol.split_address(url, BRIDGE_PORT)[0] == server:
            host.move_member(member["name"], url)


def save_certificates(host: Host, key: str, answer: Message, /, **record: object) -> None:
    host.enrollment.mkdir(mode=0o700, exist_ok=True)
    with host.certificates_lock():
        host.save_record(**record, secret=field(answer, "secret", str))
        Authority(host).remove()
        host.save_public(host.ca, answer["ca"])
        if field(answer, "ready", bool):
            host.save_key(key)
            host.save_public(host.certificate, answer["certificate"])
    if not answer["ready"]:
        renewal.renew(host)


def main(words: list[str]) -> int:
    options, operands = parse(words, ["config", "node", "address", "port"], ["replace", "replace-limits"])
    if len(operands) != 2:
        raise Failure(USAGE, "needs ADDRESS and TOKEN, as 'slotshare init' prints them")
    server = protocol.split_address(operands[0], ENROLL_PORT)
    pin, token = protocol.read_token(sys.stdin.readline() if operands[1] == "-" else operands[1])
    host = Host(options)
    host.lock()
    name, record, has_state = host.name(), host.record(), host.committed_path().exists()
    if not record and has_state:
        raise Failure(REFUSED, f"this host has {host.committed_path()} of another cluster. Run 'slotshare leave' first")
    if not record and host.key.exists():
        raise Failure(REFUSED, f"{host.key} is there already, and would be replaced. Move it away")
    own = host.own_address() if has_state else None
    port = number(options, "port", own[1] if own else BRIDGE_PORT, 65535)
    kind = classify(host, record["name"], own, port) if own else Kind.SAME if has_state else Kind.NEW
    is_new = kind in (Kind.NEW, Kind.COPY)
    if kind is Kind.COPY:
        name = name_of_copy(host, record["name"])
    elif record.get("authority") and record["pin"] == pin:
        raise Failure(REFUSED, "this is the CA host itself: run the command on the other host")
    # A host that comes back after a move of the CA may have been removed because its key was stolen.
    keeps_key = not is_new or kind is Kind.NEW and record.get("pin") == pin
    key = keeps_key and read(host.key) or certificates.new_key()
    request = certificates.request(key)

    with waiting_for(f"a connection to {protocol.join_address(*server)}"):
        channel = protocol.connect(*server, pin)
    address = options.get("address") or channel.connection.getsockname()[0]
    url = protocol.bridge_url(address, port)
    with channel.connection, contextlib.nullcontext() if kind is Kind.SAME else open_port(host, address, port), \
            waiting_for(f"{server[0]} to accept this host, after any earlier join or change"):
        try:
            answer = channel.ask(command="join", token=token, name=name, host=address, port=port, request=request,
                                 certificate=read(host.certificate), has_state=not is_new, replace="replace" in options,
                                 moves=kind is Kind.MOVED)
        except Failure as failure:
            if kind is Kind.SAME and record.get("pin") == pin and host.status().get("session"):
                raise Failure(failure.status, f"{name} is a member already. Joining again has failed: {failure}") from None
            raise
        while "secret" not in answer:
            if is_new:
                check_offer(host, answer, name)
            answer = channel.ask(command="go")

    renewal.check_answer(answer, request, name, pin)
    if kind is Kind.COPY:
        leave.become_single(host, config.without_section(host.files(), "cluster"), usage_known=False)
    save_certificates(host, key, answer, name=name, host=server[0], port=server[1], pin=pin)
    members = field(answer, "members", dict)
    if is_new:
        warn_of_shorter_drain(host, answer)
        host.save(own_files(host, answer, name))
    if kind is Kind.MOVED:
        host.save(own_files(host, answer, name), ".before-move")
    left = host.start(bridge=kind is not Kind.SAME)
    if not is_new:
        follow_ca_host(host, server[0], members)
    if not left and kind is not Kind.SAME:
        host.await_session()
    if not is_new:
        moved = f"is at {url} now, and" if kind is Kind.MOVED else "now"
        print(f"{name} {moved} renews its certificate at {protocol.join_address(*server)}.", left, sep="\n" if left else "")
        return 0
    print(printable(f"{name} {'joins' if left else 'has joined'} the cluster: {', '.join(sorted(members))}."))
    if len(members) == 2:
        print("If one of two members fails, the other keeps only half of each limit. A third one avoids that.")
    print(*filter(None, [left, next_step()]), sep="\n")
    return 0
