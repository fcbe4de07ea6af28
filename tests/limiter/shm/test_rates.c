/* SPDX-License-Identifier: MIT */
/* Rates: at most N starts in any S seconds. The tests put the library's clock forward. */
#include <poll.h>
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#include "tests/kit/c/shm_support.h"
#include "tests/limiter/shm/run_with_mutants.h"

#include "shm/api/handle.h"
#include "shm/api/slots/demand.h"
#include "shm/table/capacity.h"
#include "shm/table/rate_window.h"

static uint64_t clock_offset;                    /* ms */
static void (*after_refusal)(slotshare *handle); /* called once */

/* NOLINTBEGIN(bugprone-reserved-identifier): names of the linker's --wrap */
uint64_t __real_clock_boot(void);
uint64_t __wrap_clock_boot(void);
uint64_t __wrap_clock_boot(void) {
    return __real_clock_boot() + clock_offset;
}

__typeof__(demand_record_refusal) __real_demand_record_refusal, __wrap_demand_record_refusal;
void __wrap_demand_record_refusal(slotshare *handle, struct thread *self,
                                  const slotshare_counters *counters, const struct waiter *waiter,
                                  uint32_t at) {
    void (*then)(slotshare *) = after_refusal;
    after_refusal = NULL;
    __real_demand_record_refusal(handle, self, counters, waiter, at);
    if (then != NULL) {
        then(handle);
    }
}
/* NOLINTEND(bugprone-reserved-identifier) */

#define STARTS "cluster_outbound_throttle_connections = "
#define MESSAGES "cluster_outbound_throttle_messages = "
#define RECIPIENTS "cluster_outbound_throttle_recipients = "
#define MAX "cluster_max_outbound_connections = "

enum { LONGEST_MS = 90000000 }; /* no start counts for longer */

static slotshare *open_new(struct place *place, const char *limits) {
    char text[2048];
    (void)snprintf(text, sizeof text, "%s%s", NODE_SMALL, limits);
    place_config(place, text);
    return place_open(place);
}

/* Open a segment that is old enough to allow starts. */
static slotshare *open_with(struct place *place, const char *limits) {
    slotshare *handle = open_new(place, limits);
    clock_offset += LONGEST_MS;
    return handle;
}

/* Acquire and release a slot. Its start still counts. */
static int begin(slotshare *handle, const char *host) {
    slotshare_slot slot;
    const int result = take_host(handle, host, &slot);
    if (result == SLOTSHARE_OK) {
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
    }
    return result;
}

/* Exactly this many starts have room. */
static void assert_room(slotshare *handle, const char *host, int count) {
    for (int i = 0; i < count; i++) {
        assert_int_equal(begin(handle, host), SLOTSHARE_OK);
    }
    assert_int_equal(begin(handle, host), SLOTSHARE_FULL);
}

/* Return the counter of the last refusal. */
static struct slotshare_limit refused(slotshare *handle) {
    struct slotshare_explanation why;
    assert_int_equal(slotshare_refused(handle, &why), SLOTSHARE_OK);
    return why.counter[0];
}

PLACE_TEST(a_start_comes_back_by_the_clock, NULL) {
    slotshare *handle = open_with(place, "[host \"h\"]\n" STARTS "3/60\n");
    assert_room(handle, "h", 3);
    const struct slotshare_limit why = refused(handle);
    assert_string_equal(why.counter, "host:h,starts");
    assert_string_equal(why.option, "cluster_outbound_throttle_connections");
    assert_int_equal(why.in_use, 3);
    assert_int_equal(why.would_admit, 0);
    assert_int_equal(why.seconds, 60);
    assert_in_range(why.retry_ms, 1, 62000);
    clock_offset += 59000;
    assert_int_equal(begin(handle, "h"), SLOTSHARE_FULL);
    clock_offset += refused(handle).retry_ms;
    assert_room(handle, "h", 3);
    assert_int_equal(stat_of(handle, "host:h,starts").in_use, 3);
    assert_int_equal(stat_of(handle, "host:h,starts").takes, 6);
}

/* Connections can have begun before the segment was created. */
PLACE_TEST(a_new_segment_waits, NULL) {
    clock_offset = 0; /* the segment has the real time */
    slotshare *handle = open_new(place, "[host \"h\"]\n" STARTS "3/60\n");
    const struct slotshare_connection connection = to_host("h");
    struct slotshare_explanation why;
    for (int i = 0; i < 2; i++) { /* without a counter, and with one */
        assert_int_equal(slotshare_explain(handle, &connection, &why), SLOTSHARE_OK);
        assert_false(why.would_admit);
        assert_in_range(why.counter[why.decisive].retry_ms, 59000, 62000);
        assert_non_null(strstr(why.reason, "after slotshare's start"));
        assert_int_equal(begin(handle, "h"), SLOTSHARE_FULL);
    }
    assert_in_range(refused(handle).retry_ms, 59000, 62000);
    clock_offset += 59000;
    assert_int_equal(begin(handle, "h"), SLOTSHARE_FULL);
    clock_offset += refused(handle).retry_ms;
    assert_room(handle, "h", 3);
}

/* Find the counters of a connection to h, the last of which is a rate. */
static slotshare_counters find_rate(slotshare *handle, uint32_t *index) {
    const struct slotshare_connection connection = to_host("h");
    slotshare_counters counters;
    assert_int_equal(slotshare_counters_find(handle, &connection, &counters), SLOTSHARE_OK);
    assert_int_equal(counters.rates, 1);
    *index = counters.counter[counters.count - 1].index;
    return counters;
}

static struct rate_event start_one(slotshare *handle) {
    uint32_t index;
    const slotshare_counters counters = find_rate(handle, &index);
    struct rate_event start;
    assert_int_equal(rate_try_acquire(&handle->segment, handle->leader, index,
                                      counters.counter[counters.count - 1].generation, 1,
                                      clock_boot(), &start),
                     SLOTSHARE_OK);
    return start;
}

/* Rule 3 of rate_window.h: otherwise a mark could include a later start. */
PLACE_TEST(a_start_is_taken_back_while_it_is_the_last, NULL) {
    slotshare *handle = open_with(place, "[host \"h\"]\n" STARTS "3/60\n");
    const struct segment *segment = &handle->segment;
    uint32_t index;
    (void)find_rate(handle, &index);
    const struct rate_event first = start_one(handle);
    rate_undo_acquire(segment, handle->leader, index, &first);
    assert_int_equal(stat_of(handle, "host:h,starts").in_use, 0);
    const struct rate_event second = start_one(handle);
    (void)start_one(handle);
    rate_undo_acquire(segment, handle->leader, index, &second);
    assert_int_equal(stat_of(handle, "host:h,starts").in_use, 2);
}

/* A thread that dies between the two steps of a start leaves it without a mark. */
PLACE_TEST(a_start_without_a_mark_comes_back, NULL) {
    slotshare *handle = open_with(place, "[host \"h\"]\n" STARTS "3/60\n");
    for (int i = 0; i < 3; i++) {
        (void)start_one(handle);
    }
    assert_int_equal(begin(handle, "h"), SLOTSHARE_FULL); /* writes the mark */
    clock_offset += 70000;
    assert_room(handle, "h", 3);
}

/* The cap of a rate and its window are stored one after the other. */
PLACE_TEST(a_time_counts_with_its_own_limit, NULL) {
    slotshare *handle = open_with(place, "[host \"h\"]\n" STARTS "3/60\n");
    const struct segment *segment = &handle->segment;
    uint32_t index;
    assert_room(handle, "h", 3);
    (void)find_rate(handle, &index);
    const uint64_t limits_gen = atomic_load(&segment->header->limits_gen);
    const uint64_t span = rate_packed_window_length(segment, index);
    assert_true(rate_set_window_seconds(segment, index, span, limits_gen + 1, 1));
    clock_offset += 10000;
    assert_int_equal(begin(handle, "h"), SLOTSHARE_FULL);
    assert_true(rate_set_window_seconds(segment, index, rate_packed_window_length(segment, index),
                                        limits_gen, 60));
    assert_false(rate_set_window_seconds(segment, index, span + 1, limits_gen, 1));
    clock_offset += 60000;
    assert_room(handle, "h", 3);
}

/* ---- in a cluster ---------------------------------------------------------------------------- */

/* Open the segment of a member, first for its bridge and then for a worker. */
static slotshare *open_member(struct place *place, const char *config, struct control **control) {
    place_config(place, config);
    *control = bridge_open(place);
    return place_join(place);
}

/* Until a loan ends, other hosts can make starts with the lent part of the reserve. */
PLACE_TEST(a_reserve_is_whole_again_when_its_loan_has_come_back, NULL) {
    uint32_t index;
    struct control *control = NULL;
    slotshare *handle =
        open_member(place, NODE_SMALL CLUSTER_OF_TWO "[host \"h\"]\n" STARTS "20/60\n", &control);
    clock_offset += LONGEST_MS;
    control_set_reserve_recovery_ms(control, 50000);
    session_until(control, control_now() + 5000);
    (void)find_rate(handle, &index);
    assert_int_equal(control_share_set(control, index, 2, 1), 0);
    assert_room(handle, "h", 2);
    clock_offset += 5000 + 50000;
    assert_int_equal(begin(handle, "h"), SLOTSHARE_FULL);
    clock_offset += 10000; /* the two have ended, but starts of others can count */
    assert_room(handle, "h", 2);
    clock_offset += 62000;
    assert_room(handle, "h", 10);
}

/* Before a session begins, other hosts can have used this host's part. */
PLACE_TEST(a_new_session_keeps_to_the_reserve, NULL) {
    uint32_t index;
    struct control *control = NULL;
    slotshare *handle = open_member(
        place, NODE_SMALL CLUSTER_OF_TWO "reserve = 50%\n[host \"h\"]\n" STARTS "20/60\n",
        &control);
    clock_offset += LONGEST_MS;
    struct core_persistent memory;
    control_load_protocol_state(control, &memory);
    memory.usage_known_since = control_now();
    memory.session_end = memory.usage_known_since + LONGEST_MS;
    control_store_protocol_state(control, &memory);
    (void)find_rate(handle, &index);
    assert_room(handle, "h", 5);
    assert_in_range(refused(handle).retry_ms, 59000, 62000);
    assert_int_equal(control_share_set(control, index, 7, 1), 5);
    assert_room(handle, "h", 2);    /* it was granted since */
    clock_offset += LONGEST_MS / 2; /* these starts have ended */
    assert_room(handle, "h", 7);
}

struct allowing {
    struct control *control;
    uint32_t count;
};

static int allow_one(const struct control_rate *rate, void *arg) {
    const struct allowing *allowing = arg;
    control_rate_grant_allowance(allowing->control, rate, allowing->count);
    return 0;
}

static void allow(struct control *control, uint32_t count) {
    control_each_quota(control, allow_one, &(struct allowing){control, count});
}

static void restore_usage(struct control *control, uint32_t count, uint64_t seconds,
                          const struct rate_age *age, uint32_t ages) {
    struct control_usage usage = {.name = "host:h,starts", .count = count, .ages = ages};
    for (uint32_t i = 0; i < ages; i++) {
        usage.age[i] = age[i];
    }
    assert_true(control_rate_restore_usage(control, &usage, seconds));
}

/* With a long window, workers make only starts that are stored, and a new segment knows how many
 * count. */
PLACE_TEST(starts_are_stored_first, NULL) {
    clock_offset = 0; /* the segment is new */
    struct control *control = NULL;
    slotshare *handle =
        open_member(place, NODE_SMALL CLUSTER_OF_TWO "[host \"h\"]\n" STARTS "20/600\n", &control);
    session_until(control, control_now() + LONGEST_MS);
    restore_usage(control, 3, 0, NULL, 0);
    restore_usage(control, 3, 0, NULL, 0); /* does nothing */
    assert_int_equal(stat_of(handle, "host:h,starts").in_use, 3);
    assert_int_equal(begin(handle, "h"), SLOTSHARE_FULL);
    allow(control, 4);
    assert_int_equal(begin(handle, "h"), SLOTSHARE_FULL); /* others may have used its part */
    assert_int_equal(refused(handle).retry_ms, UINT64_MAX);
    struct core_persistent memory;
    control_load_protocol_state(control, &memory);
    memory.starts_known = 1;
    control_store_protocol_state(control, &memory);
    assert_room(handle, "h", 4);
    assert_in_range(refused(handle).retry_ms, 1, 1000);
    allow(control, 10);
    restore_usage(control, 3, 0, NULL, 0); /* does nothing */
    assert_room(handle, "h", 3);
    assert_in_range(refused(handle).retry_ms, 500000, 640000);
    clock_offset += 640000;
    assert_room(handle, "h", 7);
}

static int forget_one(const struct control_rate *rate, void *control) {
    struct control_rate closed = *rate;
    control_rate_revoke_allowance(control, &closed, 0);
    control_rate_clear_usage(control, &closed);
    return 0;
}

/* Inherited starts keep their age among newer and older ones, and a new counter needs no store. */
PLACE_TEST(starts_of_another_node_are_merged, NULL) {
    const struct rate_age own = {2, 300000};
    const struct control_usage theirs = {
        .name = "host:h,starts", .count = 7, .ages = 2, .age = {{3, 500000}, {7, 100000}}};
    struct control *control = NULL;
    struct core_persistent memory;
    uint32_t index;
    clock_offset = 0;
    slotshare *handle = open_member(place,
                                    NODE_SMALL CLUSTER_OF_TWO
                                    "[host \"h\"]\n" STARTS "40/600\n[host \"new\"]\n" STARTS
                                    "40/600\n[host \"late\"]\n" STARTS "40/600\n",
                                    &control);
    session_until(control, control_now() + LONGEST_MS);
    control_load_protocol_state(control, &memory);
    memory.starts_known = 1;
    control_store_protocol_state(control, &memory);
    restore_usage(control, 2, 0, &own, 1);
    assert_int_equal(control_rate_add_inherited_usage(control, &theirs, 1, &index), SLOTSHARE_OK);
    static const struct {
        uint64_t later;
        uint32_t in_use;
    } steps[] = {{0, 9}, {200000, 6}, {200000, 4}};
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        clock_offset += steps[i].later;
        assert_int_equal(stat_of(handle, "host:h,starts").in_use, steps[i].in_use);
    }
    control_each_quota(control, forget_one, control);
    assert_int_equal(stat_of(handle, "host:h,starts").in_use, 0);

    assert_int_equal(begin(handle, "new"), SLOTSHARE_FULL);
    struct rate_unlisted terms = {.until = control_now() + LONGEST_MS, .seconds = 600};
    control_allow_unstored_quotas(control, terms); /* its events count longer */
    assert_int_equal(begin(handle, "new"), SLOTSHARE_FULL);
    terms.seconds = 700;
    control_allow_unstored_quotas(control, terms);
    assert_room(handle, "new", 2);

    /* After crashes, the worker first counts what each of them may have lost, at that age. */
    terms.seconds = 500;
    terms.crashes = 2;
    control_allow_unstored_quotas(control, terms);
    assert_room(handle, "late", 2);
    assert_int_equal(stat_of(handle, "host:late,starts").in_use, 6);
    clock_offset += 150000;
    assert_int_equal(stat_of(handle, "host:late,starts").in_use, 2);
}

/* An evicted quota has no allowance. That must not look like a full limit, or a caller that has
 * found the counter before would never look for it again. */
PLACE_TEST(an_evicted_quota_is_stale_and_not_full, NULL) {
    const struct slotshare_connection to = {.host = "h"};
    struct control *control = NULL;
    slotshare_counters counters;
    slotshare_slot slot;
    clock_offset = 0;
    slotshare *handle =
        open_member(place, NODE_SMALL CLUSTER_OF_TWO "[host \"h\"]\n" STARTS "40/600\n", &control);
    session_until(control, control_now() + LONGEST_MS);
    assert_int_equal(slotshare_counters_find(handle, &to, &counters), SLOTSHARE_OK);

    const uint32_t visits = 2 * counter_count(&handle->segment);
    assert_int_equal(capacity_evict_idle_counters(handle, handle->leader, visits), counters.count);
    assert_int_equal(slotshare_counters_acquire(handle, &counters, &slot, 0), SLOTSHARE_ESTALE);
}

/* On a single host, workers wait for the bridge only while what it has stored can count. */
PLACE_TEST(a_bridge_of_a_single_host_stores_starts, NULL) {
    struct control *control = NULL;
    clock_offset = 0;
    slotshare *handle = open_new(place, "[host \"h\"]\n" STARTS "20/600\n");
    assert_int_equal(begin(handle, "h"), SLOTSHARE_FULL); /* the segment is new */
    assert_int_equal(control_take_bridge_lock(&control, "slotshare", place->directory, place->error,
                                              sizeof place->error),
                     SLOTSHARE_OK);
    assert_int_equal(
        control_open_single_host(control, place->config, NULL, place->error, sizeof place->error),
        SLOTSHARE_OK);
    control_note_checkpoint_written(control, control_now(), 0);
    restore_usage(control, 3, 600, NULL, 0); /* too old */
    restore_usage(control, 5, 100, NULL, 0);
    control_note_checkpoint_written(control, control_now(), 100);
    assert_int_equal(stat_of(handle, "host:h,starts").in_use, 5);
    assert_int_equal(begin(handle, "h"), SLOTSHARE_FULL);
    const struct slotshare_connection connection = to_host("h");
    struct slotshare_explanation why;
    assert_int_equal(slotshare_explain(handle, &connection, &why), SLOTSHARE_OK);
    assert_non_null(strstr(why.reason, "must first save the count"));
    assert_null(strstr(why.reason, "start slotshare-bridge")); /* it runs */
    allow(control, 4);
    assert_room(handle, "h", 4);
    assert_int_equal(
        control_load_single_host_config(control, place->config, place->error, sizeof place->error),
        SLOTSHARE_OK);
    bridge_close(control);
    clock_offset += 640000;
    assert_room(handle, "h", 20);
}

/* Otherwise a mail server would offer its recipients again and again, and count no rejection. */
PLACE_TEST(a_large_message_waits_while_the_bridge_stores_nothing, NULL) {
    struct control *control = NULL;
    const struct slotshare_connection connection = to_host("h");
    struct slotshare_explanation why;
    clock_offset = 0;
    slotshare *handle = open_new(place, "[host \"h\"]\n" RECIPIENTS "200/3600\n");
    assert_int_equal(slotshare_count(handle, &connection, 1, SLOTSHARE_COUNT_MESSAGE, NULL),
                     SLOTSHARE_FULL);
    assert_int_equal(control_take_bridge_lock(&control, "slotshare", place->directory, place->error,
                                              sizeof place->error),
                     SLOTSHARE_OK);
    assert_int_equal(
        control_open_single_host(control, place->config, NULL, place->error, sizeof place->error),
        SLOTSHARE_OK);
    control_note_checkpoint_written(control, control_now(), 100);

    allow(control, 1);
    assert_int_equal(slotshare_explain_for(handle, &connection, 10, &why), SLOTSHARE_OK);
    assert_true(why.would_admit);

    assert_int_equal(slotshare_count(handle, &connection, 1, SLOTSHARE_COUNT_MESSAGE, NULL),
                     SLOTSHARE_OK);
    assert_int_equal(slotshare_explain_for(handle, &connection, 10, &why), SLOTSHARE_OK);
    assert_false(why.would_admit);
    assert_non_null(strstr(why.reason, "must first save the count"));
    bridge_close(control);
}

PLACE_TEST(other_limits_refuse_without_a_start, NULL) {
    slotshare *handle = open_with(place, "[host \"h\"]\n" MAX "1\n" STARTS "5/3600\n"
                                         "[limit \"all\"]\n" STARTS "7/3600\n"
                                         "[limit \"two\"]\nhosts = h\n" STARTS "2/3600\n");
    slotshare_slot slot;
    slotshare_slot other;
    assert_int_equal(take_host(handle, "h", &slot), SLOTSHARE_OK);
    for (int i = 0; i < 20; i++) {
        assert_int_equal(take_host(handle, "h", &other), SLOTSHARE_FULL);
    }
    assert_int_equal(refused(handle).seconds, 0);
    assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
    assert_room(handle, "h", 1);
    assert_string_equal(refused(handle).counter, "limit:two,starts");
    assert_int_equal(stat_of(handle, "host:h,starts").in_use, 2);
    assert_int_equal(stat_of(handle, "limit:all,starts").in_use, 2);
    assert_int_equal(stat_of(handle, "host:h").in_use, 0);
    assert_room(handle, "elsewhere", 5);
}

/* ---- any window ------------------------------------------------------------------------------ */

enum { STEPS = 4000 };

/* Start at random times, mostly as soon as there is room. No window has too many starts, and none
 * ends later than the marks allow. */
PLACE_TEST(no_window_has_more, NULL) {
    static const struct {
        int limit, seconds;
    } rates[] = {{1, 60}, {2, 1}, {7, 10}, {100, 60}, {1000, 3600}, {200, 1800}};
    uint32_t seed = 7;
    for (size_t i = 0; i < sizeof rates / sizeof rates[0]; i++) {
        const uint64_t window = (uint64_t)rates[i].seconds * 1000;
        const uint64_t latest =
            window * 102 / 100 + window * 102 / 100 / (RATE_TIMESTAMPS - 2) + 100;
        char limits[100];
        uint64_t before[STEPS];      /* the clock before each start that was made */
        uint64_t ended[STEPS] = {0}; /* and after it, which is much later on a busy machine */
        int made = 0;
        (void)snprintf(limits, sizeof limits, "[host \"h%zu\"]\n" STARTS "%d/%d\n", i,
                       rates[i].limit, rates[i].seconds);
        slotshare *handle = open_with(place, limits);
        char host[8];
        (void)snprintf(host, sizeof host, "h%zu", i);
        while (made < STEPS) {
            before[made] = __wrap_clock_boot();
            const int result = begin(handle, host);
            const uint64_t after = __wrap_clock_boot();
            const bool full = made >= rates[i].limit;
            const uint64_t oldest = full ? before[made - rates[i].limit] : 0;
            if (result == SLOTSHARE_OK) {
                assert_true(!full || after - oldest >= window);
                ended[made++] = after;
                if (chance(&seed) % 4 == 0) {
                    clock_offset += chance(&seed) % (2 * window / (uint64_t)rates[i].limit);
                }
                continue;
            }
            assert_int_equal(result, SLOTSHARE_FULL);
            assert_true(full);
            const uint64_t retry = refused(handle).retry_ms;
            assert_true(before[made] + retry <= (full ? ended[made - rates[i].limit] : 0) + latest +
                                                    (after - before[made]) +
                                                    (__wrap_clock_boot() - after));
            clock_offset += chance(&seed) % 3 == 0 ? chance(&seed) % (retry + 1) : retry;
        }
        place_close(handle);
        assert_int_equal(unlink(((struct place *)place)->segment), 0);
    }
}

/* ---- many processes, and deaths -------------------------------------------------------------- */

enum { LIMIT = 20, MADE = 0, FIRST = 10, CHILDREN = 4, KILLS = 8 };

/* Note each start with the clock before and after it. */
static bool start_forever(struct place *place, int number) {
    slotshare *handle = NULL;
    (void)number;
    CHECK(place_try(place, &handle, true, false) == SLOTSHARE_OK);
    for (;;) {
        slotshare_slot slot;
        const int64_t before = (int64_t)__real_clock_boot();
        const int result = take_host(handle, "h", &slot);
        const int64_t after = (int64_t)__real_clock_boot();
        if (result == SLOTSHARE_OK) {
            const int at = FIRST + 2 * (int)(board_add(place, MADE, 1) - 1);
            CHECK(at < BOARD_NUMBERS - 1);
            board_set(place, at, before);
            board_set(place, at + 1, after);
            CHECK(slotshare_release(handle, slot) == SLOTSHARE_OK);
        } else {
            CHECK(result == SLOTSHARE_FULL);
            nap();
        }
    }
}

struct noted {
    int64_t before, after;
};

static int by_time(const void *one, const void *other) {
    const struct noted *a = one;
    const struct noted *b = other;
    return (a->before > b->before) - (a->before < b->before);
}

PLACE_TEST(no_window_has_more_after_deaths, NULL) {
    skip_with_mutant();
    static struct noted noted[BOARD_NUMBERS / 2];
    int count = 0;
    (void)open_with(place, "[host \"h\"]\n" STARTS "20/1\n");
    children_kill(place, start_forever, CHILDREN, KILLS, MADE, 15);
    for (int at = FIRST; at < BOARD_NUMBERS - 1; at += 2) {
        noted[count] = (struct noted){board_get(place, at), board_get(place, at + 1)};
        count += noted[count].after != 0; /* otherwise the process was killed meanwhile */
    }
    qsort(noted, (size_t)count, sizeof noted[0], by_time);
    assert_true(count > LIMIT);
    for (int i = LIMIT; i < count; i++) {
        int64_t last = 0;
        for (int k = i - LIMIT; k <= i; k++) {
            last = noted[k].after > last ? noted[k].after : last;
        }
        assert_true(last - noted[i - LIMIT].before >= 1000);
    }
}

/* Half of what was begun, for connections and for messages. How many are open does not change. */
PLACE_TEST(too_fast, NULL) {
    skip_with_mutant();
    slotshare *handle = open_with(place, "[host \"h\"]\n" MAX "9\n" STARTS "8/60\n" MESSAGES
                                         "20/60\nback_off = 50% for 1h\n");
    slotshare_slot slot[4];
    for (int i = 0; i < 4; i++) {
        assert_int_equal(take_host(handle, "h", &slot[i]), SLOTSHARE_OK);
        for (int k = 0; k < 3; k++) {
            assert_int_equal(slotshare_message(handle, slot[i], NULL), SLOTSHARE_OK);
        }
    }
    for (int i = 0; i < 3; i++) { /* two are enough where few connections have begun */
        assert_int_equal(stat_of(handle, "host:h,starts").limit, i < 2 ? 8 : 2);
        assert_int_equal(slotshare_report(handle, slot[i], "421 unusual rate"),
                         SLOTSHARE_REPLY_TOO_FAST);
    }
    assert_int_equal(stat_of(handle, "host:h,starts").limit, 2);
    assert_int_equal(stat_of(handle, "host:h,messages").limit, 6);
    assert_int_equal(stat_of(handle, "host:h").limit, 9);
    assert_non_null(strstr(stat_of(handle, "host:h,starts").source, " by reply \"421 unusual"));
    assert_int_equal(slotshare_message(handle, slot[0], NULL), SLOTSHARE_FULL);
    assert_int_equal(slotshare_release(handle, slot[0]), SLOTSHARE_OK);
    assert_int_equal(slotshare_report(handle, slot[0], "421 unusual rate"), SLOTSHARE_ESTALE);
    clock_offset += UINT64_C(5) * LONGEST_MS; /* it climbs back */
    assert_room(handle, "h", 8);
    assert_int_equal(stat_of(handle, "host:h,starts").limit, 8);
    place_close(handle);
}

/* ---- waiting --------------------------------------------------------------------------------- */

static bool wait_and_begin(struct place *place, int number) {
    slotshare *handle = NULL;
    const struct slotshare_connection connection = to_host("h");
    slotshare_slot slot;
    (void)number;
    CHECK(place_try(place, &handle, true, false) == SLOTSHARE_OK);
    CHECK(slotshare_acquire_wait(handle, &connection, &slot, -1) == SLOTSHARE_OK);
    CHECK(slotshare_release(handle, slot) == SLOTSHARE_OK);
    place_close(handle);
    return true;
}

/* No process releases a slot, so the clock must wake the waiters. */
PLACE_TEST(waiting_ends_by_the_clock, NULL) {
    skip_with_mutant();
    pid_t pid[3];
    slotshare *handle = open_with(place, "[host \"h\"]\n" STARTS "2/1\n");
    const struct slotshare_connection connection = to_host("h");
    slotshare_slot slot;
    slotshare_queue *queue = NULL;
    struct slotshare_ready ready = {.result = SLOTSHARE_FULL};
    assert_room(handle, "h", 2);
    assert_int_equal(slotshare_acquire_wait(handle, &connection, &slot, 1), SLOTSHARE_FULL);
    for (int i = 0; i < 3; i++) {
        pid[i] = child_start(place, wait_and_begin, i);
    }
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add(queue, &connection, NULL, -1), SLOTSHARE_OK);
    for (int i = 0; i < 3; i++) {
        assert_int_equal(child_end(place, pid[i]), 0);
    }
    while (slotshare_queue_next(queue, &ready) == SLOTSHARE_FULL) {
        nap();
    }
    assert_int_equal(ready.result, SLOTSHARE_OK);
    assert_int_equal(slotshare_release(handle, ready.slot), SLOTSHARE_OK);
    assert_int_equal(stat_of(handle, "host:h,starts").takes, 6);
    slotshare_queue_close(queue);
}

/* ---- sizes ----------------------------------------------------------------------------------- */

PLACE_TEST(a_million, NULL) {
    skip_with_mutant();
    enum { COUNT = 1000000 };
    slotshare *handle = open_with(place, "[host \"h\"]\n" STARTS "1000000/86400\n");
    const struct slotshare_connection connection = to_host("h");
    slotshare_slot slot;
    slotshare_counters counters;
    assert_int_equal(slotshare_counters_find(handle, &connection, &counters), SLOTSHARE_OK);
    for (int round = 0; round < 3; round++) { /* the numbers of starts wrap around */
        for (int i = 0; i < COUNT; i++) {
            clock_offset += i % 1000 == 0 ? 1600 : 0;
            assert_int_equal(slotshare_counters_acquire(handle, &counters, &slot, 0), SLOTSHARE_OK);
            assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
        }
        assert_int_equal(begin(handle, "h"), SLOTSHARE_FULL);
        assert_int_equal(refused(handle).in_use, COUNT);
        clock_offset += LONGEST_MS;
    }
}

PLACE_TEST(an_idle_rate_makes_room, NULL) {
    skip_with_mutant();
    slotshare *handle = open_with(place, "[binding \"b\"]\n" STARTS "2/60\ncount_per = domain\n");
    const struct slotshare_connection first = {.binding = "b", .domain = "first.example"};
    slotshare_slot slot;
    for (int i = 0; i < 2000; i++) {
        char domain[32];
        (void)snprintf(domain, sizeof domain, "d%d.example", i);
        const struct slotshare_connection connection = {.binding = "b", .domain = domain};
        if (i % 20 == 0) { /* its starts must survive the other counters */
            assert_int_equal(slotshare_acquire(handle, &first, &slot), SLOTSHARE_OK);
            assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
            assert_int_equal(slotshare_acquire(handle, &first, &slot), SLOTSHARE_OK);
            assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
        }
        assert_int_equal(slotshare_acquire(handle, &connection, &slot), SLOTSHARE_OK);
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
        assert_int_equal(slotshare_acquire(handle, &first, &slot), SLOTSHARE_FULL);
        clock_offset += i % 20 == 19 ? 70000 : 0;
    }
}

/* ---- changes --------------------------------------------------------------------------------- */

static void reload(struct place *place, slotshare *handle, const char *limits) {
    char text[2048];
    (void)snprintf(text, sizeof text, "%s%s", NODE_SMALL, limits);
    assert_int_equal(place_reload(place, handle, text), SLOTSHARE_OK);
}

/* A holder retries deferred mail only when an explanation admits it, so no acquire comes first. */
PLACE_TEST(an_explanation_knows_a_new_limit_before_any_acquire, NULL) {
    const struct slotshare_connection connection = {.host = "h"};
    struct slotshare_explanation why;
    slotshare *handle = open_with(place, "[host \"h\"]\n" STARTS "3/60\n");
    assert_room(handle, "h", 3);
    reload(place, handle, "[host \"h\"]\n" STARTS "5/60\n");
    assert_int_equal(slotshare_explain(handle, &connection, &why), SLOTSHARE_OK);
    assert_true(why.would_admit);
    assert_room(handle, "h", 2);
    reload(place, handle, "[host \"h\"]\n" STARTS "5/10\n");
    clock_offset += 20000;
    assert_int_equal(slotshare_explain(handle, &connection, &why), SLOTSHARE_OK);
    assert_true(why.would_admit);
}

PLACE_TEST(another_limit_counts_what_has_begun, NULL) {
    slotshare *handle = open_with(place, "[host \"h\"]\n" STARTS "3/60\n");
    assert_room(handle, "h", 3);
    reload(place, handle, "[host \"h\"]\n" STARTS "5/60\n");
    assert_room(handle, "h", 2);
    reload(place, handle, "[host \"h\"]\n" STARTS "5/600\n");
    clock_offset += 70000;
    assert_int_equal(begin(handle, "h"), SLOTSHARE_FULL);
    reload(place, handle, "[host \"h\"]\n" STARTS "4/10\n");
    assert_room(handle, "h", 4);
    reload(place, handle, "[host \"h\"]\n" STARTS "-1\n");
    for (int i = 0; i < 10; i++) {
        assert_int_equal(begin(handle, "h"), SLOTSHARE_OK);
    }
}

PLACE_TEST(an_observed_rate_counts_what_it_would_refuse, NULL) {
    slotshare *handle = open_with(place, "[host \"h\"]\n" STARTS "3/60\nenforce = no\n");
    for (int i = 0; i < 10; i++) {
        assert_int_equal(begin(handle, "h"), SLOTSHARE_OK);
    }
    assert_int_equal(stat_of(handle, "host:h,starts").would_refuse, 7);
    assert_int_equal(stat_of(handle, "host:h,starts").in_use, 10);
}

/* ---- messages -------------------------------------------------------------------------------- */

static int count_for_h(slotshare *handle, uint64_t *retry) {
    const struct slotshare_connection connection = to_host("h");
    return slotshare_count(handle, &connection, 1, SLOTSHARE_COUNT_MESSAGE, retry);
}

static void count_much_later(slotshare *handle) {
    clock_offset += LONGEST_MS;
    assert_int_equal(count_for_h(handle, NULL), SLOTSHARE_OK);
}

/* To the callers in Python and Node, a time of 0 means that the message is counted. */
PLACE_TEST(a_refusal_names_a_time_also_if_room_comes_meanwhile, NULL) {
    slotshare *handle = open_with(place, "[host \"h\"]\n" MESSAGES "2/60\n");
    uint64_t retry = 0;
    assert_int_equal(count_for_h(handle, NULL), SLOTSHARE_OK);
    assert_int_equal(count_for_h(handle, NULL), SLOTSHARE_OK);
    after_refusal = count_much_later;
    assert_int_equal(count_for_h(handle, &retry), SLOTSHARE_FULL);
    assert_int_equal(retry, 1);
}

PLACE_TEST(each_limit_counts_at_one_stage_of_a_message, NULL) {
    slotshare *handle = open_with(place, "[host \"h\"]\n" RECIPIENTS "10/60\n"
                                         "[limit \"all\"]\n" RECIPIENTS "5/61\n" MESSAGES "9/61\n");
    const struct slotshare_connection to = to_host("h");
    const enum slotshare_counting attempt = SLOTSHARE_COUNT_MESSAGE | SLOTSHARE_COUNT_ATTEMPT,
                                  accepted = SLOTSHARE_COUNT_MESSAGE | SLOTSHARE_COUNT_ACCEPTED;
    assert_int_equal(slotshare_count(handle, &to, 5, attempt, NULL), SLOTSHARE_OK);
    assert_int_equal(slotshare_count(handle, &to, 5, attempt, NULL), SLOTSHARE_OK);
    assert_int_equal(slotshare_count(handle, &to, 1, attempt, NULL), SLOTSHARE_FULL);

    assert_int_equal(slotshare_count(handle, &to, 3, accepted, NULL), SLOTSHARE_OK);
    assert_int_equal(slotshare_count(handle, &to, 3, accepted, NULL), SLOTSHARE_FULL);
    assert_int_equal(stat_of(handle, "limit:all,recipients").in_use, 3);
    assert_int_equal(stat_of(handle, "limit:all,messages").in_use, 1);
    assert_int_equal(slotshare_count(handle, &to, 1, accepted | SLOTSHARE_COUNT_FOR_SENDER, NULL),
                     SLOTSHARE_EINVAL);
}

PLACE_TEST(messages_are_counted_by_themselves, NULL) {
    slotshare *handle = open_with(place, "[host \"h\"]\n" MESSAGES "4/60\n" STARTS "9/60\n"
                                         "[limit \"all\"]\n" MESSAGES "5/60\n");
    const struct slotshare_connection connection = to_host("h");
    slotshare_slot slot;
    slotshare_slot other;
    struct slotshare_explanation why;
    uint64_t retry = 0;
    assert_int_equal(slotshare_acquire(handle, &connection, &slot), SLOTSHARE_OK);
    assert_int_equal(take_host(handle, "elsewhere", &other), SLOTSHARE_OK);
    for (int i = 0; i < 4; i++) {
        assert_int_equal(slotshare_message(handle, slot, &retry), SLOTSHARE_OK);
    }
    assert_int_equal(slotshare_message(handle, slot, &retry), SLOTSHARE_FULL);
    assert_string_equal(refused(handle).counter, "host:h,messages");
    assert_int_equal(slotshare_explain(handle, &connection, &why), SLOTSHARE_OK);
    assert_int_equal(why.count, 4);
    assert_false(why.would_admit);
    assert_string_equal(why.counter[why.decisive].counter, "host:h,messages");
    assert_in_range(retry, 1, 62000);
    assert_int_equal(slotshare_message(handle, other, NULL), SLOTSHARE_OK);
    assert_int_equal(slotshare_message(handle, other, NULL), SLOTSHARE_FULL);
    assert_string_equal(refused(handle).counter, "limit:all,messages");
    assert_int_equal(stat_of(handle, "host:h,starts").in_use, 1);
    clock_offset += retry;
    assert_in_range(stat_of(handle, "host:h,messages").in_use, 0, 3);
    clock_offset += refused(handle).retry_ms; /* the last message of "all" can be later */
    assert_int_equal(slotshare_message(handle, slot, NULL), SLOTSHARE_OK);
    assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
    assert_int_equal(slotshare_message(handle, slot, NULL), SLOTSHARE_ESTALE);
    assert_int_equal(slotshare_message(NULL, slot, NULL), SLOTSHARE_EINVAL);
    reload(place, handle, "[global]\n" MAX "5\n"); /* no limit for messages */
    for (int i = 0; i < 10; i++) {
        assert_int_equal(slotshare_message(handle, other, NULL), SLOTSHARE_OK);
    }
}

/* For programs without an event before each message. */
PLACE_TEST(a_message_is_counted_with_its_connection, NULL) {
    char limits[1536] = "";
    for (int i = 1; i < SLOTSHARE_COUNTERS_MAX; i++) {
        (void)snprintf(limits + strlen(limits), sizeof limits - strlen(limits),
                       "[limit \"l%d\"]\n" MAX "9\n" MESSAGES "%d/60\n", i, 9 - i);
    }
    slotshare *without = open_with(place, limits);
    struct slotshare_options options = SLOTSHARE_OPTIONS_INIT;
    options.directory = place->directory;
    options.message = 1;
    slotshare *handle;
    slotshare_slot slot[3];
    assert_int_equal(slotshare_open(&handle, NULL, &options), SLOTSHARE_OK);
    for (int i = 0; i < 2; i++) { /* "l7" allows two, and all limits count both */
        assert_int_equal(take_host(handle, "h", &slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(take_host(handle, "h", &slot[2]), SLOTSHARE_FULL);
    assert_string_equal(refused(handle).counter, "limit:l7,messages");
    assert_int_equal(stat_of(handle, "limit:l1,messages").in_use, 2);
    assert_int_equal(stat_of(handle, "limit:l1").in_use, 2);
    assert_int_equal(slotshare_message(handle, slot[0], NULL), SLOTSHARE_FULL);
    assert_int_equal(take_host(without, "h", &slot[2]), SLOTSHARE_OK);
    clock_offset += LONGEST_MS;
    assert_int_equal(slotshare_message(handle, slot[0], NULL), SLOTSHARE_OK);
    place_close(handle);
}

/* ---- recipients ------------------------------------------------------------------------------ */

/* Open a connection for one message, and close it. */
static int send_to(slotshare *handle, unsigned recipients) {
    const struct slotshare_connection connection = to_host("h");
    slotshare_slot slot;
    const int result = slotshare_acquire_for(handle, &connection, recipients, &slot, 0, -1);
    if (result == SLOTSHARE_OK) {
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
    }
    return result;
}

PLACE_TEST(a_message_takes_all_its_recipients_or_none, NULL) {
    slotshare *handle = open_with(place, "[host \"h\"]\n" MESSAGES "9/60\n" RECIPIENTS "20/60\n"
                                         "outbound_throttle_recipients = 50/3600\n");
    assert_int_equal(send_to(handle, 3), SLOTSHARE_OK);
    clock_offset += 20000;
    assert_int_equal(send_to(handle, 12), SLOTSHARE_OK);
    assert_int_equal(send_to(handle, 6), SLOTSHARE_FULL);
    assert_string_equal(refused(handle).counter, "host:h,recipients");
    assert_in_range(refused(handle).retry_ms, 1, 42000); /* when the first message counts no more */
    assert_int_equal(send_to(handle, 9), SLOTSHARE_FULL);
    assert_in_range(refused(handle).retry_ms, 42001, 62000);
    assert_int_equal(stat_of(handle, "host:h,recipients").in_use, 15);
    assert_int_equal(stat_of(handle, "host:h,recipients").peak, 0);
    assert_int_equal(stat_of(handle, "host:h,node-recipients").in_use, 15);
    assert_int_equal(stat_of(handle, "host:h,messages").in_use, 2);

    slotshare_slot slot;
    uint64_t retry_ms = 0;
    assert_int_equal(take_host(handle, "h", &slot), SLOTSHARE_OK);
    assert_int_equal(slotshare_message_for(handle, slot, 1, NULL), SLOTSHARE_OK);
    assert_int_equal(slotshare_recipients(handle, slot, 2, NULL), SLOTSHARE_OK);
    assert_int_equal(slotshare_recipients(handle, slot, 1, NULL), SLOTSHARE_OK);
    assert_int_equal(slotshare_recipients(handle, slot, 5, NULL), SLOTSHARE_FULL);
    assert_int_equal(stat_of(handle, "host:h,recipients").in_use, 19);
    assert_int_equal(stat_of(handle, "host:h,messages").in_use, 3);
    assert_int_equal(slotshare_message(handle, slot, NULL), SLOTSHARE_OK);
    assert_int_equal(slotshare_message_for(handle, slot, 20, &retry_ms), SLOTSHARE_FULL);
    clock_offset += retry_ms;
    assert_int_equal(slotshare_message_for(handle, slot, 20, NULL), SLOTSHARE_OK);
    clock_offset += 65000;
    assert_int_equal(send_to(handle, 11), SLOTSHARE_FULL);
    assert_string_equal(refused(handle).option, "outbound_throttle_recipients");
    assert_int_equal(send_to(handle, 10), SLOTSHARE_OK);
    assert_int_equal(send_to(handle, 0), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_message_for(handle, slot, 1000001, NULL), SLOTSHARE_EINVAL);
}

PLACE_TEST(all_recipients_are_undone, NULL) {
    slotshare *handle = open_with(place, "[host \"h\"]\n" STARTS "20/60\n");
    struct rate_event start;
    uint32_t index;
    const slotshare_counters counters = find_rate(handle, &index);
    assert_int_equal(rate_try_acquire(&handle->segment, handle->leader, index,
                                      counters.counter[counters.count - 1].generation, 15,
                                      clock_boot(), &start),
                     SLOTSHARE_OK);
    rate_undo_acquire(&handle->segment, handle->leader, index, &start);
    assert_room(handle, "h", 20);
}

PLACE_TEST(a_message_that_never_fits_says_so, NULL) {
    slotshare *handle = open_with(place, "[host \"h\"]\n" MAX "0\n" RECIPIENTS "10/3600\n");
    const struct slotshare_connection connection = to_host("h");
    struct slotshare_explanation why;
    slotshare_slot slot;
    assert_int_equal(slotshare_acquire_for(handle, &connection, 11, &slot, -1, -1),
                     SLOTSHARE_ERECIPIENTS);
    assert_true(slotshare_must_hold(SLOTSHARE_ERECIPIENTS));
    assert_int_equal(slotshare_refused(handle, &why), SLOTSHARE_OK);
    assert_non_null(strstr(why.reason, "has 11 recipients, but the limit allows only 10"));
    assert_non_null(strstr(why.reason, "default_destination_recipient_limit = 10"));
    assert_int_equal(slotshare_explain_for(handle, &connection, 11, &why), SLOTSHARE_OK);
    assert_string_equal(why.counter[why.decisive].counter, "host:h,recipients");
    assert_int_equal(why.counter[why.decisive].retry_ms, UINT64_MAX);

    reload(place, handle, "[host \"h\"]\n" RECIPIENTS "10/3600\n");
    const struct slotshare_section section = {.host = "h", .rate = "recipients"};
    assert_int_equal(slotshare_override_set(handle, &section, 11, 60, NULL, 0), SLOTSHARE_OK);
    assert_int_equal(send_to(handle, 11), SLOTSHARE_OK);
    assert_int_equal(slotshare_override_clear(handle, &section, NULL, 0), SLOTSHARE_OK);
    reload(place, handle, "[host \"h\"]\n" RECIPIENTS "10/3600\nenforce = no\n");
    assert_int_equal(send_to(handle, 45), SLOTSHARE_OK);
    assert_int_equal(stat_of(handle, "host:h,recipients").in_use, 56);
}

PLACE_TEST(the_bridge_learns_how_many_starts_to_store, NULL) {
    struct control *control = NULL;
    const struct slotshare_connection connection = to_host("h");
    struct slotshare_explanation why;
    clock_offset = 0;
    slotshare *handle = open_new(place, "[host \"h\"]\n" RECIPIENTS "20/600\n");
    assert_int_equal(control_take_bridge_lock(&control, "slotshare", place->directory, place->error,
                                              sizeof place->error),
                     SLOTSHARE_OK);
    assert_int_equal(
        control_open_single_host(control, place->config, NULL, place->error, sizeof place->error),
        SLOTSHARE_OK);
    control_note_checkpoint_written(control, control_now(), 1);
    assert_int_equal(send_to(handle, 1), SLOTSHARE_FULL);
    allow(control, 14);
    for (int asked = 0; asked < 2;
         asked++) { /* only a message that has asked waits for the bridge */
        assert_int_equal(slotshare_explain_for(handle, &connection, 15, &why), SLOTSHARE_OK);
        assert_int_equal(why.would_admit, !asked);
        assert_int_equal(send_to(handle, 15), SLOTSHARE_FULL);
    }
    allow(control, 15);
    assert_int_equal(send_to(handle, 15), SLOTSHARE_OK);
    bridge_close(control);
}

static struct slotshare_ready next_ready(slotshare_queue *queue) {
    struct pollfd look = {.fd = slotshare_queue_fd(queue), .events = POLLIN};
    struct slotshare_ready ready;
    assert_int_equal(poll(&look, 1, 60000), 1);
    assert_int_equal(slotshare_queue_next(queue, &ready), SLOTSHARE_OK);
    return ready;
}

PLACE_TEST(a_small_message_passes_a_large_one_in_a_queue, NULL) {
    slotshare *handle = open_with(place, "[host \"h\"]\n" RECIPIENTS "20/3600\n");
    const struct slotshare_connection connection = to_host("h");
    slotshare_queue *queue;
    int large, small;
    assert_int_equal(send_to(handle, 10), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add_for(queue, &connection, 21, NULL, -1),
                     SLOTSHARE_ERECIPIENTS);
    assert_int_equal(slotshare_queue_add_for(queue, &connection, 15, &large, -1), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add_for(queue, &connection, 4, &small, -1), SLOTSHARE_OK);
    assert_ptr_equal(next_ready(queue).cookie, &small);
    assert_int_equal(stat_of(handle, "host:h,recipients").in_use, 14);
    reload(place, handle, "[host \"h\"]\n" RECIPIENTS "14/3600\n");
    assert_int_equal(next_ready(queue).result, SLOTSHARE_ERECIPIENTS);
    slotshare_queue_close(queue);
}

/* ---- a month --------------------------------------------------------------------------------- */

#define DAY_MS UINT64_C(86400000)

PLACE_TEST(starts_keep_their_age_over_a_boot, NULL) {
    clock_offset = 0; /* so these starts began before the clock did */
    struct control *control = NULL;
    slotshare *handle = open_member(
        place, NODE_SMALL CLUSTER_OF_TWO "[host \"h\"]\n" STARTS "20/2678400\n", &control);
    struct core_persistent memory;
    session_until(control, control_now() + 100 * DAY_MS);
    control_load_protocol_state(control, &memory);
    memory.starts_known = 1;
    control_store_protocol_state(control, &memory);
    const struct rate_age ages[] = {{7, 10 * DAY_MS}, {1, 40 * DAY_MS}, {3, 25 * DAY_MS}};
    restore_usage(control, 10, 0, ages, 3);
    allow(control, 100);
    assert_room(handle, "h", 1);
    assert_in_range(refused(handle).retry_ms, 6 * DAY_MS, 7 * DAY_MS);
    clock_offset += 7 * DAY_MS;
    assert_room(handle, "h", 2);
    clock_offset += 14 * DAY_MS;
    assert_room(handle, "h", 0);
    clock_offset += DAY_MS;
    assert_room(handle, "h", 4);
    clock_offset += 9 * DAY_MS;
    assert_room(handle, "h", 0);
    clock_offset += DAY_MS;
    assert_room(handle, "h", 4);
}

PLACE_TEST(too_fast_lowers_the_shortest_window_and_no_month, NULL) {
    slotshare *handle = open_new(place, "[defaults]\nback_off = 50% for 1h\n"
                                        "[limit \"month\"]\nhosts = h g\n" MESSAGES "30/2592000\n"
                                        "[limit \"day\"]\nhosts = h\n" MESSAGES "40/86400\n"
                                        "[limit \"minute\"]\nhosts = h\n" MESSAGES "50/60\n");
    clock_offset += 32 * DAY_MS;
    for (int i = 0; i < 20; i++) {
        slotshare_slot slot;
        assert_int_equal(take_host(handle, i < 10 ? "g" : "h", &slot), SLOTSHARE_OK);
        (void)slotshare_message(handle, slot, NULL);
        assert_int_equal(slotshare_report(handle, slot, "421 4.7.0 Rate limit exceeded, slow down"),
                         SLOTSHARE_REPLY_TOO_FAST);
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
    }
    assert_false(stat_of(handle, "limit:month,messages").lowered);
    assert_false(stat_of(handle, "limit:day,messages").lowered);
    assert_true(stat_of(handle, "limit:minute,messages").lowered);
}

static int count_visit(const struct control_counter *counter, void *visits) {
    (void)counter;
    ++*(uint32_t *)visits;
    return 0;
}

/* The bridge reads many quotas in slices, and each of them once. */
PLACE_TEST(many_quotas_are_read_in_slices, NULL) {
#define EACH(rate)                                                                                 \
    "[node]\nname = mta1\nowners = 16\nslots = 256\n" CLUSTER_OF_TWO                               \
    "[limit \"each\"]\ncount_per = domain\n" STARTS rate "\n"
    enum { COUNT = 2 * CONTROL_SLICE + 1 };
    struct control *control = NULL;
    char name[64];
    (void)open_member(place, EACH("100/1d"), &control);
    for (uint32_t i = 0; i < COUNT; i++) {
        (void)snprintf(name, sizeof name, "limit:each,domain:d%u.example,starts", i);
        const struct control_usage usage = {.name = name, .count = i % 2 == 0 ? 51 : 1};
        assert_true(control_rate_restore_usage(control, &usage, 0));
    }
    uint32_t calls = 0, visits = 0;
    for (uint32_t next = 0; next != UINT32_MAX; calls++) {
        next = control_each_rate_limit_over_reserve(control, next, count_visit, &visits);
    }
    assert_int_equal(calls, 3);
    assert_int_equal(visits, CONTROL_SLICE + 1);

    struct conf *next = place_conf(place, EACH("200/1d"));
    bool more = false;
    bridge_propose(place, control, next);
    for (calls = 1; !control_usage_fits_pending_config(control, &more); calls++) {
        assert_true(more && calls < 3);
    }
    assert_int_equal(calls, 3);
}

int main(void) {
#define ROW(name, text) #name ": " text,
    static const char *const rows[] = {MUTANT_RATES(ROW)};
    return run_with_mutants(rows, sizeof rows / sizeof *rows, MUTANT_TURNS_END + 1);
}
