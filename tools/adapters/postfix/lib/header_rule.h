/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The period in which a rule of header_checks could remove Received headers before a filter. The
 * starter notes it in a file (watcher/header_checks.h), for those who read queue files.
 * It is a period, so that mail which was queued under a rule is not believed afterwards.
 *
 * The file has the lines "1 SINCE UNTIL", where 1 is its version, and the name of the table.
 */
#include <time.h>

#include "tools/adapters/postfix/lib/protocol.h"

#define HEADER_RULE_FILE WATCHER_DIRECTORY "/header-rule"

struct header_rule {
    time_t since; /**< 0: there has been no such rule */
    time_t until; /**< 0: it still exists */
};

/** Parse the text of the file. Another version gives all 0, as if there had been no rule. */
struct header_rule header_rule_parse(const char *text);

/** Read the file, from Postfix's queue directory as the working directory. */
struct header_rule header_rule_read(void);
