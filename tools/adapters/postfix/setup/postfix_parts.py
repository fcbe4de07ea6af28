# SPDX-License-Identifier: MIT
"""Keep the deliveries of Postfix's smtp services within a number of recipients, the *size* of a part.

Only the queue manager divides a message. It reads SERVICE_destination_recipient_limit, whose default is the parameter DEFAULT, from
main.cf and from its own -o options in master.cf. On the line of another service, such an option has no effect.

Each of the operator's values that exceeds the size is *wrapped* where it stands, in a condition that contains the value. So the files
hold all that is needed to restore them, byte for byte. If the operator has not set DEFAULT, a line is added."""
from __future__ import annotations

import contextlib
import fcntl
import os
import re
from collections.abc import Callable, Iterator

import mailserver

SUFFIX = "_destination_recipient_limit"
DEFAULT, USUAL_SIZE = f"default{SUFFIX}", 50
LEAST_SIZE = 2  # with 1, Postfix would apply its limits of concurrency to each recipient, and no longer to each domain
SWITCH = "slotshare_environment"  # in main.cf while slotshare is on
ADDED = re.compile(rf"\$\{{{SWITCH}\?\{{\d+\}}:\{{{USUAL_SIZE}\}}\}}")
VALUE = r"(?:[^\s{}]|\{(?:[^{}]|\{(?:[^{}]|\{[^{}]*\})*\})*\})+"  # a word, with blanks only within braces
WRAPPED = re.compile(rf"\$\{{{SWITCH}\?\{{\d+\}}\}}\$\{{{SWITCH}:\{{({VALUE})\}}\}}")


def added(size: int) -> str:
    return f"${{{SWITCH}?{{{size}}}:{{{USUAL_SIZE}}}}}"


def wrapped(value: str, size: int) -> str:
    return f"${{{SWITCH}?{{{size}}}}}${{{SWITCH}:{{{value}}}}}"


def exceeds(number: str, size: int) -> bool:
    """To Postfix, 0 is unlimited."""
    return number.isdecimal() and not 0 < int(number) <= size


@contextlib.contextmanager
def locked(queue_directory: str) -> Iterator[None]:
    """Keep other commands from changing the files, because the size can follow the limits at any time. Other users cannot open the
    directory of Postfix's sockets, and so cannot hold this lock. If it is missing, that Postfix has never run."""
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):
            descriptor = os.open(os.path.join(queue_directory, "private"), os.O_RDONLY)
            stack.callback(os.close, descriptor)
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield


class Parts:
    """The sizes of the Postfix that `postconf` asks."""

    def __init__(self, postconf: Callable[..., str]) -> None:
        self.postconf = postconf
        lines = [line.split() for line in postconf("-M").splitlines()]
        self.services = [words[0] for words in lines if words[7:8] == ["smtp"]]
        self.managers = [f"{words[0]}/{words[1]}" for words in lines if words[7:8] in (["qmgr"], ["oqmgr"])]

    def manager_options(self) -> list[str]:
        """Return the queue manager's own settings, as arguments of postconf."""
        lines = self.postconf("-P", *self.managers).splitlines() if self.managers else []
        return [word for line in lines for word in ("-o", line.split("/", 2)[2].replace(" = ", "=", 1))]

    def larger_services(self, size: int) -> list[str]:
        options = self.manager_options()
        return [name for name in self.services if exceeds(self.postconf(*options, "-xh", name + SUFFIX), size)]

    def with_size(self, text: str, before_name: str, options: list[str], size: int) -> str:
        """Return the text of a file, or of one service, in which just the values above the size are wrapped."""
        def replace(match: re.Match[str]) -> str:
            own = WRAPPED.sub(r"\1", match["value"])
            is_comment = text[:match.end()].rpartition("\n")[2].lstrip().startswith("#")
            if not size or is_comment or ADDED.fullmatch(own):
                return match["head"] + own
            number = self.postconf(*options, "-o", f"{SWITCH}=", "-o", f"{match['name']}={own}", "-xh", match["name"])
            return match["head"] + (wrapped(own, size) if exceeds(number, size) else own)

        names = "|".join(re.escape(name + SUFFIX) for name in ("default", *self.services))
        return re.sub(rf"(?m)(?P<head>{before_name}(?P<name>{names})\s*=\s*)(?<!\n)(?P<value>{VALUE})", replace, text)

    def texts(self, size: int) -> dict[str, str]:
        """Return the two files by their paths, without a change to the added line."""
        main, master = (os.path.join(self.postconf("-h", "config_directory"), name) for name in ("main.cf", "master.cf"))
        options = self.manager_options()

        def change_service(match: re.Match[str]) -> str:
            is_manager = "/".join(match[0].split()[:2]) in self.managers
            return self.with_size(match[0], r"\s-o\s*(?:\{\s*)?", options, size if is_manager else 0)

        return {main: self.with_size(mailserver.read(main), "^", [], size),
                master: re.sub(r"(?m)^[^\s#].*(?:\n(?:[ \t#].*)?$)*", change_service, mailserver.read(master))}

    def added_line(self, size: int) -> dict[str, str]:
        present = self.postconf("-nh", DEFAULT)
        return {DEFAULT: added(size)} if 0 < size < USUAL_SIZE and (not present or ADDED.fullmatch(present)) else {}

    def template_lines(self, size: int) -> dict[str, str]:
        """Return the parameters that differ from the operator's main.cf."""
        main, _ = self.texts(size).values()
        lines = re.finditer(rf"(?m)^([^\s#=]+)\s*=\s*({WRAPPED.pattern})", main)
        return {line[1]: line[2] for line in lines} | self.added_line(size)

    def is_outdated(self, size: int) -> bool:
        present = self.postconf("-nh", DEFAULT)
        return (self.added_line(size).get(DEFAULT, "") != (present if ADDED.fullmatch(present) else "")
                or any(text != mailserver.read(path) for path, text in self.texts(size).items()))

    def set_size(self, size: int) -> bool:
        """0: the operator's own values. Return whether that has changed a file."""
        if not self.is_outdated(size):
            return False

        for path, text in self.texts(size).items():
            if text != mailserver.read(path):
                mailserver.replace(path, text)
        if line := self.added_line(size):
            self.postconf("-e", f"{DEFAULT} = {line[DEFAULT]}")
        elif ADDED.fullmatch(self.postconf("-nh", DEFAULT)):
            self.postconf("-X", DEFAULT)
        return True
