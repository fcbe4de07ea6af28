/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The working state of one division of a counter, which allocate.c, calm.c and targets.c share.
 */
#include "bridge/core/internal.h"

/* A member among which slots are divided. */
struct demand {
    /* The input, from allocate.c. */
    struct account_entry *entry;
    int32_t base_share;
    int32_t max_share; /* it would refuse more, or must not get more */

    /* The results of targets.c, and its state between levels. All begin as 0. */
    int32_t extra_wanted;    /* above its target, on the level that was divided last */
    int32_t target;          /* the share that it should have */
    int32_t priority_part;   /* the part of the target that is for priority callers */
    bool has_remainder_slot; /* the target includes a slot that an even split has left over */
    bool priority_only;      /* `priority_part` is above what the others get, so it gets no more */
    bool in_burst;           /* its demand is rising, so it gets headroom */
};

/* The working state of one division of a counter. */
struct table {
    struct demand demand[CORE_MEMBERS_MAX]; /* the demands of the members that have a session */
    int count;
    int64_t total;      /* the most slots that these members can have together */
    int64_t unassigned; /* the part of `total` that their targets leave */
    int64_t holdable;   /* free slots under a lower limit and the ceiling; NO_CAP: neither */
    bool recalls_loans; /* loans under a lower limit end: a member lacks its proposal */
};

/** Return true if the member certainly has a session. One that was just admitted may not know that
 * yet. */
static inline bool has_confirmed_session(const struct peer *peer) {
    return peer->lead.state == PEER_LIVE && peer->lead.reported;
}

static inline bool has_reported(const struct account_entry *entry) {
    return entry->limit >= 0;
}

/** Rule 42: return true if the account assumes a share for the member that no grant has named, and
 * that the member may be unable to use so far. In a new account, `cap` is 0 until the member
 * reports. */
static inline bool awaits_explicit_grant(const struct account_entry *entry) {
    return entry->grant == 0 && entry->cap < entry->share;
}

static inline bool is_rate_limit(const struct account *account) {
    return local_window_ms(account->counter) != 0;
}

/* ---- headroom ----
 *
 * entry->headroom is the part of a share that the member got in a burst, and has not wanted since.
 * Only these functions change it. Each division first trims it to the range from 0 to `share` -
 * `wants`, before the levels use it. Then it follows the share, and can be negative until the
 * next division. */

/** Return the headroom that the member's demand has not grown into. */
static inline int32_t headroom_unused(const struct account_entry *entry) {
    return core_max(core_min(entry->headroom, entry->share - entry->wants), 0);
}

static inline void headroom_trim(struct account_entry *entry, int32_t unused) {
    entry->headroom = unused;
}

/** Call this before a share grows in a burst. */
static inline void headroom_add(struct account_entry *entry, int32_t slots) {
    entry->headroom += slots;
}

/** Call this before a share shrinks. The headroom goes first. */
static inline void headroom_take(struct account_entry *entry, int32_t slots) {
    entry->headroom -= slots;
}

static inline int32_t share_without_headroom(const struct account_entry *entry) {
    return entry->share - entry->headroom;
}

/* ---- targets.c ---- */

/** Put pointers to the demands into `sorted`, in the order of `before`. Equal demands keep their
 * order in the table, which is read as a ring that begins at index `start`.
 * @return the number of demands */
int account_sort_demands(struct table *table, uint64_t start,
                         bool (*before)(const struct demand *, const struct demand *),
                         struct demand *sorted[]);

/** Set the targets level by level: priority, wanted, headroom, kept, reserve. Their sum is at most
 * `total`. */
void account_compute_target_shares(const struct core *core, uint64_t now, struct account *account,
                                   struct table *table);

/* ---- calm.c ---- */

/** If the account has been calm for long enough, set the targets to the base shares, or drop it.
 * @return true: it was dropped */
bool account_wind_down_if_calm(struct core *core, uint64_t now, struct account *account,
                               struct table *table);
