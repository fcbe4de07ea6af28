# SPDX-License-Identifier: MIT
"""The probe of 'slotshare postfix check': deliveries by this host's own smtp(8), with the shim.

The shim relies on facts that Postfix does not document, so only a real delivery shows that they hold for this build. A
message through the running Postfix would follow the site's routing and leave the host. So the probe starts a private
instance in a temporary directory, and plays both its watcher (tools/adapters/postfix/lib/protocol.h) and its receiver, on loopback."""
from __future__ import annotations

import contextlib
import fcntl
import os
import pathlib
import pwd
import re
import shutil
import smtplib
import socket
import ssl
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator

import mailserver

PATIENCE_S = 30
REFUSAL, REPLY = "the probe refuses this", "451 4.3.0 the probe defers this"
LOGIN, RECIPIENTS = "probe-login", ["a@probe.invalid", "b@probe.invalid"]
RENEWAL_S = 86400  # how far the lifetime of a paused message moves into the future
SENDER_WORD = 7  # of the request "job"
INHERITED = ("command_directory", "daemon_directory", "meta_directory", "shlib_directory", "mail_owner", "setgid_group")
QUEUES = "incoming", "active", "deferred", "defer", "bounce", "trace", "corrupt", "private", "public", "maildrop", "data"
MASTER_CF = """\
pickup unix n - n 60 1 pickup
cleanup unix n - n - 0 cleanup
qmgr unix n - n 300 1 qmgr
rewrite unix - - n - - trivial-rewrite
bounce unix - - n - 0 bounce
defer unix - - n - 0 bounce
retry unix - - n - 1 error
tlsmgr unix - - n - 1 tlsmgr
postlog unix-dgram n - n - 1 postlogd
probe unix - - n - 1 smtp
submit unix n - n - 1 smtpd
"""


class Inconclusive(Exception):
    """The private instance has delivered nothing, which says nothing about the shim."""


def serve(listener: socket.socket, talk: Callable[[socket.socket], None]) -> None:
    """Talk to each client in a thread."""
    def attend(client: socket.socket) -> None:
        with client, contextlib.suppress(OSError):
            talk(client)

    def loop() -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=attend, args=(listener.accept()[0],), daemon=True).start()
    threading.Thread(target=loop, daemon=True).start()


class Peers:
    """The watcher, which refuses the first connection and calls each sender paused, and a receiver that defers all inside TLS."""

    def __init__(self, by_sender: bool) -> None:
        self.by_sender = by_sender
        self.requests: list[str] = []
        self.sessions = 0
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)  # anonymous, so that it needs no certificate
        self.tls.maximum_version = ssl.TLSVersion.TLSv1_2
        self.offers_tls = True
        try:
            self.tls.set_ciphers("AECDH:@SECLEVEL=0")
        except ssl.SSLError:
            self.offers_tls = False

    def has(self, beginning: str) -> bool:
        return any(request.startswith(beginning) for request in self.requests)

    def watch(self, client: socket.socket) -> None:
        while request := client.recv(8192).decode(errors="replace"):
            verb = request.partition(" ")[0]
            answer = f"d{REFUSAL}" if verb == "connect" and not self.has(verb) else "r"
            self.requests.append(request)
            if verb in ("turn", "connect", "reuse", "send"):
                if self.by_sender:
                    client.send(b"s")  # VERDICT_BY_SENDER
                client.send(answer.encode())
            elif verb == "paused":
                client.send(f"p{-RENEWAL_S}".encode())

    def receive(self, client: socket.socket) -> None:
        self.sessions += 1
        client.sendall(b"220 probe.invalid\r\n")
        offer = "250-STARTTLS\r\n" * self.offers_tls
        with contextlib.ExitStack() as stack:
            while command := client.recv(1024)[:4].upper():  # without PIPELINING, each comes alone
                replies = {b"EHLO": f"250-probe.invalid\r\n{offer}250 8BITMIME", b"STAR": "220 go", b"RCPT": REPLY}
                client.sendall(f"{replies.get(command, '250 ok')}\r\n".encode())
                if command == b"STAR":
                    client, offer = stack.enter_context(self.tls.wrap_socket(client, server_side=True)), ""


def prepare(directory: str, library: str, port: int, by_sender: bool) -> None:
    inherited = mailserver.must("postconf", "-x", *INHERITED)
    owner = pwd.getpwnam(mailserver.must("postconf", "-xh", "mail_owner"))
    os.chmod(directory, 0o755)
    for name in ("pid", "slotshare", *QUEUES):
        os.mkdir(f"{directory}/{name}", 0o700)
        os.chown(f"{directory}/{name}", owner.pw_uid if name != "pid" else 0, owner.pw_gid)
    settings = {
        "queue_directory": directory, "data_directory": f"{directory}/data", "compatibility_level": "2",
        "maillog_file": f"{directory}/log", "maillog_file_prefixes": directory, "myhostname": "sender.invalid",
        "mydestination": "", "inet_protocols": "ipv4", "inet_interfaces": "127.0.0.1", "in_flow_delay": "0",
        "default_transport": f"probe:[127.0.0.1]:{port}", "smtp_tls_security_level": "may",
        "initial_destination_concurrency": "1" if by_sender else "5",  # with 1, a single failure suspends the destination
        "smtpd_authorized_xclient_hosts": "127.0.0.1", "mynetworks": "127.0.0.1", "smtpd_peername_lookup": "no",
        "local_recipient_maps": "", "alias_maps": "",
        **({"maximal_queue_lifetime": "0", "bounce_queue_lifetime": "0"} if by_sender else {}),
        "import_environment": f"MAIL_CONFIG LANG=C ${{{{$process_name}} == {{master}} ? {{LD_PRELOAD={library}}}}}"}
    main_cf = "".join(f"{name} = {value}\n" for name, value in settings.items())
    for name, text in (("main.cf", f"{inherited}\n{main_cf}"), ("master.cf", MASTER_CF)):
        with open(f"{directory}/{name}", "w", encoding="utf-8") as file:
            file.write(text)
        os.chmod(file.name, 0o644)
        os.utime(file.name, (time.time() - 10,) * 2)  # Postfix would wait until it is two seconds old


@contextlib.contextmanager
def running_master(directory: str) -> Iterator[subprocess.Popen[bytes]]:
    """It also exits by itself, in case this program is killed."""
    program = os.path.join(mailserver.must("postconf", "-xh", "daemon_directory"), "master")
    lock = os.open(f"{directory}/slotshare", os.O_RDONLY)
    fcntl.flock(lock, fcntl.LOCK_EX)  # or the shim would start a real watcher
    with subprocess.Popen([program, "-c", directory, "-e", str(4 * PATIENCE_S)], env={"MAIL_CONFIG": directory}) as master:
        try:
            mailserver.wait_for(lambda: os.path.exists(f"{directory}/private/probe") or master.poll() is not None, PATIENCE_S)
            yield master
        finally:
            master.terminate()
            master.wait()
            os.close(lock)


def submit_with_login(directory: str) -> bool:
    """Return false if this Postfix is built without SASL, and so knows no logins."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(PATIENCE_S)
        connection.connect(f"{directory}/public/submit")
        client = smtplib.SMTP(local_hostname="sender.invalid")
        client.sock = connection
        client.getreply()
        has_login = client.docmd("XCLIENT", f"LOGIN={LOGIN}")[0] == 220
        client.sendmail("probe@sender.invalid", RECIPIENTS, "\r\n")
        client.close()
    return has_login


def keeps_expired_mail(directory: str) -> bool:
    """Wait until the queue manager has decided. Return whether a message has stayed, with a renewed lifetime."""
    def files(queue: str) -> list[pathlib.Path]:
        return [path for path in pathlib.Path(directory, queue).rglob("*") if path.is_file()]

    mailserver.wait_for(lambda: not files("incoming") and not files("active"), PATIENCE_S)
    times = [int(found) for path in files("deferred") for found in re.findall(rb"create_time=(\d+)", path.read_bytes())]
    return any(began > time.time() + RENEWAL_S / 2 for began in times)


def deliver_twice(directory: str, library: str, peers: Peers) -> tuple[str, set[str], bool]:
    """Return the log, the senders that the shim must have named, and whether no paused mail has expired."""
    senders = {"uid:0"}

    def deferrals() -> int:
        return mailserver.read(f"{directory}/log").count("status=deferred")

    with socket.create_server(("127.0.0.1", 0)) as receiver, socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as watcher:
        prepare(directory, library, receiver.getsockname()[1], peers.by_sender)
        watcher.bind(f"{directory}/slotshare/socket")
        os.chmod(f"{directory}/slotshare/socket", 0o666)
        watcher.listen()
        serve(watcher, peers.watch)
        serve(receiver, peers.receive)
        sendmail = mailserver.must("postconf", "-xh", "sendmail_path")
        with running_master(directory) as master:
            for count in (2, 4):
                if peers.by_sender and count == 4:
                    status, text = 0, ""
                    senders |= {LOGIN} if submit_with_login(directory) else set()
                else:
                    status, text = mailserver.call(sendmail, "-C", directory, "-f", "", *RECIPIENTS)
                if status == 0:
                    mailserver.wait_for(lambda n=count: deferrals() >= n or master.poll() is not None, PATIENCE_S)  # type: ignore[misc]
                if deferrals() < count:
                    log = mailserver.read(f"{directory}/log").strip()
                    raise Inconclusive(text or log.rpartition("\n")[2] or "its master(8) does not start")
            keeps_mail = not peers.by_sender or keeps_expired_mail(directory)
    return mailserver.read(f"{directory}/log"), senders, keeps_mail


def failed_assumptions(library: str, by_sender: bool = False) -> list[str]:
    """Return what the shim could not do in the smtp(8) of the selected Postfix. Needs root. by_sender: also what limits for
    senders need"""
    peers = Peers(by_sender)
    try:
        directory = tempfile.mkdtemp(prefix="slotshare-probe.", dir="/tmp")
        try:
            log, senders, keeps_mail = deliver_twice(directory, library, peers)
        finally:
            shutil.rmtree(directory, ignore_errors=True)  # its last daemons may still write
    except (OSError, mailserver.Failure) as error:
        raise Inconclusive(error.args[-1]) from None
    if not peers.has("connect"):
        return ["see its connections"]
    if "temporarily suspended" in log:
        return ["defer one sender's mail without that of the others"]
    named = {request.split(" ")[SENDER_WORD] for request in peers.requests if request.startswith("job ")}
    holds = {"see the sender of a message": senders <= named or not by_sender,
             "keep a paused sender's mail beyond its lifetime": keeps_mail,
             "see its service and queue file": peers.has("job 1 probe ") and not peers.has("job 1 probe -"),
             "refuse a connection": peers.sessions == 1,
             "give the reason of a refusal": REFUSAL in log,
             "count recipients": peers.has("send 2"),
             "read replies": peers.has(f"reply {REPLY}")}
    return [what for what, is_true in holds.items() if not is_true]


def flush_warning(queue_directory: str) -> str:
    """Send the running flush(8) the watcher's request (queue/flush.c), for a message that does not exist. Return "" if it works."""
    path = os.path.join(queue_directory, "public/flush")
    try:
        with socket.socket(socket.AF_UNIX) as flush, flush.makefile("rb") as answer:
            flush.settimeout(PATIENCE_S)
            flush.connect(path)
            flush.sendall(b"request\0send_file\0queue_id\0SLOTSHARECHECK\0\0")
            if b"status\x000\0\0" in answer.read(256):
                return ""
        reason = "it does not confirm the request"
    except OSError as error:
        reason = error.strerror or str(error)
    return (f"slotshare cannot ask {path} for retries ({reason}), so it starts 'postqueue -i' for each, and a large backlog "
            "leaves more slowly: if you have set flush_service_name, keep the service 'flush' in master.cf, too")
