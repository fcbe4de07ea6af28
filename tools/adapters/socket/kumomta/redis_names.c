/* SPDX-License-Identifier: MIT */
/* The hash table of KumoMTA's names, and logging that is limited to one line a minute for each
 * name. */
#include "tools/adapters/socket/kumomta/redis_names.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* A name that is too long is still too long when it is cut to this size. */
enum { KEY_BYTES = NAME_LENGTH_MAX + 2 };

/* Return the part of a name that identifies it: see find_lease_name_entry(). */
static const char *key_of_name(const char *name, char buffer[KEY_BYTES]) {
    if (strncmp(name, "slotshare ", strlen("slotshare ")) != 0) {
        return name;
    }

    const char *domain = strstr(name, " domain=");
    const char *skip = strstr(name, " skip=");
    const char *host = domain != NULL ? strstr(domain, " host=") : NULL;
    const char *idle = host != NULL ? strstr(host, " idle=") : NULL;

    if (idle != NULL) {
        /* Leave out the domain, and everything after "idle=". */
        (void)snprintf(buffer, KEY_BYTES, "%.*s%.*s idle=", (int)(domain - name), name,
                       (int)(idle - host), host);
    } else {
        const int length = skip != NULL ? (int)(skip - name) : KEY_BYTES;
        (void)snprintf(buffer, KEY_BYTES, "%.*s", length, name);
    }
    return buffer;
}

struct limited **find_lease_name_entry(struct service *service, const char *name) {
    char buffer[KEY_BYTES];
    const char *key = key_of_name(name, buffer);

    struct limited **link = &service->kumomta->limited[limits_hash_name(key) % NAME_HASHES];
    while (*link != NULL && strcmp((*link)->name, key) != 0) {
        link = &(*link)->next;
    }
    return link;
}

struct limited *find_or_add_lease_name_entry(struct service *service, const char *name) {
    struct limited **link = find_lease_name_entry(service, name);
    char buffer[KEY_BYTES];
    const char *key = key_of_name(name, buffer);
    const size_t length = strlen(key);

    if (*link != NULL) {
        return *link;
    }
    if (service->kumomta->limited_count >= NAMES_MAX || length > NAME_LENGTH_MAX) {
        return NULL;
    }

    *link = calloc(1, sizeof **link + length + 1);
    if (*link != NULL) {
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

    if (add) {
        return find_or_add_lease_name_entry(service, name);
    }
    return *find_lease_name_entry(service, name);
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
    if (result == SLOTSHARE_FULL && service->segment.handle != NULL) {
        const bool is_explained = slotshare_refused(service->segment.handle, why) == SLOTSHARE_OK;
        if (is_explained && !why->would_admit) {
            return why->reason;
        }
    }

    if (result == SLOTSHARE_EINVAL) { /* see site_acquire() */
        return "too many hosts or limits for one site";
    }
    return service_error_text(service, result);
}
