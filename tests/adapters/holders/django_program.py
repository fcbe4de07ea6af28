# SPDX-License-Identifier: MIT
"""As program.py, with Django's backend: django_program.py HOST WAIT [LOGIN]."""
import sys

from django.conf import settings
from django.core import mail

settings.configure(EMAIL_BACKEND="slotshare.django.EmailBackend", EMAIL_HOST=sys.argv[1])
mail.DNS_NAME._fqdn = "sender.example"
backend = mail.get_connection(fail_silently=True, slotshare={"wait": int(sys.argv[2]), "sender": "".join(sys.argv[3:]) or None})

STEPS = {"connect": lambda: backend.open() is not None,
         "send": lambda: mail.send_mail("", "Hello", "bob@sender.example", ["0@slow.example"], connection=backend) == 1,
         "close": lambda: backend.close() is None}

for line in sys.stdin:
    print(STEPS[line.split()[0]](), flush=True)
