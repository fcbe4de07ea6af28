/* SPDX-License-Identifier: MIT */
/* Change limits while workers run. */
#include "tests/kit/c/shm_support.h"

#include <pthread.h>
#include <signal.h>
#include <sys/stat.h>
#include <unistd.h>

#include "shm/api/reload.h"
#include "shm/control/control.h"
#include "shm/limits/caps.h"

#define HOST(limit) NODE_SMALL "[host \"one\"]\ncluster_max_outbound_connections = " #limit "\n"

PLACE_TEST(raised_and_lowered, HOST(3)) {
    slotshare_slot slot[6];
    slotshare *handle = place_open(place);
    slotshare *other = place_open(place); /* like another process; it does nothing */
    for (int i = 0; i < 3; i++) {
        assert_int_equal(take_host(handle, "one", &slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(take_host(other, "one", &slot[3]), SLOTSHARE_FULL);
    assert_int_equal(place_reload(place, handle, HOST(4)), SLOTSHARE_OK);
    assert_int_equal(segment_of(other).rules, 2);
    assert_int_equal(stat_of(other, "host:one").limit, 4);
    assert_int_equal(take_host(other, "one", &slot[3]), SLOTSHARE_OK);
    assert_int_equal(place_reload(place, handle, HOST(2)), SLOTSHARE_OK);
    assert_int_equal(stat_of(other, "host:one").in_use, 4); /* slots in use stay */
    for (int i = 0; i < 3; i++) {
        assert_int_equal(take_host(other, "one", &slot[5]), SLOTSHARE_FULL);
        assert_int_equal(slotshare_release(i < 3 ? handle : other, slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(take_host(other, "one", &slot[5]), SLOTSHARE_OK); /* 1 + 1 of 2 */
    assert_int_equal(take_host(other, "one", &slot[4]), SLOTSHARE_FULL);
}

PLACE_TEST(handles_go_stale_and_scopes_move, NODE_SMALL) {
    slotshare_slot slot[3];
    slotshare_counters counter;
    const struct slotshare_connection one = {NULL, "d.example", "one"};
    slotshare *handle = place_open(place);
    assert_int_equal(slotshare_counters_find(handle, &one, &counter), SLOTSHARE_OK);
    assert_int_equal(slotshare_counters_acquire(handle, &counter, &slot[0], 0), SLOTSHARE_OK);
    assert_int_equal(place_reload(place, handle, HOST(2)), SLOTSHARE_OK);
    assert_int_equal(slotshare_counters_acquire(handle, &counter, &slot[1], 0), SLOTSHARE_ESTALE);
    assert_int_equal(slotshare_acquire(handle, &one, &slot[1]), SLOTSHARE_OK);
    assert_int_equal(slotshare_acquire(handle, &one, &slot[2]), SLOTSHARE_FULL);
    /* slots of the old scope stay there, and are released there */
    assert_int_equal(stat_of(handle, "domain:d.example").in_use, 1);
    assert_int_equal(slotshare_release(handle, slot[0]), SLOTSHARE_OK);
    assert_int_equal(stat_of(handle, "domain:d.example").in_use, 0);
}

PLACE_TEST(a_file_with_errors_changes_nothing, HOST(1)) {
    slotshare_slot slot;
    slotshare *handle = place_open(place);
    assert_int_equal(place_reload(place, handle, HOST(x)), SLOTSHARE_ECONFIG);
    assert_non_null(strstr(place->error, ":7: "));
    assert_int_equal(segment_of(handle).rules, 1);
    assert_int_equal(place_reload(place, handle,
                                  NODE_SMALL
                                  "[cluster]\ntls = off\nmember mta1 = tcp://127.0.0.1:1\n"
                                  "member mta2 = tcp://127.0.0.1:2\n"),
                     SLOTSHARE_ECONFIG);
    assert_int_equal(take_host(handle, "one", &slot), SLOTSHARE_OK);
    assert_int_equal(take_host(handle, "one", &slot), SLOTSHARE_FULL);
}

/* A file that is being saved can be empty, or end after a section. */
PLACE_TEST(a_file_without_limits_is_refused, HOST(1)) {
    static const char *const cut[] = {"", NODE_SMALL, NODE_SMALL "[host \"one\"]\n",
                                      NODE_SMALL
                                      "[global]\ncluster_max_outbound_connections = -1\n"};
    slotshare_slot slot;
    char text[1000];
    slotshare *handle = place_open(place);
    for (size_t i = 0; i < sizeof cut / sizeof *cut; i++) {
        assert_int_equal(place_reload(place, handle, cut[i]), SLOTSHARE_ECONFIG);
        assert_non_null(strstr(place->error, "--no-limits"));
        assert_int_equal(slotshare_reload_with(handle, place->config, SLOTSHARE_RELOAD_DRY_RUN,
                                               text, sizeof text),
                         SLOTSHARE_ECONFIG);
    }
    assert_int_equal(take_host(handle, "one", &slot), SLOTSHARE_OK);
    assert_int_equal(take_host(handle, "one", &slot), SLOTSHARE_FULL);
    assert_int_equal(
        slotshare_reload_with(handle, place->config, SLOTSHARE_RELOAD_NO_LIMITS, NULL, 0),
        SLOTSHARE_OK);
    assert_int_equal(take_host(handle, "one", &slot), SLOTSHARE_OK);
    assert_int_equal(place_reload(place, handle, NODE_SMALL),
                     SLOTSHARE_OK); /* there is none to lose */
    assert_int_equal(place_reload(place, handle, HOST(1)), SLOTSHARE_OK);
    assert_int_equal(place_reload(place, handle, HOST(-1)), SLOTSHARE_OK); /* on purpose */
}

PLACE_TEST(changes_are_described, HOST(2)) {
    char text[1000];
    slotshare *handle = place_open(place);
    slotshare *watch = place_watch(place);
    place_config(place, HOST(3));
    assert_int_equal(
        slotshare_reload_with(watch, place->config, SLOTSHARE_RELOAD_DRY_RUN, text, sizeof text),
        SLOTSHARE_OK);
    assert_string_equal(text, "limit of [host \"one\"] 2 -> 3");
    assert_int_equal(segment_of(handle).rules, 1);
    assert_int_equal(slotshare_reload_with(watch, place->config, 0, text, sizeof text),
                     SLOTSHARE_EREADONLY);
    for (int i = 0; i < 2; i++) {
        assert_int_equal(slotshare_reload_with(handle, place->config, 0, text, sizeof text),
                         SLOTSHARE_OK);
        assert_string_equal(text, i == 0 ? "limit of [host \"one\"] 2 -> 3" : "nothing");
    }
    assert_int_equal(slotshare_reload_with(handle, place->config, 4, text, sizeof text),
                     SLOTSHARE_EINVAL);
}

PLACE_TEST(changes_are_counted, HOST(2)) {
    slotshare *handle = place_open(place);
    place_config(place, HOST(3) "[host \"two\"]\ncluster_max_outbound_connections = 1\n");
    assert_int_equal(slotshare_reload_with(handle, place->config, SLOTSHARE_RELOAD_COUNT, NULL, 0),
                     2);
    assert_int_equal(slotshare_reload_with(handle, place->config, SLOTSHARE_RELOAD_COUNT, NULL, 0),
                     0);
}

PLACE_TEST(the_facts_of_a_limit_are_data, HOST(5)) {
    struct slotshare_detail detail;
    slotshare *handle = place_open(place);
    assert_int_equal(slotshare_explain_detail(handle, "host:one", NULL, &detail, sizeof detail),
                     SLOTSHARE_OK);
    assert_int_equal(detail.cause, SLOTSHARE_CAUSE_FILE);
    assert_string_equal(detail.file, place->config);
    assert_string_equal(detail.section.host, "one");
    const unsigned line = detail.line;
    assert_int_not_equal(line, 0);

    assert_int_equal(
        slotshare_override_set(handle, &(struct slotshare_section){.host = "one"}, 2, 600, NULL, 0),
        SLOTSHARE_OK);
    assert_int_equal(slotshare_explain_detail(handle, "host:one", NULL, &detail, sizeof detail),
                     SLOTSHARE_OK);
    assert_int_equal(detail.cause, SLOTSHARE_CAUSE_OVERRIDE);
    assert_int_equal(detail.limit, 2);
    assert_int_equal(detail.base_limit, 5);
    assert_int_equal(detail.line, line);
    assert_true(detail.until > time(NULL));

    /* A program that knows fewer fields. */
    memset(&detail, 0x55, sizeof detail);
    assert_int_equal(slotshare_explain_detail(handle, "host:one", NULL, &detail,
                                              offsetof(struct slotshare_detail, base_limit)),
                     SLOTSHARE_OK);
    assert_int_equal(detail.limit, 2);
    assert_int_equal(detail.base_limit, 0x55555555);
    assert_int_equal(slotshare_explain_detail(handle, "limit:none", NULL, &detail, sizeof detail),
                     SLOTSHARE_ENAME);
}

static bool wait_for_one(struct place *place, int ignored) {
    slotshare *handle = NULL;
    slotshare_slot slot;
    const struct slotshare_connection one = to_host("one");
    (void)ignored;
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    board_set(place, 0, 1);
    CHECK(slotshare_acquire_wait(handle, &one, &slot, -1) == SLOTSHARE_OK);
    place_close(handle);
    return true;
}

PLACE_TEST(a_raised_limit_wakes, HOST(0)) {
    slotshare *handle = place_open(place);
    pid_t waiter = child_start(place, wait_for_one, 0);
    board_await(place, 0, 1);
    assert_int_equal(place_reload(place, handle, HOST(1)), SLOTSHARE_OK);
    assert_int_equal(child_end(place, waiter), 0);
}

/* Workers find counters, and take and release slots, while the limit goes up and down. There must
 * never be more slots in use than the higher limit, and the final count must be exact. */
static bool churn(struct place *place, int seed) {
    slotshare *handle = NULL;
    uint32_t random = (uint32_t)seed + 1;
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    while (board_get(place, 0) == 0) {
        char host[32];
        slotshare_slot slot;
        (void)snprintf(host, sizeof host, "h%u", chance(&random) % 8);
        int result = take_host(handle, host, &slot);
        CHECK(result == SLOTSHARE_OK || result == SLOTSHARE_FULL);
        CHECK(result != SLOTSHARE_OK || slotshare_release(handle, slot) == SLOTSHARE_OK);
    }
    place_close(handle);
    return true;
}

static int check_counter(const struct slotshare_counter_stat *counter, void *wrong) {
    if (counter->in_use != 0 || (counter->limit != 1 && counter->limit != -1) ||
        counter->peak > 2 || counter->share != counter->limit) {
        (*(int *)wrong)++;
    }
    return 0;
}

PLACE_TEST(many_reloads_under_traffic, NULL) {
    char text[2][1024];
    pid_t child[3];
    for (int limit = 1; limit <= 2; limit++) {
        size_t used = (size_t)snprintf(text[limit - 1], sizeof text[0], "%s", NODE_SMALL);
        for (int i = 0; i < 8; i++) {
            used += (size_t)snprintf(text[limit - 1] + used, sizeof text[0] - used,
                                     "[host \"h%d\"]\ncluster_max_outbound_connections = %d\n", i,
                                     limit);
        }
    }
    place_config(place, text[0]);
    slotshare *handle = place_open(place);
    for (int i = 0; i < 3; i++) {
        child[i] = child_start(place, churn, i);
    }
    for (int i = 0; i < 200; i++) {
        assert_int_equal(place_reload(place, handle, text[(i + 1) % 2]), SLOTSHARE_OK);
        nap();
    }
    board_set(place, 0, 1);
    for (int i = 0; i < 3; i++) {
        assert_int_equal(child_end(place, child[i]), 0);
    }
    int wrong = 0;
    assert_int_equal(slotshare_stat_counters(handle, check_counter, &wrong), SLOTSHARE_OK);
    assert_int_equal(wrong, 0);
}

#define CLUSTER(limit)                                                                             \
    NODE_SMALL "[cluster]\ntls = off\nreserve = 50\nmember mta1 = tcp://127.0.0.1:1\n"             \
               "member mta2 = tcp://127.0.0.1:2\n"                                                 \
               "[host \"one\"]\ncluster_max_outbound_connections = " #limit "\n"

/* A pending set lowers limits at once, and raises them when it is committed. A bridge that restarts
 * in between finds it. */
PLACE_TEST(pending_then_committed, NULL) {
    struct conf *conf = place_conf(place, CLUSTER(8));
    struct control *control = bridge_open_with(place, conf);
    session_until(control, control_now() + 600000);
    const uint32_t index = find_counter(control, "host:one");
    slotshare *watch = place_watch(place);
    assert_int_equal(stat_of(watch, "host:one").share, 4);
    assert_int_equal(control_share_set(control, index, 6, 9), 0);
    struct conf *lower = place_conf(place, CLUSTER(4));
    bridge_propose(place, control, lower);
    assert_int_equal(stat_of(watch, "host:one").share, 2);
    assert_int_equal(stat_of(watch, "host:one").limit, 4); /* it applies before its commit */
    assert_int_equal(control_share_set(control, index, 5, 10),
                     0); /* not above the pending base share */
    assert_int_equal(stat_of(watch, "host:one").share, 2);
    assert_true(control_usage_fits_pending_config(control, &(bool){false}));
    bridge_close(control);
    control = bridge_open_with(place, conf);
    assert_true(control_pending_rules(control).size > 0);
    control_commit_pending_config(control);
    assert_int_equal(control_pending_rules(control).size, 0);
    assert_int_equal(stat_of(watch, "host:one").limit, 4);
    assert_int_equal(stat_of(watch, "host:one").share, 2);
    bridge_propose(place, control, conf);
    assert_int_equal(stat_of(watch, "host:one").share, 2); /* a higher limit waits for the commit */
    control_commit_pending_config(control);
    assert_int_equal(stat_of(watch, "host:one").share, 4);
    struct control_counter counter;
    assert_int_equal(control_counter_read(control, index, &counter), SLOTSHARE_OK);
    assert_false(counter.record);
}

/* What a proposal lowers is divided among the members that are not absent. Another limit stays as
 * it is, and no cap exceeds the share. */
PLACE_TEST(pending_without_absent_members, NULL) {
    struct conf *conf = place_conf(place, CLUSTER(8));
    struct control *control = bridge_open_with(place, conf);
    const uint32_t index = find_counter(control, "host:one");
    slotshare *watch = place_watch(place);
    struct conf *lower = place_conf(place, CLUSTER(6));
    lower->member[1].absent = true;
    bridge_propose(place, control, lower);
    session_until(control, control_now() + 600000);
    assert_int_equal(stat_of(watch, "host:one").share, 4);
    assert_int_equal(control_share_set(control, index, 7, 9), 0);
    assert_int_equal(stat_of(watch, "host:one").share, 6);
    control_withdraw_pending_config(control);
    control_restore_caps(control);
    conf->member[1].absent = true;
    bridge_propose(place, control, conf);
    assert_int_equal(control_share_set(control, index, 2, 10), 0);
    assert_int_equal(stat_of(watch, "host:one").share, 2);
}

/* While a member is absent, a share that is a part of the pending limit can exceed the base share
 * there.
 */
PLACE_TEST(a_part_of_the_pending_limit_exceeds_its_base_share, NULL) {
#define THREE(limit)                                                                               \
    NODE_SMALL CLUSTER_OF_TWO "member mta3 = tcp://127.0.0.1:7003\n[host "                         \
                              "\"one\"]\ncluster_max_outbound_connections = " #limit "\n"
    const uint64_t grant = GRANT_NUMBER_FIRST + GRANT_NUMBER_STEP;
    struct control *control = bridge_open_with(place, place_conf(place, THREE(30)));
    const uint32_t index = find_counter(control, "host:one");
    slotshare *watch = place_watch(place);
    struct conf *lower = place_conf(place, THREE(4));
    struct control_counter counter;
    lower->member[2].absent = true;
    bridge_propose(place, control, lower);
    session_until(control, control_now() + 600000);
    const int32_t cases[][2] = {{0, 2}, {5, 2}, {4, 4}}; /* basis, share */
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        assert_int_equal(control_share_set(control, index, 9, grant - (uint64_t)cases[i][0]), 0);
        assert_int_equal(stat_of(watch, "host:one").share, cases[i][1]);
    }
    for (int absent = 1; absent >= 0; absent--) { /* it lasts as long as a member is absent */
        lower->member[2].absent = absent == 1;
        bridge_propose(place, control, lower);
        assert_int_equal(control_counter_read(control, index, &counter), SLOTSHARE_OK);
        assert_in_range(counter.share, absent == 1 ? 4 : 1, absent == 1 ? 4 : 2);
    }
}

/* A higher limit leaves a share as it is. The reserve, and a counter without a record, grow with
 * the commit. */
PLACE_TEST(a_raise_keeps_shares, NULL) {
    struct conf *eight = place_conf(place, CLUSTER(8));
    struct conf *sixteen = place_conf(place, CLUSTER(16));
    struct control *control = bridge_open_with(place, eight);
    struct control_counter counter;
    session_until(control, control_now() + 600000);
    const uint32_t index = find_counter(control, "host:one");
    assert_int_equal(control_share_set(control, index, 7, 9), 0);
    bridge_propose(place, control, sixteen);
    assert_int_equal(control_counter_read(control, index, &counter), SLOTSHARE_OK);
    assert_int_equal(counter.share, 7);
    assert_int_equal(counter.reserve, 2);
    assert_true(control_usage_fits_pending_config(control, &(bool){false}));
    control_commit_pending_config(control);
    assert_int_equal(control_counter_read(control, index, &counter), SLOTSHARE_OK);
    assert_true(counter.record);
    assert_int_equal(counter.grant, 9);
    assert_int_equal(counter.limit, 16);
    assert_int_equal(counter.share, 7);
    assert_int_equal(counter.reserve, 4);
    control_forget_grant(control, index);
    bridge_propose(place, control, eight);
    control_commit_pending_config(control);
    bridge_propose(place, control, sixteen);
    assert_int_equal(control_counter_read(control, index, &counter), SLOTSHARE_OK);
    assert_int_equal(counter.share, 4);
    control_commit_pending_config(control);
    assert_int_equal(control_counter_read(control, index, &counter), SLOTSHARE_OK);
    assert_false(counter.record);
    assert_int_equal(counter.share, 8);
}

static uint64_t digest_in_force(const struct control *control) {
    const struct ruleset rules = control_rules(control);
    return ruleset_summary(&rules).digest;
}

/* After a reboot, or without its file, a bridge creates the segment again. If it has promised a
 * lower limit before, even the first take must keep to that. */
PLACE_TEST(pending_from_the_first_moment, NULL) {
    struct conf *conf = place_conf(place, CLUSTER(8));
    struct conf *lower = place_conf(place, CLUSTER(4));
    struct control *control = NULL;
    assert_int_equal(control_take_bridge_lock(&control, conf->segment, place->directory,
                                              place->error, sizeof place->error),
                     SLOTSHARE_OK);
    assert_int_equal(
        control_open_member_segment(control, conf, lower, place->error, sizeof place->error),
        SLOTSHARE_OK);
    assert_true(digest_in_force(control) == conf_digest(conf));
    assert_true(control_pending_digest(control) == conf_digest(lower));
    (void)find_counter(control, "host:one");
    session_until(control, control_now() + 600000);
    slotshare *watch = place_watch(place);
    assert_int_equal(stat_of(watch, "host:one").limit, 4);
    assert_int_equal(stat_of(watch, "host:one").share, 2);
    /* The same as if it had been published later. */
    control_withdraw_pending_config(control);
    control_restore_caps(control);
    assert_int_equal(stat_of(watch, "host:one").share, 4);
    bridge_propose(place, control, lower);
    assert_int_equal(stat_of(watch, "host:one").share, 2);
    control_commit_pending_config(control);
    assert_int_equal(stat_of(watch, "host:one").limit, 4);
    place_close(watch);
    bridge_close(control);
}

static int32_t share_of(slotshare *watch, const char *name) {
    return stat_of(watch, name).share;
}

/* A pending set can be replaced or withdrawn. The bridge may have announced the lower share of a
 * counter, so that share rises only later. A counter without a record returns to the initial
 * allocation. One with a record keeps the lower share. */
PLACE_TEST(pending_then_replaced, NULL) {
    char *error = place->error;
    struct conf *eight = place_conf(place, CLUSTER(8));
    struct conf *four = place_conf(place, CLUSTER(4));
    struct conf *two = place_conf(place, CLUSTER(2));
    struct control *control = bridge_open_with(place, eight);
    session_until(control, control_now() + 600000);
    const uint32_t index = find_counter(control, "host:one");
    assert_true(control_pin_counter(control, index, "host:one"));
    slotshare *watch = place_watch(place);
    assert_int_equal(control_pending_digest(control), 0);
    assert_true(digest_in_force(control) == conf_digest(eight));
    control_withdraw_pending_config(control); /* has no effect */
    control_restore_caps(control);
    for (int i = 0; i < 3; i++) {
        bridge_propose(place, control, four);
        assert_int_equal(share_of(watch, "host:one"), 2);
        assert_true(control_pending_digest(control) == conf_digest(four));
        bridge_propose(place, control, two);
        assert_int_equal(share_of(watch, "host:one"), 1);
        bridge_propose(place, control, four);
        assert_int_equal(share_of(watch, "host:one"), 1);
        control_restore_caps(control);
        assert_int_equal(share_of(watch, "host:one"), 2);
        control_withdraw_pending_config(control);
        assert_int_equal(share_of(watch, "host:one"), 2);
        control_restore_caps(control);
        assert_int_equal(share_of(watch, "host:one"), 4);
    }
    assert_int_equal(control_share_set(control, index, 6, 9), 0);
    bridge_propose(place, control, two);
    control_withdraw_pending_config(control);
    control_restore_caps(control);
    assert_int_equal(share_of(watch, "host:one"), 1);
    control_forget_grant(control, index);
    /* If a bridge died while it withdrew a set, the next one completes that. */
    bridge_close(control);
    control = bridge_open_with(place, eight);
    assert_int_equal(share_of(watch, "host:one"), 4);
    /* If the state says that a set was committed, the bridge commits it when it starts. */
    bridge_propose(place, control, two);
    bridge_close(control);
    control = bridge_open_with(place, two);
    assert_int_equal(control_pending_digest(control), 0);
    assert_int_equal(stat_of(watch, "host:one").limit, 2);
    assert_int_equal(share_of(watch, "host:one"), 1);
    assert_int_equal(control_replace_equivalent_config(control, two, error, sizeof place->error),
                     SLOTSHARE_OK);
    assert_int_equal(share_of(watch, "host:one"), 1);
}

/* With a configuration that does not name this node, it has no slots. */
PLACE_TEST(taken_out_of_the_cluster, NULL) {
    static const char without[] =
        NODE_SMALL "[cluster]\ntls = off\nmember other = tcp://127.0.0.1:7001\n"
                   "member third = tcp://127.0.0.1:7003\n"
                   "[host \"one\"]\ncluster_max_outbound_connections = 8\n";
    struct conf *conf = place_conf(place, CLUSTER(8));
    struct conf *out = NULL;
    struct conf_errors errors = {0};
    assert_int_equal(conf_load_text("test", without, strlen(without), "mta1", &out, &errors), 0);
    assert_true(out->self == CONF_SELF_NONE);
    struct control *control = bridge_open_with(place, conf);
    (void)find_counter(control, "host:one");
    slotshare *watch = place_watch(place);
    bridge_propose(place, control, out);
    assert_int_equal(share_of(watch, "host:one"), 0);
    control_commit_pending_config(control);
    assert_int_equal(stat_of(watch, "host:one").limit, 8);
    assert_int_equal(share_of(watch, "host:one"), 0);
    place_close(watch);
    bridge_close(control);
    conf_free(out);
}

/* ---- overrides ---- */

/* One MX host for each customer, and an override for each: the largest number, in a segment that
 * was created without any. One more is refused. */
PLACE_TEST(many_overrides, HOST(6)) {
    enum { ROOM = 1 << 20 };
    char *text = malloc(ROOM);
    struct conf *conf = NULL;
    struct conf_errors errors = {0};
    struct slotshare_connection one = {NULL, NULL,
                                       "mx.customer-number-0001.mail.protection.example.net"};
    struct slotshare_explanation why;
    assert_non_null(text);
    slotshare *handle = place_open(place);
    int used = snprintf(text, ROOM, HOST(6) "[changes]\nversion = 1\n");
    for (int i = 0; i < CONF_OVERRIDES_MAX; i++) {
        used += snprintf(text + used, (size_t)(ROOM - used),
                         "[override host \"mx.customer-number-%04d.mail.protection.example.net\"]\n"
                         "limit = 1\nuntil = 1797538690\nms = 999999999999\n",
                         i);
    }
    assert_in_range(used, 1, ROOM - 1);
    assert_int_equal(conf_load_stored(place->config, text, (size_t)used, NULL,
                                      conf_latest_defaults_version(), &conf, &errors),
                     0);
    const struct error_text error = {place->error, sizeof place->error};
    assert_int_equal(reload_publish_pending_rules(&handle->segment, handle->leader, conf, &error),
                     SLOTSHARE_OK);
    caps_activate_pending_rules(&handle->segment);
    assert_int_equal(slotshare_explain(handle, &one, &why), SLOTSHARE_OK);
    assert_int_equal(why.counter[0].limit, 1);
    assert_int_equal(slotshare_override_set(handle, &(struct slotshare_section){.host = one.host},
                                            2, 3600, place->error, 1024),
                     SLOTSHARE_OK);
    one.host = "one-more";
    assert_int_equal(slotshare_override_set(handle, &(struct slotshare_section){.host = one.host},
                                            2, 60, place->error, 1024),
                     SLOTSHARE_ECONFIG);
    assert_non_null(strstr(place->error, "4096 overrides already: clear some"));
    conf_free(conf);
    conf_errors_free(&errors);
    free(text);
}

/* Raises with the longest names count in the table, and leave room for an emergency. */
PLACE_TEST(many_raises, HOST(6)) {
    enum { ROOM = 1 << 20 };
    char *text = malloc(ROOM);
    struct conf *conf = NULL;
    uint32_t in_use = 0;
    uint32_t max = 0;
    assert_non_null(text);
    slotshare *handle = place_open(place);
    int used = snprintf(text, ROOM,
                        HOST(6) "[limit \"each\"]\ncount_per = sender\nmessage_rate = "
                                "5/h\n[changes]\nversion = 1\n");
    for (int i = 0; i < CONF_OVERRIDES_MAX; i++) {
        used += snprintf(text + used, (size_t)(ROOM - used),
                         "[override counter \"limit:each,sender:%064d,messages\"]\n"
                         "limit = 9\nuntil = 99999999999\nms = 999999999999\n;+ raise = 1\n",
                         i);
    }
    assert_in_range(used, 1, ROOM - 1);
    assert_int_equal(conf_load_stored(place->config, text, (size_t)used, NULL,
                                      conf_latest_defaults_version(), &conf, NULL),
                     0);
    const struct error_text error = {place->error, sizeof place->error};
    assert_int_equal(reload_publish_pending_rules(&handle->segment, handle->leader, conf, &error),
                     SLOTSHARE_OK);
    caps_activate_pending_rules(&handle->segment);

    assert_int_equal(slotshare_stat_table(handle, SLOTSHARE_TABLE_OVERRIDES, &in_use, &max),
                     SLOTSHARE_OK);
    assert_int_equal(in_use, max);
    assert_int_equal(slotshare_override_set(handle, &(struct slotshare_section){.host = "one-more"},
                                            2, 60, place->error, 1024),
                     SLOTSHARE_OK);
    conf_free(conf);
    free(text);
}

/* The room for that is a hole in the file until it is needed. */
PLACE_TEST(a_small_file_grows_to_many_limits, "[host \"one\"]\nconnections = 1\n") {
    enum { LIMITS = 30000, LINE_BYTES = 64, MIB = 1 << 20, BLOCK_BYTES = 512 };
    char *text = malloc((size_t)LIMITS * LINE_BYTES);
    struct slotshare_explanation why;
    struct stat file;
    assert_non_null(text);
    slotshare *handle = place_open(place);
    assert_int_equal(stat(handle->segment.path, &file), 0);
    assert_in_range(file.st_blocks * BLOCK_BYTES, 1, 40 * MIB);

    size_t used = 0;
    for (int i = 0; i < LIMITS; i++) {
        used += (size_t)snprintf(text + used, LINE_BYTES, "[host \"mx%d\"]\nconnections = 7\n", i);
    }
    place_config(place, text);
    assert_int_equal(slotshare_reload(handle, place->config, place->error, sizeof place->error),
                     SLOTSHARE_OK);

    const struct slotshare_connection last = to_host("mx29999");
    assert_int_equal(slotshare_explain(handle, &last, &why), SLOTSHARE_OK);
    assert_int_equal(why.counter[0].limit, 7);
    free(text);
}

enum { END, TAKEN, REFUSED, TAKERS = 3 }; /* numbers on the board; threads of each process */

/* Override the limit of host one for a second. @return when it ends, on control_now()'s clock. */
static uint64_t override_one(struct place *place, slotshare *handle, int limit) {
    static char text[1 << 16];
    const struct slotshare_connection one = to_host("one");
    assert_int_equal(slotshare_override_set(handle, &(struct slotshare_section){.host = one.host},
                                            limit, 1, place->error, 1024),
                     SLOTSHARE_OK);
    assert_int_equal(slotshare_changes(handle, text, sizeof text), SLOTSHARE_OK);
    const char *end = strstr(text, "[override host \"one\"]");
    assert_non_null(end);
    end = strstr(end, "\nms = ");
    assert_non_null(end);
    return strtoull(end + 6, NULL, 10);
}

struct taker {
    struct place *place;
    slotshare *handle;
};

/* Try repeatedly until the end, so that refusals use their fastest path. */
static void *take_at_the_end(void *argument) {
    struct taker *taker = argument;
    slotshare_slot slot;
    const uint64_t end = (uint64_t)board_get(taker->place, END);
    uint64_t before;
    int result;
    do {
        before = control_now();
        result = take_host(taker->handle, "one", &slot);
    } while (result == SLOTSHARE_FULL && before < end);
    board_add(taker->place, result == SLOTSHARE_OK ? TAKEN : REFUSED, 1);
    return NULL;
}

static bool takers(struct place *place, int argument) {
    struct taker taker = {.place = place};
    pthread_t thread[TAKERS];
    (void)argument;
    CHECK(place_try(place, &taker.handle, false, false) == SLOTSHARE_OK);
    for (int i = 0; i < TAKERS; i++) {
        CHECK(pthread_create(&thread[i], NULL, take_at_the_end, &taker) == 0);
    }
    for (int i = 0; i < TAKERS; i++) {
        CHECK(pthread_join(thread[i], NULL) == 0);
    }
    for (;;) {
        (void)pause(); /* the slots stay held */
    }
}

/* Threads that take slots at this moment all find a free one. */
PLACE_TEST(all_take_when_an_override_ends, HOST(12)) {
    enum { PROCESSES = 3, HELD = 3, ALL = PROCESSES * TAKERS };
    slotshare_slot slot;
    pid_t child[PROCESSES];
    slotshare *handle = place_open(place);
    for (int i = 0; i < HELD; i++) {
        assert_int_equal(take_host(handle, "one", &slot), SLOTSHARE_OK);
    }
    board_set(place, END, (int64_t)override_one(place, handle, HELD));
    for (int i = 0; i < PROCESSES; i++) {
        child[i] = child_start(place, takers, i);
    }
    while (board_get(place, TAKEN) + board_get(place, REFUSED) < ALL) {
        nap();
    }
    assert_int_equal(board_get(place, REFUSED), 0);
    for (int i = 0; i < PROCESSES; i++) {
        (void)child_kill(place, child[i], SIGKILL);
    }
}

/* An observer sees the current limits, even before a caller is refused. Another override stays. */
PLACE_TEST(observers_see_the_end,
           HOST(6) "[host \"two\"]\ncluster_max_outbound_connections = 2\n") {
    struct slotshare_explanation why;
    struct slotshare_step step[SLOTSHARE_STEPS];
    const struct slotshare_connection one = to_host("one");
    const struct slotshare_connection two = to_host("two");
    slotshare *handle = place_open(place);
    slotshare *watch = place_watch(place);
    slotshare_slot slot;
    assert_int_equal(slotshare_override_set(handle, &(struct slotshare_section){.host = two.host},
                                            9, 3600, place->error, 1024),
                     SLOTSHARE_OK);
    assert_int_equal(take_host(handle, "one", &slot), SLOTSHARE_OK);
    assert_int_equal(take_host(handle, "two", &slot), SLOTSHARE_OK);
    const uint64_t end = override_one(place, handle, 1);
    assert_int_equal(slotshare_explain(watch, &one, &why), SLOTSHARE_OK);
    assert_int_equal(why.counter[0].limit, 1);
    assert_false(why.would_admit);
    while (control_now() < end) {
        nap();
    }
    assert_int_equal(slotshare_explain(watch, &one, &why), SLOTSHARE_OK);
    assert_int_equal(why.counter[0].limit, 6);
    assert_int_equal(why.counter[0].share, 6);
    assert_true(why.would_admit);
    assert_null(strstr(why.counter[0].source, "override"));
    assert_int_equal(slotshare_explain_steps(watch, &one, step), SLOTSHARE_OK);
    assert_int_equal(step[SLOTSHARE_SCOPE_HOST - 1].limit, 6);
    assert_int_equal(stat_of(watch, "host:one").share, 6);
    assert_int_equal(slotshare_explain(watch, &two, &why), SLOTSHARE_OK);
    assert_int_equal(why.counter[0].share, 9);
    assert_non_null(strstr(why.counter[0].source, "override"));
}
