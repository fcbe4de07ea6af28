#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""slotshare reply: what receivers' replies mean."""
import bz2
import gzip
import lzma
import shutil
import unittest

from kit.support import BAD_CONFIG, SLOTSHARE, USAGE, Case

LOG = """\
mta postfix/smtp[1]: 4A: to=<a@b.example>, status=deferred (host mx.b.example[192.0.2.1] said: 421 4.7.0 Too many \
sessions (in reply to MAIL FROM command))

mta postfix/smtp[1]: 4B: to=<a@b.example>, status=deferred (host mx.b.example[192.0.2.1] refused to talk to me: 450 \
too much mail)\r
smtp;550 5.1.1 no such user
250 ok
\x1b[31m
"""
# Four replies of receivers, and then lines that only look so.
MIXED = r"""mta postfix/smtp[9]: 4A16: host a.mx.b.example[192.0.2.1] refused to talk to me: 421 too many connections
== b@b.example defer (-44) H=c.mx.b.example [192.0.2.1]:587 DT=0s: SMTP error from remote mail server after RCPT TO:<b@b.example>: \
421-4.7.0 We see too\n421 4.7.0 many connections from you
{"MESSAGE":"4B: host mx.c.example[192.0.2.1] said: 451 rate limit exceeded","_AUDIT_SESSION":"4"}
mta postfix/smtp[9]: 4C: to=<a@c.example>, relay=mx.c.example[192.0.2.1]:25, status=bounced (host mx.c.example[192.0.2.1] said: 554 no)
mta postfix/smtpd[7]: NOQUEUE: reject: RCPT from unknown[192.0.2.9]: 554 5.7.1 Client host [192.0.2.9] blocked using list.example
H=(x) [192.0.2.9] F=<a@x.example> temporarily rejected RCPT <b@here.example>: 451 rate limit exceeded
mta postfix/error[8]: 4D: status=deferred (delivery temporarily suspended: host a.example[192.0.2.1] said: 421 too many connections)
mta postfix/smtp[9]: 4E: to=<a@c.example>, status=sent (250 OK: 512 bytes)
mta postfix/smtp[9]: 4F: host a.example[192.0.2.1] refused to talk to me: 421 4.4.5 slotshare: no slot is free
mta postfix/qmgr[2]: 4E: removed
""".replace("\\\n", "")


class Reply(Case):
    def test_typed(self):
        status, out, errors = self.call(SLOTSHARE, "reply", "421 Too many sessions", "554 no")
        self.assertEqual((status, errors), (0, ""))
        self.assertRegex(out, r'^too_many  421 Too many sessions\n'
                              r' +by "too_many = 4xx too many session", which is built in \(\w.*\)\n'
                              r'other     554 no\n$')

    def test_piped(self):
        status, out, errors = self.call("sh", "-c", f"{SLOTSHARE} reply <{self.write('log', LOG)}")
        self.assertEqual((status, errors), (0, ""))
        self.assertEqual(out, "too_many  421 4.7.0 Too many sessions (in reply to MAIL FROM command))\n"
                              "too_fast  450 too much mail)\n"
                              "ignored   550 5.1.1 no such user\n"
                              "other     250 ok\n"
                              "other     ?[31m\n")

    def test_a_very_long_line_is_cut(self):
        log = self.write("log", "421 too many connections " + 1_000_000 * "x" + "\n450 too much mail")
        status, out, _ = self.call("sh", "-c", f"{SLOTSHARE} reply <{log}")
        self.assertEqual((status, [line.split()[0] for line in out.splitlines()]), (0, ["too_many", "too_fast"]))
        self.assertLess(len(out), 70_000)

    def test_real_logs(self):
        plain, packed = self.write("mail.log", MIXED), self.path("mail.log.gz")
        with gzip.open(packed, "wt") as file:
            file.write(MIXED)
        found = (0, "too_many  a.mx.b.example 421 too many connections\n"
                    "too_many  c.mx.b.example 421-4.7.0 We see too\\n421 4.7.0 many connections from you\n"
                    "too_fast  mx.c.example 451 rate limit exceeded\n"
                    "other     mx.c.example 554 no)\n", "")
        self.assertEqual(self.call(SLOTSHARE, "reply", plain), found)
        self.assertEqual(self.call(SLOTSHARE, "reply", packed), found)
        self.assertEqual(self.call("sh", "-c", f"cat {packed} | {SLOTSHARE} reply"), found)
        self.assertEqual(self.call(SLOTSHARE, "reply", "--summary", plain, packed, plain),
                         (0, "REPLIES MEANING   RECEIVER\n      6 too_many  *.mx.b.example\n"
                             "      3 other     mx.c.example\n      3 too_fast  mx.c.example\n", ""))
        piped = self.call("sh", "-c", f"{SLOTSHARE} reply <{plain}")[1]
        self.assertEqual([line.split()[0] for line in piped.splitlines()], ["too_many", "too_many", "too_fast"] + 7 * ["other"])

    def test_other_compressions(self):
        expected = self.call(SLOTSHARE, "reply", self.write("mail.log", MIXED))
        self.assertIn("too_many", expected[1])
        text = MIXED.encode()
        stored = b"\x28\xb5\x2f\xfd\0\x38" + (len(text) << 3 | 1).to_bytes(3, "little") + text  # RFC 8878: one raw block
        for program, data in ("xz", lzma.compress(text)), ("bzip2", bz2.compress(text)), ("zstd", stored):
            path = self.path("mail.log.1")
            with open(path, "wb") as file:
                file.write(data)
            if shutil.which(program):
                self.assertEqual(self.call(SLOTSHARE, "reply", path), expected, program)
            status, _, errors = self.call("env", "PATH=/nonexistent", SLOTSHARE, "reply", path)
            self.assertEqual(status, 66)
            self.assertIn(f"cannot run {program}: ", errors)

    def test_text_that_begins_like_a_compressed_log(self):
        for text in "BZ", "BZ x\n", "(x)\n":
            self.assertEqual(self.call("sh", "-c", f"cat {self.write('log', text)} | {SLOTSHARE} reply"),
                             (0, f"other     {text.strip()}\n", ""))

    def test_logs_that_cannot_be_read(self):
        with open(self.path("cut.gz"), "wb") as file:
            file.write(gzip.compress(MIXED.encode())[:-20])
        for path in self.path("cut.gz"), self.path("missing.log"), self.folder:
            status, _, errors = self.call(SLOTSHARE, "reply", path)
            self.assertEqual(status, 66)
            self.assertIn(f"slotshare reply: {path}: ", errors)

    def test_every_built_in_line_can_be_taken_out(self):
        status, out, errors = self.call(SLOTSHARE, "reply", "--list")
        self.assertEqual((status, errors), (0, ""))
        self.assertIn("\ntoo_many = 4xx too many session ; ", out)
        own = [f"ignored = {line.partition(' = ')[2]}\n" for line in out.splitlines()]
        config = self.config("[defaults]\n" + "".join(own))
        status, out, errors = self.call(SLOTSHARE, "reply", "-c", config, "421 Too many sessions")
        self.assertEqual((status, errors), (0, ""))
        self.assertEqual(out, "ignored   421 Too many sessions\n"
                              '          by "ignored = 4xx too many session" of the configuration file\n')

    def test_errors(self):
        self.assertEqual(self.call(SLOTSHARE, "reply", "--nothing")[0], USAGE)
        config = self.config("[defaults]\ntoo_mny = 5\n")
        status, out, errors = self.call(SLOTSHARE, "reply", "--config", config, "421 no")
        self.assertEqual((status, out), (BAD_CONFIG, ""))
        self.assertIn(f"{config}:2: ", errors)


if __name__ == "__main__":
    unittest.main()
