/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * slotshare explain: write the problems that concern the mail. To keep the answer short, only one
 * of them gets its remedy, and the others are just named.
 */
#include "tools/slotshare/explain/explain.h"

/** Return the problem that keeps this host's mail from arriving; NULL: there is none. */
const struct problem *explain_find_obstacle(const struct findings *facts);

/** Write an obstacle as a verdict, its cause, and what to do. */
void explain_write_obstacle(FILE *line, const struct findings *facts,
                            const struct problem *obstacle);

/** What the answer has said so far. */
struct answer_state {
    const struct problem *obstacle;      /**< the obstacle that it has named; NULL: none */
    const struct slotshare_limit *limit; /**< it has described this and its override; NULL: none */
    bool waits;                          /**< it has said that mail waits for `limit` */
    bool pace;                           /**< the mail has a pace, which it describes */
};

/** Write the problems that the answer lacks. */
void explain_write_other_problems(FILE *line, const struct findings *facts,
                                  const struct answer_state *said);
