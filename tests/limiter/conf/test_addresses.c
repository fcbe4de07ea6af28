/* SPDX-License-Identifier: MIT */
/* count_per = address: which address a connection has, and that nothing splits its count. */
#include <stdlib.h>
#include <string.h>

#include "conf/base/name.h"
#include "conf/ruleset/format.h"
#include "tests/limiter/conf/support.h"

#define EACH "[limit \"l\"]\ncount_per = address\nconnections = 2\n"

/* Compile a text as on a host with these default addresses. */
static struct ruleset rules_on(const char *ipv4, const char *ipv6, const char *text) {
    const struct ruleset rules = support_rules(text);
    struct compiled_header *header = support_keep(malloc(rules.size));
    memcpy(header, rules.base, rules.size);
    struct compiled_sources *sources =
        (void *)((char *)header + COMPILED_RULES_OFFSET - sizeof *sources);
    sources->defaults = (struct default_addresses){"", ""};
    support_append(sources->defaults.ipv4, SOURCE_ADDRESS_SIZE, "%s", ipv4);
    support_append(sources->defaults.ipv6, SOURCE_ADDRESS_SIZE, "%s", ipv6);
    header->checksum = compiled_checksum((void *)header, rules.size);
    return (struct ruleset){header, rules.size};
}

/* Return the limited counters of a connection, which the rule set must find by their names. */
static const char *counters_of(const struct ruleset *rules, const char *identity) {
    static char text[1024];
    struct ruleset_matches found;
    const struct slotshare_connection to = {identity, "a.example", "mx.a.example"};
    assert_true(ruleset_resolve(rules, &to, false, &found) == SLOTSHARE_OK);
    text[0] = '\0';
    for (uint32_t i = 0; i < found.count; i++) {
        struct ruleset_match again;
        assert_true(ruleset_resolve_counter(rules, found.match[i].counter, &again) == SLOTSHARE_OK);
        assert_true(again.limit == found.match[i].limit && name_is_shared_counter(again.counter));
        if (again.limit >= 0) {
            support_append(text, sizeof text, "%s%s", *text != '\0' ? " " : "", again.counter);
        }
    }
    return text;
}

static void assert_addresses(const struct ruleset *rules, const char *const (*rows)[2]) {
    for (; (*rows)[0] != NULL; rows++) {
        char wanted[100] = "";
        support_append(wanted, sizeof wanted, "limit:l,address:%s", (*rows)[1]);
        assert_string_equal(counters_of(rules, (*rows)[0]), wanted);
    }
}

TEST(on_a_public_host) {
    const struct ruleset rules = rules_on("192.0.2.1", "2001:db8::1", EACH);
    assert_addresses(&rules, (const char *const[][2]){{"", "192.0.2.1"},
                                                      {"smtp", "192.0.2.1"},
                                                      {"urgent,bob", "192.0.2.1"},
                                                      {"2001:DB8:0::1", "192.0.2.1"},
                                                      {"2001:DB8:0::2", "2001:db8::2"},
                                                      {"192.0.2.7", "192.0.2.7"},
                                                      {"bulk\"192.0.2.7,bob", "192.0.2.7"},
                                                      {"bulk\"10.0.0.7", "private"},
                                                      {"fd00::7", "private"},
                                                      {NULL}});
}

TEST(private_and_unknown_addresses_count_as_one) {
    const char *const hosts[][2] = {
        {"10.0.0.1", ""}, {"100.64.0.1", "2001:db8::1"}, {"", "fd00::1"}, {"", ""}};
    for (size_t i = 0; i < sizeof hosts / sizeof *hosts; i++) {
        const struct ruleset rules = rules_on(hosts[i][0], hosts[i][1], EACH);
        assert_string_equal(counters_of(&rules, "smtp"), "limit:l,address:private");
    }
    const struct ruleset ipv6 = rules_on("", "2001:db8::1", EACH);
    assert_string_equal(counters_of(&ipv6, "smtp"), "limit:l,address:2001:db8::1");
}

TEST(the_operator_says_otherwise) {
    const struct ruleset rules = rules_on("10.0.0.1", "",
                                          "[node]\nsource_address = 192.0.2.9\n"
                                          "source_address = 192.0.2.2 for news-*, 10.0.0.2\n"
                                          "source_address = 10.0.0.3 FOR 10.0.0.3 news-x\n"
                                          "source_address = 192.0.2.1 for 10.0.0.1\n" EACH);
    assert_addresses(&rules, (const char *const[][2]){{"smtp", "192.0.2.1"},
                                                      {"news-x,bob", "192.0.2.2"},
                                                      {"b\"10.0.0.2", "192.0.2.2"},
                                                      {"10.0.0.3", "10.0.0.3"},
                                                      {"198.51.100.1", "192.0.2.9"},
                                                      {NULL}});
    /* The counter of another member is not translated. */
    struct ruleset_match match;
    assert_true(ruleset_resolve_counter(&rules, "limit:l,address:10.0.0.2", &match) ==
                SLOTSHARE_OK);
    struct conf *back = NULL;
    assert_int_equal(ruleset_decompile(&rules, &back), 0);
    assert_non_null(strstr(back->source_addresses, "\n192.0.2.2 news-* 10.0.0.2\n"));
    conf_free(back);
}

TEST(the_section_of_a_binding_applies_in_addition) {
    const struct ruleset rules =
        rules_on("192.0.2.1", "",
                 "[global]\ncount_per = address domain\nconnections = 2\n"
                 "[binding \"bulk\"]\nconnections = 9\n"
                 "[binding \"free\" host \"mx.a.example\"]\nconnections = -1\n");
    assert_string_equal(counters_of(&rules, "smtp"), "address:192.0.2.1,domain:a.example");
    assert_string_equal(counters_of(&rules, "free"), "address:192.0.2.1,domain:a.example");
    assert_string_equal(counters_of(&rules, "bulk"),
                        "address:192.0.2.1,domain:a.example binding:bulk");
}

TEST(that_addition_counts_towards_the_most_limits) {
    char text[2048] = "[global]\ncount_per = address domain\nconnections = 2\n";
    for (int i = 1; i < SLOTSHARE_COUNTERS_MAX; i++) {
        support_append(text, sizeof text, "[limit \"l%d\"]\nconnections = 5\n", i);
    }
    (void)support_conf(text);
    support_append(text, sizeof text, "[binding \"b\"]\nconnections = 1\n");
    support_errors(text,
                   "0: a connection of b, for any other domain, to any other host would count "
                   "against 9 limits, but at most 8 are possible: merge some [limit] "
                   "sections\n");
}

TEST(another_address_means_other_counters_but_the_same_digest) {
    const char *const moved = "[node]\nsource_address = 192.0.2.9\n" EACH;
    const struct ruleset rules[] = {
        rules_on("192.0.2.1", "", EACH), rules_on("192.0.2.1", "", EACH),
        rules_on("192.0.2.2", "", EACH), rules_on("192.0.2.1", "", moved)};
    for (int i = 1; i < 4; i++) {
        assert_true(rulesets_have_same_counters(&rules[0], &rules[i]) == (i == 1));
        assert_true(ruleset_summary(&rules[0]).digest == ruleset_summary(&rules[i]).digest);
    }
    assert_true(conf_digest(support_conf("[limit \"l\"]\nconnections = 2\n")) !=
                ruleset_summary(&rules[0]).digest);
}

TEST(invalid_names) {
    const struct ruleset rules = support_rules(EACH);
    const char *const identities[] = {"a\"", "a\"b", "a\"2001:DB8::1", "a\"192.0.2.1\"",
                                      "a b\"::1"};
    const char *const counters[] = {"limit:l,address:", "limit:l,address:x", "limit:l",
                                    "limit:l,binding:\"192.0.2.1"};
    for (size_t i = 0; i < sizeof identities / sizeof *identities; i++) {
        struct ruleset_matches found;
        const struct slotshare_connection to = {.binding = identities[i]};
        assert_true(ruleset_resolve(&rules, &to, false, &found) == SLOTSHARE_ENAME);
    }
    for (size_t i = 0; i < sizeof counters / sizeof *counters; i++) {
        struct ruleset_match match;
        assert_true(ruleset_resolve_counter(&rules, counters[i], &match) == SLOTSHARE_ENAME);
    }
}

#define FORM                                                                                       \
    ": write the address that receivers see, such as 203.0.113.7 or 203.0.113.7 for 10.0.0.5 "     \
    "bulk\n"
TEST(errors) {
    const struct support_wrong rows[] = {
        {"[node]\nsource_address = mta1\n", "2: source_address = mta1" FORM},
        {"[node]\nsource_address = ::1 bulk\n", "2: source_address = ::1 bulk" FORM},
        {"[node]\nsource_address = ::1 for\n", "2: source_address = ::1 for" FORM},
        {"[node]\nsource_address = ::1 for 10.0.0.0/8\n",
         "2: source_address = ::1 for 10.0.0.0/8: after \"for\", write single addresses, bindings, "
         "or patterns of bindings such as news-*\n"},
        {"[global]\nconnections = 1\ncount_per = address binding\n",
         "3: count_per = address binding: write address or binding; or domain or host; or one of "
         "each group\n"},
        {"[binding \"b\"]\nconnections = 1\ncount_per = address\n",
         "3: count_per = address: this section counts by binding: for the addresses of a binding, "
         "write a [limit] with \"bindings = b\"\n"},
    };
    SUPPORT_WRONG(rows);
}
