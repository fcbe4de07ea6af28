/* SPDX-License-Identifier: MIT */
/*
 * The output of slotshare explain without --verbose: the verdict on a line of its own, and below
 * it the cause and what to do. A pipe gets these as one line. A configuration file has no verdict,
 * so its limits are listed instead.
 *
 * The answer arrives as one string, in which "\n" begins a clause, CAUSE separates a verdict
 * from its cause, and "\t" precedes a command (explain.h). This file turns those marks into
 * lines.
 */
#include <stdlib.h>
#include <string.h>

#include "conf/base/limit_title.h"
#include "tools/slotshare/explain/explain.h"
#include "tools/slotshare/explain/lines.h"

enum { LIMITS_SHOWN = 5, INDENT = 2, DEEP_INDENT = 2 * INDENT };

/* Print a clause. If it has a command, print that on a line of its own. This overwrites the tab
 * in `clause`. */
static void print_clause(char *clause, int indent) {
    char *command = clause;
    char *words = strsep(&command, "\t");
    char *line = explain_join_clauses(words);

    lines_print(stdout, line != NULL ? line : words, indent, DEEP_INDENT);
    free(line);

    if (command != NULL) {
        lines_print_command(stdout, command, DEEP_INDENT);
    }
}

void explain_show_answer(const struct findings *facts) {
    const bool is_terminal = text_terminal_width(stdout) > 0;
    char *clauses = is_terminal ? explain_summary_for_terminal(facts) : explain_summary_line(facts);
    if (clauses == NULL) {
        puts("out of memory");
        return;
    }

    /* Only the first verdict gets a line of its own. Later ones stay on the line of their cause. */
    char *rest = clauses;
    print_clause(strsep(&rest, "\n" CAUSE), /* indent = */ 0);
    while (rest != NULL) {
        print_clause(strsep(&rest, "\n"), INDENT);
    }
    free(clauses);
}

static void print_limit(const struct slotshare_limit *limit) {
    const char *unit = name_option[name_find_limit_option(limit->option)].unit;
    char amount[96];

    if (explain_is_rate_limit(limit)) {
        (void)snprintf(amount, sizeof amount, "%d %s in %s", limit->limit, unit,
                       text_duration_seconds(limit->seconds).text);
    } else {
        (void)snprintf(amount, sizeof amount, "%d open connection%s", limit->limit,
                       limit->limit == 1 ? "" : "s");
    }

    lines_printf(stdout, DEEP_INDENT, "%*s%-28s %s%s", INDENT, "", amount,
                 limit_title(limit->counter).text, limit->observed ? " (only observed)" : "");
}

static void print_limits(const struct findings *facts) {
    const struct slotshare_explanation *why = &facts->why;
    uint32_t found = 0;

    for (uint32_t i = 0; i < why->count; i++) {
        /* Begin with the decisive limit. */
        const struct slotshare_limit *limit = &why->counter[(why->decisive + i) % why->count];
        if (limit->limit < 0) {
            continue; /* unlimited */
        }

        const bool is_shown = found < LIMITS_SHOWN;
        found++; /* also count those that are left out */
        if (is_shown) {
            fputs(found == 1 ? "\nLimits:\n" : "", stdout);
            print_limit(limit);
        }
    }

    if (found > LIMITS_SHOWN) {
        printf("%*sand %u more\n", INDENT, "", found - LIMITS_SHOWN);
    }
}

void explain_show_brief(const struct findings *facts) {
    explain_show_answer(facts);
    if (facts->file != NULL) {
        print_limits(facts);
    }
    puts("For all details, add --verbose.");
}
