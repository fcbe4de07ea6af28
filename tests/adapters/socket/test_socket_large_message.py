#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""A large message in Exim's queue asks only once in each queue run, while small ones keep coming."""
import itertools
import multiprocessing
import os
import time
import unittest

from kit.support import BUILD, CONFIG, SLOTSHARE, Case, eventually
from test_socket_exim import request


class LargeMessageTest(Case):
    def deliver(self, message, recipients):
        """Each delivery is a process. With TLS on connect, the message is counted before the connection opens."""
        words = f"exim message={message} recipients={recipients} domain=d.example host=rate.example address=192.0.2.1 port=465 wait=0"
        words += " single" * (recipients == 1)
        with multiprocessing.get_context("fork").Pool(1) as process:
            return all(process.apply(request, (self.path("run/socket"), f"{words} event={event}")).startswith("ok")
                       for event in ("routed", "host", "tcp:connect", "tcp:close"))

    def test_small_mail_does_not_starve_it(self):
        """It needs the whole limit, so it fits only after a whole window without other mail."""
        os.mkdir(self.path("run"))
        config = self.config(CONFIG + '[host "rate.example"]\nrecipient_rate = 50/3\n')
        self.start(os.path.join(BUILD, "bin", "slotshare-socket"), "--socket", self.path("run/socket"), "--config", config)
        eventually("the service listens", lambda: request(self.path("run/socket"), "hello"))
        names = (f"small{number}" for number in itertools.count())

        def queue_run():
            for _ in range(5):
                time.sleep(0.4)
                self.deliver(next(names), 1)
            return self.deliver("large", 50)
        eventually("small mail leaves", lambda: self.deliver(next(names), 1))
        eventually("the large one leaves", queue_run)
        eventually("small mail leaves again", lambda: self.deliver(next(names), 1))

    def test_nor_after_another_limit_has_held_it(self):
        """That limit would have held it for a minute, but is raised."""
        os.mkdir(self.path("run"))
        limits = CONFIG + '[host "rate.example"]\nrecipient_rate = 50/3\n[limit "slow"]\nrecipient_rate = {}/60\n'
        config = self.config(limits.format(60))
        self.start(os.path.join(BUILD, "bin", "slotshare-socket"), "--socket", self.path("run/socket"), "--config", config)
        eventually("the service listens", lambda: request(self.path("run/socket"), "hello"))
        eventually("earlier mail leaves", lambda: self.deliver("earlier", 40))
        self.assertFalse(self.deliver("large", 50))
        self.assertEqual(self.call(SLOTSHARE, "reload", "--config", self.config(limits.format(5000)))[0], 0)

        def queue_run(number):
            for k in range(5):
                time.sleep(0.4)
                self.deliver(f"small{number}-{k}", 1)
            return self.deliver("large", 50)
        self.assertTrue(any(map(queue_run, range(12))))

    def test_haraka_learns_how_many_recipients_ever_fit(self):
        def most(host, recipients):
            return request(self.path("socket"), f"haraka most domain=d.example host={host} recipients={recipients}")

        config = self.config(CONFIG + '[host "rate.example"]\nrecipient_rate = 14/s\n[host "shut.example"]\nrecipient_rate = 0/s\n')
        self.start(os.path.join(BUILD, "bin", "slotshare-socket"), "--socket", self.path("socket"), "--config", config)
        self.assertEqual(eventually("the service listens", lambda: most("rate.example", 20)).strip(), "most 14")
        self.assertEqual([most(host, 9).strip() for host in ("rate.example", "shut.example", "free.example")], ["most 9"] * 3)


if __name__ == "__main__":
    unittest.main()
