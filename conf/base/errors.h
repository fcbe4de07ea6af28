/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Collect the errors of a configuration file while it is parsed, so that one run can report all of
 * them, sorted by line. Not thread-safe for the same object.
 */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "conf/conf.h"

enum { ERRORS_MAX = 1000 }; /* a file with more errors is not a configuration file */

struct errors {
    const char *file;  /**< the path of the file; must outlive this */
    const char *files; /**< the further files, as in struct conf */
    struct conf_errors found;
    /** The line number of each error, sorted. The two extra places are for the closing remarks of
     * errors_sort_and_export(). */
    uint32_t line[ERRORS_MAX + 2];
    bool quiet;     /**< ignore errors */
    bool cut;       /**< there were more than ERRORS_MAX */
    bool no_memory; /**< out of memory, which is always an error */
};

/** Add an error, in the order of the lines. line 0: about the file as a whole. */
__attribute__((format(printf, 3, 4))) void errors_add(struct errors *errors, uint32_t line,
                                                      const char *format, ...);

struct errors_location {
    char text[320];
};

/** Return how a message about `line` refers to the line `other`: "line 7", or "FILE:7" if that is
 * in another file. */
struct errors_location errors_format_location(const struct errors *errors, uint32_t other,
                                              uint32_t line);

/** Return whether there are errors. */
bool errors_any(const struct errors *errors);

/** Hand over all errors, sorted by line. Call this once. If memory is out, there can be none
 * although errors_any() was true.
 * @param out  NULL: free them */
void errors_sort_and_export(struct errors *errors, struct conf_errors *out);
