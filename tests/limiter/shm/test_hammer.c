/* SPDX-License-Identifier: MIT */
/* Many threads of many processes use one limit. The test counts for itself: a thread adds one after
 * it got a slot, and subtracts one before it releases the slot. So its count is never higher than
 * the slots in use. */
#include <pthread.h>
#include <signal.h>
#include <unistd.h>

#include "tests/kit/c/shm_support.h"

enum { PROCESSES = 6, THREADS = 4, LIMIT = 5, ROUNDS = 3000, HELD = 0, OVER = 1, READY = 2 };

static const char limits[] = "[node]\nname = mta1\ncounters = 64\nowners = 200\nslots = 4096\n"
                             "[host \"hot\"]\ncluster_max_outbound_connections = 5\n";

struct worker {
    struct place *place;
    slotshare *handle;
    uint32_t seed;
    int taken, failed;
};

static void use(struct worker *worker, const slotshare_slot slot) {
    if (board_add(worker->place, HELD, 1) > LIMIT) {
        board_add(worker->place, OVER, 1);
    }
    if (chance(&worker->seed) % 8 == 0) {
        (void)usleep(chance(&worker->seed) % 200);
    }
    board_add(worker->place, HELD, -1);
    worker->failed += slotshare_release(worker->handle, slot) != SLOTSHARE_OK;
    worker->taken++;
}

static void *work(void *arg) {
    struct worker *worker = arg;
    const struct slotshare_connection hot = to_host("hot");
    slotshare_counters counter;
    worker->failed += slotshare_counters_find(worker->handle, &hot, &counter) != SLOTSHARE_OK;
    for (int i = 0; i < ROUNDS; i++) {
        slotshare_slot slot;
        int result = SLOTSHARE_FULL;
        switch (chance(&worker->seed) % 3) {
        case 0:
            result = slotshare_acquire(worker->handle, &hot, &slot);
            break;
        case 1:
            result = slotshare_counters_acquire(worker->handle, &counter, &slot, 0);
            break;
        default:
            result = slotshare_acquire_wait(worker->handle, &hot, &slot, 1);
            break;
        }
        if (result == SLOTSHARE_OK) {
            use(worker, slot);
        } else {
            worker->failed += result != SLOTSHARE_FULL;
        }
    }
    return NULL;
}

static bool hammer(struct place *place, int number) {
    slotshare *handle = NULL;
    struct worker worker[THREADS];
    pthread_t thread[THREADS];
    CHECK(place_try(place, &handle, true, false) == SLOTSHARE_OK);
    board_add(place, READY, 1);
    board_await(place, READY, PROCESSES);
    for (int i = 0; i < THREADS; i++) {
        worker[i] = (struct worker){
            .place = place, .handle = handle, .seed = (uint32_t)(number * THREADS + i + 1)};
        CHECK(pthread_create(&thread[i], NULL, work, &worker[i]) == 0);
    }
    for (int i = 0; i < THREADS; i++) {
        CHECK(pthread_join(thread[i], NULL) == 0);
        CHECK(worker[i].failed == 0);
        CHECK(worker[i].taken > 0);
    }
    place_close(handle);
    return true;
}

PLACE_TEST(never_over_the_limit, limits) {
    children_run(place, hammer, PROCESSES);
    assert_int_equal(board_get(place, OVER), 0);
    assert_int_equal(board_get(place, HELD), 0);
    slotshare *handle = place_open(place);
    const struct slotshare_counter_stat stat = stat_of(handle, "host:hot");
    assert_int_equal(stat.in_use, 0);
    assert_int_equal(stat.peak, LIMIT);
    assert_int_equal(stat.waiting, 0);
    assert_int_equal(segment_of(handle).slots_used, 0);
    assert_int_equal(segment_of(handle).owners_used, 1);
    assert_int_equal(segment_of(handle).reaps, 0);
}

/* ---- with deaths ----------------------------------------------------------------------------- */

enum { CHILDREN = 8, KILLS = 60 };

static bool take_and_give_for_ever(struct place *place, int number) {
    (void)number;
    slotshare *handle = NULL;
    const struct slotshare_connection hot = to_host("hot");
    CHECK(place_try(place, &handle, true, false) == SLOTSHARE_OK);
    for (;;) {
        slotshare_slot slot;
        const int result = slotshare_acquire_wait(handle, &hot, &slot, 20);
        if (result == SLOTSHARE_OK) {
            board_add(place, READY, 1);
            CHECK(slotshare_release(handle, slot) == SLOTSHARE_OK);
        } else {
            CHECK(result == SLOTSHARE_FULL);
        }
    }
}

/* Processes are killed at random moments. Afterwards exactly the limit can be taken: no slot is
 * missing, and none is left over. */
PLACE_TEST(killed_anywhere_leaves_nothing, limits) {
    slotshare *handle = place_open(place);
    children_kill(place, take_and_give_for_ever, CHILDREN, KILLS, READY, 100);
    const struct slotshare_connection hot = to_host("hot");
    slotshare_slot slot[LIMIT + 1];
    for (int i = 0; i < LIMIT; i++) {
        assert_int_equal(slotshare_acquire_wait(handle, &hot, &slot[i], -1), SLOTSHARE_OK);
    }
    assert_int_equal(slotshare_acquire_wait(handle, &hot, &slot[LIMIT], 300), SLOTSHARE_FULL);
    const struct slotshare_counter_stat stat = stat_of(handle, "host:hot");
    assert_int_equal(stat.in_use, LIMIT);
    assert_int_equal(stat.peak, LIMIT);
    while (segment_of(handle).owners_used > 1) { /* owners without slots are reclaimed later */
        assert_int_equal(slotshare_acquire_wait(handle, &hot, &slot[LIMIT], 100), SLOTSHARE_FULL);
    }
    /* A process that died in a release can have lowered the count, and still have its record. */
    assert_int_equal(segment_of(handle).slots_used, LIMIT);
}
