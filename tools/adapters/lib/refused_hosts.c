/* SPDX-License-Identifier: MIT */
/* Remember the hosts for which a message was refused a slot, so that the message waits for such a
 * host, and does not go to a backup MX.
 *
 * The refusals are in a ring that processes can share without a lock. A writer claims a row by
 * incrementing `count`, clears the row's field `message`, fills the row, and sets that field last.
 * So a row is valid while `message` is not 0 and its time has not expired. Messages and recipients
 * are stored only as hashes.
 *
 * A reader gets a pointer into the ring, and no copy. If the ring wraps around meanwhile, another
 * process can overwrite that row while it is read. */
#include "tools/adapters/lib/refused_hosts.h"

#include <stdbool.h>
#include <stdio.h>
#include <string.h>

#include "shm/monitor/mail/limits.h"
#include "shm/system/clock.h"

/* The hash of NULL, which marks an unused field. */
enum { NO_HASH = 0 };

/* The lowest bit is set, so the hash of a string is never NO_HASH. */
static uint64_t hash_string(const char *text) {
    return text != NULL ? limits_hash_name(text) | 1 : NO_HASH;
}

struct refusal *refused_hosts_next(struct refusals *table, const char *message,
                                   const struct refusal *last) {
    const uint64_t wanted = hash_string(message);

    /* Search from the row after `last` to the last row that was ever used. */
    for (size_t i = last != NULL ? (size_t)(last - table->row) + 1 : 0;
         wanted != NO_HASH && i < REFUSALS_MAX && i < atomic_load(&table->count); i++) {
        if (atomic_load(&table->row[i].message) == wanted && table->row[i].until > clock_ms()) {
            return &table->row[i];
        }
    }
    return NULL;
}

struct refusal *refused_hosts_find_awaited(struct refusals *table, const char *message,
                                           const char *recipient) {
    const uint64_t wanted = hash_string(recipient);

    struct refusal *refusal = wanted != NO_HASH ? refused_hosts_next(table, message, NULL) : NULL;
    while (refusal != NULL && refusal->recipient != wanted) {
        refusal = refused_hosts_next(table, message, refusal);
    }
    return refusal;
}

void refused_hosts_record(struct refusals *table, const char *message, const char *recipient,
                          const char *host, int seconds) {
    /* A recipient's mail waits only for the first host that has refused it. */
    const bool is_first_for_recipient =
        refused_hosts_find_awaited(table, message, recipient) == NULL;
    struct refusal *refusal = &table->row[atomic_fetch_add(&table->count, 1) % REFUSALS_MAX];

    /* Hide the row from readers while it is written, and publish it last. */
    atomic_store(&refusal->message, NO_HASH);
    refusal->recipient = is_first_for_recipient ? hash_string(recipient) : NO_HASH;
    refusal->until = clock_ms() + seconds * INT64_C(1000);
    (void)snprintf(refusal->host, sizeof refusal->host, "%s", host != NULL ? host : "");
    atomic_store(&refusal->message, hash_string(message));
}
