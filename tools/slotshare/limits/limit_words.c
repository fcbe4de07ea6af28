/* SPDX-License-Identifier: MIT */
/*
 * Describe limits in English, so that the author of a file sees whether they are what was meant:
 *   [limit "google"]: at most 5 connections at once in the whole cluster, to the domains gmail.com
 *
 * The clauses are, in this order: the header, the value, where it is counted, what has a counter
 * of its own, the names that the limit lists, and its warm-up, hours and enforcement.
 */
#include "tools/slotshare/limits/limit_words.h"

#include <stdlib.h>

#include "base/macros.h"
#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/base/value.h"
#include "tools/slotshare/base/commands.h"

enum {
    NAMES_SHOWN = 4, /* of each list; further names are only counted */
    WRAP_INDENT = 4, /* of the continuation of a long line */
};

/* Write "at most 5 connections at once". */
static void write_limit_value_in_words(FILE *out, const struct conf_limit *limit, int32_t value) {
    const bool is_rate = conf_is_rate_limit(limit->option);
    const char *unit = is_rate ? name_option[limit->option].unit : "connections";
    if (value < 0) {
        const bool is_exception =
            limit->scope != SLOTSHARE_SCOPE_GLOBAL && limit->scope != SLOTSHARE_SCOPE_LIMIT;
        fprintf(out, "%s for %s%s", is_exception ? "exempt from the general limit" : "no limit",
                is_rate ? "the rate of " : "", unit);
        return;
    }
    if (value == 0) {
        fputs("no connections, so mail waits", out);
        return;
    }

    const int dropped_letters = value == 1 ? 1 : 0; /* the "s" of the plural */
    fprintf(out, "at most %d %.*s", (int)value, (int)strlen(unit) - dropped_letters, unit);

    if (is_rate) {
        fprintf(out, " per %s", value_format_window(limit->seconds).text);
    } else {
        fputs(" at once", out);
    }
}

/* Write what has a counter of its own, such as ", for each sender and domain". Leave out the
 * parts that the header of the section implies. */
static void write_count_per_in_words(FILE *out, const struct conf_limit *limit) {
    /* The index is the number of the part's bit in enum conf_part. */
    static const char *const part_names[] = {
        [PART_BINDING] = "binding", [PART_DOMAIN] = "domain", [PART_HOST] = "MX host"};
    _Static_assert(CONF_PART_BINDING == 1 << PART_BINDING && CONF_PART_DOMAIN == 1 << PART_DOMAIN &&
                       CONF_PART_HOST == 1 << PART_HOST,
                   "part_names is indexed by bit");

    unsigned parts_in_header = section_default_count_per(limit->scope);
    if (limit->scope == SLOTSHARE_SCOPE_GLOBAL || limit->each) {
        parts_in_header &= ~(unsigned)CONF_PART_RECEIVER;
    }

    const char *prefix = ", for each";
    if (conf_counts_per_sender(limit)) {
        const bool is_per_domain = (limit->parts & CONF_PART_SENDER_DOMAIN) != 0;
        fprintf(out, "%s %s", prefix, is_per_domain ? "domain of senders" : "sender");
        prefix = " and";
    }
    if (conf_counts_per_address(limit)) {
        fprintf(out, "%s source address", prefix);
        prefix = " and";
    }
    for (unsigned i = 0; i < ARRAY_SIZE(part_names); i++) {
        const unsigned other_parts = limit->parts & ~parts_in_header;
        if ((other_parts & (1u << i)) != 0) {
            fprintf(out, "%s %s", prefix, part_names[i]);
            prefix = " and";
        }
    }
}

/* Write `prefix` and the names of one kind that a [limit] lists, or nothing if it lists none.
 * `parts` selects the kind, as bits of enum conf_part. */
static void write_names(FILE *out, const struct conf *conf, const struct conf_limit *limit,
                        unsigned parts, const char *prefix) {
    unsigned count = 0;
    for (uint32_t i = limit->selector; i < limit->selector + limit->selectors; i++) {
        const struct conf_selector *selector = &conf->selector[i];
        if ((selector->part & parts) == 0 || selector->is_alias) {
            continue;
        }

        count++;
        if (count <= NAMES_SHOWN) {
            fprintf(out, "%s %s", count == 1 ? prefix : "", selector->name);
        }
    }

    if (count > NAMES_SHOWN) {
        fprintf(out, " and %u more", count - NAMES_SHOWN);
    }
}

static void write_limit(FILE *out, const struct conf *conf, const struct conf_limit *limit) {
    char header[CONF_SECTION_TEXT];
    const int32_t value = conf_limit_during_open_hours(conf, limit);

    fprintf(out, "%s: ", section_format_header(limit, header));
    write_limit_value_in_words(out, limit, value);
    if (conf_is_per_node(limit->option)) {
        fputs(" on each host by itself", out);
    } else if (conf->clustered) {
        fputs(" in the whole cluster", out);
    }
    write_count_per_in_words(out, limit);

    write_names(out, conf, limit, CONF_PART_BINDING | CONF_PART_PREFIX, ", from the bindings");
    write_names(out, conf, limit, CONF_PART_SENDER, ", from the senders");
    write_names(out, conf, limit, CONF_PART_NOT_SENDER, ", not from the senders");
    write_names(out, conf, limit, CONF_PART_DOMAIN, ", to the domains");
    write_names(out, conf, limit, CONF_PART_NOT_DOMAIN, ", not to the domains");
    write_names(out, conf, limit, CONF_PART_HOST, ", to the MX hosts");
    write_names(out, conf, limit, CONF_PART_NOT_HOST, ", not to the MX hosts");

    if (conf_has_warm_up(&limit->warm_up) && (uint32_t)value < limit->warm_up.last) {
        fprintf(out, ", rising daily to %u", limit->warm_up.last);
    }
    if (limit->hours != 0) {
        fputs(", closed outside its hours", out);
    }
    if (limit->observed) {
        fputs(", but not enforced", out);
    }
}

void print_limit_in_words(const char *before, const struct conf *conf,
                          const struct conf_limit *limit) {
    char text[4096] = "";
    FILE *out = fmemopen(text, sizeof text - 1, "w");
    if (out == NULL) {
        return;
    }

    write_limit(out, conf, limit);
    (void)fclose(out);
    print_wrapped(WRAP_INDENT, "%s%s", before, text);
}

static int compare_by_line(const void *left, const void *right) {
    const uint32_t a = (*(const struct conf_limit *const *)left)->line;
    const uint32_t b = (*(const struct conf_limit *const *)right)->line;
    return (a > b) - (a < b);
}

void print_limits_in_words(const struct conf *conf) {
    const struct conf_limit **sorted = calloc(conf->limits + 1, sizeof(void *));
    if (sorted == NULL) {
        return;
    }

    for (size_t i = 0; i < conf->limits; i++) {
        sorted[i] = &conf->limit[i];
    }
    qsort(sorted, conf->limits, sizeof(void *), compare_by_line);

    for (size_t i = 0; i < conf->limits; i++) {
        print_limit_in_words("", conf, sorted[i]);
    }

    if (conf_depends_on_sender(conf)) {
        print_wrapped(WRAP_INDENT, "Senders are not known for mail of the gate and the preloaded "
                                   "library, so that mail passes their limits.");
    }
    free(sorted);
}
