/* SPDX-License-Identifier: MIT */
/*
 * Sleep on the futex of a counter, and wake its waiters in a fair order. wait.h describes that
 * order, and why no wake-up is lost.
 *
 * The futex word, counter.wait, has three fields. Its flags (WAIT_...) say who wants a wake-up.
 * Its step advances with each wake-up, so that a waiter notices a release that came before it
 * fell asleep. Its round orders the waiters: each one sleeps with the futex bit of the round in
 * which it has its turn (FUTEX_WAIT_BITSET), so that a release can wake a waiter of one
 * particular round. A `value` in this file is a copy of that word.
 *
 * retry.c serves the callers that do not wait.
 * The two other futexes of the segment are at the end: one wakes the queues, and one the bridge.
 */
#include "shm/wait/wait.h"

#include <limits.h>
#include <linux/futex.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include "shm/table/counter.h"
#include "shm/table/hot.h"
#include "shm/wait/fairness.h"
#include "shm/wait/wait_internal.h"

/* A system with 32 bits can have a time_t of 64. Only this call takes such a timeout there. */
#if defined(SYS_futex_time64) && __SIZEOF_POINTER__ == 4
enum { FUTEX_CALL = sizeof(time_t) > 4 ? SYS_futex_time64 : SYS_futex };
#else
enum { FUTEX_CALL = SYS_futex };
#endif

/* Call futex(2).
 * @param bits  with a ..._BITSET operation: only for those sleepers that have one of these bits */
static long futex(_Atomic uint32_t *word, int operation, uint32_t value,
                  const struct timespec *timeout, uint32_t bits) {
    return syscall(FUTEX_CALL, word, operation, value, timeout, NULL, bits);
}

static uint32_t waiter_round_number(uint32_t value) {
    return value / ROUND_UNIT % ROUNDS;
}

static uint32_t step_number(uint32_t value) {
    return value / STEP_UNIT;
}

static uint32_t advance_step(uint32_t value) {
    return value + STEP_UNIT;
}

/* A carry from the round goes into the step. */
static uint32_t advance_round(uint32_t value) {
    return value + ROUND_UNIT;
}

/* Compare only the steps, by setting all lower bits in both words. The difference is signed,
 * because the steps wrap. */
bool wait_slot_was_released_since(uint32_t before, uint32_t now) {
    return (int32_t)((now | (STEP_UNIT - 1)) - (before | (STEP_UNIT - 1))) > 0;
}

enum { THIS_ROUND = 0, NEXT_ROUND = 1 };

/* Return the futex bit of waiters that have their turn so many rounds after the one in `value`. */
static uint32_t futex_bit_for_round(uint32_t value, uint32_t rounds) {
    return UINT32_C(1) << (waiter_round_number(value) + rounds) % FUTEX_BITS;
}

/* Return whether the thread's last turn was at this counter, but not in the present round. */
static bool was_served_in_earlier_round(const struct counter *counter, uint32_t value,
                                        const struct wait_pass *pass) {
    return pass->counter == counter && pass->round != waiter_round_number(value);
}

/* Return in how many rounds a new waiter has its turn. */
static uint32_t rounds_until_turn(const struct counter *counter, uint32_t value,
                                  const struct wait_pass *pass) {
    return was_served_in_earlier_round(counter, value, pass) ? THIS_ROUND : NEXT_ROUND;
}

uint32_t wait_register(struct counter *counter, uint32_t flag) {
    uint32_t value = atomic_fetch_or_explicit(&counter->wait, flag, memory_order_seq_cst) | flag;

    /* The caller now reads the count, with acquire. That load must not come before this fence. */
    atomic_thread_fence(memory_order_seq_cst);
    return value;
}

void wait_cancel_claim_of_next_slot(struct counter *counter, uint32_t since) {
    /* Retry until the flag is cleared, or a release has consumed it. relaxed: affects only the
     * order of waiters */
    uint32_t value = atomic_load_explicit(&counter->wait, memory_order_relaxed);
    while (!wait_slot_was_released_since(since, value) &&
           !atomic_compare_exchange_weak_explicit(&counter->wait, &value,
                                                  value & ~(uint32_t)WAIT_NEXT,
                                                  memory_order_relaxed, memory_order_relaxed)) {
    }
}

bool wait_sleep(struct counter *counter, uint32_t *value, const struct wait_pass *pass,
                struct wait_turn *turn, uint64_t timeout_ms) {
    const uint64_t now = now_in_quarter_ms();
    const struct timespec deadline = to_timespec(now + timeout_ms * QUARTERS_PER_MS);

    /* The turn is fixed at the first sleep. */
    if (turn->bit == 0) {
        *turn = (struct wait_turn){
            .bit = futex_bit_for_round(*value, rounds_until_turn(counter, *value, pass)),
            .first = *value,
            .since = now};
    }

    struct owner *owner = pass->owner;
    const uint32_t bit =
        owner != NULL ? fairness_add_waiter(counter, owner, pass->binding, turn->bit) : turn->bit;
    const bool woken = futex(&counter->wait, FUTEX_WAIT_BITSET, *value, &deadline, bit) == 0;
    const bool chosen = owner != NULL && fairness_remove_waiter(owner);

    /* relaxed: affects only the order of waiters */
    const uint32_t after = atomic_load_explicit(&counter->wait, memory_order_relaxed);
    if (!chosen) {
        if (!woken) {
            return false;
        }
        /* A wake-up for one chosen waiter also reaches others with the same futex bit, and these
         * must ignore it. */
        if (fairness_wakeup_is_targeted(counter, step_number(after))) {
            return false;
        }
    }

    *value = after; /* other releases may have woken other waiters during this sleep */
    wait_leave_slot_for_retry(counter, turn, *value);
    return true;
}

/* Is the next released slot for a queue? */
static bool next_slot_is_for_queue(uint32_t value) {
    return (value & QUEUE_FLAGS) == QUEUE_FLAGS;
}

/* Return the word that clear_wake_flags() stores in place of `value`. */
static uint32_t word_after_wakeup(uint32_t value, uint32_t flags, uint32_t kept_for_queue) {
    const uint32_t cleared = next_slot_is_for_queue(value) ? flags & ~kept_for_queue : flags;
    const uint32_t next = advance_step(value & ~cleared);

    /* Rounds count turns of sleepers, so if only queues wait, each release starts a round. */
    return value & WAIT_SLEEPERS ? next : advance_round(next);
}

/* Clear these flags of the futex, and advance its step. This changes nothing if none is set.
 * @param kept_for_queue  the flags that stay set if the slot is for a queue
 * @return the word before. The caller owes a wake-up for each flag that it has cleared: for
 *         WAIT_SLEEPERS wake_waiter_if_any(), and for the others wake_queues_and_bridge() */
static uint32_t clear_wake_flags(struct counter *counter, uint32_t flags, uint32_t kept_for_queue) {
    /* seq_cst, here and below: after the caller's release or the removal of a claim, and before the
     * sleeper's next read of it */
    uint32_t value = atomic_load_explicit(&counter->wait, memory_order_seq_cst);
    uint32_t next;
    do {
        if ((value & flags) == 0) {
            break;
        }
        next = word_after_wakeup(value, flags, kept_for_queue);
    } while (!atomic_compare_exchange_weak_explicit(&counter->wait, &value, next,
                                                    memory_order_seq_cst, memory_order_seq_cst));
    return value;
}

/* Wake a waiter of this round, or else begin the next round and wake one of that.
 * @param value  the word before its flags were cleared
 * @return false: there is no sleeper */
static bool wake_next_waiter(struct counter *counter, uint32_t value) {
    uint32_t next_round_bit = futex_bit_for_round(value, NEXT_ROUND);
    fairness_unmark_targeted_wakeup(counter);
    if (futex(&counter->wait, FUTEX_WAKE_BITSET, 1, NULL, ~next_round_bit) > 0) {
        return true;
    }

    /* The round is over. relaxed: affects only the order of waiters. A carry into the step does no
     * harm, because a wake-up follows. */
    atomic_fetch_add_explicit(&counter->wait, ROUND_UNIT, memory_order_relaxed);
    return futex(&counter->wait, FUTEX_WAKE_BITSET, 1, NULL, next_round_bit) > 0;
}

enum binding_wakeup {
    NOBODY_CHOSEN,
    CHOSEN_WAS_AWAKE, /* a waiter was chosen, but the futex had no sleeper with its bit */
    CHOSEN_WAS_WOKEN,
};

/* Choose a waiter of the binding that has its turn, and wake it. */
static enum binding_wakeup wake_next_binding(const struct segment *segment, struct counter *counter,
                                             enum priority_turn turn) {
    bool wrapped = false;
    const uint32_t bit = fairness_choose_waiter(segment, counter, turn, &wrapped);
    if (bit == 0) {
        return NOBODY_CHOSEN;
    }

    /* One more step, so that the waiter does not fall asleep after the wake-up. release: if that
     * keeps it awake, it sees that its wait entry is gone. */
    const uint32_t increment = STEP_UNIT + (wrapped ? ROUND_UNIT : 0);
    const uint32_t before =
        atomic_fetch_add_explicit(&counter->wait, increment, memory_order_release);
    fairness_mark_targeted_wakeup(counter, step_number(before + increment));

    const long woken = futex(&counter->wait, FUTEX_WAKE_BITSET, INT_MAX, NULL, bit);
    return woken > 0 ? CHOSEN_WAS_WOKEN : CHOSEN_WAS_AWAKE;
}

/* Wake a waiter by binding, or else by round. @return true: the free slot is for a waiter now */
static bool assign_slot_to_waiter(const struct segment *segment, struct counter *counter,
                                  enum priority_turn turn, uint32_t value) {
    const enum binding_wakeup wakeup = wake_next_binding(segment, counter, turn);
    if (wakeup == CHOSEN_WAS_WOKEN) {
        return true;
    }

    /* The rounds ignore priority. So while it applies, only a chosen waiter gets the slot. */
    if (turn != PRIORITY_ANYBODY) {
        return wakeup == CHOSEN_WAS_AWAKE;
    }
    return wake_next_waiter(counter, value);
}

/* Wake one sleeper, and claim the free slot for it. If there is none, remove the claim again.
 * @param value  the word before its flags were cleared; nobody sleeps unless it has WAIT_SLEEPERS
 */
static void wake_waiter_if_any(const struct segment *segment, struct counter *counter,
                               uint32_t value) {
    const enum priority_turn turn = priority_whose_turn(counter);
    while (value & WAIT_SLEEPERS) {
        /* Claim the slot first, because the waiter can run at once. */
        wait_claim_slot_for_waiter(counter);

        if (assign_slot_to_waiter(segment, counter, turn, value)) {
            return;
        }

        /* There is no sleeper. But a caller that has seen the claim is going to sleep, and has set
         * its bit before it read the claim. seq_cst: either it sees no claim, or its bit is visible
         * here. */
        atomic_store_explicit(&counter->yield, 0, memory_order_seq_cst);
        value = clear_wake_flags(counter, WAIT_SLEEPERS, /* kept_for_queue = */ 0);
    }

    /* If priority applies and no sleeper has the turn, the slot is for a queue, or for a caller
     * that does not wait. Then set the flag again for the waiters that go on sleeping. */
    if (turn != PRIORITY_ANYBODY) {
        (void)wait_register(counter, WAIT_SLEEPERS);
    }
}

/* Wake the queues and the bridge, if the flags in `value` ask for that. */
static void wake_queues_and_bridge(const struct segment *segment, const struct counter *counter,
                                   uint32_t value) {
    if (value & WAIT_QUEUES) {
        queues_wake(segment->header);
    }
    if (value & WAIT_BRIDGE) {
        counter_request_larger_share(segment, (uint32_t)(counter - segment->counters));
        doorbell_ring(segment->header);
    }
}

COLD void wait_wake_slow(const struct segment *segment, struct counter *counter) {
    uint32_t value = clear_wake_flags(counter, FLAGS_MASK, /* kept_for_queue = */ WAIT_SLEEPERS);
    if (next_slot_is_for_queue(value)) {
        wait_claim_slot_for_waiter(counter);
    } else {
        wake_waiter_if_any(segment, counter, value);
    }

    wake_queues_and_bridge(segment, counter, value);
}

void wait_wake_all_of_counter(const struct segment *segment, struct counter *counter) {
    /* This pairs with the fence in wait_register(). A waiter whose flag is not visible yet sees the
     * change for which it would be woken. */
    atomic_thread_fence(memory_order_seq_cst);

    /* A waiter can sleep while the bit is clear: an earlier waiter was woken and will set the bit
     * again, or was killed. So wake sleepers without reading the bit. */
    uint32_t value = clear_wake_flags(counter, FLAGS_MASK, /* kept_for_queue = */ 0);
    wake_queues_and_bridge(segment, counter, value);
    (void)futex(&counter->wait, FUTEX_WAKE, INT_MAX, NULL, 0);
}

void wait_wake_all_of_segment(const struct segment *segment) {
    queues_wake(segment->header);

    /* This pairs with the fence in wait_register(). An owner whose `waiting` is not visible yet
     * sees the new caps. */
    atomic_thread_fence(memory_order_seq_cst);
    for (uint32_t i = 1; i < owner_count(segment); i++) {
        /* This is the index + 1 of the counter at which the owner waits. */
        uint32_t waiting = atomic_load_explicit(&segment->owners[i].waiting, memory_order_relaxed);
        struct counter *counter = waiting == NONE ? NULL : counter_at(segment, waiting - 1);
        if (counter != NULL) {
            wait_wake_all_of_counter(segment, counter);
        }
    }
}

/* ---- turns ----------------------------------------------------------------------------------- */

/* A claim decides only the order of callers, not how many slots they acquire, so relaxed accesses
 * are enough. counter.yield has the time when the claim ends, or 0 if there is none. The time is
 * shifted left by one bit, which is part of the segment's layout. */
enum {
    CLAIM_TIME_SHIFT = 1,
    CLAIM_MS = 150, /* longer than REAP_EVERY_MS, so that a queue tries again in time */
};

static uint32_t encode_claim_end(uint32_t end_ms) {
    const uint32_t until = end_ms << CLAIM_TIME_SHIFT;
    /* If the time happens to be 0, which means no claim, use the next millisecond. */
    return until != 0 ? until : 1 << CLAIM_TIME_SHIFT;
}

/* If more than CLAIM_MS seems to be left, the claim has ended, or is so old that the clock has
 * wrapped. */
static bool claim_is_running(uint32_t until, uint32_t now_ms) {
    const uint32_t left_ms = (until - (now_ms << CLAIM_TIME_SHIFT)) >> CLAIM_TIME_SHIFT;
    return left_ms != 0 && left_ms <= CLAIM_MS;
}

void wait_claim_slot_for_waiter(struct counter *counter) {
    const uint32_t until = encode_claim_end((uint32_t)clock_coarse() + CLAIM_MS);
    atomic_store_explicit(&counter->yield, until, memory_order_relaxed);
}

void wait_end_and_wake_next(const struct segment *segment, struct counter *counter, uint32_t value,
                            bool has_free_slot) {
    /* seq_cst: after the acquire, see wait.h */
    uint32_t present_value = atomic_load_explicit(&counter->wait, memory_order_seq_cst);
    if (wait_slot_was_released_since(value, present_value)) {
        return;
    }

    if (has_free_slot && present_value & WAIT_SLEEPERS) {
        wake_waiter_if_any(segment, counter,
                           clear_wake_flags(counter, WAIT_SLEEPERS, /* kept_for_queue = */ 0));
    } else if (wait_slot_claim_expiry(counter) != 0) {
        atomic_store_explicit(&counter->yield, 0, memory_order_relaxed);
    }
}

COLD bool wait_free_slot_is_claimed(struct counter *counter) {
    uint32_t until = wait_slot_claim_expiry(counter);
    const uint32_t now_ms = (uint32_t)clock_coarse();
    if (until == 0) {
        return false;
    }
    if (claim_is_running(until, now_ms)) {
        return true;
    }

    /* Remove the expired claim. If this fails, there is a new one, which the next acquire sees. */
    atomic_compare_exchange_strong_explicit(&counter->yield, &until, 0, memory_order_relaxed,
                                            memory_order_relaxed);
    return false;
}

uint32_t wait_current_round(const struct counter *counter) {
    return waiter_round_number(atomic_load_explicit(&counter->wait, memory_order_relaxed));
}

void wait_record_served(const struct counter *counter, struct wait_pass *pass) {
    pass->counter = counter;
    pass->round = wait_current_round(counter);
    pass->tried = 0;
}

bool wait_may_bypass_waiters(const struct counter *counter, struct wait_pass *pass) {
    if (pass->counter == counter && pass->round == wait_current_round(counter)) {
        return false;
    }

    wait_record_served(counter, pass);
    return true;
}

/* ---- doorbells ------------------------------------------------------------------------------- */

void queues_wake(struct header *header) {
    /* seq_cst: before the queue's next read of its counters */
    atomic_fetch_add_explicit(&header->queues, 1, memory_order_seq_cst);
    (void)futex(&header->queues, FUTEX_WAKE, INT_MAX, NULL, 0);
}

void queues_sleep(struct header *header, uint32_t value, uint64_t timeout_ms) {
    const struct timespec timeout = to_timespec(timeout_ms * QUARTERS_PER_MS);
    (void)futex(&header->queues, FUTEX_WAIT, value, &timeout, 0);
}

void doorbell_ring(struct header *header) {
    /* acq_rel: the bridge then sees which counters were marked as wanted */
    if (atomic_exchange_explicit(&header->doorbell, 1, memory_order_acq_rel) == 0) {
        (void)futex(&header->doorbell, FUTEX_WAKE, 1, NULL, 0);
    }
}

bool doorbell_sleep(struct header *header, int timeout_ms) {
    if (atomic_load_explicit(&header->doorbell, memory_order_acquire) == 0) {
        const struct timespec timeout = to_timespec((uint64_t)timeout_ms * QUARTERS_PER_MS);
        (void)futex(&header->doorbell, FUTEX_WAIT, 0, timeout_ms < 0 ? NULL : &timeout, 0);
    }

    const bool rang = atomic_exchange_explicit(&header->doorbell, 0, memory_order_acq_rel) == 1;
    /* With the fence in request_larger_share(): either the bridge sees the bit of a counter that is
     * wanted, or the worker sees that it must ring again. */
    atomic_thread_fence(memory_order_seq_cst);
    return rang;
}
