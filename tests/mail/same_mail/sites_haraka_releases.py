# SPDX-License-Identifier: MIT
"""Sites for what differs between the releases of Haraka. Each runs on all of them; `--release latest` takes the newest."""

import concurrent.futures
import smtplib
import math
import time

from kit.trials import fates
from kit.trials.server_haraka import HOME
from kit.trials.trial import SENDER, Trial, site, to
from advice_steps import FUNCTIONS
from sites import HARAKA
from sites_pauses import WATCH_S, operator_types

REPLY_TIMEOUT_S = 20  # in place of Haraka's five minutes
QUICK_TIMEOUTS = f"""
const host = require('node:vm').runInThisContext('globalThis'), {{ setTimeout: later }} = host;
host.setTimeout = (due, ms, ...values) => later(due, ms === 300000 ? {1000 * REPLY_TIMEOUT_S} : ms, ...values);
"""
OTHER_RELEASE = f"""
exports.register = function () {{
    this.haraka_require('package.json').version = '3.100.0';
    const client = this.haraka_require('smtp_client'), {{ get_client_plugin: connect }} = client;
    if (fs.existsSync('{HOME}/changed')) client.get_client_plugin = (plugin, ...others) => connect(plugin, ...others);
}};
"""


def submit(t: Trial, identity: str, recipients: list[str]) -> bool:
    """Return false if the client is told to try again."""
    with t.servers[0].host.network():
        client = smtplib.SMTP("127.0.0.1", 25, local_hostname="client.example")
    with client:
        try:
            client.sendmail(SENDER, recipients, fates.text(identity, SENDER))
        except smtplib.SMTPResponseException as refusal:
            t.require(refusal.smtp_code // 100 == 4, f"the client gets {refusal}")
            return False
    return True


def check(t: Trial) -> str:
    """Return what `slotshare haraka check` prints, and its status."""
    return operator_types(t, f"""{FUNCTIONS}
        pretend_systemd; touch /run/systemd/container; lines loaded >/run/unit/LoadState
        pid=$(pgrep --ns $$ --nslist net -f 'bin/harak[a] -c')
        lines $pid >/run/unit/MainPID; sed -n '1s/^[^/]*//p' /proc/$pid/cgroup >/run/unit/ControlGroup
        slotshare haraka check --folder {HOME} 2>&1; echo status $?""")


@site(*HARAKA, short=HARAKA)
def route_after_a_wait(t: Trial) -> None:
    """With Haraka's plugin `limit`, mail that has waited still takes the routes of smtp_forward.ini. One domain is not in the DNS."""
    t.receiver("relay.example")
    t.receiver("mx.one.example", "one.example")
    closed = t.limit(host="relay.example", connections=1, closed=True)
    routes = "".join(f"[{domain}]\nhost=relay.example\nport=25\n" for domain in ("one.example", "internal.example"))
    t.start(plugins="queue/smtp_forward\nlimit", files={"smtp_forward.ini": routes})
    t.send(to("one.example", 3) + to("internal.example", 3))
    time.sleep(8)  # longer than a route is valid
    t.open(closed)
    t.finish()


@site(*HARAKA)
def pause_before_the_greeting(t: Trial) -> None:
    """A pause ends three sessions at their greeting. When those would time out, their messages await the reply to the final dot."""
    first = t.receiver("mx1.one.example", "one.example", greeting_s=8)
    t.receiver("mx2.one.example", "one.example", preference=20)
    t.limit(host="*.one.example", scope=False, connections=10, messages=(100, 1))
    t.options.nodes = 1
    t.start(code=QUICK_TIMEOUTS)
    first.flowing.clear()
    time.sleep(2)  # a message that has waited for the new rate limit would be counted before its connection
    sent = t.send(to("one.example", 3))
    t.until("the sessions are open", lambda: len(first.peers) >= len(sent))
    timed_out = time.monotonic() + REPLY_TIMEOUT_S

    operator_types(t, "slotshare pause --all-mail")
    t.until("the pause has ended the sessions", lambda: not t.with_slotshare or not first.open)
    first.greeting_s = 0
    operator_types(t, "slotshare resume --all-mail")
    t.until_arrived(sent, "the receiver has the text")
    time.sleep(max(timed_out + WATCH_S - time.monotonic(), 0))
    first.flowing.set()
    t.finish()


@site(*HARAKA, short=HARAKA)
def own_user(t: Trial) -> None:
    """Haraka starts as root with the group slotshare, and changes to the user and group of smtp.ini."""
    t.receiver("mx.one.example", "one.example")
    t.limit(host="mx.one.example", connections=2)
    t.start(files={"smtp.ini": "listen=127.0.0.1:25\npublic_ip=192.0.2.1\nnodes=0\nuser=nobody\ngroup=nogroup\n"})
    for server in t.servers:
        server.host.run("chown", "nobody", f"{HOME}/queue")
    t.send(to("one.example", 6))
    t.finish()


@site(*HARAKA)
def forward_to_two_relays(t: Trial) -> None:
    """smtp_forward has a relay for each domain of a message. The second one's limit is first closed, and then full for longer than a
    client usually waits. A client that is refused tries again, and no recipient gets the message twice."""
    t.receiver("relay1.example", tls="none")
    second = t.receiver("relay2.example", tls="none")
    closed = t.limit(host="relay2.example", connections=1, closed=True)
    t.options.nodes = 1
    routes = "".join(f"[{domain}.example]\nhost=relay{n}.example\nport=25\n" for n, domain in ((1, "one"), (2, "two")))
    t.start(plugins="queue/smtp_forward", files={"smtp_forward.ini": f"enable_outbound=true\n{routes}", "plugin_timeout": "60\n"})
    t.began, both = time.monotonic(), ["a@one.example", "b@two.example"]

    is_sent = submit(t, "m0", both)
    t.open(closed)
    t.until("the client's message is accepted", lambda: is_sent or submit(t, "m0", both))

    second.flowing.clear()
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        before = len(t.ledger.messages)
        pool.submit(submit, t, "m1", ["c@two.example"])
        t.until("the slot is taken", lambda: len(t.ledger.messages) > before)
        waiting = pool.submit(submit, t, "m2", both)
        time.sleep(25)
        second.flowing.set()
        t.until("the client's message is accepted", lambda: waiting.result() or submit(t, "m2", both))


@site(*HARAKA, short=HARAKA)
def other_release(t: Trial) -> None:
    """`check` names a Haraka that is newer than the tested one. While it lacks a private part, mail waits, and `check` says why."""
    receiver = t.receiver("mx.one.example", "one.example")
    t.limit(host="mx.one.example", connections=2)
    t.options.nodes = 1
    t.start(code=OTHER_RELEASE)
    server = t.servers[0]
    answer = check(t)
    t.require("warning: Haraka 3.100.0 is newer than" in answer and answer.endswith("status 0"), f"check says: {answer}")

    def restart(script: str) -> None:
        if t.with_slotshare:
            server.host.run("sh", "-ec", f"cd {HOME}; {script}")
            server.restart()
            t.until_ready()

    restart("touch changed")
    t.send(to("one.example", 3))
    answer = check(t)
    t.require("3.100.0 lacks smtp_client.get_client_plugin," in answer and answer.endswith("status 1"), f"check says: {answer}")
    if t.with_slotshare:
        t.until("the mail waits", lambda: server.status("QUEUE STATS") == '"0/0/3"')
        t.require(all(name.split("_")[2] == "0" for name in server.files(f"{HOME}/queue")), "the wait has counted as a failure")
        t.next_status = math.inf
        t.until("status calls the mail stuck", lambda: "is stuck" in server.host.run("slotshare", "status", check=False))
        restart("echo queue/smtp_forward >>config/plugins; printf 'host=mx.one.example\\nenable_outbound=true\\n' >config/smtp_forward.ini")
        t.require(not submit(t, "forwarded", ["u@one.example"]), "smtp_forward has taken a message")
    t.require(not receiver.peers, "Haraka has connected")

    restart("rm changed; sed -i /smtp_forward/d config/plugins")
    t.finish()
