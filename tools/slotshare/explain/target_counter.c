/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: find the counter that the operand names.
 *
 * The operand can be the name of a counter, a part of such a name, or the name of a section of the
 * file or of a provider. Of the counters that it fits best, the most urgent one is chosen. A
 * snapshot of NULL means that the limits are from a file, and have no usage.
 */
#include "tools/slotshare/explain/target_counter.h"

#include <stdio.h>
#include <string.h>

#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/base/sender.h"
#include "conf/check/name_fit.h"

/* Return the urgency of a counter. Among counters with waiting mail, the longest wait counts
 * most. The divisor is the share plus 1, because a share can be 0. */
static int64_t counter_urgency(const struct slotshare_counter_stat *stat) {
    const int64_t of_waiters = stat->waiting > 0 ? URGENCY_REFUSED + stat->longest_wait_ms : 0;
    if (stat->share < 0) {
        return of_waiters;
    }
    return of_waiters + URGENCY_IDLE + (int64_t)stat->in_use * PER_MILLE / (stat->share + 1);
}

enum name_fit find_most_relevant_counter(const struct snapshot *snapshot,
                                         const struct typed_name *typed, struct target *out) {
    enum name_fit best = FIT_NONE;
    int64_t highest = URGENCY_NO_CANDIDATE;

    for (size_t i = 0; snapshot != NULL && i < snapshot->counters; i++) {
        const struct slotshare_counter_stat *stat = &snapshot->counter[i].stat;
        const enum name_fit fit = typed_name_fit(typed, /* mx_host = */ NULL, stat->name);
        if (fit > FIT_COVERED && (fit > best || (fit == best && counter_urgency(stat) > highest))) {
            best = fit;
            highest = counter_urgency(stat);
            memcpy(out->counter, stat->name, sizeof out->counter);
        }
    }
    return best;
}

/* Write a name that a section covers.
 * @param parts  the kinds of names to take from the section's lists, as bits of enum conf_part
 * @param name  the name in the section's header; "": take the first one from its lists */
static void write_example_name(const struct conf *conf, const struct conf_limit *limit,
                               unsigned parts, const char *name,
                               char out[SLOTSHARE_DOMAIN_MAX + 1]) {
    const char *example = name;
    for (uint32_t i = 0; *example == '\0' && i < limit->selectors; i++) {
        if ((conf->selector[limit->selector + i].part & parts) != 0) {
            example = conf->selector[limit->selector + i].name;
        }
    }

    /* "any" stands in for a missing name, and for the star of a pattern. */
    const size_t star_length = *example == '*' ? 1 : 0;
    const char *prefix = *example == '\0' || *example == '*' ? "any" : "";
    (void)snprintf(out, SLOTSHARE_DOMAIN_MAX + 1, "%s%.252s", prefix, example + star_length);
}

/* Find a counter of a section by explaining an example of its connections. A section can count each
 * address, domain or sender, so it has no single counter. */
static bool find_counter_of_example(const struct limits *limits, const struct conf *conf,
                                    const struct conf_limit *limit, struct target *out) {
    char name[PART_COUNT][SLOTSHARE_DOMAIN_MAX + 1], identity[SLOTSHARE_BINDING_MAX + 1];

    write_example_name(conf, limit, CONF_PART_BINDING | CONF_PART_PREFIX,
                       section_name(limit, PART_BINDING), name[PART_BINDING]);
    write_example_name(conf, limit, CONF_PART_DOMAIN, section_name(limit, PART_DOMAIN),
                       name[PART_DOMAIN]);
    write_example_name(conf, limit, CONF_PART_HOST, section_name(limit, PART_HOST),
                       name[PART_HOST]);
    write_example_name(conf, limit, CONF_PART_SENDER,
                       (limit->listed & CONF_PART_SENDER) != 0 ? "" : "any@any", name[PART_SENDER]);

    const struct slotshare_connection to = {identity, name[PART_DOMAIN], name[PART_HOST]};
    struct slotshare_explanation why;
    if (slotshare_with_sender(identity, name[PART_BINDING], name[PART_SENDER]) != SLOTSHARE_OK ||
        limits_explain(limits, &to, /* counter = */ "", &why) != SLOTSHARE_OK) {
        return false;
    }

    for (uint32_t i = 0; i < why.count; i++) {
        char header[CONF_SECTION_TEXT];
        if (strcmp(why.counter[i].section, section_format_header(limit, header)) == 0 &&
            name_find_limit_option(why.counter[i].option) == limit->option) {
            memcpy(out->counter, why.counter[i].counter, sizeof out->counter);
            return true;
        }
    }
    return false;
}

/* Set out->counter for a [limit] or a binding that the file has under this name, even
 * if it has counted nothing yet. If it has several limits, take the lowest.
 * @return false: there is none */
static bool find_section_without_counter(const struct limits *limits, const struct conf *conf,
                                         const char *name, struct target *out) {
    const struct conf_limit *lowest = NULL;
    for (size_t i = 0; i < conf->limits; i++) {
        const struct conf_limit *limit = &conf->limit[i];
        if (strcmp(limit->binding, name) != 0 || limit->limit < 0) {
            continue;
        }
        if (lowest == NULL || limit->limit < lowest->limit) {
            lowest = limit;
        }
    }
    return lowest != NULL && find_counter_of_example(limits, conf, lowest, out);
}

bool find_named_counter(const struct limits *limits, const struct snapshot *snapshot,
                        const struct typed_name *typed, struct target *out) {
    struct slotshare_explanation why;
    const enum name_fit fit = find_most_relevant_counter(snapshot, typed, out);
    const bool has_counter =
        fit >= FIT_PART || (fit != FIT_NONE && (typed->is_counter || *typed->section == '\0'));
    if (has_counter && limits_explain(limits, NULL, out->counter, &why) == SLOTSHARE_OK) {
        return true;
    }

    /* A counter that has a limit need not exist on this host, and a row lacks its suffix. */
    char counter[SLOTSHARE_COUNTER_MAX + 1];
    if (typed->is_counter && name_join_counter(&typed->counter, counter) &&
        limits_explain(limits, NULL, counter, &why) == SLOTSHARE_OK) {
        memcpy(out->counter, why.counter[0].counter, sizeof out->counter);
        return true;
    }

    const bool is_section =
        !typed->is_counter || !connection_has_any_name(&typed->counter.connection);
    if (is_section && *typed->section != '\0' &&
        find_section_without_counter(limits, typed->conf, typed->section, out)) {
        return true;
    }
    return has_counter; /* a former counter, which is still in out->counter */
}
