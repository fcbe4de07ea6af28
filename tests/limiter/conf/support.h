/* SPDX-License-Identifier: MIT */
#pragma once
/** Configurations as text, for tests. */
#include "conf/conf.h"
#include "conf/ruleset/ruleset.h"
#include "tests/kit/c/run.h"

/** Keep what a test has made until the program ends, so that nobody frees it. @return it */
void *support_keep(void *made);

/** Load `length` bytes from a temporary file. Results as conf_load(). Messages have another file
 * name each time; see support_errors(). */
int support_load(const char *text, size_t length, struct conf **out, struct conf_errors *errors);

/** Load a text that must be valid, and keep the result. */
struct conf *support_conf(const char *text);

/** Load a text that must have exactly these errors: `expected` has one line for each, as "LINE:
 * message" ("0: message": about the file as a whole). */
void support_errors(const char *text, const char *expected);
void support_errors_in(const char *text, size_t length, const char *expected);

/** A text and its expected errors, for support_errors(). */
struct support_wrong {
    const char *text, *errors;
};
void support_wrong(const struct support_wrong *wrong, size_t count);
#define SUPPORT_WRONG(rows) support_wrong(rows, sizeof(rows) / sizeof *(rows))

/** Append to a text, which must fit into `size` bytes. */
__attribute__((format(printf, 3, 4))) void support_append(char *text, size_t size,
                                                          const char *format, ...);

/** Compile a text that must be valid, and keep the result. */
struct ruleset support_rules(const char *text);

/** Resolve a connection. This must succeed. */
struct ruleset_match support_resolve(const struct ruleset *rules, const char *binding,
                                     const char *domain, const char *host);
