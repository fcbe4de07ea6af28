/* SPDX-License-Identifier: MIT */
/* Connections with several counters: they get a slot of each, or none. */
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <unistd.h>

#include "tests/kit/c/shm_support.h"

#include "shm/limits/caps.h"

enum { HOSTS = SLOTSHARE_COUNTERS_MAX };

/* h0 to h7; `first` is the limit of h0, and so on. */
#define HOST(name, limit) "[host \"" name "\"]\ncluster_max_outbound_connections = " #limit "\n"
#define FILE_OF(first, second, others)                                                             \
    NODE_SMALL HOST("h0", first) HOST("h1", second) HOST("h2", others) HOST("h3", others)          \
        HOST("h4", others) HOST("h5", others) HOST("h6", others) HOST("h7", others)
static const char limits[] = FILE_OF(2, 2, 2);

static slotshare_counters one(slotshare *handle, int host) {
    char name[8];
    slotshare_counters found = {0};
    (void)snprintf(name, sizeof name, "h%d", host);
    const struct slotshare_connection connection = to_host(name);
    if (slotshare_counters_find(handle, &connection, &found) != SLOTSHARE_OK) {
        (void)fprintf(stderr, "there is no counter of %s\n", name);
    }
    return found;
}

/* Return the counters of h0 to h(count - 1), as if one connection had all of them. */
static slotshare_counters first(slotshare *handle, uint32_t count) {
    slotshare_counters all = one(handle, 0);
    for (all.count = 1; all.count < count; all.count++) {
        all.counter[all.count] = one(handle, (int)all.count).counter[0];
    }
    return all;
}

static struct slotshare_counter_stat stat_of_host(slotshare *handle, int host) {
    char name[16];
    (void)snprintf(name, sizeof name, "host:h%d", host);
    return stat_of(handle, name);
}

static int take(slotshare *handle, const slotshare_counters *counters, slotshare_slot *slot) {
    return slotshare_counters_acquire(handle, counters, slot, 0);
}

/* Check that each of the first `count` hosts has this many slots in use, and the others none. */
static void assert_held(slotshare *handle, uint32_t count, int held) {
    for (int host = 0; host < HOSTS; host++) {
        (void)one(handle, host);
        assert_int_equal(stat_of_host(handle, host).in_use, host < (int)count ? held : 0);
    }
}

PLACE_TEST(all_are_taken_and_given_back, limits) {
    static const uint32_t sizes[] = {2, 3, HOSTS};
    slotshare *handle = place_open(place);
    for (size_t i = 0; i < sizeof sizes / sizeof sizes[0]; i++) {
        const slotshare_counters counters = first(handle, sizes[i]);
        slotshare_slot slot[3];
        assert_int_equal(take(handle, &counters, &slot[0]), SLOTSHARE_OK);
        assert_int_equal(take(handle, &counters, &slot[1]), SLOTSHARE_OK);
        assert_held(handle, sizes[i], 2);
        assert_int_equal(segment_of(handle).slots_used, 2); /* connections */
        assert_int_equal(take(handle, &counters, &slot[2]), SLOTSHARE_FULL);
        assert_int_equal(slotshare_excess(handle, slot[0], NULL), SLOTSHARE_OK);
        assert_int_equal(slotshare_release(handle, slot[0]), SLOTSHARE_OK);
        assert_int_equal(slotshare_release(handle, slot[0]), SLOTSHARE_ESTALE);
        assert_int_equal(slotshare_excess(handle, slot[0], NULL), SLOTSHARE_ESTALE);
        assert_held(handle, sizes[i], 1);
        slotshare_slot forged = slot[1];
        forged.tag ^= UINT64_C(1) << SLOT_LINKED_SHIFT; /* another number of counters */
        assert_int_equal(slotshare_release(handle, forged), SLOTSHARE_ESTALE);
        assert_int_equal(slotshare_release(handle, slot[1]), SLOTSHARE_OK);
        assert_held(handle, sizes[i], 0);
        assert_int_equal(segment_of(handle).slots_used, 0);
    }
    assert_int_equal(stat_of_host(handle, 0).takes, 6);
    assert_int_equal(stat_of_host(handle, HOSTS - 1).takes, 2);
    assert_int_equal(stat_of_host(handle, 0).peak, 2);
    slotshare_slot none;
    slotshare_counters wrong = first(handle, HOSTS);
    wrong.count = HOSTS + 1;
    assert_int_equal(take(handle, &wrong, &none), SLOTSHARE_EINVAL);
    wrong.count = 0;
    assert_int_equal(take(handle, &wrong, &none), SLOTSHARE_EINVAL);
    wrong.count = 2;
    wrong.counter[1].index = UINT32_MAX;
    assert_int_equal(take(handle, &wrong, &none), SLOTSHARE_EINVAL);
}

/* Any counter can refuse. Then the others are unchanged, and the refusal names this one. */
PLACE_TEST(a_refusal_takes_nothing, limits) {
    slotshare *handle = place_open(place);
    const slotshare_counters counters = first(handle, HOSTS);
    struct slotshare_explanation why;
    slotshare_slot held[2];
    slotshare_slot none;
    assert_int_equal(slotshare_refused(handle, &why), SLOTSHARE_ESTALE);
    for (int host = 0; host < HOSTS; host++) {
        const slotshare_counters full = one(handle, host);
        char name[16];
        (void)snprintf(name, sizeof name, "host:h%d", host);
        assert_int_equal(take(handle, &full, &held[0]), SLOTSHARE_OK);
        assert_int_equal(take(handle, &full, &held[1]), SLOTSHARE_OK);
        assert_int_equal(take(handle, &counters, &none), SLOTSHARE_FULL);
        assert_int_equal(slotshare_refused(handle, &why), SLOTSHARE_OK);
        assert_int_equal(why.count, 1);
        assert_string_equal(why.counter[0].counter, name);
        assert_string_equal(why.counter[0].option, "cluster_max_outbound_connections");
        assert_true(why.another_host && !why.would_admit);
        for (int other = 0; other < HOSTS; other++) {
            assert_int_equal(stat_of_host(handle, other).in_use, other == host ? 2 : 0);
            assert_int_equal(stat_of_host(handle, other).refusals, other <= host);
        }
        assert_int_equal(slotshare_release(handle, held[0]), SLOTSHARE_OK);
        assert_int_equal(slotshare_release(handle, held[1]), SLOTSHARE_OK);
    }
    assert_int_equal(take(handle, &counters, &none), SLOTSHARE_OK);
}

/* The last counter has been replaced by another one, which the take notices after the other
 * slots. */
PLACE_TEST(what_was_taken_is_undone, limits) {
    slotshare *handle = place_open(place);
    slotshare_counters counters = first(handle, HOSTS);
    slotshare_slot slot;
    counters.counter[HOSTS - 1].generation += 2;
    for (int i = 0; i < 100; i++) { /* more than the slot records that a thread keeps */
        assert_int_equal(take(handle, &counters, &slot), SLOTSHARE_ESTALE);
    }
    assert_held(handle, HOSTS, 0);
    assert_int_equal(stat_of_host(handle, 0).takes, 0);
}

/* ---- threads and processes ------------------------------------------------------------------- */

struct race {
    slotshare *handle;
    slotshare_slot slot;
    pthread_barrier_t barrier;
    _Atomic int given, stale;
};

enum { ROUNDS = 5000 };

static void *give_too(void *arg) {
    struct race *race = arg;
    for (int i = 0; i < ROUNDS; i++) {
        (void)pthread_barrier_wait(&race->barrier);
        int result = slotshare_release(race->handle, race->slot);
        race->given += result == SLOTSHARE_OK;
        race->stale += result == SLOTSHARE_ESTALE;
        (void)pthread_barrier_wait(&race->barrier);
    }
    return NULL;
}

PLACE_TEST(one_of_two_threads_gives_back, limits) {
    struct race race = {.handle = place_open(place)};
    const slotshare_counters counters = first(race.handle, 3);
    pthread_t other;
    assert_int_equal(pthread_barrier_init(&race.barrier, NULL, 2), 0);
    assert_int_equal(pthread_create(&other, NULL, give_too, &race), 0);
    for (int i = 0; i < ROUNDS; i++) {
        assert_int_equal(take(race.handle, &counters, &race.slot), SLOTSHARE_OK);
        (void)pthread_barrier_wait(&race.barrier);
        int result = slotshare_release(race.handle, race.slot);
        race.given += result == SLOTSHARE_OK;
        race.stale += result == SLOTSHARE_ESTALE;
        (void)pthread_barrier_wait(&race.barrier);
        assert_int_equal(race.given, i + 1);
        assert_int_equal(race.stale, i + 1);
    }
    assert_int_equal(pthread_join(other, NULL), 0);
    assert_held(race.handle, HOSTS, 0);
    (void)pthread_barrier_destroy(&race.barrier);
    place_close(race.handle);
}

static bool hold_all(struct place *place, int argument) {
    slotshare *handle = NULL;
    slotshare_slot slot;
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    const slotshare_counters counters = first(handle, (uint32_t)argument);
    CHECK(take(handle, &counters, &slot) == SLOTSHARE_OK);
    board_add(place, 0, 1);
    (void)pause();
    return true;
}

PLACE_TEST(the_dead_give_back_all, limits) {
    slotshare *handle = place_open(place);
    const slotshare_counters counters = first(handle, HOSTS);
    slotshare_slot slot[2];
    const pid_t pid = child_start(place, hold_all, HOSTS);
    board_await(place, 0, 1);
    assert_int_equal(take(handle, &counters, &slot[0]), SLOTSHARE_OK);
    assert_int_equal(take(handle, &counters, &slot[1]), SLOTSHARE_FULL);
    assert_int_equal(child_kill(place, pid, SIGKILL), -SIGKILL);
    assert_int_equal(slotshare_counters_acquire(handle, &counters, &slot[1], -1), SLOTSHARE_OK);
    assert_held(handle, HOSTS, 2);
    assert_int_equal(segment_of(handle).slots_reaped, HOSTS);
}

static slotshare *inherited;
static slotshare_slot of_parent;

static bool child_of_holder(struct place *place, int argument) {
    const slotshare_counters counters = first(inherited, 3);
    slotshare_slot slot;
    (void)place;
    (void)argument;
    CHECK(slotshare_release(inherited, of_parent) == SLOTSHARE_ESTALE);
    CHECK(take(inherited, &counters, &slot) == SLOTSHARE_OK);
    CHECK(take(inherited, &counters, &slot) == SLOTSHARE_FULL);
    return true; /* it dies with its slots */
}

PLACE_TEST(a_child_has_its_own, limits) {
    inherited = place_open(place);
    const slotshare_counters counters = first(inherited, 3);
    slotshare_slot slot;
    assert_int_equal(take(inherited, &counters, &of_parent), SLOTSHARE_OK);
    const pid_t pid = child_start(place, child_of_holder, 0);
    assert_int_equal(child_end(place, pid), 0);
    assert_int_equal(slotshare_counters_acquire(inherited, &counters, &slot, -1), SLOTSHARE_OK);
    assert_int_equal(slotshare_release(inherited, slot), SLOTSHARE_OK);
    assert_int_equal(slotshare_release(inherited, of_parent), SLOTSHARE_OK);
    assert_held(inherited, HOSTS, 0);
}

/* ---- limits that change ---------------------------------------------------------------------- */

static void reload(struct place *place, slotshare *handle, const char *text) {
    assert_int_equal(place_reload(place, handle, text), SLOTSHARE_OK);
}

PLACE_TEST(excess_by_any_of_them, limits) {
    slotshare *handle = place_open(place);
    slotshare_counters counters = first(handle, 3);
    slotshare_slot slot[2];
    slotshare_slot none;
    uint64_t deadline = 0;
    assert_int_equal(take(handle, &counters, &slot[0]), SLOTSHARE_OK);
    /* longer than a tick of the coarse clock, so that the ages differ */
    nanosleep(&(struct timespec){.tv_nsec = 30000000}, NULL);
    assert_int_equal(take(handle, &counters, &slot[1]), SLOTSHARE_OK);
    static const char *const files[] = {FILE_OF(1, 2, 2), FILE_OF(2, 1, 2), FILE_OF(2, 2, 1)};
    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++) {
        reload(place, handle, files[i]);
        assert_int_equal(take(handle, &counters, &none), SLOTSHARE_ESTALE);
        assert_int_equal(slotshare_excess(handle, slot[0], &deadline), SLOTSHARE_EXCESS);
        assert_true(deadline == UINT64_MAX);
        assert_int_equal(slotshare_excess(handle, slot[1], NULL), SLOTSHARE_OK);
    }
    reload(place, handle, limits);
    assert_int_equal(slotshare_excess(handle, slot[0], NULL), SLOTSHARE_OK);
    assert_int_equal(slotshare_release(handle, slot[0]), SLOTSHARE_OK);
    counters = first(handle, 3);
    assert_int_equal(take(handle, &counters, &slot[0]), SLOTSHARE_OK);
    assert_int_equal(slotshare_release(handle, slot[0]), SLOTSHARE_OK);
    assert_int_equal(slotshare_release(handle, slot[1]), SLOTSHARE_OK);
    assert_held(handle, HOSTS, 0);
}

PLACE_TEST(only_one_is_observed, NODE_SMALL HOST("h0", 1) "enforce = no\n" HOST("h1", 2)) {
    slotshare_slot slot[3];
    slotshare *handle = place_open(place);
    const slotshare_counters counters = first(handle, 2);
    assert_int_equal(take(handle, &counters, &slot[0]), SLOTSHARE_OK);
    assert_int_equal(stat_of_host(handle, 0).would_refuse, 0);
    assert_int_equal(take(handle, &counters, &slot[1]), SLOTSHARE_OK);
    assert_int_equal(stat_of_host(handle, 0).would_refuse, 1);
    assert_int_equal(take(handle, &counters, &slot[2]), SLOTSHARE_FULL);
    assert_int_equal(stat_of_host(handle, 0).would_refuse, 1);
    assert_int_equal(stat_of_host(handle, 0).refusals, 0);
    assert_int_equal(stat_of_host(handle, 1).refusals, 1);
    assert_int_equal(stat_of_host(handle, 0).in_use, 2);
    assert_int_equal(slotshare_release(handle, slot[0]), SLOTSHARE_OK);
    assert_int_equal(slotshare_release(handle, slot[1]), SLOTSHARE_OK);
    assert_int_equal(slotshare_drain(handle, 1, place->error, sizeof place->error), SLOTSHARE_OK);
    const slotshare_counters drained = first(handle, 2);
    assert_int_equal(take(handle, &drained, &slot[0]), SLOTSHARE_FULL);
    assert_int_equal(stat_of_host(handle, 0).in_use, 0);
}

/* ---- waiting --------------------------------------------------------------------------------- */

static bool wait_for_two(struct place *place, int timeout_ms) {
    slotshare *handle = NULL;
    slotshare_slot slot;
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    const slotshare_counters counters = first(handle, 2);
    CHECK(slotshare_counters_acquire(handle, &counters, &slot, timeout_ms) == SLOTSHARE_OK);
    board_add(place, 0, 1);
    board_await(place, 1, 1);
    CHECK(slotshare_release(handle, slot) == SLOTSHARE_OK);
    place_close(handle);
    return true;
}

static void await_waiter(slotshare *handle, int host) {
    while (stat_of_host(handle, host).waiting != 1) {
        nap();
    }
}

static void fill(slotshare *handle, int host, slotshare_slot *slot) {
    const slotshare_counters counters = one(handle, host);
    assert_int_equal(take(handle, &counters, slot), SLOTSHARE_OK);
}

static void empty(slotshare *handle, slotshare_slot slot) {
    assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
}

/* The caller waits at the full counter, and holds no slot of the other one. */
PLACE_TEST(waits_with_nothing, FILE_OF(1, 1, 1)) {
    slotshare_slot slot[2];
    slotshare *handle = place_open(place);
    board_set(place, 1, 1);
    for (int full = 0; full < 2; full++) {
        fill(handle, full, &slot[full]);
        const pid_t pid = child_start(place, wait_for_two, 100000);
        await_waiter(handle, full);
        assert_int_equal(stat_of_host(handle, 1 - full).in_use, 0);
        assert_int_equal(board_get(place, 0), full);
        empty(handle, slot[full]);
        assert_int_equal(child_end(place, pid), 0);
        assert_int_equal(board_get(place, 0), full + 1);
    }
    fill(handle, 1, &slot[1]);
    const slotshare_counters counters = first(handle, 2);
    assert_int_equal(slotshare_counters_acquire(handle, &counters, &slot[0], 50), SLOTSHARE_FULL);
    assert_int_equal(stat_of_host(handle, 0).in_use, 0);
}

/* After waking up twice in vain because another counter was full, the waiter keeps the slots that
 * it gets while it waits for the rest. Otherwise callers that need only one of the counters could
 * keep it waiting forever. But it keeps them for only a second. */
PLACE_TEST(keeps_after_waking_in_vain, FILE_OF(1, 1, 1)) {
    slotshare_slot slot[2];
    slotshare *handle = place_open(place);
    board_set(place, 1, 1);
    for (int round = 0; round < 2; round++) {
        fill(handle, 0, &slot[0]);
        fill(handle, 1, &slot[1]);
        const pid_t pid = child_start(place, wait_for_two, -1);
        await_waiter(handle, 0);
        empty(handle, slot[0]);
        await_waiter(handle, 1);
        assert_int_equal(stat_of_host(handle, 0).in_use, 0);
        fill(handle, 0, &slot[0]);
        empty(handle, slot[1]);
        await_waiter(handle, 0);
        fill(handle, 1, &slot[1]);
        empty(handle, slot[0]);
        await_waiter(handle, 1);
        while (stat_of_host(handle, 0).in_use != 1) {
            nap();
        }
        if (round == 1) { /* in vain again, so it releases the slot */
            while (stat_of_host(handle, 0).in_use != 0) {
                nap();
            }
            assert_int_equal(board_get(place, 0), 1);
        }
        empty(handle, slot[1]);
        assert_int_equal(child_end(place, pid), 0);
        assert_int_equal(board_get(place, 0), round + 1);
        assert_held(handle, HOSTS, 0);
    }
}

/* ---- by name --------------------------------------------------------------------------------- */

/* The refusal names the limit, and says whether another host could have a free slot. */
PLACE_TEST(names_meet_several_limits, limits) {
    static const char *const names[] = {"host:h0,node", "host:h0", "limit:all"};
    const struct slotshare_connection h0 = to_host("h0");
    struct slotshare_explanation why;
    slotshare_slot slot[4] = {{0, 0}};
    place_config(place, NODE_SMALL HOST("h0", 3) "max_outbound_connections = 2\n" HOST("h1", 5)
                            HOST("h2", 5) "[limit \"all\"]\nhosts = h0 h1\n"
                                          "cluster_max_outbound_connections = 3\n");
    slotshare *handle = place_open(place);
    assert_int_equal(slotshare_explain(handle, &h0, &why), SLOTSHARE_OK);
    assert_int_equal(why.count, 3);
    assert_true(why.would_admit && !why.another_host);
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        assert_string_equal(why.counter[i].counter, names[i]);
        assert_string_equal(why.counter[i].option + (i == 0 ? 0 : strlen("cluster_")),
                            "max_outbound_connections");
    }
    assert_int_equal(slotshare_acquire(handle, &h0, &slot[0]), SLOTSHARE_OK);
    assert_int_equal(slotshare_acquire(handle, &h0, &slot[1]), SLOTSHARE_OK);
    assert_int_equal(slotshare_acquire(handle, &h0, &slot[2]), SLOTSHARE_FULL);
    assert_int_equal(slotshare_refused(handle, &why), SLOTSHARE_OK);
    assert_string_equal(why.counter[0].counter, "host:h0,node");
    assert_true(why.another_host);
    assert_int_equal(take_host(handle, "h1", &slot[2]), SLOTSHARE_OK);
    assert_int_equal(take_host(handle, "h1", &slot[3]), SLOTSHARE_FULL);
    assert_int_equal(slotshare_refused(handle, &why), SLOTSHARE_OK);
    assert_string_equal(why.counter[0].counter, "limit:all");
    assert_false(why.another_host);
    assert_int_equal(slotshare_explain(handle, &h0, &why), SLOTSHARE_OK);
    assert_int_equal(why.decisive, 0);
    assert_false(why.would_admit || why.another_host || why.counter[2].would_admit);
    assert_true(why.counter[1].would_admit);
    assert_int_equal(stat_of(handle, "limit:all").in_use, 3);
    for (int i = 0; i < 3; i++) {
        assert_int_equal(slotshare_release(handle, slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(stat_of(handle, "limit:all").in_use, 0);
}

static bool readable(const slotshare_queue *queue, int timeout_ms) {
    struct pollfd wait = {.fd = slotshare_queue_fd(queue), .events = POLLIN};
    return poll(&wait, 1, timeout_ms) == 1;
}

static int in_use(slotshare *handle, const char *counter) {
    return stat_of(handle, counter).in_use;
}

/* A queue tries at least ten times per second, and each refusal is counted. */
static void await_refusal(slotshare *handle, const char *counter) {
    const uint64_t before = stat_of(handle, counter).refusals;
    while (stat_of(handle, counter).refusals == before) {
        nap();
    }
}

/* h0 and h1 have one slot each, and one together. */
static const char one_for_both[] = NODE_SMALL HOST("h0", 1) HOST("h1", 1) "[limit \"both\"]\n"
                                                                          "hosts = h0 h1\n"
                                                                          "cluster_max_outbound_"
                                                                          "connections = 1\n";

PLACE_TEST(a_queue_gets_all_or_nothing, one_for_both) {
    const struct slotshare_connection h0 = to_host("h0");
    const struct slotshare_connection h1 = to_host("h1");
    struct slotshare_ready ready;
    slotshare_queue *queue;
    slotshare_slot held;
    int cookie[3];
    slotshare *handle = place_open(place);
    assert_int_equal(slotshare_acquire(handle, &h1, &held), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add(queue, &h0, &cookie[0], -1), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add(queue, &h0, &cookie[1], -1), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add(queue, &h1, &cookie[2], 30), SLOTSHARE_OK);
    assert_true(readable(queue, 10000));
    assert_int_equal(slotshare_queue_next(queue, &ready), SLOTSHARE_OK);
    assert_ptr_equal(ready.cookie, &cookie[2]); /* it timed out */
    assert_int_equal(ready.result, SLOTSHARE_FULL);
    assert_int_equal(in_use(handle, "host:h0"), 0);
    assert_int_equal(slotshare_release(handle, held), SLOTSHARE_OK);
    assert_true(readable(queue, 10000));
    assert_int_equal(slotshare_queue_next(queue, &ready), SLOTSHARE_OK);
    assert_ptr_equal(ready.cookie, &cookie[0]);
    assert_int_equal(ready.result, SLOTSHARE_OK);
    assert_int_equal(in_use(handle, "host:h0") + in_use(handle, "limit:both"), 2);
    assert_false(readable(queue, 0));
    assert_int_equal(slotshare_release(handle, ready.slot), SLOTSHARE_OK);
    assert_true(readable(queue, 10000));
    assert_int_equal(slotshare_queue_cancel(queue, &cookie[1]), 1); /* its slots are released */
    assert_int_equal(in_use(handle, "host:h0") + in_use(handle, "limit:both"), 0);
    slotshare_queue_close(queue);
}

/* As keeps_after_waking_in_vain(), with a queue. When the queue is closed, it holds no slots. */
PLACE_TEST(a_queue_keeps_too, one_for_both) {
    const struct slotshare_connection h0 = to_host("h0");
    slotshare_queue *queue;
    slotshare_slot slot[2];
    slotshare *handle = place_open(place);
    slotshare_counters part[2];
    assert_int_equal(slotshare_counters_find(handle, &h0, &part[0]), SLOTSHARE_OK);
    assert_int_equal(part[0].count, 2);
    part[1] = part[0];
    part[1].counter[0] = part[0].counter[1];
    part[0].count = part[1].count = 1;
    assert_int_equal(take(handle, &part[0], &slot[0]), SLOTSHARE_OK);
    assert_int_equal(take(handle, &part[1], &slot[1]), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add(queue, &h0, NULL, -1), SLOTSHARE_OK);
    await_refusal(handle, "host:h0");
    empty(handle, slot[0]);
    await_refusal(handle, "limit:both");
    assert_int_equal(slotshare_counters_acquire(handle, &part[0], &slot[0], -1), SLOTSHARE_OK);
    empty(handle, slot[1]);
    await_refusal(handle, "host:h0");
    assert_int_equal(slotshare_counters_acquire(handle, &part[1], &slot[1], -1), SLOTSHARE_OK);
    empty(handle, slot[0]);
    while (in_use(handle, "host:h0") != 1) {
        nap();
    }
    slotshare_queue_close(queue);
    assert_int_equal(in_use(handle, "host:h0"), 0);
    assert_int_equal(in_use(handle, "limit:both"), 1);
}

/* ---- in the cluster -------------------------------------------------------------------------- */

static int note_wanted(const struct control_counter *counter, void *arg) {
    unsigned *wanted = arg;
    *wanted |= 1U << (counter->name[strlen("host:h")] - '0');
    return 0;
}

static int count_names(const struct control_counter *counter, void *arg) {
    assert_string_equal(counter->name, "host:h0");
    ++*(unsigned *)arg;
    return 0;
}

static unsigned wanted_now(struct control *control) {
    unsigned wanted = 0;
    control_each_refused_counter(control, note_wanted, &wanted);
    return wanted;
}

static uint32_t index_of(struct control *control, const char *name) {
    uint32_t index = UINT32_MAX;
    assert_int_equal(control_counter_lookup(control, name, &index), SLOTSHARE_OK);
    return index;
}

/* Return how many more slots are wanted than in use. */
static int32_t wanted_beyond(struct control *control, const char *name) {
    struct control_counter counter;
    assert_int_equal(control_counter_read(control, index_of(control, name), &counter),
                     SLOTSHARE_OK);
    return counter.wants - counter.in_use;
}

/* h0 has a reserve of 1 here and a share of 4, h1 a limit of -1, h2 a share of 1. */
PLACE_TEST(the_bridge_sees_all_that_are_allocated,
           NODE_SMALL CLUSTER_OF_TWO HOST("h0", 8) HOST("h1", -1) HOST("h2", 2)) {
    slotshare_slot slot[2];
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    session_until(control, control_now() + 600000);
    const slotshare_counters counters = first(handle, 3);
    assert_int_equal(take(handle, &counters, &slot[0]), SLOTSHARE_OK);
    assert_int_equal(wanted_now(control), 0);
    assert_int_equal(take(handle, &counters, &slot[1]), SLOTSHARE_FULL);
    assert_int_equal(wanted_now(control), 1 | 4);
    assert_int_equal(wanted_now(control), 0);
    assert_int_equal(wanted_beyond(control, "host:h0"), 1); /* because both are needed together */
    assert_int_equal(stat_of_host(handle, 0).refusals, 0);
    assert_int_equal(stat_of_host(handle, 2).refusals, 1);
    /* While a caller waits, they stay wanted. */
    assert_int_equal(slotshare_counters_acquire(handle, &counters, &slot[1], 250), SLOTSHARE_FULL);
    assert_int_equal(wanted_now(control), 1 | 4);
    /* Counters after the refusing one are not wanted yet. */
    const slotshare_counters alone = first(handle, 1);
    slotshare_slot others[4];
    uint32_t taken = 0;
    while (take(handle, &alone, &others[taken]) == SLOTSHARE_OK) {
        taken++;
    }
    (void)wanted_now(control);
    assert_int_equal(take(handle, &counters, &slot[1]), SLOTSHARE_FULL);
    assert_int_equal(wanted_now(control), 1);
    while (taken > 0) {
        assert_int_equal(slotshare_release(handle, others[--taken]), SLOTSHARE_OK);
    }
    /* Without a session, each counter has only its reserve. */
    assert_int_equal(slotshare_release(handle, slot[0]), SLOTSHARE_OK);
    session_was(control);
    assert_int_equal(take(handle, &counters, &slot[0]), SLOTSHARE_OK);
    assert_int_equal(take(handle, &counters, &slot[1]), SLOTSHARE_FULL);
    assert_int_equal(slotshare_release(handle, slot[0]), SLOTSHARE_OK);
    for (int host = 0; host < 3; host++) {
        assert_int_equal(stat_of_host(handle, host).in_use, 0);
    }
}

/* A limit of this node alone applies without a session, and the bridge never sees its counter. */
PLACE_TEST(the_bridge_sees_no_limit_of_this_node,
           NODE_SMALL CLUSTER_OF_TWO HOST("h0", 80) "max_outbound_connections = 2\n") {
    struct slotshare_explanation why;
    slotshare_slot slot[3];
    uint32_t index;
    struct control *control = bridge_open(place);
    session_was(control);
    slotshare *handle = place_join(place);
    assert_int_equal(take_host(handle, "h0", &slot[0]), SLOTSHARE_OK);
    assert_int_equal(take_host(handle, "h0", &slot[1]), SLOTSHARE_OK);
    assert_int_equal(take_host(handle, "h0", &slot[2]), SLOTSHARE_FULL);
    assert_int_equal(slotshare_refused(handle, &why), SLOTSHARE_OK);
    assert_string_equal(why.counter[0].counter, "host:h0,node");
    assert_non_null(strstr(why.reason, "all 2 slots of the limit are in use on this host"));
    assert_int_equal(why.counter[0].share, 2);
    assert_int_equal(why.counter[0].reserve, 2);
    assert_int_equal(control_counter_find_or_create(control, "host:h0,node", &index),
                     SLOTSHARE_ENAME);
    assert_int_equal(control_counter_lookup(control, "host:h0,node", &index), SLOTSHARE_OK);
    struct control_counter counter;
    assert_int_equal(control_counter_read(control, index, &counter), SLOTSHARE_EINVAL);
    static void (*const walks[])(struct control *, control_visitor, void *) = {
        control_each_granted_counter, control_each_counter_over_reserve,
        control_each_counter_over_pending_share, control_each_refused_counter};
    unsigned seen = 0;
    for (size_t i = 0; i < sizeof walks / sizeof walks[0]; i++) {
        walks[i](control, count_names, &seen);
    }
    assert_false(control_each_busy_counter(control, count_names, &seen));
    assert_int_equal(seen, 1); /* host:h0: busy but not wanted, because this node cannot use more */
    /* Lower the limit below what is in use. This does not affect other nodes, and they do not
     * wait. */
    const struct conf *conf = place_conf(
        place, NODE_SMALL CLUSTER_OF_TWO HOST("h0", 80) "max_outbound_connections = 1\n");
    bridge_propose(place, control, conf);
    assert_true(control_usage_fits_pending_config(control, &(bool){false}));
    control_commit_pending_config(control);
    uint64_t deadline = 0;
    assert_int_equal(slotshare_excess(handle, slot[0], &deadline), SLOTSHARE_EXCESS);
    assert_true(deadline == UINT64_MAX);
    assert_int_equal(slotshare_excess(handle, slot[1], NULL), SLOTSHARE_OK);
}
