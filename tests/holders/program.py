# SPDX-License-Identifier: MIT
"""A sender in a process of its own: program.py HOST [WAIT]. With WAIT it uses slotshare.smtp, and otherwise smtplib.

Each line of the input is connect, send or close, and gets True or False."""
import smtplib
import sys

if len(sys.argv) > 2:
    from slotshare.smtp import SMTP, Held
    client, refusals = SMTP(local_hostname="sender.example", wait=int(sys.argv[2])), (OSError, Held)
else:
    client, refusals = smtplib.SMTP(local_hostname="sender.example"), OSError

STEPS = {"connect": lambda: client.connect(sys.argv[1]) == (220, b"receiver"),  # the preloaded library greets when it refuses
         "send": lambda: client.sendmail("a@sender.example", "b@slow.example", "Hello") == {},
         "close": lambda: client.quit()[0] == 221}

for line in sys.stdin:
    try:
        print(STEPS[line.strip()](), flush=True)
    except refusals:
        print(False, flush=True)
