/* SPDX-License-Identifier: MIT */
#include "conf/time/tzfile.h"

#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include "conf/base/value.h"

enum { FILE_MAX = 64 * 1024, HEADER = 44, YEAR_FIRST = 2020, YEAR_LAST = 2100, DAY_S = 86400 };

static int64_t start_of_month(int year, int month) {
    return timegm(&(struct tm){.tm_year = year - 1900, .tm_mon = month - 1, .tm_mday = 1});
}

/* Append a step. One before the first year replaces the first step. at: in seconds */
static void add_transition(struct zone *zone, int64_t at, int64_t utc_offset_s) {
    if (at < start_of_month(YEAR_FIRST, 1)) {
        zone->step[0].utc_offset_min = (int32_t)(utc_offset_s / 60);
    } else if (at < start_of_month(YEAR_LAST + 1, 1) && zone->steps < ZONE_STEPS &&
               at / 60 > zone->step[zone->steps - 1].minute) {
        zone->step[zone->steps++] =
            (struct zone_step){(uint32_t)(at / 60), (int32_t)(utc_offset_s / 60)};
    }
}

/* ---- the rule at the end of a file, such as CET-1CEST,M3.5.0,M10.5.0/3 ---- */

static bool skip_character(const char **text, char mark) {
    const bool there = **text == mark;
    *text += there ? 1 : 0;
    return there;
}

static void skip_zone_abbreviation(const char **text) {
    *text += **text == '<' ? strcspn(*text, ">") : strcspn(*text, "+-,0123456789");
    (void)skip_character(text, '>');
}

/* Read [-]H[:MM[:SS]] as seconds. @return `otherwise` if there is no such time */
static int64_t parse_time(const char **text, int64_t otherwise) {
    const int sign = !skip_character(text, '+') && skip_character(text, '-') ? -1 : 1;
    int64_t seconds = -1;
    int64_t part = 0;
    for (int unit = 3600; unit > 0 && value_parse_next_number(text, 0, 167, &part); unit /= 60) {
        seconds = (seconds < 0 ? 0 : seconds) + unit * part;
        (void)skip_character(text, ':');
    }
    return seconds < 0 ? otherwise : sign * seconds;
}

/* A local time in each year. Week 5 is the last one. */
struct yearly {
    int64_t month, week, day, seconds;
};

static bool parse_yearly_rule(const char **text, struct yearly *out) {
    const bool good = skip_character(text, ',') && skip_character(text, 'M') &&
                      value_parse_next_number(text, 1, 12, &out->month) &&
                      skip_character(text, '.') &&
                      value_parse_next_number(text, 1, 5, &out->week) &&
                      skip_character(text, '.') && value_parse_next_number(text, 0, 6, &out->day);
    out->seconds = skip_character(text, '/') ? parse_time(text, 0) : 7200;
    return good;
}

static int64_t transition_time_in_year(const struct yearly *rule, int year) {
    const int64_t first = start_of_month(year, (int)rule->month) / DAY_S;
    int64_t day = first + (rule->day + 7 - (first + 4) % 7) % 7 + 7 * (rule->week - 1);
    day -= day >= start_of_month(year, (int)rule->month + 1) / DAY_S ? 7 : 0;
    return day * DAY_S + rule->seconds;
}

/* Add the steps of summer time after the last one that the file lists. */
static void add_future_dst_transitions(struct zone *zone, const char *text, int64_t last) {
    struct yearly change[2];
    int64_t utc_offset_s[2]; /* before each change */
    skip_zone_abbreviation(&text);
    utc_offset_s[0] = -parse_time(&text, 0);
    skip_zone_abbreviation(&text);
    utc_offset_s[1] = -parse_time(&text, -utc_offset_s[0] - 3600);
    if (!parse_yearly_rule(&text, &change[0]) || !parse_yearly_rule(&text, &change[1])) {
        return;
    }
    for (int i = 2 * (YEAR_FIRST - 1); i < 2 * (YEAR_LAST + 1); i++) {
        const int which = (i + (change[0].month > change[1].month ? 1 : 0)) % 2;
        const int64_t at = transition_time_in_year(&change[which], i / 2) - utc_offset_s[which];
        if (at > last) {
            add_transition(zone, at, utc_offset_s[1 - which]);
        }
    }
}

/* ---- the file ---- */

static uint64_t read_big_endian(const unsigned char *bytes, int length) {
    uint64_t number = 0;
    for (int i = 0; i < length; i++) {
        number = number << 8 | bytes[i];
    }
    return number;
}

/* Return where the part ends that begins with the header at `at`; beyond `size`: it is damaged.
 * @param width  bytes of a time */
static uint64_t end_of_data_block(const unsigned char *file, uint64_t size, uint64_t at,
                                  unsigned width) {
    const unsigned bytes[] = {1, 1, width + 4, width + 1, 6, 1}; /* for each count of the header */
    uint64_t end = at + HEADER;
    if (end > size || memcmp(file + at, "TZif", 4) != 0) {
        return size + 1;
    }
    for (size_t i = 0; i < 6; i++) {
        end += bytes[i] * read_big_endian(file + at + 20 + 4 * i, 4);
    }
    return end;
}

/* A file has its data twice. Read the second part. A NUL follows the file. */
static bool parse_tzfile(const unsigned char *file, size_t size, struct zone *out) {
    const uint64_t second = end_of_data_block(file, size, 0, 4);
    const uint64_t end = end_of_data_block(file, size, second, 8);
    if (end >= size) {
        return false;
    }
    const uint64_t times = read_big_endian(file + second + 32, 4);
    const uint64_t types = read_big_endian(file + second + 36, 4);
    const unsigned char *time = file + second + HEADER;
    const unsigned char *type = time + 9 * times;
    int64_t at = INT64_MIN;
    for (uint64_t i = 0; i <= times; i++) { /* type 0 applies before the first time */
        const size_t which = i > 0 ? time[8 * times + i - 1] : 0;
        const int32_t utc_offset_s =
            which < types ? (int32_t)read_big_endian(type + 6 * which, 4) : DAY_S;
        if (utc_offset_s <= -DAY_S || utc_offset_s >= DAY_S) {
            return false;
        }
        at = i > 0 ? (int64_t)read_big_endian(time + 8 * (i - 1), 8) : at;
        add_transition(out, at, utc_offset_s);
    }
    add_future_dst_transitions(out, (const char *)file + end + 1, at);
    return true;
}

int zone_read(const char *name, struct zone *out) {
    const char *directory = secure_getenv("TZDIR");
    char path[1024];
    *out = (struct zone){.steps = 1};
    if (strcasecmp(name, "UTC") == 0) {
        return 0;
    }
    if (!isalpha((unsigned char)*name) || strchr(name, '.') != NULL) {
        return EINVAL;
    }
    (void)snprintf(path, sizeof path, "%s/%s",
                   directory != NULL ? directory : "/usr/share/zoneinfo", name);
    FILE *in = fopen(path, "rbe");
    if (in == NULL) {
        return errno;
    }
    unsigned char *file = calloc(1, FILE_MAX + 1);
    const int result = file == NULL                                            ? ENOMEM
                       : parse_tzfile(file, fread(file, 1, FILE_MAX, in), out) ? 0
                                                                               : EINVAL;
    free(file);
    (void)fclose(in);
    return result;
}
