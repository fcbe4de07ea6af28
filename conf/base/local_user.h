/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The names of a local user. A mail server knows only its number, but 1000 can be web1 on one host
 * and a bakery on the next. So slotshare_with_sender() adds the name that /etc/passwd has, and the
 * user counts by that name on all hosts. A list can name the user in two ways:
 *
 *     sender                    counts as    is also listed as
 *     uid:1000/web1             uid:web1     uid:1000
 *     uid:1000                  itself       uid:1000/     no name is known
 *     uid:1000/host:192.0.2.1   itself       uid:1000      a user of that other host
 *
 * A pause of web1 must hold its queued mail after the account is deleted, and after the next user
 * has got its number. So on a host that has web1, the pause also lists "uid:1000/", and
 * "uid:1000/host:". That stands for any named user 1000 of this host, but for none of another.
 *
 * No directory such as LDAP is asked. It can be slow or down, which would stall mail, or give a
 * user a second name and so a second quota. Its users have one number on all hosts, and count by
 * that.
 */
#include <stdbool.h>
#include <string.h>

#include "conf/base/sender.h"

static inline bool sender_is_local_user(const char *sender) {
    return strncmp(sender, USER_PREFIX, strlen(USER_PREFIX)) == 0;
}

/** Return whether what follows USER_PREFIX is a number as in the table, and not a name. */
bool local_user_is_number(const char *user);

/** Return whether a listed name has the form "uid:1000/host:". */
bool local_user_is_of_this_host(const char *listed);

/** The two right columns of the table. Any other sender counts as itself. */
struct sender_forms {
    char counted[SLOTSHARE_SENDER_MAX + 1];
    char also[SLOTSHARE_SENDER_MAX + 1]; /**< "": none */
    char here[SLOTSHARE_SENDER_MAX + 1]; /**< of a named user, as "uid:1000/host:"; "": none */
};

/** @param sender  normalized */
struct sender_forms sender_forms(const char *sender);

/** Return whether a listed name, which can be a pattern, stands for a normalized sender. */
bool sender_is_listed_as(const char *sender, const char *listed);

/** Write "uid:NUMBER" of a local user to `out`, which has room for the sender, and can be it.
 * @return false: the sender has no number */
bool local_user_number(const char *sender, char *out);

/** Return whether a sender, in any of its forms, is the user of this process, unless that is root.
 */
bool local_user_is_self(const char *sender);

/** If a normalized sender is "uid:NUMBER", append the name of that user, if it has one. */
void local_user_add_name(char sender[SLOTSHARE_SENDER_MAX + 1]);
