/* SPDX-License-Identifier: MIT */
/* Callers that wait for several limits: one that cannot connect delays nobody, and none starves.
 * The tests put the library's clock forward. */
#include <pthread.h>
#include <time.h>

#include "shm/api/handle.h"
#include "shm/wait/priority.h"
#include "tests/kit/c/shm_support.h"
#include "tests/limiter/shm/run_with_mutants.h"

static _Atomic uint64_t clock_offset; /* ms */

/* NOLINTBEGIN(bugprone-reserved-identifier): names of the linker's --wrap */
uint64_t __real_clock_boot(void);
uint64_t __wrap_clock_boot(void);
uint64_t __wrap_clock_boot(void) {
    return __real_clock_boot() + clock_offset;
}
/* NOLINTEND(bugprone-reserved-identifier) */

/* The longest window here is an hour. A new segment admits nothing for one window. */
enum { OVER_A_WINDOW_MS = 4000000 };

#define MAX "cluster_max_outbound_connections = "
#define STARTS "cluster_outbound_throttle_connections = "
#define RECIPIENTS "cluster_outbound_throttle_recipients = "
#define ALL NODE_SMALL "[defaults]\nfirst = tx\n[limit \"all\"]\n"
#define EACH "count_per = binding\n"
#define TX "[limit \"tx\"]\nbindings = tx\n"

/* Name the mutants that a test catches. With any other one, it is skipped. */
#define CATCHES(...) skip_unless((const enum mutant[]){__VA_ARGS__, MUTANT_NONE})

static void skip_unless(const enum mutant *caught) {
    while (*caught != mutant_on && *caught != MUTANT_NONE) {
        caught++;
    }
    if (*caught != mutant_on) {
        skip();
    }
}

static const struct slotshare_connection tx = {.binding = "tx", .host = "mx"};
static const struct slotshare_connection bulk = {.binding = "bulk", .host = "mx"};
static const struct slotshare_connection elsewhere = {.binding = "tx", .host = "other"};

static struct counter *counter_of(slotshare *handle, const char *name) {
    return &handle->segment.counters[stat_of(handle, name).index];
}

static slotshare *open_aged(struct place *place) {
    slotshare *handle = place_open(place);
    clock_offset += OVER_A_WINDOW_MS;
    return handle;
}

static slotshare_slot hold(slotshare *handle, const struct slotshare_connection *connection) {
    slotshare_slot slot;
    assert_int_equal(slotshare_acquire_wait(handle, connection, &slot, -1), SLOTSHARE_OK);
    return slot;
}

static void release(slotshare *handle, slotshare_slot slot) {
    assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
}

static int send_now(slotshare *handle, const struct slotshare_connection *connection,
                    unsigned recipients) {
    slotshare_slot slot;
    const int result = slotshare_acquire_for(handle, connection, recipients, &slot, 0, -1);
    if (result == SLOTSHARE_OK) {
        release(handle, slot);
    }
    return result;
}

static slotshare_queue *wait_in_queue(slotshare *handle, const struct slotshare_connection *to,
                                      unsigned recipients) {
    slotshare_queue *queue;
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add_for(queue, to, recipients, NULL, -1), SLOTSHARE_OK);
    return queue;
}

/* Return when a queue has been refused by this counter twice more, so that one try is complete. */
static void await_tries(slotshare *handle, const char *counter) {
    const uint64_t before = stat_of(handle, counter).refusals;
    for (int i = 0; stat_of(handle, counter).refusals < before + 2; i++) {
        assert_true(mutant_on == MUTANT_NONE || i < 500);
        nap();
    }
}

static void await_slot(slotshare *handle, slotshare_queue *queue) {
    struct slotshare_ready ready;
    while (slotshare_queue_next(queue, &ready) != SLOTSHARE_OK) {
        nap();
    }
    assert_int_equal(ready.result, SLOTSHARE_OK);
    release(handle, ready.slot);
}

/* The one slot of "all" is free for other mail each time, although tx waits and tries. */
static void assert_bulk_flows(slotshare *handle, const char *obstacle) {
    slotshare_slot slot = hold(handle, &bulk);
    slotshare_queue *queue = wait_in_queue(handle, &tx, 1);
    for (int i = 0; i < 3; i++) {
        await_tries(handle, obstacle);
        assert_int_equal(send_now(handle, &tx, 1), SLOTSHARE_FULL);
        release(handle, slot);
        assert_int_equal(slotshare_acquire(handle, &bulk, &slot), SLOTSHARE_OK);
    }
    slotshare_queue_close(queue);
}

PLACE_TEST(an_exhausted_rate_limit_delays_nobody_else, ALL MAX "1\n" TX STARTS "1/3600\n") {
    CATCHES(MUTANT_ANY_OBSTACLE);
    slotshare *handle = open_aged(place);
    assert_int_equal(send_now(handle, &tx, 1), SLOTSHARE_OK);
    assert_bulk_flows(handle, "limit:tx,starts");
}

PLACE_TEST(a_closed_limit_delays_nobody_else, ALL MAX "1\n" TX MAX "0\n") {
    skip_with_mutant();
    assert_bulk_flows(open_aged(place), "limit:tx");
}

/* Counters are in the order of the limits in the file, so the closed one comes last here. */
static void close_tx(slotshare *handle) {
    const struct slotshare_section one = {.limit = "tx", .binding = "tx"};
    assert_int_equal(slotshare_override_set(handle, &one, 0, 86400, NULL, 0), SLOTSHARE_OK);
}

PLACE_TEST(a_closed_counter_delays_nobody_else, ALL MAX "1\n" TX EACH MAX "9\n") {
    CATCHES(MUTANT_CLOSED_LAST);
    slotshare *handle = open_aged(place);
    close_tx(handle);
    assert_bulk_flows(handle, "limit:tx,binding:tx");
}

/* It has priority at "all" only, and both limits are full. */
PLACE_TEST(a_caller_that_only_tries_has_no_priority_while_another_limit_is_full,
           NODE_SMALL "[limit \"all\"]\nfirst = tx\nhosts = mx\n" MAX "1\n" TX MAX "2\n") {
    CATCHES(MUTANT_STUCK_FIRST);
    slotshare *handle = open_aged(place);
    const slotshare_slot slot = hold(handle, &bulk);
    (void)hold(handle, &elsewhere);
    (void)hold(handle, &elsewhere);
    assert_int_equal(send_now(handle, &tx, 1), SLOTSHARE_FULL);
    release(handle, slot);
    assert_int_equal(send_now(handle, &bulk, 1), SLOTSHARE_OK);
}

PLACE_TEST(a_full_limit_delays_nobody_else, ALL MAX "2\n" TX MAX "1\n") {
    skip_with_mutant();
    slotshare *handle = open_aged(place);
    (void)hold(handle, &tx);
    assert_bulk_flows(handle, "limit:tx");
}

/* It waits for "all" with priority, until its own rate limit is used up by another caller. */
PLACE_TEST(priority_ends_when_another_limit_refuses,
           ALL MAX "1\nhosts = mx\n" TX STARTS "1/3600\n") {
    CATCHES(MUTANT_FIRST_STAYS);
    slotshare *handle = open_aged(place);
    const slotshare_slot slot = hold(handle, &bulk);
    slotshare_queue *queue = wait_in_queue(handle, &tx, 1);
    await_tries(handle, "limit:all");
    (void)hold(handle, &elsewhere);
    release(handle, slot);
    await_tries(handle, "limit:tx,starts");
    assert_int_equal(stat_of(handle, "limit:all").in_use, 0);
    assert_int_equal(send_now(handle, &bulk, 1), SLOTSHARE_OK);
    slotshare_queue_close(queue);
}

PLACE_TEST(a_message_that_is_too_large_for_now_has_no_priority, ALL RECIPIENTS "20/3600\n") {
    CATCHES(MUTANT_LARGE_FIRST, MUTANT_CLAIMS_AT_ONCE);
    slotshare *handle = open_aged(place);
    assert_int_equal(send_now(handle, &bulk, 10), SLOTSHARE_OK);
    slotshare_queue *queue = wait_in_queue(handle, &tx, 15);
    await_tries(handle, "limit:all,recipients");
    for (int i = 0; i < 10; i++) {
        assert_int_equal(send_now(handle, &bulk, 1), SLOTSHARE_OK);
    }
    slotshare_queue_close(queue);
}

/* A thread that tries to send a message with 15 recipients once in each step. */
struct large {
    slotshare *handle;
    pthread_barrier_t step;
    _Atomic bool sent, stop;
};

static void *try_large(void *arg) {
    struct large *large = arg;
    for (;;) {
        (void)pthread_barrier_wait(&large->step);
        if (large->stop) {
            return NULL;
        }
        large->sent = send_now(large->handle, &tx, 15) == SLOTSHARE_OK;
        (void)pthread_barrier_wait(&large->step);
    }
}

/* What happened beside a large message. */
struct outcome {
    bool sent;
    int passed;  /* small messages to mx */
    int claimed; /* steps after which the counter limit:all,recipients was claimed */
};

/* In steps of half a second, small messages take all room of rate limits of 20/10. After one
 * window, the large message joins them. A claim lapses by the real clock, so if the machine stalls,
 * the message claims again. @param also  a second stream of small messages, or NULL */
static struct outcome send_beside_small_ones(slotshare *handle, int steps,
                                             const struct slotshare_connection *also) {
    struct large large = {.handle = handle};
    struct outcome outcome = {.sent = false};
    pthread_t thread;
    assert_int_equal(pthread_barrier_init(&large.step, NULL, 2), 0);
    assert_int_equal(pthread_create(&thread, NULL, try_large, &large), 0);
    for (int i = -20; i < steps && !large.sent; i++) {
        clock_offset += 520;
        for (int more = i < 0 ? 1 : 20; more > 0; more--) {
            outcome.passed += send_now(handle, &bulk, 1) == SLOTSHARE_OK && i >= 0;
            if (also != NULL) {
                (void)send_now(handle, also, 1);
            }
        }
        if (i >= 0) {
            (void)pthread_barrier_wait(&large.step);
            (void)pthread_barrier_wait(&large.step);
            outcome.claimed += rate_claim_capacity(counter_of(handle, "limit:all,recipients")) != 0;
        }
    }
    large.stop = true;
    (void)pthread_barrier_wait(&large.step);
    assert_int_equal(pthread_join(thread, NULL), 0);
    outcome.sent = large.sent;
    return outcome;
}

#define RATE_OF_MX NODE_SMALL "[limit \"all\"]\nhosts = mx\n" RECIPIENTS "20/10\n"

PLACE_TEST(a_large_message_is_not_starved, RATE_OF_MX) {
    CATCHES(MUTANT_NEVER_CLAIMS, MUTANT_CLAIM_STAYS);
    slotshare *handle = open_aged(place);
    const struct outcome outcome = send_beside_small_ones(handle, 400, NULL);
    assert_true(outcome.sent);
    assert_true(outcome.passed >= 10); /* until it was overdue */
    clock_offset += 20000;
    assert_int_equal(send_now(handle, &bulk, 20), SLOTSHARE_OK); /* nothing stays claimed */
}

PLACE_TEST(a_large_message_is_not_starved_between_two_rate_limits,
           RATE_OF_MX TX RECIPIENTS "20/10\n") {
    CATCHES(MUTANT_CLAIMS_ONE);
    assert_true(send_beside_small_ones(open_aged(place), 400, &elsewhere).sent);
}

PLACE_TEST(a_large_message_claims_nothing_while_a_limit_is_closed, RATE_OF_MX TX EACH MAX "9\n") {
    CATCHES(MUTANT_CLOSED_LAST);
    slotshare *handle = open_aged(place);
    close_tx(handle);
    assert_int_equal(send_beside_small_ones(handle, 100, NULL).claimed, 0);
}

PLACE_TEST(a_large_message_claims_nothing_while_no_slot_becomes_free, RATE_OF_MX TX MAX "1\n") {
    CATCHES(MUTANT_STUCK_CLAIMS);
    slotshare *handle = open_aged(place);
    (void)hold(handle, &elsewhere);
    assert_int_equal(send_beside_small_ones(handle, 100, NULL).claimed, 0);
}

/* ---- in a cluster, a waiter wants no slot of "all" that it could not use ---- */

#define TWO NODE_SMALL CLUSTER_OF_TWO "[limit \"all\"]\n" MAX "4\n"

static struct control *open_member(struct place *place, slotshare **handle) {
    struct control *control = bridge_open(place);
    session_until(control, UINT64_MAX);
    *handle = place_join(place);
    clock_offset += OVER_A_WINDOW_MS;
    return control;
}

static void set_share(struct control *control, const char *name, int32_t share) {
    static uint64_t grant;
    assert_true(control_share_set(control, find_counter(control, name), share, ++grant) >= 0);
}

static int32_t wants_of(struct control *control, const char *name) {
    struct control_counter counter;
    assert_int_equal(control_counter_read(control, find_counter(control, name), &counter), 0);
    return counter.wants;
}

PLACE_TEST(a_closed_limit_takes_nothing_from_other_nodes, TWO TX EACH MAX "9\n") {
    CATCHES(MUTANT_WANTS_EARLIER);
    slotshare *handle;
    struct control *control = open_member(place, &handle);
    close_tx(handle);
    set_share(control, "limit:all", 0);
    assert_int_equal(send_now(handle, &tx, 1), SLOTSHARE_FULL);
    assert_int_equal(wants_of(control, "limit:all"), 0);
}

PLACE_TEST(an_exhausted_rate_limit_takes_nothing_from_other_nodes,
           TWO STARTS "10/1\n" TX STARTS "10/60\n") {
    CATCHES(MUTANT_SHARE_LONGEST);
    slotshare *handle;
    struct control *control = open_member(place, &handle);
    set_share(control, "limit:all,starts", 5);
    set_share(control, "limit:tx,starts", 10);
    for (int i = 0; i < 10; i++) {
        assert_int_equal(send_now(handle, &tx, 1), SLOTSHARE_OK);
        clock_offset += 1100;
    }
    set_share(control, "limit:all,starts", 0);
    assert_int_equal(send_now(handle, &tx, 1), SLOTSHARE_FULL);
    assert_int_equal(stat_of(handle, "limit:all,starts").refusals, 0);
    assert_int_equal(wants_of(control, "limit:all"), 0);
}

/* Other nodes have all of "tx". The waiter wants "all" only after it has lost its turn at "tx". */
PLACE_TEST(a_full_limit_takes_nothing_from_other_nodes_until_the_waiter_loses, TWO TX MAX "9\n") {
    CATCHES(MUTANT_WANTS_EARLIER, MUTANT_LOSES_ALWAYS);
    slotshare *handle;
    struct control *control = open_member(place, &handle);
    set_share(control, "limit:tx", 0);
    control_set_cluster_in_use(control, find_counter(control, "limit:tx"), 9);
    slotshare_queue *queue = wait_in_queue(handle, &tx, 1);
    await_tries(handle, "limit:tx");
    assert_int_equal(wants_of(control, "limit:all"), 0);
    set_share(control, "limit:all", 0);
    set_share(control, "limit:tx", 1);
    await_tries(handle, "limit:all");
    set_share(control, "limit:tx", 0);
    set_share(control, "limit:all", 1);
    await_tries(handle, "limit:tx");
    assert_int_not_equal(counter_of(handle, "limit:all")->needed_at, 0);
    slotshare_queue_close(queue);
}

/* ---- turns ---- */

/* With counters of their own, requests of a queue still take turns at the one that they share. */
PLACE_TEST(customers_take_turns_in_a_queue, NODE_SMALL
           "[limit \"all\"]\n" MAX "1\n[limit \"each\"]\ncount_per = binding\n" MAX "5\n") {
    skip_with_mutant();
    slotshare *handle = open_aged(place);
    struct slotshare_ready ready = {.slot = hold(handle, &bulk)};
    slotshare_queue *queue;
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    for (int i = 0; i < 8; i++) {
        const struct slotshare_connection *to = i < 4 ? &bulk : &tx;
        assert_int_equal(slotshare_queue_add(queue, to, (void *)to, -1), SLOTSHARE_OK);
    }
    int bulks = 0;
    for (int i = 0; i < 4; i++) {
        release(handle, ready.slot);
        while (slotshare_queue_next(queue, &ready) != SLOTSHARE_OK) {
            nap();
        }
        bulks += ready.cookie == &bulk;
    }
    assert_int_equal(bulks, 2);
    slotshare_queue_close(queue);
}

/* Other callers use up the rate limit while it waits for the slot, and take the slot meanwhile. */
PLACE_TEST(a_caller_between_a_slot_and_a_rate_limit_is_not_starved,
           NODE_SMALL "[limit \"all\"]\nhosts = mx\n" MAX "1\n" TX STARTS "1/3600\n") {
    CATCHES(MUTANT_RATE_NOT_KEPT);
    slotshare *handle = open_aged(place);
    slotshare_slot slot = hold(handle, &bulk);
    slotshare_queue *queue = wait_in_queue(handle, &tx, 1);
    await_tries(handle, "limit:all");
    for (int i = 0; send_now(handle, &elsewhere, 1) == SLOTSHARE_OK; i++) {
        assert_in_range(i, 0, mutant_on == MUTANT_NONE ? 50 : 3);
        release(handle, slot);
        await_tries(handle, "limit:tx,starts");
        slot = hold(handle, &bulk);
        clock_offset += OVER_A_WINDOW_MS;
        await_tries(handle, "limit:all");
    }
    release(handle, slot);
    await_slot(handle, queue);
    slotshare_queue_close(queue);
}

static double cpu_seconds(void) {
    struct timespec now;
    (void)clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &now);
    return (double)now.tv_sec + (double)now.tv_nsec / 1e9;
}

/* Queue so many requests of five bindings, cancel half of them, and serve the others.
 * @return the CPU time of each */
static double cost_of_each(slotshare *handle, size_t count) {
    static char cookie[40000];
    struct slotshare_ready ready = {.slot = hold(handle, &bulk)};
    slotshare_queue *queue;
    const double start = cpu_seconds();
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    for (size_t i = 0; i < count; i++) {
        const char binding[] = {(char)('a' + i % 5), '\0'};
        const struct slotshare_connection to = {.binding = binding, .host = "mx"};
        assert_int_equal(slotshare_queue_add(queue, &to, &cookie[i], 2000000), SLOTSHARE_OK);
    }
    for (size_t i = count / 2; i < count; i++) {
        assert_int_equal(slotshare_queue_cancel(queue, &cookie[i]), 1);
    }
    release(handle, ready.slot);
    for (size_t left = count / 2; left > 0; nap()) {
        for (; slotshare_queue_next(queue, &ready) == SLOTSHARE_OK; left--) {
            release(handle, ready.slot);
        }
    }
    slotshare_queue_close(queue);
    return (cpu_seconds() - start) / (double)count;
}

/* Twenty times as many requests would cost twenty times as much each if a call walked all. */
PLACE_TEST(a_long_queue_costs_no_more_for_each_request,
           NODE_SMALL "[limit \"all\"]\n" MAX "100\n") {
    skip_with_mutant();
    slotshare *handle = open_aged(place);
    bool linear = false;
    for (int i = 0; !linear && i < 5; i++) {
        linear = cost_of_each(handle, 40000) < 5 * cost_of_each(handle, 2000);
    }
    assert_true(linear);
}

int main(void) {
#define ROW(name, text) #name ": " text,
    static const char *const rows[] = {MUTANT_WAITERS(ROW)};
    return run_with_mutants(rows, sizeof rows / sizeof *rows, MUTANT_RATES_END + 1);
}
