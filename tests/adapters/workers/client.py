# SPDX-License-Identifier: MIT
"""A sender with slotshare.smtp, which has the command line of the examples in C."""
import argparse
import os
import smtplib
import threading
import time

from slotshare.smtp import SMTP, Held


def deliver(name):
    left = [f"{name}.{number}@{options.domain}" for number in range(options.r)]
    while left:
        try:
            with SMTP(options.host, options.port, "worker.example", domain=options.domain, config=options.c) as client:
                refused = client.sendmail("bounces@worker.example", left, "Subject: Test\r\n\r\nHello.\r\n")
        except Held as held:
            os.write(2, f"{name}: held: {held}\n".encode())
            time.sleep(held.retry)
            continue
        except smtplib.SMTPRecipientsRefused as error:
            refused = error.recipients
        if left := [address for address, (code, _) in refused.items() if code < 500]:
            time.sleep(1)


def work(worker):
    for number in range(options.n):
        deliver(f"{os.getpid()}.{worker}.{number}")


parser = argparse.ArgumentParser()
for argument, kind in {"-w": int, "-n": int, "-r": int, "-c": str, "domain": str, "host": str, "port": int}.items():
    parser.add_argument(argument, type=kind)
options = parser.parse_args()
for each in range(options.w):
    threading.Thread(target=work, args=(each,)).start()
