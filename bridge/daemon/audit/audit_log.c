/* SPDX-License-Identifier: MIT */
#include "bridge/daemon/audit/audit_log.h"

#include <string.h>

#include "conf/cluster/base_share.h"
#include "shm/monitor/bridge_reply.h"

enum {
    TIME_BITS = 48,
    TEXT_MAX = 2 * (AUDIT_LOG_KEPT + 1) * (AUDIT_LOG_ENTRY_MAX + 1),
    QUIET = 5, /* messages without a difference: then all agree, and no report was just lost */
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
    const int64_t at_a = field_number(a, "at_ms");
    const int64_t at_b = field_number(b, "at_ms");
    return at_a != at_b ? (at_a < at_b ? 1 : -1) : strcmp(field_text(a, "id"), field_text(b, "id"));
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

/* Keep the sum positive, because JSON has signed numbers. */
static uint64_t entry_hash(const json_t *entry) {
    return name_hash_text(field_text(entry, "id")) >> 1;
}

static bool is_smtp_reply_entry(const json_t *entry) {
    return field_equals(entry, "kind", "reply");
}

/* Remove the oldest entry of this class if there are too many. A night of replies must not displace
 * what operators did. @return its former index; audit_log->count: none was removed */
static size_t drop_oldest_if_full(struct audit_log *audit_log, bool replies) {
    size_t count = 0;
    for (size_t i = 0; i < audit_log->count; i++) {
        count += is_smtp_reply_entry(audit_log->entry[i]) == replies;
        if (count > AUDIT_LOG_KEPT) {
            audit_log->sum ^= entry_hash(audit_log->entry[i]);
            json_decref(audit_log->entry[i]);
            memmove(&audit_log->entry[i], &audit_log->entry[i + 1],
                    (--audit_log->count - i) * sizeof(json_t *));
            return i;
        }
    }
    return audit_log->count;
}

bool audit_log_add(struct audit_log *audit_log, json_t *entry) {
    const int64_t at_ms = field_number(entry, "at_ms");
    if (*field_text(entry, "id") == '\0' || *field_text(entry, "kind") == '\0' || at_ms <= 0 ||
        at_ms >> TIME_BITS != 0 || contains_entry_with_same_id(audit_log, entry) ||
        json_dumpb(entry, NULL, 0, JSON_COMPACT) - 1 >= AUDIT_LOG_ENTRY_MAX) { /* 0: no memory */
        return false;
    }
    size_t place = audit_log->count++;
    for (; place > 0 && audit_log_compare_newest_first(&entry, &audit_log->entry[place - 1]) < 0;
         place--) {
        audit_log->entry[place] = audit_log->entry[place - 1];
    }
    audit_log->entry[place] = json_incref(entry);
    audit_log->sum ^= entry_hash(entry);
    const bool kept = drop_oldest_if_full(audit_log, is_smtp_reply_entry(entry)) != place;
    audit_log->unstored = audit_log->unstored || kept;
    return kept;
}

uint32_t audit_log_count_since(const struct audit_log *audit_log, int64_t since_ms) {
    uint32_t count[2] = {0, 0};
    for (size_t i = 0;
         i < audit_log->count && field_number(audit_log->entry[i], "at_ms") >= since_ms; i++) {
        count[is_smtp_reply_entry(audit_log->entry[i])]++;
    }
    return count[0] > count[1] ? count[0] : count[1];
}

static char *write_entries(const struct audit_log *audit_log, json_t *const *entry, size_t count) {
    json_t *list = json_array();
    bool whole = true;
    for (size_t i = 0; i < count; i++) {
        whole = whole && json_array_append(list, entry[i]) == 0;
    }
    json_t *all = json_pack("{s:I, s:o}", "sum", (json_int_t)audit_log->sum, "entries", list);
    char *text = whole ? json_dumps(all, JSON_COMPACT) : NULL;
    json_decref(all);
    return text;
}

char *audit_log_serialize(const struct audit_log *audit_log) {
    return write_entries(audit_log, audit_log->entry, audit_log->count);
}

char *audit_log_next_gossip_message(struct audit_log *audit_log) {
    const size_t first = audit_log->next < audit_log->count ? audit_log->next : 0;
    const size_t left = audit_log->differs ? audit_log->count - first : 0;
    const size_t count = left < AUDIT_LOG_BATCH ? left : AUDIT_LOG_BATCH;
    /* A member that returns lacks the newest entries, so begin with them. */
    audit_log->quiet = audit_log->differs ? 0 : audit_log->quiet + 1;
    audit_log->next = audit_log->quiet < QUIET ? first + count : 0;
    audit_log->differs = false;
    return write_entries(audit_log, &audit_log->entry[first], count);
}

void audit_log_receive(struct audit_log *audit_log, const char *text, size_t size) {
    json_t *all = size <= TEXT_MAX ? json_loadb(text, size, 0, NULL) : NULL;
    const json_t *entries = json_object_get(all, "entries");
    for (size_t i = 0; i < json_array_size(entries) && i < (size_t)2 * AUDIT_LOG_KEPT; i++) {
        (void)audit_log_add(audit_log, json_array_get(entries, i));
    }
    audit_log->differs =
        audit_log->differs || (all != NULL && (uint64_t)field_number(all, "sum") != audit_log->sum);
    json_decref(all);
}
