/* SPDX-License-Identifier: MIT */
/* The table of counters (counter.h), with entries that are retired and used again (capacity.h). */
#include "tests/limiter/model/world.h"

#include "shm/table/capacity.h"

static uint32_t found[1 + PROCESSES], generation[1 + PROCESSES];
static bool retired, used;

static void insert(uint32_t me, uint32_t name) {
    const int result = counter_insert(SEGMENT, me, NAME(name), sizeof names[name], false,
                                      &found[me], &generation[me]);
    assert(result == SLOTSHARE_OK);
}

static void insert_first(uint32_t me) {
    insert(me, 0);
}

static uint32_t live_counters(void) {
    return (uint32_t)(counter_is_live(&entries[0]) + counter_is_live(&entries[1]));
}

/* Two processes insert the same name, and get the same counter. */
CHECK(name_once) {
    world_create(1, 0);
    world_run(insert_first, insert_first, NULL);
    assert(found[1] == found[2] && generation[1] == generation[2] && live_counters() == 1);
}

/* One of them dies at any point. The other has the only counter, and the other entry is free. */
CHECK(inserter_dies) {
    world_create(1, 0);
    world_run_and_kill(insert_first, insert_first);
    assert(READ(entries[found[2]].generation) == generation[2]);
    assert(entry_state_kind(READ(entries[found[2]].entry_state)) == ENTRY_LIVE);
    assert(entry_state_kind(READ(entries[!found[2]].entry_state)) == ENTRY_FREE);
}

/* ---- while counter 0 is retired -------------------------------------------------------------- */

static void retire(uint32_t me) {
    retired = capacity_evict_idle_counters(&process[me], me, 1) == 1;
}

/* Put the second name into the same entry. */
static void retire_and_reuse(uint32_t me) {
    retire(me);
    if (retired) {
        WRITE(header.cursor, 0);
        insert(me, 1);
        WRITE(entries[0].cap, pack_cap_word(1, 1));
    }
}

static void run_against(actor retirer, actor other) {
    (void)world_attach(1);
    WRITE(entries[0].swept, 0); /* it was idle at the last visit, too */
    world_run(retirer, other, NULL);
}

static void find_first(uint32_t me) {
    used = counter_find(SEGMENT, NAME(1), sizeof names[1], &found[me], &generation[me]) ==
           SLOTSHARE_OK;
}

/* A search for the new name never gets the generation of the old one. */
CHECK(name_reused) {
    world_create(1, 1);
    run_against(retire_and_reuse, find_first);
    assert(!used || generation[2] == generation[1]);
}

static void take_old(uint32_t me) {
    used = world_take(me, 0, 0) != 0;
}

/* A take with the old generation either keeps the counter, or fails. */
CHECK(take_retired) {
    world_create(1, 1);
    run_against(retire_and_reuse, take_old);
    assert(retired != used && counter_word_count(READ(entries[0].word)) == used);
}

static void trim(uint32_t me) {
    retired = world_trim(me);
}

/* The same if the bridge evicts it from a table that has room. */
CHECK(take_trimmed) {
    world_create(1, 1);
    run_against(trim, take_old);
    assert(retired != used);
}

/* The bridge and a worker evict at once. The entry is freed once. */
static void sweep(uint32_t me) {
    (void)capacity_evict_idle_counters(&process[me], me, 1);
}

CHECK(trimmed_once) {
    world_create(1, 1);
    (void)world_attach(2);
    run_against(trim, sweep);
    assert(READ(header.counters_used) == 0 && READ(entries[0].generation) == GENERATION + 1);
}

/* A process inserts the name that is being retired. It is never in the table twice. */
CHECK(insert_retired) {
    world_create(1, 1);
    run_against(retire, insert_first);
    assert(retired && live_counters() == (generation[2] != GENERATION || found[2] != 0));
}

static struct control *bridge;

static void pin(uint32_t me) {
    (void)me;
    used = control_pin_counter(bridge, 0, NAME(0));
}

/* A counter that the bridge has pinned is not retired. */
CHECK(pin_retired) {
    world_create(1, 1);
    bridge = world_bridge(2);
    run_against(retire, pin);
    assert(!(retired && used));
}
