#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""Receivers choose their names and replies. Whatever they are, mail goes, displays stay apart, and printed commands work."""
import contextlib
import json
import os
import re
import subprocess
import tempfile
import unittest

from kit.paths import BUILD, use_python_adapter

use_python_adapter()
import slotshare  # noqa: E402

MOST = "cluster_max_outbound_connections = 8\n"
FILES = (f"[global]\ncount_per = host\n{MOST}", f'[limit "each"]\ncount_per = host\n{MOST}',
         f'[host "*.test"]\ncount_per = host\n{MOST}')
NAMES = ("mx=1.test", "mx\u00a0.test", "a\uff0cb.test", "a\uff02b.test", "\uff0a.a.test", "*.a.test", "*.test", "m[x]?.test",
         "a'$(id);b.test", "-x.test", "m\udcfcller.test", "a\\b.test", "a..test", "a.test\u3002")


class OddNames(unittest.TestCase):
    def open(self, text, name=None):
        self.directory = self.enterContext(tempfile.TemporaryDirectory())
        config = os.path.join(self.directory, "test.ini")
        with open(config, "w", encoding="ascii") as file:
            file.write(text)
        return self.enterContext(slotshare.Segment(name, self.directory, config=config))

    def run_program(self, *words):
        environment = {**os.environ, "SLOTSHARE_DIR": self.directory, "PATH": f"{BUILD}/bin:{os.environ['PATH']}"}
        done = subprocess.run(words, env=environment, capture_output=True, text=True, check=False)
        return done.returncode, done.stdout + done.stderr

    def lower(self, segment, name):
        slots = [segment.acquire(host=name) for _ in range(2)]
        self.assertTrue(all(slots))
        for slot in slots:
            slot.report("421 Too many connections. Wait, then try again")
        for slot in slots:
            slot.release()

    def limit(self, segment, name):
        why = segment.explain(host=name)
        return max(limit.limit for limit in why.counter[:why.count])

    def test_a_reply_lowers_one_name_and_the_printed_command_ends_that(self):
        for text in FILES:
            segment = self.open(text)
            for name in NAMES:
                with self.subTest(text=text, name=ascii(name)):
                    self.lower(segment, name)
                    self.assertEqual((self.limit(segment, name), self.limit(segment, "other.a.test")), (1, 8))
                    with segment.acquire(host=name):
                        said = self.run_program("slotshare", "explain", f"--host={name}")[1]
                    command = re.search("slotshare override clear.*", said)
                    self.assertIsNotNone(command, said)
                    self.assertEqual(self.run_program("bash", "-c", command[0]), (0, "cleared\n"), command[0])
                    self.assertEqual(self.limit(segment, name), 8)

    def test_a_reply_is_not_taken_for_a_file(self):
        self.lower(self.open(FILES[0]), "mx.a.test")
        (limit,) = json.loads(self.run_program("slotshare", "explain", "--json", "--host", "mx.a.test")[1])["counters"]
        self.assertEqual((limit["file"], limit["line"]), (os.path.join(self.directory, "test.ini"), 3))

    def test_printed_commands_name_the_segment(self):
        segment = self.open(FILES[0])
        self.lower(segment, "mx.a.test")
        where = ("--name", "slotshare", "--directory", self.directory)
        self.directory = os.path.join(self.directory, "elsewhere")  # in the environment of the commands
        with segment.acquire(host="mx.a.test"):
            said = self.run_program("slotshare", "explain", "--host", "mx.a.test", *where)[1]
        self.assertEqual(self.run_program("bash", "-c", re.search("slotshare override clear.*", said)[0]), (0, "cleared\n"))
        self.assertEqual(self.limit(segment, "mx.a.test"), 8)

    def test_the_commands_of_all_displays_name_the_segment(self):
        segment = self.open(FILES[0], "second")
        self.lower(segment, "mx.a.test")
        self.enterContext(segment.acquire(host="mx.a.test"))
        where = ("--name", "second", "--directory", self.directory)
        self.directory = os.path.join(self.directory, "elsewhere")
        self.assertEqual(self.run_program("slotshare", "drain", *where)[0], 0)
        shown = [[entry["command"] for entry in json.loads(self.run_program(*display, "--json", *where)[1])["trouble"]]
                 for display in (["slotshare", "status"], ["shmstat"])]
        commands = [f"slotshare {words} {' '.join(where)}" for words in ("override list", "resume")]
        self.assertEqual([[command for command in commands if command in each] for each in shown], [commands, commands])
        for display in (["slotshare", "status"], ["shmstat", "--once"], ["shmstat", "--prometheus"]):
            self.assertIn(commands[1], self.run_program(*display, *where)[1])
        self.assertIn("mx.a.test", self.run_program("bash", "-c", commands[0])[1])
        self.assertEqual(self.run_program("bash", "-c", commands[1])[0], 0)

    def test_a_receiver_that_blocks_is_no_pattern(self):
        segment = self.open(FILES[0])
        names = ("*.a.test", "mx[12].b.test", "mx?.c.test", "one.mail.d.test")
        for name in names:
            with segment.acquire(host=name) as slot:
                slot.report("554 5.7.1 Client host [192.0.2.7] blocked using zen.spamhaus.org")
        self.assertEqual([name for name in (*names, "mx.a.test", "mx1.b.test", "mx1.c.test", "two.mail.d.test")
                          if "REFUSED" in self.run_program("slotshare", "explain", f"--host={name}")[1]],
                         [*names, "two.mail.d.test"])

    def test_explain_finds_a_receiver_that_blocks_by_any_name(self):
        segment = self.open(FILES[0])
        for part, name in (("host", "m\u00fcller.test"), ("host", f"{'a' * 63}.{'b' * 63}.test"), ("domain", "a.b.c.test")):
            with self.subTest(name=name), segment.acquire(**{part: name}) as slot:
                slot.report("554 5.7.1 Client host [192.0.2.7] blocked using zen.spamhaus.org")
                self.assertIn("REFUSED", self.run_program("slotshare", "explain", f"--{part}={name}")[1])

    def test_names_that_are_not_utf8_are_different_series(self):
        segment = self.open(FILES[0])
        with segment.acquire(host="m\udcfcller.test"), segment.acquire(host="m\udcf6ller.test"):
            lines = self.run_program("shmstat", "--prometheus")[1].splitlines()
        series = [line.rsplit(" ", 1)[0] for line in lines if "ller.test" in line]
        self.assertTrue(series)
        self.assertEqual(len(series), len(set(series)))

    def test_a_full_table_of_throttles_is_told(self):
        segment = self.open(FILES[0])
        for i in range(512):
            self.lower(segment, f"mx{i}.test")
        self.assertIn("the table of throttles is nearly full", self.run_program("slotshare", "status")[1])

    def test_the_table_of_counters_is_told_before_it_refuses_a_sender(self):
        segment = self.open('[node]\ncounters = 64\ncounters_max = 64\n[limit "each"]\ncount_per = sender\nmessage_rate = 1/s\n'
                            '[limit "hosts"]\ncount_per = host\nconnections = 1\n')
        slots = [segment.acquire(host=f"mx{i}.test") for i in range(44)]
        self.assertTrue(all(slots))
        self.assertRegex(self.run_program("slotshare", "status")[1], r"the table of counters is nearly full; \d+ of 48 in use")

    def test_a_table_is_told_before_it_refuses(self):
        """A connection with two limits needs two places, and the bridge's places are of no use to workers."""
        segment = self.open(f"[node]\nowners = 8\nslots = 256\n{FILES[0]}{FILES[1]}")
        slots = [segment.acquire(host=f"mx{i}.test") for i in range(128)]
        self.assertTrue(all(slots))
        self.assertIn("the table of slots is nearly full", self.run_program("slotshare", "status")[1])
        self.open(f"[node]\nowners = 4\n{FILES[0]}").close()
        with contextlib.ExitStack() as stack:
            for i in range(4):
                self.assertTrue(stack.enter_context(slotshare.Segment(directory=self.directory)).acquire(host=f"mx{i}.test"))
            self.assertIn("the table of owners is nearly full", self.run_program("slotshare", "status")[1])

    def test_replies_that_have_had_their_effect_make_room(self):
        segment = self.open(FILES[0])

        def complain(name):
            with segment.acquire(host=name) as slot:
                slot.report("421 Too many connections")
        complain("seldom.test")
        for i in range(40):
            self.lower(segment, f"mx{i}.test")
        complain("seldom.test")
        self.assertEqual(self.limit(segment, "seldom.test"), 1)
        self.assertNotIn("table of replies", self.run_program("slotshare", "status")[1])
        for i in range(64):
            complain(f"once{i}.test")
        self.assertIn("the table of replies is nearly full", self.run_program("slotshare", "status")[1])


if __name__ == "__main__":
    unittest.main()
