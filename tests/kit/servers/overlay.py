# SPDX-License-Identifier: MIT
"""A root directory with a mail server of Debian. It shows the files of this machine, and writes go to memory. So nothing
is installed here, and this machine's own mail server does not change."""

import os
import shutil
import subprocess

from kit.servers.unpack import Missing, run

ETC = {
    "mailname": "mta.example\n",
    "hosts": "127.0.0.1 localhost\n",
    "resolv.conf": "nameserver 127.0.0.1\noptions timeout:2 attempts:5\n",
    "nsswitch.conf": "passwd: files\ngroup: files\nshadow: files\nhosts: files dns\n",
}
# This machine's own slotshare. An overlay does not show the mounts with which tests/kit/hide-installation covers it.
INSTALLATION = "/etc/slotshare /var/lib/slotshare /usr/lib/*/libslotshare* /usr/local/bin/shmstat " \
    "/usr/local/etc/slotshare /usr/local/*bin/slotshare* /usr/local/lib/libslotshare* /etc/systemd/system/*.d/slotshare*"


def must(*command):
    status, text = run(*command)
    if status != 0:
        raise Missing(f"{' '.join(command)}: {text.strip()}")


def add_entries(path, entries):
    """Return lines of passwd or group, without names that this machine also has."""
    with open(path, encoding="utf-8") as file:
        old = [line for line in file if line.partition(":")[0] not in entries]
    with open(path, "w", encoding="utf-8") as file:
        file.writelines(old + [f"{name}:{rest}\n" for name, rest in entries.items()])


def add_user(folder):
    """Do what the scripts of slotshare's packages would."""
    must("chroot", folder, "sh", "-ec", """PATH=$PATH:/usr/sbin:/sbin
        getent passwd slotshare || useradd --system --user-group slotshare
        install -d -o slotshare -g slotshare /var/lib/slotshare""")


def install(folder, build):
    """Install slotshare below a folder."""
    must("env", f"DESTDIR={folder}", "cmake", "--install", build, "--prefix", "/usr")


def replace_files(fresh, folder):
    """Move files over those in `folder`, as dpkg does: programs that run keep the old ones."""
    for base, _, names in os.walk(fresh):
        there = os.path.join(folder, os.path.relpath(base, fresh))
        os.makedirs(there, exist_ok=True)
        for name in names:
            os.replace(os.path.join(base, name), os.path.join(there, name))


def make(folder, unpacked, build, own=()):
    """Make a root directory in `folder` with this machine's files, the files of `unpacked`, and slotshare. Call it in a
    mount namespace. own: folders of this machine's mail server, which are left out."""
    memory = folder + ".memory"
    os.makedirs(folder)
    os.makedirs(memory)
    must("mount", "-t", "tmpfs", "tmpfs", memory)
    for path in ("upper", "work"):
        os.mkdir(os.path.join(memory, path))
    must("mount", "-t", "overlay", "overlay", "-o",
         f"lowerdir=/,upperdir={memory}/upper,workdir={memory}/work", folder)
    must("mount", "-t", "proc", "proc", os.path.join(folder, "proc"))
    must("mount", "-t", "tmpfs", "tmpfs", os.path.join(folder, "dev"))
    for name, major, minor in (("null", 1, 3), ("zero", 1, 5), ("random", 1, 8), ("urandom", 1, 9)):
        os.mknod(os.path.join(folder, "dev", name), 0o020666, os.makedev(major, minor))
        os.chmod(os.path.join(folder, "dev", name), 0o666)
    must("mount", "-t", "tmpfs", "tmpfs", os.path.join(folder, "run"))
    if profiles := os.environ.get("SLOTSHARE_PROFILES"):
        must("mount", "--bind", profiles, folder + profiles)
    for path in own:
        shutil.rmtree(os.path.join(folder, path), ignore_errors=True)
    must("chroot", folder, "sh", "-c", f"rm -rf {INSTALLATION}")
    # Not cp, because a folder must not replace a link, such as /lib.
    pack = subprocess.Popen(["tar", "-C", unpacked, "-c", "."], stdout=subprocess.PIPE)
    subprocess.run(["tar", "-C", folder, "-x", "--keep-directory-symlink"], stdin=pack.stdout,
                   check=True)
    pack.stdout.close()
    if pack.wait() != 0:
        raise Missing(f"{unpacked} cannot be read")
    install(folder, build)
    for name, text in ETC.items():
        path = os.path.join(folder, "etc", name)
        if os.path.lexists(path):
            os.unlink(path)
        with open(path, "w", encoding="ascii") as out:
            out.write(text)
    os.makedirs(os.path.join(folder, "etc/slotshare"))
    os.mkdir(os.path.join(folder, "run/slotshare"))


def unmount(where):
    """Remove all mounts below `where`, before it is deleted."""
    with open("/proc/self/mounts", encoding="utf-8") as mounts:
        points = [line.split()[1] for line in mounts]
    for point in reversed(points):
        if point.startswith(where + "/"):
            must("umount", "--lazy", point)
