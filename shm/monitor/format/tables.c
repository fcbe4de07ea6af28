/* SPDX-License-Identifier: MIT */
/*
 * Print a snapshot as plain text, as `shmstat --once` does: first its problems, then a summary with
 * one fact on each line, and then the tables that the caller has chosen. A *view* is the definition
 * of one such table, and view.h lays out and formats its cells.
 *
 * On a terminal, problems are wrapped between words. Elsewhere, each stays on one line.
 */
#include "shm/monitor/format/tables.h"

#include <limits.h>
#include <stdlib.h>
#include <string.h>

#include "shm/monitor/format/view.h"

enum {
    CELL_MAX = 512,      /* bytes */
    ANY_WIDTH = INT_MAX, /* a width at which no column is left out */
};

static void print_table(FILE *out, const struct view *view, const void **rows, size_t count,
                        int max_width) {
    struct view_layout layout;
    char cell[CELL_MAX];

    view_lay_out_columns(view, VIEW_TEXT, rows, count, max_width, /* skip = */ 0, &layout);

    /* Line 0 has the titles. */
    for (size_t line = 0; line <= count; line++) {
        for (size_t i = 0; i < layout.count; i++) {
            const struct view_column *column = layout.column[i];
            const bool is_last = i + 1 == layout.count;
            const void *row = line > 0 ? rows[line - 1] : NULL;
            const bool ends_with_text = is_last && view_column_is_text(column);
            const int width = ends_with_text ? 0 : layout.width[i]; /* no trailing spaces */

            view_print_padded(column, row, width, cell, sizeof cell);
            fprintf(out, "%s%s", cell, is_last ? "\n" : "  ");
        }
    }
}

/* Sort the rows of a view, and print them with the columns that fit. @return false: out of
 * memory */
static bool print_view_as_table(FILE *out, const struct snapshot *snapshot, enum view_name name,
                                int max_width) {
    const struct view *view = view_table_definition(name);
    size_t count = 0;
    const void **rows = view_list_rows(snapshot, name, &count);

    if (rows == NULL) {
        return false;
    }

    /* Numbers are sorted from high to low, but the newest event belongs at the end. */
    view_sort(view, rows, count, view->sort, /* reverse = */ name == VIEW_EVENTS);
    fputc('\n', out);
    print_table(out, view, rows, count, max_width);
    free(rows);
    return true;
}

static void print_cluster_wait_reasons(FILE *out, const struct snapshot *snapshot) {
    char text[CELL_MAX * 2];

    for (size_t i = 0; i < snapshot->waits; i++) {
        view_format_wait_reason(snapshot->wait[i], text, sizeof text);
        fprintf(out, "%s%-12s %s\n", i == 0 ? "\n" : "", i == 0 ? "waiting for" : "", text);
    }
}

/* On a terminal, break lines between words, and keep the command whole on a line of its own. */
static void print_word_wrapped(FILE *out, const char *label, const struct problem *problem,
                               int columns) {
    enum { INDENT = 2 };
    struct problem copy = *problem;
    char line[PROBLEM_TEXT_MAX];
    char text[PROBLEM_TEXT_MAX + 16]; /* also has the label */

    copy.command[0] = '\0';
    problem_format(&copy, line);
    (void)snprintf(text, sizeof text, "%s: %s%s", label, line,
                   problem->command[0] != '\0' ? ":" : "");
    text_wrap(out, text, columns, /* first_indent = */ 0, /* later_indent = */ INDENT);

    if (problem->command[0] != '\0') {
        memcpy(copy.command, problem->command, sizeof copy.command);
        fprintf(out, "%*s%s\n", 2 * INDENT, "", text_make_printable(copy.command));
    }
}

/* @param is_aligned  outside a terminal, align the labels with those of a summary */
static void print_problems(FILE *out, const struct problem_list *problems, bool is_aligned) {
    static const char *const labels[] = {
        [PROBLEM_NOTE] = "note", [PROBLEM_WARNING] = "WARNING", [PROBLEM_CRITICAL] = "CRITICAL"};
    const int columns = text_terminal_width(out);
    char text[PROBLEM_TEXT_MAX];

    for (size_t i = 0; i < problems->count; i++) {
        problem_format(&problems->row[i], text);
        if (columns > 0) {
            print_word_wrapped(out, labels[problems->row[i].level], &problems->row[i], columns);
        } else {
            fprintf(out, is_aligned ? "%-12s %s\n" : "%s: %s\n", labels[problems->row[i].level],
                    text);
        }
    }
}

void tables_print_problem_list(FILE *out, const struct problem_list *problems) {
    print_problems(out, problems, /* is_aligned = */ false);
}

bool tables_show_nodes(FILE *out, const struct snapshot *snapshot) {
    const int columns = text_terminal_width(out);
    return print_view_as_table(out, snapshot, VIEW_NODES, columns > 0 ? columns : ANY_WIDTH);
}

/* Print a table, and the remarks that belong below it. @return false: out of memory */
static bool print_view_with_remarks(FILE *out, const struct snapshot *snapshot, enum view_name name,
                                    const char *bridge_error) {
    bool ok = true;

    if (name != VIEW_NODES || snapshot->answered) {
        ok = print_view_as_table(out, snapshot, name, ANY_WIDTH);
    } else if (bridge_error[0] != '\0' && snapshot->segment.stat.clustered) {
        fprintf(out, "\nhosts are not known: %s\n", bridge_error);
    }

    if (name == VIEW_COUNTERS && snapshot->idle > 0) {
        fprintf(out, "(%zu idle; --idle shows %s)\n", snapshot->idle,
                snapshot->idle == 1 ? "it" : "them");
    }
    if (name == VIEW_NODES) {
        print_cluster_wait_reasons(out, snapshot);
    }
    return ok;
}

static bool print_views(FILE *out, const struct snapshot *snapshot, unsigned views,
                        const char *bridge_error) {
    for (int name = 0; name < VIEWS; name++) {
        const bool is_wanted = (views & 1U << name) != 0;
        if (!is_wanted || (name == VIEW_MEMBERS && snapshot->members == 0)) {
            continue;
        }
        if (!print_view_with_remarks(out, snapshot, (enum view_name)name, bridge_error)) {
            return false;
        }
    }
    return true;
}

bool tables_show(FILE *out, const struct snapshot *snapshot, unsigned views,
                 const char *bridge_error) {
    struct view_facts facts;
    struct problem_list problems;

    problems_detect(snapshot, PROBLEM_WAIT_MS, &problems);
    print_problems(out, &problems, /* is_aligned = */ true);

    view_summary_fields(snapshot, &facts);
    for (size_t i = 0; i < facts.count; i++) {
        fprintf(out, "%-12s %s\n", facts.fact[i].label, facts.fact[i].text);
    }
    return print_views(out, snapshot, views, bridge_error);
}
