/* SPDX-License-Identifier: MIT */
/* Connections that were open before a limit that now counts them. */
#include "tests/kit/c/shm_support.h"

#include <signal.h>

#include "conf/conf.h"
#include "shm/api/handle.h"
#include "shm/api/owners/reclaim_dead.h"
#include "shm/control/control.h"

#define DOMAIN(limit) "[domain \"d\"]\ncluster_max_outbound_connections = " #limit "\n"
#define HOST(limit) "[host \"mx\"]\ncluster_max_outbound_connections = " #limit "\n"

static const struct slotshare_section section_mx = {.host = "mx"};

static int take(slotshare *handle, const char *domain, const char *host, slotshare_slot *slot) {
    const struct slotshare_connection connection = {NULL, domain, host};
    return slotshare_acquire(handle, &connection, slot);
}

static void override(slotshare *handle, int limit) {
    char error[512] = "";
    if (slotshare_override_set(handle, &section_mx, limit, 3600, error, sizeof error) !=
        SLOTSHARE_OK) {
        fail_msg("%s", error);
    }
}

/* The next pass counts no connections that have ended. */
static void release(slotshare *handle, slotshare_slot slot) {
    assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
    (void)reclaim_run_reaping_pass(handle);
}

/* Wait until a pass has counted again. */
static void take_soon(slotshare *handle, const char *domain, const char *host,
                      slotshare_slot *slot) {
    int result;
    while ((result = take(handle, domain, host, slot)) == SLOTSHARE_FULL) {
        nap();
    }
    assert_int_equal(result, SLOTSHARE_OK);
}

PLACE_TEST(one_host_of_a_domain, NODE_SMALL DOMAIN(40)) {
    slotshare_slot slot[6];
    slotshare_slot other;
    slotshare_slot more;
    slotshare *handle = place_open(place);
    for (int i = 0; i < 6; i++) {
        assert_int_equal(take(handle, "d", i % 2 ? "MX." : "mx", &slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(take(handle, "d", "mx2", &other), SLOTSHARE_OK);
    override(handle, 2);
    assert_int_equal(stat_of(handle, "host:mx").in_use, 6);
    assert_int_equal(stat_of(handle, "host:mx").excess, 4);
    assert_int_equal(stat_of(handle, "domain:d").in_use, 7);
    assert_int_equal(take(handle, "d", "mx", &more), SLOTSHARE_FULL);
    int ending = 0;
    for (int i = 0; i < 6; i++) {
        uint64_t deadline = 0;
        ending += slotshare_excess(handle, slot[i], &deadline) == SLOTSHARE_EXCESS;
        assert_true(i >= ending || deadline == UINT64_MAX); /* no other host waits */
    }
    assert_int_equal(ending, 4);
    assert_int_equal(slotshare_excess(handle, other, NULL), SLOTSHARE_OK);
    for (int i = 0; i < 5; i++) {
        release(handle, slot[i]);
    }
    assert_int_equal(stat_of(handle, "host:mx").in_use, 1);
    assert_int_equal(take(handle, "d", "mx", &more), SLOTSHARE_OK);
    assert_int_equal(stat_of(handle, "host:mx").earlier, 1);
    assert_int_equal(take(handle, "d", "mx", &slot[0]), SLOTSHARE_FULL); /* 1 + 1 of 2 */
    assert_int_equal(slotshare_excess(handle, slot[5], NULL), SLOTSHARE_OK);
}

/* After the override, its connections count for the domain again, without a slot there. */
PLACE_TEST(the_end_of_an_override, NODE_SMALL DOMAIN(4)) {
    slotshare_slot slot[3];
    slotshare_slot more;
    slotshare *handle = place_open(place);
    override(handle, 3);
    for (int i = 0; i < 3; i++) {
        assert_int_equal(take(handle, "d", "mx", &slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(slotshare_override_clear(handle, NULL, NULL, 0), SLOTSHARE_OK);
    assert_int_equal(stat_of(handle, "domain:d").in_use, 3);
    assert_int_equal(take(handle, "d", "mx2", &more), SLOTSHARE_OK);
    assert_int_equal(take(handle, "d", "mx2", &more), SLOTSHARE_FULL);
}

/* A limit for connections that had several counters, and one for connections that had none. */
PLACE_TEST(a_limit_over_several_counters, NODE_SMALL DOMAIN(40)) {
    slotshare_slot slot[4];
    slotshare_slot more;
    static const char *const domains[] = {"a", "b", "c", "d"};
    slotshare *handle = place_open(place);
    for (int i = 0; i < 4; i++) {
        assert_int_equal(take(handle, domains[i], i < 2 ? "mx1.p" : "mx2.p", &slot[i]),
                         SLOTSHARE_OK);
    }
    place_config(place, NODE_SMALL DOMAIN(40) "[limit \"p\"]\nhosts = *.p\n"
                                              "cluster_max_outbound_connections = 5\n");
    assert_int_equal(slotshare_reload(handle, place->config, place->error, 1024), SLOTSHARE_OK);
    assert_int_equal(stat_of(handle, "limit:p").in_use, 4);
    assert_int_equal(take(handle, "e", "mx3.p", &more), SLOTSHARE_OK);
    assert_int_equal(take(handle, "d", "mx3.p", &more), SLOTSHARE_FULL);
    release(handle, slot[3]);
    assert_int_equal(take(handle, "d", "mx3.p", &more), SLOTSHARE_OK);
}

static bool holds_three(struct place *place, int argument) {
    (void)argument;
    slotshare *handle;
    slotshare_slot slot;
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    for (int i = 0; i < 3; i++) {
        CHECK(take(handle, "d", "mx", &slot) == SLOTSHARE_OK);
    }
    board_set(place, 0, 1);
    board_await(place, 1, 1); /* it is killed here */
    return true;
}

PLACE_TEST(their_process_dies, NODE_SMALL DOMAIN(40)) {
    slotshare_slot slot;
    slotshare *handle = place_open(place);
    pid_t child = child_start(place, holds_three, 0);
    board_await(place, 0, 1);
    override(handle, 1);
    assert_int_equal(take(handle, "d", "mx", &slot), SLOTSHARE_FULL);
    (void)child_kill(place, child, SIGKILL);
    take_soon(handle, "d", "mx", &slot);
    assert_int_equal(take(handle, "d", "mx", &slot), SLOTSHARE_FULL);
}

/* ---- in a cluster ---------------------------------------------------------------------------- */

#define CLUSTER                                                                                    \
    NODE_SMALL "[cluster]\ntls = off\nreplicate = outbound_domains\n"                              \
               "member mta1 = tcp://127.0.0.1:1\nmember mta2 = tcp://127.0.0.1:2\n" DOMAIN(40)

static struct control *start_bridge(struct place *place) {
    struct control *control = bridge_open(place);
    session_until(control, control_now() + 600000);
    return control;
}

/* A pending limit applies while the other nodes have not agreed: connections need a slot of it,
 * too. It comes into force when the open connections fit. */
PLACE_TEST(before_it_is_agreed, CLUSTER) {
    slotshare_slot slot[4];
    struct control *control = start_bridge(place);
    slotshare *handle = place_join(place);
    struct conf *next = place_conf(place, CLUSTER HOST(4)); /* 2 here */
    assert_int_equal(take(handle, "d", "mx", &slot[0]), SLOTSHARE_OK);
    bridge_propose(place, control, next);
    assert_int_equal(take(handle, "d", "mx", &slot[1]), SLOTSHARE_OK);
    assert_int_equal(stat_of(handle, "domain:d").in_use, 2);
    assert_int_equal(stat_of(handle, "host:mx").in_use, 2);
    assert_int_equal(take(handle, "d", "mx", &slot[2]), SLOTSHARE_FULL);
    assert_int_equal(take(handle, "d", "mx2", &slot[2]), SLOTSHARE_OK);
    assert_true(control_usage_fits_pending_config(control, &(bool){false}));
    control_commit_pending_config(control);
    assert_int_equal(take(handle, "d", "mx", &slot[3]), SLOTSHARE_FULL);
    release(handle, slot[1]);
    assert_int_equal(take(handle, "d", "mx", &slot[1]), SLOTSHARE_OK);
    assert_int_equal(stat_of(handle, "host:mx").in_use, 2);
}

PLACE_TEST(more_than_fit, CLUSTER) {
    slotshare_slot slot[3];
    uint64_t deadline = 0;
    struct control *control = start_bridge(place);
    slotshare *handle = place_join(place);
    struct conf *next = place_conf(place, CLUSTER HOST(4)); /* 2 here */
    for (int i = 0; i < 3; i++) {
        assert_int_equal(take(handle, "d", "mx", &slot[i]), SLOTSHARE_OK);
    }
    bridge_propose(place, control, next);
    assert_false(control_usage_fits_pending_config(control, &(bool){false}));
    assert_int_equal(slotshare_excess(handle, slot[0], &deadline), SLOTSHARE_EXCESS);
    assert_true(deadline < UINT64_MAX);
    release(handle, slot[0]);
    assert_true(control_usage_fits_pending_config(control, &(bool){false}));
    /* The pending limit is withdrawn. */
    control_withdraw_pending_config(control);
    control_restore_caps(control);
    assert_int_equal(take(handle, "d", "mx", &slot[0]), SLOTSHARE_OK);
    assert_int_equal(stat_of(handle, "domain:d").in_use, 3);
}

/* A lower limit applies at once, even while another change is pending. */
PLACE_TEST(a_ceiling_on_one_host, CLUSTER) {
    slotshare_slot slot[3];
    struct control *control = start_bridge(place);
    slotshare *handle = place_join(place);
    struct conf *pending = place_conf(place, CLUSTER "[host \"z\"]\n"
                                                     "cluster_max_outbound_connections = 9\n");
    struct conf *ceiling = place_conf(place, CLUSTER HOST(2)); /* 1 here */
    assert_int_equal(take(handle, "d", "mx", &slot[0]), SLOTSHARE_OK);
    bridge_propose(place, control, pending);
    assert_int_equal(take(handle, "d", "mx", &slot[1]), SLOTSHARE_OK);
    assert_int_equal(control_set_ceiling_rules(control, ceiling, place->error, 1024), SLOTSHARE_OK);
    assert_int_equal(take(handle, "d", "mx", &slot[2]), SLOTSHARE_FULL);
    assert_int_equal(slotshare_excess(handle, slot[0], NULL), SLOTSHARE_EXCESS);
    assert_int_equal(slotshare_excess(handle, slot[1], NULL), SLOTSHARE_OK);
    assert_int_equal(control_set_ceiling_rules(control, NULL, place->error, 1024), SLOTSHARE_OK);
    take_soon(handle, "d", "mx", &slot[2]);
}
