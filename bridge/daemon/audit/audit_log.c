/* SPDX-License-Identifier: MIT */
/*
 * Keep the entries of the audit log in a sorted array of bounded size, and exchange them with the
 * other members. The file on the disk and a gossip message have the same form:
 *
 *     {"sum": 123, "entries": [{"id": "...", "at_ms": 1798400000000, "kind": "drain"}, ...]}
 *
 * "sum" is the XOR of the hashes of all ids in the sender's log. While the sums agree, messages
 * have no entries. While they differ, each message has the next batch, and the sender cycles
 * through its whole log. A *reply* is an entry about a receiver's SMTP reply that has slowed mail
 * down.
 */
#include "bridge/daemon/audit/audit_log.h"

#include <string.h>

#include "base/macros.h"
#include "conf/cluster/base_share.h"
#include "shm/monitor/bridge_reply.h"

enum {
    TIME_BITS = 48, /* an entry whose time needs more bits is invalid */
    /* The longest text that is parsed: a full log, with separators. */
    TEXT_MAX = 2 * (AUDIT_LOG_KEPT + 1) * (AUDIT_LOG_ENTRY_MAX + 1),
    /* After so many messages without a difference, all members agree, and it is not merely that a
     * report was lost. */
    QUIET_MESSAGES = 5,
};

void audit_log_free(struct audit_log *audit_log) {
    for (size_t i = 0; i < audit_log->count; i++) {
        json_decref(audit_log->entry[i]);
    }
    *audit_log = (struct audit_log){.count = 0};
}

int audit_log_compare_newest_first(const void *one, const void *other) {
    const json_t *a = *(json_t *const *)one;
    const json_t *b = *(json_t *const *)other;
    const int64_t time_a = field_number(a, "at_ms");
    const int64_t time_b = field_number(b, "at_ms");

    if (time_a != time_b) {
        return time_a < time_b ? 1 : -1;
    }
    return strcmp(field_text(a, "id"), field_text(b, "id"));
}

static bool contains_entry_with_same_id(const struct audit_log *audit_log, const json_t *entry) {
    const char *id = field_text(entry, "id");

    for (size_t i = 0; i < audit_log->count; i++) {
        if (field_equals(audit_log->entry[i], "id", id)) {
            return true;
        }
    }
    return false;
}

/* Return an entry's part of the checksum. Its top bit is clear, because JSON has signed numbers. */
static uint64_t entry_hash(const json_t *entry) {
    return name_hash_text(field_text(entry, "id")) >> 1;
}

static bool is_smtp_reply_entry(const json_t *entry) {
    return field_equals(entry, "kind", "reply");
}

static void remove_entry(struct audit_log *audit_log, size_t index) {
    audit_log->sum ^= entry_hash(audit_log->entry[index]);
    json_decref(audit_log->entry[index]);
    audit_log->count--;
    memmove(&audit_log->entry[index], &audit_log->entry[index + 1],
            (audit_log->count - index) * sizeof(json_t *));
}

/* Remove the oldest reply, or without `replies` the oldest other entry, if there are too many of
 * that class. The two classes are counted apart, so that a night of replies does not displace what
 * operators did.
 * @return the former index of the entry; audit_log->count: none was removed */
static size_t drop_oldest_if_full(struct audit_log *audit_log, bool replies) {
    size_t count = 0;

    for (size_t i = 0; i < audit_log->count; i++) {
        if (is_smtp_reply_entry(audit_log->entry[i]) == replies) {
            count++;
        }
        if (count > AUDIT_LOG_KEPT) {
            remove_entry(audit_log, i);
            return i;
        }
    }
    return audit_log->count;
}

static bool has_required_fields(const json_t *entry) {
    const int64_t at_ms = field_number(entry, "at_ms");

    if (*field_text(entry, "id") == '\0' || *field_text(entry, "kind") == '\0') {
        return false;
    }
    return at_ms > 0 && at_ms >> TIME_BITS == 0;
}

/* Also return true if json_dumpb() is out of memory: its result 0 then wraps around. */
static bool is_too_large(const json_t *entry) {
    return json_dumpb(entry, NULL, 0, JSON_COMPACT) - 1 >= AUDIT_LOG_ENTRY_MAX;
}

bool audit_log_add(struct audit_log *audit_log, json_t *entry) {
    if (!has_required_fields(entry) || contains_entry_with_same_id(audit_log, entry) ||
        is_too_large(entry)) {
        return false;
    }

    /* Move the older entries back by one. */
    size_t place = audit_log->count++;
    while (place > 0 && audit_log_compare_newest_first(&entry, &audit_log->entry[place - 1]) < 0) {
        audit_log->entry[place] = audit_log->entry[place - 1];
        place--;
    }
    audit_log->entry[place] = json_incref(entry);
    audit_log->sum ^= entry_hash(entry);

    const size_t dropped = drop_oldest_if_full(audit_log, is_smtp_reply_entry(entry));
    if (dropped == place) {
        return false; /* the new entry was itself the oldest */
    }
    audit_log->unstored = true;
    return true;
}

uint32_t audit_log_count_since(const struct audit_log *audit_log, int64_t since_ms) {
    enum { OTHERS = false, REPLIES = true, CLASSES };
    uint32_t count[CLASSES] = {0, 0};

    for (size_t i = 0; i < audit_log->count; i++) {
        if (field_number(audit_log->entry[i], "at_ms") < since_ms) {
            break; /* the rest is even older */
        }
        count[is_smtp_reply_entry(audit_log->entry[i])]++;
    }
    return MAX(count[OTHERS], count[REPLIES]);
}

/* Write a message with these entries, and the checksum of the whole log.
 * @return free() it; NULL: out of memory */
static char *serialize_entries(const struct audit_log *audit_log, json_t *const *entries,
                               size_t count) {
    json_t *list = json_array();
    bool is_complete = true;

    for (size_t i = 0; i < count; i++) {
        if (is_complete && json_array_append(list, entries[i]) != 0) {
            is_complete = false;
        }
    }

    json_t *message = json_pack("{s:I, s:o}", "sum", (json_int_t)audit_log->sum, "entries", list);
    char *text = is_complete ? json_dumps(message, JSON_COMPACT) : NULL;
    json_decref(message);
    return text;
}

char *audit_log_serialize(const struct audit_log *audit_log) {
    return serialize_entries(audit_log, audit_log->entry, audit_log->count);
}

char *audit_log_next_gossip_message(struct audit_log *audit_log) {
    const size_t first = audit_log->next < audit_log->count ? audit_log->next : 0;
    const size_t left = audit_log->differs ? audit_log->count - first : 0;
    const size_t count = MIN(left, AUDIT_LOG_BATCH);

    /* Once all agree, start over, because a member that returns lacks the newest entries. */
    audit_log->quiet = audit_log->differs ? 0 : audit_log->quiet + 1;
    audit_log->next = audit_log->quiet < QUIET_MESSAGES ? first + count : 0;
    audit_log->differs = false;
    return serialize_entries(audit_log, &audit_log->entry[first], count);
}

void audit_log_receive(struct audit_log *audit_log, const char *text, size_t size) {
    json_t *message = size <= TEXT_MAX ? json_loadb(text, size, /* flags = */ 0, NULL) : NULL;
    const json_t *entries = json_object_get(message, "entries");

    for (size_t i = 0; i < json_array_size(entries) && i < (size_t)2 * AUDIT_LOG_KEPT; i++) {
        (void)audit_log_add(audit_log, json_array_get(entries, i));
    }

    if (!audit_log->differs && message != NULL) {
        audit_log->differs = (uint64_t)field_number(message, "sum") != audit_log->sum;
    }
    json_decref(message);
}
