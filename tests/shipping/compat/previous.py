# SPDX-License-Identifier: MIT
"""The previous release, built from the git history. The build stays for the next run."""
import fcntl
import subprocess
import sys

from kit.paths import BUILD, SOURCE

VERSION, COMMIT = "0.11.0", "a373f4b8"
TARGETS = "slotshare-bridge", "slotshare_cli", "shmstat", "bridge_holder"


def build():
    """Return its build directory. Without that commit, as in a shallow clone or a tarball, skip the test."""
    tree = BUILD / f"release-{COMMIT}"
    with open(f"{tree}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (tree / "built").exists():
            archive = subprocess.run(f"git archive {COMMIT}", shell=True, cwd=SOURCE, capture_output=True, check=False)
            if archive.returncode != 0:
                print(f"skipped: needs the git history, with {VERSION} as commit {COMMIT}")
                sys.exit(77)

            tree.mkdir(exist_ok=True)
            subprocess.run(["tar", "x"], input=archive.stdout, cwd=tree, check=True)
            for command in (["-S", ".", "-B", "build", "-G", "Ninja", "-DSLOTSHARE_TESTS=ON", "-DCMAKE_BUILD_TYPE=None"],
                            ["--build", "build", "--target", *TARGETS]):
                subprocess.run(["cmake", *command], cwd=tree, stdout=subprocess.DEVNULL, check=True)
            (tree / "built").touch()
    return tree / "build"
