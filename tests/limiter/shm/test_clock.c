/* SPDX-License-Identifier: MIT */
/* The clocks, while NTP changes the rate of the system's clocks. */
#include <stdint.h>
#include <time.h>

#include "shm/segment/segment.h"
#include "tests/kit/c/run.h"

#define SECOND INT64_C(1000000000)

/* In ns: the hardware's time since the start, what NTP has added to it, and the time in
 * suspension */
static int64_t hardware, added, suspended;

/* Replaces the function of the C library. */
int clock_gettime(clockid_t id, struct timespec *out) {
    int64_t now =
        hardware + (id == CLOCK_MONOTONIC_RAW ? 0 : added) + (id == CLOCK_BOOTTIME ? suspended : 0);
    *out = (struct timespec){.tv_sec = now / SECOND, .tv_nsec = now % SECOND};
    return 0;
}

static void pass(int64_t seconds, int percent) {
    hardware += seconds * SECOND;
    added += seconds * SECOND * percent / 100;
}

static void start(void) {
    hardware = 1000 * SECOND;
    added = suspended = 0;
}

/* chronyd slews by up to 8.3%, but members need each other's clocks to be right to 2%. */
TEST(goes_by_the_hardware) {
    start();
    static const int slews[] = {8, -8, 0};
    uint64_t before = clock_boot();
    for (size_t i = 0; i < sizeof slews / sizeof *slews; i++) {
        pass(100, slews[i]);
        assert_int_equal(clock_boot(), before + 100000);
        before += 100000;
    }
}

TEST(counts_while_suspended) {
    start();
    const uint64_t before = clock_boot();
    suspended += 7 * SECOND;
    assert_int_equal(clock_boot(), before + 7000);
}

/* A time for callers, on CLOCK_BOOTTIME, must not be later than the same time on our own clock. */
TEST(callers_are_not_late) {
    start();
    for (int slew = -8; slew <= 8; slew += 4) {
        const uint64_t until = clock_boot() + 60000;
        const uint64_t theirs = clock_to_boottime_deadline(until);
        struct timespec now = {0};
        int seconds = 0;
        while ((uint64_t)now.tv_sec * 1000 < theirs) {
            pass(1, slew);
            assert_int_equal(clock_gettime(CLOCK_BOOTTIME, &now), 0);
            seconds++;
        }
        assert_true(clock_boot() <= until + 1000);
        assert_true(seconds > 45);
    }
}
