#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""The commands agree on whether a relay carries paused or limited mail off."""
import json
import os
import shutil
import subprocess
import unittest
from pathlib import Path

from kit import route_programs
from kit.holder_report import reporting
from kit.paths import BUILD, COMMAND_MODULES
from kit.support import FULL, SLOTSHARE, eventually, serve_dns
from test_pause import PauseCase

RELAY = "smtp.relay.example"
PARTNER = '[limit "partner"]\ndomains = partner.example\nconnections = 3\n'
HANGS = "exec sleep 600"


@route_programs.needs_adapters
class RoutesCase(PauseCase):
    def program(self, name, script):
        os.chmod(self.write(name, f'#!/bin/sh\necho {name} >>"{self.path("runs")}"\n{script}\n'), 0o755)

    def begin_with(self, server, **settings):
        self.begin()
        self.environment |= {"PATH": f"{self.folder}:{os.environ['PATH']}", "MAIL_CONFIG": self.folder, **settings}
        self.program("postconf", route_programs.POSTCONF)
        self.program("postmap", route_programs.postmap({}))
        self.dns = serve_dns({"mx": {"far.example": ["mx.far.example"], "gmail.com": ["mx.google.com"]}}, self.addCleanup)
        report = reporting(self.path("slotshare"), server=server)
        report.__enter__()
        self.addCleanup(report.__exit__, None, None, None)

    def causes(self, command="status", pause="--to far.example"):
        pauses = json.loads(self.call(SLOTSHARE, *command.split(), "--json")[1])["pauses"]
        return [gap["cause"] for one in pauses if one["pause"] == pause for gap in one["gaps"]]

    def all_say(self, is_held, name="far.example", domain="far.example"):
        self.assertEqual("NOT paused" in self.type(f"pause --to {name}", 0 if is_held else FULL), not is_held)
        for command in "status", "override list", "resume":
            verdict = "PAUSED" if is_held else "NOT paused on this host"
            self.assertIn(f"{verdict}: --to {name},", self.type(command))
        for command in "status", "override list":
            self.assertEqual(self.causes(command, f"--to {name}"), [] if is_held else ["relay"])
        for command in "status --json", f"explain --server {self.dns} {domain}":
            text = self.call(SLOTSHARE, *command.split())[1]
            self.assertEqual("PAUSED" in text, is_held, text)


class Postfix(RoutesCase):
    def setUp(self):
        super().setUp()
        self.begin_with("Postfix", relayhost=f"[{RELAY}]:587", default_transport="smtp")

    def table(self, entries, name="hash:/map"):
        self.environment["transport_maps"] = name
        self.program("postmap", route_programs.postmap(entries))

    def test_a_relay_hides_a_domain_until_it_is_paused_itself(self):
        self.all_say(is_held=False)
        self.assertNotIn("PAUSED", self.type("explain --sender bob"))
        self.follow(self.type("status"), "pause --to")
        self.assertIn("some mail is PAUSED", self.type("explain --sender bob"))
        self.all_say(is_held=True)
        self.assertIn("NOT paused on this host: --to far.example", self.type(f"resume --to {RELAY}"))

    def test_a_relay_hides_a_domain_from_a_stop(self):
        self.type("override set 0 --domain far.example --for 1h")
        self.assertRegex(self.type("status"), "^Stopped by an override, unless a relay takes it")
        self.environment["relayhost"] = ""
        self.assertRegex(self.type("status"), "^STOPPED by an override")

    def test_a_stop_is_warned_of_a_route(self):
        self.environment["relayhost"] = ""
        self.assertNotIn("relay", self.type("override set 0 --domain far.example --for 1h"))
        self.table({"far.example": "smtp:[own.example]"})
        self.assertIn("a relay can take mail past", self.type("override set 0 --domain far.example --for 2h"))

    def test_the_relay_of_one_address_hides_its_domain(self):
        self.environment["relayhost"] = ""
        self.table({"vip@far.example": "smtp:[own.example]", "vip@near.example": "smtp:[other.example]"})
        gap = r"sends the mail for vip@far.example through own.example\..* pause --to own.example"
        self.assertRegex(" ".join(self.type("pause --to far.example", FULL).split()), gap)
        self.assertRegex(self.explanation(), f"mail is PAUSED.* some of its mail is NOT paused.*{gap}")
        self.type("pause --to own.example")
        self.type("pause --to far.example")
        self.assertNotIn("NOT paused", self.explanation())

    def test_a_pattern_means_a_domain_with_its_own_relay(self):
        self.environment["relayhost"] = ""
        self.table({"sub.far.example": "smtp:[own.example]"})
        self.assertIn("the mail for sub.far.example through own.example", " ".join(self.type("pause --to *.far.example", FULL).split()))
        self.type("pause --to *.near.example")
        self.type("pause --to own.example")
        self.type("pause --to *.far.example")

    def test_a_rule_spells_out_a_domain_of_a_paused_pattern(self):
        self.environment |= {"relayhost": "", "transport_maps": f"regexp:{self.path('rules')}"}
        for pattern in r"/@b\.far\.example$/", r"/^.*@(a|b)\.far\.example$/", r"/@(a\.example|b\.far\.example)$/":
            self.write("rules", f"{pattern} smtp:[own.example]\n")
            self.assertIn("far.example through own.example", " ".join(self.type("pause --to *.far.example", FULL).split()))

    def test_a_domain_that_is_its_own_next_hop_is_no_relay(self):
        self.environment["relayhost"] = ""
        self.table({"vip@far.example": "smtp:far.example", "far.example": "smtp:[own.example]"})
        self.assertIn("pause --to own.example", self.type("pause --to far.example", FULL))

    def explanation(self):
        return " ".join(self.call(SLOTSHARE, "explain", "--server", self.dns, "far.example")[1].split())

    def test_a_pattern_for_some_addresses_leaves_a_doubt_until_its_relay_is_paused(self):
        self.environment["relayhost"] = ""
        self.table({}, "pcre:" + self.write("rules", "/^vip@far\\.example$/ smtp:[own.example]\n"))
        self.assertIn("may send the mail for addresses that match /^vip@far", " ".join(self.type("pause --to far.example", FULL).split()))
        self.assertIn("PERHAPS paused", self.explanation())
        self.type("pause --to near.example")
        self.type("pause --to own.example")
        self.type("pause --to far.example")

    def test_which_patterns_leave_a_doubt(self):
        relay = "smtp:[own.example]"
        doubtful = (f"/^vip@/ {relay}", f"/^vip/ {relay}", f"|^(a\\|b)-.*@FAR\\.|i {relay}",
                    f"/^(ann@near\\.example|bob@far\\.example)$/ {relay}",
                    f"if /^vip@/\n/far/\n# why\n  {relay}\nendif", f"if /@near/\nendif\n/^vip@/ {relay}", f"!/^[a-m].*@/ {relay}",
                    f"/^vip@[[:alpha:]]+\\.example/ {relay}", "/^vip@(.*)/ smtp:[mail.$1]", "/^vip@/ slow:mailhub",
                    f"/\\+bulk/ {relay}", f"/^(.*@near\\.example|bob@far\\.example)$/ {relay}", f"/^vip.*[@.]far\\.example$/ {relay}",
                    f"/^vip@([a-z]+\\.?)+\\.corp$/ {relay}", f"/@near\\.example|^vip@/ {relay}")
        harmless = (f"/^vip@near\\.example$/ {relay}", f"/^(ann@near\\.example|bob@near\\.example)$/ {relay}", f"# /^vip@/ {relay}",
                    f"/@(gmail|yahoo)\\.com$/ {relay}", f"/^[^@]+@near/ {relay}", f"/gmail\\.com/ {relay}", f"/^.*\\.ru$/ {relay}",
                    f"/@far\\./ smtp:\n/^(.*)@(.*)$/ {relay}", f"if /@near/\n/^vip@/ {relay}\nendif", "/^vip@far/ slow:",
                    "/^list@far/ lmtp:[127.0.0.1]:8024", "/^noreply@/ discard:no. Thanks", f"/^gmail\\.com$/ {relay}",
                    f"/yahoo(\\.[a-z]{{2,3}}){{1,2}}$/ {relay}")
        self.environment |= {"relayhost": "", "transport_maps": f"regexp:{self.path('rules')}"}
        for rules in *doubtful, *harmless:
            with self.subTest(rules):
                self.write("rules", rules + "\n")
                self.type("pause --to far.example", FULL if rules in doubtful else 0)
        self.environment["transport_maps"] = f"regexp:{{ {{/^a@near/ smtp:}}, {{ /^vip@/ {relay} }} }}"
        self.type("pause --to far.example", FULL)

    def test_a_pattern_gives_a_sender_a_relay(self):
        rules = self.write("rules", "/@shop/ [own.example]:587\n/./ DUNNO\n")
        self.environment |= {"relayhost": "", "sender_dependent_relayhost_maps": f"regexp:{rules}"}
        self.assertIn("pause --to own.example", self.type("pause --to far.example", FULL))

    def test_a_relay_hides_a_provider(self):
        self.all_say(False, "google", "gmail.com")

    def test_a_pause_of_all_mail_holds_the_relay(self):
        self.type("pause --all-mail")
        self.all_say(is_held=True)

    def test_tables_choose_the_route(self):
        for entries, is_held in (({"far.example": "smtp:"}, True), ({".example": "smtp:"}, True), ({"*": "smtp:"}, True),
                                 ({"near.example": "smtp:"}, False), ({"far.example": ":", "*": "smtp:"}, False),
                                 ({"far.example": "smtp:[other.example]"}, False)):
            with self.subTest(entries):
                self.table(entries)
                self.all_say(is_held)

    def test_a_class_of_domains_has_its_own_transport(self):
        self.environment |= {"relayhost": "", "parent_domain_matches_subdomains": "relay_domains"}
        self.program("postmap", route_programs.postmap({"far.example": "OK"}))
        for name, value, is_held in (("relay_domains", "near.example, far.example", False), ("relay_domains", "example", False),
                                     ("relay_domains", "!far.example example", True), ("relay_domains", "proxy:mysql:/own.cf", False),
                                     ("relay_domains", self.write("own", "# far\nFar.Example\n"), False),
                                     ("virtual_mailbox_domains", "far.example", False), ("virtual_mailbox_domains", "example", True)):
            with self.subTest(name=name, value=value):
                self.environment |= {"relay_domains": "", name: value, name.partition("_")[0] + "_transport": f"relay:[{RELAY}]"}
                self.type("pause --to far.example", 0 if is_held else FULL)
        self.environment["relay_domains"] = "far.example"
        self.all_say(is_held=False)

    def test_transport_maps_precede_the_class(self):
        self.environment |= {"relay_domains": "far.example", "relay_transport": f"relay:[{RELAY}]"}
        self.table({"far.example": "smtp:"})
        self.all_say(is_held=True)

    def test_each_relay_of_a_route_must_be_paused(self):
        self.environment |= {"relayhost": f"[{RELAY}], [second.example]", "sender_dependent_relayhost_maps": "hash:/senders"}
        self.program("postmap", route_programs.postmap({"@shop.example": "[third.example]:587", "bob@shop.example": "DUNNO"}))
        for relay in RELAY, "second.example", "third.example":
            self.assertIn(f"pause --to {relay}", self.type("pause --to far.example", FULL))
            self.type(f"pause --to {relay}")
        self.type("pause --to far.example")

    def test_a_route_that_is_unknown_is_no_pause(self):
        self.environment |= {"relayhost": "", "transport_maps": "mysql:/routes.cf"}
        for program, reason in ("postmap", "mysql:/routes.cf cannot be read"), ("postconf", "postconf fails"):
            self.program(program, "exit 1")
            self.assertIn(reason, " ".join(self.type("pause --to far.example", FULL).split()))
            self.assertEqual(self.causes(), ["no-answer"])
            for command in "status", "override list", f"explain --server {self.dns} far.example":
                text = self.call(SLOTSHARE, *command.split())[1]
                self.assertIn("PERHAPS paused on this host", text)
                self.assertNotIn("PAUSED", text)

    def test_a_next_hop_needs_no_dot(self):
        self.environment["relayhost"] = ""
        for entry, cause in ("smtp:mailhub", "relay"), ("relay:localhost:10025", "relay"), ("slow:mailhub", "no-answer"):
            self.table({"far.example": entry})
            self.type("pause --to far.example", FULL)
            self.assertEqual(self.causes(), [cause], entry)

    def test_a_pattern_gets_only_the_whole_address(self):
        self.table({"far.example": "smtp:"}, "regexp:/map")
        self.all_say(is_held=False)

    def test_patterns_are_not_listed(self):
        """postmap would fail, and only after a second."""
        self.table({}, "regexp:/map")
        self.assertEqual(self.defeated(PARTNER), "")
        self.assertEqual(Path(self.path("runs")).read_text().count("postmap"), 2, "the usual route, and the large providers")

    def test_the_relay_of_other_mail_can_be_paused(self):
        self.table({"near.example": "smtp:[other.example]"})
        self.type("pause --to other.example")
        self.assertEqual(self.causes(pause="--to other.example"), [])

    def test_another_instance_is_no_relay(self):
        self.environment |= {"relayhost": "[127.0.0.1]:26", "multi_instance_directories": "/etc/postfix-out"}
        self.all_say(is_held=True)

    def test_many_pauses_take_no_more_programs_than_one(self):
        self.table({"near.example": "smtp:"})
        runs = []
        for domains in ["far.example"], [f"d{number}.example" for number in range(19)]:
            for domain in domains:
                self.type(f"pause --to {domain}", FULL)
            self.write("runs", "")
            text = self.type("status")
            runs.append(Path(self.path("runs")).read_text())
        self.assertEqual(runs[0], runs[1])
        self.assertEqual((text.count("NOT paused"), text.count(f"pause --to {RELAY}")), (20, 1))

    def test_a_table_that_hangs_is_asked_once_and_named(self):
        self.type("pause --to far.example", FULL)
        self.environment["transport_maps"] = "mysql:/first, mysql:/second"
        self.program("postmap", HANGS)
        self.write("runs", "")
        self.assertRegex(self.type("status"), r"(?s)Postfix may send this mail through a relay.*Postfix has not answered within 5 s")
        self.assertEqual(Path(self.path("runs")).read_text().count("postmap"), 1)
        self.assertEqual(self.causes(), ["no-answer"])

    def defeated(self, limits):
        """Return the problems of `slotshare postfix check`."""
        script = ("import sys, postfix_gaps, postfix_senders, mailserver\n"
                  "setup = postfix_senders.Setup(lambda *words: mailserver.must('postconf', *words) if words[1:] else '', '')\n"
                  "print(*postfix_gaps.limits_behind_relay(sys.argv[1], setup), sep='\\n', end='')")
        status, text, errors = self.call("env", f"PYTHONPATH={COMMAND_MODULES}", "python3", "-Bc", script, self.config(limits))
        self.assertEqual(status, 0, errors)
        return text

    def test_a_domain_has_its_route_in_any_spelling(self):
        self.table({"far.example": "smtp:[own.example]"})
        for name in "far.example.", "FAR.example", "@far.example":
            self.assertIn("through own.example", self.type(f"explain --server {self.dns} {name}"))

    def test_only_a_limit_that_certainly_misses_all_mail_fails_the_check(self):
        self.assertEqual(self.defeated(PARTNER + "message_rate = 3/h\n").count('does not obey [limit "partner"]'), 1)
        by_host = PARTNER.replace("domains = ", "hosts = mx.")
        for entries, limits, is_defeated in (({"near.example": "smtp:"}, PARTNER, True), ({"bob@partner.example": "smtp:"}, PARTNER, False),
                                             ({"partner.example": "smtp:"}, by_host, False), ({".example": "smtp:"}, PARTNER, False),
                                             ({}, PARTNER + "bindings = app\n", False)):
            with self.subTest(entries=entries, limits=limits):
                self.table(entries)
                self.assertEqual(bool(self.defeated(limits)), is_defeated)
        self.environment["smtp_fallback_relay"] = "[a.example], [mx.partner.example]:587"
        self.assertEqual(self.defeated(by_host), "")
        self.program("postmap", "exit 1")
        self.assertEqual(self.defeated(PARTNER), "")


class Exim(RoutesCase):
    def setUp(self):
        super().setUp()
        self.begin_with("Exim")

    def test_a_router_of_the_operator_hides_a_provider(self):
        self.program("exim4", route_programs.exim("manualroute", RELAY))
        self.all_say(False, "google", "gmail.com")
        self.assertIn(f"Exim sends mail through {RELAY}.", self.type(f"check {self.path('test.ini')}"))

    def test_a_relay_that_cannot_be_resolved_is_no_pause(self):
        self.program("exim4", f"""case $1 in
            -bP) printf 'own router:\\ndriver = manualroute\\nroute_list = * {RELAY}\\n';;
            -bt) echo "$2 cannot be resolved at this time"; exit 1;;
            esac""")
        self.assertIn("cannot route it now", " ".join(self.type("pause --to *.far.example", FULL).split()))

    def test_an_mx_host_is_no_relay(self):
        self.program("exim4", route_programs.exim("dnslookup", "mx.far.example"))
        self.all_say(True, "google", "gmail.com")


class Haraka(RoutesCase):
    def setUp(self):
        super().setUp()
        self.begin_with("Haraka")
        self.program("haraka", "read line")
        for name in "config", "plugins":
            os.mkdir(self.path(name))
        self.write("config/plugins", "site\nqueue/smtp_forward\n")
        self.start(self.path("haraka"), "-c", self.folder, stdin=subprocess.PIPE)
        eventually("it runs", lambda: os.path.exists(self.path("runs")))

    def test_a_plugin_can_hide_an_mx_host(self):
        self.type("pause --to *.far.example")
        self.write("plugins/site.js", "exports.hook_get_mx = next => next(OK, 'smtp.relay.example');")
        self.assertIn("its plugin site has the hook get_mx", self.type("pause --to *.far.example", FULL))

    def test_a_forwarder_hides_an_mx_host_but_not_itself(self):
        self.write("config/smtp_forward.ini", f"host={RELAY}\nenable_outbound=true\n")
        self.assertIn(f"it forwards mail to {RELAY}", self.type("pause --to *.far.example", FULL))
        self.type(f"pause --to {RELAY}")

    def test_each_way_to_forward_hides_an_mx_host(self):
        for plugin, settings in (("smtp_forward", f"enable_outbound=true\nforwarding_host_pool={RELAY}:25, z.example:25"),
                                 ("smtp_forward", f"[shop.example]\nhost={RELAY}\nenable_outbound=true"), ("smtp_bridge", f"host={RELAY}")):
            self.write("config/plugins", f"queue/{plugin}\n")
            self.write(f"config/{plugin}.ini", settings)
            self.assertIn(f"it forwards mail to {RELAY}", self.type("pause --to *.far.example", FULL))


class NewAdapter(RoutesCase):
    """A copy of the command has no other adapter."""

    def setUp(self):
        super().setUp()
        self.begin_with("Pigeon")
        os.makedirs(self.path("share/slotshare/adapters"))
        os.mkdir(self.path("bin"))
        self.command = shutil.copy(SLOTSHARE, self.path("bin"))
        self.environment["LD_LIBRARY_PATH"] = f"{BUILD}/lib"
        self.write("share/slotshare/adapters/pigeon.json", '{"name": "Pigeon", "command": "pigeon", "programs": ["sh"], "routes": "loft"}')
        self.program("share/slotshare/loft",
                     """echo '{"routes": [{"relays": [{"name": "Loft.example", "is_host": true}], "is_certain": true}]}'""")

    def in_usual_place(self, *words):
        """Only the segments there are those of the mail servers."""
        prefix = ("unshare", "--map-current-user", "--keep-caps", "--mount", "sh", "-c",
                  'mount -t tmpfs run /run && mkdir /run/slotshare && mount --bind "$SLOTSHARE_DIR" /run/slotshare && '
                  'unset SLOTSHARE_DIR && exec "$@"', "sh")
        if self.call(*prefix, "true")[0] != 0:
            self.skipTest("no user namespaces")
        return self.call(*prefix, self.command, *words)

    def test_its_description_is_enough(self):
        self.assertIn("Pigeon sends it through loft.example", self.call(self.command, "explain", "far.example")[1])
        self.assertIn("NOT paused: Pigeon sends this mail through loft.example", self.call(self.command, "pause", "--to", "far.example")[1])
        self.program("bin/slotshare-pigeon", 'echo "coo $1"')
        self.assertEqual(self.call(self.command, "pigeon", "on")[:2], (0, "coo on\n"))

    def test_its_problems_and_its_routes_share_one_time_limit(self):
        self.call(self.command, "pause", "--to", "far.example")
        self.program("bin/slotshare-pigeon", f"echo; {HANGS}")
        self.write("runs", "")
        status, text, _ = self.in_usual_place("status", "--check", "--json")
        self.assertNotEqual(status, 0)
        self.assertIn("slotshare pigeon check", [entry["command"] for entry in json.loads(text)["trouble"]])
        self.assertEqual(Path(self.path("runs")).read_text(), "bin/slotshare-pigeon\n")

    @unittest.skipUnless(os.geteuid() == 0, "an adapter may refuse other users")
    def test_a_check_that_fails_is_no_ok(self):
        for script, is_ok in ("echo '[]'", True), ("exit 1", False):
            self.program("bin/slotshare-pigeon", script)
            self.assertEqual("the check of Pigeon has failed" not in self.in_usual_place("status", "--json")[1], is_ok)

    def test_reload_tells_it_the_limits(self):
        self.program("bin/slotshare-pigeon", f'cat >"{self.path("question")}"')
        self.in_usual_place("reload", "--config", self.config(PARTNER + "recipient_rate = 7/min\n"))
        limits = json.loads(Path(self.path("question")).read_text())["limits"]
        self.assertEqual([limit["limit"] for limit in limits if limit["recipients"]], [7])


if __name__ == "__main__":
    unittest.main()
