/* SPDX-License-Identifier: MIT */
/* Limits that rise each day. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "conf/time/wall_clock.h"
#include "tests/limiter/conf/support.h"

enum { FROM = 20822 }; /* 2027-01-04 */

static struct conf *on_day(const char *limit, uint32_t day) {
    char text[400];
    struct conf *conf = NULL;
    struct conf_errors errors = {0};
    (void)snprintf(text, sizeof text,
                   "[node]\nname = a\n[host \"x\"]\ncluster_max_outbound_connections = 100\n"
                   "max_outbound_connections = 90\nwarm_up = %s\n"
                   "[changes]\nversion = 1\nday = %u\n",
                   limit, day);
    assert_int_equal(conf_load_stored("t", text, strlen(text), NULL, conf_latest_defaults_version(),
                                      &conf, &errors),
                     0);
    return support_keep(conf);
}

TEST(rises_each_day) {
    static const struct {
        const char *warm_up;
        uint32_t day;
        int32_t limit;
    } rows[] = {
        {"20 + 50% daily from 2027-01-04", 0, 20},
        {"20 + 50% daily from 2027-01-04", FROM, 20},
        {"20 + 50% daily from 2027-01-04", FROM + 1, 30},
        {"20 + 50% daily from 2027-01-04", FROM + 2, 45},
        {"20 + 50% daily from 2027-01-04", FROM + 3, 67},
        {"20 + 50% daily from 2027-01-04", FROM + 4, 100},
        {"20 + 50% daily from 2027-01-04", 10000000, 100},
        {"1 + 1% daily from 2027-01-04", FROM + 9, 10},
        {"1 + 1000% daily from 2027-01-04", FROM + 1, 11},
        {"100 + 1% daily from 2027-01-04", FROM, 100},
        {"5 10 40 daily from 2027-01-04", FROM - 1, 5},
        {"5 10 40 daily from 2027-01-04", FROM + 1, 10},
        {"5 10 40 daily from 2027-01-04", FROM + 2, 40},
        {"5 10 40 daily from 2027-01-04", FROM + 3, 100},
        {"5 10 40 + 50% daily from 2027-01-04", FROM + 3, 60},
        {"5 10 40 + 50% daily from 2027-01-04", FROM + 4, 90},
        {"5 5 100 daily from 2027-01-04", FROM + 1, 5},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        struct conf *conf = on_day(rows[i].warm_up, rows[i].day);
        assert_int_equal(conf->limits, 2);
        assert_int_equal(conf->limit[0].limit, rows[i].limit);
        assert_int_equal(conf->limit[1].limit, 90); /* of each node */
    }
}

/* A day matters only while a limit rises. */
TEST(days_that_matter) {
    struct conf *conf = on_day("20 + 50% daily from 2027-01-04", FROM);
    assert_false(conf_warm_up_differs_between(conf, 0, FROM));
    assert_true(conf_warm_up_differs_between(conf, FROM, FROM + 1));
    assert_true(conf_warm_up_differs_between(conf, FROM + 4, FROM + 3));
    assert_false(conf_warm_up_differs_between(conf, FROM + 4, FROM + 5));
}

/* A rule set has enough data for another day. */
TEST(back_from_a_rule_set) {
    static const char *const schedule_length[] = {"20 + 50% daily from 2027-01-04",
                                                  "20 30 45 daily from 2027-01-04"};
    for (size_t i = 0; i < sizeof schedule_length / sizeof *schedule_length; i++) {
        struct ruleset rules;
        void *base = NULL;
        struct conf *back = NULL;
        struct conf *conf = on_day(schedule_length[i], FROM + 1);
        assert_int_equal(ruleset_compile(conf, &base, &rules.size), 0);
        rules.base = base;
        assert_int_equal(ruleset_decompile(&rules, &back), 0);
        assert_int_equal(back->limit[0].limit, 30);
        back->changes.day = FROM + 2;
        assert_int_equal(conf_changes_apply(back), 0);
        assert_int_equal(back->limit[0].limit, 45);
        free(base);
        conf_free(back);
    }
}

static struct conf_changes parse(const char *text) {
    struct conf_changes changes;
    assert_int_equal(conf_changes_parse(text, strlen(text), &changes), 0);
    return changes;
}

/* The later change wins, even if its day is earlier. Of two at the same time, the earlier day wins,
 * because its limits are lower. */
TEST(members_agree) {
    static const char *const lists[] = {
        "[changes]\nversion = 7\nday = 30\nday_version = 7\n",
        "[changes]\nversion = 9\nday = 29\nday_version = 8\n",
        "[changes]\nversion = 8\nday = 28\nday_version = 8\n",
        "[changes]\nversion = 9\n",
    };
    enum { LISTS = sizeof lists / sizeof *lists };
    for (size_t first = 0; first < LISTS; first++) {
        struct conf_changes all = parse(lists[first]);
        for (size_t i = 1; i < LISTS; i++) {
            struct conf_changes more = parse(lists[(first + i) % LISTS]);
            assert_true(conf_changes_merge(&all, &more) >= 0);
            assert_int_equal(conf_changes_merge(&all, &more), 0);
            conf_changes_free(&more);
        }
        char *text = conf_changes_serialize(&all, true);
        assert_string_equal(text, "[changes]\nversion = 9\nday = 28\nday_version = 8\n");
        free(text);
        struct conf_changes other = parse(lists[1]);
        assert_int_not_equal(conf_changes_checksum(&all), conf_changes_checksum(&other));
        conf_changes_free(&other);
        conf_changes_free(&all);
    }
}

/* If the schedules of two members differ, their files do. */
TEST(schedules_are_compared) {
    static const char *const pairs[][2] = {
        {"20 + 50% daily from 2027-01-04", "20 + 60% daily from 2027-01-04"},
        {"20 30 45 daily from 2027-01-04", "20 31 45 daily from 2027-01-04"},
        {"20 30 45 daily from 2027-01-04", "20 30 45 + 50% daily from 2027-01-04"},
    };
    for (size_t i = 0; i < sizeof pairs / sizeof *pairs; i++) {
        char said[200];
        struct conf *one = on_day(pairs[i][0], FROM);
        struct conf *other = on_day(pairs[i][1], FROM);
        assert_int_not_equal(conf_digest(one), conf_digest(other));
        conf_describe_differences(one, other, said, sizeof said);
        assert_string_equal(said, "warm_up of [host \"x\"] changed");
        conf_describe_differences(one, one, said, sizeof said);
        assert_string_equal(said, "nothing");
    }
}

/* More than half of all members must have the same time. */
TEST(time_of_most) {
    enum { NOW = 1800000000, WRONG = NOW + 86400, NEAR = NOW + WALL_SAME_S - 1 };
    static const struct {
        int64_t clock[4];
        uint32_t count;
        int64_t agreed;
    } rows[] = {
        {{NOW}, 1, NOW},
        {{NOW, WRONG}, 2, 0},
        {{NOW, 0}, 2, 0},
        {{WRONG, NOW, NOW}, 3, NOW},
        {{WRONG, NEAR, NOW}, 3, NEAR},
        {{0, NOW, 0}, 3, 0},
        {{0, 0, 0}, 3, 0},
        {{WRONG, WRONG, NOW, NOW}, 4, 0},
        {{WRONG, NOW, NOW, NEAR}, 4, NOW},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        assert_int_equal(wall_clock_offset_of_majority(rows[i].clock, rows[i].count),
                         rows[i].agreed);
    }
    assert_int_equal(wall_time(NOW, 5999), NOW + 5);
    assert_int_equal(wall_to_boot_time(NOW, NOW + 5), 5000);
    assert_int_equal(wall_to_boot_time(NOW, NOW - 5), 0);
}

#define MAX "[host \"x\"]\ncluster_max_outbound_connections = "
#define ADVICE                                                                                     \
    ": write one or more numbers that rise, then a percentage up to 1000% or nothing, and a "      \
    "date, "                                                                                       \
    "such as 20 + 50% daily from 2027-01-04 or 50 100 200 daily from 2027-01-04\n"
#define HIGHER                                                                                     \
    ": warm_up needs one cluster_... option in the same section, with a higher number, because "   \
    "the limit rises to that\n"

TEST(mistakes) {
    static const struct support_wrong rows[] = {
        {MAX "9\nwarm_up = 2\n", "3: warm_up = 2" ADVICE},
        {MAX "9\nwarm_up = 0 + 50% daily from 2027-01-04\n",
         "3: warm_up = 0 + 50% daily from 2027-01-04" ADVICE},
        {MAX "9\nwarm_up = 2 + 0% daily from 2027-01-04\n",
         "3: warm_up = 2 + 0% daily from 2027-01-04" ADVICE},
        {MAX "9\nwarm_up = 2 + 1001% daily from 2027-01-04\n",
         "3: warm_up = 2 + 1001% daily from 2027-01-04" ADVICE},
        {MAX "9\nwarm_up = 2 + 50% daily from 2027-02-29\n",
         "3: warm_up = 2 + 50% daily from 2027-02-29" ADVICE},
        {MAX "9\nwarm_up = 2 + 50% daily from 2027-01\n",
         "3: warm_up = 2 + 50% daily from 2027-01" ADVICE},
        {MAX "9\nwarm_up = 2 + 50% daily from 2027-01-04 on\n",
         "3: warm_up = 2 + 50% daily from 2027-01-04 on" ADVICE},
        {MAX "9\nwarm_up = 2 daily from 2027-01-04\n",
         "3: warm_up = 2 daily from 2027-01-04" ADVICE},
        {MAX "9\nwarm_up = 3 2 daily from 2027-01-04\n",
         "3: warm_up = 3 2 daily from 2027-01-04" ADVICE},
        {MAX "9\nwarm_up = 2 3 + daily from 2027-01-04\n",
         "3: warm_up = 2 3 + daily from 2027-01-04" ADVICE},
        {MAX "9\nwarm_up = 2 10 daily from 2027-01-04\n", "3" HIGHER},
        {MAX "9\nwarm_up = 10 + 50% daily from 2027-01-04\n", "3" HIGHER},
        {MAX "-1\nwarm_up = 10 + 50% daily from 2027-01-04\n", "3" HIGHER},
        {"[host \"x\"]\nmax_outbound_connections = 9\nwarm_up = 2 + 50% daily from 2027-01-04\n",
         "3" HIGHER},
        {MAX
         "9\ncluster_outbound_throttle_messages = 9/60\nwarm_up = 2 + 50% daily from 2027-01-04\n",
         "4" HIGHER},
    };
    SUPPORT_WRONG(rows);
}
