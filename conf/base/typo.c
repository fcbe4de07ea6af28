/* SPDX-License-Identifier: MIT */
/*
 * The edit distance of two words, by dynamic programming: a table holds the distance between each
 * beginning of one word and each beginning of the other, and its last cell is the result.
 */
#include "conf/base/typo.h"

#include <ctype.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>

enum { WORD_MAX = 63 };

static bool is_same_letter(char one, char other) {
    return tolower((unsigned char)one) == tolower((unsigned char)other);
}

/* Do the first i letters of one word and the first j of the other end in "ab" and "ba"? */
static bool ends_are_swapped(const char *one, size_t i, const char *other, size_t j) {
    return is_same_letter(one[i - 1], other[j - 2]) && is_same_letter(one[i - 2], other[j - 1]);
}

static int smaller(int one, int other) {
    return one < other ? one : other;
}

size_t typo_edit_distance(const char *one, const char *other) {
    const size_t rows = strlen(one);
    const size_t columns = strlen(other);
    if (rows > WORD_MAX || columns > WORD_MAX) {
        return SIZE_MAX;
    }

    /* distance[i][j] is that of the first i letters of one word and the first j of the other. */
    int distance[WORD_MAX + 1][WORD_MAX + 1];
    for (size_t i = 0; i <= rows; i++) {
        for (size_t j = 0; j <= columns; j++) {
            if (i == 0 || j == 0) {
                distance[i][j] = (int)(i + j);
                continue;
            }

            const int diagonal = distance[i - 1][j - 1];
            const int by_replacing =
                is_same_letter(one[i - 1], other[j - 1]) ? diagonal : diagonal + 1;
            const int by_adding_or_removing = 1 + smaller(distance[i - 1][j], distance[i][j - 1]);
            distance[i][j] = smaller(by_replacing, by_adding_or_removing);

            if (i > 1 && j > 1 && ends_are_swapped(one, i, other, j)) {
                distance[i][j] = smaller(distance[i][j], 1 + distance[i - 2][j - 2]);
            }
        }
    }
    return (size_t)distance[rows][columns];
}
