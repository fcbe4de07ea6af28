# SPDX-License-Identifier: MIT
"""The kumod that $KUMOD names, because no distribution packages it. Any user must be able to read that file, and
../share/policy-extras beside it. The policy is that of KumoMTA's user guide: its stock shaping, and its helpers for sources and queues."""

import collections
import json
import os
import urllib.request

from kit.servers.unpack import Missing
from kit.trials.mail_server import OUTPUT, MailServer

HOME, SETTINGS = "/srv/kumomta", "/opt/kumomta/etc/policy"
SHARE = os.path.normpath(os.path.join(os.environ.get("KUMOD", ""), "../../share"))
POLICY = """\
local kumo = require 'kumo'
package.path = 'SHARE/?.lua;' .. package.path
local site = kumo.serde.json_load '/opt/kumomta/etc/policy/site.json'
require('policy-extras.sources'):setup { '/opt/kumomta/etc/policy/sources.json' }
local shaper = require('policy-extras.shaping'):setup_with_automation {
  no_default_files = true,
  extra_files = { 'SHARE/policy-extras/shaping.toml', '/opt/kumomta/etc/policy/shaping.json' },
}
local function note(name, text)
  local file = assert(io.open('/srv/kumomta/' .. name, 'a'))
  file:write(text .. '\\n')
  file:close()
end
kumo.on('init', function()
  kumo.start_esmtp_listener { listen = '127.0.0.1:25', relay_hosts = { '127.0.0.1' } }
  kumo.start_http_listener { listen = '127.0.0.1:8000', trusted_hosts = { '127.0.0.1' } }
  kumo.configure_accounting_db_path '/srv/kumomta/accounting.db'
  kumo.define_spool { name = 'data', path = '/srv/kumomta/data', kind = 'LocalDisk' }
  kumo.define_spool { name = 'meta', path = '/srv/kumomta/meta', kind = 'LocalDisk' }
  shaper.setup_publish()
  if site.webhook then
    kumo.configure_log_hook { name = 'webhook' }
  end
end)
kumo.on('get_queue_config', function(domain)
  if domain == 'webhook' then
    return kumo.make_queue_config { protocol = { custom_lua = { constructor = 'make.webhook' } } }
  end
end)
kumo.on('make.webhook', function()
  return { send = function(_, message)
    note('records', message:get_meta('log_record').type)
    return '250 noted'
  end }
end)
local queue_helper = require('policy-extras.queue'):setup { '/opt/kumomta/etc/policy/queues.json' }
kumo.on('smtp_server_message_received', function(message)
  queue_helper:apply(message)
  if site.campaigns then
    message:set_meta('campaign', message:id())
  end
  if site.tenants then
    message:set_meta('tenant', message:sender().user)
  end
end)
""".replace("SHARE", SHARE)
WITHOUT = "kumo.on('get_egress_path_config', shaper.get_egress_path_config)\n"
WITH = """\
local slotshare = dofile '/usr/share/slotshare/kumomta/slotshare.lua'
kumo.on('get_egress_path_config', slotshare.setup { shaper = assert(shaper, 'shaper is not defined') })
"""


class KumoMTA(MailServer):
    queue_id = r"ids=(\w+)"

    def __init__(self, host, options):
        super().__init__(host, options)
        options.patience = max(options.patience, 180)  # kumod puts messages and queues off for up to a minute, and can do both

    @staticmethod
    def fetch(cache, _release):
        if not os.access(os.environ.get("KUMOD", ""), os.X_OK) or not os.path.isdir(f"{SHARE}/policy-extras"):
            raise Missing("set KUMOD to the path of a kumod that has ../share/policy-extras, such as /opt/kumomta/sbin/kumod")
        os.makedirs(f"{cache}/nothing", exist_ok=True)
        return f"{cache}/nothing"

    def configure(self, relay="", quick_retries=False, connect_timeout=0, max_age="7d", before="", after="", path=None, **site):
        """before, after: Lua around the lines of slotshare; path: more for make_egress_path. site: `campaigns` gives each
        message a queue of its own, which queue commands need; `webhook` adds a log hook whose queue calls records();
        `tenants` takes the tenant from the envelope sender; `bridge` starts one on a single host."""
        self.before, self.after, self.needs_bridge = before, after, site.get("bridge")
        queue = {"retry_interval": "3s" if quick_retries else "10m", "max_retry_interval": "3s" if quick_retries else "1h",
                 "max_age": max_age, "egress_pool": "pool", "timerwheel_tick_interval": "1s",
                 **({"protocol": {"smtp": {"mx_list": [relay]}}} if relay else {})}
        path = {"enable_tls": "OpportunisticInsecure", "ehlo_domain": "mta.sender.example", "connection_limit": 20,
                "connect_timeout": f"{connect_timeout or 60}s", "data_dot_timeout": f"{connect_timeout or 60}s", **(path or {})}
        files = {"queues": {"default_tenant": "tenant", "tenant": {"tenant": {"overall_max_message_rate": "1000/s"}},
                            "queue": {"default": queue}},
                 "sources": {"source": {"ip-1": {"ehlo_domain": "mta.sender.example"}}, "pool": {"pool": {"ip-1": {"weight": 1}}}},
                 "shaping": {"default": path}, "site": site}
        for name, value in files.items():
            self.host.write(f"{SETTINGS}/{name}.json", json.dumps(value))
        self.host.write(f"{HOME}/init.lua", POLICY + before + WITHOUT + after)
        self.host.run("chown", "nobody", HOME)

    def start_service(self):
        self.config_option += [] if "--redis" in self.config_option else ["--redis", "/run/slotshare/redis"]
        super().start_service()

    def turn_on(self):
        self.host.write(f"{HOME}/init.lua", POLICY + self.before + WITH + self.after)
        self.host.write(OUTPUT, self.host.run(*self.command(), "--validate"), "a")  # without the service
        if self.needs_bridge and self.options.nodes == 1:
            self.bridge.run()
        self.start_service()

    @staticmethod
    def command():
        """As KumoMTA's unit with our drop-in."""
        return ["setpriv", "--reuid=nobody", "--regid=nogroup", "--groups=slotshare", "--inh-caps=+net_bind_service",
                "--ambient-caps=+net_bind_service", os.environ["KUMOD"], "--policy", f"{HOME}/init.lua", "--user", "nobody"]

    def start(self):
        # With the default of 2 MB, a debug build can overflow its stack when any throttle delays a message.
        self.daemon = self.host.start("env", f"RUST_MIN_STACK={16 << 20}", *self.command(), log=OUTPUT)

    def ask(self, path, body=None):
        request = urllib.request.Request(f"http://127.0.0.1:8000/api/{path}/v1", body and json.dumps(body).encode(),
                                         {"Content-Type": "application/json"})
        with self.host.network(), urllib.request.urlopen(request, timeout=self.options.patience) as answer:
            return answer.read()

    def is_ready(self):
        try:
            return bool(self.ask("check-liveness")) and super().is_ready()
        except OSError:
            return False

    def queued(self):
        return sum(name != "lock" for name in self.files(f"{HOME}/meta"))

    def records(self):
        """Return how many log records of each type the webhook has got."""
        return collections.Counter(self.host.read(f"{HOME}/records").split())

    def flush(self):
        self.ask("admin/rebind", {"reason": "flush", "data": {}, "always_flush": True, "suppress_logging": True})

    def restart(self):
        self.daemon.terminate()
        self.daemon.wait()
        self.start()

    def delete(self, ids):
        for queue_id in ids:
            self.ask("admin/bounce", {"campaign": queue_id, "reason": "deleted", "duration": "1h"})

    def hold(self, ids):
        for queue_id in ids:
            self.ask("admin/suspend", {"campaign": queue_id, "reason": "held", "duration": "1h"})
