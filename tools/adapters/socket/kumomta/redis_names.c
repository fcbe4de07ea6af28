/* SPDX-License-Identifier: MIT */
#include "tools/adapters/socket/kumomta/redis_names.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { KEY_BYTES = NAME_LENGTH_MAX + 2 }; /* a name that is too long stays so */

/* Return the part of a name that identifies it: see find_lease_name_entry(). */
static const char *key_of_name(const char *name, char room[KEY_BYTES]) {
    if (strncmp(name, "slotshare ", strlen("slotshare ")) != 0) {
        return name;
    }
    const char *domain = strstr(name, " domain="), *skip = strstr(name, " skip=");
    const char *host = domain != NULL ? strstr(domain, " host=") : NULL;
    const char *idle = host != NULL ? strstr(host, " idle=") : NULL;
    if (idle != NULL) {
        (void)snprintf(room, KEY_BYTES, "%.*s%.*s idle=", (int)(domain - name), name,
                       (int)(idle - host), host);
    } else {
        (void)snprintf(room, KEY_BYTES, "%.*s", skip != NULL ? (int)(skip - name) : KEY_BYTES,
                       name);
    }
    return room;
}

struct limited **find_lease_name_entry(struct service *service, const char *name) {
    char room[KEY_BYTES];
    const char *key = key_of_name(name, room);
    struct limited **link = &service->kumomta->limited[limits_hash_name(key) % NAME_HASHES];
    while (*link != NULL && strcmp((*link)->name, key) != 0) {
        link = &(*link)->next;
    }
    return link;
}

struct limited *find_or_add_lease_name_entry(struct service *service, const char *name) {
    struct limited **link = find_lease_name_entry(service, name);
    char room[KEY_BYTES];
    const char *key = key_of_name(name, room);
    const size_t length = strlen(key);
    if (*link == NULL && service->kumomta->limited_count < NAMES_MAX && length <= NAME_LENGTH_MAX &&
        (*link = calloc(1, sizeof **link + length + 1)) != NULL) {
        memcpy((*link)->name, key, length);
        service->kumomta->limited_count++;
    }
    return *link;
}

struct limited *find_entry_of_queue(struct service *service, const char *kind, const char *binding,
                                    const char *site, bool add) {
    char name[NAME_LENGTH_MAX + 1];
    (void)snprintf(name, sizeof name, "\n%s %s %s", kind, binding != NULL ? binding : "",
                   site != NULL ? site : "");
    return add ? find_or_add_lease_name_entry(service, name)
               : *find_lease_name_entry(service, name);
}

static bool log_rate_limit_allows(struct service *service, const char *name) {
    enum { QUIET_MS = 60000 };
    struct limited *limited = find_or_add_lease_name_entry(service, name);
    if (limited == NULL || service_clock() < limited->quiet_until) {
        return false;
    }
    limited->quiet_until = service_clock() + QUIET_MS;
    return true;
}

void log_rate_limited_per_name(struct service *service, const char *name, const char *text) {
    if (log_rate_limit_allows(service, name)) {
        service_log("%s", text);
    }
}

void log_why_mail_waits(struct service *service, const char *name, const char *reason) {
    if (log_rate_limit_allows(service, name)) {
        service_log("mail of KumoMTA waits for \"%.300s\": %s", name, reason);
    }
}

const char *explain_refusal(struct service *service, int result,
                            struct slotshare_explanation *why) {
    if (result == SLOTSHARE_FULL && service->segment.handle != NULL &&
        slotshare_refused(service->segment.handle, why) == SLOTSHARE_OK && !why->would_admit) {
        return why->reason;
    }
    return result == SLOTSHARE_EINVAL ? "too many hosts or limits for one site"
                                      : service_error_text(service, result);
}
