/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: name a limit that does not apply to the receiver, although it was probably
 * meant to. These mistakes in a configuration are recognised:
 *
 *   - the limit has the pattern "*.example.com", which does not match example.com itself
 *   - it lists the recipients' domain as an MX host
 *   - it lists an MX host as a domain
 *
 * Only the first such limit is named, and none from the list of providers. A `part` is
 * PART_DOMAIN or PART_HOST, and says which of a section's names is compared.
 */
#include <string.h>

#include "conf/base/parser.h"
#include "tools/slotshare/explain/explain.h"

/* Return whether a limit lists this name. A section that matches NULL has no names for this
 * part: it covers every name, but lists none. */
static bool lists_name(const struct conf *conf, const struct conf_limit *limit, int part,
                       const char *name) {
    return *name != '\0' && !section_matches_name(conf, limit, part, NULL) &&
           section_matches_name(conf, limit, part, name);
}

/* Return whether a limit has "*.NAME", but not NAME. */
static bool lists_only_subdomains(const struct conf *conf, const struct conf_limit *limit, int part,
                                  const char *name) {
    char pattern[SLOTSHARE_DOMAIN_MAX + sizeof "*."];
    (void)snprintf(pattern, sizeof pattern, "*.%s", name);
    return *name != '\0' && lists_name(conf, limit, part, pattern) &&
           !lists_name(conf, limit, part, name);
}

/* Return whether a limit lists `host`, or any other MX host of the target, for this part. */
static bool lists_an_mx_host(const struct findings *facts, const struct conf_limit *limit, int part,
                             const char *host) {
    for (size_t i = 0; i < facts->target.mx.count; i++) {
        if (lists_name(facts->conf, limit, part, facts->target.mx.host[i].name)) {
            return true;
        }
    }
    return lists_name(facts->conf, limit, part, host);
}

/* Return what is wrong with a limit that has the receiver's name in the wrong place. NULL: the
 * limit applies, or is about other mail. */
static const char *find_mistake(const struct findings *facts, const struct conf_limit *limit,
                                const char *domain, const char *host) {
    const struct conf *conf = facts->conf;
    if ((limit->listed & (CONF_PART_NOT_DOMAIN | CONF_PART_NOT_HOST)) != 0) {
        return NULL; /* it leaves names out on purpose */
    }

    if (*host != '\0' && !lists_an_mx_host(facts, limit, PART_HOST, host)) {
        if (lists_only_subdomains(conf, limit, PART_HOST, host)) {
            return "its pattern matches only names below this MX host";
        }
        if (lists_name(conf, limit, PART_HOST, domain) ||
            lists_only_subdomains(conf, limit, PART_HOST, domain)) {
            return "it has this domain as an MX host, but a domain belongs under 'domains' or in "
                   "[domain]";
        }
    }

    if (*domain != '\0' && !lists_name(conf, limit, PART_DOMAIN, domain)) {
        if (lists_only_subdomains(conf, limit, PART_DOMAIN, domain)) {
            return "its pattern matches only subdomains of this domain";
        }
        if (lists_an_mx_host(facts, limit, PART_DOMAIN, host)) {
            return "it has the MX host as a domain, but an MX host belongs under 'hosts' or in "
                   "[host]";
        }
    }
    return NULL;
}

void explain_write_near_miss(FILE *line, const struct findings *facts) {
    char domain[SLOTSHARE_DOMAIN_MAX + 1] = "";
    char host[SLOTSHARE_DOMAIN_MAX + 1] = "";

    if (facts->conf == NULL || explain_asks_about_counter(facts)) {
        return;
    }
    if (name_normalize_domain(facts->connection.domain, domain, SLOTSHARE_DOMAIN_MAX) < 0 ||
        name_normalize_domain(facts->connection.host, host, SLOTSHARE_DOMAIN_MAX) < 0) {
        return;
    }

    for (size_t i = 0; i < facts->conf->limits; i++) {
        const struct conf_limit *limit = &facts->conf->limit[i];
        const char *mistake = find_mistake(facts, limit, domain, host);
        if (mistake != NULL && !conf_line_is_in_provider_list(facts->conf, limit->line)) {
            char header[CONF_SECTION_TEXT];
            fprintf(line, "\n%s does NOT apply: %s", section_format_header(limit, header), mistake);
            return;
        }
    }
}
