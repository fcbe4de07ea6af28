/* SPDX-License-Identifier: MIT */
#include "tools/lib/postfix/header_rule.h"

#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

struct header_rule header_rule_read(void) {
    struct header_rule rule = {0};
    const int fd = open(HEADER_RULE_FILE, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) {
        return rule;
    }

    char text[64] = "", *rest = NULL;
    if (pread(fd, text, sizeof text - 1, 0) > 0 && strtol(text, &rest, 10) == 1) {
        rule.since = (time_t)strtoll(rest, &rest, 10);
        rule.until = (time_t)strtoll(rest, NULL, 10);
    }
    (void)close(fd);
    return rule;
}
