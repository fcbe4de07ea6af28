# SPDX-License-Identifier: MIT
"""slotshare join: become a member of the cluster that has invited this host."""
from __future__ import annotations

import contextlib
import errno
import socket
import sys

from . import certificates, config, protocol, renewal
from .authority import Authority
from .base import REFUSED, UNAVAILABLE, USAGE, Failure, number, parse, printable, read
from .host import Host, next_step
from .protocol import BRIDGE_PORT, ENROLL_PORT, Message, field

HELP = """Usage: slotshare join [OPTION]... ADDRESS TOKEN

Make this host a member of a cluster, with the command that 'slotshare init' has printed.

This creates a key, gets a certificate and the cluster's configuration from the CA host at
ADDRESS, and starts the services slotshare-bridge and slotshare-enroll. It keeps this host's
[node], and a copy of each file that it replaces. With '-' as TOKEN, it reads the token from
standard input, where other users cannot see it.

If a member of this name and address is down, this host replaces it, as after 'slotshare member
remove --dead'. The old host must then never start again with its files. On a host that is a
member already, only the certificates change.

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
  75     the files are written, but the members have not agreed yet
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
    own, theirs = (config.seconds(files, "drain", 30) for files in (host.files(), answer["files"]))
    if theirs < own:
        print(f"warning: drain = {own:g} in {host.path} becomes the cluster's {theirs:g}, so a connection that lasts longer can "
              "exceed a limit. See \"Changing the timers\" in the manual", file=sys.stderr)


def open_port(host: Host, address: str, port: int) -> contextlib.AbstractContextManager[socket.socket | None]:
    """Listen in place of the bridge, so that the CA host can try the port. Behind NAT, this host does not have its address."""
    is_behind_nat = config.get(host.files(), "node", "listen") is not None
    try:
        return protocol.listen("*" if is_behind_nat else address, port)
    except OSError as error:
        if error.errno == errno.EADDRINUSE and host.record() is not None:
            return contextlib.nullcontext()  # the bridge of an earlier attempt
        raise Failure(UNAVAILABLE, f"cannot listen on {protocol.join_address(address, port)}: {error.strerror}. "
                      "Use --address or --port; behind NAT, set listen in [node]") from None


def main(words: list[str]) -> int:
    options, operands = parse(words, ["config", "node", "address", "port"], ["replace", "replace-limits"])
    if len(operands) != 2:
        raise Failure(USAGE, "needs ADDRESS and TOKEN, as 'slotshare init' prints them")
    server = protocol.split_address(operands[0], ENROLL_PORT)
    pin, token = protocol.read_token(sys.stdin.readline() if operands[1] == "-" else operands[1])
    port = number(options, "port", BRIDGE_PORT, 65535)
    host = Host(options)
    host.lock()
    name, record, has_state = host.name(), host.record(), host.committed_path().exists()
    if record is None and has_state:
        raise Failure(REFUSED, f"this host has {host.committed_path()} of another cluster. Run 'slotshare leave' first")
    if record is None and host.key.exists():
        raise Failure(REFUSED, f"{host.key} is there already, and would be replaced. Move it away")
    if record is not None and record.get("authority") and record["pin"] == pin:
        raise Failure(REFUSED, "this is the CA host itself: run the command on the other host")
    # A host that comes back after a move of the CA may have been removed because its key was stolen.
    keeps_key = has_state or record is not None and record["pin"] == pin
    key = keeps_key and read(host.key) or certificates.new_key()
    request = certificates.request(key)

    channel = protocol.connect(*server, pin)
    address = options.get("address") or channel.connection.getsockname()[0]
    with channel.connection, contextlib.nullcontext() if has_state else open_port(host, address, port):
        answer = channel.ask(command="join", token=token, name=name, host=address, port=port, request=request,
                             certificate=read(host.certificate), has_state=has_state, replace="replace" in options)
        while "secret" not in answer:
            if not has_state:
                check_offer(host, answer, name)
            answer = channel.ask(command="go")

    renewal.check_answer(answer, request, name, pin)
    host.enrollment.mkdir(mode=0o700, exist_ok=True)
    with host.certificates_lock():
        host.save_record(name=name, host=server[0], port=server[1], pin=pin, secret=field(answer, "secret", str))
        Authority(host).remove()
        host.save_public(host.ca, answer["ca"])
        if field(answer, "ready", bool):
            host.save_key(key)
            host.save_public(host.certificate, answer["certificate"])
    if not answer["ready"]:
        renewal.renew(host)
    if not has_state:
        warn_of_shorter_drain(host, answer)
        host.save(own_files(host, answer, name))
    left = host.start(bridge=not has_state)
    if has_state:
        print(f"{name} now renews its certificate at {protocol.join_address(*server)}.", left, sep="\n" if left else "")
        return 0
    if not left:
        host.await_session()
    members = field(answer, "members", dict)
    print(printable(f"{name} {'joins' if left else 'has joined'} the cluster: {', '.join(sorted(members))}."))
    if len(members) == 2:
        print("If one of two members fails, the other keeps only half of each limit. A third one avoids that.")
    print(*filter(None, [left, next_step()]), sep="\n")
    return 0
