/* SPDX-License-Identifier: MIT */
/*
 * KumoMTA identifies each limit on connections (by leases) and each rate limit (a throttle) by a
 * name, which would be a key in Redis. This file has the hash table with the state of each name.
 *
 * Most names are their own key. The exception is the name of a lease that needs slots:
 *
 *     slotshare binding=B domain=D host=SITE mx=HOST,HOST idle=SECONDS ready=N skip=HOST,HOST
 *
 * When KumoMTA refreshes a ready queue, that name can change while connections are open: it can get
 * any domain of the site, and other hosts to skip. The open leases must still be found, so the key
 * leaves out what can change.
 *
 * The service also keeps notes of its own here, under names that begin with INTERNAL_NAME_PREFIX.
 * Each entry holds the time of its last log line, too, so that no name can flood the log.
 */
#include "tools/adapters/socket/kumomta/redis_names.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* One byte for the NUL, and one so that a name which is too long is still too long when cut. */
enum { KEY_BYTES = NAME_LENGTH_MAX + 2 };

/* ---- the table ---- */

/* Return the key of a name, which is either `name` itself or written to `buffer`:
 *
 *     slotshare binding=B domain=D host=S idle=2 ready=9  ->  slotshare binding=B host=S idle=
 *     slotshare binding=B domain=D host=S skip=H          ->  slotshare binding=B domain=D host=S
 */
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
        const int length_before_domain = (int)(domain - name);
        const int host_length = (int)(idle - host); /* includes mx= */
        (void)snprintf(buffer, KEY_BYTES, "%.*s%.*s idle=", length_before_domain, name, host_length,
                       host);
    } else {
        const int length_before_skip = skip != NULL ? (int)(skip - name) : KEY_BYTES;
        (void)snprintf(buffer, KEY_BYTES, "%.*s", length_before_skip, name);
    }
    return buffer;
}

struct name_entry **names_find_link(struct service *service, const char *name) {
    char buffer[KEY_BYTES];
    const char *key = key_of_name(name, buffer);

    struct name_entry **link = &service->kumomta->names[limits_hash_name(key) % NAME_HASHES];
    while (*link != NULL && strcmp((*link)->name, key) != 0) {
        link = &(*link)->next;
    }
    return link;
}

struct name_entry *names_find_or_add(struct service *service, const char *name) {
    struct name_entry **link = names_find_link(service, name);
    char buffer[KEY_BYTES];
    const char *key = key_of_name(name, buffer);
    const size_t key_length = strlen(key);

    if (*link != NULL) {
        return *link;
    }
    if (service->kumomta->name_entry_count >= NAMES_MAX || key_length > NAME_LENGTH_MAX) {
        return NULL;
    }

    *link = calloc(1, sizeof **link + key_length + 1);
    if (*link != NULL) {
        memcpy((*link)->name, key, key_length);
        service->kumomta->name_entry_count++;
    }
    return *link;
}

struct name_entry *names_find_queue_note(struct service *service, const char *kind,
                                         const char *binding, const char *site, bool add) {
    char name[NAME_LENGTH_MAX + 1];
    (void)snprintf(name, sizeof name, INTERNAL_NAME_PREFIX "%s %s %s", kind,
                   binding != NULL ? binding : "", site != NULL ? site : "");

    if (add) {
        return names_find_or_add(service, name);
    }
    return *names_find_link(service, name);
}

/* ---- the log ---- */

/* Begin a minute in which nothing more is logged about a name.
 * @return true: the caller may log one line now; false: the last such minute is not over, or the
 *         table has no room for the name */
static bool try_begin_quiet_period(struct service *service, const char *name) {
    enum { QUIET_MS = 60000 };
    struct name_entry *entry = names_find_or_add(service, name);
    if (entry == NULL || service_clock() < entry->quiet_until) {
        return false;
    }

    entry->quiet_until = service_clock() + QUIET_MS;
    return true;
}

void names_log_once_a_minute(struct service *service, const char *name, const char *text) {
    if (try_begin_quiet_period(service, name)) {
        service_log("%s", text);
    }
}

void names_log_why_mail_waits(struct service *service, const char *name, const char *reason) {
    if (try_begin_quiet_period(service, name)) {
        service_log("mail of KumoMTA waits for \"%.300s\": %s", name, reason);
    }
}

const char *names_explain_refusal(struct service *service, int result,
                                  struct slotshare_explanation *why) {
    if (result == SLOTSHARE_FULL && service->segment.handle != NULL) {
        const bool is_explained = slotshare_refused(service->segment.handle, why) == SLOTSHARE_OK;
        if (is_explained && !why->would_admit) {
            return why->reason;
        }
    }

    if (result == SLOTSHARE_EINVAL) { /* what site_acquire() means by it */
        return "too many hosts or limits for one site";
    }
    return service_error_text(service, result);
}
