# SPDX-License-Identifier: MIT
"""Errors, progress, command lines, and atomic writes."""
from __future__ import annotations

import contextlib
import os
import sys
import tempfile
import threading
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

REFUSED, USAGE, UNAVAILABLE, OS_ERROR, LATER, NO_PERMISSION, BAD_CONFIG = 1, 64, 69, 71, 75, 77, 78
BIN = Path(__file__).resolve().parents[3] / "bin"
QUIET_SECONDS = 3  # a shorter wait needs no explanation


class Failure(Exception):
    """Ends a command with this exit status, or a request with this text as its refusal."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status


def printable(text: str) -> str:
    """Text from the network must not control the terminal or forge lines of the log."""
    return "".join(letter if letter.isprintable() else " " for letter in text)


def show_wait(what: str) -> None:
    print(printable(f"Waiting for {what} ..."), file=sys.stderr, flush=True)


@contextlib.contextmanager
def waiting_for(what: str) -> Iterator[None]:
    """Say what the block waits for, if it takes long. A log gets that, too, not only a terminal."""
    timer = threading.Timer(QUIET_SECONDS, show_wait, [what])
    timer.start()
    try:
        yield
    finally:
        timer.cancel()


def run(command: str, usage: str, main: Callable[[list[str]], int]) -> None:
    words = sys.argv[1:]
    try:
        if "-h" in words or "--help" in words:
            print(usage, end="")
            sys.exit(0)
        sys.exit(main(words))
    except Failure as failure:
        status, text = failure.status, str(failure)
    except PermissionError as error:
        status, text = NO_PERMISSION, f"{error.filename}: {error.strerror}; run this with sudo"
    except OSError as error:
        status, text = OS_ERROR, f"{error.filename}: {error.strerror}" if error.filename else str(error)
    except KeyboardInterrupt:
        sys.exit(130)
    see = f"; see 'slotshare {command} --help'" if status == USAGE else ""
    print(f"slotshare {command}: {text}{see}", file=sys.stderr)
    sys.exit(status)


def parse(words: list[str], valued: Iterable[str], flags: Iterable[str]) -> tuple[dict[str, str], list[str]]:
    """Return the options by their long names, and the operands."""
    options: dict[str, str] = {}
    operands = []
    rest = iter(words)
    for word in rest:
        name, equals, value = ("--config" if word == "-c" else word).partition("=")
        if word == "-" or not word.startswith("-"):
            operands.append(word)
        elif name.startswith("--") and name[2:] in valued:
            options[name[2:]] = value if equals else next(rest, "")
            if not options[name[2:]]:
                raise Failure(USAGE, f"{name} needs a value")
        elif name.startswith("--") and name[2:] in flags and not equals:
            options[name[2:]] = ""
        else:
            raise Failure(USAGE, f"no such option: {word}")
    return options, operands


def number(options: dict[str, str], name: str, default: int, most: int) -> int:
    text = options.get(name, str(default))
    if not (text.isascii() and text.isdigit() and len(text) < 10 and 1 <= int(text) <= most):
        raise Failure(USAGE, f"--{name}: '{text}' is not a whole number from 1 to {most}")
    return int(text)


def read(path: Path) -> str:
    """Return all bytes of a file as text, so that write() restores them. A missing file is empty."""
    try:
        return path.read_bytes().decode("utf-8", "surrogateescape")
    except FileNotFoundError:
        return ""


def sync_directory(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def write(path: Path, text: str, mode: int, owner: tuple[int, int] | None = None) -> None:
    """Replace a file in one step and durably, because the bridge may read it at any time."""
    descriptor, new = tempfile.mkstemp(dir=path.parent, prefix=".slotshare.")
    try:
        with open(descriptor, "wb") as file:
            os.fchmod(descriptor, mode)  # first, because the service may not change the files of other users
            if owner is not None:
                os.fchown(descriptor, *owner)
            file.write(text.encode("utf-8", "surrogateescape"))
            file.flush()
            os.fsync(descriptor)
        os.replace(new, path)
    except BaseException:
        os.unlink(new)
        raise
    sync_directory(path.parent)
