/* SPDX-License-Identifier: MIT */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "bridge/web/history.h"

enum { HOUR = 3600, BEGIN = 480000 * HOUR + 1800 };

/* Each name has its own place in the segment, apart from those that tests choose themselves. */
static uint32_t index_of(const char *name) {
    enum { FIRST = 10000, NAMES = 3 * HISTORY_COUNTERS, NAME_BYTES = 64 };
    static char names[NAMES][NAME_BYTES];
    uint32_t i = 0;

    while (*names[i] != '\0' && strcmp(names[i], name) != 0) {
        i++;
    }
    (void)snprintf(names[i], NAME_BYTES, "%s", name);
    return FIRST + i;
}

static void add(struct history *history, const char *name, uint64_t takes, uint64_t refusals,
                int in_use) {
    struct slotshare_counter_stat stat = {.limit = 5,
                                          .share = 5,
                                          .cluster_in_use = in_use,
                                          .index = index_of(name),
                                          .takes = takes,
                                          .refusals = refusals,
                                          .longest_wait_ms = refusals > 0 ? 700 : -1};
    (void)snprintf(stat.name, sizeof stat.name, "%s", name);
    history_add(history, &stat);
}

/* Check the sums of the first counter, the most refused one. */
static void expect(struct history *history, unsigned hours, const char *name, int sent, int refused,
                   int full_s) {
    json_t *found = history_json(history, hours, NULL);
    const json_t *first = json_array_get(json_object_get(found, "counters"), 0);
    assert_string_equal(json_string_value(json_object_get(first, "name")), name);
    assert_int_equal(json_integer_value(json_object_get(first, "sent")), sent);
    assert_int_equal(json_integer_value(json_object_get(first, "refused")), refused);
    assert_int_equal(json_integer_value(json_object_get(first, "full_s")), full_s);
    json_decref(found);
}

/* A daily rate with a part for a node that is down: nothing waits, and the sum is below the limit.
 */
static void full_below_the_limit(void **state) {
    struct slotshare_counter_stat stat = {.name = "daily",
                                          .limit = 200,
                                          .share = 40,
                                          .in_use = 40,
                                          .cluster_in_use = 163,
                                          .takes = 40};
    struct history *history = history_open((struct history_storage){0});
    (void)state;
    for (uint64_t i = 0; i <= 12; i++) {
        history_begin_sample(history, BEGIN + 5 * i);
        stat.refusals = i;
        history_add(history, &stat);
    }
    expect(history, 24, "daily", 0, 12, 60);
    history_close(history);
}

/* The quota is renamed, and then gets its first name again. Its counter stays the same. */
static void rename_and_return(const char *first, const char *second, const char *shown) {
    const struct {
        const char *name;
        uint64_t takes, refusals;
    } samples[] = {{first, 0, 0}, {first, 44, 2}, {second, 52, 3}, {first, 55, 3}};
    struct history *history = history_open((struct history_storage){0});

    for (uint64_t i = 0; i < sizeof samples / sizeof *samples; i++) {
        struct slotshare_counter_stat stat = {
            .limit = 99, .share = 99, .takes = samples[i].takes, .refusals = samples[i].refusals};
        (void)snprintf(stat.name, sizeof stat.name, "%s", samples[i].name);
        history_begin_sample(history, BEGIN + 5 * i);
        history_add(history, &stat);
    }

    expect(history, 24, shown, 44 + 3, 2, 0);
    json_t *found = history_json(history, 24, NULL);
    const json_t *renamed = json_array_get(json_object_get(found, "counters"), 1);
    assert_int_equal(json_integer_value(json_object_get(renamed, "sent")), 8);
    json_decref(found);
    history_close(history);
}

static void renamed_quota_counts_once(void **state) {
    (void)state;
    rename_and_return("limit:each,sender:bob,messages", "limit:basic,sender:bob,messages",
                      "limit:each,sender:*,messages");
    rename_and_return("limit:a,messages", "limit:b,messages", "limit:a,messages");
}

/* A wait under the former name of a quota finds no counter, and is added to the new one. */
static void wait_keeps_the_totals(void **state) {
    struct slotshare_counter_stat stat = {.name = "limit:a,messages", .limit = 5, .index = 7};
    struct history *history = history_open((struct history_storage){0});
    (void)state;
    for (uint64_t i = 0; i < 3; i++) {
        history_begin_sample(history, BEGIN + 5 * i);
        stat.takes = 8 + i;
        history_add(history, &stat);
        history_add_wait(history, stat.name, stat.limit, 700);
    }
    expect(history, 24, stat.name, 2, 0, 10);

    char *text = history_serialize(history);
    history_close(history);
    history = history_open((struct history_storage){.text = text});
    history_begin_sample(history, BEGIN + 20);
    history_add(history, &stat);
    expect(history, 24, stat.name, 2, 0, 10);
    free(text);
    history_close(history);
}

static void evicted_counter_begins_again(void **state) {
    struct slotshare_counter_stat stat = {.name = "rare", .limit = 5, .share = 5, .takes = 1};
    struct history *history = history_open((struct history_storage){0});
    (void)state;
    history_begin_sample(history, BEGIN);
    for (uint64_t i = 1; i <= 4; i++) {
        history_begin_sample(history, BEGIN + 5 * i);
        stat.index = i <= 2 ? 7 : 1200;
        history_add(history, &stat);
    }
    expect(history, 24, "rare", 2, 0, 0);
    history_close(history);
}

static void sums(void **state) {
    (void)state;
    struct history *history = history_open((struct history_storage){0});
    history_begin_sample(history, BEGIN);
    add(history, "old", 1000, 10, 1); /* from before the bridge has started */
    expect(history, 24, "old", 0, 0, 0);
    history_begin_sample(history, BEGIN + 5);
    add(history, "old", 1004, 12, 5);
    add(history, "new", 3, 0, 3);
    expect(history, 24, "old", 4, 2, 5);
    history_begin_sample(history, BEGIN + 10);
    add(history, "old", 1, 0, 1); /* a new segment */
    expect(history, 24, "old", 5, 2, 5);
    for (uint64_t i = 1; i <= 10; i++) { /* an hour later */
        history_begin_sample(history, BEGIN + 10 + i * HOUR / 10);
        add(history, "old", 1 + i, 0, 5);
    }
    expect(history, 24, "old", 15, 2, 5 + HOUR);
    expect(history, 1, "old", 6, 0, 6 * HOUR / 10);
    json_t *found = history_json(history, 24, "old");
    const json_t *hours =
        json_object_get(json_array_get(json_object_get(found, "counters"), 0), "hours");
    assert_int_equal(json_array_size(hours), 2);
    assert_int_equal(json_integer_value(json_object_get(json_array_get(hours, 1), "at")),
                     BEGIN - 1800 + HOUR);
    assert_int_equal(json_array_size(json_object_get(found, "counters")), 1);
    json_decref(found);
    /* After a week, the first hour is forgotten. */
    history_begin_sample(history, BEGIN + (uint64_t)HISTORY_HOURS * HOUR);
    add(history, "old", 11, 0, 0);
    expect(history, HISTORY_HOURS, "old", 6, 0, 6 * HOUR / 10);
    history_begin_sample(history, BEGIN + (uint64_t)HISTORY_HOURS * HOUR * 3);
    add(history, "old", 12, 0, 0);
    expect(history, HISTORY_HOURS, "old", 1, 0, 0);
    history_close(history);
}

/* Of too many limits, one that is used replaces one that is not. */
static void bounded(void **state) {
    (void)state;
    struct history *history = history_open((struct history_storage){0});
    char name[16];
    history_begin_sample(history, BEGIN);
    history_begin_sample(history, BEGIN + 5);
    for (unsigned i = 0; i < 2 * HISTORY_COUNTERS; i++) {
        (void)snprintf(name, sizeof name, "%u", i);
        add(history, name, 1, 0, 0);
    }
    history_begin_sample(history, BEGIN + HOUR);
    add(history, "later", 1, 0, 0);
    history_begin_sample(history, BEGIN + HOUR + 5);
    add(history, "later", 2, 1, 0);
    expect(history, 24, "later", 2, 1, 0);
    json_t *found = history_json(history, 24, "");
    assert_int_equal(json_array_size(json_object_get(found, "counters")), HISTORY_COUNTERS);
    json_decref(found);
    history_close(history);
}

/* Thousands of hosts had one connection each. They replace no busy limit when the hour ends, and a
 * limit that becomes busy later replaces one of them. */
static void keeps_the_busiest(void **state) {
    (void)state;
    struct history *history = history_open((struct history_storage){0});
    const uint64_t at[] = {0, 5, 10, 1795, 1800, 1805, 1810};
    for (uint64_t i = 0; i < sizeof at / sizeof *at; i++) {
        history_begin_sample(history, BEGIN + at[i]);
        for (uint32_t k = 1; i >= 2 && k <= 3 * HISTORY_COUNTERS; k++) {
            struct slotshare_counter_stat stat = {.index = k, .limit = 5, .share = 5, .takes = 1};
            (void)snprintf(stat.name, sizeof stat.name, "%u", k);
            history_add(history, &stat);
        }
        add(history, "busy", 2, i >= 1 ? 500 : 0, 0);
    }
    expect(history, 24, "busy", 0, 500, 0);
    history_begin_sample(history, BEGIN + 1815);
    add(history, "later", 7, 900, 0);
    expect(history, 24, "later", 7, 900, 0);
    history_close(history);
}

/* Only the hours of limits are shown. */
static void without_limit(void **state) {
    (void)state;
    struct history *history = history_open((struct history_storage){0});
    const struct slotshare_counter_stat stat = {.name = "free", .limit = -1, .takes = 1};
    for (uint64_t i = 0; i < 3; i++) {
        history_begin_sample(history, BEGIN + 5 * i);
        history_add(history, &stat);
    }
    json_t *found = history_json(history, 24, "free");
    assert_int_equal(json_array_size(json_object_get(found, "counters")), 0);
    json_decref(found);
    history_close(history);
}

/* A host starts with a clock that is a year ahead, until NTP sets it. */
static void clock_set_back(void **state) {
    (void)state;
    struct history *history = history_open((struct history_storage){0});
    for (uint64_t i = 0; i <= 2; i++) {
        history_begin_sample(history, BEGIN + (uint64_t)365 * 24 * HOUR + 5 * i);
        add(history, "mx", 10 * i, 0, 5);
    }
    for (uint64_t i = 0; i <= 2; i++) {
        history_begin_sample(history, BEGIN + 5 * i);
        add(history, "mx", 20 + i, 0, 5);
    }
    expect(history, 24, "mx", 2, 0, 10);
    json_t *found = history_json(history, 24, NULL);
    assert_int_equal(json_integer_value(json_object_get(found, "since")), BEGIN);
    json_decref(found);
    history_close(history);
}

/* The bridge ends for five minutes, while the limit stays full, and then for eight days. */
static void kept_over_a_restart(void **state) {
    (void)state;
    struct history *history = history_open((struct history_storage){0});
    for (uint64_t i = 0; i <= 2; i++) {
        history_begin_sample(history, BEGIN + 5 * i);
        add(history, "mx", 10 * i, i, 5);
        add(history, "1.example", i, 0, 1);
    }
    char *text = history_serialize(history);
    history_close(history);
    for (uint64_t days = 0; days <= 8; days += 8) {
        history = history_open((struct history_storage){.text = text});
        char *again = history_serialize(history);
        assert_string_equal(again, text);
        free(again);
        history_begin_sample(history, BEGIN + 300 + days * 24 * HOUR);
        add(history, "mx", 23, 3, 5);
        expect(history, HISTORY_HOURS, "mx", days == 0 ? 23 : 3, days == 0 ? 3 : 1,
               days == 0 ? 10 : 0);
        history_close(history);
    }
    free(text);
}

/* Two senders are at their limit for a minute, and a third is paused. */
static void senders_have_one_total(void **state) {
    static const char *const names[] = {"limit:each,sender:secret1,recipients",
                                        "limit:each,sender:secret2,domain:a.example,recipients",
                                        "limit:pause:from:secret3,sender:secret3,node"};
    (void)state;

    for (int records = 0; records <= 1; records++) {
        struct history *history =
            history_open((struct history_storage){.records_senders = records});
        for (uint64_t i = 0; i <= 12; i++) {
            history_begin_sample(history, BEGIN + 5 * i);
            for (uint32_t k = 0; k < 3; k++) {
                struct slotshare_counter_stat stat = {.limit = 5,
                                                      .share = 5,
                                                      .cluster_in_use = 5,
                                                      .index = k,
                                                      .takes = 100 + i,
                                                      .refusals = 3 * i};
                (void)snprintf(stat.name, sizeof stat.name, "%s", names[k]);
                history_add(history, &stat);
            }
            history_add_wait(history, "elsewhere", 5, 700);
        }

        char *text = history_serialize(history);
        history_close(history);
        assert_int_equal(strstr(text, "secret") != NULL, records);
        assert_non_null(strstr(text, " limit:pause:from:*,sender:*,node\n"));

        history = history_open((struct history_storage){.text = text});
        expect(history, 24, "limit:each,sender:*,recipients", 24, 72, 60);
        history_close(history);
        free(text);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(sums),
                                       cmocka_unit_test(renamed_quota_counts_once),
                                       cmocka_unit_test(wait_keeps_the_totals),
                                       cmocka_unit_test(evicted_counter_begins_again),
                                       cmocka_unit_test(full_below_the_limit),
                                       cmocka_unit_test(senders_have_one_total),
                                       cmocka_unit_test(bounded),
                                       cmocka_unit_test(keeps_the_busiest),
                                       cmocka_unit_test(without_limit),
                                       cmocka_unit_test(clock_set_back),
                                       cmocka_unit_test(kept_over_a_restart)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
