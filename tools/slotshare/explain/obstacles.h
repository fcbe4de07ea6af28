/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * slotshare explain: write the problems that concern the mail. One of them gets its remedy, so that
 * the answer stays short, and the others are named.
 */
#include "tools/slotshare/explain/explain.h"

/** Return the problem that keeps this host's mail from arriving; NULL: there is none. */
const struct problem *explain_find_obstacle(const struct findings *facts);

/** Write an obstacle as a verdict, its cause, and what to do. */
void explain_write_obstacle(FILE *line, const struct findings *facts,
                            const struct problem *obstacle);

/** What the answer has said so far. */
struct answer_state {
    const struct problem *obstacle;      /**< NULL: none */
    const struct slotshare_limit *limit; /**< with its override; NULL: none */
    bool waits;                          /**< that mail waits for that limit */
    bool pace;
};

/** Write the problems that the answer lacks. */
void explain_write_other_problems(FILE *line, const struct findings *facts,
                                  const struct answer_state *said);
