/* SPDX-License-Identifier: MIT */
/*
 * Collect the inputs of a counter's cap in a struct counter_setup (caps.h). Up to four sources
 * limit a counter: the active, the pending and the ceiling rule set, and a throttle. This file
 * divides each limit among the nodes, and notes this node's part. It also decides which source
 * monitoring shows. It writes nothing to the segment: caps.c computes and stores the cap.
 *
 * A node's base share is its part of a limit before any grant, and its reserve is what it may
 * use without a session. A limit of -1 is unlimited.
 */
#include <string.h>

#include "shm/limits/caps.h"
#include "shm/table/throttle.h"

struct ruleset caps_ceiling_rules(const struct segment *segment) {
    const uint32_t version =
        atomic_load_explicit(&segment->header->ceiling_version, memory_order_acquire);
    /* The version is odd while the ceiling rule set is in force. */
    return version % 2 != 0 ? segment_rules_in_buffer(segment, CEILING_BUFFER)
                            : (struct ruleset){.size = 0};
}

/* ---- dividing a limit ------------------------------------------------------------------------ */

/* One counter's limit under one rule set, and how it is divided. */
struct division {
    struct node_limit part;       /* this node's part of the limit */
    struct share_holders members; /* the nodes that hold shares of it */
    uint64_t self;                /* this node among them; 0: it holds no shares */
    bool shared;                  /* the nodes of a cluster share the limit */
};

/* Return the limit of the file if an override raises it, and otherwise the limit in force. */
static int32_t limit_without_raising_override(const struct ruleset_match *match) {
    if (!match->overridden || match->base < 0) {
        return match->limit;
    }

    const bool is_raised = match->limit < 0 || match->limit > match->base;
    return is_raised ? match->base : match->limit;
}

/* Return the reserve of a limit that is not shared. An override that raises a limit is a loan, and
 * ends with the session of that host (reload.h). So the reserve is the limit in the file. It is 0
 * if the file does not have this section, because connections count elsewhere then. */
static int32_t reserve_of_local_limit(const struct ruleset_match *match) {
    if (match->overridden && match->line == 0) {
        return 0;
    }
    return limit_without_raising_override(match);
}

/* Set the base share and the reserve of this node. */
static void compute_base_share_and_reserve(const struct ruleset *rules,
                                           const struct ruleset_match *match,
                                           struct division *division) {
    const uint64_t counter_hash = name_hash(match->counter, match->length);
    struct node_limit *part = &division->part;

    /* A drained node gets nothing, even of an unlimited counter. */
    if (ruleset_summary(rules).drained) {
        part->reserve = 0;
        part->base_share = 0;
        return;
    }

    if (division->shared) {
        part->base_share =
            base_share_of(&division->members, division->self, counter_hash, match->limit);
        part->reserve = base_reserve_of(&division->members, division->self, match->limit);
        return;
    }

    part->base_share = match->limit;
    if (match->has_hours && !ruleset_summary(rules).clustered) {
        part->reserve = 0;
    } else {
        part->reserve = reserve_of_local_limit(match);
    }
}

/* Compute this node's part of a limit. @return SLOTSHARE_OK, SLOTSHARE_EDAMAGED. */
static int compute_node_limit(const struct segment *segment, const struct ruleset *rules,
                              const struct ruleset_match *match, struct division *out) {
    *out = (struct division){.part = {.limit = match->limit, .seconds = match->seconds},
                             .shared =
                                 segment_is_clustered(segment) && !conf_is_per_node(match->option)};

    if (out->shared && ruleset_members(rules, &out->members, &out->self) != SLOTSHARE_OK) {
        return SLOTSHARE_EDAMAGED;
    }
    if (out->shared && match->seconds != 0) {
        ruleset_apply_quarantine(rules, &out->members);
    }

    /* A drained node refuses everything, even under an observed limit. So does a node that holds no
     * shares. */
    out->part.observed =
        match->observed && !ruleset_summary(rules).drained && (!out->shared || out->self != 0);

    compute_base_share_and_reserve(rules, match, out);
    return SLOTSHARE_OK;
}

/* Do the same for a counter given by its name. @return false: the set does not have it */
static bool compute_node_limit_by_name(const struct segment *segment, const struct ruleset *rules,
                                       const char *name, struct ruleset_match *match,
                                       struct division *out) {
    return ruleset_resolve_counter(rules, name, match) == SLOTSHARE_OK &&
           compute_node_limit(segment, rules, match, out) == SLOTSHARE_OK;
}

/* Return true if shares stay as they are when `next` follows `now`: if nothing changes, or only the
 * limit, to a higher one. */
static bool limit_change_keeps_shares(const struct division *now, const struct division *next) {
    const struct node_limit *before = &now->part;
    const struct node_limit *after = &next->part;
    const bool is_same = before->limit == after->limit && before->base_share == after->base_share &&
                         before->reserve == after->reserve;
    if (!is_same && !shares_survive_limit_increase(&now->members, before->limit, after->limit)) {
        return false;
    }

    return before->observed == after->observed && before->seconds == after->seconds &&
           share_holders_equal(&now->members, &next->members);
}

/* Return true if both limits are rate limits. It could take long until all events fit the new
 * limit, so the shares stay, but are cut to the new base shares. */
static bool change_keeps_rate_shares(const struct division *now, const struct division *next) {
    return now->part.seconds != 0 && next->part.seconds != 0 && next->part.limit >= 0;
}

/* ---- what monitoring shows ------------------------------------------------------------------- */

/* These functions write the fields of a setup that describe its limit. The active rule gives
 * the first values, and the other sources replace them in this order:
 *
 *   source                  until           hours        reply    limit
 *   ceiling rule set        of an override  if closed             ceiling_limit
 *   throttle                always                       set      throttled_limit
 *   pending rule                            unless closed above
 *   ... with a lower limit  always                       cleared  next.limit, not ceiling_limit
 *   ... with a higher one                                         now.limit
 *
 * caps_effective_limit() chooses among the limits. */

static uint64_t end_of_override(const struct ruleset_match *match) {
    return match->overridden ? match->until : 0;
}

static void show_hours(struct counter_setup *setup, const struct ruleset_match *match) {
    setup->opens_at = match->opens_at;
    setup->utc_offset_min = match->utc_offset_min;
}

static void show_ceiling_rule(struct counter_setup *setup, const struct ruleset_match *lower) {
    if (lower->overridden) {
        setup->until = lower->until;
    }
    if (lower->opens_at != 0) { /* a member closes its hours by this set */
        show_hours(setup, lower);
    }
}

static void show_throttle(struct counter_setup *setup, const struct conf_override *throttle) {
    setup->until = throttle->until;
    memcpy(setup->reply, throttle->lowered.reply, sizeof setup->reply);
}

/* Valid until show_lower_pending_limit(). */
static bool is_closed_under_ceiling_rules(const struct counter_setup *setup) {
    return setup->ceiling_limit != CAPS_NO_LIMIT && setup->opens_at != 0;
}

static void show_pending_hours(struct counter_setup *setup, const struct ruleset_match *pending) {
    if (!is_closed_under_ceiling_rules(setup)) {
        show_hours(setup, pending);
    }
}

/* A pending limit that is the lowest of all is in force already, and hides the other sources. */
static void show_lower_pending_limit(struct counter_setup *setup,
                                     const struct ruleset_match *pending) {
    setup->reply[0] = '\0';
    setup->until = end_of_override(pending);
    setup->lower_limit_is_pending = true;
    setup->ceiling_limit = CAPS_NO_LIMIT;
}

/* The cap is made of now.base_share and now.reserve, which stay those of the active rule. But
 * now.limit is not only shown: the bridge reads it, too (shares.c and rates.c in shm/control). */
static void show_higher_pending_limit(struct counter_setup *setup, int32_t limit) {
    setup->now.limit = limit;
}

/* ---- the setup ------------------------------------------------------------------------------- */

/* Set the ceiling, unless there is a lower one. @param ceiling  from caps_encode_optional() */
static void lower_ceiling(struct counter_setup *setup, uint32_t ceiling) {
    setup->ceiling = setup->ceiling != CAPS_NO_LIMIT ? cap_min(setup->ceiling, ceiling) : ceiling;
}

/* Set setup->ceiling to what the ceiling rule set lowers this counter to. If an override or closed
 * hours cause that, also note when they end. */
static void apply_ceiling_rules_to_setup(const struct segment *segment, const char *name,
                                         const struct ruleset *in_force,
                                         struct counter_setup *setup) {
    struct ruleset rules = caps_ceiling_rules(segment);
    struct ruleset_match lower;
    struct division division;
    if (!compute_node_limit_by_name(segment, &rules, name, &lower, &division) ||
        division.part.observed) {
        return;
    }

    /* The set is `foreign` if the other members have committed another configuration.
     *
     *   case                           ceiling          ceiling_limit
     *   foreign, with a lower reserve  that reserve     none
     *   own, with a lower limit        its base share   that limit
     *   not lower, but drains          0                none
     *   otherwise                      none             none */
    const struct ruleset_summary summary = ruleset_summary(&rules);
    const int32_t allowed = summary.foreign ? division.part.reserve : division.part.base_share;
    const bool lowers = summary.foreign ? limit_is_lower(division.part.reserve, setup->now.reserve)
                                        : limit_is_lower(division.part.limit, setup->now.limit);
    const bool drains = summary.drained && !ruleset_summary(in_force).drained;

    setup->ceiling = lowers || drains ? caps_encode_optional((uint32_t)allowed) : CAPS_NO_LIMIT;
    setup->ceiling_limit = !summary.foreign && lowers
                               ? caps_encode_optional((uint32_t)division.part.limit)
                               : CAPS_NO_LIMIT;
    if (lowers) {
        show_ceiling_rule(setup, &lower);
    }
}

/* If this counter is throttled, the throttle is a ceiling, too. */
static void apply_throttle_to_setup(const struct segment *segment,
                                    const struct ruleset_match *match,
                                    struct counter_setup *setup) {
    struct conf_override throttle;
    uint32_t index;
    uint32_t generation;

    /* relaxed: only avoids a search. The limits generation advances after a throttle. */
    if (atomic_load_explicit(&segment->header->throttles, memory_order_relaxed) == 0 ||
        counter_find(segment, match->counter, match->length, &index, &generation) != SLOTSHARE_OK ||
        !throttle_read(segment, index, &throttle) ||
        !throttle_is_effective(&throttle, match->limit)) {
        return;
    }

    setup->throttled_limit =
        caps_encode_optional(cap_min((uint32_t)throttle.limit, cap_encode_limit(match->limit)));
    show_throttle(setup, &throttle);

    /* This node can be held to less than the throttle. */
    const uint32_t local_bound = cap_min(throttle_get_ceiling(segment, index),
                                         throttle_local_accepted_count(segment, index));
    const uint32_t ceiling =
        caps_encode_optional(cap_min(caps_decode_optional(setup->throttled_limit), local_bound));
    lower_ceiling(setup, ceiling);
}

/* Return true if the cluster uses the higher limits of the pending rule set already.
 * relaxed: the result is only displayed */
static bool pending_limits_are_in_use(const struct segment *segment,
                                      const struct ruleset *pending) {
    const struct header *header = segment->header;
    uint64_t version = atomic_load_explicit(&header->persistent_version, memory_order_relaxed);
    return atomic_load_explicit(&header->persistent[version & 1].word[PERSISTENT_RAISED],
                                memory_order_relaxed) == ruleset_summary(pending).digest;
}

/* Work out this node's part under the pending rule set, and whether its shares change.
 * @param next  the division under that set; changed to leave out the members that are absent */
static void apply_pending_rules_to_setup(const struct ruleset *pending,
                                         const struct ruleset_match *pending_match,
                                         const struct division *now, struct division *next,
                                         struct counter_setup *setup) {
    setup->shares_change = !limit_change_keeps_shares(now, next);
    setup->keeps_rate_shares = setup->shares_change && change_keeps_rate_shares(now, next);
    if (setup->shares_change) {
        const uint32_t member_count = next->members.count;
        ruleset_exclude_absent_members(pending, &next->members);
        setup->has_absent_members = next->members.count < member_count;
        compute_base_share_and_reserve(pending, pending_match, next);
    }
    setup->next = next->part;
    show_pending_hours(setup, pending_match);
}

/* Return whether a rule set is pending, and no ceiling or throttle lowers the counter. */
static bool is_pending_without_ceiling(const struct counter_setup *setup) {
    return setup->pending != 0 && setup->ceiling == CAPS_NO_LIMIT;
}

/* Return whether the pending set raises a limit of the cluster, and leaves its shares alone. */
static bool only_raises_shared_limit(const struct counter_setup *setup, const struct division *now,
                                     const struct division *next) {
    return !setup->is_per_node && !setup->shares_change && next->part.limit > now->part.limit;
}

/* Show the pending limit if it applies already. Call this last, because it compares that limit
 * with those of all other sources. */
static void show_pending_limit(const struct segment *segment, const struct ruleset *pending,
                               const struct ruleset_match *pending_match,
                               const struct division *now, const struct division *next,
                               struct counter_setup *setup) {
    if (!next->part.observed && limit_is_lower(next->part.limit, caps_effective_limit(setup))) {
        show_lower_pending_limit(setup, pending_match);
    }
    if (only_raises_shared_limit(setup, now, next) && pending_limits_are_in_use(segment, pending)) {
        show_higher_pending_limit(setup, next->part.limit);
    }
}

/* Each source sets its own inputs of the cap: the active rule `now`, the ceiling rule set and the
 * throttle `ceiling`, and the pending rule `next` and the flags about shares. */
int caps_get_setup_from_match(const struct segment *segment, const struct ruleset_match *match,
                              uint64_t rules_generation, struct counter_setup *setup) {
    struct division now;
    struct division next;
    struct ruleset_match pending_match;

    *setup = (struct counter_setup){.unraised = limit_without_raising_override(match),
                                    .line = match->line,
                                    .until = end_of_override(match),
                                    .opens_at = match->opens_at,
                                    .utc_offset_min = match->utc_offset_min,
                                    .scope = match->scope,
                                    .is_per_node = conf_is_per_node(match->option),
                                    .rules = rules_generation};
    setup->pending = atomic_load_explicit(&segment->header->pending, memory_order_acquire);

    struct ruleset active = segment_rules_of_generation(segment, rules_generation);
    if (compute_node_limit(segment, &active, match, &now) != SLOTSHARE_OK) {
        return SLOTSHARE_EDAMAGED;
    }

    setup->now = now.part;
    apply_ceiling_rules_to_setup(segment, match->counter, &active, setup);
    apply_throttle_to_setup(segment, match, setup);

    /* If only an override limits the counter, and its end is pending, stop enforcing it now, by
     * treating it as observed. There is nothing left to divide, so this need not wait for the
     * commit. */
    struct ruleset pending = segment_rules_of_generation(segment, setup->pending);
    if (is_pending_without_ceiling(setup) && !ruleset_summary(&active).drained &&
        !ruleset_summary(&pending).drained && ruleset_drops_override(&pending, match)) {
        setup->now.observed = true;
        return SLOTSHARE_OK;
    }

    /* If the pending set does not have this counter, no connection will acquire its slots after the
     * commit. Until then, the counter stays as it is. */
    if (setup->pending == 0 ||
        !compute_node_limit_by_name(segment, &pending, match->counter, &pending_match, &next)) {
        return SLOTSHARE_OK;
    }

    apply_pending_rules_to_setup(&pending, &pending_match, &now, &next, setup);

    show_pending_limit(segment, &pending, &pending_match, &now, &next, setup);
    return SLOTSHARE_OK;
}

uint32_t caps_share_kept_after_change(const struct segment *segment,
                                      const struct counter_setup *setup, const char *name,
                                      uint32_t share) {
    struct ruleset old_rules = segment_rules_of_generation(segment, setup->rules - 1);
    struct ruleset new_rules = segment_rules_of_generation(segment, setup->rules);
    struct ruleset_match match;
    struct division before;
    struct division now;
    if (!compute_node_limit_by_name(segment, &old_rules, name, &match, &before) ||
        !compute_node_limit_by_name(segment, &new_rules, name, &match, &now)) {
        return RESTART_FROM_BASE_SHARE;
    }

    if (limit_change_keeps_shares(&before, &now)) {
        return share;
    }
    if (change_keeps_rate_shares(&before, &now)) {
        return cap_min(share, cap_encode_limit(now.part.base_share));
    }
    return RESTART_FROM_BASE_SHARE;
}
