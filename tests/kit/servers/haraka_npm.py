# SPDX-License-Identifier: MIT
"""A release of Haraka from npm, with a Node that runs it, unpacked into a directory. Nothing is installed on this machine."""

import json
import os
import re
import shutil

from kit.servers.unpack import Missing, run

OLDEST = "3.3.4"  # that the manual names
PACKAGE, NODE = "/opt/haraka/node_modules/haraka", "/opt/haraka/node"


def must(*command: str) -> str:
    if not shutil.which(command[0]):
        raise Missing(f"{command[0]} is not installed")
    status, text = run(*command)
    if status != 0:
        raise Missing(f"{' '.join(command)}: {text[-300:]}")
    return text


def provide_node(folder: str, major: int) -> None:
    """Take this machine's Node if it is new enough, and otherwise that of conda-forge."""
    if int(must("node", "-p", "parseInt(process.versions.node)")) >= major:
        os.symlink(os.path.realpath(shutil.which("node")), folder + NODE)
        return
    must("micromamba", "create", "--yes", "--prefix", f"{folder}/opt/haraka/conda", "--channel", "conda-forge", f"nodejs={major}")
    os.symlink("conda/bin/node", folder + NODE)


def fetch(cache: str, release: str) -> str:
    """Return a directory that has PACKAGE and NODE. release: a version, or `latest`, which is looked up each time."""
    version = release or OLDEST
    if version == "latest":
        version = must("npm", "view", "--loglevel=error", "haraka@latest", "version").strip()
    folder = f"{cache}/haraka-{version}"
    if os.path.lexists(folder + NODE):
        return folder

    shutil.rmtree(folder, ignore_errors=True)
    os.makedirs(f"{folder}/opt/haraka")
    install = "npm", "install", "--prefix", f"{folder}/opt/haraka", "--no-audit", "--no-fund", "--omit=optional", "--ignore-scripts"
    must(*install, f"haraka@{version}")
    manifest = manifest_of(folder)
    must(*install, "--save-prod", f"haraka-plugin-limit@{manifest['optionalDependencies']['haraka-plugin-limit']}")
    provide_node(folder, int(re.search(r"\d+", manifest["engines"]["node"])[0]))
    return folder


def manifest_of(folder: str) -> dict:
    with open(f"{folder}{PACKAGE}/package.json", encoding="utf-8") as file:
        return json.load(file)
