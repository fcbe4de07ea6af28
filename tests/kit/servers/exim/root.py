# SPDX-License-Identifier: MIT
"""A root directory with Debian's Exim in it: the program, the libraries that it and slotshare need, and
its own /etc, /var, /run."""

import os
import shutil
import sysconfig

from kit.servers.unpack import libraries

DAEMONS = {"heavy": "exim4-daemon-heavy", "light": "exim4-daemon-light"}
LIBRARIES = f"lib/{sysconfig.get_config_var('MULTIARCH')}"
# Unused on this machine, in case the directory is listed from outside.
EXIM_UID, EXIM_GID, SLOTSHARE_GID = 931, 931, 932
PASSWD = f"""\
root:x:0:0:root:/root:/bin/sh
uucp:x:10:10::/var/spool/uucp:/usr/sbin/nologin
mail:x:8:8::/var/mail:/usr/sbin/nologin
Debian-exim:x:{EXIM_UID}:{EXIM_GID}::/var/spool/exim4:/usr/sbin/nologin
"""
GROUP = f"root:x:0:\nuucp:x:10:\nmail:x:8:\nDebian-exim:x:{EXIM_GID}:\n"
GROUP += f"slotshare:x:{SLOTSHARE_GID}:Debian-exim\n"


def install(folder, unpacked, build):
    """Copy Exim, slotshare, and the libraries that they need, below `folder`."""
    folders = [os.path.join(unpacked, path)
               for path in (f"usr/{LIBRARIES}", LIBRARIES, "usr/lib", "lib")]
    exim = os.path.join(unpacked, "usr/sbin/exim4")
    own = [os.path.join(build, "bin", name)
           for name in ("slotshare-bridge", "slotshare-socket", "slotshare", "shmstat")]
    for path in ("usr/sbin", "usr/bin", LIBRARIES):
        os.makedirs(os.path.join(folder, path))
    needed = set()
    for program in [exim, *own]:
        needed |= libraries(program, folders)
    for library in needed:
        # Programs name the loader by its path: in /lib64 or /lib, depending on the processor.
        where = os.path.dirname(library)[1:] if "ld-linux" in library else LIBRARIES
        os.makedirs(os.path.join(folder, where), exist_ok=True)
        shutil.copy(library, os.path.join(folder, where, os.path.basename(library)))
    for program in own:
        shutil.copy(program, os.path.join(folder, "usr/bin"))
    shutil.copy(exim, os.path.join(folder, "usr/sbin/exim4"))
    os.chmod(os.path.join(folder, "usr/sbin/exim4"), 0o4755)


def make(folder, unpacked, build):
    """Make the root directory of one node in `folder`, which is created."""
    install(folder, unpacked, build)
    for path in ("etc/exim4", "dev", "tmp", "root", "run/slotshare", "var/lib/slotshare", "var/log/exim4",
                 "var/spool/exim4/db", "var/mail"):
        os.makedirs(os.path.join(folder, path))
    os.symlink("../lib", os.path.join(folder, "usr/lib"))
    for name, text in (("passwd", PASSWD), ("group", GROUP), ("mailname", "mta.example\n"),
                       ("email-addresses", ""), ("aliases", "root: :blackhole:\n"),
                       ("services", "smtp 25/tcp mail\n"),
                       ("hosts", "127.0.0.1 localhost\n"),
                       ("resolv.conf", "nameserver 127.0.0.1\noptions timeout:2 attempts:5\n"),
                       ("nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n")):
        with open(os.path.join(folder, "etc", name), "w", encoding="ascii") as out:
            out.write(text)
    for name, major, minor in (("null", 1, 3), ("zero", 1, 5), ("urandom", 1, 9)):
        os.mknod(os.path.join(folder, "dev", name), 0o020666, os.makedev(major, minor))
        os.chmod(os.path.join(folder, "dev", name), 0o666)
    os.chmod(os.path.join(folder, "tmp"), 0o1777)
    for path in ("var/spool/exim4", "var/spool/exim4/db", "var/log/exim4"):
        os.chown(os.path.join(folder, path), EXIM_UID, EXIM_GID)
        os.chmod(os.path.join(folder, path), 0o750)
    # As slotshare's packages do it: a group for the segments, and Debian-exim is a member.
    os.chown(os.path.join(folder, "run/slotshare"), 0, SLOTSHARE_GID)
    os.chmod(os.path.join(folder, "run/slotshare"), 0o2770)
