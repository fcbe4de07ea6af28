/* SPDX-License-Identifier: MIT */
/*
 * Turn the names of a connection (binding, domain and MX host) into the counters that limit it
 * or one of its messages. The result is a slotshare_counters: the index and generation of each
 * counter, with the rate limits last.
 *
 * A lookup resolves the names in the rule set, and then finds or inserts each counter in the
 * segment's table. That is too slow for every acquire, so each thread caches its results by a
 * hash of the names. A cached result is valid until the limits change or one of its counters is
 * evicted.
 *
 * Counters are created on demand. An insertion makes room by a *sweep*, which visits a part of
 * the table and evicts idle counters, or else by growing the table.
 */
#include "shm/api/find_counters.h"

#include <string.h>

#include "base/macros.h"
#include "conf/base/sender.h"
#include "shm/api/handle.h"
#include "shm/api/slots/all_or_nothing.h"
#include "shm/limits/caps.h"
#include "shm/limits/recount.h"
#include "shm/table/capacity.h"
#include "shm/table/counter.h"
#include "shm/table/rate_window.h"

/* ---- the thread's cache ---------------------------------------------------------------------- */

/* Return whether a cache entry has the wanted names, is from the same limits, and has only counters
 * that are still in the table. */
static bool cache_entry_is_valid(const struct segment *segment, const slotshare_counters *cached,
                                 const slotshare_counters *wanted) {
    if (cached->rules != wanted->rules || cached->key != wanted->key ||
        cached->length != wanted->length ||
        memcmp(cached->names, wanted->names, cached->length) != 0) {
        return false;
    }

    for (uint32_t i = 0; i < cached->count; i++) {
        const struct counter *counter = &segment->counters[cached->counter[i].index];
        /* relaxed: taking a slot checks the generation and the count again */
        if (atomic_load_explicit(&counter->generation, memory_order_relaxed) !=
                cached->counter[i].generation ||
            counter_word_count(atomic_load_explicit(&counter->word, memory_order_relaxed)) ==
                COUNT_EVICTED) {
            return false;
        }
    }
    return true;
}

/* ---- finding and creating counters ----------------------------------------------------------- */

enum {
    SWEEP_EVERY = 16,    /* while the table fills up, a thread sweeps once in so many insertions */
    SWEEP_VISITS = 1024, /* entries that such a sweep visits */
    SWEEP_VISITS_IF_FULL = 8192, /* entries that a sweep visits when the table is full */
    SWEEP_YIELD = 16,            /* grow the table unless a sweep frees more than one in so many */
    MAKE_ROOM_TRIES = 16,
};

/* Make room in a full table of `count` counters. Grow it unless a sweep frees a good part of
 * what it visits, because otherwise nearly every insertion would pay for a sweep. Sweeps free
 * little if most counters are of rate limits, which stay in use for their whole window.
 * @return whether another attempt to insert can succeed */
static bool evict_or_grow_counters(slotshare *handle, const struct thread *self, uint32_t count) {
    const uint32_t freed = capacity_evict_idle_counters(handle, self->owner, SWEEP_VISITS_IF_FULL);
    const uint32_t visited = MIN(count, SWEEP_VISITS_IF_FULL);

    bool has_grown = false;
    if (freed <= visited / SWEEP_YIELD) {
        has_grown = capacity_grow_counter_table(&handle->segment, count);
    }
    if (freed > 0 || has_grown) {
        return true;
    }

    /* Counters become idle when the slots of dead processes are reclaimed. */
    return handle_reap_dead_processes(handle, REAP_EVERY_MS) > 0;
}

/* Insert the counter of a limit. If the table is full, make room first.
 * @return as find_or_create_counter() */
static int insert_counter(slotshare *handle, struct thread *self, const struct ruleset_match *match,
                          uint32_t *index, uint32_t *generation) {
    const struct segment *segment = &handle->segment;

    /* Sweep often enough to visit the whole table before its last eighth is filled. */
    const uint32_t insertion = self->inserted++;
    if (insertion % SWEEP_EVERY == 0 && capacity_is_nearly_exhausted(segment)) {
        (void)capacity_evict_idle_counters(handle, self->owner, SWEEP_VISITS);
    }

    /* slotshare_strerror() reads this if the insertion fails, so forget any earlier failure. */
    capacity_errno = 0;

    /* Also sweep before the part of the table for senders is filled. These sweeps are smaller,
     * because each new sender makes one, even if it is then refused. */
    if (counter_is_of_sender(match->counter) &&
        capacity_room_for_senders(segment) <= segment->counter_max / 8) {
        (void)capacity_evict_idle_counters(handle, self->owner, SWEEP_VISITS / SWEEP_EVERY);
        if (capacity_room_for_senders(segment) == 0) {
            return SLOTSHARE_ECOUNTERS;
        }
    }

    /* Other processes can use the new room at once, so try more than once. */
    int result = SLOTSHARE_ECOUNTERS;
    for (int tries = 0; tries < MAKE_ROOM_TRIES; tries++) {
        const uint32_t count = counter_count(segment);
        result = counter_insert(segment, self->owner, match->counter, match->length,
                                /* is_rate = */ match->seconds != 0, index, generation);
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

    if (result == SLOTSHARE_FULL) { /* there is no such counter yet */
        result = insert_counter(handle, self, match, index, generation);
    }
    if (result == SLOTSHARE_OK) {
        caps_revalidate(segment, *index);
    }
    return result;
}

/* Find the counters of a connection, or of a message in it. The attribute puts this function into
 * the same pages as slotshare_acquire(). */
__attribute__((hot)) static int find_counters(slotshare *handle,
                                              const struct slotshare_connection *connection,
                                              bool of_message, slotshare_counters *counters) {
    struct thread *self;
    int result = handle_get_thread_state(handle, &self);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    self->counted.quotas = 0; /* forget the receipts of this thread's previous call */

    struct ruleset_matches matches;
    /* acquire: read the generation before the rule sets. If they change meanwhile, the old
     * generation keeps the caller from taking a slot. */
    counters->rules =
        atomic_load_explicit(&handle->segment.header->limits_gen, memory_order_acquire);
    if (counters->rules == LIMITS_GEN_NONE) {
        return SLOTSHARE_EGONE;
    }

    /* Try the cache, unless the names are too long to store. A message has the same names as its
     * connection, so its key is inverted to keep the two entries apart. */
    const bool names_fit = connection_names_pack(connection, counters);
    counters->key = of_message ? ~counters->key : counters->key;
    slotshare_counters *cached = &self->found[counters->key % COUNTER_CACHE_ENTRIES];
    if (names_fit && cache_entry_is_valid(&handle->segment, cached, counters)) {
        counters->count = cached->count;
        counters->rates = cached->rates;
        memcpy(counters->counter, cached->counter, sizeof cached->counter);
        return SLOTSHARE_OK;
    }

    /* Not cached: find the limits in the rule set, and then the counter of each. */
    result = caps_resolve_connection(&handle->segment, connection, of_message, &matches, NULL);
    counters->count = result == SLOTSHARE_OK ? matches.count : 0;
    counters->rates = 0;
    for (uint32_t i = 0; result == SLOTSHARE_OK && i < counters->count; i++) {
        result =
            find_or_create_counter(handle, self, &matches.match[i], &counters->counter[i].index,
                                   &counters->counter[i].generation);
        counters->rates =
            (uint16_t)(counters->rates + (conf_is_rate_limit(matches.match[i].option) ? 1 : 0));
    }

    /* Fill the cache under the mutex, so that a fork() never copies half an entry. If another
     * thread has the mutex, a later call can do it. */
    if (result == SLOTSHARE_OK && names_fit && pthread_mutex_trylock(&handle->mutex) == 0) {
        *cached = *counters;
        pthread_mutex_unlock(&handle->mutex);
    }
    return result;
}

bool recipients_can_never_fit_limit(const struct segment *segment,
                                    const struct ruleset_match *match, uint32_t recipients) {
    struct counter_setup setup;
    if (!conf_counts_recipients(match->option) || match->observed || recipients <= 1) {
        return false;
    }
    if (!caps_get_counter_setup(segment, match->counter, &setup)) {
        return recipients_exceed_whole_limit(match, recipients);
    }

    /* An operator can have lowered this counter alone. What a reply has lowered soon rises again.
     */
    const bool is_lowered = setup.throttled_limit != CAPS_NO_LIMIT && setup.reply[0] == '\0';
    const int32_t lowered = caps_decode_limit(setup.throttled_limit);
    if (is_lowered && lowered > 0 && recipients > (uint32_t)lowered) {
        return true;
    }

    const bool fits_higher_limit =
        setup.now.limit > match->limit && recipients <= (uint32_t)setup.now.limit;
    return recipients_exceed_whole_limit(match, recipients) && !fits_higher_limit;
}

/* Refuse a message with more recipients than one of its limits ever admits. The refusal is
 * counted, and recorded in the thread for slotshare_refused().
 * @return SLOTSHARE_OK: there is no such limit; SLOTSHARE_ERECIPIENTS; another error */
static int refuse_if_too_many_recipients(slotshare *handle,
                                         const struct slotshare_connection *connection,
                                         uint32_t recipients) {
    struct ruleset_matches matches;
    struct thread *self;

    int result = caps_resolve_connection(&handle->segment, connection, /* is_message = */ true,
                                         &matches, NULL);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    for (uint32_t i = 0; i < matches.count; i++) {
        uint32_t index;
        if (!recipients_can_never_fit_limit(&handle->segment, &matches.match[i], recipients)) {
            continue;
        }

        result = handle_get_thread_state(handle, &self);
        if (result != SLOTSHARE_OK) {
            return result;
        }
        result =
            find_or_create_counter(handle, self, &matches.match[i], &index, &self->full_generation);
        if (result != SLOTSHARE_OK) {
            return result;
        }

        self->full = index + 1; /* 0 would mean that nothing has refused */
        self->full_pace.row = NULL;
        self->full_recipients = recipients;
        increment_statistic(&handle->segment.counters[index].refusals);
        return SLOTSHARE_ERECIPIENTS;
    }
    return SLOTSHARE_OK;
}

int find_message_counters(slotshare *handle, const struct slotshare_connection *connection,
                          uint32_t recipients, slotshare_counters *counters) {
    const int result = find_counters(handle, connection, /* of_message = */ true, counters);

    if (result == SLOTSHARE_OK && recipients > 1 && counters->count > 0) {
        return refuse_if_too_many_recipients(handle, connection, recipients);
    }
    return result;
}

void keep_only_limits_of_stages(const slotshare *handle, unsigned stages,
                                slotshare_counters *counters) {
    uint32_t kept = 0;

    /* A short rate limit counts each attempt. One with a longer window is a quota, and counts only
     * accepted mail. */
    for (uint32_t i = 0; i < counters->count; i++) {
        const bool is_short = rate_window_ms(&handle->segment, counters->counter[i].index) <=
                              conf_padded_window_ms(CONF_SECONDS_STORED);
        const unsigned stage = is_short ? SLOTSHARE_COUNT_ATTEMPT : SLOTSHARE_COUNT_ACCEPTED;
        if ((stages & stage) != 0) {
            counters->counter[kept] = counters->counter[i];
            kept++;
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

    int result = find_counters(handle, connection, /* of_message = */ false, counters);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    /* The slot also counts a message if recipients are given, or by the handle's option. */
    if (recipients == 0 && !handle->message) {
        return SLOTSHARE_OK;
    }

    result = find_message_counters(handle, connection, recipients, &message);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    if (handle->leaves_quotas) {
        keep_only_limits_of_stages(handle, SLOTSHARE_COUNT_ATTEMPT, &message);
    }

    /* Append the counters of the message to those of the connection. */
    memcpy(&counters->counter[counters->count], message.counter,
           message.count * sizeof message.counter[0]);
    counters->count += message.count;
    counters->rates = (uint16_t)(counters->rates + message.rates);
    return SLOTSHARE_OK;
}

int slotshare_counters_find(slotshare *handle, const struct slotshare_connection *connection,
                            slotshare_counters *counters) {
    return find_counters_of_connection(handle, connection, /* recipients = */ 0, counters);
}
