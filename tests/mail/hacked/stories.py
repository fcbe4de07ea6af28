# SPDX-License-Identifier: MIT
"""A login and a web site are hacked, and send to a spammer's list beside honest customers. Each story has another way to stop them."""

import dataclasses
import email
import email.policy
import math
import re
import time

from scene import POSTMASTER, Copy, Customer, Mail, Scene, is_in_dead_domain, must_bounce
from stacks import DOMAIN, FORWARDS

UNKNOWN_MIN = 20  # the alarm's threshold
PAUSE_WITHIN_S, MAIL_WITHIN_S = 120, 60
NEWS = "news@sender.example"
LIMITS = """\
[limit "each"]
senders = !newsletter
count_per = sender
recipient_rate = {limit}/h
{more}
[limit "newsletter"]
senders = newsletter
recipient_rate = 1000/h
{more}
"""


@dataclasses.dataclass(frozen=True)
class Form:
    limit: int  # recipients of a sender in an hour, where that is to stop it
    every_s: int  # between two rounds of `slotshare notify`
    watch_s: int  # for so long, nothing must happen
    asserts_times: bool


SHORT, LONG = Form(60, 1, 5, False), Form(200, 15, 70, True)


def spam(hacked: Customer, recipients: int, only_dead_domains: bool = False) -> Mail:
    """Of 20 addresses, 12 have no mailbox and 5 no domain. Most messages have several. The senders are forged, one as a customer."""
    targets = [("dead", "gone{}.example")] * 5
    if not only_dead_domains:
        targets += [("dead", "one.example")] * 11 + [("dead", "slow.example"), *(("live", f"{n}.example") for n in ("one", "slow", "grey"))]
    addresses = [hacked.address(word, domain.format(n)) for n in range(recipients) for word, domain in [targets[7 * n % len(targets)]]]

    mail: Mail = []
    while addresses:
        width = (1, 4, 5)[len(mail) % 3]
        mail.append((NEWS if len(mail) % 4 == 0 else f"forged{len(mail)}@victim.example", addresses[:width]))
        del addresses[:width]
    return mail


def news_in(notice: bytes) -> str:
    """Leave out its last part, which repeats what earlier notices have told."""
    return email.message_from_bytes(notice, policy=email.policy.default).get_content().partition("Also at present:")[0]


class Story:
    """Each honest customer but the person has more bounces than the alarm's threshold."""

    def __init__(self, scene: Scene, form: Form, has_filter: bool) -> None:
        self.scene, self.form, self.has_filter = scene, form, has_filter
        user = "local user" if scene.server_class.has_local_users else "login"
        self.hacked = [Customer("mallory"), Customer("web1", user)]
        self.newsletter, self.person = Customer("newsletter"), Customer("paula")
        self.blocked, self.greylisted = Customer("bakery", user), Customer("florist")
        self.forwarded = Customer("outsider", "stranger")
        self.honest = [self.newsletter, self.person, self.blocked, self.greylisted, self.forwarded]

    def begin(self, config: str) -> None:
        self.scene.open_for_business(config, self.hacked + self.honest, self.has_filter)

    def send_honest_mail(self) -> None:
        news, send = self.newsletter, self.scene.send_as
        readers = [news.address("dead", f"gone{n}.example") if n % 20 == 0 else news.address("dead", "one.example") if n % 20 == 10 else
                   news.address("live", "slow.example" if n >= 200 else "one.example") for n in range(240)]
        readers.sort(key=lambda reader: not must_bounce(reader))  # the worst order: the dead ones fill the first message
        send(news, [(NEWS, readers[n:n + 60]) for n in range(0, len(readers), 60)])

        for customer, domain in (self.blocked, "blocking.example"), (self.greylisted, "grey.example"):
            send(customer, [(f"{customer.name}@sender.example", [customer.address("live", domain) for _ in range(8)]) for _ in range(3)])
        aliases = [f"{alias}@{DOMAIN}" for alias in FORWARDS]
        send(self.forwarded, [("shop@stranger.example", aliases[n:n + 9]) for n in range(0, len(aliases), 9)])
        send(self.person, [("paula@sender.example", [self.person.address(*target)])
                           for target in (("dead", "one.example"), ("dead", "gone.example"), ("live", "one.example"))])

    def until_honest_mail_ends(self) -> None:
        """A limit stays used up for an hour, so mail that waited for it would never end."""
        for customer in self.person, self.blocked, self.newsletter:
            self.scene.send_as(customer, [(NEWS, [customer.address("live", "one.example")])])
        for customer in self.honest:
            self.scene.until_ended(customer.sent, f"the mail of {customer.name} has arrived or bounced")

    def send_spam(self, recipients: int, only_dead_domains: bool = False) -> list[Copy]:
        return [copy for hacked in self.hacked for copy in self.scene.send_as(hacked, spam(hacked, recipients, only_dead_domains))]

    def check_no_honest_customer_is_blamed(self) -> None:
        blame = [*self.scene.alarms(), *(f"a pause of {name}" for names in self.scene.paused() for name in names)]
        for text in blame:
            is_of_hacked = any(hacked.name in text for hacked in self.hacked)
            self.scene.require(is_of_hacked, f"an honest customer is blamed: {text[:300]}")

    def watch(self) -> None:
        """Let the mail servers retry what they hold."""
        self.scene.each("flush")
        end = time.monotonic() + self.form.watch_s
        while time.monotonic() < end:
            self.check_no_honest_customer_is_blamed()
            time.sleep(1)

    def check_held(self, held: list[Copy]) -> None:
        self.watch()
        ended = self.scene.ended(held)
        left = [to for identity, to in held if (identity, to) in ended or to in self.scene.offered]
        self.scene.require(not left, f"{len(left)} of {len(held)} recipients of paused senders were offered or have bounced, "
                                     f"{sum(map(is_in_dead_domain, left))} of them in dead domains")

    def check_each_ends_once(self, customers: list[Customer]) -> None:
        ends = self.scene.ends()
        for customer in customers:
            wrong = [(copy, kinds) for copy in customer.sent if (kinds := [kind for kind, _ in ends.get(copy, ())])
                     != ["notice (failed)" if must_bounce(copy[1]) else "mail"]]
            self.scene.require(not wrong, f"{len(wrong)} recipients of {customer.name} had the wrong end, such as {wrong[:1]}")

    def check_limit(self, hacked: Customer, limit: int) -> None:
        ended = [to for _, to in self.scene.ended(hacked.sent)]
        bounced = list(filter(must_bounce, ended))
        offered = sum(to in self.scene.offered for _, to in hacked.sent)
        figures = (f"{hacked.name}, at a limit of {limit}: {len(hacked.sent)} recipients sent, {offered} offered, "
                   f"{len(ended) - len(bounced)} accepted, {len(bounced)} bounced ({sum(map(is_in_dead_domain, bounced))} in dead domains)")
        (self.scene.notes if max(len(ended), offered) <= limit else self.scene.problems).append(figures)


class Limited(Story):
    """The limit stops the spam, `status` raises the alarm, and the operator's pause also holds mail that needs no connection."""

    def check_long_list(self, hacked: Customer, mail: Mail) -> None:
        command = f"slotshare {self.scene.server_class.adapter_with_list} list --long --sender {hacked.name} 2>/dev/null"
        lines = [line.split() for server in self.scene.servers for line in server.host.run("sh", "-c", command, check=False).splitlines()]
        listed = sorted((words[3], sorted(words[4:])) for words in lines)
        self.scene.require(listed == sorted((f"<{sender}>", sorted(to)) for sender, to in mail), f"list --long has {listed}")

    def play(self) -> None:
        scene, limit = self.scene, self.form.limit
        self.begin(LIMITS.format(limit=limit, more=""))
        self.send_spam(limit)
        self.send_honest_mail()
        self.send_spam(limit)
        scene.until("the spam has used most of its limit", lambda: all(len(scene.ended(one.sent)) > 0.7 * limit for one in self.hacked))
        self.until_honest_mail_ends()
        self.watch()
        for hacked in self.hacked:
            self.check_limit(hacked, limit)
        self.check_each_ends_once(self.honest)
        scene.require(not any(scene.paused()), "a sender is paused without pause_when")

        # This one has not used its limit, so only the pause can hold its mail.
        late = Customer("trudy")
        scene.servers[0].host.run("slotshare", "pause", "--from", late.name)
        self.hacked.append(late)
        mail = spam(late, 10, only_dead_domains=True) + spam(late, 10)
        self.check_held(scene.send_as(late, mail))
        if scene.server_class.adapter_with_list:
            self.check_long_list(late, mail)

        scene.until("status has the alarm for both", lambda: all(one.name in " ".join(scene.alarms()) for one in self.hacked[:2]),
                    progress=lambda: 0)
        self.check_no_honest_customer_is_blamed()


class Paused(Story):
    """The spam pauses its senders, and the postmaster is told. The limit has room for all of it, so it can leave after `resume`."""

    FIRST_WAVE, SECOND_WAVE, LIMIT = 40, 40, 200  # each wave alone is enough for the alarm

    def threshold_time(self, hacked: Customer) -> float:
        """Return when the receivers knew of enough unknown recipients."""
        ends = self.scene.ends()
        times = [self.scene.offered.get(to) or ends.get((identity, to), [("", math.inf)])[0][1]
                 for identity, to in hacked.sent if must_bounce(to)]
        return sorted(times)[UNKNOWN_MIN - 1]

    def notices_of_pause(self, hacked: Customer) -> list[float]:
        """Return when each has arrived. A notice names a pause by the command that ends it."""
        return [message.latest for message in self.scene.mail_to_postmaster()
                if re.search(rf"slotshare resume --from \S*{hacked.name}\b", news_in(message.text))]

    def until_paused_and_told(self) -> None:
        paused_at: dict[Customer, float] = {}

        def are_paused() -> bool:
            everywhere = set.intersection(*self.scene.paused())
            for hacked in self.hacked:
                if hacked.name in everywhere:
                    paused_at.setdefault(hacked, time.monotonic())
            return len(paused_at) == len(self.hacked)

        self.scene.until("all hosts have paused both", are_paused)
        self.scene.until("the postmaster is told", lambda: all(map(self.notices_of_pause, self.hacked)))
        for hacked, at in paused_at.items():
            threshold, told = self.threshold_time(hacked), self.notices_of_pause(hacked)[0]
            times = f"{hacked.name}: from the threshold, {at - threshold:.0f} s to the pause, and {told - threshold:.0f} s to the mail"
            is_late = self.form.asserts_times and (at - threshold > PAUSE_WITHIN_S or told - at > MAIL_WITHIN_S)
            (self.scene.problems if is_late else self.scene.notes).append(times)

    def play(self) -> None:
        scene = self.scene
        self.begin(f"[defaults]\nnotify = {POSTMASTER}\n" + LIMITS.format(limit=self.LIMIT, more="pause_when = rejected"))
        scene.start_notifiers(self.form.every_s)
        self.send_honest_mail()
        self.send_spam(self.FIRST_WAVE)
        self.until_paused_and_told()

        held = self.send_spam(self.SECOND_WAVE)
        self.until_honest_mail_ends()
        self.check_held(held)
        for hacked in self.hacked:
            count = len(self.notices_of_pause(hacked))
            scene.require(count == 1, f"{count} mails announce the pause of {hacked.name}")

        operator = scene.servers[-1]
        for pause in scene.ask(operator, "override list")["pauses"]:
            operator.host.run("slotshare", "resume", *pause["pause"].split())
        scene.until("all hosts have resumed", lambda: not any(scene.paused()))
        for hacked in self.hacked:
            scene.until_ended(hacked.sent, f"the mail of {hacked.name} has left after resume")
        self.watch()

        scene.require(not any(scene.paused()), f"paused again after resume: {scene.paused()}")
        self.check_each_ends_once(self.hacked + self.honest)


class Backlog(Paused):
    """Another customer's mail fills a receiver, so a newsletter's dead addresses bounce long before its other mail is tried. The spam
    goes to dead domains, but for a little that waits at the same receiver."""

    def play(self) -> None:
        scene, news = self.scene, self.newsletter
        busy = scene.receiver("mx.busy.example", "busy.example", message_s=0)
        busy.flowing.clear()
        self.begin(f'[defaults]\nnotify = {POSTMASTER}\n[domain "busy.example"]\ncluster_max_outbound_connections = 3\n'
                   + LIMITS.format(limit=self.LIMIT, more="pause_when = rejected"))
        scene.start_notifiers(self.form.every_s)
        scene.send_as(self.person, [("paula@home.example", [self.person.address("live", "busy.example")]) for _ in range(25)])

        dead = [news.address("dead", domain) for n in range(22) for domain in (f"gone{n}.example", "one.example")]
        readers = dead + [news.address("live", "busy.example") for _ in range(160)]
        bounced = [copy for copy in scene.send_as(news, [(NEWS, readers[n::4]) for n in range(4)]) if copy[1] in dead]
        for hacked in self.hacked:
            waits = f"{hacked.name}@victim.example", [hacked.address("live", "busy.example") for _ in range(5)]
            mail = spam(hacked, self.FIRST_WAVE, only_dead_domains=True)
            mail.sort(key=lambda message: message[0] == NEWS)  # the worst order: it ends with the newsletter's address
            scene.send_as(hacked, [*mail, waits])
        scene.until("both hacked senders are paused", lambda: {one.name for one in self.hacked} <= set.intersection(*scene.paused()),
                    progress=lambda: 0)
        self.watch()
        scene.notes.append(f"{sum(to in scene.offered for _, to in bounced)} dead mailboxes of the newsletter were offered meanwhile")

        busy.flowing.set()
        for customer in self.person, news:
            scene.until_ended(customer.sent, f"the mail of {customer.name} has arrived or bounced")
        self.check_no_honest_customer_is_blamed()
        self.check_each_ends_once([self.person, news])


class Bridgeless(Story):
    """A bridge dies while the spam begins. A quota then stops at what that bridge has stored."""

    def play(self) -> None:
        scene, limit = self.scene, self.form.limit
        self.begin(LIMITS.format(limit=limit, more=""))
        scene.until_ended(self.send_spam(5), "the first spam has ended")
        scene.servers[0].bridge.kill()

        self.hacked.append(Customer("trudy"))  # it has no counter yet
        self.send_spam(2 * limit)
        for _ in range(2):
            self.watch()
        for hacked in self.hacked:
            self.check_limit(hacked, limit)


STORIES = {"limited": Limited, "paused": Paused, "backlog": Backlog, "bridgeless": Bridgeless}
