/* SPDX-License-Identifier: MIT */
#include "bridge/daemon/base/counter_ids.h"

#include <search.h>
#include <stdlib.h>
#include <string.h>

enum {
    IDLE_MS = 10000,   /* free a key after this time without use */
    SWEEP_KEYS = 1024, /* keys checked in one sweep */
};

struct key {
    char *name; /* NULL: the key is free */
    uint64_t hash;
    uint64_t asked;
    uint32_t index; /* the counter's index in the segment, once it is bound */
    int32_t limit;  /* the limit with which the core knows the counter */
    uint32_t next;  /* of a free key: the next one, + 1; 0: none */
    bool observed;  /* the core knows the counter as only observed */
    bool bound, contended;
    bool removed; /* a commit has removed its limit */
};

struct counter_ids {
    struct control *control;
    struct core *core;
    uint32_t max, count;
    uint32_t fresh;     /* keys from here on have never been used */
    uint32_t free;      /* list of keys that were used before and are free */
    uint32_t hand;      /* where the next sweep starts */
    void *tree;         /* the entries that have a name, as a tree of tsearch(3) */
    struct key entry[]; /* all entries, indexed by key */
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
    const uint64_t one = ((const struct key *)a)->hash;
    const uint64_t other = ((const struct key *)b)->hash;
    return one < other ? -1 : one > other;
}

/* Find the limit of a name in a rule set. @return `otherwise`: the set never counts this name. */
static struct core_limit look_up_limit(const struct ruleset *rules, const char *name,
                                       struct core_limit otherwise) {
    struct ruleset_match match;
    if (rules->size == 0 || ruleset_resolve_counter(rules, name, &match) != SLOTSHARE_OK) {
        return otherwise;
    }
    /* The core has no unlimited counters, so use the largest limit. */
    const uint32_t lingers = conf_padded_window_ms(match.seconds);
    return (struct core_limit){.slots = match.limit >= 0 ? match.limit : CONF_LIMIT_MAX,
                               .observed = match.observed,
                               .window_ms = lingers,
                               .stored = lingers > conf_padded_window_ms(CONF_SECONDS_STORED)};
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
    struct core_limit now = look_up_limit(&rules, name, (struct core_limit){.slots = -1});
    if ((now.slots < 0 || now.slots == CONF_LIMIT_MAX) && stated_limit >= 0 &&
        stated_limit <= CONF_LIMIT_MAX) {
        /* A limit that was removed is not enforced any more, so exceeding it is no error. */
        const bool removed =
            rules.size != 0 && pending_rules.size == 0 && stated_limit < CONF_LIMIT_MAX;
        now.observed = now.observed || keys->entry[key].observed || removed;
        now.slots = stated_limit;
    }
    const struct core_limit pending = look_up_limit(&pending_rules, name, now);
    now = now.slots >= 0 ? now : pending;

    struct ruleset_match match;
    if (pending_rules.size != 0 && ruleset_resolve_counter(&rules, name, &match) == SLOTSHARE_OK &&
        ruleset_drops_override(&pending_rules, &match)) {
        now.observed = true;
    }
    if (!core_counter_define(keys->core, key, hash, &now, &pending)) {
        return false;
    }
    keys->entry[key].limit = now.slots;
    keys->entry[key].observed = now.observed;
    return true;
}

/* @return NULL: no limit is known, all keys are in use, or out of memory. */
static struct key *assign_counter_key(struct counter_ids *keys, const char *name, uint64_t hash,
                                      int32_t limit) {
    const uint32_t key = keys->free != 0 ? keys->free - 1 : keys->fresh;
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
        keys->fresh++;
    }
    keys->count++;
    return entry;
}

bool counter_ids_find(struct counter_ids *keys, uint64_t now, const char *name, int32_t limit,
                      uint32_t *key) {
    const struct key like = {.hash = name_hash_text(name)};
    struct key *const *found = tfind(&like, &keys->tree, compare_by_hash);
    struct key *entry = found != NULL ? *found : assign_counter_key(keys, name, like.hash, limit);
    if (entry == NULL) {
        return false;
    }
    *key = (uint32_t)(entry - keys->entry);
    entry->asked = now;
    /* The core cannot distinguish two names with the same hash, so the second gets no key. */
    return strcmp(entry->name, name) == 0;
}

bool counter_ids_has(const struct counter_ids *keys, const char *name) {
    const struct key like = {.hash = name_hash_text(name)};
    return tfind(&like, &keys->tree, compare_by_hash) != NULL;
}

uint32_t counter_ids_count(const struct counter_ids *keys) {
    return keys->count;
}

const char *counter_ids_name(const struct counter_ids *keys, uint32_t key) {
    return key < keys->fresh ? keys->entry[key].name : NULL;
}

bool counter_ids_segment_index(struct counter_ids *keys, uint32_t key, uint32_t *index) {
    if (counter_ids_name(keys, key) == NULL || keys->control == NULL) {
        return false;
    }
    struct key *entry = &keys->entry[key];
    /* The counter may be retired between find and pin. Then find it again. */
    for (int tries = 0; tries < 3 && !entry->bound; tries++) {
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
    if (counter_ids_name(keys, key) == NULL || keys->entry[key].contended == contended ||
        !counter_ids_segment_index(keys, key, &index)) {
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

static void end_counter_if_limit_removed(struct counter_ids *keys, uint64_t now, uint32_t key) {
    struct key *entry = &keys->entry[key];
    struct ruleset_match match;
    const struct ruleset rules = control_rules(keys->control);
    const struct ruleset pending = control_pending_rules(keys->control);
    entry->removed = entry->name != NULL &&
                     ruleset_resolve_counter(&rules, entry->name, &match) == SLOTSHARE_ENAME &&
                     (pending.size == 0 ||
                      ruleset_resolve_counter(&pending, entry->name, &match) == SLOTSHARE_ENAME);
    if (entry->removed) {
        core_counter_remove(keys->core, now, key);
    }
}

void counter_ids_remove_if_limit_gone(struct counter_ids *keys, uint64_t now) {
    for (uint32_t key = 0; keys->control != NULL && key < keys->fresh; key++) {
        end_counter_if_limit_removed(keys, now, key);
    }
}

void counter_ids_redefine_all_in_core(struct counter_ids *keys) {
    for (uint32_t key = 0; key < keys->fresh; key++) {
        const struct key *entry = &keys->entry[key];
        if (entry->name != NULL) {
            (void)define_counter_in_core(keys, key, entry->name, entry->hash, entry->limit);
        }
    }
}

void counter_ids_free_unused(struct counter_ids *keys, uint64_t now) {
    uint32_t left = keys->fresh < SWEEP_KEYS ? keys->fresh : SWEEP_KEYS;
    for (; left > 0; left--) {
        uint32_t key = keys->hand;
        keys->hand = keys->hand + 1 < keys->fresh ? keys->hand + 1 : 0;
        /* A late record brings the account back. Admissions then name the counter, and a restarted
         * member, which does not know it, refuses them. */
        if (keys->entry[key].removed) {
            end_counter_if_limit_removed(keys, now, key);
        }
        if (keys->entry[key].name != NULL && now - keys->entry[key].asked > IDLE_MS &&
            core_counter_forget(keys->core, key)) {
            free_counter_key(keys, key);
        }
    }
}
