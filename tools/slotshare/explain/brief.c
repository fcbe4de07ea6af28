/* SPDX-License-Identifier: MIT */
/*
 * The short output of slotshare explain, which fits a terminal of 24 lines: whether mail flows, how
 * much is waiting, and the usage of each limit.
 */
#include <stdlib.h>

#include "tools/slotshare/explain/explain.h"

enum { LIMITS_SHOWN = 5, INDENT = 2, LINE_BYTES = 1024 };

static void print_verdict(const struct found *found, int columns) {
    char *clauses = explain_summary_for_terminal(found);
    char *rest = clauses;
    for (int indent = 0; rest != NULL; indent = INDENT) {
        char *command = strsep(&rest, "\n");
        text_wrap(stdout, text_make_printable(strsep(&command, "\t")), columns, indent, INDENT);
        if (command != NULL) { /* never wrapped, so that it can be pasted */
            print_line(stdout, "%*s%s", 2 * INDENT, "", command);
        }
    }
    free(clauses);
}

static void print_limit_usage(const struct found *found, const struct slotshare_limit *limit,
                              int columns) {
    const char *unit = name_option[find_limit_option_by_name(limit->option)].unit;
    char used[32] = "";
    char what[96];
    char text[LINE_BYTES];
    char fitted[LINE_BYTES];
    if (found->file == NULL) {
        (void)snprintf(used, sizeof used, "%d of ", limit->cluster_in_use);
    }
    if ((explain_details_of_limit(found, limit)->flags & SLOTSHARE_DETAIL_PACE) != 0) {
        (void)snprintf(what, sizeof what, "about %d messages a minute", limit->limit);
    } else if (limit->seconds != 0) {
        (void)snprintf(what, sizeof what, "%s%d %s in %s", used, limit->limit, unit,
                       text_duration_seconds(limit->seconds).text);
    } else {
        (void)snprintf(what, sizeof what, "%s%d open connection%s", used, limit->limit,
                       limit->limit == 1 ? "" : "s");
    }
    (void)snprintf(text, sizeof text, "%*s%-28s %s%s", INDENT, "", what, limit->counter,
                   limit->observed ? " (only observed)" : "");
    (void)text_truncate_to_width(fitted, sizeof fitted, text, columns, "~");
    puts(fitted);
}

void explain_show_brief(const struct found *found, int columns) {
    const struct slotshare_explanation *why = &found->why;
    uint32_t count = 0;
    print_verdict(found, columns);
    for (uint32_t i = 0; i < why->count; i++) {
        /* Begin with the decisive one. */
        const struct slotshare_limit *limit = &why->counter[(why->decisive + i) % why->count];
        if (limit->limit >= 0 && count++ < LIMITS_SHOWN) {
            fputs(count == 1 ? "\nLimits:\n" : "", stdout);
            print_limit_usage(found, limit, columns);
        }
    }
    if (count > LIMITS_SHOWN) {
        printf("%*sand %u more\n", INDENT, "", count - LIMITS_SHOWN);
    }
    puts("For all details, add --verbose.");
}
