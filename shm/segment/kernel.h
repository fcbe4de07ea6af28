/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Read facts about this host from the kernel: its clocks, its boot ID, and the namespaces of this
 * process. Thread-safe.
 */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

/**
 * Clocks, in milliseconds. clock_boot() counts since the start of the host, including time when it
 * was suspended, at the rate of its hardware. CLOCK_BOOTTIME is not enough: NTP can change its rate
 * by 8% (chronyd's default), but members of a cluster need each other's clocks to be right to 2%.
 * clock_coarse() takes a tenth of the time, does not count while the host is suspended, and is late
 * by up to a tick (about 4 ms).
 */
uint64_t clock_boot(void);
/** Convert a time of clock_boot() to a CLOCK_BOOTTIME that is not later, whatever NTP does. */
uint64_t clock_to_boottime_deadline(uint64_t until);
uint64_t clock_coarse(void);
/** Return clock_coarse() as the kernel has it, without a division: to compare, or for
 * clock_tick_ms(). */
uint64_t clock_tick(void);
static inline uint64_t clock_tick_ms(uint64_t tick) {
    return (tick >> 30) * 1000 + (tick & ((UINT64_C(1) << 30) - 1)) / 1000000;
}

/** Close a descriptor, if it is not negative, and keep errno. */
void close_keeping_errno(int fd);

/** Read the beginning of a small file, and end it with a NUL. @return its length; -1: out is "". */
ssize_t host_read_file(const char *path, char *out, size_t size);

/** Split a line at spaces. @return false: it has fewer words */
bool split_into_words(char *line, char **word, int count);

/** Replace control characters and non-ASCII bytes by '?', so that the text is safe for a
 * terminal. */
void text_sanitize_ascii(char *text);

/** Read the kernel's boot id. It is remembered, because a process that changes its root directory
 * cannot read it again. @return false: unknown, and then it is zeros */
bool host_boot_id(uint8_t out[16]);

/** Return the number of a namespace of this process, e.g. "time"; 0: unknown. */
uint32_t host_namespace_inode(const char *kind);
/** Return the number of the pid namespace of this process; 0: unknown. */
uint32_t host_pid_namespace(void);
/** In the child of a fork: it can be in another pid namespace. */
void host_reread_pid_ns_after_fork(void);
