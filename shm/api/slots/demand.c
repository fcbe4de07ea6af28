/* SPDX-License-Identifier: MIT */
#include "shm/api/slots/demand.h"

#include "shm/api/readonly_view.h"
#include "shm/limits/caps.h"
#include "shm/table/counter.h"
#include "shm/table/rate_window.h"
#include "shm/wait/wait.h"

COLD void request_larger_share(const struct segment *segment, uint32_t index) {
    counter_request_larger_share(segment, index);
    atomic_thread_fence(memory_order_seq_cst); /* see doorbell_sleep() */
    if (atomic_load_explicit(&segment->header->doorbell, memory_order_relaxed) == 0) {
        doorbell_ring(segment->header);
    }
}

enum shortage classify_why_counter_is_full(const slotshare *handle,
                                           const slotshare_counters *counters, uint32_t at,
                                           uint32_t recipients) {
    const struct segment *segment = &handle->segment;
    const struct counter *entry = counter_entry_at(handle, counters, at);
    char name[SLOTSHARE_COUNTER_MAX + 1];
    struct counter_setup setup;
    if (counter_name(segment, counters->counter[at].index, name) <= 0 ||
        !caps_get_counter_setup(segment, name, &setup)) {
        return SHORT_OF_SHARE;
    }
    const uint32_t limit = cap_encode_limit(caps_effective_limit(&setup));
    const uint32_t weight = rate_cost_of_message(handle, counters, at, recipients);
    const uint32_t in_use =
        (uint32_t)readonly_cluster_in_use(entry, counter_in_use(segment, entry));
    return weight > limit ? SHORT_CLOSED : in_use + weight > limit ? SHORT_FULL : SHORT_OF_SHARE;
}

/* Does the caller want slots of the counters before the one that has refused it? They stay idle
 * while it waits. So at a full limit of connections it wants them only if it would starve
 * otherwise: it has lost its turn before, or it only tries, and so cannot know that. */
static bool caller_needs_earlier_counters_too(const slotshare *handle,
                                              const slotshare_counters *counters,
                                              const struct waiter *waiter, uint32_t at) {
    if (at == 0) {
        return false;
    }
    const enum shortage shortage =
        classify_why_counter_is_full(handle, counters, at, waiter->recipients);
    return shortage == SHORT_OF_SHARE ||
           (shortage == SHORT_FULL && at < count_connection_limits(counters) &&
            (!waiter->patient || waiter->has_lost));
}

/* Rule 37. */
void request_needed_shares(const slotshare *handle, const slotshare_counters *counters,
                           const struct waiter *waiter, uint32_t refused) {
    uint32_t now = refused > 0 ? (uint32_t)clock_coarse() : 0;
    for (uint32_t i =
             caller_needs_earlier_counters_too(handle, counters, waiter, refused) ? 0 : refused;
         i <= refused; i++) {
        struct counter *entry = counter_entry_at(handle, counters, i);
        /* relaxed: constant while the rule set is the same */
        uint64_t cap = atomic_load_explicit(&entry->cap, memory_order_relaxed);
        if (cap & CAP_NODE || cap_share(cap) == CAP_UNLIMITED) {
            continue;
        }
        if (i < refused) {
            /* relaxed: request_larger_share() publishes it */
            atomic_store_explicit(&entry->needed, now + (now == 0), memory_order_relaxed);
        }
        request_larger_share(&handle->segment, counters->counter[i].index);
    }
}

void record_waiting_message_size(const slotshare *handle, const slotshare_counters *counters,
                                 const struct waiter *waiter) {
    for (uint32_t i = count_connection_limits(counters); i <= waiter->refused; i++) {
        const uint32_t weight = rate_cost_of_message(handle, counters, i, waiter->recipients);
        struct counter *entry = counter_entry_at(handle, counters, i);
        if ((weight > 1 || rate_waiting_message_size(entry) > 1) &&
            rate_capacity_claimed_by_others(entry, waiter->claim) == 0) {
            rate_set_waiting_message_size(entry, weight);
        }
    }
}

void record_refusal(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                    const struct waiter *waiter, uint32_t at) {
    self->full_pace = waiter->paced_by;
    increment_statistic(&counter_entry_at(handle, counters, at)->refusals);
    if (waiter->paced_by.row != NULL) {
        return;
    }

    self->full_recipients = waiter->recipients;
    self->full = counters->counter[at].index + 1;
    self->full_generation = counters->counter[at].generation;
    if (segment_is_clustered(&handle->segment)) {
        request_needed_shares(handle, counters, waiter, at);
    }
    const uint32_t index = counters->counter[at].index;
    if (at >= count_connection_limits(counters) &&
        rate_is_checkpointed(&handle->segment,
                             (uint32_t)rate_packed_window_length(&handle->segment, index))) {
        doorbell_ring(handle->segment.header); /* the bridge stores more events */
    }
}
