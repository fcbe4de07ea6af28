/* SPDX-License-Identifier: MIT */
/* Wait for a slot: what ends a wait, and that no wake-up is lost. Waits that must end have no
 * timeout, so a lost wake-up would end the test by its alarm. */
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "shm/api/handle.h"
#include "shm/wait/wait.h"
#include "tests/kit/c/shm_support.h"

static const char limits[] = NODE_SMALL "[host \"one\"]\ncluster_max_outbound_connections = 1\n"
                                        "[host \"closed\"]\ncluster_max_outbound_connections = 0\n";

static bool wait_for_one(struct place *place, int timeout_ms) {
    slotshare *handle = NULL;
    slotshare_slot slot;
    const struct slotshare_connection one = to_host("one");
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    CHECK(slotshare_acquire_wait(handle, &one, &slot, timeout_ms) == SLOTSHARE_OK);
    board_add(place, 0, 1);
    board_await(place, 1, 1);
    CHECK(slotshare_release(handle, slot) == SLOTSHARE_OK);
    place_close(handle);
    return true;
}

static void await_waiters(slotshare *handle, int count) {
    while (stat_of(handle, "host:one").waiting != count) {
        nap();
    }
}

PLACE_TEST(woken_by_a_release, limits) {
    slotshare *handle = place_open(place);
    const struct slotshare_connection one = to_host("one");
    slotshare_slot slot;
    board_set(place, 1, 1);
    for (int round = 1; round <= 20; round++) {
        assert_int_equal(slotshare_acquire(handle, &one, &slot), SLOTSHARE_OK);
        const pid_t pid = child_start(place, wait_for_one, round % 2 ? -1 : 100000);
        await_waiters(handle, 1);
        struct slotshare_explanation why;
        assert_int_equal(slotshare_explain(handle, &one, &why), SLOTSHARE_OK);
        assert_int_equal(why.counter[0].waiting, 1);
        assert_int_equal(board_get(place, 0), round - 1);
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
        assert_int_equal(child_end(place, pid), 0);
        assert_int_equal(board_get(place, 0), round);
    }
    assert_int_equal(stat_of(handle, "host:one").waiting, 0);
}

PLACE_TEST(woken_by_a_death, limits) {
    slotshare *handle = place_open(place);
    const pid_t holder = child_start(place, wait_for_one, 0);
    board_await(place, 0, 1);
    const pid_t waiter = child_start(place, wait_for_one, -1);
    await_waiters(handle, 1);
    assert_int_equal(child_kill(place, holder, SIGKILL), -SIGKILL);
    board_await(place, 0, 2);
    board_set(place, 1, 1);
    assert_int_equal(child_end(place, waiter), 0);
    assert_int_equal(segment_of(handle).slots_reaped, 1);
}

PLACE_TEST(time_out, limits) {
    slotshare *handle = place_open(place);
    const struct slotshare_connection connection[2] = {to_host("one"), to_host("closed")};
    slotshare_slot slot;
    slotshare_slot none;
    assert_int_equal(slotshare_acquire_wait(handle, &connection[0], &slot, 0), SLOTSHARE_OK);
    for (int i = 0; i < 2; i++) {
        struct timespec before;
        struct timespec after;
        assert_int_equal(slotshare_acquire_wait(handle, &connection[i], &none, 0), SLOTSHARE_FULL);
        assert_int_equal(clock_gettime(CLOCK_BOOTTIME, &before), 0);
        assert_int_equal(slotshare_acquire_wait(handle, &connection[i], &none, 250),
                         SLOTSHARE_FULL);
        assert_int_equal(clock_gettime(CLOCK_BOOTTIME, &after), 0);
        /* not earlier than the timeout; how much later depends on the machine */
        assert_true((after.tv_sec - before.tv_sec) * 1000 +
                        (after.tv_nsec - before.tv_nsec) / 1000000 >=
                    249);
    }
    assert_int_equal(stat_of(handle, "host:one").refusals, 2);
    assert_int_equal(stat_of(handle, "host:one").waiting, 0);
    assert_int_equal(stat_of(handle, "host:one").in_use, 1);
}

static bool wait_until_called_off(struct place *place, int fd) {
    slotshare *handle = NULL;
    slotshare_slot slot;
    const struct slotshare_connection one = to_host("one");
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    CHECK(slotshare_acquire_until(handle, &one, &slot, -1, fd) == SLOTSHARE_FULL);
    place_close(handle);
    return true;
}

PLACE_TEST(called_off_by_a_descriptor, limits) {
    slotshare *handle = place_open(place);
    const struct slotshare_connection one = to_host("one");
    slotshare_slot slot;
    for (int closes = 0; closes < 2; closes++) {
        int pair[2];
        assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair), 0);
        /* A free slot is taken, even if the descriptor is readable. */
        assert_int_equal(slotshare_acquire_until(handle, &one, &slot, -1, pair[0]), SLOTSHARE_OK);
        const pid_t pid = child_start(place, wait_until_called_off, pair[0]);
        await_waiters(handle, 1);
        assert_int_equal(closes ? shutdown(pair[1], SHUT_WR) : write(pair[1], "x", 1), !closes);
        assert_int_equal(child_end(place, pid), 0);
        assert_int_equal(stat_of(handle, "host:one").waiting, 0);
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
        (void)close(pair[0]);
        (void)close(pair[1]);
    }
}

enum { TURNS = 3000, PLAYERS = 2 };

static bool take_turns(struct place *place, int number) {
    slotshare *handle = NULL;
    const struct slotshare_connection one = to_host("one");
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    for (int i = 0; i < TURNS; i++) {
        slotshare_slot slot;
        CHECK(slotshare_acquire_wait(handle, &one, &slot, -1) == SLOTSHARE_OK);
        CHECK(board_add(place, 2, 1) == 1);
        if (i % 64 == number) {
            nap();
        }
        CHECK(board_add(place, 2, -1) == 0);
        CHECK(slotshare_release(handle, slot) == SLOTSHARE_OK);
    }
    /* Closing counts the last takes, which could race with those of the other process. */
    board_add(place, 3, 1);
    board_await(place, 3, PLAYERS);
    place_close(handle);
    return true;
}

PLACE_TEST(ping_pong_over_one_slot, limits) {
    slotshare *handle = place_open(place);
    children_run(place, take_turns, PLAYERS);
    assert_int_equal(stat_of(handle, "host:one").takes, PLAYERS * TURNS);
    assert_int_equal(stat_of(handle, "host:one").peak, 1);
}

PLACE_TEST(a_killed_waiter_does_not_swallow_the_wake_up, limits) {
    slotshare *handle = place_open(place);
    const struct slotshare_connection one = to_host("one");
    slotshare_slot slot;
    board_set(place, 1, 1);
    for (int round = 1; round <= 10; round++) {
        assert_int_equal(slotshare_acquire_wait(handle, &one, &slot, -1), SLOTSHARE_OK);
        const pid_t victim = child_start(place, wait_for_one, -1);
        await_waiters(handle, 1);
        const pid_t heir = child_start(place, wait_for_one, -1);
        await_waiters(handle, 2);
        assert_int_equal(kill(victim, SIGSTOP), 0); /* the victim gets the wake-up ... */
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
        (void)child_kill(place, victim, SIGKILL); /* ... and dies with it */
        assert_int_equal(child_end(place, heir), 0);
    }
}

struct sleeper {
    slotshare *handle;
    int result;
};

static void *sleep_for_one(void *arg) {
    struct sleeper *sleeper = arg;
    const struct slotshare_connection one = to_host("one");
    slotshare_slot slot;
    sleeper->result = slotshare_acquire_wait(sleeper->handle, &one, &slot, -1);
    if (sleeper->result == SLOTSHARE_OK) {
        sleeper->result = slotshare_release(sleeper->handle, slot);
    }
    return NULL;
}

PLACE_TEST(threads_of_one_process_wait_apart, limits) {
    enum { SLEEPERS = 8 };
    slotshare *handle = place_open(place);
    struct sleeper sleeper[SLEEPERS];
    pthread_t thread[SLEEPERS];
    slotshare_slot slot;
    assert_int_equal(take_host(handle, "one", &slot), SLOTSHARE_OK);
    for (int i = 0; i < SLEEPERS; i++) {
        sleeper[i] = (struct sleeper){.handle = handle, .result = 1};
        assert_int_equal(pthread_create(&thread[i], NULL, sleep_for_one, &sleeper[i]), 0);
    }
    await_waiters(handle, SLEEPERS);
    assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK); /* each wakes the next */
    for (int i = 0; i < SLEEPERS; i++) {
        assert_int_equal(pthread_join(thread[i], NULL), 0);
        assert_int_equal(sleeper[i].result, SLOTSHARE_OK);
    }
}

/* Waiters try again ten times per second by themselves, but not this one. */
static void *sleep_long(void *arg) {
    struct counter *counter = arg;
    uint32_t value = wait_register(counter, WAIT_SLEEPERS);
    if (counter_word_count(atomic_load(&counter->word)) == 1) {
        const struct wait_pass last = {0};
        struct wait_turn turn = {0};
        (void)wait_sleep(counter, &value, &last, &turn, 1000000);
    }
    wait_end_and_wake_next(NULL, counter, wait_register(counter, WAIT_SLEEPERS),
                           false); /* ends the claim for it */
    return NULL;
}

PLACE_TEST(a_release_rouses_the_sleeper_itself, limits) {
    slotshare *handle = place_open(place);
    const struct slotshare_connection one = to_host("one");
    slotshare_counters counter;
    slotshare_slot slot;
    assert_int_equal(slotshare_counters_find(handle, &one, &counter), SLOTSHARE_OK);
    for (int round = 0; round < 200; round++) {
        pthread_t thread;
        assert_int_equal(slotshare_counters_acquire(handle, &counter, &slot, 0), SLOTSHARE_OK);
        assert_int_equal(pthread_create(&thread, NULL, sleep_long,
                                        &handle->segment.counters[counter.counter[0].index]),
                         0);
        if (round % 4 == 0) {
            nap(); /* until it most likely sleeps */
        }
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
        assert_int_equal(pthread_join(thread, NULL), 0);
    }
}
