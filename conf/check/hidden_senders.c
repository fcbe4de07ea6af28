/* SPDX-License-Identifier: MIT */
/*
 * Every [limit] that matches applies. So a sender's *own* limit, which lists it, cannot be reached
 * if a *general* one, such as that for each sender, admits less. The operator has forgotten the
 * exception.
 *
 * Each listed name is looked up once in the rule set, which finds the general limits. The windows
 * of the two can differ: 200/h hides 10000/day, and 500/day hides 1000/h. A total of all mail is no
 * mistake, because it is meant to include every sender.
 */
#include <stdlib.h>

#include "conf/base/array.h"
#include "conf/base/local_user.h"
#include "conf/base/name.h"
#include "conf/base/value.h"
#include "conf/check/examples.h"
#include "conf/check/hidden.h"
#include "conf/check/senders.h"

enum { LINE_SIZE = 180 }; /* for the names in one line of the file */

/* A name of the own limit that a general one counts, too. */
struct overlap {
    const struct conf_limit *general;
    const struct conf_selector *name;
    bool is_listed; /* the general limit lists that very name, so it cannot except it */
};

struct overlaps {
    struct overlap *overlap;
    size_t count, capacity;
};

static bool is_written_sender(const struct conf_selector *selector) {
    return selector->part == CONF_PART_SENDER && !selector->is_alias;
}

/* ---- the general limits of a name ---- */

/* Return a sender that a listed name stands for, as a mail server would pass it. */
static struct example example_of_sender(const char *listed) {
    char number[SLOTSHARE_SENDER_MAX + 1];
    const char *resolved = sender_resolve_user(listed, number);
    struct example example = example_of_name(resolved != NULL ? resolved : listed);

    local_user_add_name(example.text);
    return example;
}

/* Does each event of `own` count against `general`? A message has at least one recipient. */
static bool counts_events_of(const struct conf_limit *general, const struct conf_limit *own) {
    return conf_counts_recipients(general->option) || !conf_counts_recipients(own->option);
}

static bool can_hide(const struct conf_limit *general, const struct conf_limit *own) {
    const unsigned other_parts = general->parts & ~(unsigned)CONF_PART_SENDERS;

    if (!conf_is_by_sender(general) || general->limit <= 0 || conf_is_observe_only(general)) {
        return false;
    }
    return strcmp(general->binding, own->binding) != 0 && counts_events_of(general, own) &&
           (other_parts & ~(unsigned)own->parts) == 0;
}

static bool lists_very_name(const struct conf *conf, const struct conf_limit *general,
                            const struct conf_selector *name) {
    if ((general->listed & CONF_PART_SENDER) == 0) {
        return false;
    }
    return sender_is_local_user(name->name) || /* no pattern matches a local user */
           array_search(name, &conf->selector[general->selector], general->selectors, sizeof *name,
                        section_compare_selectors) != NULL;
}

static void find_overlaps(struct parse *parse, const struct ruleset *rules,
                          const struct conf_limit *own, struct overlaps *out) {
    const struct conf *conf = parse->conf;
    const struct example binding = example_of_name(section_first_name(conf, own, PART_BINDING));
    const struct example domain = example_of_name(section_first_name(conf, own, PART_DOMAIN));
    const struct example host = example_of_name(section_first_name(conf, own, PART_HOST));

    for (uint32_t i = 0; i < own->selectors; i++) {
        const struct conf_selector *name = &conf->selector[own->selector + i];
        char identity[2 * sizeof(struct example)];
        struct ruleset_matches found;
        if (!is_written_sender(name)) {
            continue;
        }

        (void)snprintf(identity, sizeof identity, "%s,%s", binding.text,
                       example_of_sender(name->name).text);
        const struct slotshare_connection connection = {identity, domain.text, host.text};
        if (ruleset_resolve(rules, &connection, /* message = */ true, &found) != SLOTSHARE_OK) {
            continue;
        }

        for (uint32_t k = 0; k < found.count; k++) {
            const struct conf_limit *general = &conf->limit[found.match[k].rule - 1];
            struct overlap *added = can_hide(general, own)
                                        ? parse_grow_array(parse, &out->overlap, &out->count,
                                                           &out->capacity, sizeof *added)
                                        : NULL;
            if (added != NULL) {
                *added = (struct overlap){general, name, lists_very_name(conf, general, name)};
            }
        }
    }
}

/* ---- one general limit ---- */

/* Does `general` have all bindings, domains and hosts that `own` lists? */
static bool has_other_names_of(const struct conf *conf, const struct conf_limit *general,
                               const struct conf_limit *own) {
    for (uint32_t i = 0; i < own->selectors; i++) {
        const struct conf_selector *selector = &conf->selector[own->selector + i];
        for (int part = 0; part < PART_SENDER; part++) {
            if ((selector->part & section_listed[part].names) != 0 &&
                !section_matches_name(conf, general, part, selector->name)) {
                return false;
            }
        }
    }
    return true;
}

static size_t count_written_senders(const struct conf *conf, const struct conf_limit *own) {
    size_t count = 0;
    for (uint32_t i = 0; i < own->selectors; i++) {
        if (is_written_sender(&conf->selector[own->selector + i])) {
            count++;
        }
    }
    return count;
}

/* Is all mail of a listed name in one counter, at most, for each counter of `own`? */
static bool has_one_counter_for(const struct conf_limit *general, const struct conf_limit *own,
                                const char *name) {
    const unsigned general_counts = general->parts & CONF_PART_SENDERS;
    const unsigned own_counts = own->parts & CONF_PART_SENDERS;

    if (*name != '*' || general_counts == 0 || own_counts == CONF_PART_SENDER) {
        return true;
    }
    return general_counts != CONF_PART_SENDER && (own_counts != 0 || name[1] == '@');
}

/* Return whether these names of `own`, which have one general limit, cannot reach `own`. */
static bool is_hidden(const struct conf *conf, const struct conf_limit *own,
                      const struct overlap *overlap, size_t count, bool has_all_names) {
    const struct conf_limit *general = overlap->general;
    if (!has_other_names_of(conf, general, own)) {
        return false;
    }
    if (own->limit < 0) {
        return true;
    }

    /* Senders who share a count can fill it together. */
    const bool is_shared = (own->parts & CONF_PART_SENDERS) != CONF_PART_SENDER;
    if (is_shared && !has_all_names) {
        return false;
    }
    for (size_t i = 0; i < count; i++) {
        if (!has_one_counter_for(general, own, overlap[i].name->name)) {
            return false;
        }
    }

    int64_t counters = is_shared && conf_counts_per_sender(general) ? (int64_t)count : 1;
    if (conf->clustered && conf_is_per_node(general->option) && !conf_is_per_node(own->option)) {
        counters *= conf->members;
    }
    const int64_t of_one = rate_admits_within(general, own->seconds);
    return of_one < own->limit && of_one * counters < own->limit;
}

/* ---- the warning ---- */

/* An exception takes all mail of a sender out of the general limit, not only that of `own`. */
static bool lists_more_than_senders(const struct conf *conf, const struct conf_limit *own) {
    for (uint32_t i = 0; i < own->selectors; i++) {
        const unsigned part = conf->selector[own->selector + i].part;
        if (part != CONF_PART_SENDER && part != CONF_PART_NOT_SENDER) {
            return true;
        }
    }
    return false;
}

static void warn(struct parse *parse, const struct conf_limit *own, const struct overlap *overlap,
                 const char *names) {
    const struct conf_limit *general = overlap->general;
    char header[CONF_SECTION_TEXT];
    char subject[sizeof "these 1000000000"] = "\"unlimited\"";

    if (own->limit >= 0) {
        (void)snprintf(subject, sizeof subject, "these %d", (int)own->limit);
    }
    errors_add(
        &parse->warnings, own->line,
        "%s cannot be reached, because %s (%s) allows only %d %s per %s: so that it no "
        "longer counts any of that mail, %s%s%s%s",
        subject, section_format_header(general, header),
        errors_format_location(&parse->errors, general->line, own->line).text, (int)general->limit,
        name_option[general->option].unit, value_format_window(general->seconds).text,
        overlap->is_listed ? "remove \"" : "add \"senders = ", names,
        overlap->is_listed ? "\" from its senders, or the section if it has no others" : "\" there",
        lists_more_than_senders(parse->conf, own)
            ? ". That also exempts the other mail of these senders, so give it a [limit], too"
            : "");
}

/* Write one warning for each line of names that the general limit must except or drop.
 *
 * A general limit that lists only some of the names is the special case, and so meant to be lower.
 */
static void warn_of_names(struct parse *parse, const struct conf_limit *own,
                          const struct overlap *overlap, size_t count, bool has_all_names) {
    char names[LINE_SIZE] = "";
    size_t length = 0;

    for (size_t i = 0; i < count; i++) {
        if (!has_all_names && overlap[i].is_listed) {
            continue;
        }
        length +=
            (size_t)snprintf(names + length, sizeof names - length, "%s%s%s", length > 0 ? " " : "",
                             overlap[i].is_listed ? "" : "!", overlap[i].name->name);

        const bool continues =
            i + 1 < count && overlap[i + 1].is_listed == overlap[i].is_listed &&
            length + strlen(overlap[i + 1].name->name) + sizeof " !" <= sizeof names;
        if (!continues) {
            warn(parse, own, &overlap[i], names);
            length = 0;
        }
    }
}

static int compare_overlaps(const void *left, const void *right) {
    const struct overlap *a = left;
    const struct overlap *b = right;
    if (a->general != b->general) {
        return a->general < b->general ? -1 : 1;
    }
    if (a->is_listed != b->is_listed) {
        return a->is_listed ? 1 : -1;
    }
    return (a->name > b->name) - (a->name < b->name);
}

static void check_own_limit(struct parse *parse, const struct conf_limit *own,
                            struct overlaps *found) {
    const size_t names = count_written_senders(parse->conf, own);

    array_sort(found->overlap, found->count, sizeof *found->overlap, compare_overlaps);
    for (size_t start = 0, end = 0; start < found->count; start = end) {
        const struct overlap *first = &found->overlap[start];
        while (end < found->count && found->overlap[end].general == first->general) {
            end++;
        }

        const size_t count = end - start;
        if (is_hidden(parse->conf, own, first, count, count == names)) {
            warn_of_names(parse, own, first, count, count == names);
        }
    }
}

void warn_of_hidden_sender_limits(struct parse *parse, const struct ruleset *rules) {
    struct overlaps found = {.count = 0};

    for (size_t i = 0; i < parse->conf->limits && !parse->warnings.cut; i++) {
        const struct conf_limit *own = &parse->conf->limit[i];
        if ((own->listed & CONF_PART_SENDER) != 0 && own->limit != 0) {
            found.count = 0;
            find_overlaps(parse, rules, own, &found);
            check_own_limit(parse, own, &found);
        }
    }
    free(found.overlap);
}
