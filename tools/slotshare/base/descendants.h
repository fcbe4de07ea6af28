/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * For `slotshare run`: find out from /proc whether any process that the command has left behind
 * still has a connection or may open one, so that the slot must be kept.
 */
#include <stdint.h>

enum descendants {
    DESCENDANTS_IDLE, /**< all sleep, and have no socket that counts below */
    /** One runs, or has a socket other than TCP, as while it looks up a name. Such a socket does
     * not count if it is the standard input, output or error. */
    DESCENDANTS_ACTIVE,
    DESCENDANTS_CONNECTED /**< one has a TCP socket that does not listen, or cannot be inspected */
};

/** Inspect all descendants of this process, which must be a subreaper to have them all.
 * @param ignored_inode  the inode of a socket that does not count */
enum descendants descendants_check_for_connections(uint32_t ignored_inode);
