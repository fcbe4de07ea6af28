/* SPDX-License-Identifier: MIT */
/* The table of counters: names of every length, and each only once, while processes insert and
 * die. */
#include <signal.h>
#include <unistd.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "shm/api/handle.h"
#include "shm/api/owners/reclaim_dead.h"
#include "shm/segment/liveness.h"
#include "shm/table/capacity.h"
#include "shm/table/counter.h"
#include "tests/kit/c/shm_support.h"

static void letters(char *out, size_t length) {
    for (size_t i = 0; i < length; i++) {
        out[i] = (char)('a' + (i + length) % 26);
    }
    out[length] = '\0';
}

PLACE_TEST(names_of_every_length, "[node]\nname = a\ncounters = 4096\nowners = 4\nslots = 64\n") {
    slotshare *handle = place_open(place);
    char name[SLOTSHARE_COUNTER_MAX + 1];
    char copy[SLOTSHARE_COUNTER_MAX + 1];
    uint32_t index[SLOTSHARE_COUNTER_MAX + 1];
    uint32_t generation;
    for (size_t length = 1; length <= SLOTSHARE_COUNTER_MAX; length++) {
        letters(name, length);
        assert_int_equal(counter_find(&handle->segment, name, length, &index[length], &generation),
                         SLOTSHARE_FULL);
        assert_int_equal(counter_insert(&handle->segment, handle->leader, name, length, false,
                                        &index[length], &generation),
                         SLOTSHARE_OK);
    }
    for (size_t length = 1; length <= SLOTSHARE_COUNTER_MAX; length++) {
        uint32_t found;
        letters(name, length);
        assert_int_equal(counter_insert(&handle->segment, handle->leader, name, length, false,
                                        &found, &generation),
                         SLOTSHARE_OK);
        assert_int_equal(found, index[length]);
        assert_int_equal(counter_name(&handle->segment, found, copy), length);
        assert_string_equal(copy, name);
        for (size_t at = 0; at < length; at += 7) { /* change one letter */
            name[at] ^= 1;
            assert_int_equal(counter_find(&handle->segment, name, length, &found, &generation),
                             SLOTSHARE_FULL);
            name[at] ^= 1;
        }
    }
}

/* ---- many names, many processes, and deaths -------------------------------------------------- */

enum { NAMES = 6000, CHILDREN = 8, KILLS = 80, SEED = 1, READY = 2 };

/* Make name number i. Every fourth is so long that it needs three entries. @return their number. */
static uint32_t make_name(uint32_t i, char *out, size_t size) {
    if (i % 4 != 0) {
        (void)snprintf(out, size, "n%u.example", i);
        return 1;
    }
    (void)snprintf(out, size, "n%u.%0*d.example", i, 220 - 20, 0);
    return 3;
}

static bool insert_for_ever(struct place *place, int number) {
    slotshare *handle = NULL;
    uint32_t seed = (uint32_t)board_add(place, SEED, 7919) + (uint32_t)number;
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    for (;;) {
        char name[256];
        slotshare_slot slot;
        (void)make_name(chance(&seed) % NAMES, name, sizeof name);
        CHECK(take_domain(handle, name, &slot) == SLOTSHARE_OK);
        CHECK(slotshare_release(handle, slot) == SLOTSHARE_OK);
        board_add(place, READY, 1);
    }
}

struct census {
    uint32_t counters, twice, in_use;
    uint8_t seen[NAMES];
};

static int count_name(const struct slotshare_counter_stat *counter, void *arg) {
    struct census *census = arg;
    const bool ours = strncmp(counter->name, "domain:n", 8) == 0;
    const unsigned long i = ours ? strtoul(counter->name + 8, NULL, 10) : NAMES;
    census->counters++;
    census->in_use += (uint32_t)counter->in_use;
    if (i >= NAMES || census->seen[i]++) {
        census->twice++;
    }
    return 0;
}

PLACE_TEST(each_name_once_whoever_dies,
           "[node]\nname = a\ncounters = 32768\nowners = 64\nslots = 2048\n") {
    slotshare *handle = place_open(place);
    children_kill(place, insert_for_ever, CHILDREN, KILLS, READY, 200);
    (void)reclaim_run_reaping_pass(handle);
    uint32_t entries = 0;
    for (uint32_t i = 0; i < NAMES; i++) { /* add the names that were not chosen */
        char name[256];
        slotshare_counters counter;
        entries += make_name(i, name, sizeof name);
        const struct slotshare_connection connection = to_domain(name);
        assert_int_equal(slotshare_counters_find(handle, &connection, &counter), SLOTSHARE_OK);
    }
    struct census *census = calloc(1, sizeof *census);
    assert_non_null(census);
    assert_int_equal(slotshare_stat_counters(handle, count_name, census), SLOTSHARE_OK);
    assert_int_equal(census->counters, NAMES);
    assert_int_equal(census->twice, 0);
    assert_int_equal(census->in_use, 0);
    free(census);
    /* the number in the header can be off after deaths, but not so much that it does harm */
    assert_false(capacity_is_nearly_exhausted(&handle->segment));
    atomic_store(&handle->segment.header->counters_used, UINT32_MAX); /* one below 0 */
    assert_false(capacity_is_nearly_exhausted(&handle->segment));
    /* dead processes have not kept entries */
    for (uint32_t i = 0; i < counter_count(&handle->segment); i++) {
        entries -=
            entry_state_kind(atomic_load(&handle->segment.counters[i].entry_state)) != ENTRY_FREE;
    }
    assert_int_equal(entries, 0);
}

/* ---- a full table ---------------------------------------------------------------------------- */

PLACE_TEST(full_table_goes_on_serving_what_it_has,
           "[node]\nname = a\ncounters = 64\ncounters_max = 64\nslots = 256\n"
           "owners = 4\n") {
    slotshare *handle = place_open(place);
    slotshare_slot slot[65];
    char name[65][32];
    assert_int_equal(segment_of(handle).counters_max, 64);
    for (int i = 0; i < 65; i++) { /* all in use, so none can be retired */
        (void)snprintf(name[i], sizeof name[i], "n%d.example", i);
        const struct slotshare_connection connection = to_domain(name[i]);
        assert_int_equal(slotshare_acquire(handle, &connection, &slot[i]),
                         i < 64 ? SLOTSHARE_OK : SLOTSHARE_ECOUNTERS);
    }
    assert_int_equal(segment_of(handle).counters_used, 64);
    for (int i = 0; i < 64; i++) {
        const struct slotshare_connection connection = to_domain(name[i]);
        slotshare_slot second;
        assert_int_equal(slotshare_acquire(handle, &connection, &second), SLOTSHARE_OK);
        assert_int_equal(slotshare_release(handle, second), SLOTSHARE_OK);
    }
    /* a long name needs more entries than are free now; a failure must free them again */
    assert_int_equal(slotshare_release(handle, slot[7]), SLOTSHARE_OK);
    char longer[201];
    letters(longer, 200);
    for (int i = 0; i < 20; i++) {
        assert_int_equal(take_domain(handle, longer, &slot[64]), SLOTSHARE_ECOUNTERS);
    }
    int result;
    while ((result = take_domain(handle, name[64], &slot[64])) == SLOTSHARE_ECOUNTERS) {
    }
    assert_int_equal(result, SLOTSHARE_OK);
    assert_int_equal(segment_of(handle).counters_used, 64);
}

/* The process that retires counters can be stopped meanwhile. Here, another handle has its claim.
 */
PLACE_TEST(a_full_table_waits_for_nobody,
           "[node]\nname = a\ncounters = 64\ncounters_max = 128\nslots = 256\n"
           "owners = 4\n") {
    slotshare *handle = place_open(place);
    slotshare_slot slot;
    char name[32];
    for (int i = 0; i < 64; i++) { /* all in use, so none can be retired */
        (void)snprintf(name, sizeof name, "n%d.example", i);
        assert_int_equal(take_domain(handle, name, &slot), SLOTSHARE_OK);
    }
    slotshare *stopped = place_open(place);
    assert_true(liveness_try_lock_singleton_task(
        &stopped->segment, segment_liveness_probe_fd(&stopped->segment),
        &stopped->segment.header->resizing, stopped->leader));
    assert_int_equal(take_domain(handle, "n64.example", &slot), SLOTSHARE_OK);
    assert_int_equal(segment_of(handle).counters_used, 65);
}

/* A table that has just grown has all its counters in one half, and the search can begin there. */
PLACE_TEST(a_half_full_table_refuses_no_name,
           "[node]\nname = a\ncounters = 32768\ncounters_max = 32768\nslots = 32768\n"
           "owners = 4\n") {
    slotshare *handle = place_open(place);
    slotshare_slot slot;
    char name[32];
    for (int i = 0; i < 24576; i++) { /* all in use, so none can be retired */
        if (i == 16384) {
            atomic_store(&handle->segment.header->cursor, 0);
        }
        (void)snprintf(name, sizeof name, "n%d.example", i);
        assert_int_equal(take_domain(handle, name, &slot), SLOTSHARE_OK);
    }
}

PLACE_TEST(counters_stay_listed_when_the_cursor_overflows, "[node]\nname = a\ncounters = 64\n") {
    slotshare *handle = place_open(place);
    slotshare_slot slot;
    atomic_store(&handle->segment.header->cursor, UINT32_MAX);
    assert_int_equal(take_domain(handle, "last.example", &slot), SLOTSHARE_OK);
    assert_int_equal(stat_of(handle, "domain:last.example").in_use, 1);
}

/* ---- many names in one chain ----------------------------------------------------------------- */

enum { FLOOD = 200, CHAIN_MAX = 12 };

static uint32_t longest_chain(const struct segment *segment) {
    uint32_t longest = 0;
    for (uint32_t bucket = 0; bucket < segment->bucket_count; bucket++) {
        uint32_t length = 0;
        for (uint32_t next = bucket_chain_head(atomic_load(&segment->buckets[bucket]));
             next != NONE; next = atomic_load(&segment->counters[next - 1].next)) {
            length++;
        }
        longest = length > longest ? length : longest;
    }
    return longest;
}

static uint64_t hash_of(const char *domain, const unsigned char *secret, size_t secret_size) {
    char counter[256] = {0};
    int length = snprintf(counter, sizeof counter, "domain:%s", domain);
    assert_in_range(length, 1, sizeof counter - 1);
    return XXH3_64bits_withSecret(counter, (size_t)length, secret, secret_size);
}

/* Senders of mail choose domains, and so the names of counters. Names that share a chain with one
 * secret must spread with another secret. Here, 200 names share a chain with another secret, and
 * then with the real one. With 200 names in 4,096 chains, the probability of more than 12 in one
 * chain is below 10^-20. */
PLACE_TEST(flooding_needs_the_secret,
           "[node]\nname = a\ncounters = 16384\ncounters_max = 16384\nslots = 64\n"
           "owners = 4\n") {
    unsigned char known[sizeof((struct header *)0)->secret];
    char name[FLOOD][32];
    slotshare *handle = place_open(place);
    const struct segment *segment = &handle->segment;
    assert_true(segment->bucket_count >= 4096);
    for (int own = 0; own < 2; own++) {
        memset(known, 'k', sizeof known);
        if (own) {
            memcpy(known, segment->header->secret, sizeof known);
        }
        for (uint32_t i = 0, found = 0; found < FLOOD; i++) {
            (void)snprintf(name[found], sizeof name[0], "%c%u.example", own ? 'o' : 'f', i);
            found += hash_of(name[found], known, sizeof known) % segment->bucket_count == 7;
        }
        slotshare_counters at[FLOOD];
        for (int round = 0; round < 2; round++) { /* find each name again */
            for (int i = 0; i < FLOOD; i++) {
                const struct slotshare_connection connection = to_domain(name[i]);
                slotshare_counters counter;
                assert_int_equal(slotshare_counters_find(handle, &connection, &counter),
                                 SLOTSHARE_OK);
                assert_true(round == 0 || counter.counter[0].index == at[i].counter[0].index);
                at[i] = counter;
            }
        }
        if (own) { /* proves that the test can see a long chain */
            assert_true(longest_chain(segment) >= FLOOD);
        } else {
            assert_in_range(longest_chain(segment), 1, CHAIN_MAX);
        }
    }
}

/* ---- damage ---------------------------------------------------------------------------------- */

PLACE_TEST(damaged_chains_end, "[node]\nname = a\ncounters = 64\ncounters_max = 64\nslots = 64\n"
                               "owners = 4\n") {
    slotshare *handle = place_open(place);
    const struct segment *segment = &handle->segment;
    const struct slotshare_connection known = to_domain("known.example");
    slotshare_counters counter;
    slotshare_slot slot;
    assert_int_equal(slotshare_acquire(handle, &known, &slot), SLOTSHARE_OK);
    assert_int_equal(slotshare_counters_find(handle, &known, &counter), SLOTSHARE_OK);
    struct counter *entry = &segment->counters[counter.counter[0].index];
    const uint32_t links[] = {65, UINT32_MAX, counter.counter[0].index + 1};
    for (size_t i = 0; i < sizeof links / sizeof links[0]; i++) {
        /* every chain leads to this entry, and from there to an invalid index or back to it */
        atomic_store(&entry->next, links[i]);
        for (uint32_t bucket = 0; bucket < segment->bucket_count; bucket++) {
            atomic_store(&segment->buckets[bucket],
                         pack_bucket_word(9, counter.counter[0].index + 1));
        }
        const struct slotshare_connection other = to_domain("other.example");
        struct slotshare_explanation explanation;
        slotshare_slot none;
        assert_int_equal(slotshare_acquire(handle, &other, &none), SLOTSHARE_EDAMAGED);
        assert_int_equal(slotshare_explain(handle, &other, &explanation), SLOTSHARE_EDAMAGED);
        assert_int_equal(slotshare_explain(handle, &known, &explanation), SLOTSHARE_OK);
        for (uint32_t bucket = 0; bucket < segment->bucket_count; bucket++) {
            atomic_store(&segment->buckets[bucket],
                         pack_bucket_word(9, links[i] == 65 ? 65 : 4711));
        }
        assert_int_equal(slotshare_acquire(handle, &other, &none), SLOTSHARE_EDAMAGED);
    }
    assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK); /* needs no chain */
}
