# SPDX-License-Identifier: MIT
"""The addresses of this host."""
from __future__ import annotations

import fcntl
import ipaddress
import socket
import struct
from pathlib import Path

from . import protocol
from .base import USAGE, Failure, read

SIOCGIFADDR = 0x8915
UNSTABLE = 0x01 | 0x08 | 0x20  # flags of an IPv6 address: temporary, a duplicate, deprecated


def is_local(address: str) -> bool:
    try:
        protocol.listen(address, 0).close()
    except OSError:
        return False
    return True


def table(name: str) -> list[list[str]]:
    return [line.split() for line in read(Path("/proc/net", name)).splitlines()]


def main_interface(defaults: list[tuple[int, str]], others: set[str]) -> str:
    """Return that of the default route with the lowest metric, or the only one; "": there is none."""
    names = {min(defaults)[1]} if defaults else others - {"lo"}
    return names.pop() if len(names) == 1 else ""


def ipv4_defaults() -> list[tuple[int, str]]:
    return [(int(route[6]), route[0]) for route in table("route")[1:] if route[1] == route[7] == "00000000"]


def ipv6_defaults() -> list[tuple[int, str]]:
    return [(int(route[5], 16), route[9]) for route in table("ipv6_route") if route[1] == "00" and route[9] != "lo"]


def default_ipv4() -> str:
    name = main_interface(ipv4_defaults(), {route[0] for route in table("route")[1:]})
    try:
        with socket.socket(type=socket.SOCK_DGRAM) as handle:
            return socket.inet_ntoa(fcntl.ioctl(handle, SIOCGIFADDR, struct.pack("40s", name.encode()))[20:24])
    except OSError:
        return ""


def default_ipv6() -> str:
    stable = [(row[5], row[0]) for row in table("if_inet6") if row[3] == "00" and not int(row[4], 16) & UNSTABLE]
    name = main_interface(ipv6_defaults(), {interface for interface, _ in stable})
    return next((str(ipaddress.IPv6Address(int(address, 16))) for interface, address in stable if interface == name), "")


def default_address() -> str:
    """Prefer IPv4, unless only IPv6 has a default route: a bridge for containers has an IPv4 address there, too."""
    address = "" if ipv6_defaults() and not ipv4_defaults() else default_ipv4()
    address = address or default_ipv6() or default_ipv4()
    if not address:
        raise Failure(USAGE, "cannot tell at which address the other members reach this host: name it with --address")
    return address
