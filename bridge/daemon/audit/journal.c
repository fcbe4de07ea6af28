/* SPDX-License-Identifier: MIT */
#include "bridge/daemon/audit/journal.h"

#include <string.h>

#include "conf/cluster/base_share.h"
#include "shm/monitor/bridge_reply.h"

enum {
    TIME_BITS = 48,
    TEXT_MAX = 2 * (JOURNAL_KEPT + 1) * (JOURNAL_ENTRY_MAX + 1),
    QUIET = 5, /* messages without a difference: then all agree, and no report was just lost */
};

void journal_free(struct journal *journal) {
    for (size_t i = 0; i < journal->count; i++) {
        json_decref(journal->entry[i]);
    }
    *journal = (struct journal){.count = 0};
}

int journal_order(const void *one, const void *other) {
    const json_t *a = *(json_t *const *)one;
    const json_t *b = *(json_t *const *)other;
    const int64_t at_a = ask_number(a, "at_ms");
    const int64_t at_b = ask_number(b, "at_ms");
    return at_a != at_b ? (at_a < at_b ? 1 : -1) : strcmp(ask_text(a, "id"), ask_text(b, "id"));
}

static bool has_id(const struct journal *journal, const json_t *entry) {
    const char *id = ask_text(entry, "id");
    for (size_t i = 0; i < journal->count; i++) {
        if (ask_says(journal->entry[i], "id", id)) {
            return true;
        }
    }
    return false;
}

/* Keep the sum positive, because JSON has signed numbers. */
static uint64_t hash_of(const json_t *entry) {
    return name_hash_text(ask_text(entry, "id")) >> 1;
}

static bool is_reply(const json_t *entry) {
    return ask_says(entry, "kind", "reply");
}

/* Remove the oldest entry of this class if there are too many. A night of replies must not displace
 * what operators did. @return its former index; journal->count: none was removed */
static size_t trim(struct journal *journal, bool replies) {
    size_t count = 0;
    for (size_t i = 0; i < journal->count; i++) {
        count += is_reply(journal->entry[i]) == replies;
        if (count > JOURNAL_KEPT) {
            journal->sum ^= hash_of(journal->entry[i]);
            json_decref(journal->entry[i]);
            memmove(&journal->entry[i], &journal->entry[i + 1],
                    (--journal->count - i) * sizeof(json_t *));
            return i;
        }
    }
    return journal->count;
}

bool journal_add(struct journal *journal, json_t *entry) {
    const int64_t at_ms = ask_number(entry, "at_ms");
    if (*ask_text(entry, "id") == '\0' || *ask_text(entry, "kind") == '\0' || at_ms <= 0 ||
        at_ms >> TIME_BITS != 0 || has_id(journal, entry) ||
        json_dumpb(entry, NULL, 0, JSON_COMPACT) - 1 >= JOURNAL_ENTRY_MAX) { /* 0: no memory */
        return false;
    }
    size_t place = journal->count++;
    for (; place > 0 && journal_order(&entry, &journal->entry[place - 1]) < 0; place--) {
        journal->entry[place] = journal->entry[place - 1];
    }
    journal->entry[place] = json_incref(entry);
    journal->sum ^= hash_of(entry);
    const bool kept = trim(journal, is_reply(entry)) != place;
    journal->unstored = journal->unstored || kept;
    return kept;
}

static char *write_entries(const struct journal *journal, json_t *const *entry, size_t count) {
    json_t *list = json_array();
    bool whole = true;
    for (size_t i = 0; i < count; i++) {
        whole = whole && json_array_append(list, entry[i]) == 0;
    }
    json_t *all = json_pack("{s:I, s:o}", "sum", (json_int_t)journal->sum, "entries", list);
    char *text = whole ? json_dumps(all, JSON_COMPACT) : NULL;
    json_decref(all);
    return text;
}

char *journal_text(const struct journal *journal) {
    return write_entries(journal, journal->entry, journal->count);
}

char *journal_message(struct journal *journal) {
    const size_t first = journal->next < journal->count ? journal->next : 0;
    const size_t left = journal->differs ? journal->count - first : 0;
    const size_t count = left < JOURNAL_BATCH ? left : JOURNAL_BATCH;
    /* A member that returns lacks the newest entries, so begin with them. */
    journal->quiet = journal->differs ? 0 : journal->quiet + 1;
    journal->next = journal->quiet < QUIET ? first + count : 0;
    journal->differs = false;
    return write_entries(journal, &journal->entry[first], count);
}

void journal_receive(struct journal *journal, const char *text, size_t size) {
    json_t *all = size <= TEXT_MAX ? json_loadb(text, size, 0, NULL) : NULL;
    const json_t *entries = json_object_get(all, "entries");
    for (size_t i = 0; i < json_array_size(entries) && i < (size_t)2 * JOURNAL_KEPT; i++) {
        (void)journal_add(journal, json_array_get(entries, i));
    }
    journal->differs =
        journal->differs || (all != NULL && (uint64_t)ask_number(all, "sum") != journal->sum);
    json_decref(all);
}
