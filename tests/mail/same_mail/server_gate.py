# SPDX-License-Identifier: MIT
"""A host whose programs send mail by themselves, and slotshare-gate. It has no queue: a program succeeds or fails."""

import os
import shutil
import signal

from kit.namespaces import shell
from kit.paths import SOURCE
from kit.servers import packages
from kit.servers.unpack import Missing, run
from kit.trials import fates
from kit.trials.mail_server import OUTPUT, MailServer

CLIENTS = f"{SOURCE}/tests/mail/same_mail/clients"
# Each command reads a message from its input, and has the arguments HOST PORT SENDER RECIPIENT.
COMMANDS = {
    "smtplib": "python3 /opt/clients/smtplib_client.py $@",
    "curl": "curl -sS --ssl -k --url smtp://$1:$2/client.example --mail-from $3 --mail-rcpt $4 -T -",
    "msmtp": "msmtp --host=$1 --port=$2 --tls=on --tls-certcheck=off --domain=client.example -f $3 $4",
    "nc": r"""{ printf 'HELO client.example\r\nMAIL FROM:<%s>\r\nRCPT TO:<%s>\r\nDATA\r\n' $3 $4; sed 's/^\./../'
                printf '.\r\nQUIT\r\n'; } | nc.openbsd -N $1 $2 | grep -q ^221""",
    "go": "/opt/clients/go_client $@",
    "nodemailer": "node /opt/clients/nodemailer_client.js $@",
    "phpmailer": "php8.2 -n -d extension=ctype /opt/clients/phpmailer_client.php $@",
    "django": "/usr/bin/python3 /opt/clients/django_client.py $@",
    "rails": "ruby /opt/clients/rails_client.rb $@",
}


class Gate(MailServer):
    clients = ("smtplib", "curl", "msmtp", "nc")

    @staticmethod
    def fetch(cache, release):
        if not shutil.which("nft", path="/usr/sbin:/sbin"):
            raise Missing("nftables is not installed")
        return packages.debian(cache, release, "usr/bin/msmtp", "msmtp", "netcat-openbsd", "curl", "ufw")

    @staticmethod
    def install(root):
        shutil.copytree(CLIENTS, f"{root}/opt/clients", dirs_exist_ok=True)
        shell(f"""cd '{root}'; cp usr/share/ufw/ufw.conf usr/share/ufw/iptables/*.rules etc/ufw
            sed -i /^IPT_SYSCTL/d etc/default/ufw""")

    def configure(self, script="", gate=()):
        """script: sets up the host's firewall and routes; gate: options of slotshare-gate."""
        self.gate_options, self.running, self.gate = [*gate, *self.options.on], {}, None
        self.host.run("sh", "-ec", script.replace("{net}", self.net))

    def turn_on(self):
        self.gate = self.host.start("slotshare-gate", "--wait", "100", *self.config_option, *self.gate_options, log=OUTPUT)

    def start(self):
        pass

    def is_ready(self):
        return not self.gate or "slotshare_gate" in self.host.run("nft", "list", "tables")

    def submit(self, messages, host, port=25, client="smtplib", wrapper=()):
        """Start one program for each message, or the client "session" for all. wrapper: a command that runs it."""
        for identity, sender, _ in messages:
            self.host.write(f"/tmp/{identity}", fates.text(identity, sender))
        if client == "session":
            words = [word for identity, sender, recipients in messages for word in (f"/tmp/{identity}", sender, *recipients)]
            self.running[messages[0][0]] = self.host.start("python3", "/opt/clients/session_client.py", host, str(port),
                                                           *words, log=OUTPUT)
        for identity, sender, recipients in messages if client != "session" else ():
            self.running[identity] = self.host.start(*wrapper, "sh", "-c", f"exec </tmp/{identity}; {COMMANDS[client]}", "sh",
                                                     host, str(port), sender, *recipients, log=OUTPUT)
        return [identity for identity, _, _ in messages]

    def queued(self):
        return sum(process.poll() is None for process in self.running.values())

    def failed(self):
        return sorted(identity for identity, process in self.running.items() if process.poll() != 0)

    def stop_gate(self, number):
        """After SIGHUP, a gate that runs as root starts again by itself. After another signal, do what systemd would."""
        if self.gate:
            self.gate.send_signal(number)
        if self.gate and number != signal.SIGHUP:
            self.gate.wait()
            self.turn_on()


class GateFrameworks(Gate):
    clients = ("go", "nodemailer", "phpmailer", "django", "rails")

    @staticmethod
    def fetch(cache, release):
        folder = packages.debian(cache, release, "usr/bin/ruby", "ruby-mail", "ruby", "php8.2-cli", "libphp-phpmailer",
                                 "python3-django", "ufw")
        clients = f"{folder}/opt/clients"
        if not os.path.exists(f"{clients}/go_client"):
            os.makedirs(clients, exist_ok=True)
            for command in (["npm", "install", "--prefix", clients, "--no-audit", "--no-fund", "nodemailer"],
                            ["go", "build", "-o", f"{clients}/go_client", f"{CLIENTS}/go_client.go"]):
                status, text = run("env", *command)
                if status != 0:
                    raise Missing(f"{' '.join(command[:2])}: {text.strip()[-300:]}")
        return folder
