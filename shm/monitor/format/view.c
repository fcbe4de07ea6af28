/* SPDX-License-Identifier: MIT */
/*
 * Read, format, lay out and sort the cells of shmstat's tables.
 *
 * A *view* defines one table, and its columns are in columns.c. The code here does not know the
 * types of the rows. A row is either a structure of snapshot.h, in which a column has an offset and
 * a type, or a pointer to a JSON object from the bridge, in which a column has a key (the types
 * VIEW_MEMBER_*). A *list* is an array of pointers to rows, so sorting does not change the
 * snapshot.
 */
#include "shm/monitor/format/view.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/macros.h"
#include "shm/monitor/bridge_reply.h"
#include "shm/util/text.h"

enum {
    CELL_MAX = 512,
    FIRST_COLUMN_DIVISOR = 2, /* the first column may use half of the width */
    CUT_MIN = 10,             /* minimum width to show a cut text */
};

/* ---- cells ---- */

bool view_column_is_text(const struct view_column *column) {
    return column->type == VIEW_CHARS || column->type == VIEW_STRING ||
           column->type == VIEW_MEMBER_TEXT;
}

const char *view_cell_text(const struct view_column *column, const void *row) {
    const void *place = (const char *)row + column->offset;

    if (column->type == VIEW_MEMBER_TEXT) {
        return field_text(*(json_t *const *)row, column->field);
    }
    if (column->type == VIEW_STRING) {
        return *(const char *const *)place;
    }
    return place;
}

int64_t view_cell_number(const struct view_column *column, const void *row) {
    const void *place = (const char *)row + column->offset;
    const json_t *value = NULL;

    switch (column->type) {
    case VIEW_INT:
    case VIEW_BOOL:
        return *(const int *)place;
    case VIEW_UINT32:
        return *(const uint32_t *)place;
    case VIEW_UINT64:
        return *(const uint64_t *)place > INT64_MAX ? INT64_MAX : *(const int64_t *)place;
    case VIEW_MEMBER_NUMBER:
        value = json_object_get(*(json_t *const *)row, column->field);
        return json_is_integer(value) ? json_integer_value(value) : -1;
    case VIEW_MEMBER_BOOL:
        return field_is_true(*(json_t *const *)row, column->field);
    default: /* VIEW_INT64 */
        return *(const int64_t *)place;
    }
}

/* Write a cell as view_print_padded() does, but without spaces. */
static void format_cell(const struct view_column *column, const void *row, char *out, size_t size) {
    if (row == NULL) {
        snprintf(out, size, "%s", column->title);
        return;
    }
    if (view_column_is_text(column)) {
        const char *text = view_cell_text(column, row);
        (void)text_truncate_to_width(out, size, text[0] != '\0' ? text : "-", (int)size, NULL);
        return;
    }

    const int64_t number = view_cell_number(column, row);
    const bool is_none = number < 0 || number == INT64_MAX;
    if (is_none && column->format != VIEW_PLAIN) {
        snprintf(out, size, "-");
    } else if (column->format == VIEW_TIME) {
        snprintf(out, size, "%s", text_local_time(number / 1000, "%m-%d %H:%M:%S").text);
    } else if (column->format == VIEW_AGE) {
        snprintf(out, size, "%s", text_duration_ms(number).text);
    } else {
        snprintf(out, size, "%" PRId64, number);
    }
}

void view_print_padded(const struct view_column *column, const void *row, int width, char *out,
                       size_t size) {
    char cell[CELL_MAX];

    format_cell(column, row, cell, sizeof cell);

    const int missing = width - text_width(cell);
    const int spaces = MAX(missing, 0);
    const int before = view_column_is_text(column) ? 0 : spaces;
    const int after = view_column_is_text(column) ? spaces : 0;
    (void)snprintf(out, size, "%*s%s%*s", before, "", cell, after, "");
}

/* ---- layout ---- */

static int column_width(const struct view_column *column, const void **list, size_t count) {
    int width = text_width(column->title);
    char cell[CELL_MAX];

    for (size_t i = 0; i < count; i++) {
        format_cell(column, list[i], cell, sizeof cell);
        if (text_width(cell) > width) {
            width = text_width(cell);
        }
    }
    return width;
}

void view_lay_out_columns(const struct view *view, unsigned where, const void **list, size_t count,
                          int room, size_t skip, struct view_layout *out) {
    const int name_width = column_width(&view->column[0], list, count);
    const int reserved = MIN(name_width, room / FIRST_COLUMN_DIVISOR);
    int free_width = room - reserved;
    size_t left_to_skip = skip;

    out->count = 1;
    out->column[0] = &view->column[0];
    for (size_t i = 1; i < view->columns && out->count < ARRAY_SIZE(out->width); i++) {
        const struct view_column *column = &view->column[i];
        if ((column->where & where) == 0) {
            continue;
        }
        if (left_to_skip > 0) {
            left_to_skip--;
            continue;
        }

        /* Each column needs a space before it. A text can be cut, but a number cannot. */
        int width = column_width(column, list, count);
        if (width + 1 > free_width) {
            if (!view_column_is_text(column) || free_width - 1 < CUT_MIN) {
                break;
            }
            width = free_width - 1;
        }

        free_width -= width + 1;
        out->column[out->count] = column;
        out->width[out->count++] = width;
    }

    /* The first column also gets what the others have left. */
    out->width[0] = MIN(name_width, free_width + reserved);
}

/* ---- sorting and filtering ---- */

const void **view_list_rows(const struct snapshot *snapshot, enum view_name name, size_t *count) {
    const char *rows = view_rows(snapshot, name, count);
    const void **list = calloc(*count + 1, sizeof *list);
    if (list == NULL) {
        return NULL;
    }

    for (size_t i = 0; i < *count; i++) {
        list[i] = rows + i * view_table_definition(name)->row_size;
    }
    return list;
}

/* The argument of the comparison for qsort_r(). */
struct sorting {
    const struct view_column *column;
    const struct view_column *tie_breaker;
    bool reverse;
    bool delaying_first; /* counters that delay mail come first */
};

static int view_compare(const struct view_column *column, const void *a, const void *b) {
    if (view_column_is_text(column)) {
        return strcmp(view_cell_text(column, a), view_cell_text(column, b));
    }

    const int64_t left = view_cell_number(column, a);
    const int64_t right = view_cell_number(column, b);
    return (left < right) - (left > right);
}

static bool counter_delays_mail(const void *row) {
    const struct counter_row *counter = row;
    return counter->held_since != 0;
}

static int compare_rows(const void *a, const void *b, void *arg) {
    const struct sorting *sorting = arg;
    const char *left = *(const void *const *)a;
    const char *right = *(const void *const *)b;
    int result = view_compare(sorting->column, left, right);

    if (sorting->delaying_first) {
        const bool left_delays = counter_delays_mail(left);
        const bool right_delays = counter_delays_mail(right);
        if (left_delays != right_delays) {
            result = right_delays - left_delays;
        }
    }
    if (result != 0) {
        return sorting->reverse ? -result : result;
    }

    result = view_compare(sorting->tie_breaker, left, right);
    if (result != 0) {
        return result;
    }

    /* The rows are in one array, so their addresses keep the original order. */
    return (left > right) - (left < right);
}

void view_sort(const struct view *view, const void **list, size_t count, size_t column,
               bool reverse) {
    struct sorting sorting = {
        .column = &view->column[column],
        .tie_breaker = &view->column[0],
        .reverse = reverse,
        .delaying_first = view == view_table_definition(VIEW_COUNTERS) && column == view->sort,
    };

    qsort_r(list, count, sizeof *list, compare_rows, &sorting);
}

bool view_row_matches_filter(const struct view *view, const void *row, const char *text) {
    char cell[SLOTSHARE_COUNTER_MAX + 1];

    for (size_t i = 0; i < view->columns; i++) {
        if (view->column[i].where != VIEW_SEARCHED) {
            continue;
        }

        format_cell(&view->column[i], row, cell, sizeof cell);
        if (strcasestr(cell, text) != NULL) {
            return true;
        }
    }
    return false;
}
