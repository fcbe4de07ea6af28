# SPDX-License-Identifier: MIT
"""The hosts, the limit and the mail of a drawn answer. A Scene brings the limit into its state, and sees what mail does.

The mail in question goes from Bob to partner.example. A bystander shares nothing with it that the limit counts by. Rates have a
window of an hour or a day, and connections stay open until the scene lets them go, so no state passes with time."""

import collections
import glob
import math
import shlex
import shutil
import subprocess
import threading
import time

from kit import namespaces
from kit.polling import poll
from kit.trials.server_haraka import HOME
from kit.trials.server_postfix import table
from alarms_test import Stage
from answers_choices import BRIDGE_DOWN, SPELLINGS, STOPPED, spelled
from sender_kinds import login_settings
from servers import SERVERS

SENDER, DOMAIN, MX, RELAY, LIMIT = "bob@acme.example", "partner.example", "mx.inbound.example", "smtp.relay.example", "deal"
BYSTANDER, OTHER_DOMAIN, OTHER_MX = "alice@shop.example", "other.example", "other.inbound.example"
OWN_ROUTER = f"""\
by_relay:
  driver = manualroute
  domains = ! +local_domains
  transport = remote_smtp
  route_list = * {RELAY}
"""
HOOKS = f"""\
exports.hook_mail = (next, connection, [from]) => {{ connection.notes.auth_user = `${{from.user}}@${{from.host}}`; next(); }};
exports.hook_send_email = (next, hmail) => {{
    if (ASIDE && '{BYSTANDER}'.endsWith(hmail.todo.mail_from.host)) hmail.todo.notes.outbound_ip = '{{net}}.7';
    next();
}};
"""
WATCH_S = 3  # after the bystander's mail has arrived, so that mail that must not leave has had its chance

# rate: the value of --rate; size: recipients of a message that uses the limit; part: what is used of a limit that has room
Measure = collections.namedtuple("Measure", "line rate most size part")
CONNECTIONS = Measure("connections = 3", "", 3, 1, 2)
RATE = Measure("message_rate = 23/h", "messages", 23, 1, 15)
QUOTA = Measure("recipient_rate = 200/day", "recipients", 200, 25, 150)

Answer = collections.namedtuple("Answer", "question status text errors")


class Scene(Stage):
    def __init__(self, options, layer, folder, setup, twist):
        super().__init__(options, SERVERS[setup.server], layer, folder, with_slotshare=True)
        self.setup, self.twist, self.transcript = setup, twist, [f"{setup}; {twist}"]
        self.next_status = math.inf
        self.measure = {"connections": CONNECTIONS, "quota": QUOTA}.get(setup.measure, CONNECTIONS if setup.state == "full" else RATE)
        self.gate, self.slow, self.mail = threading.Event(), [], []
        self.options.nodes = 1 if setup.hosts == "one" else 3
        self.text = self.section()

    def arrange(self):
        setup = self.setup
        for name, *domains in (MX, DOMAIN), (OTHER_MX, OTHER_DOMAIN), (RELAY,):
            self.receiver(name, *domains, tls="none", message_s=0, refuse=self.keep_slow_mail)
        self.start(bridge=True, **self.settings())
        for server in self.servers * (self.options.nodes > 1):
            self.until("the cluster is ready", server.bridge.has_session)
        self.share_reports_of_haraka()

        self.asked = self.servers[-1]
        has_own_counter = self.counts_by_address() and setup.address == "public"
        self.busy = self.servers[0] if "another" in setup.hosts and not has_own_counter else self.asked
        self.address = f"10.0.{self.asked.host.number}.5" if setup.address == "private" else self.asked.host.addresses[0]

    def share_reports_of_haraka(self):
        """These hosts see each other's processes, and would take a Haraka without a report for one without the plugin."""
        reports = [path for server in self.servers for path in glob.glob(server.host.path("/run/slotshare/haraka-*.json"))]
        for server in self.servers * (self.options.nodes > 1):
            for number, path in enumerate(reports):
                shutil.copy(path, server.host.path(f"/run/slotshare/haraka-{number}.json"))

    def write_limits(self):
        """The hosts exist now, and slotshare has not looked at their routes yet."""
        for server in self.servers * (self.setup.address == "private"):
            number = server.host.number
            namespaces.shell(f"ip route add 10.0.{number}.0/24 dev to{number}")
            server.host.run("sh", "-ec", f"ip address add 10.0.{number}.5/24 dev eth0\n"
                            f"ip route replace default via {server.net}.1 src 10.0.{number}.5")
        super().write_limits()

    def settings(self):
        if self.setup.server == "haraka":
            return self.settings_of_haraka()
        settings = login_settings(self.setup.server) | {"relay": f"{RELAY}:25" if self.setup.route == "relay" else ""}
        return settings | (self.settings_of_postfix() if self.setup.server == "postfix" else self.settings_of_exim(settings["files"]))

    def settings_of_postfix(self):
        next_hop = f"[{RELAY}]" if self.setup.route == "own route to a relay" else ""
        settings = {"initial_destination_concurrency": 20, **({"default_transport": f"smtp:{next_hop}"} if next_hop else {})}
        if self.setup.route == "relay_transport":
            settings |= {"relay_domains": DOMAIN, "relay_transport": f"relay:[{RELAY}]"}
        if self.counts_by_address():
            settings |= {"services": ["aside unix - - y - - smtp -o smtp_bind_address={net}.7"],
                         "sender_dependent_default_transport_maps": table({BYSTANDER: f"aside:{next_hop}"})}
        return settings

    def settings_of_exim(self, files):
        settings = {"files": files | {"conf.d/router/150_own": OWN_ROUTER}} if self.setup.route == "own route to a relay" else {}
        if self.counts_by_address():
            interface = "${if eq{$sender_address}{" + BYSTANDER + "}{OWN_NET.7}{}}"
            settings |= {"macros": f"OWN_NET = {{net}}\nSLOTSHARE_SETTINGS = source={interface}\n",
                         "transport": f"  interface = {interface}\n"}
        return settings

    def settings_of_haraka(self):
        relay = "" if self.setup.route == "direct" else f"{RELAY}:25"
        return {"relay": relay, "can_relay": bool(relay), "connect_timeout": 3000,  # also that of a slow reply
                "code": HOOKS.replace("ASIDE", str(self.counts_by_address()).lower()),
                "files": {"slotshare.ini": "[bindings]\n{net}.7 = {net}.7\n"} if self.counts_by_address() else {}}

    def check_of_server(self):
        return f"slotshare {self.setup.server.partition('-')[0]} check" + f" --folder {HOME}" * (self.setup.server == "haraka")

    # The limit

    def form(self):
        """Return the lines that say what the limit counts, and the options of `override` that name Bob's part of it."""
        domain, host = DOMAIN if self.setup.sees_domain else RELAY, MX if self.setup.route == "direct" else RELAY
        header, named = f'[limit "{LIMIT}"]\n', f"--limit {LIMIT}"
        if (self.setup.kind, self.setup.counts, self.setup.measure) == ("receiver", "apart", "connections"):
            return "[global]\ncount_per = address domain", f"--domain {domain}"  # as in the providers list
        return {
            ("receiver", "together"): (f'[domain "{DOMAIN}"]', f"--domain {DOMAIN}"),
            ("receiver", "apart"): (header + "count_per = address domain", f"{named} --address {{address}} --domain {domain}"),
            ("MX host", "together"): (f'[host "{MX}"]', f"--host {MX}"),
            ("MX host", "apart"): ('[host "*.inbound.example"]\ncount_per = host', f"--host {MX}"),
            ("named limit", "together"): (header + f"domains = {DOMAIN}", named),
            ("named limit", "apart"): (header + f"domains = {DOMAIN} {OTHER_DOMAIN}\ncount_per = domain", f"{named} --domain {DOMAIN}"),
            ("sender", "together"): (header + f"senders = {SENDER}", f"--sender {SENDER}"),
            ("sender", "apart"): (header + "count_per = sender", f"--sender {SENDER}"),
            ("source address", "together"): (header + "count_per = address", f"{named} --address {{address}}"),
            ("source address", "apart"): (header + "count_per = address host", f"{named} --address {{address}} --host {host}"),
        }[self.setup.kind, self.setup.counts]

    def section(self):
        lines = [self.form()[0], self.measure.line]
        if self.setup.measure == "rate and connections":  # the other one is never reached
            lines.append("message_rate = 900/h" if self.measure is CONNECTIONS else "connections = 19")
        return "".join(f"{line}\n" for line in lines)

    def counts_by_address(self):
        return "count_per = address" in self.form()[0]

    def name(self):
        """Return what an operator calls the mail in question."""
        return {"domain": DOMAIN, "MX host": MX, "limit": LIMIT, "sender": SENDER}[self.setup.named]

    def spellings(self):
        return [self.name(), *(spelled(spelling, self.name()) for spelling in SPELLINGS[self.setup.named])]

    def drawn_name(self):
        return spelled(self.twist.spelling, self.name())

    def respell(self, line):
        return shlex.join(self.drawn_name() if word == self.name() else word for word in shlex.split(line))

    def is_of_bystander(self, text):
        return any(name in text for name in (BYSTANDER.partition("@")[0], OTHER_DOMAIN, OTHER_MX, f"{self.asked.net}.7"))

    def used(self):
        """Return how much of the limit Bob's mail has, by the receivers' records."""
        if self.measure is CONNECTIONS:
            return len(self.slow)
        messages = [message for message in list(self.ledger.messages) if message.sender == SENDER]
        return sum(len(message.recipients) for message in messages) if self.measure is QUOTA else len(messages)

    def use(self, total):
        """Send mail until it has so much of the limit."""
        lack, size = total - self.used(), self.measure.size
        user = "slow" if self.measure is CONNECTIONS else "user"
        self.send_by(self.busy, SENDER, [[f"{user}{n}@{DOMAIN}" for n in range(min(size, lack - done))] for done in range(0, lack, size)])
        self.until(f"mail has {total} of the limit", lambda: self.used() >= total, self.used)

    def keep_slow_mail(self, recipient):
        if recipient.startswith("slow"):
            gate = self.gate
            self.slow.append(recipient)
            gate.wait()

    def enter_state(self):
        """Return the answer of the command that does it, if there is one."""
        state = self.setup.state
        if state in ("full", "used up"):
            self.use(self.measure.most)
        elif state == "room" or self.measure is not CONNECTIONS:  # a cluster commits a stop only when the connections have ended
            self.use(self.measure.part)
        if state == "paused":
            option = {"sender": f"--from {SENDER}", "source address": "--all-mail"}.get(self.setup.kind, f"--to {self.name()}")
            return self.change(self.respell(f"slotshare pause {option}"))
        if state == "overridden":
            has_own_rate = self.measure.rate and (self.setup.kind, self.setup.counts) != ("MX host", "apart")  # and not a pattern's
            rate = f" --rate {self.measure.rate}" * bool(has_own_rate)
            return self.change(self.respell(f"slotshare override set 0 {self.form()[1].format(address=self.address)}{rate} --for 1h"))
        return self.change("slotshare drain") if state == "drained" else None

    def undo(self):
        """End the slow connections and all overrides, and let the mail leave that has waited for them."""
        gate, self.gate, self.slow = self.gate, threading.Event(), []
        gate.set()
        self.until_arrived([sent for sent in self.sent if sent.recipients[0].startswith("slow")], "the slow mail has left")
        self.change("slotshare override clear --all")
        if not (self.setup.holds_mail and self.setup.state in ("used up", "paused", "drained")):
            self.until_arrived(self.mail, "mail leaves after `slotshare override clear --all`")

    def cause_fault(self):
        self.note(self.twist.fault)
        if self.twist.fault == STOPPED:
            self.each("stop")  # these hosts see each other's processes
        elif self.twist.fault == BRIDGE_DOWN:
            self.asked.bridge.kill()
        else:
            self.servers[0].host.kill(lambda _: True)

    # The operator

    def ask(self, line):
        done = subprocess.run(self.asked.host.command("sh", "-c", line), env=namespaces.ENVIRONMENT, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, errors="replace", check=False)
        self.note(f"$ {line}\n{done.stdout}{done.stderr}[exit {done.returncode}]")
        return Answer(line, done.returncode, done.stdout, done.stderr)

    def change(self, line, until_committed=True):
        """On a busy machine, a cluster can be without a coordinator at any moment, and its members can be slow to confirm."""
        def attempt():
            answer = self.ask(f"{line} --wait {self.options.patience}" if until_committed else line)
            return "no coordinator" not in answer.errors and answer

        return poll(attempt, self.options.patience, 0.5) or self.ask(line)

    def note(self, text):
        self.transcript.append(f"--- {time.strftime('%T')} {text}")

    def save_logs(self, folder):
        super().save_logs(folder)
        with open(f"{folder}/transcript", "w", encoding="utf-8") as file:
            print(*self.transcript, sep="\n", file=file)

    # The mail

    def send_by(self, server, sender, recipients):
        everyone, self.servers = self.servers, [server]
        login = sender * (self.setup.server != "haraka")  # there, a hook sets it
        try:
            return self.send([(sender, some) for some in recipients], login=login) if recipients else []
        finally:
            self.servers = everyone

    def bystander_host(self):
        """Return None if all mail has to wait."""
        if self.setup.state == "drained":
            return self.servers[0] if self.options.nodes > 1 else None
        stops_all = ((self.setup.state, self.setup.kind) == ("paused", "source address")
                     or (self.setup.state, self.form()[1]) == ("overridden", f"--domain {RELAY}"))
        return None if stops_all else self.asked

    def try_mail(self, should_wait):
        """Send a message of Bob's, unless one still waits, and one of the bystander's. Return whether Bob's waits. The expectation
        only says how long to look. It cannot make a message arrive, nor keep it from arriving."""
        if not self.missing(self.mail):
            self.mail = self.send_by(self.asked, SENDER, [f"ann@{DOMAIN}"])
        if host := self.bystander_host():
            self.until_arrived(self.send_by(host, BYSTANDER, [f"ben@{OTHER_DOMAIN}"]), "the bystander's mail has arrived")
        waits = not self.mail_leaves(WATCH_S if should_wait else self.options.patience)
        self.note(f"the mail {'waits' if waits else 'has left'}; {self.used()} are used")
        return waits

    def try_new_mail(self, within_s):
        """After a fault, which can hold the bystander's mail, too. Return whether a new message of Bob's waits."""
        self.send_by(self.asked, BYSTANDER, [f"ben@{OTHER_DOMAIN}"])
        self.mail = self.send_by(self.asked, SENDER, [f"ann@{DOMAIN}"])
        waits = not self.mail_leaves(within_s)
        self.note(f"a new message {'waits' if waits else 'has left'}")
        return waits

    def mail_leaves(self, within_s):
        return bool(poll(lambda: not self.missing(self.mail), within_s, 0.1))
