#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick
"""Which limits `slotshare postfix|exim|haraka check` names because they cannot apply, and which it leaves alone.
same_mail/advice_steps.py asks the real mail servers."""
import contextlib
import importlib.machinery
import io
import os
import re
import sys
import unittest
import unittest.mock
from pathlib import Path

from kit.paths import COMMAND_MODULES, import_product_from
from kit.support import SLOTSHARE, Case

import_product_from(COMMAND_MODULES)
import exim_gaps  # noqa: E402
import haraka_gaps  # noqa: E402
import limit_gaps  # noqa: E402
import mailserver  # noqa: E402
import postfix_gaps  # noqa: E402
import postfix_senders  # noqa: E402

SOURCE = Path(os.environ["SLOTSHARE_SOURCE"])
RECIPES = (SOURCE / "docs/recipes.md").read_text()
CLUSTER = "[cluster]\ntls = off\nreplicate = outbound_domains\nmember a = tcp://127.0.0.1:1\n[node]\nname = a\n"
TABLE = {"transport_maps": "hash:/missing"}
QUIET = "^$"


def limit(*lines):
    return "\n".join(['[limit "x"]', *lines, "message_rate = 10/h\n"])


def shipped_limits():
    """Yield each configuration that the guides show for any mail server."""
    for page in RECIPES, (SOURCE / "README.md").read_text():
        yield from re.findall(r"(?s)```ini\n(.*?)```", page)
    for name in "providers", "slotshare":
        yield (SOURCE / f"conf/{name}.ini.example").read_text()


class GapCase(Case):
    def setUp(self):
        super().setUp()
        self.enterContext(unittest.mock.patch.dict(os.environ, PATH=f"{os.path.dirname(SLOTSHARE)}:{os.environ['PATH']}"))

    def warnings(self, text, gaps_of):
        self.assertIsNotNone(limit_gaps.load(self.config(text)), text)
        with contextlib.redirect_stderr(io.StringIO()) as errors:
            limit_gaps.warn(self.config(text), gaps_of)
        return " ".join(errors.getvalue().split())

    def expect(self, *rows):
        for text, setup, pattern in rows:
            with self.subTest(text=text, setup=setup):
                self.assertRegex(self.said(text, **setup), pattern)

    def expect_quiet_guides(self, with_bindings):
        """A recipe that names bindings says how to give them to mail."""
        for text in shipped_limits():
            self.expect((text, with_bindings if "bindings =" in text else {}, QUIET))

    def use_providers(self):
        self.assertEqual(self.call(SLOTSHARE, "providers", "on", "--config", self.config(""))[0], 0)


def postfix(transports="", settings="", **parameters):
    names = ["smtp", "relay", *transports.split()]
    answers = {"-Mx": "".join(f"{name} unix - - y - - smtp\n" for name in names) + "smtp inet n - y - - smtpd\nlmtp unix - - y - - lmtp",
               "-nx": "".join(f"{name} = {value}\n" for name, value in parameters.items()), **parameters}
    return postfix_senders.Setup(lambda *words: answers.get(words[-1], ""), settings)


class PostfixTest(GapCase):
    def said(self, text, **setup):
        return self.warnings(text, lambda limits: postfix_gaps.gaps(limits, [postfix(**setup)]))

    def test_each_place_of_a_binding(self):
        for text in (limit("bindings = smtp bulk"), limit("bindings = bulk*"), limit("first = bulk"), "[defaults]\nfirst = smtp bulk\n",
                     '[binding "bulk"]\nconnections = 0\n', '[binding "bulk" domain "a.example"]\nmessage_rate = 1/s\n',
                     '[binding "bulk" host "mx.a.example"]\nconnections = 1\nenforce = no\n',
                     '[limit "x"]\nbindings = bulk\nhours = Mon UTC\n',
                     limit("count_per = address") + "[node]\nsource_address = 203.0.113.8 for 10.0.0.5 bulk\n"):
            self.expect((text, {}, r"^warning: no mail of Postfix has these bindings, [^[]*\[[^]]*]: bulk\*? A binding is"),
                        (text, {"transports": "bulk"}, "^warning: Postfix routes no mail to these transports"),
                        (text, {"transports": "bulk", **TABLE}, QUIET))

    def test_which_bindings_mail_has(self):
        bulk = limit("bindings = bulk")
        self.expect((bulk, {"transports": "Bulk", **TABLE}, "'bulk/unix=bulk unix"),
                    (bulk, {"transports": "bulk", "default_transport": "bulk:[relay.example]"}, QUIET),
                    (bulk, {"transports": "bulk", "header_checks": "pcre:/filters"}, QUIET),
                    (bulk, {"transports": "bulk", "smtpd_relay_restrictions": "permit_mynetworks"}, "routes no mail"),
                    (bulk, {"settings": "binding=bulk"}, QUIET),
                    (limit("bindings = smtp"), {"settings": "binding=bulk"}, "All its mail has the binding bulk"),
                    (limit("bindings = lmtp"), TABLE, "has these bindings"),
                    (limit("bindings = relay"), {"relayhost": "[relay.example]"}, "routes no mail"),
                    (limit("bindings = relay"), {"relay_domains": "own.example"}, QUIET),
                    ('[binding "bulk"]\nconnections = -1\n', {}, QUIET))

    def test_a_table_that_can_be_read_must_name_the_transport(self):
        bulk, unrouted = limit("bindings = bulk"), "routes no mail"
        os.chmod(self.write("postmap", '#!/bin/sh\nprintf "${2#*:}" | tr =+ "\\t "\n'), 0o755)
        os.environ["PATH"] = f"{self.folder}:{os.environ['PATH']}"
        patterns = {"filter": "/^List-Id:/ FILTER bulk:\n", "other": "# FILTER bulk:\n/^Received:/ IGNORE\n",
                    "any": "/^X: (.*)/ FILTER $1:\n"}
        for name, table, pattern in (
                ("sender_dependent_default_transport_maps", "hash:@a.example=other:", unrouted),
                ("sender_dependent_default_transport_maps", "hash:bulk=other:", unrouted),
                ("sender_dependent_default_transport_maps", "hash:@a.example=other:, hash:@b.example=bulk:[relay.example]", QUIET),
                ("transport_maps", "hash:a.example=bulk", QUIET),
                ("transport_maps", "hash:a.example=other: mysql:/routes.cf", QUIET),
                ("smtpd_sender_restrictions", "check_sender_access hash:a.example=FILTER+bulk:", QUIET),
                ("smtpd_sender_restrictions", "check_policy_service unix:private/policy", QUIET),
                *(("header_checks", "pcre:" + self.write(key, text), unrouted if key == "other" else QUIET)
                  for key, text in patterns.items())):
            self.expect((bulk, {"transports": "bulk other", name: table}, pattern))

    def test_another_instance_or_host_can_have_the_binding(self):
        setups = [postfix(), postfix("bulk", default_transport="bulk")]
        self.assertEqual(self.warnings(limit("bindings = bulk"), lambda limits: postfix_gaps.gaps(limits, setups)), "")
        self.assertRegex(self.said(CLUSTER + limit("bindings = bulk")), "^advice: on this host, .* if another host of the cluster")

    def test_each_instance_is_asked_for_its_own_defaults(self):
        def postconf(_, *words):
            instance = words[1] if words[0] == "-c" else os.environ.get("MAIL_CONFIG")
            own = {"relay_domains": "own.example"} if instance == "/second" else {}
            return postfix(config_directory="/first", multi_instance_directories="/second", **own).postconf(*words)

        self.enterContext(unittest.mock.patch("mailserver.must", postconf))
        self.enterContext(unittest.mock.patch("sys.stderr", io.StringIO()))
        command = importlib.machinery.SourceFileLoader("postfix", f"{SLOTSHARE}-postfix").load_module()
        command.warn_of_gaps("config=" + self.config(limit("bindings = relay bulk")))
        self.assertIn(": bulk\n", sys.stderr.getvalue())
        self.assertNotIn("routes no mail", sys.stderr.getvalue())

    def test_each_binding_of_a_large_file_is_named(self):
        said = self.said("".join(f'[binding "b{n % 50}" domain "d{n}.example"]\nconnections = 1\n' for n in range(500)))
        self.assertEqual(len(set(re.findall(r"]: (b\d+)", said))), 50)
        self.assertIn("and 447 more", said)

    def test_transports_that_count_as_one(self):
        each, two = limit("hosts = smtp.relay.example", "count_per = binding"), {"transports": "a b", **TABLE}
        own = '[limit "own"]\nbindings = a\nconnections = 1\n'
        self.expect((each, two, r": smtp \+ a \+ b For a count"),
                    (CLUSTER + each, two, "^warning: under count_per"),
                    ('[domain "a.example"]\ncount_per = binding\nconnections = 1\n', two, r": smtp \+ a \+ b "),
                    (each + own, two, r": smtp \+ b "),
                    (each + own + "domains = other.example\n", two, r": smtp \+ a \+ b "),
                    (each + "first = b\n", two, r": smtp \+ a For"),
                    (each, {**two, "a/unix/smtp_bind_address": "192.0.2.1"}, r": smtp \+ b "),
                    (each + "bindings = a b\n", two, QUIET),
                    (each + "bindings = a b\n", {**two, **{f"{n}/unix/smtp_bind_address": "192.0.2.1" for n in "ab"}}, r": a \+ b "),
                    (each, TABLE, QUIET),
                    (each, {"transports": "scan", "content_filter": "scan:[127.0.0.1]:10024"}, QUIET),
                    (each.replace("= binding", "= address"), two, QUIET),
                    (each.replace("= binding", "= sender"), two, QUIET))

    def test_logins(self):
        bob = limit("senders = bob@shop.example")
        self.expect((bob, {}, ": bob@shop.example For mail that"),
                    ("[defaults]\nfirst = sender:bob\n", {}, "no client logs in"),
                    (bob, {"smtp/inet/smtpd_sasl_auth_enable": "yes"}, QUIET),
                    (bob, {"settings": "trust=192.0.2.1"}, QUIET),
                    (limit("senders = *@shop.example from:a@b.example uid:root !bob"), {}, QUIET))

    def test_a_domain_with_another_next_hop(self):
        for route, pattern in ("smtp:[mx.a.example]:25", "a.example goes to mx.a.example"), ("relay:", QUIET), ("smtp:a.example", QUIET):
            with unittest.mock.patch("postfix_inward.route_of", return_value=route):
                self.expect((limit("domains = a.example"), TABLE, pattern), (limit("domains = a.example *.a.example"), TABLE, QUIET))

    def test_the_guides(self):
        transports = re.findall(r"(?m)^    (\S+) +unix ", RECIPES) + re.findall(r"such as `(news-\w+)`|binding]\S+ `(new-ip)`", RECIPES)
        self.expect_quiet_guides({"transports": " ".join(map("".join, transports)), "sender_dependent_default_transport_maps": "hash:/a"})


DIRECT = {"driver": "dnslookup", "transport": "remote_smtp"}
SMARTHOST = {"driver": "manualroute", "transport": "remote_smtp_smarthost", "route_list": "* smtp.relay.example::587 byname"}
HUBS = {"driver": "manualroute", "transport": "remote_smtp", "route_data": "${lookup{$domain}partial-lsearch{/missing}}"}


class EximTest(GapCase):
    def setUp(self):
        super().setUp()
        self.command = importlib.machinery.SourceFileLoader("exim", f"{SLOTSHARE}-exim").load_module()
        self.enterContext(unittest.mock.patch("socket.getaddrinfo", lambda name, *_, **__: [(0, 0, 0, name.replace("smtp.", "pool."))]))

    def said(self, text, routers=(HUBS, DIRECT), interface="", login="", server="", driver="plaintext", **macros):
        transports = {"remote_smtp": {}, "remote_smtp_smarthost": {}, "bulk": {"interface": interface}}
        setup = exim_gaps.Setup({f"SLOTSHARE_{name}": value for name, value in macros.items()}, dict(enumerate(routers)), transports,
                                {"plain": {"driver": driver, "public_name": "PLAIN", "server_set_id": login, "server_condition": server}},
                                self.command.named_hosts)
        return self.warnings(text, lambda limits: exim_gaps.gaps(limits, setup))

    def test_bindings(self):
        bulk, each, routers = limit("bindings = bulk"), limit("count_per = binding"), (DIRECT, DIRECT | {"transport": "bulk"})
        self.expect((bulk, {"routers": routers}, ": bulk Its mail has the binding exim. "),
                    (bulk, {"BINDING": "bulk"}, QUIET),
                    (bulk, {"BINDING": "$transport_name"}, "has the binding remote_smtp. "),
                    (bulk, {"BINDING": "$transport_name", "routers": routers}, QUIET),
                    (bulk, {"BINDING": "${if eq{$sender_address}{a}{news}{exim}}"}, "has the binding news or exim. "),
                    (bulk, {"BINDING": "${if eq {${lc:$h_a:}} {a} {news} {exim}}"}, "has the binding news or exim. "),
                    (bulk, {"BINDING": "${if def:a{news}{exim}}"}, "has the binding news or exim. "),
                    (bulk, {"BINDING": "${if eq{$sender_address}{n@shop.example}{news}}"}, QUIET),
                    (bulk, {"BINDING": "${if def:a{b}}${lookup{$domain}dbm{/a}{ulk}{ig}}"}, QUIET),
                    (bulk, {"BINDING": "${if def:a{b}{${if def:c{d}{e}}}}"}, QUIET),
                    (bulk, {"BINDING": "${lookup{$sender_address}dbm{/a}{b}{c}}"}, QUIET),
                    (each, {"routers": routers}, r": bulk \+ remote_smtp "),
                    (each, {"routers": (HUBS, SMARTHOST)}, QUIET))

    def test_source_addresses(self):
        self.use_providers()
        several = {"routers": (DIRECT, DIRECT | {"transport": "bulk"}), "interface": "192.0.2.1"}
        table = self.write("addresses", "a.example: <; 192.0.2.1 ; 2001:db8::1\n")
        lookup = f"${{lookup{{$domain}}lsearch{{{table}}}}}"
        chosen = "${listextract{1}{192.0.2.1 : 192.0.2.2}}", f"${{listextract{{1}}{{{lookup}}}}}"
        self.expect(("", several, "^warning: Exim does not tell which interface .* more Set the macro"),
                    ("", {"interface": "192.0.2.1"}, QUIET),
                    ("[node]\nsource_address = 192.0.2.1 for bulk\n", {**several, "BINDING": "$transport_name"}, QUIET))
        for source in "192.0.2.1", "<, 192.0.2.1", "${if def:a{<; 2001:db8::1}{192.0.2.1}}", "2001::db8::::1", *chosen:
            self.expect(("", {**several, "SETTINGS": f"source={source} wait=5"}, QUIET))
        for source in "192.0.2.1 : 192.0.2.2 wait=$acl_m0", "<,2001:db8::1,192.0.2.1", lookup, f"{lookup} wait=5":
            self.expect(("", {**several, "SETTINGS": f"source={source}"}, "can yield a list of several addresses"))

    def test_logins(self):
        self.expect((limit("senders = bob"), {}, "no client logs in to Exim"), (limit("senders = bob"), {"login": "$auth2"}, QUIET))

    def test_logins_without_a_name(self):
        each = limit("count_per = sender")
        self.expect((each, {"server": "yes"}, r"the authenticator plain, .* count_per = sender Set server_set_id = \$auth2 in plain"),
                    (limit("senders = *@shop.example"), {"server": "yes"}, "server_set_id"),
                    (each, {"server": "yes", "login": "$auth2"}, QUIET), (each, {}, QUIET), (limit(), {"server": "yes"}, QUIET))

    def test_drivers_that_have_the_login_in_auth1(self):
        each = limit("count_per = sender")
        for driver in "dovecot", "cyrus_sasl":
            self.expect((each, {"driver": driver}, r"server_set_id = \$auth1 in plain"),
                        (each, {"driver": driver, "login": "$auth2"}, r"server_set_id = \$auth1 in plain"),
                        (each, {"driver": driver, "login": "$auth1"}, QUIET))

    def test_a_smarthost_among_the_domains(self):
        self.expect((limit("domains = smtp.relay.example"), {"routers": (SMARTHOST,)}, ": smtp.relay.example Write them into hosts"),
                    (limit("domains = receiver.example"), {"routers": (SMARTHOST,)}, QUIET))

    def test_hosts_behind_a_smarthost(self):
        self.use_providers()
        other = limit("hosts = *.receiver.example")
        self.expect((other, {"routers": (HUBS, SMARTHOST)}, r'smtp.relay.example, [^[]*\[limit "x"]: \*.receiver.example To limit'),
                    (other, {"routers": (SMARTHOST | {"route_list": "* 192.0.2.1"},)}, "through 192.0.2.1, "))
        for router in DIRECT, SMARTHOST | {"route_list": "* relays.example/MX"}, HUBS | {"route_data": "$acl_m0"}:
            self.expect((other, {"routers": (SMARTHOST, router)}, QUIET))
        for line in "hosts = smtp.relay.example", "hosts = pool.relay.example", "hosts = !a.b.example", "domains = a.example":
            self.expect((limit(line), {"routers": (HUBS, SMARTHOST)}, QUIET))

    def test_reused_connections(self):
        self.use_providers()
        self.expect(('[limit "x"]\nrecipient_rate = 200/h\n', {"REUSE": "5"}, "^warning: with SLOTSHARE_REUSE, a quota of recipients"),
                    (limit(), {"REUSE": "5"}, "count only the first message"),
                    ('[limit "x"]\nconnection_rate = 10/h\n', {"REUSE": "5"}, QUIET))

    def test_the_guides(self):
        self.expect_quiet_guides({"BINDING": "${lookup{$sender_address}lsearch{/bindings}}"})


class HarakaTest(GapCase):
    def said(self, text, **files):
        os.makedirs(self.path("config"), exist_ok=True)
        self.write("config/plugins", files.get("plugins", "# auth/flat_file\nslotshare\n"))
        for name in "slotshare", "smtp_forward", "smtp_proxy":
            self.write(f"config/{name}.ini", files.get(name, ""))
        return self.warnings(text, lambda limits: haraka_gaps.gaps(limits, [self.folder]))

    def test_bindings_and_addresses(self):
        bulk, each, named = limit("bindings = bulk"), limit("count_per = address"), {"slotshare": "[bindings]\n192.0.2.1 = bulk\n"}
        self.expect((bulk, {"slotshare": "[bindings]\n; 192.0.2.1 = bulk\n"}, "has the binding haraka. .* ADDRESS = bulk$"),
                    (bulk, named, QUIET),
                    (bulk, {"slotshare": "binding = bulk\n"}, QUIET),
                    (each, named, "source_address does not list the binding bulk"),
                    (each + "[node]\nsource_address = 192.0.2.1 for bu*\n", named, QUIET),
                    (each, {"slotshare": "[bindings]\n192.0.2.1 = 192.0.2.1\n"}, QUIET))

    def test_senders(self):
        os.makedirs(self.path("plugins"))
        self.write("plugins/own.js", "")
        self.expect((limit("senders = uid:root"), {}, "knows no local users, .*: uid:root Write"),
                    (limit("senders = bob"), {}, "no client logs in to Haraka"),
                    (limit("senders = bob"), {"plugins": "auth/flat_file"}, QUIET),
                    (limit("senders = bob"), {"plugins": "own"}, QUIET))

    def test_relays(self):
        host, forward = "host=smtp.relay.example\n", {"plugins": "queue/smtp_forward"}
        for_all = {**forward, "smtp_forward": host + "enable_outbound=true\n"}
        self.expect((limit("hosts = mx.a.example"), for_all, "through smtp.relay.example, "),
                    (limit("hosts = mx.a.example"), {**forward, "smtp_forward": host}, QUIET),
                    (limit("hosts = *.relay.example", "domains = a.example"), for_all, QUIET),
                    (limit("domains = a.example"), {"plugins": "queue/smtp_proxy", "smtp_proxy": host}, "before it knows the recipients"))

    def test_the_guides(self):
        names = "relay-news", "relay-shop", "news-1", "new-ip"
        self.expect_quiet_guides({"slotshare": "[bindings]\n" + "".join(f"192.0.2.{n} = {name}\n" for n, name in enumerate(names))})


class MailboxDomains(GapCase):
    def check(self, text, is_check=True):
        with unittest.mock.patch("mailserver.CONFIGS", [self.config(text)]), contextlib.redirect_stdout(io.StringIO()) as output:
            return mailserver.report("Postfix", [], is_check), output.getvalue()

    def test_check_fails_for_one_that_is_written_as_a_host(self):
        for text in '[host "Gmail.com"]\nconnections = 2\n', limit("hosts = mx.example gmail.com", "connections = 2"):
            status, output = self.check(text)
            self.assertEqual((status, output.count("misses the mail to gmail.com")), (1, 1))
            self.assertEqual(self.check(text, is_check=False), (0, ""))

    def test_on_has_the_verdict_of_check(self):
        command = importlib.machinery.SourceFileLoader("postfix_command", f"{SLOTSHARE}-postfix").load_module()
        healthy = {"is_outdated": False, "our_environment": ["LD_PRELOAD=x"], "all_problems": [], "each_postfix": [], "set_up": False,
                   "is_turned_on": True, "unit_of": "", "hidden_logins": ["a filter hides logins"], "load_limits": None,
                   "run_before_start": None, "advise": None}
        self.enterContext(unittest.mock.patch.multiple(command, **{name: unittest.mock.Mock(return_value=value)
                                                                   for name, value in healthy.items()}))
        self.enterContext(unittest.mock.patch.multiple(mailserver, has_systemd=lambda: True, start_bridge=lambda _: None,
                                                       CONFIGS=[self.config(limit("count_per = sender"))]))
        self.enterContext(unittest.mock.patch("postfix_senders.Setup"))
        self.enterContext(unittest.mock.patch("postfix_gaps.limits_behind_relay", return_value=["a relay defeats a limit"]))
        with contextlib.redirect_stdout(io.StringIO()) as output, contextlib.redirect_stderr(io.StringIO()) as errors:
            self.assertEqual(command.turn_on(""), 0)
        self.assertEqual(output.getvalue(), "")
        self.assertIn("warning: a relay defeats a limit\nwarning: a filter hides logins\n", errors.getvalue())

    def test_names_that_can_match_pass(self):
        for text in (limit("domains = gmail.com"), limit("hosts = shop.com"), limit("hosts = outlook.com *.outlook.com"),
                     *shipped_limits()):
            self.assertEqual(self.check(text), (0, "Postfix obeys the limits\n"), text)


if __name__ == "__main__":
    unittest.main()
