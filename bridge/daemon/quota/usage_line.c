/* SPDX-License-Identifier: MIT */
#include "bridge/daemon/quota/usage_line.h"

#include <inttypes.h>
#include <stdlib.h>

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

bool usage_line_parse(const char *text, struct usage_line *out) {
    uint64_t count = 0;
    if (!parse_number(&text, CONF_LIMIT_MAX, &count)) {
        return false;
    }
    out->count = (uint32_t)count;
    for (out->ages = 0; *text == '@' && out->ages < RATE_TIMESTAMPS; out->ages++) {
        struct rate_age *age = &out->age[out->ages];
        text++;
        if (!parse_number(&text, out->count, &count) || *text++ != ':' ||
            !parse_number(&text, UINT32_MAX, &age->ms)) {
            return false;
        }
        age->count = (uint32_t)count;
    }
    if (*text != ' ' && *text != '+') {
        return false;
    }
    out->later = *text == '+';
    out->name = text + 1;
    return *out->name != '\0';
}

void usage_line_write(FILE *out, const struct usage_line *line) {
    (void)fprintf(out, "%u", line->count);
    for (uint32_t i = 0; i < line->ages; i++) {
        (void)fprintf(out, "@%u:%" PRIu64, line->age[i].count, line->age[i].ms);
    }
    (void)fprintf(out, "%c%s\n", line->later ? '+' : ' ', line->name);
}
