/* SPDX-License-Identifier: MIT */
#pragma once
/** The commands' output of texts that strangers may have chosen. */
#include <stdio.h>

/** Print a text from another source, with '?' instead of control characters, which could affect the
 * terminal. */
void print_text(const char *text);
/** Print a formatted line, with '?' in place of control characters. */
void print_line(FILE *out, const char *format, ...) __attribute__((format(printf, 2, 3)));
/** As print_line() to stdout, but wrap lines on a terminal, with a hanging indent. */
void print_wrapped(int indent, const char *format, ...) __attribute__((format(printf, 2, 3)));
