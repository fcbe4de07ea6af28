# SPDX-License-Identifier: MIT
"""This host: its files, its bridge and its services.

Beside slotshare.ini are node.key, node.pem and ca.pem for the bridge, and the directory 'enrollment', which only root can
read. There, member.json says where and how this member renews. authority.py describes what the CA host has there, too.
"""
from __future__ import annotations

import contextlib
import fcntl
import json
import math
import os
import pwd
import shutil
import signal
import socket
import struct
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import usual_file

from . import config
from .base import BAD_CONFIG, BIN, LATER, QUIET_SECONDS, UNAVAILABLE, USAGE, Failure, printable, read, show_wait, waiting_for, write
from .protocol import BRIDGE_PORT, NAME, Message, is_host, split_address

BRIDGE = BIN / "slotshare-bridge" if (BIN / "slotshare-bridge").exists() else BIN.parent / "sbin/slotshare-bridge"
CONFIGS = [Path(path) for path in usual_file.CONFIGS]
BRIDGE_UNIT, ENROLL_UNIT = "slotshare-bridge", "slotshare-enroll"
FORMAT = 1
FIRST_COPY = ".before-cluster"  # is never replaced
COMMIT_SECONDS = 120


class Drain(NamedTuple):
    """In seconds; 0: any."""
    least: int = 0
    chosen: int = 0
    server: str = ""


def adapters() -> dict[str, Message]:
    """Return the description of each adapter that has a command, by that command."""
    files = sorted(BIN.parent.glob("share/slotshare/adapters/*.json"))
    return {path.stem: json.loads(read(path)) for path in files if (BIN / f"slotshare-{path.stem}").exists()}


def call(*command: str | Path) -> tuple[int, str]:
    """Return the exit status, and the output; of a program that fails, its errors."""
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", errors="replace", check=False)
    return done.returncode, (done.stderr or done.stdout if done.returncode else done.stdout).strip()


def wait_for(condition: Callable[[], object], seconds: float) -> bool:
    end = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > end:
            return False
        time.sleep(0.3)
    return True


def load(path: Path) -> Message:
    """Read a file of the directory 'enrollment'. Only a missing one gives an empty record."""
    text = read(path)
    try:
        record: Message = json.loads(text)
    except ValueError:
        record = {}
    if text and (not isinstance(record, dict) or record.get("format") != FORMAT):
        raise Failure(BAD_CONFIG, f"{path}: is damaged, or of a later version. Restore it, or remove it and join again")
    return record


def store(path: Path, record: Message) -> None:
    path.parent.mkdir(mode=0o700, exist_ok=True)
    write(path, json.dumps({**record, "format": FORMAT}, indent=2) + "\n", 0o600)


def files_of(line: bytes) -> config.Files:
    """Read the bridge's answer to the command "files"."""
    files: config.Files = {}
    try:
        for file in json.loads(line)["files"]:
            name, text = (bytes.fromhex(file[key]).decode("utf-8", "surrogateescape") for key in ("name", "text"))
            name = name if config.DROP_IN.fullmatch(name) else ""
            files[name] = files.get(name, "") + text
    except (ValueError, KeyError, TypeError):
        raise Failure(UNAVAILABLE, "the bridge has not sent its configuration; restart it, and try again") from None
    return files


def find_problem(status: Message, kind: str) -> Message:
    return next((entry for entry in status.get("trouble", []) if entry["kind"] == kind), {})


def witnesses(status: Message) -> set[str]:
    return {node["name"] for node in status.get("nodes") or [] if node.get("role") == "witness"}


class Host:
    def __init__(self, options: dict[str, str]) -> None:
        usual = [path for path in CONFIGS if path.exists()] + [path for path in CONFIGS if path.parent.exists()] + [CONFIGS[0]]
        self.path = Path(os.path.abspath(options.get("config", usual[0])))
        self.drop_ins = Path(f"{self.path}.d")
        self.key, self.certificate, self.ca = (self.path.parent / name for name in ("node.key", "node.pem", "ca.pem"))
        self.enrollment = self.path.parent / "enrollment"
        self.options = options
        if "address" in options and not is_host(options["address"]):
            raise Failure(USAGE, f"--address: '{options['address']}' is not the name or the IP address of a host")

    def lock(self) -> None:
        """Exclude other runs of init, join and leave until this process exits. Fail early without the right to write, and for
        a file in another encoding, whose limits would be overlooked."""
        if not self.path.parent.exists():
            self.path.parent.mkdir()
            self.path.parent.chmod(0o755)
        tempfile.NamedTemporaryFile(dir=self.path.parent, prefix=".slotshare.").close()
        fcntl.flock(os.open(self.path.parent, os.O_RDONLY), fcntl.LOCK_EX)
        if not config.is_utf8(self.files()):
            self.check(self.files())

    # ---- the configuration ----

    def files(self) -> config.Files:
        parts = sorted(path for path in self.drop_ins.glob("*.ini") if config.DROP_IN.fullmatch(path.name))
        return {"": read(self.path), **{path.name: read(path) for path in parts}}

    def name(self) -> str:
        name = self.options.get("node") or config.get(self.files(), "node", "name") or socket.gethostname().partition(".")[0]
        if not NAME.fullmatch(name):
            raise Failure(USAGE, f"'{name}' cannot be a member's name here: use letters, digits, '.', '_' and '-', with --node")
        return name

    def as_member(self, files: config.Files, name: str) -> config.Files:
        """Set what is this host's own in a cluster's configuration."""
        paths = {"certificate": str(self.certificate), "key": str(self.key), "ca": str(self.ca)}
        return config.put(config.put(files, "cluster", paths), "node", {"name": name})

    def with_own_node(self, files: config.Files) -> config.Files:
        """Return another member's files with this host's [node]."""
        files = config.without_section(files, "node")
        node = config.section_text(self.files(), "node").strip("\n\ufeff")
        return {**files, "": f"{files[''].rstrip()}\n\n{node}\n"} if node else files

    def check(self, files: config.Files) -> None:
        with tempfile.TemporaryDirectory(prefix="slotshare-") as directory:
            draft = Path(directory, self.path.name)
            Path(f"{draft}.d").mkdir()
            for name, text in files.items():
                Path(f"{draft}.d/{name}" if name else draft).write_bytes(text.encode("utf-8", "surrogateescape"))
            status, text = call(BIN / "slotshare", "check", draft)
        if status != 0:
            raise Failure(BAD_CONFIG, "nothing was changed, because the configuration would have errors:\n"
                          + text.replace(str(draft), str(self.path)))

    def save(self, files: config.Files, suffix: str = FIRST_COPY) -> None:
        """Replace the configuration. What it replaces stays, with this suffix."""
        before = self.files()
        if len(files) > 1 and not self.drop_ins.exists():
            self.drop_ins.mkdir()
            self.drop_ins.chmod(0o755)
        for name in sorted({*before, *files}, reverse=True):  # the main file last, because a reader begins there
            path = self.drop_ins / name if name else self.path
            if before.get(name) == files.get(name):
                continue
            mode, owner = 0o644, None
            if path.exists():
                old = path.stat()
                mode, owner = old.st_mode & 0o777, (old.st_uid, old.st_gid)
                if suffix != FIRST_COPY or not os.path.lexists(f"{path}{suffix}"):
                    shutil.copy2(path, f"{path}{suffix}")
            if name in files:
                write(path.resolve(), files[name], mode, owner)
            else:
                path.unlink()

    # ---- certificates ----

    @contextlib.contextmanager
    def certificates_lock(self) -> Iterator[None]:
        """Exclude other threads and commands that change certificates, or the records of them."""
        descriptor = os.open(self.enrollment, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            yield
        finally:
            os.close(descriptor)

    def record(self) -> Message:
        return load(self.enrollment / "member.json")

    def save_record(self, **record: object) -> None:
        store(self.enrollment / "member.json", record)

    def save_key(self, key: str) -> None:
        """The bridge must be able to read it: it gets the owner and the mode of the last one, or else the package's user."""
        mode, owner = 0o400, None
        if self.key.exists():
            old = self.key.stat()
            mode, owner = old.st_mode & 0o640, (old.st_uid, old.st_gid)
        elif os.geteuid() == 0:
            with contextlib.suppress(KeyError):
                user = pwd.getpwnam("slotshare")
                owner = user.pw_uid, user.pw_gid
        write(self.key, key, mode, owner)

    def save_public(self, path: Path, text: str) -> None:
        if read(path) != text:
            write(path, text, 0o644)

    # ---- the bridge ----

    def segment(self, files: config.Files) -> str:
        return config.get(files, "node", "segment") or "slotshare"

    def committed_path(self) -> Path:
        files = self.files()
        return Path(config.get(files, "node", "state") or "/var/lib/slotshare", f"{self.segment(files)}.committed")

    def directory(self) -> Path:
        return Path(config.get(self.files(), "node", "directory") or os.environ.get("SLOTSHARE_DIR") or "/run/slotshare")

    @contextlib.contextmanager
    def bridge(self) -> Iterator[tuple[socket.socket, int]]:
        """Yield a connection to the admin socket, and the bridge's process."""
        path = f"{self.directory()}/{self.segment(self.files())}.admin"
        with socket.socket(socket.AF_UNIX) as bridge:
            bridge.settimeout(COMMIT_SECONDS)
            bridge.connect(path)
            # Mail servers can write to that directory, and must not pose as the bridge.
            process, user, _ = struct.unpack("iII", bridge.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
            if user not in (0, self.committed_path().parent.stat().st_uid):
                raise Failure(UNAVAILABLE, f"{path} on {self.name()} belongs to user {user}, and not to the bridge; restart the bridge")
            yield bridge, process

    def ask_bridge(self, **request: object) -> bytes:
        with self.bridge() as (bridge, _), bridge.makefile("rb") as lines:
            bridge.sendall(json.dumps({"slotshare": 1, **request}).encode() + b"\n")
            return lines.readline()

    def committed(self) -> config.Files:
        """Return the configuration that the cluster runs. The file in /etc may be a draft, or outdated."""
        return files_of(self.ask_bridge(command="files"))

    def slotshare(self, command: str, *words: str) -> tuple[int, str]:
        files = self.files()
        directory = config.get(files, "node", "directory")
        return call(BIN / "slotshare", command, "--name", self.segment(files), *(["--directory", directory] if directory else []), *words)

    def any_status(self) -> Message:
        """Return 'slotshare status --json', also of a single host and of a new one; nothing if it fails."""
        code, text = self.slotshare("status", "--json")
        return json.loads(text) if code == 0 else {}

    def status(self) -> Message:
        """As any_status(), but nothing unless the bridge runs as a member."""
        status = self.any_status()
        return status if status.get("epoch") else {}

    def own_address(self) -> tuple[str, int] | None:
        """Return where the other members connect to this one."""
        urls = [one["url"] for one in self.status().get("members", []) if one["self"]]
        urls += [config.get(self.files(), "cluster", f"{role} {self.record().get('name', '').lower()}")
                 for role in ("member", "witness")]
        return next((split_address(url, BRIDGE_PORT) for url in urls if url), None)

    def is_behind_nat(self) -> bool:
        """Then this host need not have the address at which the others reach it."""
        return config.get(self.files(), "node", "listen") is not None

    def move_member(self, name: str, url: str) -> None:
        """Give a member another address. The bridge passes that on to the others."""
        role = ["--witness"] if name in witnesses(self.status()) else []
        code, text = self.slotshare("member", *role, "--reason", "a new address", "--wait", "0", "__move", name, url)
        if code not in (0, LATER):
            raise Failure(UNAVAILABLE, f"the bridge on {self.name()} does not take the new address of {name}: {text}")

    def session_seconds(self) -> float:
        return config.seconds(self.files(), "session", 6)

    def is_in_contact(self, member: Message) -> bool:
        """As the bridge sees it when a member is declared dead: there was a message within a session."""
        return bool(member["self"] or member.get("silent_ms", math.inf) < 1000 * self.session_seconds() + 1000)

    # ---- services ----

    def drain_for_server(self) -> Drain:
        """Return the longest timer that a mail server under these limits needs."""
        found = [Drain()]
        for command, adapter in adapters().items() if self.path in CONFIGS else ():
            status, text = call(BIN / f"slotshare-{command}", "__drain")
            if status == 0:
                least, chosen = map(int, text.split())
                found.append(Drain(least, chosen, adapter["name"]))
        return max(found)

    def has_units(self) -> bool:
        return self.path in CONFIGS and Path("/run/systemd/system").is_dir()

    def systemctl(self, *words: str) -> None:
        status, text = call("systemctl", *words)
        if status != 0:
            raise Failure(UNAVAILABLE, f"the files are written, but 'systemctl {' '.join(words)}' failed:\n{text}")

    def create_state(self) -> None:
        """Do what the bridge's unit would, so that the bridge need not run as root."""
        state = self.committed_path().parent
        with contextlib.suppress(KeyError, OSError):
            user = pwd.getpwnam("slotshare")
            state.mkdir(0o700)
            os.chown(state, user.pw_uid, user.pw_gid)

    def bridge_command(self) -> str:
        """Return the command that runs the bridge as the owner of its state. It refuses the state of another user."""
        state = self.committed_path().parent
        is_of_other = state.exists() and state.stat().st_uid != os.geteuid()
        prefix = f"runuser -u {state.owner()} -- " if is_of_other else ""
        return f"{prefix}slotshare-bridge --config {self.path}"

    def start(self, bridge: bool) -> str:
        """Start the enrollment service again, and perhaps the bridge. Return what is left for the operator to start."""
        if not self.has_units():
            if bridge and self.path in CONFIGS and not self.status():
                self.stop()  # the bridge of the single host, which 'on' has started
                self.create_state()
            return ("Start these as services, and restart them if they run:\n"
                    + (f"    {self.bridge_command()}\n" if bridge else "")
                    + f"    slotshare enroll --config {self.path}")
        units = [BRIDGE_UNIT, ENROLL_UNIT] if bridge else [ENROLL_UNIT]
        self.systemctl("enable", *units)
        with waiting_for(f"systemd to start {' and '.join(units)}"):
            self.systemctl("restart", *units)
        return ""

    def stop(self) -> None:
        """End both services. Without units, the enrollment service ends by itself when member.json is gone."""
        if self.has_units():
            self.systemctl("disable", "--now", ENROLL_UNIT)
            self.systemctl("stop", BRIDGE_UNIT)
        with contextlib.suppress(FileNotFoundError, ConnectionRefusedError, ProcessLookupError), self.bridge() as (_, process):
            if process > 0:  # otherwise it is in another container
                os.kill(process, signal.SIGTERM)

    def awaited(self) -> str:
        """Say what a bridge without a session waits for. Ask it directly, because the segment can still be that of a single host."""
        try:
            status = json.loads(self.ask_bridge(command="status"))
        except (OSError, ValueError):
            return "the bridge of this host to answer"

        if members := status.get("pending", {}).get("waits_for"):
            return f"the members to agree: {members}"
        if not status.get("coordinator"):
            return "the members to elect a coordinator"
        return f"the coordinator, {status['coordinator']}, to give this host its shares"

    def await_session(self) -> None:
        """Wait until this host takes part, and say for what. Fail at once if only an operator can end the wait."""
        began, shown = time.monotonic(), ""

        def takes_part() -> bool:
            nonlocal shown
            status = self.any_status()
            if status.get("epoch"):
                needs_none = status["node"] in {*status["changes"]["drained"], *witnesses(status)}
                if status.get("coordinator" if needs_none else "session"):
                    return True

            if other := printable(find_problem(status, "no-limits").get("about", "")):
                raise Failure(LATER, f"{other} has loaded other limits during the join, so mail on this host waits. "
                              f"The join finishes by itself when you run this on {other}:\n"
                              f"    sudo slotshare reload --all\n{next_step()}")
            if time.monotonic() >= began + QUIET_SECONDS and (what := self.awaited()) != shown:
                show_wait(what)
                shown = what
            return False

        if not wait_for(takes_part, COMMIT_SECONDS):
            raise Failure(LATER, printable(f"after {COMMIT_SECONDS} s, this host still waits for {shown}. Its bridge goes on trying; "
                                           "'slotshare status' on the CA host says more"))


def next_step() -> str:
    path = f"{os.environ.get('PATH', '')}:/usr/sbin"
    known = adapters()
    found = [command for command, adapter in known.items() if any(shutil.which(name, path=path) for name in adapter.get("programs", ()))]
    return ("Unless you have done so, put this host's mail server under the limits:\n"
            f"    sudo slotshare {'|'.join(found or known)} on") * bool(known)
