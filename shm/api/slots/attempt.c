/* SPDX-License-Identifier: MIT */
#include "shm/api/slots/attempt.h"

#include "shm/api/pacing.h"
#include "shm/api/reload.h"
#include "shm/api/slots/demand.h"
#include "shm/limits/caps.h"
#include "shm/limits/recount.h"
#include "shm/table/counter.h"
#include "shm/table/rate_window.h"
#include "shm/table/throttle.h"
#include "shm/wait/fairness.h"
#include "shm/wait/priority.h"
#include "shm/wait/wait.h"

uint32_t find_priority_counters(const slotshare *handle, const slotshare_counters *counters) {
    uint32_t first = 0;
    for (uint32_t i = 0; i < counters->count; i++) {
        const uint32_t index = counters->counter[i].index;
        first |=
            (uint32_t)priority_lists_binding(&handle->segment, index, packed_binding_name(counters))
            << i;
    }
    return first;
}

bool waiter_has_priority(const slotshare *handle, const slotshare_counters *counters,
                         struct waiter *waiter, uint32_t at) {
    if (!waiter->knows_first) {
        waiter->first = find_priority_counters(handle, counters);
        waiter->knows_first = true;
    }
    return (waiter->first >> at & 1) != 0;
}

/* Must the caller leave counter number `at` to priority callers, or to the others? If it was
 * woken for a slot, it passes that on. */
static bool must_yield_to_priority(const slotshare *handle, const slotshare_counters *counters,
                                   struct waiter *waiter, uint32_t at) {
    struct counter *entry = counter_entry_at(handle, counters, at);
    if (priority_load_state(entry) == 0 || at < waiter->acquired.count ||
        !priority_must_yield(priority_whose_turn(entry),
                             waiter_has_priority(handle, counters, waiter, at))) {
        return false;
    }
    if (waiter->woken && at == waiter->at && at < count_connection_limits(counters) &&
        wait_free_slot_is_claimed(entry)) {
        wait_end_and_wake_next(&handle->segment, entry, waiter->seen,
                               counter_may_admit(handle, entry));
    }
    waiter->woken = false;
    return true;
}

/* Note that a caller has its slots. If that ends the turn of its kind, wake the next waiter. */
static void record_caller_served(const slotshare *handle, const slotshare_counters *counters,
                                 struct waiter *waiter) {
    for (uint32_t i = 0; i < counters->count; i++) {
        struct counter *entry = counter_entry_at(handle, counters, i);
        if (waiter->claim->counter == entry &&
            waiter->claim->count <= rate_cost_of_message(handle, counters, i, waiter->recipients)) {
            rate_claim_end(waiter->claim);
        }
        if (priority_load_state(entry) == 0) {
            continue;
        }
        const enum priority_turn turn = priority_whose_turn(entry);
        const bool listed = waiter_has_priority(handle, counters, waiter, i);
        priority_note_served(entry, listed,
                             listed && fairness_count_priority_waiters(
                                           &handle->segment, counters->counter[i].index) > 0);
        if (turn != priority_whose_turn(entry) && counter_may_admit(handle, entry)) {
            wait_wake_one(&handle->segment, entry);
        }
    }
}

/* Is the free slot of this counter claimed for another caller? A limit that is only observed has no
 * waiters, so an old claim does not matter there. */
static bool free_slot_is_reserved_for_other(const slotshare *handle, struct thread *self,
                                            const struct waiter *waiter, struct counter *entry) {
    /* relaxed: affects only the order of callers, not how many slots they acquire */
    return !waiter->woken && wait_free_slot_is_claimed(entry) &&
           !(atomic_load_explicit(&entry->cap, memory_order_relaxed) & CAP_OBSERVE) &&
           (waiter->patient || !counter_may_admit(handle, entry) ||
            !wait_may_bypass_waiters(entry, &self->pass));
}

static int check_each_limit(const slotshare *handle, const struct thread *self,
                            const slotshare_counters *counters, struct waiter *waiter) {
    for (uint32_t i = 0; i < counters->count; i++) {
        if (!counter_admits_now(handle, self, counters, i, waiter->recipients)) {
            waiter->refused = i;
            return SLOTSHARE_FULL;
        }
    }
    return SLOTSHARE_OK;
}

/* Try under the limits that are in the segment. */
static int try_acquire_under_current_limits(slotshare *handle, struct thread *self,
                                            const slotshare_counters *counters,
                                            struct waiter *waiter, slotshare_slot *out) {
    int result = result_code_for_stale_counters(handle, counters);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    for (uint32_t i = 0; i < counters->count; i++) {
        if (must_yield_to_priority(handle, counters, waiter, i) ||
            (i < count_connection_limits(counters)
                 ? i >= waiter->acquired.count &&
                       free_slot_is_reserved_for_other(handle, self, waiter,
                                                       counter_entry_at(handle, counters, i))
                 : ms_to_yield_to_large_message(handle, self, counters, waiter, i) > 0)) {
            waiter->refused = i;
            return SLOTSHARE_FULL;
        }
    }
    if (waiter->only_checks) {
        return check_each_limit(handle, self, counters, waiter);
    }
    if (!ensure_free_slot_records(handle, self,
                                  count_connection_limits(counters) - waiter->acquired.count)) {
        return SLOTSHARE_ESLOTS;
    }
    result = acquire_slot_of_each_counter(handle, self, counters, waiter, out);
    return result == SLOTSHARE_FULL && reap_dead_if_due(handle)
               ? acquire_slot_of_each_counter(handle, self, counters, waiter, out)
               : result;
}

static bool limit_is_closed(const slotshare *handle, const slotshare_counters *counters,
                            uint32_t at, uint32_t recipients) {
    const struct counter *entry = counter_entry_at(handle, counters, at);
    /* relaxed: only avoids the search in the rule sets */
    const uint64_t cap = atomic_load_explicit(&entry->cap, memory_order_relaxed);
    return counter_enforced_share(entry, cap) <
               rate_cost_of_message(handle, counters, at, recipients) &&
           classify_why_counter_is_full(handle, counters, at, recipients) == SHORT_CLOSED;
}

/* Return how long a rate limit holds the caller back. A share that is free comes at once. */
static uint64_t expected_rate_delay(const slotshare *handle, const struct thread *self,
                                    const slotshare_counters *counters, const struct waiter *waiter,
                                    uint32_t at) {
    const uint64_t pause = ms_until_waiter_admitted(handle, self, counters, waiter, at);
    return pause > REAP_EVERY_MS && segment_is_clustered(&handle->segment) &&
                   classify_why_counter_is_full(handle, counters, at, waiter->recipients) ==
                       SHORT_OF_SHARE
               ? 1
               : pause;
}

/* After a refusal, return the counter that really holds the caller back. That is a closed limit;
 * else the one where it waits, while that has no capacity; else the rate limit that is exhausted
 * for the longest time; else the lowest limit that is full. Only if all have capacity is it the one
 * where other callers come first. */
static uint32_t find_blocking_counter(const slotshare *handle, struct thread *self,
                                      const slotshare_counters *counters,
                                      const struct waiter *waiter) {
    uint32_t found = counters->count;
    uint64_t longest = 0;
    if (counters->rates > 0) {
        refresh_cached_boot_time(self, clock_tick());
    }
    for (uint32_t i = waiter->acquired.count; i < counters->count; i++) {
        if (limit_is_closed(handle, counters, i, waiter->recipients)) {
            return i;
        }
    }
    if (waiter->slept && waiter->at >= waiter->acquired.count &&
        !counter_admits_now(handle, self, counters, waiter->at, waiter->recipients)) {
        return waiter->at;
    }
    for (uint32_t i = count_connection_limits(counters); i < counters->count; i++) {
        const uint64_t pause = expected_rate_delay(handle, self, counters, waiter, i);
        found = pause > longest ? i : found;
        longest = pause > longest ? pause : longest;
    }
    for (uint32_t i = waiter->acquired.count;
         found == counters->count && i < count_connection_limits(counters); i++) {
        found = counter_admits_now(handle, self, counters, i, waiter->recipients) ? found : i;
    }
    return found < counters->count ? found : waiter->refused;
}

/* A message that is too large for now has no priority over those that fit. */
void waiter_register_priority(const slotshare *handle, const struct thread *self,
                              const slotshare_counters *counters, uint32_t at, uint32_t recipients,
                              bool listed) {
    if (at < count_connection_limits(counters) || recipients <= 1 ||
        counter_admits_now(handle, self, counters, at, recipients) ||
        !counter_admits_now(handle, self, counters, at, 1)) {
        priority_note_refused(counter_entry_at(handle, counters, at), listed);
    } else {
        priority_withdraw_waiter(counter_entry_at(handle, counters, at), listed, false);
    }
}

/* A caller that only tries does not come back to withdraw its priority. So it has none while
 * another limit is full at which it has no priority either. */
static bool is_blocked_by_other_limit(const slotshare *handle, const struct thread *self,
                                      const slotshare_counters *counters, struct waiter *waiter) {
    for (uint32_t i = 0; !waiter->patient && i < counters->count; i++) {
        if (i != waiter->refused && !waiter_has_priority(handle, counters, waiter, i) &&
            !counter_admits_now(handle, self, counters, i, waiter->recipients)) {
            return true;
        }
    }
    return false;
}

/* Return a number that changes when a connection of this node is replaced in a limit that has no
 * slot for the caller. 0: there is no such limit. */
static uint64_t count_acquires_at_full_limits(const slotshare *handle, const struct thread *self,
                                              const slotshare_counters *counters) {
    uint64_t sum = 0;
    for (uint32_t i = 0; i < count_connection_limits(counters); i++) {
        const struct counter *entry = counter_entry_at(handle, counters, i);
        if (!counter_admits_now(handle, self, counters, i, 1) &&
            counter_in_use(&handle->segment, entry) > 0) {
            /* relaxed: affects only the order of callers */
            sum += 1 + atomic_load_explicit(&entry->takes, memory_order_relaxed);
        }
    }
    return sum;
}

/* Follow a large message that a rate limit has refused. A thread that only tries can do so for
 * many messages in turn, and follows the largest one. */
static void track_refused_large_message(const slotshare *handle, const struct thread *self,
                                        const slotshare_counters *counters,
                                        const struct waiter *waiter) {
    const uint32_t at = waiter->refused;
    const uint32_t weight = rate_cost_of_message(handle, counters, at, waiter->recipients);
    struct rate_claim *claim = waiter->claim;
    struct counter *entry = counter_entry_at(handle, counters, at);
    const bool follows_other = !waiter->patient && claim->counter != NULL &&
                               self->known < claim->expires &&
                               (!rate_claim_covers_counter(claim, entry) || claim->count > weight);
    if (weight <= 1 || follows_other || limit_is_closed(handle, counters, at, waiter->recipients)) {
        return;
    }
    const uint64_t pause = ms_until_rate_admits(handle, self, counters, at, waiter->recipients);
    rate_claim_on_refusal(claim, entry, weight, pause,
                          rate_window_ms(&handle->segment, counters->counter[at].index),
                          count_acquires_at_full_limits(handle, self, counters));
    /* Its other rate limits must have capacity at the same moment, which takes up to their window.
     */
    for (uint32_t i = count_connection_limits(counters); i < counters->count; i++) {
        if (i != at && rate_cost_of_message(handle, counters, i, weight) > 1 &&
            pause <= rate_window_ms(&handle->segment, counters->counter[i].index) + RATE_CLAIM_MS) {
            rate_claim_on_further_counter(claim, counter_entry_at(handle, counters, i));
        }
    }
}

/* Choose the counter that has refused the caller, and tell the other callers what it waits for. */
static void record_blocking_counter(const slotshare *handle, struct thread *self,
                                    const slotshare_counters *counters, struct waiter *waiter) {
    for (uint32_t i = 0; i < counters->count; i++) {
        const uint32_t weight = rate_cost_of_message(handle, counters, i, waiter->recipients);
        if (weight > 1) {
            throttle_raise_to_fit_message(&handle->segment, counters->counter[i].index, weight);
        }
        (void)throttle_note_open_connections(&handle->segment, counters->counter[i].index);
        caps_apply_throttle(&handle->segment, counters->counter[i].index);
    }
    if (counters->count > 1) {
        waiter->refused = find_blocking_counter(handle, self, counters, waiter);
    }
    track_refused_large_message(handle, self, counters, waiter);
    record_waiting_message_size(handle, counters, waiter);
    const bool listed = waiter_has_priority(handle, counters, waiter, waiter->refused);
    if (listed ? !is_blocked_by_other_limit(handle, self, counters, waiter)
               : priority_load_state(counter_entry_at(handle, counters, waiter->refused)) != 0) {
        waiter_register_priority(handle, self, counters, waiter->refused, waiter->recipients,
                                 listed);
    }
}

struct pace_hold find_pace_of_names(const slotshare *handle, struct thread *self,
                                    const struct slotshare_connection *connection, uint64_t key,
                                    struct ruleset_match *match) {
    const uint64_t generation = streams_generation(&handle->segment);
    if (!pacing_knows_stream(&handle->segment, connection)) {
        self->unpaced[key % FOUND] = key + generation;
        return (struct pace_hold){0};
    }
    return pacing_find(&handle->segment, connection, match);
}

/* Find the pace of a connection. A caller can acquire the counters of one connection in several
 * parts, and then the part with the pace's own counter takes the turn.
 * @param at  gets the number of that counter; counters->count: it counts messages only */
COLD static struct pace_hold find_pace(const slotshare *handle, struct thread *self,
                                       const slotshare_counters *counters, uint32_t *at) {
    char text[SLOTSHARE_NAMES_MAX + 3];
    struct ruleset_match match;
    uint32_t index = UINT32_MAX;
    uint32_t generation;
    const struct slotshare_connection connection = unpack_connection_names(counters, text);
    const struct pace_hold pace =
        find_pace_of_names(handle, self, &connection, counters->key, &match);
    if (pace.row == NULL || result_code_for_stale_counters(handle, counters) != SLOTSHARE_OK) {
        return (struct pace_hold){0};
    }

    (void)counter_find(&handle->segment, match.counter, match.length, &index, &generation);
    *at = 0;
    while (*at < counters->count && counters->counter[*at].index != index) {
        ++*at;
    }
    return *at < counters->count || conf_counts_messages(match.option) ? pace
                                                                       : (struct pace_hold){0};
}

/* The caller claims no priority at the pace's counter, where that would hold up other streams. */
COLD static int refuse_by_pace(const slotshare_counters *counters, struct waiter *waiter,
                               struct pace_hold pace, uint32_t at) {
    waiter->paced_by = pace;
    waiter->woken = false;
    waiter->refused = at < counters->count ? at : 0;
    paces_note_waiter(&pace, waiter->use);
    return SLOTSHARE_FULL;
}

int try_acquire_all(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                    struct waiter *waiter, slotshare_slot *out) {
    const uint64_t tick = clock_tick();
    int result;
    if (tick != self->session_tick) {
        refresh_cached_boot_time(self, tick); /* this host may have regained its whole reserve */
    }

    struct pace_hold pace = {0};
    uint32_t paced_at = 0;
    waiter->paced_by.row = NULL;
    if (waiter->use != PACE_NOTHING && may_be_paced(handle, self, counters)) {
        pace = find_pace(handle, self, counters, &paced_at);
    }
    if (pace.row != NULL && paces_wait_ms(&pace, waiter->use) > 0) {
        return refuse_by_pace(counters, waiter, pace, paced_at);
    }

    do {
        waiter->refused = 0;
        result = try_acquire_under_current_limits(handle, self, counters, waiter, out);
        /* Remove overrides that have ended. */
    } while (result == SLOTSHARE_FULL && segment_has_expired_override(&handle->segment) &&
             reload_remove_expired_overrides(handle));
    if (result == SLOTSHARE_FULL) {
        record_blocking_counter(handle, self, counters, waiter);
    } else if (result == SLOTSHARE_OK && !waiter->only_checks) {
        if (pace.row != NULL) {
            paces_take_turn(&pace, waiter->use);
        }
        record_caller_served(handle, counters, waiter);
    }
    /* If limits were replaced during the try, the refusal is not valid. */
    if (result == SLOTSHARE_FULL && !limits_are_current(handle, counters)) {
        result = result_code_for_stale_counters(handle, counters);
    }
    if (result != SLOTSHARE_OK && result != SLOTSHARE_FULL) {
        release_acquired_slots(handle, self, &waiter->acquired, 0);
    }
    return result == SLOTSHARE_OK && !limits_are_current(handle, counters)
               ? undo_stale_acquire(handle, *out)
               : result;
}
