/* SPDX-License-Identifier: MIT */
/*
 * Acquire the slots for a connection that can go to any MX host of a site, in three steps:
 *
 * 1. Expand the site's pattern (site_pattern.c): "(mx1|mx2).in?.example.net" means four hosts.
 * 2. Collect the counters of each host and domain, each counter once (struct search).
 * 3. Acquire them. One slot holds at most SLOTSHARE_COUNTERS_MAX counters of connections, and as
 *    many of rates. So they are divided into batches, with one slot for each. If a batch is
 *    refused, the earlier ones are released.
 */
#include "tools/adapters/socket/kumomta/site.h"

#include <stdio.h>
#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "base/macros.h"
#include "tools/adapters/socket/kumomta/site_limits.h"
#include "tools/adapters/socket/kumomta/site_pattern.h"
#include "tools/lib/safe_call.h"

/* ---- counters ---- */

enum {
    COUNTERS_MAX = SITE_SLOTS_MAX * SLOTSHARE_COUNTERS_MAX,
    SECTIONS_MAX = 64,         /* the bits of naming.sections */
    NAMINGS_MAX = SECTIONS_MAX /* each adds a section */
};

struct counter_id {
    uint32_t index, generation;
};

/* Counters, each once. */
struct counter_set {
    unsigned count;
    struct counter_id id[COUNTERS_MAX];
};

/* The counters of a site, while they are collected. */
struct search {
    slotshare *handle;
    struct slotshare_connection to;
    const char *skip;         /* as in site_acquire() */
    slotshare_counters first; /* the counters of the first host; count 0: there was none yet */
    struct counter_set connections, rates;
    /* A counter of connections without a limit, to fill a batch that has none. */
    struct counter_id spare;
    bool has_spare;
    bool limited; /* some host has a limit */
    /* slotshare_message() finds limits by the names in a slot. The hosts and domains of a site can
     * have their limits for messages in different sections of the configuration, and a message must
     * count in all of these. So a connection has one slot for each *naming*: a host and domain that
     * add such a section. */
    unsigned naming_count, section_count;
    struct naming {
        uint64_t sections; /* a bit for each index of `section` */
        slotshare_counters names;
    } naming[NAMINGS_MAX];
    uint64_t section[SECTIONS_MAX]; /* hashes of the limits' places in the configuration */
};

/* Add a counter if the set does not have it.
 * @param in_front  make it the first of the set, so that it is acquired first
 * @return SLOTSHARE_OK; TOO_MANY */
static int add_counter_once(struct counter_set *set, struct counter_id id, bool in_front) {
    for (unsigned i = 0; i < set->count; i++) {
        if (set->id[i].index == id.index) {
            return SLOTSHARE_OK;
        }
    }
    if (set->count == COUNTERS_MAX) {
        return TOO_MANY;
    }

    set->id[set->count] = id;
    if (in_front) {
        set->id[set->count] = set->id[0];
        set->id[0] = id;
    }
    set->count++;
    return SLOTSHARE_OK;
}

/* Return the bit of a limit in a set of sections; 0: there are too many. */
static uint64_t find_or_add_section_bit(struct search *search,
                                        const struct slotshare_limit *limit) {
    const uint64_t hash =
        XXH3_64bits_withSeed(limit->section, strlen(limit->section),
                             limits_read_details(search->handle, limit, NULL).unit);

    unsigned i = 0;
    while (i < search->section_count && search->section[i] != hash) {
        i++;
    }
    if (i >= SECTIONS_MAX) {
        return 0;
    }

    if (i == search->section_count) {
        search->section[search->section_count++] = hash;
    }
    return UINT64_C(1) << i;
}

/* Count messages under these names, too, if they add a section. Further counters of one section
 * have the same limit, so the first one bounds them all.
 * @return SLOTSHARE_OK; TOO_MANY: of sections */
static int add_names_for_message_limits(struct search *search, const slotshare_counters *counters,
                                        const struct slotshare_explanation *why) {
    /* An explanation has the limits of messages after those of the connection. */
    uint64_t sections = 0;
    for (uint32_t i = counters->count; i < why->count; i++) {
        if (!site_is_configured_limit(search->handle, &why->counter[i])) {
            continue;
        }
        const uint64_t bit = find_or_add_section_bit(search, &why->counter[i]);
        if (bit == 0) {
            return TOO_MANY;
        }
        sections |= bit;
    }

    uint64_t known = 0;
    for (unsigned i = 0; i < search->naming_count; i++) {
        known |= search->naming[i].sections;
    }
    if ((sections & ~known) == 0) {
        return SLOTSHARE_OK;
    }

    /* The new naming replaces those that have no further section. */
    unsigned kept = 0;
    for (unsigned i = 0; i < search->naming_count; i++) {
        if ((search->naming[i].sections & ~sections) != 0) {
            search->naming[kept++] = search->naming[i];
        }
    }
    search->naming[kept] = (struct naming){.sections = sections, .names = *counters};
    search->naming_count = kept + 1;
    return SLOTSHARE_OK;
}

/* Add all counters of the first host, and of further hosts those that have a limit.
 * @return SLOTSHARE_OK; TOO_MANY */
static int add_counters(struct search *search, const slotshare_counters *counters,
                        const struct slotshare_explanation *why, bool is_first_host) {
    for (uint32_t i = 0; i < counters->count; i++) {
        const struct counter_id id = {counters->counter[i].index, counters->counter[i].generation};
        const bool limited = i < why->count && why->counter[i].limit != SLOTSHARE_UNLIMITED;
        const bool is_rate = i >= counters->count - counters->rates;
        if (!limited && !is_rate) {
            search->spare = id;
            search->has_spare = true;
        }
        if (!limited && !is_first_host) {
            continue;
        }

        /* A release does not undo a rate limit. So begin with one that refuses. */
        const bool is_refusing_rate = is_rate && limited && !why->counter[i].would_admit;
        struct counter_set *set = is_rate ? &search->rates : &search->connections;
        const int result = add_counter_once(set, id, is_refusing_rate);
        if (result != SLOTSHARE_OK) {
            return result;
        }
    }
    return SLOTSHARE_OK;
}

static bool is_skipped_and_closed(const struct search *search,
                                  const struct slotshare_explanation *why) {
    return search->to.host != NULL && host_is_in_list(search->skip, search->to.host) &&
           site_waiting_is_futile(search->handle, &search->to, why, SITE_ONLY_IF_CLOSED);
}

/* Add the counters of a host and the names for its messages.
 * @return SLOTSHARE_OK; TOO_MANY */
static int add_counters_and_names(struct search *search, const slotshare_counters *counters,
                                  const struct slotshare_explanation *why, bool is_first_host) {
    const int result = add_counters(search, counters, why, is_first_host);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    return add_names_for_message_limits(search, counters, why);
}

static void note_if_limited(struct search *search, const struct slotshare_explanation *why) {
    if (!search->limited) {
        search->limited = limits_any_applies(why);
    }
}

/* The first usable host gets counters even if it has no limit. They are found before any
 * explanation, so that a later host notices if the limits change meanwhile. */
static int add_first_host(struct search *search, struct slotshare_explanation *why,
                          slotshare_counters *counters) {
    int result = slotshare_counters_find(search->handle, &search->to, counters);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    result = slotshare_explain(search->handle, &search->to, why);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    if (is_skipped_and_closed(search, why)) {
        return UNUSABLE_HOST;
    }

    note_if_limited(search, why);
    search->first = *counters;
    return add_counters_and_names(search, counters, why, /* is_first_host = */ true);
}

/* A further host without limits gets no counters, because receivers choose the names of their
 * hosts, and could fill the table. */
static int add_further_host(struct search *search, struct slotshare_explanation *why,
                            slotshare_counters *counters) {
    int result = slotshare_explain(search->handle, &search->to, why);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    if (!limits_any_applies(why)) {
        return SLOTSHARE_OK;
    }
    if (is_skipped_and_closed(search, why)) {
        return UNUSABLE_HOST;
    }

    note_if_limited(search, why);
    result = slotshare_counters_find(search->handle, &search->to, counters);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    if (counters->rules != search->first.rules) {
        return SLOTSHARE_ESTALE;
    }
    return add_counters_and_names(search, counters, why, /* is_first_host = */ false);
}

/* Add the limits of the host in search->to.
 * @return SLOTSHARE_OK; UNUSABLE_HOST; TOO_MANY; an error of the library */
static int add_limits_of_host(struct search *search) {
    struct slotshare_explanation why;
    slotshare_counters counters;

    if (search->first.count == 0) {
        return add_first_host(search, &why, &counters);
    }
    return add_further_host(search, &why, &counters);
}

/* Add the limits of a domain with each host of the site, or without a host if none is usable. */
static int add_limits_of_domain(struct search *search, const char *site, const char *domain) {
    struct host_iterator hosts = host_iterator_begin(site);
    char host[HOST_BYTES];

    search->to.domain = domain;
    search->to.host = NULL;
    /* If the domain has an invalid name, the limits of the hosts still count. */
    (void)limits_omit_invalid_name(search->handle, &search->to);

    bool has_usable_host = false;
    int result;
    search->to.host = host;
    while ((result = host_iterator_next(&hosts, host)) == SLOTSHARE_OK) {
        result = add_limits_of_host(search);
        if (result == SLOTSHARE_OK) {
            has_usable_host = true;
        } else if (result != UNUSABLE_HOST) {
            break;
        }
    }
    search->to.host = NULL;

    if (result != NO_MORE_HOSTS) {
        return result;
    }
    return has_usable_host ? SLOTSHARE_OK : add_limits_of_host(search);
}

/* ---- slots ---- */

/* Move the next counters of a set into a batch, and advance *next. @return how many */
static uint16_t fill_counter_batch(slotshare_counters *batch, const struct counter_set *set,
                                   unsigned *next, unsigned max_count) {
    uint16_t count = 0;

    while (count < max_count && *next < set->count) {
        batch->counter[batch->count].index = set->id[*next].index;
        batch->counter[batch->count++].generation = set->id[*next].generation;
        count++;
        (*next)++;
    }
    return count;
}

/* The cluster counts refusals to find out how many slots a node wants, so ask `wanted` times. */
static int acquire_batch(const struct search *search, const slotshare_counters *batch, int wanted,
                         struct site_slots *out) {
    if (out->count >= SITE_SLOTS_MAX) {
        return TOO_MANY;
    }

    int result = SLOTSHARE_FULL;
    for (int i = 0; i < wanted; i++) {
        result = slotshare_counters_acquire(search->handle, batch, &out->slot[out->count], 0);
        if (result != SLOTSHARE_FULL) {
            break;
        }
    }
    if (result == SLOTSHARE_OK) {
        out->count++;
    }
    return result;
}

_Static_assert(2 * SLOTSHARE_COUNTERS_MAX <= SLOTSHARE_LIMITS_MAX,
               "a batch must have room for its counters of connections and of rates");

/* Return how many slots will count a message: one for each naming. But each slot needs a counter of
 * connections. Any number of them can use the spare for that. */
static unsigned count_named_slots(const struct search *search) {
    if (search->has_spare) {
        return search->naming_count;
    }
    return MIN(search->naming_count, search->connections.count);
}

/* Is a counter left, or a naming without a slot? */
static bool needs_another_batch(const struct search *search, unsigned next_connection,
                                unsigned next_rate, const struct site_slots *acquired) {
    if (next_connection < search->connections.count || next_rate < search->rates.count) {
        return true;
    }
    return acquired->count < acquired->counting;
}

/* Fill an empty batch with the next counters: up to SLOTSHARE_COUNTERS_MAX of connections, and as
 * many of rates. Rates come only after all connections, because a release does not undo them.
 * @param next_connection, next_rate  the first counters that are in no batch yet; are advanced
 * @param more_namings  later batches have namings, and need a counter of connections each */
static void build_batch(const struct search *search, unsigned *next_connection, unsigned *next_rate,
                        bool more_namings, slotshare_counters *batch) {
    const unsigned max_connections = more_namings ? 1 : SLOTSHARE_COUNTERS_MAX;
    const uint16_t connections =
        fill_counter_batch(batch, &search->connections, next_connection, max_connections);
    if (connections == 0 && search->has_spare) { /* a slot cannot consist of rates alone */
        batch->counter[0].index = search->spare.index;
        batch->counter[batch->count++].generation = search->spare.generation;
    }

    const bool only_rates_left = *next_connection == search->connections.count && !more_namings;
    if (only_rates_left) {
        batch->rates = fill_counter_batch(batch, &search->rates, next_rate, SLOTSHARE_COUNTERS_MAX);
    } else {
        batch->rates = 0;
    }
}

static bool has_naming(const struct site_slots *slots, unsigned batch_index) {
    return batch_index < slots->counting;
}

/* Acquire all counters in batches, or none. The first out->counting batches carry the names of the
 * namings, and the rest those of the first host. */
static int acquire_in_batches(const struct search *search, int wanted, struct site_slots *out) {
    unsigned next_connection = 0;
    unsigned next_rate = 0;
    int result = SLOTSHARE_OK;

    out->counting = count_named_slots(search);
    while (needs_another_batch(search, next_connection, next_rate, out)) {
        const unsigned index = out->count; /* each earlier batch has added one slot */
        const bool more_namings = has_naming(out, index + 1);
        slotshare_counters batch =
            has_naming(out, index) ? search->naming[index].names : search->first;
        batch.count = 0;
        build_batch(search, &next_connection, &next_rate, more_namings, &batch);

        result = acquire_batch(search, &batch, wanted, out);
        if (result != SLOTSHARE_OK) {
            break;
        }
    }

    if (result != SLOTSHARE_OK) {
        site_release(search->handle, out);
    }
    return result;
}

/* Add the limits of the connection's own domain, and those of the other domains. */
static int add_limits_of_all_domains(struct search *search, const struct slotshare_connection *to,
                                     const struct site_domain *others) {
    int result = add_limits_of_domain(search, to->host, to->domain);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    for (const struct site_domain *other = others; other != NULL; other = other->next) {
        result = add_limits_of_domain(search, to->host, other->name);
        if (result != SLOTSHARE_OK) {
            return result;
        }
    }
    return SLOTSHARE_OK;
}

int site_acquire(slotshare *handle, const struct slotshare_connection *to, const char *skip,
                 const struct site_domain *others, int wanted, struct site_slots *out) {
    enum { TRIES = 100 };
    int result = SLOTSHARE_ESTALE; /* limits or counters have changed: find them again */

    out->count = 0;
    for (int i = 0; result == SLOTSHARE_ESTALE && i < TRIES; i++) {
        struct search search = {.handle = handle, .to = *to, .skip = skip};

        result = add_limits_of_all_domains(&search, to, others);
        if (result == SLOTSHARE_OK) {
            result = acquire_in_batches(&search, wanted, out);
        }
        out->limited = search.limited;
    }
    return result;
}
