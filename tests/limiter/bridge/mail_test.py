#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""The table of mail in a cluster of real bridges, and on the page. The holders' reports are given."""
import json
import os
import re
import unittest

from kit.bridges import wait_for
from kit.holder_report import reporting
import page_test
from web_test import Served

ROW = {"name": "limit:google", "queued": 2105, "oldest_s": 420, "sent": 305, "pace": 305, "connections": {"used": 5, "limit": 5},
       "outcomes": {"minute": [305, 20, 3, 0], "recent": [80, 15, 5, 0], "total": [80, 15, 5, 0], "reply": "451 <b>", "reply_at": 1}}


def report(node, *rows, **fields):
    return reporting(os.path.join(node.directory, node.segment), *rows, **fields)


class InACluster(page_test.Case):
    def test_each_member_shows_the_mail_of_all(self):
        with Served(session="6") as cluster:
            first, second, third = cluster.nodes
            with report(second, ROW), report(third, ROW | {"oldest_s": 60}):
                for node in cluster.nodes:
                    wait_for("the sums", lambda node=node: [(row["queued"], row["oldest_ms"], row["connections"]) for row in (
                        node.status().get("mail", {}).get("limits", []))] == [(4210, 420000, 5)])
                self.open(cluster)
                self.see("h1[data-level=ok]", "^OK. 4,210 messages wait for google, about 7 min$")
                self.see("#queues", "google Last refusal, .*“451 <b>” 5 of 5 connections 4,210 610 15% 5% 7m 7 min "
                                    ".*is not counted on mta1:")
                self.see("#flows", "^google . queued .* 6,000 3,000 0 800 400 0 ")
                label = "google: up to 4,210 queued, 610 sent a minute, 40 deferred a minute, 6 rejected a minute"
                wait_for("the chart", lambda: label in (
                    name for _, name in self.page.spoken()))
                self.check_access("Mail", "Mail over time", "Hosts", "Limits")
                self.see("header", "^slotshare on mta1 .* Mail Hosts Limits ")
                self.assertIn('slotshare_mail_queued{limit="limit:google"} 4210\n', cluster.get("/metrics")[2])
            with report(second, ROW, {"name": "senders", "queued": 9000}, {"name": "limit:each,sender:eve", "queued": 50}):
                self.see("#queues tbody", "^google .* sender eve limit “each” – 50 ")  # its failures put google first
                self.assertNotIn("9,000", self.text("#queues"))
                self.see("h1", "^OK. 9,000 messages wait$")
            with report(second, ROW, tried_only=True):
                self.see("#queues", "2,105 or more 305 15% 5% 7m 7 min or more .*Exim has not tried")
            with report(second, ROW | {"stuck_s": 70}, warnings=[{"about": "expiry", "text": page_test.MARKUP}]):
                self.see("h1[data-level=warning]", "^Warning: mta2: ")
                self.see("#tasks", "mta2: Postfix needs attention.*<img src=x.*mta2: mail under limit:google is stuck")
                self.assertEqual(first.ask("status", "--check")[0], 1)
                self.assertIn('kind="stuck",level="warning",member="mta2"', cluster.get("/metrics")[2])
                second.kill()
                self.see("#queues", "^Queued mail is not counted on mta1, mta2, and mta3")


class Gossip(unittest.TestCase):
    def test_a_restarted_member_gets_a_report_that_has_not_changed(self):
        def has_mail():
            return [row["queued"] for row in third.status().get("mail", {}).get("limits", [])] == [2105]

        with Served(session="6") as cluster:
            _, second, third = cluster.nodes
            with report(second, ROW):
                wait_for("the report", has_mail)
                third.kill()
                third.start()
                wait_for("the report again", has_mail)

    def test_explain_names_the_mail_of_other_hosts_but_not_their_problems(self):
        def answer(node):
            return json.loads(node.ask("explain", "--json", "--host", "mx.example.com")[1])["answer"]

        with Served(session="6") as cluster:
            idle, busy, _ = cluster.nodes
            with report(busy, ROW | {"name": "host:mx.example.com"}, unreachable_s=70):
                wait_for("the queue", lambda: re.match(r"\S+ mail is queued on other hosts.*the cluster has 2105 queued", answer(idle)))
                wait_for("the problem", lambda: re.match(r"\S+ this host has a PROBLEM.*mail is queued", answer(busy)))


class OnASingleHost(unittest.TestCase):
    start = page_test.OnASingleHost.start

    def test_the_link_of_a_row_that_adds_up_addresses(self):
        cluster, node = self.start('source_address = 192.0.2.1\n'
                                   '[limit "google"]\nhosts = mx.google.com\ncount_per = address\nconnections = 5\n')
        wait_for("a connection", lambda: node.ask("run", "--host", "mx.google.com", "true")[0] == 0)
        limits = json.loads(cluster.get("/page.json?counter=limit:google")[2])["limits"]
        self.assertEqual([limit["counter"] for limit in limits], ["limit:google,address:192.0.2.1"])


if __name__ == "__main__":
    unittest.main()
