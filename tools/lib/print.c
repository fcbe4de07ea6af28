/* SPDX-License-Identifier: MIT */
#include "tools/lib/print.h"

#include <limits.h>
#include <stdarg.h>

#include "shm/util/text.h"

void print_text(const char *text) {
    char line[2048];
    (void)text_truncate_to_width(line, sizeof line, text, (int)sizeof line, NULL);
    fputs(line, stdout);
}

void print_line(FILE *out, const char *format, ...) {
    char text[4096];
    va_list values;
    va_start(values, format);
    (void)vsnprintf(text, sizeof text, format, values);
    va_end(values);
    fprintf(out, "%s\n", text_make_printable(text));
}

void print_wrapped(int indent, const char *format, ...) {
    char text[4096];
    va_list values;
    va_start(values, format);
    (void)vsnprintf(text, sizeof text, format, values);
    va_end(values);
    const int columns = terminal_width(stdout);
    text_wrap(stdout, text_make_printable(text), columns > 0 ? columns : INT_MAX, 0, indent);
}
