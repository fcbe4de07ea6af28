/* SPDX-License-Identifier: MIT */
/* Each allocation of the bridge's part fails once. This must return an error with a text, leave no
 * lock, and keep counts and shares exact for the next bridge. */
#include <unistd.h>

#include "tests/kit/c/alloc.h"
#include "tests/kit/c/control_open.h"
#include "tests/kit/c/shm_support.h"

static const char first[] =
    NODE_SMALL CLUSTER_OF_TWO "[host \"a\"]\ncluster_max_outbound_connections = 24\n";
static const char second[] =
    NODE_SMALL CLUSTER_OF_TWO "[host \"a\"]\ncluster_max_outbound_connections = 8\n";

/* Did it succeed, or return an error with a text? */
static bool went_well(int result, const char *text) {
    if (result != SLOTSHARE_OK && result != SLOTSHARE_ESYSTEM && result != SLOTSHARE_ECONFIG) {
        fail_msg("returned %d: %s", result, slotshare_strerror(result));
    }
    assert_true(result == SLOTSHARE_OK || text[0]);
    return result == SLOTSHARE_OK;
}

static int add(const struct control_counter *counter, void *arg) {
    *(int *)arg += counter->in_use;
    return 0;
}

/* All calls of a bridge, while two slots are in use. */
static void serve(struct place *place, struct control *control, const struct conf *next) {
    uint32_t index = 0;
    int sum = 0;
    session_until(control, control_now() + 600000);
    assert_int_equal(control_counter_find_or_create(control, "host:a", &index), SLOTSHARE_OK);
    assert_true(control_pin_counter(control, index, "host:a"));
    assert_int_equal(control_share_set(control, index, 5, 1), 2);
    control_each_busy_counter(control, add, &sum);
    assert_int_equal(sum, 2);
    place->error[0] = '\0';
    if (went_well(control_publish_pending_config(control, next, place->error, sizeof place->error),
                  place->error)) {
        assert_true(control_usage_fits_pending_config(control, &(bool){false}));
        control_withdraw_pending_config(control);
        control_restore_caps(control);
    }
    (void)control_reap_dead_owners(control);
    control_evict_idle_counters(control);
    control_unpin_counter(control, index);
}

PLACE_TEST(allocations_fail, NULL) {
    struct conf *next = place_conf(place, second), *conf = place_conf(place, first);
    struct control *control = bridge_open(place);
    struct slotshare_connection a = to_host("a");
    slotshare_slot slot[3];
    session_was(control);
    slotshare *worker = place_join(place);
    assert_int_equal(slotshare_acquire(worker, &a, &slot[0]), SLOTSHARE_OK);
    assert_int_equal(slotshare_acquire(worker, &a, &slot[1]), SLOTSHARE_OK);
    bridge_close(control);
    int refused_opens = 0;
    for (int n = 0, done = 0; !done; n++) {
        place->error[0] = '\0';
        alloc_fail(n);
        int result =
            control_open(&control, conf, NULL, place->directory, place->error, sizeof place->error);
        if (went_well(result, place->error)) {
            serve(place, control, next);
        }
        done = alloc_all();
        refused_opens += !done && result != SLOTSHARE_OK;
        assert_true((control != NULL) == (result == SLOTSHARE_OK));
        assert_true(!done || control != NULL);
        bridge_close(control);
        control = bridge_open(place); /* there is no lock, and all data is there */
        assert_int_equal(stat_of(worker, "host:a").in_use, 2);
        bridge_close(control);
    }
    assert_true(refused_opens > 0);
    assert_int_equal(slotshare_release(worker, slot[0]), SLOTSHARE_OK);
    assert_int_equal(slotshare_release(worker, slot[1]), SLOTSHARE_OK);
    assert_int_equal(stat_of(worker, "host:a").in_use, 0);
    place_close(worker);
}
