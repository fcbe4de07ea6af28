/* SPDX-License-Identifier: MIT */
/* Postfix tries a dead MX host for each message before it goes on to the next. With two slots and a
 * connect timeout of 30 s, that would let four messages a minute reach the backup host. So the
 * watcher remembers failures for a minute, and lets mail pass a dead host whose slots are all busy.
 * Forgetting one only costs time, so this is a direct-mapped cache. */
#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "tools/slotshare-watcher/watcher.h"

enum { ROWS = 4096, DEAD_MS = 60000 };

static struct {
    uint64_t hash;
    int64_t until;
} rows[ROWS];

void dead_hosts_note(const char *name, bool is_dead) {
    const uint64_t hash = XXH3_64bits(name, strlen(name));
    if (is_dead || rows[hash % ROWS].hash == hash) {
        rows[hash % ROWS].hash = hash;
        rows[hash % ROWS].until = is_dead ? now + DEAD_MS : 0;
    }
}

bool dead_hosts_has(const char *name) {
    const uint64_t hash = XXH3_64bits(name, strlen(name));
    return rows[hash % ROWS].hash == hash && now < rows[hash % ROWS].until;
}
