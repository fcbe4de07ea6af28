/* SPDX-License-Identifier: MIT */
/* Remember the hosts for which a message was refused a slot, in a ring that processes can share
 * without a lock. A row is valid while its field `message` is not 0. */
#include "tools/adapters/lib/refused_hosts.h"

#include <stdbool.h>
#include <stdio.h>
#include <string.h>

#include "shm/monitor/mail/limits.h"
#include "shm/system/clock.h"

/* @return 0 only for NULL, because 0 marks an unused field */
static uint64_t hash_string(const char *text) {
    return text != NULL ? limits_hash_name(text) | 1 : 0;
}

struct refusal *refused_hosts_next(struct refusals *table, const char *message,
                                   const struct refusal *last) {
    const uint64_t wanted = hash_string(message);

    for (size_t i = last != NULL ? (size_t)(last - table->row) + 1 : 0;
         wanted != 0 && i < REFUSALS_MAX && i < atomic_load(&table->count); i++) {
        if (atomic_load(&table->row[i].message) == wanted && table->row[i].until > clock_ms()) {
            return &table->row[i];
        }
    }
    return NULL;
}

struct refusal *refused_hosts_find_awaited(struct refusals *table, const char *message,
                                           const char *recipient) {
    const uint64_t wanted = hash_string(recipient);

    struct refusal *refusal = wanted != 0 ? refused_hosts_next(table, message, NULL) : NULL;
    while (refusal != NULL && refusal->recipient != wanted) {
        refusal = refused_hosts_next(table, message, refusal);
    }
    return refusal;
}

void refused_hosts_record(struct refusals *table, const char *message, const char *recipient,
                          const char *host, int seconds) {
    const bool is_first_for_recipient =
        refused_hosts_find_awaited(table, message, recipient) == NULL;
    struct refusal *refusal = &table->row[atomic_fetch_add(&table->count, 1) % REFUSALS_MAX];

    /* Hide the row from readers while it is written, and publish it last. */
    atomic_store(&refusal->message, 0);
    refusal->recipient = is_first_for_recipient ? hash_string(recipient) : 0;
    refusal->until = clock_ms() + seconds * INT64_C(1000);
    (void)snprintf(refusal->host, sizeof refusal->host, "%s", host != NULL ? host : "");
    atomic_store(&refusal->message, hash_string(message));
}
