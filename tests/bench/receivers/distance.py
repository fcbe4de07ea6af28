# SPDX-License-Identifier: MIT
"""The way to a receiver. Without a delay, connections would be too short to meet a limit of their number.

Not every kernel has netem, so the receiver's packets take a detour through a TUN device, from which a thread returns them late."""

import collections
import fcntl
import os
import select
import struct
import threading
import time

from kit.namespaces import shell

ROUND_TRIP_S = 0.06
PUBLIC_ADDRESS = "198.19.200.1"
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000


def return_late(device):
    packets = collections.deque()  # (when it is due, its bytes)
    while True:
        wait = packets[0][0] - time.monotonic() if packets else None
        if packets and wait <= 0:
            os.write(device, packets.popleft()[1])
        elif select.select([device], [], [], wait)[0]:
            packets.append((time.monotonic() + ROUND_TRIP_S, os.read(device, 65536)))


def move_away(host):
    """Delay the packets of a host, and let it see all clients as PUBLIC_ADDRESS."""
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"detour", IFF_TUN | IFF_NO_PI))
    shell(f"""echo 0 | tee /proc/sys/net/ipv4/conf/*/rp_filter
        ip link set detour txqueuelen 10000 up
        ip route add default dev detour table 25
        ip rule add iif to{host.number} table 25""")
    threading.Thread(target=return_late, args=(device,), daemon=True).start()

    host.run("nft", f"table ip nat {{ chain input {{ type nat hook input priority 100; iif eth0 snat to {PUBLIC_ADDRESS}; }}; }}")
