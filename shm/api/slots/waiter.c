/* SPDX-License-Identifier: MIT */
/*
 * Wait until all counters of a connection admit it.
 *
 * A waiter sleeps at one counter, waiter.position. When that counter admits it but another one
 * refuses, it *moves* there. So that moves cannot starve it, it can have a *reservation*:
 *
 *   state       what it keeps                   entered by
 *   none        nothing                         the start of the wait, end_lapsed_reservation()
 *   reserving   either, both or none of:        begin_reservation_if_due(), on a move
 *               - slots of earlier counters     update_kept_slots(), after each refusal
 *               - a claim on a rate limit       update_kept_rate(), on a move away from that limit
 *
 * A claim on a rate limit (rate_claim.h) is withdrawn when the waiter leaves that limit without
 * keeping it, when the reservation that keeps it lapses, and at the end of the wait.
 *
 * No wake-up is lost, because a thread registers before each try, and because a waiter leaves a
 * counter only through stop_waiting_at_counter(), which passes a wake-up on. Three fields say
 * where it is in this protocol:
 *
 *   slept   woken   futex_value is
 *   false   any     from the latest registration; `woken` may be left from another counter
 *   true    false   from the latest registration
 *   true    true    from the wake-up, so that wait_end_and_wake_next() notices any later release
 *
 * waiter_wait() is the loop of a thread. A queue (queue.c) calls the same steps from its own loop.
 */
#include "shm/api/slots/waiter.h"

#include <poll.h>

#include "base/macros.h"
#include "conf/base/sender.h"
#include "shm/api/slots/demand.h"
#include "shm/api/slots/hold_and_wait.h"
#include "shm/limits/recount.h"
#include "shm/wait/fairness.h"
#include "shm/wait/priority.h"
#include "shm/wait/wait.h"

enum {
    FUTILE_MOVES = 2,  /* after so many wake-ups in vain, a waiter keeps the slots that it gets */
    KEEP_MS = 1000,    /* for how long it keeps them at first */
    DOUBLINGS_MAX = 4, /* how often that time doubles if it was too short */
};

/* End the wait at the counter where the waiter is. */
static void stop_waiting_at_counter(slotshare *handle, const slotshare_counters *counters,
                                    struct waiter *waiter) {
    struct counter *entry = counter_entry_at(handle, counters, waiter->position);

    /* No release wakes the waiters of a rate limit, so there is no wake-up to pass on. */
    if (waiter->position < count_connection_limits(counters)) {
        wait_end_and_wake_next(&handle->segment, entry, waiter->futex_value,
                               counter_may_admit(handle, entry));
    }

    waiter->turn = (struct wait_turn){0};
    waiter->slept = false;
}

void waiter_stop_waiting(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                         struct waiter *waiter) {
    stop_waiting_at_counter(handle, counters, waiter);
    release_acquired_slots(handle, self, &waiter->acquired, /* keep = */ 0);
    if (waiter->will_wait && counters->rates > 0) {
        rate_claim_withdraw(waiter->claim);
    }
    *waiter = (struct waiter){0};
}

/* ---- the reservation ---- */

/* waiter.kept_rate is the position of a rate limit + 1, or this. */
enum { NO_KEPT_RATE = 0 };

static uint32_t encode_kept_rate(uint32_t position) {
    return position + 1;
}

static uint32_t position_of_kept_rate(const struct waiter *waiter) {
    return waiter->kept_rate - 1;
}

static bool keeps_rate(const struct waiter *waiter) {
    return waiter->kept_rate != NO_KEPT_RATE;
}

static bool keeps_anything(const struct waiter *waiter) {
    return (waiter->kept_slots | waiter->kept_rate) != 0;
}

static bool is_reserving(const struct waiter *waiter) {
    return waiter->reserved_until != 0;
}

/* Count a move if it follows a sleep. has_moved_in_vain outlasts the reservations, which reset the
 * count. */
static void count_futile_move(struct waiter *waiter) {
    if (waiter->slept) {
        waiter->futile_moves++;
    }
    waiter->has_moved_in_vain = waiter->has_moved_in_vain || waiter->futile_moves >= FUTILE_MOVES;
}

/* @param has_claim  the waiter has claimed capacity of the rate limit that it leaves */
static void begin_reservation_if_due(const slotshare *handle, const slotshare_counters *counters,
                                     bool has_claim, struct waiter *waiter) {
    if (is_reserving(waiter)) {
        return;
    }

    if (waiter->futile_moves >= FUTILE_MOVES || has_claim ||
        waiter_has_priority(handle, counters, waiter, waiter->refused)) {
        waiter->reserved_until = clock_boot() + ((uint64_t)KEEP_MS << waiter->doublings);
    }
}

/* Return whether a waiter that moves from a rate limit to a limit of connections should claim the
 * capacity of that rate limit meanwhile.
 * @param left_index  the index of the counter that it leaves */
static bool should_keep_rate_capacity(const slotshare *handle, const slotshare_counters *counters,
                                      const struct waiter *waiter, uint32_t left_index,
                                      bool has_claim) {
    if (!is_reserving(waiter) || waiter->position < count_connection_limits(counters)) {
        return false;
    }
    if (waiter->refused >= count_connection_limits(counters)) {
        return false;
    }
    if (demand_classify_shortage(handle, counters, waiter->refused, /* recipients = */ 1) ==
        SHORT_CLOSED) {
        return false;
    }
    if (has_claim) {
        return true;
    }

    const uint32_t awaited_index = counters->counter[waiter->refused].index;
    return hold_and_wait_keeps_rate(&handle->segment, awaited_index, left_index);
}

/* Decide whether a waiter keeps a claim on the counter that it leaves, and withdraw it if not. */
static void update_kept_rate(const slotshare *handle, const slotshare_counters *counters,
                             struct waiter *waiter, uint32_t left_index, bool has_claim) {
    const bool will_keep =
        should_keep_rate_capacity(handle, counters, waiter, left_index, has_claim);
    if (has_claim && !will_keep) {
        rate_claim_withdraw(waiter->claim);
    }
    waiter->kept_rate = will_keep ? encode_kept_rate(waiter->position) : NO_KEPT_RATE;
}

/* End a reservation whose time is up. If it has kept anything, the next one lasts twice as long.
 * The slots are released by the next update_kept_slots(). */
static void end_lapsed_reservation(struct waiter *waiter) {
    if (waiter->doublings < DOUBLINGS_MAX && keeps_anything(waiter)) {
        waiter->doublings++;
    }
    if (keeps_rate(waiter)) {
        rate_claim_withdraw(waiter->claim);
    }

    waiter->reserved_until = 0;
    waiter->kept_rate = NO_KEPT_RATE;
    waiter->futile_moves = 0;
}

/* Return whether the waiter keeps a slot of each counter before the one where it waits. */
static bool should_keep_earlier_slots(const slotshare *handle, const slotshare_counters *counters,
                                      const struct waiter *waiter) {
    if (!is_reserving(waiter) || waiter->paced_by.row != NULL) {
        return false;
    }
    if (waiter->position == 0 || waiter->position >= count_connection_limits(counters)) {
        return false;
    }
    return hold_and_wait_keeps_slots(&handle->segment, counters, waiter->position,
                                     waiter->acquired.count);
}

/* Decide which slots the waiter keeps from now on, and release the rest. */
static void update_kept_slots(slotshare *handle, struct thread *self,
                              const slotshare_counters *counters, struct waiter *waiter) {
    const bool will_keep = should_keep_earlier_slots(handle, counters, waiter);
    waiter->kept_slots = will_keep ? waiter->position : 0;
    release_acquired_slots(handle, self, &waiter->acquired, waiter->kept_slots);
}

/* After each refusal, end the reservation if its time is up, and renew what it keeps. */
static void maintain_reservation(slotshare *handle, struct thread *self,
                                 const slotshare_counters *counters, struct waiter *waiter) {
    if (is_reserving(waiter) && ms_until(waiter->reserved_until) == 0) {
        end_lapsed_reservation(waiter);
    }

    if (keeps_rate(waiter)) {
        const uint32_t position = position_of_kept_rate(waiter);
        rate_claim_immediately(
            waiter->claim, counter_entry_at(handle, counters, position),
            rate_cost_of_message(handle, counters, position, waiter->recipients));
    }
    update_kept_slots(handle, self, counters, waiter);
}

/* ---- trying ---- */

/* Give up the waiter's priority and its place in line, which apply only where it waits. If that
 * changes whose turn it is, the others were passed over for this waiter, so wake them all.
 * @param index, entry  the counter where it waits
 * @param turn_before   priority_whose_turn() from before the move */
static void leave_counter(slotshare *handle, const slotshare_counters *counters,
                          struct waiter *waiter, uint32_t index, struct counter *entry,
                          enum priority_turn turn_before) {
    const struct segment *segment = &handle->segment;

    if (priority_load_state(entry) != 0) {
        priority_withdraw_waiter(entry,
                                 waiter_has_priority(handle, counters, waiter, waiter->position),
                                 fairness_count_priority_waiters(segment, index) > 0);
    }
    stop_waiting_at_counter(handle, counters, waiter);
    if (turn_before != priority_whose_turn(entry) && counter_may_admit(handle, entry)) {
        wait_wake_all_of_counter(segment, entry);
    }
}

/* Leave the counter that has capacity now for the one that has refused. */
static void move_to_refusing_counter(slotshare *handle, struct thread *self,
                                     const slotshare_counters *counters, struct waiter *waiter) {
    const uint32_t left_index = counters->counter[waiter->position].index;
    struct counter *entry = counter_entry_at(handle, counters, waiter->position);
    const enum priority_turn turn_before = priority_whose_turn(entry);
    const bool has_claim = waiter->claim->counter == entry && waiter->claim->word != 0;

    /* Each of these three uses the result of the one before. They precede leave_counter(), which
     * clears `slept`. */
    count_futile_move(waiter);
    begin_reservation_if_due(handle, counters, has_claim, waiter);
    update_kept_rate(handle, counters, waiter, left_index, has_claim);

    leave_counter(handle, counters, waiter, left_index, entry, turn_before);
    waiter->position = waiter->refused;
    demand_record_refusal(handle, self, counters, waiter, waiter->position);
}

int waiter_try_acquire(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                       struct waiter *waiter, slotshare_slot *out, bool *moved) {
    *moved = false;
    const int result = try_acquire_all(handle, self, counters, waiter, out);
    if (result != SLOTSHARE_FULL) {
        return result;
    }

    *moved = waiter->refused != waiter->position;
    if (*moved) {
        move_to_refusing_counter(handle, self, counters, waiter);
    }
    maintain_reservation(handle, self, counters, waiter);
    return result;
}

uint64_t waiter_max_sleep_ms(const slotshare *handle, const struct thread *self,
                             const slotshare_counters *counters, const struct waiter *waiter) {
    uint64_t wait_ms = REAP_EVERY_MS;
    if (waiter->paced_by.row != NULL) {
        wait_ms = paces_wait_ms(&waiter->paced_by, waiter->use);
    } else if (waiter->position >= count_connection_limits(counters)) {
        wait_ms = ms_until_waiter_admitted(handle, self, counters, waiter, waiter->position);
    }

    if (wait_ms == 0) {
        return 1; /* capacity has come since the refusal */
    }
    return MIN(wait_ms, REAP_EVERY_MS);
}

/* ---- the wait of a thread ---- */

/* Return whether the caller's descriptor has ended the wait. A wait with a descriptor also ends
 * soon in a segment that processes of another version want to replace. */
static bool wait_is_cancelled(const slotshare *handle, int fd, uint64_t since) {
    enum { WAIT_IN_OLD_SEGMENT_MS = 2000 };
    struct pollfd cancel = {.fd = fd, .events = POLLIN | POLLRDHUP};
    if (fd < 0) {
        return false;
    }

    if (poll(&cancel, 1, 0) > 0) {
        return true;
    }
    return segment_awaits_replacement(&handle->segment) &&
           clock_boot() - since >= WAIT_IN_OLD_SEGMENT_MS;
}

/* Sleep without a place among the counter's waiters, so that a released slot wakes a caller that
 * can use it. */
static void sleep_for_pace(slotshare *handle, const struct thread *self,
                           const slotshare_counters *counters, struct waiter *waiter,
                           uint64_t max_ms) {
    const uint64_t sleep_ms = waiter_max_sleep_ms(handle, self, counters, waiter);
    if (waiter->slept) {
        stop_waiting_at_counter(handle, counters, waiter);
    }
    (void)poll(NULL, 0, (int)MIN(sleep_ms, max_ms));
}

/* Ask for a wake-up at the next release.
 * @param registered  gets the futex value to sleep on */
static void register_at_counter(struct counter *entry, struct waiter *waiter,
                                uint32_t *registered) {
    *registered = wait_register(entry, WAIT_SLEEPERS);

    const bool was_woken_here = waiter->woken && waiter->slept;
    waiter->futex_value = was_woken_here ? waiter->futex_value : *registered;
}

/* Return the key under which a waiter takes turns at its counter (fairness.h). */
static uint32_t turn_key(const slotshare *handle, const slotshare_counters *counters,
                         struct waiter *waiter, uint32_t binding_hash) {
    _Static_assert((int)FAIRNESS_PRIORITY >= (int)FAIRNESS_BINDINGS,
                   "the flag is above all hashes");
    const bool has_priority = waiter_has_priority(handle, counters, waiter, waiter->position);

    return binding_hash + (has_priority ? FAIRNESS_PRIORITY : 0);
}

/* Sleep until a release, until the next try is due, or for max_ms.
 * @param registered  from register_at_counter() */
static void sleep_at_counter(slotshare *handle, struct thread *self,
                             const slotshare_counters *counters, struct waiter *waiter,
                             struct counter *entry, uint32_t *registered, uint32_t binding_hash,
                             uint64_t max_ms) {
    const uint64_t sleep_ms = waiter_max_sleep_ms(handle, self, counters, waiter);

    self->pass.binding = turn_key(handle, counters, waiter, binding_hash);
    waiter->woken =
        wait_sleep(entry, registered, &self->pass, &waiter->turn, MIN(max_ms, sleep_ms));
    waiter->futex_value = *registered;
    waiter->slept = true;
}

/* Record how the wait of a thread has ended, and release what it has reserved. */
static void finish_wait(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                        struct waiter *waiter, int result) {
    /* If a pace has begun or ceased to be the obstacle during the wait, record the refusal again,
     * so that the thread remembers the last reason. */
    if (result == SLOTSHARE_FULL && self->full_pace.row != waiter->paced_by.row) {
        demand_record_refusal(handle, self, counters, waiter, waiter->position);
    }
    if (result == SLOTSHARE_OK) {
        wait_record_served(counter_entry_at(handle, counters, waiter->position), &self->pass);
    }
    waiter_stop_waiting(handle, self, counters, waiter);
}

COLD int waiter_wait(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                     struct waiter *waiter, slotshare_slot *out, int timeout_ms, int fd) {
    const uint64_t deadline = timeout_ms < 0 ? UINT64_MAX : clock_boot() + (uint64_t)timeout_ms;
    struct owner *owner = &handle->segment.owners[self->owner];
    const bool is_clustered = segment_is_clustered(&handle->segment);
    int result;

    waiter->position = waiter->refused;
    self->pass.owner = owner;
    const uint32_t binding_hash =
        waiter_round_robin_hash(handle, connection_names_binding(counters));

    /* relaxed: for the bridge, which counts waiters, for monitoring, and for a reaper */
    const uint64_t since = clock_boot();
    atomic_store_explicit(&owner->waits_since, since, memory_order_relaxed);

    for (;;) {
        struct counter *entry = counter_entry_at(handle, counters, waiter->position);
        atomic_store_explicit(&owner->waiting, counters->counter[waiter->position].index + 1,
                              memory_order_relaxed);

        /* Register before the try, so that no release between the try and the sleep is missed. */
        uint32_t registered;
        register_at_counter(entry, waiter, &registered);

        bool moved;
        result = waiter_try_acquire(handle, self, counters, waiter, out, &moved);

        const uint64_t left_ms = ms_until(deadline);
        if (result != SLOTSHARE_FULL || left_ms == 0 || wait_is_cancelled(handle, fd, since)) {
            break;
        }
        if (moved) {
            continue; /* check the other counter again before sleeping there */
        }
        if (waiter->paced_by.row != NULL) {
            sleep_for_pace(handle, self, counters, waiter, left_ms);
            continue;
        }

        if (counters->count > 1 && is_clustered) {
            demand_request_needed_shares(handle, counters, waiter, waiter->position);
        }
        sleep_at_counter(handle, self, counters, waiter, entry, &registered, binding_hash, left_ms);
    }

    atomic_store_explicit(&owner->waiting, NONE, memory_order_relaxed);
    finish_wait(handle, self, counters, waiter, result);
    return result;
}

uint32_t waiter_round_robin_hash(slotshare *handle, const char *identity) {
    /* An identity with a comma has a sender, which matters only if limits or paces depend on
     * senders. */
    if (strchr(identity, ',') != NULL && slotshare_uses_senders(handle) == 0) {
        return fairness_hash_binding(identity_split(identity).binding);
    }
    return fairness_hash_binding(identity);
}
