/* SPDX-License-Identifier: MIT */
/*
 * Look up the local users that a configuration names as senders, and find senders that are probably
 * mistyped. A sender that matches no mail is not limited, and nothing else would show that.
 *
 * Mail servers name a local user by number, as in uid:1000. An operator may also write uid:alice,
 * which has to be converted with the user database of this host.
 */
#include "conf/check/senders.h"

#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "conf/base/name.h"

#define USER_PREFIX "uid:"

enum { PASSWD_STRINGS_SIZE = 4096 }; /* for the strings of a struct passwd */

static bool has_prefix(const char *text, const char *prefix) {
    return strncasecmp(text, prefix, strlen(prefix)) == 0;
}

long sender_find_user(const char *name) {
    char strings[PASSWD_STRINGS_SIZE];
    struct passwd entry;
    struct passwd *found = NULL;

    (void)getpwnam_r(name, &entry, strings, sizeof strings, &found);
    return found != NULL ? (long)found->pw_uid : -1;
}

bool sender_names_user(const char *sender) {
    if (!has_prefix(sender, USER_PREFIX)) {
        return false;
    }

    const char *name = sender + strlen(USER_PREFIX);
    const bool is_number = *name != '\0' && name[strspn(name, "0123456789")] == '\0';
    return !is_number;
}

bool sender_is_unused_number(const char *sender) {
    if (!has_prefix(sender, USER_PREFIX) || sender_names_user(sender)) {
        return false;
    }

    char strings[PASSWD_STRINGS_SIZE];
    struct passwd entry;
    struct passwd *found = NULL;
    const uid_t user = (uid_t)strtoul(sender + strlen(USER_PREFIX), NULL, 10);

    (void)getpwuid_r(user, &entry, strings, sizeof strings, &found);
    return found == NULL;
}

const char *sender_resolve_user(const char *sender, char buffer[SLOTSHARE_SENDER_MAX + 1]) {
    if (!sender_names_user(sender)) {
        return sender;
    }

    const long user = sender_find_user(sender + strlen(USER_PREFIX));
    (void)snprintf(buffer, SLOTSHARE_SENDER_MAX + 1, USER_PREFIX "%ld", user);
    return user >= 0 ? buffer : NULL;
}

const char *sender_find_mistake(const char *sender) {
    char buffer[SLOTSHARE_SENDER_MAX + 1];
    const bool has_domain = strchr(sender, '@') != NULL;

    if (has_prefix(sender, USER_PREFIX)) {
        if (sender_resolve_user(sender, buffer) != NULL) {
            return NULL;
        }
        return "matches no mail: this host has no such user. Correct the name, or write "
               "uid:NUMBER. If you have deleted the user, its queued mail can leave after "
               "a boot, or once no limit names it: delete that mail with --sender uid:NUMBER";
    }

    if (has_prefix(sender, SENDER_PREFIX)) {
        return "matches no mail: leave out \"" SENDER_PREFIX "\"";
    }
    if (has_prefix(sender, "from:") && (!has_domain || strpbrk(sender, "+=") != NULL)) {
        return "matches no mail: write from:USER@DOMAIN, and end USER before its first + or =";
    }

    const bool looks_like_domain = !has_domain && *sender != '*' && strchr(sender, '.') != NULL;
    if (looks_like_domain) {
        return "matches only a login of just that name. For the senders of a domain, write "
               "*@DOMAIN";
    }
    return NULL;
}
