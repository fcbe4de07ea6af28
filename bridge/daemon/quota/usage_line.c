/* SPDX-License-Identifier: MIT */
#include "bridge/daemon/quota/usage_line.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum { ANNOTATION_VERSION = 1 };

/* Parse digits, and cut the number to `most`. @return false: there are none */
static bool parse_number(const char **at, uint64_t most, uint64_t *out) {
    char *end = NULL;
    if (**at < '0' || **at > '9') {
        return false;
    }
    *out = strtoull(*at, &end, 10);
    *out = *out < most ? *out : most;
    *at = end;
    return true;
}

/* Parse the "N:MS" after the character at *at. */
static bool parse_age(const char **at, uint32_t most, uint32_t *count, uint64_t *ms) {
    uint64_t number = 0;
    (*at)++;
    const bool good =
        parse_number(at, most, &number) && *(*at)++ == ':' && parse_number(at, UINT32_MAX, ms);
    *count = (uint32_t)number;
    return good;
}

/* Parse the annotation at *at. It only serves monitoring, so one that this version does not
 * understand is skipped, and the usage still counts. */
static void parse_assumptions(const char **at, struct control_usage *usage) {
    const char *text = *at + 1;
    uint64_t number = 0;
    bool good = parse_number(&text, UINT32_MAX, &number) && number == ANNOTATION_VERSION;
    while (good && *text == ',' && usage->assumptions < CONTROL_ASSUMPTIONS) {
        struct control_assumption *part = &usage->assumed[usage->assumptions++];
        good = parse_age(&text, usage->count, &part->count, &part->ms) && *text++ == ':' &&
               parse_number(&text, CONTROL_CAUSES - 1, &number);
        part->cause = (uint32_t)number;
    }
    *at = strchrnul(*at, ' ');
    usage->assumptions = good && text == *at ? usage->assumptions : 0;
}

bool usage_line_parse(const char *text, struct usage_line *out) {
    struct control_usage *usage = &out->usage;
    uint64_t number = 0;
    if (!parse_number(&text, CONF_LIMIT_MAX, &number)) {
        return false;
    }
    usage->count = (uint32_t)number;
    usage->ages = usage->assumptions = 0;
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
