/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Find the limits of the mail that the operator of `slotshare explain` asks about: the *question*.
 *
 * A counter is *exclusive* if only the mail in question has it, and *shared* if unrelated mail has
 * it too. An *identity* is a binding with a source address and a sender (conf/base/sender.h).
 */
#include "conf/base/sender.h"
#include "tools/slotshare/explain/explain.h"
#include "tools/slotshare/limits/limit_source.h"

/* The mail that the operator asks about. */
struct question {
    const struct limits *limits;
    const struct findings *facts;
    struct identity from; /* only the parts that the operator has named */
    /* An object with a key for each counter of this mail. Its value is true if the counter is
     * exclusive, and false if it is shared. */
    json_t *counters;
};

bool question_has_receiver(const struct findings *facts);

/** Fill in question->counters. */
void question_find_counters(struct question *question, const struct problem_list *all_problems);

/** Find the limits of a connection. Invalid names have none. */
void question_find_limits(const struct question *question, struct slotshare_connection to,
                          struct slotshare_explanation *why);

bool question_limits_include(const struct slotshare_explanation *why, const char *counter);

/** Return whether this connection counts against the counter in the question, and unrelated mail
 * does not. */
bool question_leads_to_asked_counter(const struct question *question,
                                     struct slotshare_connection to);

/** Return whether a limit that is not in question->counters has a part of the mail. */
bool question_has_mail_in_other_counter(const struct question *question, const char *counter);

/** Return whether some of the mail is under a counter or a section.
 * @param about  its name, as a problem has it */
bool question_is_under_limit(const struct question *question, const char *about);

/** Return whether a problem's `about` is the counter of a limit of facts->why, or its section. */
bool explain_is_about_limit(const struct findings *facts, const struct slotshare_limit *limit,
                            const char *about);
