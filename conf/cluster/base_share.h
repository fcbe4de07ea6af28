/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The initial allocation: how a limit is divided while no member wants more than its part.
 *
 * A cluster can have a million counters, and cannot exchange messages about each. So every member
 * computes its *base share* by itself, from the limit, the member list and the name of the counter.
 * The remainder of the division is assigned by rendezvous hashing. With a limit of 11 and three
 * members, the base shares are 4, 4 and 3, and the counter's name decides who gets the 3.
 *
 * Invariant: the base shares of a counter never add up to more than its limit. All functions are
 * pure.
 */
#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include "conf/conf.h"

/** Return the hash of a member's or counter's name. It is the same on every node and in every
 * version. */
uint64_t name_hash(const char *name, size_t length);

static inline uint64_t name_hash_text(const char *name) {
    return name_hash(name, strlen(name));
}

/** The members that hold shares, without witnesses. */
struct share_holders {
    uint32_t count;
    uint32_t reserve_percent;           /**< 0 to 100 */
    uint64_t hash[CONF_MEMBERS_MAX];    /**< name_hash() of each name; all different */
    bool quarantined[CONF_MEMBERS_MAX]; /**< nobody may use the share of hash[i] */
};

/**
 * Return the base share of a member: its part of `limit` at the initial allocation. It is limit /
 * count, and one more for some members if there is a remainder. These are the first ones by highest
 * random weight (Thaler and Ravishankar, "A name-based mapping scheme for rendezvous", 1996), so
 * they differ between counters. All base shares add up to `limit`, less the parts that nobody has.
 * @return `limit` if it is negative; 0 for a hash that is no member, or whose part is quarantined.
 */
int32_t base_share_of(const struct share_holders *members, uint64_t member, uint64_t counter,
                      int32_t limit);

/**
 * Return the reserve of a member: its part of `limit` when it is cut off. It is floor(reserve% x
 * limit / count), but at least 1 if there is one for each member and reserve% is not 0. It never
 * exceeds the base share.
 * @return as base_share_of()
 */
int32_t base_reserve_of(const struct share_holders *members, uint64_t member, int32_t limit);

/** Count these nodes in the division, but let nobody use their shares. */
void share_holders_mark_quarantined(struct share_holders *members, const uint64_t *hash,
                                    uint32_t count);

/** Remove a member from the division, unless it is the last one. */
void share_holders_remove(struct share_holders *members, uint64_t member);

/** Return true if both give the same base shares and reserves, whatever the order of their
 * members. */
bool share_holders_equal(const struct share_holders *one, const struct share_holders *other);

/** Return the fewest parts that limits can have had lately, and at least 1. Any quarantined part
 * may just have been added. */
uint32_t share_holders_min_recent_count(const struct share_holders *members);

/** Return true if no member's base share of any limit is lower under `now` than it was under
 * `before`, or under the holders that preceded `before`. That is so if no part was quarantined
 * then, and no part has been added since. */
bool share_holders_keep_base_shares(const struct share_holders *before,
                                    const struct share_holders *now);

/**
 * Return true if members keep their shares when their limit changes from `from` to `to`. They do if
 * it rises, unless the reserves of all members but one grow by more than the limit.
 */
bool shares_survive_limit_increase(const struct share_holders *members, int32_t from, int32_t to);

/**
 * The number of a grant also encodes its grant limit: the limit that the share was computed from,
 * if that is not the committed one. Members of all versions store this number with the share, and
 * report it. A coordinator counts from GRANT_NUMBER_FIRST in steps of GRANT_NUMBER_STEP, and
 * subtracts the grant limit. So the limit is the distance to the next multiple of the step.
 */
#define GRANT_NUMBER_FIRST (UINT64_C(1) << 40)
#define GRANT_NUMBER_STEP (UINT64_C(1) << 20)

/** Return the grant limit that is encoded in the number of a grant. 0: the committed limit, or the
 * coordinator encodes none. */
static inline int32_t limit_encoded_in_grant_number(uint64_t grant) {
    return grant > GRANT_NUMBER_FIRST ? (int32_t)((0 - grant) % GRANT_NUMBER_STEP) : 0;
}
