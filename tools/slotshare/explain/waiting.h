/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Find the way that a domain's waiting mail takes. Only the mail server knows its transport and
 * next hop, but the table of mail shows under which limits it is queued. So a connection is that of
 * waiting mail if it adds a row with a queue to those of the plain connection.
 *
 * Such a row can count mail for any receiver. It then holds this domain's mail if Postfix's
 * tables lead the domain to that binding. Where they do not show that, the answer names its
 * assumption.
 */
#include "tools/slotshare/explain/target.h"
#include "tools/slotshare/limits/limit_source.h"

#define ANY_RECEIVER "unlisted.invalid" /**< a name that no limit has */

/** Add a key for each binding that a file names. A counter of such a section need not have the
 * binding in its name, or may not exist here. conf: can be NULL */
void waiting_add_bindings_of_file(const struct conf *conf, json_t *bindings);

/**
 * Narrow the bindings to try to the one with the most waiting mail, and set
 * target->is_binding_assumed. If there is none, remove those whose mail is for other receivers.
 * @param conf      adds the bindings that it names; can be NULL
 * @param bindings  an object with one key for each
 */
void waiting_choose_bindings(const struct limits *limits, const json_t *table,
                             const struct conf *conf, json_t *bindings, struct target *target);

/** Return whether the target's mail seems to take the relay: the table of mail has no row for a
 * limit that applies only to the direct route. */
bool waiting_takes_relay(const struct limits *limits, const json_t *table,
                         const struct target *target, const struct target *relay);
