# SPDX-License-Identifier: MIT
"""One sender's campaign to one real receiver, without or with the quick start. The figures come from the receiver's log."""

import concurrent.futures
import dataclasses
import math
import os
import statistics
import time
from pathlib import Path

from kit import namespaces
from kit.members import member_config
from kit.paths import SOURCE
from kit.trials.trial import SENDER, Trial, to
import distance

DOMAIN = "receiver.example"
RECEIVING_HOST = 9
SUBMITTERS, SUBMIT_S = 3, 0.03
PASSWORD_S = 30
HALF_A_QUEUE_RUN_S = 150  # of Postfix: a campaign that begins with a queue run just misses the next one for its retries


@dataclasses.dataclass
class Figures:
    """Times are seconds, and infinite if that mail had not arrived by the end."""

    refusals: int
    bounces: int
    doubled: int
    arrived: int  # of the campaign
    most_s: float  # for 90% of it
    all_s: float
    password_s: float  # the median
    bystander_s: float  # the longest
    load: float  # of this machine, on average


def idle_s(options, sender):
    """Return how long a sender runs before its campaign begins."""
    return HALF_A_QUEUE_RUN_S if sender == "postfix" and not options.at_once else 0


class Campaign(Trial):
    def write_limits(self):
        urls = {server.host.name: f"tcp://{server.host.addresses[0]}:7946" for server in self.servers}
        providers = Path(SOURCE, "conf/providers.ini.example").read_text(encoding="utf-8")
        for server in self.servers:
            head = member_config(server.host.name, urls, f"source_address = {distance.PUBLIC_ADDRESS}\n") if len(urls) > 1 else ""
            server.bridge.write_config(head + providers)

    def set_up(self, receiver, layer):
        host = namespaces.Host(RECEIVING_HOST, f"{self.folder}/receiver", layer)
        distance.move_away(host)
        self.far = receiver.server(host, self.options)
        self.far.receive(**receiver.settings)
        for number, address in enumerate(host.addresses[:receiver.mx_hosts]):
            self.mx(f"mx{number}.{DOMAIN}", [DOMAIN])
            self.dns.addresses[f"mx{number}.{DOMAIN}"].append(address)
        self.bystander = self.receiver("mx.bystander.example", "bystander.example", message_s=0)
        self.submitted, self.arrivals, self.log_read = {}, {}, 0

        self.options.nodes = receiver.sending_hosts
        default_timers = {"files": {"outbound.ini": ""}} if self.options.server == "haraka" else {}
        self.start(bridge=True, **default_timers)
        if self.with_slotshare and len(self.servers) > 1:
            self.until("the cluster is ready", lambda: all(server.bridge.has_session() for server in self.servers))

    def submit(self, number, sender, recipient, at=0):
        """Each message has a session of its own, because Exim only queues those after the tenth."""
        time.sleep(max(0, at - time.monotonic()))
        self.submitted[recipient] = time.monotonic()
        self.servers[number % len(self.servers)].submit([(recipient.partition("@")[0], sender, [recipient])])

    def note_arrivals(self):
        log = self.far.host.read(self.far.logs[0]).rpartition("\n")[0]
        for recipient in self.far.accepted.findall(log, self.log_read):
            self.arrivals.setdefault(recipient, time.monotonic())
        self.log_read = len(log)
        self.arrivals.update((message.recipients[0], message.latest) for message in self.bystander.mails)

    def delays(self, prefix):
        return [self.arrivals.get(name, math.inf) - at for name, at in self.submitted.items() if name.startswith(prefix)]

    def measure(self):
        time.sleep(idle_s(self.options, self.options.server))
        self.began = time.monotonic()
        end = self.began + 60 * self.options.minutes
        mail, loads = to(DOMAIN, self.options.messages), []
        pool = concurrent.futures.ThreadPoolExecutor(SUBMITTERS)
        submissions = [pool.submit(self.submit, n, *message, self.began + n * SUBMIT_S) for n, message in enumerate(mail)]

        while len(self.arrivals) < len(mail) + 2 * len(loads) and time.monotonic() < end:
            turn = len(loads)
            is_due = self.began + (turn + 0.3) * PASSWORD_S < time.monotonic() < end - PASSWORD_S
            if is_due and not self.options.only_campaign and any(recipient not in self.arrivals for _, recipient in mail):
                loads.append(os.getloadavg()[0])
                self.submit(turn, SENDER, f"password{turn}@{DOMAIN}")
                self.submit(turn, "other@sender.example", f"bystander{turn}@bystander.example")
            time.sleep(1)
            self.note_arrivals()
        for submission in submissions:
            submission.result()
        return self.figures(mail, loads)

    def figures(self, mail, loads):
        log = self.far.host.read(self.far.logs[0])
        accepted = self.far.accepted.findall(log)
        times = sorted(self.arrivals.get(recipient, math.inf) - self.began for _, recipient in mail)
        return Figures(refusals=len(self.far.refused.findall(log)), bounces=sum(not message.sender for message in self.ledger.messages),
                       doubled=len(accepted) - len(set(accepted)), arrived=sum(map(math.isfinite, times)),
                       most_s=times[math.ceil(0.9 * len(times)) - 1], all_s=times[-1],
                       password_s=statistics.median(self.delays("password") or [0]), bystander_s=max(self.delays("bystander"), default=0),
                       load=statistics.mean(loads or os.getloadavg()[:1]))

    def save_logs(self, folder):
        super().save_logs(folder)
        Path(folder, "receiver.log").write_text("".join(map(self.far.host.read, self.far.logs)), encoding="utf-8")
