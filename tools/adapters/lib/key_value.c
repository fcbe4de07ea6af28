/* SPDX-License-Identifier: MIT */
/* Parse settings of the form "KEY=VALUE" into a structure, by a table of the possible words. */
#include "tools/adapters/lib/key_value.h"

#include <errno.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

bool key_value_parse_number(const char *text, double low, double high, double *out) {
    char *end = NULL;

    errno = 0;
    *out = strtod(text, &end);
    if (end == text || *end != '\0' || errno != 0) {
        return false;
    }
    return *out >= low && *out <= high; /* both are false for NaN */
}

static bool store_text(const struct key_value_row *row, char *out, const char *value) {
    const double length = (double)strlen(value);
    if (length < row->low || length > row->high) {
        return false;
    }

    const char *text = *value != '\0' ? value : NULL;
    memcpy(out, &text, sizeof text);
    return true;
}

/* out: the row's field. @return false: another word, or an invalid value */
static bool parse_key_value_word(const struct key_value_row *row, char *out, const char *word) {
    const size_t length = strlen(row->word);
    const char *value = word + length;
    double number = 1; /* a flag stores one unit */

    if (strncmp(word, row->word, length) != 0) {
        return false;
    }
    if (row->kind == KEY_VALUE_TEXT) {
        return store_text(row, out, value);
    }

    if (row->kind == KEY_VALUE_FLAG) {
        if (*value != '\0') {
            return false;
        }
    } else if (!key_value_parse_number(value, row->low, row->high, &number)) {
        return false;
    }

    const int64_t scaled = (int64_t)(number * row->unit);
    memcpy(out, &scaled, sizeof scaled);
    return true;
}

/* @return false: no row accepts the word */
static bool store_word(const struct key_value_row *rows, void *out, const char *word) {
    const struct key_value_row *row = rows;
    while (row->word != NULL && !parse_key_value_word(row, (char *)out + row->offset, word)) {
        row++;
    }
    return row->word != NULL;
}

const char *key_value_parse(const struct key_value_row *rows, void *out, char *text,
                            const char *separators) {
    const char *first_invalid = NULL;

    for (;;) {
        const char *word = strsep(&text, separators);
        if (word == NULL) {
            return first_invalid;
        }

        const bool is_stored = store_word(rows, out, word);
        if (!is_stored && word[0] != '\0' && first_invalid == NULL) {
            first_invalid = word;
        }
    }
}
