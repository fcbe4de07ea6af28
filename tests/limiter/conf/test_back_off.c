/* SPDX-License-Identifier: MIT */
/* Which counter a receiver's reply lowers, and to what. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "conf/backoff/policy.h"
#include "tests/limiter/conf/support.h"

TEST(a_reply_to_display) {
    char out[CONF_REPLY_MAX + 1];
    back_off_sanitize_reply(out, "421 \xfe\xfe\xfe");
    assert_string_equal(out, "421");
    back_off_sanitize_reply(out, "\x1b;\r\n");
    assert_string_equal(out, "?");
}

/* Replies lower the counters that depend on the receiver. Each is shown by its section, if that has
 * no other. */
TEST(sections) {
    static const struct {
        const char *binding, *domain, *host, *counter, *shown;
    } rows[] = {
        {"b", "d", "x", "host:x", "[host \"x\"]"},
        {"b", "d", "a.y", "host:*.y", "[host \"*.y\"]"},
        {"b", "d", "a.z", "host:a.z", "[host \"a.z\"]"},
        {"b", "d", "", "domain:d", "[domain \"d\"]"},
        {"bulk", "d", "", "binding:bulk,domain:d", "[binding \"bulk\" domain \"d\"]"},
        {"bulk", "", "", "binding:bulk", NULL}, /* the domain is unknown */
        {"own", "d", "", "binding:own", NULL},  /* nothing of the receiver */
        {"b", "off", "", "domain:off", NULL},
        {"b", "", "", "global", NULL},
        {"b", "d", "mx.google", "limit:google", "[limit \"google\"]"},
        {"b", "d", "mx.apart", "limit:apart,binding:b", "limit:apart,binding:b"},
        {"b", "d", "x", "limit:total", NULL},
    };
    const struct ruleset rules = support_rules(
        "[defaults]\nback_off = 30% for 10m\n"
        "[global]\ncluster_max_outbound_connections = 9\n"
        "[host \"x\"]\ncluster_max_outbound_connections = 9\n"
        "[host \"*.y\"]\ncluster_max_outbound_connections = 9\n"
        "[host \"*.z\"]\ncluster_max_outbound_connections = 9\ncount_per = host\n"
        "[domain \"off\"]\ncluster_max_outbound_connections = 9\nback_off = no\n"
        "[binding \"own\"]\ncluster_max_outbound_connections = 9\n"
        "[binding \"bulk\"]\ncluster_max_outbound_connections = 9\ncount_per = binding domain\n"
        "[limit \"google\"]\nhosts = *.google mx.google\ncluster_max_outbound_connections = 5\n"
        "[limit \"apart\"]\nhosts = mx.apart\ncount_per = binding\n"
        "cluster_max_outbound_connections = 5\n"
        "[limit \"total\"]\nbindings = b own\ncluster_max_outbound_connections = 50\n");
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        const struct slotshare_connection to = {rows[i].binding, rows[i].domain, rows[i].host};
        struct ruleset_matches all;
        struct conf_override override = {0};
        char section[CONF_SECTION_TEXT] = "";
        uint32_t k = 0;
        assert_int_equal(ruleset_resolve(&rules, &to, false, &all), SLOTSHARE_OK);
        while (k < all.count && strcmp(all.match[k].counter, rows[i].counter) != 0) {
            k++;
        }
        assert_int_not_equal(k, all.count);
        if (back_off_score_limit_to_throttle(&rules, &all.match[k], false, false) > 0) {
            assert_true(conf_override_set_counter(&override, rows[i].counter));
            conf_override_format_target(&override, section);
            assert_int_equal(all.match[k].back_off.percent, 30);
            assert_int_equal(all.match[k].back_off.seconds, 600);
        }
        assert_string_equal(section, rows[i].shown != NULL ? rows[i].shown : "");
    }
}

TEST(climbs_to_what_it_was) {
    static const int32_t steps[] = {2, 3, 4, 6, 9, 13, 19, 20};
    struct conf_override override = {
        .limit = 1, .ms = 1000, .until = 10, .lowered = {.by = {50, 40}, .goal = 20, .times = 2}};
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        assert_true(back_off_recover_step(&override));
        assert_int_equal(override.limit, steps[i]);
        assert_int_equal(override.ms, 1000 + 10000 * (i + 1));
        assert_int_equal(override.until, 10 + 10 * (i + 1));
        assert_int_equal(override.lowered.times, 0);
    }
    assert_false(back_off_recover_step(&override));
    assert_int_equal(override.limit, 20);
    override = (struct conf_override){.limit = 1};
    assert_false(back_off_recover_step(&override)); /* an operator's */
}

/* With 0%, the limit is closed for the whole time, and then begins at 1. */
TEST(closes_for_a_while) {
    static const int32_t steps[] = {1, 2, 3, 4, 6, 9};
    struct conf_override override = {
        .limit = 20, .ms = 1000, .lowered = {.by = {0, 7200}, .goal = 20}};
    const struct back_off_refusal refusal = {.by = override.lowered.by, .open = 5, .now = 1000};
    assert_true(back_off_lower_limit(&override, &refusal));
    assert_int_equal(override.limit, 0);
    assert_int_equal(override.ms, 7201000);
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        assert_true(back_off_recover_step(&override));
        assert_int_equal(override.limit, steps[i]);
        assert_int_equal(override.ms, 7201000 + 1800000 * (i + 1));
    }
    assert_true(back_off_lower_limit(&override, &refusal)); /* 9 was too many, and 6 was not */
    assert_int_equal(override.limit, 6);
    assert_int_equal(override.ms, 7201000);
    assert_true(back_off_recover_step(&override));
    assert_int_equal(override.limit, 7);
}

/* Earlier versions stored a reply as an override. Its reason survives text, a rule set, and the way
 * back. */
TEST(the_reason_is_kept) {
    static const char text[] = "[node]\nname = a\n[host \"x\"]\n"
                               "cluster_max_outbound_connections = 8\nback_off = 25% for 2h\n"
                               "[defaults]\ntoo_many = go away\n[changes]\nversion = 3\n"
                               "[override host \"x\"]\nlimit = 2\nuntil = 99\nms = 50\n"
                               "lowered = 25 7200 8 2 5 1 77 mta2\nreply = 421 too many: mx\n";
    struct conf *conf = NULL;
    struct conf *back = NULL;
    struct conf_errors errors = {0};
    struct ruleset rules;
    void *base = NULL;
    assert_int_equal(conf_load_stored("t", text, sizeof text - 1, NULL,
                                      conf_latest_defaults_version(), &conf, &errors),
                     0);
    assert_int_equal(ruleset_compile(conf, &base, &rules.size), 0);
    rules.base = base;
    assert_int_equal(ruleset_decompile(&rules, &back), 0);
    assert_int_equal(back->limit[0].limit, 8);
    assert_int_equal(back->limit[0].back_off.percent, 25);
    assert_string_equal(back->replies, conf->replies);
    const struct conf_back_off_state *lowered = &back->changes.override[0].lowered;
    assert_int_equal(lowered->by.seconds, 7200);
    assert_int_equal(lowered->goal, 8);
    assert_int_equal(lowered->good, 2);
    assert_int_equal(lowered->bad, 5);
    assert_int_equal(lowered->times, 1);
    assert_int_equal(lowered->at, 77);
    assert_string_equal(lowered->node, "mta2");
    assert_string_equal(lowered->reply, "421 too many: mx");
    free(base);
    conf_free(conf);
    conf_free(back);
}

/* The text has overrides of single counters with any name. They are no part of a configuration. */
TEST(counters_in_the_text) {
    char longest[SLOTSHARE_COUNTER_MAX + 1];
    (void)snprintf(longest, sizeof longest, "limit:%064d,binding:%0128d,host:%0253d,messages", 1, 2,
                   3);
    const char *const names[] = {"limit:g,binding:a;#b", "limit:g,binding:a", "host:a,node",
                                 "domain:$", longest};
    struct conf_changes changes = {.version = 1};
    struct conf_changes back;
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        struct conf_override one = {.limit = (int32_t)i, .last = {5, "a"}};
        assert_true(conf_override_set_counter(&one, names[i]));
        assert_non_null(conf_override_put(&changes, &one));
    }
    char *text = conf_changes_serialize(&changes, true);
    assert_int_equal(conf_changes_parse(text, strlen(text), &back), 0);
    assert_int_equal(back.overrides, changes.overrides);
    for (uint32_t i = 0; i < back.overrides; i++) {
        assert_string_equal(back.override[i].counter, names[back.override[i].limit]);
    }
    free(text);
    conf_changes_free(&changes);
    conf_changes_free(&back);

    static const char wrong[] = "[changes]\nversion = 1\n[override counter \"a,b\"]\nlimit = 1\n";
    assert_int_equal(conf_changes_parse(wrong, sizeof wrong - 1, &back), -1);
    static const char stored[] =
        "[node]\nname = a\n[host \"x\"]\ncluster_max_outbound_connections = 8\n"
        "[changes]\nversion = 1\n[override counter \"host:x\"]\nlimit = 99\n";
    struct conf *conf = NULL;
    struct conf_errors errors = {0};
    assert_int_equal(conf_load_stored("t", stored, sizeof stored - 1, NULL,
                                      conf_latest_defaults_version(), &conf, &errors),
                     0);
    assert_int_equal(conf->limits, 1);
    assert_int_equal(conf->limit[0].limit, 8);
    conf_free(conf);
}

/* `slotshare check` names a back_off that no reply can use, and no other. */
TEST(without_effect) {
    static const struct {
        const char *section, *says;
    } rows[] = {
        {"[binding \"b\"]\ncluster_max_outbound_connections = 4\n", "all receivers together"},
        {"[limit \"l\"]\nbindings = b\nmax_outbound_connections = 4\n", "all receivers together"},
        {"[global]\noutbound_throttle_messages = 4/10\n", "all receivers together"},
        {"[host \"h\"]\ncluster_max_outbound_connections = 0\n", "no limit that can be lowered"},
        {"[host \"h\"]\nmax_outbound_connections = -1\n", "no limit that can be lowered"},
        {"[global]\ncluster_max_outbound_connections = 4\n", NULL},
        {"[binding \"b\"]\ncount_per = binding host\nmax_outbound_connections = 4\n", NULL},
        {"[limit \"l\"]\nhosts = h\ncount_per = binding\noutbound_throttle_messages = 4/10\n",
         NULL},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        char text[512];
        struct conf *conf = NULL;
        struct conf_errors errors = {0};
        (void)snprintf(text, sizeof text, "[node]\nname = a\n%sback_off = 50%% for 1h\n",
                       rows[i].section);
        assert_int_equal(conf_load_text("t", text, strlen(text), NULL, &conf, &errors), 0);
        assert_int_equal(conf->warnings.count, rows[i].says != NULL);
        if (rows[i].says != NULL) {
            assert_non_null(strstr(conf->warnings.line[0], "this back_off has no effect"));
            assert_non_null(strstr(conf->warnings.line[0], rows[i].says));
        }
        conf_free(conf);
    }
}

#define AUTO "cluster_max_outbound_connections = auto\n"
#define AUTO_ADVICE                                                                                \
    "auto is possible only with back_off, and for a limit that names or counts domains or "        \
    "hosts: write a number\n"

/* `auto` is a number that back_off can lower. */
TEST(automatic) {
    static const char text[] =
        "[node]\nname = a\n[defaults]\nback_off = no\n"
        "[domain \"*.example\"]\n" AUTO "back_off = 50% for 1h\n"
        "[limit \"x\"]\nhosts = *.example !a.example\ncount_per = binding\n" AUTO
        "back_off = 0% for 1h\n";
    struct conf *conf = NULL;
    struct conf_errors errors = {0};
    assert_int_equal(conf_load_text("t", text, sizeof text - 1, NULL, &conf, &errors), 0);
    assert_int_equal(conf->limit[0].limit, CONF_AUTO);
    assert_int_equal(conf->limit[1].limit, CONF_AUTO);
    conf_free(conf);
}

TEST(mistakes) {
    static const struct support_wrong rows[] = {
        {"[defaults]\nback_off = 100% for 1h\n",
         "2: back_off = 100% for 1h: write no, or a percentage from 0% to 99% and a time from 10s "
         "to 7d, such as 50% for 1h\n"},
        {"[defaults]\nback_off = 50% for 9s\n",
         "2: back_off = 50% for 9s: write no, or a percentage from 0% to 99% and a time from 10s "
         "to 7d, such as 50% for 1h\n"},
        {"[defaults]\nback_off = 50% for 1h or so\n",
         "2: back_off = 50% for 1h or so: write no, or a percentage from 0% to 99% and a time from "
         "10s to 7d, such as 50% for 1h\n"},
        {"[binding \"x\"]\n" AUTO, "2: " AUTO_ADVICE},
        {"[limit \"x\"]\nbindings = b\nhosts = !a.example\n" AUTO, "4: " AUTO_ADVICE},
        {"[global]\ncount_per = binding\n" AUTO, "3: " AUTO_ADVICE},
        {"[host \"x\"]\n" AUTO "back_off = no\n", "2: " AUTO_ADVICE},
        {"[host \"x\"]\n" AUTO "[defaults]\nback_off = no\n", "2: " AUTO_ADVICE},
        {"[host \"x\"]\nback_off = no\n",
         "2: back_off without cluster_max_outbound_connections in the same section: add it, or "
         "remove back_off; for all sections, write back_off in [defaults]\n"},
    };
    SUPPORT_WRONG(rows);
}
