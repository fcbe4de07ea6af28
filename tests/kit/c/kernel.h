/* SPDX-License-Identifier: MIT */
/* Skip a test where the kernel lacks what it needs, as under qemu-user. */
#pragma once

#include <linux/netlink.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h> /* needs the headers above */

static inline void need_sock_diag(void) {
    const int fd = socket(AF_NETLINK, SOCK_DGRAM, NETLINK_SOCK_DIAG);
    if (fd < 0) {
        print_message("skipped: no sock_diag here, which lists connections\n");
        skip();
    }
    (void)close(fd);
}

/* Linux refuses an advice that does not exist. An emulator that ignores advice accepts it. */
static inline void need_madvise(void) {
    if (madvise(NULL, 0, -1) == 0) {
        print_message("skipped: madvise() has no effect here\n");
        skip();
    }
}
