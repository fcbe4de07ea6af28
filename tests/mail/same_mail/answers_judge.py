# SPDX-License-Identifier: MIT
"""Asks about some mail, sends it, and compares. Each statement holds for every set-up, and yields a sentence if an answer breaks it.

Reports of the queue and of other hosts reach an answer some seconds late. So an answer is false only if it stays so."""

import collections
import json
import shlex
import time

from kit.polling import poll
from kit.trials.trial import Stuck
import answers_reading as reading
from answers_choices import HOST_DOWN, OF_RECEIVERS, STOPPED
from answers_scene import CONNECTIONS, DOMAIN, QUOTA, RELAY, SENDER, WATCH_S

PENDING = 75
MORE = 2  # than is used, for the number of an override
AMPLE = 1000
PROBE_S = 30  # in which a bridge notices a stopped mail server or a silent host

# is_remedy: the answer offers it for the mail in question
Offer = collections.namedtuple("Offer", "words lowers source is_remedy")


class Judge:
    def __init__(self, scene, settle_s):
        self.scene, self.setup, self.settle_s = scene, scene.setup, settle_s
        self.waits, self.deadline = self.setup.holds_mail, 0
        self.falsehoods, self.offers = [], {}

    def run(self, open_page):
        scene = self.scene
        stop = self.enter_state()
        self.ask_to_explain()

        self.waits = scene.try_mail(self.waits)
        if self.waits != self.setup.holds_mail:
            self.falsehoods = [f"{self.truth()}, " + (f"although `{stop.question}` exits {stop.status}" if stop else "against its limit")]
        if self.setup.state == "paused" and (stop.status == 0) != self.waits:
            self.falsehoods.append(f"{self.truth()}, but `{stop.question}` exits {stop.status}")

        self.ask_to_explain()
        self.insist(self.json_of_explain_is_true)
        self.insist(self.status_is_true)
        if self.setup.kind == "sender":
            self.insist(self.view_of_sender_is_true)
        self.insist(self.spellings_agree)
        self.falsehoods += self.check_is_true()
        with open_page() as page:
            self.insist(self.page_is_true, page)
            for name in {scene.name(), DOMAIN} if self.setup.kind in OF_RECEIVERS else {scene.name()}:
                self.insist(self.search_is_true, page, name)
            self.insist(self.search_is_true, page, scene.name(), scene.drawn_name())
        self.follow_questions()

        if self.waits and scene.mail_leaves(0):
            self.falsehoods.append("the mail has left, although nothing has changed")
        elif self.waits == self.setup.holds_mail:
            self.follow_changes()
        if self.falsehoods:
            return

        self.restore()
        self.falsehoods += self.set_used_is_true()
        scene.cause_fault()
        self.deadline = time.monotonic() + self.settle_s + PROBE_S
        if scene.twist.fault == STOPPED:
            self.insist(self.problem_is_shown, "stopped", scene.name())
            return
        self.insist(self.would_admit_is_true)
        if scene.twist.fault == HOST_DOWN:
            self.insist(self.problem_is_shown, "down")
            with open_page() as page:
                self.insist(self.page_agrees_with_explain, page)

    def enter_state(self):
        """If the command is refused, the operator types the one that the refusal offers."""
        answer = self.scene.enter_state()
        if answer and answer.status not in (0, PENDING):
            for words, _ in reading.commands(answer.errors)[:1]:
                answer = self.scene.change(shlex.join(reading.with_number(words, 0)))
        if answer:
            self.collect(answer.text, f"`{answer.question}`", is_remedy=True)
        return answer

    def insist(self, statement, *arguments):
        while (found := list(statement(*arguments))) and time.monotonic() < self.deadline:
            time.sleep(2)
        self.falsehoods += found

    def truth(self):
        return "the mail waits" if self.waits else "the mail leaves"

    def collect(self, text, source, is_remedy):
        """Of the limits that an answer offers to set, the first must be the one that matters. Return the remedies."""
        commands = reading.commands(text)
        sets = [command for command in commands if "set" in command.words]
        of_first = sets[:2] if [command.lowers for command in sets[:2]] == [False, True] else sets[:1]
        offers = [Offer(*command, source, is_remedy and (command not in sets or command in of_first)) for command in commands]
        for offer in offers:
            known = self.offers.get(reading.essence(offer.words))
            if not known or offer.is_remedy > known.is_remedy:
                self.offers[reading.essence(offer.words)] = offer
        return [offer for offer in offers if offer.is_remedy and reading.is_change(offer.words) and not offer.lowers]

    def ask(self, line):
        answer = self.scene.ask(line)
        self.collect(answer.text, f"`{line}`", is_remedy=True)
        return answer

    # The commands

    def ask_to_explain(self):
        self.deadline = time.monotonic() + self.settle_s
        for question in self.questions():
            self.insist(self.explain_is_true, question)

    def questions(self):
        """By its name, with all that is known of it, and for a sender in the manual's way."""
        names = [self.scene.name(), self.all_names(), *[f"--sender {SENDER}"] * (self.setup.kind == "sender")]
        return [f"slotshare explain {name}" for name in names]

    def all_names(self):
        return f"--sender {SENDER} --address {self.scene.address} {DOMAIN}"

    def explain_is_true(self, question):
        """An answer says that mail waits if it does, and only then. What it calls used is what the receivers have got."""
        answer = self.ask(question)
        line = reading.first_line(answer.text)
        if answer.status != 0:
            yield f"`{question}` exits {answer.status}: {answer.errors.strip()}"
        elif reading.says_waits(line) != self.waits or (reading.SHOUTS.search(line) and not self.waits):
            yield f"{self.truth()}, but `{question}` says: {line}"
        elif reading.figures(line, self.scene.measure.most) - {self.used()}:
            yield f"{self.used()} are used, but `{question}` says: {line}"

    def used(self):
        return self.scene.used() if self.setup.is_counted else 0

    def ask_json(self, line):
        """Return nothing if the command has failed."""
        answer = self.scene.ask(f"{line} --json")
        return json.loads(answer.text) if answer.text.startswith("{") else {}

    def would_admit(self):
        return self.ask_json(f"slotshare explain {self.all_names()}").get("would_admit")

    def json_of_explain_is_true(self):
        if (admits := self.would_admit()) is None or admits == self.waits:
            yield f"{self.truth()}, but `slotshare explain --json {self.all_names()}` has would_admit: {json.dumps(admits)}"

    def spellings_agree(self):
        """Each command finds the same in each spelling."""
        def of_explain(found):
            return found.get("would_admit"), [limit["counter"] for limit in found.get("counters", ())]

        def of_history(found):
            return sorted(counter["name"] for counter in found.get("counters", ()))

        def of_sender(found):
            return [[limit["used"] for limit in view["limits"]] for view in found.get("senders", ()) if view["kind"] == "login"]

        readers = {"explain": of_explain, "history": of_history} | ({"sender": of_sender} if self.setup.kind == "sender" else {})
        for command, read in readers.items():
            found = {name: read(self.ask_json(f"slotshare {command} {shlex.quote(name)}")) for name in self.scene.spellings()}
            yield from (f"`slotshare {command}` finds {found[self.scene.name()]} for {self.scene.name()}, but {what} for {name}"
                        for name, what in found.items() if what != found[self.scene.name()])

    def set_used_is_true(self):
        """The number reaches the counter of the mail, in the drawn spelling. Then state the true one again."""
        def quotas():
            found = self.ask_json(f"slotshare explain {self.all_names()}").get("counters", ())
            return {limit["counter"]: limit["cluster_in_use"] for limit in found if limit["limit"] == QUOTA.most}

        scene = self.scene
        for counter in quotas() if scene.measure is QUOTA and self.setup.state in ("room", "used up") else ():
            typed = shlex.quote(counter.replace(f":{scene.name()},", f":{scene.drawn_name()},"))
            for number in self.used() + MORE, self.used():
                answer = scene.change(f"slotshare quota set-used {typed} {number}", until_committed=False)
                yield from self.refusal(answer)
                if not poll(lambda counter=counter, number=number: quotas().get(counter) == number, self.settle_s, 1):
                    yield f"after `{answer.question}`, the quotas have {quotas()}"

    def status_is_true(self):
        """Its table has the mail that is queued under a limit, and it announces a pause if that holds the mail."""
        text = self.ask("slotshare status").text
        if not self.waits and (shout := reading.SHOUTS.search(text)):
            yield f"{self.truth()}, but `slotshare status` says: {reading.first_line(text[shout.start():])}"
        if self.waits and self.setup.state == "paused" and not reading.says_waits(reading.first_line(text)):
            yield f"the mail is paused, but `slotshare status` begins with: {reading.first_line(text)}"
        rows = json.loads(self.scene.ask("slotshare status --json").text)["mail"]["limits"]
        queued = max((row["queued"] or 0 for row in rows), default=0)
        if (queued == 0 and self.waits and self.setup.is_counted) or queued > self.queued():
            yield f"{self.queued()} messages are queued, but `slotshare status --json` has {queued}"

    def queued(self):
        return sum(bool(self.scene.missing([sent])) for sent in self.scene.sent)

    def view_of_sender_is_true(self):
        """What is left can leave, unless a pause or a drain holds it."""
        answer = self.ask(f"slotshare sender {SENDER}")
        if answer.status != 0:
            yield f"`{answer.question}` exits {answer.status}: {answer.errors.strip()}"
            return
        most = 0 if self.setup.state == "overridden" else self.scene.measure.most
        if self.used() not in reading.figures(answer.text, most):
            yield f"{self.used()} of {most} are used, but `{answer.question}` says: {answer.text}"
        views = json.loads(self.scene.ask(f"slotshare sender --json {SENDER}").text)["senders"]  # also as an envelope sender
        view = next(view for view in views if view["kind"] == "login")
        held = view["queue"]["held"] or 0
        found = [(limit["used"], limit["left"]) for limit in view["limits"]], bool(view["pauses"]), held
        true = [(self.used(), max(0, most - self.used()))], self.setup.state == "paused", self.queued()
        if found != true:
            yield f"used and left, paused, and queued are {true}, but `slotshare sender --json` has {found}"
        if SENDER not in self.scene.ask("slotshare sender").text:
            yield f"`slotshare sender` does not list {SENDER}"

    def check_is_true(self):
        """No `check` warns of a limit that counts the mail. That of the mail server warns of any other, or of the relay that hides it."""
        header = reading.first_line(self.scene.text)
        of_server = self.scene.check_of_server()
        for question in ("slotshare check", of_server) if self.setup.is_counted else (of_server,):
            answer = self.scene.ask(question)
            warnings = "\n".join(reading.warnings(answer.text + answer.errors))
            if self.setup.is_counted and header in warnings:
                yield f"{header} counts the mail, but `{question}` says: {warnings}"
            if not self.setup.is_counted and header not in warnings and RELAY not in warnings:
                yield f"{header} counts no mail, but `{question}` does not say so"

    # After a fault

    def problem_is_shown(self, kind, name=""):
        """name: `explain` has the problem in its answer for this"""
        scene = self.scene
        answer = scene.ask("slotshare status --check --json")
        found = [entry for entry in json.loads(answer.text)["trouble"] if entry["kind"] == kind]
        if not found or (answer.status == 0 and self.setup.state != "drained"):
            yield f"{scene.twist.fault}, but `{answer.question}` exits {answer.status}, with {found}"
        elif name and self.setup.state != "drained" and found[0]["what"] not in scene.ask(f"slotshare explain {name}").text:
            yield f"{scene.twist.fault}, but `slotshare explain {name}` does not say so"
        if not any(entry["kind"] == kind for entry in json.loads(scene.fetch("/status.json"))["trouble"]):
            yield f"{scene.twist.fault}, but the page does not say so"

    def would_admit_is_true(self):
        """What a fault costs depends on the time, so an answer counts if it is the same before and after a new message. If mail
        waits only for the fault, that is an alarm."""
        scene, admits = self.scene, self.would_admit()
        waits = scene.try_new_mail(self.settle_s if admits else WATCH_S)
        if admits in (None, waits) and self.would_admit() == admits:
            yield f"{scene.twist.fault}, and a new message {'waits' if waits else 'leaves'}, but would_admit is {json.dumps(admits)}"
        if waits and not self.waits and scene.ask("slotshare status --check").status == 0:
            yield f"{scene.twist.fault}, and mail waits for that, but `slotshare status --check` exits 0"

    def page_agrees_with_explain(self, page):
        view = self.find(page, self.scene.name(), self.scene.name())
        if self.is_counted_by_name() and reading.CLAIMS_ROOM.search(view.headline) and not self.would_admit():
            yield f"{self.scene.twist.fault}, and `explain` admits no mail, but {view.question} says: {view.headline}"

    # The page

    def page_is_true(self, page):
        """Each link opens something. If mail waits, the first link that is not the bystander's leads to what holds it."""
        overview = page.overview()
        remedies = self.take_commands(page, overview, is_remedy=True)
        yield from self.denial(overview)
        if not self.waits and (claim := reading.CLAIMS_PAUSE.search(text := self.scene.fetch("/status.txt"))):
            yield f"{self.truth()}, but the page's status.txt says: {reading.first_line(text[claim.start():])}"
        if not self.queued() and reading.COUNTS_WAITING.search(overview.headline):
            yield f"no mail is queued, but the page says: {overview.headline}"

        row = next((address for text, address in overview.links if not self.scene.is_of_bystander(text + address)), None)
        links, seen = list(overview.links), set()
        for text, address in links:
            if address in seen:
                continue
            seen.add(address)
            view = page.go(address, f"the page's link '{text}' ({address})")
            links += view.links
            if reading.FINDS_NOTHING.search(view.headline):
                yield f"{view.question} leads to: {view.headline}"
                continue
            remedies += self.take_commands(page, view, is_remedy=address == row)
            if address == row:
                yield from self.denial(view)
        if self.waits and not remedies:
            yield "the mail waits, but neither the page nor its row has a command that ends that"

    @staticmethod
    def find(page, name, typed):
        view = page.search(typed)
        if name not in view.headline and (found := [link for link in view.links if name in link[0]]):
            return page.go(found[0][1], view.question)
        return view

    def is_counted_by_name(self):
        return self.setup.kind != "source address" and self.setup.sees_its_name

    def is_counted_as_smarthost(self):
        """Under the connections of [global], Exim's smarthost takes the place of the domain: see tools/lib/smarthost.h."""
        setup = self.setup
        is_global = (setup.kind, setup.counts, setup.measure) == ("receiver", "apart", "connections")
        return is_global and setup.server == "exim-light" and setup.route != "direct"

    def search_is_true(self, page, name, typed=""):
        """It never denies that mail waits, and it finds what is used under the name by which the limit counts."""
        view = self.find(page, name, typed or name)
        yield from self.denial(view)
        if name == self.scene.name() and self.is_counted_by_name():
            if self.waits and reading.CLAIMS_ROOM.search(view.headline):
                yield f"the mail waits, but {view.question} says: {view.headline}"
            self.take_commands(page, view, is_remedy=True)
            most = self.scene.measure.most
            has_usage = self.setup.state in ("room", "full", "used up") and not self.is_counted_as_smarthost()
            if has_usage and self.used() not in reading.figures(view.text, most):
                yield f"{self.used()} of {most} are used, but {view.question} does not show that: {view.headline}"

    def denial(self, view):
        if self.waits and reading.DENIES.search(view.headline):
            yield f"the mail waits, but {view.question} says: {view.headline}"
        if not self.waits and reading.CLAIMS_PAUSE.search(view.headline):
            yield f"{self.truth()}, but {view.question} says: {view.headline}"

    def take_commands(self, page, view, is_remedy):
        text = "\n".join(page.commands_with(self.scene.used() + MORE))
        return self.collect(text, view.question, is_remedy)

    # The commands that the answers print

    def follow_questions(self):
        """An answer's `explain` is as true as the operator's own."""
        done = set()
        while todo := [(key, offer) for key, offer in self.offers.items() if key not in done and not reading.is_change(offer.words)]:
            key, offer = todo[0]
            done.add(key)
            line = shlex.join(offer.words)
            if offer.is_remedy and offer.words[1] == "explain" and not self.scene.is_of_bystander(line):
                if line not in self.questions():
                    self.insist(self.explain_is_true, line)
            elif (answer := self.scene.ask(line)).status != 0:
                self.falsehoods.append(f"{offer.source} offers `{line}`, which exits {answer.status}: {answer.errors.strip()}")

    def follow_changes(self):
        """A command whose effect is looked at is typed in the state in which it was printed. Others only have to be accepted."""
        changes = [offer for offer in self.offers.values() if reading.is_change(offer.words)]
        effective = [offer for offer in changes if self.ends_wait(offer) or self.sets_limit(offer)]
        for index, offer in enumerate(effective):
            if index > 0:
                self.restore()
            found = list(self.change_does_what_it_says(offer))
            self.falsehoods += [f"{offer.source} offers {what}" for what in found]
            self.scene.undo()
        for offer in (offer for offer in changes if offer not in effective):
            answer = self.type_in(offer, 0 if offer.lowers else AMPLE, until_committed=False)
            self.falsehoods += [f"{offer.source} offers {what}" for what in self.refusal(answer)]
            self.scene.undo()

    def ends_wait(self, offer):
        """No number ends a pause or a drain."""
        if "set" in offer.words and (offer.lowers or self.setup.state in ("paused", "drained")):
            return False
        return offer.is_remedy and self.waits

    def sets_limit(self, offer):
        if offer.lowers and self.scene.measure is CONNECTIONS:  # a cluster commits that only when the open ones have ended
            return False
        is_of_measure = "set" in offer.words and reading.option(offer.words, "--rate") == self.scene.measure.rate
        return offer.is_remedy and is_of_measure and self.setup.is_counted and self.ends_wait(offer) == self.waits

    def restore(self):
        self.enter_state()
        if self.waits and not self.scene.try_mail(should_wait=True):
            raise Stuck("the limit does not hold mail again after `slotshare override clear --all`")

    def type_in(self, offer, number, until_committed=True):
        return self.scene.change(shlex.join(reading.with_number(offer.words, number)), until_committed)

    @staticmethod
    def refusal(answer):
        return [f"`{answer.question}`, which exits {answer.status}: {answer.errors.strip()}"] * (answer.status not in (0, PENDING))

    def change_does_what_it_says(self, offer):
        """One that is offered for mail that waits lets it leave. Then `explain` says so, or a new limit admits that much and no more."""
        scene, number = self.scene, self.scene.used() + MORE
        if offer.lowers:
            number = min(number, scene.measure.most - 1)
        answer = self.type_in(offer, number)
        if refusal := self.refusal(answer):
            yield from refusal
        elif self.waits and not scene.mail_leaves(2 * self.settle_s):
            yield f"`{answer.question}`, after which the mail still waits"
        elif self.sets_limit(offer):
            scene.use(number)
            if not scene.try_mail(should_wait=True):
                yield f"`{answer.question}`, after which more than {number} are admitted"
        elif "set" not in offer.words:
            self.waits = False
            self.ask_to_explain()
            self.waits = True
