# SPDX-License-Identifier: MIT
"""Skip time in the programs that a test starts, through time_lapse.c."""
import contextlib
import mmap
import os
import struct
import tempfile
import unittest.mock

from kit.bridges import BUILD


@contextlib.contextmanager
def time_lapse():
    """Yield a function that sets by how many seconds the clocks are ahead, and by how many more the wall clock is."""
    with tempfile.NamedTemporaryFile() as file:
        file.truncate(16)
        with mmap.mmap(file.fileno(), 16) as skipped, unittest.mock.patch.dict(
                os.environ, TIME_LAPSE=file.name, LD_PRELOAD=os.path.join(BUILD, "tests", "libtime_lapse.so")):
            yield lambda seconds, jump=0: struct.pack_into("qq", skipped, 0, int(seconds), int(jump))
