/* SPDX-License-Identifier: MIT */
#pragma once
/** Write a text with stdio, and make a JSON string of it. A longer text than any of ours is cut. */
#include <stdio.h>

#include "shm/util/text.h"

struct sentence {
    FILE *out; /**< NULL: no memory */
    char text[2048];
};

/** @return false: no memory, so write nothing. sentence_end() can be called all the same */
static inline bool sentence_begin(struct sentence *sentence) {
    *sentence = (struct sentence){0};
    sentence->out = fmemopen(sentence->text, sizeof sentence->text - 1, "w");
    return sentence->out != NULL;
}

/** @return a new string, or JSON's null if nothing was written */
static inline json_t *sentence_end(struct sentence *sentence) {
    if (sentence->out != NULL) {
        (void)fclose(sentence->out);
    }
    return *sentence->text != '\0' ? text_to_json_string(sentence->text) : json_null();
}
