/* SPDX-License-Identifier: MIT */
#pragma once
/** Find the counter that the operand of `slotshare explain` names. */
#include "conf/check/name_fit.h"
#include "tools/slotshare/explain/target.h"

/* Candidates are compared by their urgency. For a limit, that is URGENCY_IDLE plus the used part of
 * its share in thousandths, or at least URGENCY_REFUSED if mail waits or would be refused. */
enum {
    URGENCY_NO_CANDIDATE = -1, /* below that of every candidate */
    URGENCY_UNLIMITED = 0,
    URGENCY_IDLE = 1,
    PER_MILLE = 1000,
};
#define URGENCY_REFUSED (INT64_C(1) << 40)

/** Set out->counter to the most urgent of the counters that a name fits best. One that only covers
 * it as a receiver is left out. @return how it fits */
enum name_fit find_most_relevant_counter(const struct snapshot *snapshot,
                                         const struct typed_name *typed, struct target *out);

/** Find a counter by the name of a part or a section. After a change of count_per, the former
 * counters of a limit remain for a while, so prefer one that the rules still know. */
bool find_named_counter(const struct limits *limits, const struct snapshot *snapshot,
                        const struct typed_name *typed, struct target *out);
