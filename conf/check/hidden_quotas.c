/* SPDX-License-Identifier: MIT */
/*
 * Of the scopes, only one counts a message for each option. So 2/s in a [domain] takes that mail
 * out of a daily quota in [global], although the operator wanted to slow it down.
 *
 * For each rate, this walks through the scopes of lower precedence, until one has all of its mail.
 * To replace a quota on purpose, write -1 in the scope, and the rate in a [limit]. An imported
 * rate is meant to replace it, because it did so in the other mail server.
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "conf/base/hash.h"
#include "conf/base/name.h"
#include "conf/check/hidden.h"

enum { LINES_SIZE = 3 * (SLOTSHARE_DOMAIN_MAX + 32) }; /* for the lines of the new [limit] */

/* For each scope and option, the quota with the longest window; NULL: there is none. */
struct longest {
    const struct conf_limit *quota[SLOTSHARE_SCOPE_GLOBAL + 1][CONF_OPTIONS];
};

static bool is_quota(const struct conf_limit *limit) {
    return limit->limit > 0 && limit->seconds > CONF_SECONDS_STORED && !conf_is_observe_only(limit);
}

/* Is the quota kept anyway, because it counts nothing else, and the rate admits no more? */
static bool rate_keeps_quota(const struct conf_limit *rate, const struct conf_limit *quota) {
    const bool has_other_mail = name_is_pattern(quota->name) && !quota->each;
    return !has_other_mail && rate->parts == quota->parts && !conf_is_observe_only(rate) &&
           rate_admits_within(rate, quota->seconds) <= quota->limit;
}

static bool rate_lifts_quota(const struct conf_limit *rate, const struct conf_limit *quota) {
    if (quota == NULL || !is_quota(quota) || quota->seconds <= rate->seconds) {
        return false;
    }

    const bool applies_besides = *rate->binding != '\0' && conf_counts_per_address(quota);
    return !applies_besides && !rate_keeps_quota(rate, quota);
}

/* Find the section of a scope that has the rate's names, or the closest pattern for them. A host is
 * taken to get the mail of the domains above it. Only the DNS knows of other domains. */
static const struct conf_limit *find_section_for(const struct conf *conf,
                                                 const struct conf_limit *rate,
                                                 enum slotshare_scope scope, unsigned parts) {
    const bool is_domain_of_host =
        (parts & CONF_PART_DOMAIN) != 0 && rate->scope <= SLOTSHARE_SCOPE_HOST;
    struct conf_limit like = {.scope = scope, .option = rate->option};

    (void)stpcpy(like.binding, (parts & CONF_PART_BINDING) != 0 ? rate->binding : "");
    (void)stpcpy(like.name, (parts & CONF_PART_RECEIVER) != 0 ? rate->name : "");
    do {
        const struct conf_limit *found = section_find(conf, conf->limits, &like);
        if (found == NULL && is_domain_of_host && name_is_pattern(like.name)) {
            struct conf_limit domain = like;
            (void)stpcpy(domain.name, like.name + strlen("*."));
            found = section_find(conf, conf->limits, &domain);
        }
        if (found != NULL && found != rate) {
            return found;
        }
    } while (name_widen_to_parent_wildcard(like.name));
    return NULL;
}

/* @return NULL: the rate lifts no quota */
static const struct conf_limit *find_lifted_quota(const struct conf *conf,
                                                  const struct longest *longest,
                                                  const struct conf_limit *rate) {
    for (enum slotshare_scope scope = rate->scope; scope <= SLOTSHARE_SCOPE_GLOBAL; scope++) {
        const unsigned parts =
            scope != SLOTSHARE_SCOPE_GLOBAL ? section_default_count_per(scope) : 0;

        /* A rate for any binding has some mail of each [binding], and so on. */
        const bool has_part_of_each = (parts == CONF_PART_BINDING && *rate->binding == '\0') ||
                                      (parts == CONF_PART_DOMAIN && *rate->name == '\0');
        const struct conf_limit *found = has_part_of_each
                                             ? longest->quota[scope][rate->option]
                                             : find_section_for(conf, rate, scope, parts);
        if (rate_lifts_quota(rate, found)) {
            return found;
        }
        if (found != NULL && !has_part_of_each) {
            return NULL; /* that section would take this mail from all further ones */
        }
    }
    return NULL;
}

/* ---- the [limit] that fixes it ---- */

/* Name it after the section and the unit. If that is too long or taken, end it with a hash. */
static void name_new_limit(const struct parse *parse, const struct conf_limit *rate,
                           char out[LIMIT_NAME_RECIPIENTS_MAX + 1]) {
    enum { KEPT = LIMIT_NAME_RECIPIENTS_MAX - (sizeof "-01234567" - 1) };
    char name[LINES_SIZE];
    const bool is_pattern = name_is_pattern(rate->name);

    const int length =
        snprintf(name, sizeof name, "%s%s%s%s-%s", rate->binding,
                 *rate->binding != '\0' && *rate->name != '\0' ? "-" : "", is_pattern ? "any" : "",
                 rate->name + (is_pattern ? 1 : 0), name_option[rate->option].suffix + strlen(","));
    if (length <= LIMIT_NAME_RECIPIENTS_MAX &&
        stanza_find(parse, SLOTSHARE_SCOPE_LIMIT, name) == NULL) {
        (void)stpcpy(out, name);
        return;
    }
    (void)snprintf(out, LIMIT_NAME_RECIPIENTS_MAX + 1, "%.*s-%08" PRIx32, KEPT, name,
                   (uint32_t)hash_name(name, (size_t)length));
}

static char *append_line(char *end, const char *option, const char *value) {
    if (*value == '\0') {
        return end;
    }
    return end + sprintf(end, " \"%s = %s\"", option, value);
}

/* Write the lines with which a [limit] counts as the scope does, each after a space. */
static void format_lines(const struct conf_limit *rate, char out[LINES_SIZE]) {
    const struct slotshare_connection names = conf_limit_names(rate);
    unsigned count_per = rate->parts & ~(unsigned)section_default_count_per(rate->scope);
    char words[sizeof " address binding domain host"];

    if (rate->each) {
        count_per |= rate->parts & CONF_PART_RECEIVER;
    }
    (void)snprintf(words, sizeof words, "%s%s%s%s",
                   (count_per & CONF_PART_ADDRESS) != 0 ? " address" : "",
                   (count_per & CONF_PART_BINDING) != 0 ? " binding" : "",
                   (count_per & CONF_PART_DOMAIN) != 0 ? " domain" : "",
                   (count_per & CONF_PART_HOST) != 0 ? " host" : "");

    char *end = append_line(out, "bindings", names.binding);
    end = append_line(end, "domains", names.domain);
    end = append_line(end, "hosts", names.host);
    (void)append_line(end, "count_per", count_per != 0 ? words + 1 : "");
}

static const struct stanza *find_stanza_of(const struct parse *parse,
                                           const struct conf_limit *rate) {
    struct conf_limit header = *rate;
    header.option = CONF_OPEN; /* as in each stanza */
    return bsearch(&header, parse->stanza, parse->stanzas, sizeof *parse->stanza, section_compare);
}

static void warn(struct parse *parse, const struct conf_limit *rate,
                 const struct conf_limit *quota) {
    char header[CONF_SECTION_TEXT];
    char name[LIMIT_NAME_RECIPIENTS_MAX + 1];
    char lines[LINES_SIZE] = "";

    const struct stanza *stanza = find_stanza_of(parse, rate);
    if (stanza == NULL) {
        return;
    }

    name_new_limit(parse, rate, name);
    format_lines(rate, lines);
    errors_add(&parse->warnings, rate->line,
               "this rate replaces the quota of %s (%s), which then does not count this mail: to "
               "apply both, move the rate to a new [limit \"%s\"] with%s%s",
               section_format_header(quota, header),
               errors_format_location(&parse->errors, quota->line, rate->line).text, name, lines,
               stanza->set == 1u << rate->option ? ", and remove this section" : "");
}

void warn_of_replaced_quotas(struct parse *parse) {
    const struct conf *conf = parse->conf;
    struct longest longest = {0};
    size_t scopes = 0; /* they sort before the [limit] sections */

    for (; scopes < conf->limits && conf->limit[scopes].scope != SLOTSHARE_SCOPE_LIMIT; scopes++) {
        const struct conf_limit *limit = &conf->limit[scopes];
        const struct conf_limit **quota = &longest.quota[limit->scope][limit->option];
        if (is_quota(limit) && (*quota == NULL || limit->seconds > (*quota)->seconds)) {
            *quota = limit;
        }
    }

    for (size_t i = 0; i < scopes && !parse->warnings.cut; i++) {
        const struct conf_limit *rate = &conf->limit[i];
        if (!conf_is_rate_limit(rate->option) || rate->limit <= 0) {
            continue;
        }

        const struct conf_limit *quota = find_lifted_quota(conf, &longest, rate);
        if (quota != NULL) {
            warn(parse, rate, quota);
        }
    }
}
