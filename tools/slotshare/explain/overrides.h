/* SPDX-License-Identifier: MIT */
#pragma once
/** slotshare explain: find the override of a limit, and say who has set it, and until when. */
#include "tools/slotshare/explain/explain.h"

/** Return the limit that would apply without this override: the one from which a receiver's
 * reply has lowered it, or else that of the file. SLOTSHARE_UNLIMITED: there is none, or it is
 * unknown. */
int limit_without_override(const struct findings *facts, const struct slotshare_limit *limit,
                           const json_t *override);

/** Return whether an override makes a section that this limit does not have yet. */
bool override_creates_new_section(const json_t *override, const struct slotshare_limit *limit);

/** Return whether an override applies already. A raise can wait long for the other members. An
 * override of NULL counts as in force. */
bool override_is_in_force(const json_t *override, const struct slotshare_limit *limit);

/** Return the override that sets this limit, unless a later one is pending. If none sets it, return
 * the last one. NULL: it has none. */
const json_t *explain_find_override_of_limit(const struct findings *facts,
                                             const struct slotshare_limit *limit);

/** Write who has overridden this limit, from what to what, and until when, if it has an
 * override. */
void explain_write_override_clause(FILE *line, const struct findings *facts,
                                   const struct slotshare_limit *limit);

/** Return the name by which the answer calls a limit: the section that its override creates, or
 * its own section, or else its counter. */
const char *explain_name_of_limit(const struct findings *facts,
                                  const struct slotshare_limit *limit);
