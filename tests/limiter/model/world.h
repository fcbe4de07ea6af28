/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A small segment in GenMC, for the library's own sources. A process is a thread here. Process n
 * has owner record n and the slot records of chunk n - 1.
 */
#include <assert.h>

#include "tests/limiter/model/genmc.h" /* before handle.h */

#include "shm/control/private.h"
#include "shm/table/counter.h"
#include "shm/table/slot.h"

enum {
    PROCESSES = 3,
    OWNERS = 1 + OWNERS_BRIDGE + 2, /* the last two are free, for processes that attach */
    COUNTERS = 2,
    GENERATION = 2, /* of a counter in a new entry */
    NOW = 1000000,  /* the clocks do not advance */
};

extern struct header header;
extern struct owner owners[OWNERS];
extern struct slot slots[PROCESSES * SLOTS_PER_CHUNK];
extern struct counter entries[COUNTERS];
extern struct rate rates[COUNTERS];
extern slotshare process[1 + PROCESSES];
#define SEGMENT (&process[0].segment)

/** Names of counters, each of one word. */
extern const uint32_t names[COUNTERS];
#define NAME(i) ((const char *)&names[i])

/** A rule set. It gives every counter the same limit, twice, so that a torn read shows. */
struct rules {
    uint32_t limit, again;
};
enum { LIMIT_TORN = 99 };

#define READ(place) atomic_load_explicit(&(place), memory_order_relaxed)
#define WRITE(place, value) atomic_store_explicit(&(place), value, memory_order_relaxed)

/** Create the segment with this limit, and with the counters 0 to count - 1. */
void world_create(uint32_t limit, uint32_t count);
/** Give a process its handle, without an owner record. */
slotshare *world_open(uint32_t me);
/** Give a process its handle, its owner record and its chunk. */
slotshare *world_attach(uint32_t me);
/** Do the same for the bridge. */
struct control *world_bridge(uint32_t me);
/** Return the data of a process's thread. */
struct thread *world_thread(uint32_t me);

/** Take slot record `slot` of process `me` for a counter. @return its tag; 0: refused */
uint64_t world_take(uint32_t me, uint32_t index, uint32_t slot);
/** Release it. @return false: it was not held */
bool world_give(uint32_t me, uint32_t slot, uint64_t tag);
/** Acquire a slot of counter 0 as a program does, with counters from before any change. */
int world_acquire(uint32_t me, slotshare_slot *slot, int timeout_ms);

/** Visit counter 0 as a bridge that has too many idle counters. @return it is evicted */
bool world_trim(uint32_t me);

typedef void (*actor)(uint32_t me);
/** Run processes 1, 2 and 3 at once, and wait for their ends. third: can be NULL */
void world_run(actor first, actor second, actor third);
/** Run processes 1 and 2. Kill the first at any point, and let process 3 reap it. */
void world_run_and_kill(actor victim, actor other);

/** Return whether a thread sleeps on a futex. It has ended for the check, even if it was woken. */
bool world_sleeps(void);

/** Define a check. The script `check` finds it by this word, and makes it the program's main(). */
#define CHECK(name)                                                                                \
    void check_##name(void);                                                                       \
    void check_##name(void)
