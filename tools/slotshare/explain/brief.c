/* SPDX-License-Identifier: MIT */
/*
 * The output of slotshare explain on a terminal: the verdict on a line of its own, and below it the
 * cause and what to do. Of a file, which has no verdict, it lists the limits.
 */
#include <stdlib.h>
#include <string.h>

#include "tools/slotshare/explain/explain.h"
#include "tools/slotshare/explain/lines.h"

enum { LIMITS_SHOWN = 5, INDENT = 2 };

/* Print a clause, and on a line of its own the command that can follow its tab. */
static void print_clause(char *clause, int indent) {
    char *command = clause;
    char *words = strsep(&command, "\t");
    char *line = explain_join_clauses(words);

    lines_print(stdout, line != NULL ? line : words, indent, 2 * INDENT);
    free(line);

    if (command != NULL) {
        lines_print_command(stdout, command, 2 * INDENT);
    }
}

void explain_show_answer(const struct findings *facts) {
    char *clauses = explain_summary_for_terminal(facts);
    if (clauses == NULL) {
        puts("out of memory");
        return;
    }

    /* Later verdicts stay on the line of their cause. */
    char *rest = clauses;
    print_clause(strsep(&rest, "\n" CAUSE), 0);
    while (rest != NULL) {
        print_clause(strsep(&rest, "\n"), INDENT);
    }
    free(clauses);
}

static void print_limit(const struct slotshare_limit *limit) {
    const char *unit = name_option[name_find_limit_option(limit->option)].unit;
    char what[96];

    if (limit->seconds != 0) {
        (void)snprintf(what, sizeof what, "%d %s in %s", limit->limit, unit,
                       text_duration_seconds(limit->seconds).text);
    } else {
        (void)snprintf(what, sizeof what, "%d open connection%s", limit->limit,
                       limit->limit == 1 ? "" : "s");
    }

    lines_printf(stdout, 2 * INDENT, "%*s%-28s %s%s", INDENT, "", what, limit->counter,
                 limit->observed ? " (only observed)" : "");
}

static void print_limits(const struct findings *facts) {
    const struct slotshare_explanation *why = &facts->why;
    uint32_t count = 0;

    for (uint32_t i = 0; i < why->count; i++) {
        /* Begin with the decisive limit. */
        const struct slotshare_limit *limit = &why->counter[(why->decisive + i) % why->count];
        if (limit->limit < 0) {
            continue;
        }

        const bool is_shown = count < LIMITS_SHOWN;
        count++;
        if (is_shown) {
            fputs(count == 1 ? "\nLimits:\n" : "", stdout);
            print_limit(limit);
        }
    }

    if (count > LIMITS_SHOWN) {
        printf("%*sand %u more\n", INDENT, "", count - LIMITS_SHOWN);
    }
}

void explain_show_brief(const struct findings *facts) {
    explain_show_answer(facts);
    if (facts->file != NULL) {
        print_limits(facts);
    }
    puts("For all details, add --verbose.");
}
