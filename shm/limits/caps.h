/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Per-counter caps, and how a reload changes them while workers run.
 *
 * A *cap* is the 64-bit word that an acquire compares the count with. It packs this host's share
 * and reserve of one counter. It is a cache, computed from up to four inputs:
 *
 *   active rule set    the committed configuration
 *   pending rule set   proposed, but not committed; where it changes a counter, the lower cap wins
 *   ceiling rule set   lower limits that cannot be proposed yet, enforced on this host only
 *   throttle           a temporary limit of one counter (throttle.h)
 *
 * The last two leave the share that the bridge reports alone. They set counter.ceiling, which is
 * checked in addition, so they can end at any time.
 *
 * There can be a million counters, so caps are invalidated lazily, by a generation counter. A
 * writer stores the rule set and then advances header.limits_gen. A worker that finds a cap stamped
 * with an older generation *revalidates* it: it looks the counter up in the rule sets, and installs
 * the new cap by compare-and-swap. After acquiring, it reads the generation again, and undoes the
 * acquire if that has changed. So no caller gets a slot under outdated limits.
 *
 * The new cap is a pure function of the old cap and the inputs. Any number of processes can
 * therefore revalidate one counter at once, and any of them can die halfway.
 *
 * At a commit, a counter returns to its base share, but keeps a granted share if its limit is
 * unchanged or only rises. Deciding that needs the previous rule set, so
 * caps_activate_pending_rules() revalidates all counters with a grant eagerly, before that set can
 * be overwritten.
 *
 * While a set is pending, a connection needs a slot of every counter that either set limits. Open
 * connections keep their slots, and are also charged to the counters that now cover them
 * (recount.h).
 */
#include "conf/ruleset/ruleset.h"
#include "shm/segment/segment.h"
#include "shm/table/counter.h"

enum { CEILING_BUFFER = 2 }; /* the index of the ceiling rule set in segment.rules */

/** This node's part of a counter's limit, according to one rule set. -1: unlimited */
struct node_limit {
    int32_t limit;
    int32_t base_share; /* share at the initial allocation */
    int32_t reserve;
    uint32_t seconds; /* the window of a rate limit; else 0 */
    bool observed;    /* the limit refuses nothing */
};

/** The limits of a counter according to all rule sets and its throttle: the inputs of its cap.
 * `line`, `until`, lower_limit_is_pending, ceiling_limit, `scope` and `reply` do not enter the cap,
 * but describe the limit for monitoring. A table in caps_setup.c lists which source
 * has precedence. */
struct counter_setup {
    struct node_limit now;
    int32_t unraised; /* the committed limit, but that of the file if an override raises it */
    bool is_per_node; /* a limit of this node alone */
    uint32_t line;    /* the line of the limit in the config file */
    uint64_t until;   /* end of the override that sets the limit (UTC, s); 0: no override */
    /* A lower limit, from an override or a file, is not committed yet. */
    bool lower_limit_is_pending;
    uint32_t ceiling_limit; /* a lower limit that cannot be proposed yet, + 1; 0: none */
    uint32_t opens_at; /* as in struct conf_limit, like utc_offset_min; also before the commit */
    int32_t utc_offset_min;
    enum slotshare_scope scope;
    uint64_t rules;         /* generation of the rule set in force */
    uint64_t pending;       /* generation of the pending rule set; 0: none */
    bool shares_change;     /* the next rule set allocates this counter differently */
    struct node_limit next; /* this node's part under the next rule set */
    /* The shares stay when the next rule set takes effect, because this is a rate limit. */
    bool keeps_rate_shares;
    bool has_absent_members;  /* some members have no part of it under the next rule set */
    uint32_t throttled_limit; /* what a throttle has left of the limit, + 1; 0: there is none */
    /* The reply that has caused the throttle; "": an operator has. */
    char reply[CONF_REPLY_MAX + 1];
    /* The most slots that the third rule set or a throttle allows, + 1; 0: neither lowers it. */
    uint32_t ceiling;
};

enum { CAPS_NO_LIMIT = 0 }; /* in ceiling_limit, throttled_limit and `ceiling` */

/** Convert a limit to the form of the optional fields above, and back. These store it + 1, so that
 * 0 means none, which decodes to UINT32_MAX. */
static inline uint32_t caps_encode_optional(uint32_t limit) {
    return limit + 1;
}
static inline uint32_t caps_decode_optional(uint32_t field) {
    return field - 1;
}

/** Collect the setup of the counter in this match.
 * @param rules_generation  of the rule set that `match` was resolved with
 * @return SLOTSHARE_OK, SLOTSHARE_EDAMAGED. */
int caps_get_setup_from_match(const struct segment *segment, const struct ruleset_match *match,
                              uint64_t rules_generation, struct counter_setup *setup);

/** As caps_decode_optional(), for a field that is set, and in the type of a configured limit. */
static inline int32_t caps_decode_limit(uint32_t field) {
    return (int32_t)field - 1;
}

/** Return whether an optional field is set, and below this limit. The cast makes
 * SLOTSHARE_UNLIMITED the highest number. */
static inline bool caps_optional_is_below(uint32_t field, int32_t limit) {
    return field != CAPS_NO_LIMIT && field - 1 < (uint32_t)limit;
}

/** Return the limit to show in monitoring. A throttle, and an override or a file that lowers the
 * limit, take effect before any commit. */
static inline int32_t caps_effective_limit(const struct counter_setup *setup) {
    const bool is_throttled = setup->throttled_limit != CAPS_NO_LIMIT;
    const int32_t active =
        is_throttled ? caps_decode_limit(setup->throttled_limit) : setup->now.limit;
    const int32_t limit = setup->lower_limit_is_pending ? setup->next.limit : active;

    if (caps_optional_is_below(setup->ceiling_limit, limit)) {
        return caps_decode_limit(setup->ceiling_limit);
    }
    return limit;
}

/** Collect the setup of a counter by its name. A counter that no rule set has any more is
 * unlimited, and only drains.
 * @return false: no rule set has it, or a rule set is damaged */
bool caps_get_counter_setup(const struct segment *segment, const char *name,
                            struct counter_setup *setup);
/** As caps_get_counter_setup(), and also return the counter's rule in the active set. */
bool caps_get_setup_and_rule(const struct segment *segment, const char *name,
                             struct ruleset_match *match, struct counter_setup *setup);

/** During a commit, return how much of a granted share outlives the change to the set in force, or
 * RESTART_FROM_BASE_SHARE. */
uint32_t caps_share_kept_after_change(const struct segment *segment,
                                      const struct counter_setup *setup, const char *name,
                                      uint32_t share);
#define RESTART_FROM_BASE_SHARE CAP_UNLIMITED

/** Return the cap of a counter at its base share, but at most its cap under the pending rule
 * set. */
uint64_t caps_compute_base_cap(const struct counter_setup *setup);

/** Return whether the cap was computed under this generation of the limits. */
static inline bool cap_is_current(uint64_t cap, uint64_t limits_gen) {
    return !(cap & CAP_UNSET) && cap_limits_generation(cap) == (limits_gen & CAP_GEN_MASK);
}

/** Recompute the cap of a counter if it is stale. Call caps_revalidate() before using a cap. */
void caps_revalidate_slow(const struct segment *segment, uint32_t index);
static inline void caps_revalidate(const struct segment *segment, uint32_t index) {
    /* acquire: the new cap is visible */
    uint64_t limits_gen = atomic_load_explicit(&segment->header->limits_gen, memory_order_acquire);
    uint64_t cap = atomic_load_explicit(&segment->counters[index].cap, memory_order_acquire);
    if (!cap_is_current(cap, limits_gen)) {
        caps_revalidate_slow(segment, index);
    }
}

/** Revalidate all counters that the bridge uses. The bridge must do this before it withdraws a
 * pending rule set, because it has reported shares that this set lowered. */
void caps_revalidate_bridge_counters(const struct segment *segment);

/** Return the cap that caps_revalidate() would install, for readers that must not write. It does
 * not include the ceiling, which is in `setup`. */
uint64_t caps_compute_without_storing(const struct segment *segment,
                                      const struct counter_setup *setup, const char *name,
                                      uint64_t cap);

/** Return the cap of a revalidated counter after this grant has set its share. */
uint64_t caps_compute_after_grant(const struct segment *segment, uint32_t index, uint64_t old_cap,
                                  uint32_t share, uint64_t grant);

/** Return whether a grant has set the counter's share. relaxed: only the bridge calls this, and
 * only the bridge stores grants */
static inline bool counter_has_grant(const struct counter *counter) {
    return (atomic_load_explicit(&counter->cap, memory_order_relaxed) & CAP_GRANTED) != 0;
}

/** Withdraw the pending rule set, if there is one. Caps that it lowered stay until
 * caps_restore_to_active_rules(). */
void caps_withdraw_pending(const struct segment *segment);

/** After a withdrawal, return the caps to the active rule set. A counter with a grant keeps its
 * share. died: a previous bridge may have died in one of these functions */
void caps_restore_to_active_rules(const struct segment *segment, bool died);

/**
 * Publish a rule set as pending, while there is none. When this returns, acquires that either of
 * the two sets refuses fail. Only one process can call it: the bridge, or on a single host the one
 * with the claim header.changing.
 * @param size  at most rules_bytes
 */
void caps_publish_pending(const struct segment *segment, uint32_t me, const void *rules,
                          size_t size);

/** Set the ceiling rule set: enforce its lower limits at once, before the cluster has agreed on
 * them, and even while another set is pending. The share that the bridge reports stays the same, so
 * the ceiling can be removed at any time, by size 0. The caller has the bridge's lock. */
void caps_set_ceiling_rules(const struct segment *segment, uint32_t me, const void *rules,
                            size_t size);

/** Return the base share of a counter under the pending rule set. -1: unlimited, only observed, or
 * unchanged there; or a limit of this node alone, which does not matter to other nodes. */
int32_t caps_pending_base_share(const struct segment *segment, uint32_t index);

/** Activate the pending rule set. Counters whose allocation changes lose their grants, and return
 * to their base shares. This also finishes the commit of a process that has died in it. */
void caps_activate_pending_rules(const struct segment *segment);

/** Invalidate the caps of all counters. Any process can call this. */
void caps_invalidate(const struct segment *segment);

/** Invalidate the caps if this counter's throttle has begun, risen or ended since its cap was
 * computed. */
void caps_apply_throttle(const struct segment *segment, uint32_t index);

/** Return the pending rule set; size 0 if there is none. */
struct ruleset caps_pending_rules(const struct segment *segment);

/** Return the ceiling rule set in the same way. */
struct ruleset caps_ceiling_rules(const struct segment *segment);

/** Return whether this node is drained, or about to be. Then every acquire fails. */
bool caps_node_is_drained(const struct segment *segment);

/** Find the limits and counters of a connection, or of a message in it, in the rule set in force,
 * and set *rules_generation to its generation, unless it is NULL. Include the counters that only
 * the pending or the ceiling rule set limits.
 * @return SLOTSHARE_OK, SLOTSHARE_ENAME, SLOTSHARE_EDAMAGED. */
int caps_resolve_connection(const struct segment *segment,
                            const struct slotshare_connection *connection, bool is_message,
                            struct ruleset_matches *matches, uint64_t *rules_generation);

/** As ruleset_resolve_counter(), but for all counters that caps_resolve_connection() finds. */
int caps_resolve_counter(const struct segment *segment, const char *name,
                         struct ruleset_match *match, uint64_t *rules_generation);
