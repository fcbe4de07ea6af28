/* SPDX-License-Identifier: MIT */
/* The clock has a file of its own, so that tests can replace it. */
#include "shm/system/clock.h"

#include "tools/adapters/socket/base/service.h"

int64_t service_clock(void) {
    return clock_ms();
}
