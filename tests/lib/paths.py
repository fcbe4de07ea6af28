# SPDX-License-Identifier: MIT
"""Where the source and the build are. $SLOTSHARE_BUILD names another build than build/release.

Python looks for modules beside a script. So a directory of tests has a symbolic link to this file, and a script that has imported it
finds the rest of tests/lib, too."""

import os
import sys
from pathlib import Path

SOURCE = Path(__file__).resolve().parents[2]
BUILD = Path(os.environ.get("SLOTSHARE_BUILD", SOURCE / "build/release")).absolute()
BIN = BUILD / "bin"
PYTHON_ADAPTER = SOURCE / "tools/adapters/python"


def import_from(*folders):
    """Let later imports find the modules in these folders. A relative path begins at SOURCE."""
    sys.path += [str(SOURCE / folder) for folder in folders]


def use_python_adapter():
    """Let `import slotshare` load the module of this source and the library of this build, even if others are installed."""
    os.environ["SLOTSHARE_LIBRARY"] = str(BUILD / "lib/libslotshare.so.1")
    sys.path.insert(0, str(PYTHON_ADAPTER))


# A script that is run by hand gets the variables that ctest sets.
os.environ.setdefault("SLOTSHARE_SOURCE", str(SOURCE))
os.environ.setdefault("SLOTSHARE_BUILD", str(BUILD))
import_from("tests/lib")
