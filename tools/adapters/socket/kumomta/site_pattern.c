/* SPDX-License-Identifier: MIT */
/*
 * List the MX hosts of a site of KumoMTA. It names them in a *pattern* of parts with dots between:
 * "(mx1|mx2).in?.example.net" means four hosts, because a group in parentheses is a choice, and a
 * part with "?" can be missing. Each alternative is a pattern itself, as in "((a|b).x|c.y).net".
 * A site can have several patterns with commas between, which can follow "mx_list:" or
 * "[dane-insecure]". A host whose pattern is malformed is passed over.
 */
#include "tools/adapters/socket/kumomta/site_pattern.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

void site_drop_port(char *host) {
    char *colon = strrchr(host, ':');
    if (colon == NULL || colon == host) {
        return;
    }

    const char *rest = colon + 1 + strspn(colon + 1, "0123456789");
    /* An IPv6 address has more than one colon. */
    const bool follows_host = colon == strchr(host, ':') || colon[-1] == ']';
    if (follows_host && (*rest == '\0' || *rest == ']')) {
        memmove(colon, rest, strlen(rest) + 1);
    }
}

/* Return the "|" or ")" that ends an alternative of a group; NULL: there is none. */
static const char *end_of_alternative(const char *text) {
    for (int depth = 0; *text != '\0' && *text != ','; text++) {
        if (depth == 0 && (*text == '|' || *text == ')')) {
            return text;
        }
        depth += (*text == '(') - (*text == ')');
    }
    return NULL;
}

/* A label, or a group such as "(a|b.c)", and perhaps a "?". It points into the pattern. */
struct part {
    size_t label_length; /* 0: it is a group */
    unsigned alternatives;
    bool is_optional;
    const char *rest; /* what follows the whole part */
};

/* Parse the part at the beginning of a text.
 * @return false: it is empty, or a group without its ")" or without a choice, which would
 *         let groups nest without bound */
static bool parse_part(const char *text, struct part *part) {
    *part = (struct part){.label_length = strcspn(text, ".,?()|"), .alternatives = 1};
    const char *end = text + part->label_length;

    if (*text == '(') {
        while ((end = end_of_alternative(end + 1)) != NULL && *end == '|') {
            part->alternatives++;
        }
        if (end == NULL || (part->alternatives == 1 && end[1] != '?')) {
            return false;
        }
        end++;
    }

    part->is_optional = *end == '?';
    part->rest = part->is_optional ? end + 1 : end;
    return end != text;
}

/* Return what follows a group, from the end of one of its alternatives. */
static const char *leave_group(const char *text) {
    while (*text == '|') {
        text = end_of_alternative(text + 1);
    }
    return text[1] == '?' ? text + 2 : text + 1;
}

/* Write one host of a pattern. *number is a path through the choices, in mixed radix: one digit for
 * each part on the path, the first part lowest. Paths are visited depth first, so numbers do not
 * ascend: "((a|b).x|c.y)" gives a.x (0), b.x (2) and c.y (1).
 * @param number  is set to that of the next host; 0: this was the last one
 * @return SLOTSHARE_OK; UNUSABLE_HOST: not a pattern, or too long; TOO_MANY */
static int expand_host_pattern(const char *pattern, uint32_t *number, char host[HOST_BYTES]) {
    uint32_t remaining = *number, taken = 0; /* its higher and its lower digits */
    uint32_t weight = 1;                     /* of the next digit */
    unsigned depth = 0;                      /* of the groups that the path has entered */
    size_t length = 0;

    *number = 0;
    while (*pattern != '\0' && *pattern != ',') {
        struct part part;
        if (!parse_part(pattern, &part) || length + 1 + part.label_length >= HOST_BYTES) {
            return UNUSABLE_HOST;
        }

        const unsigned choices = part.alternatives + part.is_optional;
        if ((uint64_t)weight * choices > UINT32_MAX) {
            return TOO_MANY;
        }
        const unsigned choice = remaining % choices;
        remaining /= choices;
        taken += choice * weight;
        if (choice + 1 < choices) { /* raise the last digit that can rise, and drop later ones */
            *number = taken + weight;
        }
        weight *= choices;

        if (choice < part.alternatives && part.label_length == 0) {
            depth++;
            for (unsigned i = 0; i < choice; i++) {
                pattern = end_of_alternative(pattern + 1);
            }
            pattern++;
            continue;
        }
        if (choice < part.alternatives) {
            length += (size_t)snprintf(host + length, HOST_BYTES - length, "%s%.*s",
                                       length > 0 ? "." : "", (int)part.label_length, pattern);
        }

        pattern = part.rest;
        for (; depth > 0 && (*pattern == '|' || *pattern == ')'); depth--) {
            pattern = leave_group(pattern);
        }
        if (*pattern == '.') {
            pattern++;
        } else if (*pattern != '\0' && *pattern != ',') {
            return UNUSABLE_HOST;
        }
    }

    host[length] = '\0';
    site_drop_port(host);
    return SLOTSHARE_OK;
}

static const char *without_prefix(const char *text, const char *prefix) {
    return text != NULL && strncmp(text, prefix, strlen(prefix)) == 0 ? text + strlen(prefix)
                                                                      : text;
}

struct host_iterator host_iterator_begin(const char *site) {
    return (struct host_iterator){
        .pattern = without_prefix(without_prefix(site, "mx_list:"), "[dane-insecure]")};
}

int host_iterator_next(struct host_iterator *hosts, char host[HOST_BYTES]) {
    enum { STEPS_MAX = 4096 }; /* the choices of a pattern multiply */

    while (hosts->pattern != NULL) {
        if (hosts->steps >= STEPS_MAX) {
            return TOO_MANY;
        }
        hosts->steps++;

        const int result = expand_host_pattern(hosts->pattern, &hosts->number, host);
        if (result == TOO_MANY) {
            return TOO_MANY;
        }

        if (hosts->number == 0) {
            const char *comma = strchr(hosts->pattern, ',');
            hosts->pattern = comma != NULL ? comma + 1 : NULL;
        }
        if (result == SLOTSHARE_OK && host[0] != '\0') { /* empty: all of its parts are omitted */
            return SLOTSHARE_OK;
        }
    }
    return NO_MORE_HOSTS;
}

bool host_iterator_is_used(const struct host_iterator *hosts) {
    return hosts->steps != 0;
}

void host_iterator_finish(struct host_iterator *hosts) {
    hosts->steps = 1;
    hosts->pattern = NULL;
}

bool host_is_in_list(const char *list, const char *host) {
    struct host_iterator hosts = host_iterator_begin(list);
    char other[HOST_BYTES];

    while (host_iterator_next(&hosts, other) == SLOTSHARE_OK) {
        if (strcasecmp(other, host) == 0) {
            return true;
        }
    }
    return false;
}
