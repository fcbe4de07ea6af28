# SPDX-License-Identifier: MIT
"""slotshare-socket: what quotas get back after each kind of failure. The texts are those of Exim.
OTHER_BUILD=DIRECTORY takes the second member and the other senders from another release."""
import concurrent.futures
import contextlib
import multiprocessing
import os
import time
import unittest

from support import BUILD, SIZES, SLOTSHARE, Case, eventually
from members import cluster_section, free_ports  # found through support
from test_socket import Client
from test_socket_exim import request
from test_socket_quotas import LIMITS, SENDER_QUOTA, ServiceCase

RELAY = "host:mx.example,recipients"
ERROR, CLOSED = "SMTP error from remote mail server after", "Remote host closed connection in response to"
LATER, SILENCE = f"{ERROR} end of data: 451 local problem", f"{CLOSED} end of data"
FULL = f"{ERROR} RCPT TO:<u@d.example>: 452 mailbox full"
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
        """Yield a function that sends events from a new process, and returns the last answer."""
        facts = f"exim message={message} sender=a domain=d.example host=mx.example address=192.0.2.1 wait=50 outcomes max_rcpt=100"
        with multiprocessing.get_context("fork").Pool(1) as pool:
            pid = pool.apply(os.getpid)
            yield lambda *events: [pool.apply(request, (self.socket, f"{facts} event={event}")) for event in events][-1]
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
                     f"{ERROR} RCPT TO:<u@d.example>: 421 closing"):
            self.assertEqual(self.deliver(5, [*session(), f"msg:host:defer data={text}", f"msg:defer data={text}"]), 0, text)
        self.assertEqual((self.in_use("host:mx.example,messages"), self.used()), (0, 5))

    def test_in_doubt_mail_stays_counted(self):
        for text in (SILENCE, "SMTP timeout after end of data (9 bytes written): Connection timed out", FULL, "", "new words",
                     "Malformed SMTP reply in response to end of data: EHLO first", "mx.example [192.0.2.1]: No route to host"):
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
        return LIMITS + '[host "mx.example"]\nconnections = 1\nmessage_rate = 1/15\n'

    def test_a_second_address_waits_for_a_rate_without_a_slot(self):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            delivery = pool.submit(self.deliver, 1, session(1, LATER) + session(2))
            eventually("it waits", lambda: (self.counter("host:mx.example,messages") or {}).get("refusals", 0) > 3)
            slots, attempts = self.in_use("host:mx.example"), self.counter("host:mx.example,messages")["takes"]
            self.assertLess(slots, attempts)
            delivery.result()
        self.assertEqual(self.counter("host:mx.example,messages")["takes"], 2)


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
