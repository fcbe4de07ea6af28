/* SPDX-License-Identifier: MIT */
/*
 * A cache of recent facts about names, such as that an address did not answer. Losing an entry only
 * costs time.
 *
 * The cache has a fixed size, and stores only a hash of each fact and name, with the time at
 * which it was set. CACHE_PLACE() returns the row that has a key, or else the row to replace. */
#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "shm/util/cache.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/recent.h"

enum {
    ROWS = 8192,
    KEPT_MS = 60000,   /* how long most facts last */
    RETRIED_MS = 10000 /* how long RECENT_RETRIED lasts */
};

static struct cached rows[ROWS];

/* The fact is added to the hash. As the hash's seed, it would let the facts of short, similar names
 * collide. */
static uint64_t key_of_fact(enum recent_fact fact, const char *name) {
    return XXH3_64bits(name, strlen(name)) + fact;
}

void recent_facts_set(enum recent_fact fact, const char *name, bool is_true) {
    const uint64_t key = key_of_fact(fact, name);
    struct cached *row = CACHE_PLACE(rows, key);

    if (is_true) {
        *row = (struct cached){.key = key, .used_at = now};
    } else if (row->key == key) {
        *row = (struct cached){0};
    }
}

bool recent_facts_contain(enum recent_fact fact, const char *name) {
    const uint64_t key = key_of_fact(fact, name);
    const struct cached *row = CACHE_PLACE(rows, key);
    if (row->key != key) {
        return false;
    }
    if (fact == RECENT_DEFERRED) {
        return true; /* it lasts until it is evicted */
    }

    const int64_t kept_ms = fact == RECENT_RETRIED ? RETRIED_MS : KEPT_MS;
    return now - row->used_at < kept_ms;
}
