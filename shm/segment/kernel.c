/* SPDX-License-Identifier: MIT */
/*
 * Read facts about this host from the kernel: its clocks, its boot ID, and the namespaces of
 * this process. The helpers that read the kernel's text files are here, too.
 *
 * The library runs in other people's programs, which may change their root directory and so lose
 * /proc. Therefore the boot ID and the pid namespace are remembered once they have been read.
 */
#include "shm/segment/kernel.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "base/macros.h"
#include "base/time_units.h"

enum {
    TICK_SECONDS_SHIFT = 30, /* clock_tick() is {seconds:34, nanoseconds:30} */
};

/* ---- clocks ---- */

/* Return the time in nanoseconds; 0: the clock cannot be read. */
static uint64_t read_clock_ns(clockid_t clock) {
    struct timespec now;
    if (clock_gettime(clock, &now) != 0) {
        return 0;
    }
    return (uint64_t)now.tv_sec * NS_PER_S + (uint64_t)now.tv_nsec;
}

/* Return for how long the host was suspended, in nanoseconds. This is the difference between two
 * clocks of the same rate. If the thread is interrupted between the two readings, the difference is
 * too large, so read them again. */
static uint64_t time_suspended_ns(void) {
    enum { TRIES = 16, UNINTERRUPTED_NS = 100000 };
    uint64_t smallest = UINT64_MAX;

    for (int i = 0; i < TRIES; i++) {
        const uint64_t start = read_clock_ns(CLOCK_MONOTONIC);
        const uint64_t difference = read_clock_ns(CLOCK_BOOTTIME) - start;
        smallest = MIN(difference, smallest);
        if (read_clock_ns(CLOCK_MONOTONIC) - start < UNINTERRUPTED_NS) {
            break;
        }
    }
    return smallest;
}

/* NTP does not adjust CLOCK_MONOTONIC_RAW, but that clock stops while the host is suspended. */
uint64_t clock_boot(void) {
    const uint64_t suspended_ns = time_suspended_ns();
    return read_clock_ns(CLOCK_MONOTONIC_RAW) / NS_PER_MS + suspended_ns / NS_PER_MS;
}

uint64_t clock_to_boottime_deadline(uint64_t until) {
    /* Read this clock first, so that a delay between the two readings makes the result earlier. */
    const uint64_t boottime = read_clock_ns(CLOCK_BOOTTIME) / NS_PER_MS;
    const uint64_t now = clock_boot();
    if (until <= now) {
        return boottime - (now - until);
    }

    /* NTP can slow CLOCK_BOOTTIME down by a twelfth (kernel.h). */
    enum { SLEW_DIVISOR = 12 };
    return boottime + (until - now) / SLEW_DIVISOR * (SLEW_DIVISOR - 1);
}

uint64_t clock_coarse(void) {
    return read_clock_ns(CLOCK_MONOTONIC_COARSE) / NS_PER_MS;
}

uint64_t clock_tick(void) {
    struct timespec now;
    if (clock_gettime(CLOCK_MONOTONIC_COARSE, &now) != 0) {
        return 0;
    }
    return (uint64_t)now.tv_sec << TICK_SECONDS_SHIFT | (uint64_t)now.tv_nsec;
}

/* ---- files and text ---- */

void close_keeping_errno(int fd) {
    const int saved_errno = errno;
    if (fd >= 0) {
        close(fd);
    }
    errno = saved_errno;
}

ssize_t host_read_file(const char *path, char *out, size_t size) {
    /* O_NONBLOCK: do not wait if it is a pipe */
    const int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    ssize_t length = -1;
    if (fd >= 0) {
        length = read(fd, out, size - 1);
    }
    close_keeping_errno(fd);

    out[MAX(length, 0)] = '\0';
    return length;
}

bool split_into_words(char *line, char **word, int count) {
    char *save = NULL;
    for (int i = 0; i < count; i++) {
        word[i] = strtok_r(i == 0 ? line : NULL, " \n", &save);
    }
    return word[count - 1] != NULL;
}

void text_sanitize_ascii(char *text) {
    for (; *text != '\0'; text++) {
        if (*text < ' ' || *text > '~') {
            *text = '?';
        }
    }
}

/* ---- the boot and the namespaces ---- */

bool host_boot_id(uint8_t out[16]) {
    enum { ID_BYTES = 16, WORD_BYTES = 8, WORD_DIGITS = 16, UUID_GROUPS = 5, HEXADECIMAL = 16 };
    static _Atomic uint64_t cache[2]; /* the upper and the lower half; 0: not read yet */
    /* relaxed: each word is complete by itself, and never changes again */
    uint64_t words[2] = {atomic_load_explicit(&cache[0], memory_order_relaxed),
                         atomic_load_explicit(&cache[1], memory_order_relaxed)};

    if (words[0] == 0 || words[1] == 0) {
        /* The text is a UUID, such as "01234567-89ab-cdef-0123-456789abcdef". Join its first three
         * groups in `high`, and the other two in `low`: each group is stored where the one before
         * it ends. */
        char text[64], high[WORD_DIGITS + 1], low[WORD_DIGITS + 1];
        (void)host_read_file("/proc/sys/kernel/random/boot_id", text, sizeof text);
        const bool found = sscanf(text, "%8[0-9a-f]-%4[0-9a-f]-%4[0-9a-f]-%4[0-9a-f]-%12[0-9a-f]",
                                  high, high + 8, high + 12, low, low + 4) == UUID_GROUPS;

        words[0] = found ? strtoull(high, NULL, HEXADECIMAL) : 0;
        words[1] = found ? strtoull(low, NULL, HEXADECIMAL) : 0;

        atomic_store_explicit(&cache[0], words[0], memory_order_relaxed);
        atomic_store_explicit(&cache[1], words[1], memory_order_relaxed);
    }

    /* Return the bytes in the order of the text, the most significant first. */
    for (int i = 0; i < ID_BYTES; i++) {
        out[i] = (uint8_t)(words[i / WORD_BYTES] >>
                           ((WORD_BYTES - 1) * CHAR_BIT - i % WORD_BYTES * CHAR_BIT));
    }
    return words[0] != 0;
}

uint32_t host_namespace_inode(const char *kind) {
    char path[32];
    struct stat status;
    (void)snprintf(path, sizeof path, "/proc/self/ns/%s", kind);
    return stat(path, &status) == 0 ? (uint32_t)status.st_ino : 0;
}

/* A process cannot change its pid namespace. So the number is remembered for the time after a
 * change of the root directory, when /proc is out of reach. */
static _Atomic uint32_t known_pid_namespace;

uint32_t host_pid_namespace(void) {
    uint32_t inode = atomic_load_explicit(&known_pid_namespace, memory_order_relaxed);
    if (inode == 0) {
        inode = host_namespace_inode("pid");
        atomic_store_explicit(&known_pid_namespace, inode, memory_order_relaxed);
    }
    return inode;
}

void host_reread_pid_ns_after_fork(void) {
    const uint32_t inode = host_namespace_inode("pid");
    /* Without /proc, keep the parent's number, unless this is the first process of a new namespace.
     * Such a process has no parent there. */
    if (inode != 0 || getppid() == 0) {
        atomic_store_explicit(&known_pid_namespace, inode, memory_order_relaxed);
    }
}
