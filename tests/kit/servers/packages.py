# SPDX-License-Identifier: MIT
"""Debian's packages of any release, unpacked into a directory. Nothing is installed on this machine."""

import glob
import gzip
import os
import re
import shutil
import subprocess

from kit.servers.unpack import Missing, run, unpack

KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"


def debian(cache, release, program, *names):
    """Return a directory with these packages, and with what this machine lacks to run them. It has the file `program`."""
    if not release:
        return unpack(cache, names[0], program, *names)
    folder = f"{cache}/{names[0]}-{release}"
    if not os.path.exists(f"{folder}/{program}"):
        shutil.rmtree(f"{folder}.new", ignore_errors=True)
        os.makedirs(f"{folder}.new/usr")
        for package in download(f"{cache}/apt-{release}", release, names):
            subprocess.run(["dpkg-deb", "-x", package, f"{folder}.new"], check=True)
        os.rename(f"{folder}.new", folder)
    return folder


def version(folder: str, name: str) -> str:
    """Return the version of a package that is unpacked in this directory."""
    with gzip.open(f"{folder}/usr/share/doc/{name}/changelog.Debian.gz", "rt", encoding="utf-8") as changelog:
        return changelog.readline().split()[1].strip("()")


def oldest_python(cache):
    """Return a directory with Debian 11's Python 3.9, the version of RHEL 9; None if the mirror lacks it."""
    try:
        folder = debian(cache, "bullseye", "usr/bin/python3.9", "python3.9-minimal", "libpython3.9-stdlib")
    except Missing as problem:
        print(f"skipped: the commands with Python 3.9: {problem}")
        return None
    subprocess.run([f"{folder}/usr/bin/python3.9", "-m", "compileall", "-qq", f"{folder}/usr/lib/python3.9"], check=True)
    return folder


def is_newer(name, version):
    status, installed = run("dpkg-query", "-W", "-f", "${Version}", name)
    return status != 0 or not installed or run("dpkg", "--compare-versions", version, "gt", installed)[0] == 0


def download(state, release, names):
    """Download the packages and those of their libraries that are newer than this machine's, with an apt of its own."""
    for path in ("lists/partial", "debs", "none"):
        os.makedirs(f"{state}/{path}", exist_ok=True)
    mirrors = run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Origin: Debian", "Label: Debian")[1].split()
    with open(f"{state}/sources.list", "w", encoding="ascii") as sources:
        sources.write(f"deb [signed-by={KEYRING}] {(mirrors or ['http://deb.debian.org/debian'])[0]} {release} main\n")
    settings = {"Dir::State::lists": f"{state}/lists", "Dir::State::status": "/dev/null", "Dir::Cache": state,
                "Dir::Etc::sourcelist": f"{state}/sources.list", "Dir::Etc::sourceparts": f"{state}/none",
                "APT::Sandbox::User": "root", "Acquire::Languages": "none", "Debug::NoLocking": "1"}

    def apt(*arguments):
        status, text = run("apt-get", *(f"-o{name}={value}" for name, value in settings.items()), *arguments,
                           cwd=f"{state}/debs", env={**os.environ, "LC_ALL": "C"})
        if status != 0:
            raise Missing(f"apt-get {arguments[0]} for {release}: {text[-400:]}")
        return text

    apt("update")
    needed = re.findall(r"^Inst (\S+) \((\S+)", apt("install", "-s", "--no-install-recommends", *names), re.M)
    wanted = [name for name, version in needed
              if name in names or (re.match("lib|zlib|openssl-provider", name) and is_newer(name, version))]
    apt("download", *wanted)
    return [max(glob.glob(f"{state}/debs/{name}_*.deb"), key=os.path.getmtime) for name in wanted]
