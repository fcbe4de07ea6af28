/* SPDX-License-Identifier: MIT */
/* Fill closed standard descriptors, so that no other file gets their numbers. */
#include "shm/util/stdio_guard.h"

#include <fcntl.h>
#include <unistd.h>

void stdio_guard_open(void) {
    for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++) {
        if (fcntl(fd, F_GETFD) < 0) {
            /* open() returns the lowest free descriptor, which is this one. Open standard output
             * for reading, so that writing to it still fails. */
            (void)open("/dev/null", fd == STDOUT_FILENO ? O_RDONLY : O_RDWR);
        }
    }
}
