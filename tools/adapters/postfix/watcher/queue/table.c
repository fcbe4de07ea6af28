/* SPDX-License-Identifier: MIT */
/* Functions around uthash's macros, for tables that allocate and free their entries.
 *
 * All entries begin with a struct keyed, so the macros are expanded once here, and not for each
 * type of entry. Two names with the same 64-bit key count as the same entry. */
#include "tools/adapters/postfix/watcher/queue/table.h"

#include <stdlib.h>
#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

uint64_t table_key(uint64_t before, const char *name) {
    return XXH3_64bits_withSeed(name, strlen(name), before);
}

/* A key is a hash already. Take its upper half, because some kinds of key are always odd. */
static unsigned bucket_hash(uint64_t key) {
    return (unsigned)(key >> 32);
}

/* NOLINTBEGIN(readability-function-*): the size is that of uthash's macros */
void *table_find(const struct table *table, uint64_t key) {
    const unsigned hash = bucket_hash(key);
    struct keyed *entry;
    HASH_FIND_BYHASHVALUE(hh, table->head, &key, sizeof key, hash, entry);
    return entry;
}

void *table_find_or_add(struct table *table, uint64_t key, size_t size) {
    struct keyed *entry = table_find(table, key);
    if (entry != NULL) {
        return entry;
    }

    entry = calloc(1, size);
    if (entry == NULL) {
        return NULL;
    }

    const unsigned hash = bucket_hash(key);
    entry->key = key;
    HASH_ADD_BYHASHVALUE(hh, table->head, key, sizeof key, hash, entry);
    if (entry->hh.tbl == NULL) { /* uthash had no memory to add it */
        free(entry);
        return NULL;
    }
    return entry;
}

void table_delete(struct table *table, void *entry) {
    struct keyed *keyed = entry;
    HASH_DEL(table->head, keyed);
    free(keyed);
}
/* NOLINTEND(readability-function-*) */

void table_clear(struct table *table) {
    struct keyed *entry = table->head;

    /* This frees only the buckets, so the entries stay linked to each other. */
    HASH_CLEAR(hh, table->head);
    while (entry != NULL) {
        struct keyed *next = entry->hh.next;
        free(entry);
        entry = next;
    }
}

size_t table_count(const struct table *table) {
    return HASH_COUNT(table->head);
}
