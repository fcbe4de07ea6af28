# SPDX-License-Identifier: MIT
"""Download Debian's packages of a mail server once, with apt, and unpack them in the build folder. Nothing is installed,
so this machine's own mail server does not change."""

import glob
import os
import re
import shutil
import subprocess


class Missing(Exception):
    """Something is missing on this machine. The text says what."""


def run(*command, **options):
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          stdin=subprocess.DEVNULL, encoding="utf-8", errors="replace",
                          check=False, **options)
    return done.returncode, done.stdout


def wanted(packages):
    """Return the packages that Debian would install for these, without documentation."""
    if not shutil.which("apt-get") or not shutil.which("dpkg-deb"):
        raise Missing("this is not Debian (no apt-get, no dpkg-deb)")
    status, text = run("apt-get", "-s", "-o", "Debug::NoLocking=1", "--no-install-recommends",
                       "install", *packages, env={**os.environ, "LC_ALL": "C"})
    if status != 0:
        raise Missing(f"apt-get finds no {packages[0]} (apt-get update?)")
    return sorted({*re.findall(r"^Inst (\S+)", text, re.M), *packages})


def unpack(cache, name, program, *wanted_packages):
    """Download and unpack once. Returns the folder with the files. They include program."""
    folder = os.path.join(cache, name)
    if os.path.exists(os.path.join(folder, program)):
        return folder
    packages = os.path.join(cache, "packages")
    os.makedirs(packages, exist_ok=True)
    # Installed packages are not in the list, but their libraries are there.
    names = wanted(wanted_packages)
    status, text = run("apt-get", "download", *names, cwd=packages)
    if status != 0:
        last = [line for line in text.splitlines() if line.startswith("E:")] or [text[-200:]]
        raise Missing(f"apt-get could not download {wanted_packages[0]}: {last[-1]}")
    fresh = folder + ".new"
    shutil.rmtree(fresh, ignore_errors=True)
    for package_name in names:
        for package in glob.glob(os.path.join(packages, f"{package_name}_*.deb")):
            subprocess.run(["dpkg-deb", "-x", package, fresh], check=True)
    shutil.rmtree(folder, ignore_errors=True)
    os.rename(fresh, folder)
    return folder


def libraries(program, folders):
    """Return the files that the loader uses for a program or library."""
    status, text = run("ldd", program, env={**os.environ, "LD_LIBRARY_PATH": ":".join(folders)})
    if status != 0 or "not found" in text:
        raise Missing(f"{program} lacks libraries:\n{text}")
    return set(re.findall(r"(?:=> |^\s)(/\S+) \(0x", text, re.M))
