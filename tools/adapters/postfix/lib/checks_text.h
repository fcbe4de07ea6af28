/* SPDX-License-Identifier: MIT */
#pragma once
/** Search the text of Postfix's header_checks: their parameters, and their tables. */
#include <limits.h>
#include <stdbool.h>

/** Find the next match in a line of *text, and move behind it.
 * @param out  gets the second group of the pattern */
bool checks_next_match(const char **text, const char *pattern, char out[PATH_MAX]);

/** Find the next table in the value of a parameter: a path, or rules in braces. */
bool checks_next_table(const char **checks, char table[PATH_MAX]);

/** Can one of these rules remove or replace the Received header with the login? */
bool checks_change_header(const char *rules);
