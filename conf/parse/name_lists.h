/* SPDX-License-Identifier: MIT */
#pragma once
/** The parsers of the options that list names, for the table in options.c. */
#include <stdbool.h>
#include <string.h>

struct parse;

/** Parse `bindings`, `domains`, `hosts` or `senders`, and append each name to conf.selector. */
void parse_name_list_option(struct parse *parse);

/** Parse `first`, and append its bindings and senders to conf.first. */
void add_priority_bindings(struct parse *parse);

/** A pattern of bindings can have a '*' only at its end. */
static inline bool has_star_before_end(const char *word) {
    return strcspn(word, "*") + 1 < strlen(word);
}
