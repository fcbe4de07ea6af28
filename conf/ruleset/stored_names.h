/* SPDX-License-Identifier: MIT */
#pragma once
/** Translate the names of the counters of renamed quotas (conf/base/renamed.h) in a rule set.
 * Like all of a lookup, this allocates nothing, and survives a rule set that is overwritten. */
#include "conf/ruleset/format.h"

static inline bool compiled_has_renamed(const struct compiled *compiled) {
    return load32(&compiled->header->version) == COMPILED_VERSION_RENAMED;
}

/** Replace the written name in a match by the stored one. */
void stored_names_apply(const struct compiled *compiled, struct ruleset_match *match);

/** A stored name has no stem in it that can be told from its other parts, so it has to be tried in
 * so many ways. */
enum { STORED_NAMES_GUESSES = 4 };

/** Write what a stored name would be as written, if it is that of a renamed quota. The caller
 * checks that by a lookup. @return false: not by this guess */
bool stored_names_guess_written(const struct compiled *compiled, const char *stored, unsigned guess,
                                char out[SLOTSHARE_COUNTER_MAX + 1]);
