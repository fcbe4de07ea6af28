/* SPDX-License-Identifier: MIT */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include "tests/limiter/bridge/totals_support.h"

static const struct usage_table_range all = {0, USAGE_COUNTERS_MAX};

/* Process a message of a member. */
static void hear(struct usage_table *totals, uint32_t member, uint64_t now, uint64_t sweep,
                 bool last, const char *name, int32_t in_use) {
    struct wire_total total = {name, in_use, in_use / 2, in_use, .oldest_ms = in_use > 0 ? 600 : 0};
    struct wire_totals message = {
        .sweep = sweep, .last = last, .count = name != NULL ? 1 : 0, .total = &total};
    static uint64_t earlier; /* messages of this sweep; the tests end each before the next */

    message.number = earlier + 1;
    earlier = last ? 0 : message.number;
    usage_receive(totals, member, now, &message);
}

struct seen {
    const char *name;
    int32_t in_use; /* -1: not visited */
    unsigned visited;
};

static void see(const char *name, int32_t in_use, uint64_t *memory, void *arg) {
    (void)memory;
    struct seen *seen = arg;
    seen->visited++;
    if (strcmp(name, seen->name) == 0) {
        seen->in_use = in_use;
    }
}

static int32_t sum_of(struct usage_table *totals, const char *name) {
    struct seen seen = {.name = name, .in_use = -1};
    usage_visit_cluster_sums(totals, all, see, &seen);
    return seen.in_use;
}

static void sums(void **state) {
    (void)state;
    struct usage_table *totals = usage_table_create();
    assert_non_null(totals);
    hear(totals, 0, 1000, 1, true, "host:a", 3);
    hear(totals, 1, 1000, 7, true, "host:a", 4);
    hear(totals, 2, 1000, 1, true, "host:b", 5);
    assert_int_equal(sum_of(totals, "host:a"), 7);
    assert_int_equal(sum_of(totals, "host:b"), 5);
    assert_int_equal(sum_of(totals, "host:c"), -1);
    hear(totals, 1, 2000, 8, true, "host:a", 1);
    assert_int_equal(sum_of(totals, "host:a"), 4);
    usage_destroy(totals);
}

static void a_delay_is_not_shown_as_more_than_the_limit(void **state) {
    (void)state;
    uint64_t within = 0;
    assert_int_equal(usage_sum_without_brief_overshoot(3, 2, &within, 1000),
                     3); /* it was never within the limit */
    assert_int_equal(usage_sum_without_brief_overshoot(2, 2, &within, 2000), 2);
    assert_int_equal(usage_sum_without_brief_overshoot(3, 2, &within, 3000), 2);
    assert_int_equal(usage_sum_without_brief_overshoot(1, 2, &within, 4000), 1);
    assert_int_equal(usage_sum_without_brief_overshoot(3, 2, &within, 8999), 2);
    assert_int_equal(usage_sum_without_brief_overshoot(3, 2, &within, 9000),
                     3); /* it stays above, so this is no delay */
    assert_int_equal(usage_sum_without_brief_overshoot(3, -1, &within, 9000), 3);
}

/* The figures of one member, for one name and for all. */
static void count(const char *name, const struct member_usage *figure, void *arg) {
    int32_t *sum = arg;
    (void)name;
    *sum += figure->in_use;
}

static void figures(void **state) {
    (void)state;
    struct usage_table *totals = usage_table_create();
    struct member_usage figure;
    int32_t in_use = 0;
    assert_non_null(totals);
    hear(totals, 0, 10000, 1, true, "host:a", 6);
    assert_true(member_usage(totals, "host:a", 0, 12000, &figure));
    assert_int_equal(figure.in_use, 6);
    assert_int_equal(figure.share, 3);
    assert_int_equal(figure.wants, 6);
    assert_in_range(figure.oldest_ms, 2600, 3600); /* stored in seconds */
    assert_false(member_usage(totals, "host:a", 1, 12000, &figure));
    assert_false(member_usage(totals, "host:b", 0, 12000, &figure));
    /* Slots are requested but none is in use: the counter is shown, but adds nothing. */
    struct wire_total hungry = {.name = "host:b", .wants = 2};
    struct wire_totals message = {
        .sweep = 1, .last = true, .no_session = true, .count = 1, .total = &hungry};
    usage_receive(totals, 1, 10000, &message);
    assert_true(member_usage(totals, "host:b", 1, 12000, &figure));
    assert_int_equal(figure.share, 0);
    assert_int_equal(figure.wants, 2);
    assert_int_equal(figure.oldest_ms, 0);
    assert_false(figure.drains);
    assert_true(usage_member_state(totals, 1).no_session);
    /* More than its share, and until when. An impossible value is ignored. */
    struct wire_total above = {"host:b", 2, 1, 2, .drain_ms = 5001};
    message = (struct wire_totals){
        .sweep = 2, .last = true, .no_session = true, .count = 1, .total = &above};
    usage_receive(totals, 1, 10000, &message);
    assert_true(member_usage(totals, "host:b", 1, 12000, &figure));
    assert_in_range(figure.drain_end, 14000, 15001); /* stored in seconds */
    above.drain_ms = UINT64_MAX;
    usage_receive(totals, 1, 10000, &message);
    assert_true(member_usage(totals, "host:b", 1, 12000, &figure));
    assert_false(figure.drains);
    above.drain_ms = 1;
    usage_receive(totals, 1, 10000, &message);
    assert_true(member_usage(totals, "host:b", 1, 12000, &figure));
    assert_true(figure.drains);
    assert_int_equal(figure.drain_end, 0);
    assert_false(usage_member_state(totals, 0).no_session);
    usage_visit_counters_of_member(totals, 0, 12000, count, &in_use);
    usage_visit_counters_of_member(totals, 1, 12000, count, &in_use);
    usage_visit_counters_of_member(totals, 2, 12000, count, &in_use);
    assert_int_equal(in_use, 8);
    /* A silent member is dropped after a while. */
    usage_expire(totals, all, 10001 + USAGE_SILENT_MS);
    assert_false(member_usage(totals, "host:b", 1, 30000, &figure));
    assert_false(usage_member_state(totals, 1).no_session);
    usage_destroy(totals);
}

/* A name that is missing in a whole sweep is not in use. One that is missing in a part can be. */
static void sweeps(void **state) {
    (void)state;
    struct usage_table *totals = usage_table_create();
    assert_non_null(totals);
    hear(totals, 0, 1000, 1, false, "host:a", 3);
    hear(totals, 0, 1000, 1, true, "host:b", 4);
    assert_int_equal(sum_of(totals, "host:a"), 3);
    hear(totals, 0, 2000, 2, false, "host:b", 5);
    assert_int_equal(sum_of(totals, "host:a"), 3);
    hear(totals, 0, 2000, 2, true, NULL, 0);
    assert_int_equal(sum_of(totals, "host:a"), 0);
    assert_int_equal(sum_of(totals, "host:b"), 5);
    usage_destroy(totals);
}

static void ignore(const struct wire_totals *message, void *arg) {
    (void)message;
    (void)arg;
}

/* A slot can be released before its counter is read. The message has the name until it is sent. */
static void released_meanwhile(void **state) {
    (void)state;
    struct usage_table *totals = usage_table_create();
    assert_non_null(totals);
    usage_send_begin(totals, 0, 1, 1000, ignore, NULL);
    usage_send_counter_if_due(totals, &(struct wire_total){.name = "host:a", .share = -1});
    usage_expire(totals, all, 1000);
    assert_int_equal(sum_of(totals, "host:a"), 0);
    usage_send_end(totals, all);
    usage_expire(totals, all, 1000);
    assert_int_equal(sum_of(totals, "host:a"), -1);
    usage_destroy(totals);
}

/* For monitoring, a silent member has nothing in use. Each of its names is shown once more as 0,
 * and then dropped. */
static void silence(void **state) {
    (void)state;
    struct usage_table *totals = usage_table_create();
    assert_non_null(totals);
    hear(totals, 0, 1000, 1, true, "host:a", 3);
    hear(totals, 1, 5000, 1, true, "host:a", 4);
    usage_expire(totals, all, 1000 + USAGE_SILENT_MS);
    assert_int_equal(sum_of(totals, "host:a"), 7);
    usage_expire(totals, all, 1001 + USAGE_SILENT_MS);
    assert_int_equal(sum_of(totals, "host:a"), 4);
    usage_expire(totals, all, 5001 + USAGE_SILENT_MS);
    assert_int_equal(sum_of(totals, "host:a"), 0);
    usage_expire(totals, all, 5002 + USAGE_SILENT_MS);
    assert_int_equal(sum_of(totals, "host:a"), -1);
    hear(totals, 0, 30000, 9, true, "host:a", 2);
    assert_int_equal(sum_of(totals, "host:a"), 2);
    usage_destroy(totals);
}

/* Memory is limited. Known names are still updated when it is used up. */
static void too_many(void **state) {
    (void)state;
    struct usage_table *totals = usage_table_create();
    assert_non_null(totals);
    for (uint32_t i = 0; i < USAGE_COUNTERS_MAX + 1000; i++) {
        char name[40];
        (void)snprintf(name, sizeof name, "domain:d%u.example.com", i);
        hear(totals, 0, 1000, 1, false, name, 1);
    }
    struct seen seen = {.name = "domain:d0.example.com", .in_use = -1};
    usage_visit_cluster_sums(totals, all, see, &seen);
    assert_int_equal(seen.visited, USAGE_COUNTERS_MAX);
    assert_int_equal(seen.in_use, 1);
    hear(totals, 0, 1000, 1, false, "domain:d0.example.com", 9);
    assert_int_equal(sum_of(totals, "domain:d0.example.com"), 9);
    /* Figures whose sum is larger than an int. */
    hear(totals, 1, 1000, 1, false, "domain:d0.example.com", INT32_MAX);
    assert_int_equal(sum_of(totals, "domain:d0.example.com"), INT32_MAX);
    usage_destroy(totals);
}

/* ---- sending totals, and receiving them ---- */

enum { NAMES = 40, SAID_MAX = NAMES, TURN_MS = 1000 };

/* A node that sends what `truth` holds, and two that receive it. The requests of `mute`
 * for a sweep are lost. */
struct talk {
    struct usage_table *from, *to, *mute;
    struct wire_total truth[NAMES];
    char name[NAMES][40];
    struct wire_total said[SAID_MAX];
    struct wire_totals message; /* of this turn */
    uint64_t now;
    unsigned sweeps; /* completed */
};

static void talk_begin(struct talk *talk) {
    memset(talk, 0, sizeof *talk);
    talk->from = usage_table_create();
    talk->to = usage_table_create();
    talk->mute = usage_table_create();
    assert_true(talk->from != NULL && talk->to != NULL && talk->mute != NULL);
    talk->now = 1000000;
    for (int i = 0; i < NAMES; i++) {
        (void)snprintf(talk->name[i], sizeof talk->name[i], "domain:d%d.example.com", i);
        talk->truth[i].name = talk->name[i];
    }
}

static void talk_end(struct talk *talk) {
    usage_destroy(talk->from);
    usage_destroy(talk->to);
    usage_destroy(talk->mute);
}

static void talk_set(struct talk *talk, int i, int32_t in_use) {
    talk->truth[i].in_use = talk->truth[i].wants = in_use;
    talk->truth[i].share = in_use > 0 ? 9 : -1;
    talk->truth[i].oldest_ms = in_use > 0 ? 5000 : 0;
}

static void talk_send(const struct wire_totals *message, void *arg) {
    struct talk *talk = arg;
    assert_true(message->count <= SAID_MAX);
    memcpy(talk->said, message->total, message->count * sizeof *talk->said);
    talk->message = *message;
    talk->message.total = talk->said;
}

/* Send the message of one second. @return the number of counters in it */
static uint32_t talk_turn(struct talk *talk, bool lost) {
    talk->now += TURN_MS;
    usage_send_begin(talk->from, 0, 0, talk->now, talk_send, talk);
    for (int i = 0; i < NAMES; i++) {
        if (talk->truth[i].in_use > 0) {
            talk->truth[i].oldest_ms += TURN_MS;
        }
        if (talk->truth[i].in_use > 0 || talk->truth[i].wants > 0) {
            usage_send_counter_if_due(talk->from, &talk->truth[i]);
        }
    }
    usage_send_end(talk->from, all);
    talk->sweeps += talk->message.last;
    if (!lost) {
        usage_receive(talk->to, 0, talk->now, &talk->message);
        usage_receive(talk->mute, 0, talk->now, &talk->message);
    }
    if (usage_member_state(talk->to, 0).incomplete) {
        usage_request_early_sweep(talk->from);
    }
    usage_expire(talk->from, all, talk->now);
    usage_expire(talk->to, all, talk->now);
    usage_expire(talk->mute, all, talk->now);
    return talk->message.count;
}

static bool talk_knows(const struct talk *talk, const struct usage_table *reader) {
    for (int i = 0; i < NAMES; i++) {
        struct member_usage figure = {0};
        (void)member_usage(reader, talk->name[i], 0, talk->now, &figure);
        if (figure.in_use != talk->truth[i].in_use) {
            return false;
        }
    }
    return true;
}

/* Make turns until the reader knows everything. */
static unsigned talk_until(struct talk *talk, const struct usage_table *reader) {
    unsigned turns = 0;
    while (!talk_knows(talk, reader)) {
        assert_true(++turns < 1000);
        (void)talk_turn(talk, false);
    }
    return turns;
}

static void deltas(void **state) {
    (void)state;
    struct talk talk;
    talk_begin(&talk);
    for (int i = 0; i < NAMES - 10; i++) {
        talk_set(&talk, i, i + 1);
    }
    assert_int_equal(talk_turn(&talk, false), NAMES - 10); /* the first message has all */
    assert_int_equal(talk.sweeps, 1);
    for (int i = 0; i < 10; i++) {
        assert_int_equal(talk_turn(&talk, false), 0);
    }
    talk_set(&talk, 0, 7);         /* a change */
    talk_set(&talk, 1, 0);         /* no longer in use */
    talk_set(&talk, NAMES - 1, 1); /* a new counter */
    assert_int_equal(talk_turn(&talk, false), 3);
    assert_true(talk_knows(&talk, talk.to) && talk_knows(&talk, talk.mute));
    struct member_usage figure;
    assert_false(member_usage(talk.to, talk.name[1], 0, talk.now, &figure));
    assert_true(member_usage(talk.to, talk.name[NAMES - 1], 0, talk.now, &figure));
    assert_int_equal(figure.share, 9);
    assert_in_range(figure.oldest_ms, 5000, 7000);
    /* A node reports at once when it starts to want more, but how much more can wait. */
    talk.truth[0].wants = 8;
    assert_int_equal(talk_turn(&talk, false), 1);
    talk.truth[0].wants = 9;
    assert_int_equal(talk_turn(&talk, false), 0);
    for (uint64_t ms = 0; ms < USAGE_REPEAT_MS; ms += TURN_MS) {
        (void)talk_turn(&talk, false);
    }
    assert_true(member_usage(talk.to, talk.name[0], 0, talk.now, &figure));
    assert_int_equal(figure.wants, 9);
    /* There is a whole sweep now and then. */
    const unsigned sweeps = talk.sweeps;
    for (uint64_t ms = 0; ms < USAGE_SWEEP_MS; ms += TURN_MS) {
        (void)talk_turn(&talk, false);
    }
    assert_int_equal(talk.sweeps, sweeps + 1);
    assert_true(talk_knows(&talk, talk.to) && talk_knows(&talk, talk.mute));
    assert_false(usage_member_state(talk.to, 0).incomplete);
    talk_end(&talk);
}

/* A node that misses a message requests a whole sweep. One whose request is lost waits for the
 * next regular one. */
static void losses(void **state) {
    (void)state;
    struct talk talk;
    talk_begin(&talk);
    for (int i = 0; i < NAMES; i++) {
        talk_set(&talk, i, 1);
    }
    (void)talk_turn(&talk, false);
    for (int i = 0; i < 10; i++) {
        (void)talk_turn(&talk, false);
    }
    talk_set(&talk, 3, 2);
    talk_set(&talk, 4, 0);
    (void)talk_turn(&talk, true);
    assert_false(talk_knows(&talk, talk.to));
    assert_false(usage_member_state(talk.to, 0).incomplete); /* it cannot notice yet */
    (void)talk_turn(&talk, false);
    assert_true(usage_member_state(talk.to, 0).incomplete);
    assert_true(talk_until(&talk, talk.to) <= USAGE_SWEEP_MIN_MS / TURN_MS + 1);
    assert_false(usage_member_state(talk.to, 0).incomplete);
    (void)talk_turn(&talk, true);
    talk_set(&talk, 5, 3);
    (void)talk_turn(&talk, true);
    assert_true(talk_until(&talk, talk.mute) <= USAGE_SWEEP_MS / TURN_MS + 1);
    /* A node joins between two sweeps. */
    usage_destroy(talk.to);
    talk.to = usage_table_create();
    assert_non_null(talk.to);
    assert_false(usage_member_state(talk.to, 0).is_known);
    (void)talk_turn(&talk, false);
    assert_true(usage_member_state(talk.to, 0).incomplete);
    assert_false(usage_member_state(talk.to, 0).is_known);
    assert_true(talk_until(&talk, talk.to) <= USAGE_SWEEP_MIN_MS / TURN_MS + 1);
    assert_true(usage_member_state(talk.to, 0).is_known);
    /* The sender is replaced by one without the old data. */
    usage_destroy(talk.from);
    talk.from = usage_table_create();
    assert_non_null(talk.from);
    for (int i = 0; i < NAMES / 2; i++) {
        talk_set(&talk, i, 0);
    }
    (void)talk_turn(&talk, false);
    assert_true(talk_knows(&talk, talk.to) && talk_knows(&talk, talk.mute));
    talk_end(&talk);
}

/* Random changes, with lost messages. */
static void storms(void **state) {
    (void)state;
    uint32_t random = 12345;
    struct talk talk;
    talk_begin(&talk);
    for (int run = 0; run < 200; run++) {
        for (int turn = 0; turn < 60; turn++) {
            for (int i = 0; i < 5; i++) {
                random = random * 1664525 + 1013904223;
                talk_set(&talk, (int)(random >> 16) % NAMES, (int32_t)(random >> 8 & 3));
            }
            (void)talk_turn(&talk, (random >> 24) % 8 == 0);
        }
        (void)talk_turn(&talk, false); /* shows whether the message before was lost */
        assert_true(talk_until(&talk, talk.to) <= USAGE_SWEEP_MIN_MS / TURN_MS + 1);
        assert_true(talk_until(&talk, talk.mute) <= USAGE_SWEEP_MS / TURN_MS + 1);
    }
    talk_end(&talk);
}

/* The largest number of members, each with as many counters as possible. */
static void crowd(void **state) {
    (void)state;
    static char name[1000][SLOTSHARE_COUNTER_MAX + 1];
    static struct wire_total total[1000];
    struct usage_table *totals = usage_table_create();
    assert_non_null(totals);
    for (uint32_t first = 0; first < USAGE_COUNTERS_MAX; first += 1000) {
        for (uint32_t i = 0; i < 1000; i++) {
            (void)snprintf(name[i], sizeof name[i], "domain:d%u.example.com", first + i);
            total[i] = (struct wire_total){name[i], 1, 1, 1, .oldest_ms = 1};
        }
        for (uint32_t member = 0; member < CORE_MEMBERS_MAX; member++) {
            struct wire_totals message = {.sweep = 1, .count = 1000, .total = total};
            usage_receive(totals, member, 1000, &message);
        }
    }
    struct seen seen = {.name = "domain:d0.example.com", .in_use = -1};
    usage_visit_cluster_sums(totals, all, see, &seen);
    assert_int_equal(seen.in_use, CORE_MEMBERS_MAX);
    assert_int_equal(seen.visited, USAGE_COUNTERS_MAX);
    /* When they are silent, all are forgotten. */
    usage_expire(totals, all, 1001 + USAGE_SILENT_MS);
    usage_expire(totals, all, 1002 + USAGE_SILENT_MS);
    usage_expire(totals, all, 1003 + USAGE_SILENT_MS);
    seen.visited = 0;
    usage_visit_cluster_sums(totals, all, see, &seen);
    assert_int_equal(seen.visited, 0);
    usage_destroy(totals);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(sums),
        cmocka_unit_test(a_delay_is_not_shown_as_more_than_the_limit),
        cmocka_unit_test(figures),
        cmocka_unit_test(sweeps),
        cmocka_unit_test(released_meanwhile),
        cmocka_unit_test(silence),
        cmocka_unit_test(too_many),
        cmocka_unit_test(deltas),
        cmocka_unit_test(losses),
        cmocka_unit_test(storms),
        cmocka_unit_test(crowd),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
