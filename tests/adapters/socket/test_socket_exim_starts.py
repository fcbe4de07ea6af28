#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: quick
"""slotshare-socket: which queued messages it tells Exim's deliveries to start. tests/mail/same_mail has the real Exim."""
import contextlib
import itertools
import multiprocessing
import os
import unittest

from kit.support import BUILD, CONFIG, SLOTSHARE, Case, eventually
from test_socket_exim import CROWDED, request

WAITERS, UNROUTED_MAX, UNLIMITED_MAX, STARTS_MAX = 2, 8, 5, 50
LIMITS = CONFIG + """\
[host "three.example"]
connections = 3
[limit "pair"]
hosts = a.example b.example
connections = 9
[host "wide.example"]
connections = 200
[host "rate.example"]
message_rate = 1000/1
"""


def ask_all(path, lines):
    return [request(path, line) for line in lines]


class StartsTest(Case):
    def setUp(self):
        super().setUp()
        os.mkdir(self.path("run"))
        self.socket = self.path("run/socket")
        self.service = self.start(os.path.join(BUILD, "bin", "slotshare-socket"), "--socket", self.socket,
                                  "--config", self.config(LIMITS))
        eventually("the service listens", lambda: request(self.socket, "hello"))
        os.symlink("/bin/sh", self.path("exim4"))
        self.start(self.path("exim4"), "-c", "kill -STOP $$", "-bd")  # stands for the daemon
        eventually("the daemon runs", lambda: self.call("pgrep", "-f", f"^{self.path('exim4')} ")[0] == 0)
        self.ids = (f"1xkNl7-{number:06}-2z" for number in itertools.count())
        self.host, self.domain = "three.example", "d.example"

    def line(self, message, event, more="starts"):
        return (f"exim message={message} queued=3600 recipients=1 domain={self.domain} host={self.host} address=192.0.2.1 "
                f"wait=0 runner event={event} {more}")

    def watches(self, pid):
        folder = f"/proc/{self.service.pid}/fdinfo"
        for name in os.listdir(folder):
            with contextlib.suppress(OSError), open(f"{folder}/{name}", encoding="ascii") as file:
                if {f"Pid:\t{pid}\n", "Pid:\t-1\n"} & set(file):
                    return True
        return False

    @contextlib.contextmanager
    def process(self):
        """Yield a function that sends lines from a new process, and returns the answers."""
        with multiprocessing.get_context("fork").Pool(1) as pool:
            pid = pool.apply(os.getpid)
            yield lambda lines: pool.apply(ask_all, (self.socket, lines))
        eventually("the service has seen its end", lambda: not self.watches(pid))

    @contextlib.contextmanager
    def closed(self):
        names = "--host", self.host, *(("--rate", "messages") if self.host == "rate.example" else ())
        self.assertEqual(self.call(SLOTSHARE, "override", "set", *names, "0", "--for", "1h")[0], 0)
        yield
        self.assertEqual(self.call(SLOTSHARE, "override", "clear", *names)[0], 0)

    def defer(self, messages, event="routed", more="starts"):
        with self.closed(), self.process() as ask:
            for answer in ask([self.line(message, event, more) for message in messages]):
                self.assertRegex(answer, "^no mail waits")
        return messages

    def queue(self, count):
        return self.defer([next(self.ids) for _ in range(count)])

    def deliver(self, message=None, more="starts"):
        """Return the IDs that a delivery is to start."""
        verdict, *ids = request(self.socket, self.line(message or next(self.ids), "msg:delivery", more)).split(" ")
        self.assertEqual(verdict, "ok")
        return ids

    def start_all(self, then=lambda ids: None):
        """Deliver until nothing more is started."""
        started = []
        while ids := self.deliver():
            started += ids
            then(ids)
        return started

    def test_a_delivery_starts_two_and_each_deferral_only_one(self):
        queued = self.queue(3)
        rounds = [self.deliver("1xkNl7-ZZZZZZ-00"), self.deliver("1xkNl7-ZZZZZZ-00"), self.deliver(), self.deliver()]
        self.assertEqual([len(ids) for ids in rounds], [2, 0, 1, 0], "the second is only a further recipient")
        self.assertCountEqual(sum(rounds, []), queued)

    def test_only_message_ids_are_started(self):
        good = ["1xkNl7-0000E7-2z", "1xkNl7-000000000E7-2zAb"]
        self.defer([*good, "m", "-qff", "1xkNl7-0000E7-2", "1xkNl7-0000E7-2zz", "1xkNl7-0000E7-2;", "1xkNl7_0000E7-2z",
                    "-xkNl7-0000E7-2z", "1xkNl7-0000E7-é", "1xkNl7-000000000E7-2zAbc"])
        self.assertCountEqual(self.start_all(), good)

    def test_both_the_deferral_and_the_delivery_must_allow_it(self):
        """The word is missing in a named queue, with -C, and in an earlier configuration."""
        self.defer([next(self.ids)], more="")
        self.assertEqual(self.deliver(), [])
        queued = self.queue(1)
        self.assertEqual(self.deliver(more=""), [])
        self.assertEqual(self.deliver(), queued)

    def test_only_queue_runs_and_mail_from_the_network_start_others(self):
        def deliver_at_once(sender, *events):
            message = next(self.ids)
            with self.process() as ask:
                lines = [self.line(message, event).replace("runner", f"sender={sender}") for event in (*events, "msg:delivery")]
                return ask(lines)[-1].split(" ")[1:]

        queued = self.queue(1)
        self.assertEqual(deliver_at_once("uid:33", "address"), [])
        self.assertEqual(deliver_at_once("", "address"), [], "a bounce can come from a local job, too")
        self.assertEqual(deliver_at_once("from:ann@shop.example"), [], "exim -M does not ask before routing")
        self.assertEqual(deliver_at_once("from:ann@shop.example", "address"), queued)

    def test_mail_that_is_held_before_routing_is_started_again(self):
        queued = self.queue(1)
        self.assertEqual(self.deliver(), queued)
        self.defer(queued, "address")
        self.assertEqual(self.deliver(), queued)

    def test_mail_that_a_transport_has_left_is_not_started(self):
        """Another MX host may just have deferred it."""
        self.defer([next(self.ids)], "tcp:connect")
        self.assertEqual(self.deliver(), [])

    def fail_at_host(self, reply, *events):
        message, data = next(self.ids), f"data=0:SMTP error from remote mail server after initial connection: {reply}"
        with self.process() as ask:
            ask([*(self.line(message, event) for event in ("routed", "host", "tcp:connect", "tcp:close")),
                 *(self.line(message, event, data) for event in events)])
        return message

    def test_of_the_mail_that_has_failed_only_that_of_a_surplus_connection_is_started(self):
        self.host = "a.example"
        self.fail_at_host("421 4.3.2 restarting", "msg:host:defer", "msg:defer")
        self.fail_at_host(CROWDED, "msg:defer")  # a reply to a command, for which the operator's retry rule applies
        self.fail_at_host(CROWDED, "msg:host:defer")  # the next MX host takes it
        first = self.fail_at_host(CROWDED, "msg:host:defer", "msg:defer")
        self.host = "b.example"
        second = self.fail_at_host(CROWDED, "msg:host:defer", "msg:defer")

        self.assertEqual(eventually("its retry time has come", self.deliver), [second])
        self.assertEqual(self.deliver(), [], "only a delivery to the same host starts it")
        self.host = "a.example"
        self.assertEqual(self.start_all(), [first])

    def test_mail_that_a_runner_has_tried_since_is_not_started(self):
        tried, left = self.queue(2)
        with self.process() as ask:
            self.assertEqual(ask([self.line(tried, "address")]), ["ok"])
        self.assertEqual(self.start_all(), [left])

    def test_a_message_is_not_started_while_its_process_locks_it(self):
        message = next(self.ids)
        with self.process() as ask:
            with self.closed():
                ask([self.line(message, "routed")])
            self.assertEqual(self.deliver(), [])
        self.assertEqual(self.deliver(), [message])

    def test_only_mail_for_an_open_limit_or_the_domain_of_the_delivery_is_started(self):
        queued = self.queue(1)
        with self.closed():
            self.assertEqual(self.deliver(), [])
        self.host, self.domain = "wide.example", "other.example"
        self.assertEqual(self.deliver(), [])
        self.host = "three.example"
        self.assertEqual(self.deliver(), queued)

        queued = self.queue(1)
        self.host = "backup.example"
        self.assertEqual(self.deliver(), queued)

    def test_a_pace_ends_the_starts(self):
        self.queue(1)
        for number in range(4):
            request(self.socket, f"report host={self.host} domain=d.example message={number} reply=451 4.7.1 unusual rate")
        self.assertIn("slowed to at most", self.call(SLOTSHARE, "override", "list")[1])
        self.assertEqual(self.deliver(), [])

    def test_starts_that_have_not_asked_count_as_slots_in_use(self):
        self.queue(10)
        self.hold("--host", self.host)
        started = self.start_all()
        self.assertEqual(len(started), 3 - 1 + WAITERS)

        with self.process() as ask:  # as if its retry time had not come
            ask([self.line(started[0], "address")])
            self.assertEqual(self.deliver(), [])
        self.assertEqual(len(self.start_all()), 1)

    def test_few_starts_list_the_spool_at_once(self):
        self.host = "wide.example"
        self.queue(20)
        self.assertEqual(len(self.start_all()), UNROUTED_MAX)

    def count_started_processes(self):
        """Each start is routed, and its process lasts."""
        self.queue(STARTS_MAX + 10)
        with self.process() as ask:
            count = len(self.start_all(then=lambda ids: ask([self.line(message, "routed") for message in ids])))
        self.assertEqual(len(self.deliver()), 2, "ended processes do not count")
        return count

    def test_the_processes_are_bounded_under_a_wide_limit(self):
        self.host = "wide.example"
        self.assertEqual(self.count_started_processes(), STARTS_MAX)

    def test_the_processes_are_few_without_a_limit_of_connections(self):
        self.host = "rate.example"
        eventually("the rate has room", lambda: request(self.socket, "look host=rate.example") == "yes")
        self.assertEqual(self.count_started_processes(), UNLIMITED_MAX)


if __name__ == "__main__":
    unittest.main()
