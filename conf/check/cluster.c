/* SPDX-License-Identifier: MIT */
/*
 * Check [node] and [cluster] after the whole file is read: find lines that are valid alone but
 * contradict each other, such as two members with the same address.
 *
 * This also completes the configuration with what depends on several lines: it sorts the members,
 * finds this node among them, and sets the defaults of reserve and counters_max.
 *
 * A line number of 0, as in conf->line, means that the file does not have the option.
 */
#include <stdlib.h>
#include <string.h>

#include "conf/base/array.h"
#include "conf/base/parser.h"
#include "conf/base/value.h"
#include "conf/cluster/base_share.h"
#include "conf/cluster/member_url.h"

/* Compare a member with one that is before it in the file. */
static void check_members_do_not_conflict(struct parse *parse, const struct conf_member *earlier,
                                          const struct conf_member *member) {
    const struct errors_location location =
        errors_format_location(&parse->errors, earlier->line, member->line);

    if (strcmp(earlier->name, member->name) == 0) {
        errors_add(&parse->errors, member->line,
                   "member \"%s\" is listed twice, first in %s: names must differ", member->name,
                   location.text);
    } else if (name_hash_text(earlier->name) == name_hash_text(member->name)) {
        errors_add(&parse->errors, member->line,
                   "members \"%s\" and \"%s\" (%s) have the same hash: rename one", member->name,
                   earlier->name, location.text);
    }

    const bool have_urls = *earlier->url != '\0' && *member->url != '\0';
    if (have_urls && strcmp(value_url_address(earlier->url), value_url_address(member->url)) == 0) {
        errors_add(
            &parse->errors, member->line,
            "member \"%s\" has the same address as \"%s\" (%s): %s; each member needs its own",
            member->name, earlier->name, location.text, value_url_address(member->url));
    }
}

/* Set conf.self. A file must list this node, or a pattern with which it may join. */
static void find_self_among_members(struct parse *parse) {
    struct conf *conf = parse->conf;
    if (conf->node[0] == '\0') {
        return; /* already reported */
    }

    const struct conf_member *self = conf_member_find(conf, conf->node);
    conf->self = self != NULL ? (uint32_t)(self - conf->member) : CONF_SELF_NONE;
    if (self != NULL || parse->source != SOURCE_FILE) {
        return;
    }
    if (conf_node_may_auto_join(conf->join, conf->joins, conf->node, NULL)) {
        return;
    }

    const bool has_name_option = conf->line.name != 0;
    const uint32_t line = has_name_option ? conf->line.name : parse->once[SECTION_CLUSTER];
    const char *origin = has_name_option ? "" : " (from the host's name)";
    errors_add(
        &parse->errors, line,
        "this host, \"%s\"%s, is not in the member list: add \"member %s = tls+tcp://HOST:PORT\""
        " to [cluster], or set the right name in [node]",
        conf->node, origin, conf->node);
}

/* Refuse an address without TLS unless the file allows it, because others on the network could
 * read and forge messages. Committed configurations, for which parse->as_node is set, are not
 * checked, because they may be older than this rule. */
static void check_url_without_tls(struct parse *parse, const char *url, uint32_t line) {
    if (*url == '\0' || parse->as_node != NULL) {
        return;
    }

    if (!parse->conf->plain) {
        errors_add(&parse->errors, line,
                   "%s does not use TLS: write tls+%s, and certificate, key and ca in [cluster] "
                   "(slotshare pki creates them); or \"tls = off\" in [cluster] to run without TLS",
                   url, url);
    } else if (!parse->conf->insecure && address_kind(url) != ADDRESS_LOOPBACK) {
        errors_add(&parse->errors, line,
                   "%s without TLS is open to everyone who can reach it, because it is not a "
                   "loopback address: write tls+%s and remove \"tls = off\"; or write \"insecure = "
                   "yes\" in [cluster] if no one else uses that network",
                   url, url);
    }
}

/* Check a URL without TLS, or note the line of one with TLS.
 * @param first_tls_line  the lowest such line so far; 0: none */
static void check_url(struct parse *parse, const char *url, uint32_t line,
                      uint32_t *first_tls_line) {
    if (!value_url_uses_tls(url)) {
        check_url_without_tls(parse, url, line);
    } else if (*first_tls_line == 0 || line < *first_tls_line) {
        *first_tls_line = line;
    }
}

/* Report the options for TLS that are missing.
 * @param tls_line  the first line with an address that uses TLS */
static void check_tls_files(struct parse *parse, const struct conf *conf, uint32_t tls_line) {
    const char *missing_certificate = *conf->certificate != '\0' ? "" : " certificate";
    const char *missing_key = *conf->key != '\0' ? "" : " key";
    const char *missing_ca = *conf->ca != '\0' ? "" : " ca";

    if (*missing_certificate != '\0' || *missing_key != '\0' || *missing_ca != '\0') {
        errors_add(&parse->errors, tls_line,
                   "tls+tcp needs files that are missing in [cluster]:%s%s%s", missing_certificate,
                   missing_key, missing_ca);
    }
}

static void check_urls(struct parse *parse) {
    const struct conf *conf = parse->conf;
    uint32_t first_tls_line = 0;

    check_url(parse, conf->listen, conf->line.listen, &first_tls_line);
    for (uint32_t i = 0; i < conf->members; i++) {
        check_url(parse, conf->member[i].url, conf->member[i].line, &first_tls_line);
    }

    if (conf->insecure && !conf->plain) {
        errors_add(&parse->errors, conf->line.insecure,
                   "insecure = yes only has a meaning with \"tls = off\": remove it, or add that");
    }
    if (first_tls_line != 0) {
        check_tls_files(parse, conf, first_tls_line);
    }
}

/* The default of `reserve` depends on the number of members. */
static void set_default_reserve(struct conf *conf) {
    if (conf->line.reserve == 0) {
        const struct defaults *defaults = defaults_of_version(conf->defaults);
        conf->reserve_percent = conf->members == 2 ? defaults->reserve_of_two : defaults->reserve;
    }
}

/* Check and sort the members, and set the fields that depend on them. */
static void check_and_sort_members(struct parse *parse) {
    struct conf *conf = parse->conf;

    uint32_t members_with_slots = 0;
    for (uint32_t i = 0; i < conf->members; i++) {
        if (!conf->member[i].witness) {
            members_with_slots++;
        }
        for (uint32_t j = 0; j < i; j++) {
            check_members_do_not_conflict(parse, &conf->member[j], &conf->member[i]);
        }
    }
    qsort(conf->member, conf->members, sizeof *conf->member, array_compare_names);

    if (members_with_slots == 0) {
        errors_add(
            &parse->errors, parse->once[SECTION_CLUSTER],
            "[cluster] has no member that holds slots: add \"member NAME = tls+tcp://HOST:PORT\""
            " lines, one for each host");
    } else {
        find_self_among_members(parse);
    }

    set_default_reserve(conf);
}

/* The counter table grows from counters to counters_max, by default to 16 times its size. */
static void check_or_default_counters_max(struct parse *parse) {
    enum { GROWTH = 16 };
    struct conf *conf = parse->conf;

    if (conf->line.counters_max == 0) {
        const bool can_grow_fully = conf->counters < CONF_COUNTERS_MAX / GROWTH;
        conf->counters_max = can_grow_fully ? GROWTH * conf->counters : CONF_COUNTERS_MAX;
    } else if (conf->counters_max != 0 && conf->counters_max < conf->counters) {
        errors_add(&parse->errors, conf->line.counters_max,
                   "counters_max (%u) is below counters (%u): the table starts with the size "
                   "counters and grows to counters_max",
                   conf->counters_max, conf->counters);
    }
}

void check_cluster(struct parse *parse) {
    check_or_default_counters_max(parse);
    if (parse->conf->clustered) {
        check_and_sort_members(parse);
        check_urls(parse);
    }
}
