/* SPDX-License-Identifier: MIT */
/*
 * Divide a limit among the members without a message: base shares by rendezvous hashing, and the
 * reserves that members keep when they are cut off.
 *
 * A limit is split into members->count equal parts. Members and counters are identified by the
 * name_hash() of their names. A quarantined part counts in the division, but nobody may use it,
 * because mail that was sent with it may still count. A negative limit is unlimited.
 */
#include "conf/cluster/base_share.h"

#include "conf/base/hash.h"

uint64_t name_hash(const char *name, size_t length) {
    return hash_name(name, length);
}

/* Return the index of a member; members->count: it is not in the list. */
static uint32_t find_member(const struct share_holders *members, uint64_t member) {
    uint32_t i = 0;
    while (i < members->count && members->hash[i] != member) {
        i++;
    }
    return i;
}

static bool member_holds_share(const struct share_holders *members, uint64_t member) {
    const uint32_t i = find_member(members, member);
    return i < members->count && !members->quarantined[i];
}

void share_holders_mark_quarantined(struct share_holders *members, const uint64_t *hash,
                                    uint32_t count) {
    for (uint32_t i = 0; i < count; i++) {
        const uint32_t index = find_member(members, hash[i]);
        if (index >= CONF_MEMBERS_MAX) {
            continue; /* it is not in the list, and the list is full */
        }

        /* A node that is no longer a member is appended. */
        members->hash[index] = hash[i];
        if (index == members->count) {
            members->count++;
        }
        members->quarantined[index] = true;
    }
}

void share_holders_remove(struct share_holders *members, uint64_t member) {
    const uint32_t index = find_member(members, member);
    if (index >= members->count || members->count <= 1) {
        return;
    }

    /* The order does not matter, so the last member fills the gap. */
    members->count--;
    members->hash[index] = members->hash[members->count];
    members->quarantined[index] = members->quarantined[members->count];
}

bool share_holders_equal(const struct share_holders *one, const struct share_holders *other) {
    if (one->count != other->count || one->reserve_percent != other->reserve_percent) {
        return false;
    }

    for (uint32_t i = 0; i < one->count; i++) {
        const uint32_t index = find_member(other, one->hash[i]);
        if (index >= other->count || one->quarantined[i] != other->quarantined[index]) {
            return false;
        }
    }
    return true;
}

uint32_t share_holders_min_recent_count(const struct share_holders *members) {
    uint32_t parts = 0;
    for (uint32_t i = 0; i < members->count; i++) {
        if (!members->quarantined[i]) {
            parts++;
        }
    }
    return parts > 0 ? parts : 1;
}

bool share_holders_keep_base_shares(const struct share_holders *before,
                                    const struct share_holders *now) {
    const uint32_t not_quarantined = share_holders_min_recent_count(before);
    if (not_quarantined != before->count) {
        return false;
    }

    for (uint32_t i = 0; i < now->count; i++) {
        const bool is_new = find_member(before, now->hash[i]) >= before->count;
        if (is_new) {
            return false;
        }
    }
    return true;
}

/* Return the number of members before this one in the order for this counter. That order is by
 * weight, the highest first, and the member's hash breaks ties. */
static uint32_t rendezvous_rank(const struct share_holders *members, uint64_t member,
                                uint64_t counter) {
    const uint64_t weight = hash_pair(member, counter);
    uint32_t rank = 0;

    for (uint32_t i = 0; i < members->count; i++) {
        const uint64_t other = members->hash[i];
        const uint64_t other_weight = hash_pair(other, counter);
        if (other_weight > weight || (other_weight == weight && other > member)) {
            rank++;
        }
    }
    return rank;
}

int32_t base_share_of(const struct share_holders *members, uint64_t member, uint64_t counter,
                      int32_t limit) {
    if (limit < 0) {
        return limit;
    }
    if (!member_holds_share(members, member)) {
        return 0;
    }

    const uint32_t remainder = (uint32_t)limit % members->count;
    uint32_t share = (uint32_t)limit / members->count;
    if (remainder != 0 && rendezvous_rank(members, member, counter) < remainder) {
        share++;
    }
    return (int32_t)share;
}

static int32_t reserve_per_member(const struct share_holders *members, int32_t limit) {
    const uint64_t percent = members->reserve_percent < 100 ? members->reserve_percent : 100;
    const uint64_t reserve = percent * (uint32_t)limit / (UINT64_C(100) * members->count);

    /* Round up to one slot, if the limit has one for each member. */
    if (reserve == 0 && percent > 0 && (uint32_t)limit >= members->count) {
        return 1;
    }
    return (int32_t)reserve;
}

int32_t base_reserve_of(const struct share_holders *members, uint64_t member, int32_t limit) {
    if (limit < 0) {
        return limit;
    }
    return member_holds_share(members, member) ? reserve_per_member(members, limit) : 0;
}

bool shares_survive_limit_increase(const struct share_holders *members, int32_t from, int32_t to) {
    /* CONF_LIMIT_MAX is the core's number for an unlimited counter. */
    const bool is_finite_increase = from >= 0 && to > from && to != CONF_LIMIT_MAX;
    if (!is_finite_increase || members->count == 0) {
        return false;
    }

    /* A member that is at its base share, or is cut off, gains slots by the increase without any
     * grant. If that is true of all members, they have their new base shares at most. Otherwise,
     * the gains of all members but one must fit into the increase. Those of base shares do, but a
     * reserve can grow by one slot more. */
    const int64_t reserve_growth =
        reserve_per_member(members, to) - reserve_per_member(members, from);
    return reserve_growth * (members->count - 1) <= to - from;
}
