/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Choose what `status` says about the mail of a question: its problems, and its row in the table.
 *
 * A question leaves names open, such as the MX host, the binding or the source address, so its mail
 * can be under more limits than the one connection that is explained. A limit that is reached by
 * filling in a binding or a sender counts only if it also names the receiver. Otherwise it would
 * belong to every question.
 */
#include "tools/slotshare/explain/explain.h"
#include "tools/slotshare/limits/limit_source.h"

/**
 * Set facts->problems, `failing` and `failing_is_shared`.
 * @param identity      the binding, address and sender that the options name
 * @param all_problems  all that `slotshare status` lists
 */
void explain_select_problems(const struct limits *limits, const char *identity,
                             const struct problem_list *all_problems, struct findings *facts);

/** Return whether the explained mail goes to this host, domain or relay, as a problem names it. */
bool explain_goes_to(const struct findings *facts, const char *receiver);

/** Return the percentage of a row's recent attempts that delivered nothing. */
int64_t explain_failed_percent(const json_t *row);
