/* SPDX-License-Identifier: MIT */
/* Parse settings such as "binding=news wait=60 missing=hold" into a structure.
 *
 * The caller has a table with a row for each possible word, which gives the kind and the range of
 * its value, and the offset of its field in the structure. Each word of the text is stored by the
 * first row that accepts it. */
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

/* Store a pointer to the value, or NULL if it is empty.
 * @return false: its length is out of range */
static bool store_text(const struct key_value_row *row, char *field, const char *value) {
    const double length = (double)strlen(value);
    if (length < row->low || length > row->high) {
        return false;
    }

    const char *text = *value != '\0' ? value : NULL;
    memcpy(field, &text, sizeof text);
    return true;
}

/* Store a word in the row's field, if the row accepts it.
 * @return false: the word is for another row, or its value is invalid */
static bool store_word_by_row(const struct key_value_row *row, char *field, const char *word) {
    const size_t length = strlen(row->word);
    const char *value = word + length;
    double number = 1; /* a flag stores one unit */

    if (strncmp(word, row->word, length) != 0) {
        return false;
    }
    if (row->kind == KEY_VALUE_TEXT) {
        return store_text(row, field, value);
    }

    if (row->kind == KEY_VALUE_FLAG) {
        if (*value != '\0') {
            return false;
        }
    } else if (!key_value_parse_number(value, row->low, row->high, &number)) {
        return false;
    }

    const int64_t scaled = (int64_t)(number * row->unit);
    memcpy(field, &scaled, sizeof scaled);
    return true;
}

/* Store a word in the structure `out`. @return false: no row accepts the word */
static bool store_word(const struct key_value_row *rows, void *out, const char *word) {
    const struct key_value_row *row = rows;

    /* Stop at the first row that has stored the word, or at the end of the table. */
    while (row->word != NULL && !store_word_by_row(row, (char *)out + row->offset, word)) {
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
