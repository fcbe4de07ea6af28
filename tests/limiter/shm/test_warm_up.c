/* SPDX-License-Identifier: MIT */
/* Limits that change with time, on a single host. */
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include "tests/kit/c/shm_support.h"

enum { DAY_S = 86400 };

static time_t clock_offset; /* in s, on all clocks */
static time_t jumped;       /* on the wall clock alone */

/* These replace the functions of the C library. */
int clock_gettime(clockid_t id, struct timespec *out) {
    const int result = (int)syscall(SYS_clock_gettime, id, out);
    out->tv_sec += clock_offset + (id == CLOCK_REALTIME ? jumped : 0);
    return result;
}

time_t time(time_t *out) {
    struct timespec now;
    (void)clock_gettime(CLOCK_REALTIME, &now);
    if (out != NULL) {
        *out = now.tv_sec;
    }
    return now.tv_sec;
}

static const int limits[] = {2, 4, 8, 9, 9}; /* of each day */

/* Open a segment with an option that rises from 2 to 9, at noon of the first day. */
static slotshare *open_warm(struct place *place, const char *option) {
    char config[300];
    char date[16];
    struct tm utc;
    clock_offset = DAY_S + DAY_S / 2 - time(NULL) % DAY_S;
    const time_t now = time(NULL);
    assert_non_null(gmtime_r(&now, &utc));
    assert_int_not_equal(strftime(date, sizeof date, "%Y-%m-%d", &utc), 0);
    (void)snprintf(config, sizeof config,
                   NODE_SMALL "[host \"x\"]\n%s\nwarm_up = 2 + 100%% daily from %s\n", option,
                   date);
    place_config(place, config);
    return place_open(place);
}

/* Nothing raises the limit but a caller that it refuses. */
PLACE_TEST(rises_each_day, NULL) {
    slotshare_slot slot;
    int held = 1;
    slotshare *handle = open_warm(place, "cluster_max_outbound_connections = 9");
    slotshare *watch = place_watch(place);
    assert_int_equal(take_host(handle, "x", &slot), SLOTSHARE_OK);
    for (size_t day = 0; day < sizeof limits / sizeof *limits; day++) {
        assert_int_equal(stat_of(watch, "host:x").limit, limits[day]);
        for (; held < limits[day]; held++) {
            assert_int_equal(take_host(handle, "x", &slot), SLOTSHARE_OK);
        }
        assert_int_equal(take_host(handle, "x", &slot), SLOTSHARE_FULL);
        clock_offset += DAY_S;
    }
}

/* A wall clock that jumps changes no limit, whoever asks, until it has been right for a day. */
PLACE_TEST(a_jump_changes_nothing, NULL) {
    static const int days[] = {300, -300, 1, -1};
    char text[300];
    slotshare_slot slot;
    slotshare *handle = open_warm(place, "cluster_max_outbound_connections = 9");
    assert_int_equal(take_host(handle, "x", &slot), SLOTSHARE_OK);
    clock_offset += DAY_S;
    assert_int_equal(slotshare_drain(handle, 0, text, sizeof text), SLOTSHARE_OK);
    assert_int_equal(stat_of(handle, "host:x").limit, limits[1]);
    for (size_t i = 0; i < sizeof days / sizeof *days; i++) {
        jumped = (time_t)days[i] * DAY_S;
        assert_int_equal(slotshare_drain(handle, 0, text, sizeof text), SLOTSHARE_OK);
        assert_int_equal(stat_of(handle, "host:x").limit, limits[1]);
    }
    jumped = DAY_S;
    clock_offset += DAY_S;
    assert_int_equal(slotshare_drain(handle, 0, text, sizeof text), SLOTSHARE_OK);
    assert_int_equal(stat_of(handle, "host:x").limit, limits[3]);
    jumped = 0;
}

/* Set all clocks to noon of the next Monday. */
static slotshare *open_hours(struct place *place, const char *limit) {
    char config[300];
    clock_offset += 7L * DAY_S - (time(NULL) - 4L * DAY_S) % (7L * DAY_S) + DAY_S / 2;
    (void)snprintf(config, sizeof config,
                   NODE_SMALL "[limit \"x\"]\nhosts = x\n%s\nhours = Mon-Fri 9-17 UTC\n", limit);
    place_config(place, config);
    return place_open(place);
}

/* No process closes the limit in time. It is closed all the same. */
PLACE_TEST(hours_close_and_open, NULL) {
    static const char *const limit[] = {"cluster_max_outbound_connections = 9",
                                        "max_outbound_connections = 9", ""};
    static struct slotshare_explanation why;
    const struct slotshare_connection to = to_host("x");
    for (size_t i = 0; i < sizeof limit / sizeof *limit; i++) {
        slotshare_slot slot, other;
        slotshare *handle = open_hours(place, limit[i]);
        for (int day = 0; day < 8; day++) {
            const bool open = day != 5 && day != 6;
            assert_int_equal(take_host(handle, "x", &slot), open ? SLOTSHARE_OK : SLOTSHARE_FULL);
            clock_offset += 6L * 3600;
            assert_int_equal(slotshare_explain(handle, &to, &why), SLOTSHARE_OK);
            assert_non_null(strstr(why.reason, day >= 4 && day < 7 ? "closed until Monday, 09:00"
                                                                   : "closed until "));
            assert_int_equal(day % 2 == 0 ? take_host(handle, "x", &other) : SLOTSHARE_FULL,
                             SLOTSHARE_FULL);
            if (open) {
                assert_int_equal(slotshare_excess(handle, slot, NULL), SLOTSHARE_EXCESS);
                assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
            }
            clock_offset += 18L * 3600;
        }
        place_close(handle);
        assert_int_equal(unlink(place->segment), 0);
    }
}

PLACE_TEST(hours_outlast_overrides_and_jumps, NULL) {
    const struct slotshare_section section = {.limit = "x"}, other = {.host = "y"};
    char text[300];
    slotshare_slot slot, late;
    slotshare *handle = open_hours(place, "cluster_max_outbound_connections = 9");
    assert_int_equal(take_host(handle, "x", &slot), SLOTSHARE_OK);
    jumped = 10L * 3600;
    assert_int_equal(slotshare_override_set(handle, &other, 1, 60, text, sizeof text),
                     SLOTSHARE_OK);
    clock_offset += 61;
    assert_int_equal(slotshare_excess(handle, slot, NULL), SLOTSHARE_OK);
    jumped = 0;
    clock_offset += 6L * 3600;
    assert_int_equal(slotshare_override_set(handle, &section, 2, 60, text, sizeof text),
                     SLOTSHARE_OK);
    assert_int_equal(take_host(handle, "x", &late), SLOTSHARE_OK);
    assert_int_equal(slotshare_release(handle, late), SLOTSHARE_OK);
    clock_offset += 61;
    assert_int_equal(take_host(handle, "x", &late), SLOTSHARE_FULL);
    clock_offset += 18L * 3600;
    assert_int_equal(stat_of(handle, "limit:x").limit, 9);
}

PLACE_TEST(no_time_of_opening_has_passed, NULL) {
    static struct slotshare_explanation why;
    const struct slotshare_connection to = to_host("x");
    char text[300];
    slotshare *handle = open_hours(place, "cluster_max_outbound_connections = 9");
    clock_offset += 20L * 3600;
    assert_int_equal(slotshare_drain(handle, 0, text, sizeof text), SLOTSHARE_OK);

    jumped = 2L * 3600;
    assert_int_equal(slotshare_explain(handle, &to, &why), SLOTSHARE_OK);
    jumped = 0;
    assert_false(why.would_admit);
    assert_null(strstr(why.reason, "09:00"));
    assert_null(strstr(why.counter[why.decisive].source, "09:00"));
}

/* Connections and messages per time rise, too. */
PLACE_TEST(a_rate_rises, NULL) {
    slotshare_slot slot;
    slotshare *handle = open_warm(place, "cluster_outbound_throttle_connections = 9/60");
    clock_offset += 100; /* a new segment waits for the time of the rate */
    for (size_t day = 0; day < sizeof limits / sizeof *limits; day++) {
        for (int i = 0; i < limits[day]; i++) {
            assert_int_equal(take_host(handle, "x", &slot), SLOTSHARE_OK);
            assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
        }
        assert_int_equal(take_host(handle, "x", &slot), SLOTSHARE_FULL);
        clock_offset += DAY_S;
    }
}

/* A limit that a reply has lowered rises by itself. Observers see that before any caller does, even
 * if its new text is longer. */
PLACE_TEST(observers_see_the_next_step, NULL) {
    enum { HOSTS = 8, OPEN = 10 };
    slotshare_slot slot[OPEN];
    clock_offset = 0;
    place_config(place, NODE_SMALL "[global]\ncluster_max_outbound_connections = 24\n"
                                   "count_per = host\nback_off = 99% for 1h\n");
    slotshare *handle = place_open(place);
    slotshare *watch = place_watch(place);
    for (char host[] = "a"; host[0] < 'a' + HOSTS; host[0]++) {
        for (int i = 0; i < OPEN; i++) {
            assert_int_equal(take_host(handle, host, &slot[i]), SLOTSHARE_OK);
        }
        for (int i = 0; i < 3; i++) {
            assert_int_equal(slotshare_report(handle, slot[i], "421 too many connections"),
                             SLOTSHARE_REPLY_TOO_MANY);
        }
    }
    assert_int_equal(stat_of(watch, "host:a").limit, 9);
    clock_offset = 3601;
    assert_int_equal(stat_of(watch, "host:a").limit, 13);
}
