/* SPDX-License-Identifier: MIT */
/* The options `hours` and `first`, and time zones. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "conf/ruleset/describe.h"
#include "conf/time/hours.h"
#include "conf/time/tzfile.h"
#include "tests/limiter/conf/support.h"

enum { DAY = 1440, MONDAY = 20822 * DAY /* 2027-01-04 */, SUMMER = MONDAY + 26 * 7 * DAY };

static void need_zones(void) {
    if (access("/usr/share/zoneinfo/zone1970.tab", R_OK) != 0) {
        skip();
    }
}

static void assert_east(const char *name, uint32_t minute, int32_t utc_offset_min) {
    const time_t at = 60 * (time_t)minute;
    struct tm local;
    assert_non_null(localtime_r(&at, &local));
    if (local.tm_gmtoff != 60L * utc_offset_min) {
        fail_msg("%s in minute %u: %d, not %ld", name, minute, utc_offset_min,
                 local.tm_gmtoff / 60);
    }
}

/* Files list their steps up to 2037 at most. Later ones follow from a rule. */
TEST(zones_are_those_of_the_c_library) {
    char line[512];
    char name[128];
    struct zone zone;
    int zones = 0;
    need_zones();
    FILE *table = fopen("/usr/share/zoneinfo/zone1970.tab", "re");
    assert_non_null(table);
    while (fgets(line, sizeof line, table) != NULL) {
        if (line[0] == '#' || sscanf(line, "%*s %*s %127s", name) != 1) {
            continue;
        }
        assert_int_equal(zone_read(name, &zone), 0);
        assert_int_equal(setenv("TZ", name, 1), 0);
        tzset();
        uint32_t step = 0;
        for (uint32_t minute = MONDAY; minute < MONDAY + 73 * 365 * DAY; minute += 100 * DAY + 7) {
            for (; step + 1 < zone.steps && zone.step[step + 1].minute <= minute; step++) {
                assert_east(name, zone.step[step + 1].minute - 1, zone.step[step].utc_offset_min);
                assert_east(name, zone.step[step + 1].minute, zone.step[step + 1].utc_offset_min);
            }
            assert_east(name, minute, zone.step[step].utc_offset_min);
        }
        zones++;
    }
    (void)fclose(table);
    assert_true(zones > 200);
}

TEST(a_damaged_zone_is_refused_or_harmless) {
    static unsigned char file[8192];
    char folder[] = "/tmp/slotshare-zone-XXXXXX";
    char path[64];
    struct zone zone;
    need_zones();
    FILE *in = fopen("/usr/share/zoneinfo/Europe/Berlin", "rbe");
    assert_non_null(in);
    const size_t size = fread(file, 1, sizeof file, in);
    (void)fclose(in);
    assert_non_null(mkdtemp(folder));
    (void)snprintf(path, sizeof path, "%s/Z", folder);
    assert_int_equal(setenv("TZDIR", folder, 1), 0);
    for (size_t i = 0; i < 2 * size; i++) { /* cut off, then one wrong byte */
        const size_t at = i < size ? i : i - size;
        FILE *out = fopen(path, "wbe");
        assert_non_null(out);
        file[at] ^= i < size ? 0 : 0xff;
        (void)fwrite(file, 1, i < size ? i : size, out);
        file[at] ^= i < size ? 0 : 0xff;
        assert_int_equal(fclose(out), 0);
        const int result = zone_read("Z", &zone);
        assert_true(result == EINVAL || (result == 0 && i >= size - 40));
        assert_in_range(zone.steps, 1, ZONE_STEPS);
    }
    assert_int_equal(zone_read("../Z", &zone), EINVAL);
    assert_int_equal(unsetenv("TZDIR") | unlink(path) | rmdir(folder), 0);
}

static struct conf *at_minute(const char *section, uint32_t minute) {
    char text[600];
    struct conf *conf = NULL;
    struct conf_errors errors = {0};
    (void)snprintf(text, sizeof text, "[node]\nname = a\n%s\n[changes]\nversion = 1\nminute = %u\n",
                   section, minute);
    if (conf_load_stored("t", text, strlen(text), NULL, conf_latest_defaults_version(), &conf,
                         &errors) != 0) {
        fail_msg("%s", errors.line[0]);
    }
    return support_keep(conf);
}

#define SECTION "[host \"x\"]\ncluster_max_outbound_connections = 20\nhours = "
#define OFFICE "Mon-Fri 09:00-17:00 Europe/Berlin"

TEST(a_limit_is_closed_outside_its_hours) {
    static const struct {
        const char *hours;
        uint32_t minute;
        const char *closed; /* after "closed until "; NULL: it is open */
    } rows[] = {
        {OFFICE, MONDAY + 8 * 60 - 1, "Monday, 09:00 (UTC+01:00)"},
        {OFFICE, MONDAY + 8 * 60, NULL},
        {OFFICE, MONDAY + 16 * 60 - 1, NULL},
        {OFFICE, MONDAY + 16 * 60, "Tuesday, 09:00 (UTC+01:00)"},
        {OFFICE, MONDAY + 4 * DAY + 16 * 60, "Monday, 09:00 (UTC+01:00)"},
        {OFFICE, SUMMER + 7 * 60, NULL},
        {OFFICE, SUMMER + 15 * 60, "Tuesday, 09:00 (UTC+02:00)"},
        {OFFICE, MONDAY + 82 * DAY, "Monday, 09:00 (UTC+02:00)"}, /* summer time begins between */
        {"Sun 02:30-04:00 Europe/Berlin", MONDAY + 82 * DAY, "Sunday, 03:00 (UTC+02:00)"},
        {"\"monday - FRIDAY, 9 - 17 utc\" # office", MONDAY + 9 * 60, NULL},
        {"Mon\xe2\x80\x93"
         "Fri 9:00\xe2\x80\x93"
         "17:00 UTC",
         MONDAY, "Monday, 09:00 (UTC+00:00)"},
        {"9-12 13-17 UTC", MONDAY + 6 * DAY + 12 * 60, "Sunday, 13:00 (UTC+00:00)"},
        {"Sat,Sun UTC", MONDAY + 7 * DAY - 1, NULL},
        {"Sat Sun UTC", MONDAY, "Saturday, 00:00 (UTC+00:00)"},
        {"Fri-Mon 0-24 UTC", MONDAY + DAY - 1, NULL},
        {"Sun 22-6 UTC", MONDAY + 5 * 60, NULL},
        {"Sun 22-6 UTC", MONDAY + 6 * DAY + 5 * 60, "Sunday, 22:00 (UTC+00:00)"},
        {"Tue 9-10 America/St_Johns\nhours = Mon 9-10 Asia/Kathmandu", MONDAY,
         "Monday, 09:00 (UTC+05:45)"},
        {"Tue 9-10 America/St_Johns\nhours = Mon 9-10 Asia/Kathmandu", MONDAY + DAY,
         "Tuesday, 09:00 (UTC-03:30)"},
    };
    char section[300];
    char closed[HOURS_TEXT];
    need_zones();
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        (void)snprintf(section, sizeof section, SECTION "%s", rows[i].hours);
        const struct conf_limit *limit = at_minute(section, rows[i].minute)->limit;
        describe_closed_until(limit->opens_at, limit->utc_offset_min, 60 * (int64_t)rows[i].minute,
                              closed);
        assert_string_equal(closed + (*closed != '\0' ? strlen("closed until ") : 0),
                            rows[i].closed != NULL ? rows[i].closed : "");
        assert_int_equal(limit->limit, rows[i].closed != NULL ? 0 : 20);
    }
}

TEST(an_opening_that_has_passed_is_not_named) {
    char closed[HOURS_TEXT];
    describe_closed_until(MONDAY, 0, 60 * (int64_t)MONDAY, closed);
    assert_string_equal(closed, "closed for longer than planned");
}

TEST(hours_in_other_places) {
    const char *rate = "[limit \"l\"]\ncluster_outbound_throttle_messages = 5/9\nhours = Mon UTC";
    assert_int_equal(at_minute(SECTION "Mon-Sun UTC", 0)->limit->limit, 0); /* no time is known */
    assert_int_equal(at_minute(rate, MONDAY)->limit[0].limit, -1);
    assert_int_equal(at_minute(rate, MONDAY - 1)->limit[0].limit, 0);
    assert_int_equal(at_minute(rate, MONDAY - 1)->limit[1].limit, 5);
    const char *warm = SECTION "Mon UTC\nwarm_up = 3 5 daily from 2027-01-04";
    assert_int_equal(at_minute(warm, MONDAY)->limit->limit, 3);
    assert_int_equal(at_minute(warm, MONDAY - 1)->limit->limit, 0);
}

TEST(members_agree_on_hours_but_not_on_first) {
    const uint64_t two = conf_digest(at_minute(SECTION "Tue UTC\nhours = Wed UTC", MONDAY));
    assert_int_equal(two, conf_digest(at_minute(SECTION "Wed UTC\nhours = Tue UTC", MONDAY + 1)));
    assert_int_equal(two, conf_digest(at_minute(SECTION "Wed UTC\nhours = Tue UTC\nfirst = a", 1)));
    assert_int_not_equal(two, conf_digest(at_minute(SECTION "Tue UTC\nhours = Thu UTC", MONDAY)));
    assert_int_not_equal(
        conf_digest(at_minute(SECTION "Mon UTC", MONDAY)),
        conf_digest(at_minute("[host \"x\"]\ncluster_max_outbound_connections = 20", MONDAY)));
}

#define FORM                                                                                       \
    ": write days, times and a time zone, such as Mon-Fri 09:00-17:00 Europe/Berlin; for other "   \
    "times on other days, write another line\n"
#define WRONG(hours)                                                                               \
    { SECTION hours "\n", "3: hours = " hours FORM }

TEST(errors_say_what_to_write) {
    static const struct support_wrong rows[] = {
        {SECTION "Mon-Fri 09:00-17:00\n",
         "3: hours = Mon-Fri 09:00-17:00: the time zone is missing: end the line with UTC or a "
         "name "
         "such as Europe/Berlin, so that all hosts use the same hours\n"},
        WRONG("UTC"),
        WRONG("Mon 9 UTC"),
        WRONG("Mon 9-25 UTC"),
        WRONG("Mon 9:60-17 UTC"),
        WRONG("Mon 9am-5pm UTC"),
        WRONG("Mon 9-9 UTC"),
        WRONG("Mon- UTC"),
        WRONG("Mon 9-17 Sat 9-12 UTC"),
        {SECTION "Mon 9-17 Europe/Paris2\n",
         "3: hours = Mon 9-17 Europe/Paris2: \"Europe/Paris2\" is not a time zone of this host: "
         "end "
         "the line with UTC or a name such as Europe/Berlin, with its capitals; install tzdata if "
         "/usr/share/zoneinfo is missing\n"},
        {"[host \"x\"]\nhours = Mon UTC\n",
         "2: hours without cluster_max_outbound_connections in the same section: add it, or write "
         "hours in a [limit]\n"},
        {"[defaults]\nfirst = *-urgent\n",
         "2: first = *-urgent: a pattern has its '*' at the end, such as password-*\n"},
    };
    SUPPORT_WRONG(rows);
}

TEST(first_lists_bindings_for_all_or_for_a_section) {
    const struct ruleset rules = support_rules(
        "[host \"x\"]\ncluster_max_outbound_connections = 2\nfirst = alert\nfirst = \"bill-*\"\n"
        "[defaults]\nfirst = confirm, password-*\n"
        "[limit \"l\"]\ncluster_max_outbound_connections = 2\nfirst = other\n");
    static const struct {
        const char *counter, *binding;
        bool first;
    } rows[] = {
        {"host:x", "confirm", true},     {"host:x", "confirm2", false},
        {"host:x", "conf", false},       {"domain:d", "password-", true},
        {"limit:l", "password-a", true}, {"host:x", "password", false},
        {"host:x", "alert", true},       {"host:x", "bill-1", true},
        {"limit:l", "alert", false},     {"limit:l", "other", true},
        {"host:x", "other", false},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        if (ruleset_binding_has_priority(&rules, rows[i].counter, rows[i].binding) !=
            rows[i].first) {
            fail_msg("%s at %s", rows[i].binding, rows[i].counter);
        }
    }
    const struct ruleset none = support_rules(SECTION "Mon UTC\n");
    assert_true(ruleset_has_priority(&rules) && !ruleset_has_priority(&none));
}
