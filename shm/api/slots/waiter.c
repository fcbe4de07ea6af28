/* SPDX-License-Identifier: MIT */
#include "shm/api/slots/waiter.h"
#include "conf/base/sender.h"

#include <poll.h>

#include "base/macros.h"
#include "shm/api/slots/demand.h"
#include "shm/api/slots/hold_and_wait.h"
#include "shm/limits/recount.h"
#include "shm/wait/fairness.h"
#include "shm/wait/priority.h"
#include "shm/wait/wait.h"

enum {
    IN_VAIN = 2,    /* after so many wake-ups in vain, a waiter keeps the slots that it gets ... */
    KEEP_MS = 1000, /* ... for this time, ... */
    DOUBLINGS = 4,  /* ... which doubles so often if it was too short */
};

/* End the wait at this counter. */
static void stop_waiting_at_counter(slotshare *handle, const slotshare_counters *counters,
                                    struct waiter *waiter) {
    struct counter *entry = counter_entry_at(handle, counters, waiter->at);
    if (waiter->at <
        count_connection_limits(counters)) { /* no release wakes the waiters of a rate limit */
        wait_end_and_wake_next(&handle->segment, entry, waiter->seen,
                               counter_may_admit(handle, entry));
    }
    waiter->turn = (struct wait_turn){0};
    waiter->slept = false;
}

void waiter_stop_waiting(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                         struct waiter *waiter) {
    stop_waiting_at_counter(handle, counters, waiter);
    release_acquired_slots(handle, self, &waiter->acquired, 0);
    if (waiter->patient && counters->rates > 0) {
        rate_claim_withdraw(waiter->claim);
    }
    *waiter = (struct waiter){0};
}

/* Leave the counter that has capacity now for the one that has refused. */
static void move_to_refusing_counter(slotshare *handle, struct thread *self,
                                     const slotshare_counters *counters, struct waiter *waiter) {
    const struct segment *segment = &handle->segment;
    const uint32_t from = counters->counter[waiter->at].index;
    struct counter *entry = counter_entry_at(handle, counters, waiter->at);
    const enum priority_turn turn = priority_whose_turn(entry);
    const bool claims = waiter->claim->counter == entry && waiter->claim->word != 0;
    waiter->in_vain += waiter->slept;
    waiter->has_lost = waiter->has_lost || waiter->in_vain >= IN_VAIN;
    if (waiter->keeps_until == 0 &&
        (waiter->in_vain >= IN_VAIN || claims ||
         waiter_has_priority(handle, counters, waiter, waiter->refused))) {
        waiter->keeps_until = clock_boot() + ((uint64_t)KEEP_MS << waiter->lapsed);
    }
    const bool keeps_rate =
        waiter->keeps_until != 0 && waiter->at >= count_connection_limits(counters) &&
        waiter->refused < count_connection_limits(counters) &&
        classify_why_counter_is_full(handle, counters, waiter->refused, 1) != SHORT_CLOSED &&
        (claims ||
         should_keep_rate_while_waiting(segment, counters->counter[waiter->refused].index, from));
    if (claims && !keeps_rate) {
        rate_claim_withdraw(waiter->claim);
    }
    waiter->keeps_rate = keeps_rate ? waiter->at + 1 : 0;
    if (priority_load_state(entry) != 0) {
        priority_withdraw_waiter(entry, waiter_has_priority(handle, counters, waiter, waiter->at),
                                 fairness_count_priority_waiters(segment, from) > 0);
    }
    stop_waiting_at_counter(handle, counters, waiter);
    if (turn != priority_whose_turn(entry) && counter_may_admit(handle, entry)) {
        wait_wake_all_of_counter(segment, entry); /* the others were passed over for this caller */
    }
    waiter->at = waiter->refused;
    record_refusal(handle, self, counters, waiter, waiter->at);
}

/* Decide what the waiter reserves from now on, and release the rest. */
static void update_slots_kept_by_waiter(slotshare *handle, struct thread *self,
                                        const slotshare_counters *counters, struct waiter *waiter) {
    if (waiter->keeps_until != 0 && ms_until(waiter->keeps_until) == 0) {
        waiter->lapsed += waiter->lapsed < DOUBLINGS && (waiter->keeps | waiter->keeps_rate) != 0;
        if (waiter->keeps_rate != 0) {
            rate_claim_withdraw(waiter->claim);
        }
        waiter->keeps_until = 0;
        waiter->keeps_rate = 0;
        waiter->in_vain = 0;
    }
    if (waiter->keeps_rate != 0) {
        const uint32_t rate = waiter->keeps_rate - 1;
        rate_claim_immediately(waiter->claim, counter_entry_at(handle, counters, rate),
                               rate_cost_of_message(handle, counters, rate, waiter->recipients));
    }
    const bool keeps = waiter->keeps_until != 0 && waiter->paced_by.row == NULL && waiter->at > 0 &&
                       waiter->at < count_connection_limits(counters) &&
                       should_keep_slot_while_waiting(&handle->segment, counters, waiter->at,
                                                      waiter->acquired.count);
    waiter->keeps = keeps ? waiter->at : 0;
    release_acquired_slots(handle, self, &waiter->acquired, waiter->keeps);
}

int waiter_try_acquire(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                       struct waiter *waiter, slotshare_slot *out, bool *moved) {
    *moved = false;
    int result = try_acquire_all(handle, self, counters, waiter, out);
    if (result != SLOTSHARE_FULL) {
        return result;
    }
    *moved = waiter->refused != waiter->at;
    if (*moved) {
        move_to_refusing_counter(handle, self, counters, waiter);
    }
    update_slots_kept_by_waiter(handle, self, counters, waiter);
    return result;
}

uint64_t waiter_max_sleep_ms(const slotshare *handle, const struct thread *self,
                             const slotshare_counters *counters, const struct waiter *waiter) {
    uint64_t comes = REAP_EVERY_MS;
    if (waiter->paced_by.row != NULL) {
        comes = paces_wait_ms(&waiter->paced_by, waiter->use);
    } else if (waiter->at >= count_connection_limits(counters)) {
        comes = ms_until_waiter_admitted(handle, self, counters, waiter, waiter->at);
    }
    return comes == 0 ? 1 : MIN(comes, REAP_EVERY_MS);
}

/* Do not wait long in a segment that others want to replace. */
static bool wait_is_cancelled(const slotshare *handle, int fd, uint64_t since) {
    enum { END_MS = 2000 };
    struct pollfd cancel = {.fd = fd, .events = POLLIN | POLLRDHUP};
    return fd >= 0 && (poll(&cancel, 1, 0) > 0 || (segment_awaits_replacement(&handle->segment) &&
                                                   clock_boot() - since >= END_MS));
}

/* Sleep outside the counter's line, so that a released slot wakes a caller that can use it. */
static void sleep_for_pace(slotshare *handle, const struct thread *self,
                           const slotshare_counters *counters, struct waiter *waiter,
                           uint64_t most_ms) {
    const uint64_t ms = waiter_max_sleep_ms(handle, self, counters, waiter);
    if (waiter->slept) {
        stop_waiting_at_counter(handle, counters, waiter);
    }
    (void)poll(NULL, 0, (int)MIN(ms, most_ms));
}

COLD int waiter_wait(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                     struct waiter *waiter, slotshare_slot *out, int timeout_ms, int fd) {
    uint64_t deadline = timeout_ms < 0 ? UINT64_MAX : clock_boot() + (uint64_t)timeout_ms;
    struct owner *owner = &handle->segment.owners[self->owner];
    bool clustered = segment_is_clustered(&handle->segment);
    int result;
    waiter->at = waiter->refused;
    self->pass.owner = owner;
    const uint32_t binding = waiter_round_robin_hash(handle, packed_binding_name(counters));
    /* relaxed: for the bridge, which counts waiters, for monitoring, and for a reaper */
    const uint64_t since = clock_boot();
    atomic_store_explicit(&owner->waits_since, since, memory_order_relaxed);
    for (;;) {
        struct counter *entry = counter_entry_at(handle, counters, waiter->at);
        atomic_store_explicit(&owner->waiting, counters->counter[waiter->at].index + 1,
                              memory_order_relaxed);
        uint32_t value = wait_register(entry, WAIT_SLEEPERS);
        bool woken = waiter->woken && waiter->slept; /* at this counter */
        waiter->seen = woken ? waiter->seen : value;
        bool moved;
        result = waiter_try_acquire(handle, self, counters, waiter, out, &moved);
        uint64_t left = ms_until(deadline);
        if (result != SLOTSHARE_FULL || left == 0 || wait_is_cancelled(handle, fd, since)) {
            break;
        }
        if (moved) {
            continue; /* check the other counter again before sleeping there */
        }
        if (waiter->paced_by.row != NULL) {
            sleep_for_pace(handle, self, counters, waiter, left);
            continue;
        }
        if (counters->count > 1 && clustered) {
            request_needed_shares(handle, counters, waiter, waiter->at);
        }
        const uint64_t pause = waiter_max_sleep_ms(handle, self, counters, waiter);
        self->pass.binding =
            binding +
            (waiter_has_priority(handle, counters, waiter, waiter->at) ? FAIRNESS_PRIORITY : 0);
        waiter->woken =
            wait_sleep(entry, &value, &self->pass, &waiter->turn, left < pause ? left : pause);
        waiter->seen = value;
        waiter->slept = true;
    }
    atomic_store_explicit(&owner->waiting, NONE, memory_order_relaxed);
    if (result == SLOTSHARE_FULL && self->full_pace.row != waiter->paced_by.row) {
        record_refusal(handle, self, counters, waiter, waiter->at);
    }
    if (result == SLOTSHARE_OK) {
        wait_record_served(counter_entry_at(handle, counters, waiter->at), &self->pass);
    }
    waiter_stop_waiting(handle, self, counters, waiter);
    return result;
}

uint32_t waiter_round_robin_hash(slotshare *handle, const char *identity) {
    if (strchr(identity, ',') != NULL && slotshare_uses_senders(handle) == 0) {
        return fairness_hash_binding(identity_split(identity).binding);
    }
    return fairness_hash_binding(identity);
}
