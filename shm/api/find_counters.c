/* SPDX-License-Identifier: MIT */
#include "shm/api/find_counters.h"

#include <string.h>

#include "conf/base/sender.h"
#include "shm/api/handle.h"
#include "shm/api/slots/all_or_nothing.h"
#include "shm/limits/caps.h"
#include "shm/limits/recount.h"
#include "shm/table/capacity.h"
#include "shm/table/counter.h"
#include "shm/table/rate_window.h"

/* ---- what a thread has found before ---------------------------------------------------------- */

/* Are these names the same, under the same limits, and are all counters still in the table? */
static bool cache_entry_is_valid(const struct segment *segment, const slotshare_counters *known,
                                 const slotshare_counters *wanted) {
    if (known->rules != wanted->rules || known->key != wanted->key ||
        known->length != wanted->length ||
        memcmp(known->names, wanted->names, known->length) != 0) {
        return false;
    }
    for (uint32_t i = 0; i < known->count; i++) {
        const struct counter *counter = &segment->counters[known->counter[i].index];
        /* relaxed: an acquire checks both again */
        if (atomic_load_explicit(&counter->generation, memory_order_relaxed) !=
                known->counter[i].generation ||
            counter_word_count(atomic_load_explicit(&counter->word, memory_order_relaxed)) ==
                COUNT_EVICTED) {
            return false;
        }
    }
    return true;
}

/* ---- finding and creating counters ----------------------------------------------------------- */

enum {
    SWEEP_EVERY = 16,    /* after this many insertions of a thread, evict idle counters: */
    SWEEP_VISITS = 1024, /* check this many entries when the table is filling up */
    SWEEP_FULL = 8192,   /* and this many when it is full */
    SWEEP_YIELD = 16,    /* grow the table unless that frees more than one in so many */
    MAKE_ROOM_TRIES = 16,
};

/* Make room in a full table of `count` counters. Grow it unless a sweep frees a good part of what
 * it visits, because otherwise nearly every insertion would pay for a sweep. That is so if most
 * counters are of rate limits, which stay in use for their whole window. */
static bool evict_or_grow_counters(slotshare *handle, const struct thread *self, uint32_t count) {
    const uint32_t freed = capacity_evict_idle_counters(handle, self->owner, SWEEP_FULL);
    const uint32_t visited = count < SWEEP_FULL ? count : SWEEP_FULL;
    const bool grown =
        freed <= visited / SWEEP_YIELD && capacity_grow_counter_table(&handle->segment, count);
    return freed > 0 || grown || handle_reap_dead_processes(handle, REAP_EVERY_MS) > 0;
}

/* Insert a new name. If the table is full, make room by evicting counters. */
static int insert_counter(slotshare *handle, struct thread *self, const struct ruleset_match *match,
                          uint32_t *index, uint32_t *generation) {
    const struct segment *segment = &handle->segment;
    int result = SLOTSHARE_ECOUNTERS;
    /* Often enough to visit the whole table before its last eighth is filled. */
    if (self->inserted++ % SWEEP_EVERY == 0 && capacity_is_nearly_exhausted(segment)) {
        (void)capacity_evict_idle_counters(handle, self->owner, SWEEP_VISITS);
    }
    capacity_errno = 0;
    /* The same before the part for senders is filled, but each sender that is refused sweeps. */
    if (counter_is_of_sender(match->counter) &&
        capacity_room_for_senders(segment) <= segment->counter_max / 8) {
        (void)capacity_evict_idle_counters(handle, self->owner, SWEEP_VISITS / SWEEP_EVERY);
        if (capacity_room_for_senders(segment) == 0) {
            return SLOTSHARE_ECOUNTERS;
        }
    }
    for (int tries = 0; tries < MAKE_ROOM_TRIES; tries++) {
        const uint32_t count = counter_count(segment);
        result = counter_insert(segment, self->owner, match->counter, match->length,
                                match->seconds != 0, index, generation);
        /* Other processes can use the new room at once, so try more than once. */
        if (result != SLOTSHARE_ECOUNTERS || !evict_or_grow_counters(handle, self, count)) {
            break;
        }
    }
    return result;
}

int find_or_create_counter(slotshare *handle, struct thread *self,
                           const struct ruleset_match *match, uint32_t *index,
                           uint32_t *generation) {
    const struct segment *segment = &handle->segment;
    int result = counter_find(segment, match->counter, match->length, index, generation);
    if (result == SLOTSHARE_FULL) {
        result = insert_counter(handle, self, match, index, generation);
    }
    if (result == SLOTSHARE_OK) {
        caps_revalidate(segment, *index);
    }
    return result;
}

/* Find the counters of a connection, or of a message in it. hot: in the same pages as
 * slotshare_acquire() */
__attribute__((hot)) static int find_counters(slotshare *handle,
                                              const struct slotshare_connection *connection,
                                              bool message, slotshare_counters *counters) {
    struct thread *self;
    int result = handle_get_thread_state(handle, &self);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    self->counted.quotas = 0;

    struct ruleset_matches matches;
    /* acquire: before the rule sets. If they change meanwhile, the limits generation makes the
     * acquire fail. */
    counters->rules =
        atomic_load_explicit(&handle->segment.header->limits_gen, memory_order_acquire);
    if (counters->rules == LIMITS_GEN_NONE) {
        return SLOTSHARE_EGONE;
    }
    const bool whole = pack_connection_names(connection, counters);
    counters->key = message ? ~counters->key : counters->key;
    slotshare_counters *known = &self->found[counters->key % FOUND];
    if (whole && cache_entry_is_valid(&handle->segment, known, counters)) {
        counters->count = known->count;
        counters->rates = known->rates;
        memcpy(counters->counter, known->counter, sizeof known->counter);
        return SLOTSHARE_OK;
    }
    result = caps_resolve_connection(&handle->segment, connection, message, &matches, NULL);
    counters->count = result == SLOTSHARE_OK ? matches.count : 0;
    counters->rates = 0;
    for (uint32_t i = 0; result == SLOTSHARE_OK && i < counters->count; i++) {
        result =
            find_or_create_counter(handle, self, &matches.match[i], &counters->counter[i].index,
                                   &counters->counter[i].generation);
        counters->rates =
            (uint16_t)(counters->rates + (conf_is_rate_limit(matches.match[i].option) ? 1 : 0));
    }
    /* With the mutex, so that a fork() copies it whole. If another thread has it, a later call can
     * store them. */
    if (result == SLOTSHARE_OK && whole && pthread_mutex_trylock(&handle->mutex) == 0) {
        *known = *counters;
        pthread_mutex_unlock(&handle->mutex);
    }
    return result;
}

bool recipients_can_never_fit_limit(const struct segment *segment,
                                    const struct ruleset_match *match, uint32_t recipients) {
    struct counter_setup setup;
    return recipients_exceed_whole_limit(match, recipients) &&
           !(caps_get_counter_setup(segment, match->counter, &setup) &&
             setup.now.limit > match->limit && recipients <= (uint32_t)setup.now.limit);
}

/* Look for a limit that never admits so many recipients, and note it as a refusal. */
static int check_recipients_fit_limits(slotshare *handle,
                                       const struct slotshare_connection *connection,
                                       uint32_t recipients) {
    struct ruleset_matches matches;
    struct thread *self;
    int result = caps_resolve_connection(&handle->segment, connection, true, &matches, NULL);
    for (uint32_t i = 0; result == SLOTSHARE_OK && i < matches.count; i++) {
        uint32_t index;
        if (recipients_can_never_fit_limit(&handle->segment, &matches.match[i], recipients) &&
            (result = handle_get_thread_state(handle, &self)) == SLOTSHARE_OK &&
            (result = find_or_create_counter(handle, self, &matches.match[i], &index,
                                             &self->full_generation)) == SLOTSHARE_OK) {
            self->full = index + 1;
            self->full_pace.row = NULL;
            self->full_recipients = recipients;
            increment_statistic(&handle->segment.counters[index].refusals);
            result = SLOTSHARE_ERECIPIENTS;
        }
    }
    return result;
}

int find_message_counters(slotshare *handle, const struct slotshare_connection *connection,
                          uint32_t recipients, slotshare_counters *counters) {
    const int result = find_counters(handle, connection, true, counters);
    return result == SLOTSHARE_OK && recipients > 1 && counters->count > 0
               ? check_recipients_fit_limits(handle, connection, recipients)
               : result;
}

void keep_only_limits_of_stages(const slotshare *handle, unsigned stages,
                                slotshare_counters *counters) {
    uint32_t kept = 0;
    for (uint32_t i = 0; i < counters->count; i++) {
        const bool is_short = rate_window_ms(&handle->segment, counters->counter[i].index) <=
                              conf_padded_window_ms(CONF_SECONDS_STORED);
        if ((stages & (is_short ? SLOTSHARE_COUNT_ATTEMPT : SLOTSHARE_COUNT_ACCEPTED)) != 0) {
            counters->counter[kept++] = counters->counter[i];
        }
    }
    counters->count = kept;
    counters->rates = (uint16_t)kept;
}

__attribute__((hot)) int find_counters_of_connection(slotshare *handle,
                                                     const struct slotshare_connection *connection,
                                                     uint32_t recipients,
                                                     slotshare_counters *counters) {
    slotshare_counters message;
    if (handle == NULL || connection == NULL || counters == NULL) {
        return SLOTSHARE_EINVAL;
    }
    int result = find_counters(handle, connection, false, counters);
    if (result != SLOTSHARE_OK || (recipients == 0 && !handle->message)) {
        return result;
    }
    result = find_message_counters(handle, connection, recipients, &message);
    if (result == SLOTSHARE_OK && handle->leaves_quotas) {
        keep_only_limits_of_stages(handle, SLOTSHARE_COUNT_ATTEMPT, &message);
    }
    if (result == SLOTSHARE_OK) {
        memcpy(&counters->counter[counters->count], message.counter,
               message.count * sizeof message.counter[0]);
        counters->count += message.count;
        counters->rates = (uint16_t)(counters->rates + message.rates);
    }
    return result;
}

int slotshare_counters_find(slotshare *handle, const struct slotshare_connection *connection,
                            slotshare_counters *counters) {
    return find_counters_of_connection(handle, connection, 0, counters);
}
