# SPDX-License-Identifier: MIT
"""Hosts whose state can be kept and opened again later, on any machine: they have fixed paths, ports and clocks."""
import json
import os
import shutil
import signal
import struct
import subprocess
import time
import uuid
from pathlib import Path

from kit import namespaces
from kit.bridges import wait_for
from kit.members import PATIENCE, Bridge, member_config
from kit.paths import BUILD

ROOT = Path("/run/stored")  # the configurations, and a state directory for each host
SEGMENTS = Path("/run/segments")
HELD = 75


def enter():
    namespaces.enter_or_skip(namespaces.MACHINE | namespaces.NEWUSER, "namespaces", "mount -t tmpfs tmpfs /run")
    namespaces.shell("mount -t tmpfs tmpfs /run; touch /run/boot_id; mount --bind /run/boot_id /proc/sys/kernel/random/boot_id")
    os.environ.update(TZ="UTC", USER="root", LOGNAME="root")


def boot(at):
    """Begin with empty directories. For the programs, it is `at`, in seconds since 1970."""
    for directory in ROOT, SEGMENTS:
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(0o700)
    Path("/run/boot_id").write_text(f"{uuid.uuid4()}\n")
    Path("/run/clock").write_bytes(struct.pack("qq", 0, int(at - time.time())))


class Host(Bridge):
    def __init__(self, name, build):
        self.name, self.bin = name, Path(build, "bin")
        self.program = self.bin / "slotshare-bridge"
        self.environment = {**os.environ, "TIME_LAPSE": "/run/clock", "LD_PRELOAD": str(BUILD / "tests/libtime_lapse.so"),
                            "SLOTSHARE_DIR": str(SEGMENTS)}
        super().__init__(str(ROOT / f"{name}.ini"), SEGMENTS / f"{name}.log", env=self.environment)

    def configure(self, limits, members=(), counters=64):
        node = f"segment = {self.name}\nstate = {ROOT / self.name}\ncounters = {counters}\nslots = 64\nowners = 16\n"
        urls = {name: f"tcp://127.0.0.1:{port}" for port, name in enumerate(members, 7941)}
        self.write_config((member_config(self.name, urls, node) if members else f"[node]\nname = {self.name}\n{node}") + limits)

    def call(self, program, *words):
        return subprocess.run([self.bin / program, *words[:1], "--name", self.name, *map(str, words[1:])], env=self.environment,
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=2 * PATIENCE, check=False)

    def do(self, *words):
        wait_for(f"{words} on {self.name}", lambda: self.call("slotshare", *words).returncode == 0)

    def view(self, *words):
        return json.loads(self.call("slotshare", *words, "--json").stdout or "{}")

    def admits(self, *mail, wait=0):
        done = self.call("slotshare", "run", *mail, "--wait", wait, "true")
        assert done.returncode in (0, HELD), done.stderr
        return done.returncode == 0

    def send(self, recipients, *mail):
        wait_for(f"room for {mail} on {self.name}", lambda: self.admits(*mail, "--recipients", recipients, wait=5))

    def usage(self):
        """Return what this host counts under each quota."""
        counters = json.loads(self.call("shmstat", "--json", "--idle").stdout)["counters"]
        return {one["name"]: one["in_use"] for one in counters if one["seconds"] > 60 and one["in_use"] > 0}

    def await_start(self):
        def is_ready():
            assert not self.ended(), self.log_file.read_text()
            status = self.view("status")
            if "[cluster]" not in Path(self.config).read_text():
                return status and self.view("changes")
            return status.get("session") or (status.get("coordinator") and self.name in status["changes"]["drained"])
        wait_for(f"the start of {self.name}", is_ready)

    def crash(self):
        self.kill()
        self.lose_segment()

    def shut_down(self):
        self.process.send_signal(signal.SIGPWR)
        self.kill(signal.SIGTERM)
        self.lose_segment()

    def lose_segment(self):
        for path in SEGMENTS.glob(f"{self.name}.*"):
            path.unlink()


def start(hosts):
    for host in hosts:
        host.run()
    for host in hosts:
        host.await_start()


def open_set(directory, build):
    """Start the hosts of a recorded set as after a boot, a minute after it was recorded."""
    boot(int((directory / "time").read_text()) + 60)
    shutil.copytree(directory, ROOT, dirs_exist_ok=True, copy_function=shutil.copyfile)
    hosts = [Host(path.stem, build) for path in sorted(ROOT.glob("*.ini"))]
    for host in hosts:
        (ROOT / host.name).chmod(0o700)
    return hosts


def pick(rows, *fields):
    return [{field: row[field] for field in fields if field in row} for row in rows]


def describe(host):
    """Return what a host shows of its stored data, as lists of rows."""
    status, usage = host.view("status"), host.usage()
    return {"drained": status.get("changes", {}).get("drained", []),
            "overrides": pick(host.view("override", "list")["overrides"], "of", "limit", "until", "user", "reason"),
            "pauses": pick(status.get("pauses", []), "pause", "until", "user", "reason"),
            "journal": pick(host.view("changes")["changes"], "at", "kind", "of", "user", "reason"),
            "history": pick([one for one in host.view("history")["counters"] if one["sent"] > 0], "name", "sent"),
            "usage": [{"name": name, "in_use": usage[name]} for name in sorted(usage)[:10]],
            "all_usage": [{"counters": len(usage), "sum": sum(usage.values())}]}
