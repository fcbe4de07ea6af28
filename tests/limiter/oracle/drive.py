#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""drive.py FIRST [LAST [JOBS]]: for each seed, let a random operator work on three real bridges with a random configuration.

judge.py describes the verdicts. A seed fixes the file and the choices, but not who wins a race. $SLOTSHARE_BUILD names the build
(default: build/release). The exit status is 1 if there is a finding.
"""
import concurrent.futures
import json
import os
import random
import signal
import sys

from kit.paths import use_python_adapter

use_python_adapter()

from kit.bridges import Cluster, wait_for  # noqa: E402
import model  # noqa: E402
from judge import FindingError, Judge  # noqa: E402

MAILS = [model.Mail(0, binding, *receiver, 1, sender)
         for binding in model.BINDINGS for receiver in model.RECEIVERS for sender in model.SENDERS]
NODES = model.NODES


class AddressedCluster(Cluster):
    """Each node has the addresses that the model gives it."""

    def __init__(self, world, *arguments, **options):
        self.world = world
        super().__init__(*arguments, **options)

    def config_of(self, node, *arguments, **options):
        lines = self.world.node_text(self.nodes.index(node))
        return super().config_of(node, *arguments, **options).replace("[cluster]", f"{lines}[cluster]")


class Run:
    """Use it with `with`. `text` is what the bridges get instead of the model's file, to plant a fault."""

    def __init__(self, seed, world=None, text=None, patience=180, glance=0.15):
        self.random = random.Random(seed)
        self.world = world or model.random_world(self.random)
        self.ends = random.Random(seed)  # its use depends on races, so it must not affect the operator
        self.story = [self.world.text(), *map(self.world.node_text, range(NODES))]
        self.replied = None  # the counter that replies have lowered; False: that has ended
        # No session ends by itself, because the manual promises less then.
        self.cluster = AddressedCluster(self.world, text or self.world.text(), session="600", drain="30", owners=256, start=False)
        self.times = patience, glance
        self.judge = None

    def __enter__(self):
        try:
            for node in self.cluster.nodes:
                node.level = "info"
                node.start()
            wait_for("sessions", lambda: all(node.says("event=session ") for node in self.cluster.nodes))
            self.judge = Judge(self.world, self.cluster.nodes, *self.times)
        except BaseException:
            self.__exit__(*sys.exc_info())
            raise
        return self

    def __exit__(self, kind, value, trace):
        if self.judge is not None:
            self.judge.close()
        self.cluster.__exit__(None if kind is FindingError else kind, value, trace)

    def mail(self):
        return self.random.choice(MAILS)._replace(node=self.random.randrange(NODES), recipients=self.random.choice((1, 1, 2, 5)))

    def mails(self, count):
        """Most of them are alike, so that limits fill."""
        usual = self.mail()
        return [usual._replace(node=self.random.randrange(NODES)) if self.random.random() < 0.6 else self.mail()
                for _ in range(count)]

    # ---- the operator ----

    def command(self, *words):
        """A busy machine can be without a coordinator for a moment, and then a command is refused."""
        node = self.random.choice(self.cluster.nodes)
        self.story.append(f"{node.name}: slotshare {' '.join(words)}")
        wait_for(self.story[-1], lambda: node.ask(*words, "--wait", "170")[0] == 0)

    def settle(self):
        """Wait until all nodes show the new limits, and the shares of a throttled counter fit it."""
        for mail in MAILS:
            for node in range(NODES):
                self.judge.check_explanation(mail._replace(node=node))
            for counter in self.world.counters(mail):
                if counter.key in self.world.throttles and counter.option == model.OPEN:
                    self.judge.eventually("OVER", f"the shares of {counter} exceed it", lambda m=mail, c=counter: self.shares_fit(m, c))

    def shares_fit(self, mail, counter):
        shares = {}
        for node in range(NODES):
            for limit in self.judge.shown(mail._replace(node=node)):
                if limit.limit == counter.most and limit.option == model.OPEN.encode() and not limit.observed:
                    shares[limit.counter] = shares.get(limit.counter, 0) + limit.share
        return all(total <= counter.most for total in shares.values())

    def begin_change(self):
        self.judge.release(self.judge.open)
        if self.replied:  # a change of the limits can end a reply's lowering, so end all
            self.command("override", "clear", "--all")
            self.world.overrides.clear()
            self.world.throttles.clear()
            self.replied = False
            self.settle()

    def section_of_connections(self):
        return self.random.choice([section for section in self.world.sections if not section.is_for_senders()])

    def move(self):
        """Give a node another address."""
        self.begin_change()
        node = self.random.randrange(NODES)
        self.world.addresses[node] = f"192.0.2.{self.random.randint(1, 4)}"
        self.story.append(f"all: reload with {self.world.addresses}")
        self.reload()

    def edit(self):
        self.begin_change()
        section = self.section_of_connections()
        if section.hours and section.names:
            section.hours = "open" if section.hours == "closed" else "closed"
        elif not section.warm_up:
            section.limits[model.OPEN] = (self.random.randint(1, 8), 0)
        self.story.append("all: reload " + section.text(self.world.began).replace("\n", "; "))
        self.reload()

    def reload(self):
        for node in self.cluster.nodes:
            node.write_config(self.cluster.config_of(node, self.world.text()))
            wait_for("a reload", lambda node=node: node.ask("reload", "--wait", "0")[0] in (0, 75))
        self.command("reload")
        self.settle()

    def override(self):
        self.begin_change()
        section = self.section_of_connections()
        if section in self.world.overrides:
            del self.world.overrides[section]
            self.command("override", "clear", *section.options())
        else:
            self.world.overrides[section] = self.random.randint(0, 8)
            self.command("override", "set", str(self.world.overrides[section]), *section.options(), "--for", "1d")
        self.settle()

    def override_counter(self):
        self.begin_change()
        mail = self.mail()
        for counter in self.world.counters(mail):
            section = counter.section
            if section.name and section.count_per and counter.option == model.OPEN:
                names = [*section.options(), *(w for part in section.count_per for w in (f"--{part}", self.world.part(mail, part)))]
                if self.world.throttles.pop(counter.key, None) is not None:
                    self.command("override", "clear", *names)
                else:
                    self.world.throttles[counter.key] = self.random.randint(min(1, counter.most), counter.most)
                    self.command("override", "set", str(self.world.throttles[counter.key]), *names, "--for", "1d")
                self.settle()
                return

    def reply(self):
        """Two of up to four connections are told that they are too many. That halves the counter of this receiver."""
        mail = self.mail()
        counters = self.world.counters(mail)
        of_receiver = [c for c in counters if {"host", "domain"} & {*c.section.names, *c.section.parts(c.option)}
                       and not c.seconds]
        if (self.replied is not None or self.world.overrides or self.world.throttles or len(of_receiver) != 1
                or not of_receiver[0].enforced):
            return
        self.judge.release(self.judge.open)
        while len(self.judge.open) < 4 and self.judge.must_go(mail):
            self.judge.probe(mail)
        count = len(self.judge.open)
        if count >= 2:
            self.judge.eventually("LIE", f"the cluster does not have {count} in use", lambda: all(
                limit.cluster_in_use == count for limit in self.judge.shown(mail) if not limit.seconds))
            self.story.append(f"421 to 2 of {count} of {mail}")
            for attempt in self.judge.open[:2]:
                attempt.slot.report("421 4.7.0 Too many concurrent connections")
            self.judge.release(self.judge.open)
            self.replied = of_receiver[0]
            self.world.throttles[self.replied.key] = count // 2
            self.settle()

    def drain(self):
        self.judge.release(self.judge.open)
        self.judge.disturbed = True
        if self.world.drained:
            self.command("resume", self.cluster.nodes[self.world.drained.pop()].name)
        else:
            self.world.drained.add(self.random.randrange(NODES))
            self.command("drain", self.cluster.nodes[min(self.world.drained)].name)
        self.judge.burst(self.mails(8))

    def restart(self):
        node, how = self.random.choice(self.cluster.nodes), self.random.choice((signal.SIGTERM, signal.SIGKILL))
        self.story.append(f"{node.name}: restart by {how.name}")
        self.judge.disturbed = True
        node.kill(how)
        self.judge.burst(self.mails(8), node.start)

    # ---- the mail ----

    def send(self):
        judge = self.judge
        judge.burst(self.mails(6))
        for mail in self.mails(6):
            judge.probe(mail)
        blocked, others = next((mail for mail in self.mails(12) if judge.obstacles(mail)), None), self.mails(3)
        if blocked is not None:
            judge.beside_waiter(blocked, others)
        judge.check_explanation(self.mail())
        for holder in judge.open:
            rivals = judge.rivals(holder, MAILS)
            if rivals is not None:
                judge.goes_first(holder, *rivals)
                break
        judge.release([attempt for attempt in judge.open if self.ends.random() < 0.5])

    def play(self, steps):
        self.settle()
        for _ in range(steps):
            self.send()
            self.random.choice((self.edit, self.override, self.override_counter, self.override_counter, self.reply, self.reply,
                                self.drain, self.restart, self.move))()
        self.send()
        self.judge.eventually("LIE", "status --check fails, although mail waits only for its limits", self.status_is_content)

    def status_is_content(self):
        """Other kinds of problems can come from the machine, or are the cost of a restart."""
        answers = [node.ask("status", "--check", "--json")[1] for node in self.cluster.nodes]
        return all(answer.startswith("{") for answer in answers) and not any(
            entry["level"] != "note" and entry["kind"] in ("stuck", "holder", "bridge-dead", "no-session", "down")
            for answer in answers for entry in json.loads(answer)["trouble"])


def run_seed(seed, steps=5):
    """Return the finding with its story; "": there is none."""
    with Run(seed, patience=int(os.environ.get("ORACLE_PATIENCE", "180"))) as run:
        try:
            run.play(steps)
        except FindingError as finding:
            return "\n".join([*run.story, str(finding)])
    return ""


def main(first, last=None, jobs=1):
    seeds = range(first, (first if last is None else last) + 1)
    failed = False
    with concurrent.futures.ProcessPoolExecutor(jobs) as pool:
        for seed, finding in zip(seeds, pool.map(run_seed, seeds)):
            print(f"seed {seed}: " + (f"\n{finding}" if finding else "nothing found"), flush=True)
            failed = failed or bool(finding)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])) if 2 <= len(sys.argv) <= 4 else __doc__)
