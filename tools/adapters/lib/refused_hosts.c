/* SPDX-License-Identifier: MIT */
#include "tools/adapters/lib/refused_hosts.h"

#include <stdbool.h>
#include <stdio.h>
#include <string.h>

#include "shm/monitor/mail/limits.h"
#include "shm/system/clock.h"

static uint64_t hash_string(const char *text) {
    return text != NULL ? limits_hash_name(text) | 1 : 0;
}

struct refusal *refused_hosts_next(struct refusals *all, const char *message,
                                   const struct refusal *last) {
    const uint64_t wanted = hash_string(message);
    for (size_t i = last != NULL ? (size_t)(last - all->row) + 1 : 0;
         wanted != 0 && i < REFUSALS_MAX && i < atomic_load(&all->count); i++) {
        if (atomic_load(&all->row[i].message) == wanted && all->row[i].until > clock_ms()) {
            return &all->row[i];
        }
    }
    return NULL;
}

struct refusal *refused_hosts_find_awaited(struct refusals *all, const char *message,
                                           const char *recipient) {
    const uint64_t wanted = hash_string(recipient);
    struct refusal *refusal = wanted != 0 ? refused_hosts_next(all, message, NULL) : NULL;
    while (refusal != NULL && refusal->recipient != wanted) {
        refusal = refused_hosts_next(all, message, refusal);
    }
    return refusal;
}

void refused_hosts_record(struct refusals *all, const char *message, const char *recipient,
                          const char *host, int seconds) {
    const bool waits = refused_hosts_find_awaited(all, message, recipient) == NULL;
    struct refusal *refusal = &all->row[atomic_fetch_add(&all->count, 1) % REFUSALS_MAX];
    atomic_store(&refusal->message, 0);
    refusal->recipient = waits ? hash_string(recipient) : 0;
    refusal->until = clock_ms() + seconds * INT64_C(1000);
    (void)snprintf(refusal->host, sizeof refusal->host, "%s", host != NULL ? host : "");
    atomic_store(&refusal->message, hash_string(message));
}
