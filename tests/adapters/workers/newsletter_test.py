#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""Password resets pass a newsletter under the limit that the pages show, from its own host and from another one.

A reset may wait for less time than gunicorn gives its request. Each program has its own relay, and all run at once."""
import os
import re
import subprocess
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor

from kit.bridges import Cluster
from kit.fake_receiver import Receiver
from kit.paths import BIN, BUILD, PYTHON_ADAPTER, SOURCE
from kit.polling import PATIENCE, wait_for
from framework_case import TOOLS

PYTHON_PAGE, NODE_PAGE = "tools/adapters/python/README.md", "tools/adapters/node/README.md"
RESET_WAIT_S = 25
NEWSLETTER = 2000  # outlasts the test
DJANGO = """
from django.conf import settings
from django.core import mail
settings.configure(EMAIL_BACKEND="slotshare.django.EmailBackend", EMAIL_HOST="{host}", EMAIL_PORT={port})
backend = mail.get_connection(slotshare=dict(config="{config}", wait={wait}))
mail.send_mass_mail([("Hello", "Hello.", "app@shop.example", ["{to}"])] * {count}, connection=backend)
"""
SMTPLIB = """
from concurrent.futures import ThreadPoolExecutor
from slotshare.smtp import SMTP
def deliver(_):
    with SMTP("{host}", {port}, "shop.example", config="{config}", wait={wait}) as client:
        client.sendmail("app@shop.example", "{to}", "Hello.")
list(ThreadPoolExecutor(8).map(deliver, range({count})))
"""
NODEMAILER = """
const {{ slotshareTransport }} = require('nodemailer-transport');
const transport = slotshareTransport({{ host: '{host}', port: {port} }}, {{ path: '{socket}', wait: {wait} }});
const mailer = require('nodemailer').createTransport(transport);
for (let n = 0; n < {count}; n++) mailer.sendMail({{ from: 'app@shop.example', to: '{to}', text: 'Hello.' }});
"""


def example(page):
    return re.search(r"(?s)```ini\n(.*?)```", (SOURCE / page).read_text())[1]


class Site:
    def __init__(self, page, command, program, address):
        self.command, self.program, self.address = command, program, address
        self.relay = Receiver(port=0, message_s=0).listen(address)
        self.limits = example(page).replace("smtp.example.org", address)

    def sender(self, node, to, count, wait):
        return [*self.command, self.program.format(host=self.address, port=self.relay.port, config=node.config,
                                                   socket=f"{node.directory}/socket", to=to, count=count, wait=wait)]

    def arrived(self, to):
        return sum(mail.recipients == [to] for mail in self.relay.mails)


class Newsletter(unittest.TestCase):
    def setUp(self):
        nodemailer, = TOOLS.glob("nodemailer/7.*/node_modules")
        os.environ.update(PYTHONPATH=str(PYTHON_ADAPTER), SLOTSHARE_LIBRARY=str(BUILD / "lib/libslotshare.so.1"),
                          NODE_PATH=f"{SOURCE}/tools/adapters/node:{nodemailer}")

    def start(self, *command):
        process = self.enterContext(subprocess.Popen(command, stdout=subprocess.DEVNULL))
        self.addCleanup(process.kill)
        return process

    def send_resets(self, site, nodes):
        """Each follows a part of the newsletter. Under a rate per minute, that comes as a burst, and the reset after its end."""
        def await_newsletter():
            before = site.arrived("news@example.org")
            wait_for("the newsletter goes on", lambda: site.arrived("news@example.org") >= before + 5)

        self.start(*site.sender(nodes[0], "news@example.org", NEWSLETTER, PATIENCE))
        for node in nodes * 2:
            await_newsletter()
            subprocess.run(site.sender(node, "reset@example.org", 1, RESET_WAIT_S), check=True, timeout=PATIENCE)
        await_newsletter()
        return site.arrived("reset@example.org")

    def test_resets_pass_it_on_both_hosts(self):
        python = [sys.executable, "-Bc"]
        sites = [Site(PYTHON_PAGE, python, DJANGO, "127.0.1.1"), Site(PYTHON_PAGE, python, SMTPLIB, "127.0.1.2"),
                 Site(NODE_PAGE, ["node", "-e"], NODEMAILER, "127.0.1.3")]
        for site in sites:
            self.addCleanup(site.relay.close)
        nodes = self.enterContext(Cluster("".join(site.limits for site in sites), session="20", drain="30", count=2)).nodes
        wait_for("sessions", lambda: all(node.has_session() for node in nodes))
        for node in nodes:
            socket = f"{node.directory}/socket"
            self.start("env", f"SLOTSHARE_DIR={node.directory}", BIN / "slotshare-socket", "--name", node.segment, "--socket", socket)
            wait_for("it listens", lambda socket=socket: os.path.exists(socket))

        with ThreadPoolExecutor() as threads:
            self.assertEqual(list(threads.map(lambda site: self.send_resets(site, nodes), sites)), [4] * 3)

    def test_all_pages_for_programs_without_a_queue_show_that_limit(self):
        for page in NODE_PAGE, "docs/mta/gate.md", "docs/mta/other-programs.md":
            self.assertEqual(example(page), example(PYTHON_PAGE), page)


if __name__ == "__main__":
    unittest.main()
