/* SPDX-License-Identifier: MIT */
/* Several bridges on one segment, one after another: what the next one finds, and which is
 * refused. */
#include <signal.h>
#include <unistd.h>

#include "shm/api/handle.h"
#include "tests/kit/c/shm_support.h"

#define MEMBERS                                                                                    \
    CLUSTER_OF_TWO                                                                                 \
    "witness quorum = tcp://127.0.0.1:7003\n"
static const char clustered[] =
    NODE_SMALL MEMBERS "[host \"edge\"]\ncluster_max_outbound_connections = 24\n";
static const char changed[] =
    NODE_SMALL MEMBERS "[host \"edge\"]\ncluster_max_outbound_connections = 6\n";

static bool serve(struct place *place, int argument) {
    struct control *control = NULL;
    uint32_t index;
    CHECK(bridge_ask_quietly(place, &control, NULL) == SLOTSHARE_OK);
    CHECK(control_counter_find_or_create(control, "host:edge", &index) == SLOTSHARE_OK);
    CHECK(control_share_set(control, index, argument, 40 + (uint64_t)argument) >= 0);
    board_add(place, 0, 1);
    board_await(place, 1, 1);
    return true;
}

PLACE_TEST(a_second_bridge_is_refused, clustered) {
    struct control *control;
    const pid_t pid = child_start(place, serve, 9);
    board_await(place, 0, 1);
    assert_int_equal(bridge_ask_quietly(place, &control, NULL), SLOTSHARE_EBUSY);
    assert_null(control);
    assert_says(place, "another slotshare-bridge serves this segment");
    assert_int_equal(child_kill(place, pid, SIGKILL), -SIGKILL);
    control = bridge_open(place);
    struct control *second;
    assert_int_equal(bridge_ask_quietly(place, &second, NULL),
                     SLOTSHARE_EBUSY); /* nor in this process */
    bridge_close(control);
    bridge_close(bridge_open(place));
    control_close(NULL);
}

PLACE_TEST(a_successor_finds_what_was_set, clustered) {
    for (int round = 1; round <= 3; round++) {
        const pid_t pid = child_start(place, serve, 10 + round);
        board_await(place, 0, round);
        assert_int_equal(child_kill(place, pid, SIGKILL), -SIGKILL);
        struct control *control = bridge_open(place);
        uint32_t index;
        struct control_counter counter;
        struct core_persistent memory;
        assert_int_equal(control_counter_lookup(control, "host:edge", &index), SLOTSHARE_OK);
        assert_int_equal(control_counter_read(control, index, &counter), SLOTSHARE_OK);
        assert_true(counter.record);
        assert_int_equal(counter.share, 10 + round);
        assert_int_equal(counter.grant, 50 + round);
        assert_int_equal(counter.base_share, 12);
        assert_int_equal(counter.reserve, 3); /* 25% of 24 in two parts: a witness holds none */
        control_load_protocol_state(control, &memory);
        assert_int_equal(memory.generation, 2 * round);
        assert_int_equal(control_counter_lookup(control, "host:other", &index), SLOTSHARE_EINVAL);
        bridge_close(control);
    }
}

PLACE_TEST(memory_round_trip, clustered) {
    struct control *control = bridge_open(place);
    const uint64_t incarnation = control_incarnation(control);
    const uint64_t created = control_creation_time(control);
    struct core_persistent memory;
    control_load_protocol_state(control, &memory);
    struct core_persistent fresh = {.generation = 1};
    assert_memory_equal(&memory, &fresh, sizeof memory);
    assert_true(created <= control_now());
    uint64_t *word = (uint64_t *)(void *)&memory;
    for (uint64_t round = 1; round <= 5; round++) {
        struct core_persistent again;
        for (size_t i = 1; i < sizeof memory / sizeof *word; i++) {
            word[i] = round << 56 | i;
        }
        control_store_protocol_state(control, &memory);
        control_load_protocol_state(control, &again);
        assert_memory_equal(&again, &memory, sizeof memory);
        bridge_close(control);
        control = bridge_open(place);
        control_load_protocol_state(control, &again);
        memory.generation++;
        assert_memory_equal(&again, &memory, sizeof memory);
        assert_true(control_incarnation(control) == incarnation);
        assert_true(control_creation_time(control) == created);
    }
}

/* A bridge has closed the segment to replace it, and died before it could. */
PLACE_TEST(a_closed_segment_is_replaced, clustered) {
    struct control *control = bridge_open(place);
    const uint64_t before = control_incarnation(control);
    bridge_close(control);
    slotshare *handle = place_join(place);
    segment_mark_closed(&handle->segment);
    place_close(handle);
    control = bridge_open(place);
    assert_true(control_incarnation(control) != before);
}

PLACE_TEST(another_configuration, clustered) {
    struct control *control = bridge_open(place);
    const uint64_t before = control_incarnation(control);
    bridge_close(control);
    slotshare *handle = place_join(place);
    place_config(place, changed);
    assert_int_equal(bridge_ask_quietly(place, &control, NULL), SLOTSHARE_EBUSY);
    assert_says(place, "another configuration");
    assert_says(place, "shmstat lists them");
    assert_true(segment_of(handle).incarnation == before); /* it is unchanged */
    place_config(place, clustered);
    bridge_close(bridge_open(place));
    place_close(handle);
    slotshare *watch = place_watch(place); /* observers do not prevent it */
    place_config(place, changed);
    control = bridge_open(place);
    assert_true(control_incarnation(control) != before);
    struct slotshare_segment_stat stat;
    assert_int_equal(slotshare_stat_segment(watch, &stat), SLOTSHARE_EGONE);
    assert_true(stat.incarnation == before);
    place_close(watch);
    struct control_counter counter;
    const uint32_t index = find_counter(control, "host:edge");
    assert_int_equal(control_counter_read(control, index, &counter), SLOTSHARE_OK);
    assert_int_equal(counter.limit, 6);
    assert_false(counter.record);
}

static bool wait_for_ever(struct place *place, int argument) {
    (void)argument;
    slotshare *handle = NULL;
    slotshare_slot slot, none;
    const struct slotshare_connection edge = to_host("edge");
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    for (int i = 0; i < 3; i++) { /* the reserve */
        CHECK(slotshare_acquire(handle, &edge, &slot) == SLOTSHARE_OK);
    }
    CHECK(slotshare_acquire_wait(handle, &edge, &none, -1) == SLOTSHARE_EGONE);
    CHECK(slotshare_release(handle, slot) == SLOTSHARE_OK); /* of the last one that was taken */
    place_close(handle);
    return true;
}

PLACE_TEST(a_removed_segment_admits_nothing, clustered) {
    struct control *control = bridge_open(place);
    slotshare_counters counter;
    slotshare_slot slot;
    struct slotshare_explanation explanation;
    const struct slotshare_connection edge = to_host("edge");
    slotshare *handle = place_join(place);
    assert_int_equal(slotshare_counters_find(handle, &edge, &counter), SLOTSHARE_OK);
    session_was(control);
    const pid_t pid = child_start(place, wait_for_ever, 0);
    while (stat_of(handle, "host:edge").waiting != 1) {
        nap();
    }
    assert_true(control_segment_still_exists(control));
    assert_int_equal(unlink(place->segment), 0);
    assert_false(control_segment_still_exists(control));
    assert_int_equal(child_end(place, pid), 0);
    assert_int_equal(slotshare_acquire(handle, &edge, &slot), SLOTSHARE_EGONE);
    assert_int_equal(slotshare_counters_acquire(handle, &counter, &slot, 0), SLOTSHARE_EGONE);
    assert_int_equal(slotshare_counters_find(handle, &edge, &counter), SLOTSHARE_EGONE);
    assert_int_equal(slotshare_explain(handle, &edge, &explanation), SLOTSHARE_EGONE);
}

static bool hold_two(struct place *place, int argument) {
    slotshare *handle = NULL;
    slotshare_slot slot;
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    for (int i = 0; i < argument; i++) {
        CHECK(take_host(handle, "edge", &slot) == SLOTSHARE_OK);
    }
    return true;
}

PLACE_TEST(the_bridge_reaps, clustered) {
    struct control *control = bridge_open(place);
    slotshare *watch = place_watch(place);
    uint32_t given = 0;
    session_was(control);
    assert_int_equal(child_end(place, child_start(place, hold_two, 2)), 0);
    assert_int_equal(stat_of(watch, "host:edge").in_use, 2);
    while (given == 0) {
        given = control_reap_dead_owners(control);
        nap();
    }
    assert_int_equal(given, 2);
    assert_int_equal(stat_of(watch, "host:edge").in_use, 0);
    assert_int_equal(segment_of(watch).reaps, 1);
}

static void count(const struct back_off_report *report, void *arg) {
    assert_string_equal(report->counter, "host:edge");
    ++*(int *)arg;
}

/* The coordinator has those that an earlier bridge has sent. */
PLACE_TEST(a_successor_sends_new_reports, clustered) {
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    const char *reply = "421 4.7.0 too many concurrent connections";
    slotshare_slot slot;
    int sent = 0;
    session_was(control);
    assert_int_equal(take_host(handle, "edge", &slot), SLOTSHARE_OK);
    for (int round = 1; round <= 2; round++) {
        assert_int_equal(slotshare_report(handle, slot, reply), SLOTSHARE_REPLY_TOO_MANY);
        control_each_new_smtp_reply(control, count, &sent);
        assert_int_equal(sent, round);
        bridge_close(control);
        control = bridge_open(place);
        control_each_new_smtp_reply(control, count, &sent);
        assert_int_equal(sent, round);
    }
}
