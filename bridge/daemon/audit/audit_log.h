/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The audit log: who changed what in the cluster. It is only for operators, and no limit depends on
 * it.
 *
 * An entry is a JSON object with at least "id", "at_ms" and "kind". The node on which a change is
 * made writes its entry, which is immutable. So members converge by gossiping entries in any order,
 * until their checksums match. Fields that this version does not know are kept and passed on. Not
 * thread-safe.
 */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <jansson.h>

enum {
    AUDIT_LOG_KEPT = 500,       /**< newest entries of replies; and as many of all other kinds */
    AUDIT_LOG_ENTRY_MAX = 4096, /**< bytes of an entry as text */
    AUDIT_LOG_BATCH = 32,       /**< entries in one message */
};

/** An object with all fields 0 is empty. */
struct audit_log {
    json_t *entry[2 * AUDIT_LOG_KEPT + 1]; /**< the newest first */
    size_t count;
    uint64_t sum;  /**< the checksum of the entries' ids */
    bool unstored; /**< the log has changed since it was last stored; the caller resets this */
    bool differs;  /**< a member is known to have another sum since the last message */
    size_t quiet;  /**< messages since a member last reported another sum */
    size_t next;   /**< the first entry to repeat */
};

void audit_log_free(struct audit_log *audit_log);

/** Compare two `json_t *` for qsort(): the newest entry first. */
int audit_log_compare_newest_first(const void *one, const void *other);

/** Add an entry, and keep a reference to it. @return false: it is invalid, known, or too old */
bool audit_log_add(struct audit_log *audit_log, json_t *entry);

/** Count the entries since this time, of replies or of the other kinds, whichever are more. */
uint32_t audit_log_count_since(const struct audit_log *audit_log, int64_t since_ms);

/** Write all entries, as audit_log_receive() reads them. @return free() it; NULL: out of memory */
char *audit_log_serialize(const struct audit_log *audit_log);

/** Write the next gossip message. While some member's checksum differs, each message carries the
 * next batch of entries.
 * @return as audit_log_serialize() */
char *audit_log_next_gossip_message(struct audit_log *audit_log);

/** Add the valid entries of a text, which may be hostile. */
void audit_log_receive(struct audit_log *audit_log, const char *text, size_t size);
