/* SPDX-License-Identifier: MIT */
/*
 * Wait until all counters of a connection admit it.
 *
 * A waiter sleeps at one counter, waiter.position, and holds no slots. When that counter admits
 * it but another one refuses, it moves to that one. Callers that need only one of the counters
 * could starve it in this way. So it begins a reservation after FUTILE_MOVES such moves, or at once
 * if it has priority or a claim. Until waiter.keeps_until, it can then keep its slots of the
 * earlier counters (kept_slots), or claim capacity of the rate limit that it has left (keeps_rate,
 * which is that position + 1).
 *
 * waiter_wait() is the loop of a thread. A queue (queue.c) calls the same steps from its own
 * loop.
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

/* Count a wake-up that was in vain, and begin a reservation if the waiter needs one.
 * @param has_claim  it has claimed capacity of the rate limit that it leaves */
static void begin_reservation_if_due(const slotshare *handle, const slotshare_counters *counters,
                                     struct waiter *waiter, bool has_claim) {
    if (waiter->slept) {
        waiter->futile_moves++;
    }
    waiter->has_lost = waiter->has_lost || waiter->futile_moves >= FUTILE_MOVES;
    if (waiter->keeps_until != 0) {
        return;
    }

    if (waiter->futile_moves >= FUTILE_MOVES || has_claim ||
        waiter_has_priority(handle, counters, waiter, waiter->refused)) {
        /* The time doubles with each earlier reservation that has run out. */
        waiter->keeps_until = clock_boot() + ((uint64_t)KEEP_MS << waiter->lapsed);
    }
}

/* Return whether a waiter that moves from a rate limit to a limit of connections should claim the
 * capacity of that rate limit meanwhile.
 * @param left_index  the index of the counter that it leaves */
static bool should_keep_rate_capacity(const slotshare *handle, const slotshare_counters *counters,
                                      const struct waiter *waiter, uint32_t left_index,
                                      bool has_claim) {
    if (waiter->keeps_until == 0 || waiter->position < count_connection_limits(counters)) {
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

/* Leave the counter that has capacity now for the one that has refused. */
static void move_to_refusing_counter(slotshare *handle, struct thread *self,
                                     const slotshare_counters *counters, struct waiter *waiter) {
    const struct segment *segment = &handle->segment;
    const uint32_t left_index = counters->counter[waiter->position].index;
    struct counter *entry = counter_entry_at(handle, counters, waiter->position);
    const enum priority_turn turn = priority_whose_turn(entry);
    const bool has_claim = waiter->claim->counter == entry && waiter->claim->word != 0;

    begin_reservation_if_due(handle, counters, waiter, has_claim);
    const bool keeps_rate =
        should_keep_rate_capacity(handle, counters, waiter, left_index, has_claim);
    if (has_claim && !keeps_rate) {
        rate_claim_withdraw(waiter->claim);
    }
    waiter->keeps_rate = keeps_rate ? waiter->position + 1 : 0;

    /* Its priority and its place in line apply only where it waits, so give them up here. */
    if (priority_load_state(entry) != 0) {
        priority_withdraw_waiter(entry,
                                 waiter_has_priority(handle, counters, waiter, waiter->position),
                                 fairness_count_priority_waiters(segment, left_index) > 0);
    }
    stop_waiting_at_counter(handle, counters, waiter);
    if (turn != priority_whose_turn(entry) && counter_may_admit(handle, entry)) {
        wait_wake_all_of_counter(segment, entry); /* the others were passed over for this caller */
    }

    waiter->position = waiter->refused;
    demand_record_refusal(handle, self, counters, waiter, waiter->position);
}

/* End a reservation whose time is up. If it has kept anything, the next one lasts twice as long. */
static void end_lapsed_reservation(struct waiter *waiter) {
    if (waiter->lapsed < DOUBLINGS_MAX && (waiter->kept_slots | waiter->keeps_rate) != 0) {
        waiter->lapsed++;
    }
    if (waiter->keeps_rate != 0) {
        rate_claim_withdraw(waiter->claim);
    }

    waiter->keeps_until = 0;
    waiter->keeps_rate = 0;
    waiter->futile_moves = 0;
}

/* Return whether the waiter keeps a slot of each counter before the one where it waits. */
static bool should_keep_earlier_slots(const slotshare *handle, const slotshare_counters *counters,
                                      const struct waiter *waiter) {
    if (waiter->keeps_until == 0 || waiter->paced_by.row != NULL) {
        return false;
    }
    if (waiter->position == 0 || waiter->position >= count_connection_limits(counters)) {
        return false;
    }
    return hold_and_wait_keeps_slots(&handle->segment, counters, waiter->position,
                                     waiter->acquired.count);
}

/* Decide what the waiter reserves from now on, and release the rest. */
static void update_slots_kept_by_waiter(slotshare *handle, struct thread *self,
                                        const slotshare_counters *counters, struct waiter *waiter) {
    if (waiter->keeps_until != 0 && ms_until(waiter->keeps_until) == 0) {
        end_lapsed_reservation(waiter);
    }

    if (waiter->keeps_rate != 0) {
        const uint32_t position = waiter->keeps_rate - 1;
        rate_claim_immediately(
            waiter->claim, counter_entry_at(handle, counters, position),
            rate_cost_of_message(handle, counters, position, waiter->recipients));
    }

    const bool keeps_slots = should_keep_earlier_slots(handle, counters, waiter);
    waiter->kept_slots = keeps_slots ? waiter->position : 0;
    release_acquired_slots(handle, self, &waiter->acquired, waiter->kept_slots);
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
    update_slots_kept_by_waiter(handle, self, counters, waiter);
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

COLD int waiter_wait(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                     struct waiter *waiter, slotshare_slot *out, int timeout_ms, int fd) {
    uint64_t deadline = timeout_ms < 0 ? UINT64_MAX : clock_boot() + (uint64_t)timeout_ms;
    struct owner *owner = &handle->segment.owners[self->owner];
    bool is_clustered = segment_is_clustered(&handle->segment);
    int result;

    waiter->position = waiter->refused;
    self->pass.owner = owner;
    const uint32_t binding = waiter_round_robin_hash(handle, connection_names_binding(counters));

    /* relaxed: for the bridge, which counts waiters, for monitoring, and for a reaper */
    const uint64_t since = clock_boot();
    atomic_store_explicit(&owner->waits_since, since, memory_order_relaxed);

    for (;;) {
        struct counter *entry = counter_entry_at(handle, counters, waiter->position);
        atomic_store_explicit(&owner->waiting, counters->counter[waiter->position].index + 1,
                              memory_order_relaxed);

        /* Register before the try, so that no release between the try and the sleep is missed. */
        uint32_t futex_value = wait_register(entry, WAIT_SLEEPERS);
        /* A waiter that a release has woken keeps the value from that wake-up, so that
         * wait_end_and_wake_next() notices any later release. */
        bool was_woken_here = waiter->woken && waiter->slept;
        waiter->futex_value = was_woken_here ? waiter->futex_value : futex_value;
        bool moved;
        result = waiter_try_acquire(handle, self, counters, waiter, out, &moved);

        uint64_t left_ms = ms_until(deadline);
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
        const uint64_t sleep_ms = waiter_max_sleep_ms(handle, self, counters, waiter);

        /* Sleep until a release, or until the next try is due. */
        self->pass.binding =
            binding + (waiter_has_priority(handle, counters, waiter, waiter->position)
                           ? FAIRNESS_PRIORITY
                           : 0);

        waiter->woken =
            wait_sleep(entry, &futex_value, &self->pass, &waiter->turn, MIN(left_ms, sleep_ms));
        waiter->futex_value = futex_value;
        waiter->slept = true;
    }

    atomic_store_explicit(&owner->waiting, NONE, memory_order_relaxed);

    /* If a pace has begun or ceased to be the obstacle during the wait, record the refusal again,
     * so that the thread remembers the last reason. */
    if (result == SLOTSHARE_FULL && self->full_pace.row != waiter->paced_by.row) {
        demand_record_refusal(handle, self, counters, waiter, waiter->position);
    }
    if (result == SLOTSHARE_OK) {
        wait_record_served(counter_entry_at(handle, counters, waiter->position), &self->pass);
    }
    waiter_stop_waiting(handle, self, counters, waiter);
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
