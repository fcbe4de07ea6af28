/* SPDX-License-Identifier: MIT */
/* Refunds (rate_window.h, rules 5 to 8), and the eviction of a rate limit's counter (capacity.h).
 * Neither depends on the length of the window. This one is short, so that it needs no checkpoint.
 */
#include "tests/limiter/model/world.h"

#include "shm/table/rate_window.h"

enum {
    SECONDS = 10,
    EXPIRED = NOW - 2000 * SECONDS,
    EARLIER = NOW - 500 * SECONDS,
    LATER = NOW + 1000 * SECONDS, /* only the events of NOW count then */
};

static uint64_t receipt[1 + PROCESSES];
static bool has[1 + PROCESSES];

static void create_rate(uint32_t limit) {
    world_create(limit, 1);
    WRITE(*SEGMENT->rated, 1);
    WRITE(rates[0].span, SECONDS);
}

static void count_in(uint32_t me, uint32_t generation, uint64_t time) {
    struct rate_event event;
    has[me] = rate_try_acquire(SEGMENT, me, 0, generation, 1, time, &event) == SLOTSHARE_OK;
    if (has[me]) {
        rate_write_timestamp(SEGMENT, 0, &event, time);
        receipt[me] = event.number - 1;
    }
}

static void count(uint32_t me) {
    count_in(me, GENERATION, NOW);
}

static void refund(uint32_t me) {
    rate_refund(SEGMENT, (struct counted_events){receipt[me], 0, 1});
}

static uint32_t in_use_at(uint64_t time) {
    uint32_t in_use;
    (void)rate_peek_wait_ms(SEGMENT, 0, 1, time, &in_use);
    return in_use;
}

/* ---- refunds --------------------------------------------------------------------------------- */

static void refund_and_count(uint32_t me) {
    refund(me);
    count(me);
}

/* In a full window, either the retry or another message gets the room of a refund. */
CHECK(refund_makes_room) {
    create_rate(2);
    count(3);
    count(1);
    world_run(refund_and_count, count, NULL);
    assert(has[1] != has[2] && in_use_at(LATER) == 2);
}

static void count_and_refund(uint32_t me) {
    count(me);
    refund(me);
}

static void look(uint32_t me) {
    (void)me;
    assert(in_use_at(NOW) <= 1);
}

/* Rule 5: nobody sees `first` beyond the counter's word. */
CHECK(refund_is_read) {
    create_rate(1);
    world_run(count_and_refund, look, NULL);
    assert(in_use_at(NOW) == 0);
}

/* Two processes refund at once, between an older and a newer event. */
CHECK(refund_and_refund) {
    create_rate(4);
    count_in(3, GENERATION, EARLIER);
    count_in(1, GENERATION, EARLIER);
    count(2);
    count(3);
    world_run(refund, refund, NULL);
    assert(in_use_at(NOW) == 2 && in_use_at(LATER) >= 1);
}

static void expire(uint32_t me) {
    (void)rate_wait_ms(SEGMENT, me, 0, 1, NOW);
}

/* An older event expires meanwhile. If the refund misses its timestamp, it counts for longer. The
 * newer ones count for their whole windows. */
CHECK(refund_and_expiry) {
    create_rate(4);
    count_in(3, GENERATION, EXPIRED);
    count_in(1, GENERATION, EARLIER);
    count_in(3, GENERATION, EARLIER);
    count(3);
    world_run(refund, expire, NULL);
    assert(in_use_at(NOW) >= 2 && in_use_at(LATER) == 1);
}

static void set_used_to_1(uint32_t me) {
    struct rate_stored stored;
    (void)rate_read_quota_usage(SEGMENT, 0, &stored);
    rate_clear_usage(SEGMENT, 0, &stored);
    (void)rate_add_events(SEGMENT, me, 0, 1, NULL, 0);
}

/* Rule 6: a refund takes nothing from the number that an operator has stated. */
CHECK(refund_and_set_used) {
    create_rate(2);
    count_in(3, GENERATION, EARLIER);
    count(1);
    world_run(refund, set_used_to_1, NULL);
    assert(in_use_at(NOW) == 1 && in_use_at(LATER) == 1);
}

static void inherit_older_event(uint32_t me) {
    static const struct rate_age age = {1, NOW - EARLIER};
    (void)rate_add_events(SEGMENT, me, 0, 1, &age, 1);
}

/* Rule 7: the bridge copies `first` into a timestamp, which must not rise again. */
CHECK(refund_and_heir) {
    create_rate(4);
    count(3);
    count(3);
    count(1);
    world_run(refund, inherit_older_event, NULL);
    assert(in_use_at(NOW) == 3 && in_use_at(LATER) >= 2);
}

/* ---- eviction -------------------------------------------------------------------------------- */

static bool is_evicted;
static uint32_t new_index, new_generation;

static void trim(uint32_t me) {
    is_evicted = world_trim(me);
}

static void insert_other_rate(uint32_t me) {
    const int result =
        counter_insert(SEGMENT, me, NAME(1), sizeof names[1], true, &new_index, &new_generation);
    assert(result == SLOTSHARE_OK);
}

/* Process 1 has the receipt of an expired event, and process 2 is the bridge. */
static void run_at_idle_rate(actor worker, actor bridge) {
    create_rate(2);
    count_in(1, GENERATION, EXPIRED);
    (void)world_attach(2);
    WRITE(entries[0].swept, 0);
    WRITE(header.cursor, 0);
    world_run(worker, bridge, NULL);
}

/* An event either keeps its counter, or is refused. */
CHECK(count_trimmed) {
    run_at_idle_rate(count, trim);
    assert(is_evicted != has[1] && in_use_at(LATER) == has[1]);
}

/* A rate limit that gets the entry is marked as one, and begins with an empty window. */
CHECK(rate_after_trimmed) {
    run_at_idle_rate(insert_other_rate, trim);
    assert(is_evicted && READ(*SEGMENT->rated) == 1U << new_index);
    assert(counter_word_count(READ(entries[new_index].word)) == READ(rates[new_index].first));
}

static void trim_and_count_in_successor(uint32_t me) {
    trim(me);
    insert_other_rate(me);
    WRITE(entries[0].cap, pack_cap_word(1, 1));
    count_in(me, new_generation, NOW);
}

/* Rule 6: a late refund takes nothing from the next counter in the entry. */
CHECK(refund_and_eviction) {
    run_at_idle_rate(refund, trim_and_count_in_successor);
    assert(is_evicted && new_index == 0 && has[2] && in_use_at(LATER) == 1);
}
