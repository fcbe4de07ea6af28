/* SPDX-License-Identifier: MIT */
/*
 * Turn the library's explanation of a connection into a compact *view* of its limits, and answer
 * the questions that holders of slots ask of it. Each enforced limit becomes a *bound*.
 *
 * A view also has two keys, with which a holder groups connections that have the same limits. Each
 * key is a sum of the hashes of counters' names, so the order of the limits does not matter.
 *
 * A limit is *closed* if it refuses because it is 0, or because this host is drained. A rate limit
 * is *exhausted* if it admits again only after the caller's timeout. Waiting is *futile* in both
 * cases.
 */
#include "shm/monitor/mail/limits.h"

#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include <slotshare/stat.h>

#include "base/macros.h"
#include "conf/base/sender.h"

/* ---- explanations ---- */

bool limits_omit_invalid_name(slotshare *handle, struct slotshare_connection *connection) {
    const char **const names[] = {&connection->host, &connection->domain};
    struct slotshare_step step[SLOTSHARE_STEPS];

    for (size_t i = 0; i < ARRAY_SIZE(names); i++) {
        /* Test each name alone, in the place of the host. */
        const struct slotshare_connection to = {.host = *names[i]};
        if (slotshare_explain_steps(handle, &to, step) == SLOTSHARE_ENAME) {
            *names[i] = NULL;
            return true;
        }
    }
    return false;
}

struct slotshare_detail limits_read_details(slotshare *handle, const struct slotshare_limit *limit,
                                            const char *binding) {
    struct slotshare_detail detail = {0};

    (void)slotshare_explain_detail(handle, limit->counter, binding, &detail, sizeof detail);
    return detail;
}

const struct bound *limits_find_too_small(const struct limits_view *limits, unsigned recipients) {
    const struct bound *smallest = NULL;

    for (const struct bound *bound = limits->bound; bound < limits->bound + limits->count;
         bound++) {
        if (bound->limit > 0 && bound_cost_of_message(bound, recipients) > bound->limit) {
            recipients = (unsigned)bound->limit;
            smallest = bound;
        }
    }
    return smallest;
}

unsigned limits_max_recipients(const struct limits_view *limits, unsigned recipients) {
    const struct bound *smallest = limits_find_too_small(limits, recipients);
    return smallest != NULL ? (unsigned)smallest->limit : recipients;
}

bool limits_any_applies(const struct slotshare_explanation *why) {
    for (uint32_t i = 0; i < why->count; i++) {
        if (why->counter[i].limit != SLOTSHARE_UNLIMITED) {
            return true;
        }
    }
    return false;
}

/* ---- the view ---- */

uint64_t limits_hash_name(const char *name) {
    return XXH3_64bits(name, strlen(name));
}

/* Return whether no released slot would open a limit. A counter without a limit has none to
 * release. */
static bool is_closed(enum slotshare_refusal refusal, const struct slotshare_limit *limit) {
    if (refusal == SLOTSHARE_REFUSAL_NONE) {
        return false;
    }
    return refusal_is_closure(refusal) || limit->limit == SLOTSHARE_UNLIMITED;
}

/* Return whether a rate limit admits now, or will in a moment. A quota refuses briefly whenever
 * the bridge must write its usage to disk again. */
static bool rate_admits_soon(slotshare *handle, const struct slotshare_limit *rate) {
    enum { SOON_MS = 100 };
    struct slotshare_segment_stat stat;

    if (rate->would_admit) {
        return true;
    }
    if (rate->retry_ms > SOON_MS || rate->in_use >= rate->share) {
        return false;
    }
    return slotshare_stat_segment(handle, &stat) == SLOTSHARE_OK && stat.bridge_alive;
}

static size_t name_length(const char *name) {
    return name != NULL ? strlen(name) : 0;
}

/* slotshare_message_for() needs the names, and a slot stores only short ones. */
static bool slot_can_store_names(const struct slotshare_connection *to) {
    enum { TERMINATORS = 3 }; /* one for each name */
    const size_t length =
        name_length(to->binding) + name_length(to->domain) + name_length(to->host);

    return length + TERMINATORS <= SLOTSHARE_NAMES_MAX;
}

/* Enter a limit into the fields that describe the view as a whole. */
static void add_to_key_and_units(struct limits_view *view, const struct bound *bound,
                                 bool is_limited) {
    if (bound_is_pace(bound)) {
        view->units |= 1U << SLOTSHARE_UNIT_MESSAGES; /* a pace must see each message */
        return;
    }
    if (!is_limited) {
        return;
    }

    if (!bound_is_by_sender(bound)) {
        view->key += bound->id;
    }
    view->units |= 1U << bound->unit;
    view->has_quota |= bound_counts_accepted(bound);
}

/* Bit 0 is always set, because the key 0 means that no bound counts messages. The other bits are
 * the sum of the ids. */
static uint64_t add_to_message_key(uint64_t key, uint64_t id) {
    const uint64_t in_use_bit = 1;

    return (key + (id & ~in_use_bit)) | in_use_bit;
}

void limits_from_explanation(slotshare *handle, const struct slotshare_connection *to,
                             const struct slotshare_explanation *why, struct limits_view *out) {
    *out = (struct limits_view){.can_count_later = slot_can_store_names(to)};

    for (uint32_t i = 0; i < why->count; i++) {
        const struct slotshare_limit *limit = &why->counter[i];
        const bool is_limited = limit->limit != SLOTSHARE_UNLIMITED;
        if (!is_limited && limit->would_admit) {
            continue;
        }

        const struct slotshare_detail detail = limits_read_details(handle, limit, to->binding);
        const enum slotshare_refusal refusal =
            slotshare_explain_refusal(handle, why, i, /* recipients = */ 1);
        const struct bound bound = {
            .id = limits_hash_name(limit->counter),
            .index = i,
            .unit = detail.unit,
            .flags = detail.flags,
            .admits = limit->would_admit != 0,
            .refusal = refusal,
            .is_closed = is_closed(refusal, limit),
            .limit = limit->limit,
            .share = limit->share,
            .in_use = limit->in_use,
            .cluster_in_use = limit->cluster_in_use,
            .waiting = limit->waiting,
            .window_ms = INT64_C(1000) * limit->seconds,
            .retry_ms = limit->retry_ms <= INT64_MAX ? (int64_t)limit->retry_ms : -1};

        add_to_key_and_units(out, &bound, is_limited);
        if (!limit->observed || !limit->would_admit) {
            out->bound[out->count++] = bound;
        }

        if (is_limited && !limit->observed && bound_counts_messages(&bound)) {
            out->message_key = add_to_message_key(out->message_key, bound.id);
            out->can_count_later &= limit->waiting == 0 && rate_admits_soon(handle, limit);
        }
    }
}

int limits_read(slotshare *handle, struct slotshare_connection *to, unsigned recipients,
                struct slotshare_explanation *why, struct limits_view *out) {
    /* Leave out invalid names, one at a time. */
    int result;
    do {
        result = slotshare_explain_for(handle, to, recipients, why);
    } while (result == SLOTSHARE_ENAME && limits_omit_invalid_name(handle, to));

    if (result == SLOTSHARE_OK) {
        limits_from_explanation(handle, to, why, out);
    } else {
        *out = (struct limits_view){0};
    }
    return result;
}

const struct bound *limits_find(const struct limits_view *limits, uint64_t id) {
    for (unsigned i = 0; i < limits->count; i++) {
        if (limits->bound[i].id == id) {
            return &limits->bound[i];
        }
    }
    return NULL;
}

bool limits_any_enforced_with_unit(const struct limits_view *limits, enum slotshare_unit unit) {
    for (unsigned i = 0; i < limits->count; i++) {
        if (limits->bound[i].unit == unit) {
            return true;
        }
    }
    return false;
}

/* ---- whether waiting is futile ---- */

/* In a cluster, this host can get a larger share, unless the hosts have used the whole limit. */
static bool is_exhausted_rate(const struct bound *bound, int64_t wait_ms) {
    const bool share_can_grow = bound->share < bound->limit && bound->cluster_in_use < bound->limit;

    if (bound->window_ms == 0 || bound->admits || share_can_grow) {
        return false;
    }
    return wait_ms >= 0 && bound->retry_ms > wait_ms;
}

bool bound_is_futile_to_wait_for(const struct bound *bound, int64_t wait_ms) {
    return bound->is_closed || is_exhausted_rate(bound, wait_ms);
}

const struct bound *limits_find_exhausted_rate(const struct limits_view *limits, int64_t wait_ms) {
    for (unsigned i = 0; i < limits->count; i++) {
        if (is_exhausted_rate(&limits->bound[i], wait_ms)) {
            return &limits->bound[i];
        }
    }
    return NULL;
}

uint64_t limits_lasting_cause(const struct limits_view *limits,
                              const struct slotshare_explanation *why, unsigned recipients) {
    for (unsigned i = 0; i < limits->count; i++) {
        const struct bound *bound = &limits->bound[i];
        if (bound->index != why->decisive || bound->admits) {
            continue;
        }

        if (bound->is_closed) {
            return bound->id +
                   1; /* an override can close the quota for which the mail has waited */
        }
        if (bound_is_quota(bound) && !bound_has_room(bound, recipients)) {
            return bound->id;
        }
    }
    return 0;
}

const struct bound *limits_find_futile(const struct limits_view *limits, int64_t wait_ms) {
    for (unsigned i = 0; i < limits->count; i++) {
        if (limits->bound[i].is_closed) {
            return &limits->bound[i];
        }
    }
    return limits_find_exhausted_rate(limits, wait_ms);
}

/* ---- sections ---- */

bool limits_have_section(const struct slotshare_explanation *why, const char *section) {
    for (uint32_t i = 0; i < why->count; i++) {
        if (strcmp(why->counter[i].section, section) == 0) {
            return true;
        }
    }
    return false;
}

bool limit_names_receiver(const struct slotshare_limit *limit,
                          const struct slotshare_explanation *common) {
    if (limit->scope == SLOTSHARE_SCOPE_NONE || *limit->section == '\0') {
        return false;
    }
    return !counter_is_of_sender(limit->counter) && !limits_have_section(common, limit->section);
}
