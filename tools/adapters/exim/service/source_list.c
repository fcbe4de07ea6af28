/* SPDX-License-Identifier: MIT */
/*
 * Rewrite the setting source= in a request of Exim, so that a list of one address is parsed as a
 * plain word. For example, "source=<, 192.0.2.1" becomes "source=192.0.2.1", padded with blanks.
 *
 * Exim's lists are separated by colons, unless they begin with "<" and another separator. A doubled
 * separator stands for itself. The plain address is never longer, so it is written in place.
 */
#include "tools/adapters/exim/service/source_list.h"

#include <arpa/inet.h>
#include <ctype.h>
#include <stdbool.h>
#include <string.h>

static const char key[] = " source=";
static const char blanks[] = " \t";

static bool is_address(const char *text) {
    struct in6_addr address;
    return inet_pton(AF_INET, text, &address) == 1 || inet_pton(AF_INET6, text, &address) == 1;
}

/* Copy the first item of a list, in which a doubled separator stands for itself.
 * @return the text after it */
static char *read_item(char *next, char separator, char out[INET6_ADDRSTRLEN]) {
    size_t length = 0;

    while (*next != '\0' && !isspace((unsigned char)*next) && length < INET6_ADDRSTRLEN - 1) {
        if (*next == separator) {
            if (next[1] != separator) {
                break;
            }
            next++;
        }
        out[length] = *next;
        length++;
        next++;
    }
    out[length] = '\0';
    return next;
}

void source_list_unwrap(char *words) {
    char *value = strstr(words, key);
    if (value == NULL) {
        return;
    }
    value += strlen(key);

    /* A list that begins with "<" and a punctuation mark has that as its separator. */
    char *next = value + strspn(value, blanks);
    char separator = ':';
    if (next[0] == '<' && ispunct((unsigned char)next[1])) {
        separator = next[1];
        next += 2;
        next += strspn(next, blanks);
    }

    char address[INET6_ADDRSTRLEN];
    char *end = read_item(next, separator, address);
    if (!is_address(address)) {
        return;
    }
    const bool has_more_items = end[strspn(end, blanks)] == separator;
    if (has_more_items) {
        return;
    }

    memset(value, ' ', (size_t)(end - value));
    memcpy(value, address, strnlen(address, sizeof address));
}
