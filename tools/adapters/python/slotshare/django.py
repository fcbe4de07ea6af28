# SPDX-License-Identifier: MIT
"""Django's SMTP backend under the limits: name "slotshare.django.EmailBackend" in MAILERS, or as EMAIL_BACKEND.

Django's callers keep idle connections, and abandon those whose login has failed. Each would keep its slot. So here a connection
exists only during send_messages(), and for a moment in open(), whose callers expect it to test the settings.

From open() to close(), Django's own backend logs in once, so no later message can meet a deferred login or another certificate.
This one keeps its disconnected client for that time, and each call of send_messages() is a reopening of slotshare.smtp, which handles both.
"""
from __future__ import annotations

import contextlib
import functools
import logging
import smtplib
from typing import Any, Callable, Iterator, Mapping, Sequence

from django.core.mail import EmailMessage
from django.core.mail.backends import smtp

from . import CLOSE_S
from .smtp import SMTP, SMTP_SSL, Held

__all__ = ["EmailBackend"]

_DEFAULTS: dict[str, Any] = {"is_relay": True, "wait": 600}


class _Held(Held, smtplib.SMTPException):
    """fail_silently and the retries of tasks expect an SMTPException for mail that was not sent."""


@contextlib.contextmanager
def _held_as_smtp_exception() -> Iterator[None]:
    try:
        yield
    except Held as held:
        logging.getLogger(__name__).warning("slotshare: mail was not sent: %s", held)  # an error would be mailed to ADMINS
        raise _Held(str(held), held.retry, held.max_recipients, held.another_host) from held.__cause__


class _Client(SMTP):
    _resumes = True

    def connect(self, *arguments: Any, **options: Any) -> tuple[int, bytes]:
        with _held_as_smtp_exception():
            return super().connect(*arguments, **options)

    def sendmail(self, *arguments: Any, **options: Any) -> dict[str, tuple[int, bytes]]:
        with _held_as_smtp_exception():
            return super().sendmail(*arguments, **options)

    def quit(self) -> tuple[int, bytes]:
        """Always release the slot. An error here would make accepted mail look unsent."""
        try:
            if self.sock:
                self.sock.settimeout(CLOSE_S)
            return super().quit()
        except OSError:
            return -1, b""
        finally:
            self.close()


class _SSLClient(_Client, SMTP_SSL):
    pass


class EmailBackend(smtp.EmailBackend):  # type: ignore[misc]  # Django has no types
    """Takes the settings and arguments of Django's SMTP backend, and one more, which a subclass can also set as an attribute.

    slotshare: arguments for slotshare.smtp.SMTP, such as {"wait": 20, "sender": "shop"}. By default, mail waits for 600 seconds.
    """

    slotshare: Mapping[str, Any] = {}

    def __init__(self, *arguments: Any, slotshare: Mapping[str, Any] | None = None, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.slotshare = {**_DEFAULTS, **self.slotshare, **(slotshare or {})}
        self._is_open = False  # the caller has called open(), and not yet close()
        self._is_sending = False

    @property
    def connection_class(self) -> Callable[..., SMTP]:
        return functools.partial(_SSLClient if self.use_ssl else _Client, **self.slotshare)

    def open(self) -> bool | None:
        """Log in as Django does, and disconnect unless send_messages() is the caller. None means a silent failure."""
        with self._lock:
            is_new: bool | None
            if self._is_sending:
                is_new = super().open()
                return is_new

            self._is_open = True
            if type(self).open is not EmailBackend.open:  # a subclass would go on to use the connection, as for XOAUTH2
                return False

            is_new = None
            try:
                is_new = super().open()
                return is_new
            finally:
                self._disconnect(keeps_client=is_new is not None)

    def _disconnect(self, keeps_client: bool) -> None:
        if keeps_client and self.connection and self.connection._opening is not None:
            self.connection.quit()
        else:
            super().close()

    def close(self) -> None:
        with self._lock:
            self._is_open = False
            super().close()

    def send_messages(self, email_messages: Sequence[EmailMessage]) -> int:
        if not email_messages:
            return 0

        with self._lock:
            self._is_sending = True
            keeps_client = False
            try:
                if self.open() is None or not self.connection:
                    return 0
                keeps_client = self._is_open
                return int(super().send_messages(email_messages))
            finally:
                self._is_sending = False
                self._disconnect(keeps_client)
