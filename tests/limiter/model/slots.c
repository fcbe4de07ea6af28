/* SPDX-License-Identifier: MIT */
/* Who holds a slot, also after a death (slot.h), and how many start (rate_window.h). */
#include "tests/limiter/model/world.h"

#include "shm/table/rate_window.h"

static _Atomic uint32_t open_now;
static bool has[1 + PROCESSES][COUNTERS];

static uint32_t count(uint32_t index) {
    return counter_word_count(READ(entries[index].word));
}

static void take_one(uint32_t me) {
    has[me][0] = world_take(me, 0, 0) != 0;
}

/* ---- limits ---------------------------------------------------------------------------------- */

/* Relaxed, so that only the library orders the end of a connection before the next one. */
static void connect_alone(uint32_t me) {
    const uint64_t tag = world_take(me, 0, 0);
    if (tag != 0) {
        assert(READ(open_now) == 0);
        WRITE(open_now, 1);
        WRITE(open_now, 0);
        const bool given = world_give(me, 0, tag);
        assert(given);
    }
}

/* One connection is open at a time, and the next holder of the slot sees that it has ended. */
CHECK(three_at_limit_1) {
    world_create(1, 1);
    world_run(connect_alone, connect_alone, connect_alone);
    assert(count(0) == 0);
}

/* The first worker closes its connection, and the others keep theirs. */
static void connect_beside(uint32_t me) {
    const uint64_t tag = world_take(me, 0, 0);
    if (tag != 0) {
        const uint32_t others = atomic_fetch_add_explicit(&open_now, 1, memory_order_relaxed);
        assert(others < 2);
    }
    if (tag != 0 && me == 1) {
        atomic_fetch_sub_explicit(&open_now, 1, memory_order_relaxed);
        (void)world_give(me, 0, tag);
    }
}

/* At most two connections are open, and the counter has their number. */
CHECK(three_at_limit_2) {
    world_create(2, 1);
    world_run(connect_beside, connect_beside, connect_beside);
    assert(count(0) == READ(open_now));
}

static struct control *bridge;
static int32_t reported;

static void lower_share(uint32_t me) {
    (void)me;
    reported = control_share_set(bridge, 0, 0, 1);
}

/* The bridge lowers a share to 0. The count that it reports includes every take that succeeds. */
CHECK(share_lowered) {
    world_create(2, 1);
    bridge = world_bridge(3);
    world_run(take_one, take_one, lower_share);
    assert(reported == has[1][0] + has[2][0]);
}

/* ---- releases and deaths --------------------------------------------------------------------- */

static uint64_t shared_tag;
static bool released[1 + PROCESSES];

static void release_shared(uint32_t me) {
    released[me] = world_give(me, 0, shared_tag);
}

/* Two threads release the same slot while a third takes one. The slot is released once. */
CHECK(released_twice) {
    world_create(2, 1);
    shared_tag = world_take(1, 0, 0);
    world_run(release_shared, release_shared, take_one);
    assert(released[1] != released[2] && count(0) == 1);
}

/* The second take replaces the proof that the first one has kept. */
static void take_both(uint32_t me) {
    for (uint32_t i = 0; i < COUNTERS; i++) {
        has[me][i] = world_take(me, i, i) != 0;
    }
}

/* The victim dies at any point, while another worker overwrites its tag and the proof of it.
 * Exactly the victim's slot comes back. */
static void kill_during(actor victim) {
    (void)slot_invalidate_acquires(SEGMENT, 1, &entries[1]);
    world_run_and_kill(victim, take_both);
    assert(has[2][0] && has[2][1] && count(0) == 1 && count(1) == 1);
    assert(slot_state(READ(slots[0].word)) == SLOT_FREE);
}

CHECK(taker_dies) {
    world_create(2, COUNTERS);
    kill_during(take_one);
}

CHECK(releaser_dies) {
    world_create(2, COUNTERS);
    shared_tag = world_take(1, 0, 0);
    kill_during(release_shared);
}

/* ---- rates ----------------------------------------------------------------------------------- */

enum { SECONDS = 10 };

static struct rate_event starts[1 + PROCESSES];
static uint32_t weight = 1;

static void start(uint32_t me) {
    has[me][0] =
        rate_try_acquire(SEGMENT, me, 0, GENERATION, weight, NOW, &starts[me]) == SLOTSHARE_OK;
}

static void start_and_timestamp(uint32_t me) {
    start(me);
    if (has[me][0]) {
        rate_write_timestamp(SEGMENT, 0, &starts[me], NOW);
    }
}

static void create_rate(uint32_t limit) {
    world_create(limit, 1);
    WRITE(*SEGMENT->rated, 1);
    WRITE(rates[0].span, SECONDS);
}

/* Of two workers, exactly one begins under a rate of 1. */
CHECK(rate_of_1) {
    create_rate(1);
    world_run(start_and_timestamp, start_and_timestamp, NULL);
    assert(has[1][0] != has[2][0]);
}

/* The same for messages with two recipients each, where there is room for three. */
CHECK(rate_of_recipients) {
    create_rate(3);
    weight = 2;
    world_run(start_and_timestamp, start_and_timestamp, NULL);
    assert(has[1][0] != has[2][0]);
}

/* The same if both want to forget an old start first. */
CHECK(rate_forgets) {
    create_rate(1);
    start(3);
    rate_write_timestamp(SEGMENT, 0, &starts[3], NOW - 2000 * SECONDS);
    world_run(start, start, NULL);
    assert(has[3][0] && has[1][0] != has[2][0]);
}
