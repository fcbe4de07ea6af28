/* SPDX-License-Identifier: MIT */
/*
 * Write a snapshot of the segment as one JSON object on one line, for scripts. Each table of view.h
 * becomes an array with an object for each row, whose keys are the columns that are marked
 * VIEW_JSON. So a new column needs no change here.
 *
 * The list of problems, the cluster and the table of mail are no such tables. Their fields are
 * described by hand in snapshot_json_help(), which must follow any change of them.
 */
#include "shm/monitor/format/json.h"

#include "shm/monitor/format/mail.h"
#include "shm/monitor/health/list.h"
#include "shm/system/clock.h"
#include "shm/util/text.h"

static json_t *cell_json(const struct view_column *column, const void *row) {
    if (view_column_is_text(column)) {
        return text_to_json_string(view_cell_text(column, row));
    }

    const int64_t number = view_cell_number(column, row);
    if (column->type == VIEW_UINT64 && number == INT64_MAX) {
        return json_null(); /* UINT64_MAX means unknown, and view_cell_number() has capped it */
    }
    if (column->type == VIEW_BOOL || column->type == VIEW_MEMBER_BOOL) {
        return json_boolean(number != 0);
    }
    return json_integer(number);
}

static json_t *row_json(const struct view *view, const void *row) {
    json_t *out = json_object();

    for (size_t i = 0; i < view->columns; i++) {
        const struct view_column *column = &view->column[i];
        if ((column->where & VIEW_JSON) == 0) {
            continue;
        }

        if (json_object_set_new(out, column->field, cell_json(column, row)) != 0) {
            json_decref(out);
            return NULL;
        }
    }
    return out;
}

json_t *snapshot_rows_json(const struct snapshot *snapshot, enum view_name name) {
    const struct view *view = view_table_definition(name);
    size_t count = 0;
    const char *rows = view_rows(snapshot, name, &count);
    json_t *out = json_array();

    for (size_t i = 0; i < count; i++) {
        if (json_array_append_new(out, row_json(view, rows + i * view->row_size)) != 0) {
            json_decref(out);
            return NULL;
        }
    }
    return out;
}

/* Return the problems, and after them all pauses. */
static json_t *trouble_json(const struct snapshot *snapshot) {
    struct problem_list problems;
    size_t i;
    const json_t *pause;

    problems_detect_without_pauses(snapshot, PROBLEM_WAIT_MS, &problems);
    json_t *trouble = problems_json(&problems);

    json_array_foreach(snapshot->pauses, i, pause) {
        problem_list_clear(&problems);
        problem_add_pause_note(&problems, pause);

        json_t *note = problems_json(&problems);
        (void)json_array_extend(trouble, note);
        json_decref(note);
    }
    return trouble;
}

json_t *snapshot_json(const struct snapshot *snapshot) {
    /* clang-format off */
    json_t *root = json_pack("{s:i, s:I, s:b, s:b, s:I, s:o, s:o, s:o}",
                             "format", JSON_FORMAT,
                             "time_ms", (json_int_t)clock_read_ms(CLOCK_REALTIME),
                             "damaged", (int)snapshot->damaged,
                             "answered", (int)snapshot->answered,
                             "idle", (json_int_t)snapshot->idle,
                             "trouble", trouble_json(snapshot),
                             "blocked", snapshot_rows_json(snapshot, VIEW_BLOCKED),
                             "segment", row_json(view_table_definition(VIEW_SEGMENT),
                                                 &snapshot->segment));
    /* clang-format on */

    json_t *cluster = json_object_get(snapshot->status_file, "cluster");
    (void)json_object_set_new(root, "cluster",
                              cluster != NULL ? json_incref(cluster) : json_array());
    (void)json_object_set(root, "mail", snapshot->mail);

    if (root == NULL) {
        return NULL;
    }
    for (enum view_name name = 0; name < VIEWS; name++) {
        if (json_object_set_new(root, view_table_definition(name)->name,
                                snapshot_rows_json(snapshot, name)) != 0) {
            json_decref(root);
            return NULL;
        }
    }
    return root;
}

bool snapshot_print_json(FILE *out, const struct snapshot *snapshot) {
    json_t *root = snapshot_json(snapshot);
    const bool is_written =
        root != NULL && json_dumpf(root, out, JSON_COMPACT) == 0 && fputc('\n', out) != EOF;

    json_decref(root);
    return is_written;
}

static void print_view_help(FILE *out, enum view_name name) {
    const struct view *view = view_table_definition(name);

    fprintf(out, "  %s: %s\n", view->name, view->help);
    for (size_t i = 0; i < view->columns; i++) {
        if ((view->column[i].where & VIEW_JSON) != 0) {
            fprintf(out, "    %-16s %s\n", view->column[i].field, view->column[i].help);
        }
    }
}

void snapshot_json_help(FILE *out) {
    fputs("\nJSON:\n"
          "  One object on one line for each reading. Fields may be added; times and ages are in\n"
          "  milliseconds.\n\n",
          out);
    fprintf(out, "  %-18s %d; increased when the meaning of a field changes\n", "format",
            JSON_FORMAT);
    fprintf(out, "  %-18s %s\n", "time_ms", "time of the reading, since 1970");
    fprintf(out, "  %-18s %s\n", "damaged", "whether invalid entries were omitted");
    fprintf(out, "  %-18s %s\n", "answered",
            "whether the bridge has answered; if not, nodes and events are empty");
    fprintf(out, "  %-18s %s\n", "idle", "number of idle counters omitted (see --idle)");

    fputs("  trouble: an array of what is wrong in the whole cluster, the worst first\n"
          "    level            note, warning or critical\n"
          "    text             the entry as one line\n"
          "    kind             a word for programs, such as down or mail-waits\n"
          "    node             the host that it is about; empty: the cluster\n"
          "    about            a counter, a receiver, another host, or empty\n"
          "    what             is wrong\n"
          "    since            in seconds since 1970; 0: unknown\n"
          "    cost             what follows from it\n"
          "    advice           what to do\n"
          "    command          what to type\n"
          "    wait_ms          of mail-waits: the longest wait of a process\n"
          "    closed           of mail-waits: whether it waits for the hours of its limit\n"
          "  cluster: an array of the hosts, by the reports of all bridges\n"
          "    name             of the member\n"
          "    state            works, no session, drained, or down: no host hears it\n"
          "    since            of down: in seconds since 1970\n"
          "    role             coordinator, witness, or empty\n"
          "    connections      that have slots; -1: unknown\n"
          "    wants            these, and those that are requested\n"
          "    unheard          an array of the members that it does not hear\n",
          out);

    mail_table_describe_json(out);
    print_view_help(out, VIEW_BLOCKED);
    print_view_help(out, VIEW_SEGMENT);
    for (enum view_name name = 0; name < VIEWS; name++) {
        print_view_help(out, name);
    }
}
