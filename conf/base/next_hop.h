/* SPDX-License-Identifier: MIT */
#pragma once
/** A next hop as mail servers write it: NAME, NAME:PORT, [HOST] or [HOST]:PORT. */
#include <stdbool.h>
#include <string.h>

#define NEXT_HOP_SEPARATORS ", \t\n" /**< between those of a list */

struct next_hop {
    const char *name; /**< within the text, so it does not end with a zero byte */
    size_t length;    /**< of the name; 0: the text has none, or lacks the closing bracket */
    bool is_host;     /**< it is in brackets, so it has no MX hosts */
    const char *rest; /**< what follows the name and its bracket: the port, and further next hops */
};

/** Split the first next hop off a text. */
static inline struct next_hop next_hop_split(const char *text) {
    if (*text != '[') {
        const size_t length = strcspn(text, ":" NEXT_HOP_SEPARATORS);
        return (struct next_hop){.name = text, .length = length, .rest = text + length};
    }

    const char *end = strchr(text, ']');
    if (end == NULL) {
        return (struct next_hop){.name = text, .rest = text};
    }
    return (struct next_hop){
        .name = text + 1, .length = (size_t)(end - text) - 1, .is_host = true, .rest = end + 1};
}

/** Return the list after its first next hop; "": there is no further one. */
static inline const char *next_hop_skip(const char *list) {
    list += strcspn(list, NEXT_HOP_SEPARATORS);
    return list + strspn(list, NEXT_HOP_SEPARATORS);
}
