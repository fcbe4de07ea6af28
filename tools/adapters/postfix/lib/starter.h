/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * What the shim and the starter (tools/adapters/postfix/watcher/starter.c) share. A Postfix has one
 * starter, which holds a lock on WATCHER_DIRECTORY for its whole life. Whoever runs a starter takes
 * that lock first, and passes it on as standard input, so that nobody else can get in between.
 */
#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "tools/adapters/postfix/lib/protocol.h"

/** Create the watcher's directory if it is missing and that is allowed, and lock it.
 * @return its descriptor; -1 and errno, which is EWOULDBLOCK if another process has the lock */
static inline int watcher_directory_lock(void) {
    (void)mkdir(WATCHER_DIRECTORY, 0750);
    const int fd = open(WATCHER_DIRECTORY, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd >= 0 && flock(fd, LOCK_EX | LOCK_NB) != 0) {
        (void)close(fd);
        return -1;
    }
    return fd;
}
