/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Change limits while workers run. There is one rule set in force, and sometimes a pending one that
 * will replace it. While one is pending, a counter that the two allocate differently keeps to the
 * lower of both. A connection then needs a slot of each counter that either of them limits. When
 * the pending set is committed, the counters start from its initial allocation. But a counter keeps
 * its share if only its limit rises. Held slots stay in their counters, and also count where they
 * would be taken now (recount.h). No worker restarts.
 *
 * A change takes the same time with any number of counters, because it does not allocate them. It
 * writes the rule sets and then advances the limits generation. Each cap has the limits generation
 * under which it was computed. A process that finds a counter from an earlier limits generation
 * revalidates it first: it looks up the counter's name in the rule sets, and replaces the cap by
 * compare-and-swap. A take that used an older cap finds afterwards that the limits generation has
 * advanced, and releases the slot before its caller gets it.
 *
 * A new cap follows only from the old one and the rule sets. So any number of processes can
 * revalidate a counter at once, and can die while they do. A granted share needs more: it starts
 * again if the set before the one in force computed the counter differently. So a change is
 * complete when all counters with a record are revalidated, and the previous set stays in the
 * segment until then.
 */
#include "conf/ruleset/ruleset.h"
#include "shm/segment/segment.h"
#include "shm/table/counter.h"

/** The limit of a counter on this node, by one rule set. -1: unlimited */
struct node_limit {
    int32_t limit;
    int32_t base_share; /* share at the initial allocation */
    int32_t reserve;
    uint32_t seconds; /* of a rate limit; else 0 */
    bool observed;    /* the limit refuses nothing */
};

/** The same by all rule sets. */
struct counter_setup {
    struct node_limit now;
    bool node;              /* a limit of this node alone */
    uint32_t line;          /* of the limit in the config file */
    uint64_t until;         /* end of the override that sets the limit (UTC, s); 0: no override */
    bool waits;             /* a lower limit, of that override or of a file, is not committed yet */
    uint32_t ceiling_limit; /* a lower limit that cannot be proposed yet, + 1; 0: none */
    uint32_t opens_at; /* as in struct conf_limit, like utc_offset_min; also before the commit */
    int32_t utc_offset_min;
    enum slotshare_scope scope;
    uint64_t rules;         /* generation of the rule set in force */
    uint64_t pending;       /* generation of the next one; 0: none */
    bool changes;           /* the next one allocates this counter differently: */
    struct node_limit next; /* like this, */
    bool keeps;             /* but shares stay, because it is a rate limit */
    bool absent;            /* and some members have no part of it */
    uint32_t lowered;       /* what a throttle has left of the limit, + 1; 0: there is none */
    char reply[CONF_REPLY_MAX + 1]; /* that has caused it; "": an operator has */
    uint32_t
        ceiling; /* most slots in use by the third rule set, + 1; 0: it does not lower the limit */
};

/** Return the limit of the counter in this match, by all rule sets. rules: generation of the set
 * that `match` was resolved with.
 * @return SLOTSHARE_OK, SLOTSHARE_EDAMAGED. */
int caps_setup_from_match(const struct segment *segment, const struct ruleset_match *match,
                          uint64_t rules, struct counter_setup *setup);

/** Return the limit to display. A throttle, and an override or a file that lowers, apply before
 * any commit. */
static inline int32_t caps_effective_limit(const struct counter_setup *setup) {
    const int32_t limit = setup->lowered != 0 ? (int32_t)setup->lowered - 1 : setup->now.limit;
    const int32_t next = setup->waits ? setup->next.limit : limit;
    return setup->ceiling_limit != 0 && setup->ceiling_limit - 1 < (uint32_t)next
               ? (int32_t)setup->ceiling_limit - 1
               : next;
}

/** Return the limit of a counter by its name and the current rule sets. If none of them has a
 * counter of this name, it is unlimited, and only drains.
 * @return false: none has */
bool caps_setup_by_name(const struct segment *segment, const char *name,
                        struct counter_setup *setup);
/** Do the same, and return the counter's rule in the set in force, too. */
bool caps_setup_and_match(const struct segment *segment, const char *name,
                          struct ruleset_match *match, struct counter_setup *setup);

/** Return the cap of a counter at the initial allocation, and at most that of the pending set. */
uint64_t caps_initial(const struct counter_setup *setup);

/** Return whether this cap was computed under this limits generation. */
static inline bool cap_is_current(uint64_t cap, uint64_t limits_gen) {
    return !(cap & CAP_UNSET) && cap_gen(cap) == (limits_gen & CAP_GEN_MASK);
}

/** Allocate a counter under the current limits, unless that was done. Call it before using its
 * cap. */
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
void caps_revalidate_known(const struct segment *segment);

/** Return the cap that caps_revalidate() would set, for observers. Without the ceiling, which is in
 * setup. */
uint64_t caps_preview(const struct segment *segment, const struct counter_setup *setup,
                      const char *name, uint64_t cap);

/** Return the cap of a revalidated counter with another share, by this grant. */
uint64_t caps_with_grant(const struct segment *segment, uint32_t index, uint64_t before,
                         uint32_t share, uint64_t grant);

/** relaxed: only the bridge calls this, and only the bridge creates records */
static inline bool counter_has_grant(const struct counter *counter) {
    return (atomic_load_explicit(&counter->cap, memory_order_relaxed) & CAP_GRANTED) != 0;
}

/** Withdraw the pending rule set, if there is one. Caps that it lowered stay until
 * caps_restore_active(). */
void caps_withdraw_pending(const struct segment *segment);

/** After a withdrawal, set caps to the rule set in force. A counter with a record keeps its share.
 * died: a predecessor may have died in one of these functions. */
void caps_restore_active(const struct segment *segment, bool died);

/**
 * Publish a rule set as pending, while there is none. When this returns, takes that either of the
 * two sets refuses fail. Only one process can call it: the bridge, or on a single host the one with
 * the claim header.changing.
 * @param size  at most rules_bytes
 */
void caps_publish_pending(const struct segment *segment, uint32_t me, const void *rules,
                          size_t size);

/**
 * Apply only what a rule set lowers, at once, before the cluster has agreed on it, and also while
 * another set is pending. Only takes use it. The share that the bridge knows for this host stays
 * the same, so you can end this at any time. size 0: end it. Only the bridge calls this.
 */
void caps_set_ceiling_rules(const struct segment *segment, uint32_t me, const void *rules,
                            size_t size);

/** Return the base share of a counter under the pending rule set. -1: unlimited, only observed, or
 * unchanged there; or a limit of this node alone, which does not matter to other nodes. */
int32_t caps_pending_base_share(const struct segment *segment, uint32_t index);

/** Put the pending rule set in force. Counters that it allocates differently start again from their
 * base share, without a record. Continues where a predecessor died. */
void caps_commit(const struct segment *segment);

/** Let all counters be recomputed. Any process can call this. */
void caps_invalidate(const struct segment *segment);

/** Do so if the throttle of this counter has begun, risen or ended since the counter was
 * computed. */
void caps_apply_throttle(const struct segment *segment, uint32_t index);

/** Return the pending rule set; size 0 if there is none. */
struct ruleset caps_pending_rules(const struct segment *segment);

/** Return whether this node is drained, or about to be. Then every take fails. */
bool caps_node_is_drained(const struct segment *segment);

/** Find the limits and counters of a connection, or of a message in it, in the rule set in force,
 * and set *rules to its generation, unless it is NULL. Include the counters that only a pending or
 * lowering set limits.
 * @return SLOTSHARE_OK, SLOTSHARE_ENAME, SLOTSHARE_EDAMAGED. */
int caps_resolve(const struct segment *segment, const struct slotshare_connection *connection,
                 bool message, struct ruleset_matches *matches, uint64_t *rules);

/** As ruleset_counter(), but for all counters that caps_resolve() finds. */
int caps_resolve_counter(const struct segment *segment, const char *name,
                         struct ruleset_match *match, uint64_t *rules);
