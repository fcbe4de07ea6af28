#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick
"""Type the examples of the guides into a shell, and compare what they print.

A block after `<!-- file: NAME -->` is saved under that name, and the latest `ini` also as draft.ini. A block `sh` is run, and must print
the lines of a block `text` after it. In a block `console`, each command after `$ ` runs on a terminal, and must print the lines below it.
Other lines may come between the expected ones, and `…` stands for any text. scripts/ puts the files of the guides under load."""
import contextlib
import os
import re
import select
import shlex
import signal
import socket
import subprocess
import tempfile
import unittest
from pathlib import Path

from kit.paths import BIN, SOURCE
from kit.polling import poll

SCRIPTS = Path(__file__).with_name("scripts")
BLOCK = re.compile(r"^(?:<!-- file: (\S+) -->\n)?```(\w+)\n(.*?)^```$", re.M | re.S)
DONE = b"@@@@ done\n"
PATIENCE = 120
# A reader repeats these until the background has caught up.
QUESTION = re.compile(r"slotshare (explain|status) (?!--config)")


def missing_line(output, expected):
    """Return the first expected line that is not printed, or not in its place."""
    rest = iter(output.splitlines())
    for pattern in (line for line in expected if line not in ("", "…")):
        known = re.compile(".*".join(map(re.escape, pattern.split("…"))))
        if not any(known.fullmatch(line) for line in rest):
            return pattern
    return None


class Examples(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="slotshare-docs-")))
        with contextlib.ExitStack() as stack:
            self.ports = {port: str(stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1])
                          for port in ("7941", "7942", "7943")}
        environment = {name: value for name, value in os.environ.items() if not name.startswith("SLOTSHARE")}
        environment |= {"PATH": f"{self.directory}/bin:{BIN}:{os.environ['PATH']}", "LC_ALL": "C.UTF-8", "SHELL": "/bin/sh",
                        "SLOTSHARE_DIR": str(self.directory)}
        # On a terminal, `explain` would list the mail queue of this machine.
        (self.directory / "bin").mkdir()
        for program in ("postqueue", "exim"):
            (self.directory / "bin" / program).symlink_to("/bin/false")
        # -m: for names of jobs (%1), as in an interactive shell
        self.shell = self.enterContext(subprocess.Popen(["bash", "-meu"], cwd=self.directory, env=environment, start_new_session=True,
                                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, bufsize=0))
        self.addCleanup(self.end_session)

    def end_session(self):
        """Kill every process of the shell's session, because its jobs have their own groups."""
        for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
            with contextlib.suppress(ProcessLookupError, PermissionError):
                if os.getsid(pid) == self.shell.pid:
                    os.kill(pid, signal.SIGKILL)

    def type(self, commands):
        commands = re.sub("|".join(self.ports), lambda port: self.ports[port[0]], commands)
        self.shell.stdin.write(f"eval {shlex.quote(commands)} </dev/null\necho {DONE.decode()}".encode())
        output = b""
        while DONE not in output:
            is_ready = select.select([self.shell.stdout], [], [], PATIENCE)[0]
            more = self.shell.stdout.read(65536) if is_ready else b""
            self.assertTrue(more, f"this fails, or does not end:\n{commands}\n{output.decode()}")
            output += more
        return output.replace(DONE, b"").decode()

    def on_terminal(self, command, expected):
        output = ""

        def is_as_expected():
            nonlocal output
            output = self.type(f"script -qc {shlex.quote('stty cols 100; ' + command)} /dev/null")
            return missing_line(output, expected) is None

        poll(is_as_expected, PATIENCE if QUESTION.match(command) else 0, 0.3)
        self.assertIsNone(missing_line(output, expected), f"$ {command}\n{output}")

    def follow(self, page):
        output, checks = "", 0
        for name, kind, text in BLOCK.findall(page.read_text()):
            if name:
                (self.directory / name).write_text(text)
            if kind == "ini":
                (self.directory / "draft.ini").write_text(text)
            elif kind == "sh":
                output = self.type(text)
            elif kind == "text":
                self.assertIsNone(missing_line(output, text.splitlines()), output)
                checks += 1
            elif kind == "console":
                for command, *expected in map(str.splitlines, re.split(r"(?m)^\$ ", text)[1:]):
                    self.on_terminal(command, expected)
                    checks += 1
        self.assertGreater(checks, 0, page)

    def test_tutorial(self):
        self.follow(SOURCE / "docs/tutorial.md")

    def test_recipes(self):
        self.follow(SOURCE / "docs/recipes.md")
        self.follow(SCRIPTS / "recipes.txt")

    def test_migrating(self):
        self.follow(SOURCE / "docs/migrating.md")
        self.follow(SCRIPTS / "migrating.txt")

    def test_three_members(self):
        self.follow(SCRIPTS / "three-members.txt")

    def test_wrong_output_is_noticed(self):
        self.assertIsNone(missing_line("a\nlimit 5\nb", ["…", "limit …", "b"]))
        self.assertEqual(missing_line("limit 50", ["limit 5"]), "limit 5")
        self.assertEqual(missing_line("a\nb", ["b", "a"]), "a")


if __name__ == "__main__":
    unittest.main()
