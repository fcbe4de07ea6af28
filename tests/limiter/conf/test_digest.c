/* SPDX-License-Identifier: MIT */
/* The parts of a configuration that members must agree on, as a number and as a list of
 * differences. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "tests/limiter/conf/support.h"

#define MEMBERS "member a = tcp://10.0.0.1:1\nmember b = tcp://10.0.0.2:1\n"
#define LIMITS                                                                                     \
    "[host \"x\"]\ncluster_max_outbound_connections = 5\n"                                         \
    "[binding \"bulk\"]\ncluster_max_outbound_connections = 7\n"
#define CLUSTER "[cluster]\ntls = off\ninsecure = yes\nreplicate = outbound_domains\n"
static const char base[] = "[node]\nname = a\n" CLUSTER MEMBERS LIMITS;

static struct conf *with(const char *text) {
    struct conf *conf = NULL;
    struct conf_errors errors = {0};
    assert_int_equal(conf_load_text("test.ini", text, strlen(text), NULL, &conf, &errors), 0);
    conf_errors_free(&errors);
    return support_keep(conf);
}

/* difference: NULL: the digest stays the same. */
static void changes(const char *text, const char *difference) {
    char said[400];
    struct conf *before = with(base);
    struct conf *after = with(text);
    assert_int_equal(conf_digest(before) == conf_digest(after), difference == NULL);
    conf_describe_differences(before, after, said, sizeof said);
    assert_string_equal(said, difference != NULL ? difference : "nothing");
}

TEST(what_counts) {
    changes(base, NULL);
    changes("; a comment\n[binding \"bulk\"]\ncluster_max_outbound_connections = 7\n"
            "[host \"X.\"]\ncluster_max_outbound_connections = 5\n[node]\nname = b\nslots = 9000\n"
            "[cluster]\ntls = off\ninsecure = yes\nmember b = tcp://elsewhere:9\nreplicate = "
            "outbound_domains\n"
            "member a = tcp://10.0.0.7:1\nreserve = 100%\n",
            NULL);
    changes("[node]\nname = a\n" CLUSTER "session = 3\ndrain = 9\nreserve = 20\n" MEMBERS LIMITS,
            "reserve 100 -> 20%, session 6000 -> 3000 ms, drain 30000 -> 9000 ms");
    changes("[node]\nname = a\n" CLUSTER "take_over_after = 60\n" MEMBERS LIMITS,
            "take_over_after 0 -> 60000 ms");
    changes("[node]\nname = a\n" CLUSTER "name = other\n" MEMBERS LIMITS,
            "name slotshare -> other");
    changes("[node]\nname = a\n" CLUSTER "reserve = 100\nmember a = tcp://10.0.0.1:1\n"
            "witness c = tcp://10.0.0.3:1\n" LIMITS,
            "member b removed, witness c added");
    changes("[node]\nname = a\n" CLUSTER "member a = tcp://10.0.0.1:1\n"
            "witness b = tcp://10.0.0.2:1\n" LIMITS,
            "member b becomes a witness");
    changes(
        "[node]\nname = a\n" CLUSTER MEMBERS "[host \"x\"]\ncluster_max_outbound_connections = 4\n"
        "[binding \"bulk\"]\ncluster_max_outbound_connections = 7\n"
        "count_per = binding domain\n[global]\ncluster_max_outbound_connections = -1\n",
        "limit of [host \"x\"] 5 -> 4, count_per of [binding \"bulk\"] changed, limit of -1 for "
        "[global] added");
    changes("[defaults]\nenforce = yes\n[node]\nname = a\n" CLUSTER MEMBERS LIMITS, NULL);
    changes("[node]\nname = a\n" CLUSTER MEMBERS LIMITS "enforce = no\n",
            "limit of [binding \"bulk\"] enforced -> only observed");
    changes("[defaults]\nenforce = no\n[node]\nname = a\n" CLUSTER MEMBERS LIMITS "enforce = yes\n",
            "limit of [host \"x\"] enforced -> only observed");
    changes("[node]\nname = a\n" CLUSTER MEMBERS
            "[host \"x\"]\ncluster_max_outbound_connections = 4\nenforce = no\n"
            "[binding \"bulk\"]\ncluster_max_outbound_connections = 7\n",
            "limit of [host \"x\"] 5 -> 4, limit of [host \"x\"] enforced -> only observed");
    changes("[node]\nname = a\n" CLUSTER MEMBERS LIMITS
            "cluster_outbound_throttle_connections = 100/60\n"
            "cluster_outbound_throttle_messages = 3\n",
            "added [binding \"bulk\"]: 100 connections per minute, added [binding \"bulk\"]: 3 "
            "messages per second");
    changes("[node]\nname = a\n" CLUSTER MEMBERS,
            "limit of 5 for [host \"x\"] removed, limit of 7 for "
            "[binding \"bulk\"] removed");
}

/* During an upgrade, two versions must compute the same number for the same file. */
TEST(a_file_keeps_its_number) {
    struct conf *conf = with(base);
    assert_true(conf_digest(conf) == UINT64_C(0x7c74b092c16c2a1d));
}

/* The same number in another time is another limit. */
TEST(a_rate_has_a_time) {
    char said[400];
    struct conf *before = with("[host \"h\"]\ncluster_outbound_throttle_connections = 5/60\n");
    struct conf *after = with("[host \"h\"]\ncluster_outbound_throttle_connections = 5\n");
    struct conf *other = with("[host \"h\"]\ncluster_outbound_throttle_messages = 5\n");
    assert_false(conf_digest(before) == conf_digest(after));
    assert_false(conf_digest(other) == conf_digest(after));
    conf_describe_differences(before, after, said, sizeof said);
    assert_string_equal(said,
                        "limit of [host \"h\"] for connections begun 5 per minute -> 5 per second");
}

TEST(many_are_cut) {
    char text[2000];
    char said[400];
    (void)snprintf(text, sizeof text, "%s", base);
    for (int i = 0; i < 20; i++) {
        support_append(text, sizeof text,
                       "[host \"h%02d\"]\ncluster_max_outbound_connections = 1\n", i);
    }
    struct conf *before = with(base);
    struct conf *after = with(text);
    conf_describe_differences(before, after, said, sizeof said);
    assert_non_null(strstr(said, "h04"));
    assert_null(strstr(said, "h05"));
    assert_non_null(strstr(said, ", and 15 more"));
    for (size_t size = 0; size < 60; size++) {
        memset(said, 'x', sizeof said);
        conf_describe_differences(before, after, said, size);
        assert_true(size == 0 || strlen(said) < size);
        assert_int_equal(said[size], 'x');
    }
}

/* A configuration that removes this node from the cluster, and one that is read as another node. */
TEST(names) {
    struct conf *conf = NULL;
    struct conf_errors errors = {0};
    assert_int_equal(conf_load_text("t", base, sizeof base - 1, "b", &conf, &errors), 0);
    assert_string_equal(conf->node, "b");
    assert_int_equal(conf->self, 1);
    conf_free(conf);
    assert_int_equal(conf_load_text("t", base, sizeof base - 1, "gone", &conf, &errors), 0);
    assert_true(conf->self == CONF_SELF_NONE);
    conf_free(conf);
    struct ruleset rules = support_rules(base);
    conf = with(base);
    assert_true(ruleset_summary(&rules).digest == conf_digest(conf));
    conf_free(conf);
    assert_int_equal(conf_load_text("t", "", 0, NULL, &conf, &errors), 0);
    assert_string_equal(conf->state, "/var/lib/slotshare");
    conf_free(conf);
    assert_int_equal(conf_load_text("t", "[what", 5, NULL, &conf, &errors), -1);
    assert_int_equal(errors.count, 1);
    conf_errors_free(&errors);
}

TEST(short_names_and_units_are_the_same_limits) {
    static const struct {
        const char *spelled, *plain;
    } rows[] = {
        {"connections = 5", "cluster_max_outbound_connections = 5"},
        {"connections = auto", "cluster_max_outbound_connections = auto"},
        {"connection_rate = 10/min", "cluster_outbound_throttle_connections = 10/60"},
        {"message_rate = 100/h", "cluster_outbound_throttle_messages = 100/3600"},
        {"message_rate = 100/1m", "cluster_outbound_throttle_messages = 100/60"},
        {"message_rate = 50/15min", "cluster_outbound_throttle_messages = 50/900"},
        {"message_rate = 50 / 2 hours", "cluster_outbound_throttle_messages = 50/7200"},
        {"message_rate = 3/s", "cluster_outbound_throttle_messages = 3"},
        {"recipient_rate = 300/day", "cluster_outbound_throttle_recipients = 300/86400"},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        const struct conf *conf[2];
        void *rules[2];
        size_t size[2];
        for (int j = 0; j < 2; j++) {
            char text[600] = "[node]\nname = a\n" CLUSTER MEMBERS "[host \"x\"]\n";
            support_append(text, sizeof text, "%s\n", j == 0 ? rows[i].spelled : rows[i].plain);
            conf[j] = with(text);
            assert_int_equal(ruleset_compile(conf[j], &rules[j], &size[j]), 0);
            (void)support_keep(rules[j]);
        }
        assert_int_equal(conf[0]->limits, 1);
        assert_int_equal(conf_digest(conf[0]), conf_digest(conf[1]));
        assert_int_equal(size[0], size[1]);
        assert_memory_equal(rules[0], rules[1], size[0]);
    }
}
