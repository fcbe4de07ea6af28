/* SPDX-License-Identifier: MIT */
#pragma once
/** A next hop as mail servers write it: NAME, NAME:PORT, [HOST] or [HOST]:PORT. */
#include <stdbool.h>
#include <string.h>
#include <strings.h>

#define NEXT_HOP_SEPARATORS ", \t\n" /**< between those of a list */

struct next_hop {
    const char *name; /**< within the text, so it does not end with a zero byte */
    size_t length;    /**< of the name; 0: the text has none, or lacks the closing bracket */
    bool is_host;     /**< it is in brackets, so it has no MX hosts */
    const char *rest; /**< what follows the name and its bracket: the port, and further next hops */
};

/** Postfix can write an address as ipv6:2001:db8::1. */
static inline const char *next_hop_without_tag(const char *name) {
    static const char tag[] = "ipv6:";
    return strncasecmp(name, tag, strlen(tag)) == 0 ? name + strlen(tag) : name;
}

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

    const char *name = next_hop_without_tag(text + 1);
    return (struct next_hop){
        .name = name, .length = (size_t)(end - name), .is_host = true, .rest = end + 1};
}

/** Return the list after its first next hop; "": there is no further one. */
static inline const char *next_hop_skip(const char *list) {
    list += strcspn(list, NEXT_HOP_SEPARATORS);
    return list + strspn(list, NEXT_HOP_SEPARATORS);
}
