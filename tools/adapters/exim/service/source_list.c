/* SPDX-License-Identifier: MIT */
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
static char *read_item(char *at, char separator, char out[INET6_ADDRSTRLEN]) {
    size_t length = 0;
    while (*at != '\0' && !isspace((unsigned char)*at) && length < INET6_ADDRSTRLEN - 1) {
        if (*at == separator) {
            if (at[1] != separator) {
                break;
            }
            at++;
        }
        out[length++] = *at++;
    }
    out[length] = '\0';
    return at;
}

void source_list_unwrap(char *words) {
    char *value = strstr(words, key);
    if (value == NULL) {
        return;
    }
    value += strlen(key);

    char *at = value + strspn(value, blanks);
    char separator = ':';
    if (at[0] == '<' && ispunct((unsigned char)at[1])) {
        separator = at[1];
        at += 2;
        at += strspn(at, blanks);
    }

    char address[INET6_ADDRSTRLEN];
    char *end = read_item(at, separator, address);
    if (!is_address(address) || end[strspn(end, blanks)] == separator) {
        return;
    }

    memset(value, ' ', (size_t)(end - value));
    memcpy(value, address, strnlen(address, sizeof address));
}
