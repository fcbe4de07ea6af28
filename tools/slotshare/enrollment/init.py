# SPDX-License-Identifier: MIT
"""slotshare init: make this host a cluster of one, and invite another host."""
from __future__ import annotations

import json
import sys

from . import certificates, config, protocol
from .addresses import default_address, is_local
from .authority import Authority
from .base import REFUSED, UNAVAILABLE, USAGE, Failure, number, parse, read
from .host import Drain, Host, call, next_step, wait_for
from .protocol import BRIDGE_PORT, ENROLL_PORT, Message

HELP = """Usage: slotshare init [OPTION]...

Make this host a cluster of one, and print the command with which another host joins it.

For example,
  slotshare init
  slotshare init --address 10.0.0.1

This creates a certificate authority (CA), adds [cluster] to the configuration, and starts the
services slotshare-bridge and slotshare-enroll. If the host limits mail already, its limits,
slots and quotas go on. Each printed command works once, so run 'slotshare init' again for the
next host: it then only prints another one. Members must reach each other on TCP port 7946,
and this host on port 7947. On a member whose file has lost [cluster], this only restores it.
On the CA host, another --address or port moves it; then run 'slotshare join' on each other member.

While a cluster runs, 'drain' can only rise, and no other timer can change. So write them first.
After 'slotshare exim on', this chooses a 'drain' that outlasts Exim's slow deliveries.

Options:
  -c, --config FILE       the configuration (default: /etc/slotshare/slotshare.ini)
      --node NAME         this member's name (default: name in [node], else the host name)
      --address HOST      where the others reach it (default: its address on the default route)
      --port PORT         of its bridge (default: 7946)
      --enroll-port PORT  for joins and renewals (default: 7947)
      --days N            how long the certificates of members are valid (default: 365)
      --valid SECONDS     how long the token is valid (default: 3600)
      --new-ca            on a member, if the CA host is lost or a key was stolen: create a new
                          CA here. Then run 'slotshare join' again on each other member
      --json              print "address", "token" and "created" as JSON
  -h, --help              print this and exit

Exit status:
  0      done
  1      this host is in a cluster, and is not its CA host; nothing was changed
  64     wrong usage
  69     a port cannot be used, or openssl or systemctl failed
  71     an error of the operating system
  75     the files are written, but the bridge has no session yet
  77     no permission: use sudo
  78     the configuration has errors; nothing was changed
"""


def check_port(host: Host, address: str, port: int) -> None:
    if not host.is_behind_nat():
        try:
            protocol.listen(address, port).close()
        except OSError as error:
            raise Failure(UNAVAILABLE, f"cannot listen on {protocol.join_address(address, port)}: {error.strerror}. "
                          "Use --address, --port or --enroll-port; behind NAT, set listen in [node]") from None


def create_authority(host: Host, name: str, address: str, port: int, days: int, is_new: bool) -> Authority:
    authority = Authority(host)
    earlier = "" if is_new else read(host.ca).rstrip("\n") + "\n"
    ca = authority.create(earlier)
    host.save_public(host.ca, earlier + ca)
    host.save_record(name=name, host=address, port=port, pin=certificates.pin(ca), secret=authority.enroll(name, is_new),
                     authority=True, days=days)
    return authority


def found(host: Host, port: int, enroll_port: int, days: int) -> None:
    name, address = host.name(), host.options.get("address") or default_address()
    if port == enroll_port:
        raise Failure(USAGE, "--port and --enroll-port must differ")
    if host.committed_path().exists():
        raise Failure(REFUSED, f"{host.committed_path()}: this host was in a cluster. To found another one, run 'slotshare leave' first")
    if host.key.exists() and not host.record():
        raise Failure(REFUSED, f"{host.key} is there already. Move it away, or write [cluster] yourself to use it")
    replicate = config.get(host.files(), "cluster", "replicate") or "outbound_domains"
    settings = {"replicate": replicate, f"member {name}": protocol.bridge_url(address, port)}
    _, drain, server = Drain() if config.get(host.files(), "cluster", "drain") else host.drain_for_server()
    if drain:
        settings["drain"] = str(drain)
    files = host.as_member(config.put(host.files(), "cluster", settings), name)
    host.check(files)
    check_port(host, address, port)
    check_port(host, address, enroll_port)
    key = certificates.new_key()
    authority = create_authority(host, name, address, enroll_port, days, is_new=True)
    host.save_key(key)
    host.save_public(host.certificate, authority.issue(certificates.request(key), name))
    host.save(files)  # last, so that an interrupted run begins again
    if drain:
        print(f"{server} can wait long for a receiver, so [cluster] has drain = {drain}: the slots of a host that dies stay unused for "
              f"{drain // 60} minutes.", file=sys.stderr)


def replace_authority(host: Host, record: Message, enroll_port: int, days: int) -> None:
    """This needs no bridge, because none starts once the certificates have expired."""
    own = host.own_address()
    if own is None:
        raise Failure(REFUSED, "the cluster has removed this host: run 'slotshare init --new-ca' on a member")
    address = host.options.get("address") or own[0]
    if not record.get("authority"):
        check_port(host, address, enroll_port)
    create_authority(host, record["name"], address, enroll_port, days, is_new=False)


def apply_options(host: Host, record: Message) -> bool:
    """On the CA host, change what the options name, and write its files. Return whether it has moved."""
    own = host.own_address()
    if own is None:
        raise Failure(REFUSED, "the cluster has removed this host: run 'slotshare init --new-ca' on a member")
    if host.options.get("node", record["name"]) != record["name"]:
        raise Failure(REFUSED, f"this member is {record['name']}. To rename it, run 'slotshare leave', and join again")
    if not is_local(record["host"]) and not host.is_behind_nat():
        if protocol.unreachable(*own) is None:
            raise Failure(REFUSED, f"this host is a copy of the CA host, which runs at {record['host']}. Run 'slotshare init' there, "
                          "and what it prints here")
        if host.options.get("address", record["host"]) == record["host"]:
            raise Failure(USAGE, f"this host does not have the address {record['host']} any more: name its new one with --address")
    new = {**record, "host": host.options.get("address", record["host"]), "days": number(host.options, "days", record["days"], 3650),
           "port": number(host.options, "enroll-port", record["port"], 65535)}
    bridge = new["host"] if new["host"] != record["host"] else own[0], number(host.options, "port", own[1], 65535)
    has_moved = (new["host"], new["port"]) != (record["host"], record["port"])
    if has_moved:
        check_port(host, new["host"], new["port"])
    if bridge != own:
        check_port(host, *bridge)
        url, status = protocol.bridge_url(*bridge), host.status()
        files = host.as_member(host.with_own_node(host.committed()), record["name"]) if status.get("adopted") else host.files()
        host.save(config.put(files, "cluster", {f"member {record['name']}": url}), ".before-move")
    if new != record:
        with host.certificates_lock():
            host.save_record(**new)
    return has_moved or bridge != own


def announce_address(host: Host, name: str) -> None:
    """The address of an earlier move would override the one in the file."""
    url = config.get(host.files(), "cluster", f"member {name.lower()}")
    if url and any(one["self"] and one["url"] != url for one in host.status().get("members", [])):
        host.move_member(name, url)


def restore_section(host: Host, name: str) -> None:
    """Give a member's file back the [cluster] that an edit has removed."""
    if not host.status():
        raise Failure(UNAVAILABLE, f"{host.path} has no [cluster]. Start slotshare-bridge, which still has it, and try again")
    section = config.section_text(Authority(host).configuration({})["files"], "cluster").strip("\n")
    files = config.without_section(host.files(), "cluster")
    files = host.as_member({**files, "": f"{files[''].rstrip()}\n\n{section}\n"}, name)
    host.check(files)
    host.save(files)
    print(f"{host.path} has its [cluster] again. To load the file:\n    sudo slotshare reload")


def main(words: list[str]) -> int:
    options, operands = parse(words, ["config", "node", "address", "port", "enroll-port", "days", "valid"], ["new-ca", "json"])
    if operands:
        raise Failure(USAGE, "takes no operands")
    port, enroll_port = number(options, "port", BRIDGE_PORT, 65535), number(options, "enroll-port", ENROLL_PORT, 65535)
    days, seconds = number(options, "days", 365, 3650), number(options, "valid", 3600, 7 * 86400)
    host = Host(options)
    host.lock()
    record = host.record()
    is_first = not config.has_members(host.files())
    if is_first and record and host.committed_path().exists():
        restore_section(host, record["name"])
        return 0
    if is_first:
        found(host, port, enroll_port, days)
    elif not record:
        raise Failure(REFUSED, f"{host.path} has a [cluster] whose members you have listed yourself. Add hosts with 'slotshare member add'")
    elif "new-ca" in options:
        replace_authority(host, record, enroll_port, days)
    elif not record.get("authority"):
        raise Failure(REFUSED, f"the CA host is {record['host']}: run 'slotshare init' there. If it is lost, add --new-ca here")
    created = is_first or "new-ca" in options
    moved = not created and apply_options(host, record)
    record = host.record()
    needs_bridge = is_first or moved or host.has_units() and not host.status()
    notes = []
    if created or needs_bridge or host.has_units() and call("systemctl", "is-active", "slotshare-enroll")[0] != 0:
        notes.append(host.start(needs_bridge))
        if host.has_units():
            if "new-ca" not in options and not moved:  # the others may be cut off until they have joined again
                host.await_session()
            wait_for(lambda: protocol.unreachable(record["host"], record["port"]) is None, 20)
    if moved:
        announce_address(host, record["name"])
        notes = [f"{record['name']} has moved. Let each other member join again, so that it learns the new address.", *notes]
    elif is_first:
        notes = [f"{record['name']} is a cluster of one, and its CA host.", *notes, next_step()]
    elif created:
        notes = [f"{record['name']} is the CA host now. Let each other member join again; it keeps running meanwhile.", *notes]

    token = Authority(host).new_token(seconds)
    address = protocol.join_address(record["host"], record["port"])
    for note in filter(None, notes):
        print(note, file=sys.stderr if "json" in options else sys.stdout)
    if "json" in options:
        print(json.dumps({"address": address, "token": token, "created": created}))
    else:
        valid = f"{seconds // 60} minutes" if seconds >= 120 else f"{seconds} s"
        print(f"Run this on one other host within {valid}. 'slotshare init' prints one for the next.\n"
              f"    sudo slotshare join {address} {token}")
    return 0
