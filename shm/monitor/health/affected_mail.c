/* SPDX-License-Identifier: MIT */
/*
 * Say which mail a problem concerns (enum problem_mail in list.h). That follows from two fields of
 * the problem, which bridges of all versions send: its `kind`, and `about`, which names the
 * counter, receiver or other thing that has the problem. A kind that is not listed concerns all
 * mail, so a new one is never hidden.
 */
#include <string.h>

#include "base/macros.h"
#include "shm/monitor/health/list.h"

/* The first row that matches decides, so the rows for one `about` precede the general one. */
static const struct {
    const char *kind;
    const char *about; /* NULL: any; "": only a problem that names nothing */
    enum problem_mail mail;
} kinds[] = {
    {PROBLEM_WAITS, NULL, PROBLEM_MAIL_OF_LIMIT},
    {PROBLEM_OVERRIDE, NULL, PROBLEM_MAIL_OF_LIMIT},
    {PROBLEM_FLOOD, NULL, PROBLEM_MAIL_OF_LIMIT},
    {"outlives-queue", NULL, PROBLEM_MAIL_OF_LIMIT},
    {"gate-uncounted", NULL, PROBLEM_MAIL_OF_LIMIT},
    {"paced", "", PROBLEM_MAIL_NONE},
    {"paced", NULL, PROBLEM_MAIL_OF_LIMIT},
    {"stuck", "", PROBLEM_MAIL_ALL},
    {"stuck", "exim", PROBLEM_MAIL_ALL},
    {"stuck", MAIL_ROW_OF_SENDERS, PROBLEM_MAIL_ALL},
    {"stuck", NULL, PROBLEM_MAIL_OF_LIMIT},
    {"unreachable", "", PROBLEM_MAIL_ALL},
    {"unreachable", MAIL_CONTENT_FILTER, PROBLEM_MAIL_ALL},
    {"unreachable", NULL, PROBLEM_MAIL_TO_RECEIVER},
    {"refused", "", PROBLEM_MAIL_TO_OTHER_DOMAINS},
    {"refused", MAIL_CONTENT_FILTER, PROBLEM_MAIL_ALL},
    {"refused", NULL, PROBLEM_MAIL_TO_RECEIVER},
    {"blocked", NULL, PROBLEM_MAIL_TO_RECEIVER},
    {"all-held", NULL, PROBLEM_MAIL_OF_CLOSED_LIMITS},
    {"clock", NULL, PROBLEM_MAIL_OF_SCHEDULES},
    {"quota-set-aside", NULL, PROBLEM_MAIL_OF_QUOTAS},
    {"quota-assumed", NULL, PROBLEM_MAIL_OF_QUOTAS},
    {"state-in-memory", NULL, PROBLEM_MAIL_OF_QUOTAS},
    {"state", "quotas", PROBLEM_MAIL_OF_QUOTAS},
    {"state", "pauses", PROBLEM_MAIL_NONE},
    {PROBLEM_PAUSE, NULL, PROBLEM_MAIL_NONE}, /* `explain` reads the pauses themselves */
    {PROBLEM_REJECTED, NULL, PROBLEM_MAIL_NONE},
    {PROBLEM_QUOTA_LOW, NULL, PROBLEM_MAIL_NONE},
    {PROBLEM_NOTIFY, NULL, PROBLEM_MAIL_NONE},
    {PROBLEM_RECORD, NULL, PROBLEM_MAIL_NONE},
    {"more", NULL, PROBLEM_MAIL_NONE},
};

enum problem_mail problem_mail_of_kind(const char *kind, const char *about) {
    /* A holder's warning is about a word, or about the counter of a rate, which has a comma. */
    if (strcmp(kind, "holder") == 0 && strchr(about, ',') != NULL) {
        return PROBLEM_MAIL_OF_LIMIT;
    }

    for (size_t i = 0; i < ARRAY_SIZE(kinds); i++) {
        if (strcmp(kinds[i].kind, kind) == 0 &&
            (kinds[i].about == NULL || strcmp(kinds[i].about, about) == 0)) {
            return kinds[i].mail;
        }
    }
    return PROBLEM_MAIL_ALL;
}
