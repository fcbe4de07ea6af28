/* SPDX-License-Identifier: MIT */
/* The segment and the processes of the checks. */
#include "tests/limiter/model/world.h"

#include <stdlib.h>

#include "shm/segment/liveness.h"
#include "shm/table/capacity.h"

struct header header;
struct owner owners[OWNERS];
struct slot slots[PROCESSES * SLOTS_PER_CHUNK];
struct counter entries[COUNTERS];
struct rate rates[COUNTERS];
slotshare process[1 + PROCESSES];
const uint32_t names[COUNTERS] = {0x61616161, 0x62626262};

static struct thread threads[1 + PROCESSES];
static struct rules rule_sets[3];

/* ---- the segment ----------------------------------------------------------------------------- */

slotshare *world_open(uint32_t me) {
    static _Atomic uint64_t chunks[PROCESSES], bucket, wanted[2], known, carried_over, rated;
    static struct slot_names slot_names[PROCESSES * SLOTS_PER_CHUNK];
    struct segment *segment = &process[me].segment;
    segment->header = &header;
    segment->owners = owners;
    segment->chunks = chunks;
    segment->slots = slots;
    segment->names = slot_names;
    segment->buckets = &bucket;
    segment->counters = entries;
    segment->rates = rates;
    segment->wanted = wanted;
    segment->known = &known;
    segment->carried_over = &carried_over;
    segment->rated = &rated;
    for (unsigned i = 0; i < 3; i++) {
        segment->rules[i] = (char *)&rule_sets[i];
    }
    segment->rules_bytes = sizeof(struct rules);
    segment->owner_max = OWNERS;
    segment->chunk_max = PROCESSES;
    segment->counter_max = COUNTERS;
    segment->bucket_count = segment->wanted_words = 1;
    process[me].kind = OWNER_WORKER;
    process[me].serial = me;
    return &process[me];
}

void world_create(uint32_t limit, uint32_t count) {
    (void)world_open(0);
    WRITE(header.owners_now, OWNERS);
    WRITE(header.chunks_now, PROCESSES);
    WRITE(header.counters_now, COUNTERS);
    WRITE(header.session_end, UINT64_MAX);
    WRITE(header.limits_gen, LIMITS_GEN_OPEN);
    WRITE(header.reaped, NOW);
    WRITE(header.rules_used[0], sizeof(struct rules));
    rule_sets[0].limit = rule_sets[0].again = limit;
    for (uint32_t i = 0; i < count; i++) {
        uint32_t index, generation;
        (void)counter_insert(SEGMENT, 1, NAME(i), sizeof names[i], false, &index, &generation);
        assert(index == i && generation == GENERATION);
        WRITE(entries[i].cap, pack_cap_word(limit, limit));
    }
}

static uint32_t record_of(uint32_t me, uint32_t slot) {
    return (me - 1) * SLOTS_PER_CHUNK + slot;
}

slotshare *world_attach(uint32_t me) {
    slotshare *handle = world_open(me);
    handle->leader = threads[me].owner = me;
    handle->state = threads[me].state = pack_owner_state(1, me, OWNER_WORKER);
    threads[me].stash[threads[me].stashed++] = record_of(me, 0);
    WRITE(owners[me].state, handle->state);
    WRITE(SEGMENT->chunks[me - 1], handle->state);
    return handle;
}

struct control *world_bridge(uint32_t me) {
    static struct control control;
    static struct sample sample[COUNTERS];
    control.handle = world_attach(me);
    control.me = me;
    control.sample = sample;
    return &control;
}

struct thread *world_thread(uint32_t me) {
    return &threads[me];
}

uint64_t world_take(uint32_t me, uint32_t index, uint32_t slot) {
    struct acquire_result taken;
    const int result =
        slot_try_acquire(SEGMENT, me, index, GENERATION, record_of(me, slot), 0, &taken);
    return result == SLOTSHARE_OK ? taken.tag : 0;
}

bool world_give(uint32_t me, uint32_t slot, uint64_t tag) {
    struct counter *counter;
    return slot_release(SEGMENT, me, record_of(slot_owner(tag), slot), tag, &counter) ==
           SLOTSHARE_OK;
}

int world_acquire(uint32_t me, slotshare_slot *slot, int timeout_ms) {
    slotshare_counters *found = &threads[me].found[0];
    found->rules = LIMITS_GEN_OPEN;
    found->count = 1;
    found->counter[0].generation = GENERATION;
    return slotshare_counters_acquire(&process[me], found, slot, timeout_ms);
}

bool world_trim(uint32_t me) {
    struct trimming trimming;
    trimming.next = trimming.disposable = 0;
    trimming.evicts = true;
    capacity_trim_counters(&process[me], me, &trimming);
    return READ(entries[0].generation) != GENERATION;
}

/* ---- processes ------------------------------------------------------------------------------- */

static actor actors[1 + PROCESSES];
static _Thread_local uint32_t self;
static _Thread_local bool mortal;
static bool kills;
static _Atomic bool killed;

static void *act(void *me) {
    static struct thread_cache caches[1 + PROCESSES];
    self = (uint32_t)((actor *)me - actors);
    mortal = self == 1 && kills;
    handle_cache_pointer = &caches[self];
    handle_cache.serial = process[self].leader != 0 ? self : 0;
    handle_cache.thread = &threads[self];
    actors[self](self);
    return NULL;
}

static int start(uint32_t me, actor function) {
    actors[me] = function;
    return __VERIFIER_thread_create(NULL, act, &actors[me]);
}

void world_run(actor first, actor second, actor third) {
    const int thread[] = {start(1, first), start(2, second), third != NULL ? start(3, third) : 0};
    for (unsigned i = 0; i < PROCESSES && thread[i] != 0; i++) {
        (void)__VERIFIER_thread_join(thread[i]);
    }
}

/* GenMC tries each of these reads as the first one that sees the signal. */
void world_may_die(void) {
    if (mortal && READ(killed)) {
        __VERIFIER_thread_exit(NULL);
    }
}

/* The kernel reports a death after all that the process has done, as a join does. */
void world_run_and_kill(actor victim, actor other) {
    (void)world_attach(1);
    slotshare *reaper = world_attach(3);
    kills = true;
    const int first = start(1, victim), second = start(2, other);
    WRITE(killed, true);
    (void)__VERIFIER_thread_join(first);
    (void)handle_reap_process_if_dead(reaper, 1);
    (void)__VERIFIER_thread_join(second);
    assert(owner_kind(READ(owners[1].state)) == OWNER_FREE);
}

bool liveness_is_alive(const struct segment *segment, int fd, uint32_t leader) {
    (void)segment, (void)fd;
    return leader != 1 || !kills;
}

/* The only allocation is the data of a thread that attaches. */
void *calloc(size_t count, size_t size) {
    assert(count * size == sizeof(struct thread));
    return &threads[self];
}
