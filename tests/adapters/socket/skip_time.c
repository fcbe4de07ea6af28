/* SPDX-License-Identifier: MIT */
/* For LD_PRELOAD: put the clocks since the boot ahead, by a second for each byte of $SKIPPED. */
#include <stdbool.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* NOLINTNEXTLINE(readability-inconsistent-declaration-parameter-name): glibc's are reserved */
__attribute__((visibility("default"))) int clock_gettime(clockid_t clock, struct timespec *now) {
    const bool is_since_boot = clock == CLOCK_MONOTONIC || clock == CLOCK_MONOTONIC_RAW ||
                               clock == CLOCK_MONOTONIC_COARSE || clock == CLOCK_BOOTTIME;
    const char *path = getenv("SKIPPED");
    struct stat skipped;
    if (!is_since_boot || path == NULL || stat(path, &skipped) != 0) {
        skipped.st_size = 0;
    }

    const int result = (int)syscall(SYS_clock_gettime, clock, now);
    now->tv_sec += (time_t)skipped.st_size;
    return result;
}
