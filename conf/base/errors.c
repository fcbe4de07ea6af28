/* SPDX-License-Identifier: MIT */
/*
 * Collect the errors of a configuration. The checks do not find them in the order of their lines,
 * so each is inserted at its place: errors->found.line[i] is the text of an error, and
 * errors->line[i] is the number of its line. Errors about the file as a whole come first.
 */
#include "conf/base/errors.h"
#include "base/macros.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* The line number of the closing remarks, which sort after all errors and are never dropped. */
#define LINE_LAST UINT32_MAX
#define LINE_WHOLE_FILE 0

enum { POSITION_SIZE = 4096 + 256 }; /* a path, and a line number */

void errors_add(struct errors *errors, uint32_t line, const char *format, ...) {
    struct conf_errors *found = &errors->found;
    char position[POSITION_SIZE];
    char *message = NULL;
    char *text = NULL;

    if (errors->quiet || (found->count >= ERRORS_MAX && line != LINE_LAST)) {
        errors->cut = !errors->quiet;
        return;
    }
    if (found->line == NULL) {
        found->line = calloc(ARRAY_SIZE(errors->line), sizeof *found->line);
    }

    va_list arguments;
    va_start(arguments, format);
    if (vasprintf(&message, format, arguments) < 0) {
        message = NULL;
    }
    va_end(arguments);

    conf_format_position(errors->file, errors->files, line, position, sizeof position);
    const bool is_about_file = line == LINE_WHOLE_FILE || line == LINE_LAST;
    const char *prefix = is_about_file ? errors->file : position;
    if (found->line == NULL || message == NULL || asprintf(&text, "%s: %s", prefix, message) < 0) {
        errors->no_memory = true;
        free(message);
        return;
    }
    free(message);

    /* Insert it after all errors of the same or an earlier line. */
    size_t i = found->count++;
    for (; i > 0 && errors->line[i - 1] > line; i--) {
        found->line[i] = found->line[i - 1];
        errors->line[i] = errors->line[i - 1];
    }
    found->line[i] = text;
    errors->line[i] = line;
}

struct errors_location errors_format_location(const struct errors *errors, uint32_t other,
                                              uint32_t line) {
    struct errors_location here;
    struct errors_location there;
    conf_format_position(errors->file, errors->files, line, here.text, sizeof here.text);
    conf_format_position(errors->file, errors->files, other, there.text, sizeof there.text);

    /* If both begin with the same "FILE:", the number is enough. */
    const char *colon = strrchr(there.text, ':');
    if (colon != NULL && strncmp(here.text, there.text, (size_t)(colon + 1 - there.text)) == 0) {
        (void)snprintf(here.text, sizeof here.text, "line %s", colon + 1);
        return here;
    }
    return there;
}

bool errors_any(const struct errors *errors) {
    return errors->found.count > 0 || errors->no_memory;
}

void errors_sort_and_export(struct errors *errors, struct conf_errors *out) {
    if (errors->cut) {
        errors_add(errors, LINE_LAST, "more than %d errors: the rest is not shown", ERRORS_MAX);
    }
    if (errors->no_memory) {
        errors_add(errors, LINE_LAST, "not read completely: out of memory");
    }

    if (out != NULL) {
        *out = errors->found;
    } else {
        conf_errors_free(&errors->found);
    }
}

void conf_errors_free(struct conf_errors *errors) {
    for (size_t i = 0; i < errors->count; i++) {
        free(errors->line[i]);
    }
    free(errors->line);
    *errors = (struct conf_errors){.line = NULL, .count = 0};
}
