# SPDX-License-Identifier: MIT
"""What each cluster of the tests needs, wherever its bridges run: ports, and the section [cluster]."""

import random
import socket


def cluster_section(urls, **options):
    """urls: {name of a member: its URL}. Without a certificate among the options, TLS is off."""
    options = {"replicate": "outbound_domains", **({} if "certificate" in options else {"tls": "off", "insecure": "yes"}), **options}
    return ("[cluster]\n" + "".join(f"member {name} = {url}\n" for name, url in urls.items())
            + "".join(f"{name} = {value}\n" for name, value in options.items()))


def free_ports(count, addresses=("127.0.0.1",)):
    """Return ports that are free on all addresses, below those that the kernel assigns to connections. Otherwise a connection
    could have the port when a bridge wants to listen there. Until this process ends, a socket with the port's number in its
    name keeps other tests from using it, also while its bridge is stopped."""
    ports = []
    for port in random.sample(range(16384, 32768), count + 1000):
        with socket.socket(socket.AF_UNIX) as claim:
            try:
                claim.bind(f"\0slotshare-test-port-{port}")
                for address in addresses:
                    socket.create_server((address, port)).close()
            except OSError:
                continue
            claim.detach()
        ports.append(port)
        if len(ports) == count:
            return ports
    raise OSError(f"no free port between 16384 and 32767 on {', '.join(addresses)}")
