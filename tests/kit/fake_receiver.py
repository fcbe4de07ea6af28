# SPDX-License-Identifier: MIT
"""A fake SMTP receiver in threads of the test. It records every session and message in a Ledger, which all receivers of
a test can share.

As a program, `fake_receiver.py ADDRESS` takes a second for each message, and then prints the most connections that it has had
at once."""

import base64
import collections
import contextlib
import dataclasses
import re
import socket
import ssl
import struct
import sys
import threading
import time

TCP_ESTABLISHED, TCP_CLOSE, TCP_CLOSE_WAIT = 1, 7, 8
LEFT_MS = 1000  # a sender waits for the receiver's close for only two seconds, and a thread can be later than that

# One session as it was at some moment. `domain` is that of its last recipient.
Open = collections.namedtuple("Open", "host source domain")


@dataclasses.dataclass(eq=False)
class Session:
    host: str
    source: str
    began: float
    ended: float = float("inf")
    helo: str = ""
    tls: bool = False
    certificate: str = ""
    login: str = ""
    domain: str = ""
    messages: int = 0
    offers: tuple = ()  # the time of each MAIL FROM
    recipients: tuple = ()  # the time of each RCPT TO
    failed_logins: int = 0
    has_quit_early: bool = False  # as Exim: it has sent QUIT with its text and closed its side, but awaits the reply


@dataclasses.dataclass
class Message:
    session: Session  # a copy, as it was when the message arrived
    original: Session
    port: int
    sender: str
    recipients: list
    text: bytes
    earliest: float  # when the session began, or its previous message ended
    latest: float  # when the text began


def tcp_state(connection):
    return connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0]


def is_just_left(connection):
    """Has the client closed its side a moment ago?"""
    state, last_ack_ms = struct.unpack("B55xI", connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 60))
    return state == TCP_CLOSE_WAIT and last_ack_ms < LEFT_MS


class Ledger:
    def __init__(self, takes_censuses=True):
        self.lock = threading.Lock()
        self.receivers = []
        self.sessions, self.messages = [], []
        self.refusals = []  # (recipient, reply)
        self.censuses = []  # (time, [Open])
        self.takes_censuses = takes_censuses
        self.strict_since = float("inf")  # a session that begins after this time counts until the receiver has closed it
        self.killed_until = 0.0  # a sender that began before this time may be dead, although it has quit early

    def counts(self, receiver, session, connection):
        if receiver.closes_s or (session.has_quit_early and session.began > self.killed_until):
            return tcp_state(connection) != TCP_CLOSE
        return tcp_state(connection) == TCP_ESTABLISHED or (session.began > self.strict_since and is_just_left(connection))

    def take_census(self):
        """Record which sessions are open. The kernel decides, because on a busy machine a thread can be late in seeing
        that its client has left. All that are recorded were open at the same moment: when the census began."""
        if self.takes_censuses:
            with self.lock:
                self.censuses.append((time.monotonic(), [
                    Open(session.host, session.source, session.domain) for receiver in self.receivers
                    for session, own in receiver.sockets.items() if self.counts(receiver, session, own)]))


@dataclasses.dataclass(eq=False)
class Receiver:
    """One MX host or relay. A test can change its behaviour while it runs."""

    ledger: Ledger = dataclasses.field(default_factory=lambda: Ledger(takes_censuses=False))
    name: str = "receiver"
    certificate: str = ""  # a file with the key and the certificate; without one, there is no TLS
    port: int = 25  # 0: listen() chooses one
    tls: str = "starttls"  # or "wrapper", "none", "broken"
    client_ca: str = ""  # ask for a client certificate of this CA
    passwords: dict | None = None  # offer AUTH
    refuse_login: str = ""  # the reply to each login
    pipelining: bool = True
    smtputf8: bool = True
    greeting: str = ""  # instead of a 220
    greeting_s: float = 0
    reply_s: float = 0  # before each reply
    message_s: float = 0.05
    idle_s: float | None = None  # close a silent session
    closes_s: float = 0  # close so much later than the client, and count the session until then
    accepts: int = 0  # greet with 421 while so many sessions are open
    per_session: int = 0  # answer 421 after so many messages
    per_message: int = 0  # answer 452 after so many recipients
    size: int = 0  # announce this as the size of the largest message
    strict: bool = True  # refuse commands that are unknown or out of order
    hangs: bool = False  # never answer RCPT, and reset the connection when the client leaves
    refuse: object = None  # refuse(recipient) returns a reply, or None to accept
    refuse_text: object = None  # the same after the final dot, with all recipients

    def __post_init__(self):
        self.reading = threading.Event()  # while it is clear, the text of a message is not read
        self.flowing = threading.Event()  # while it is clear, the final dot gets no reply
        self.reading.set()
        self.flowing.set()
        self.listeners = []
        self.sockets = {}  # of open sessions
        self.most = 0  # sessions at once, each until this side has closed it, or its kernel has got a reset
        self.sessions = []  # without those that `accepts` has turned away
        self.peers, self.verbs = [], []  # the address of each client; each command, such as "EHLO"
        self.mails = []  # the ledger's messages for this receiver, from their replies on
        self.context = None
        if self.certificate:
            self.use_certificate(self.certificate)
        with self.ledger.lock:
            self.ledger.receivers.append(self)

    @property
    def open(self):
        return len(self.sockets)

    def use_certificate(self, file):
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(file)
        if self.client_ca:
            self.context.verify_mode = ssl.CERT_OPTIONAL
            self.context.load_verify_locations(self.client_ca)

    def listen(self, address):
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        server = socket.create_server((address, self.port), family=family, backlog=4096)
        self.port = server.getsockname()[1]
        self.listeners.append(server)
        threading.Thread(target=self.accept, args=(server,), daemon=True).start()
        return self

    def close(self):
        """Stop listening, and let open sessions come to their end."""
        while self.listeners:
            with self.listeners.pop() as server:
                server.shutdown(socket.SHUT_RDWR)
        self.reading.set()
        self.flowing.set()

    def accept(self, server):
        while True:
            try:
                connection, peer = server.accept()
            except OSError:
                if server in self.listeners:
                    raise
                return
            session = Session(self.name, peer[0], time.monotonic())
            with self.ledger.lock:
                self.ledger.sessions.append(session)
                self.peers.append(peer[0])
                is_refused = 0 < self.accepts <= self.open
                if not is_refused:
                    self.sessions.append(session)
                    # On a busy machine, a thread can notice a reset late.
                    self.most = max(self.most, 1 + sum(tcp_state(own) != TCP_CLOSE for own in self.sockets.values()))
                    # TLS closes its socket after an error, but the connection must not end before its session.
                    self.sockets[session] = connection.dup()
            if is_refused:
                with connection, contextlib.suppress(OSError):
                    connection.sendall(b"421 4.7.0 Too many concurrent connections from your address\r\n")
                session.ended = time.monotonic()
                continue
            self.ledger.take_census()
            threading.Thread(target=self.serve, args=(connection, session), daemon=True).start()

    def serve(self, connection, session):
        if self.hangs:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        dialogue = Dialogue(self, connection, session)
        with contextlib.suppress(OSError):
            dialogue.run()
        if self.closes_s:
            time.sleep(self.closes_s)
        with self.ledger.lock:
            session.ended = time.monotonic()
            self.sockets.pop(session).close()
        dialogue.socket.close()


class Dialogue:
    """The receiver's side of one session. The method smtp_VERB returns the reply to that command."""

    def __init__(self, receiver, connection, session):
        self.receiver, self.socket, self.session = receiver, connection, session
        self.unread = bytearray()
        self.sender, self.recipients, self.earliest = None, [], session.began

    def say(self, reply):
        if self.receiver.reply_s:
            time.sleep(self.receiver.reply_s)
        self.socket.sendall(reply.encode() + b"\r\n")

    def read_until(self, end):
        searched = 0
        while (at := self.unread.find(end, searched)) < 0:
            searched = max(0, len(self.unread) - len(end))
            if not (more := self.socket.recv(65536)):
                raise ConnectionResetError
            self.unread += more
        found, self.unread = bytes(self.unread[:at + len(end)]), self.unread[at + len(end):]
        return found

    def line(self):
        return self.read_until(b"\n")

    def text(self):
        """Read in large pieces, because measurements must not wait for the receiver."""
        self.unread[:0] = b"\n"  # so that the first line is like the others
        return self.read_until(b"\n.\r\n")[:-3].replace(b"\n.", b"\n")[1:]

    def run(self):
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        time.sleep(self.receiver.greeting_s)
        if self.receiver.tls == "wrapper":
            self.start_tls()
        reply = self.receiver.greeting or f"220 {self.receiver.name} ESMTP"
        while True:
            if reply:
                self.say(reply)
            if reply[:3] in ("221", "421"):
                return
            self.socket.settimeout(self.receiver.idle_s if self.session.messages and self.sender is None else None)
            verb, _, argument = self.line().decode(errors="replace").strip().partition(" ")
            self.socket.settimeout(None)
            self.receiver.verbs.append(verb.upper())
            reply = getattr(self, f"smtp_{verb.lower()}", self.unknown)(argument)

    def unknown(self, _):
        return "500 5.5.2 unknown command" if self.receiver.strict else "250 Ok"

    def start_tls(self):
        self.unread.clear()
        self.socket = self.receiver.context.wrap_socket(self.socket, server_side=True)
        self.session.tls = True
        if peer := self.socket.getpeercert():
            self.session.certificate = peer["subject"][0][0][1]

    def smtp_helo(self, name):
        self.session.helo = name
        return f"250 {self.receiver.name}"

    def smtp_ehlo(self, name):
        self.session.helo = name
        offers = {self.receiver.name: True, "PIPELINING": self.receiver.pipelining, "SMTPUTF8": self.receiver.smtputf8,
                  "STARTTLS": self.receiver.tls in ("starttls", "broken") and self.receiver.context and not self.session.tls,
                  "AUTH PLAIN": self.receiver.passwords is not None, f"SIZE {self.receiver.size}": self.receiver.size > 0}
        return "".join(f"250-{offer}\r\n" for offer, offered in offers.items() if offered) + "250 8BITMIME"

    def smtp_starttls(self, _):
        self.say("220 2.0.0 go ahead")
        if self.receiver.tls == "broken":
            self.socket.recv(4096)
            return "421 this is not TLS"
        self.start_tls()
        return ""

    def smtp_auth(self, argument):
        response = argument.partition(" ")[2]
        if not response:
            self.say("334 ")
            response = self.line()
        _, login, password = base64.b64decode(response).decode().split("\0")
        if self.receiver.refuse_login or (self.receiver.passwords or {}).get(login) != password:
            self.session.failed_logins += 1
            return self.receiver.refuse_login or "535 5.7.8 wrong password"
        self.session.login = login
        return "235 2.7.0 welcome"

    def smtp_mail(self, argument):
        self.session.offers += (time.monotonic(),)
        if 0 < self.receiver.per_session <= self.session.messages:
            return "421 4.7.0 no more mail in this session"
        if (size := re.search(r" SIZE=(\d+)", argument)) and 0 < self.receiver.size < int(size[1]):
            return "552 5.3.4 message too large"
        self.sender, self.recipients = re.search("<(.*?)>", argument)[1], []
        return "250 Ok"

    def smtp_rcpt(self, argument):
        if self.sender is None and self.receiver.strict:
            return "503 5.5.1 MAIL first"
        recipient = re.search("<(.*?)>", argument)[1]
        self.session.recipients += (time.monotonic(),)
        self.session.domain = recipient.rpartition("@")[2].lower()
        self.receiver.ledger.take_census()
        if self.receiver.hangs:
            return ""
        if 0 < self.receiver.per_message <= len(self.recipients):
            return "452 4.5.3 too many recipients"
        if reply := self.receiver.refuse and self.receiver.refuse(recipient):
            self.receiver.ledger.refusals.append((recipient, reply))
            return reply
        self.recipients.append(recipient)
        return "250 Ok"

    def smtp_data(self, _):
        if not self.recipients and self.receiver.strict:
            return "554 5.5.1 no valid recipients"
        latest = time.monotonic()
        self.say("354 Go on")
        self.receiver.reading.wait()
        text = self.text()
        if reply := self.receiver.refuse_text and self.receiver.refuse_text(self.recipients):
            self.smtp_rset("")
            return reply
        self.session.messages += 1
        message = Message(dataclasses.replace(self.session), self.session, self.receiver.port, self.sender, self.recipients, text,
                          self.earliest, latest)
        self.receiver.ledger.messages.append(message)
        self.session.has_quit_early = self.unread.startswith(b"QUIT")
        time.sleep(self.receiver.message_s)
        self.receiver.flowing.wait()
        self.session.has_quit_early = False
        self.receiver.mails.append(message)
        self.earliest = time.monotonic()
        return self.smtp_rset("")

    def smtp_rset(self, _):
        self.sender, self.recipients = None, []
        return "250 2.0.0 Ok"

    def smtp_noop(self, _):
        return "250 2.0.0 Ok"

    def smtp_quit(self, _):
        return "221 2.0.0 bye"


if __name__ == "__main__":
    def print_most(_):
        time.sleep(1)
        sys.stdout.write(f"{slow.most}\n")  # print() would write the end of the line apart
        sys.stdout.flush()

    slow = Receiver(name="edge.omniti.com", pipelining=False, message_s=0, refuse_text=print_most)
    slow.listen(sys.argv[1])
    threading.Event().wait()
