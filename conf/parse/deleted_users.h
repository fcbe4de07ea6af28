/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Queued mail has the number of its local user, and outlives that account. So a [limit] that still
 * lists uid:NAME of a deleted user keeps the number from the rules in force, until another account
 * gets it. That number is no part of the digest, and is never stored.
 */
#include "conf/ruleset/ruleset.h"

/** Add those numbers from `old`. @return false: out of memory */
bool conf_keep_deleted_users(struct conf *conf, const struct conf *old);

/** As ruleset_compile(), with those numbers. */
int ruleset_compile_with_deleted_users(const struct conf *conf, const struct ruleset *in_force,
                                       void **out, size_t *size);
