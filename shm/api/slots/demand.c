/* SPDX-License-Identifier: MIT */
/*
 * Record that a caller was refused, and let the bridge know of which counters it needs larger
 * shares.
 *
 * In a cluster, each host may use only its share of a limit, and the bridge asks the coordinator
 * for more. A refused worker sets the counter's bit in the bitmap `wanted`, and rings the
 * doorbell, a futex on which the bridge sleeps. The bridge then reads the counter's refusals and
 * waiters (shm/control/demand.c). A `position` is the place of a counter among those of the
 * connection.
 */
#include "shm/api/slots/demand.h"

#include "shm/api/readonly_view.h"
#include "shm/limits/caps.h"
#include "shm/table/counter.h"
#include "shm/table/rate_window.h"
#include "shm/wait/wait.h"

COLD void request_larger_share(const struct segment *segment, uint32_t index) {
    counter_request_larger_share(segment, index);

    /* This pairs with the fence in doorbell_sleep(). Either the bridge sees the counter's bit, or
     * this thread sees that it must ring. */
    atomic_thread_fence(memory_order_seq_cst);
    if (atomic_load_explicit(&segment->header->doorbell, memory_order_relaxed) == 0) {
        doorbell_ring(segment->header);
    }
}

enum shortage demand_classify_shortage(const slotshare *handle, const slotshare_counters *counters,
                                       uint32_t position, uint32_t recipients) {
    const struct segment *segment = &handle->segment;
    const struct counter *entry = counter_entry_at(handle, counters, position);
    char name[SLOTSHARE_COUNTER_MAX + 1];
    struct counter_setup setup;
    if (counter_name(segment, counters->counter[position].index, name) <= 0 ||
        !caps_get_counter_setup(segment, name, &setup)) {
        return SHORT_OF_SHARE;
    }

    const uint32_t limit = cap_encode_limit(caps_effective_limit(&setup));
    const uint32_t cost = rate_cost_of_message(handle, counters, position, recipients);
    const uint32_t in_use =
        (uint32_t)readonly_cluster_in_use(entry, counter_in_use(segment, entry));

    if (cost > limit) {
        return SHORT_CLOSED;
    }
    return in_use + cost > limit ? SHORT_FULL : SHORT_OF_SHARE;
}

/* Return whether the caller wants slots of the counters before the one that has refused it. These
 * slots stay idle while it waits. So at a full limit of connections, it wants them only if it would
 * starve otherwise. That is so if it has lost its turn before, or if it does not wait and so cannot
 * know that. */
static bool caller_needs_earlier_counters_too(const slotshare *handle,
                                              const slotshare_counters *counters,
                                              const struct waiter *waiter, uint32_t position) {
    if (position == 0) {
        return false;
    }

    const enum shortage shortage =
        demand_classify_shortage(handle, counters, position, waiter->recipients);
    if (shortage == SHORT_OF_SHARE) {
        return true;
    }
    if (shortage != SHORT_FULL || position >= count_connection_limits(counters)) {
        return false;
    }
    return !waiter->will_wait || waiter->has_moved_in_vain;
}

/* Rule 37: a connection acquires its slots in a fixed order. So also request a slot of each counter
 * before the one that has refused it, unless that slot would only stay idle. */
void demand_request_needed_shares(const slotshare *handle, const slotshare_counters *counters,
                                  const struct waiter *waiter, uint32_t refused) {
    /* The time is needed only for earlier counters. */
    uint32_t now = refused > 0 ? (uint32_t)clock_coarse() : 0;
    const uint32_t first =
        caller_needs_earlier_counters_too(handle, counters, waiter, refused) ? 0 : refused;

    for (uint32_t i = first; i <= refused; i++) {
        struct counter *entry = counter_entry_at(handle, counters, i);
        /* relaxed: constant while the rule set is the same */
        uint64_t cap = atomic_load_explicit(&entry->cap, memory_order_relaxed);
        if ((cap & CAP_NODE) != 0 || cap_share(cap) == CAP_UNLIMITED) {
            continue; /* it has no shares */
        }

        if (i < refused) {
            /* This counter has not refused the caller, so note when it was needed. 0 means never,
             * so store 1 instead. relaxed: request_larger_share() publishes it */
            atomic_store_explicit(&entry->needed_at, now + (now == 0), memory_order_relaxed);
        }
        request_larger_share(&handle->segment, counters->counter[i].index);
    }
}

void demand_record_message_size(const slotshare *handle, const slotshare_counters *counters,
                                const struct waiter *waiter) {
    for (uint32_t i = count_connection_limits(counters); i <= waiter->refused; i++) {
        const uint32_t cost = rate_cost_of_message(handle, counters, i, waiter->recipients);
        struct counter *entry = counter_entry_at(handle, counters, i);
        /* Overwrite the size of an earlier message, too, unless another caller has a claim. */
        if ((cost > 1 || rate_waiting_message_size(entry) > 1) &&
            rate_claim_capacity_of_others(entry, waiter->claim) == 0) {
            rate_set_waiting_message_size(entry, cost);
        }
    }
}

void demand_record_refusal(slotshare *handle, struct thread *self,
                           const slotshare_counters *counters, const struct waiter *waiter,
                           uint32_t position) {
    /* The thread remembers its last refusal in `full` and its related fields, so that it can be
     * explained later. No share helps against a pace. */
    self->full_pace = waiter->paced_by;
    increment_statistic(&counter_entry_at(handle, counters, position)->refusals);
    if (waiter->paced_by.row != NULL) {
        return;
    }

    self->full_recipients = waiter->recipients;
    self->full = counters->counter[position].index + 1;
    self->full_generation = counters->counter[position].generation;

    if (segment_is_clustered(&handle->segment)) {
        demand_request_needed_shares(handle, counters, waiter, position);
    }

    /* Wake the bridge for a quota, too, because it may have to store more events. */
    const uint32_t index = counters->counter[position].index;
    if (position >= count_connection_limits(counters) &&
        rate_is_checkpointed(&handle->segment,
                             (uint32_t)rate_packed_window_length(&handle->segment, index))) {
        doorbell_ring(handle->segment.header);
    }
}
