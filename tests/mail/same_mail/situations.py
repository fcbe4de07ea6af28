# SPDX-License-Identifier: MIT
"""The table of situations for alarms_test.py. A story starts its hosts, and its rows then follow each other on them. A row
causes its situation, and can return a repair, after which all must be well again."""

import collections
import itertools
import json
import os
import random
import signal
import time

from kit.trials.mail_server import CONFIG, OUTPUT
from kit.trials.trial import SENDER, to

Story = collections.namedtuple("Story", "name begin nodes rows")
Row = collections.namedtuple("Row", "name cause code kind alert servers domain")
STORIES, SHORT_STORIES = {}, []
TROUBLE, FLOODS, DOWN = "SlotshareTrouble", "SlotshareSenderFloods", "SlotshareDown"
BLOCKED = "554 5.7.1 Service unavailable; Client host [198.19.1.2] blocked using zen.spamhaus.org"
GREYLISTED, FULL, UNKNOWN = "451 4.7.1 Greylisted, try again later", "452 4.2.2 Mailbox full", "550 5.1.1 No such user"
EACH_DOMAIN = "[global]\ncount_per = domain\nconnections = 5\n"
EACH_SENDER = '[limit "each"]\ncount_per = sender\nmessage_rate = 3/h\n'
MALLORY = "mallory@sender.example"


def story(nodes=1, is_long=False):
    def register(begin):
        STORIES[begin.__name__] = Story(begin.__name__, begin, nodes, [])
        if not is_long:
            SHORT_STORIES.append(begin.__name__)
    return register


def row(code=0, kind="", alert="", exim=False, postfix=True, domain=""):
    """Add a row to the last story: the exit status of `status --check`, the kind of problem, and the alert that fires.
    domain: `explain` must name the problem for its mail."""
    def register(cause):
        servers = ["postfix"] * postfix + ["exim-light"] * exim
        list(STORIES.values())[-1].rows.append(Row(cause.__name__, cause, code, kind, alert, servers, domain))
    return register


def start(t, limits, **of_postfix):
    t.text = limits
    t.good = [receiver(t, name) for name in ("one", "two", "three")]
    t.start(connect_timeout=3000, **({"smtpd_authorized_xclient_hosts": "127.0.0.1", **of_postfix} if t.is_postfix else {}))


def receiver(t, name, reply=None):
    return t.receiver(f"mx.{name}.example", f"{name}.example", tls="none", message_s=0, refuse=lambda _: reply)


def limit_for(name):
    return f'[limit "{name}"]\nhosts = mx.{name}.example\nconnections = 5\n'


def dead(t, name):
    t.mx(f"mx.{name}.example", [f"{name}.example"])
    return t.address(f"mx.{name}.example")


def deliver(t, messages):
    t.until_arrived(t.send(messages), "the mail has arrived")


def to_all_good():
    return to("one.example", 1) + to("two.example", 1) + to("three.example", 1)


def refused(t, name, count, reply):
    host = receiver(t, name, reply)
    t.send(to(f"{name}.example", count))
    t.wait("all is refused", lambda: len({each for each, _ in list(t.ledger.refusals) if f"@{name}." in each}) == count)
    t.shows("deferred_ratio" if reply[0] == "4" else "rejected_ratio", f"domain:{name}.example", 1)
    t.shows("sent_per_minute", f"domain:{name}.example", 0)
    t.stays_quiet(3)
    return host


@story(is_long=True)
def hour(t):
    t.text = (EACH_DOMAIN + '[limit "big"]\ndomains = one.example\nconnections = 3\nmessage_rate = 60/min\n'
              '[limit "each"]\ncount_per = sender\nmessage_rate = 1000/h\n')
    t.options.scale = 20  # a queue run of Exim each minute
    t.start(connect_timeout=30)


@row(exim=True)
def an_hour_of_ordinary_mail(t):
    """With the server's own retry times. A campaign begins after a sixth of the time, and the last sixth has only retries."""
    def by_mailbox(address):
        return {"full": FULL, "gone": UNKNOWN}.get(address[:4])

    def message(sender):
        domain = rng.choices(["one", "two", "grey", "unfriendly", f"dead{rng.randrange(12)}", "nowhere"], [60, 20, 12, 1, 5, 2])[0]
        return sender, f"{rng.choices(['user', 'full', 'gone'], [94, 3, 3])[0]}{next(numbers)}@{domain}.example"

    rng, numbers, seen = random.Random(1), itertools.count(), {}
    receiver(t, "one").refuse = receiver(t, "two").refuse = by_mailbox
    receiver(t, "grey").refuse = lambda each: GREYLISTED if time.monotonic() - seen.setdefault(each, time.monotonic()) < 300 else None
    receiver(t, "unfriendly", BLOCKED)
    for address in [dead(t, f"dead{n}") for n in range(12)][::2]:
        t.drop_syns(address)
    began, sixth, campaign = time.monotonic(), 10 * t.options.minutes, int(10 * t.options.minutes)
    while (passed := time.monotonic() - began) < 6 * sixth:
        if passed > sixth and campaign:
            t.send([message(SENDER) for _ in range(campaign)])
            campaign = 0
        if passed < 5 * sixth:
            t.send([message(f"user{rng.randrange(9)}@sender.example") for _ in range(rng.randrange(6))])
        t.stays_quiet(15, excused=())
        if (verdict := t.status())[0] != 0:
            raise AssertionError(f"false alarm after {passed:.0f} s: {verdict}")
    print(f"{len(t.sent)} messages and {len(t.ledger.refusals)} refusals in {t.options.minutes:g} minutes, and no warning")


@story()
def receivers(t):
    """The large receivers have accepted nothing yet, so their alarms need not wait for two minutes."""
    start(t, EACH_DOMAIN + "".join(limit_for(name) for name in ("large", "picky", "far")))


@row(exim=True)
def idle(_t):
    pass


@row(exim=True)
def mail_flows(t):
    deliver(t, to_all_good())


@row(exim=True)
def small_receiver_blocks(t):
    t.small = refused(t, "small", 2, BLOCKED)


@row(exim=True)
def small_receiver_lifts_its_block(t):
    t.wait("the block is noted", lambda: "blocks this host" in t.type("slotshare status || true"))
    t.small.refuse = None
    deliver(t, to("small.example", 1))
    t.wait("the note has ended", lambda: "blocks this host" not in t.type("slotshare status || true"))


@row(exim=True)
def unknown_users(t):
    refused(t, "gone", 3, UNKNOWN)


@row(exim=True)
def full_mailboxes(t):
    refused(t, "full", 3, FULL)


@row()
def company_has_closed(t):
    refused(t, "closed", 25, "554 5.7.1 Relay access denied")


@row()
def campaign_is_greylisted(t):
    refused(t, "grey", 25, GREYLISTED)


@row(1, "refused", TROUBLE, exim=True)
def large_receiver_rejects(t):
    def repair():
        large.refuse = None
        deliver(t, to("large.example", 1))

    large = receiver(t, "large", "550 5.7.26 Unauthenticated email is not accepted")
    t.send(to("large.example", 5))
    return repair


@row(1, "stuck", TROUBLE)
def queue_manager_hangs(t):
    (manager,) = t.servers[0].host.processes(lambda name: name == "qmgr")
    os.kill(manager, signal.SIGSTOP)
    t.send(to("three.example", 3))
    return lambda: os.kill(manager, signal.SIGCONT)


@row(1, "refused", TROUBLE)
def large_receiver_rejects_the_text(t):
    receiver(t, "picky").refuse_text = lambda _: "554 5.6.0 Message content rejected"
    t.send(to("picky.example", 5))


@row()
def rejecting_receiver_is_paused(t):
    t.type("slotshare override set 0 --limit picky --for 1d")


@row(1, "unreachable", TROUBLE)
def only_an_internal_route_works(t):
    dead(t, "far")
    t.send(to("far.example", 8))
    deliver(t, to("three.example", 1))


@story()
def slow(t):
    start(t, EACH_DOMAIN, transport_maps="inline:{local.example=mailbox:}",
          services=["mailbox unix - n n - 1 pipe user=nobody argv=/bin/sleep 3000"], mailbox_time_limit="1h")


@row()
def slow_local_delivery(t):
    t.send(to("local.example", 3))
    t.stays_quiet(70)


@story()
def dead_domains(t):
    start(t, EACH_DOMAIN.replace("5", "20"))


@row()
def domain_does_not_exist(t):
    t.drop_syns(dead(t, "silent"))  # for the last row, which needs a minute
    t.send(to("silent.example", 8) + to("nowhere.example", 2))
    t.wait("the mail bounces", lambda: len(t.ledger.messages) == 2)


@row()
def receiver_is_down(t):
    dead(t, "down")
    t.send(to("down.example", 8))
    t.shows("unreachable_ratio", "domain:down.example", 1)


@row()
def name_servers_of_a_domain_fail(t):
    t.dns.failing.add("lame.example")
    t.send(to("lame.example", 3))
    t.stays_quiet(30)


@row()
def domain_times_out(t):
    t.stays_quiet(35)


@story()
def backlogs(t):
    start(t, '[limit "one"]\ndomains = one.example\nconnections = 1\n[limit "day"]\ndomains = two.example\nmessage_rate = 2/day\n'
             '[limit "shut"]\nhosts = mx.shut.example\nconnections = 0\n' + EACH_DOMAIN,
          transport_maps="inline:{delayed.example=slow:}", slow_destination_rate_delay="1h", services=["slow unix - - y - - smtp"])


@row(exim=True)
def closed_limit_with_mail_to_many_domains(t):
    domains = [f"shut{n}.example" for n in range(4)]
    t.receiver("mx.shut.example", *domains)
    t.send([(SENDER, [f"u@{domain}" for domain in domains])] * 3)
    t.shows("queued", "limit:shut", 3)
    t.stays_quiet(4)
    t.shows("queued", "limit:shut", 3)


@row(exim=True)
def campaign_at_its_limit(t):
    t.good[0].flowing.clear()
    t.send(to("one.example", 6))
    t.wait("mail waits", lambda: int(t.metrics().get('slotshare_mail_queued{limit="limit:one"}', 0)) >= 5)
    return t.good[0].flowing.set


@row(exim=True)
def quota_is_used_up(t):
    t.send(to("two.example", 5))
    t.shows("queued", "limit:day", 3)


@row(1, "outlives-queue", TROUBLE)
def backlog_outlives_the_queue(t):
    def repair():
        t.text = t.text.replace("2/day", "9/day")
        t.reload_limits()

    t.send(to("two.example", 15))
    return repair


@row()
def rate_delay(t):
    receiver(t, "delayed")
    t.send(to("delayed.example", 3))
    t.shows("queued", "domain:delayed.example", 2)


@row()
def mail_on_hold(t):
    t.type("postsuper -h ALL")
    t.stays_quiet(3)


@story()
def senders(t):
    start(t, EACH_SENDER + EACH_DOMAIN)


def send_as(t, sender, domain, count):
    t.send(to(domain, count, sender), login=sender * t.is_postfix)


@row(exim=True)
def sender_a_little_over_its_limit(t):
    send_as(t, MALLORY, "one.example", 5)
    t.shows("queued", "senders", 2)
    t.wait("the receiver is not blamed", lambda: t.metrics().get('slotshare_mail_queued{limit="domain:one.example"}', "0") == "0")


@row(1, "flood", FLOODS, exim=True)
def hacked_account(t):
    send_as(t, MALLORY, "one.example", 5)
    if "mallory" in str(t.expect(1, "flood")):
        raise AssertionError("the metrics name the sender")


@row(exim=True)
def hacked_account_is_stopped(t):
    t.follow_advice()


@row(1, "flood", FLOODS, exim=True)
def flood_is_greylisted(t):
    receiver(t, "grey", GREYLISTED)
    send_as(t, "eve@sender.example", "grey.example", 12)


@story()
def network(t):
    start(t, EACH_DOMAIN)


@row(1, "unreachable", TROUBLE, exim=True)
def port_25_is_blocked(t):
    def repair():
        t.type("ip route del prohibit 198.18.1.0/24")
        receiver(t, "four")
        deliver(t, to("four.example", 1))

    t.type("ip route add prohibit 198.18.1.0/24")  # all receivers, but not the name server
    t.send(to_all_good())
    return repair


@row(1, "unreachable", TROUBLE)
def resolver_is_dead(t):
    t.type("ip route add prohibit 198.18.0.53")
    t.stays_quiet(3)
    t.send([(SENDER, f"u@new{n}.example") for n in range(6)])


@story()
def relay(t):
    t.relay = t.address("relay.example")
    start(t, '[limit "relay"]\nhosts = relay.example\nconnections = 5\n', relay="relay.example:25")


@row(1, "unreachable", TROUBLE, domain="one.example")
def relay_is_down(t):
    t.send(to("one.example", 4))


@row(1, "refused", TROUBLE, domain="one.example")
def relay_denies_access(t):
    t.receiver("relay.example", address=t.relay, tls="none", refuse=lambda _: "554 5.7.1 Relay access denied")
    t.each("flush")
    t.send([(SENDER, f"u@far{n}.example") for n in range(5)])


@story()
def small_host(t):
    start_with_relay(t, content_filter="smtp:[127.0.0.1]:10024")


def start_with_relay(t, **of_postfix):
    t.relay = t.receiver("relay.example", tls="none", message_s=0)
    start(t, EACH_DOMAIN, relay="relay.example:25", **of_postfix)


@row(1, "refused", TROUBLE, domain="one.example")
def content_filter_is_dead(t):
    t.send(to("one.example", 8))


@story()
def relay_session(t):
    start_with_relay(t, smtp_tls_security_level="encrypt")


@row(1, "refused", TROUBLE, domain="one.example")
def relay_offers_no_tls(t):
    """As with SASL that has no mechanism, Postfix gives up without a refusal."""
    t.send(to("one.example", 8))
    return lambda: (t.type("postconf smtp_tls_security_level=may; postfix reload"), t.each("flush"))


@story(is_long=True)
def late_relay(t):
    start_with_relay(t)


def relay_begins_to_refuse(t, reply):
    def repair():
        t.relay.refuse = None
        deliver(t, to("one.example", 1))

    repair()
    t.relay.refuse = lambda _: reply
    t.send(to("one.example", 5))
    return repair


@row(1, "refused", TROUBLE)
def account_at_the_relay_is_suspended(t):
    return relay_begins_to_refuse(t, "554 5.7.1 This account may not send")


@row(1, "refused", TROUBLE)
def relay_defers_all(t):
    return relay_begins_to_refuse(t, "454 4.7.1 Relay access denied")


@story(is_long=True)
def late_provider(t):
    start(t, EACH_DOMAIN + limit_for("large"))


@row(1, "refused", TROUBLE)
def provider_defers_all(t):
    receiver(t, "large", "421 4.7.0 [TSS04] Messages from 198.19.1.2 temporarily deferred due to unexpected volume")
    t.send(to("large.example", 30))
    deliver(t, to_all_good())


@story()
def operator(t):
    start(t, '[global]\nconnections = 5\n[limit "day"]\ndomains = two.example\nmessage_rate = 90/day\n')


@row(2, "stopped", TROUBLE, exim=True, domain="one.example")
def mail_server_is_stopped(t):
    if t.is_postfix:
        t.type("postfix stop")
    else:
        t.servers[0].daemon.terminate()
        t.servers[0].host.start("sh", "-c", "sleep 3000 | exim4 -be", log=OUTPUT)  # a query is no daemon


@row(exim=True)
def stopped_on_a_drained_host(t):
    def repair():
        t.type("slotshare resume")
        t.expect(2, "stopped")
        t.follow_advice()
        t.until_ready()

    t.type("slotshare drain")
    return repair


@row()
def segment_has_another_name(t):
    t.type(f"""mkdir /run/other; export SLOTSHARE_DIR=/run/other; sed -i '1a segment = other' {CONFIG}
        slotshare run --config {CONFIG} --name other --host mx.one.example true; slotshare status | grep other.seg""")
    t.write_limits()


@row(2, "all-held", TROUBLE, exim=True, domain="one.example")
def all_mail_is_held(t):
    def repair():
        t.write_limits()
        t.follow_advice()

    t.type(f"sed -i 's/^connections = 5/connections = 0/' {CONFIG}; slotshare reload")
    t.send(to("one.example", 2))
    return repair


@row(1, "file-refused", TROUBLE)
def typo_in_the_file(t):
    def signal_bridge():
        for pid in t.servers[0].host.processes(lambda name: name == "slotshare-bridg"):
            os.kill(pid, signal.SIGHUP)

    t.type(f"echo 'conections = 2' >>{CONFIG}")
    signal_bridge()
    return lambda: (t.write_limits(), signal_bridge())


@row(2, "bridge-dead", DOWN)
def bridge_is_stopped(t):
    for pid in t.servers[0].host.processes(lambda name: name == "slotshare-bridg"):
        os.kill(pid, signal.SIGTERM)
    t.wait("it has ended", lambda: not t.metrics())
    t.send(to("two.example", 25))
    return t.follow_advice


@story()
def missing_parts(t):
    start(t, EACH_DOMAIN)


@row(2, "exim", TROUBLE, exim=True, postfix=False)
def socket_service_is_stopped(t):
    t.servers[0].service.terminate()
    t.wait("check says why", lambda: "slotshare-socket does not answer" in t.type("slotshare exim check || true"))
    return t.servers[0].start_service


@row(2, "exim", TROUBLE, exim=True, postfix=False)
def configuration_of_exim_is_replaced(t):
    t.type("sed -i /slotshare/Id /var/lib/exim4/config.autogenerated")
    return lambda: t.type("update-exim4.conf")


@row(1, "exim", TROUBLE, exim=True, postfix=False)
def transport_is_added(t):
    t.type(r"sed -i '/^begin transports/a added:\n  driver = smtp' /var/lib/exim4/config.autogenerated")
    return lambda: t.type("update-exim4.conf")


@row(1, "file-refused", TROUBLE)
def file_is_edited_but_not_loaded(t):
    t.type(f"sed -i 's/^connections = 5/connections = 4/' {CONFIG}")
    return t.follow_advice


@row(1, "two-files", TROUBLE, exim=True, postfix=False)
def program_names_another_file(t):
    t.type("printf '[global]\\nconnections = 9\\n' >/etc/other.ini; slotshare run --config /etc/other.ini --host mx.one.example true")
    return t.follow_advice


@row(2, "postfix", TROUBLE)
def postfix_starts_without_our_lines(t):
    t.type("sed -i /slotshare/d /etc/postfix/main.cf /etc/postfix/master.cf")
    t.each("restart")
    t.wait("check says why", lambda: "main.cf no longer loads" in t.type("slotshare postfix check || true"))
    return lambda: (t.type("slotshare postfix on"), t.each("restart"))


@story()
def no_queue_runs(t):
    t.text = (limit_for("one") + limit_for("two")).replace("5", "0")
    receiver(t, "one")
    receiver(t, "two")
    t.start(queue_runs=False)


@row(1, "holder", TROUBLE, exim=True, postfix=False)
def held_mail_is_never_retried(t):
    t.stranded = t.send(to("one.example", 3))
    t.single = t.send(to("two.example", 1))
    t.shows("queued", "limit:one", 3)
    t.wait("all is back in the queue", lambda: t.servers[0].host.read(t.servers[0].logs[0]).count(" == ") >= 4)
    t.text = limit_for("one") + limit_for("two")
    t.reload_limits()


@row(1, "holder", TROUBLE, exim=True, postfix=False)
def one_message_is_sent_by_hand(t):
    """It has a limit of its own, because a delivery starts the other mail of its limits."""
    t.type("exim4 -Mc $(exim4 -bpr | awk '/</ { id = $3 } /@two.example/ { print id }')")
    t.until_arrived(t.single, "that message has left")
    t.shows("queued", "limit:one", 3)
    return lambda: (t.type("exim4 -v -q"), t.until_arrived(t.stranded, "the rest has left"))


@row(1, "holder", TROUBLE, exim=True, postfix=False)
def all_mail_is_sent_by_hand(t):
    """As with cron, no queue runner shows itself while the queue is empty."""
    t.type("slotshare override set 0 --limit one --for 1h")
    t.send(to("one.example", 1))
    return lambda: t.type("slotshare override clear --limit one; exim4 -M $(exim4 -bpr | awk 'NR == 1 { print $3 }')")


@story(nodes=2)
def idle_member(t):
    start(t, '[limit "one"]\ndomains = one.example\nconnections = 1\n')


@row(1, "stuck", TROUBLE)
def queue_manager_hangs_without_a_share(t):
    """The first host learns the limits of this mail, and then the only slot moves to the second."""
    for number, server in enumerate(t.servers):
        server.submit([(f"first{number}", SENDER, ["u@one.example"])])
        t.wait("it has arrived", lambda count=number + 1: len(t.ledger.messages) == count)
    (manager,) = t.servers[0].host.processes(lambda name: name == "qmgr")
    os.kill(manager, signal.SIGSTOP)
    t.servers[0].submit([("late", SENDER, ["u@one.example"])])
    return lambda: os.kill(manager, signal.SIGCONT)


@story(nodes=2)
def forgotten_server(t):
    start(t, EACH_DOMAIN)


@row(1, "postfix", TROUBLE, domain="one.example")
def postfix_was_never_turned_on(t):
    t.type("postfix stop; slotshare postfix off; rm -rf /var/spool/postfix/slotshare; postfix start")
    deliver(t, to("one.example", 4))
    return lambda: (t.follow_advice(), t.servers[-1].restart())  # without systemd, `on` leaves that to the operator


@row(1, "exim", TROUBLE, exim=True, postfix=False, domain="one.example")
def exim_is_not_turned_on(t):
    t.type("slotshare exim off")
    t.servers[-1].service.terminate()
    return lambda: (t.servers[-1].start_service(), t.follow_advice())


@story(is_long=True)
def forgotten_drain(t):
    start(t, EACH_DOMAIN)


@row(1, "stuck", TROUBLE, exim=True)
def slotshare_holds_mail_although_its_limit_has_room(t):
    t.type("slotshare drain")
    t.send(to("one.example", 3))
    t.stays_quiet(240)
    return lambda: t.type("slotshare resume")


@story(nodes=2)
def cluster(t):
    start(t, EACH_SENDER.replace("3/h", "6/h") + EACH_DOMAIN)


@row(1, "flood", FLOODS)
def flood_over_two_hosts(t):
    send_as(t, MALLORY, "one.example", 16)
    t.wait("the log has it", lambda: "event=sender_floods" in t.servers[-1].host.read(OUTPUT))

    def view_has_all_mail():
        [sender] = json.loads(t.servers[0].host.run("slotshare", "sender", "--json", MALLORY))["senders"]
        return sender["queue"]["held"] > 0 and sender["queue"]["held"] + sender["limits"][0]["used"] == 16
    t.wait("the view of the sender has all its mail", view_has_all_mail)
    return t.follow_advice


@row(1, "unreachable", TROUBLE)
def another_host_reaches_nobody(t):
    t.servers[0].host.run("ip", "route", "add", "prohibit", "198.18.1.0/24")
    for n in range(6):
        receiver(t, f"new{n}")
    t.stays_quiet(3)
    t.servers[0].submit([(f"new{n}", f"s{n}@sender.example", [f"u@new{n}.example"]) for n in range(6)])
