# SPDX-License-Identifier: MIT
"""What the directories of tests share. tests/README.md has its map."""
