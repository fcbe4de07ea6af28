/* SPDX-License-Identifier: MIT */
/*
 * Give a caller that does not wait a chance against those that do (wait.h). Such a caller rarely
 * tries at the moment when a slot is free. So after a refusal, it announces in counter.retry_at
 * when it will probably try again. A waiter that is woken shortly before that time pauses, and so
 * leaves the slot free for it.
 *
 * An announcement affects only the order of callers, so all accesses are relaxed.
 */
#include "shm/wait/wait_internal.h"

/* counter.retry_at has the last 16 bits of a time in quarters of a millisecond, or NO_RETRY. */
enum { NO_RETRY = 0 };

static uint16_t encode_retry_time(uint16_t time) {
    return time != NO_RETRY ? time : 1;
}

/* Return how long after `from` the time `to` is; negative: it is earlier. The times may wrap. */
static int16_t retry_time_difference(uint16_t to, uint16_t from) {
    return (int16_t)(to - from);
}

/* Note a refusal, and set pass->pause to the time since the last one at this counter. A pause of 0
 * is unknown, so a measured one is at least 1. */
static void measure_pause(struct wait_pass *pass, const struct counter *counter, uint64_t now) {
    if (pass->refused != counter) {
        pass->pause = 0;
    } else if (pass->tried != 0) {
        const uint64_t rounding = now == pass->tried ? 1 : 0;
        pass->pause = now - pass->tried + rounding;
    }
    pass->refused = counter;
    pass->tried = now;
}

/* Of several callers that announce a retry, the one that comes first is kept. */
static bool replaces_announcement(uint16_t retry_at, uint16_t announced, uint16_t now) {
    if (announced == NO_RETRY) {
        return true;
    }

    const bool has_passed = retry_time_difference(announced, now) <= 0;
    return has_passed || retry_time_difference(retry_at, announced) < 0;
}

void wait_announce_retry(struct counter *counter, struct wait_pass *pass) {
    enum { PAUSE_MAX = 4000 * QUARTERS_PER_MS };

    if (!(atomic_load_explicit(&counter->wait, memory_order_relaxed) & WAIT_SLEEPERS)) {
        return;
    }

    /* The caller's next pause is assumed to be as long as its last one. */
    const uint64_t now = now_in_quarter_ms();
    measure_pause(pass, counter, now);
    if (pass->pause == 0 || pass->pause > PAUSE_MAX) {
        return;
    }

    const uint16_t announced = atomic_load_explicit(&counter->retry_at, memory_order_relaxed);
    const uint16_t retry_at = (uint16_t)(now + pass->pause);
    if (replaces_announcement(retry_at, announced, (uint16_t)now)) {
        atomic_store_explicit(&counter->retry_at, encode_retry_time(retry_at),
                              memory_order_relaxed);
    }
}

void wait_leave_slot_for_retry(struct counter *counter, const struct wait_turn *turn,
                               uint32_t value) {
    uint16_t retry_at = atomic_load_explicit(&counter->retry_at, memory_order_relaxed);
    if (retry_at == NO_RETRY) {
        return;
    }

    const uint64_t now = now_in_quarter_ms();
    const uint32_t releases = (value - turn->first) / STEP_UNIT;
    const uint64_t between_releases = (now - turn->since) / (releases != 0 ? releases : 1);
    const int16_t until_retry = retry_time_difference(retry_at, (uint16_t)now);
    if (until_retry <= 0 || (uint64_t)until_retry > between_releases) {
        return;
    }

    /* Only the waiter that clears the announcement pauses. relaxed: this decides nothing else */
    if (atomic_compare_exchange_strong_explicit(&counter->retry_at, &retry_at, NO_RETRY,
                                                memory_order_relaxed, memory_order_relaxed)) {
        const struct timespec pause = to_timespec((uint64_t)until_retry + 1);
        (void)nanosleep(&pause, NULL);
    }
}
