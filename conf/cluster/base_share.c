/* SPDX-License-Identifier: MIT */
#include "conf/cluster/base_share.h"

#include "conf/base/hash.h"

uint64_t name_hash(const char *name, size_t length) {
    return hash_name(name, length);
}

/* Return the index of a member, or count. */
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
        const uint32_t at = find_member(members, hash[i]);
        if (at < CONF_MEMBERS_MAX) {
            members->hash[at] = hash[i];
            members->count += at == members->count ? 1 : 0;
            members->quarantined[at] = true;
        }
    }
}

void share_holders_remove(struct share_holders *members, uint64_t member) {
    const uint32_t at = find_member(members, member);
    if (at < members->count && members->count > 1) {
        members->count--;
        members->hash[at] = members->hash[members->count];
        members->quarantined[at] = members->quarantined[members->count];
    }
}

bool share_holders_equal(const struct share_holders *one, const struct share_holders *other) {
    bool same = one->count == other->count && one->reserve_percent == other->reserve_percent;
    for (uint32_t i = 0; same && i < one->count; i++) {
        const uint32_t at = find_member(other, one->hash[i]);
        same = at < other->count && one->quarantined[i] == other->quarantined[at];
    }
    return same;
}

uint32_t share_holders_min_recent_count(const struct share_holders *members) {
    uint32_t parts = 0;
    for (uint32_t i = 0; i < members->count; i++) {
        parts += !members->quarantined[i];
    }
    return parts > 0 ? parts : 1;
}

bool share_holders_keep_base_shares(const struct share_holders *before,
                                    const struct share_holders *now) {
    bool keep = share_holders_min_recent_count(before) == before->count;
    for (uint32_t i = 0; keep && i < now->count; i++) {
        keep = find_member(before, now->hash[i]) < before->count;
    }
    return keep;
}

/* Return the number of members before this one in the order for this counter. */
static uint32_t rendezvous_rank(const struct share_holders *members, uint64_t member,
                                uint64_t counter) {
    const uint64_t own = hash_pair(member, counter);
    uint32_t before = 0;
    for (uint32_t i = 0; i < members->count; i++) {
        const uint64_t other = members->hash[i];
        const uint64_t weight = hash_pair(other, counter);
        before += weight > own || (weight == own && other > member) ? 1 : 0;
    }
    return before;
}

int32_t base_share_of(const struct share_holders *members, uint64_t member, uint64_t counter,
                      int32_t limit) {
    if (limit < 0) {
        return limit;
    }
    if (!member_holds_share(members, member)) {
        return 0;
    }
    const uint32_t whole = (uint32_t)limit;
    const uint32_t rest = whole % members->count;
    const uint32_t extra = rest != 0 && rendezvous_rank(members, member, counter) < rest ? 1 : 0;
    return (int32_t)(whole / members->count + extra);
}

/* Return the reserve of each member. */
static int32_t reserve_per_member(const struct share_holders *members, int32_t limit) {
    const uint64_t percent = members->reserve_percent < 100 ? members->reserve_percent : 100;
    const uint64_t part = percent * (uint32_t)limit / (UINT64_C(100) * members->count);
    const bool enough = percent > 0 && (uint32_t)limit >= members->count;
    return (int32_t)(part == 0 && enough ? 1 : part);
}

int32_t base_reserve_of(const struct share_holders *members, uint64_t member, int32_t limit) {
    if (limit < 0) {
        return limit;
    }
    return member_holds_share(members, member) ? reserve_per_member(members, limit) : 0;
}

bool shares_survive_limit_increase(const struct share_holders *members, int32_t from, int32_t to) {
    if (from < 0 || to <= from || to == CONF_LIMIT_MAX || members->count == 0) {
        return false; /* CONF_LIMIT_MAX: the core's number for an unlimited counter */
    }
    /* Members that are at their base shares, or cut off, have more after the raise. If all are,
     * they have their new base shares at most. Otherwise the others must fit into what is added:
     * their base shares do, but their reserves can grow by one slot more. */
    const int64_t more = reserve_per_member(members, to) - reserve_per_member(members, from);
    return more * (members->count - 1) <= to - from;
}
