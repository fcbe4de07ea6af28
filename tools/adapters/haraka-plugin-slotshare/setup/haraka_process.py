# SPDX-License-Identifier: MIT
"""Find a process of Haraka that has a listening socket. Haraka loads its plugins before that. Each function returns its number, or ""."""
from __future__ import annotations

import contextlib
import glob
import os
import re
from collections.abc import Callable

from mailserver import read

LISTEN = "0A"  # a state in /proc/net/tcp


def find_listener(is_haraka: Callable[[str], bool]) -> str:
    """is_haraka: gets the directory of a process in /proc"""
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
        words = read(f"{process}/cmdline")
        option = re.search(r"(?i)haraka[^/\0]*\0(?:.*\0)?(?:-c|--configs)[\0=]([^\0]+)", words)
        return os.path.samefile(os.path.join(f"{process}/cwd", option[1]), folder) if option else words.startswith("Haraka")

    return find_listener(has_folder)
