#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""slotshare-socket: what quotas get back after each kind of failure. The texts are those of Exim.
OTHER_BUILD=DIRECTORY takes the second member and the other senders from another release."""
import concurrent.futures
import contextlib
import errno
import multiprocessing
import os
import re
import time
import unittest
import uuid

from kit.members import cluster_section, free_ports
from kit.support import BUILD, SIZES, SLOTSHARE, Case, eventually
from test_socket import Client
from test_socket_exim import request
from test_socket_quotas import LIMITS, SENDER_QUOTA, ServiceCase

SKIP_TIME = os.path.join(BUILD, "tests", "skip_time.so")
RELAY = "host:mx.example,recipients"
ERROR, CLOSED = "SMTP error from remote mail server after", "Remote host closed connection in response to"
LATER, SILENCE = f"{ERROR} end of data: 451 local problem", f"{CLOSED} end of data"
FULL = f"{ERROR} RCPT TO:<u@d.example>: 452 mailbox full"
UNREACHABLE = "mx.example [192.0.2.1]: No route to host"
ONE_DEFERRED = f"msg:rcpt:host:defer data={FULL}"


def session(number=1, logged="", *events, host="mx.example"):
    """The port makes it count before the connection, where it can wait for long."""
    address = f"host={host} address=192.0.2.{number}"
    return [f"host {address}", f"tcp:connect port=465 {address}", f"smtp:ehlo {address}", *events, f"tcp:close {address} data={logged}"]


class RefundCase(ServiceCase):
    def limits(self):
        return LIMITS + ('[host "mx.example"]\nrecipient_rate = 9000/1d\nmessage_rate = 900/1d\n'
                         '[host "other.example"]\nrecipient_rate = 9000/1d\n[limit "short"]\nmessage_rate = 900/1\n')

    def setUp(self):
        super().setUp()
        eventually("the limits have room", lambda: request(self.socket, "look host=mx.example") == "yes")

    def relay(self):
        return (self.counter(RELAY) or {"in_use": 0})["in_use"]


class EximTest(RefundCase):
    def watches(self, pid):
        folder = f"/proc/{self.service.pid}/fdinfo"
        for name in os.listdir(folder):
            with contextlib.suppress(OSError), open(f"{folder}/{name}", encoding="ascii") as file:
                if {f"Pid:\t{pid}\n", "Pid:\t-1\n"} & set(file):
                    return True
        return False

    @contextlib.contextmanager
    def process(self, message="m"):
        """Yield a function that sends events from a new process, and returns the last answer. "pattern" asks for the retry rule."""
        def ask(event):
            asked = (self.path("run-open/socket"), "") if event == "pattern" else (self.socket, f"{facts} event={event}")
            return pool.apply(request, asked)

        facts = f"exim message={message} sender=a domain=d.example host=mx.example address=192.0.2.1 wait=50 max_rcpt=100"
        with multiprocessing.get_context("fork").Pool(1) as pool:
            pid = pool.apply(os.getpid)
            yield lambda *events: [ask(event) for event in events][-1]
        eventually("the service has seen its end", lambda: not self.watches(pid))
        request(self.socket, "hello")

    def deliver(self, recipients, *batches, then=(), message="m"):
        """Each batch is the events of a transport. Return what the relay's quota keeps of the delivery."""
        before = self.relay()
        with self.process(message) as parent:
            parent(*["address"] * recipients)
            for events in batches:
                self.assertRegex(parent("routed"), "^ok")
                with self.process(message) as transport:
                    transport(*events)
            for event in then:
                parent(event)
        return self.relay() - before

    def test_certain_failures_are_refunded(self):
        for text in (LATER, "Connection refused", "No route to host", f"{ERROR} initial connection: 421 busy", f"{CLOSED} EHLO a.example",
                     "TLS session: (gnutls_handshake): timed out", "authentication required but authentication attempt(s) failed",
                     f"{CLOSED} pipelined MAIL FROM:<a@b.example>", f"{CLOSED} RCPT TO:<u@d.example>", f"{CLOSED} pipelined DATA",
                     f"{ERROR} RCPT TO:<u@d.example>: 421 closing", "bad first read from TLS conn"):
            self.assertEqual(self.deliver(5, [*session(), f"msg:host:defer data={text}", f"msg:defer data={text}"]), 0, text)
        self.assertEqual((self.in_use("host:mx.example,messages"), self.used()), (0, 5))

    def test_each_failure_before_the_greeting_is_refunded(self):
        def fails(text, *before):
            return ["host", *before, "tcp:connect port=465", "tcp:close", f"msg:host:defer data={text}"]

        for text in UNREACHABLE, "mx.example [192.0.2.1]: Network is unreachable", "":
            self.assertEqual(self.deliver(5, fails(text) + session(2, LATER)), 0, text)
        self.assertEqual(self.deliver(5, fails(UNREACHABLE, "smtp:connect")), 5, "it has sent the content ahead")

    def test_in_doubt_mail_stays_counted(self):
        for text in (SILENCE, "SMTP timeout after end of data (9 bytes written): Connection timed out", FULL, "", "new words",
                     "Malformed SMTP reply in response to end of data: EHLO first", UNREACHABLE):
            self.assertEqual(self.deliver(5, [*session(), f"msg:defer data={text}"]), 5, text)
        self.assertEqual(self.deliver(5, session()[:-1]), 5, "the transport is killed")

    def test_accepted_and_rejected_recipients_stay_counted(self):
        self.assertEqual(self.deliver(5, session(1, "", *[ONE_DEFERRED] * 2), then=["msg:delivery"] * 3), 3)
        self.assertEqual(self.deliver(5, session(1, LATER), then=["msg:fail:delivery"] * 2), 2)
        self.assertEqual(self.deliver(5, session(1, LATER), then=["msg:delivery"]), 5, "the events contradict each other")

    def test_a_transport_can_outlive_its_parent(self):
        with self.process() as transport, self.process() as parent:
            parent(*["address"] * 5, "routed")
            transport(*session(1, LATER))
        self.assertEqual(self.relay(), 5)

    def test_each_address_counts_in_a_short_window_and_all_count_once_in_a_quota(self):
        self.assertEqual(self.deliver(100, session(1, LATER) + session(2, LATER) + session(3), then=["msg:delivery"] * 100), 100)
        self.assertEqual((self.counter("limit:short,messages")["takes"], self.used()), (3, 100))

    def test_the_rest_of_a_message_is_one_attempt_at_the_next_address(self):
        self.deliver(5, session(1, "", ONE_DEFERRED) + session(2, "", "further moved"))
        self.assertEqual((self.counter("limit:short,messages")["takes"], self.in_use("host:mx.example,messages")), (2, 2))

    def test_content_without_a_reply_counts_again_at_the_next_address(self):
        self.assertEqual(self.deliver(5, session(1, SILENCE) + session(2), then=["msg:delivery"] * 5), 10)
        self.assertGreaterEqual(self.deliver(5, session(1, SILENCE) + session(2, "", *[ONE_DEFERRED] * 5)), 5)

    def test_mail_counts_where_it_is_accepted(self):
        self.assertEqual(self.deliver(5, session(1, LATER) + session(2, host="other.example"), then=["msg:delivery"] * 5), 0)
        self.assertEqual((self.in_use("host:other.example,recipients"), self.used()), (5, 5))

    def test_batches_for_hosts_with_different_limits(self):
        self.deliver(130, session(), [*session(2, host="other.example"), f"msg:defer data={LATER}"], then=["msg:delivery"] * 100)
        self.assertEqual(self.relay(), 100)

    def test_a_list_that_fills_its_senders_quota_gets_to_a_host_with_other_limits(self):
        with self.process() as parent, self.process() as first, self.process() as second:
            parent(*["address"] * 180)
            for batch in first, second:
                parent("routed")
                batch(*session(1, LATER))
            for batch in first, second:
                self.assertRegex(batch(*session(2, host="other.example")[:2]), "^ok")
        self.assertEqual(self.relay(), 0)
        self.assertGreaterEqual(min(self.in_use("host:other.example,recipients"), self.used()), 180)

    def test_a_line_of_the_log_can_be_that_of_another_batch(self):
        self.assertEqual(self.deliver(200, [*session(1, LATER), f"msg:defer data={LATER}"], session(1, LATER)), 100)

    def test_a_full_sender_gets_its_refund_only_with_a_real_attempt(self):
        for message in "mn":
            self.deliver(100, session(1, LATER), message=message)
        self.deliver(100, ["host"])  # a queue run before the time for its retry
        self.assertEqual(self.used(), 200)
        with self.process("new") as parent:
            self.assertRegex(parent("address", "routed"), "^no mail waits")

        self.assertEqual(self.deliver(100, session(), then=["msg:delivery"] * 100), 100)
        self.assertEqual(self.used(), 200)

    def test_a_service_that_stops_refunds_its_senders(self):
        self.deliver(100, session(1, LATER))
        self.assertEqual(self.used(), 100)
        self.service.terminate()
        self.service.wait()
        self.assertEqual(self.used(), 0)


class ShortRateTest(RefundCase):
    watches, process, deliver = EximTest.watches, EximTest.process, EximTest.deliver

    def limits(self):
        return '[host "mx.example"]\nrecipient_rate = 9000/60\n'

    def test_a_batch_at_its_second_address_makes_no_other_batch_cheaper(self):
        self.assertEqual(self.deliver(250, session(1, LATER) + session(2), session()), 300)


class FullRateTest(RefundCase):
    watches, process, deliver = EximTest.watches, EximTest.process, EximTest.deliver

    def limits(self):
        """The quota has no room for another message, so this one keeps its count while it waits."""
        return LIMITS + '[host "mx.example"]\nconnections = 1\nmessage_rate = 1/15\nrecipient_rate = 2/1d\n'

    def test_a_second_address_waits_for_a_rate_without_a_slot(self):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            delivery = pool.submit(self.deliver, 1, session(1, LATER) + session(2))
            eventually("it waits", lambda: (self.counter("host:mx.example,messages") or {}).get("refusals", 0) > 3)
            slots, attempts = self.in_use("host:mx.example"), self.counter("host:mx.example,messages")["takes"]
            self.assertLess(slots, attempts)
            delivery.result()
        self.assertEqual(self.counter("host:mx.example,messages")["takes"], 2)


@unittest.skipUnless(os.path.exists(SKIP_TIME) and not os.environ.get("SLOTSHARE_SANITIZE"), "needs a plain build")
class LongTimeTest(ServiceCase):
    """Exim's waits and outages of minutes, which the clocks of all programs skip."""
    watches, process = EximTest.watches, EximTest.process
    RATES = {"messages": "message_rate = 1/60", "recipients": "recipient_rate = 1/60", "connects": "connection_rate = 1/5m",
             "slow": "message_rate = 1/30", "list": "recipient_rate = 200/60\nmessage_rate = 9/1d"}

    def limits(self):
        return (LIMITS + "".join(f'[domain "{name}.example"]\n{rate}\n' for name, rate in self.RATES.items())
                + '[domain "one.example"]\nconnections = 1\n[host "rare.example"]\nconnection_rate = 1/5m\n')

    def start(self, *command, **options):
        self.environment.update(LD_PRELOAD=SKIP_TIME, SKIPPED=self.path("skipped"))
        return super().start(*command, **options)

    def setUp(self):
        super().setUp()
        self.threads = concurrent.futures.ThreadPoolExecutor()
        self.addCleanup(self.threads.shutdown, wait=False)
        self.skip(310)  # a new segment waits for one window

    def skip(self, seconds):
        with open(self.path("skipped"), "ab") as file:
            file.write(b"." * seconds)

    def begin_wait(self, process, event, counter):
        answer = self.threads.submit(process, event)
        eventually("it waits", lambda: answer.done() or (self.counter(counter) or {}).get("waiting"))
        self.assertFalse(answer.done() and answer.result())
        return answer

    def put_off(self, process, domain):
        """Let the first host defer a message. Return the event that asks for the second."""
        eventually("it has room", lambda: request(self.socket, f"look sender=a domain={domain}") == "yes")
        events = ["address", "routed", *session(1, LATER), *session(2, host="mx2.example")[:2]]
        *first, last = (re.sub("( |$)", f" domain={domain} single ", event, count=1) for event in events)
        process(*first)
        return last

    def test_the_next_host_outwaits_a_rate_that_the_first_has_used_up(self):
        for name, unit, window_s in ("messages", "messages", 60), ("recipients", "recipients", 60), ("connects", "starts", 300):
            with self.subTest(name), self.process(name) as exim:
                answer = self.begin_wait(exim, self.put_off(exim, f"{name}.example"), f"domain:{name}.example,{unit}")
                self.skip(window_s * 102 // 100 + 1)
                self.assertRegex(answer.result(), "^ok")

    def test_the_next_host_outwaits_the_connection_that_has_taken_its_slot(self):
        with self.process() as exim:
            event, other = self.put_off(exim, "one.example"), self.connect()
            self.assertRegex(other.ask("take domain=one.example"), "^ok")
            answer = self.begin_wait(exim, event, "domain:one.example")
            self.skip(300)
            self.assertEqual(self.connect().ask("take domain=one.example wait=1"), "full")  # so the queue has seen the time
            other.close()
            self.assertRegex(answer.result(), "^ok")

    def test_a_limit_of_the_next_host_alone_keeps_no_process_for_long(self):
        eventually("it is used up", lambda: self.connect().ask("take host=rare.example").startswith("ok"))
        with self.process() as exim:
            self.assertRegex(exim("routed", *session(1, LATER), *session(2, host="rare.example")[:2]), "^no mail waits")

    def test_later_mail_does_not_overtake_it_under_a_quota(self):
        with self.process() as exim:
            answer = self.begin_wait(exim, self.put_off(exim, "messages.example"), "domain:messages.example,messages")
            self.connect().send("take sender=a domain=messages.example host=mx2.example send wait=600")
            request(self.socket, "hello")
            self.skip(62)
            self.assertRegex(answer.result(), "^ok")
            self.assertEqual(self.used(), 1)

    def test_a_part_of_a_list_counts_in_full_at_the_next_host(self):
        def for_list(*events):
            return [re.sub("( |$)", " domain=list.example sender= ", event, count=1) for event in events]

        counter = "domain:list.example,recipients"
        eventually("it has room", lambda: request(self.socket, "look domain=list.example") == "yes")
        with self.process() as parent, self.process() as first, self.process() as second:
            parent(*for_list(*["address"] * 180))
            for batch in first, second:
                parent(*for_list("routed"))
                batch(*for_list(*session(1, LATER)))
            answer = self.threads.submit(first, *for_list(*session(2, host="mx2.example")[:2]))
            eventually("it waits", lambda: answer.done() or self.counter(counter)["refusals"])
            self.skip(62)
            self.assertRegex(answer.result(), "^ok")
            self.assertEqual(self.in_use(counter), 100)

    def test_a_queue_runner_waits_for_a_slow_rate(self):
        with self.process("second") as second, self.process() as exim:
            self.put_off(exim, "slow.example")
            answer = self.begin_wait(second, "routed domain=slow.example single runner wait=5", "domain:slow.example,messages")
            self.skip(31)
            self.assertRegex(answer.result(), "^ok")

    def is_excused(self, hangs_s=0, meanwhile=(), error=errno.ECONNREFUSED):
        with self.process(uuid.uuid4().hex) as exim:
            exim("routed", "host", "tcp:connect")
            self.skip(hangs_s)
            for event in meanwhile:
                request(self.socket, f"exim message=other host=mx.example address=192.0.2.1 event={event}")
            exim(f"msg:host:defer errno={error}")
            return exim("pattern") != ""

    def test_only_a_short_outage_is_excused(self):
        self.assertTrue(self.is_excused())
        self.skip(121)
        self.assertFalse(self.is_excused())
        self.assertTrue(self.is_excused(meanwhile=["msg:delivery"]))

    def test_a_host_that_hangs_is_excused_only_if_it_takes_other_mail(self):
        self.assertFalse(self.is_excused(hangs_s=10, error=errno.ETIMEDOUT))
        self.assertTrue(self.is_excused(hangs_s=300, meanwhile=["msg:delivery"], error=errno.ETIMEDOUT))
        self.assertFalse(self.is_excused(hangs_s=300, error=errno.ECONNRESET))


class StagedTest(RefundCase):
    def count(self, recipients):
        client = self.connect()
        answer = client.ask(f"take attempt staged retry send sender=a host=mx.example recipients={recipients} wait=50")
        self.assertRegex(answer, "stages=accepted$")
        self.assertEqual(client.ask(f"send stage=accepted recipients={recipients} wait=50"), "ok")
        return client

    def test_only_a_deferring_reply_is_refunded_and_only_once(self):
        for result, used in ("accepted", 5), ("deferred reply=451 later", 5), ("deferred", 10), ("rejected reply=554 no", 15):
            client = self.count(5)
            client.ask(f"outcome result={result}")
            client.ask("outcome result=deferred reply=451 later")
            self.assertEqual(self.relay(), used, result)
        self.assertEqual(self.used(), 20)

    def test_refunds_come_in_any_order(self):
        clients = {recipients: self.count(recipients) for recipients in (1, 2, 4, 8, 16)}
        clients[4].close()
        for recipients in 16, 1, 8, 2:
            clients[recipients].ask("outcome result=deferred reply=451 later")
        self.assertEqual(self.relay(), 4)

    def test_set_used_cancels_a_refund(self):
        for used in 3, 70:
            client = self.count(5)
            eventually("it is stated", lambda used=used: self.call(SLOTSHARE, "quota", "set-used", RELAY, str(used))[0] == 0)
            client.ask("outcome result=deferred reply=451 later")
            self.assertEqual(self.relay(), used)


class ClusterTest(Case):
    """Two members share 60 a day. Something happens between a count of 10 and its refund, and then both send all that they can."""
    other = os.environ.get("OTHER_BUILD", BUILD)

    def write_files(self, rate):
        for name in "one", "two":
            os.makedirs(self.path(f"{name}.state"), 0o700, exist_ok=True)
            with open(self.path(f"{name}.ini"), "w", encoding="ascii") as file:
                file.write(f"[node]\nname = {name}\nsegment = {name}\ndirectory = {self.folder}\nstate = {self.path(name)}.state\n{SIZES}"
                           f'{self.cluster}[host "mx.example"]\nrecipient_rate = {rate}\n{SENDER_QUOTA}')

    def start_member(self, name, build=BUILD):
        return self.start("sh", "-c", 'exec "$0" --config "$1.ini" 2>>"$1.log"', f"{build}/bin/slotshare-bridge", self.path(name))

    def send(self, name):
        words = "--name", name, "--host", "mx.example", "--recipients", "5", "--wait", "3", "true"
        has_sent = self.call(f"{self.other}/bin/slotshare", "run", *words)[0] == 0
        self.sent += 5 * has_sent
        return has_sent

    def setUp(self):
        super().setUp()
        self.cluster = cluster_section({name: f"tcp://127.0.0.1:{port}" for name, port in zip(("one", "two"), free_ports(2), strict=True)})
        self.sent = 0
        self.write_files("60/1d")
        self.bridge = self.start_member("one")
        self.start_member("two", self.other)
        self.start(f"{BUILD}/bin/slotshare-socket", "--name", "one", "--socket", self.path("socket"), "--redis", self.path("redis"))
        eventually("it sends", lambda: self.send("one"))
        eventually("the service runs", lambda: request(self.path("socket"), "hello"))

        self.client = Client(self.path("socket"))
        self.addCleanup(self.client.close)
        self.assertRegex(self.client.ask("take host=mx.example wait=50"), "^ok")
        eventually("it is counted", lambda: self.client.ask("send stage=accepted recipients=10 wait=5") == "ok")
        eventually("it sends more", lambda: self.send("one"))

    def refund_and_fill(self, least):
        self.assertEqual(self.client.ask("outcome result=deferred reply=451 later"), "ok")
        self.client.close()  # a drain waits for its slot
        eventually("the quota is full", lambda: self.send("two") + self.send("one") == 0 and self.sent >= least)
        self.assertLessEqual(self.sent, 60)

    def test_a_killed_bridge(self):
        self.bridge.kill()
        self.bridge.wait()
        self.start_member("one")
        eventually("it sends again", lambda: self.send("one"))
        self.refund_and_fill(40)

    def test_a_reload(self):
        self.write_files("60/12h")
        self.call(SLOTSHARE, "reload", self.path("two.ini"))
        eventually("it is in force", lambda: self.call(SLOTSHARE, "reload", self.path("one.ini"))[0] == 0)
        self.refund_and_fill(55)

    def test_a_drain(self):
        self.call(SLOTSHARE, "drain", "--name", "one", "--wait", "1")
        eventually("it is drained", lambda: not self.send("one"))
        self.refund_and_fill(40)

    def test_exim_waits_only_once_for_a_share_that_does_not_come(self):
        def waits(sender, size, seconds):
            words = (f"exim message={sender}{size}-{seconds} sender={sender} domain=d.example host=mx.example address=192.0.2.1 "
                     f"recipients={size} max_rcpt=100 wait={seconds}")
            began = time.monotonic()
            with multiprocessing.get_context("fork").Pool(1) as parent:
                for event in *["address"] * size, "routed":
                    answer = parent.apply(request, (self.path("socket"), f"{words} event={event}"))
            self.assertRegex(answer, "^no mail waits")
            return time.monotonic() - began > seconds - 1

        self.assertTrue(waits("ann", 50, 3))
        self.assertFalse(waits("ann", 50, 200))
        self.assertTrue(waits("bob", 50, 3))
        self.assertTrue(waits("ann", 49, 3))

    def test_set_used(self):
        eventually("it is stated", lambda: self.call(SLOTSHARE, "quota", "set-used", "--name", "one", RELAY, "30")[0] == 0)
        self.sent = 30
        self.refund_and_fill(50)


if __name__ == "__main__":
    unittest.main()
