/* SPDX-License-Identifier: MIT */
#pragma once
/** slotshare explain: the clauses about an operator's pauses. */
#include "tools/slotshare/explain/explain.h"

/** Write the verdict if a pause holds the mail in question, or would but for a relay.
 * @return false: there is no such pause */
bool explain_write_verdict_paused(FILE *line, const struct findings *facts);

/** Write a clause about the pauses that may hold some of the mail, because the question leaves its
 * sender or its receiver open. */
void explain_write_other_pauses(FILE *line, const struct findings *facts);
