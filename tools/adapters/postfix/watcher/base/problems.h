/* SPDX-License-Identifier: MIT */
#pragma once
/** Warnings for Postfix's log, for `slotshare postfix check` and for the report. */
#include <stdbool.h>
#include <stddef.h>

/** The kinds of warning. Their order decides where they are shown, apart from the log. */
enum problem {
    /* Shown by `slotshare postfix check`, and in the report */
    PROBLEM_PRESENCE,
    PROBLEM_SEGMENT,
    PROBLEM_LISTING,
    PROBLEM_RETRY,
    PROBLEM_KEEPER,
    PROBLEM_RESOURCES,
    PROBLEM_PROTOCOL,
    PROBLEM_QUEUE_FILE,
    PROBLEM_TLS,
    PROBLEM_SENDERS,
    PROBLEM_EXPIRY,
    PROBLEM_LAST_ATTEMPT,
    PROBLEM_LOGINS,
    PROBLEM_CHECKED, /**< no problem, but the end of that group */

    /* Only logged */
    PROBLEM_RECIPIENTS, /**< oversized.c reports these by sender */
    PROBLEM_ABORTED,
    PROBLEM_ADDRESS,
    PROBLEMS
};

/** Make this the present text of a problem. It is also written to Postfix's log, unless a
 * problem of this kind was logged in the last five minutes. */
void problem_set(enum problem problem, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
void problem_clear(enum problem problem);

/** Write the present problems that `slotshare postfix check` shows, one per line. */
void problems_list(char *out, size_t size);

struct mail_report;

/** Add the present problems to the report for `slotshare status`. */
void problems_add_to_report(struct mail_report *report);

/** Write a line that is no warning to Postfix's log. This makes the text printable.
 * @return false: the log cannot take it now */
bool problems_log_info(char *text);

/** Take over a socket to postlogd(8), for a Postfix with maillog_file. */
void problems_set_postlog_socket(int fd);
