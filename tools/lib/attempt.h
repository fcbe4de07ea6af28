/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Decisions about one attempt to deliver a message, which Exim's module and slotshare-socket share.
 *
 * A mail server can try several addresses for a message, and a rate limit must count it once, when
 * it reaches a receiver. So an attempt checks that the rate limits admit the message before it
 * connects, acquires only a connection slot, and counts the message at the greeting. If a rate
 * limit is exhausted, the attempt waits in the library's queue instead, which keeps the order and
 * shows the demand to the cluster, but counts the message at the end of the wait. Either way, the
 * count is valid for all later addresses with the same rate limits.
 *
 * Example: 10 messages a minute, and a host with an unreachable IPv6 address. Each message takes a
 * slot for IPv6, fails, connects by IPv4, and is counted there. So 10 messages leave, and not 5.
 */
#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include <slotshare/slotshare.h>
#include <slotshare/stat.h>

#include "tools/lib/safe_call.h"

/** The enforced limits for messages and recipients that apply to a connection. */
struct message_rates {
    uint64_t key;  /**< identifies this set of counters; 0: it is empty */
    bool can_wait; /**< counting can wait for the greeting: there is capacity, and nobody waits for
                      it */
    uint32_t count;
    struct message_rate {
        uint64_t counter; /**< as hash_of_limit_counter() */
        bool of_recipients;
        int room; /**< messages or recipients that this host can still send */
    } rate[SLOTSHARE_COUNTERS_MAX];
};

/** Return a hash of the name of a limit's counter. */
static inline uint64_t hash_of_limit_counter(const struct slotshare_limit *limit) {
    return XXH3_64bits(limit->counter, strlen(limit->counter));
}

static inline size_t name_length(const char *name) {
    return name != NULL ? strlen(name) : 0;
}

/* A long rate limit refuses for a moment whenever the bridge must store more of it on the disk. */
static inline bool rate_admits_soon(slotshare *handle, const struct slotshare_limit *rate) {
    enum { SOON_MS = 100 };
    struct slotshare_segment_stat stat;
    return rate->would_admit ||
           (rate->retry_ms <= SOON_MS && rate->in_use < rate->share &&
            slotshare_stat_segment(handle, &stat) == SLOTSHARE_OK && stat.bridge_alive);
}

/** Find the limits for messages and recipients in an explanation. */
static inline void message_rates_read(slotshare *handle,
                                      const struct slotshare_connection *connection,
                                      const struct slotshare_explanation *why,
                                      struct message_rates *out) {
    /* slotshare_message_for() needs the names, and a slot stores only short ones. */
    *out = (struct message_rates){.can_wait = name_length(connection->binding) +
                                                  name_length(connection->domain) +
                                                  name_length(connection->host) + 3 <=
                                              SLOTSHARE_NAMES_MAX};
    for (uint32_t i = 0; i < why->count && out->count < SLOTSHARE_COUNTERS_MAX; i++) {
        const struct slotshare_limit *limit = &why->counter[i];
        if (limit->seconds == 0 || limit->observed || limit->limit == SLOTSHARE_UNLIMITED) {
            continue;
        }
        const enum slotshare_unit unit = get_limit_details(handle, limit, NULL).unit;
        if (unit != SLOTSHARE_UNIT_CONNECTIONS) {
            out->rate[out->count++] =
                (struct message_rate){.counter = hash_of_limit_counter(limit),
                                      .of_recipients = unit == SLOTSHARE_UNIT_RECIPIENTS,
                                      .room = limit->share - limit->in_use};
            out->key = (out->key + hash_of_limit_counter(limit)) | 1;
            out->can_wait = out->can_wait && limit->waiting == 0 && rate_admits_soon(handle, limit);
        }
    }
}

/**
 * Return how many deliveries of new mail can wait for a full limit. Each has a process, and locks
 * its message against the operator's commands, so it is only a few for each slot.
 * @param least  the number for queue runners
 */
static inline int64_t max_waiters_for_new_mail(const struct slotshare_limit *limit, int64_t least) {
    enum { PER_SLOT = 5, MOST = 100 };
    const int64_t most = limit->limit < MOST / PER_SLOT ? PER_SLOT * (int64_t)limit->limit : MOST;
    return most > least ? most : least;
}

/** New mail waits in slices, and only while its limit keeps giving slots to others. So a receiver
 * that hangs keeps no message locked, or away from an equal MX host, for longer than one slice. */
enum { BURST_SLICE_MS = 10000 };

struct takes_search {
    const char *counter;
    uint64_t takes;
};

static inline int read_acquire_count(const struct slotshare_counter_stat *counter, void *arg) {
    struct takes_search *search = arg;
    const bool found = strcmp(counter->name, search->counter) == 0;
    search->takes = found ? counter->takes : 0;
    return found;
}

/** Return how many slots of a counter this host has acquired so far. */
static inline uint64_t count_acquires(slotshare *handle, const char *counter) {
    struct takes_search search = {.counter = counter};
    (void)slotshare_stat_counters(handle, read_acquire_count, &search);
    return search.takes;
}

/* Does a section apply to this host that does not apply to every host? */
static inline bool host_has_own_section(slotshare *handle, struct slotshare_connection to,
                                        const char *host) {
    struct slotshare_explanation own, any;
    to.host = host;
    const bool known = slotshare_explain(handle, &to, &own) == SLOTSHARE_OK;
    to.host = "any.invalid";
    if (!known || slotshare_explain(handle, &to, &any) != SLOTSHARE_OK) {
        return false;
    }
    for (uint32_t i = 0; i < own.count; i++) {
        bool is_common = own.counter[i].scope == SLOTSHARE_SCOPE_NONE;
        for (uint32_t k = 0; k < any.count; k++) {
            is_common = is_common || strcmp(own.counter[i].section, any.counter[k].section) == 0;
        }
        if (!is_common) {
            return true;
        }
    }
    return false;
}

/**
 * Exim replaces the name of a smarthost by the target of its CNAME record. Use the configured name
 * instead, if a section applies to it by name, and none to the target.
 * @param alias  the configured name; NULL or "": none
 */
static inline void use_host_alias_if_it_has_limits(slotshare *handle,
                                                   struct slotshare_connection *connection,
                                                   const char *alias) {
    if (alias != NULL && alias[0] != '\0' && host_has_own_section(handle, *connection, alias) &&
        !host_has_own_section(handle, *connection, connection->host)) {
        connection->host = alias;
    }
}
