/* SPDX-License-Identifier: MIT */
/* Damaged rule sets. ruleset_check() must refuse them. If a block changes after the check, or its
 * checksum is forged, readers must end, stay inside the block, and return only wrong values. Each
 * block is in memory of its exact size, so that a sanitizer detects any access outside. */
#include "tests/limiter/conf/support.h"

#include <stdlib.h>
#include <string.h>

#include "conf/ruleset/format.h"

#define MAX "cluster_max_outbound_connections = "
static const char text[] =
    "[node]\nname = a\n[cluster]\ntls = off\ninsecure = yes\nreplicate = outbound_domains\n"
    "member a = tcp://a:1\nmember b = tcp://b:1\nwitness c = tcp://c:1\n"
    "[global]\n" MAX "128\n[binding \"bulk\"]\n" MAX "40\n"
    "[domain \"yahoo.com\"]\n" MAX "10\ncount_per = binding domain\n"
    "[binding \"bulk\" domain \"yahoo.com\"]\n" MAX "30\n"
    "[host \"edge.omniti.com\"]\n" MAX "2\n"
    "[binding \"bulk\" host \"edge.omniti.com\"]\n" MAX "1\n"
    "[host \"*.omniti.com\"]\nmax_outbound_connections = 3\n"
    "[limit \"all\"]\n" MAX "90\n"
    "[limit \"omniti\"]\nhosts = *.omniti.com h\nbindings = bulk\ncount_per = binding\n" MAX "9\n";

static const struct slotshare_connection connections[] = {
    {"bulk", "yahoo.com", "edge.omniti.com"},
    {"x", "yahoo.com", "edge.omniti.com"},
    {"bulk", "yahoo.com", "h"},
    {"bulk", "d", "h"},
    {"x", "yahoo.com", "h"},
    {"x", "d", "h"},
};
enum { CONNECTIONS = sizeof connections / sizeof *connections };

/* Call all functions that read a block. */
static void read_all(const struct ruleset *rules) {
    struct share_holders members;
    uint64_t self = 0;
    for (int i = 0; i < CONNECTIONS; i++) {
        struct ruleset_matches all;
        struct ruleset_match again;
        struct ruleset_step step[6];
        if (ruleset_resolve(rules, &connections[i], false, &all) == SLOTSHARE_OK) {
            assert_in_range(all.count, 1, SLOTSHARE_COUNTERS_MAX);
            for (uint32_t k = 0; k < all.count; k++) {
                const struct ruleset_match *match = &all.match[k];
                assert_in_range(match->limit + 1, 0, CONF_LIMIT_MAX + 1);
                assert_in_range(match->scope, 0, SLOTSHARE_SCOPE_LIMIT);
                assert_int_equal(strnlen(match->counter, sizeof match->counter), match->length);
                (void)ruleset_resolve_counter(rules, match->counter, &again);
            }
        }
        (void)ruleset_trace_scope_lookup(rules, &connections[i], step);
    }
    const unsigned char *base = rules->base;
    struct ruleset_member member = {.name = "", .url = ""};
    (void)ruleset_member_at(rules, 1, &member);
    const char *const strings[] = {ruleset_summary(rules).file, ruleset_summary(rules).node,
                                   member.name, member.url};
    for (size_t i = 0; i < sizeof strings / sizeof *strings; i++) {
        const unsigned char *at = (const void *)(strings[i] + strlen(strings[i]));
        assert_true(*strings[i] == '\0' || (at >= base && at < base + rules->size));
    }
    (void)ruleset_summary(rules).clustered;
    if (ruleset_members(rules, &members, &self) == SLOTSHARE_OK) {
        assert_in_range(members.count, 0, CONF_MEMBERS_MAX);
    }
}

static unsigned char *copy_of(const struct ruleset *rules, size_t size) {
    unsigned char *copy = malloc(size != 0 ? size : 1);
    assert_non_null(copy);
    memcpy(copy, rules->base, size);
    return copy;
}

/* Correct the checksum, and restore the configuration. Use all that is in it. */
static bool restore_with_checksum(unsigned char *base, size_t size) {
    const struct ruleset rules = {base, size};
    void *again = NULL;
    size_t length = 0;
    struct conf *conf = NULL;
    ((struct compiled_header *)(void *)base)->checksum = compiled_checksum(base, size);
    if (ruleset_decompile(&rules, &conf) != 0) {
        return false;
    }
    char section[CONF_SECTION_TEXT];
    for (size_t i = 0; i < conf->limits; i++) {
        (void)conf_format_section_and_option(&conf->limit[i], section);
    }
    assert_int_equal(conf_changes_apply(conf), 0);
    assert_int_equal(ruleset_compile(conf, &again, &length), 0);
    free(again);
    conf_free(conf);
    return true;
}

TEST(every_byte_changed) {
    struct ruleset good = support_rules(text);
    static const unsigned char change[] = {0xff, 0x01, 0x80, 0x20};
    for (size_t at = 0; at < good.size; at++) {
        for (size_t i = 0; i < sizeof change; i++) {
            unsigned char *copy = copy_of(&good, good.size);
            const struct ruleset bad = {copy, good.size};
            copy[at] ^= change[i];
            assert_false(ruleset_check(&bad));
            read_all(&bad);
            (void)restore_with_checksum(copy, good.size);
            free(copy);
        }
    }
}

TEST(every_word_extreme) {
    struct ruleset good = support_rules(text);
    static const uint32_t extreme[] = {0, 1, 0x7fffffff, 0x80000000, 0xfffffffe, 0xffffffff};
    for (size_t at = 0; at + 4 <= good.size; at += 4) {
        for (size_t i = 0; i < sizeof extreme / sizeof *extreme; i++) {
            unsigned char *copy = copy_of(&good, good.size);
            const struct ruleset bad = {copy, good.size};
            memcpy(copy + at, &extreme[i], 4);
            read_all(&bad);
            (void)restore_with_checksum(copy, good.size);
            free(copy);
        }
    }
}

TEST(cut_at_every_length) {
    struct ruleset good = support_rules(text);
    for (size_t size = 0; size < good.size; size++) {
        unsigned char *copy = copy_of(&good, size);
        const struct ruleset bad = {copy, size};
        assert_false(ruleset_check(&bad));
        read_all(&bad);
        if (size >= sizeof(struct compiled_header)) {
            ((struct compiled_header *)(void *)copy)->size = (uint32_t)size;
            assert_false(restore_with_checksum(copy, size));
        }
        free(copy);
    }
}

TEST(random_bytes) {
    uint64_t seed = 1;
    struct ruleset good = support_rules(text);
    for (int run = 0; run < 20000; run++) {
        unsigned char *copy = copy_of(&good, good.size);
        const struct ruleset bad = {copy, good.size};
        for (int i = 0; i < 1 + run % 16; i++) {
            seed = seed * UINT64_C(6364136223846793005) + UINT64_C(1442695040888963407);
            copy[(seed >> 33) % good.size] = (unsigned char)(seed >> 25);
        }
        read_all(&bad);
        (void)restore_with_checksum(copy, good.size);
        free(copy);
    }
}

TEST(no_block_at_all) {
    struct ruleset_matches match;
    struct share_holders members;
    uint64_t self = 7;
    const struct ruleset none = {NULL, 0};
    read_all(&none);
    assert_false(ruleset_check(&none));
    assert_int_equal(ruleset_resolve(&none, &connections[0], false, &match), SLOTSHARE_EDAMAGED);
    assert_int_equal(ruleset_resolve_counter(&none, "global", &match.match[0]), SLOTSHARE_EDAMAGED);
    assert_int_equal(ruleset_members(&none, &members, &self), SLOTSHARE_EDAMAGED);
    assert_int_equal(self, 0);
    /* not aligned */
    struct ruleset good = support_rules(text);
    unsigned char *copy = malloc(good.size + 8);
    assert_non_null(copy);
    memcpy(copy + 1, good.base, good.size);
    const struct ruleset odd = {copy + 1, good.size};
    assert_false(ruleset_check(&odd));
    assert_int_equal(ruleset_resolve(&odd, &connections[0], false, &match), SLOTSHARE_EDAMAGED);
    free(copy);
}
