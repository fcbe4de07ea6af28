/* SPDX-License-Identifier: MIT */
/* Assign the keys by which the core knows counters. Entries are in an array by key, and in a tree
 * by the hash of their name. Unused keys go to a free list. */
#include "bridge/daemon/base/counter_ids.h"

#include <search.h>
#include <stdlib.h>
#include <string.h>

#include "base/macros.h"

enum {
    IDLE_MS = 10000,   /* free a key after this time without use */
    SWEEP_KEYS = 1024, /* keys checked in one sweep */
    BIND_TRIES = 3,    /* attempts to find a counter in the segment and pin it */
};

struct key {
    char *name; /* NULL: the key is free */
    uint64_t hash;
    uint64_t last_used; /* when it was last looked up */
    uint32_t index;     /* the counter's index in the segment, once it is bound */
    int32_t limit;      /* the limit with which the core knows the counter */
    uint32_t next;      /* of a free key: the next one, + 1; 0: none */
    bool observed;      /* the core knows the counter as only observed */
    bool bound;         /* the counter is pinned in the segment, at `index` */
    bool contended;     /* as last published in the segment */
    bool removed;       /* a commit has removed its limit */
};

struct counter_ids {
    struct control *control;
    struct core *core;
    uint32_t max, count;
    uint32_t first_unused; /* keys from here on have never been used */
    uint32_t free;         /* the first key of the free list, + 1; 0: the list is empty */
    uint32_t sweep_next;   /* where the next sweep starts */
    void *tree;            /* the entries that have a name, as a tree of tsearch(3) */
    struct key entry[];    /* all entries, indexed by key */
};

struct counter_ids *counter_ids_create(uint32_t max, struct control *control, struct core *core) {
    struct counter_ids *keys = calloc(1, sizeof *keys + max * sizeof *keys->entry);

    if (keys != NULL) {
        keys->control = control;
        keys->core = core;
        keys->max = max;
    }
    return keys;
}

static void free_counter_name(void *entry) {
    free(((struct key *)entry)->name);
}

void counter_ids_destroy(struct counter_ids *keys) {
    if (keys != NULL) {
        tdestroy(keys->tree, free_counter_name);
        free(keys);
    }
}

static int compare_by_hash(const void *a, const void *b) {
    const uint64_t hash_a = ((const struct key *)a)->hash;
    const uint64_t hash_b = ((const struct key *)b)->hash;

    if (hash_a < hash_b) {
        return -1;
    }
    return hash_a > hash_b ? 1 : 0;
}

/* Find the limit of a name in a rule set. @return `fallback`: the set never counts this name. */
static struct core_limit look_up_limit(const struct ruleset *rules, const char *name,
                                       struct core_limit fallback) {
    struct ruleset_match match;

    if (rules->size == 0 || ruleset_resolve_counter(rules, name, &match) != SLOTSHARE_OK) {
        return fallback;
    }

    /* The core has no unlimited counters, so use the largest limit. */
    const uint32_t window_ms = conf_padded_window_ms(match.seconds);
    return (struct core_limit){.slots = match.limit >= 0 ? match.limit : CONF_LIMIT_MAX,
                               .observed = match.observed,
                               .window_ms = window_ms,
                               .stored = window_ms > conf_padded_window_ms(CONF_SECONDS_STORED)};
}

/* Define a counter in the core with its current and its pending limit.
 * @param stated_limit  as the sender of the name states it; used if the current rule set has none
 * @return false: no limit is known, or the core refuses it. */
static bool define_counter_in_core(struct counter_ids *keys, uint32_t key, const char *name,
                                   uint64_t hash, int32_t stated_limit) {
    struct ruleset rules = {0};
    struct ruleset pending_rules = {0};

    if (keys->control != NULL) {
        rules = control_rules(keys->control);
        pending_rules = control_pending_rules(keys->control);
    }

    struct core_limit current = look_up_limit(&rules, name, (struct core_limit){.slots = -1});
    const bool has_no_limit = current.slots < 0 || current.slots == CONF_LIMIT_MAX;
    if (has_no_limit && stated_limit >= 0 && stated_limit <= CONF_LIMIT_MAX) {
        /* A limit that was removed is not enforced any more, so exceeding it is no error. */
        const bool removed =
            rules.size != 0 && pending_rules.size == 0 && stated_limit < CONF_LIMIT_MAX;
        current.observed = current.observed || keys->entry[key].observed || removed;
        current.slots = stated_limit;
    }

    /* If only one of the two rule sets counts this name, its limit stands for both. */
    const struct core_limit pending = look_up_limit(&pending_rules, name, current);
    current = current.slots >= 0 ? current : pending;

    struct ruleset_match match;
    if (pending_rules.size != 0 && ruleset_resolve_counter(&rules, name, &match) == SLOTSHARE_OK &&
        ruleset_drops_override(&pending_rules, &match)) {
        current.observed = true;
    }

    if (!core_counter_define(keys->core, key, hash, &current, &pending)) {
        return false;
    }
    keys->entry[key].limit = current.slots;
    keys->entry[key].observed = current.observed;
    return true;
}

/* @return NULL: no limit is known, all keys are in use, or out of memory. */
static struct key *assign_counter_key(struct counter_ids *keys, const char *name, uint64_t hash,
                                      int32_t limit) {
    const uint32_t key = keys->free != 0 ? keys->free - 1 : keys->first_unused;
    struct key *entry = &keys->entry[key];

    if (key == keys->max) {
        return NULL;
    }

    const uint32_t next = entry->next;
    *entry = (struct key){.name = strdup(name), .hash = hash};
    if (entry->name == NULL || tsearch(entry, &keys->tree, compare_by_hash) == NULL ||
        !define_counter_in_core(keys, key, name, hash, limit)) {
        (void)tdelete(entry, &keys->tree, compare_by_hash);
        free(entry->name);
        *entry = (struct key){.next = next};
        return NULL;
    }

    if (keys->free != 0) {
        keys->free = next;
    } else {
        keys->first_unused++;
    }

    keys->count++;
    return entry;
}

bool counter_ids_find(struct counter_ids *keys, uint64_t now, const char *name, int32_t limit,
                      uint32_t *key) {
    const struct key wanted = {.hash = name_hash_text(name)};

    struct key *const *found = tfind(&wanted, &keys->tree, compare_by_hash);
    struct key *entry = found != NULL ? *found : assign_counter_key(keys, name, wanted.hash, limit);
    if (entry == NULL) {
        return false;
    }

    *key = (uint32_t)(entry - keys->entry);
    entry->last_used = now;

    /* The core cannot distinguish two names with the same hash, so the second gets no key. */
    return strcmp(entry->name, name) == 0;
}

bool counter_ids_has(const struct counter_ids *keys, const char *name) {
    const struct key wanted = {.hash = name_hash_text(name)};
    return tfind(&wanted, &keys->tree, compare_by_hash) != NULL;
}

uint32_t counter_ids_count(const struct counter_ids *keys) {
    return keys->count;
}

const char *counter_ids_name(const struct counter_ids *keys, uint32_t key) {
    return key < keys->first_unused ? keys->entry[key].name : NULL;
}

bool counter_ids_segment_index(struct counter_ids *keys, uint32_t key, uint32_t *index) {
    if (counter_ids_name(keys, key) == NULL || keys->control == NULL) {
        return false;
    }

    struct key *entry = &keys->entry[key];

    /* The counter may be retired between find and pin. Then find it again. */
    for (int tries = 0; tries < BIND_TRIES && !entry->bound; tries++) {
        if (control_counter_find_or_create(keys->control, entry->name, &entry->index) !=
            SLOTSHARE_OK) {
            return false;
        }
        entry->bound = control_pin_counter(keys->control, entry->index, entry->name);
    }

    *index = entry->index;
    return entry->bound;
}

void counter_ids_publish_contended(struct counter_ids *keys, uint32_t key, bool contended) {
    uint32_t index;

    if (counter_ids_name(keys, key) == NULL || keys->entry[key].contended == contended) {
        return;
    }
    if (!counter_ids_segment_index(keys, key, &index)) {
        return;
    }

    control_set_contended(keys->control, index, contended);
    keys->entry[key].contended = contended;
}

static void free_counter_key(struct counter_ids *keys, uint32_t key) {
    struct key *entry = &keys->entry[key];

    counter_ids_publish_contended(keys, key, false);
    if (entry->bound) {
        control_unpin_counter(keys->control, entry->index);
    }

    (void)tdelete(entry, &keys->tree, compare_by_hash);
    free(entry->name);
    *entry = (struct key){.next = keys->free};
    keys->free = key + 1;
    keys->count--;
}

static bool no_rule_counts(const struct ruleset *rules, const struct ruleset *pending,
                           const struct key *entry, struct ruleset_match *match) {
    if (ruleset_resolve_counter(rules, entry->name, match) != SLOTSHARE_ENAME) {
        return false;
    }
    return pending->size == 0 ||
           ruleset_resolve_counter(pending, entry->name, match) == SLOTSHARE_ENAME;
}

static void end_counter_if_limit_removed(struct counter_ids *keys, uint64_t now, uint32_t key) {
    struct key *entry = &keys->entry[key];
    struct ruleset_match match;
    const struct ruleset rules = control_rules(keys->control);
    const struct ruleset pending = control_pending_rules(keys->control);

    entry->removed = entry->name != NULL && no_rule_counts(&rules, &pending, entry, &match);
    if (entry->removed) {
        core_counter_remove(keys->core, now, key);
    }
}

void counter_ids_remove_if_limit_gone(struct counter_ids *keys, uint64_t now) {
    for (uint32_t key = 0; keys->control != NULL && key < keys->first_unused; key++) {
        end_counter_if_limit_removed(keys, now, key);
    }
}

void counter_ids_redefine_all_in_core(struct counter_ids *keys) {
    for (uint32_t key = 0; key < keys->first_unused; key++) {
        const struct key *entry = &keys->entry[key];
        if (entry->name != NULL) {
            (void)define_counter_in_core(keys, key, entry->name, entry->hash, entry->limit);
        }
    }
}

void counter_ids_free_unused(struct counter_ids *keys, uint64_t now) {
    for (uint32_t left = MIN(keys->first_unused, SWEEP_KEYS); left > 0; left--) {
        const uint32_t key = keys->sweep_next;
        const struct key *entry = &keys->entry[key];
        keys->sweep_next = key + 1 < keys->first_unused ? key + 1 : 0;

        /* Remove such a counter again, because a late record brings its account back. Admissions
         * then name the counter, and a restarted member, which does not know it, refuses them. */
        if (entry->removed) {
            end_counter_if_limit_removed(keys, now, key);
        }

        const bool is_idle = entry->name != NULL && now - entry->last_used > IDLE_MS;
        if (is_idle && core_counter_forget(keys->core, key)) {
            free_counter_key(keys, key);
        }
    }
}
