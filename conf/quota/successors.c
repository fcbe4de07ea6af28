/* SPDX-License-Identifier: MIT */
/*
 * Pair removed quotas with added ones (successors.h), by a greedy matching: collect the pairs that
 * are possible, and take the best ones first.
 *
 * To keep that linear, only quotas with a common *key* are compared. A quota has a key for all of
 * its names together, and one for each name, or else one that says that it lists none.
 */
#include "conf/quota/successors.h"

#include <stdio.h>
#include <stdlib.h>

#include "conf/base/array.h"
#include "conf/base/hash.h"
#include "conf/base/parser.h"

enum {
    HEADER_NAMES = 2,    /* a binding, and a domain or host */
    CANDIDATES_MAX = 64, /* a name that more quotas list, such as a relay's, identifies none */
    NO_NAMES = 0,        /* in place of the hash of a name */
    EXCEPTIONS = CONF_PART_NOT_DOMAIN | CONF_PART_NOT_HOST | CONF_PART_NOT_SENDER,
};

const struct conf_limit *quota_find_in_section(const struct conf *conf,
                                               const struct conf_limit *like) {
    const struct conf_limit *found = section_find(conf, conf->limits, like);
    return found != NULL && conf_is_rate_of_file(found) ? found : NULL;
}

/* ---- the names of a quota ---- */

/* The names of a section, sorted, in the form in which a [limit] lists them. */
struct names {
    const struct conf_selector *listed; /* NULL: they are in `header` */
    struct conf_selector header[HEADER_NAMES];
    uint32_t count;
};

static void read_names(const struct conf *conf, const struct conf_limit *limit, struct names *out) {
    out->listed = limit->selectors > 0 ? &conf->selector[limit->selector] : NULL;
    out->count = limit->selectors;

    for (int part = PART_BINDING; part < PART_SENDER; part++) {
        if (*section_name(limit, part) != '\0') {
            struct conf_selector *added = &out->header[out->count++];
            *added = (struct conf_selector){.part = section_listed[part].part};
            (void)snprintf(added->name, sizeof added->name, "%s", section_name(limit, part));
        }
    }
}

static const struct conf_selector *first_name(const struct names *names) {
    return names->listed != NULL ? names->listed : names->header;
}

/* The other spelling of a local user differs between members. */
static bool selects_mail(const struct conf_selector *name) {
    return (name->part & EXCEPTIONS) == 0 && !name->is_alias;
}

static uint64_t hash_of_name(const struct conf_selector *name) {
    return hash_pair(name->part, hash_name(name->name, strlen(name->name)));
}

static uint64_t hash_of_all_names(const struct names *names) {
    uint64_t hash = names->count > 0;
    for (uint32_t i = 0; i < names->count; i++) {
        if (!first_name(names)[i].is_alias) {
            hash = hash_pair(hash, hash_of_name(&first_name(names)[i]));
        }
    }
    return hash;
}

bool quota_has_same_names(const struct conf *conf, const struct conf_limit *limit,
                          const struct conf *other_conf, const struct conf_limit *other) {
    struct names ours;
    struct names theirs;

    read_names(conf, limit, &ours);
    read_names(other_conf, other, &theirs);
    return hash_of_all_names(&ours) == hash_of_all_names(&theirs);
}

/* Return the kinds of names, as enum conf_part bits.
 * @param also  count only names that these have, too; NULL: all */
static unsigned kinds_of_names(const struct names *names, const struct names *also) {
    unsigned kinds = 0;

    for (uint32_t i = 0; i < names->count; i++) {
        const struct conf_selector *name = &first_name(names)[i];
        const struct conf_selector *twin = name;
        if (also != NULL) {
            twin = array_search(name, first_name(also), also->count, sizeof *name,
                                section_compare_selectors);
        }
        if (twin != NULL && selects_mail(name) && selects_mail(twin)) {
            kinds |= name->part == CONF_PART_PREFIX ? CONF_PART_BINDING : name->part;
        }
    }
    return kinds;
}

/* Return whether two quotas list names of one kind, and none of those in common. Two customers of
 * one relay share its name, but no mail. */
static bool are_disjoint(const struct names *a, const struct names *b) {
    const unsigned of_both = kinds_of_names(a, /* also = */ NULL) & kinds_of_names(b, NULL);
    return kinds_of_names(a, b) != of_both;
}

/* Return whether `other` has this quota in the same section. It may have given that section to
 * another one, as when two names are swapped. With another window, the ranks of pairs decide. */
static bool stays_in_section(const struct conf *conf, const struct conf_limit *limit,
                             const struct conf *other) {
    const struct conf_limit *same = quota_find_in_section(other, limit);
    struct names ours;
    struct names theirs;
    if (same == NULL || same->seconds != limit->seconds ||
        renamed_dividing_parts(same) != renamed_dividing_parts(limit)) {
        return false;
    }

    read_names(conf, limit, &ours);
    read_names(other, same, &theirs);
    return !are_disjoint(&ours, &theirs);
}

/* ---- keys ---- */

struct key {
    uint64_t hash;
    const struct conf_limit *limit;
};

struct keys {
    struct key *each;
    size_t count, capacity;
};

static bool add_key(struct keys *keys, const struct conf_limit *limit, uint64_t of_names) {
    struct key *added = array_add(&keys->each, &keys->count, &keys->capacity, sizeof *added);
    if (added == NULL) {
        return false;
    }

    const uint64_t counting = hash_pair(limit->option, renamed_dividing_parts(limit));
    *added = (struct key){hash_pair(of_names, counting), limit};
    return true;
}

static bool add_keys_of_quota(struct keys *keys, const struct conf *conf,
                              const struct conf_limit *limit) {
    struct names names;
    read_names(conf, limit, &names);

    for (uint32_t i = 0; i < names.count; i++) {
        const struct conf_selector *name = &first_name(&names)[i];
        if (selects_mail(name) && !add_key(keys, limit, hash_of_name(name))) {
            return false;
        }
    }

    const bool lists_names = kinds_of_names(&names, /* also = */ NULL) != 0;
    return add_key(keys, limit, lists_names ? hash_of_all_names(&names) : NO_NAMES);
}

static int compare_keys(const void *left, const void *right) {
    const struct key *a = left;
    const struct key *b = right;
    return (a->hash > b->hash) - (a->hash < b->hash);
}

/* List the keys of the quotas that `conf` has and `other` lacks, sorted. */
static bool list_keys(const struct conf *conf, const struct conf *other, struct keys *out) {
    for (size_t i = 0; i < conf->limits; i++) {
        const struct conf_limit *limit = &conf->limit[i];
        if (conf_is_quota_of_file(limit) && !stays_in_section(conf, limit, other) &&
            !add_keys_of_quota(out, conf, limit)) {
            return false;
        }
    }

    array_sort(out->each, out->count, sizeof *out->each, compare_keys);
    return true;
}

/* Return how many keys from this index on have this hash. */
static size_t count_run(const struct keys *keys, size_t from, uint64_t hash) {
    size_t end = from;
    while (end < keys->count && keys->each[end].hash == hash) {
        end++;
    }
    return end - from;
}

/* ---- pairs ---- */

struct pair {
    const struct conf_limit *removed, *added;
    unsigned rank;
};

struct pairs {
    struct pair *each;
    size_t count, capacity;
};

static int compare_by_limits(const void *left, const void *right) {
    const struct pair *a = left;
    const struct pair *b = right;
    if (a->removed != b->removed) {
        return a->removed < b->removed ? -1 : 1;
    }
    return (a->added > b->added) - (a->added < b->added);
}

static int compare_best_first(const void *left, const void *right) {
    const struct pair *a = left;
    const struct pair *b = right;
    if (a->rank != b->rank) {
        return a->rank > b->rank ? -1 : 1;
    }
    return compare_by_limits(a, b);
}

/* Pair each of some removed quotas with each of some added ones. */
static bool add_pairs(struct pairs *pairs, const struct key *removed, size_t removed_count,
                      const struct key *added, size_t added_count) {
    for (size_t i = 0; i < removed_count * added_count; i++) {
        struct pair *pair = array_add(&pairs->each, &pairs->count, &pairs->capacity, sizeof *pair);
        if (pair == NULL) {
            return false;
        }
        pair->removed = removed[i / added_count].limit;
        pair->added = added[i % added_count].limit;
    }
    return true;
}

/* List the quotas that have a key in common, by a merge of the two sorted lists. */
static bool list_pairs(const struct keys *removed, const struct keys *added, struct pairs *out) {
    size_t next_added = 0;

    for (size_t i = 0; i < removed->count;) {
        const uint64_t hash = removed->each[i].hash;
        while (next_added < added->count && added->each[next_added].hash < hash) {
            next_added++;
        }

        const size_t removed_count = count_run(removed, i, hash);
        const size_t added_count = count_run(added, next_added, hash);
        const bool is_distinctive =
            removed_count <= CANDIDATES_MAX && added_count <= CANDIDATES_MAX;
        if (is_distinctive && added_count > 0 &&
            !add_pairs(out, &removed->each[i], removed_count, &added->each[next_added],
                       added_count)) {
            return false;
        }
        i += removed_count;
    }
    return true;
}

enum { RANK_NONE = 0, RANK_POSSIBLE = 1, SAME_KINDS = 2, SAME_NAMES = 4, SAME_WINDOW = 8 };
enum { RANK_SAME_SECTION = SAME_WINDOW | SAME_NAMES }; /* only a twin in both is better */

/* The window weighs most, because an hourly and a daily quota often have the same names. */
static unsigned rank_of_pair(const struct conf *current, const struct conf *next,
                             const struct pair *pair) {
    struct names before;
    struct names after;
    read_names(current, pair->removed, &before);
    read_names(next, pair->added, &after);

    if (are_disjoint(&before, &after)) {
        return RANK_NONE;
    }
    if (section_compare(pair->removed, pair->added) == 0) {
        return RANK_SAME_SECTION;
    }

    unsigned rank = RANK_POSSIBLE;
    if (kinds_of_names(&before, /* also = */ NULL) == kinds_of_names(&after, NULL)) {
        rank |= SAME_KINDS;
    }
    if (hash_of_all_names(&before) == hash_of_all_names(&after)) {
        rank |= SAME_NAMES;
    }
    if (pair->removed->seconds == pair->added->seconds) {
        rank |= SAME_WINDOW;
    }
    return rank;
}

/* Sort the pairs, the best first. A pair with several keys in common is ranked only once. */
static void rank_pairs(const struct conf *current, const struct conf *next, struct pairs *pairs) {
    array_sort(pairs->each, pairs->count, sizeof *pairs->each, compare_by_limits);
    for (size_t i = 0; i < pairs->count; i++) {
        struct pair *pair = &pairs->each[i];
        if (i == 0 || compare_by_limits(pair - 1, pair) != 0) {
            pair->rank = rank_of_pair(current, next, pair);
        }
    }
    array_sort(pairs->each, pairs->count, sizeof *pairs->each, compare_best_first);
}

static void take_best_pairs(const struct pairs *ranked, struct quota_pairs *out) {
    const struct conf *current = out->current;

    for (const struct pair *pair = ranked->each; pair < ranked->each + ranked->count; pair++) {
        const struct conf_limit **successor = &out->successor[pair->removed - current->limit];
        const struct conf_limit **predecessor = &out->predecessor[pair->added - out->next->limit];
        if (pair->rank != RANK_NONE && *successor == NULL && *predecessor == NULL) {
            *successor = pair->added;
            *predecessor = pair->removed;
        }
    }

    /* A quota that stays in its section needs no successor. */
    for (size_t i = 0; i < current->limits; i++) {
        const struct conf_limit *successor = out->successor[i];
        if (successor != NULL && section_compare(&current->limit[i], successor) == 0) {
            out->predecessor[successor - out->next->limit] = NULL;
            out->successor[i] = NULL;
        }
    }
}

bool quota_pairs_find(const struct conf *current, const struct conf *next,
                      struct quota_pairs *out) {
    struct keys removed = {0};
    struct keys added = {0};
    struct pairs pairs = {0};

    *out = (struct quota_pairs){.current = current,
                                .next = next,
                                .successor = calloc(current->limits + 1, sizeof(void *)),
                                .predecessor = calloc(next->limits + 1, sizeof(void *))};
    const bool is_listed = out->successor != NULL && out->predecessor != NULL &&
                           list_keys(current, next, &removed) && list_keys(next, current, &added) &&
                           list_pairs(&removed, &added, &pairs);
    if (is_listed && pairs.count > 0) {
        rank_pairs(current, next, &pairs);
        take_best_pairs(&pairs, out);
    }

    free(pairs.each);
    free(added.each);
    free(removed.each);
    return is_listed;
}

void quota_pairs_free(struct quota_pairs *pairs) {
    free(pairs->successor);
    free(pairs->predecessor);
}

const struct conf_limit *quota_pairs_after(const struct quota_pairs *pairs,
                                           const struct conf_limit *before) {
    const struct conf_limit *successor = pairs->successor[before - pairs->current->limit];
    if (successor != NULL) {
        return successor;
    }

    const struct conf_limit *same = section_find(pairs->next, pairs->next->limits, before);
    return same != NULL && pairs->predecessor[same - pairs->next->limit] == NULL ? same : NULL;
}

const struct conf_limit *quota_pairs_before(const struct quota_pairs *pairs,
                                            const struct conf_limit *after) {
    const struct quota_pairs reverse = {.current = pairs->next,
                                        .next = pairs->current,
                                        .successor = pairs->predecessor,
                                        .predecessor = pairs->successor};
    return quota_pairs_after(&reverse, after);
}
