/* SPDX-License-Identifier: MIT */
/* Append what a program sends to syslog to the file $COMPLAINTS. */
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#define EXPORT __attribute__((visibility("default")))
EXPORT void complain(int priority, const char *format, ...) __asm__("syslog");
EXPORT void complain_checked(int priority, int flag, const char *format,
                             ...) __asm__("__syslog_chk");

static void append(const char *format, va_list arguments) {
    FILE *out = fopen(getenv("COMPLAINTS"), "a");
    if (out == NULL) {
        abort();
    }
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): the callers have va_start() */
    (void)vfprintf(out, format, arguments);
    (void)fputc('\n', out);
    (void)fclose(out);
}

void complain(int priority, const char *format, ...) {
    va_list arguments;
    (void)priority;
    va_start(arguments, format);
    append(format, arguments);
    va_end(arguments);
}

void complain_checked(int priority, int flag, const char *format, ...) {
    va_list arguments;
    (void)priority;
    (void)flag;
    va_start(arguments, format);
    append(format, arguments);
    va_end(arguments);
}
