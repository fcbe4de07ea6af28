# SPDX-License-Identifier: MIT
"""Where a host can have its configuration, as in conf/base/usual_file.c. The build fills in the first place."""

CONFIGS = "@slotshare_etc@/slotshare.ini", "/etc/slotshare/slotshare.ini", "/usr/local/etc/slotshare/slotshare.ini"
