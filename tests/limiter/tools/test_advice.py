#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""Follow the advice about the segment, and about the replies of receivers: see tests/shipping/docs/advice.tsv.

Runs with mounts of its own, because it fills a file system."""
import contextlib
import ctypes
import errno
import json
import os
import platform
import re
import shlex
import struct
import subprocess
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor

from kit.paths import use_python_adapter
from kit.support import BUILD, CONFIG, HOST, SLOTSHARE, Case, namespaces

use_python_adapter()
import slotshare  # noqa: E402

EACH_HOST = "[global]\ncount_per = host\ncluster_max_outbound_connections = 8\n"


def deny_memory():
    """Let madvise(), with which tables grow, fail with ENOMEM in this thread."""
    number = {"x86_64": 28, "aarch64": 233}[platform.machine()]
    load, jump_if_equal, answer, fail, allow = 0x20, 0x15, 0x06, 0x50000, 0x7fff0000
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in (
        (load, 0, 0, 0), (jump_if_equal, 0, 1, number), (answer, 0, 0, fail | errno.ENOMEM), (answer, 0, 0, allow))))
    set_seccomp, mode_filter = 22, 2
    assert ctypes.CDLL(None).prctl(set_seccomp, ctypes.c_ulong(mode_filter), struct.pack("HP", 4, ctypes.addressof(code))) == 0


class Advice(Case):
    def open(self, text):
        return self.enterContext(slotshare.Segment(directory=self.folder, config=self.config(text)))

    def problems(self, kind):
        return [entry for entry in json.loads(self.call(SLOTSHARE, "status", "--json")[1])["trouble"] if entry["kind"] == kind]

    def type(self, command):
        program, *words = shlex.split(command)
        return self.call(os.path.join(BUILD, "bin", program), *words)

    def fill(self, segment):
        """Hold slots of new hosts until a table cannot grow. Return the host that was refused."""
        slots = self.enterContext(contextlib.ExitStack())
        for host in (f"mx{number}.test" for number in range(5000)):
            if not slots.enter_context(segment.acquire(host=host)):
                return host
        self.fail("all tables have grown")

    def open_and_fill_file_system(self, limits):
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m,mode=700", "tmpfs", self.folder], check=True)
        self.addCleanup(subprocess.run, ["umount", "--lazy", self.folder], check=True)
        # At the root of a tmpfs, the segments of other tests would look like those of other containers.
        self.folder = self.environment["SLOTSHARE_DIR"] = tempfile.mkdtemp(dir=self.folder)
        segment = self.open(f"[node]\ncounters = 64\n{limits}")
        with open(self.path("other"), "wb", buffering=0) as other, contextlib.suppress(OSError):
            while True:
                other.write(bytes(65536))
        return segment

    def test_new_rate_limits_need_no_room_in_the_file_system(self):
        segment = self.open_and_fill_file_system("[global]\ncount_per = host\nmessage_rate = 9/1\n")
        for number in range(20):
            with segment.acquire(host=f"mx{number}.test", recipients=1, wait=60) as slot:
                self.assertTrue(slot, number)

    def test_a_full_file_system(self):
        segment = self.open_and_fill_file_system(EACH_HOST)
        host = self.fill(segment)
        self.assertIn("the file system is full: ", self.problems("segment")[0]["cost"])
        self.assertIn("the memory is full: ", self.call(SLOTSHARE, "explain", "--host", host)[1])
        os.unlink(self.path("other"))
        with segment.acquire(host=host) as slot:
            self.assertEqual((bool(slot), self.problems("segment")), (True, []))

    def test_no_memory(self):
        segment = self.open(f"[node]\ncounters = 64\n{EACH_HOST}")
        with ThreadPoolExecutor(1, initializer=deny_memory) as starved:
            host = starved.submit(self.fill, segment).result()
            self.assertIn("free memory", self.problems("segment")[0]["cost"])
            with segment.acquire(host=host) as slot:
                self.assertEqual((bool(slot), self.problems("segment")), (True, []))

    def test_another_version(self):
        self.make_segment()
        holder = self.hold()
        worker = [os.path.join(BUILD, "tests", "bridge_next_holder"), self.folder, "slotshare", HOST]
        self.assertNotEqual(self.call(*worker)[0], 0)
        self.assertIn("restart the programs that use it", self.problems("segment")[0]["cost"])
        self.let_go(holder)
        self.assertEqual(subprocess.run(worker, input="take 9\n", capture_output=True, text=True, check=True).stdout, "2\n")

    def test_damage(self):
        self.make_segment()
        holder = self.hold()
        subprocess.run([os.path.join(BUILD, "tests", "miscount"), self.folder], check=True)
        (entry,) = [entry for entry in self.problems("segment") if entry["about"] == "damaged"]
        status, out, errors = self.type(entry["command"])
        self.assertNotEqual(status, 0)
        self.assertIn("damaged", out + errors)
        self.let_go(holder)  # the runbook goes on: create the segment again
        os.unlink(self.path("slotshare.seg"))
        self.make_segment()
        self.hold()
        self.assertEqual((self.problems("segment"), self.type(entry["command"])[0]), ([], 0))

    def test_too_many_throttles(self):
        segment = self.open(EACH_HOST)
        for number in range(470):
            with segment.acquire(host=f"mx{number}.test") as one, segment.acquire(host=f"mx{number}.test") as two:
                for slot in (one, two):
                    slot.report("421 Too many connections")
        (entry,) = self.problems("table-full")
        listed = self.type(re.search("'(.*)' into the file, and clear them", entry["advice"])[1])[1]
        limits = {host: int(limit) for limit, host in re.findall(r"(?m)^(\d+) .*?(mx\d+\.test)", listed)}
        self.assertEqual(len(limits), 470)
        config = self.config(EACH_HOST + "".join(f'[host "{host}"]\ncluster_max_outbound_connections = {limit}\n'
                                                 for host, limit in limits.items()))
        self.assertEqual([self.call(SLOTSHARE, *words)[0] for words in (("reload", config), ("override", "clear", "--all"))], [0, 0])
        self.assertEqual((self.problems("table-full"), segment.explain(host="mx7.test").counter[0].limit), ([], limits["mx7.test"]))

    def test_a_relay_refuses_its_quota(self):
        """status and explain say that its mail is paused. The printed command ends that, and so does the relay's name."""
        segment = self.open("[global]\ncount_per = address domain\nconnections = 20\n")
        for command in (None, "slotshare override clear relay.test"):
            with segment.acquire(domain="one.test", host="relay.test") as slot:
                slot.report("550 5.4.5 Daily SMTP relay limit exceeded")
            self.assertFalse(segment.explain(domain="one.test", host="relay.test").would_admit)
            self.assertRegex(self.problems("paced")[0]["cost"], 'paused until .* after the reply "550 5.4.5')
            answer = self.type("slotshare explain --domain one.test --host relay.test")[1]
            self.assertIn("on this host the last to one.test", answer)
            printed = re.search("mail is paused until .*To end it now [^:]*: (.*)", answer)[1]
            self.assertEqual((self.type(command or printed)[0], self.problems("paced")), (0, []))

    def test_slowing_has_not_helped(self):
        """The note names a line and its section. With that line, the receiver has a rate."""
        text = f'[limit "moody"]\nhosts = {HOST}\nconnections = 99\n'
        segment = self.open(text)
        with contextlib.ExitStack() as stack:  # refusals that were in flight together widen the gap at once
            for slot in [stack.enter_context(segment.acquire(host=HOST)) for _ in range(30)]:
                slot.report("421 4.7.0 unusual rate")
        for number in range(40):
            with segment.acquire(host=HOST, wait=60) as slot:
                if number % 2:
                    slot.report("421 4.7.0 unusual rate")

        (note,) = self.problems("paced")
        self.assertIn("slowing has not helped", note["what"])
        self.assertNotIn("slowed", self.type("slotshare override list")[1])
        section, line = re.search(r"under (.*), as in: (.*)", note["advice"]).groups()
        self.assertEqual(self.call(SLOTSHARE, "reload", self.config(f"{text}{section}\n{line}\n"))[0], 0)
        limits = self.type(f"slotshare explain --host {HOST} --json")[1]
        self.assertIn(f"host:{HOST},messages", limits)
        self.assertIn("limit:moody", limits)
        self.assertNotIn(",messages", self.type("slotshare explain --host bystander.example --json")[1])

    def test_many_receivers_are_slowed(self):
        segment = self.open(EACH_HOST)
        for number in range(15):
            with segment.acquire(host=f"mx{number}.test") as slot:
                slot.report("550 5.4.5 Daily SMTP relay limit exceeded")
        (command,) = (entry["what"].split("'")[1] for entry in self.problems("paced") if "has all" in entry["what"])
        self.assertEqual(self.type(command)[1].count("after the reply"), 15)

    def test_a_receiver_blocks_an_address(self):
        """slotshare lowers nothing, and so holds back no mail from another address."""
        segment = self.open(CONFIG)
        with segment.acquire(binding="first", host=HOST) as slot:
            slot.report("554 5.7.1 Service unavailable; Client host [192.0.2.7] blocked using zen.spamhaus.org")
        self.assertIn("send from another address", self.problems("blocked")[0]["advice"])
        with segment.acquire(binding="second", host=HOST) as one, segment.acquire(binding="second", host=HOST) as two:
            self.assertTrue(one and two)


if __name__ == "__main__":
    namespaces.enter_or_skip(namespaces.NEWUSER | namespaces.NEWNS, "mount namespaces", "mount -t tmpfs tmpfs /mnt")
    unittest.main()
