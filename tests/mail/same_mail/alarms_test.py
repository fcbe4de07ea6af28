#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: servers
"""Put real mail servers into the situations of situations.py, and check that `slotshare status --check`, the plugin for Nagios,
the page and the metrics all have the right level and kinds of problems, and that the right alert fires.
promtool gets the bridge's real metrics, as if they had lasted five minutes. Needs root."""

import argparse
import functools
import http.client
import json
import os
import re
import shutil
import subprocess
import sys
import time

from kit import namespaces
from kit.members import member_config
from kit.paths import BUILD, SOURCE
from kit.servers.unpack import Missing
from kit.trials.layer import prepare_layer
from kit.trials.trial import Trial
import situations
from servers import SERVERS

HTTP = "http = http://127.0.0.1:8946\n"
LEVELS = "note", "warning", "critical"


class Stage(Trial):
    """The hosts on which the situations of one story follow each other. The last host is the one that is asked."""
    text = ""  # the limits

    def write_limits(self):
        urls = {server.host.name: f"tcp://{server.host.addresses[0]}:7946" for server in self.servers}
        for server in self.servers:
            server.host.write("/run/systemd/container", "")  # a whole system, which shares no segment with others
            server.bridge.write_config((member_config(server.host.name, urls, HTTP) if len(urls) > 1 else f"[node]\n{HTTP}") + self.text)

    def type(self, command):
        return self.servers[-1].host.run("sh", "-ec", command)

    def wait(self, what, condition):
        self.until(what, lambda: condition() or time.sleep(1))

    def fetch(self, path):
        """Return nothing if no bridge runs."""
        with self.servers[-1].host.network():
            connection = http.client.HTTPConnection("127.0.0.1", 8946, timeout=self.options.patience)
            try:
                connection.request("GET", path)
                return connection.getresponse().read().decode()
            except ConnectionError:
                return ""
            finally:
                connection.close()

    def metrics(self):
        return samples(self.fetch("/metrics"))

    def other_levels(self, metrics):
        """Return the level of each display but `status`. Without a bridge, there is no page, and shmstat writes the metrics."""
        names = " ".join(metrics or samples(self.type("shmstat --prometheus")))
        levels = {"Nagios": int(self.type("shmstat check --full 86400 >/dev/null && echo 0 || echo $?")),
                  "metrics": max((number for number, level in enumerate(LEVELS) if f'level="{level}"' in names), default=0)}
        if page := self.fetch("/status.json"):
            levels["page"] = max((LEVELS.index(entry["level"]) for entry in json.loads(page)["trouble"]), default=0)
        return levels

    def shows(self, metric, limit, value):
        name = f'slotshare_mail_{metric}{{limit="{limit}"}}'
        self.wait(f"{name} is {value}", lambda: self.metrics().get(name) == str(value))

    def status(self):
        """Return the exit status, and the problems that are no notes."""
        text, _, code = self.type("slotshare status --check --json 2>/dev/null && echo 0 || echo $?").strip().rpartition("\n")
        return int(code), [entry for entry in json.loads(text)["trouble"] if entry["level"] != "note"] if text.startswith("{") else []

    def follow_advice(self):
        """Type the command of the problem that was expected last."""
        self.type(self.trouble[0]["command"].removeprefix("sudo "))

    def expect(self, code=0, kind=""):
        """Wait for this verdict, and return the metrics. A busy machine can cause other problems for a moment."""
        kinds, metrics = {kind} - {""}, {}

        def agrees():
            nonlocal metrics
            metrics = self.metrics()
            if metrics and alarms(metrics) != kinds:
                return False
            found, self.trouble = self.status()
            return ((found, {entry["kind"] for entry in self.trouble}) == (code, kinds)
                    and set(self.other_levels(metrics).values()) == {code})

        self.wait(f"the verdict is {code} {kind}", agrees)
        return metrics

    def explains(self, domain):
        """Wait until the answer for this domain has the problem that was expected last, in the words that `status` has for it now.
        A relay that cannot be reached soon becomes a host that reaches no receiver."""
        kind = self.trouble[0]["kind"]

        def wording_of(entry):
            """The answer has the title of a counter in place of its name."""
            parts = entry["what"].split(entry["about"]) if ":" in entry["about"] else [entry["what"]]
            return ".+".join(map(re.escape, parts))

        def agrees():
            answer = self.type(f"slotshare explain {domain}")
            return any(entry["kind"] == kind and re.search(wording_of(entry), answer) for entry in self.status()[1])

        self.wait(f"explain shows the problem {kind}", agrees)

    def stays_quiet(self, seconds, excused=("stuck", "holder", "down", "no-session", "cut-link", "without-slot")):
        """excused: what a machine that stands still can cause"""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            time.sleep(1)
            if found := alarms(self.metrics()).difference(excused):
                raise AssertionError(f"false alarm: {found}")


def samples(text):
    return dict(line.rsplit(" ", 1) for line in text.splitlines() if line.startswith("slotshare_"))


def alarms(metrics):
    return {name.split('"')[1] for name in metrics if name.startswith("slotshare_trouble_seconds") and 'level="note"' not in name}


def alert_test(row, metrics):
    series = metrics | {'up{job="slotshare"}': int(bool(metrics))}
    return {"name": row.name, "interval": "1m",
            "input_series": [{"series": name, "values": " ".join([str(value)] * 6)} for name, value in series.items()],
            "promql_expr_test": [{"expr": 'group by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "5m",
                                  "exp_samples": [{"labels": f'{{alertname="{row.alert}"}}', "value": 1}] * bool(row.alert)}]}


def play(options, layer, folder, story):
    options.nodes = story.nodes
    stage, tests = Stage(options, SERVERS[options.server], layer, folder, with_slotshare=True), []
    stage.is_postfix = options.server == "postfix"
    try:
        story.begin(stage)
        stage.wait("the bridge serves metrics", stage.metrics)
        stage.expect()  # the bridge can have seen the mail server before its start
        for row in story.rows:
            if options.server not in row.servers:
                continue
            repair = row.cause(stage)
            tests.append(alert_test(row, stage.expect(row.code, row.kind)))
            if row.domain:
                stage.explains(row.domain)
            if repair:
                repair()
                stage.expect()
            print(f"{options.server:11} {row.name:42} {row.code} {row.kind:15} {row.alert}", flush=True)
    except Exception:
        print(f"FAILED: {options.server} {story.name}\n{stage.type('slotshare status || true')}{stage.other_levels(stage.metrics())}")
        raise
    finally:
        stage.save_logs(f"{options.cache}/logs/alarms-{options.server}-{story.name}")
    with open(f"{folder}/alerts.yml", "w", encoding="utf-8") as file:
        json.dump({"rule_files": [f"{SOURCE}/docs/monitoring/slotshare.rules.yml"], "tests": tests}, file)
    subprocess.run([options.promtool, "test", "rules", file.name], check=True)


def all_succeed(children):
    return not sum(os.waitpid(child, 0)[1] != 0 for child in children)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("stories", nargs="*", help=f"of {', '.join(situations.STORIES)}; default: the short ones")
    parser.add_argument("--server", choices=("postfix", "exim-light"), help="default: both")
    parser.add_argument("--minutes", type=float, default=60, help="of the story 'hour'")
    parser.add_argument("--build", type=os.path.abspath, default=str(BUILD))
    parser.add_argument("--patience", type=int, default=300, help="seconds without progress until a situation fails")
    parser.add_argument("-v", action="store_true", help=argparse.SUPPRESS)
    parser.set_defaults(cache=f"{SOURCE}/build/same_mail", release="", short=True, scale=1, on=[])
    options = parser.parse_args()
    options.promtool = shutil.which("promtool") or shutil.which("promtool", path=os.path.expanduser("~/.cache/slotshare/tools/bin"))
    stories = [situations.STORIES[name] for name in options.stories or situations.SHORT_STORIES]
    children = []
    try:
        if not options.promtool:
            raise Missing("needs promtool: run tools/setup")
        for server in [options.server] if options.server else ["postfix", "exim-light"]:
            options.server, work = server, f"{options.cache}/alarms-{server}"
            with open("/proc/self/ns/mnt", "rb") as mounts:
                layer = prepare_layer(SERVERS[options.server], options, work)
                children += [namespaces.isolated(functools.partial(play, options, layer, f"{work}/{story.name}", story))
                             for story in stories if any(server in row.servers for row in story.rows)]
                namespaces.call("setns", mounts.fileno(), namespaces.NEWNS)
    except Missing as missing:
        print(f"skipped: {missing}")
        return namespaces.SKIPPED
    return 0 if all_succeed(children) else 1


if __name__ == "__main__":
    sys.exit(main())
