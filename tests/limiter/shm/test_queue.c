/* SPDX-License-Identifier: MIT */
/* Slots for event loops. */
#include "tests/kit/c/shm_support.h"

#include <poll.h>
#include <signal.h>
#include <unistd.h>

static const struct slotshare_connection one = {NULL, NULL, "one"};

static bool readable(const slotshare_queue *queue, int timeout_ms) {
    struct pollfd wait = {.fd = slotshare_queue_fd(queue), .events = POLLIN};
    return poll(&wait, 1, timeout_ms) == 1;
}

static slotshare *open_limited(struct place *place) {
    place_config(place, "[node]\nname = mta1\ncounters = 64\nowners = 8\nslots = 128\n"
                        "[host \"one\"]\ncluster_max_outbound_connections = 1\n"
                        "[host \"none\"]\ncluster_max_outbound_connections = 0\n");
    return place_open(place);
}

PLACE_TEST(first_come_first_served, NULL) {
    slotshare *handle = open_limited(place);
    slotshare_queue *queue;
    slotshare_slot held;
    int cookie[3];
    struct slotshare_ready ready;
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    assert_int_equal(slotshare_acquire(handle, &one, &held), SLOTSHARE_OK);
    for (int i = 0; i < 3; i++) {
        assert_int_equal(slotshare_queue_add(queue, &one, &cookie[i], -1), SLOTSHARE_OK);
    }
    assert_int_equal(slotshare_queue_next(queue, &ready), SLOTSHARE_FULL);
    assert_false(readable(queue, 50));
    for (int i = 0; i < 3; i++) {
        assert_int_equal(slotshare_release(handle, held), SLOTSHARE_OK);
        assert_true(readable(queue, 10000));
        assert_int_equal(slotshare_queue_next(queue, &ready), SLOTSHARE_OK);
        assert_ptr_equal(ready.cookie, &cookie[i]);
        assert_int_equal(ready.result, SLOTSHARE_OK);
        assert_false(readable(queue, 0));
        held = ready.slot;
    }
    assert_int_equal(slotshare_release(handle, held), SLOTSHARE_OK);
    slotshare_queue_close(queue);
}

PLACE_TEST(late_withdrawn_and_unfetched, NULL) {
    slotshare *handle = open_limited(place);
    slotshare_queue *queue;
    slotshare_slot held;
    int cookie[4];
    struct slotshare_ready ready;
    const struct slotshare_connection none = {NULL, NULL, "none"};
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    assert_int_equal(slotshare_acquire(handle, &one, &held), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add(queue, &none, &cookie[0], 30), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add(queue, &one, &cookie[1], -1), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add(queue, &one, &cookie[2], -1), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_cancel(queue, &cookie[1]), 1);
    assert_int_equal(slotshare_queue_cancel(queue, &cookie[1]), 0);
    assert_true(readable(queue, 10000)); /* the first request timed out */
    assert_int_equal(slotshare_queue_next(queue, &ready), SLOTSHARE_OK);
    assert_ptr_equal(ready.cookie, &cookie[0]);
    assert_int_equal(ready.result, SLOTSHARE_FULL);
    assert_int_equal(slotshare_release(handle, held), SLOTSHARE_OK);
    assert_true(readable(queue, 10000));
    assert_int_equal(slotshare_queue_cancel(queue, &cookie[2]), 1); /* its slot is released */
    assert_int_equal(slotshare_acquire_wait(handle, &one, &held, 10000), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add(queue, &one, &cookie[3], -1), SLOTSHARE_OK);
    assert_int_equal(slotshare_release(handle, held), SLOTSHARE_OK);
    assert_true(readable(queue, 10000));
    slotshare_queue_close(queue); /* releases slots that were not fetched */
    assert_int_equal(slotshare_acquire(handle, &one, &held), SLOTSHARE_OK);
}

static bool hold_and_sleep(struct place *place, int hold) {
    slotshare *handle = NULL;
    slotshare_slot slot;
    (void)hold;
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    CHECK(slotshare_acquire(handle, &one, &slot) == SLOTSHARE_OK);
    board_set(place, 0, 1);
    (void)pause();
    return true;
}

/* The holder is killed, and no other caller tries, so the queue itself must notice. */
PLACE_TEST(a_dead_holder, NULL) {
    slotshare *handle = open_limited(place);
    slotshare_queue *queue;
    struct slotshare_ready ready;
    pid_t holder = child_start(place, hold_and_sleep, 0);
    board_await(place, 0, 1);
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add(queue, &one, NULL, -1), SLOTSHARE_OK);
    assert_false(readable(queue, 200));
    assert_int_equal(child_kill(place, holder, SIGKILL), -SIGKILL);
    assert_true(readable(queue, 10000));
    assert_int_equal(slotshare_queue_next(queue, &ready), SLOTSHARE_OK);
    assert_int_equal(ready.result, SLOTSHARE_OK);
    slotshare_queue_close(queue);
}

/* Two connections wait for the same counter. Then a new limit applies to only one of them. */
PLACE_TEST(limits_change_for_one_of_them,
           "[node]\nname = mta1\ncounters = 64\n"
           "[domain \"both\"]\ncluster_max_outbound_connections = 1\n") {
    slotshare *handle = place_open(place);
    const struct slotshare_connection to[] = {{NULL, "both", "a"}, {NULL, "both", "b"}};
    const struct slotshare_section section = {.host = "b"};
    slotshare_queue *queue;
    slotshare_slot held;
    struct slotshare_ready ready;
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    assert_int_equal(slotshare_acquire(handle, &to[0], &held), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add(queue, &to[0], NULL, -1), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add(queue, &to[1], queue, -1), SLOTSHARE_OK);
    assert_int_equal(slotshare_override_set(handle, &section, 0, 3600, NULL, 0), SLOTSHARE_OK);
    assert_int_equal(slotshare_release(handle, held), SLOTSHARE_OK);
    assert_true(readable(queue, 10000));
    assert_int_equal(slotshare_queue_next(queue, &ready), SLOTSHARE_OK);
    assert_null(ready.cookie);
    assert_int_equal(ready.result, SLOTSHARE_OK);
    assert_int_equal(slotshare_release(handle, ready.slot), SLOTSHARE_OK);
    assert_false(readable(queue, 300));
    assert_int_equal(slotshare_queue_cancel(queue, queue), 1);
    slotshare_queue_close(queue);
}

/* Both wait for the same counter. Later, one of them is also counted by its host. */
PLACE_TEST(slots_have_the_names_of_their_requests,
           "[node]\nname = mta1\ncounters = 64\n"
           "[domain \"both\"]\ncluster_max_outbound_connections = 2\n") {
    slotshare *handle = place_open(place);
    const struct slotshare_connection to[] = {{NULL, "both", "a"}, {NULL, "both", "b"}};
    const struct slotshare_section section = {.host = "b"};
    slotshare_queue *queue;
    slotshare_slot held[2];
    struct slotshare_ready ready[2];
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    for (int i = 0; i < 2; i++) {
        assert_int_equal(slotshare_acquire(handle, &to[0], &held[i]), SLOTSHARE_OK);
    }
    for (int i = 0; i < 2; i++) {
        assert_int_equal(slotshare_queue_add(queue, &to[i], NULL, -1), SLOTSHARE_OK);
    }
    for (int i = 0; i < 2; i++) {
        assert_int_equal(slotshare_release(handle, held[i]), SLOTSHARE_OK);
        assert_true(readable(queue, 10000));
        assert_int_equal(slotshare_queue_next(queue, &ready[i]), SLOTSHARE_OK);
        assert_int_equal(ready[i].result, SLOTSHARE_OK);
    }
    assert_int_equal(slotshare_override_set(handle, &section, 0, 3600, NULL, 0), SLOTSHARE_OK);
    assert_int_equal(slotshare_excess(handle, ready[0].slot, NULL), SLOTSHARE_OK);
    assert_int_equal(slotshare_excess(handle, ready[1].slot, NULL), SLOTSHARE_EXCESS);
    slotshare_queue_close(queue);
}

/* The statistics show the oldest request, and none after it was cancelled. */
PLACE_TEST(requests_are_shown_as_waiting, NULL) {
    slotshare *handle = open_limited(place);
    const struct slotshare_connection none = {NULL, NULL, "none"};
    slotshare_queue *queue;
    slotshare_slot held;
    int cookie[2];
    assert_int_equal(slotshare_acquire(handle, &one, &held), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add(queue, &one, &cookie[0], -1), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add(queue, &none, &cookie[1], -1), SLOTSHARE_OK);
    while (stat_of(handle, "host:one").waiting != 1) {
        nap();
    }
    assert_int_equal(slotshare_queue_cancel(queue, &cookie[0]), 1);
    assert_int_equal(stat_of(handle, "host:one").waiting, 0);
    assert_int_equal(stat_of(handle, "host:none").waiting, 1);
    assert_int_equal(slotshare_queue_cancel(queue, &cookie[1]), 1);
    assert_int_equal(stat_of(handle, "host:none").waiting, 0);
    slotshare_queue_close(queue);
}

PLACE_TEST(arguments, NULL) {
    slotshare *handle = open_limited(place);
    slotshare_queue *queue;
    const struct slotshare_connection bad = {NULL, NULL, "a b"};
    assert_int_equal(slotshare_queue_open(NULL, &queue), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_queue_open(handle, NULL), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add(queue, &bad, NULL, -1), SLOTSHARE_ENAME);
    assert_int_equal(slotshare_queue_add(queue, NULL, NULL, -1), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_queue_next(queue, NULL), SLOTSHARE_EINVAL);
    slotshare_queue_close(queue);
    slotshare_queue_close(NULL);
}

/* With so many, a wake-up tries only those whose counters have changed. */
PLACE_TEST(each_of_many_domains_gets_its_slot,
           NODE_SMALL "[global]\ncount_per = domain\nconnections = 1\n") {
    enum { DOMAINS = 48 };
    slotshare *handle = place_open(place);
    slotshare_queue *queue;
    slotshare_slot held[DOMAINS];
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    for (int i = 0; i < DOMAINS; i++) {
        char domain[16];
        (void)snprintf(domain, sizeof domain, "d%d", i);
        const struct slotshare_connection to = to_domain(domain);
        assert_int_equal(slotshare_acquire(handle, &to, &held[i]), SLOTSHARE_OK);
        assert_int_equal(slotshare_queue_add(queue, &to, &held[i], -1), SLOTSHARE_OK);
    }

    for (int i = DOMAINS - 1; i >= 0; i--) {
        struct slotshare_ready ready;
        assert_int_equal(slotshare_release(handle, held[i]), SLOTSHARE_OK);
        assert_true(readable(queue, 60000));
        assert_int_equal(slotshare_queue_next(queue, &ready), SLOTSHARE_OK);
        assert_ptr_equal(ready.cookie, &held[i]);
        assert_int_equal(ready.result, SLOTSHARE_OK);
    }
    slotshare_queue_close(queue);
}
