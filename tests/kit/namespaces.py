# SPDX-License-Identifier: MIT
"""Linux namespaces for tests that run real servers: a process that takes all it has started with it when it ends, and
hosts with their own files and network around a small internet. Hosts need root."""

import contextlib
import ctypes
import os
import pathlib
import signal
import subprocess
import sys
import traceback

NEWNS, NEWUTS, NEWIPC, NEWUSER, NEWPID, NEWNET = 0x20000, 0x4000000, 0x8000000, 0x10000000, 0x20000000, 0x40000000
MACHINE = NEWNS | NEWPID | NEWNET
PR_SET_PDEATHSIG = 1
SKIPPED = 77
NAME_SERVER = "198.18.0.53"
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin:/usr/local/bin", "HOME": "/root", "LANG": "C.UTF-8"}
libc = ctypes.CDLL(None, use_errno=True)


class Failed(Exception):
    """A command has failed. The text has its output."""


def call(function, *arguments):
    if getattr(libc, function)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), f"{function}: {os.strerror(ctypes.get_errno())}")


def shell(script):
    done = subprocess.run(["sh", "-ec", script], env=ENVIRONMENT, stdin=subprocess.DEVNULL, capture_output=True,
                          text=True, check=False)
    if done.returncode != 0:
        raise Failed(f"{script}: {done.stdout}{done.stderr}")


def die_with_parent():
    call("prctl", PR_SET_PDEATHSIG, signal.SIGKILL)


def continue_in_child():
    """Return in a child that is killed with this process. This one reaps orphans meanwhile, and exits as the child does."""
    sys.stdout.flush()
    if not (child := os.fork()):
        return die_with_parent()
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the child gets Ctrl-C, too, and may want to clean up
    while (ended := os.wait())[0] != child:
        pass
    status = os.waitstatus_to_exitcode(ended[1])
    os._exit(status if status >= 0 else 128 - status)


def enter(kinds):
    """Continue in new namespaces of these kinds. Call it before starting a thread.

    NEWUSER makes an ordinary user root in them. With NEWPID, the kernel kills all that the program has started as soon as it
    ends, also if it is killed."""
    user, group = os.geteuid(), os.getegid()
    if user == 0:
        kinds &= ~NEWUSER
    call("unshare", kinds)
    if kinds & NEWUSER:
        for name, text in (("setgroups", "deny"), ("uid_map", f"0 {user} 1"), ("gid_map", f"0 {group} 1")):
            pathlib.Path("/proc/self", name).write_text(text, encoding="ascii")
    if kinds & NEWPID:
        continue_in_child()  # the first process there
        continue_in_child()
    shell("\n".join(command for kind, command in ((NEWNS, "mount --make-rprivate /"), (NEWPID, "mount -t proc proc /proc"),
                                                  (NEWNET, "ip link set lo up")) if kinds & kind))


def obstacle(kinds, probe=""):
    """Return why this host does not allow enter(kinds) and the script `probe` after it, or "". A child tries that, because
    there is no way back."""
    def attempt():
        try:
            enter(kinds)
            shell(probe)
        except (OSError, Failed) as problem:
            os.write(writer, " ".join(str(problem).split())[-300:].encode())

    reader, writer = os.pipe()
    child = fork(attempt)
    os.close(writer)
    os.waitpid(child, 0)
    with open(reader, encoding="utf-8") as pipe:
        return pipe.read()


def enter_or_skip(kinds, needs, probe=""):
    if why := obstacle(kinds, probe):
        print(f"skipped: needs {needs}: {why}")
        sys.exit(SKIPPED)
    enter(kinds)


@contextlib.contextmanager
def network(path):
    """Sockets and processes that this thread creates within the block belong to the network namespace at `path`."""
    with open("/proc/thread-self/ns/net", "rb") as before, open(path, "rb") as own:
        call("setns", own.fileno(), NEWNET)
        try:
            yield
        finally:
            call("setns", before.fileno(), NEWNET)


def fork(function):
    """Run function() in a child that is killed with its parent, and return the child's id."""
    sys.stdout.flush()
    if pid := os.fork():
        return pid
    status = 1
    try:
        die_with_parent()
        function()
        status = 0
    except (Exception, SystemExit):
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        os._exit(status)


def isolated(function):
    """Run function() in a child with its own processes, mounts and network, and return the child's id."""
    def inside():
        enter(MACHINE | NEWUTS | NEWIPC)
        function()

    return fork(inside)


def become_internet(ipv4="198.18.0.0/16", ipv6="2001:db8:25::/64"):
    """Make this network the one of all receivers: each address of these ranges is local."""
    shell(f"""ip route add local {ipv4} dev lo
        ip route add local {ipv6} dev lo
        echo 1 >/proc/sys/net/ipv6/ip_nonlocal_bind
        echo 1 >/proc/sys/net/ipv4/ip_forward""")


class Host:
    """A machine with a link to the internet. It has this machine's files below those of `layer`, and writes to memory.
    Host number N has the addresses 198.19.N.2 to 198.19.N.9, and with `ipv6` also 2001:db8:N::2."""

    def __init__(self, number, folder, layer, ipv6=False):
        self.number, self.name, self.root = number, f"mta{number}", f"{folder}/root"
        self.addresses = [f"198.19.{number}.{n}" for n in range(2, 10)]
        self.address6 = f"2001:db8:{number}::2"
        os.makedirs(folder)
        shell(f"""cd '{folder}'; mount -t tmpfs -o mode=755 tmpfs "$PWD"; cd "$PWD"; mkdir upper work root; touch net
            mount -t overlay overlay -o 'lowerdir={layer}:/,upperdir=upper,workdir=work' root
            cd root; mount -t proc proc proc; mount -t tmpfs -o mode=755 tmpfs run; mount -t tmpfs -o mode=755 tmpfs dev
            mknod -m 666 dev/null c 1 3; mknod -m 666 dev/zero c 1 5; mknod -m 666 dev/urandom c 1 9
            mknod -m 666 dev/random c 1 8; ln -s /proc/self/fd dev/fd; mkdir -m 1777 dev/shm run/lock
            unshare --net='{folder}/net' true
            ip link add to{number} type veth peer name eth0 netns '{folder}/net'
            ip address add 198.19.{number}.1/24 dev to{number}
            ip address add 2001:db8:{number}::1/64 dev to{number} nodad
            ip link set to{number} up""")
        if profiles := os.environ.get("SLOTSHARE_PROFILES"):  # of tests/coverage
            shell(f"mount --bind '{profiles}' '{self.root}{profiles}'")
        self.net = f"{folder}/net"
        setup = ["link set lo up", "link set eth0 up", *(f"address add {a}/24 dev eth0" for a in self.addresses),
                 f"route add default via 198.19.{number}.1"]
        if ipv6:
            setup += [f"address add {self.address6}/64 dev eth0 nodad", f"route add ::/0 via 2001:db8:{number}::1"]
        self.run("ip", "-batch", "-", input="\n".join(setup))
        self.write("/etc/resolv.conf", f"nameserver {NAME_SERVER}\noptions timeout:20 attempts:3\n")

    def path(self, path):
        return self.root + path

    def write(self, path, text, mode="w"):
        os.makedirs(os.path.dirname(self.path(path)), exist_ok=True)
        with open(self.path(path), mode, encoding="utf-8") as file:
            file.write(text)

    def read(self, path):
        try:
            with open(self.path(path), encoding="utf-8", errors="replace") as file:
                return file.read()
        except FileNotFoundError:
            return ""

    def command(self, *command):
        return ["nsenter", f"--net={self.net}", f"--root={self.root}", f"--wd={self.root}", *command]

    def run(self, *command, check=True, input=""):
        """Run a command to its end, and return its output. A file takes that, because a daemon would keep a pipe open."""
        with os.fdopen(os.memfd_create("output"), "w+", errors="replace") as output:
            status = subprocess.run(self.command(*command), env=ENVIRONMENT, input=input, text=True, stdout=output,
                                    stderr=output, check=False).returncode
            output.seek(0)
            text = output.read()
        if check and status != 0:
            raise Failed(f"{' '.join(command)}: status {status}: {text.strip()}")
        return text

    def start(self, *command, log):
        """Start a process that appends its output to the host's file `log`."""
        with open(self.path(log), "ab") as output:
            return subprocess.Popen(self.command(*command), env=ENVIRONMENT, stdin=subprocess.DEVNULL, stdout=output,
                                    stderr=output, start_new_session=True)

    def network(self):
        return network(self.net)

    def processes(self, matches):
        """Return the ids of the host's processes for whose name matches(name) is true."""
        found = []
        for entry in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError), open(f"/proc/{entry}/comm", encoding="utf-8") as name:
                if matches(name.read().strip()) and (os.readlink(f"/proc/{entry}/root") + "/").startswith(self.root + "/"):
                    found.append(int(entry))
        return found

    def kill(self, matches):
        for pid in self.processes(matches):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
