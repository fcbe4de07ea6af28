/* SPDX-License-Identifier: MIT */
#include "shm/segment/kernel.h"

#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

/* Return the time in nanoseconds. */
static uint64_t read_clock_ns(clockid_t clock) {
    struct timespec now;
    if (clock_gettime(clock, &now) != 0) {
        return 0;
    }
    return (uint64_t)now.tv_sec * 1000000000 + (uint64_t)now.tv_nsec;
}

/* Return for how long the host was suspended, in nanoseconds. This is the difference between two
 * clocks of the same rate. If the thread is interrupted between the two readings, the difference is
 * too large, so read them again. */
static uint64_t time_suspended_ns(void) {
    enum { TRIES = 16, CLOSE_NS = 100000 };
    uint64_t least = UINT64_MAX;
    for (int i = 0; i < TRIES; i++) {
        uint64_t before = read_clock_ns(CLOCK_MONOTONIC);
        uint64_t apart = read_clock_ns(CLOCK_BOOTTIME) - before;
        least = apart < least ? apart : least;
        if (read_clock_ns(CLOCK_MONOTONIC) - before < CLOSE_NS) {
            break;
        }
    }
    return least;
}

uint64_t clock_boot(void) {
    uint64_t suspended = time_suspended_ns();
    return read_clock_ns(CLOCK_MONOTONIC_RAW) / 1000000 + suspended / 1000000;
}

uint64_t clock_to_boottime_deadline(uint64_t until) {
    uint64_t theirs =
        read_clock_ns(CLOCK_BOOTTIME) / 1000000; /* first, so that the result is not late */
    uint64_t now = clock_boot();
    return until > now ? theirs + (until - now) / 12 * 11 : theirs - (now - until);
}

uint64_t clock_coarse(void) {
    return read_clock_ns(CLOCK_MONOTONIC_COARSE) / 1000000;
}

uint64_t clock_tick(void) {
    struct timespec now;
    if (clock_gettime(CLOCK_MONOTONIC_COARSE, &now) != 0) {
        return 0;
    }
    return (uint64_t)now.tv_sec << 30 | (uint64_t)now.tv_nsec;
}

void close_keeping_errno(int fd) {
    const int why = errno;
    if (fd >= 0) {
        close(fd);
    }
    errno = why;
}

ssize_t host_read_file(const char *path, char *out, size_t size) {
    /* O_NONBLOCK: do not wait if it is a pipe */
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    ssize_t length = fd < 0 ? -1 : read(fd, out, size - 1);
    close_keeping_errno(fd);
    out[length > 0 ? length : 0] = '\0';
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

bool host_boot_id(uint8_t out[16]) {
    static _Atomic uint64_t known[2];
    /* relaxed: each word is complete by itself, and never changes again */
    uint64_t words[2] = {atomic_load_explicit(&known[0], memory_order_relaxed),
                         atomic_load_explicit(&known[1], memory_order_relaxed)};
    if (words[0] == 0 || words[1] == 0) {
        char text[64], high[17], low[17];
        (void)host_read_file("/proc/sys/kernel/random/boot_id", text, sizeof text);
        const bool found = sscanf(text, "%8[0-9a-f]-%4[0-9a-f]-%4[0-9a-f]-%4[0-9a-f]-%12[0-9a-f]",
                                  high, high + 8, high + 12, low, low + 4) == 5;
        words[0] = found ? strtoull(high, NULL, 16) : 0;
        words[1] = found ? strtoull(low, NULL, 16) : 0;
        atomic_store_explicit(&known[0], words[0], memory_order_relaxed);
        atomic_store_explicit(&known[1], words[1], memory_order_relaxed);
    }
    for (int i = 0; i < 16; i++) {
        out[i] = (uint8_t)(words[i / 8] >> (56 - i % 8 * 8));
    }
    return words[0] != 0;
}

uint32_t host_namespace_inode(const char *kind) {
    char path[32];
    struct stat status;
    (void)snprintf(path, sizeof path, "/proc/self/ns/%s", kind);
    return stat(path, &status) == 0 ? (uint32_t)status.st_ino : 0;
}

/* Return the number of the pid namespace. A process cannot change its own, so remember it for the
 * time after a change of the root directory. */
static _Atomic uint32_t known_pids;
uint32_t host_pid_namespace(void) {
    uint32_t now = atomic_load_explicit(&known_pids, memory_order_relaxed);
    if (now == 0) {
        now = host_namespace_inode("pid");
        atomic_store_explicit(&known_pids, now, memory_order_relaxed);
    }
    return now;
}

void host_reread_pid_ns_after_fork(void) {
    const uint32_t now = host_namespace_inode("pid");
    /* Without /proc: the first process of a namespace has no parent there. */
    if (now != 0 || getppid() == 0) {
        atomic_store_explicit(&known_pids, now, memory_order_relaxed);
    }
}
