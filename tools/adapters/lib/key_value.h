/* SPDX-License-Identifier: MIT */
#pragma once
/** A table-driven parser for settings and requests of the form "KEY=VALUE KEY=VALUE FLAG". */
#include <stdbool.h>
#include <stddef.h>

enum key_value_kind {
    KEY_VALUE_TEXT,   /**< a text of low to high bytes; const char *, NULL if it is empty */
    KEY_VALUE_NUMBER, /**< a number from low to high; int64_t, `unit` times as large */
    KEY_VALUE_FLAG    /**< no value; int64_t: unit */
};

struct key_value_row {
    const char *word; /**< with its "=" if a value follows; NULL: the last row */
    enum key_value_kind kind;
    size_t offset; /**< where the value is stored */
    double low, high, unit;
};

/** Parse a text in place, so the stored values point into it. An invalid word changes nothing.
 * @param separators  characters between words
 * @return the first invalid word; NULL: there is none */
const char *key_value_parse(const struct key_value_row *rows, void *out, char *text,
                            const char *separators);

/** Read a number. @return false: it is invalid, or not between low and high */
bool key_value_parse_number(const char *text, double low, double high, double *out);
