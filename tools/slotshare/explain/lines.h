/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * slotshare explain: print lines that are never wider than the terminal. A name can be longer than
 * a line, so unlike text_wrap(), these also break a word. Characters that are not printable become
 * '?'. Outside a terminal, nothing is broken.
 */
#include <stdio.h>

enum { LINES_INDENT = 2 /**< the usual indent of a line that continues another */ };

/** Print a text. Its first line gets `first_indent` spaces, and each further one `later_indent`. */
void lines_print(FILE *out, const char *text, int first_indent, int later_indent);

/** As lines_print(), but format the text, and do not indent its first line. */
void lines_printf(FILE *out, int later_indent, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/** Print a command so that a shell reads its lines, if they are pasted, as the same words. */
void lines_print_command(FILE *out, const char *command, int indent);
