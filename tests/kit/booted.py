# SPDX-License-Identifier: MIT
"""Hosts that systemd-nspawn boots from one clean root, each with its own disk, network and control groups.

Use them inside namespaces.isolated(), after namespaces.become_internet() and control_groups()."""

import argparse
import contextlib
import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

from kit import polling
from kit.namespaces import ENVIRONMENT, NAME_SERVER, Failed, shell

PATIENCE = 300


def wait_for(what, condition, pause=0.5):
    return polling.wait_for(what, condition, PATIENCE, pause, Failed)


def packages_in(directory):
    """The type of an argument that names a directory with our Debian packages."""
    architecture = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
    found = [path.resolve() for name in ("libslotshare1", "slotshare") for path in Path(directory).glob(f"{name}_*_{architecture}.deb")]
    if len(found) != 2:
        raise argparse.ArgumentTypeError(f"{directory} needs one libslotshare1 and one slotshare for {architecture}")
    return found


def dependencies(packages, fields=("Depends",)):
    """What these packages need from Debian, as an argument of `apt-get satisfy`."""
    needs = {one.strip() for package in packages for field in fields
             for one in subprocess.check_output(["dpkg-deb", "-f", package, field], text=True).split(",")}
    return ",".join(sorted(one for one in needs if one and "slotshare" not in one))


def missing_tools(*more):
    return [tool for tool in ("debootstrap", "systemd-nspawn", *more) if not shutil.which(tool)] + ["root"] * (os.geteuid() != 0)


@contextlib.contextmanager
def control_groups():
    """Yield a new control group of version 2, whichever version this machine uses. Needs private mounts."""
    shell("mount -t tmpfs tmpfs /sys/fs/cgroup; mount -t cgroup2 cgroup2 /sys/fs/cgroup")
    own = next(line[3:] for line in Path("/proc/self/cgroup").read_text().splitlines() if line.startswith("0::"))
    group = Path(f"/sys/fs/cgroup{own}", f"slotshare-{os.urandom(4).hex()}")
    group.mkdir()
    try:
        yield group
    finally:
        (group / "cgroup.kill").write_text("1")
        wait_for("the end of all hosts", lambda: "populated 0" in (group / "cgroup.events").read_text())
        for directory, _, _ in os.walk(group, topdown=False):
            os.rmdir(directory)


class BootedHost:
    """Host number N is mtaN, at 198.19.N.2. A later host can have the number of one that is off."""

    def __init__(self, number, directory, root, groups):
        self.number, self.name, self.address = number, f"mta{number}", f"198.19.{number}.2"
        self.directory, self.disk, self.group = directory, directory / "disk", groups / directory.name
        self.nspawn = self.init = None
        directory.mkdir()
        shell(f"""cd '{directory}'; mkdir upper work disk; touch net
            mount -t overlay overlay -o 'lowerdir={root},upperdir=upper,workdir=work' disk
            ln -sf /dev/null disk/etc/systemd/system/systemd-networkd.service  # a boot would wait two minutes for it
            rm -f disk/etc/machine-id disk/etc/resolv.conf; unshare --net=net true""")
        self.write("/etc/hostname", f"{self.name}\n")
        self.write("/etc/resolv.conf", f"nameserver {NAME_SERVER}\n")

    def path(self, path):
        return self.disk / path.lstrip("/")

    def write(self, path, text):
        self.path(path).parent.mkdir(parents=True, exist_ok=True)
        self.path(f"{path}.new").write_text(text)
        self.path(f"{path}.new").replace(self.path(path))

    def renumber(self, number):
        """Give a host that is off another address. Its name stays."""
        self.number, self.address = number, f"198.19.{number}.2"

    def boot(self):
        n, net = self.number, self.directory / "net"
        shell(f"""ip link add to{n} type veth peer name eth0 netns '{net}'
            ip address add 198.19.{n}.1/24 dev to{n}; ip link set to{n} up
            nsenter '--net={net}' sh -ec 'ip link set lo up; ip link set eth0 up; ip address add {self.address}/24 dev eth0
                ip route add default via 198.19.{n}.1'""")
        self.group = self.group.with_name(self.group.name + "+")  # an unused one for each boot
        self.group.mkdir()
        with open(self.directory / "console", "ab") as console:
            self.nspawn = subprocess.Popen(
                ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', self.group, "systemd-nspawn", "--quiet", "--boot",
                 "--register=no", "--keep-unit", "--resolv-conf=off", "--link-journal=no", "--system-call-filter=pidfd_getfd",
                 "--capability=CAP_NET_ADMIN", f"--directory={self.disk}", f"--machine={self.name}", f"--network-namespace-path={net}"],
                env={**ENVIRONMENT, "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1", "SYSTEMD_NSPAWN_LOCK": "0"},
                stdin=subprocess.DEVNULL, stdout=console, stderr=console)
        self.init = wait_for(f"systemd on {self.name}", self.find_init)
        wait_for(f"the boot of {self.name}", lambda: self.run("systemctl is-system-running --wait", check=False).strip() in (
            "running", "degraded"))
        return self

    def find_init(self):
        if self.nspawn.poll() is not None:
            raise Failed(f"{self.name} did not boot: {(self.directory / 'console').read_text()[-2000:]}")
        with contextlib.suppress(FileNotFoundError):
            return (self.group / "payload/init.scope/cgroup.procs").read_text().partition("\n")[0]
        return None

    def cut_power(self):
        """The link goes first, so that no other host sees a connection close. The receiver's do close."""
        shell(f"ip rule add iif to{self.number} to 198.19.0.0/16 blackhole")
        os.kill(int(self.init), signal.SIGKILL)
        self.nspawn.wait()
        shell(f"ip link delete to{self.number}; ip rule delete iif to{self.number} to 198.19.0.0/16 blackhole")
        self.init = None

    def shut_down(self):
        os.kill(int(self.init), signal.SIGRTMIN + 4)  # as 'systemctl poweroff', see systemd(1)
        self.nspawn.wait(PATIENCE)
        shell(f"ip link delete to{self.number}")
        self.init = None

    def install(self, packages):
        """Install or upgrade. The root must have their dependencies."""
        for package in packages:
            shutil.copy(package, self.path("/root"))
        self.run("cd /root; dpkg --install " + " ".join(package.name for package in packages))

    def status(self):
        text = self.run("slotshare status --json", check=False)
        return json.loads(text) if text.startswith("{") else {}

    def old_programs(self):
        """List the processes that run a program of slotshare whose file was replaced."""
        return self.run("ls -l /proc/[0-9]*/exe 2>&1 | grep 'slotshare.*deleted'", check=False)

    def run(self, script, check=True):
        """Run lines of bash as root, and return their output. A file takes that, because a daemon would keep a pipe open."""
        with os.fdopen(os.memfd_create("output"), "w+", errors="replace") as output:
            status = subprocess.run(["nsenter", "--all", "--root", "--wd", f"--target={self.init}", "bash", "-ec", script],
                                    env={**ENVIRONMENT, "DEBIAN_FRONTEND": "noninteractive"}, stdin=subprocess.DEVNULL,
                                    stdout=output, stderr=output, timeout=PATIENCE, check=False).returncode
            output.seek(0)
            text = output.read()
        if check and status != 0:
            raise Failed(f"{self.name}: {script}: status {status}:\n{text}")
        return text
