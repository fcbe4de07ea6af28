/* SPDX-License-Identifier: MIT */
/* Limits that are only observed: they refuse nothing, and count everything. */
#include <signal.h>

#include "tests/kit/c/shm_support.h"

#define HOST(limit, enforce)                                                                       \
    NODE_SMALL "[host \"one\"]\ncluster_max_outbound_connections = " #limit                        \
               "\nenforce = " #enforce "\n"

static int take(slotshare *handle, slotshare_slot *slot) {
    return take_host(handle, "one", slot);
}

static uint64_t would_refuse(slotshare *handle) {
    return stat_of(handle, "host:one").would_refuse;
}

PLACE_TEST(counts_and_refuses_nothing, HOST(2, no)) {
    slotshare_slot slot[5];
    slotshare *handle = place_open(place);
    for (int i = 0; i < 5; i++) {
        assert_int_equal(take(handle, &slot[i]), SLOTSHARE_OK);
        assert_int_equal(would_refuse(handle), i < 2 ? 0 : i - 1);
    }
    struct slotshare_counter_stat stat = stat_of(handle, "host:one");
    assert_true(stat.observed);
    assert_int_equal(stat.limit, 2);
    assert_int_equal(stat.share, 2);
    assert_int_equal(stat.in_use, 5);
    assert_int_equal(stat.peak, 5);
    assert_int_equal(stat.refusals, 0);
    assert_int_equal(stat.excess, 0);
    for (int i = 0; i < 5; i++) {
        assert_int_equal(slotshare_excess(handle, slot[i], NULL), SLOTSHARE_OK);
    }
    for (int i = 0; i < 4; i++) { /* 1 is left, so there is room again */
        assert_int_equal(slotshare_release(handle, slot[i]), SLOTSHARE_OK);
        assert_int_equal(slotshare_release(handle, slot[i]), SLOTSHARE_ESTALE);
    }
    assert_int_equal(take(handle, &slot[0]), SLOTSHARE_OK);
    assert_int_equal(would_refuse(handle), 3);
}

PLACE_TEST(waits_for_nothing, NULL) {
    const struct slotshare_connection one = to_host("one");
    slotshare_slot slot;
    slotshare_counters counter;
    slotshare_queue *queue;
    place_config(place, HOST(0, no)); /* would be closed if it were enforced */
    slotshare *handle = place_open(place);
    assert_int_equal(slotshare_acquire_wait(handle, &one, &slot, -1), SLOTSHARE_OK);
    assert_int_equal(slotshare_counters_find(handle, &one, &counter), SLOTSHARE_OK);
    assert_int_equal(slotshare_counters_acquire(handle, &counter, &slot, 0), SLOTSHARE_OK);
    assert_int_equal(slotshare_counters_acquire(handle, &counter, &slot, -1), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add(queue, &one, NULL, -1), SLOTSHARE_OK);
    struct slotshare_ready ready;
    while (slotshare_queue_next(queue, &ready) == SLOTSHARE_FULL) {
        nap();
    }
    assert_int_equal(ready.result, SLOTSHARE_OK);
    assert_int_equal(would_refuse(handle), 4);
    assert_int_equal(stat_of(handle, "host:one").in_use, 4);
    assert_int_equal(stat_of(handle, "host:one").waiting, 0);
    slotshare_queue_close(queue);
}

PLACE_TEST(explained, HOST(1, no)) {
    const struct slotshare_connection one = to_host("one");
    struct slotshare_explanation why;
    struct slotshare_step step[SLOTSHARE_STEPS];
    slotshare_slot slot;
    slotshare *handle = place_open(place);
    assert_int_equal(slotshare_explain(handle, &one, &why), SLOTSHARE_OK);
    assert_true(why.counter[0].observed && why.would_admit);
    assert_string_equal(why.reason,
                        "0 of 1 in use on this host, so a slot is free; the limit is only observed "
                        "(enforce = no)");
    assert_int_equal(take(handle, &slot), SLOTSHARE_OK);
    assert_int_equal(slotshare_explain(handle, &one, &why), SLOTSHARE_OK);
    assert_true(why.counter[0].observed && why.would_admit);
    assert_string_equal(why.reason, "only observed (enforce = no), so nothing is refused: the "
                                    "only slot of the limit is in use on this host");
    assert_int_equal(slotshare_explain_steps(handle, &one, step), SLOTSHARE_OK);
    assert_true(step[1].set && step[1].observed);
    assert_int_equal(place_reload(place, handle, HOST(1, yes)), SLOTSHARE_OK);
    assert_int_equal(slotshare_explain(handle, &one, &why), SLOTSHARE_OK);
    assert_false(why.counter[0].observed || why.would_admit);
    assert_int_equal(slotshare_explain_steps(handle, &one, step), SLOTSHARE_OK);
    assert_false(step[1].observed);
}

PLACE_TEST(switched_on_and_off_by_reload, HOST(2, no)) {
    slotshare_slot slot[5];
    slotshare_slot more;
    uint64_t deadline = 0;
    slotshare *handle = place_open(place);
    slotshare *other = place_open(place);
    for (int i = 0; i < 5; i++) {
        assert_int_equal(take(i % 2 ? other : handle, &slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(place_reload(place, handle, HOST(2, yes)), SLOTSHARE_OK);
    assert_int_equal(stat_of(handle, "host:one").excess, 3);
    assert_int_equal(slotshare_excess(handle, slot[0], &deadline), SLOTSHARE_EXCESS);
    assert_true(deadline == UINT64_MAX);
    for (int i = 0; i < 4;
         i++) { /* slots stay, but new ones are refused until it is below the limit */
        assert_int_equal(take(handle, &more), SLOTSHARE_FULL);
        assert_int_equal(take(other, &more), SLOTSHARE_FULL);
        assert_int_equal(slotshare_release(i % 2 ? other : handle, slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(take(other, &more), SLOTSHARE_OK);
    assert_int_equal(take(other, &slot[0]), SLOTSHARE_FULL);
    struct slotshare_counter_stat stat = stat_of(handle, "host:one");
    assert_false(stat.observed);
    assert_int_equal(stat.would_refuse, 3);
    assert_int_equal(stat.refusals, 9);
    assert_int_equal(place_reload(place, handle, HOST(2, no)), SLOTSHARE_OK);
    assert_int_equal(take(other, &slot[0]), SLOTSHARE_OK);
    assert_int_equal(would_refuse(handle), 4);
}

static bool wait_for_one(struct place *place, int argument) {
    const struct slotshare_connection one = to_host("one");
    slotshare *handle;
    slotshare_slot slot;
    (void)argument;
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    CHECK(slotshare_acquire_wait(handle, &one, &slot, -1) == SLOTSHARE_OK);
    board_add(place, 0, 1);
    board_await(place, 1, 1);
    place_close(handle);
    return true;
}

PLACE_TEST(who_waits_is_let_in_when_it_ends, HOST(1, yes)) {
    slotshare_slot slot;
    pid_t child[3];
    slotshare *handle = place_open(place);
    assert_int_equal(take(handle, &slot), SLOTSHARE_OK);
    for (int i = 0; i < 3; i++) {
        child[i] = child_start(place, wait_for_one, 0);
    }
    while (stat_of(handle, "host:one").waiting < 3) {
        nap();
    }
    assert_int_equal(place_reload(place, handle, HOST(1, no)), SLOTSHARE_OK);
    board_await(place, 0, 3);
    assert_int_equal(stat_of(handle, "host:one").in_use, 4);
    assert_int_equal(would_refuse(handle), 3);
    board_set(place, 1, 1);
    for (int i = 0; i < 3; i++) {
        assert_int_equal(child_end(place, child[i]), 0);
    }
}

static bool hold_three(struct place *place, int argument) {
    slotshare *handle;
    slotshare_slot slot;
    (void)argument;
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    for (int i = 0; i < 3; i++) {
        CHECK(take(handle, &slot) == SLOTSHARE_OK);
    }
    board_add(place, 0, 1);
    board_await(place, 1, 1);
    return true;
}

/* A connection that would be refused causes a search for dead processes, and then does not
 * count. */
PLACE_TEST(the_dead_are_not_in_the_way, HOST(2, no)) {
    slotshare_slot slot[2];
    slotshare *handle = place_open(place);
    pid_t child = child_start(place, hold_three, 0);
    board_await(place, 0, 1);
    assert_int_equal(stat_of(handle, "host:one").in_use, 3);
    assert_int_equal(would_refuse(handle), 1);
    assert_int_equal(child_kill(place, child, SIGKILL), -SIGKILL);
    /* at most once in 0.1 s, for all processes together */
    int taken = 0;
    while (stat_of(handle, "host:one").in_use > taken) {
        assert_int_equal(take(handle, &slot[0]), SLOTSHARE_OK);
        taken++;
        if (stat_of(handle, "host:one").in_use > taken) {
            assert_int_equal(slotshare_release(handle, slot[0]), SLOTSHARE_OK);
            taken--;
            nap();
        }
    }
    assert_int_equal(stat_of(handle, "host:one").in_use, 1);
    uint64_t before = would_refuse(handle);
    assert_int_equal(take(handle, &slot[1]), SLOTSHARE_OK);
    assert_int_equal(would_refuse(handle), before);
}

enum { BOARD_DONE, BOARD_END };

/* Take and release slots at random. */
static bool restless(struct place *place, int seed) {
    slotshare *handle;
    slotshare_slot slot[6];
    int held = 0;
    uint32_t random = (uint32_t)seed * 2654435761u | 1;
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    while (board_get(place, BOARD_END) == 0) {
        if (held < 6 && chance(&random) % 2) {
            int result = take(handle, &slot[held]);
            CHECK(result == SLOTSHARE_OK || result == SLOTSHARE_FULL);
            held += result == SLOTSHARE_OK;
        } else if (held > 0) {
            CHECK(slotshare_release(handle, slot[--held]) == SLOTSHARE_OK);
        }
        board_add(place, BOARD_DONE, 1);
    }
    place_close(handle);
    return true;
}

/* Processes are killed at any moment, above or below the limit, while the limit changes between
 * enforced and observed. Exactly their slots are reclaimed. */
PLACE_TEST(the_killed_give_back_what_they_held, HOST(2, no)) {
    slotshare_slot slot[3];
    slotshare *handle = place_open(place);
    for (int round = 0; round < 20; round++) {
        pid_t child[3];
        board_set(place, BOARD_END, 0);
        board_set(place, BOARD_DONE, 0);
        for (int i = 0; i < 3; i++) {
            child[i] = child_start(place, restless, round * 3 + i);
        }
        board_await(place, BOARD_DONE, 200);
        assert_int_equal(place_reload(place, handle, round % 2 ? HOST(2, no) : HOST(2, yes)),
                         SLOTSHARE_OK);
        board_await(place, BOARD_DONE, 400 + round);
        assert_int_equal(child_kill(place, child[0], SIGKILL), -SIGKILL);
        assert_int_equal(child_kill(place, child[1], SIGKILL), -SIGKILL);
        board_set(place, BOARD_END, 1);
        assert_int_equal(child_end(place, child[2]), 0);
    }
    assert_int_equal(place_reload(place, handle, HOST(0, no)), SLOTSHARE_OK);
    do { /* each take would be refused, and so starts a search for dead processes */
        assert_int_equal(take(handle, &slot[0]), SLOTSHARE_OK);
        assert_int_equal(slotshare_release(handle, slot[0]), SLOTSHARE_OK);
        nap();
    } while (stat_of(handle, "host:one").in_use > 0);
    assert_int_equal(segment_of(handle).slots_used, 0);
    assert_int_equal(place_reload(place, handle, HOST(2, yes)), SLOTSHARE_OK);
    assert_int_equal(take(handle, &slot[0]), SLOTSHARE_OK);
    assert_int_equal(take(handle, &slot[1]), SLOTSHARE_OK);
    assert_int_equal(take(handle, &slot[2]), SLOTSHARE_FULL);
}

PLACE_TEST(an_override_is_enforced, HOST(2, no)) {
    const struct slotshare_connection one = to_host("one");
    slotshare_slot slot[4];
    slotshare *handle = place_open(place);
    assert_int_equal(slotshare_override_set(handle, &(struct slotshare_section){.host = one.host},
                                            2, 3600, place->error, 1024),
                     SLOTSHARE_OK);
    assert_int_equal(take(handle, &slot[0]), SLOTSHARE_OK);
    assert_false(stat_of(handle, "host:one").observed);
    assert_int_equal(take(handle, &slot[1]), SLOTSHARE_OK);
    assert_int_equal(take(handle, &slot[2]), SLOTSHARE_FULL);
    assert_int_equal(place_reload(place, handle, HOST(2, no)),
                     SLOTSHARE_OK); /* it stays over that */
    assert_int_equal(take(handle, &slot[2]), SLOTSHARE_FULL);
    assert_int_equal(slotshare_override_clear(handle, &(struct slotshare_section){.host = one.host},
                                              place->error, 1024),
                     SLOTSHARE_OK);
    assert_true(stat_of(handle, "host:one").observed);
    assert_int_equal(take(handle, &slot[2]), SLOTSHARE_OK);
    assert_int_equal(would_refuse(handle), 1);
    /* an override ends by the clock, and only a refused caller notices */
    assert_int_equal(slotshare_override_set(handle, &(struct slotshare_section){.host = one.host},
                                            1, 1, place->error, 1024),
                     SLOTSHARE_OK);
    while (take(handle, &slot[3]) == SLOTSHARE_FULL) {
        nap();
    }
    assert_true(stat_of(handle, "host:one").observed);
    assert_int_equal(stat_of(handle, "host:one").in_use, 4);
}

PLACE_TEST(a_drained_host_takes_nothing, HOST(2, no)) {
    slotshare_slot slot[2];
    slotshare *handle = place_open(place);
    assert_int_equal(take(handle, &slot[0]), SLOTSHARE_OK);
    assert_int_equal(slotshare_drain(handle, 1, place->error, 1024), SLOTSHARE_OK);
    assert_int_equal(take(handle, &slot[1]), SLOTSHARE_FULL);
    assert_int_equal(slotshare_excess(handle, slot[0], NULL), SLOTSHARE_EXCESS);
    assert_int_equal(slotshare_drain(handle, 0, place->error, 1024), SLOTSHARE_OK);
    assert_int_equal(slotshare_excess(handle, slot[0], NULL), SLOTSHARE_OK);
    assert_int_equal(take(handle, &slot[1]), SLOTSHARE_OK);
    assert_true(stat_of(handle, "host:one").observed);
}

/* ---- under a bridge ---- */

#define CLUSTER(limit, enforce)                                                                    \
    NODE_SMALL "[cluster]\ntls = off\nreserve = 0%\nmember mta1 = tcp://127.0.0.1:1\n"             \
               "member mta2 = tcp://127.0.0.1:2\n[host \"one\"]\n"                                 \
               "cluster_max_outbound_connections = " #limit "\nenforce = " #enforce "\n"

static struct control_counter counter_of(struct control *control) {
    struct control_counter counter;
    const uint32_t index = find_counter(control, "host:one");
    assert_int_equal(control_counter_read(control, index, &counter), SLOTSHARE_OK);
    return counter;
}

/* Takes are compared with the share, or without a session with the reserve. A grant keeps the limit
 * observed. */
PLACE_TEST(shares_are_allocated_as_if_enforced, CLUSTER(8, no)) {
    slotshare_slot slot[9];
    struct control *control = bridge_open(place);
    slotshare *handle;
    assert_int_equal(place_try(place, &handle, false, false), SLOTSHARE_OK);
    assert_int_equal(take(handle, &slot[0]), SLOTSHARE_OK); /* reserve 0, no session */
    assert_int_equal(would_refuse(handle), 1);
    session_until(control, UINT64_MAX);
    for (int i = 1; i < 4; i++) {
        assert_int_equal(take(handle, &slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(would_refuse(handle), 1); /* 4 of the base share 4 */
    struct control_counter counter = counter_of(control);
    assert_int_equal(control_share_set(control, counter.index, 6, 1), 4);
    for (int i = 4; i < 8; i++) {
        assert_int_equal(take(handle, &slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(would_refuse(handle), 3); /* 8 of the share 6 */
    counter = counter_of(control);
    assert_int_equal(counter.in_use, 8);
    assert_int_equal(counter.share, 6);
    assert_true(counter.wants >= 8);
    assert_int_equal(control_share_set(control, counter.index, 1, 2), 8);
    assert_int_equal(slotshare_excess(handle, slot[0], NULL), SLOTSHARE_OK);
    assert_int_equal(take(handle, &slot[8]), SLOTSHARE_OK);
    session_until(control, 1); /* over */
    assert_int_equal(slotshare_excess(handle, slot[0], NULL), SLOTSHARE_OK);
    assert_int_equal(stat_of(handle, "host:one").excess, 0);
    place_close(handle);
}

/* While a configuration that enforces is pending, the limit applies. Withdrawing it removes all its
 * effects. */
PLACE_TEST(a_pending_file_that_enforces_counts, CLUSTER(4, no)) {
    slotshare_slot slot[8];
    struct control *control = bridge_open(place);
    slotshare *handle;
    assert_int_equal(place_try(place, &handle, false, false), SLOTSHARE_OK);
    session_until(control, UINT64_MAX);
    for (int i = 0; i < 4; i++) {
        assert_int_equal(take(handle, &slot[i]), SLOTSHARE_OK);
    }
    struct control_counter counter = counter_of(control);
    assert_int_equal(control_share_set(control, counter.index, 3, 1), 4);
    struct conf *enforced = place_conf(place, CLUSTER(4, yes));
    bridge_propose(place, control, enforced);
    assert_int_equal(take(handle, &slot[4]), SLOTSHARE_FULL);
    assert_false(stat_of(handle, "host:one").observed);
    assert_int_equal(stat_of(handle, "host:one").excess, 2); /* base share 2 */
    assert_false(control_usage_fits_pending_config(control, &(bool){false}));
    control_withdraw_pending_config(control);
    control_restore_caps(control);
    assert_true(stat_of(handle, "host:one").observed); /* the one with the record, too */
    assert_int_equal(take(handle, &slot[4]), SLOTSHARE_OK);
    bridge_propose(place, control, enforced);
    for (int i = 0; i < 3; i++) {
        assert_int_equal(slotshare_release(handle, slot[i]), SLOTSHARE_OK);
    }
    assert_true(control_usage_fits_pending_config(control, &(bool){false}));
    control_commit_pending_config(control);
    assert_int_equal(counter_of(control).in_use, 2);
    assert_false(counter_of(control).record);
    assert_int_equal(take(handle, &slot[5]), SLOTSHARE_FULL);
    /* the opposite: enforced until the commit, and slots need not fit */
    struct conf *observed = place_conf(place, CLUSTER(1, no));
    bridge_propose(place, control, observed);
    assert_int_equal(take(handle, &slot[5]), SLOTSHARE_FULL);
    assert_int_equal(stat_of(handle, "host:one").excess, 0);
    assert_true(control_usage_fits_pending_config(control, &(bool){false}));
    control_commit_pending_config(control);
    assert_int_equal(take(handle, &slot[5]), SLOTSHARE_OK);
    place_close(handle);
}
