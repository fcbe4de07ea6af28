/* SPDX-License-Identifier: MIT */
/*
 * A cache of recent facts about names, such as that an address did not answer. Losing an entry only
 * costs time, so the cache is direct-mapped.
 */
#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "tools/slotshare-watcher/base/events.h"
#include "tools/slotshare-watcher/base/recent.h"

enum { ROWS = 8192, KEPT_MS = 60000, RETRIED_MS = 10000 };

static struct {
    uint64_t hash;
    int64_t until;
} rows[ROWS];

void recent_facts_set(enum recent_fact fact, const char *name, bool is_true) {
    const uint64_t hash = XXH3_64bits_withSeed(name, strlen(name), fact);
    const int kept_ms = fact == RECENT_RETRIED ? RETRIED_MS : KEPT_MS;
    if (is_true || rows[hash % ROWS].hash == hash) {
        rows[hash % ROWS].hash = hash;
        rows[hash % ROWS].until = is_true ? now + kept_ms : 0;
    }
}

bool recent_facts_contain(enum recent_fact fact, const char *name) {
    const uint64_t hash = XXH3_64bits_withSeed(name, strlen(name), fact);
    return rows[hash % ROWS].hash == hash && now < rows[hash % ROWS].until;
}
