#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""slotshare init, join and enroll, with real bridges on loopback."""
import contextlib
import io
import json
import os
import random
import re
import socket
import ssl
import subprocess
import threading
import time
import unittest
from pathlib import Path
from unittest import mock

from kit.bridges import PATIENCE, SLOTSHARE, Cluster, free_ports, wait_for
from kit.enrolled import DAY, PUBLISHER, Case
from kit.paths import COMMAND_MODULES, import_product_from

import_product_from(COMMAND_MODULES)
from enrollment import base, certificates, config, enroll, join, protocol  # noqa: E402
from enrollment.host import Host, files_of  # noqa: E402


class Life(Case):
    def test_from_one_host_to_a_lost_first_host(self):
        cluster = self.cluster
        first = self.host("mta1", "; my limits\n" + Cluster.LIMITS)
        drop_in = '; caf\udce9\n[host "other.example"]\ncluster_max_outbound_connections = 6\n'
        (first.etc / "slotshare.ini.d").mkdir()
        (first.etc / "slotshare.ini.d/more.ini").write_text(drop_in, errors="surrogateescape")
        first.start()
        worker = cluster.worker(0)
        self.assertEqual(worker.take(3), 3)
        first.kill()
        invitation = self.found(first)
        self.assertEqual(first.members(), ["mta1"])

        second = self.add(self.host("mta2", Cluster.LIMITS), invitation)
        self.assertEqual((second.etc / "slotshare.ini.d/more.ini").read_text(errors="surrogateescape"), drop_in)
        self.assertIn("; my limits\n", Path(second.config).read_text())
        self.assertEqual(second.command("init")[0], 1, "only the CA host invites")

        # The next host gets what the cluster runs, which is not what the CA host has in /etc.
        second.write_config(Path(second.config).read_text().replace("= 12", "= 9"))
        self.assertEqual(second.ask("reload", "--all", "--wait", "150")[0], 0)
        third = self.add(self.host("mta3"), first.invite())
        self.assertEqual(third.members(), ["mta1", "mta2", "mta3"])
        others = [cluster.worker(1), cluster.worker(2)]
        cluster.take_until(others, 6, most=9)
        for one in others:
            one.close()

        with self.subTest("a join does not undo the push at the next start of the CA host"):
            first.kill()
            first.start_bridge()
            self.assertTrue(first.status().get("adopted"))

        with self.subTest("the file of the second host lists two members, but nothing warns of that"):
            draft = Path(cluster.directory, "draft.ini")
            draft.write_text(Path(second.config).read_text().replace("= 9", "= 2"))
            for words in ("check", second.config), ("check", draft), ("reload", "--dry-run", draft):
                def warns_as_for_three(words=words):
                    errors = subprocess.run([SLOTSHARE, *words], capture_output=True, text=True, check=False).stderr
                    return "two members" not in errors and ("fewer slots than there are members" in errors) == (draft in words)
                wait_for(f"the warnings of {words}", warns_as_for_three)
            second.kill()
            second.start_bridge()
            self.assertNotIn("two members", second.log())

        with self.subTest("each file lists other members, and still any member can send its own"):
            text = Path(second.config).read_text()
            second.write_config(text + '[host "new.example"]\ncluster_max_outbound_connections = 9\n')
            status, _, warnings = second.ask("reload", "--all", "--wait", "150")
            self.assertEqual((status, warnings), (0, ""))
            self.assertRegex(wait_for("an outdated file", lambda: third.status().get("reverts")),
                             r'^limit of 9 for \[host "new.example"\] removed$')
            third.write_config(Path(third.config).read_text() + '[host "new.example"]\ncluster_max_outbound_connections = 9\n')
            self.assertEqual(third.ask("reload", "--all", "--wait", "150")[0], 0)

        with self.subTest("no key has left its host"):
            keys = [text for host in cluster.nodes for text in host.files().values() if b"PRIVATE KEY" in text]
            self.assertEqual((len(keys), len(set(keys))), (4, 4))
            self.assertEqual((first.etc / "enrollment").stat().st_mode & 0o77, 0)

        with self.subTest("renewal"):
            self.assertEqual(second.renew(days=100), "")
            key = (second.etc / "node.key").read_text()
            self.assertIn("renewed", second.renew(days=130))
            self.assertNotEqual((second.etc / "node.key").read_text(), key)
            issued = (second.etc / "node.pem").read_text()
            second.renew(days=130)
            self.assertEqual((second.etc / "node.pem").read_text(), issued, "a wrong clock gets a certificate each minute")
            end = first.status()["certificates_end"]
            first_record = first.etc / "enrollment/member.json"
            first_record.write_text(first_record.read_text().replace('"days": 365', '"days": 20'))
            third.command("enroll", "--renew")
            third.trust()
            (advice,) = wait_for("the warning", lambda: [one for one in third.status()["trouble"] if one["kind"] == "certificate"])
            first_record.write_text(first_record.read_text().replace('"days": 20', '"days": 500'))
            self.assertEqual(third.command(*advice["command"].split()[1:])[0], 0)
            wait_for("the bridge to load it", lambda: third.status()["certificates_end"] > end + 100 * DAY)

        # A dead host is replaced by the same command, and its files are of no use any more.
        third.kill()
        wait_for("its silence", lambda: any(one["name"] == "mta3" and one["silent_ms"] > 3000 for one in first.status()["members"]))
        invitation = first.invite()
        self.refused(self.host("mta4"), invitation, "is down, and all members must agree")
        self.refused(self.host("mta3", label="elsewhere"), invitation, "--replace")
        new_third = self.add(self.host("mta3", label="new", port=third.port), invitation)
        self.assertIn("does not know this member", third.command("enroll", "--renew")[1])
        self.refused(third, first.invite(), "has the state of a cluster")
        with second.listen_as(third) as before:  # its open connection ends, too
            self.assertEqual(before.recv(len(PUBLISHER)), PUBLISHER)
            second.trust()
            wait_for("the refusal", lambda: second.status()["refused"].get("revoked"))
        self.assertFalse(second.admits(third))
        self.assertTrue(second.admits(new_third))

        # The first host is lost for good.
        worker.close()
        first.stop_service()
        first.kill()
        self.assertEqual(new_third.command("enroll", "--renew")[0], 69)
        wait_for("its removal", lambda: second.ask("member", "remove", "mta1", "--dead", "--wait", "150")[0] == 0)
        invitation = second.invite("--new-ca")
        second.renew()
        second.serve()
        fifth = self.host("mta5")
        self.refused(fifth, invitation, "do not trust the new CA yet")
        self.assertEqual(new_third.join(invitation)[0], 0)
        wait_for("one CA", lambda: [host.renew() for host in (second, new_third)] and all(
            len(certificates.split((host.etc / "ca.pem").read_text())) == 1 for host in (second, new_third)))
        self.assertNotEqual((second.etc / "ca.pem").read_text(), (first.etc / "ca.pem").read_text())
        self.add(fifth, second.invite())
        self.assertEqual(fifth.members(), ["mta2", "mta3", "mta5"])


class CaHost(Case):
    def test_the_ca_host_renews_its_own_certificate_without_its_bridge(self):
        """The bridge does not start with a certificate that has expired."""
        first = self.host("mta1", Cluster.LIMITS)
        first.invite()
        first.renew(days=370)
        self.assertGreater(certificates.validity((first.etc / "node.pem").read_text())[1], time.time() + 700 * DAY)

    def test_a_crash_between_the_key_and_the_certificate(self):
        first = self.host("mta1", Cluster.LIMITS)
        first.invite()
        Host({"config": first.config}).save_key(certificates.new_key())
        first.renew()
        first.start_bridge()

    def test_a_retired_ca_host(self):
        def warnings():
            return [one["text"] for one in second.status()["trouble"] if one["kind"] == "certificate"]

        first, second = self.host("mta1", Cluster.LIMITS), self.host("mta2")
        self.add(second, self.found(first))
        self.assertIn("init --new-ca", second.ask("member", "remove", "mta1", "--wait", "150")[1])
        first.stop_service()
        first.kill()
        self.assertIn("init --new-ca", second.command("enroll", "--renew")[1])
        self.assertEqual(warnings(), [])
        os.utime(second.etc / "enrollment", (time.time() - DAY - 60,) * 2)
        self.assertIn("init --new-ca", wait_for("the warning", warnings)[0])
        second.kill()  # as when its certificate has expired
        second.invite("--new-ca")
        second.start_bridge()
        os.utime(second.etc / "enrollment", (time.time() - DAY - 60,) * 2)
        second.renew()
        wait_for("the end of the warning", lambda: not warnings())

    def test_the_listener_outlasts_a_lack_of_threads(self):
        first = self.host("mta1", Cluster.LIMITS)
        pin, _ = protocol.read_token(first.invite()[1])
        address = "127.0.0.1", int(first.enroll_port)
        threading.Thread(target=enroll.Server(Host({"config": first.config}), *address).run, daemon=True).start()
        with mock.patch("threading.Thread.start", side_effect=RuntimeError("can't start new thread")):
            for _ in range(enroll.STRANGERS_PER_ADDRESS + 1):
                with socket.create_connection(address, PATIENCE) as connection:
                    self.assertEqual(connection.recv(1), b"")
        protocol.connect(*address, pin).connection.close()


class Overwritten(Case):
    def test_a_member_without_its_section_does_not_become_a_single_host(self):
        first = self.host("mta1", Cluster.LIMITS)
        second = self.host("mta2", Cluster.LIMITS)
        own = Path(second.config).read_text()
        self.add(second, self.found(first))
        second.write_config(own.replace("= 12", "= 8"))
        self.assertIn("'slotshare init' restores", second.ask("reload")[2])
        self.assertEqual(subprocess.run([SLOTSHARE, "check", "--bridge", second.config], capture_output=True, check=False).returncode, 1)
        second.kill()
        second.reboot()
        second.run()
        wait_for("its start", lambda: second.says("event=started"))
        self.assertEqual(second.members(), ["mta1", "mta2"])
        self.assertEqual(second.command("init")[0], 0)
        self.assertEqual(second.ask("reload", "--all", "--wait", "150")[0], 0)
        self.cluster.take_until([self.cluster.worker(0), self.cluster.worker(1)], 8, most=8)


class Refusals(Case):
    def test_nobody_else_gets_in(self):
        first = self.host("mta1", Cluster.LIMITS)
        address, token = invitation = self.found(first)
        pin, secret = protocol.read_token(token)
        second = self.host("mta2")
        self.refused(second, (address, protocol.make_token(pin, "a" * 32)), "wrong, used or expired")
        self.refused(second, (address, protocol.make_token("00" * 32, secret)), "does not have the expected CA")
        self.refused(second, (address, token[:-1]), "not a token", status=64)
        expired = first.invite("--valid", "1")
        time.sleep(1.1)
        self.refused(second, expired, "wrong, used or expired")
        self.refused(second, invitation, "is running at", "--node", "mta1")
        self.refused(second, invitation, "only in case", "--node", "MTA1")
        self.refused(self.host("own", '[host "x.example"]\ncluster_max_outbound_connections = 1\n'), invitation, "x.example")

        server = protocol.split_address(address, 0)
        key = certificates.new_key()
        good = {"command": "join", "token": secret, "name": "mta9", "host": "127.0.0.1", "port": free_ports(1)[0],
                "request": certificates.request(key), "certificate": "", "has_state": False, "replace": False}
        before = first.files()
        for change, text in (({}, "cannot connect to"), ({"name": "../ca"}, "not valid"), ({"name": "a\n[x]"}, "not valid"),
                             ({"host": "a b"}, "not valid"), ({"request": "x"}, "openssl"), ({"port": "1"}, "lacks 'port'"),
                             ({"token": None}, "lacks 'token'"),
                             # A certificate is public, and so proves nothing without its key.
                             ({"name": "mta1", "certificate": (first.etc / "node.pem").read_text()}, "is running at"),
                             ({"command": "renew", "name": "mta1", "secret": ""}, "does not know"),
                             ({"command": "renew", "name": "../member.json", "secret": ""}, "does not know"),
                             ({"command": "go", "secret": secret}, "does not know")):
            channel = protocol.connect(*server, pin)
            with self.subTest(change), channel.connection, self.assertRaisesRegex(base.Failure, text):
                channel.ask(**{**good, **change})
        for noise in (b"[]\n", b"\xff\n", b"[" * 9000 + b"\n", b"x" * 40000):
            with protocol.connect(*server, pin).connection as connection:
                try:
                    connection.sendall(noise)
                    answer = connection.recv(1000)
                except (ConnectionError, ssl.SSLError):
                    answer = b""
                self.assertRegex(answer, b"^$|refused")
        self.assertEqual((first.files(), first.members()), (before, ["mta1"]))

        # After all that the token works, once, beside a client that says nothing and one that never says "go".
        slow = protocol.connect(*server, pin)
        with socket.create_connection(server), slow.connection, socket.create_server(("127.0.0.1", good["port"])):
            self.assertIn("files", slow.ask(**good))
            status, out = second.command("join", "--port", second.port, address, "-", input=token + "\n")
            self.assertEqual(status, 0, out)
            with self.assertRaisesRegex(base.Failure, "wrong, used or expired"):  # so the join has not waited for its end
                slow.ask(command="go")
        self.refused(self.host("mta3"), invitation, "wrong, used or expired")
        self.assertNotIn("Traceback", Path(first.log_file + ".enroll").read_text())

        # Its bridge never started, and it can try again.
        self.add(second, first.invite())
        self.assertEqual(first.ask("member", "remove", "mta2", "--wait", "150")[0], 0)
        self.assertIn("not a member", second.command("enroll", "--renew")[1])
        first.trust()
        self.assertFalse(first.admits(second))

    def test_a_bridge_does_not_listen_to_a_revoked_certificate(self):
        first, second = self.host("mta1", Cluster.LIMITS), self.host("mta2")
        self.add(second, self.found(first))
        second.kill()
        first.stop_service()
        serial = certificates.serial((second.etc / "node.pem").read_text())
        ca = (first.etc / "enrollment/ca.pem").read_text()
        (first.etc / "ca.pem").write_text(certificates.revocation_list([serial], ca, first.etc / "enrollment/ca.key") + ca)
        first.kill()
        first.start()
        second.start()
        wait_for("the reason", lambda: re.search("event=member_unreachable member=mta2 .*is revoked", first.log()))
        self.assertFalse(first.says("event=member_connected"))

    @unittest.skipUnless(os.geteuid() == 0, "needs root")
    def test_a_mail_server_cannot_read_the_files(self):
        first = self.host("mta1", Cluster.LIMITS)
        self.found(first)
        self.assertIn(Cluster.LIMITS, Host({"config": first.config}).committed()[""])
        for path in (self.cluster.directory, first.directory, f"{first.directory}/{first.segment}.admin"):
            os.chmod(path, 0o777 if path.endswith(".admin") else 0o711)
        with socket.socket(socket.AF_UNIX) as client:
            os.seteuid(65534)
            try:
                client.connect(f"{first.directory}/{first.segment}.admin")
            finally:
                os.seteuid(0)
            client.sendall(b'{"slotshare": 1, "command": "files"}\n')
            self.assertIn(b"only root and the user of the bridge", client.recv(65536))

    def test_init_changes_nothing_if_it_cannot_finish(self):
        for name, limits, status in (("broken", "[host]\nx = y\n", 78), ("own", "[cluster]\nmember own = tls+tcp://a:1\n", 1)):
            host = self.host(name, limits)
            before = host.files()
            self.assertEqual(host.command("init", "--address", "127.0.0.1", "--port", host.port)[0], status)
            self.assertEqual(host.files(), before)


class Timers(Case):
    def test_init_keeps_a_drain_and_join_warns_of_a_shorter_one(self):
        first = self.host("mta1", "[cluster]\ndrain = 600\n" + Cluster.LIMITS)
        invitation = first.invite()
        first.start_bridge()
        first.serve()
        self.assertIn("drain_ms=600000", first.log())
        second = self.host("mta2", "[cluster]\ndrain = 900\n")
        done = subprocess.run([SLOTSHARE, "join", "--config", second.config, "--port", second.port, *invitation],
                              capture_output=True, text=True, check=True)
        self.assertIn("drain = 900", done.stderr)
        self.assertIn("drain = 600", Path(second.config).read_text())


class Encodings(Case):
    def test_init_and_join_read_what_check_reads(self):
        first = self.host("mta1", Cluster.LIMITS)
        path = Path(first.config)
        pasted = path.read_text().replace("[node]\nname = mta1", "\ufeff\uff3bnode\uff3d\nna\u200bme\xa0= mta1\xa0; ours")
        path.write_bytes(pasted.replace("\n", "\r\n").encode() + b"; caf\xe9\r\n")
        invitation = first.invite()
        path.write_bytes(path.read_bytes().replace(b"[cluster]\n", f"[cluster]\n{self.cluster.options}".encode()))
        first.start_bridge()
        first.serve()
        self.assertEqual(first.members(), ["mta1"])

        second = self.host("mta2", re.sub('"(.*?)"', "\u201c\\1\u201d", Cluster.LIMITS))
        path = Path(second.config)
        good = path.read_text()
        for encoding in ("utf-16", "utf-16-be", "cp1252"):
            path.write_bytes(good.encode(encoding))
            for status, out in (second.command("init"), second.join(invitation, "--replace-limits")):
                self.assertEqual(status, 78)
                self.assertRegex(out, r"slotshare.ini:\d+: .*save it as UTF-8")
            self.assertEqual(path.read_bytes(), good.encode(encoding))
        path.write_bytes(good.encode())
        self.add(second, invitation)
        self.assertIn(b"; caf\xe9\r\n", path.read_bytes())


class Parsers(unittest.TestCase):
    def test_mutated_input(self):
        """Each parser returns or refuses, and no file name from the network leaves its directory."""
        text = "[node]\nname = a\n[cluster]\nmember a = tls+tcp://a:1\n[global]\nx = 1\n"

        def name_a_file(name):
            answer = {"files": [{"name": name.encode(errors="surrogateescape").hex(), "text": ""}]}
            self.assertFalse([name for name in files_of(json.dumps(answer)) if "/" in name or name.startswith(".")])

        def edit(text):
            files = {"": text}
            self.assertEqual(config.get(config.put(config.without_section(files, "node"), "node", {"name": "b"}), "node", "name"), "b")
            config.limits(config.with_members(files, {"member b": "tls+tcp://b:1"}))

        chance = random.Random(1)
        for seed, parser in ((protocol.make_token("ab" * 32, "a" * 32), protocol.read_token), (text, edit), ("b.ini", name_a_file),
                             ('{"files": [{"name": "", "text": "61"}]}', files_of),
                             ("[::1]:7947", lambda text: protocol.split_address(text, 1))):
            for _ in range(300 if parser is edit else 2000):  # an edit starts processes
                letters = list(seed)
                for _ in range(chance.randint(1, 3)):
                    at = chance.randrange(len(letters))
                    letters[at:at + chance.randint(0, 2)] = chance.choice("./:[]\n\0=;9a \udcffé") * chance.randint(0, 2)
                try:
                    parser("".join(letters))
                except base.Failure:
                    pass


class Drain(unittest.TestCase):
    def test_join_accepts_what_the_check_of_exim_accepts(self):
        host = mock.Mock(path="usual", files=lambda: {"": ""})
        host.drain_for_server = lambda: Host.drain_for_server(host)
        for drain, answer, warning in ((599, (0, "600 900"), "Pigeon needs at least 600"), (600, (0, "600 900"), "^$"),
                                       (30, (69, "no adapters"), "^$")):
            with (mock.patch.multiple("enrollment.host", CONFIGS=["usual"], call=mock.Mock(return_value=answer),
                                      adapters=lambda: {"pigeon": {"name": "Pigeon"}}),
                  contextlib.redirect_stderr(io.StringIO()) as errors):
                join.warn_of_shorter_drain(host, {"files": {"": f"[cluster]\ndrain = {drain}\n"}})
            self.assertRegex(errors.getvalue(), warning)


if __name__ == "__main__":
    unittest.main(verbosity=2)
