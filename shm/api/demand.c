/* SPDX-License-Identifier: MIT */
#include "shm/api/demand.h"

#include "shm/api/readonly_view.h"
#include "shm/limits/caps.h"
#include "shm/table/counter.h"
#include "shm/table/rate_window.h"
#include "shm/wait/wait.h"

COLD void take_request_slots(const struct segment *segment, uint32_t index) {
    counter_want(segment, index);
    atomic_thread_fence(memory_order_seq_cst); /* see doorbell_sleep() */
    if (atomic_load_explicit(&segment->header->doorbell, memory_order_relaxed) == 0) {
        doorbell_ring(segment->header);
    }
}

/* Has the whole cluster used up this rate limit, so that no share of it would help? */
static bool is_exhausted(const slotshare *handle, const slotshare_counters *counters, uint32_t at,
                         uint32_t recipients) {
    const struct segment *segment = &handle->segment;
    const struct counter *entry = entry_of(handle, counters, at);
    char name[SLOTSHARE_COUNTER_MAX + 1];
    struct counter_setup setup;
    return at >= slots_of(counters) &&
           counter_name(segment, counters->counter[at].index, name) > 0 &&
           limit_read(segment, name, &setup) &&
           (uint32_t)look_in_use_of_all(entry, counter_in_use(segment, entry)) +
                   take_weight(handle, counters, at, recipients) >
               cap_number(limit_shown(&setup));
}

/* Rule 37. */
void take_request_needed(const slotshare *handle, const slotshare_counters *counters,
                         uint32_t refused, uint32_t recipients) {
    uint32_t now = refused > 0 ? (uint32_t)clock_coarse() : 0;
    const bool alone = refused == 0 || is_exhausted(handle, counters, refused, recipients);
    for (uint32_t i = alone ? refused : 0; i <= refused; i++) {
        struct counter *entry = entry_of(handle, counters, i);
        /* relaxed: constant while the rule set is the same */
        uint64_t cap = atomic_load_explicit(&entry->cap, memory_order_relaxed);
        if (cap & CAP_NODE || cap_share(cap) == CAP_UNLIMITED) {
            continue;
        }
        if (i < refused) {
            /* relaxed: take_request_slots() publishes it */
            atomic_store_explicit(&entry->needed, now + (now == 0), memory_order_relaxed);
        }
        take_request_slots(&handle->segment, counters->counter[i].index);
    }
}

void take_note_demand(const slotshare *handle, const slotshare_counters *counters,
                      const struct waiter *waiter) {
    for (uint32_t i = slots_of(counters); i <= waiter->refused; i++) {
        const uint32_t weight = take_weight(handle, counters, i, waiter->recipients);
        struct counter *entry = entry_of(handle, counters, i);
        if ((weight > 1 || rate_demand(entry) > 1) &&
            rate_claim_of_others(entry, waiter->claim) == 0) {
            rate_set_demand(entry, weight);
        }
    }
}

void take_refused(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                  uint32_t at, uint32_t recipients) {
    self->full_recipients = recipients;
    self->full = counters->counter[at].index + 1;
    self->full_generation = counters->counter[at].generation;
    count_one(&entry_of(handle, counters, at)->refusals);
    if (segment_is_clustered(&handle->segment)) {
        take_request_needed(handle, counters, at, recipients);
    }
    const uint32_t index = counters->counter[at].index;
    if (at >= slots_of(counters) &&
        rate_is_stored(&handle->segment, (uint32_t)rate_span(&handle->segment, index))) {
        doorbell_ring(handle->segment.header); /* the bridge stores more starts */
    }
}
