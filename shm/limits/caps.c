/* SPDX-License-Identifier: MIT */
/*
 * Compute each counter's cap, the word that says how many slots this host may hold, from the
 * rule sets in the segment. caps.h explains how that works while workers run, and publish.c
 * changes the rule sets. There are three steps:
 *
 * 1. Resolve the counter's name to its rule in the active, the pending or the ceiling rule set.
 * 2. Let caps_setup.c collect this node's part of each limit in a struct counter_setup.
 * 3. Combine that setup with the old cap, and store the result by compare-and-swap.
 *
 * A node's base share is its part of a limit before any grant, and its reserve is what it may
 * use without a session. A limit of -1 is unlimited.
 */
#include "shm/limits/caps.h"

#include "base/macros.h"
#include "conf/base/local_user.h"
#include "conf/base/sender.h"
#include "shm/limits/excess.h"
#include "shm/table/rate_window.h"
#include "shm/table/throttle.h"

/* ---- resolving ------------------------------------------------------------------------------- */

/* A reload can overwrite a rule set while it is read. The reader then finds that the limits
 * generation has advanced, and reads again. Reloads are rare, so this many failed tries mean
 * damage. */
enum { RESOLVE_TRIES = 100 };

/* Return what the active rule set says about a counter that was found in another set. If the active
 * set does not have that counter, there is no limit yet. */
static int match_in_active_rules(const struct ruleset *active, const struct ruleset_match *found,
                                 struct ruleset_match *out) {
    const int result = ruleset_resolve_counter(active, found->counter, out);
    if (result != SLOTSHARE_ENAME) {
        return result;
    }

    *out = *found;
    out->scope = SLOTSHARE_SCOPE_NONE;
    out->limit = SLOTSHARE_UNLIMITED;
    out->line = 0;
    out->rule = 0;
    out->observed = false;
    out->overridden = false;
    return SLOTSHARE_OK;
}

/* Add the counters of a connection that `upcoming` limits, a rule set that is not in force yet. */
static void add_counters_of_upcoming_rules(const struct ruleset *active,
                                           const struct ruleset *upcoming,
                                           const struct slotshare_connection *connection,
                                           bool is_message, struct ruleset_matches *matches) {
    struct ruleset_matches found;
    struct ruleset_match match;
    if (ruleset_resolve(upcoming, connection, is_message, &found) != SLOTSHARE_OK) {
        return;
    }

    for (uint32_t i = 0; i < found.count; i++) {
        if (found.match[i].limit >= 0 &&
            match_in_active_rules(active, &found.match[i], &match) == SLOTSHARE_OK) {
            ruleset_add_unique_match(matches, &match);
        }
    }
}

static bool has_override(const struct segment *segment, const struct ruleset_match *match) {
    struct conf_override throttle;
    uint32_t index;
    uint32_t generation;

    return counter_find(segment, match->counter, match->length, &index, &generation) ==
               SLOTSHARE_OK &&
           throttle_read(segment, index, &throttle) && !throttle.over &&
           !conf_override_is_back_off(&throttle);
}

/* A local user counts by its name (local_user.h). But an override of "uid:1000" is of whoever has
 * that number, on each host. So while the counter of the number has one, mail counts there, too. */
static void add_overrides_of_user_number(const struct segment *segment,
                                         const struct ruleset *active,
                                         struct slotshare_connection connection,
                                         struct ruleset_matches *matches) {
    /* relaxed: as in throttle_next() */
    if (connection.binding == NULL ||
        atomic_load_explicit(&segment->header->throttles, memory_order_relaxed) == 0) {
        return;
    }

    char identity[SLOTSHARE_BINDING_MAX + 1];
    *stpncpy(identity, connection.binding, SLOTSHARE_BINDING_MAX) = '\0';
    char *comma = strchr(identity, ',');
    if (comma == NULL || !local_user_number(comma + 1, comma + 1)) {
        return;
    }

    struct ruleset_matches found;
    connection.binding = identity;
    if (ruleset_resolve(active, &connection, /* message = */ true, &found) != SLOTSHARE_OK) {
        return;
    }
    for (uint32_t i = 0; i < found.count; i++) {
        if (counter_is_of_sender(found.match[i].counter) &&
            has_override(segment, &found.match[i])) {
            ruleset_add_unique_match(matches, &found.match[i]);
        }
    }
}

static bool limits_gen_is_unchanged(const struct segment *segment, uint64_t limits_gen) {
    /* The second read of a sequence lock. The fence keeps the reads of the rule sets before it: see
     * advance_limits_gen(). */
    atomic_thread_fence(memory_order_acquire);
    return atomic_load_explicit(&segment->header->limits_gen, memory_order_relaxed) == limits_gen;
}

int caps_resolve_connection(const struct segment *segment,
                            const struct slotshare_connection *connection, bool is_message,
                            struct ruleset_matches *matches, uint64_t *rules_generation) {
    for (int i = 0; i < RESOLVE_TRIES; i++) {
        uint64_t limits_gen =
            atomic_load_explicit(&segment->header->limits_gen, memory_order_acquire);
        struct ruleset active = segment_rules(segment, rules_generation);
        struct ruleset pending = caps_pending_rules(segment);
        struct ruleset ceiling = caps_ceiling_rules(segment);

        int result = ruleset_resolve(&active, connection, is_message, matches);
        if (result == SLOTSHARE_OK) {
            add_counters_of_upcoming_rules(&active, &pending, connection, is_message, matches);
            add_counters_of_upcoming_rules(&active, &ceiling, connection, is_message, matches);
        }
        if (result == SLOTSHARE_OK && is_message && connection != NULL) {
            add_overrides_of_user_number(segment, &active, *connection, matches);
        }

        if (limits_gen_is_unchanged(segment, limits_gen)) {
            return result;
        }
    }
    return SLOTSHARE_EDAMAGED;
}

int caps_resolve_counter(const struct segment *segment, const char *name,
                         struct ruleset_match *match, uint64_t *rules_generation) {
    const struct ruleset active = segment_rules(segment, rules_generation);
    int result = ruleset_resolve_counter(&active, name, match);

    /* If the active set lacks the counter, try the pending set, and then the ceiling set. */
    for (int i = 0; result == SLOTSHARE_ENAME && i < 2; i++) {
        struct ruleset upcoming =
            i == 0 ? caps_pending_rules(segment) : caps_ceiling_rules(segment);
        struct ruleset_match found;
        if (ruleset_resolve_counter(&upcoming, name, &found) == SLOTSHARE_OK) {
            result = match_in_active_rules(&active, &found, match);
        }
    }
    return result;
}

/* ---- caps ------------------------------------------------------------------------------------ */

/* Return the most that a share may be under the pending set, which is usually the base share there.
 * Rule 50: while members are absent, the others lend each other their new base shares. So a share
 * that was granted from the pending limit may be up to all of that limit. */
static int32_t max_share_under_pending_limit(const struct counter_setup *setup,
                                             int32_t grant_limit) {
    const bool is_from_pending_limit =
        setup->has_absent_members && grant_limit == setup->next.limit && grant_limit != 0;
    return is_from_pending_limit ? grant_limit : setup->next.base_share;
}

/* Pack a cap, lowered to the pending set unless that only observes. The cap refuses nothing only if
 * both sets observe. So a file that enforces a limit acts at once, and one that only observes it
 * acts after its commit.
 * @param grant_limit  the limit from which the share was granted; 0: the committed limit, or there
 *                     is no grant */
static uint64_t pack_cap_within_pending_limit(const struct counter_setup *setup, uint32_t share,
                                              uint32_t reserve, int32_t grant_limit) {
    const bool pending_applies = setup->shares_change && !setup->next.observed;
    const bool is_observed =
        setup->now.observed && !pending_applies && setup->throttled_limit == CAPS_NO_LIMIT;
    if (pending_applies) {
        share = cap_min(share, cap_encode_limit(max_share_under_pending_limit(setup, grant_limit)));
        reserve = cap_min(reserve, cap_encode_limit(setup->next.reserve));
    }

    uint64_t cap = pack_cap_word(share, reserve);
    if (setup->ceiling != CAPS_NO_LIMIT) {
        cap |= CAP_HAS_CEILING;
    }
    if (is_observed) {
        cap |= CAP_OBSERVE;
    }
    if (setup->is_per_node) {
        cap |= CAP_NODE;
    }
    return cap;
}

uint64_t caps_compute_base_cap(const struct counter_setup *setup) {
    return pack_cap_within_pending_limit(setup, cap_encode_limit(setup->now.base_share),
                                         cap_encode_limit(setup->now.reserve),
                                         /* grant_limit = */ 0);
}

bool caps_get_setup_and_rule(const struct segment *segment, const char *name,
                             struct ruleset_match *match, struct counter_setup *setup) {
    uint64_t rules_generation;
    *setup = (struct counter_setup){.now = {.limit = SLOTSHARE_UNLIMITED,
                                            .base_share = SLOTSHARE_UNLIMITED,
                                            .reserve = SLOTSHARE_UNLIMITED},
                                    .unraised = SLOTSHARE_UNLIMITED,
                                    .scope = SLOTSHARE_SCOPE_NONE};

    if (caps_resolve_counter(segment, name, match, &rules_generation) != SLOTSHARE_OK) {
        *match =
            (struct ruleset_match){.scope = SLOTSHARE_SCOPE_NONE, .limit = SLOTSHARE_UNLIMITED};
        return false;
    }
    return caps_get_setup_from_match(segment, match, rules_generation, setup) == SLOTSHARE_OK;
}

bool caps_get_counter_setup(const struct segment *segment, const char *name,
                            struct counter_setup *setup) {
    struct ruleset_match match;
    return caps_get_setup_and_rule(segment, name, &match, setup);
}

/* Return the cap under the current rule sets. It depends only on them, on the old cap and on its
 * grant, so any number of processes can compute it. No grant raises the old cap here. */
static uint64_t recompute_cap(const struct segment *segment, const struct counter_setup *setup,
                              const char *name, uint64_t cap, uint64_t grant) {
    const uint64_t base_cap = caps_compute_base_cap(setup);

    if (cap & CAP_GRANTED) {
        /* A granted share stays, unless a commit changes the allocation. During a commit, the
         * former rule set is still there to compare with. */
        const bool is_committing = setup->pending == setup->rules;
        const uint32_t share =
            is_committing ? caps_share_kept_after_change(segment, setup, name, cap_share(cap))
                          : cap_share(cap);
        if (share == RESTART_FROM_BASE_SHARE) {
            return base_cap;
        }

        uint32_t reserve = is_committing ? cap_encode_limit(setup->now.reserve) : cap_reserve(cap);
        return CAP_GRANTED | pack_cap_within_pending_limit(setup, share, reserve,
                                                           limit_encoded_in_grant_number(grant));
    }

    /* Between a withdrawal and caps_restore_to_active_rules(), caps only go down. */
    if (cap != CAP_UNSET &&
        atomic_load_explicit(&segment->header->only_lowers, memory_order_relaxed) != 0) {
        return pack_cap_within_pending_limit(setup, cap_min(cap_share(cap), cap_share(base_cap)),
                                             cap_min(cap_reserve(cap), cap_reserve(base_cap)),
                                             /* grant_limit = */ 0);
    }
    return base_cap;
}

uint64_t caps_compute_without_storing(const struct segment *segment,
                                      const struct counter_setup *setup, const char *name,
                                      uint64_t cap) {
    uint64_t limits_gen = atomic_load_explicit(&segment->header->limits_gen, memory_order_acquire);
    return cap_is_current(cap, limits_gen)
               ? cap
               : recompute_cap(segment, setup, name, cap, /* grant = */ 0);
}

/* The values from which a cap is computed. None of them ever returns after a change, so a process
 * that was stopped during the computation stores nothing. */
struct recomputation {
    uint64_t limits_gen;
    uint64_t cap;
    uint64_t ceiling;
    uint64_t span;       /* rate_packed_window_length() */
    uint32_t generation; /* the generation of the counter */
};

/* Return the window of a rate limit, in seconds. While the pending set has another window, the
 * longer one applies. */
static uint32_t longer_of_rate_windows(const struct counter_setup *setup) {
    const uint32_t pending_seconds = setup->shares_change ? setup->next.seconds : 0;
    return MAX(pending_seconds, setup->now.seconds);
}

/* Store what belongs to the new cap, and then the cap itself.
 * @return false: another process has changed the counter */
static bool store_cap(const struct segment *segment, uint32_t index,
                      const struct recomputation *from, const struct counter_setup *setup,
                      uint64_t new_cap) {
    struct counter *counter = &segment->counters[index];
    const uint32_t old_share = counter_enforced_share(counter, from->cap);
    /* counter.ceiling is {generation of the limits:32, ceiling:32}. */
    const uint64_t ceiling = from->limits_gen << 32 | caps_decode_optional(setup->ceiling);
    uint64_t old_ceiling = from->ceiling;
    uint64_t old_cap = from->cap;

    /* release: before the cap, which says that there is a ceiling */
    if (setup->ceiling != 0 && ceiling != old_ceiling &&
        !atomic_compare_exchange_strong_explicit(&counter->ceiling, &old_ceiling, ceiling,
                                                 memory_order_release, memory_order_relaxed)) {
        return false;
    }

    if (counter_is_rate(segment, counter) &&
        !rate_set_window_seconds(segment, index, from->span, from->limits_gen,
                                 longer_of_rate_windows(setup))) {
        return false;
    }
    if (counter_is_rate(segment, counter) && setup->unraised >= 0) {
        rate_set_initial_allowance(
            segment, index, from->generation,
            rate_allowance_of_new_counter((uint32_t)setup->unraised, setup->now.seconds));
    }

    new_cap |= (from->limits_gen & CAP_GEN_MASK) << CAP_GEN_SHIFT;
    if (!atomic_compare_exchange_strong_explicit(&counter->cap, &old_cap, new_cap,
                                                 memory_order_acq_rel, memory_order_relaxed)) {
        return false;
    }

    excess_on_cap_lowered(segment, counter, old_share, new_cap);
    return true;
}

void caps_revalidate_slow(const struct segment *segment, uint32_t index) {
    struct counter *counter = &segment->counters[index];
    const struct header *header = segment->header;
    for (;;) {
        /* acquire, and the limits generation first: the rule sets that are read below are then at
         * least as new as that generation. */
        struct recomputation from = {
            .limits_gen = atomic_load_explicit(&header->limits_gen, memory_order_acquire),
            .cap = atomic_load_explicit(&counter->cap, memory_order_acquire),
            .ceiling = atomic_load_explicit(&counter->ceiling, memory_order_acquire),
            .span = rate_packed_window_length(segment, index),
            .generation = atomic_load_explicit(&counter->generation, memory_order_acquire)};

        struct counter_setup setup;
        char name[SLOTSHARE_COUNTER_MAX + 1];
        /* There is nothing to do if the segment is closed, if the cap is current, or if the counter
         * is gone from the table or from the rule sets. */
        if (from.limits_gen == LIMITS_GEN_NONE || cap_is_current(from.cap, from.limits_gen) ||
            counter_name(segment, index, name) < 0 ||
            !caps_get_counter_setup(segment, name, &setup)) {
            return;
        }

        /* relaxed: a grant that raises a cap above the pending base share is stored before that
         * cap */
        uint64_t grant = atomic_load_explicit(&counter->grant, memory_order_relaxed);
        uint64_t new_cap = recompute_cap(segment, &setup, name, from.cap, grant);

        /* Start again if the rule sets or the counter have changed during the computation. */
        bool rules_are_unchanged = limits_gen_is_unchanged(segment, from.limits_gen);
        if (rules_are_unchanged && store_cap(segment, index, &from, &setup, new_cap)) {
            return;
        }
    }
}

uint64_t caps_compute_after_grant(const struct segment *segment, uint32_t index, uint64_t old_cap,
                                  uint32_t share, uint64_t grant) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    struct counter_setup setup = {.shares_change = false};
    const uint64_t cap_generation = old_cap & (uint64_t)CAP_GEN_MASK << CAP_GEN_SHIFT;
    if (counter_name(segment, index, name) >= 0) {
        (void)caps_get_counter_setup(segment, name, &setup);
    }

    return CAP_GRANTED | cap_generation |
           pack_cap_within_pending_limit(&setup, share, cap_reserve(old_cap),
                                         limit_encoded_in_grant_number(grant));
}
