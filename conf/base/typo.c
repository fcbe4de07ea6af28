/* SPDX-License-Identifier: MIT */
#include "conf/base/typo.h"

#include <ctype.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>

enum { WORD_MAX = 63 };

static bool is_same_letter(char one, char other) {
    return tolower((unsigned char)one) == tolower((unsigned char)other);
}

static int smaller(int one, int other) {
    return one < other ? one : other;
}

size_t typo_edit_distance(const char *one, const char *other) {
    const size_t rows = strlen(one);
    const size_t columns = strlen(other);
    int count[WORD_MAX + 1][WORD_MAX + 1]; /* between the first i and the first j letters */
    if (rows > WORD_MAX || columns > WORD_MAX) {
        return SIZE_MAX;
    }
    for (size_t i = 0; i <= rows; i++) {
        for (size_t j = 0; j <= columns; j++) {
            if (i == 0 || j == 0) {
                count[i][j] = (int)(i + j);
                continue;
            }
            const int replaced = count[i - 1][j - 1] + !is_same_letter(one[i - 1], other[j - 1]);
            count[i][j] = smaller(replaced, 1 + smaller(count[i - 1][j], count[i][j - 1]));
            if (i > 1 && j > 1 && is_same_letter(one[i - 1], other[j - 2]) &&
                is_same_letter(one[i - 2], other[j - 1])) {
                count[i][j] = smaller(count[i][j], 1 + count[i - 2][j - 2]);
            }
        }
    }
    return (size_t)count[rows][columns];
}
