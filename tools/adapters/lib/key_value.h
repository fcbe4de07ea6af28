/* SPDX-License-Identifier: MIT */
#pragma once
/** A table-driven parser for settings and requests of the form "KEY=VALUE KEY=VALUE FLAG". */
#include <stdbool.h>
#include <stddef.h>

enum key_value_kind {
    KEY_VALUE_TEXT,   /**< `low` to `high` bytes, stored as const char *, which is NULL for "" */
    KEY_VALUE_NUMBER, /**< from `low` to `high`, multiplied by `unit`, and stored as int64_t */
    KEY_VALUE_FLAG    /**< a word without a value, which stores `unit` as int64_t */
};

struct key_value_row {
    const char *word; /**< with its "=" if a value follows; NULL: the last row */
    enum key_value_kind kind;
    size_t offset; /**< of the field in which the value is stored */
    double low, high, unit;
};

/** Parse a text in place, so the stored values point into it. An invalid word changes nothing.
 * @param separators  characters between words
 * @return the first invalid word; NULL: there is none */
const char *key_value_parse(const struct key_value_row *rows, void *out, char *text,
                            const char *separators);

/** Read a number. @return false: it is invalid, or not between low and high */
bool key_value_parse_number(const char *text, double low, double high, double *out);
