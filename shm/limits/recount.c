/* SPDX-License-Identifier: MIT */
#include "shm/limits/recount.h"

#include <stdlib.h>
#include <string.h>

#include "conf/base/array.h"
#include "conf/base/hash.h"
#include "shm/limits/caps.h"
#include "shm/limits/excess.h"
#include "shm/segment/atomic_copy.h"
#include "shm/table/counter.h"
#include "shm/table/slot.h"
#include "shm/wait/wait.h"

/* ---- the names of a connection --------------------------------------------------------------- */

/* Host, domain and binding, each with a NUL. Omit a name that does not fit, as if the caller had
 * not set it. */
bool pack_connection_names(const struct slotshare_connection *connection,
                           slotshare_counters *counters) {
    bool whole = true;
    const char *const names[] = {connection->host, connection->domain, connection->binding};
    size_t used = 0;
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        const size_t left = sizeof counters->names - used - (2 - i);
        const size_t length = names[i] == NULL ? 0 : strnlen(names[i], left);
        if (length < left) {
            memcpy(counters->names + used, names[i] == NULL ? "" : names[i], length);
            used += length;
        }
        whole = whole && length < left;
        counters->names[used++] = '\0';
    }
    counters->length = (uint16_t)used;
    counters->key = XXH3_64bits(counters->names, used);
    return whole;
}

/* @param text  SLOTSHARE_NAMES_MAX bytes of any value, and room for three more */
static struct slotshare_connection split_names(char *text) {
    memset(text + SLOTSHARE_NAMES_MAX, 0, 3);
    const char *domain = text + strlen(text) + 1;
    return (struct slotshare_connection){domain + strlen(domain) + 1, domain, text};
}

struct slotshare_connection unpack_connection_names(const slotshare_counters *counters,
                                                    char *text) {
    memcpy(text, counters->names, SLOTSHARE_NAMES_MAX);
    return split_names(text);
}

const char *packed_binding_name(const slotshare_counters *counters) {
    const size_t length = counters->length;
    if (length == 0 || length > sizeof counters->names || counters->names[length - 1] != '\0') {
        return "";
    }
    const char *before = memrchr(counters->names, '\0', length - 1);
    return before != NULL ? before + 1 : "";
}

void write_connection_names(struct slot_names *names, const slotshare_counters *counters) {
    const size_t most = sizeof counters->names;
    const size_t length = counters->length < most ? counters->length : most;
    /* If the process dies in here, there is no key, and the next user of the record writes the
     * text. */
    atomic_store_explicit(&names->key, 0, memory_order_relaxed);
    atomic_thread_fence(memory_order_release);
    for (size_t at = 0; at < length; at += sizeof(uint64_t)) {
        uint64_t word = 0;
        memcpy(&word, counters->names + at, length - at < sizeof word ? length - at : sizeof word);
        atomic_store_explicit(&names->text[at / sizeof word], word, memory_order_relaxed);
    }
    atomic_store_explicit(&names->key, counters->key, memory_order_release);
}

/* Copy the names of a slot's connection. @return false: they have changed, or are damaged */
static bool copy_connection_names(const struct segment *segment, uint32_t slot, char *text,
                                  struct slotshare_connection *connection) {
    const struct slot_names *names = &segment->names[slot];
    const uint64_t key = atomic_load_explicit(&names->key, memory_order_acquire);
    atomic_copy_load(text, names->text, SLOTSHARE_NAMES_MAX);
    *connection = split_names(text);
    const char *end = connection->binding + strlen(connection->binding) + 1;
    return end <= text + SLOTSHARE_NAMES_MAX && XXH3_64bits(text, (size_t)(end - text)) == key;
}

bool read_connection_names(const struct segment *segment, slotshare_slot slot, char *text,
                           struct slotshare_connection *connection) {
    return slot_is_held(segment, slot) &&
           copy_connection_names(segment, (uint32_t)slot.record, text, connection) &&
           slot_is_held(segment, slot);
}

/* ---- the counters of a connection ------------------------------------------------------------ */

/* Counters with a limit that a connection needs. */
struct needs {
    uint64_t key; /* the key of the connection's names */
    uint32_t count;
    uint32_t counter[SLOTSHARE_COUNTERS_MAX];
};

/* Find what the connection of this slot needs now. @return false: it has ended, or is damaged */
static bool find_required_counters(const struct segment *segment, uint32_t me, uint32_t slot,
                                   struct needs *out) {
    char text[SLOTSHARE_NAMES_MAX + 3];
    struct slotshare_connection names;
    struct ruleset_matches matches;
    uint64_t rules;
    out->count = 0;
    if (!copy_connection_names(segment, slot, text, &names)) {
        return false;
    }
    if (caps_resolve_connection(segment, &names, false, &matches, &rules) != SLOTSHARE_OK) {
        return true;
    }
    for (uint32_t i = 0; i < matches.count; i++) {
        const struct ruleset_match *match = &matches.match[i];
        struct counter_setup setup;
        uint32_t generation;
        uint32_t *counter = &out->counter[out->count];
        if (conf_is_rate_limit(match->option) || /* the connection began before the limit existed */
            caps_get_setup_from_match(segment, match, rules, &setup) != SLOTSHARE_OK ||
            (cap_reserve(caps_compute_base_cap(&setup)) == CAP_UNLIMITED && setup.ceiling == 0)) {
            continue;
        }
        /* If the table is too full to create the counter, that counter has no slots either. */
        if (counter_insert(segment, me, match->counter, match->length, false, counter,
                           &generation) == SLOTSHARE_OK) {
            caps_revalidate(segment, *counter);
            out->count++;
        }
    }
    return true;
}

/* Does the connection of this slot have a slot of the counter, or has it ended? */
static bool connection_holds_counter(const struct segment *segment, uint32_t slot,
                                     uint32_t counter) {
    const struct slot *slots = segment->slots;
    const uint64_t word = atomic_load_explicit(&slots[slot].word, memory_order_acquire);
    uint32_t record[SLOTSHARE_COUNTERS_MAX];
    bool found =
        slot_find_all_of_connection(segment, (slotshare_slot){slot, word}, record) != SLOTSHARE_OK;
    for (uint32_t i = 0; !found && i <= slot_linked_count(word); i++) {
        found = atomic_load_explicit(&slots[record[i]].counter, memory_order_relaxed) == counter;
    }
    return found;
}

/* ---- one pass -------------------------------------------------------------------------------- */

/* A counter that counts a connection, without a slot for it. */
struct miss {
    uint64_t since;
    uint32_t counter, slot;
};

struct pass {
    const struct segment *segment;
    uint32_t me, number;
    uint64_t limits_gen; /* connections need the same counters since this limits generation */
    /* The counters of the last names, by their keys, because many connections have the same. */
    struct needs known[64];
    struct miss *miss;
    size_t misses, room;
};

/* Sort by counter, oldest first, as in excess.c. */
static int compare_by_counter_then_age(const void *one, const void *other) {
    const struct miss *a = one;
    const struct miss *b = other;
    if (a->counter != b->counter) {
        return a->counter < b->counter ? -1 : 1;
    }
    return a->since != b->since ? (a->since < b->since ? -1 : 1) : a->slot < b->slot ? -1 : 1;
}

/* Add the counters where the connection has no slot. limits_gen: of its slot. @return false:
 * no memory */
static bool add_missing_slots(struct pass *pass, uint32_t slot, uint64_t limits_gen) {
    const struct segment *segment = pass->segment;
    struct slot *record = &segment->slots[slot];
    const uint64_t key = atomic_load_explicit(&segment->names[slot].key, memory_order_relaxed);
    struct needs *needs = &pass->known[key % (sizeof pass->known / sizeof *pass->known)];
    const size_t before = pass->misses;
    if (needs->key != key) {
        needs->key = key;
        if (!find_required_counters(segment, pass->me, slot, needs)) {
            needs->key = 0;
            return true;
        }
    }
    for (uint32_t i = 0; i < needs->count; i++) {
        if (connection_holds_counter(segment, slot, needs->counter[i])) {
            continue;
        }
        struct miss *miss = array_add(&pass->miss, &pass->misses, &pass->room, sizeof *miss);
        if (miss == NULL) {
            return false;
        }
        miss->since = atomic_load_explicit(&record->since, memory_order_relaxed);
        miss->counter = needs->counter[i];
        miss->slot = slot;
        counter_bitmap_add(segment->carried_over, miss->counter); /* it stays in the set */
    }
    /* Compare-and-swap, because the record can have another connection now, under the current
     * limits generation. */
    atomic_compare_exchange_strong_explicit(&record->limits_gen, &limits_gen,
                                            pass->misses > before ? LIMITS_GEN_CARRIED_OVER
                                                                  : pass->limits_gen,
                                            memory_order_relaxed, memory_order_relaxed);
    return true;
}

/* Find the missing slots of all connections that were opened under other rule sets, or may have
 * been. @return false: no memory */
static bool find_missing_slots(struct pass *pass) {
    const struct segment *segment = pass->segment;
    for (uint32_t i = 0; i < slot_count(segment); i++) {
        const struct slot *slot = &segment->slots[i];
        /* acquire: data that was written before the slot was acquired */
        uint64_t word = atomic_load_explicit(&slot->word, memory_order_acquire);
        uint64_t limits_gen = atomic_load_explicit(&slot->limits_gen, memory_order_relaxed);
        if (slot_state(word) == SLOT_HELD && limits_gen != LIMITS_GEN_NONE &&
            limits_gen < pass->limits_gen && !add_missing_slots(pass, i, limits_gen)) {
            return false;
        }
    }
    array_sort(pass->miss, pass->misses, sizeof *pass->miss, compare_by_counter_then_age);
    return true;
}

/* ---- results --------------------------------------------------------------------------------- */

/* A counter stores the last bits of a pass's number. */
static bool is_later_recount_pass(uint32_t bits, uint32_t number) {
    return (int32_t)((bits - number) << 20) > 0;
}

/* Was this pass stopped for so long that the bits are ambiguous? */
static bool recount_pass_is_outdated(const struct pass *pass) {
    return atomic_load_explicit(&pass->segment->header->pass, memory_order_relaxed) - pass->number >
           1000;
}

/* Store the result in the counter. @return true: it counts fewer connections than before */
static bool store_carried_over_count(const struct pass *pass, uint32_t index, uint32_t count) {
    struct counter *counter = &pass->segment->counters[index];
    uint32_t before = atomic_load_explicit(&counter->carried_over, memory_order_relaxed);
    if (before == 0 && count == 0) {
        return false;
    }
    count = count < COUNT_MAX ? count : COUNT_MAX;
    /* release, and then the touch: as with a lower cap (slot.h, rule 7) */
    do {
        if (is_later_recount_pass(before >> 20, pass->number)) {
            return false;
        }
    } while (!atomic_compare_exchange_weak_explicit(&counter->carried_over, &before,
                                                    pack_carried_over_word(pass->number, count),
                                                    memory_order_release, memory_order_relaxed));
    if (count > carried_over_count(before)) {
        uint32_t held = slot_invalidate_acquires(pass->segment, pass->me, counter);
        excess_on_count_raised(counter, held + carried_over_count(before), held + count);
    }
    return count < carried_over_count(before);
}

/* Mark the oldest connections, as many as are above what this host can hold. */
static void mark_oldest_as_excess(const struct pass *pass, const struct miss *miss, size_t count) {
    const struct counter *counter = &pass->segment->counters[miss->counter];
    const size_t above = excess_connection_count(pass->segment, counter);
    for (size_t i = 0; i < count && i < above; i++) {
        struct slot *slot = &pass->segment->slots[miss[i].slot];
        uint64_t past = LIMITS_GEN_CARRIED_OVER;
        atomic_compare_exchange_strong_explicit(&slot->limits_gen, &past,
                                                LIMITS_GEN_EXCESS | miss[i].counter,
                                                memory_order_relaxed, memory_order_relaxed);
    }
}

/* @return true: a counter counts fewer than before */
static bool update_carried_over_count(const struct pass *pass, uint32_t index, size_t first,
                                      size_t count) {
    if (recount_pass_is_outdated(pass)) {
        return false;
    }
    bool fewer = store_carried_over_count(pass, index, (uint32_t)count);
    if (fewer) {
        wait_wake_all_of_counter(pass->segment, &pass->segment->counters[index]);
    }
    if (count > 0) {
        mark_oldest_as_excess(pass, &pass->miss[first], count);
    }
    return fewer;
}

/* Update each counter that lacks connections now, or did before. The set has the same order as the
 * misses. */
static bool update_carried_over_counts(const struct pass *pass) {
    const struct segment *segment = pass->segment;
    bool fewer = false;
    size_t at = 0;
    for (uint32_t i = 0; (i = counter_bitmap_next(segment, segment->carried_over, i)) != UINT32_MAX;
         i++) {
        const size_t first = at;
        while (at < pass->misses && pass->miss[at].counter == i) {
            at++;
        }
        fewer |= update_carried_over_count(pass, i, first, at - first);
    }
    return fewer;
}

/* ---- passes ---------------------------------------------------------------------------------- */

/* @return true: a counter counts fewer connections than before */
static bool run_recount_pass(const struct segment *segment, uint32_t me, uint32_t left) {
    struct header *header = segment->header;
    /* seq_cst: a pass with a later number sees the same limits generation or a later one */
    struct pass pass = {.segment = segment,
                        .me = me,
                        .number =
                            atomic_fetch_add_explicit(&header->pass, 1, memory_order_seq_cst) + 1,
                        .limits_gen = atomic_load_explicit(&header->needs, memory_order_seq_cst)};
    bool fewer = false;
    if (find_missing_slots(&pass)) {
        fewer = update_carried_over_counts(&pass);
        uint32_t next = pass.misses > 0 ? RECOUNT_PASSES : left - 1;
        /* If this fails, limits have changed or another pass has ended. */
        atomic_compare_exchange_strong_explicit(&header->carried_over, &left, next,
                                                memory_order_relaxed, memory_order_relaxed);
    }
    free(pass.miss);
    return fewer;
}

bool recount_run_if_due(const struct segment *segment, uint32_t me) {
    uint32_t left = atomic_load_explicit(&segment->header->carried_over, memory_order_relaxed);
    return left != 0 && run_recount_pass(segment, me, left);
}
