/* SPDX-License-Identifier: MIT */
/* Acquire and release slots through the API: counts, refusals, and outdated slots. */
#include <pthread.h>
#include <unistd.h>

#include "tests/kit/c/shm_support.h"

static const char limits[] = NODE_SMALL "[host \"two\"]\ncluster_max_outbound_connections = 2\n"
                                        "[host \"closed\"]\ncluster_max_outbound_connections = 0\n"
                                        "[host \"open\"]\ncluster_max_outbound_connections = -1\n";

PLACE_TEST(limit_is_kept_exactly, limits) {
    slotshare *handle = place_open(place);
    slotshare_slot slot[3];
    for (int round = 0; round < 100; round++) {
        assert_int_equal(take_host(handle, "two", &slot[0]), SLOTSHARE_OK);
        assert_int_equal(take_host(handle, "two", &slot[1]), SLOTSHARE_OK);
        assert_int_equal(take_host(handle, "two", &slot[2]), SLOTSHARE_FULL);
        assert_int_equal(slotshare_release(handle, slot[round % 2]), SLOTSHARE_OK);
        assert_int_equal(take_host(handle, "two", &slot[2]), SLOTSHARE_OK);
        assert_int_equal(slotshare_release(handle, slot[1 - round % 2]), SLOTSHARE_OK);
        assert_int_equal(slotshare_release(handle, slot[2]), SLOTSHARE_OK);
    }
    const struct slotshare_counter_stat stat = stat_of(handle, "host:two");
    assert_int_equal(stat.in_use, 0);
    assert_int_equal(stat.peak, 2);
    assert_int_equal(stat.takes, 300);
    assert_int_equal(stat.refusals, 100);
}

/* Takes from a counter that others use are counted later, but completely. */
PLACE_TEST(takes_of_many_are_all_counted, limits) {
    enum { ROUNDS = 100, USERS = 3 };
    slotshare *user[USERS]; /* each is a separate owner */
    for (int i = 0; i < USERS; i++) {
        user[i] = place_open(place);
    }
    for (int round = 0; round < ROUNDS * USERS; round++) {
        slotshare_slot slot;
        slotshare *handle = user[round % USERS];
        assert_int_equal(take_host(handle, "two", &slot), SLOTSHARE_OK);
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
    }
    for (int i = 0; i < USERS; i++) {
        place_close(user[i]);
    }
    slotshare *handle = place_open(place);
    const struct slotshare_counter_stat stat = stat_of(handle, "host:two");
    assert_int_equal(stat.takes, ROUNDS * USERS);
    assert_int_equal(stat.in_use, 0);
    assert_int_equal(stat.peak, 1);
}

PLACE_TEST(closed_and_unlimited, limits) {
    slotshare *handle = place_open(place);
    slotshare_slot slot[200];
    assert_int_equal(take_host(handle, "closed", &slot[0]), SLOTSHARE_FULL);
    assert_int_equal(stat_of(handle, "host:closed").in_use, 0);
    const struct slotshare_connection open[2] = {to_host("open"), to_domain("nobody.limits.it")};
    const char *name[2] = {"host:open", "domain:nobody.limits.it"};
    for (int i = 0; i < 2; i++) {
        for (int j = 0; j < 200; j++) {
            assert_int_equal(slotshare_acquire(handle, &open[i], &slot[j]), SLOTSHARE_OK);
        }
        assert_int_equal(stat_of(handle, name[i]).in_use, 200);
        assert_int_equal(stat_of(handle, name[i]).limit, SLOTSHARE_UNLIMITED);
        for (int j = 0; j < 200; j++) {
            assert_int_equal(slotshare_release(handle, slot[j]), SLOTSHARE_OK);
        }
        assert_int_equal(stat_of(handle, name[i]).in_use, 0);
    }
}

PLACE_TEST(one_counter_for_a_host_over_bindings, limits) {
    slotshare *handle = place_open(place);
    const struct slotshare_connection connection[3] = {
        {"bulk", "example.com", "TWO."}, {"news", "example.net", "two"}, {NULL, NULL, "Two"}};
    slotshare_slot slot[3];
    assert_int_equal(slotshare_acquire(handle, &connection[0], &slot[0]), SLOTSHARE_OK);
    assert_int_equal(slotshare_acquire(handle, &connection[1], &slot[1]), SLOTSHARE_OK);
    assert_int_equal(slotshare_acquire(handle, &connection[2], &slot[2]), SLOTSHARE_FULL);
    assert_int_equal(stat_of(handle, "host:two").in_use, 2);
}

PLACE_TEST(given_back_twice_or_never_taken, limits) {
    slotshare *handle = place_open(place);
    slotshare_slot slot;
    slotshare_slot next;
    assert_int_equal(take_host(handle, "two", &slot), SLOTSHARE_OK);
    assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
    assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_ESTALE);
    assert_int_equal(take_host(handle, "two", &next), SLOTSHARE_OK);
    assert_int_equal(next.record, slot.record); /* the same record is used again */
    assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_ESTALE);
    const slotshare_slot wrong[] = {{0, 0},
                                    {next.record, next.tag + 1},
                                    {next.record, next.tag & ~UINT64_C(3)},
                                    {next.record + 1, next.tag},
                                    {100000, next.tag},
                                    {next.record | UINT64_C(1) << 32, next.tag},
                                    {UINT64_MAX, UINT64_MAX}};
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        assert_int_equal(slotshare_release(handle, wrong[i]), SLOTSHARE_ESTALE);
    }
    assert_int_equal(stat_of(handle, "host:two").in_use, 1);
    assert_int_equal(slotshare_release(handle, next), SLOTSHARE_OK);
}

static bool release_from_board(struct place *place, int argument) {
    (void)argument;
    slotshare *handle = NULL;
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    const slotshare_slot slot = {(uint64_t)board_get(place, 0), (uint64_t)board_get(place, 1)};
    CHECK(slotshare_release(handle, slot) == SLOTSHARE_ESTALE);
    place_close(handle);
    return true;
}

PLACE_TEST(another_process_cannot_give_it_back, limits) {
    slotshare *handle = place_open(place);
    slotshare_slot slot;
    assert_int_equal(take_host(handle, "two", &slot), SLOTSHARE_OK);
    board_set(place, 0, (int64_t)slot.record);
    board_set(place, 1, (int64_t)slot.tag);
    assert_int_equal(child_end(place, child_start(place, release_from_board, 0)), 0);
    assert_int_equal(stat_of(handle, "host:two").in_use, 1);
    /* another handle of the same process cannot either */
    slotshare *other = place_open(place);
    assert_int_equal(slotshare_release(other, slot), SLOTSHARE_ESTALE);
    place_close(other);
    assert_int_equal(stat_of(handle, "host:two").in_use, 1);
    assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
}

struct baton {
    slotshare *handle;
    slotshare_slot slot;
    int result;
};

static void *give_back(void *arg) {
    struct baton *baton = arg;
    baton->result = slotshare_release(baton->handle, baton->slot);
    return NULL;
}

PLACE_TEST(another_thread_gives_it_back, limits) {
    slotshare *handle = place_open(place);
    for (int i = 0; i < 50; i++) {
        struct baton baton = {.handle = handle, .result = 1};
        pthread_t thread;
        assert_int_equal(take_host(handle, "two", &baton.slot), SLOTSHARE_OK);
        assert_int_equal(pthread_create(&thread, NULL, give_back, &baton), 0);
        assert_int_equal(pthread_join(thread, NULL), 0);
        assert_int_equal(baton.result, SLOTSHARE_OK);
        assert_int_equal(slotshare_release(handle, baton.slot), SLOTSHARE_ESTALE);
        assert_int_equal(stat_of(handle, "host:two").in_use, 0);
    }
}

PLACE_TEST(of_two_that_give_back_one_wins, limits) {
    slotshare *handle = place_open(place);
    for (int i = 0; i < 200; i++) {
        struct baton baton[2] = {{.handle = handle}, {.handle = handle}};
        pthread_t thread[2];
        assert_int_equal(take_host(handle, "two", &baton[0].slot), SLOTSHARE_OK);
        baton[1].slot = baton[0].slot;
        for (int j = 0; j < 2; j++) {
            assert_int_equal(pthread_create(&thread[j], NULL, give_back, &baton[j]), 0);
        }
        for (int j = 0; j < 2; j++) {
            assert_int_equal(pthread_join(thread[j], NULL), 0);
        }
        assert_int_equal(baton[0].result + baton[1].result, SLOTSHARE_OK + SLOTSHARE_ESTALE);
        assert_int_equal(stat_of(handle, "host:two").in_use, 0);
    }
}

PLACE_TEST(counter_handles, limits) {
    slotshare *handle = place_open(place);
    const struct slotshare_connection two = to_host("two");
    slotshare_counters counter;
    slotshare_slot slot[3];
    assert_int_equal(slotshare_counters_find(handle, &two, &counter), SLOTSHARE_OK);
    assert_int_equal(slotshare_counters_acquire(handle, &counter, &slot[0], 0), SLOTSHARE_OK);
    assert_int_equal(slotshare_acquire(handle, &two, &slot[1]), SLOTSHARE_OK);
    assert_int_equal(slotshare_counters_acquire(handle, &counter, &slot[2], 0), SLOTSHARE_FULL);
    assert_int_equal(slotshare_counters_acquire(handle, &counter, &slot[2], 10), SLOTSHARE_FULL);
    assert_int_equal(slotshare_release(handle, slot[0]), SLOTSHARE_OK);
    slotshare_counters wrong = counter;
    wrong.counter[0].generation += 2;
    assert_int_equal(slotshare_counters_acquire(handle, &wrong, &slot[2], 0), SLOTSHARE_ESTALE);
    wrong = counter;
    wrong.rules++;
    assert_int_equal(slotshare_counters_acquire(handle, &wrong, &slot[2], 0), SLOTSHARE_ESTALE);
    wrong = counter;
    wrong.counter[0].index = 1024; /* the size of the table: 16 times counters */
    assert_int_equal(slotshare_counters_acquire(handle, &wrong, &slot[2], 0), SLOTSHARE_EINVAL);
    wrong.counter[0].index = UINT32_MAX;
    assert_int_equal(slotshare_counters_acquire(handle, &wrong, &slot[2], 0), SLOTSHARE_EINVAL);
    for (uint32_t i = 0; i < 64; i++) { /* none of the other entries is a counter */
        wrong.counter[0].index = i;
        wrong.counter[0].generation = i == counter.counter[0].index
                                          ? counter.counter[0].generation + 1
                                          : counter.counter[0].generation;
        assert_int_equal(slotshare_counters_acquire(handle, &wrong, &slot[2], 0), SLOTSHARE_ESTALE);
    }
    assert_int_equal(stat_of(handle, "host:two").in_use, 1);
}

PLACE_TEST(arguments_that_are_missing, limits) {
    slotshare *handle = place_open(place);
    const struct slotshare_connection two = to_host("two");
    const slotshare_counters counter = {.rules = 1, .count = 1};
    slotshare_slot slot = {0, 0};
    slotshare_counters found;
    assert_int_equal(slotshare_acquire(NULL, &two, &slot), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_acquire(handle, NULL, &slot), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_acquire(handle, &two, NULL), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_acquire_wait(handle, NULL, &slot, 1), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_counters_find(NULL, &two, &found), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_counters_find(handle, NULL, &found), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_counters_find(handle, &two, NULL), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_counters_acquire(NULL, &counter, &slot, 0), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_counters_acquire(handle, &counter, NULL, 0), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_release(NULL, slot), SLOTSHARE_EINVAL);
    slotshare_close(NULL);
}

PLACE_TEST(names_that_are_refused, limits) {
    slotshare *handle = place_open(place);
    char name[SLOTSHARE_DOMAIN_MAX + 2];
    memset(name, 'x', sizeof name);
    name[SLOTSHARE_DOMAIN_MAX] = '\0';
    slotshare_slot slot;
    const struct slotshare_connection longest = {NULL, name, name};
    assert_int_equal(slotshare_acquire(handle, &longest, &slot), SLOTSHARE_OK);
    assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
    name[SLOTSHARE_DOMAIN_MAX] = 'x';
    name[SLOTSHARE_DOMAIN_MAX + 1] = '\0';
    const struct slotshare_connection refused[] = {
        {name, NULL, NULL},  {NULL, name, NULL},  {NULL, NULL, name},   {NULL, "a b", NULL},
        {NULL, NULL, "a,b"}, {"a\"b", "x", NULL}, {NULL, "a\x01", "x"}, {NULL, "a\n", NULL},
        {NULL, ".", NULL},   {"\x7f", NULL, NULL}};
    for (size_t i = 0; i < sizeof refused / sizeof refused[0]; i++) {
        slotshare_counters counter;
        struct slotshare_explanation explanation;
        assert_int_equal(slotshare_acquire(handle, &refused[i], &slot), SLOTSHARE_ENAME);
        assert_int_equal(slotshare_acquire_wait(handle, &refused[i], &slot, 1), SLOTSHARE_ENAME);
        assert_int_equal(slotshare_counters_find(handle, &refused[i], &counter), SLOTSHARE_ENAME);
        assert_int_equal(slotshare_explain(handle, &refused[i], &explanation), SLOTSHARE_ENAME);
    }
}

PLACE_TEST(slot_table_full, "[node]\nname = mta1\ncounters = 64\nowners = 2\nslots = 32\n") {
    slotshare *handle = place_open(place);
    slotshare_slot slot[33];
    for (int i = 0; i < 32; i++) {
        assert_int_equal(take_domain(handle, "open", &slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(take_domain(handle, "open", &slot[32]), SLOTSHARE_ESLOTS);
    assert_int_equal(segment_of(handle).slots_used, 32);
    assert_int_equal(segment_of(handle).slots_max, 32);
    slotshare *other = place_open(place); /* it attaches, but gets no slot either */
    assert_int_equal(take_domain(other, "open", &slot[32]), SLOTSHARE_ESLOTS);
    assert_int_equal(slotshare_release(handle, slot[7]), SLOTSHARE_OK);
    assert_int_equal(take_domain(handle, "open", &slot[7]), SLOTSHARE_OK);
    place_close(handle); /* releases all slots */
    assert_int_equal(stat_of(other, "domain:open").in_use, 0);
    assert_int_equal(take_domain(other, "open", &slot[32]), SLOTSHARE_OK);
}

static bool take_and_die(struct place *place, int hold) {
    slotshare *handle = NULL;
    slotshare_slot slot;
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    for (int i = 0; i < 32; i++) {
        CHECK(take_domain(handle, "open", &slot) == SLOTSHARE_OK);
        CHECK(hold || slotshare_release(handle, slot) == SLOTSHARE_OK);
    }
    return true; /* without closing */
}

/* Also if dead processes had no slots, but only reserved the records. */
PLACE_TEST(slot_records_of_the_dead_are_found,
           "[node]\nname = mta1\ncounters = 64\nowners = 2\nslots = 32\n") {
    slotshare *handle = place_open(place);
    slotshare_slot slot[32];
    for (int round = 0; round < 4; round++) {
        assert_int_equal(child_end(place, child_start(place, take_and_die, round % 2)), 0);
        for (int i = 0; i < 32; i++) {
            assert_int_equal(take_domain(handle, "open", &slot[i]), SLOTSHARE_OK);
        }
        place_close(handle);
        handle = place_open(place);
    }
}
