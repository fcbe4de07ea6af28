/* SPDX-License-Identifier: MIT */
#pragma once
/** slotshare explain: find the override of a limit, and say who has set it, and until when. */
#include "tools/slotshare/explain/explain.h"

/** Return the limit that the file sets for this counter. An override may have made its section. */
int limit_without_override(const struct findings *facts, const struct slotshare_limit *limit,
                           const json_t *override);

/** Return whether an override makes a section that this limit does not have yet. */
bool override_creates_new_section(const json_t *override, const struct slotshare_limit *limit);

/** Return whether an override has the number that applies. A raise can wait for long. */
bool override_is_in_force(const json_t *override, const struct slotshare_limit *limit);

/** Return the override that sets this limit, or else the last that is to; NULL: it has none. */
const json_t *explain_find_override_of_limit(const struct findings *facts,
                                             const struct slotshare_limit *limit);

/** Add the override of this limit, if it has one. */
void explain_write_override_clause(FILE *line, const struct findings *facts,
                                   const struct slotshare_limit *limit);

const char *explain_name_of_limit(const struct findings *facts,
                                  const struct slotshare_limit *limit);
