/* SPDX-License-Identifier: MIT */
/* A task is repeated even if the kernel says that it has used hours, as after a pause of a virtual
 * machine. */
#include <semaphore.h>
#include <time.h>

#include "shm/util/periodic.h"
#include "tests/kit/c/run.h"

/* NOLINTBEGIN(bugprone-reserved-identifier): names of the linker's --wrap */
int __real_clock_gettime(clockid_t clock, struct timespec *out);
int __wrap_clock_gettime(clockid_t clock, struct timespec *out);

int __wrap_clock_gettime(clockid_t clock, struct timespec *out) {
    static time_t used;
    if (clock != CLOCK_THREAD_CPUTIME_ID) {
        return __real_clock_gettime(clock, out);
    }
    *out = (struct timespec){.tv_sec = used += 3600};
    return 0;
}
/* NOLINTEND(bugprone-reserved-identifier) */

static void count(void *arg) {
    (void)sem_post(arg);
}

TEST(it_goes_on) {
    static struct periodic_task repeat;
    static sem_t calls;
    assert_int_equal(sem_init(&calls, 0, 0), 0);
    assert_true(periodic_start(&repeat, count, &calls, 1));
    for (int i = 0; i < 2; i++) {
        assert_int_equal(sem_wait(&calls), 0);
    }
}
