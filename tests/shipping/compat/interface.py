#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""Use the programs of a build as users do, and note what a user's script relies on: exit statuses, options, the
fields of JSON, metrics, and the answers of slotshare-socket. Compare this with what was noted for a release.

Note it for a new release: SLOTSHARE_BUILD=FOLDER interface.py >VERSION/interface.json"""
import contextlib
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import urllib.request
from typing import Any, Iterator

from kit.bridges import BRIDGE, BUILD, PATIENCE, free_ports, lone_config, wait_for

BIN = os.path.join(BUILD, "bin")
SIZES = "[node]\ncounters = 64\nslots = 64\nowners = 16\n"
LIMIT = '[host "a"]\ncluster_max_outbound_connections = 1\n'
FILES = {"good.ini": SIZES + LIMIT, "bad.ini": SIZES + "nonsense = 1\n",
         "high.ini": SIZES + LIMIT.replace("= 1", "= 5")}
HELP = ("slotshare", "shmstat", "shmstat check", "shmstat verify", "slotshare-bridge", "slotshare-socket", "mailworker",
        *("slotshare " + word for word in ("check", "explain", "mx", "import", "pki", "postfix", "run", "reload", "status",
                                           "member", "override", "drain", "resume")))
# In this order, in one folder, with a segment of one host.
COMMANDS = (
    "slotshare check good.ini", "slotshare check bad.ini", "slotshare check missing.ini", "slotshare check",
    "slotshare run --host a true", "slotshare run --config bad.ini --host a true", "shmstat --once",
    "slotshare run --config good.ini --host a true", "slotshare run --host a -- sh -c 'exit 3'",
    "slotshare run -n slotshare --host a --wait 1 missing-command", "slotshare run --nonsense",
    "slotshare run --host a slotshare run --host a true", "slotshare run --host a shmstat --json --idle",
    "slotshare explain --host a --json", "slotshare explain --host a", "slotshare explain --config good.ini --host a --json",
    "slotshare explain --config bad.ini --host a", "slotshare override set 0 --host a --for 1h",
    "slotshare run --host a true", "slotshare override list --json", "slotshare override clear --host a",
    "slotshare override clear --host a", "slotshare override set 0 --host a", "slotshare drain", "slotshare run --host b true",
    "slotshare resume", "slotshare reload --config high.ini", "slotshare reload --config bad.ini",
    "slotshare run --host a slotshare run --host a true", "shmstat check", "shmstat verify", "shmstat --counter host:a --once",
    "shmstat --counter host:b --once", "shmstat --openmetrics", "slotshare version", "slotshare nonsense", "shmstat --nonsense",
    "slotshare-bridge --nonsense", "slotshare-bridge --config missing.ini",
    "slotshare reload --config good.ini")
# In this order, over one connection. Clients read the first word, so only that is noted.
REQUESTS = ("look host=a", "take host=a", "look host=a", "take host=a wait=0 message=m", "refused message=m", "send id=1",
            "send", "report id=1 reply=250 ok", "report host=a reply=421 no", "give untied", "take host=a until=exit",
            "give untied", "give id=77", "nonsense", "take host=")


def shape(value: Any) -> Any:
    """Return the names and types of JSON. Of an array, all elements have those of the first."""
    if isinstance(value, dict):
        return {name: shape(inner) for name, inner in value.items()}
    if isinstance(value, list):
        return [shape(value[0])] if value else []
    return "number" if isinstance(value, (int, float)) and not isinstance(value, bool) else type(value).__name__


def metrics(text: str) -> dict[str, Any]:
    """Return the labels of each metric."""
    found = re.findall(r"^(slotshare_\w+)(?:\{(.*)\})? \S+$", text, re.M)
    return {name: {label: "label" for label in re.findall(r'(\w+)="', labels)} for name, labels in found}


def noted(output: str) -> Any:
    if output.startswith("{"):
        return shape(json.loads(output))
    return metrics(output) if output.startswith("# ") else None


def call(folder: str, command: str) -> tuple[int, str]:
    done = subprocess.run(["sh", "-c", command], cwd=folder, stdin=subprocess.DEVNULL, capture_output=True, text=True,
                          timeout=PATIENCE, check=False,
                          env={**os.environ, "PATH": f"{BIN}:{os.environ['PATH']}", "SLOTSHARE_DIR": folder})
    return done.returncode, done.stdout


@contextlib.contextmanager
def running(*command: str, folder: str) -> Iterator[subprocess.Popen[bytes]]:
    with open(os.path.join(folder, "log"), "wb") as log, \
            subprocess.Popen(command, cwd=folder, stdin=subprocess.DEVNULL, stderr=log) as process:
        try:
            yield process
        finally:
            process.terminate()


def options() -> dict[str, list[str]]:
    """Return the options that each program and subcommand has in its --help."""
    return {words: sorted(set(re.findall(r"(?:^|, ) *(--?[\w-]+)", call("/", words + " --help")[1], re.M)))
            for words in HELP}


def dialogue(folder: str) -> list[list[str]]:
    path = os.path.join(folder, "socket")
    with running(os.path.join(BIN, "slotshare-socket"), "--socket", path, "--directory", folder, folder=folder):
        client = socket.socket(socket.AF_UNIX)
        wait_for("slotshare-socket", lambda: client.connect_ex(path) == 0)
        client.settimeout(PATIENCE)
        with client, client.makefile("rw", encoding="utf-8") as lines:
            answers = []
            for request in REQUESTS:
                lines.write(request + "\n")
                lines.flush()
                answers.append([request, lines.readline().strip().split(" ")[0]])
            return answers


def bridge(folder: str) -> dict[str, Any]:
    """Return the JSON and the metrics of a bridge, which is a cluster of one."""
    port, http = free_ports(2)
    config = os.path.join(folder, "mta1.ini")
    with open(config, "w", encoding="utf-8") as file:
        file.write(lone_config(folder, f"member mta1 = tcp://127.0.0.1:{port}\n", f"http = http://127.0.0.1:{http}\n", LIMIT))
    with running(BRIDGE, "--config", config, "--found", folder=folder):
        def page(name: str) -> str:
            with urllib.request.urlopen(f"http://127.0.0.1:{http}/{name}", timeout=PATIENCE) as answer:
                return answer.read().decode()

        wait_for("a session", lambda: call(folder, "shmstat -n mta1 --json | grep '\"session\": *true'")[0] == 0)
        done, _ = call(folder, "slotshare override -n mta1 --wait 50 set 3 --host a --for 1h")
        return {"override": done, "status": noted(call(folder, "slotshare status -n mta1 --json")[1]),
                "status.json": noted(page("status.json")), "metrics": noted(page("metrics")),
                "shmstat": noted(call(folder, "slotshare run -n mta1 --host a shmstat -n mta1 --json --idle --events")[1])}


def note(with_bridge: bool = True) -> dict[str, Any]:
    folder = tempfile.mkdtemp(prefix="slotshare-compat-")
    try:
        for name, text in FILES.items():
            with open(os.path.join(folder, name), "w", encoding="utf-8") as file:
                file.write(text)
        results = [(command, *call(folder, command)) for command in COMMANDS]
        return {"options": options(), "commands": [[command, status, noted(out)] for command, status, out in results],
                "socket": dialogue(folder), "bridge": bridge(folder) if with_bridge else None}
    finally:
        shutil.rmtree(folder)


def missing(old: Any, new: Any, path: str = "") -> list[str]:
    """Return what the old interface has, and the new one has not."""
    if isinstance(old, dict) and isinstance(new, dict):
        return [text for name in old for text in
                (missing(old[name], new[name], f"{path}/{name}") if name in new else [f"{path}/{name}"])]
    if isinstance(old, list) and isinstance(new, list) and path.startswith("/options"):
        return [f"{path} {option}" for option in old if option not in new]
    if isinstance(old, list) and isinstance(new, list) and len(old) <= len(new):
        return [text for i, inner in enumerate(old) for text in missing(inner, new[i], f"{path}/{i}")]
    return [] if old in (new, None) else [f"{path}: {old} -> {new}"]


if __name__ == "__main__":
    print("{" + ",\n".join(f'"{name}": {json.dumps(part)}' for name, part in note('--no-bridge' not in sys.argv).items()) + "}")
