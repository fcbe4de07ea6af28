/* SPDX-License-Identifier: MIT */
/* Print texts that strangers may have chosen, such as the replies of receivers. A control character
 * in such a text could send commands to the operator's terminal, so each is printed as '?'. */
#include "tools/lib/print.h"

#include <limits.h>
#include <stdarg.h>

#include "shm/util/text.h"

/* The sizes of the buffers. A longer text is cut. */
enum { TEXT_SIZE = 2048, FORMATTED_SIZE = 4096 };

void print_text(const char *text) {
    char line[TEXT_SIZE];

    /* Make a printable copy, with a width so large that only the buffer cuts it. */
    (void)text_truncate_to_width(line, sizeof line, text, (int)sizeof line, /* ellipsis = */ NULL);
    fputs(line, stdout);
}

void print_line(FILE *out, const char *format, ...) {
    char text[FORMATTED_SIZE];
    va_list values;
    va_start(values, format);
    (void)vsnprintf(text, sizeof text, format, values);
    va_end(values);

    fprintf(out, "%s\n", text_make_printable(text));
}

void print_wrapped(int indent, const char *format, ...) {
    char text[FORMATTED_SIZE];
    va_list values;
    va_start(values, format);
    (void)vsnprintf(text, sizeof text, format, values);
    va_end(values);

    /* Wrap only on a terminal. */
    const int columns = text_terminal_width(stdout);
    const int width = columns > 0 ? columns : INT_MAX;
    text_wrap(stdout, text_make_printable(text), width, /* first_indent = */ 0,
              /* later_indent = */ indent);
}
