/* SPDX-License-Identifier: MIT */
#pragma once
/** Warnings for Postfix's log, for `slotshare postfix check` and for the report. */
#include <stddef.h>

enum problem {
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
    PROBLEM_CHECKED, /**< `check` does not list those after it */
    PROBLEM_RECIPIENTS,
    PROBLEM_ABORTED,
    PROBLEM_ADDRESS,
    PROBLEMS
};

/** Write a warning to Postfix's log, unless one of this kind is recent. */
void problem_set(enum problem problem, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
void problem_clear(enum problem problem);

/** Write the present problems, one per line. */
void problems_list(char *out, size_t size);

struct mail_report;
void problems_add_to_report(struct mail_report *report);

/** Take over a socket to postlogd(8), for a Postfix with maillog_file. */
void problems_set_postlog_socket(int fd);
