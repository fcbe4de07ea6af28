# SPDX-License-Identifier: MIT
"""Live through a plan on booted hosts, and record it. The operator, the senders and the monitoring each have a thread."""

import concurrent.futures
import contextlib
import itertools
import re
import smtplib
import threading
import time

from kit.booted import BootedHost, wait_for
from kit.paths import SOURCE
from kit.polling import poll
import servers
from judge import LATE_S, LONGEST_RATE_S
from plan import FIRST_MX, LIMITS
from receivers import REFUSALS, Receivers
from records import Alarm, Event, Records, Submission

README_LIMITS = re.search(r"(?s)## What you can limit.*?```ini\n(.*?)```", (SOURCE / "README.md").read_text())[1]
INI = "/etc/slotshare/slotshare.ini"
STATUS_S = 15
COUNT_PER = {"host": "address", "sender": "sender"}


def section(limit):
    hosts = f"{FIRST_MX[limit.receiver]} {limit.receiver}" if limit.receiver in FIRST_MX else limit.receiver
    lines = [f'[limit "{limit.name}"]']
    if hosts or limit.domain:
        lines.append(f"hosts = {hosts}" if hosts else f"domains = {limit.domain}")
    if limit.per in COUNT_PER:
        lines.append(f"count_per = {COUNT_PER[limit.per]}")
    if limit.window:
        lines.append(f"{limit.unit.removesuffix('s')}_rate = {limit.allowed}/{limit.window}s")
    else:
        lines.append(f"connections = {limit.allowed}")
    return "".join(f"{line}\n" for line in lines)


class Month:
    def __init__(self, plan, options, directory, groups):
        self.plan, self.options, self.directory, self.groups = plan, options, directory, groups
        self.server, self.receivers = servers.SERVERS[plan.server], Receivers(plan)
        self.packages = options.old if options.old and plan.has("upgrade") else options.packages
        self.receivers.defers = self.packages is options.packages  # an earlier release may count retries
        self.allowed = {limit.name: limit.allowed for limit in plan.limits}
        self.hosts, self.submissions, self.events, self.alarms = [], [], [], []
        self.up = []  # the hosts that get mail and are monitored. To remove one, hold both locks
        self.submitting, self.monitoring, self.over = threading.Lock(), threading.Lock(), threading.Event()
        self.zero = time.monotonic()

    def now(self):
        return time.monotonic() - self.zero

    def log(self, text):
        print(f"{time.strftime('%T')} {self.now():4.0f} s  {text.rstrip()}", flush=True)

    def type(self, host, line, check=True):
        output = host.run(line, check)
        self.log(f"{host.name}# {line}\n{output}")
        return output

    def add_host(self):
        number = len(self.hosts) + 1
        host = BootedHost(number, self.directory / f"host{number}", servers.root(self.plan), self.groups)
        self.hosts.append(host)
        host.write("/etc/hosts", f"127.0.0.1 localhost\n127.0.1.1 {host.name}.shop.example {host.name}\n")
        host.write("/etc/machine-id", f"{number:032}\n")  # a first boot would enable all of Debian's units
        host.boot().install(self.packages)
        if self.plan.has_relay:
            host.run(self.server.use_relay)

        if number == 1:
            self.type(host, f"slotshare providers on; slotshare {self.plan.server} on")
            further = "".join(section(limit) for limit in self.plan.limits if limit not in LIMITS)
            usual = README_LIMITS
            if self.packages is self.options.old:  # an earlier release can lack some of the README's options
                usual = "".join(section(limit) for limit in LIMITS if not limit.receiver)
            self.type(host, f"cat >>{INI} <<'END'\n{usual}{further}END\nslotshare reload")
        else:
            if number == 2:  # the judge knows what faults cost with this timer, which `init` would raise for Exim
                self.type(self.hosts[0], f"printf '[cluster]\\ndrain = 30\\n' >>{INI}")
            self.type(host, re.search(r"slotshare join \S+ \S+", self.type(self.hosts[0], "slotshare init"))[0])
            self.type(host, f"slotshare {self.plan.server} on")
        self.up.append(host)

    def submit(self, mail):
        """Return whether a host has taken it."""
        with self.submitting:
            if not self.up:
                return False
            host = self.up[mail.choice % len(self.up)]
            try:
                client = smtplib.SMTP(host.address, 25, "app.shop.example", timeout=LATE_S)
            except OSError:
                return False  # its mail server is starting
            with contextlib.closing(client):
                client.sendmail(mail.sender, mail.recipients, f"From: {mail.sender}\r\nSubject: hello\r\n\r\nhello\r\n")
            recipients = {address: self.plan.receiver(address) for address in mail.recipients}
            self.submissions.append(Submission(self.now(), host.name, mail.sender, recipients))
            return True

    def send(self):
        for mail in self.plan.mail:
            if self.over.wait(mail.at - self.now()):
                return
            wait_for("a host that takes mail", lambda mail=mail: self.over.is_set() or self.submit(mail))

    def monitor(self):
        for turn in itertools.count():
            if self.over.wait(STATUS_S):
                return
            with self.monitoring:
                if self.up:
                    self.read_status(self.up[turn % len(self.up)])

    def read_status(self, host):
        for entry in host.status().get("trouble", [{"kind": "no-status", "level": "critical", "text": "nothing"}]):
            self.log(f"{host.name}: {entry['level']} {entry['kind']}: {entry['text']}")
            # The hosts are containers on one machine, which is the only problem of the segment that is not critical.
            if entry["level"] != "note" and (entry["kind"], entry["level"]) != ("segment", "warning"):
                self.alarms.append(Alarm(self.now(), host.name, entry["kind"], entry["text"]))

    @contextlib.contextmanager
    def event(self, kind, about):
        began = self.now()
        self.log(f"== {kind}: {about}")
        yield
        self.events.append(Event(began, self.now(), kind, about))

    def restart(self, host, step):
        with self.monitoring, self.submitting:
            self.up.remove(host)
        with self.event(step.kind, host.name):
            if step.kind == "power cut":
                host.cut_power()
            else:
                host.shut_down()
            # A container can be back before a slow receiver has replied to the processes that went down with it.
            self.receivers.ledger.killed_until = time.monotonic()
            time.sleep(step.seconds)
            self.up.append(host.boot())

    def raise_limits(self, numbers):
        self.allowed |= numbers
        with self.event("reload", numbers), self.monitoring:
            for host in self.hosts:
                text = host.path(INI).read_text()
                for name, number in numbers.items():
                    text = re.sub(rf'(?ms)(^\[limit "{name}"].*?_rate = )\d+', rf"\g<1>{number}", text)
                host.path(INI).write_text(text)
                self.type(host, "slotshare reload || test $? = 75")  # 75: another host still has the old file

    def take(self, step):
        host = self.hosts[step.choice % len(self.hosts)]
        match step.kind:
            case "reboot" | "power cut" | "off":
                self.restart(host, step)
            case "reload":
                rates = [limit.name for limit in self.plan.limits if limit.window]
                name = rates[step.choice % len(rates)]
                self.raise_limits({name: self.allowed[name] + 20})
            case "drain":
                with self.event("drain", host.name):
                    self.type(self.hosts[0], f"slotshare drain {host.name} --wait 120")
                    time.sleep(step.seconds)
                    self.type(self.hosts[0], f"slotshare resume {host.name} --wait 120")
            case "join":
                with self.event("join", f"mta{len(self.hosts) + 1}"):
                    self.add_host()
            case "upgrade":
                self.packages = self.options.packages
                for host in self.hosts:
                    with self.event("upgrade", host.name), self.monitoring:
                        host.install(self.packages)
                    time.sleep(10)
                self.receivers.defers = True
            case "outage":
                name = self.plan.receiver("anybody@office.example")
                with self.event("outage", name):
                    self.receivers.fail(name, list(REFUSALS)[step.choice % len(REFUSALS)], step.seconds)

    def finish(self):
        """Higher quotas must release the waiting mail. Only then does a flush fetch what the receivers have deferred."""
        wanted = {recipient for mail in self.submissions for recipient in mail.recipients}

        def await_attempts():
            poll(lambda: wanted <= self.receivers.arrived() | self.receivers.refused, LATE_S + 10, 1)

        await_attempts()
        for host in self.hosts:
            self.type(host, "slotshare status --verbose; slotshare status --json; mailq", check=False)
        self.raise_limits({limit.name: 10000 for limit in self.plan.limits if limit.window > LONGEST_RATE_S})
        await_attempts()
        for _ in range(10):
            for host in self.hosts:
                self.type(host, self.server.flush)
            if poll(lambda: wanted <= self.receivers.arrived(), 30, 1):
                return

    def live(self):
        for _ in range(self.plan.hosts):
            self.add_host()
        time.sleep(LONGEST_RATE_S)  # these boots and joins are in no record, so their costs must be over

        self.zero = time.monotonic()
        with concurrent.futures.ThreadPoolExecutor() as threads:
            sending, monitoring = threads.submit(self.send), threads.submit(self.monitor)
            try:
                for step in self.plan.steps:
                    time.sleep(max(10, step.at - self.now()))
                    self.take(step)
                sending.result()
                self.finish()
            finally:
                self.over.set()
            monitoring.result()
        return Records(f"{self.plan}, {self.packages[-1].stem}", self.plan.hosts, self.now(), self.plan.limits, self.submissions,
                       events=self.events, alarms=self.alarms, **self.receivers.logs(self.zero, self.submissions))

    def keep_logs(self, directory):
        for host in self.hosts:
            if host.init is not None:
                text = host.run("journalctl -q --no-pager; cat /var/log/exim4/*log; mailq", check=False)
                (directory / f"{host.name}.log").write_text(text)
