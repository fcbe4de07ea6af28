/* SPDX-License-Identifier: MIT */
#pragma once
/** Hash tables that own their entries, on top of uthash. A key is a 64-bit hash of names, like the
 * id of a limit, so an entry need not store them. Each type of entry begins with a struct keyed. */
#include <stddef.h>
#include <stdint.h>

#define HASH_NONFATAL_OOM 1
#include <uthash.h>

struct keyed {
    uint64_t key;
    UT_hash_handle hh;
};

/** All 0: it is empty. */
struct table {
    struct keyed *head;
};

/** Return the key of a name. before: the key of the names before it; 0: there are none */
uint64_t table_key(uint64_t before, const char *name);

/** @return NULL: there is no such entry */
void *table_find(const struct table *table, uint64_t key);

/** Find an entry, or add one of this size that is all 0. @return NULL: no memory */
void *table_find_or_add(struct table *table, uint64_t key, size_t size);

/** Remove an entry, and free it. */
void table_delete(struct table *table, void *entry);
void table_clear(struct table *table);
size_t table_count(const struct table *table);

/** Visit the entries in the order in which they were added. The body may delete `entry`.
 * The first member of `type` must be named `keyed`. The loop also declares `following`. */
/* NOLINTBEGIN(bugprone-macro-parentheses): the arguments are part of a declaration */
#define TABLE_FOREACH(type, entry, table)                                                          \
    for (type *entry = (void *)(table)->head, *following;                                          \
         entry != NULL && (following = entry->keyed.hh.next, 1); entry = following)
/* NOLINTEND(bugprone-macro-parentheses) */
