/* SPDX-License-Identifier: MIT */
/*
 * Parse and match `member` lines with a `*`, which let any node with a matching name join the
 * cluster without an operator:
 *
 *     member mta-* = tls+tcp://mta-*.example.net:7946
 *
 * The name has exactly one `*`. The text that it matches replaces each `*` in the URL.
 */
#include <string.h>

#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/base/value.h"

/* Write a URL, with the `length` bytes of `text` in place of each '*' of the pattern.
 * @param out  CONF_URL_MAX + 1 bytes
 * @return false: the result is too long, or no valid URL */
static bool expand_url_wildcard(const char *pattern, const char *text, size_t length, char *out) {
    char url[CONF_URL_MAX + 1];
    size_t used = 0;

    for (const char *next = pattern; *next != '\0'; next++) {
        const bool is_star = *next == '*';
        const char *piece = is_star ? text : next;
        const size_t piece_length = is_star ? length : 1;
        if (used + piece_length > CONF_URL_MAX) {
            return false;
        }
        memcpy(url + used, piece, piece_length);
        used += piece_length;
    }

    url[used] = '\0';
    return value_parse_url(url, out) == NULL;
}

bool conf_node_may_auto_join(const struct conf_join *join, uint32_t joins, const char *name,
                             char *url) {
    const size_t length = strlen(name);
    char unused[CONF_URL_MAX + 1];
    char *out = url != NULL ? url : unused;

    for (uint32_t i = 0; i < joins; i++) {
        /* The pattern is PREFIX*SUFFIX, and its '*' must match at least one byte. */
        const char *pattern = join[i].name;
        const size_t prefix_length = strcspn(pattern, "*");
        const char *suffix = pattern + prefix_length + 1;
        const size_t fixed_length = prefix_length + strlen(suffix);
        if (length <= fixed_length || strncmp(name, pattern, prefix_length) != 0) {
            continue;
        }
        if (strcmp(name + length - strlen(suffix), suffix) != 0) {
            continue;
        }

        const char *matched = name + prefix_length;
        if (expand_url_wildcard(join[i].url, matched, length - fixed_length, out)) {
            return true;
        }
    }
    return false;
}

/* The name must have at least one '*'. */
static bool has_second_star(const char *name) {
    const char *star = strchr(name, '*');
    return strchr(star + 1, '*') != NULL;
}

void parse_member_pattern(struct parse *parse, const char *name, const char *url) {
    struct conf *conf = parse->conf;
    struct conf_join join = {.line = parse->line};
    char example[CONF_URL_MAX + 1];

    if (name_normalize_binding(name, join.name, SLOTSHARE_BINDING_MAX) <= 0 ||
        has_second_star(join.name)) {
        parse_error(parse,
                    "member %s: write one \"*\" in the name of hosts that may join by themselves",
                    name);
        return;
    }

    /* Check the URL that a node would get if the '*' matched "1". */
    const bool is_valid_url =
        strlen(url) <= CONF_URL_MAX && expand_url_wildcard(url, "1", strlen("1"), example);
    if (!is_valid_url || !value_url_uses_tls(example)) {
        parse_error(parse,
                    "%s is not an address of hosts that may join by themselves: write "
                    "tls+tcp://HOST:PORT, with \"*\" for the part of the name that differs. They "
                    "need TLS, because a certificate proves their name",
                    url);
        return;
    }

    if (conf->joins == CONF_JOINS_MAX) {
        parse_error(parse, "one member line with \"*\" too many: at most %d", CONF_JOINS_MAX);
        return;
    }
    memcpy(join.url, url, strlen(url) + 1);
    conf->join[conf->joins++] = join;
}
