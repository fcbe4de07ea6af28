# SPDX-License-Identifier: MIT
"""Send several large messages in one session. Usage: session_client.py HOST PORT [FILE SENDER RECIPIENT]..."""

import smtplib
import sys

host, port, *rest = sys.argv[1:]
with smtplib.SMTP(host, int(port), local_hostname="client.example") as client:
    for path, sender, recipient in zip(rest[::3], rest[1::3], rest[2::3], strict=True):
        with open(path, "rb") as file:
            client.sendmail(sender, [recipient], file.read() + b"MAIL FROM:<filler@example> ................\r\n" * 20000)
