/* SPDX-License-Identifier: MIT */
/* Limits that change while workers run (caps.h), and a segment that is replaced (incompatible.h).
 */
#include "tests/limiter/model/world.h"

#include "shm/limits/caps.h"
#include "shm/segment/incompatible.h"

static bool acquired;
static uint32_t seen;

static void acquire(uint32_t me) {
    slotshare_slot slot;
    acquired = world_acquire(me, &slot, 0) == SLOTSHARE_OK;
}

/* ---- rule sets ------------------------------------------------------------------------------- */

static void publish(uint32_t me, uint32_t limit) {
    const struct rules rules = {limit, limit};
    caps_publish_pending(SEGMENT, me, &rules, sizeof rules);
}

static void close_and_count(uint32_t me) {
    publish(me, 0);
    seen = (uint32_t)counter_in_use(SEGMENT, &entries[0]);
}

/* A take that keeps its slot under the old limit is in the count that is read after the change. */
CHECK(take_during_change) {
    world_create(1, 1);
    (void)world_attach(2);
    world_run(close_and_count, acquire, NULL);
    assert(!acquired || seen == 1);
}

static void lower_limit(uint32_t me) {
    publish(me, 3);
}

static void settle(uint32_t me) {
    (void)me;
    caps_revalidate(SEGMENT, 0);
    seen = cap_share(READ(entries[0].cap));
}

/* A worker revalidates a new counter while the limit goes from 5 to 3. The old cap does not
 * stay. */
CHECK(settle_during_change) {
    world_create(5, 1);
    WRITE(entries[0].cap, CAP_UNSET);
    world_run(lower_limit, settle, NULL);
    assert(seen == 3 || seen == 5);
    settle(0);
    assert(seen == 3);
}

static void commit_and_publish(uint32_t me) {
    caps_activate_pending_rules(SEGMENT);
    publish(me, 3);
}

static void resolve(uint32_t me) {
    static struct ruleset_matches matches;
    (void)me;
    const int result = caps_resolve_connection(SEGMENT, NULL, false, &matches, NULL);
    seen = result == SLOTSHARE_OK ? (uint32_t)matches.match[0].limit : 0;
}

/* A worker reads the set in force while it is replaced, and its bytes get the next pending set. The
 * worker gets the limit of a committed set. */
CHECK(rules_overwritten) {
    world_create(5, 0);
    publish(1, 4);
    world_run(commit_and_publish, resolve, NULL);
    assert(seen == 4 || seen == 5);
}

/* ---- another layout -------------------------------------------------------------------------- */

static void replace_segment(uint32_t me) {
    (void)me;
    seen = incompatible_segment_close_if_unused(SEGMENT, 0);
}

/* A worker attaches and takes a slot while a process of another version replaces the segment.
 * Either the worker is counted, so the segment stays, or it gets no slot. */
CHECK(layout_replaced) {
    world_create(1, 1);
    (void)world_open(2);
    world_run(replace_segment, acquire, NULL);
    assert(!acquired || seen == 1);
}
