/* SPDX-License-Identifier: MIT */
/* Count the recipients that each message has in each domain.
 *
 * The counts are in a ring, in which the newest rows replace the oldest. The key of a row is a hash
 * of the message and the domain, and a row with a count of 0 has never been used. When another
 * process routes the same message, it starts a new row, which hides the older one. */
#include "tools/adapters/lib/recipient_count.h"

#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

static uint64_t hash_message_and_domain(const char *message, const char *domain) {
    const uint64_t seed = message != NULL ? XXH3_64bits(message, strlen(message)) : 0;
    if (domain == NULL) {
        return seed;
    }
    return XXH3_64bits_withSeed(domain, strlen(domain), seed);
}

/* Return the newest row with this key, or NULL if there is none. */
static struct recipient_count *find_recipient_count(struct recipient_counts *counts, uint64_t key) {
    /* `next - age` can wrap around, which does no harm because the size is a power of two. */
    for (uint32_t age = 1; age <= RECIPIENT_COUNTS_MAX; age++) {
        struct recipient_count *row = &counts->row[(counts->next - age) % RECIPIENT_COUNTS_MAX];
        if (row->count == 0) {
            return NULL;
        }
        if (row->key == key) {
            return row;
        }
    }
    return NULL;
}

void recipient_count_add(struct recipient_counts *counts, const char *message, const char *domain,
                         pid_t process) {
    const uint64_t key = hash_message_and_domain(message, domain);
    struct recipient_count *row = find_recipient_count(counts, key);

    if (row == NULL || row->process != process) {
        row = &counts->row[counts->next % RECIPIENT_COUNTS_MAX];
        counts->next++;
        *row = (struct recipient_count){.key = key, .process = process};
    }
    row->count++;
}

unsigned recipient_count_get(struct recipient_counts *counts, const char *message,
                             const char *domain) {
    const uint64_t key = hash_message_and_domain(message, domain);
    const struct recipient_count *row = find_recipient_count(counts, key);

    return row != NULL ? row->count : 0;
}
