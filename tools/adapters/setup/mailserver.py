# SPDX-License-Identifier: MIT
"""What 'slotshare postfix', 'slotshare exim' and 'slotshare haraka' have in common."""
from __future__ import annotations

import functools
import json
import os
import pwd
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from typing import Any

import mailbox_domains
import routes
from usual_file import CONFIGS

WRONG, USAGE, UNAVAILABLE, FULL, BAD_CONFIG = 1, 64, 69, 75, 78

NO_CLUSTER = 4  # of 'slotshare check --cluster'
QUERY_PATIENCE_S = 4

USER = GROUP = "slotshare"
STATE = "/var/lib/slotshare"
USUAL_DIRECTORY, USUAL_SEGMENT = "/run/slotshare", "slotshare"
SHARE = os.path.dirname(os.path.realpath(__file__))
BIN = os.path.realpath(os.path.join(SHARE, "../../bin"))
BRIDGE_UNIT, SOCKET_UNIT = "slotshare-bridge.service", "slotshare-socket.service"
SELINUX = "/sys/fs/selinux/enforce"
SYSTEMD = "/etc/systemd/system"


class Failure(Exception):
    """Ends the program. Arguments: the exit status, the text."""


def run_main(server: str, main: Callable[[list[str]], int]) -> None:
    os.environ.pop("SLOTSHARE_DIR", None)  # the mail server does not get it, and would use another segment
    if sys.argv[1:] in (["__problems"], ["__lost_logins"]):
        routes.begin()
    try:
        sys.exit(main(sys.argv[1:]))
    except Failure as failure:
        status, text = failure.args
    except OSError as error:
        status, text = UNAVAILABLE, f"{error.filename}: {error.strerror}"
    see = f"; see 'slotshare {server} --help'" if status == USAGE else ""
    print(f"slotshare {server}: {text}{see}", file=sys.stderr)
    sys.exit(status)


def need_root() -> None:
    if os.geteuid() != 0:
        raise Failure(UNAVAILABLE, "this takes root: run it with sudo")


def search_path() -> str:
    return f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin:{BIN}"


def is_asked() -> bool:
    return sys.argv[1:] in (["__follow"], ["__senders"], ["__lost_logins"]) and not sys.stdin.isatty()


@functools.cache
def question() -> dict[str, Any]:
    """Return what the command that has run a private verb says of slotshare, so that the verb need call none. systemd says nothing."""
    return json.loads(sys.stdin.buffer.read() or "{}") if is_asked() else {}


def is_about(settings: dict[str, str]) -> bool:
    """Return whether this run concerns a mail server with these settings. A question is about one segment in the usual directory."""
    segment = os.path.normpath(settings.get("directory", USUAL_DIRECTORY)), settings.get("name", USUAL_SEGMENT)
    return not question() or segment == (USUAL_DIRECTORY, question()["segment"] or USUAL_SEGMENT)


def call(*command: str, **options: Any) -> tuple[int, str]:
    """Return the exit status and what was printed. Of a program that succeeds, leave out the warnings:
    postconf warns each time of any setting that looks wrong."""
    options |= {} if "input" in options else {"stdin": subprocess.DEVNULL}
    try:
        done = subprocess.run(command, capture_output=True, encoding="utf-8", errors="replace",
                              check=False, env={**os.environ, "PATH": search_path(), "LC_ALL": "C"}, **options)
    except OSError as error:
        return UNAVAILABLE, f"cannot run {command[0]}: {error.strerror}"
    return done.returncode, (done.stderr or done.stdout if done.returncode else done.stdout).strip()


class Tables:
    """A table of Postfix hangs if its database does. After one has, the command makes no more queries."""
    have_hung = False

    @classmethod
    def query(cls, *arguments: str, keys: str = "") -> tuple[int, str]:
        """Run postmap, as call() does."""
        try:
            return (UNAVAILABLE, "") if cls.have_hung else call("postmap", *arguments, input=keys, timeout=QUERY_PATIENCE_S)
        except subprocess.TimeoutExpired:
            cls.have_hung = True
            print(f"warning: 'postmap {arguments[0]}' has not answered within {QUERY_PATIENCE_S} s, so this answer lacks what Postfix's "
                  "tables say", file=sys.stderr)
            return UNAVAILABLE, ""


def must(*command: str) -> str:
    status, text = call(*command)
    if status != 0:
        raise Failure(UNAVAILABLE, text or f"{' '.join(command)}: exit status {status}")
    return text


def wait_for(condition: Callable[[], object], seconds: float = 30) -> None:
    """Wait for a service that has just been started. A check says afterwards if it has not come."""
    end = time.monotonic() + seconds
    while not condition() and time.monotonic() < end:
        time.sleep(0.1)


def enforced_limits(config: str = "") -> list[dict[str, Any]]:
    """Read a file, or else the limits in force, which another member may have pushed. A file with errors has none."""
    status, text = call("slotshare", "__limits", *filter(None, [config]))
    return json.loads(text) if status == 0 else []


def as_root(*commands: str) -> str:
    """Return the end of a sentence that says what to type."""
    return ":" + "".join(f"\n    sudo {command}" for command in commands)


def report(server: str, problems: list[str], is_check: bool = True) -> int:
    """Print the result of a check. At the end of 'on', problems are warnings, because the changes are made."""
    if config := usual_config():
        status, listing = call("slotshare", "__sections", config)
        problems = [*problems, *(mailbox_domains.problems(listing) if status == 0 else ())]
    if is_check or not problems:
        print("\n".join(problems) or f"{server} obeys the limits", flush=True)
        return WRONG if problems else 0
    for text in problems:
        print(f"warning: {text}", file=sys.stderr)
    return 0


def print_lost_logins(texts: list[str]) -> int:
    """For 'slotshare override set 0 --sender'. Print the lines that it shows."""
    print(json.dumps([f"warning: this does not stop all mail of that sender: {text}" for text in texts]))
    return 0


# ---- files of the operator ----

def read(path: str) -> str:
    """Return all bytes of a file as text, so that replace() restores them. A missing file is empty."""
    try:
        with open(path, encoding="utf-8", errors="surrogateescape", newline="") as file:
            return file.read()
    except (FileNotFoundError, ProcessLookupError):
        return ""


def replace(path: str, text: str) -> None:
    """Change a file in one step, because mail servers read it at any time. Keep its owner, mode and label."""
    path = os.path.realpath(path)
    descriptor, new = tempfile.mkstemp(dir=os.path.dirname(path), prefix=".slotshare.")
    try:
        with open(descriptor, "w", encoding="utf-8", errors="surrogateescape", newline="") as file:
            old = os.stat(path)
            os.fchown(descriptor, old.st_uid, old.st_gid)
            shutil.copystat(path, f"/proc/self/fd/{descriptor}")
            file.write(text)
            file.flush()
            os.fsync(descriptor)
        os.rename(new, path)
    except OSError:
        os.unlink(new)
        raise


def append_lines(text: str, *lines: str) -> str:
    """Add lines at the end. The text still ends with a newline, or still without one."""
    old = text.split("\n")
    end = len(old) - (old[-1] == "")
    return "\n".join([*old[:end], *lines, *old[end:]])


def without_lines(text: str, mark: str, pattern: str) -> str:
    """Remove each line that is `mark`, and the next one if it matches."""
    lines = text.split("\n")
    return "\n".join(line for before, line in zip(["", *lines], lines)
                     if line != mark and not (before == mark and re.fullmatch(pattern, line)))


# ---- the limits ----

def has_cluster(path: str) -> bool:
    """Return whether this is the configuration of a cluster, without errors."""
    return call("slotshare", "check", "--cluster", path)[0] == 0


def usual_config() -> str:
    return next(filter(os.path.exists, CONFIGS), "")


def start_with_last_good_limits(config: str) -> bool:
    """After a boot with errors in the usual file, only the bridge can create the segment. Return whether it has done so now."""
    if has_systemd() or config != usual_config() or not os.path.exists(f"{STATE}/slotshare.recorded") or not segment_problem():
        return False
    if os.path.exists(f"{STATE}/slotshare.committed"):  # the operator starts a member's bridge
        return False
    try:
        run_bridge_in_background(config)
    except (OSError, KeyError):
        return False
    return not segment_problem()


def single_host_config() -> str:
    """Return the usual file with the limits, if this is a single host. While a segment is in use, errors in the file
    are only a warning."""
    path = usual_config()
    status, text = call("slotshare", "check", path) if path else (0, "")
    if status != 0 and not segment_problem():
        print(f"warning: {text}", file=sys.stderr)
        return ""
    return "" if not path or has_cluster(path) else path


def load_limits(config: str, *segment: str) -> None:
    """On a single host, create the segment from the file, or load the file into it. In a cluster, the bridge does that."""
    if config and not has_cluster(config):
        status, text = call("slotshare", "reload", f"--config={config}", *segment)
        if status == os.EX_UNAVAILABLE:
            # This counts as a message, but a new segment admits none under a rate.
            status, text = call("slotshare", "run", f"--config={config}", *segment, "--host", "none.invalid", "true")
            status = 0 if status == FULL else status
        if status == os.EX_CONFIG and start_with_last_good_limits(config):
            print(f"warning: {text}\nThe last good limits apply. Correct the file, and run: slotshare reload", file=sys.stderr)
        elif status != 0:
            raise Failure(status, text)


def print_warnings(config: str) -> None:
    """Pass on the warnings of `slotshare check`, such as of a limit that can never match."""
    if config and not Tables.have_hung:
        status, warnings = call("sh", "-c", 'slotshare check "$0" 2>&1 >/dev/null', config)
        if status == 0 and warnings:
            print(warnings, file=sys.stderr)


def bridge_runs() -> bool:
    return call("slotshare", "changes")[0] == 0


def run_bridge_in_background(config: str) -> None:
    """Do what its unit would. Only a bridge that has crashed is started again, so SIGTERM ends it for good."""
    user = pwd.getpwnam(USER)
    if not os.path.exists(STATE):
        os.makedirs(STATE, 0o700)
        os.chown(STATE, user.pw_uid, user.pw_gid)
    command = ["slotshare-bridge", "--config", config, "--log", "syslog"]
    with tempfile.TemporaryFile("a+", errors="replace") as errors:
        loop = subprocess.Popen(["sh", "-c", 'while "$@"; [ $? -gt 128 ]; do sleep 1; done', "sh", *command],
                                stdin=subprocess.DEVNULL, stdout=errors, stderr=errors, cwd="/", start_new_session=True,
                                env={"PATH": f"{BIN}:{BIN}/../sbin:/usr/bin:/bin"}, umask=0o007,
                                user=user.pw_uid, group=user.pw_gid, extra_groups=os.getgrouplist(USER, user.pw_gid))
        wait_for(lambda: loop.poll() is not None or bridge_runs())
        if loop.poll() is not None and not bridge_runs():
            errors.seek(0)
            raise OSError(errors.read().strip())
    # The unit of the bridge wants this one. It changes its user by itself.
    subprocess.Popen(["slotshare", "notify", "--every", "15"], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
                     stderr=subprocess.DEVNULL, cwd="/", start_new_session=True, env={"PATH": f"{BIN}:/usr/sbin:/usr/bin:/bin"})


def start_bridge(config: str) -> None:
    """Start the bridge of a single host, or that of a member if its unit is enabled. Mail servers are set up without it, too."""
    if not config or os.geteuid() != 0 or bridge_runs():
        return
    is_single = call("slotshare", "check", "--cluster", config)[0] == NO_CLUSTER
    if has_systemd():
        # Without blocking, because a cluster can take long to form, and the caller can be a unit that starts after the bridge.
        if call("systemctl", "enable" if is_single else "is-enabled", BRIDGE_UNIT)[0] == 0:
            call("systemctl", "start", "--no-block", BRIDGE_UNIT)
            wait_for(lambda: not is_single or is_active(BRIDGE_UNIT), 5)
    elif is_single:
        try:
            run_bridge_in_background(config)
        except (OSError, KeyError) as error:
            print(f"warning: slotshare-bridge does not start, so quotas and the history do not work: {error}", file=sys.stderr)


def segment_problem(user: str = "") -> str:
    """Return why the usual segment cannot be used, by this user; empty: it can."""
    options: dict[str, Any] = {}
    if user:
        entry = pwd.getpwnam(user)
        options = {"user": entry.pw_uid, "group": entry.pw_gid, "extra_groups": os.getgrouplist(user, entry.pw_gid)}
    status, text = call("shmstat", "--once", cwd="/", **options)
    return text if status != 0 else ""


def excess(*segment: str) -> list[str]:
    """Return why this host can open more connections than the limits allow."""
    status, text = call("slotshare", "status", "--json", *segment)
    found = json.loads(text) if status == 0 else {}
    return [trouble["text"] for trouble in found.get("trouble", [])
            if trouble["kind"] in ("twin", "without-slot", "segment") and trouble["level"] == "warning"
            and trouble["node"] in ("", found.get("node", trouble["node"]))]


def join_group(user: str) -> None:
    status, text = call("usermod", "-a", "-G", GROUP, user)
    if status != 0:
        raise Failure(UNAVAILABLE, f"{user} cannot become a member of {GROUP}: {text}")


def selinux_problems(server: str, directory: str = "/run/slotshare") -> list[str]:
    """Return why SELinux keeps a mail server from using the limits. Probes cannot notice that: they are not confined."""
    try:
        if read(SELINUX).strip() != "1" or b":slotshare_var_run_t" in os.getxattr(directory, "security.selinux"):
            return []
    except OSError:
        return []
    rule = "" if directory == "/run/slotshare" else f"semanage fcontext -a -t slotshare_var_run_t '{directory}(/.*)?'; "
    programs = os.path.normpath(f"{BIN}/../libexec/slotshare")
    return [f"SELinux keeps {server} from using slotshare, because {directory} does not have the label of its module: "
            f"semodule -X 200 -i {SHARE}/selinux/slotshare.cil; {rule}restorecon -R {directory} {programs}; "
            f"systemctl restart {server.lower()}"]


# ---- systemd ----

def has_systemd() -> bool:
    return os.path.isdir("/run/systemd/system")


def is_active(unit: str) -> bool:
    return has_systemd() and call("systemctl", "is-active", unit)[0] == 0


def forget_waiting_mail() -> None:
    """After 'off'. Otherwise slotshare-socket would go on counting the mail that has waited, and call it stuck."""
    if is_active(SOCKET_UNIT):
        status, text = call("systemctl", "restart", SOCKET_UNIT)
        if status != 0:
            print(f"warning: {text}", file=sys.stderr)


def drop_in_path(unit: str, name: str = "slotshare") -> str:
    return os.path.join(SYSTEMD, f"{unit}.service.d", f"{name}.conf")


def drop_in_text(server: str, arguments: Iterable[str], needs_socket: bool = False) -> str:
    """Return the lines that let systemd run this program before it starts a mail server."""
    command = " ".join('"' + re.sub(r'([\\"])', r"\\\1", word).replace("%", "%%").replace("$", "$$") + '"'
                       for word in arguments)  # systemd's quotes
    return (f"# Made by 'slotshare {server} on', removed by 'slotshare {server} off'.\n"
            + (f"[Unit]\nWants={SOCKET_UNIT}\nAfter={SOCKET_UNIT}\n" if needs_socket else "[Unit]\nAfter=slotshare-bridge.service\n") +
            "# '+': outside of the sandbox of the unit, where /etc can be read-only.\n"
            f"[Service]\nExecStartPre=-+{BIN}/slotshare-{server} {command}\n")


def set_drop_ins(paths: Iterable[str], text: str) -> bool:
    """Write files for systemd, or remove them if the text is empty. Return whether that has changed any."""
    changed = [path for path in paths if os.path.isdir(SYSTEMD) and read(path) != text]
    for path in changed:
        if text:
            os.makedirs(os.path.dirname(path), exist_ok=True)
            with open(path, "w", encoding="utf-8", errors="surrogateescape") as file:
                file.write(text)
        else:
            os.unlink(path)
            if not os.listdir(os.path.dirname(path)):
                os.rmdir(os.path.dirname(path))
    if changed and has_systemd():
        call("systemctl", "daemon-reload")
    return bool(changed)
