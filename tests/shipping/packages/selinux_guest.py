# SPDX-License-Identifier: MIT
"""What tests/shipping/packages/selinux runs in its virtual machine. It changes the system, so do not run it elsewhere.

A policy also denies some things to a Postfix without slotshare. So mail is first sent without it, and only further denials count."""

import re
import smtplib
import subprocess
import sys
from pathlib import Path

from kit import polling
from kit.fake_receiver import Receiver
from kit.name_server import NameServer

MX, ADDRESS = "gmail-smtp-in.l.google.com", "198.18.0.25"
LIMIT, BATCH, PATIENCE_S = 5, 20, 300


def output(script):
    return subprocess.run(script, shell=True, stdout=subprocess.PIPE, text=True, check=False).stdout


def run(script):
    print(f"# {script}")
    subprocess.run(["sh", "-ec", script], check=True)


def wait_for(what, condition):
    polling.wait_for(what, condition, PATIENCE_S, pause=1)


def denials():
    """Return those that concern Postfix or slotshare, as {(source, target, class, permissions): an example}."""
    found = {}
    for line in Path("/var/log/audit/audit.log").read_text(errors="replace").splitlines():
        denial = re.search(r"denied +{(.*?)}.* scontext=\w+:\w+:(\w+).* tcontext=\w+:\w+:(\w+).* tclass=(\w+)", line)
        if denial and re.search("postfix|slotshare", line):
            found[denial.group(2, 3, 4, 1)] = denial[0]
    return found


def submit(receiver):
    receiver.most = 0
    receiver.mails.clear()
    receiver.flowing.clear()  # or a slow machine would deliver as fast as it submits, and never fill the limit
    with smtplib.SMTP("127.0.0.1", local_hostname="client.example") as client:
        for number in range(BATCH):
            client.sendmail("news@sender.example", f"u{number}@gmail.com", "Subject: news\r\n\r\nHello.\r\n")
    receiver.flowing.set()


def most_connections(receiver):
    """Wait for the batch. Return the most connections that it has had at once."""
    wait_for("all mail arrives", lambda: len(receiver.mails) >= BATCH and not receiver.open)
    print(f"{len(receiver.mails)} of {BATCH} messages, at most {receiver.most} connections")
    assert len(receiver.mails) == BATCH
    return receiver.most


def quick_start_keeps_the_limit(receiver):
    run("slotshare providers on; slotshare postfix on")
    submit(receiver)
    run("slotshare explain gmail.com")
    assert most_connections(receiver) == LIMIT


def starter_notes_a_header_rule():
    run("echo '/^Received:/ IGNORE' >/etc/postfix/header_checks; postconf header_checks=regexp:/etc/postfix/header_checks")
    wait_for("the starter's note", Path("/var/spool/postfix/slotshare/header-rule").exists)


def new_watcher_retries_deferred_mail(receiver):
    """Without the service in master.cf, only the starter can replace the watcher."""
    run("postconf -MX slotshare-watcher/unix; postconf minimal_backoff_time=1h; systemctl restart postfix@-")
    run("slotshare override set google 0 --for 1h")
    submit(receiver)
    wait_for("the mail is deferred", lambda: output("postqueue -j").count('"deferred"') == BATCH)

    run("kill -KILL $(pgrep -P $(pgrep -x slotshare-start)); slotshare override clear google")
    assert most_connections(receiver) <= LIMIT


def main():
    assert output("getenforce") == "Enforcing\n"
    run(f"systemctl is-system-running --wait || true; systemctl is-active auditd; ip address add {ADDRESS} dev lo")
    run("postconf inet_interfaces=loopback-only; systemctl restart postfix@-; ps -o label= -C master | grep postfix_master_t")
    NameServer("127.0.0.1", {"mx": {"gmail.com": [MX]}, "a": {MX: ADDRESS}})
    receiver = Receiver(name=MX, message_s=3).listen(ADDRESS)

    submit(receiver)
    run("postqueue -j | wc -l")  # so that the denials of postqueue itself are among the usual ones
    assert most_connections(receiver) > LIMIT
    usual = denials()

    try:
        quick_start_keeps_the_limit(receiver)
        starter_notes_a_header_rule()
        new_watcher_retries_deferred_mail(receiver)
        run("slotshare status --check")
    finally:
        wrong = [example for kind, example in denials().items() if kind not in usual]
        wrong += output("journalctl --facility=mail --output=cat | grep fatal:").splitlines()
        print(*wrong, f"{len(wrong)} denials or fatal errors; {len(usual)} kinds of denial without slotshare", sep="\n")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
