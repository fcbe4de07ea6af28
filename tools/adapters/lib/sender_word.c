/* SPDX-License-Identifier: MIT */
#include "tools/adapters/lib/sender_word.h"

#include <ctype.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

static bool is_escape(const char *at) {
    return at[0] == '\\' && at[1] == 'x' && isxdigit((unsigned char)at[2]) &&
           isxdigit((unsigned char)at[3]);
}

const char *sender_word_join(const char *binding, const char *word,
                             char room[SLOTSHARE_BINDING_MAX + 1]) {
    char sender[1024];
    size_t length = 0;
    if (word == NULL) {
        return binding;
    }
    while (*word != '\0' && length < sizeof sender - 1) {
        if (is_escape(word)) {
            const long byte = strtol((const char[]){word[2], word[3], '\0'}, NULL, 16);
            sender[length++] = (char)(byte != 0 ? byte : ' ');
            word += strlen("\\xNN");
        } else {
            sender[length++] = *word++;
        }
    }
    sender[length] = '\0';
    return slotshare_with_sender(room, binding, sender) == SLOTSHARE_OK ? room : binding;
}
