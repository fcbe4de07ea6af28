/* SPDX-License-Identifier: MIT */
/*
 * Decide whether a waiter should keep what it has got of one limit while it waits for another.
 *
 * Keeping protects the waiter from starvation, but blocks other mail. It is useless if the
 * awaited limit is nested in the kept one, because every connection that ends then frees a slot
 * of both. This file finds that out from the open connections: the limits are not nested if some
 * connection holds the awaited one without counting in the kept one.
 *
 * The scans take no lock. They affect only the order of callers, so their reads are relaxed.
 */
#include "shm/api/slots/hold_and_wait.h"

#include <string.h>

#include "shm/limits/caps.h"
#include "shm/limits/recount.h"
#include "shm/table/counter.h"
#include "shm/table/slot.h"

enum {
    KEPT_ONE_IN = 20,  /* waiters may reserve one slot, and one more for so many open connections */
    RESOLVED_MAX = 16, /* the connections whose names are resolved in one scan */
};

/* An open connection, and the indexes of the counters of which it has slots. */
struct open_connection {
    slotshare_slot slot;
    uint32_t count;
    uint32_t counter[SLOTSHARE_COUNTERS_MAX];
};

/* Find the first open connection from slot record *next on, and advance *next. A slot that a waiter
 * only keeps is skipped, because only the last slot of a connection has a generation of limits. */
static bool next_open_connection(const struct segment *segment, uint32_t *next,
                                 struct open_connection *out) {
    uint32_t record[SLOTSHARE_COUNTERS_MAX];

    while (*next < slot_count(segment)) {
        const struct slot *slot = &segment->slots[*next];
        out->slot = (slotshare_slot){
            .record = (*next)++, .tag = atomic_load_explicit(&slot->word, memory_order_relaxed)};
        if (slot_state(out->slot.tag) != SLOT_HELD ||
            atomic_load_explicit(&slot->limits_gen, memory_order_relaxed) == LIMITS_GEN_NONE ||
            slot_find_all_of_connection(segment, out->slot, record) != SLOTSHARE_OK) {
            continue;
        }

        out->count = 1 + slot_linked_count(out->slot.tag);
        for (uint32_t i = 0; i < out->count; i++) {
            out->counter[i] =
                atomic_load_explicit(&segment->slots[record[i]].counter, memory_order_relaxed);
        }
        return true;
    }
    return false;
}

static bool connection_holds_counter(const struct open_connection *open, uint32_t index) {
    for (uint32_t i = 0; i < open->count; i++) {
        if (open->counter[i] == index) {
            return true;
        }
    }
    return false;
}

bool hold_and_wait_keeps_slots(const struct segment *segment, const slotshare_counters *counters,
                               uint32_t position, uint32_t kept) {
    uint32_t open_count[SLOTSHARE_COUNTERS_MAX] = {0}; /* the open connections of each counter */
    /* Bit i: a connection holds the awaited counter, but has no slot of the one at position i. */
    uint32_t not_nested = 0;
    bool is_awaited_held = false;
    struct open_connection open;

    for (uint32_t next = 0; next_open_connection(segment, &next, &open);) {
        const bool holds_awaited =
            connection_holds_counter(&open, counters->counter[position].index);
        is_awaited_held = is_awaited_held || holds_awaited;
        for (uint32_t i = 0; i < position; i++) {
            const bool holds_earlier = connection_holds_counter(&open, counters->counter[i].index);
            open_count[i] += holds_earlier;
            not_nested |= (uint32_t)(holds_awaited && !holds_earlier) << i;
        }
    }

    /* Slots that belong to neither an open connection nor the caller are reserved by other waiters.
     * Keep nothing if these are more than one for each KEPT_ONE_IN open connections. */
    for (uint32_t i = 0; i < position; i++) {
        const struct counter *counter = &segment->counters[counters->counter[i].index];
        const uint32_t in_use =
            counter_word_count(atomic_load_explicit(&counter->word, memory_order_relaxed));
        if (in_use > open_count[i] + (i < kept) + open_count[i] / KEPT_ONE_IN) {
            return false;
        }
    }

    /* Keeping helps only if the awaited limit is nested in none of the earlier ones, so if the bits
     * of all positions before it are set. */
    return is_awaited_held && not_nested == (1u << position) - 1;
}

/* Return whether the rate limit with this name counts the connection or its messages; true also if
 * that cannot be found out. */
static bool rate_limit_counts_connection(const struct segment *segment,
                                         const struct slotshare_connection *connection,
                                         const char *name) {
    struct ruleset_matches matches;

    enum { OF_CONNECTION, OF_MESSAGES, KINDS };
    for (int kind = OF_CONNECTION; kind < KINDS; kind++) {
        const bool is_message = kind != OF_CONNECTION;
        if (caps_resolve_connection(segment, connection, is_message, &matches, NULL) !=
            SLOTSHARE_OK) {
            return true;
        }

        for (uint32_t i = 0; i < matches.count; i++) {
            if (strcmp(matches.match[i].counter, name) == 0) {
                return true;
            }
        }
    }
    return false;
}

bool hold_and_wait_keeps_rate(const struct segment *segment, uint32_t awaited, uint32_t rate) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    char text[UNPACKED_NAMES_SIZE];
    struct slotshare_connection connection;
    struct open_connection open;
    const bool has_name = counter_name(segment, rate, name) > 0;

    /* Keeping helps if a connection holds the awaited limit without counting in the rate limit.
     * Check only a few connections, and none if the rate limit has left the table. */
    uint32_t checks_left = has_name ? RESOLVED_MAX : 0;
    for (uint32_t next = 0; checks_left > 0 && next_open_connection(segment, &next, &open);) {
        if (!connection_holds_counter(&open, awaited) ||
            !connection_names_read(segment, open.slot, text, &connection)) {
            continue;
        }
        if (!rate_limit_counts_connection(segment, &connection, name)) {
            return true;
        }
        checks_left--;
    }
    return false;
}
