/* SPDX-License-Identifier: MIT */
#include "tools/adapters/lib/key_value.h"

#include <errno.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

bool parse_number_in_range(const char *text, double low, double high, double *out) {
    char *end = NULL;
    errno = 0;
    *out = strtod(text, &end);
    return end != text && *end == '\0' && errno == 0 && *out >= low && *out <= high; /* not NaN */
}

/* @return false: another word, or an invalid value */
static bool parse_key_value_word(const struct key_value_row *row, char *out, const char *word) {
    const size_t length = strlen(row->word);
    const char *value = word + length;
    double number = 1;
    if (strncmp(word, row->word, length) != 0) {
        return false;
    }
    if (row->kind == KEY_VALUE_TEXT) {
        const double size = (double)strlen(value);
        if (size < row->low || size > row->high) {
            return false;
        }
        value = *value != '\0' ? value : NULL;
        memcpy(out, &value, sizeof value);
        return true;
    }
    if (row->kind == KEY_VALUE_FLAG ? *value != '\0'
                                    : !parse_number_in_range(value, row->low, row->high, &number)) {
        return false;
    }
    const int64_t found = (int64_t)(number * row->unit);
    memcpy(out, &found, sizeof found);
    return true;
}

const char *key_value_parse(const struct key_value_row *rows, void *out, char *text,
                            const char *separators) {
    const char *wrong = NULL;
    for (char *word; (word = strsep(&text, separators)) != NULL;) {
        const struct key_value_row *row = rows;
        while (row->word != NULL && !parse_key_value_word(row, (char *)out + row->offset, word)) {
            row++;
        }
        if (row->word == NULL && word[0] != '\0' && wrong == NULL) {
            wrong = word;
        }
    }
    return wrong;
}
