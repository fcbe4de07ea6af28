/* SPDX-License-Identifier: MIT */
#pragma once
/** Check a sender that an operator has written against the names that mail servers pass. */
#include <stdbool.h>

#include "conf/conf.h"

/** Return the number of a user of this host; -1: there is none. */
long sender_find_user(const char *name);

/** Has a sender the form uid:NAME, and not uid:NUMBER? */
bool sender_names_user(const char *sender);

/** Is this uid:NUMBER, and has no user of this host that number? */
bool sender_is_unused_number(const char *sender);

/** Convert uid:NAME to uid:NUMBER, which is how mail servers name a local user.
 * @return `buffer`, or `sender` if that has another form; NULL: this host has no such user */
const char *sender_resolve_user(const char *sender, char buffer[SLOTSHARE_SENDER_MAX + 1]);

/** Return why this name probably matches no mail, and what to write; NULL: it looks right. */
const char *sender_find_mistake(const char *sender);

enum sender_kind { SENDER_LOGIN, SENDER_ADDRESS, SENDER_USER, SENDER_DOMAIN };

/** @param sender  as limits list it */
enum sender_kind sender_kind_of(const char *sender);

/** Return the sender or the pattern that a [limit] lists, if that is just one; otherwise NULL. */
const char *sender_sole_of_limit(const struct conf *conf, const struct conf_limit *limit);
