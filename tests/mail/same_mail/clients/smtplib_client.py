# SPDX-License-Identifier: MIT
"""Usage: smtplib_client.py HOST PORT SENDER RECIPIENT <MESSAGE"""

import smtplib
import sys

host, port, sender, recipient = sys.argv[1:]
with smtplib.SMTP(host, int(port), local_hostname="client.example") as client:
    client.ehlo()
    if client.has_extn("starttls"):
        client.starttls()
    client.sendmail(sender, [recipient], sys.stdin.buffer.read())
