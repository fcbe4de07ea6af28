/* SPDX-License-Identifier: MIT */
#include "conf/base/errors.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* The line of errors about the file as a whole that come last. */
#define LAST UINT32_MAX

void errors_add(struct errors *errors, uint32_t line, const char *format, ...) {
    struct conf_errors *found = &errors->found;
    char place[4352];
    char *message = NULL;
    char *text = NULL;
    if (errors->quiet || (found->count >= ERRORS_MAX && line != LAST)) {
        errors->cut = !errors->quiet;
        return;
    }
    if (found->line == NULL) {
        found->line = calloc(sizeof errors->line / sizeof *errors->line, sizeof *found->line);
    }
    va_list arguments;
    va_start(arguments, format);
    message = vasprintf(&message, format, arguments) >= 0 ? message : NULL;
    va_end(arguments);
    conf_format_position(errors->file, errors->files, line, place, sizeof place);
    if (found->line == NULL || message == NULL ||
        asprintf(&text, "%s: %s", line == 0 || line == LAST ? errors->file : place, message) < 0) {
        errors->no_memory = true;
        free(message);
        return;
    }
    free(message);
    size_t at = found->count++;
    for (; at > 0 && errors->line[at - 1] > line; at--) { /* after those of the same line */
        found->line[at] = found->line[at - 1];
        errors->line[at] = errors->line[at - 1];
    }
    found->line[at] = text;
    errors->line[at] = line;
}

struct errors_location errors_format_location(const struct errors *errors, uint32_t other,
                                              uint32_t line) {
    struct errors_location here;
    struct errors_location place;
    conf_format_position(errors->file, errors->files, line, here.text, sizeof here.text);
    conf_format_position(errors->file, errors->files, other, place.text, sizeof place.text);
    const char *colon = strrchr(place.text, ':');
    if (colon != NULL && strncmp(here.text, place.text, (size_t)(colon + 1 - place.text)) == 0) {
        (void)snprintf(here.text, sizeof here.text, "line %s", colon + 1);
        return here;
    }
    return place;
}

bool errors_any(const struct errors *errors) {
    return errors->found.count > 0 || errors->no_memory;
}

void errors_sort_and_export(struct errors *errors, struct conf_errors *out) {
    if (errors->cut) {
        errors_add(errors, LAST, "more than %d errors: the rest is not shown", ERRORS_MAX);
    }
    if (errors->no_memory) {
        errors_add(errors, LAST, "not read completely: out of memory");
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
    *errors = (struct conf_errors){NULL, 0};
}
