# SPDX-License-Identifier: MIT
"""Slots for outbound SMTP connections, from Python: libslotshare by ctypes, no compiler needed.

    import slotshare
    segment = slotshare.Segment()
    with segment.acquire(binding="bulk", domain="example.org", host="mx.example.org", wait=5) as slot:
        if slot:
            ...  # connect, deliver, QUIT, and slot.close(connection)

README.md beside this package has the whole of it for smtplib, also with several processes. Without
holding up an event loop: `slot = await queue.acquire(...)`, see Queue.

A slot goes back when its `with` block ends, by slot.release(), or when the process ends, however it
ends. The header <slotshare/slotshare.h> says what each function does. Python 3.8 or newer, Linux.
"""

import asyncio
import contextlib
import ctypes
import math
import os
import signal
import socket as sockets
import threading
import time
import weakref
from types import TracebackType
from typing import Any, Callable, Dict, Iterator, Optional, Tuple, Type, Union

__all__ = ["Error", "Explanation", "Limit", "Queue", "Segment", "Slot"]

OK, FULL = 0, 1
NO_ROOM = (FULL, -9, -10, -11)  # no slot, or no room in one of the segment's tables: acquire() returns a false Slot
TOO_MANY_RECIPIENTS = -15  # Error.result: a limit never has room for so many
UNLIMITED = -1
FOREVER = None
TOO_MANY, TOO_FAST = 1, 2  # what Slot.report() returns, or 0
CLOSE_S = 2.0  # how long Slot.close() waits for the receiver
_IDENTITY_BYTES = 129  # SLOTSHARE_BINDING_MAX + 1

Wait = Optional[float]
Name = Optional[str]
Names = Tuple[Name, Name, Name]  # binding, domain and host


class _Connection(ctypes.Structure):
    _fields_ = [("binding", ctypes.c_char_p), ("domain", ctypes.c_char_p),
                ("host", ctypes.c_char_p)]


class _Slot(ctypes.Structure):
    _fields_ = [("record", ctypes.c_uint64), ("tag", ctypes.c_uint64)]


class _Options(ctypes.Structure):
    _fields_ = [("size", ctypes.c_size_t), ("directory", ctypes.c_char_p),
                ("config", ctypes.c_char_p), ("read_only", ctypes.c_int),
                ("error", ctypes.c_char_p), ("error_size", ctypes.c_size_t), ("message", ctypes.c_int)]


class _Ready(ctypes.Structure):
    _fields_ = [("cookie", ctypes.c_void_p), ("result", ctypes.c_int), ("slot", _Slot)]


class Limit(ctypes.Structure):
    """One limit that applies to a connection, and its counter. Texts are bytes."""

    _fields_ = [("counter", ctypes.c_char * 481), ("section", ctypes.c_char * 448), ("source", ctypes.c_char * 256),
                ("option", ctypes.c_char_p), ("scope", ctypes.c_int), ("limit", ctypes.c_int),
                ("share", ctypes.c_int), ("reserve", ctypes.c_int), ("in_use", ctypes.c_int),
                ("cluster_in_use", ctypes.c_int), ("waiting", ctypes.c_int),
                ("observed", ctypes.c_int), ("would_admit", ctypes.c_int),
                ("seconds", ctypes.c_uint), ("retry_ms", ctypes.c_uint64)]


class Explanation(ctypes.Structure):
    """Why a take would succeed or be refused now. Texts are bytes. The first `count` of `counter` are
    set; `reason` is about number `decisive`."""

    _fields_ = [("reason", ctypes.c_char * 256), ("would_admit", ctypes.c_int),
                ("another_host", ctypes.c_int), ("clustered", ctypes.c_int),
                ("session", ctypes.c_int), ("decisive", ctypes.c_uint32),
                ("count", ctypes.c_uint32), ("counter", Limit * 16)]


def _load() -> ctypes.CDLL:
    try:
        library = ctypes.CDLL(os.environ.get("SLOTSHARE_LIBRARY", "libslotshare.so.1"), use_errno=True)
    except OSError as error:
        raise OSError(f"{error}. Install the system package slotshare first, or name its library in SLOTSHARE_LIBRARY") from None
    pointer, text, number = ctypes.c_void_p, ctypes.c_char_p, ctypes.c_int
    connection = ctypes.POINTER(_Connection)
    functions: Dict[str, Any] = {
        "open": (number, [ctypes.POINTER(pointer), text, ctypes.POINTER(_Options)]),
        "close": (None, [pointer]),
        "acquire_until": (number, [pointer, connection, ctypes.POINTER(_Slot), number, number]),
        "acquire_for": (number, [pointer, connection, ctypes.c_uint, ctypes.POINTER(_Slot), number, number]),
        "release": (number, [pointer, _Slot]),
        "report": (number, [pointer, _Slot, text]),
        "report_for": (number, [pointer, ctypes.POINTER(_Slot), connection, ctypes.c_uint, text]),
        "message_for": (number, [pointer, _Slot, ctypes.c_uint, ctypes.POINTER(ctypes.c_uint64)]),
        "with_sender": (number, [text, text, text]),
        "count": (number, [pointer, connection, ctypes.c_uint, number, ctypes.POINTER(ctypes.c_uint64)]),
        "keep_fd": (number, [pointer]),
        "refused": (number, [pointer, ctypes.POINTER(Explanation)]),
        "explain_for": (number, [pointer, connection, ctypes.c_uint, ctypes.POINTER(Explanation)]),
        "queue_open": (number, [pointer, ctypes.POINTER(pointer)]),
        "queue_close": (None, [pointer]),
        "queue_fd": (number, [pointer]),
        "queue_add": (number, [pointer, connection, pointer, number]),
        "queue_add_for": (number, [pointer, connection, ctypes.c_uint, pointer, number]),
        "queue_cancel": (number, [pointer, pointer]),
        "queue_next": (number, [pointer, ctypes.POINTER(_Ready)]),
        "must_hold": (number, [number]),
        "strerror": (text, [number])}
    for name, (result, arguments) in functions.items():
        try:
            function = getattr(library, "slotshare_" + name)
        except AttributeError:
            raise ImportError(f"libslotshare has no slotshare_{name}(): it is older than this module") from None
        function.restype, function.argtypes = result, arguments
    return library


class Error(Exception):
    """A call failed.

    result: the library's number for why. hold: mail has to wait, and the text says why. It is false only if this host
    has neither a segment nor a configuration, so that there are no limits. full: the same as hold.
    """

    def __init__(self, result: int, text: str, hold: bool = True) -> None:
        super().__init__(text)
        self.result, self.hold = result, hold

    @property
    def full(self) -> bool:
        """The same as `hold`."""
        return self.hold


def _recipients(number: int) -> int:
    """Keep a wrong number wrong: ctypes would cut it to 32 bits."""
    return min(max(number, 0), 2**31)


def _milliseconds(wait: Wait) -> int:
    """A deadline that has passed is no wait. The library would take a negative number for no deadline."""
    return -1 if wait is FOREVER else int(min(max(wait, 0) * 1000, 2**31 - 1))


class _Handle:
    """The library's handle, which stays mapped until the last call that uses it has returned.

    close() never blocks, because a signal handler can call it in the middle of such a call."""

    def __init__(self, library: ctypes.CDLL, pointer: ctypes.c_void_p) -> None:
        self._library, self._pointer, self.closed = library, pointer, False
        self._alarm: Optional[Tuple[sockets.socket, sockets.socket]] = None
        self.forget_users()
        _handles.add(self)

    def forget_users(self) -> None:
        """Also after fork(): the threads and queues of the parent do not exist in the child."""
        self._lock = threading.RLock()
        self._users: Dict[object, Callable[[], object]] = {}
        self._close_alarm()

    def _close_alarm(self) -> None:
        alarm, self._alarm = self._alarm, None
        for end in alarm or ():
            end.close()

    def alarm(self) -> int:
        """Return a descriptor that becomes readable at close(). All threads share it."""
        with self._lock:
            self._alarm = self._alarm or sockets.socketpair()
            return self._alarm[0].fileno()

    def enter(self, user: object, interrupt: Callable[[], object]) -> ctypes.c_void_p:
        """Return the pointer, valid until leave(). After close() it is NULL, which the library refuses."""
        with self._lock:
            self._users[user] = interrupt
            return ctypes.c_void_p() if self.closed else self._pointer

    def leave(self, user: object) -> None:
        with self._lock:
            self._users.pop(user, None)
            if self.closed and not self._users:
                pointer, self._pointer = self._pointer, ctypes.c_void_p()
                self._library.slotshare_close(pointer)
                self._close_alarm()

    @contextlib.contextmanager
    def using(self, interrupt: Callable[[], object] = lambda: None) -> Iterator[ctypes.c_void_p]:
        user = object()
        try:
            yield self.enter(user, interrupt)
        finally:
            self.leave(user)

    def close(self) -> None:
        with self.using(), self._lock:
            if self.closed:
                return
            self.closed = True
            if self._alarm:
                self._alarm[1].send(b"\0")
            for interrupt in list(self._users.values()):
                interrupt()


def _after_fork() -> None:
    for handle in _handles:
        handle.forget_users()


_handles: "weakref.WeakSet[_Handle]" = weakref.WeakSet()
os.register_at_fork(after_in_child=_after_fork)


@contextlib.contextmanager
def _signal_alarm(handle: _Handle) -> Iterator[Callable[[], int]]:
    """For the main thread: yield a function that rearms and returns a descriptor that signals and close() make readable.

    The process has only one wake-up descriptor, and asyncio learns of signals from its own. So pass them on."""
    signalled, other = sockets.socketpair()

    def rearm() -> int:
        with contextlib.suppress(OSError):
            numbers = signalled.recv(4096).replace(b"\0", b"")
            if numbers and before >= 0:
                os.write(before, numbers)
        return signalled.fileno()

    def ring() -> None:
        with contextlib.suppress(BlockingIOError):
            other.send(b"\0")

    with signalled, other:
        signalled.setblocking(False)
        other.setblocking(False)
        before = signal.set_wakeup_fd(other.fileno(), warn_on_full_buffer=False)
        try:
            with handle.using(ring):
                yield rearm
        finally:
            signal.set_wakeup_fd(before)
            rearm()


class Slot:
    """The right to have one connection open. False after a refusal, and once it was given back."""

    def __init__(self, segment: "Segment", slot: Optional[_Slot], names: Names = (None, None, None)) -> None:
        self._segment, self._slot, self._names = segment, slot, names
        self._sender: Name = None  # of the last message

    def __bool__(self) -> bool:
        """Can you connect?"""
        return self._slot is not None

    def release(self) -> None:
        """Give it back; to be called once its connection is closed. A second call does nothing."""
        slot, self._slot = self._slot, None
        if slot is not None:
            result = self._segment._call("release", slot)
            if not self._segment._handle.closed:  # which gives back all slots
                self._segment._check(result)

    def close(self, connection: sockets.socket) -> None:
        """Close the connection after QUIT, and release the slot when the receiver has closed it, too, or after 2 s.
        Until then the receiver counts it."""
        try:
            connection.shutdown(sockets.SHUT_WR)
            end = time.monotonic() + CLOSE_S
            while (left := end - time.monotonic()) > 0:
                connection.settimeout(left)
                if not connection.recv(4096):
                    break
        except OSError:  # it is closed already, or takes too long
            pass
        finally:
            connection.close()
            self.release()

    def message(self, recipients: int = 1, sender: Name = None) -> float:
        """Count a message, just before you send it. Return 0: send it. Otherwise a limit for messages or recipients has
        no room: return the seconds until you can try again (math.inf: limits must change first).

        sender: of this message, if it is not that of acquire().
        Raise Error with TOO_MANY_RECIPIENTS if a limit never has room for so many."""
        retry_ms = ctypes.c_uint64()
        self._sender = sender
        if sender is not None and self:
            result = self._segment._call("count", self._segment._connection(self._names, sender), _recipients(recipients),
                                         1, ctypes.byref(retry_ms))
        else:
            result = self._segment._call("message_for", self._slot or _Slot(), _recipients(recipients), ctypes.byref(retry_ms))
        if result in NO_ROOM[1:]:
            return 1
        if self._segment._check(result) == OK:
            return 0
        return math.inf if retry_ms.value == 2**64 - 1 else retry_ms.value / 1000

    def report(self, reply: Union[str, bytes]) -> int:
        """Report the receiver's reply. Return TOO_MANY, TOO_FAST, or 0 if the reply means anything else."""
        slot, text = self._slot or _Slot(), os.fsencode(reply).replace(b"\0", b" ")
        if self._sender is None:
            return self._segment._check(self._segment._call("report", slot, text))
        names = self._segment._connection(self._names, self._sender)
        return self._segment._check(self._segment._call("report_for", ctypes.byref(slot), names, 0, text))

    def __enter__(self) -> "Slot":
        return self

    def __exit__(self, kind: Optional[Type[BaseException]], error: Optional[BaseException],
                 trace: Optional[TracebackType]) -> None:
        self.release()


class Segment:
    """An open segment. May be used by any number of threads; a child of fork() may use it too.

    name: default "slotshare". directory: of segments; default $SLOTSHARE_DIR, else /run/slotshare. config: on a single
    host, the file to create the segment from. read_only: only explain() works.
    """

    def __init__(self, name: Name = None, directory: Name = None, config: Name = None,
                 read_only: bool = False) -> None:
        pointer = ctypes.c_void_p()
        self._library = _load()
        error = ctypes.create_string_buffer(4096)
        options = _Options(ctypes.sizeof(_Options), os.fsencode(directory) if directory else None,
                           os.fsencode(os.path.abspath(config)) if config else None, bool(read_only),
                           ctypes.cast(error, ctypes.c_char_p), len(error))
        result = self._library.slotshare_open(ctypes.byref(pointer),
                                              os.fsencode(name) if name else None, ctypes.byref(options))
        if result != OK:
            raise self._error(result, error.value.decode(errors="replace"))
        self._handle = _Handle(self._library, pointer)

    def _call(self, function: str, *arguments: object) -> int:
        with self._handle.using() as pointer:
            return int(getattr(self._library, "slotshare_" + function)(pointer, *arguments))

    def _connection(self, names: Names, sender: Name) -> _Connection:
        binding, domain, host = (None if text is None else os.fsencode(text) for text in names)
        if sender:
            identity = ctypes.create_string_buffer(_IDENTITY_BYTES)
            self._check(self._library.slotshare_with_sender(identity, binding, os.fsencode(sender).replace(b"\0", b" ")))
            binding = identity.value
        return _Connection(binding, domain, host)

    def _must_hold(self, result: int) -> bool:
        return bool(self._library.slotshare_must_hold(result))

    def _error(self, result: int, text: str = "") -> Error:
        return Error(result, text or self._library.slotshare_strerror(result).decode(), self._must_hold(result))

    def _check(self, result: int) -> int:
        if result == TOO_MANY_RECIPIENTS:
            why = Explanation()
            if self._call("refused", ctypes.byref(why)) == OK:
                raise self._error(result, os.fsdecode(why.counter[0].counter + b": " + why.reason))
        if result < 0:
            raise self._error(result, "the segment has been closed" if self._handle.closed else "")
        return result

    def acquire(self, binding: Name = None, domain: Name = None, host: Name = None, wait: Wait = 0,
                recipients: Optional[int] = None, sender: Name = None) -> Slot:
        """Return a Slot. It is false if there was none within `wait` seconds (None: no end), or no room in the segment.

        With `recipients`, also count the first message, so do not call Slot.message() for it.
        sender: the login or customer, for limits that depend on it.
        Raise Error if the limits cannot be asked (see Error.hold), and as Slot.message() does.
        """
        connection, slot = self._connection((binding, domain, host), sender), _Slot()

        def take(milliseconds: int, until: int = -1) -> int:
            if recipients is None:
                return self._call("acquire_until", connection, slot, milliseconds, until)
            return self._call("acquire_for", connection, _recipients(recipients), slot, milliseconds, until)

        result = take(0)
        if result == FULL and _milliseconds(wait) != 0:
            result = self._wait(take, wait)
        if result == OK and self._handle.closed:  # meanwhile, so the slot is given back
            result = take(0)
        if result not in NO_ROOM:
            self._check(result)
        return Slot(self, slot if result == OK else None, (binding, domain, host))

    def _wait(self, take: Callable[[int, int], int], wait: Wait) -> int:
        """Wait for a slot, and interrupt that for close() and for signal handlers."""
        end = math.inf if wait is FOREVER else time.monotonic() + wait
        # Python runs signal handlers only in the main thread, and between calls of the library.
        is_main = threading.current_thread() is threading.main_thread()
        with self._handle.using(), (_signal_alarm(self._handle) if is_main
                                    else contextlib.nullcontext(self._handle.alarm)) as alarm:
            result = FULL
            while result == FULL and (left := end - time.monotonic()) > 0:
                result = take(_milliseconds(left), alarm())
            return result

    def explain(self, binding: Name = None, domain: Name = None, host: Name = None,
                recipients: int = 1, sender: Name = None) -> Explanation:
        """Return an Explanation of the limits of a connection. Takes nothing."""
        explanation = Explanation()
        self._check(self._call(
            "explain_for", ctypes.byref(self._connection((binding, domain, host), sender)), _recipients(recipients),
            ctypes.byref(explanation)))
        return explanation

    def keep_fd(self) -> int:
        """Return a descriptor for processes that will have the connections open, too; see the header."""
        return self._check(self._call("keep_fd"))

    def close(self) -> None:
        """Give back all that this process holds, and close its queues. Threads that wait for a slot get an Error."""
        self._handle.close()

    def __enter__(self) -> "Segment":
        return self

    def __exit__(self, kind: Optional[Type[BaseException]], error: Optional[BaseException],
                 trace: Optional[TracebackType]) -> None:
        self.close()


class Queue:
    """Slots for asyncio: tasks wait without holding up their event loop, first come first served.

    To be made while the event loop runs. Closing the segment closes it, too.
    """

    def __init__(self, segment: Segment) -> None:
        self._segment, self._library = segment, segment._library
        self._queue, self._last = ctypes.c_void_p(), 0
        self._waiting: Dict[int, "asyncio.Future[Slot]"] = {}
        self._loop, self._thread = asyncio.get_running_loop(), threading.get_ident()
        result = self._library.slotshare_queue_open(segment._handle.enter(self, self._close_in_loop),
                                                    ctypes.byref(self._queue))
        if result != OK:
            segment._handle.leave(self)
        segment._check(result)
        self._loop.add_reader(self._library.slotshare_queue_fd(self._queue), self._fetch)

    def _close_in_loop(self) -> None:
        if self._loop.is_running() and threading.get_ident() != self._thread:
            self._loop.call_soon_threadsafe(self.close)
        else:
            self.close()

    async def acquire(self, binding: Name = None, domain: Name = None, host: Name = None,
                      wait: Wait = None, recipients: Optional[int] = None, sender: Name = None) -> Slot:
        """Return a Slot as Segment.acquire(). A task that is cancelled holds nothing."""
        slot = self._segment.acquire(binding, domain, host, recipients=recipients, sender=sender)
        if slot or _milliseconds(wait) == 0:
            return slot
        self._last += 1
        cookie = self._last
        future: "asyncio.Future[Slot]" = self._loop.create_future()
        self._waiting[cookie] = future
        try:
            connection, milliseconds = self._segment._connection((binding, domain, host), sender), _milliseconds(wait)
            self._segment._check(
                self._library.slotshare_queue_add(self._queue, connection, cookie, milliseconds) if recipients is None
                else self._library.slotshare_queue_add_for(self._queue, connection, recipients, cookie, milliseconds))
            slot = await future
            slot._names = (binding, domain, host)
            return slot
        except asyncio.CancelledError:
            if future.done() and not future.cancelled() and not future.exception():
                future.result().release()
            raise
        finally:
            if self._waiting.pop(cookie, None) and self._queue:
                self._library.slotshare_queue_cancel(self._queue, cookie)

    def _fetch(self) -> None:
        ready = _Ready()
        while self._library.slotshare_queue_next(self._queue, ctypes.byref(ready)) == OK:
            slot = Slot(self._segment, _Slot(ready.slot.record, ready.slot.tag)
                        if ready.result == OK else None)
            future = self._waiting.pop(ready.cookie, None)
            if future is None or future.done():
                slot.release()
            elif ready.result < 0 and ready.result not in NO_ROOM:
                future.set_exception(self._segment._error(ready.result))
            else:
                future.set_result(slot)

    def close(self) -> None:
        """Cancel all requests. Callers that wait get asyncio.CancelledError."""
        queue, self._queue = self._queue, ctypes.c_void_p()
        if not queue:
            return
        if not self._loop.is_closed():
            self._loop.remove_reader(self._library.slotshare_queue_fd(queue))
            for future in self._waiting.values():
                future.cancel()
        self._library.slotshare_queue_close(queue)
        self._segment._handle.leave(self)
        self._waiting.clear()
