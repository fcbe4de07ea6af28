# SPDX-License-Identifier: MIT
"""A root directory with Debian's Postfix in it, as its packages' scripts would leave it."""

import os
import shutil

import overlay

# Unused on this machine, in case the directory is listed from outside.
POSTFIX, POSTDROP, SLOTSHARE = 941, 942, 943
USERS = {"postfix": (POSTFIX, "/var/spool/postfix"), "slotshare": (SLOTSHARE, "/nonexistent")}
GROUPS = {"postfix": POSTFIX, "postdrop": POSTDROP, "slotshare": SLOTSHARE}


def make(folder, unpacked, build, container):
    """Make the root directory of one node in `folder`. To be called in a mount namespace."""
    overlay.make(folder, unpacked, build, ("etc/postfix", "var/spool/postfix", "var/lib/postfix"), container)
    set_up(folder)


def set_up(folder):
    """What the packages' scripts would do."""
    overlay.add_entries(os.path.join(folder, "etc/passwd"),
                        {name: f"x:{number}:{number}::{home}:/usr/sbin/nologin"
                         for name, (number, home) in USERS.items()})
    overlay.add_entries(os.path.join(folder, "etc/group"),
                        {name: f"x:{number}:" for name, number in GROUPS.items()})
    for name, group in (("postdrop", POSTDROP), ("postqueue", POSTDROP)):
        os.chown(os.path.join(folder, "usr/sbin", name), 0, group)
        os.chmod(os.path.join(folder, "usr/sbin", name), 0o2555)
    shutil.copy(os.path.join(folder, "usr/share/postfix/main.cf.debian"),
                os.path.join(folder, "etc/postfix/main.cf"))
    shutil.copy(os.path.join(folder, "usr/share/postfix/master.cf.dist"),
                os.path.join(folder, "etc/postfix/master.cf"))
    shutil.copy(os.path.join(folder, "usr/share/postfix/dynamicmaps.cf"),
                os.path.join(folder, "etc/postfix/dynamicmaps.cf"))
    for name in ("main.cf", "master.cf"):  # for further instances
        if not os.path.lexists(proto := os.path.join(folder, "etc/postfix", f"{name}.proto")):
            os.symlink(f"/usr/share/postfix/{name}.dist", proto)
    os.makedirs(os.path.join(folder, "var/spool/postfix"), exist_ok=True)
    os.makedirs(os.path.join(folder, "var/lib/postfix"), exist_ok=True)
    os.chown(os.path.join(folder, "var/lib/postfix"), POSTFIX, POSTFIX)
    for path in ("var/lib/slotshare", "etc/systemd/system"):
        os.makedirs(os.path.join(folder, path), exist_ok=True)
    os.chown(os.path.join(folder, "run/slotshare"), SLOTSHARE, SLOTSHARE)
    os.chmod(os.path.join(folder, "run/slotshare"), 0o2770)
