/* SPDX-License-Identifier: MIT */
/* Scopes, precedence, fallback, what is counted, and the way back from a counter's name. */
#include "tests/limiter/conf/support.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "conf/base/parser.h"

#define MAX "cluster_max_outbound_connections = "

static const char all_scopes[] = "[global]\n" MAX "128\n"
                                 "[binding \"bulk\"]\n" MAX "40\n"
                                 "[domain \"yahoo.com\"]\n" MAX "10\n"
                                 "[binding \"bulk\" domain \"yahoo.com\"]\n" MAX "30\n"
                                 "[host \"mx.yahoo.com\"]\n" MAX "2\n"
                                 "[binding \"bulk\" host \"mx.yahoo.com\"]\n" MAX "1\n";

struct expected {
    const char *binding, *domain, *host;
    enum slotshare_scope scope;
    int limit;
    unsigned line;
    const char *counter;
};

static void expect(const struct ruleset *rules, const struct expected *row, size_t rows) {
    for (size_t i = 0; i < rows; i++) {
        const struct ruleset_match match =
            support_resolve(rules, row[i].binding, row[i].domain, row[i].host);
        assert_string_equal(match.counter, row[i].counter);
        assert_int_equal(match.scope, row[i].scope);
        assert_int_equal(match.limit, row[i].limit);
        assert_int_equal(match.line, row[i].line);
    }
}
#define EXPECT(rules, rows) expect(rules, rows, sizeof(rows) / sizeof *(rows))

TEST(each_scope_wins_in_its_order) {
    struct ruleset rules = support_rules(all_scopes);
    const struct expected rows[] = {
        {"bulk", "yahoo.com", "mx.yahoo.com", SLOTSHARE_SCOPE_BINDING_HOST, 1, 12,
         "binding:bulk,host:mx.yahoo.com"},
        {"other", "yahoo.com", "mx.yahoo.com", SLOTSHARE_SCOPE_HOST, 2, 10, "host:mx.yahoo.com"},
        {"bulk", "yahoo.com", "mx2.yahoo.com", SLOTSHARE_SCOPE_BINDING_DOMAIN, 30, 8,
         "binding:bulk,domain:yahoo.com"},
        {"bulk", "example.com", "mx2.yahoo.com", SLOTSHARE_SCOPE_BINDING, 40, 4, "binding:bulk"},
        {"other", "yahoo.com", "mx2.yahoo.com", SLOTSHARE_SCOPE_DOMAIN, 10, 6, "domain:yahoo.com"},
        {"other", "example.com", "mx", SLOTSHARE_SCOPE_GLOBAL, 128, 2, "domain:example.com"},
    };
    EXPECT(&rules, rows);
}

TEST(the_checks_know_which_of_two_sections_wins) {
    static const char *const headers[] = {"[global]",
                                          "[binding \"bulk\"]",
                                          "[domain \"eu.yahoo.com\"]",
                                          "[domain \"*.yahoo.com\"]",
                                          "[domain \"*.com\"]",
                                          "[host \"mx.yahoo.com\"]",
                                          "[host \"*.yahoo.com\"]",
                                          "[binding \"bulk\" domain \"*.com\"]",
                                          "[binding \"bulk\" host \"*.com\"]"};

    for (size_t i = 0; i < sizeof headers / sizeof *headers; i++) {
        for (size_t k = 0; k < i; k++) {
            char text[256] = "";
            support_append(text, sizeof text, "%s\n" MAX "1\n%s\n" MAX "2\n", headers[i],
                           headers[k]);
            const struct conf_limit *limit = support_conf(text)->limit;
            struct ruleset rules = support_rules(text);
            const int winner =
                support_resolve(&rules, "bulk", "eu.yahoo.com", "mx.yahoo.com").limit;

            assert_int_equal(section_takes_precedence(&limit[0], &limit[1]),
                             limit[0].limit == winner);
            assert_int_equal(section_takes_precedence(&limit[1], &limit[0]),
                             limit[1].limit == winner);
        }
    }
}

TEST(unknown_names_leave_the_scopes_that_need_neither) {
    struct ruleset rules = support_rules(all_scopes);
    const struct expected rows[] = {
        {"bulk", "yahoo.com", NULL, SLOTSHARE_SCOPE_BINDING_DOMAIN, 30, 8,
         "binding:bulk,domain:yahoo.com"},
        {"bulk", "", "mx.yahoo.com", SLOTSHARE_SCOPE_BINDING_HOST, 1, 12,
         "binding:bulk,host:mx.yahoo.com"},
        {NULL, NULL, "mx.yahoo.com", SLOTSHARE_SCOPE_HOST, 2, 10, "host:mx.yahoo.com"},
        {"bulk", NULL, NULL, SLOTSHARE_SCOPE_BINDING, 40, 4, "binding:bulk"},
        {NULL, "yahoo.com", NULL, SLOTSHARE_SCOPE_DOMAIN, 10, 6, "domain:yahoo.com"},
        {NULL, "example.com", NULL, SLOTSHARE_SCOPE_GLOBAL, 128, 2, "domain:example.com"},
        {NULL, NULL, NULL, SLOTSHARE_SCOPE_GLOBAL, 128, 2, "global"},
        {"other", NULL, "mx", SLOTSHARE_SCOPE_GLOBAL, 128, 2, "global"},
    };
    EXPECT(&rules, rows);
}

/* One of each scope, the strongest first. */
static const char *const stanza[] = {
    "[binding \"b\" host \"h\"]\n" MAX "1\n",
    "[host \"h\"]\n" MAX "2\n",
    "[binding \"b\" domain \"d\"]\n" MAX "3\n",
    "[binding \"b\"]\n" MAX "4\n",
    "[domain \"d\"]\n" MAX "5\n",
    "[global]\n" MAX "6\n",
};

/* Take the stanzas away one after another, the strongest first. */
TEST(every_fallback) {
    static const char *const counter[] = {"binding:b,host:h", "host:h",   "binding:b,domain:d",
                                          "binding:b",        "domain:d", "domain:d"};
    for (unsigned present = 0; present < 64; present++) {
        char text[600] = "";
        int first = -1;
        for (int i = 5; i >= 0; i--) {
            if ((present & (1u << i)) == 0) {
                continue;
            }
            support_append(text, sizeof text, "%s", stanza[i]);
            first = i;
        }
        struct ruleset rules = support_rules(text);
        const struct ruleset_match match = support_resolve(&rules, "b", "d", "h");
        assert_int_equal(match.scope, first >= 0 ? first + 1 : SLOTSHARE_SCOPE_NONE);
        assert_int_equal(match.limit, first >= 0 ? first + 1 : SLOTSHARE_UNLIMITED);
        assert_string_equal(match.counter, first >= 0 ? counter[first] : "domain:d");
    }
}

/* The manual's own example. */
TEST(edge_omniti_com) {
    struct ruleset rules =
        support_rules("[host \"edge.omniti.com\"]\n  Cluster_Max_Outbound_Connections = 2\n");
    const struct expected rows[] = {
        {"any", "messagesystems.com", "edge.omniti.com", SLOTSHARE_SCOPE_HOST, 2, 2,
         "host:edge.omniti.com"},
        {"any", "messagesystems.com", "EDGE.Omniti.Com.", SLOTSHARE_SCOPE_HOST, 2, 2,
         "host:edge.omniti.com"},
        {"any", "messagesystems.com", "edge2.omniti.com", SLOTSHARE_SCOPE_NONE, -1, 0,
         "domain:messagesystems.com"},
    };
    EXPECT(&rules, rows);
}

TEST(nothing_set_is_unlimited) {
    struct ruleset rules = support_rules("");
    const struct expected rows[] = {
        {"b", "d", "h", SLOTSHARE_SCOPE_NONE, -1, 0, "domain:d"},
        {"b", "", "h", SLOTSHARE_SCOPE_NONE, -1, 0, "global"},
    };
    EXPECT(&rules, rows);
}

TEST(minus_one_and_zero_are_values) {
    struct ruleset rules = support_rules("[global]\n" MAX "5\n"
                                         "[domain \"free.example\"]\n" MAX "-1\n"
                                         "[domain \"closed.example\"]\n" MAX "0\n"
                                         "[host \"free.example\"]\n" MAX "-1\n"
                                         "[binding \"b\"]\n" MAX "0\n");
    const struct expected rows[] = {
        {NULL, "free.example", NULL, SLOTSHARE_SCOPE_DOMAIN, -1, 4, "domain:free.example"},
        {NULL, "closed.example", NULL, SLOTSHARE_SCOPE_DOMAIN, 0, 6, "domain:closed.example"},
        {"b", "x", "free.example", SLOTSHARE_SCOPE_HOST, -1, 8, "host:free.example"},
        {"b", "x", "h", SLOTSHARE_SCOPE_BINDING, 0, 10, "binding:b"},
    };
    EXPECT(&rules, rows);
}

TEST(a_scope_that_does_not_set_the_option_is_passed_over) {
    struct ruleset rules = support_rules("[host \"h\"]\n[binding \"b\" host \"h\"]\n"
                                         "[binding \"b\"]\n[domain \"d\"]\n" MAX "3\n");
    const struct expected rows[] = {
        {"b", "d", "h", SLOTSHARE_SCOPE_DOMAIN, 3, 5, "domain:d"},
    };
    EXPECT(&rules, rows);
}

TEST(count_per_changes_what_is_counted) {
    struct ruleset rules = support_rules("[global]\n" MAX "9\nCount_Per = Binding Domain\n"
                                         "[binding \"b\"]\ncount_per = domain  binding\n" MAX "4\n"
                                         "[binding \"plain\"]\ncount_per = binding\n" MAX "4\n"
                                         "[domain \"d\"]\n" MAX "5\ncount_per = binding domain\n");
    const struct expected rows[] = {
        {"b", "d", "h", SLOTSHARE_SCOPE_BINDING, 4, 6, "binding:b,domain:d"},
        {"b", "e", "h", SLOTSHARE_SCOPE_BINDING, 4, 6, "binding:b,domain:e"},
        {"b", "", "h", SLOTSHARE_SCOPE_BINDING, 4, 6, "binding:b"},
        {"plain", "d", "h", SLOTSHARE_SCOPE_BINDING, 4, 9, "binding:plain"},
        {"x", "d", "h", SLOTSHARE_SCOPE_DOMAIN, 5, 11, "binding:x,domain:d"},
        {"", "d", "h", SLOTSHARE_SCOPE_DOMAIN, 5, 11, "domain:d"},
        {"x", "y", "h", SLOTSHARE_SCOPE_GLOBAL, 9, 2, "binding:x,domain:y"},
        {"x", "", "h", SLOTSHARE_SCOPE_GLOBAL, 9, 2, "binding:x"},
        {"", "", "h", SLOTSHARE_SCOPE_GLOBAL, 9, 2, "global"},
    };
    EXPECT(&rules, rows);
}

TEST(bindings_keep_their_case_and_domains_do_not) {
    struct ruleset rules = support_rules("[binding \"Bulk\" domain \"Yahoo.COM.\"]\n" MAX "3\n");
    const struct expected rows[] = {
        {"Bulk", "YAHOO.com", "", SLOTSHARE_SCOPE_BINDING_DOMAIN, 3, 2,
         "binding:Bulk,domain:yahoo.com"},
        {"bulk", "yahoo.com.", "", SLOTSHARE_SCOPE_NONE, -1, 0, "domain:yahoo.com"},
    };
    EXPECT(&rules, rows);
}

TEST(bad_names_are_refused) {
    struct ruleset rules = support_rules(all_scopes);
    char long_name[SLOTSHARE_DOMAIN_MAX + 3];
    memset(long_name, 'x', sizeof long_name);
    long_name[sizeof long_name - 1] = '\0';
    const struct slotshare_connection bad[] = {
        {"a b", "d", "h"},   {"b", "d,e", "h"},   {"b", "d", "h\n"},   {"b", "d", "."},
        {long_name, "", ""}, {"", long_name, ""}, {"", "", long_name},
    };
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        struct ruleset_matches match;
        struct ruleset_step step[6];
        assert_int_equal(ruleset_resolve(&rules, &bad[i], false, &match), SLOTSHARE_ENAME);
        assert_int_equal(ruleset_trace_scope_lookup(&rules, &bad[i], step), SLOTSHARE_ENAME);
    }
}

TEST(trace_shows_every_scope) {
    struct ruleset rules = support_rules("[global]\n" MAX "128\n[binding \"b\"]\n" MAX "-1\n"
                                         "[host \"h\"]\n" MAX "2\n[domain \"d\"]\n");
    const struct slotshare_connection connection = {"b", "", "h"};
    struct ruleset_step step[6];
    assert_int_equal(ruleset_trace_scope_lookup(&rules, &connection, step), SLOTSHARE_OK);
    const struct ruleset_step expected[6] = {
        {{SLOTSHARE_SCOPE_BINDING_HOST, true, false, -1, "", false}, 0, 0},
        {{SLOTSHARE_SCOPE_HOST, true, true, 2, "", false}, 6, 0},
        {{SLOTSHARE_SCOPE_BINDING_DOMAIN, false, false, -1, "", false}, 0, 0},
        {{SLOTSHARE_SCOPE_BINDING, true, true, -1, "", false}, 4, 0},
        {{SLOTSHARE_SCOPE_DOMAIN, false, false, -1, "", false}, 0, 0},
        {{SLOTSHARE_SCOPE_GLOBAL, true, true, 128, "", false}, 2, 0},
    };
    for (int i = 0; i < 6; i++) {
        assert_int_equal(step[i].shown.scope, expected[i].shown.scope);
        assert_int_equal(step[i].shown.applies, expected[i].shown.applies);
        assert_int_equal(step[i].shown.set, expected[i].shown.set);
        assert_int_equal(step[i].shown.limit, expected[i].shown.limit);
        assert_int_equal(step[i].line, expected[i].line);
    }
}

/* A section says whether it is enforced; if not, [defaults] does, wherever it stands. */
TEST(observed_as_the_section_says) {
    struct ruleset rules =
        support_rules("[host \"a\"]\n" MAX "1\nenforce = NO\n[host \"b\"]\n" MAX "1\n");
    assert_true(support_resolve(&rules, "", "", "a").observed);
    assert_false(support_resolve(&rules, "", "", "b").observed);
    assert_false(support_resolve(&rules, "", "", "c").observed);
    struct ruleset all = support_rules("[host \"a\"]\nenforce = yes\n" MAX "1\n[host \"b\"]\n" MAX
                                       "1\n[host \"c\"]\n" MAX "-1\n[defaults]\nenforce = no\n");
    assert_false(support_resolve(&all, "", "", "a").observed);
    assert_true(support_resolve(&all, "", "", "b").observed);
    assert_false(support_resolve(&all, "", "", "c").observed); /* nothing to observe */
    const struct slotshare_connection to_b = {"", "", "b"};
    struct ruleset_step step[6];
    assert_int_equal(ruleset_trace_scope_lookup(&all, &to_b, step), SLOTSHARE_OK);
    assert_true(step[1].shown.observed);
    struct ruleset_match match;
    assert_int_equal(ruleset_resolve_counter(&all, "host:b", &match), SLOTSHARE_OK);
    assert_true(match.observed);
}

/* Whatever stanzas there are: a counter's name alone gives the limit that its connections have. */
TEST(a_counter_name_finds_its_limit) {
    static const char *const binding[] = {"", "b", "c"}, *const domain[] = {"", "d", "e"},
                             *const host[] = {"", "h", "i"};
    for (unsigned set = 0; set < 64 * 8; set++) {
        char text[800] = "";
        for (unsigned i = 0; i < 6; i++) {
            if ((set & (1u << i)) == 0) {
                continue;
            }
            support_append(text, sizeof text, "%s", stanza[i]);
            if (i >= 3 && (set & (64u << (i - 3))) != 0) {
                support_append(text, sizeof text, "count_per = binding domain\n");
            }
        }
        struct ruleset rules = support_rules(text);
        for (int i = 0; i < 27; i++) {
            const struct ruleset_match match =
                support_resolve(&rules, binding[i % 3], domain[i / 3 % 3], host[i / 9]);
            struct ruleset_match again;
            assert_int_equal(ruleset_resolve_counter(&rules, match.counter, &again), SLOTSHARE_OK);
            assert_int_equal(again.limit, match.limit);
            assert_int_equal(again.scope, match.scope);
            assert_int_equal(again.line, match.line);
            assert_int_equal(again.parts, match.parts);
            assert_string_equal(again.counter, match.counter);
        }
    }
}

TEST(names_that_no_counter_has_are_refused) {
    struct ruleset rules = support_rules(all_scopes);
    char long_name[600] = "domain:";
    memset(long_name + 7, 'x', sizeof long_name - 8);
    long_name[sizeof long_name - 1] = '\0';
    const char *const bad[] = {
        "",                              /* empty */
        "domain:",                       /* no name */
        "domain",                        /* no colon */
        "Global",                        /* case */
        "domain:YAHOO.com",              /* not in the form that is compared */
        "domain:yahoo.com.",             /* the same */
        "host:other",                    /* no stanza counts by it */
        "binding:other",                 /* the same */
        "domain:yahoo.com,binding:bulk", /* order */
        "binding:bulk,domain:other.com", /* counted by binding alone */
        "binding:bulk,",                 /* an empty part */
        "domain:a,domain:b",             /* twice */
        "domain:yahoo.com,host:mx.yahoo.com",
        "user:me",    /* no such part */
        "domain:a b", /* not a name */
        long_name,
    };
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        struct ruleset_match match;
        assert_int_equal(ruleset_resolve_counter(&rules, bad[i], &match), SLOTSHARE_ENAME);
    }
}

TEST(one_counter_however_a_name_is_spelled) {
    static const char *const names[][3] = {
        {"domain:xn--bcher-kva.example",
         "b\xc3\xbc"
         "cher.example",
         "B\xc3\x9c"
         "CHER.example."},
        {"domain:192.0.2.1", "[192.0.2.1]", "192.0.2.1"},
        {"domain:2001:db8::1", "[IPv6:2001:DB8:0::1]", "2001:db8::1"},
    };
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        char text[200];
        (void)snprintf(text, sizeof text, "[domain \"%s\"]\n" MAX "7\n", names[i][1]);
        struct ruleset rules = support_rules(text);
        for (int k = 1; k < 3; k++) {
            const struct ruleset_match match = support_resolve(&rules, "b", names[i][k], NULL);
            assert_string_equal(match.counter, names[i][0]);
            assert_int_equal(match.limit, 7);
        }
        const struct ruleset_match match =
            support_resolve(&rules, "b", strchr(names[i][0], ':') + 1, NULL);
        assert_int_equal(match.limit, 7);
    }
}

TEST(longest_names_are_kept_whole) {
    char binding[SLOTSHARE_BINDING_MAX + 1];
    char domain[SLOTSHARE_DOMAIN_MAX + 1];
    char text[1200];
    memset(binding, 'b', sizeof binding - 1);
    memset(domain, 'd', sizeof domain - 1);
    binding[sizeof binding - 1] = domain[sizeof domain - 1] = '\0';
    text[0] = '\0';
    for (int i = 0; i < 2; i++) { /* two that differ in their last characters only */
        domain[sizeof domain - 2] = (char)('x' + i);
        support_append(text, sizeof text, "[binding \"%s\" domain \"%s\"]\n" MAX "%d\n", binding,
                       domain, 7 + i);
    }
    struct ruleset rules = support_rules(text);
    for (int i = 0; i < 2; i++) {
        domain[sizeof domain - 2] = (char)('x' + i);
        const struct ruleset_match match = support_resolve(&rules, binding, domain, domain);
        assert_int_equal(match.limit, 7 + i);
        assert_int_equal(match.length, 8 + 128 + 1 + 7 + 255);
        struct ruleset_match again;
        assert_int_equal(ruleset_resolve_counter(&rules, match.counter, &again), SLOTSHARE_OK);
        assert_int_equal(again.limit, 7 + i);
    }
}
