/* SPDX-License-Identifier: MIT */
/* The initial allocation: the base shares of all members add up to the limit, and every member
 * computes the same. */
#include "tests/limiter/conf/support.h"

#include <stdio.h>
#include <string.h>

#include "conf/cluster/base_share.h"

static void fill(struct share_holders *members, uint32_t count, uint32_t percent) {
    *members = (struct share_holders){.count = count, .reserve_percent = percent};
    for (uint32_t i = 0; i < count; i++) {
        char name[16];
        const int length = snprintf(name, sizeof name, "mta%u", i);
        members->hash[i] = name_hash(name, (size_t)length);
    }
}

TEST(base_shares_sum_to_the_limit) {
    static const int32_t big[] = {1000, 4095, 65535, 1000003, CONF_LIMIT_MAX};
    for (uint32_t count = 1; count <= CONF_MEMBERS_MAX; count++) {
        struct share_holders members;
        fill(&members, count, 100);
        for (int32_t i = 0; i < 205; i++) {
            const int32_t limit = i < 200 ? i : big[i - 200];
            int64_t base_shares = 0;
            int64_t reserves = 0;
            for (uint32_t j = 0; j < count; j++) {
                const int32_t base_share =
                    base_share_of(&members, members.hash[j], 17 + (uint64_t)i, limit);
                const int32_t least = limit / (int32_t)count;
                assert_in_range(base_share, least, least + 1);
                base_shares += base_share;
                for (uint32_t percent = 0; percent <= 100; percent += 5) {
                    members.reserve_percent = percent;
                    const int32_t reserve = base_reserve_of(&members, members.hash[j], limit);
                    assert_in_range(reserve, 0, base_share);
                    const int64_t part = (int64_t)limit * percent / (100 * (int64_t)count);
                    const bool one = part == 0 && percent > 0 && limit >= (int32_t)count;
                    assert_int_equal(reserve, one ? 1 : part);
                }
                reserves += base_reserve_of(&members, members.hash[j], limit);
            }
            assert_int_equal(base_shares, limit);
            assert_true(reserves <= limit);
        }
    }
}

TEST(the_order_of_the_list_does_not_matter) {
    struct share_holders members;
    struct share_holders turned;
    fill(&members, 7, 25);
    turned = members;
    for (uint32_t i = 0; i < 7; i++) {
        turned.hash[i] = members.hash[6 - i];
    }
    for (uint64_t counter = 1; counter < 500; counter++) {
        for (uint32_t i = 0; i < 7; i++) {
            assert_int_equal(base_share_of(&members, members.hash[i], counter, 3),
                             base_share_of(&turned, members.hash[i], counter, 3));
        }
    }
}

/* With a limit of 1 and 5 members, each should get about a fifth of 10000 counters. The accepted
 * range is more than six standard deviations (40) wide on each side, and the result is always the
 * same. */
TEST(remainders_go_to_different_members) {
    struct share_holders members;
    fill(&members, 5, 25);
    int won[5] = {0};
    for (int counter = 0; counter < 10000; counter++) {
        char name[32];
        const int length = snprintf(name, sizeof name, "domain:d%d.example", counter);
        const uint64_t hash = name_hash(name, (size_t)length);
        for (uint32_t i = 0; i < 5; i++) {
            won[i] += base_share_of(&members, members.hash[i], hash, 1);
        }
    }
    for (uint32_t i = 0; i < 5; i++) {
        assert_in_range(won[i], 1750, 2250);
    }
}

/* Rendezvous hashing: if one member is removed, the others keep what they had. */
TEST(a_member_less_moves_only_its_own) {
    struct share_holders all;
    struct share_holders rest;
    fill(&all, 6, 25);
    fill(&rest, 5, 25);
    for (uint64_t counter = 1; counter < 1000; counter++) {
        for (uint32_t i = 0; i < 5; i++) {
            assert_true(base_share_of(&rest, rest.hash[i], counter, 1) >=
                        base_share_of(&all, all.hash[i], counter, 1));
        }
    }
}

/* Return the most slots that all members but one can have more after a raise. Each of them may be
 * at its base share, or cut off with its reserve. */
static int32_t most_growth(const struct share_holders *members, int32_t from, int32_t to) {
    int32_t sum = 0;
    int32_t least = INT32_MAX;
    for (uint32_t i = 0; i < members->count; i++) {
        const uint64_t member = members->hash[i];
        const int32_t base_share =
            base_share_of(members, member, 1, to) - base_share_of(members, member, 1, from);
        const int32_t reserve =
            base_reserve_of(members, member, to) - base_reserve_of(members, member, from);
        const int32_t growth = base_share > reserve ? base_share : reserve;
        assert_true(base_share >= 0);
        sum += growth;
        least = growth < least ? growth : least;
    }
    return sum - least;
}

/* When a limit rises, one member can have all that the others leave, and keep it. So the others
 * must fit into what is added. */
TEST(a_raise_has_room_for_all) {
    static const uint32_t percents[] = {0, 25, 50, 100};
    struct share_holders members;
    for (uint32_t count = 1; count <= 9; count++) {
        for (int i = 0; i < 4; i++) {
            fill(&members, count, percents[i]);
            for (int32_t from = 0; from <= 60; from++) {
                assert_false(shares_survive_limit_increase(&members, from, from));
                assert_false(shares_survive_limit_increase(&members, from + 1, from));
                for (int32_t to = from + 1; to <= 90; to++) {
                    assert_int_equal(shares_survive_limit_increase(&members, from, to),
                                     most_growth(&members, from, to) <= to - from);
                }
            }
        }
    }
    assert_false(shares_survive_limit_increase(&members, -1, 10));
    assert_false(shares_survive_limit_increase(&members, 10, CONF_LIMIT_MAX));
}

TEST(unlimited_strangers_and_empty_lists) {
    struct share_holders members;
    fill(&members, 3, 25);
    assert_int_equal(base_share_of(&members, members.hash[0], 1, -1), -1);
    assert_int_equal(base_reserve_of(&members, members.hash[0], -1), -1);
    assert_int_equal(base_share_of(&members, 0, 1, 100), 0);
    assert_int_equal(base_reserve_of(&members, 0, 100), 0);
    assert_int_equal(base_share_of(&members, name_hash("other", 5), 1, 100), 0);
    members.count = 0;
    assert_int_equal(base_share_of(&members, members.hash[0], 1, 100), 0);
    assert_int_equal(base_reserve_of(&members, members.hash[0], 100), 0);
}

/* Nodes of different versions must agree, so these numbers must never change. */
TEST(hashes_and_base_shares_are_fixed) {
    struct share_holders members;
    fill(&members, 3, 25);
    assert_int_equal(name_hash("", 0), UINT64_C(0x2d06800538d394c2));
    assert_int_equal(name_hash("mta1", 4), UINT64_C(0x88ca7ca5920eefa5));
    assert_int_equal(name_hash("domain:yahoo.com", 16), UINT64_C(0x87048aa1fd4116f2));
    const uint64_t counter = name_hash("domain:yahoo.com", 16);
    assert_int_equal(base_share_of(&members, members.hash[0], counter, 10), 3);
    assert_int_equal(base_share_of(&members, members.hash[1], counter, 10), 3);
    assert_int_equal(base_share_of(&members, members.hash[2], counter, 10), 4);
}
