/* SPDX-License-Identifier: MIT */
#include "tools/lib/service.h"

#include <stdarg.h>
#include <stdio.h>
#include <sys/resource.h>

#include "shm/util/text.h"

void service_log(const char *format, ...) {
    char line[4096];
    va_list arguments;
    va_start(arguments, format);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): va_start() is above */
    (void)vsnprintf(line, sizeof line, format, arguments);
    va_end(arguments);
    fprintf(stderr, "%s: %s\n", service_program, text_make_printable(line));
}

uint64_t service_raise_fd_limit(void) {
    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) != 0) {
        return 0;
    }
    files.rlim_cur = files.rlim_max;
    (void)setrlimit(RLIMIT_NOFILE, &files);
    return files.rlim_max;
}
