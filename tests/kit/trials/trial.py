# SPDX-License-Identifier: MIT
"""One run of a site, with or without slotshare. A site is a function that gets a Trial, describes receivers and
limits, starts the mail server, sends mail, and acts as its operator."""

import collections
import contextlib
import dataclasses
import fnmatch
import json
import math
import os
import shutil
import signal
import socket
import time

from kit import namespaces
from kit.fake_receiver import Ledger, Receiver
from kit.members import member_config
from kit.name_server import NameServer
from kit.trials import fates
from kit.trials.limits import Limit
from kit.trials.mail_server import CONFIG

SENDER = "news@sender.example"
STATUS_S = 10  # between two looks at `slotshare status` while a site waits
SITES = collections.defaultdict(dict)  # mail server: {name: Site}

Site = collections.namedtuple("Site", "function short")
Sent = collections.namedtuple("Sent", "identity recipients server queue_id")


def site(*servers, short=()):
    """Register a site for these mail servers. short: those for which it is part of --short."""
    def register(function):
        for server in servers:
            SITES[server][function.__name__] = Site(function, server in short)
        return function
    return register


def to(domain, count, sender=SENDER):
    return [(sender, f"u{n}@{domain}") for n in range(count)]


def mixed(*batches):
    """Take one message of each batch in turn."""
    return [batch[n] for n in range(max(map(len, batches))) for batch in batches if n < len(batch)]


class Stuck(Exception):
    """What a site waits for does not happen."""


@dataclasses.dataclass
class Outcome:
    fates: dict
    facts: dict  # further results of the site that must be equal
    excesses: list
    problems: list
    sessions: int
    vain_attempts: dict  # see fates.vain_attempts()
    record: object  # of a drawn site; otherwise None


class Trial:
    def __init__(self, options, server_class, layer, folder, with_slotshare):
        self.options, self.server_class, self.layer, self.folder = options, server_class, layer, folder
        self.with_slotshare = with_slotshare
        namespaces.become_internet()
        self.dns, self.ledger = NameServer(namespaces.NAME_SERVER), Ledger()
        self.limits, self.servers, self.sent, self.kills, self.blurs, self.problems = [], [], [], [], [], []
        self.numbers = collections.Counter()
        # On a slow machine, mail can really stand still for a minute.
        self.next_status = time.monotonic() + STATUS_S if with_slotshare and not options.short else math.inf
        self.ignored = []  # messages, and kinds of notices
        self.uncompared = []  # receivers for which only one of the two trials has mail
        self.record = None
        self.facts, self.kept, self.began, self.addresses = {}, [], math.inf, 0
        self.receiver("mx.sender.example", "sender.example", message_s=0)  # for bounces

    def scaled(self, count):
        return max(1, round(count * self.options.scale))

    # The internet

    def address(self, name, ipv6=False):
        """Give a name one more address. Until something listens there, it refuses connections."""
        self.addresses += 1
        address = f"2001:db8:25::{self.addresses:x}" if ipv6 else f"198.18.1.{self.addresses}"
        self.dns.addresses[name].append(address)
        return address

    def mx(self, name, domains, preference=10):
        for domain in domains:
            self.dns.mx[domain].append((preference, name))

    def receiver(self, name, *domains, preference=10, ipv6=False, address="", **behaviour):
        receiver = Receiver(self.ledger, name, f"{self.layer}/etc/same-mail/receiver.pem", **behaviour)
        self.mx(name, domains, preference)
        receiver.listen(address or self.address(name))
        if ipv6:
            receiver.listen(self.address(name, ipv6=True))
        return receiver

    def drop_syns(self, address, port=25):
        """Let connections to this address time out, as the kernel does for a listener whose backlog is full."""
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        self.kept += [socket.create_server((address, port), family=family, backlog=0),
                      socket.create_connection((address, port))]

    def stop_dropping(self):
        while self.kept:
            self.kept.pop().close()

    def alike(self, field, *values):
        """The mail server chooses among these values of an Arrival's field at random, so they count as one."""
        self.blurs.append(lambda arrival: arrival._replace(**{field: " or ".join(map(str, values))})
                          if getattr(arrival, field) in values else arrival)

    def count_until_closed(self):
        """Count each connection as real receivers do: also when only the sender has closed it. For sites that stop a mail
        server with open connections only within killing()."""
        self.ledger.strict_since = 0

    # The operator

    def limit(self, closed=False, **fields):
        self.limits.append(Limit(closed_until=math.inf if closed else 0, **fields))
        return self.limits[-1]

    def write_limits(self):
        urls = {server.host.name: f"tcp://{server.host.addresses[0]}:7946" for server in self.servers}
        for server in self.servers:
            head = member_config(server.host.name, urls) if len(urls) > 1 else ""
            server.bridge.write_config(head + "".join(limit.section(n) for n, limit in enumerate(self.limits)))

    def start(self, ipv6=False, bridge=False, **settings):
        """Start the mail server on each node. The settings are those of its class's configure(). bridge: a single host has
        one, too, because only a bridge knows that nothing of a quota is used yet."""
        for number in range(1, self.options.nodes + 1):
            host = namespaces.Host(number, f"{self.folder}/{number}", self.layer, ipv6)
            self.servers.append(self.server_class(host, self.options))
            self.servers[-1].configure(**settings)
        if self.with_slotshare:
            self.write_limits()
            for server in self.servers:
                server.host.run("install", "-d", "-o", "slotshare", "-g", "slotshare", "-m", "2770", "/run/slotshare")
                if len(self.servers) > 1:
                    server.bridge.run()
                elif bridge:
                    server.bridge.run("--found")
                    self.until("the bridge runs", lambda host=server.host: os.path.exists(host.path("/run/slotshare/slotshare.bulletin")))
            for server in self.servers:
                server.turn_on()
        self.each("start")
        self.until_ready()

    def until_ready(self):
        for server in self.servers:
            self.until("the mail server starts", server.is_ready)

    def each(self, action, *arguments):
        """Call a method of the mail server on each node."""
        for server in self.servers:
            getattr(server, action)(*arguments)

    def on_queue(self, action, messages):
        for server in self.servers:
            getattr(server, action)([sent.queue_id for sent in messages if sent.server is server])

    def open(self, *limits):
        for limit in limits:
            limit.closed_until = time.monotonic()
        self.reload_limits()

    def close(self, limit):
        """Close a limit that has no connections."""
        limit.closed_from, limit.closed_until = time.monotonic(), math.inf
        self.reload_limits()

    def close_in_use(self, limit):
        """Close a limit whose connections may stay, so they are not checked against 0."""
        limit.closed_from = limit.closed_until = math.inf
        self.reload_limits(check=len(self.servers) == 1)  # a cluster's change is pending while the connections last

    def reload_limits(self, check=True):
        if self.with_slotshare:
            self.write_limits()
            for server in self.servers:  # in a cluster, the command only succeeds when all nodes have the file
                server.host.run("slotshare", "reload", *([CONFIG] if len(self.servers) == 1 else []),
                                check=check and server is self.servers[-1])

    @contextlib.contextmanager
    def killing(self):
        """A message whose delivery is killed within the block may arrive twice, and its process cannot wait for the
        receiver's close."""
        start, was_strict = time.monotonic(), self.ledger.strict_since < math.inf
        self.ledger.strict_since = self.ledger.killed_until = math.inf
        yield
        self.kills.append((start - 2, time.monotonic() + 2))
        self.ledger.killed_until = self.kills[-1][1]
        if was_strict:
            self.ledger.strict_since = self.kills[-1][1]

    def kill_deliveries(self):
        with self.killing():
            self.each("kill_deliveries")

    @contextlib.contextmanager
    def service_stopped(self):
        """Within the block, slotshare-socket keeps its connections, but answers nothing."""
        self.each("signal_service", signal.SIGSTOP)
        yield
        self.each("signal_service", signal.SIGCONT)

    @contextlib.contextmanager
    def slots_taken(self, receiver, domain, slots=1):
        """Within the block, no new mail reaches the receiver. With slotshare, that is because slow messages have all its
        slots. Without, the receiver defers the mail, and the operator flushes the queue afterwards."""
        receiver.flowing.clear()
        self.until_arrived(self.send([(SENDER, f"slow{n}@{domain}") for n in range(slots)]), "the slots are taken")
        if not self.with_slotshare:
            receiver.refuse = lambda _: "451 4.3.0 try again later"
        yield
        time.sleep(1)
        receiver.refuse = None
        receiver.flowing.set()
        if not self.with_slotshare:
            self.each("flush")

    def let_wait(self, messages):
        """Within slots_taken(): give the mail server the time to try these messages."""
        if self.with_slotshare:
            time.sleep(3)
        else:
            wanted = {recipient for sent in messages for recipient in sent.recipients}
            self.until("the mail is deferred", lambda: wanted <= {recipient for recipient, _ in self.ledger.refusals})
            time.sleep(1)

    # The mail

    def send(self, messages, prefix="m", by="submit", **options):
        """messages: (sender, one recipient or a list). The nodes take turns. The messages with one prefix are numbered.
        by: the method of the mail server that takes them."""
        self.began = min(self.began, time.monotonic())
        first = len(self.sent)
        number = self.numbers[prefix]
        self.numbers[prefix] += len(messages)
        numbered = [(f"{prefix}{number + n}", sender, [rcpt] if isinstance(rcpt, str) else rcpt)
                    for n, (sender, rcpt) in enumerate(messages)]
        for n, server in enumerate(self.servers):
            own = numbered[n::len(self.servers)]
            for (identity, _, recipients), queue_id in zip(own, getattr(server, by)(own, **options), strict=True):
                self.sent.append(Sent(identity, recipients, server, queue_id))
        return self.sent[first:]

    def missing(self, messages):
        arrived = {key[:2] for message in list(self.ledger.messages) for key in fates.keys(message)}
        return sum((sent.identity, recipient) not in arrived for sent in messages for recipient in sent.recipients)

    def until(self, what, condition, progress=None, nudge=None):
        """Wait for condition(). Give up if progress(), by default the number of arrivals, stands still for --patience."""
        progress = progress or (lambda: len(self.ledger.messages))
        seen, since, nudged = progress(), time.monotonic(), time.monotonic()
        while not condition():
            time.sleep(0.2)
            now = time.monotonic()
            if now >= self.next_status:
                self.problems += [f"status --check fails: {text}" for text in self.stuck_mail()]
                self.next_status = time.monotonic() + STATUS_S
            if (current := progress()) != seen:
                seen, since = current, now
            elif now - since > self.options.patience:
                raise Stuck(f"no progress for {self.options.patience} s while waiting until {what}")
            elif nudge and now - max(since, nudged) > 3:
                nudge()
                nudged = time.monotonic()

    def until_arrived(self, messages, what):
        self.until(what, lambda: not self.missing(messages), lambda: self.missing(messages))

    def finish(self, stays=0, flush=False):
        """Wait until only `stays` messages are left in the queues. flush: the operator flushes a queue that stands
        still; only for sites whose mail would otherwise wait for minutes without slotshare, too."""
        def is_done():
            return sum(server.queued() for server in self.servers) <= stays

        # A message can be missed while it moves between two directories, so look twice.
        self.until("the queue is empty", lambda: is_done() and not time.sleep(0.5) and is_done(),
                   nudge=(lambda: self.each("flush")) if flush else None)

    def most(self, hosts):
        """Return the most connections that the receivers whose names match this pattern have had at once."""
        return max((sum(fnmatch.fnmatch(one.host, hosts) for one in sessions) for _, sessions in list(self.ledger.censuses)), default=0)

    def log(self):
        return "".join(server.host.read(server.logs[0]) for server in self.servers)

    def stuck_mail(self):
        """Return what makes `status --check` fail for mail that waits for no limit."""
        answers = [server.host.run("sh", "-c", "slotshare status --check --json 2>/dev/null", check=False) for server in self.servers]
        return [entry["text"] for answer in answers if answer.startswith("{")
                for entry in json.loads(answer)["trouble"] if entry["kind"] == "stuck" and entry["level"] != "note"]

    def require(self, condition, problem):
        """Check something that only makes sense with slotshare."""
        if self.with_slotshare and not condition:
            self.problems.append(problem)

    def blur(self, arrival):
        for blur in self.blurs:
            arrival = blur(arrival)
        return arrival

    def run(self, function):
        try:
            function(self)
            self.until("status finds no stuck mail", lambda: not (self.with_slotshare and self.stuck_mail()))
        except (Stuck, namespaces.Failed, OSError) as problem:
            self.problems.append(str(problem))
        excesses = [excess for limit in self.limits
                    for excess in limit.excesses(self.ledger, self.began, sliding=not self.options.short)]
        ignored = set(self.ignored)
        found = {key: copies for key, copies in fates.collect(self.ledger, self.blur, self.kills).items()
                 if ignored.isdisjoint(key)}
        attempts = fates.vain_attempts(self.ledger)
        for receiver in self.uncompared:
            del attempts[receiver.name]
        return Outcome(found, self.facts, excesses, self.problems, len(self.ledger.sessions), attempts, self.record)

    def save_logs(self, folder):
        shutil.rmtree(folder, ignore_errors=True)
        os.makedirs(folder)
        for server in self.servers:
            with open(f"{folder}/{server.host.name}.log", "w", encoding="utf-8") as log:
                log.writelines(server.host.read(path) for path in server.logs)
        with open(f"{folder}/arrivals", "w", encoding="utf-8") as log:
            log.writelines(f"{m.latest - self.began:7.2f} {fates.keys(m)[0]} {m.session}\n" for m in self.ledger.messages)
