/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Settings and requests of the form "NAME=VALUE NAME=VALUE WORD". A table says which words exist,
 * and where their values are stored.
 */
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
    size_t offset; /**< of the value */
    double low, high, unit;
};

/**
 * Read the words of a text, which keeps their values. An invalid word changes nothing.
 * @param separators  characters between words
 * @return the first invalid word; NULL: there is none
 */
const char *key_value_parse(const struct key_value_row *rows, void *out, char *text,
                            const char *separators);

/** Read a number. @return false: it is invalid, or not between low and high */
bool number_read(const char *text, double low, double high, double *out);
