/* SPDX-License-Identifier: MIT */
/* Preload this to let a test skip time. The file $TIME_LAPSE holds a number of seconds, as an
 * int64_t, that is added to the calendar and to the time since boot. To a process, a step of that
 * number looks as if its host had been suspended. A second number is added only to the calendar, as
 * if somebody had set the clock. */
#include <dlfcn.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const _Atomic int64_t *skipped;
static int (*next_clock_gettime)(clockid_t, struct timespec *);

__attribute__((constructor)) static void map_file(void) {
    const char *path = getenv("TIME_LAPSE");
    const int fd = path != NULL ? open(path, O_RDONLY | O_CLOEXEC) : -1;

    skipped = mmap(NULL, 2 * sizeof *skipped, PROT_READ, MAP_SHARED, fd, 0);
    *(void **)&next_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    if (skipped == MAP_FAILED || next_clock_gettime == NULL) {
        abort();
    }
    close(fd);
}

__attribute__((visibility("default"))) int clock_gettime(clockid_t clock, struct timespec *now) {
    if (next_clock_gettime == NULL) { /* called by the constructor of another library */
        map_file();
    }
    const int result = next_clock_gettime(clock, now);

    if (clock == CLOCK_BOOTTIME || clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) {
        /* relaxed: the number publishes nothing else */
        now->tv_sec += atomic_load_explicit(skipped, memory_order_relaxed);
    }
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) {
        now->tv_sec += atomic_load_explicit(&skipped[1], memory_order_relaxed);
    }
    return result;
}

__attribute__((visibility("default"))) time_t time(time_t *out) {
    struct timespec now = {0};

    (void)clock_gettime(CLOCK_REALTIME, &now);
    if (out != NULL) {
        *out = now.tv_sec;
    }
    return now.tv_sec;
}

/* If a directory has the file "suspend", its next sync removes that, and takes an hour. */
__attribute__((visibility("default"))) int fsync(int fd) {
    const char *path = getenv("TIME_LAPSE");

    if (path != NULL && unlinkat(fd, "suspend", 0) == 0) {
        const int64_t later = atomic_load_explicit(skipped, memory_order_relaxed) + 3600;
        const int file = open(path, O_WRONLY | O_CLOEXEC);
        (void)!write(file, &later, sizeof later);
        close(file);
    }
    return (int)syscall(SYS_fsync, fd);
}
