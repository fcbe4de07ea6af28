# SPDX-License-Identifier: MIT
"""A sender in a process of its own: program.py HOST [WAIT LOGIN]. With WAIT it uses slotshare.smtp, and otherwise smtplib.

Each line of the input is "connect", "starttls CERTIFICATE", "send RECIPIENTS" or "close", and gets True or False."""
import smtplib
import ssl
import sys

if len(sys.argv) > 2:
    from slotshare.smtp import SMTP, Held
    client, refusals = SMTP(local_hostname="sender.example", wait=int(sys.argv[2]), sender=sys.argv[3]), (OSError, Held)
else:
    client, refusals = smtplib.SMTP(local_hostname="sender.example"), OSError

client._host = sys.argv[1]  # starttls() verifies this name, which connect() does not set

STEPS = {"connect": lambda: client.connect(sys.argv[1]) == (220, b"receiver"),  # the preloaded library greets when it refuses
         "starttls": lambda file: client.starttls(context=ssl.create_default_context(cafile=file))[0] == 220,
         "send": lambda count: client.sendmail("a@sender.example", [f"{n}@slow.example" for n in range(int(count))], "Hello") == {},
         "close": lambda: client.quit()[0] == 221}

for line in sys.stdin:
    step, *arguments = line.split()
    try:
        print(STEPS[step](*arguments), flush=True)
    except refusals:
        print(False, flush=True)
