/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The tables of shmstat. Each is described once: its columns, their titles, formats and names in
 * JSON, and their text in --help. Thread-safe (constant data).
 */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "shm/monitor/snapshot.h"

/** The type of the value at `offset` in a row. */
enum view_type {
    VIEW_CHARS,  /**< char array */
    VIEW_STRING, /**< const char * */
    VIEW_INT,    /**< int or int32_t */
    VIEW_UINT32,
    VIEW_UINT64,
    VIEW_INT64,
    VIEW_BOOL, /**< int, true or false */
    /* Of a member `field` of a JSON object. The row is a pointer to it. */
    VIEW_MEMBER_TEXT,
    VIEW_MEMBER_NUMBER, /**< -1 if it is missing */
    VIEW_MEMBER_BOOL
};

/** How to print it. */
enum view_format {
    VIEW_PLAIN,
    VIEW_COUNT, /**< -1 and UINT64_MAX: "-" (no limit, or unknown) */
    VIEW_AGE,   /**< milliseconds; negative: "-" */
    VIEW_TIME,  /**< milliseconds since 1970, as local date and time */
    VIEW_USE    /**< a bar: the used part of the share; live only */
};
enum { VIEW_BAR = 8 /**< width of the bar, and of its title */ };

/** Where a column is shown; 0: only in metrics. */
enum { VIEW_JSON = 1, VIEW_TEXT = 2, VIEW_LIVE = 4, VIEW_ALL = 7 };
enum { VIEW_SEARCHED = VIEW_ALL | 8 }; /**< shown everywhere, and a filter searches it */

struct view_column {
    const char *field; /**< the column's name in JSON, and for metrics */
    const char *title; /**< its heading; NULL: it is only in JSON */
    enum view_type type;
    enum view_format format;
    unsigned where;
    size_t offset;
    const char *help; /**< its description, in one line */
};

enum view_name {
    VIEW_COUNTERS,
    VIEW_OWNERS,
    VIEW_SLOTS,
    VIEW_MEMBERS,
    VIEW_NODES,
    VIEW_EVENTS,
    VIEWS,                /**< that have tables; the others are only in JSON */
    VIEW_BLOCKED = VIEWS, /**< receivers that refuse all mail */
    VIEW_SEGMENT          /**< the segment as a whole: one row */
};

struct view {
    const char *name; /**< the view's name in JSON, and its title */
    const char *help; /**< what it is in JSON */
    const struct view_column *column;
    size_t columns;
    size_t row_size;
    size_t rows, count; /**< the offsets of its rows, and of their number, in struct snapshot */
    size_t sort;        /**< the column for the initial order */
};

/** Return the description of a table. */
const struct view *view_table_definition(enum view_name name);

/** Return the column with this field; NULL: there is none. */
const struct view_column *view_column(enum view_name name, const char *field);

/** The rows of a view. */
const void *view_rows(const struct snapshot *snapshot, enum view_name name, size_t *count);

/** Return a number in a row, for all types except texts. One above INT64_MAX becomes that. */
int64_t view_cell_number(const struct view_column *column, const void *row);

/** Return a text in a row, for a column of which view_column_is_text() is true. */
const char *view_cell_text(const struct view_column *column, const void *row);
bool view_column_is_text(const struct view_column *column);

/** Print a cell with spaces up to this width: before a number, after a text. Unprintable characters
 * become '?', an empty text "-". Not for VIEW_USE. row: NULL: print the title */
void view_print_padded(const struct view_column *column, const void *row, int width, char *out,
                       size_t size);

/** The columns of a table that are shown, and their widths. */
struct view_layout {
    const struct view_column *column[32];
    int width[32];
    size_t count;
};

/**
 * Choose the columns of a table: always the first one, then as many as fit. The first one gets up
 * to half of the room, and what the others leave.
 * @param where  VIEW_TEXT or VIEW_LIVE
 * @param list   the rows that are shown
 * @param room   columns of the terminal
 * @param skip   columns to leave out after the first one
 */
void view_lay_out_columns(const struct view *view, unsigned where, const void **list, size_t count,
                          int room, size_t skip, struct view_layout *out);

/** Return the addresses of all rows of a view, for view_sort(). free() it. NULL: out of memory */
const void **view_list_rows(const struct snapshot *snapshot, enum view_name name, size_t *count);

/**
 * Sort a list from view_list_rows().
 * @param column  to sort by: numbers from high to low, and texts from a to z. Equal rows are sorted
 *                by the first column, and then keep their order. In their initial order, counters
 *                that delay mail are first
 * @param reverse in the opposite order
 */
void view_sort(const struct view *view, const void **list, size_t count, size_t column,
               bool reverse);

/** Return whether a column that a filter searches contains `text`, ignoring case. */
bool view_row_matches_filter(const struct view *view, const void *row, const char *text);

/** Facts about the segment, at the top of every display. */
struct view_facts {
    struct view_fact {
        const char *label;
        char text[640];
        bool bad; /**< an operator should do something */
    } fact[12];
    size_t count;
};
void view_summary_fields(const struct snapshot *snapshot, struct view_facts *out);

/** Write one sentence: what the cluster waits for, and until when. */
void view_format_wait_reason(const json_t *wait, char *out, size_t size);
