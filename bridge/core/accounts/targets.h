/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The working state of one division of a counter, which allocate.c and targets.c share.
 */
#include "bridge/core/internal.h"

/* A member among which slots are divided. */
struct demand {
    struct account_entry *entry;
    int32_t base_share;
    int32_t max_share;    /* it would refuse more, or must not get more */
    int32_t extra_wanted; /* above its target, on the level being divided */
    int32_t target;
    int32_t priority_part;   /* the part of the target that is for priority callers */
    bool has_remainder_slot; /* the target includes a slot that an even split has left over */
    bool priority_only;      /* `priority_part` is above what the others get, so it gets no more */
    bool in_burst;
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

static inline bool has_reported(const struct account_entry *entry) {
    return entry->limit >= 0;
}

static inline bool is_rate_limit(const struct account *account) {
    return local_window_ms(account->counter) != 0;
}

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
