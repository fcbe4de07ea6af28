/* SPDX-License-Identifier: MIT */
/*
 * The lock-free hash table that maps a name such as "host:mx.example.com" to its counter.
 * counter.h has its invariants. An owner inserts a counter in these steps:
 *
 * 1. It claims a free entry, and more for a long name, and notes them in its own record.
 * 2. It fills them while the entry's generation is odd, which keeps readers away.
 * 3. It links the entry at the head of its hash chain. From then on, the counter exists.
 * 4. It publishes the entry by making its generation even, and ends the claims.
 *
 * If the owner dies, recovery finishes an insertion that has passed step 3, and undoes any
 * other.
 *
 * A link is the index of an entry + 1, so that 0 (NONE) means no entry. The heads of chains,
 * counter.next, counter.part and owner.claims are links.
 */
#include "shm/table/counter.h"

#include <string.h>

#include "conf/base/hash.h"
#include "shm/table/rate_window.h"
#include "shm/table/slot.h"

/* ---- entries --------------------------------------------------------------------------------- */

enum {
    NAME_WORD_BYTES = sizeof(uint32_t),
    CLAIM_TRIES = 4096,    /* the most entries that one search for a free entry checks */
    CLAIM_RUN = 8,         /* the neighbouring entries that it checks between two leaps */
    CHAIN_TRIES = 1000000, /* a chain that cannot be walked in so many tries is damaged */
    LENGTH_MASK = 0xffff,  /* the part of counter.length that is the length of the name */
    NAME_WORDS_MAX = NAME_INLINE + NAME_PART * NAME_PARTS_MAX,
};

/* The result of a search for a name that the table does not have. */
enum { NAME_NOT_FOUND = SLOTSHARE_FULL };

/* The result of rate_init_window() if the disk has no space for the window. */
enum { NO_SPACE_FOR_WINDOW = COUNT_EVICTED };

#define NO_ENTRY UINT32_MAX
#define GOLDEN_RATIO_FRACTION UINT64_C(0x9e3779b9) /* 0.618 * 2^32 */

/* Return how far a search moves on after its entry number `tried`. Entries in use form long runs,
 * such as the whole first half of a table that has just grown. So the search of a table that is too
 * large to check whole leaps by the golden ratio, which spreads its probes evenly. */
static uint32_t free_entry_probe_stride(uint32_t table_size, uint32_t tried) {
    const bool leaps = table_size > CLAIM_TRIES && tried % CLAIM_RUN == CLAIM_RUN - 1;
    return leaps ? (uint32_t)(table_size * GOLDEN_RATIO_FRACTION >> 32) : 1;
}

/* Claim a free entry. This checks at most CLAIM_TRIES entries.
 * @param claim_number  0: for the counter itself; from 1 on: for a part of its name
 * @return its index; NO_ENTRY: none was found */
static uint32_t claim_free_entry(const struct segment *segment, uint32_t me,
                                 uint32_t claim_number) {
    struct header *header = segment->header;
    uint32_t table_size = counter_count(segment);
    uint32_t tries = table_size < CLAIM_TRIES ? table_size : CLAIM_TRIES;

    for (uint32_t i = 0; i < tries; i++) {
        const uint32_t stride = free_entry_probe_stride(table_size, i);
        /* relaxed: only where to start the search */
        uint32_t index =
            atomic_fetch_add_explicit(&header->cursor, stride, memory_order_relaxed) % table_size;
        struct counter *counter = &segment->counters[index];
        uint32_t state = atomic_load_explicit(&counter->entry_state, memory_order_relaxed);
        if (entry_state_kind(state) != ENTRY_FREE) {
            continue;
        }

        /* Note the claim before winning it. relaxed: the compare-and-swap below releases this
         * store, so recovery that sees the claimed entry also sees its owner's record of the claim.
         */
        atomic_store_explicit(&segment->owners[me].claims[claim_number], index + 1,
                              memory_order_relaxed);
        if (atomic_compare_exchange_strong_explicit(&counter->entry_state, &state,
                                                    pack_entry_state(me, ENTRY_CLAIMED),
                                                    memory_order_acq_rel, memory_order_relaxed)) {
            atomic_fetch_add_explicit(&header->counters_used, 1, memory_order_relaxed);
            return index;
        }
    }

    atomic_store_explicit(&segment->owners[me].claims[claim_number], NONE, memory_order_relaxed);
    return NO_ENTRY;
}

/* Give a claimed entry this count, and an odd generation, which keeps readers away from it. */
static void reset_claimed_entry(const struct segment *segment, uint32_t me, struct counter *counter,
                                uint32_t count) {
    uint32_t generation = atomic_load_explicit(&counter->generation, memory_order_relaxed);
    if (generation % 2 == 0) {
        atomic_store_explicit(&counter->generation, generation + 1, memory_order_relaxed);
    }
    /* release: a reader that sees a part of the new name also sees the new generation */
    atomic_thread_fence(memory_order_release);

    /* An evicted entry has the count COUNT_EVICTED, a new one has 0. */
    uint64_t word;
    do {
        word = atomic_load_explicit(&counter->word, memory_order_acquire);
    } while (counter_word_count(word) != count &&
             slot_compare_and_swap_count(segment, me, counter, word, count) == 0);
}

/* Publish an entry that is in its chain, by making its generation even.
 * @param generation  the odd generation; it is changed to the even one */
static void publish_entry(struct counter *counter, uint32_t *generation) {
    uint32_t expected = *generation;
    /* release: the next acquire sees the whole entry. This fails if another process has published
     * the entry first. */
    atomic_compare_exchange_strong_explicit(&counter->generation, &expected, *generation + 1,
                                            memory_order_acq_rel, memory_order_relaxed);
    *generation += 1;
}

/* Return what a claimed entry becomes when its claim ends. */
static enum entry_kind kind_after_claim(uint32_t claim_number, bool keep) {
    if (!keep) {
        return ENTRY_FREE;
    }
    return claim_number == 0 ? ENTRY_LIVE : ENTRY_PART;
}

/* End the claims of `owner`. With `keep`, its entries stay in the table, and otherwise they
 * become free again. claims[0] is the counter itself, and the others are the parts of its name.
 * The loop runs backwards, because recovery takes a counter that is no longer CLAIMED for
 * finished. */
static void end_claims(const struct segment *segment, uint32_t owner, bool keep) {
    struct owner *record = &segment->owners[owner];

    for (uint32_t i = NAME_PARTS_MAX + 1; i-- > 0;) {
        uint32_t link = atomic_load_explicit(&record->claims[i], memory_order_relaxed);
        struct counter *counter = link == NONE ? NULL : counter_at(segment, link - 1);
        uint32_t claimed_state = pack_entry_state(owner, ENTRY_CLAIMED);
        const enum entry_kind next_kind = kind_after_claim(i, keep);

        if (counter != NULL) {
            /* This fails if the claim was noted but never won, or has ended already. */
            const bool has_ended = atomic_compare_exchange_strong_explicit(
                &counter->entry_state, &claimed_state, pack_entry_state(0, next_kind),
                memory_order_acq_rel, memory_order_relaxed);
            if (has_ended && !keep) {
                atomic_fetch_sub_explicit(&segment->header->counters_used, 1, memory_order_relaxed);
            }
        }

        atomic_store_explicit(&record->claims[i], NONE, memory_order_relaxed);
    }
}

/* ---- finding --------------------------------------------------------------------------------- */

/* A name in words, as the table stores it. */
struct name_words {
    uint32_t word[NAME_WORDS_MAX];
    uint32_t count;  /* of words */
    uint32_t length; /* in bytes */
    uint64_t hash;
};

static void pack_name_into_words(const struct segment *segment, const char *name, size_t length,
                                 struct name_words *out) {
    out->length = (uint32_t)length;
    out->count = (uint32_t)((length + (NAME_WORD_BYTES - 1)) / NAME_WORD_BYTES);

    /* Pad the last word with zeros. */
    out->word[out->count ? out->count - 1 : 0] = 0;
    memcpy(out->word, name, length);

    out->hash = XXH3_64bits_withSecret(name, length, segment->header->secret,
                                       sizeof segment->header->secret);
}

static _Atomic uint64_t *hash_bucket_of(const struct segment *segment, uint64_t hash) {
    return &segment->buckets[hash & (segment->bucket_count - 1)];
}

/* Return where a word of a counter's name is; NULL: damaged. */
static _Atomic uint32_t *name_word_at(const struct segment *segment, struct counter *counter,
                                      uint32_t number) {
    if (number < NAME_INLINE) {
        return &counter->name[number];
    }

    /* The rest of the name is in a list of further entries. */
    _Atomic uint32_t *link = &counter->part;
    for (number -= NAME_INLINE;; number -= NAME_PART) {
        struct counter_part *part =
            counter_name_part(segment, atomic_load_explicit(link, memory_order_relaxed));
        if (part == NULL || number < NAME_PART) {
            return part != NULL ? &part->name[number] : NULL;
        }
        link = &part->next;
    }
}

/* relaxed: names are read between two reads of the generation, see generation_is_unchanged() */
static bool name_equal(const struct segment *segment, struct counter *counter,
                       const struct name_words *name) {
    for (uint32_t i = 0; i < name->count; i++) {
        const _Atomic uint32_t *word = name_word_at(segment, counter, i);
        if (word == NULL || atomic_load_explicit(word, memory_order_relaxed) != name->word[i]) {
            return false;
        }
    }
    return true;
}

/* The second read of a sequence lock: the fence keeps the reads of the name before it. */
static bool generation_is_unchanged(const struct counter *counter, uint32_t generation) {
    atomic_thread_fence(memory_order_acquire);
    return atomic_load_explicit(&counter->generation, memory_order_relaxed) == generation;
}

/* Return whether the entry has this name.
 * @param generation  set to the generation that the entry had during the comparison */
static bool entry_has_name(const struct segment *segment, struct counter *counter,
                           const struct name_words *name, uint32_t *generation) {
    bool equal;

    /* If the generation has changed meanwhile, compare again. Another process may have published
     * the entry, and that does not raise the chain's version. */
    do {
        *generation = atomic_load_explicit(&counter->generation, memory_order_acquire);
        equal = atomic_load_explicit(&counter->hash, memory_order_relaxed) == name->hash &&
                (atomic_load_explicit(&counter->length, memory_order_relaxed) & LENGTH_MASK) ==
                    name->length &&
                name_equal(segment, counter, name);
    } while (!generation_is_unchanged(counter, *generation));
    return equal;
}

/* Is this entry being removed from the table? There can already be another one with its name.
 * acquire: a process that finds the word reset for the next name sees the chain without the
 * entry. */
static bool entry_is_being_removed(const struct counter *counter) {
    return counter_word_count(atomic_load_explicit(&counter->word, memory_order_acquire)) ==
           COUNT_EVICTED;
}

/* Search a chain once.
 * @return SLOTSHARE_OK: found; NAME_NOT_FOUND: not in this chain, whose head was *head all the
 *         time; SLOTSHARE_ESTALE: the chain has changed, search again; SLOTSHARE_EDAMAGED. */
static int search_hash_chain(const struct segment *segment, const struct name_words *name,
                             uint64_t *head, uint32_t *index, uint32_t *generation) {
    _Atomic uint64_t *bucket = hash_bucket_of(segment, name->hash);
    *head = atomic_load_explicit(bucket, memory_order_acquire);

    uint32_t link = bucket_chain_head(*head);
    for (uint32_t steps = 0; link != NONE; steps++) {
        struct counter *counter = counter_at(segment, link - 1);
        if (counter == NULL || steps > counter_count(segment)) {
            /* An index out of range, or a loop: damaged, unless the chain has changed meanwhile. */
            return atomic_load_explicit(bucket, memory_order_acquire) == *head ? SLOTSHARE_EDAMAGED
                                                                               : SLOTSHARE_ESTALE;
        }

        if (entry_has_name(segment, counter, name, generation) &&
            !entry_is_being_removed(counter)) {
            *index = link - 1;
            if (*generation % 2 == 0) {
                return SLOTSHARE_OK;
            }

            /* Linked, but its inserter has not published it yet. If the chain is unchanged, the
             * entry is in the table, and any process can publish it. */
            atomic_thread_fence(memory_order_acquire);
            if (atomic_load_explicit(bucket, memory_order_acquire) != *head) {
                return SLOTSHARE_ESTALE;
            }

            if (segment->read_only) {
                *generation += 1; /* as another process will publish it */
            } else {
                publish_entry(counter, generation);
            }
            return SLOTSHARE_OK;
        }

        link = atomic_load_explicit(&counter->next, memory_order_acquire);
    }

    /* The name is absent only if the chain has not changed during the search. */
    atomic_thread_fence(memory_order_acquire);
    return atomic_load_explicit(bucket, memory_order_acquire) == *head ? NAME_NOT_FOUND
                                                                       : SLOTSHARE_ESTALE;
}

/* As search_hash_chain(), but repeat the search until the chain has not changed during it. */
static int find_by_packed_name(const struct segment *segment, const struct name_words *name,
                               uint64_t *head, uint32_t *index, uint32_t *generation) {
    int result;
    do {
        result = search_hash_chain(segment, name, head, index, generation);
    } while (result == SLOTSHARE_ESTALE); /* another process has made progress: lock-free */
    return result;
}

int counter_find(const struct segment *segment, const char *name, size_t length, uint32_t *index,
                 uint32_t *generation) {
    struct name_words packed;
    uint64_t head;

    pack_name_into_words(segment, name, length, &packed);
    return find_by_packed_name(segment, &packed, &head, index, generation);
}

/* ---- inserting ------------------------------------------------------------------------------- */

/* Return a cap that is not computed yet, and that differs from those of the entry's former
 * counters. */
static uint64_t unset_cap_of_generation(uint64_t entry_generation) {
    return CAP_UNSET | (entry_generation / 2 & CAP_GEN_MASK) << CAP_GEN_SHIFT;
}

/* An entry that holds a part of a name has no cap. Its field `cap` has this id of the counter that
 * it belongs to: {the odd generation under which that was built:32, link:32}. */
static uint64_t pack_parent_id(uint32_t odd_generation, uint32_t index) {
    return (uint64_t)odd_generation << 32 | (index + 1);
}

/* relaxed throughout: published by the compare-and-swap on the bucket (release) */
static void fill_counter_entry(struct counter *counter, const struct name_words *name) {
    /* Stamp the cap and the ceiling with the entry's generation, so that they get values that this
     * entry has not had before. See struct recomputation in caps.c. */
    uint64_t entry_generation = atomic_load_explicit(&counter->generation, memory_order_relaxed);
    atomic_store_explicit(&counter->cap, unset_cap_of_generation(entry_generation),
                          memory_order_relaxed);

    atomic_store_explicit(&counter->wait, 0, memory_order_relaxed);
    atomic_store_explicit(&counter->yield, 0, memory_order_relaxed);
    atomic_store_explicit(&counter->retry_at, 0, memory_order_relaxed);
    atomic_store_explicit(&counter->carried_over, 0, memory_order_relaxed);
    atomic_store_explicit(&counter->takes, 0, memory_order_relaxed);
    atomic_store_explicit(&counter->refusals, 0, memory_order_relaxed);
    atomic_store_explicit(&counter->would_refuse, 0, memory_order_relaxed);
    atomic_store_explicit(&counter->peak, 0, memory_order_relaxed);
    atomic_store_explicit(&counter->swept, UINT32_MAX, memory_order_relaxed);
    atomic_store_explicit(&counter->hash, name->hash, memory_order_relaxed);
    atomic_store_explicit(&counter->ceiling, entry_generation, memory_order_relaxed);
    atomic_store_explicit(&counter->grant, 0, memory_order_relaxed);
    atomic_store_explicit(&counter->throttle, 0, memory_order_relaxed);
    atomic_store_explicit(&counter->priority_state, 0, memory_order_relaxed);
    atomic_store_explicit(&counter->turns, 0, memory_order_relaxed);
    atomic_store_explicit(&counter->length, name->length, memory_order_relaxed);
    atomic_store_explicit(&counter->cluster_in_use, 0, memory_order_relaxed);
    atomic_store_explicit(&counter->contended, 0, memory_order_relaxed);
    atomic_store_explicit(&counter->pinned, 0, memory_order_relaxed);
    atomic_store_explicit(&counter->needed_at, 0, memory_order_relaxed);
}

/* Set or clear the entry's bit in the set of rate limits. relaxed: as in fill_counter_entry() */
static void mark_as_rate_limit(const struct segment *segment, uint32_t index, bool is_rate) {
    const uint64_t bit = UINT64_C(1) << index % COUNTER_BITMAP_BITS;
    if (is_rate) {
        atomic_fetch_or_explicit(&segment->rated[index / COUNTER_BITMAP_BITS], bit,
                                 memory_order_relaxed);
    } else if (counter_is_rate(segment, &segment->counters[index])) {
        atomic_fetch_and_explicit(&segment->rated[index / COUNTER_BITMAP_BITS], ~bit,
                                  memory_order_relaxed);
    }
}

/* Claim and fill an entry, and as many further entries as the name needs.
 * @return SLOTSHARE_OK, SLOTSHARE_ECOUNTERS. */
static int build_counter_entry(const struct segment *segment, uint32_t me,
                               const struct name_words *name, bool is_rate, uint32_t *out) {
    uint32_t index = claim_free_entry(segment, me, /* claim_number = */ 0);
    if (index == NO_ENTRY) {
        return SLOTSHARE_ECOUNTERS;
    }

    struct counter *counter = &segment->counters[index];
    const uint32_t first_count = is_rate ? rate_init_window(segment, index) : 0;
    if (first_count == NO_SPACE_FOR_WINDOW) {
        end_claims(segment, me, /* keep = */ false);
        return SLOTSHARE_ECOUNTERS;
    }

    mark_as_rate_limit(segment, index, is_rate);
    reset_claimed_entry(segment, me, counter, first_count);
    fill_counter_entry(counter, name);

    /* Link a further entry for each part of a long name. */
    uint32_t generation = atomic_load_explicit(&counter->generation, memory_order_relaxed);
    _Atomic uint32_t *link = &counter->part;
    uint32_t claim_number = 1;
    for (uint32_t words_placed = NAME_INLINE; words_placed < name->count;
         words_placed += NAME_PART) {
        uint32_t part_index = claim_free_entry(segment, me, claim_number++);
        if (part_index == NO_ENTRY) {
            end_claims(segment, me, /* keep = */ false);
            return SLOTSHARE_ECOUNTERS;
        }

        atomic_store_explicit(&segment->counters[part_index].cap, pack_parent_id(generation, index),
                              memory_order_relaxed);
        atomic_store_explicit(link, part_index + 1, memory_order_relaxed);
        link = &counter_name_part(segment, part_index + 1)->next;
    }
    atomic_store_explicit(link, NONE, memory_order_relaxed);

    for (uint32_t i = 0; i < name->count; i++) {
        atomic_store_explicit(name_word_at(segment, counter, i), name->word[i],
                              memory_order_relaxed);
    }

    *out = index;
    return SLOTSHARE_OK;
}

int counter_insert(const struct segment *segment, uint32_t me, const char *name, size_t length,
                   bool is_rate, uint32_t *index, uint32_t *generation) {
    struct name_words packed;
    uint64_t head;
    pack_name_into_words(segment, name, length, &packed);

    /* Search, and link a new entry as the head of the chain that was searched. If that chain has
     * changed meanwhile, search again with the same entry in hand. */
    uint32_t new_index = NO_ENTRY; /* not built yet */
    uint32_t odd_generation = 0;
    for (;;) {
        int result = find_by_packed_name(segment, &packed, &head, index, generation);
        if (result != NAME_NOT_FOUND) {
            /* The name is in the table, or the table is damaged. Another process may have inserted
             * the name while this one built an entry, so free that entry. */
            end_claims(segment, me, /* keep = */ false);
            return result;
        }

        if (new_index == NO_ENTRY) {
            result = build_counter_entry(segment, me, &packed, is_rate, &new_index);
            if (result != SLOTSHARE_OK) {
                return result;
            }
            /* Read this before other processes can find and publish the entry. With a generation
             * from after that, publishing it again would make it odd. */
            odd_generation = atomic_load_explicit(&segment->counters[new_index].generation,
                                                  memory_order_relaxed);
        }

        atomic_store_explicit(&segment->counters[new_index].next, bucket_chain_head(head),
                              memory_order_relaxed);

        /* Step 3, the commit point. It succeeds only if the chain is still the one in which the
         * name was missing. release: a search of the chain sees the whole entry */
        if (atomic_compare_exchange_strong_explicit(
                hash_bucket_of(segment, packed.hash), &head,
                pack_bucket_word(bucket_version(head) + 1, new_index + 1), memory_order_acq_rel,
                memory_order_relaxed)) {
            break;
        }
    }

    *index = new_index;
    *generation = odd_generation;
    publish_entry(&segment->counters[new_index], generation);
    end_claims(segment, me, /* keep = */ true);
    return SLOTSHARE_OK;
}

/* ---- reading --------------------------------------------------------------------------------- */

bool counter_is_live(const struct counter *counter) {
    uint32_t use = atomic_load_explicit(&counter->entry_state, memory_order_acquire);
    uint32_t generation = atomic_load_explicit(&counter->generation, memory_order_acquire);

    /* An entry that is CLAIMED and has an even generation is in the table, although its inserter
     * has not finished. */
    uint64_t word = atomic_load_explicit(&counter->word, memory_order_relaxed);
    return generation % 2 == 0 && generation != 0 && counter_word_count(word) != COUNT_EVICTED &&
           (entry_state_kind(use) == ENTRY_LIVE || entry_state_kind(use) == ENTRY_CLAIMED);
}

int counter_in_use(const struct segment *segment, const struct counter *counter) {
    if (counter_is_rate(segment, counter)) {
        uint32_t in_use;
        (void)rate_peek_wait_ms(segment, (uint32_t)(counter - segment->counters), 1, clock_boot(),
                                &in_use);
        return (int)in_use;
    }

    uint32_t count = counter_word_count(atomic_load_explicit(&counter->word, memory_order_acquire));
    return count == COUNT_EVICTED ? 0 : (int)(count + counter_carried_over_connections(counter));
}

int counter_name(const struct segment *segment, uint32_t index, char *out) {
    struct counter *counter = counter_at(segment, index);
    if (counter == NULL) {
        return -1;
    }

    uint32_t generation = atomic_load_explicit(&counter->generation, memory_order_acquire);
    uint32_t length = atomic_load_explicit(&counter->length, memory_order_relaxed) & LENGTH_MASK;
    if (generation % 2 != 0 || length == 0 || length > SLOTSHARE_COUNTER_MAX) {
        return -1;
    }

    uint32_t words[NAME_WORDS_MAX];
    for (uint32_t i = 0; i < (length + (NAME_WORD_BYTES - 1)) / NAME_WORD_BYTES; i++) {
        const _Atomic uint32_t *word = name_word_at(segment, counter, i);
        if (word == NULL) {
            return -1;
        }
        words[i] = atomic_load_explicit(word, memory_order_relaxed);
    }
    memcpy(out, words, length);
    out[length] = '\0';

    /* The copy is valid only if the entry has kept its counter meanwhile. */
    return generation_is_unchanged(counter, generation) && strlen(out) == length ? (int)length : -1;
}

bool counter_find_limit(const struct segment *segment, uint32_t index, struct ruleset_match *out) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    const struct ruleset rules = segment_rules(segment, NULL);
    return counter_name(segment, index, name) > 0 &&
           ruleset_resolve_counter(&rules, name, out) == SLOTSHARE_OK;
}

/* ---- removing -------------------------------------------------------------------------------- */

/* The results of locate_in_chain(). */
enum { CHAIN_CHANGED = -1, NOT_IN_CHAIN = 0, IN_CHAIN = 1 };

static bool chain_has_changed(int place) {
    return place < NOT_IN_CHAIN;
}

static bool is_in_chain(int place) {
    return place > NOT_IN_CHAIN;
}

/* Find an entry in its chain.
 * @param previous  set to the link that points to the entry; NULL: it is the head
 * @return IN_CHAIN, NOT_IN_CHAIN; CHAIN_CHANGED, also if the chain is damaged */
static int locate_in_chain(const struct segment *segment, uint32_t index, uint64_t *head,
                           _Atomic uint32_t **previous) {
    uint64_t hash = atomic_load_explicit(&segment->counters[index].hash, memory_order_relaxed);
    _Atomic uint64_t *bucket = hash_bucket_of(segment, hash);
    *head = atomic_load_explicit(bucket, memory_order_acquire);
    *previous = NULL;

    uint32_t link = bucket_chain_head(*head);
    for (uint32_t steps = 0; link != NONE && steps <= counter_count(segment); steps++) {
        if (link - 1 == index) {
            return IN_CHAIN;
        }

        struct counter *counter = counter_at(segment, link - 1);
        if (counter == NULL) {
            return CHAIN_CHANGED;
        }
        *previous = &counter->next;
        link = atomic_load_explicit(&counter->next, memory_order_acquire);
    }

    atomic_thread_fence(memory_order_acquire);
    return atomic_load_explicit(bucket, memory_order_acquire) == *head ? NOT_IN_CHAIN
                                                                       : CHAIN_CHANGED;
}

bool counter_unlink(const struct segment *segment, uint32_t index) {
    uint64_t hash = atomic_load_explicit(&segment->counters[index].hash, memory_order_relaxed);
    _Atomic uint64_t *bucket = hash_bucket_of(segment, hash);

    for (uint32_t tries = 0; tries < CHAIN_TRIES; tries++) {
        uint64_t head;
        _Atomic uint32_t *previous;
        int place = locate_in_chain(segment, index, &head, &previous);
        if (chain_has_changed(place)) {
            continue;
        }

        uint32_t first = bucket_chain_head(head);
        if (place != NOT_IN_CHAIN) {
            uint32_t next =
                atomic_load_explicit(&segment->counters[index].next, memory_order_relaxed);
            if (previous != NULL) {
                atomic_store_explicit(previous, next, memory_order_release);
            } else {
                first = next;
            }
        }

        /* Always raise the version, even if another process has unlinked the entry and then died,
         * because searches that passed the entry must notice. */
        if (atomic_compare_exchange_strong_explicit(
                bucket, &head, pack_bucket_word(bucket_version(head) + 1, first),
                memory_order_acq_rel, memory_order_relaxed)) {
            return true;
        }
    }
    return false; /* the chain is damaged, for example by a loop */
}

void counter_free_name_entries(const struct segment *segment, uint32_t index) {
    struct counter *counter = &segment->counters[index];
    uint32_t generation = atomic_load_explicit(&counter->generation, memory_order_relaxed);
    /* Since the counter was built, publishing it has added 1 to its generation, and so has evicting
     * it. */
    const uint32_t built_generation = generation - 2;
    const uint64_t parent_id = pack_parent_id(built_generation, index);

    /* Collect the parts that still belong to this counter. */
    uint32_t part_links[NAME_PARTS_MAX];
    uint32_t count = 0;
    uint32_t link = atomic_load_explicit(&counter->part, memory_order_relaxed);
    while (count < NAME_PARTS_MAX && link != NONE) {
        const struct counter *part = counter_at(segment, link - 1);
        if (part == NULL || atomic_load_explicit(&part->cap, memory_order_relaxed) != parent_id) {
            break; /* freed by a process that then died, and possibly used again */
        }
        part_links[count++] = link;
        link = atomic_load_explicit(&counter_name_part(segment, link)->next, memory_order_relaxed);
    }

    /* Free the last part first, so that the links to each part stay until it is free. */
    while (count-- > 0) {
        uint32_t part_state = pack_entry_state(0, ENTRY_PART);
        if (atomic_compare_exchange_strong_explicit(
                &segment->counters[part_links[count] - 1].entry_state, &part_state,
                pack_entry_state(0, ENTRY_FREE), memory_order_acq_rel, memory_order_relaxed)) {
            atomic_fetch_sub_explicit(&segment->header->counters_used, 1, memory_order_relaxed);
        }
    }
}

void counter_recover_interrupted_insert(const struct segment *segment, uint32_t victim) {
    const uint32_t link =
        atomic_load_explicit(&segment->owners[victim].claims[0], memory_order_acquire);
    struct counter *counter = link == NONE ? NULL : counter_at(segment, link - 1);
    if (counter == NULL) {
        return;
    }

    /* Find out whether the owner had linked the entry before it died. Search again while the result
     * is CHAIN_CHANGED, up to CHAIN_TRIES times. */
    int place = NOT_IN_CHAIN;
    if (atomic_load_explicit(&counter->entry_state, memory_order_acquire) ==
        pack_entry_state(victim, ENTRY_CLAIMED)) {
        uint64_t head;
        _Atomic uint32_t *previous;
        uint32_t tries = 0;
        do {
            place = locate_in_chain(segment, link - 1, &head, &previous);
        } while (chain_has_changed(place) && tries++ < CHAIN_TRIES);
    }

    /* An entry that is linked is in the table, so finish its insertion. Otherwise free it. That
     * includes an entry whose chain is still CHAIN_CHANGED after all tries, and so counts as
     * damaged. */
    const bool linked = is_in_chain(place);
    uint32_t generation = atomic_load_explicit(&counter->generation, memory_order_relaxed);
    if (linked && generation % 2 != 0) {
        publish_entry(counter, &generation);
    }
    end_claims(segment, victim, linked);
}
