/* SPDX-License-Identifier: MIT */
/* Convert between the names of a local user: see local_user.h. */
#include "conf/base/local_user.h"

#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "conf/base/name.h"
#include "conf/base/passwd_file.h"
#include "conf/base/sender.h"

enum { DIGITS_MAX = sizeof "4294967295" - 1 };

bool local_user_is_number(const char *user) {
    const size_t digits = strspn(user, "0123456789");
    return digits > 0 && digits <= DIGITS_MAX && (user[digits] == '\0' || user[digits] == '/');
}

/* Return the length of "uid:NUMBER" at the start of a sender; 0: it has no number. */
static size_t length_of_number(const char *sender) {
    if (!sender_is_local_user(sender) || !local_user_is_number(sender + strlen(USER_PREFIX))) {
        return 0;
    }
    return strcspn(sender, "/");
}

bool local_user_number(const char *sender, char *out) {
    const size_t length = length_of_number(sender);
    memmove(out, sender, length);
    out[length] = '\0';
    return length > 0;
}

bool local_user_is_of_this_host(const char *listed) {
    const size_t length = length_of_number(listed);
    return length > 0 && strcmp(listed + length, USER_OF_HOST) == 0;
}

struct sender_forms sender_forms(const char *sender) {
    struct sender_forms forms;
    *forms.here = '\0';
    *stpncpy(forms.counted, sender, SLOTSHARE_SENDER_MAX) = '\0';
    if (!local_user_number(sender, forms.also)) {
        return forms;
    }

    const size_t length = strlen(forms.also);
    const char *rest = sender + length;
    if (*rest == '\0') {
        memcpy(forms.also + length, "/", sizeof "/");
    } else if (rest[1] != '\0' && strncmp(rest, USER_OF_HOST, strlen(USER_OF_HOST)) != 0) {
        (void)snprintf(forms.counted, sizeof forms.counted, USER_PREFIX "%s", rest + 1);
        (void)stpcpy(stpcpy(forms.here, forms.also), USER_OF_HOST);
    }
    return forms;
}

bool sender_is_listed_as(const char *sender, const char *listed) {
    struct sender_forms forms = sender_forms(sender);
    if (*forms.also != '\0' && strcmp(forms.also, listed) == 0) {
        return true;
    }

    while (strcmp(forms.counted, listed) != 0) {
        if (!name_widen_to_parent_wildcard(forms.counted)) {
            return false;
        }
    }
    return true;
}

void local_user_add_name(char sender[SLOTSHARE_SENDER_MAX + 1]) {
    struct passwd_user user;
    const size_t length = length_of_number(sender);
    if (length == 0 || sender[length] != '\0') {
        return;
    }

    const unsigned long long number = strtoull(sender + strlen(USER_PREFIX), NULL, 10);
    if (number > UINT32_MAX || !passwd_file_find_number((uid_t)number, &user)) {
        return;
    }

    /* Such a name would be taken for a number, or for a sender at a domain. */
    if (user.name[strspn(user.name, "0123456789")] == '\0' || strpbrk(user.name, "@/") != NULL) {
        return;
    }

    /* Leave out a name that needs a hash, because that would depend on the number. */
    char named[SLOTSHARE_SENDER_MAX + sizeof user.name + 1];
    char normalized[SLOTSHARE_SENDER_MAX + 1];
    (void)snprintf(named, sizeof named, "%s/%s", sender, user.name);
    sender_normalize(named, normalized);
    if (strcasecmp(named, normalized) == 0) {
        memcpy(sender, normalized, sizeof normalized);
    }
}

bool local_user_is_self(const char *sender) {
    char self[SLOTSHARE_SENDER_MAX + 1];
    char number[SLOTSHARE_SENDER_MAX + 1];
    if (!sender_is_local_user(sender) || geteuid() == 0) {
        return false;
    }

    (void)snprintf(self, sizeof self, USER_PREFIX "%u", (unsigned)geteuid());
    if (local_user_number(sender, number)) {
        return strcmp(number, self) == 0;
    }
    local_user_add_name(self);
    return strcmp(sender_forms(self).counted, sender) == 0;
}
