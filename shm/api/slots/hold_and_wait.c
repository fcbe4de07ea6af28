/* SPDX-License-Identifier: MIT */
#include "shm/api/slots/hold_and_wait.h"

#include <string.h>

#include "shm/limits/caps.h"
#include "shm/limits/recount.h"
#include "shm/table/counter.h"
#include "shm/table/slot.h"

enum {
    KEPT_ONE_IN = 20,
    RESOLVED_MAX = 16, /* holders whose names are resolved in one scan */
};

/* An open connection, and the indexes of the counters of which it has slots. */
struct holder {
    slotshare_slot slot;
    uint32_t count, counter[SLOTSHARE_COUNTERS_MAX];
};

/* Find the first open connection from slot record *next on, and advance *next. A kept slot is none,
 * because only the last slot of a connection has a generation of limits. */
static bool next_open_connection(const struct segment *segment, uint32_t *next,
                                 struct holder *out) {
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

static bool connection_holds_counter(const struct holder *holder, uint32_t index) {
    for (uint32_t i = 0; i < holder->count; i++) {
        if (holder->counter[i] == index) {
            return true;
        }
    }
    return false;
}

bool should_keep_slot_while_waiting(const struct segment *segment,
                                    const slotshare_counters *counters, uint32_t at,
                                    uint32_t kept) {
    uint32_t open[SLOTSHARE_COUNTERS_MAX] = {0};
    uint32_t outside = 0; /* bit i: a holder of the awaited counter has no slot of number i */
    bool held = false;
    struct holder holder;
    for (uint32_t next = 0; next_open_connection(segment, &next, &holder);) {
        const bool awaited = connection_holds_counter(&holder, counters->counter[at].index);
        held = held || awaited;
        for (uint32_t i = 0; i < at; i++) {
            const bool has = connection_holds_counter(&holder, counters->counter[i].index);
            open[i] += has;
            outside |= (uint32_t)(awaited && !has) << i;
        }
    }
    for (uint32_t i = 0; i < at; i++) {
        const struct counter *counter = &segment->counters[counters->counter[i].index];
        const uint32_t taken =
            counter_word_count(atomic_load_explicit(&counter->word, memory_order_relaxed));
        if (taken > open[i] + (i < kept) + open[i] / KEPT_ONE_IN) {
            return false;
        }
    }
    return held && outside == (1u << at) - 1;
}

/* Does the rate limit with this name count the connection, or its messages? */
static bool rate_limit_counts_connection(const struct segment *segment,
                                         const struct slotshare_connection *connection,
                                         const char *name) {
    struct ruleset_matches matches;
    for (int message = 0; message < 2; message++) {
        if (caps_resolve_connection(segment, connection, message != 0, &matches, NULL) !=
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

bool should_keep_rate_while_waiting(const struct segment *segment, uint32_t awaited,
                                    uint32_t rate) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    char text[SLOTSHARE_NAMES_MAX + 3];
    struct slotshare_connection connection;
    struct holder holder;
    uint32_t left = counter_name(segment, rate, name) > 0 ? RESOLVED_MAX : 0;
    for (uint32_t next = 0; left > 0 && next_open_connection(segment, &next, &holder);) {
        if (connection_holds_counter(&holder, awaited) &&
            read_connection_names(segment, holder.slot, text, &connection)) {
            if (!rate_limit_counts_connection(segment, &connection, name)) {
                return true;
            }
            left--;
        }
    }
    return false;
}
