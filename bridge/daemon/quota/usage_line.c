/* SPDX-License-Identifier: MIT */
/*
 * Parse and write the line that holds the usage of one quota, in a checkpoint or a hand-over.
 * usage_line.h lists its forms. For example,
 *
 *     60@10:5000~1,13:2000:0 limit:relay,messages
 *
 * says that 60 events count, that the oldest 10 were at least 5 s old, and that 13 events of the
 * age 2 s are only assumed, for the cause 0. The text can come from another host, so all numbers
 * are clamped. A line with too many ages is rejected, and one with too many assumptions loses them.
 */
#include "bridge/daemon/quota/usage_line.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/macros.h"

enum { ANNOTATION_VERSION = 1 };

/* The parsers advance *cursor past what they have read. */

/* Parse digits, and limit the number to `max`. @return false: there are none */
static bool parse_number(const char **cursor, uint64_t max, uint64_t *out) {
    char *end = NULL;

    if (**cursor < '0' || **cursor > '9') {
        return false;
    }

    *out = strtoull(*cursor, &end, 10);
    *out = MIN(*out, max);
    *cursor = end;
    return true;
}

/* Consume one character, and return whether it is a colon. */
static bool parse_colon(const char **cursor) {
    const char *character = *cursor;

    (*cursor)++;
    return *character == ':';
}

/* Skip one separator, and parse the "N:MS" after it. */
static bool parse_age(const char **cursor, uint32_t max_count, uint32_t *count, uint64_t *ms) {
    uint64_t number = 0;

    (*cursor)++;
    const bool is_valid = parse_number(cursor, max_count, &number) && parse_colon(cursor) &&
                          parse_number(cursor, UINT32_MAX, ms);
    *count = (uint32_t)number;
    return is_valid;
}

/* Parse an annotation, "~1,N:MS:C,...". It only serves monitoring, so one that this version does
 * not understand is skipped, and the usage still counts. */
static void parse_assumptions(const char **cursor, struct control_usage *usage) {
    const char *text = *cursor + 1; /* after the '~' */
    uint64_t number = 0;

    bool is_valid = parse_number(&text, UINT32_MAX, &number) && number == ANNOTATION_VERSION;
    while (is_valid && *text == ',' && usage->assumptions < CONTROL_ASSUMPTIONS) {
        struct control_assumption *part = &usage->assumed[usage->assumptions++];
        is_valid = parse_age(&text, usage->count, &part->count, &part->ms) && parse_colon(&text) &&
                   parse_number(&text, CONTROL_CAUSES - 1, &number);
        part->cause = (uint32_t)number;
    }

    /* The annotation is valid only if it was read up to the space before the name. */
    *cursor = strchrnul(*cursor, ' ');
    if (!is_valid || text != *cursor) {
        usage->assumptions = 0;
    }
}

bool usage_line_parse(const char *text, struct usage_line *out) {
    struct control_usage *usage = &out->usage;
    uint64_t number = 0;

    if (!parse_number(&text, CONF_LIMIT_MAX, &number)) {
        return false;
    }

    usage->count = (uint32_t)number;
    usage->assumptions = 0;
    usage->ages = 0;
    while (*text == '@' && usage->ages < RATE_TIMESTAMPS) {
        struct rate_age *age = &usage->age[usage->ages++];
        if (!parse_age(&text, usage->count, &age->count, &age->ms)) {
            return false;
        }
    }

    if (*text == '~') {
        parse_assumptions(&text, usage);
    }
    if (*text != ' ' && *text != '+') {
        return false;
    }

    out->later = *text == '+';
    usage->name = text + 1;
    return *usage->name != '\0';
}

void usage_line_write(FILE *out, const struct usage_line *line) {
    const struct control_usage *usage = &line->usage;

    (void)fprintf(out, "%u", usage->count);
    for (uint32_t i = 0; i < usage->ages; i++) {
        (void)fprintf(out, "@%u:%" PRIu64, usage->age[i].count, usage->age[i].ms);
    }
    if (usage->assumptions > 0) {
        (void)fprintf(out, "~%d", ANNOTATION_VERSION);
    }
    for (uint32_t i = 0; i < usage->assumptions; i++) {
        const struct control_assumption *part = &usage->assumed[i];
        (void)fprintf(out, ",%u:%" PRIu64 ":%u", part->count, part->ms, part->cause);
    }
    (void)fprintf(out, "%c%s\n", line->later ? '+' : ' ', usage->name);
}
