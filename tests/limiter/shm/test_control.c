/* SPDX-License-Identifier: MIT */
/* The bridge's part of the segment: the initial allocation, the session, shares, and its memory. */

#include "tests/kit/c/shm_support.h"

#include <pthread.h>

#include "shm/control/private.h"

#define MEMBERS                                                                                    \
    CLUSTER_OF_TWO                                                                                 \
    "member mta3 = tcp://127.0.0.1:7003\n"
#define LIMITS "[host \"edge\"]\ncluster_max_outbound_connections = 24\n"
static const char clustered[] = NODE_SMALL MEMBERS LIMITS;

static uint32_t edge_of(struct control *control) {
    uint32_t index = UINT32_MAX;
    assert_int_equal(control_counter_find_or_create(control, "host:edge", &index), SLOTSHARE_OK);
    return index;
}

static struct control_counter read_edge(struct control *control) {
    struct control_counter counter;
    assert_int_equal(control_counter_read(control, edge_of(control), &counter), SLOTSHARE_OK);
    assert_string_equal(counter.name, "host:edge");
    return counter;
}

/* Take slots until one is refused. @return their number. */
static int take_all(slotshare *handle, slotshare_slot *slot) {
    int taken = 0;
    int result = SLOTSHARE_OK;
    while (taken < 30 && (result = take_host(handle, "edge", &slot[taken])) == 0) {
        taken++;
    }
    assert_int_equal(result, SLOTSHARE_FULL);
    return taken;
}

PLACE_TEST(the_opening_allocation_adds_up, clustered) {
    int32_t sum[20] = {0};
    for (int node = 1; node <= 3; node++) {
        char text[1024];
        char name[16];
        (void)snprintf(name, sizeof name, "n%d", node);
        (void)snprintf(text, sizeof text,
                       "[node]\nname = mta%d\ncounters = 64\nowners = 8\nslots = 64\n" MEMBERS
                       "[global]\ncluster_max_outbound_connections = 14\n",
                       node);
        place_config(place, text);
        struct control *control = NULL;
        assert_int_equal(bridge_ask_quietly(place, &control, name), SLOTSHARE_OK);
        for (int i = 0; i < 20; i++) {
            char domain[32];
            uint32_t index;
            struct control_counter counter;
            (void)snprintf(domain, sizeof domain, "domain:d%d.example", i);
            assert_int_equal(control_counter_find_or_create(control, domain, &index), SLOTSHARE_OK);
            assert_int_equal(control_counter_read(control, index, &counter), SLOTSHARE_OK);
            assert_int_equal(counter.limit, 14);
            assert_int_equal(counter.reserve, 1); /* 25% of 14, in three parts */
            assert_int_equal(counter.share, counter.base_share);
            assert_false(counter.record);
            sum[i] += counter.base_share;
        }
        uint32_t none;
        const char *never[] = {"host:edge", "binding:b", "domain:", "", "domain:a b", "edge"};
        for (size_t i = 0; i < sizeof never / sizeof never[0]; i++) {
            const int result = control_counter_find_or_create(control, never[i], &none);
            /* a host outside the limits cannot have a counter of its own */
            assert_int_equal(result, SLOTSHARE_ENAME);
        }
        bridge_close(control);
    }
    for (int i = 0; i < 20; i++) {
        assert_int_equal(sum[i], 14);
    }
}

PLACE_TEST(without_a_session_the_reserve, clustered) {
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    const struct slotshare_connection edge = to_host("edge");
    struct slotshare_explanation explanation;
    slotshare_slot slot[64];
    session_was(control);
    assert_int_equal(take_all(handle, slot), 2);
    assert_int_equal(slotshare_explain(handle, &edge, &explanation), SLOTSHARE_OK);
    assert_int_equal(explanation.counter[0].limit, 24);
    assert_int_equal(explanation.counter[0].share, 2);
    assert_int_equal(explanation.counter[0].reserve, 2);
    assert_true(explanation.clustered);
    assert_false(explanation.session || explanation.would_admit);
    assert_non_null(strstr(explanation.reason, "no session"));
    session_until(control, control_now() + 600000);
    assert_int_equal(take_all(handle, slot + 2), 6);
    assert_int_equal(slotshare_explain(handle, &edge, &explanation), SLOTSHARE_OK);
    assert_int_equal(explanation.counter[0].share, 8);
    assert_true(explanation.session);
    assert_non_null(strstr(explanation.reason, "share of 8 is in use"));
    /* the session is over: slots in use stay, and new ones wait until the reserve has room */
    session_was(control);
    for (int i = 7; i >= 2; i--) {
        slotshare_slot none;
        assert_int_equal(slotshare_acquire(handle, &edge, &none), SLOTSHARE_FULL);
        assert_int_equal(slotshare_release(handle, slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(take_all(handle, slot + 2), 0);
    assert_int_equal(slotshare_release(handle, slot[1]), SLOTSHARE_OK);
    assert_int_equal(take_all(handle, slot + 1), 1);
    session_until(control, control_now() + 600000);
    assert_int_equal(take_all(handle, slot + 2), 6);
}

/* This host cannot use what the cluster may have lent until these loans have certainly ended. */
PLACE_TEST(a_lent_reserve_comes_back, clustered) {
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    const struct slotshare_connection edge = to_host("edge");
    struct slotshare_explanation explanation;
    slotshare_slot slot[64];
    assert_int_equal(take_all(handle, slot), 0); /* just started: all can be lent */
    assert_int_equal(control_share_set(control, edge_of(control), 1, 1), 0);
    session_was(control);
    assert_int_equal(take_all(handle, slot), 1);
    assert_int_equal(slotshare_explain(handle, &edge, &explanation), SLOTSHARE_OK);
    assert_non_null(
        strstr(explanation.reason, "others may still have 1 slots of its reserve of 2"));
    control_set_reserve_recovery_ms(control, 600000);
    assert_int_equal(take_all(handle, slot + 1), 0);
    control_set_reserve_recovery_ms(control, 500);
    assert_int_equal(take_all(handle, slot + 1), 1);
    /* In a new session, its shares apply. */
    assert_int_equal(slotshare_release(handle, slot[1]), SLOTSHARE_OK);
    session_until(control, control_now() + 600000);
    assert_int_equal(take_all(handle, slot + 1), 0);
}

PLACE_TEST(shares_go_up_and_down, clustered) {
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    slotshare_slot slot[64];
    const uint32_t index = edge_of(control);
    session_until(control, control_now() + 600000);
    assert_int_equal(control_share_set(control, index, 20, 5), 0);
    assert_int_equal(take_all(handle, slot), 20);
    assert_int_equal(control_share_set(control, index, 3, 6), 20);
    struct control_counter counter = read_edge(control);
    assert_int_equal(counter.share, 3);
    assert_int_equal(counter.base_share, 8);
    assert_int_equal(counter.in_use, 20);
    assert_int_equal(counter.grant, 6);
    assert_true(counter.record);
    for (int i = 19; i >= 3; i--) {
        slotshare_slot none;
        assert_int_equal(take_host(handle, "edge", &none), SLOTSHARE_FULL);
        assert_int_equal(slotshare_release(handle, slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(take_all(handle, slot + 3), 0);
    assert_true(control_share_set(control, index, -1, 7) < 0);
    assert_true(control_share_set(control, index, CONF_LIMIT_MAX + 1, 7) < 0);
    assert_true(control_share_set(control, 64000000, 1, 7) < 0);
    assert_int_equal(read_edge(control).grant, 6);
    assert_int_equal(control_share_set(control, index, 0, 7), 3); /* the reserve is lent */
    for (int i = 2; i >= 0; i--) {
        assert_int_equal(slotshare_release(handle, slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(take_all(handle, slot), 0);
}

static bool wait_for_edge(struct place *place, int argument) {
    (void)argument;
    slotshare *handle = NULL;
    slotshare_slot slot;
    const struct slotshare_connection edge = to_host("edge");
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    CHECK(slotshare_acquire_wait(handle, &edge, &slot, -1) == SLOTSHARE_OK);
    place_close(handle);
    return true;
}

/* A waiter wakes up when its share grows, and when the session returns. */
PLACE_TEST(waiters_are_woken_by_the_bridge, clustered) {
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    slotshare_slot slot[64];
    const uint32_t index = edge_of(control);
    session_was(control);
    assert_int_equal(take_all(handle, slot), 2);
    for (int round = 0; round < 2; round++) {
        const pid_t pid = child_start(place, wait_for_edge, 0);
        while (stat_of(handle, "host:edge").waiting != 1) {
            nap();
        }
        assert_true(read_edge(control).wants >= read_edge(control).in_use + 1);
        if (round == 0) {
            session_until(control, control_now() + 600000);
        } else {
            assert_int_equal(control_share_set(control, index, 3, 2), 2);
        }
        assert_int_equal(child_end(place, pid), 0);
        assert_int_equal(control_share_set(control, index, 2, 1), 2);
    }
}

/* ---- requests for slots ---------------------------------------------------------------------- */

static int note_wanted(const struct control_counter *counter, void *arg) {
    struct control_counter *last = arg;
    const uint32_t times = last->index + 1;
    *last = *counter;
    last->index = times;
    return 0;
}

PLACE_TEST(a_refused_take_rings_and_is_wanted_once, clustered) {
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    slotshare_slot slot[64];
    struct control_counter seen = {0};
    assert_false(control_doorbell_wait(control, 0));
    control_each_refused_counter(control, note_wanted, &seen);
    assert_int_equal(seen.index, 0);
    session_was(control);
    assert_int_equal(take_all(handle, slot), 2);
    assert_true(control_doorbell_wait(control, -1));
    assert_false(control_doorbell_wait(control, 0));
    control_each_refused_counter(control, note_wanted, &seen);
    assert_int_equal(seen.index, 1);
    assert_int_equal(seen.in_use, 2);
    assert_int_equal(seen.wants, 3);
    control_each_refused_counter(control, note_wanted, &seen);
    assert_int_equal(seen.index, 1); /* once */
    assert_int_equal(take_all(handle, slot + 2), 0);
    control_each_refused_counter(control, note_wanted, &seen);
    assert_int_equal(seen.index, 2);
    control_doorbell_ring(control);
    assert_true(control_doorbell_wait(control, 0));
}

/* Return how many more slots are wanted, as if this time had passed since the last reading. */
static int32_t wanted_after(struct control *control, uint64_t ms) {
    control->sample[edge_of(control)].last_refusal -= ms;
    const struct control_counter counter = read_edge(control);
    return counter.wants - counter.in_use;
}

PLACE_TEST(a_caller_that_polls_wants_a_slot_in_between, clustered) {
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    slotshare_slot slot[64];
    session_until(control, control_now() + 600000);
    assert_int_equal(take_all(handle, slot), 8);
    assert_int_equal(wanted_after(control, 60000), 1);
    assert_int_equal(wanted_after(control, 2000), 0); /* one refusal is soon forgotten */
    assert_int_equal(take_all(handle, slot + 8), 0);
    assert_int_equal(wanted_after(control, 3000), 1); /* the next one, after 5 s */
    assert_int_equal(wanted_after(control, 2000), 1);
    assert_int_equal(wanted_after(control, 60000), 0); /* it has not come back */
    assert_int_equal(take_all(handle, slot + 8), 0);
    assert_int_equal(wanted_after(control, 0), 1);
    assert_int_equal(take_all(handle, slot + 8), 0);
    assert_int_equal(wanted_after(control, 5000), 1);
    assert_int_equal(control_share_set(control, edge_of(control), 12, 1), 8);
    assert_int_equal(take_host(handle, "edge", &slot[8]), SLOTSHARE_OK);
    assert_int_equal(wanted_after(control, 2000), 0); /* it has its slot */
}

/* Let a queue wait for this time, by the bridge's readings, and then give up its request. */
static void wait_in_vain(struct control *control, slotshare *handle, uint64_t ms) {
    const struct slotshare_connection edge = to_host("edge");
    struct sample *sample = &control->sample[edge_of(control)];
    slotshare_queue *queue;
    slotshare_slot slot;
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add(queue, &edge, NULL, -1), SLOTSHARE_OK);
    while (!sample->was_waiting) {
        nap();
        (void)read_edge(control);
    }
    assert_int_equal(take_host(handle, "edge", &slot), SLOTSHARE_FULL);
    assert_true(wanted_after(control, 0) > 0);
    slotshare_queue_close(queue);
    sample->refusals = stat_of(handle, "host:edge").refusals; /* as if read during the wait */
    sample->waited_from = sample->last_refusal - ms;
    control->counted = 0;
}

/* As wanted_after(), for the time since the end of a wait. */
static int32_t wanted_after_wait(struct control *control, uint64_t ms) {
    control->sample[edge_of(control)].waited_from -= ms;
    control->sample[edge_of(control)].waited_until -= ms;
    return wanted_after(control, ms);
}

PLACE_TEST(the_demand_of_a_long_wait_ends_with_it, clustered) {
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    slotshare_slot slot[64];
    const struct sample *sample = &control->sample[edge_of(control)];
    session_until(control, control_now() + 600000);
    assert_int_equal(take_all(handle, slot), 8);
    wait_in_vain(control, handle, 500); /* its caller may poll */
    assert_true(wanted_after_wait(control, 150) > 0 || control_now() - sample->last_refusal > 1000);
    wait_in_vain(control, handle, 5000);
    assert_int_equal(wanted_after_wait(control, 150), 0);
    assert_int_equal(take_all(handle, slot + 8), 0); /* a later refusal counts as usual */
    assert_int_equal(wanted_after(control, 0), 1);
    assert_true(wanted_after_wait(control, 150) > 0 || control_now() - sample->last_refusal > 1000);
}

/* A slot above the share can be one that another node waits for. */
PLACE_TEST(what_is_given_back_above_the_share_rings, clustered) {
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    slotshare_slot slot[64];
    const uint32_t index = edge_of(control);
    struct control_counter seen = {0};
    session_until(control, control_now() + 600000);
    assert_int_equal(control_share_set(control, index, 4, 1), 0);
    assert_int_equal(take_all(handle, slot), 4);
    control_each_refused_counter(control, note_wanted, &seen); /* from the refused take */
    (void)control_doorbell_wait(control, 0);
    assert_int_equal(control_share_set(control, index, 2, 2), 4);
    for (int32_t left = 3; left >= 2; left--) {
        assert_int_equal(slotshare_release(handle, slot[left]), SLOTSHARE_OK);
        assert_true(control_doorbell_wait(control, 0));
        control_each_refused_counter(control, note_wanted, &seen);
        assert_int_equal(seen.in_use, left);
    }
    /* Within the share, other nodes do not need to know. */
    assert_int_equal(slotshare_release(handle, slot[1]), SLOTSHARE_OK);
    assert_false(control_doorbell_wait(control, 0));
}

static int count_visit(const struct control_counter *counter, void *arg) {
    (void)counter;
    ++*(int *)arg;
    return 0;
}

PLACE_TEST(walks, clustered) {
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    slotshare_slot slot[64];
    int used = 0;
    int over = 0;
    int records = 0;
    session_until(control, control_now() + 600000);
    assert_int_equal(take_all(handle, slot), 8);
    assert_int_equal(take_domain(handle, "unlimited.example", &slot[8]), SLOTSHARE_OK);
    control_each_busy_counter(control, count_visit, &used);
    assert_int_equal(used, 2);
    control_each_counter_over_reserve(control, count_visit, &over);
    assert_int_equal(over, 1);
    control_each_granted_counter(control, count_visit, &records);
    assert_int_equal(records, 0);
    assert_int_equal(control_share_set(control, edge_of(control), 8, 1), 8);
    control_each_granted_counter(control, count_visit, &records);
    assert_int_equal(records, 1);
    control_forget_grant(control, edge_of(control));
    control_each_granted_counter(control, count_visit, &records);
    assert_int_equal(records, 1);
}

/* What a join says is in use must stay the most: others get the rest. */
PLACE_TEST(a_visit_after_the_session_finds_all_takes, clustered) {
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    slotshare_slot slot[64];
    for (int round = 0; round < 50; round++) {
        int over = 0;
        session_until(control, control_now() + 600000);
        assert_int_equal(take_all(handle, slot), 8);
        assert_int_equal(slotshare_release(handle, slot[7]), SLOTSHARE_OK);
        session_until(control, control_now());
        control_each_counter_over_reserve(control, count_visit, &over);
        assert_int_equal(over, 1);
        assert_int_equal(take_all(handle, slot + 7), 0);
        for (int i = 0; i < 7; i++) {
            assert_int_equal(slotshare_release(handle, slot[i]), SLOTSHARE_OK);
        }
    }
}

/* More threads than CPUs, so that each can be interrupted anywhere. */
static void *watch_the_clock(void *jumps) {
    uint64_t last = control_now();
    const uint64_t end = last + 1000;
    while (last < end) {
        uint64_t now = control_now();
        if (now + 2 < last) { /* both ends are rounded */
            atomic_fetch_add((_Atomic int *)jumps, 1);
        }
        last = now;
    }
    return NULL;
}

TEST(the_clock_never_goes_back) {
    enum { THREADS = 16 };
    pthread_t thread[THREADS];
    _Atomic int jumps = 0;
    for (int i = 0; i < THREADS; i++) {
        assert_int_equal(pthread_create(&thread[i], NULL, watch_the_clock, &jumps), 0);
    }
    for (int i = 0; i < THREADS; i++) {
        assert_int_equal(pthread_join(thread[i], NULL), 0);
    }
    assert_int_equal(jumps, 0);
}

static void use_domains(slotshare *handle, int from, int to) {
    for (int i = from; i < to; i++) {
        char domain[32];
        slotshare_slot slot;
        (void)snprintf(domain, sizeof domain, "d%d", i);
        assert_int_equal(take_domain(handle, domain, &slot), SLOTSHARE_OK);
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
    }
}

static int count_counter(const struct slotshare_counter_stat *stat, void *count) {
    (void)stat;
    ++*(int *)count;
    return 0;
}

/* A domain is used all the time. */
static int counters_after_a_minute(struct control *control, slotshare *handle) {
    int count = 0;
    for (int i = 0; i < 120; i++) {
        use_domains(handle, 0, 1);
        control_evict_idle_counters(control);
    }
    assert_int_equal(slotshare_stat_counters(handle, count_counter, &count), SLOTSHARE_OK);
    return count;
}

PLACE_TEST(the_bridge_evicts_many_idle_counters_unless_they_were_full,
           "[node]\nname = mta1\n" CLUSTER_OF_TWO "[global]\ncount_per = domain\nconnections = 20\n"
           "[domain \"closed\"]\nconnections = 0\n") {
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    slotshare_slot slot;
    session_until(control, control_now() + 600000);
    assert_int_equal(take_domain(handle, "closed", &slot), SLOTSHARE_FULL);
    assert_int_equal(take_domain(handle, "open", &slot), SLOTSHARE_OK);

    use_domains(handle, 0, 1000);
    assert_int_equal(counters_after_a_minute(control, handle), 1002);
    use_domains(handle, 1000, 3000);
    assert_int_equal(counters_after_a_minute(control, handle), 3);
}

PLACE_TEST(the_bridge_keeps_the_idle_counters_of_sections_without_count_per,
           "[node]\nname = mta1\n[global]\nconnections = 20\n"
           "[limit \"one\"]\ndomains = partner\nconnections = 5\n"
           "[limit \"many\"]\ndomains = partner\ncount_per = domain\nconnections = 5\n"
           "[domain \"partner\"]\nconnections = 5\n"
           "[host \"*.one\"]\nconnections = 5\n"
           "[host \"*.many\"]\ncount_per = host\nconnections = 5\n") {
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    slotshare_slot slot[3];
    assert_int_equal(take_domain(handle, "partner", &slot[0]), SLOTSHARE_OK);
    assert_int_equal(take_host(handle, "mx.one", &slot[1]), SLOTSHARE_OK);
    assert_int_equal(take_host(handle, "mx.many", &slot[2]), SLOTSHARE_OK);
    for (int i = 0; i < 3; i++) {
        assert_int_equal(slotshare_release(handle, slot[i]), SLOTSHARE_OK);
    }

    use_domains(handle, 0, 3000);
    assert_int_equal(counters_after_a_minute(control, handle), 4);
    assert_int_equal(stat_of(handle, "limit:one").takes, 1);
    assert_int_equal(stat_of(handle, "domain:partner").takes, 1);
    assert_int_equal(stat_of(handle, "host:*.one").takes, 1);
}
