# SPDX-License-Identifier: MIT
"""Where the source and the build are, and how a test imports the product's own Python."""

import os
import sys
from pathlib import Path

SOURCE = Path(os.environ["SLOTSHARE_SOURCE"])
BUILD = Path(os.environ["SLOTSHARE_BUILD"])
BIN = BUILD / "bin"
HAS_ADAPTERS = (BIN / "slotshare-socket").exists()
SELECT = BUILD / "libexec/slotshare/slotshare-select"
PYTHON_ADAPTER = SOURCE / "tools/adapters/python"
COMMAND_MODULES = BUILD / "share/slotshare"  # of the commands that are scripts


def import_product_from(*folders):
    """Let later imports find the modules under test in these folders, even if others of their names are installed."""
    sys.path[:0] = map(str, folders)


def use_python_adapter():
    """Let `import slotshare` load the module of this source and the library of this build."""
    os.environ["SLOTSHARE_LIBRARY"] = str(BUILD / "lib/libslotshare.so.1")
    import_product_from(PYTHON_ADAPTER)
