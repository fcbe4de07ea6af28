/* SPDX-License-Identifier: MIT */
/*
 * Look up the local users that a configuration names as senders, and find senders that are probably
 * mistyped. A sender that matches no mail is not limited, and nothing else would show that.
 *
 * A user of a directory counts by its number, as in uid:1000 (local_user.h). An operator may also
 * write uid:alice, which has to be converted with the user database of this host.
 */
#include "conf/check/senders.h"

#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/macros.h"
#include "conf/base/address_name.h"
#include "conf/base/local_user.h"
#include "conf/base/name.h"
#include "conf/base/passwd_file.h"
#include "conf/base/spelling.h"

enum { PASSWD_STRINGS_SIZE = 4096 }; /* for the strings of a struct passwd */

static bool has_prefix(const char *text, const char *prefix) {
    return strncasecmp(text, prefix, strlen(prefix)) == 0;
}

long sender_find_user(const char *name) {
    char strings[PASSWD_STRINGS_SIZE];
    struct passwd entry;
    struct passwd *found = NULL;
    struct passwd_user user;

    if (passwd_file_find_name(name, &user) && strcmp(user.name, name) == 0) {
        return (long)user.number;
    }
    (void)getpwnam_r(name, &entry, strings, sizeof strings, &found);
    return found != NULL ? (long)found->pw_uid : -1;
}

bool sender_names_user(const char *sender) {
    return has_prefix(sender, USER_PREFIX) && !local_user_is_number(sender + strlen(USER_PREFIX));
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
    const bool has_domain = strchr(sender, '@') != NULL;

    if (has_prefix(sender, USER_PREFIX)) {
        if (!sender_names_user(sender) || sender_find_user(sender + strlen(USER_PREFIX)) >= 0) {
            return NULL;
        }
        return "matches no mail here: this host has no such user. Unless another host has it, "
               "correct the name, or write uid:NUMBER. If you have deleted the user, its queued "
               "mail can leave after a boot, or once no limit names it: delete that mail with "
               "--sender uid:NUMBER";
    }

    if (has_prefix(sender, SENDER_PREFIX)) {
        return "matches no mail: leave out \"" SENDER_PREFIX "\"";
    }
    if (has_prefix(sender, ENVELOPE_PREFIX) && (!has_domain || strpbrk(sender, "+=") != NULL)) {
        return "matches no mail: write from:USER@DOMAIN, and end USER before its first + or =";
    }

    const bool looks_like_domain = !has_domain && *sender != '*' && strchr(sender, '.') != NULL;
    if (looks_like_domain) {
        return "matches only a login of just that name. For the senders of a domain, write "
               "*@DOMAIN";
    }
    return NULL;
}

enum sender_kind sender_kind_of(const char *sender) {
    if (has_prefix(sender, ENVELOPE_PREFIX)) {
        return SENDER_ADDRESS;
    }
    if (has_prefix(sender, USER_PREFIX)) {
        return SENDER_USER;
    }
    return *sender == '*' ? SENDER_DOMAIN : SENDER_LOGIN;
}

/* A local user is listed by name and by number, and an international domain also in spellings that
 * have a '_'. The rule set does not keep which of these the file has. */
const char *sender_sole_of_limit(const struct conf *conf, const struct conf_limit *limit) {
    const struct conf_selector *const first = &conf->selector[limit->selector];
    const struct conf_selector *const end = first + limit->selectors;
    const char *sole = NULL;
    bool is_international = false;
    unsigned user_names = 0;
    unsigned user_numbers = 0;
    unsigned others = 0;

    for (const struct conf_selector *each = first; each < end; each++) {
        is_international |= each->part == CONF_PART_SENDER && spelling_is_international(each->name);
    }
    for (const struct conf_selector *each = first; each < end; each++) {
        const bool is_respelled =
            is_international && strchr(strchrnul(each->name, '@'), '_') != NULL;
        if (each->part != CONF_PART_SENDER || is_respelled) {
            continue;
        }

        sole = each->name;
        if (sender_names_user(sole)) {
            user_names++;
        } else if (sender_kind_of(sole) == SENDER_USER) {
            user_numbers++;
        } else {
            others++;
        }
    }
    return others + MAX(user_names, user_numbers) == 1 ? sole : NULL;
}
