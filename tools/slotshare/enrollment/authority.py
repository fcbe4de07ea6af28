# SPDX-License-Identifier: MIT
"""The CA host's side of joins and renewals. In the directory 'enrollment', it has:

    ca.key, ca.pem  the CA
    tokens/HASH     an unused token, and when it expires. Removing the file uses the token, which is atomic
    members/NAME    the hash of the member's secret, its certificates, and whether it trusts this CA and uses one of them
    revoked.json    the certificates of hosts that were replaced, and the last revocation list (CRL)
    earlier.pem     the CAs before 'slotshare init --new-ca', and their CRLs

The CRL has the certificates of replaced hosts, and of those that are no members now. So 'slotshare member add' makes the
certificate of a removed member valid again. Members get the CRL as a part of ca.pem.

After 'slotshare init --new-ca', the CA changes in three steps, so that members can always connect. First every member
trusts both CAs. Then the cluster is 'ready', and each gets a certificate of the new CA. When all use one, the old CA leaves ca.pem.
"""
from __future__ import annotations

import hmac
import secrets
import shutil
import threading
import time
from collections.abc import Callable

from . import certificates, config, protocol
from .base import LATER, REFUSED, Failure, read, sync_directory, write
from .host import COMMIT_SECONDS, Host, find_problem, load, store, wait_for, witnesses
from .protocol import NAME, Channel, Message, field

CONTACT_SECONDS = 5  # for a bridge that is busy, or has just started
GO_SECONDS = 120  # for a client to check the offer
BAD_TOKEN = "the token is wrong, used or expired. 'slotshare init' on the CA host prints a new one"


def refuse(text: str) -> Failure:
    return Failure(REFUSED, text)


def unexpired(record: Message) -> dict[str, int]:
    """Return the serial numbers of its certificates, and when each expires. Some member's clock may be a day behind."""
    return {serial: end for serial, end in record.get("certificates", {}).items() if end + certificates.BACKDATED > time.time()}


class Authority:
    def __init__(self, host: Host) -> None:
        self.host = host
        self.key, self.certificate = host.enrollment / "ca.key", host.enrollment / "ca.pem"
        self.tokens, self.members = host.enrollment / "tokens", host.enrollment / "members"
        self.revoked, self.earlier = host.enrollment / "revoked.json", host.enrollment / "earlier.pem"
        self.one_join = threading.Lock()  # each join needs the member list that the one before has committed
        self.last_join = "", 0.0

    def create(self, earlier: str) -> str:
        """Return the certificate of a new CA. Members also trust the bundle `earlier` until all have moved."""
        key = certificates.new_key()
        certificate = certificates.new_authority(key)
        self.remove()
        self.host.enrollment.mkdir(mode=0o700, exist_ok=True)
        write(self.key, key, 0o400)
        write(self.certificate, certificate, 0o600)
        if earlier:
            write(self.earlier, earlier, 0o600)
        return certificate

    def remove(self) -> None:
        for directory in (self.tokens, self.members):
            shutil.rmtree(directory, ignore_errors=True)
        for file in (self.key, self.certificate, self.revoked, self.earlier):
            file.unlink(missing_ok=True)

    def sign(self, request: str, name: str) -> str:
        days = field(self.host.record(), "days", int)
        return certificates.issue(request, name, days, read(self.certificate), self.key)

    def issue(self, request: str, name: str) -> str:
        return self.register(self.sign(request, name), name)

    def reissue(self, request: str, name: str) -> str:
        """A member with a wrong clock asks each minute, and so does one that waits for a new CA. Give it the same certificate
        for a while, so that those which may have to be revoked stay few."""
        last = load(self.members / name).get("last", "")
        start, end = certificates.validity(last) if last else (0, 0)
        if start <= time.time() < start + (end - start) / 100 and certificates.have_same_key(last, request):
            return str(last)
        return self.issue(request, name)

    def register(self, certificate: str, name: str) -> str:
        """Note a certificate before it leaves this host, so that it can be revoked."""
        with self.host.certificates_lock():
            record = load(self.members / name)
            issued = {**unexpired(record), certificates.serial(certificate): certificates.validity(certificate)[1]}
            store(self.members / name, {**record, "certificates": issued, "last": certificate})
        return certificate

    def bundle(self, *joining: str) -> str:
        """Return what the members need in ca.pem."""
        with self.host.certificates_lock():
            # Within the lock, or a host that has joined meanwhile would count as removed.
            members = self.current_members() | {name: {} for name in joining}
            if not self.lacking(members, "uses"):
                self.earlier.unlink(missing_ok=True)
            revoked = load(self.revoked)
            removed = [load(path) for path in self.members.glob("[!.]*") if path.name not in members]
            serials = sorted(serial for record in (revoked, *removed) for serial in unexpired(record))
            if serials != revoked.get("listed", []):
                crl = certificates.revocation_list(serials, read(self.certificate), self.key) if serials else ""
                revoked = {"certificates": unexpired(revoked), "listed": serials, "crl": crl}
                store(self.revoked, revoked)
            return read(self.earlier) + read(self.certificate) + str(revoked.get("crl", ""))

    def enroll(self, name: str, is_new: bool) -> str:
        """Return a member's new secret. The one before is void, and so are the certificates of a host that it replaces."""
        secret = secrets.token_hex(32)
        with self.host.certificates_lock():
            before = unexpired(load(self.members / name))
            if is_new and before:
                revoked = load(self.revoked)
                store(self.revoked, {**revoked, "certificates": unexpired(revoked) | before})
            store(self.members / name, {"secret": protocol.digest(secret), "trusts": is_new, "uses": is_new,
                                        "certificates": {} if is_new else before})
        return secret

    def lacking(self, members: dict[str, Message], what: str) -> list[str]:
        return [name for name in members if not NAME.fullmatch(name) or not load(self.members / name).get(what)]

    def current_members(self) -> dict[str, Message]:
        """Return those of the committed and of the pending configuration."""
        status = self.host.status()
        if not status and wait_for(self.host.status, CONTACT_SECONDS):
            status = self.host.status()
        if not status:
            raise refuse("the bridge of the CA host does not run, or has just started; try again when 'slotshare status' works there")
        return {one["name"]: one for one in status["members"] if one["member_now"] or one["member_then"]}

    # ---- tokens ----

    def new_token(self, seconds: int) -> str:
        for path in self.tokens.glob("[0-9a-f]*"):
            if load(path).get("expires", 0) < time.time():
                path.unlink(missing_ok=True)
        secret = protocol.base32(secrets.token_bytes(20))
        store(self.tokens / protocol.digest(secret), {"expires": time.time() + seconds})
        return protocol.make_token(certificates.pin(read(self.certificate)), secret)

    def check_token(self, secret: str) -> None:
        if load(self.tokens / protocol.digest(secret)).get("expires", 0) < time.time():
            raise refuse(BAD_TOKEN)

    def use_token(self, secret: str) -> None:
        try:
            (self.tokens / protocol.digest(secret)).unlink()
        except FileNotFoundError:
            raise refuse(BAD_TOKEN) from None
        sync_directory(self.tokens)

    # ---- requests ----

    def authenticate(self, message: Message) -> None:
        """This is all that a stranger can make us do."""
        if message.get("command") == "join":
            self.check_token(field(message, "token", str))
            return
        name = field(message, "name", str)
        record = load(self.members / name) if NAME.fullmatch(name) and message.get("command") == "renew" else {}
        if not hmac.compare_digest(record.get("secret", ""), protocol.digest(field(message, "secret", str))):
            raise refuse("the CA host does not know this member by this secret. Run 'slotshare init' there, and what it prints here")

    def renew(self, message: Message) -> Message:
        name, request = field(message, "name", str), field(message, "request", str)
        members = self.current_members()
        if name not in members:
            raise refuse(f"{name} is not a member any more")
        with self.host.certificates_lock():
            self.authenticate(message)  # a join may have replaced this member meanwhile
            record = load(self.members / name)
            progress = {what: field(message, what, bool) for what in ("trusts", "uses")}
            if {**record, **progress} != record:
                store(self.members / name, {**record, **progress})
        issue = self.issue if message.get("now") else self.reissue
        return {"certificate": issue(request, name) if request else "", "ready": not self.lacking(members, "trusts"),
                "ca": self.bundle()}

    def join(self, channel: Channel, message: Message, log: Callable[[str], None]) -> None:
        """Never wait for the client or its port while holding the lock, because all other joins would wait, too."""
        name, token = field(message, "name", str), field(message, "token", str)
        address = field(message, "host", str), field(message, "port", int)
        if not NAME.fullmatch(name) or not protocol.is_host(address[0]) or not 0 < address[1] < 65536:
            raise refuse("the name or the address of the new member is not valid")
        url = protocol.bridge_url(*address)
        certificate = self.sign(field(message, "request", str), name)  # also proves that the client has the request's key
        checked = None  # the members whose ports the client has tried
        while True:
            with self.one_join:
                is_new, replaces = self.check_join(message, url)
                moves = not is_new and message.get("moves") is True
                if is_new or moves:
                    self.check_address(name, url)
                listed = {name: url} if is_new or moves else {}
                offer = self.configuration(listed, is_new)
                if offer["members"] == checked:
                    self.use_token(token)
                    if is_new:
                        self.admit(name, url, replaces)
                    if moves:
                        self.host.move_member(name, url)
                    log(f"{name} joins at {url}" if listed else f"{name} is enrolled again")
                    answer = {"secret": self.enroll(name, is_new), "certificate": self.register(certificate, name),
                              "ca": self.bundle(name), "ready": is_new,
                              **self.configuration(listed, is_new)}
                    self.last_join = name, time.monotonic()
                    break
            if listed and checked is None and (why := protocol.unreachable(*address)):
                raise refuse(f"the CA host cannot connect to {url}: {why}. Open that port, or name another address with --address")
            with protocol.deadline(channel.connection, GO_SECONDS):
                channel.send(**offer)
                if channel.receive().get("command") != "go":
                    return
            checked = offer["members"]
        channel.send(**answer)

    def check_join(self, message: Message, url: str) -> tuple[bool, bool]:
        """Return whether the host is new, and whether it replaces a member."""
        name = message["name"]
        self.check_token(message["token"])
        self.await_last_join(name)
        self.check_token(message["token"])  # it may have expired meanwhile
        wait_for(lambda: all(map(self.host.is_in_contact, self.current_members().values())), CONTACT_SECONDS)
        members = self.current_members()
        exists = name in members and members[name]["member_now"]
        if exists and self.is_same_host(message, name):
            return False, False
        self.check_newcomer(message, members, url)
        return True, exists

    def await_last_join(self, name: str) -> None:
        """Give the host that was admitted last the time to start its bridge, unless this is its second attempt."""
        last, at = self.last_join
        if last and last != name:
            wait_for(lambda: self.current_members().get(last, {"member_now": True})["member_now"], at + COMMIT_SECONDS - time.monotonic())

    def is_same_host(self, message: Message, name: str) -> bool:
        """Does the request come from the holder of this member's key?"""
        old = field(message, "certificate", str)
        return bool(old) and certificates.is_signed_by(old, read(self.host.ca), name) and \
            certificates.have_same_key(old, message["request"]) and certificates.serial(old) not in unexpired(load(self.revoked))

    def check_address(self, name: str, url: str) -> None:
        for other, member in self.current_members().items():
            if other != name and member["url"] == url:
                raise refuse(f"{url} is the address of {other}. Use --address or --port")

    def check_newcomer(self, message: Message, members: dict[str, Message], url: str) -> None:
        """Refuse a join that could not be committed, because it would keep the others at lower shares."""
        name = message["name"]
        before = members.get(name)
        others = {other: member for other, member in members.items() if other != name}
        if twin := next((other for other in others if other.lower() == name.lower()), None):  # a certificate would fit both
            raise refuse(f"{name} differs from the member {twin} only in case. Give this host another name with --node")
        if field(message, "has_state", bool):
            raise refuse(f"{name} has the state of a cluster, but is no member of this one. Run 'slotshare leave' on it, "
                         "and try again")
        if before is not None and self.host.is_in_contact(before) and not self.is_same_host(message, name):
            raise refuse(f"a member {name} is running at {before['url']}. Give this host another name with --node")
        if before is not None and before["member_now"] and before["url"] != url and not field(message, "replace", bool):
            raise refuse(f"a member {name} is down at {before['url']}. If that host is gone for good, add --replace. "
                         "Otherwise give this host another name with --node")
        for other, member in others.items():
            if not self.host.is_in_contact(member):
                raise refuse(f"{other} is down, and all members must agree on a new one. Start it, or run "
                             f"'slotshare member remove {other}{' --dead' if member['member_now'] else ''}'")
        if lacking := self.lacking(others, "trusts"):
            raise refuse(f"these members do not trust the new CA yet: {', '.join(lacking)}. Run 'slotshare join' there first")
        if before is None and not wait_for(self.is_settled, 30):
            raise refuse("the members have not agreed on a change yet; 'slotshare status' says what they wait for")

    def is_settled(self) -> bool:
        """Return whether no change is pending. Refuse at once if it needs an operator."""
        status = self.host.status()
        if "pending" in status and (differs := find_problem(status, "files-differ")):
            raise refuse(f"{differs['what']}. Run 'slotshare reload --all' on the member whose file is right, and try again")
        return "pending" not in status

    def admit(self, name: str, url: str, replaces: bool) -> None:
        reason = "--reason", "slotshare join"
        if replaces:  # the new host does not know what the old one has sent, and a removal allows for that
            status, text = self.host.slotshare("member", *reason, "--wait", str(COMMIT_SECONDS), "remove", name, "--dead")
            if status != 0:
                raise refuse(f"the earlier {name} could not be removed; try again with a new token: {text}")
        returns = replaces or (self.members / name).exists()  # then the files of others can have its earlier address
        status, text = self.host.slotshare("member", *reason, "--wait", "0", "__move" if returns else "add", name, url)
        if status not in (0, LATER):
            raise refuse(f"{name} could not be added; try again with a new token: {text}")

    def configuration(self, more: dict[str, str], are_new: bool = False) -> Message:
        """Return the committed files, with the present members and these. A new one is never a witness."""
        status = self.host.status()
        voters = witnesses(status) - set(more if are_new else ())
        members = {name: member["url"] for name, member in self.current_members().items()} | more
        lines = {f"{'witness' if name in voters else 'member'} {name}": url for name, url in members.items()}
        return {"members": members, "files": config.with_members(config.without_section(self.host.committed(), "node"), lines)}
