# SPDX-License-Identifier: MIT
"""One node of the cluster: a root directory, a bridge, an Exim with Debian's own configuration and
slotshare's files in it."""

import glob
import os
import shutil
import subprocess

from kit.servers.exim import plan as plans
from kit.servers.exim import root
from kit.servers.host import Host, write
from kit.servers.unpack import Missing
from kit.servers.overlay import replace_files

CONFIGURED = """\
dc_eximconfig_configtype='internet'
dc_other_hostnames='{name}.example'
dc_local_interfaces='{address}'
dc_readhost=''
dc_relay_domains=''
dc_minimaldns='false'
dc_relay_nets=''
dc_smarthost=''
CFILEMODE='644'
dc_use_split_config='{split}'
dc_hide_mailname=''
dc_mailname_in_oh='true'
dc_localdelivery='mail_spool'
"""
# What a busy sender would set in Debian's own file for such things, besides slotshare.
MACROS = """\
MAIN_TLS_ENABLE = false
MAIN_HARDCODE_PRIMARY_HOSTNAME = {name}.example
REMOTE_SMTP_INTERFACE = ${{if match_domain{{$sender_address_domain}}{{bulk.example}}{{{bulk}}}{{{other}}}}}
REMOTE_SMTP_HOSTS_AVOID_TLS = {avoid_tls}
MAIN_LOG_SELECTOR = +outgoing_port +pid
MAIN_FREEZE_TELL =
MAIN_ACL_CHECK_RCPT = accept verify = recipient/callout=30s,no_cache
"""
OPTIONS = """\
queue_run_max = {runners}
auto_thaw = 2s
remote_max_parallel = 4
queue_only = true
smtp_accept_max = 50
check_spool_space = 0
check_spool_inodes = 0
"""
# So that a real failure on a busy machine does not stop the test for the usual 15 minutes.
RETRY = "*  *  F,4d,2s\n"
ROUTERS = "".join(f"""\
test_{host.replace(".", "_")}:
  driver = dnslookup
  domains = {domain}
  transport = remote_smtp
  fallback_hosts = {host}
  no_more

""" for domain, (_, host) in plans.FALLBACK.items())
BINDING = "SLOTSHARE_BINDING = ${if match_domain{$sender_address_domain}{bulk.example}{bulk}{other}}\n"


class Node(Host):
    """A host with Exim."""

    programs = ("exim4",)
    config, single_config = "/etc/slotshare.conf", "/etc/slotshare/slotshare.ini"

    def __init__(self, number, where, plan):
        super().__init__(number, where, plan)
        self.bridge.program = "/usr/bin/slotshare-bridge"  # see root.py
        self.exim = self.service = None
        self.runners = []
        root.make(self.folder, plan.unpacked, plan.build)

    def install(self, build):
        """Install another build, as its packages would."""
        root.install(self.path("next"), self.plan.unpacked, build)
        replace_files(self.path("next"), self.folder)

    # ---- configuration ----

    def configure(self, limits=None, native=""):
        """Debian's configuration from Debian's script. limits: text for slotshare; None: Exim
        alone, with `native` lines in its transport."""
        plan, conf = self.plan, self.path("etc/exim4")
        shutil.rmtree(conf)
        shutil.copytree(os.path.join(plan.unpacked, "etc/exim4"), conf)
        write(os.path.join(conf, "update-exim4.conf.conf"),
              CONFIGURED.format(name=self.name, address=plans.daemon_address(self.number),
                                split="true" if plan.split else "false"))
        macros = MACROS.format(name=self.name, bulk=plans.source(self.number, "bulk"),
                               other=plans.source(self.number, "other"),
                               avoid_tls="" if plan.tls else "*")
        options = OPTIONS.format(runners=plan.runners)
        if limits is not None:
            macros += BINDING + "Slotshare_warnings = yes\n" + plan.macros
        if plan.split:
            self.configure_split(conf, macros, options, limits is not None, native)
        else:
            self.configure_one_file(conf, macros, options, limits is not None, native)
        self.generate(conf)

    def snippet(self, name):
        with open(os.path.join(self.plan.source_folder, "tools/adapters/exim/conf", name),
                  encoding="utf-8") as text:
            return text.read()

    def transport_snippet(self):
        return self.snippet("slotshare.transport") + "message_size_limit = Slotshare_reserve\n"

    def configure_split(self, conf, macros, options, limited, native):
        write(os.path.join(conf, "conf.d/main/000_localmacros"), macros)
        write(os.path.join(conf, "conf.d/main/95_test"), options)
        write(os.path.join(conf, "conf.d/retry/25_test"), RETRY)
        write(os.path.join(conf, "conf.d/router/150_test"), ROUTERS)
        after = os.path.join(conf, "conf.d/transport/30_exim4-config_remote_smtp-slotshare")
        write(after, native)
        if limited:
            write(os.path.join(conf, "conf.d/main/05_slotshare"), self.snippet("slotshare.main"))
            write(os.path.join(conf, "conf.d/router/010_slotshare"), self.snippet("slotshare.router"))
            write(after, self.transport_snippet())
            write(os.path.join(conf, "conf.d/retry/20_slotshare"), self.snippet("slotshare.retry"))

    def configure_one_file(self, conf, macros, options, limited, native):
        """Configure it as in README.md: copy the parts, and add four .include lines to the template."""
        template = os.path.join(conf, "exim4.conf.template")
        with open(template, encoding="utf-8") as file:
            text = file.read()
        write(os.path.join(conf, "exim4.conf.localmacros"), macros + options)
        routers, transport, retry = ROUTERS, native, RETRY
        if limited:
            for part, lines in (("main", self.snippet("slotshare.main")),
                                ("router", self.snippet("slotshare.router")),
                                ("transport", self.transport_snippet()),
                                ("retry", self.snippet("slotshare.retry"))):
                write(os.path.join(conf, f"slotshare.{part}"), lines)
            routers = ".include /etc/exim4/slotshare.router\n" + ROUTERS
            transport = ".include /etc/exim4/slotshare.transport\n"
            retry = ".include /etc/exim4/slotshare.retry\n" + RETRY
            before, mark, after = text.partition("\nbegin acl\n")
            assert mark
            text = before + "\n.include /etc/exim4/slotshare.main\n" + mark + after
        for mark, lines in (("\nbegin routers\n", routers), ("\nremote_smtp:\n", transport),
                            ("\nbegin retry\n", retry)):
            before, found, after = text.partition(mark)
            assert found
            if "smtp:" in mark:  # options of a driver have to come after its name
                driver = "  driver = smtp\n"
                more, drive, after = after.partition(driver)
                found += more + drive
            text = before + found + lines + after
        write(template, text)

    def generate(self, conf):
        """Debian's script, which needs no Exim to put the file together."""
        out = self.path("var/lib/exim4/config.autogenerated")
        os.makedirs(os.path.dirname(out), exist_ok=True)
        with open(os.path.join(self.plan.unpacked, "usr/sbin/update-exim4.conf"),
                  encoding="utf-8") as file:
            script = file.read()
        # The node's /etc instead of this machine's, which knows no user Debian-exim.
        script = script.replace("/etc/mailname", self.path("etc/mailname")).replace(
            'e "/etc/exim4/exim4.conf.localmacros', f'e "{conf}/exim4.conf.localmacros').replace(
            "Debian-exim", str(root.EXIM_GID))
        done = subprocess.run(["sh", "-s", "--", "-d", conf, "-o", out], capture_output=True,
                              input=script, encoding="utf-8", check=False,
                              env={"PATH": os.environ["PATH"], "LC_ALL": "C"})
        if not os.path.exists(out):
            raise Missing(f"update-exim4.conf: {done.stderr}")
        os.chmod(out, 0o644)
        os.chown(out, 0, 0)

    # ---- processes ----

    def start_service(self, *options):
        self.service = self.inside("/usr/bin/slotshare-socket", "--group", "slotshare", *options)

    def start_mail_server(self):
        for name in glob.glob(self.path("run/exim4/*")):
            os.unlink(name)
        self.exim = self.inside("/usr/sbin/exim4", "-bdf", f"-q{self.plan.interval}s",
                                start_new_session=True)
        # The daemon starts a queue runner per second, but the test needs all of them at the start.
        self.runners = [self.inside("/usr/sbin/exim4", "-q") for _ in range(self.plan.runners)]

    def run_exim(self, *arguments, text=""):
        return subprocess.run(["chroot", self.folder, "/usr/sbin/exim4", *arguments], input=text,
                              capture_output=True, encoding="utf-8", errors="replace", check=False)

    def queue(self, messages):
        """Put messages into the queue: (identity, sender, recipient), ... Several recipients have spaces between them.

        A queue_only Exim takes them from batched SMTP, as fast as it can write them."""
        lines = ["HELO test"]
        for identity, sender, recipient in messages:
            lines += [f"MAIL FROM:<{sender}>", *(f"RCPT TO:<{one}>" for one in recipient.split()), "DATA",
                      f"Message-ID: <{identity}@test.example>", f"From: <{sender}>",
                      f"To: <{recipient.split()[0]}>", f"Subject: {identity}", "", "Hello.", "."]
        done = self.run_exim("-bS", "-odq", text="\n".join([*lines, "QUIT", ""]))
        if done.returncode != 0:
            raise Missing(f"exim -bS: {done.stdout}{done.stderr}")

    def queued(self):
        return len(glob.glob(self.path("var/spool/exim4/input/*-H")))

    def log(self):
        try:
            with open(self.path("var/log/exim4/mainlog"), encoding="utf-8",
                      errors="replace") as text:
                return text.read()
        except FileNotFoundError:
            return ""

    def own(self):
        return [p for p in (self.exim, self.service, *self.runners) if p]

    def stop(self):
        super().stop()
        self.exim = self.service = None
        self.runners = []
