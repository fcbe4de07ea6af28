#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick unsanitized
"""Each piece of advice that `status`, `explain` or the status page can print has a test that follows it.

The advice is read from the sources, and advice.tsv names the test of each piece. `--list` prints the pieces."""
import functools
import re
import sys
import unittest
from pathlib import Path

from kit.paths import SOURCE

PRODUCT = [path for top in ("bridge", "shm", "tools") for path in (SOURCE / top).rglob("*.c")]
TABLE = Path(__file__).with_name("advice.tsv")
# Besides these, each file that reports a problem is read. The last two explain a refusal, and a broken segment.
DISPLAYS = ("tools/slotshare/explain/*.c", "tools/slotshare/commands/status.c", "shm/monitor/limit_command.c",
            "bridge/web/*.js", "shm/api/views/explain*.c", "shm/api/views/stat.c")
# This one reports why a bridge waits to start. The table has those reasons, but its other errors reach no display.
EXEMPT = "bridge/daemon/startup.c"

STRING = r'"(?:[^"\\\n]|\\.)*"'
TOKEN = re.compile(rf"""/\*.*?\*/|^#include[^\n]*|'(?:[^'\\\n]|\\.)'|(?P<text>{STRING}(?:\s*{STRING})*|`[^`]*`)|(?P<code>[\w.>-]+|\S)""",
                   re.DOTALL | re.MULTILINE)
COMMAND = r"(slotshare [a-z]+ ?(-|$|[a-z]+ ?$|%)|slotshare (explain|override|reload)|slotshare-[a-z]+ --|systemctl |shmstat\b|nc -)"
IMPERATIVE = (r"(^|[:;.,] |\\[nt])(and |or |then )?(add|ask|change|check|clear|copy|correct|delete|enable|end|free|give|install|keep|load|"
              r"lower|make|move|put|raise|reload|remove|repair|restart|restore|run|set|start|stop|use) (?!to |by |until |aside)[a-z%$\[']")
# Within these statements, text is help or goes to the log.
ELSEWHERE = re.compile(r"struct (command|option_row) \w+ (\[ \] )?=|log_event \(")
# Within these, each text is advice, up to the next field.
FIELD = re.compile(r"(\.advice|\.command) =(?! field_text)(?!.* \.\w+ =)|snprintf \( (advice|command) ,|"
                   r"struct problem_table .*= \{ (TEXT , ){2}$")


def advice_in(source):
    """Yield the texts that are in a field for advice, name a command, or have a verb in the imperative."""
    statement = ""
    for token in TOKEN.finditer(source):
        if token["text"]:
            text = re.sub(r'"\s*"', "", token["text"][1:-1])
            if re.search("[a-z]", text) and not ELSEWHERE.search(statement) and (
                    FIELD.search(statement) or re.search(COMMAND, text) or re.search(IMPERATIVE, text, re.IGNORECASE)):
                yield " ".join(re.sub(r"\\[nt]", " ", text).split())
            statement += "TEXT "
        elif token["code"]:
            statement = "" if token["code"] == ";" else f"{statement}{token['code']} "


@functools.cache
def displayed_advice():
    reporters = [path for path in PRODUCT if re.search(r"struct problem_(facts|table)\b", path.read_text())]
    paths = {*reporters, *(path for pattern in DISPLAYS for path in SOURCE.glob(pattern))} - {SOURCE / EXEMPT}
    return {text: str(path.relative_to(SOURCE)) for path in sorted(paths) for text in advice_in(path.read_text())}


def rows():
    return [line.split("\t") for line in TABLE.read_text().splitlines() if line and not line.startswith("#")]


class Advice(unittest.TestCase):
    maxDiff = None

    def test_each_piece_has_a_row(self):
        known = {text for text, _ in rows()}
        missing = [f"{path}: {text}" for text, path in displayed_advice().items() if text not in known]
        self.assertEqual(missing, [], f"write a test that follows this advice, and name it in {TABLE}")

    def test_each_row_has_a_piece(self):
        advice = displayed_advice()
        sources = re.sub(r'"\s*"', "", "".join(path.read_text() for path in PRODUCT))
        gone = [text for text, _ in rows() if text not in advice and f'"{text}"' not in sources]
        self.assertEqual(gone, [], f"remove these from {TABLE}")

    def test_each_test_exists(self):
        for path, _, name in {test.partition(":") for _, test in rows() if test != "-"}:
            self.assertTrue(f"def {name}(" in (SOURCE / "tests" / path).read_text(), f"{path} lacks {name}")

    def test_new_advice_is_found(self):
        self.assertEqual(list(advice_in(r'''
            static const struct problem_table table = {"name", "it is full", "a larger " "one helps"};
            const struct problem_facts facts = {.advice = late ? "wait" : "hurry", .cost = "mail waits"}; /* "stop it" */
            fputs("it is slow; restart the bridge", out);
            fputs("see\tslotshare status", out);
            log_event(log, "note", "restart it");''')),
            ["a larger one helps", "wait", "hurry", "it is slow; restart the bridge", "see slotshare status"])


if __name__ == "__main__":
    if sys.argv[1:] == ["--list"]:
        print(*(f"{path}\t{text}" for text, path in displayed_advice().items()), sep="\n")
    else:
        unittest.main()
