/* SPDX-License-Identifier: MIT */
/*
 * Compare a quota that gets refunds with an exact list of its events. A seed chooses the calls of
 * two services, a bridge and an operator, and the steps of the clock. Before any atomic operation
 * of the window, the others can make whole calls, which are interrupted in turn.
 * tests/limiter/model has the orders that do not nest.
 *
 * $SEEDS sets the number of seeds.
 */
#include "base/macros.h"
#include "shm/limits/caps.h"
#include "shm/table/capacity.h"
#include "shm/table/counter.h"
#include "tests/kit/c/shm_support.h"
#include "tests/limiter/shm/refunds/exact_list.h"

#define COUNTER "limit:q,recipients"
#define QUOTA(seconds) NODE_SMALL "[limit \"q\"]\nrecipient_rate = 200/" #seconds "\n"

enum { LIMIT = 200, LONG_MS = 3600000, SHORT_MS = 600000, ALLOWANCE = 40, CALLS = 4000, OPEN = 6 };
enum actor { SERVICE, OTHER_SERVICE, BRIDGE, OPERATOR, CLOCK, ACTORS };

/* A message that awaits its reply. */
struct message {
    struct list_entry *entry; /* NULL: there is none */
    struct counted_events receipt;
};

static struct {
    uint32_t seed, random, calls;
    uint32_t interrupts; /* one atomic operation in so many; 0: none */
    int64_t now;
    bool is_busy[ACTORS], has_failed;

    bool is_short; /* the window in the file */
    uint32_t index;
    struct place *place;
    struct control *control;
    slotshare *handle[ACTORS];
    struct message open[OTHER_SERVICE + 1][OPEN];

    struct exact_list list;
    uint32_t clearings; /* odd: the bridge is replacing the usage */
    struct control_usage checkpoint;
    int64_t checkpoint_at;
} run;

static struct { unsigned refunds, corrections, hand_overs, reloads, evictions; } total;

int64_t mutant_receipt_time;

/* NOLINTBEGIN(bugprone-reserved-identifier): names of the linker's --wrap */
uint64_t __wrap_clock_boot(void), __wrap_clock_coarse(void);
uint64_t __wrap_clock_boot(void) {
    return (uint64_t)run.now;
}

uint64_t __wrap_clock_coarse(void) {
    return (uint64_t)run.now;
}
/* NOLINTEND(bugprone-reserved-identifier) */

static uint32_t below(uint32_t bound) {
    return chance(&run.random) % bound;
}

/* An interrupted call can hold a mutex, so the test fails only when all calls have returned. */
static void expect(bool holds, const char *otherwise) {
    if (!holds && !run.has_failed) {
        print_error("seed %u, call %u: %s\n", run.seed, run.calls, otherwise);
        run.has_failed = true;
        run.calls = CALLS;
    }
}

static const struct segment *segment(void) {
    return &run.handle[OPERATOR]->segment;
}

/* Return the entry of the quota's counter, which stays the same while it is evicted. */
static uint32_t quota_index(void) {
    uint32_t generation;
    (void)counter_find(segment(), COUNTER, strlen(COUNTER), &run.index, &generation);
    return run.index;
}

static uint32_t in_use(void) {
    return (uint32_t)counter_in_use(segment(), &segment()->counters[quota_index()]);
}

/* ---- the services ---- */

static void count(enum actor service, struct message *message) {
    const struct slotshare_connection names = to_host("h");
    const uint32_t recipients = below(3) == 0 ? 1 + below(8) : 1;
    const uint32_t clearings = run.clearings, evictions = total.evictions;
    const int64_t began = run.now;
    if (slotshare_count(run.handle[service], &names, recipients, SLOTSHARE_COUNT_MESSAGE, NULL) !=
        SLOTSHARE_OK) {
        return;
    }

    struct counted counted;
    slotshare_private_take_counted(run.handle[service], &counted);
    if (counted.quotas == 0) {
        expect(total.evictions != evictions, "there is no receipt");
        return;
    }

    const bool may_be_cleared = clearings != run.clearings || clearings % 2 != 0;
    message->entry = list_add(&run.list, began, may_be_cleared ? 0 : recipients);
    message->receipt = counted.in[0];
}

static void refund(enum actor service, const struct message *message) {
    struct counted_events part = message->receipt;
    if (below(4) == 0) {
        part.count = 1 + below(part.count);
    }

    message->entry->events -= MIN(message->entry->events, part.count);
    mutant_receipt_time = message->entry->at;
    slotshare_private_refund(run.handle[service], run.handle[service]->serial, part);
    total.refunds++;

    for (struct message *other = run.open[service]; other < run.open[service] + OPEN; other++) {
        if (other->receipt.index == part.index) {
            other->receipt.start = number_after_refund(other->receipt.start, part);
        }
    }
}

static void act_as_service(enum actor service) {
    struct message *message = &run.open[service][below(OPEN)];
    if (message->entry == NULL) {
        count(service, message);
        return;
    }

    if (below(3) <= run.seed % 3) { /* a third of the mail is deferred, two thirds, or all */
        refund(service, message);
    }
    message->entry = NULL;
}

/* ---- the bridge ---- */

static int write_checkpoint(const struct control_rate *rate, void *control) {
    control_rate_usage(control, rate, &run.checkpoint);
    run.checkpoint.count += ALLOWANCE;
    run.checkpoint_at = run.now;
    control_rate_grant_allowance(control, rate, ALLOWANCE);
    return 0;
}

static void begin_clearing(void) {
    run.clearings++;
    list_forget_before(&run.list, INT64_MAX);
}

static void set_used(void) {
    const uint32_t used = below(LIMIT / 4);
    const int64_t began = run.now;
    uint32_t index;

    begin_clearing();
    if (control_rate_correct_usage(run.control, COUNTER, INT32_MAX, (int32_t)used, &index) >= 0) {
        (void)list_add(&run.list, began, used);
        total.corrections++;
    }
    run.clearings++;
}

static int hand_over(const struct control_rate *found, void *control) {
    struct control_rate rate = *found;
    struct control_usage usage;
    control_rate_revoke_allowance(control, &rate, 0);
    control_rate_usage(control, &rate, &usage);
    expect(list_fits_usage(&run.list, &usage, run.now), "the heir counts too little");

    begin_clearing();
    control_rate_clear_usage(control, &rate);
    run.clearings++;
    total.hand_overs++;
    return 0;
}

static void inherit(void) {
    const uint32_t events = 1 + below(3);
    const struct control_usage usage = {.name = COUNTER,
                                        .count = events,
                                        .ages = 1,
                                        .age = {{events, below((uint32_t)run.list.window_ms)}}};
    const int64_t at = run.now - (int64_t)usage.age[0].ms;
    uint32_t index;

    if (control_rate_add_inherited_usage(run.control, &usage, 1, &index) == SLOTSHARE_OK) {
        (void)list_add(&run.list, at, events);
    }
}

static void act_as_bridge(void) {
    const uint32_t percent = below(100);
    if (percent < 2) {
        set_used();
    } else if (percent < 4) {
        control_each_quota(run.control, hand_over, run.control);
    } else if (percent < 24) {
        inherit();
    }
    control_each_quota(run.control, write_checkpoint, run.control);
}

/* ---- reloads, eviction and the clock ---- */

static void expire(void) {
    list_forget_before(&run.list, run.now - run.list.window_ms);
}

/* A call that began under the shorter window can still expire events by it. So the list keeps that
 * window until all calls have returned. */
static void reload_with_other_window(void) {
    run.is_short = !run.is_short;
    run.list.window_ms = SHORT_MS;
    expire();

    assert_int_equal(
        place_reload(run.place, run.handle[OPERATOR], run.is_short ? QUOTA(600) : QUOTA(3600)),
        SLOTSHARE_OK);
    caps_revalidate(segment(), quota_index());
    total.reloads++;
}

static void act_as_operator(void) {
    slotshare *handle = run.handle[OPERATOR];
    if (below(100) == 0) {
        reload_with_other_window();
        return;
    }

    const uint32_t index = quota_index();
    segment()->header->sweep = index;
    if (capacity_evict_idle_counters(handle, handle->leader, 1) > 0) {
        segment()->header->cursor = index; /* so that old receipts meet the next counter */
        total.evictions++;
    }
}

static void act_as_clock(void) {
    const uint32_t percent = below(100);
    if (percent == 0) {
        run.now += 2 * run.list.window_ms;
    } else if (percent < 20) {
        run.now += below((uint32_t)run.list.window_ms / 6);
    }
}

/* ---- a run ---- */

static void compare(void) {
    const uint32_t interrupts = run.interrupts;
    run.interrupts = 0;

    expire();
    expect(list_fits_counter(&run.list, segment(), quota_index()), "the counter counts too little");
    expect(in_use() < 10 * LIMIT, "`first` has passed the counter's word");
    expect(run.is_busy[BRIDGE] || list_fits_usage(&run.list, &run.checkpoint, run.checkpoint_at),
           "the checkpoint counts too little");
    run.interrupts = interrupts;
}

static void act(enum actor actor) {
    if (run.is_busy[actor] || run.calls >= CALLS) {
        return;
    }

    run.calls++;
    run.is_busy[actor] = true;
    if (actor == BRIDGE) {
        act_as_bridge();
    } else if (actor == OPERATOR) {
        act_as_operator();
    } else if (actor == CLOCK) {
        act_as_clock();
    } else {
        act_as_service(actor);
    }
    run.is_busy[actor] = false;
    compare();
}

void test_interrupt(void);
void test_interrupt(void) {
    if (run.interrupts != 0 && below(run.interrupts) == 0) {
        for (uint32_t calls = 1 + below(4); calls > 0; calls--) {
            act(below(ACTORS));
        }
    }
}

static void begin_run(uint32_t seed) {
    memset(&run, 0, sizeof run);
    run.seed = seed;
    run.random = seed * 0x9e3779b9U;
    run.now = INT64_C(1) << 33;
    run.list.window_ms = LONG_MS;

    void *state = (void *)QUOTA(3600);
    assert_int_equal(place_setup(&state), 0);
    run.place = state;
    run.handle[OPERATOR] = place_open(run.place);
    run.handle[SERVICE] = place_join(run.place);
    run.handle[OTHER_SERVICE] = place_join(run.place);
    run.control = bridge_open(run.place);
    control_note_checkpoint_written(run.control, UINT64_MAX / 4, 1);

    /* The numbers soon wrap, in the timestamps or in the word. */
    segment()->rates[0].first = (seed % 2 == 0 ? UINT64_C(1) << 32 : RATE_CYCLE) - below(500);
    segment()->header->cursor = 0;
}

static int end_run(void **unused) {
    (void)unused;
    void *state = run.place;
    run.place = NULL;
    run.interrupts = 0;
    return state != NULL ? place_teardown(&state) : 0;
}

static void for_each_seed(void (*body)(void)) {
    const char *wanted = getenv("SEEDS");
    const unsigned long seeds = wanted != NULL ? strtoul(wanted, NULL, 10) : 60;
    for (uint32_t seed = 1; seed <= seeds; seed++) {
        begin_run(seed);
        body();
        assert_false(run.has_failed);
        assert_int_equal(end_run(NULL), 0);
    }
}

static void run_everybody(void) {
    run.interrupts = 32U << run.seed % 5;
    while (run.calls < CALLS) {
        run.list.window_ms = run.is_short ? SHORT_MS : LONG_MS;
        act(below(ACTORS));
    }

    (void)rate_wait_ms(segment(), run.handle[OPERATOR]->leader, quota_index(), 1,
                       (uint64_t)run.now);
    run.now += INT64_C(2) * LONG_MS;
    expect(in_use() == 0, "events never expire");
}

TEST_WITH(a_quota_never_counts_less_than_the_list, void, , NULL, end_run, NULL) {
    for_each_seed(run_everybody);
    print_message("%u refunds, %u corrections, %u hand-overs, %u reloads, %u evictions\n",
                  total.refunds, total.corrections, total.hand_overs, total.reloads,
                  total.evictions);
    assert_true(total.refunds > 0 && total.corrections > 0 && total.hand_overs > 0 &&
                total.reloads > 0 && total.evictions > 0);
}

/* The clock's steps are so long that the padding of the window makes no difference. */
static void run_one_service(void) {
    while (run.calls < CALLS / 4) {
        if (below(10) == 0) {
            run.now += LONG_MS / 4;
        }
        control_each_quota(run.control, write_checkpoint, run.control);
        act(SERVICE);
        expect(in_use() == list_count_since(&run.list, 0), "the counter counts too much");
    }
}

TEST_WITH(an_undisturbed_service_gets_back_everything, void, , NULL, end_run, NULL) {
    for_each_seed(run_one_service);
}
