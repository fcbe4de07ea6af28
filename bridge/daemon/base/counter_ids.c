/* SPDX-License-Identifier: MIT */
/*
 * Assign the keys by which the core knows counters.
 *
 * A key is an index into one array of entries. A tree finds an entry by the hash of its name. An
 * entry goes through these states:
 * - never used: its key is `first_unused` or above.
 * - assigned: it has a name, and the core has been given its limits.
 * - bound: in addition, its counter is pinned in the segment, so that its index there stays valid.
 *   This happens when the index is first needed.
 * - free: it was not looked up for IDLE_MS, and the core has forgotten it. Free entries form a
 *   list, and are reused first.
 */
#include "bridge/daemon/base/counter_ids.h"

#include <search.h>
#include <stdlib.h>
#include <string.h>

#include "base/macros.h"

enum {
    LIMIT_UNKNOWN = -1,         /* no rule counts the name, or no limit was stated */
    UNLIMITED = CONF_LIMIT_MAX, /* a rule counts it without a limit; the core needs a number */
};

enum {
    IDLE_MS = 10000,       /* free a key after this time without use */
    KEYS_PER_CHECK = 1024, /* keys that one call of counter_ids_free_unused() checks */
    BIND_TRIES = 3,        /* attempts to find a counter in the segment and pin it */
};

struct key_entry {
    char *name; /* NULL: the key is free */
    uint64_t hash;
    uint64_t last_used; /* when it was last looked up */
    uint32_t index;     /* the counter's index in the segment, once it is bound */
    int32_t limit;      /* the limit with which the core knows the counter */
    uint32_t next_free; /* of a free entry: a link to the next one */
    bool observed;      /* the core knows the counter as only observed */
    bool bound;         /* the counter is pinned in the segment, at `index` */
    bool contended;     /* as last published in the segment */
    bool rule_is_gone;  /* a commit has removed the last rule that counts it */
};

struct counter_ids {
    struct control *control;
    struct core *core;
    uint32_t capacity;        /* the size of `entry` */
    uint32_t count;           /* the entries that have a name */
    uint32_t first_unused;    /* keys from here on have never been used */
    uint32_t first_free;      /* a link to the first entry of the free list */
    uint32_t next_to_check;   /* where counter_ids_free_unused() continues */
    void *tree;               /* the entries that have a name, as a tree of tsearch(3) */
    struct key_entry entry[]; /* all entries, indexed by key */
};

/* A link of the free list is a key plus one, so that zeroed memory is an empty list. */
enum { END_OF_LIST = 0 };

static uint32_t link_to_key(uint32_t key) {
    return key + 1;
}

static uint32_t key_of_link(uint32_t link) {
    return link - 1;
}

struct counter_ids *counter_ids_create(uint32_t capacity, struct control *control,
                                       struct core *core) {
    struct counter_ids *ids = calloc(1, sizeof *ids + capacity * sizeof *ids->entry);

    if (ids != NULL) {
        ids->control = control;
        ids->core = core;
        ids->capacity = capacity;
    }
    return ids;
}

static void free_entry_name(void *entry) {
    free(((struct key_entry *)entry)->name);
}

void counter_ids_destroy(struct counter_ids *ids) {
    if (ids != NULL) {
        tdestroy(ids->tree, free_entry_name);
        free(ids);
    }
}

static int compare_by_hash(const void *a, const void *b) {
    const uint64_t hash_a = ((const struct key_entry *)a)->hash;
    const uint64_t hash_b = ((const struct key_entry *)b)->hash;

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

    const uint32_t window_ms = conf_padded_window_ms(match.seconds);
    return (struct core_limit){.slots = match.limit >= 0 ? match.limit : UNLIMITED,
                               .observed = match.observed,
                               .window_ms = window_ms,
                               .stored = window_ms > conf_padded_window_ms(CONF_SECONDS_STORED)};
}

static bool is_known(int32_t limit) {
    return limit >= 0;
}

/* Return whether a stated limit is valid, and this node's rules have no limit of their own. */
static bool stated_limit_applies(int32_t own_limit, int32_t stated_limit) {
    const bool has_own_limit = is_known(own_limit) && own_limit != UNLIMITED;
    return !has_own_limit && is_known(stated_limit) && stated_limit <= UNLIMITED;
}

/* Return whether a stated limit that this node lacks must have been removed by a commit. It is not
 * enforced any more, so exceeding it is no error. */
static bool stated_limit_was_removed(const struct ruleset *rules,
                                     const struct ruleset *pending_rules, int32_t stated_limit) {
    return rules->size != 0 && pending_rules->size == 0 && stated_limit < UNLIMITED;
}

/* Return whether the pending rule set drops the counter's only limit, an override. */
static bool only_limit_is_being_dropped(const struct ruleset *rules,
                                        const struct ruleset *pending_rules, const char *name,
                                        struct ruleset_match *scratch) {
    return pending_rules->size != 0 &&
           ruleset_resolve_counter(rules, name, scratch) == SLOTSHARE_OK &&
           ruleset_drops_override(pending_rules, scratch);
}

/* Define a counter in the core with its current and its pending limit. The first source that has
 * one gives each limit:
 *
 *     current   a limit in the current rules, the stated limit, a current rule without a limit,
 *               the pending rules
 *     pending   the pending rules, the current limit
 *
 * A redefinition states the entry's last limit. So while the current rules have no limit for the
 * name, the entry keeps that number, and stays observed if it was. A limit in them replaces both.
 *
 * @param stated_limit  as the sender of the name states it; used if the current rule set has none
 * @return false: no limit is known, or the core refuses it. */
static bool define_counter_in_core(struct counter_ids *ids, uint32_t key, const char *name,
                                   uint64_t hash, int32_t stated_limit) {
    struct ruleset rules = {0};
    struct ruleset pending_rules = {0};

    if (ids->control != NULL) {
        rules = control_rules(ids->control);
        pending_rules = control_pending_rules(ids->control);
    }

    struct core_limit current =
        look_up_limit(&rules, name, (struct core_limit){.slots = LIMIT_UNKNOWN});

    if (stated_limit_applies(current.slots, stated_limit)) {
        const bool was_removed = stated_limit_was_removed(&rules, &pending_rules, stated_limit);
        current.observed = current.observed || ids->entry[key].observed || was_removed;
        current.slots = stated_limit;
    }

    const struct core_limit pending = look_up_limit(&pending_rules, name, current);
    current = is_known(current.slots) ? current : pending;

    /* Without its only limit, a counter has nothing left to divide. So stop enforcing it before the
     * commit, which needs all members. */
    struct ruleset_match match;
    if (only_limit_is_being_dropped(&rules, &pending_rules, name, &match)) {
        current.observed = true;
    }

    if (!core_counter_define(ids->core, key, hash, &current, &pending)) {
        return false;
    }
    ids->entry[key].limit = current.slots;
    ids->entry[key].observed = current.observed;
    return true;
}

/* Give a name a free or unused entry, and define the counter in the core.
 * @return NULL: no limit is known, all keys are in use, or out of memory. */
static struct key_entry *assign_counter_key(struct counter_ids *ids, const char *name,
                                            uint64_t hash, int32_t stated_limit) {
    const uint32_t key =
        ids->first_free != END_OF_LIST ? key_of_link(ids->first_free) : ids->first_unused;
    struct key_entry *entry = &ids->entry[key];

    if (key == ids->capacity) {
        return NULL;
    }

    const uint32_t next_free = entry->next_free;
    *entry = (struct key_entry){.name = strdup(name), .hash = hash};
    if (entry->name == NULL || tsearch(entry, &ids->tree, compare_by_hash) == NULL ||
        !define_counter_in_core(ids, key, name, hash, stated_limit)) {
        (void)tdelete(entry, &ids->tree, compare_by_hash);
        free(entry->name);
        *entry = (struct key_entry){.next_free = next_free};
        return NULL;
    }

    if (ids->first_free != END_OF_LIST) {
        ids->first_free = next_free;
    } else {
        ids->first_unused++;
    }

    ids->count++;
    return entry;
}

bool counter_ids_find(struct counter_ids *ids, uint64_t now, const char *name, int32_t stated_limit,
                      uint32_t *key) {
    const struct key_entry wanted = {.hash = name_hash_text(name)};

    struct key_entry *const *found = tfind(&wanted, &ids->tree, compare_by_hash);
    struct key_entry *entry =
        found != NULL ? *found : assign_counter_key(ids, name, wanted.hash, stated_limit);
    if (entry == NULL) {
        return false;
    }

    *key = (uint32_t)(entry - ids->entry);
    entry->last_used = now;

    /* The core cannot distinguish two names with the same hash, so the second gets no key. */
    return strcmp(entry->name, name) == 0;
}

bool counter_ids_has(const struct counter_ids *ids, const char *name) {
    const struct key_entry wanted = {.hash = name_hash_text(name)};
    return tfind(&wanted, &ids->tree, compare_by_hash) != NULL;
}

uint32_t counter_ids_count(const struct counter_ids *ids) {
    return ids->count;
}

const char *counter_ids_name(const struct counter_ids *ids, uint32_t key) {
    return key < ids->first_unused ? ids->entry[key].name : NULL;
}

bool counter_ids_segment_index(struct counter_ids *ids, uint32_t key, uint32_t *index) {
    if (counter_ids_name(ids, key) == NULL || ids->control == NULL) {
        return false;
    }

    struct key_entry *entry = &ids->entry[key];

    /* The counter may be retired between find and pin. Then find it again. */
    for (int tries = 0; tries < BIND_TRIES && !entry->bound; tries++) {
        if (control_counter_find_or_create(ids->control, entry->name, &entry->index) !=
            SLOTSHARE_OK) {
            return false;
        }
        entry->bound = control_pin_counter(ids->control, entry->index, entry->name);
    }

    *index = entry->index;
    return entry->bound;
}

void counter_ids_publish_contended(struct counter_ids *ids, uint32_t key, bool contended) {
    uint32_t index;

    if (counter_ids_name(ids, key) == NULL || ids->entry[key].contended == contended) {
        return;
    }
    if (!counter_ids_segment_index(ids, key, &index)) {
        return;
    }

    control_set_contended(ids->control, index, contended);
    ids->entry[key].contended = contended;
}

static void free_counter_key(struct counter_ids *ids, uint32_t key) {
    struct key_entry *entry = &ids->entry[key];

    counter_ids_publish_contended(ids, key, /* contended = */ false);
    if (entry->bound) {
        control_unpin_counter(ids->control, entry->index);
    }

    (void)tdelete(entry, &ids->tree, compare_by_hash);
    free(entry->name);
    *entry = (struct key_entry){.next_free = ids->first_free};
    ids->first_free = link_to_key(key);
    ids->count--;
}

/* Return whether neither the current nor the pending rule set knows the name. `match` is only
 * scratch space. */
static bool no_rule_counts(const struct ruleset *rules, const struct ruleset *pending,
                           const struct key_entry *entry, struct ruleset_match *match) {
    if (ruleset_resolve_counter(rules, entry->name, match) != SLOTSHARE_ENAME) {
        return false;
    }
    return pending->size == 0 ||
           ruleset_resolve_counter(pending, entry->name, match) == SLOTSHARE_ENAME;
}

static void remove_from_core_if_limit_gone(struct counter_ids *ids, uint64_t now, uint32_t key) {
    struct key_entry *entry = &ids->entry[key];
    struct ruleset_match match;
    const struct ruleset rules = control_rules(ids->control);
    const struct ruleset pending = control_pending_rules(ids->control);

    entry->rule_is_gone = entry->name != NULL && no_rule_counts(&rules, &pending, entry, &match);
    if (entry->rule_is_gone) {
        core_counter_remove(ids->core, now, key);
    }
}

/* Without a segment (`control` is NULL), there are no rule sets, and nothing is removed. */
void counter_ids_remove_if_limit_gone(struct counter_ids *ids, uint64_t now) {
    for (uint32_t key = 0; ids->control != NULL && key < ids->first_unused; key++) {
        remove_from_core_if_limit_gone(ids, now, key);
    }
}

void counter_ids_redefine_all_in_core(struct counter_ids *ids) {
    for (uint32_t key = 0; key < ids->first_unused; key++) {
        const struct key_entry *entry = &ids->entry[key];
        if (entry->name != NULL) {
            (void)define_counter_in_core(ids, key, entry->name, entry->hash, entry->limit);
        }
    }
}

void counter_ids_free_unused(struct counter_ids *ids, uint64_t now) {
    for (uint32_t left = MIN(ids->first_unused, KEYS_PER_CHECK); left > 0; left--) {
        const uint32_t key = ids->next_to_check;
        const struct key_entry *entry = &ids->entry[key];
        ids->next_to_check = key + 1 < ids->first_unused ? key + 1 : 0;

        /* Repeat the removal of a counter without a limit, because a late record from a member
         * brings its account back. Admissions would then name the counter, and a restarted member,
         * which does not know it, would refuse them. */
        if (entry->rule_is_gone) {
            remove_from_core_if_limit_gone(ids, now, key);
        }

        const bool is_idle = entry->name != NULL && now - entry->last_used > IDLE_MS;
        if (is_idle && core_counter_forget(ids->core, key)) {
            free_counter_key(ids, key);
        }
    }
}
