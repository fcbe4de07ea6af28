/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Queued mail has only the number of its local user. It outlives that account, and a directory of
 * users can be silent. So each rule set takes the numbers of named users from the one before it:
 *
 *     a [limit] that lists a uid:NAME which is not found   keeps those that no account has
 *     a pause of uid:NAME                                  keeps them all, until it ends
 *
 * The numbers belong to one host, and are no part of the digest. They travel as a text with lines
 * "SENDER LIMIT", such as "uid:1001 web sites", which the bridge stores for the next boot.
 */
#include "conf/ruleset/ruleset.h"

/** Return that text for a rule set; free() it. NULL: out of memory */
char *ruleset_user_numbers(const struct ruleset *rules);

/** Add the numbers to keep. The text need not be trusted. @return false: out of memory */
bool conf_keep_deleted_users(struct conf *conf, const char *numbers);

/** As ruleset_compile(), with the numbers of the rules in force. */
int ruleset_compile_with_deleted_users(const struct conf *conf, const struct ruleset *in_force,
                                       void **out, size_t *size);

/** Find an *heir*: a user whom a pause holds only because it has the number of a deleted one.
 * @param limit  the name of the pause's limit
 * @param out    gets a sender such as "uid:1001/bakery"; "": there is none */
void ruleset_find_heir(const struct ruleset *rules, const char *limit,
                       char out[SLOTSHARE_SENDER_MAX + 1]);
