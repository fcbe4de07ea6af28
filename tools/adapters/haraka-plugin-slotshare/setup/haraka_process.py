# SPDX-License-Identifier: MIT
"""Find the Harakas of this host: their units, folders and processes."""
from __future__ import annotations

import contextlib
import glob
import os
import re
from collections.abc import Callable

import mailserver
from mailserver import read

LISTEN = "0A"  # a state in /proc/net/tcp
DROP_IN, FOLDER_LINE = "slotshare-haraka", "# The folder of Haraka: "


def changed_units() -> dict[str, str]:
    """Return the units that 'on' has changed, with their folders."""
    return {os.path.basename(os.path.dirname(path)).removesuffix(".service.d"):
            read(path).partition(FOLDER_LINE)[2].partition("\n")[0]
            for path in sorted(glob.glob(mailserver.drop_in_path("*", DROP_IN)))}


def folder_of(process: str) -> str:
    """process: its directory in /proc. Return nothing unless it is a Haraka whose arguments name the folder."""
    option = re.search(r"(?i)haraka[^/\0]*\0(?:.*\0)?(?:-c|--configs)[\0=]([^\0]+)", read(f"{process}/cmdline"))
    return os.path.join(f"{process}/cwd", option[1]) if option else ""


def folders() -> set[str]:
    """Return those of the Harakas that run."""
    found = set()
    for process in glob.glob("/proc/[0-9]*"):
        with contextlib.suppress(OSError):
            found.add(folder_of(process))
    return found - {""}


def find_listener(is_haraka: Callable[[str], bool]) -> str:
    """Return the number of a process with a listening socket, or "". Haraka loads its plugins before it listens.
    is_haraka: gets the directory of a process in /proc"""
    for process in glob.glob("/proc/[0-9]*"):
        with contextlib.suppress(OSError):  # has just ended
            if is_haraka(process):
                rows = map(str.split, (read(f"{process}/net/tcp") + read(f"{process}/net/tcp6")).splitlines())
                if {f"socket:[{row[9]}]" for row in rows if row[3] == LISTEN} & set(map(os.readlink, glob.glob(f"{process}/fd/*"))):
                    return os.path.basename(process)
    return ""


def of_unit(control_group: str) -> str:
    return find_listener(lambda process: control_group != "" and f":{control_group}\n" in read(f"{process}/cgroup"))


def of_folder(folder: str) -> str:
    """The plugin process_title replaces the arguments, so such a Haraka is taken to have any folder."""
    def has_folder(process: str) -> bool:
        own = folder_of(process)
        return os.path.samefile(own, folder) if own else read(f"{process}/cmdline").startswith("Haraka")

    return find_listener(has_folder)
