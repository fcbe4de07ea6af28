/* SPDX-License-Identifier: MIT */
/* Read the period in which a rule of header_checks could remove Received headers. The starter,
 * which is the process that runs the watcher, writes it to HEADER_RULE_FILE. The first line has the
 * version of the format, and the start and the end of the period in seconds since 1970:
 *
 *     1 1767225600 0
 *
 * A missing number reads as 0. So does each number of a file with another version. */
#include "tools/adapters/postfix/lib/header_rule.h"

#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

enum { FORMAT_VERSION = 1 };

struct header_rule header_rule_parse(const char *text) {
    struct header_rule rule = {0};
    char *rest = NULL;

    if (strtol(text, &rest, 10) == FORMAT_VERSION) {
        rule.since = (time_t)strtoll(rest, &rest, 10);
        rule.until = (time_t)strtoll(rest, NULL, 10);
    }
    return rule;
}

struct header_rule header_rule_read(void) {
    const int fd = open(HEADER_RULE_FILE, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) {
        return (struct header_rule){0};
    }

    char text[64] = ""; /* only the first line is needed */
    const ssize_t length = pread(fd, text, sizeof text - 1, 0);
    (void)close(fd);
    return header_rule_parse(length > 0 ? text : "");
}
