/* SPDX-License-Identifier: MIT */
/*
 * One attempt to acquire the slots of a connection, with fairness among callers.
 * try_acquire_all(), at the end of this file, takes these steps:
 *
 * 1. It refuses the caller if a pace holds its mail, and its turn has not come (paces.h).
 * 2. It yields to callers that come first: those with priority (priority.h), a waiter for which
 *    a free slot is claimed (wait.h), and a large message that has claimed capacity
 *    (rate_claim.h).
 * 3. It acquires all counters or none (all_or_nothing.h).
 * 4. After a refusal, it finds the counter that is to blame, and registers the caller there.
 *
 * A `position` is the place of a counter in the connection's slotshare_counters. Every caller
 * has a struct waiter, even one that does not wait. The steps write these fields of it:
 *
 *   step  paced_by   refused                         woken                      acquired
 *   1     the pace   the pace's counter, or else 0   cleared by a refusal
 *   2                the counter where it yields     cleared if for priority
 *   3                the counter that is full                                   its slots
 *   4                the counter to blame
 */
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

/* ---- callers that come first ---- */

uint32_t find_priority_counters(const slotshare *handle, const slotshare_counters *counters) {
    uint32_t positions = 0;
    for (uint32_t i = 0; i < counters->count; i++) {
        const uint32_t index = counters->counter[i].index;
        const bool is_listed =
            priority_lists_binding(&handle->segment, index, connection_names_binding(counters));
        positions |= (uint32_t)is_listed << i;
    }
    return positions;
}

bool waiter_has_priority(const slotshare *handle, const slotshare_counters *counters,
                         struct waiter *waiter, uint32_t position) {
    if (!waiter->knows_priority) {
        waiter->priority = find_priority_counters(handle, counters);
        waiter->knows_priority = true;
    }
    return (waiter->priority >> position & 1) != 0;
}

/* Leave the counter at `position` to priority callers, or to the others, if it is their turn. If
 * this caller was woken for a slot there, it passes that slot on.
 * @return true: the caller has yielded, and must not acquire */
static bool yield_to_priority(const slotshare *handle, const slotshare_counters *counters,
                              struct waiter *waiter, uint32_t position) {
    struct counter *entry = counter_entry_at(handle, counters, position);
    if (priority_load_state(entry) == 0 || position < waiter->acquired.count) {
        return false;
    }
    if (!priority_must_yield(priority_whose_turn(entry),
                             waiter_has_priority(handle, counters, waiter, position))) {
        return false;
    }

    const bool was_woken_here = waiter->woken && position == waiter->position &&
                                position < count_connection_limits(counters);
    if (was_woken_here && wait_free_slot_is_claimed(entry)) {
        wait_end_and_wake_next(&handle->segment, entry, waiter->futex_value,
                               counter_may_admit(handle, entry));
    }
    waiter->woken = false;
    return true;
}

/* Note that a caller has its slots. That ends the claim of its message, and advances the
 * priority of each counter. If the turn passes between priority callers and the others, wake the
 * next waiter. */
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
        const bool more_are_waiting =
            listed &&
            fairness_count_priority_waiters(&handle->segment, counters->counter[i].index) > 0;
        priority_note_served(entry, listed, more_are_waiting);
        if (turn != priority_whose_turn(entry) && counter_may_admit(handle, entry)) {
            wait_wake_one(&handle->segment, entry);
        }
    }
}

/* Leave the free slot of this counter alone if it is claimed for another caller.
 * @return true: this caller has yielded, and must not acquire */
static bool yield_claimed_slot(const slotshare *handle, struct thread *self,
                               const struct waiter *waiter, struct counter *entry) {
    if (waiter->woken || !wait_free_slot_is_claimed(entry)) {
        return false; /* it is claimed for this caller, or for none */
    }

    /* relaxed: affects only the order of callers, not how many slots they acquire */
    if ((atomic_load_explicit(&entry->cap, memory_order_relaxed) & CAP_OBSERVE) != 0) {
        return false; /* an observed limit has no waiters */
    }
    if (waiter->will_wait || !counter_may_admit(handle, entry)) {
        return true;
    }

    /* A caller that does not wait has one chance in each round to take such a slot (wait.h). This
     * call uses that chance up. */
    return !wait_may_bypass_waiters(entry, &self->pass);
}

/* Let another caller go first at the counter at `position`, if one is entitled to.
 * @return true: this caller has yielded, and must not acquire */
static bool yield_to_other_caller(const slotshare *handle, struct thread *self,
                                  const slotshare_counters *counters, struct waiter *waiter,
                                  uint32_t position) {
    if (yield_to_priority(handle, counters, waiter, position)) {
        return true;
    }
    if (position >= count_connection_limits(counters)) {
        return ms_to_yield_to_large_message(handle, self, counters, waiter, position) > 0;
    }
    if (position < waiter->acquired.count) {
        return false; /* it has this slot already */
    }

    struct counter *entry = counter_entry_at(handle, counters, position);
    return yield_claimed_slot(handle, self, waiter, entry);
}

/* ---- trying ---- */

/* Check each limit as an acquire would, but take nothing. */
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
        if (yield_to_other_caller(handle, self, counters, waiter, i)) {
            waiter->refused = i;
            return SLOTSHARE_FULL;
        }
    }
    if (waiter->only_checks) {
        return check_each_limit(handle, self, counters, waiter);
    }

    const uint32_t slots_needed = count_connection_limits(counters) - waiter->acquired.count;
    if (!ensure_free_slot_records(handle, self, slots_needed)) {
        return SLOTSHARE_ESLOTS;
    }

    result = acquire_slot_of_each_counter(handle, self, counters, waiter, out);
    if (result == SLOTSHARE_FULL && reap_dead_if_due(handle)) {
        result = acquire_slot_of_each_counter(handle, self, counters, waiter, out);
    }
    return result;
}

/* ---- after a refusal ---- */

/* Return whether the limit must rise before it can admit the caller at all. */
static bool limit_is_closed(const slotshare *handle, const slotshare_counters *counters,
                            uint32_t position, uint32_t recipients) {
    const struct counter *entry = counter_entry_at(handle, counters, position);
    /* relaxed: only avoids the search in the rule sets */
    const uint64_t cap = atomic_load_explicit(&entry->cap, memory_order_relaxed);
    return counter_enforced_share(entry, cap) <
               rate_cost_of_message(handle, counters, position, recipients) &&
           demand_classify_shortage(handle, counters, position, recipients) == SHORT_CLOSED;
}

/* Return for how many ms a rate limit holds the caller back. If the cluster has capacity, a larger
 * share comes at once. */
static uint64_t expected_rate_delay(const slotshare *handle, const struct thread *self,
                                    const slotshare_counters *counters, const struct waiter *waiter,
                                    uint32_t position) {
    const uint64_t delay_ms = ms_until_waiter_admitted(handle, self, counters, waiter, position);
    if (delay_ms <= REAP_EVERY_MS || !segment_is_clustered(&handle->segment)) {
        return delay_ms;
    }

    const enum shortage shortage =
        demand_classify_shortage(handle, counters, position, waiter->recipients);
    enum { SHORTEST_DELAY_MS = 1 };
    return shortage == SHORT_OF_SHARE ? SHORTEST_DELAY_MS : delay_ms;
}

/* After a refusal, return the position of the counter that really holds the caller back. The steps
 * below are in the order of preference. */
static uint32_t find_blocking_counter(const slotshare *handle, struct thread *self,
                                      const slotshare_counters *counters,
                                      const struct waiter *waiter) {
    uint32_t found = counters->count; /* none yet */
    if (counters->rates > 0) {
        refresh_cached_boot_time(self, clock_tick());
    }

    /* A limit that is closed. */
    for (uint32_t i = waiter->acquired.count; i < counters->count; i++) {
        if (limit_is_closed(handle, counters, i, waiter->recipients)) {
            return i;
        }
    }

    /* The counter where it waits, as long as that has no capacity. */
    if (waiter->slept && waiter->position >= waiter->acquired.count &&
        !counter_admits_now(handle, self, counters, waiter->position, waiter->recipients)) {
        return waiter->position;
    }

    /* The rate limit that is exhausted for the longest time. */
    uint64_t longest_ms = 0;
    for (uint32_t i = count_connection_limits(counters); i < counters->count; i++) {
        const uint64_t delay_ms = expected_rate_delay(handle, self, counters, waiter, i);
        if (delay_ms > longest_ms) {
            found = i;
            longest_ms = delay_ms;
        }
    }

    /* If no rate limit delays it, the first limit of connections that is full. */
    for (uint32_t i = waiter->acquired.count;
         found == counters->count && i < count_connection_limits(counters); i++) {
        if (!counter_admits_now(handle, self, counters, i, waiter->recipients)) {
            found = i;
        }
    }

    /* If all have capacity, it is the one where other callers come first. */
    return found < counters->count ? found : waiter->refused;
}

/* Return whether a rate limit refuses this message, but would admit one with a single recipient. */
static bool message_is_too_large_for_now(const slotshare *handle, const struct thread *self,
                                         const slotshare_counters *counters, uint32_t position,
                                         uint32_t recipients) {
    if (position < count_connection_limits(counters) || recipients <= 1) {
        return false;
    }
    return !counter_admits_now(handle, self, counters, position, recipients) &&
           counter_admits_now(handle, self, counters, position, /* recipients = */ 1);
}

/* A message that is too large for now has no priority over those that fit. */
void waiter_register_priority(const slotshare *handle, const struct thread *self,
                              const slotshare_counters *counters, uint32_t position,
                              uint32_t recipients, bool listed) {
    if (message_is_too_large_for_now(handle, self, counters, position, recipients)) {
        priority_withdraw_waiter(counter_entry_at(handle, counters, position), listed,
                                 /* more_are_waiting = */ false);
    } else {
        priority_note_refused(counter_entry_at(handle, counters, position), listed);
    }
}

/* Return whether a caller that does not wait is also refused by another limit, at which it has
 * no priority. It then gets no priority at all, because it never comes back to withdraw that. */
static bool is_blocked_by_other_limit(const slotshare *handle, const struct thread *self,
                                      const slotshare_counters *counters, struct waiter *waiter) {
    for (uint32_t i = 0; !waiter->will_wait && i < counters->count; i++) {
        if (i != waiter->refused && !waiter_has_priority(handle, counters, waiter, i) &&
            !counter_admits_now(handle, self, counters, i, waiter->recipients)) {
            return true;
        }
    }
    return false;
}

/* Return a number that changes when a connection of this node is replaced in a limit that has no
 * slot for the caller. 0: there is no such limit. See rate_claim_on_refusal(). */
static uint64_t count_acquires_at_full_limits(const slotshare *handle, const struct thread *self,
                                              const slotshare_counters *counters) {
    uint64_t sum = 0;
    for (uint32_t i = 0; i < count_connection_limits(counters); i++) {
        const struct counter *entry = counter_entry_at(handle, counters, i);
        if (!counter_admits_now(handle, self, counters, i, /* recipients = */ 1) &&
            counter_in_use(&handle->segment, entry) > 0) {
            /* The 1 keeps the sum from being 0. relaxed: affects only the order of callers */
            sum += 1 + atomic_load_explicit(&entry->takes, memory_order_relaxed);
        }
    }
    return sum;
}

/* Return whether the thread's claim must stay with another message. A thread that does not wait
 * can be refused for many messages in turn, but has only one claim. That passes to the present
 * message only if this is at least as large, and is refused by one of the same limits. */
static bool tracks_other_message(const struct thread *self, const struct waiter *waiter,
                                 const struct rate_claim *claim, const struct counter *entry,
                                 uint32_t cost) {
    if (waiter->will_wait || claim->counter == NULL || self->known >= claim->expires) {
        return false;
    }
    return !rate_claim_covers_counter(claim, entry) || claim->count > cost;
}

/* Keep track of a large message that a rate limit has refused, so that it can claim capacity
 * (rate_claim.h). */
static void track_refused_large_message(const slotshare *handle, const struct thread *self,
                                        const slotshare_counters *counters,
                                        const struct waiter *waiter) {
    const uint32_t position = waiter->refused;
    const uint32_t cost = rate_cost_of_message(handle, counters, position, waiter->recipients);
    struct rate_claim *claim = waiter->claim;
    struct counter *entry = counter_entry_at(handle, counters, position);
    if (tracks_other_message(self, waiter, claim, entry, cost) || cost <= 1) {
        return;
    }
    if (limit_is_closed(handle, counters, position, waiter->recipients)) {
        return;
    }

    const uint64_t wait_ms =
        ms_until_rate_admits(handle, self, counters, position, waiter->recipients);
    rate_claim_on_refusal(claim, entry, cost, wait_ms,
                          rate_window_ms(&handle->segment, counters->counter[position].index),
                          count_acquires_at_full_limits(handle, self, counters));

    /* Its other limits of recipients must have capacity at the same moment. That takes up to their
     * window, so claim each of them once the wait is that short. */
    for (uint32_t i = count_connection_limits(counters); i < counters->count; i++) {
        if (i != position && rate_cost_of_message(handle, counters, i, cost) > 1 &&
            wait_ms <=
                rate_window_ms(&handle->segment, counters->counter[i].index) + RATE_CLAIM_MS) {
            rate_claim_on_further_counter(claim, counter_entry_at(handle, counters, i));
        }
    }
}

/* Bring the throttles up to date, because a refused caller takes their steps (throttle.h). */
static void update_throttles(const slotshare *handle, const slotshare_counters *counters,
                             const struct waiter *waiter) {
    for (uint32_t i = 0; i < counters->count; i++) {
        const uint32_t cost = rate_cost_of_message(handle, counters, i, waiter->recipients);
        if (cost > 1) {
            throttle_raise_to_fit_message(&handle->segment, counters->counter[i].index, cost);
        }
        (void)throttle_note_open_connections(&handle->segment, counters->counter[i].index);
        caps_apply_throttle(&handle->segment, counters->counter[i].index);
    }
}

/* Enter a refused caller in the priority state of the counter that blocks it. A priority caller
 * announces itself. An ordinary one does so only if the counter has such a state already, so that
 * it gets its turn. */
static void announce_priority(const slotshare *handle, const struct thread *self,
                              const slotshare_counters *counters, struct waiter *waiter) {
    const bool listed = waiter_has_priority(handle, counters, waiter, waiter->refused);
    bool takes_part_in_priority;
    if (listed) {
        takes_part_in_priority = !is_blocked_by_other_limit(handle, self, counters, waiter);
    } else {
        const struct counter *entry = counter_entry_at(handle, counters, waiter->refused);
        takes_part_in_priority = priority_load_state(entry) != 0;
    }
    if (takes_part_in_priority) {
        waiter_register_priority(handle, self, counters, waiter->refused, waiter->recipients,
                                 listed);
    }
}

/* Replace waiter->refused by the counter that is to blame, and show the others what the caller
 * waits for. */
static void record_blocking_counter(const slotshare *handle, struct thread *self,
                                    const slotshare_counters *counters, struct waiter *waiter) {
    update_throttles(handle, counters, waiter);
    if (counters->count > 1) {
        waiter->refused = find_blocking_counter(handle, self, counters, waiter);
    }
    track_refused_large_message(handle, self, counters, waiter);
    demand_record_message_size(handle, counters, waiter);
    announce_priority(handle, self, counters, waiter);
}

/* ---- paces ---- */

struct pace_hold find_pace_of_names(const slotshare *handle, struct thread *self,
                                    const struct slotshare_connection *connection, uint64_t key,
                                    struct ruleset_match *match) {
    const uint64_t generation = streams_generation(&handle->segment);
    if (!pacing_knows_stream(&handle->segment, connection)) {
        /* The sum stops matching for other names, and as soon as another stream is refused. */
        self->unpaced[key % COUNTER_CACHE_ENTRIES] = key + generation;
        return (struct pace_hold){0};
    }
    return pacing_find(&handle->segment, connection, match);
}

/* Find the pace of a connection. A caller can acquire the counters of one connection in several
 * parts, and then the part with the pace's own counter takes the turn.
 * @param position  gets the position of that counter; counters->count: it counts only messages */
COLD static struct pace_hold find_pace(const slotshare *handle, struct thread *self,
                                       const slotshare_counters *counters, uint32_t *position) {
    char text[UNPACKED_NAMES_SIZE];
    struct ruleset_match match;
    uint32_t index = UINT32_MAX; /* matches no position if the pace's counter is not in the table */
    uint32_t generation;

    const struct slotshare_connection connection = connection_names_unpack(counters, text);
    const struct pace_hold pace =
        find_pace_of_names(handle, self, &connection, counters->key, &match);
    if (pace.row == NULL || result_code_for_stale_counters(handle, counters) != SLOTSHARE_OK) {
        return (struct pace_hold){0};
    }

    (void)counter_find(&handle->segment, match.counter, match.length, &index, &generation);
    *position = 0;
    while (*position < counters->count && counters->counter[*position].index != index) {
        (*position)++;
    }

    if (*position < counters->count || conf_counts_messages(match.option)) {
        return pace;
    }
    return (struct pace_hold){0};
}

/* Refuse a caller whose turn has not come. It claims no priority at the pace's counter, where
 * that would hold up other streams.
 * @param position  from find_pace() */
COLD static int refuse_by_pace(const slotshare_counters *counters, struct waiter *waiter,
                               struct pace_hold pace, uint32_t position) {
    waiter->paced_by = pace;
    waiter->woken = false;
    waiter->refused = position < counters->count ? position : 0;
    paces_note_waiter(&pace, waiter->use);
    return SLOTSHARE_FULL;
}

/* ---- the whole attempt ---- */

/* Try, and try again whenever an override has ended and could be removed. */
static int try_acquire_removing_expired_overrides(slotshare *handle, struct thread *self,
                                                  const slotshare_counters *counters,
                                                  struct waiter *waiter, slotshare_slot *out) {
    for (;;) {
        waiter->refused = 0;
        const int result = try_acquire_under_current_limits(handle, self, counters, waiter, out);
        if (result != SLOTSHARE_FULL || !reload_has_expired_override(&handle->segment)) {
            return result;
        }
        if (!reload_remove_expired_overrides(handle)) {
            return SLOTSHARE_FULL;
        }
    }
}

int try_acquire_all(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                    struct waiter *waiter, slotshare_slot *out) {
    const uint64_t tick = clock_tick();
    if (tick != self->session_tick) {
        refresh_cached_boot_time(self, tick); /* this host may have regained its whole reserve */
    }

    struct pace_hold pace = {0};
    uint32_t pace_position = 0;
    waiter->paced_by.row = NULL;
    if (waiter->use != PACE_NOTHING && may_be_paced(handle, self, counters)) {
        pace = find_pace(handle, self, counters, &pace_position);
    }
    if (pace.row != NULL && paces_wait_ms(&pace, waiter->use) > 0) {
        return refuse_by_pace(counters, waiter, pace, pace_position);
    }

    int result = try_acquire_removing_expired_overrides(handle, self, counters, waiter, out);
    if (result == SLOTSHARE_FULL) {
        record_blocking_counter(handle, self, counters, waiter);
    } else if (result == SLOTSHARE_OK && !waiter->only_checks) {
        if (pace.row != NULL) {
            paces_take_turn(&pace, waiter->use);
        }
        record_caller_served(handle, counters, waiter);
    }

    /* If the limits were replaced during the try, neither a refusal nor a success is valid. */
    if (result == SLOTSHARE_FULL && !limits_are_current(handle, counters)) {
        result = result_code_for_stale_counters(handle, counters);
    }
    if (result != SLOTSHARE_OK && result != SLOTSHARE_FULL) {
        release_acquired_slots(handle, self, &waiter->acquired, /* keep = */ 0);
    }
    if (result == SLOTSHARE_OK && !limits_are_current(handle, counters)) {
        return undo_stale_acquire(handle, *out);
    }
    return result;
}
