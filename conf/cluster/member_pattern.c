/* SPDX-License-Identifier: MIT */
/*
 * Parse and match `member` lines with a `*`, which let any node with a matching name join the
 * cluster without an operator.
 */
#include <string.h>

#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/base/value.h"

/* Write a URL, with this text in place of each '*'. @return false: it is not valid */
static bool expand_url_wildcard(const char *pattern, const char *text, size_t length, char *out) {
    char url[CONF_URL_MAX + 1];
    size_t size = 0;
    for (const char *from = pattern; *from != '\0'; from++) {
        const size_t more = *from == '*' ? length : 1;
        if (size + more > CONF_URL_MAX) {
            return false;
        }
        memcpy(url + size, *from == '*' ? text : from, more);
        size += more;
    }
    url[size] = '\0';
    return value_parse_url(url, out) == NULL;
}

bool conf_node_may_auto_join(const struct conf_join *join, uint32_t joins, const char *name,
                             char *url) {
    const size_t length = strlen(name);
    char ignored[CONF_URL_MAX + 1];
    for (uint32_t i = 0; i < joins; i++) {
        const size_t before = strcspn(join[i].name, "*");
        const char *after = join[i].name + before + 1;
        const size_t fixed = before + strlen(after);
        if (length > fixed && strncmp(name, join[i].name, before) == 0 &&
            strcmp(name + length - strlen(after), after) == 0 &&
            expand_url_wildcard(join[i].url, name + before, length - fixed,
                                url != NULL ? url : ignored)) {
            return true;
        }
    }
    return false;
}

void parse_member_pattern(struct parse *parse, const char *name, const char *url) {
    struct conf *conf = parse->conf;
    struct conf_join join = {.line = parse->line};
    char example[CONF_URL_MAX + 1];
    if (name_normalize_binding(name, join.name, SLOTSHARE_BINDING_MAX) <= 0 ||
        strchr(strchr(join.name, '*') + 1, '*') != NULL) {
        parse_error(parse,
                    "member %s: write one \"*\" in the name of hosts that may join by themselves",
                    name);
    } else if (strlen(url) > CONF_URL_MAX || !expand_url_wildcard(url, "1", 1, example) ||
               !value_url_uses_tls(example)) {
        parse_error(parse,
                    "%s is not an address of hosts that may join by themselves: write "
                    "tls+tcp://HOST:PORT, with \"*\" for the part of the name that differs. They "
                    "need TLS, because a certificate proves their name",
                    url);
    } else if (conf->joins == CONF_JOINS_MAX) {
        parse_error(parse, "one member line with \"*\" too many: at most %d", CONF_JOINS_MAX);
    } else {
        memcpy(join.url, url, strlen(url) + 1);
        conf->join[conf->joins++] = join;
    }
}
