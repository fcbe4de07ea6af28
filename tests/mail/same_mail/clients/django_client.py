# SPDX-License-Identifier: MIT
"""Usage: django_client.py HOST PORT SENDER RECIPIENT <MESSAGE"""

import email
import sys

from django.conf import settings
from django.core.mail import EmailMessage

host, port, sender, recipient = sys.argv[1:]
settings.configure(EMAIL_HOST=host, EMAIL_PORT=int(port), EMAIL_USE_TLS=True)
given = email.message_from_file(sys.stdin)
EmailMessage(given["Subject"], given.get_payload(), sender, [recipient], headers={"Message-ID": given["Message-ID"]}).send()
