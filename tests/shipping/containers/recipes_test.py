#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""The files of tools/containers agree with each other and with the programs. tests/shipping/containers/run really runs them."""
import json
import os
import re
import subprocess
import tempfile
import unittest

import yaml

SOURCE = os.environ["SLOTSHARE_SOURCE"]
BIN = os.path.join(os.environ["SLOTSHARE_BUILD"], "bin")
CONFIG = "/etc/slotshare/slotshare.ini"


def read(*path):
    with open(os.path.join(SOURCE, *path), encoding="utf-8") as file:
        return file.read()


def recipe(name):
    return read("tools/containers", name)


def call(*command, **environment):
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", check=False,
                          env={**os.environ, **environment})


def mounted(path, mounts):
    """Return whether a file is in one of these folders."""
    return any(path.startswith(mount.rstrip("/") + "/") for mount in mounts)


class Kubernetes(unittest.TestCase):
    def setUp(self):
        self.items = {item["kind"]: item for item in yaml.safe_load_all(recipe("kubernetes.yaml"))}
        self.limits = self.items["ConfigMap"]["data"]["slotshare.ini"]
        self.spec = self.items["StatefulSet"]["spec"]
        self.pod = self.spec["template"]["spec"]
        self.containers = {container["name"]: container for container in self.pod["containers"]}

    def option(self, name):
        return re.search(rf"^{name} = (\S+)", self.limits, re.M)[1]

    def test_each_pod_is_a_member(self):
        name = self.items["StatefulSet"]["metadata"]["name"]
        pods = [f"{name}-{number}" for number in range(self.spec["replicas"])]
        domain = self.spec["serviceName"]
        self.assertEqual(domain, self.items["Service"]["metadata"]["name"])
        self.assertEqual(re.findall(r"^member (\S+) = (\S+)", self.limits, re.M),
                         [(pod, f"tls+tcp://{pod}.{domain}:7946") for pod in [*pods, f"{name}-*"]])
        with tempfile.TemporaryDirectory() as folder:
            for pod in [*pods, f"{name}-17"]:
                path = os.path.join(folder, "slotshare.ini")
                with open(path, "w", encoding="utf-8") as file:
                    file.write(self.limits.replace("[node]\n", f"[node]\nname = {pod}\n"))
                done = call(os.path.join(BIN, "slotshare"), "check", "--bridge", path)
                self.assertEqual((done.returncode, done.stderr), (0, ""))

    def test_ports_and_probes(self):
        ports = {port["name"]: port["port"] for port in self.items["Service"]["spec"]["ports"]}
        self.assertTrue(self.option("listen").endswith(f":{ports['slotshare']}"))
        pages = read("bridge/web/web.c")
        for probe in ("readinessProbe", "livenessProbe"):
            request = self.containers["bridge"][probe]["httpGet"]
            self.assertTrue(self.option("http").endswith(f":{request['port']}"))
            self.assertIn(f'"{request["path"]}"', pages)

    def test_volumes(self):
        volumes = {volume["name"] for volume in self.pod["volumes"]}
        volumes |= {claim["metadata"]["name"] for claim in self.spec["volumeClaimTemplates"]}
        mounts = {}
        for name, container in self.containers.items():
            self.assertLessEqual({mount["name"] for mount in container["volumeMounts"]}, volumes)
            mounts[name] = {mount["mountPath"]: mount["name"] for mount in container["volumeMounts"]}
        for path in (CONFIG, "/run/slotshare/slotshare.seg"):
            for where in mounts.values():
                self.assertTrue(mounted(path, where), path)
        self.assertEqual(mounts["bridge"]["/run"], mounts["postfix"]["/run"])
        for option in ("state", "certificate", "key", "ca"):
            self.assertTrue(mounted(self.option(option), mounts["bridge"]), option)

    def test_commands(self):
        command = self.containers["bridge"]["command"][-1]
        self.assertIn(f"slotshare-bridge --config {CONFIG}", command)
        for option in ("certificate", "key"):
            self.assertIn(f" {self.option(option)} ", command)


class Images(unittest.TestCase):
    def setUp(self):
        self.containerfile = recipe("Containerfile")

    def test_numbers_of_the_user(self):
        group = int(re.search(r"--gid (\d+)", self.containerfile)[1])
        user = int(re.search(r"--uid (\d+)", self.containerfile)[1])
        self.assertIn(f"USER {user}:{group}", self.containerfile)
        kubernetes = recipe("kubernetes.yaml")
        for field in (f"fsGroup: {group}", f"runAsGroup: {group}", f"runAsUser: {user}"):
            self.assertIn(field, kubernetes)
        self.assertIn(f"gid={group}", recipe("compose.yaml"))

    def start_container(self, limits, segments="."):
        """Run the image's command with stand-ins for all that would change this machine. Return its status, and their calls."""
        script, *command = json.loads(re.findall(r"(?m)^CMD (.*)", self.containerfile)[-1])
        with tempfile.TemporaryDirectory() as folder:
            files = {"slotshare.ini": limits,
                     "start": recipe(os.path.basename(script)).replace(CONFIG, f"{folder}/slotshare.ini")
                                                              .replace("/run/slotshare", f"{folder}/{segments}"),
                     "slotshare": f'[ "$1" != check ] || exec {BIN}/slotshare "$@"\necho slotshare "$@"',
                     "sleep": "kill $PPID",  # ends the loop after its first round
                     **{name: f'echo {name} "$@"' for name in ("postfix", "setpriv", "install", "chown")}}
            for name, text in files.items():
                with open(os.path.join(folder, name), "w", encoding="utf-8") as file:
                    file.write(text if name.endswith(".ini") else f"#!/bin/sh\n{text}\n")
                os.chmod(file.name, 0o755)
            done = call("env", f"PATH={folder}:{os.environ['PATH']}", f"{folder}/start", *command)
        return done.returncode, done.stdout

    def test_postfix_is_set_up_when_the_container_starts(self):
        status, calls = self.start_container("[global]\ncluster_max_outbound_connections = 2\n")
        self.assertEqual(status, 0)
        self.assertRegex(calls, r"(?s)slotshare postfix on\n.*postfix start-fg\n")
        self.assertEqual(self.start_container("[host]\n"), (78, ""))

    def test_a_single_host_gets_a_bridge_and_a_cluster_has_its_own(self):
        limit = "[global]\nconnections = 2\n"
        cluster = "[cluster]\ntls = off\nreplicate = outbound_domains\nmember a = tcp://127.0.0.1:1\n[node]\nname = a\n"
        self.assertIn("slotshare-bridge --config", self.start_container(limit)[1])
        status, calls = self.start_container(cluster + limit)
        self.assertEqual((status, sorted(calls.splitlines())),  # the notifier starts in the background
                         (0, ["postfix start-fg", "slotshare notify --every 15", "slotshare postfix on"]))

    def test_a_missing_directory_of_segments_is_created_first(self):
        self.assertRegex(self.start_container("[global]\nconnections = 2\n", "missing")[1], r"\Ainstall -d -m 2770 .*/missing\n")

    def test_names_and_targets(self):
        targets = set(re.findall(r"^FROM \S+ AS (\S+)$", self.containerfile, re.M))
        built = dict(re.findall(r"--target (\S+) -t (\S+) \.", recipe("../../docs/containers.md")))
        self.assertLessEqual(set(built), targets)
        compose = yaml.safe_load(recipe("compose.yaml"))
        for service in compose["services"].values():
            self.assertEqual(service["image"], built[service["build"]["target"]])
        for image in re.findall(r"image: (\S+)", recipe("kubernetes.yaml")):
            self.assertIn(image, built.values())
        self.assertEqual(re.findall(r"imagePullPolicy: (\S+)", recipe("kubernetes.yaml")), ["IfNotPresent"] * 2)

    def test_the_containers_of_a_host_share_the_segment(self):
        compose = yaml.safe_load(recipe("compose.yaml"))
        shared = {next(volume.split(":")[0] for volume in service["volumes"] if volume.split(":")[1] == "/run/slotshare")
                  for service in compose["services"].values()}
        self.assertEqual(len(shared), 1)
        self.assertLessEqual(shared, set(compose["volumes"]))


if __name__ == "__main__":
    unittest.main()
