# SPDX-License-Identifier: MIT
"""The members of a cluster, wherever they run: their configuration, their ports and their bridges."""

import json
import os
import random
import signal
import socket
import subprocess

from kit.paths import BIN
from kit.polling import PATIENCE


def cluster_section(urls, **options):
    """urls: {name of a member: its URL}. Without a certificate among the options, TLS is off."""
    options = {"replicate": "outbound_domains", **({} if "certificate" in options else {"tls": "off", "insecure": "yes"}), **options}
    return ("[cluster]\n" + "".join(f"member {name} = {url}\n" for name, url in urls.items())
            + "".join(f"{name} = {value}\n" for name, value in options.items()))


def member_config(name, urls, node="", **options):
    """Return a member's file up to its limits. node: further lines of [node]; options: those of [cluster]."""
    return f"[node]\nname = {name}\n{node}{cluster_section(urls, **options)}"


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


def start_bridge(start, config, *options):
    """Start the build's bridge without a log, and return its process. start(*command, **popen_options) is how the test starts
    its other programs, and ends them. For a bridge that is restarted, or whose log matters, use Bridge."""
    return start(BIN / "slotshare-bridge", "--config", config, *options, stderr=subprocess.DEVNULL)


class Bridge:
    """The bridge of one host. `prefix` is the command that enters the host, and `root` the host's root directory.
    `config` is a path on the host, `log_file` one outside. `popen_options` are for each start."""

    program, shmstat = "/usr/sbin/slotshare-bridge", ("/usr/bin/shmstat",)  # as installed
    level = None  # of the log

    def __init__(self, config, log_file, prefix=(), root="", **popen_options):
        self.config, self.log_file = config, log_file
        self.prefix, self.root, self.popen_options = list(prefix), root, popen_options
        self.process = None

    def write_config(self, text):
        path = self.root + self.config
        with open(path + ".new", "w", encoding="utf-8") as out:
            out.write(text)
        os.replace(path + ".new", path)  # so that a bridge never reads a part

    def run(self, *options, **popen_options):
        """Start it, without waiting for anything."""
        level = ["--log-level", self.level] if self.level else []
        with open(self.log_file, "ab") as log:
            self.process = subprocess.Popen([*self.prefix, self.program, "--config", self.config, *level, *options],
                                            stderr=log, stdin=subprocess.DEVNULL, **self.popen_options, **popen_options)

    def stat(self):
        """Return the output of shmstat --json; None: there is no segment."""
        done = subprocess.run([*self.prefix, *self.shmstat, "--json", "--idle"], capture_output=True, check=False)
        return json.loads(done.stdout) if done.returncode == 0 else None

    def has_session(self):
        """A cluster is ready when this is true of all its members."""
        stat = self.stat()
        return bool(stat) and stat["segment"]["session"]

    def ended(self):
        return self.process.poll() is not None

    def kill(self, number=signal.SIGKILL):
        """End the bridge. @return its exit status."""
        self.process.send_signal(number)
        return self.wait()

    def wait(self):
        """Wait until the bridge has ended. @return its exit status."""
        return self.process.wait(timeout=PATIENCE)

    def stop(self):
        """Kill the bridge if there is one, and forget it."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None
