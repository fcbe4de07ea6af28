/* SPDX-License-Identifier: MIT */
/* The order of waiters: each rule of wait.h, and a mutant without it that the test must catch. This
 * links a copy of the library that can break the rules (mutants.h). */
#include <linux/futex.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "shm/api/handle.h"
#include "shm/wait/priority.h"
#include "shm/wait/wait.h"
#include "tests/kit/c/shm_support.h"
#include "tests/limiter/shm/run_with_mutants.h"

static const char limits[] = NODE_SMALL "[host \"one\"]\ncluster_max_outbound_connections = 1\n";

static struct counter *find_one(slotshare *handle, slotshare_counters *counter) {
    const struct slotshare_connection one = to_host("one");
    assert_int_equal(slotshare_counters_find(handle, &one, counter), SLOTSHARE_OK);
    return &handle->segment.counters[counter->counter[0].index];
}

/* Without the tested rule, a thread may never end. */
static void ended(pthread_t thread) {
    struct timespec end;
    (void)clock_gettime(CLOCK_REALTIME, &end);
    end.tv_sec += mutant_on == MUTANT_NONE ? 100 : 2;
    assert_int_equal(pthread_timedjoin_np(thread, NULL, &end), 0);
}

struct waiting {
    struct counter *counter;
    struct wait_pass last;
    struct wait_turn turn;
    _Atomic pid_t thread;
    uint32_t seen; /* when it was woken */
};

static void *wait_for_turn(void *arg) {
    struct waiting *waiting = arg;
    atomic_store(&waiting->thread, gettid());
    uint32_t value;
    do {
        value = wait_register(waiting->counter, WAIT_SLEEPERS);
    } while (!wait_sleep(waiting->counter, &value, &waiting->last, &waiting->turn, 1000000));
    waiting->seen = value;
    return NULL;
}

/* Start to wait, and return when the kernel has queued the thread. */
static pthread_t begin_to_wait(struct waiting *waiting) {
    pthread_t thread;
    char path[64];
    char call[32];
    unsigned long word = 0;
    atomic_store(&waiting->thread, 0);
    assert_int_equal(pthread_create(&thread, NULL, wait_for_turn, waiting), 0);
    while (word != (uintptr_t)&waiting->counter->wait) {
        nap();
        (void)snprintf(path, sizeof path, "/proc/self/task/%d/syscall",
                       (int)atomic_load(&waiting->thread));
        FILE *file = fopen(path, "r");
        if (file != NULL) { /* "202 0x7f0123456789 ...", or "running" */
            char *argument = fgets(call, sizeof call, file) != NULL ? strchr(call, ' ') : NULL;
            word = argument != NULL ? strtoul(argument, NULL, 16) : 0;
            (void)fclose(file);
        }
    }
    return thread;
}

/* A waiter that has looked for dead processes is the last one in the kernel's queue. */
PLACE_TEST(a_waiter_keeps_its_turn, limits) {
    slotshare *handle = place_open(place);
    const struct segment *segment = &handle->segment;
    slotshare_counters counter;
    struct counter *entry = find_one(handle, &counter);
    struct waiting first = {.counter = entry};
    struct waiting second = {.counter = entry};
    struct waiting third = {.counter = entry};
    const pthread_t served = begin_to_wait(&first);
    const pthread_t looked = begin_to_wait(&second);
    wait_wake_one(segment, entry);
    ended(served);
    (void)syscall(SYS_futex, &entry->wait, FUTEX_WAKE, 1, NULL, NULL, 0);
    ended(looked);
    const pthread_t newcomer = begin_to_wait(&third);
    const pthread_t again = begin_to_wait(&second);
    wait_wake_one(segment, entry);
    ended(again);
    (void)wait_register(entry, WAIT_SLEEPERS); /* a woken waiter sets its bit again */
    wait_wake_one(segment, entry);
    ended(newcomer);
}

/* Else it would take the wake-up of the first waiter for a later one, and wake nobody itself. */
PLACE_TEST(a_waiter_knows_of_releases_during_its_sleep, limits) {
    slotshare *handle = place_open(place);
    slotshare_counters counter;
    struct counter *entry = find_one(handle, &counter);
    struct waiting waiting[2] = {{.counter = entry}, {.counter = entry}};
    skip_with_mutant();
    pthread_t thread[2];
    for (int i = 0; i < 2; i++) {
        thread[i] = begin_to_wait(&waiting[i]);
    }
    for (int i = 0; i < 2; i++) {
        (void)wait_register(entry, WAIT_SLEEPERS);
        wait_wake_one(&handle->segment, entry);
        ended(thread[i]);
        assert_false(wait_slot_was_released_since(waiting[i].seen, atomic_load(&entry->wait)));
    }
}

PLACE_TEST(each_round_has_a_turn_for_all, limits) {
    slotshare *handle = place_open(place);
    slotshare_counters counter;
    struct counter *entry = find_one(handle, &counter);
    struct waiting newcomer = {.counter = entry};
    struct waiting known = {.counter = entry, .last = {.counter = entry}};
    wait_register(entry, WAIT_QUEUES); /* the next give-back begins a round */
    wait_wake_one(&handle->segment, entry);
    const pthread_t later = begin_to_wait(&newcomer);
    const pthread_t first = begin_to_wait(&known);
    wait_wake_one(&handle->segment, entry);
    ended(first);
    (void)wait_register(entry, WAIT_SLEEPERS);
    wait_wake_one(&handle->segment, entry);
    ended(later);
}

static int try_at(slotshare *handle, const slotshare_counters *counter, int timeout_ms) {
    slotshare_slot slot;
    int result = slotshare_counters_acquire(handle, counter, &slot, timeout_ms);
    if (result == SLOTSHARE_OK) {
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
    }
    return result;
}

/* A claim ends by the clock, so on a slow machine the round may have to be repeated. */
PLACE_TEST(a_claimed_slot_is_for_waiters, limits) {
    slotshare *handle = place_open(place);
    slotshare_counters counter;
    struct counter *entry = find_one(handle, &counter);
    int once, again, waits;
    uint64_t start;
    do {
        wait_register(entry, WAIT_QUEUES); /* the next release starts a round */
        assert_int_equal(try_at(handle, &counter, 0), SLOTSHARE_OK);
        start = clock_boot();
        wait_claim_slot_for_waiter(entry);
        once = try_at(handle, &counter, 0);
        again = try_at(handle, &counter, 0);
        waits = try_at(handle, &counter, 1);
    } while (clock_boot() - start > 100);
    assert_int_equal(once, SLOTSHARE_OK);
    assert_int_equal(again, SLOTSHARE_FULL);
    assert_int_equal(waits, SLOTSHARE_FULL);
    assert_int_equal(try_at(handle, &counter, -1), SLOTSHARE_OK); /* after the end of the claim */
}

/* As above, but no caller takes the released slot. */
PLACE_TEST(a_give_back_claims_the_slot, limits) {
    slotshare *handle = place_open(place);
    slotshare_counters counter;
    slotshare_slot slot;
    struct counter *entry = find_one(handle, &counter);
    int newcomer;
    uint64_t start;
    do {
        struct waiting waiting = {.counter = entry};
        assert_int_equal(slotshare_counters_acquire(handle, &counter, &slot, -1), SLOTSHARE_OK);
        const pthread_t woken = begin_to_wait(&waiting);
        start = clock_boot();
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
        ended(woken);
        newcomer = try_at(handle, &counter, 1);
    } while (clock_boot() - start > 100);
    assert_int_equal(newcomer, SLOTSHARE_FULL);
}

PLACE_TEST(one_that_leaves_wakes_the_next, limits) {
    slotshare *handle = place_open(place);
    slotshare_counters counter;
    struct counter *entry = find_one(handle, &counter);
    struct waiting first = {.counter = entry};
    struct waiting second = {.counter = entry};
    const pthread_t woken = begin_to_wait(&first);
    const pthread_t next = begin_to_wait(&second);
    wait_wake_one(&handle->segment, entry);
    ended(woken);
    wait_end_and_wake_next(&handle->segment, entry, wait_register(entry, WAIT_SLEEPERS), true);
    ended(next);
}

/* A caller that was refused twice is expected a third time. A waiter that is woken shortly before
 * leaves the slot free until then. */
PLACE_TEST(a_slot_is_left_to_one_that_only_tries, limits) {
    enum { TRIES_MS = 50 };
    slotshare *handle = place_open(place);
    slotshare_counters counter;
    slotshare_slot slot;
    struct counter *entry = find_one(handle, &counter);
    struct waiting waiting = {.counter = entry};
    assert_int_equal(slotshare_counters_acquire(handle, &counter, &slot, 0), SLOTSHARE_OK);
    const pthread_t woken = begin_to_wait(&waiting);
    const struct timespec pause = {.tv_nsec = TRIES_MS * 1000000L};
    uint64_t last = 0;
    for (int i = 0; i < 2; i++) {
        (void)nanosleep(&pause, NULL);
        last = clock_coarse();
        assert_int_equal(try_at(handle, &counter, 0), SLOTSHARE_FULL);
    }
    assert_int_not_equal(atomic_load(&entry->retry_at), 0);
    assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
    ended(woken);
    assert_true(clock_coarse() - last >= TRIES_MS - 10); /* minus a tick */
}

PLACE_TEST(a_queue_has_its_turn, limits) {
    slotshare *handle = place_open(place);
    slotshare_counters counter;
    struct counter *entry = find_one(handle, &counter);
    const struct slotshare_connection one = to_host("one");
    slotshare_queue *queue;
    struct slotshare_ready ready;
    int early;
    uint64_t start;
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    do {
        start = clock_boot();
        wait_claim_slot_for_waiter(entry);
        assert_int_equal(slotshare_queue_add(queue, &one, NULL, -1), SLOTSHARE_OK);
        for (int i = 0; i < 30; i++) {
            nap();
        }
        early = slotshare_queue_next(queue, &ready);
        start = clock_boot() - start;
        while (early != SLOTSHARE_OK && slotshare_queue_next(queue, &ready) != SLOTSHARE_OK) {
            nap();
        }
        assert_int_equal(slotshare_release(handle, ready.slot), SLOTSHARE_OK);
    } while (start > 100);
    assert_int_equal(early, SLOTSHARE_FULL);
    slotshare_queue_close(queue);
}

/* The thread of a queue would be slower than the waiter. */
PLACE_TEST(a_slot_is_the_queues, limits) {
    slotshare *handle = place_open(place);
    slotshare_counters counter;
    struct counter *entry = find_one(handle, &counter);
    struct waiting waiting = {.counter = entry};
    const pthread_t woken = begin_to_wait(&waiting);
    wait_register(entry, WAIT_QUEUES);
    wait_register(entry, WAIT_NEXT);
    wait_wake_one(&handle->segment, entry);
    assert_true(atomic_load(&entry->wait) & WAIT_SLEEPERS);
    wait_register(entry, WAIT_QUEUES);
    const uint32_t since = wait_register(entry, WAIT_NEXT);
    wait_cancel_claim_of_next_slot(entry, since); /* the queue waits no longer */
    wait_wake_one(&handle->segment, entry);
    ended(woken);
}

enum { CALLERS = 9 };
static const char callers[CALLERS + 1] = "aaaaabbbc"; /* their bindings, in the order of arrival */

/* Each binding has one turn before any has the next. Within one, the first to wait is first. */
static bool is_in_turns(const int order[CALLERS]) {
    int had[3] = {0};
    bool good = true;
    for (int i = 0; i < CALLERS; i++) {
        const char binding = callers[order[i]];
        const int turn = had[binding - 'a']++;
        good = good && order[i] == (int)(strchr(callers, binding) - callers) + turn &&
               turn == "000112234"[i] - '0';
    }
    return good;
}

struct caller {
    slotshare *handle;
    int number;
    _Atomic int *served;
    int *order;
};

static void *call(void *arg) {
    const struct caller *caller = arg;
    const char binding[] = {callers[caller->number], '\0'};
    const struct slotshare_connection to = {.binding = binding, .host = "one"};
    slotshare_slot slot;
    if (slotshare_acquire_wait(caller->handle, &to, &slot, -1) == SLOTSHARE_OK) {
        caller->order[atomic_fetch_add(caller->served, 1)] = caller->number;
        (void)slotshare_release(caller->handle, slot);
    }
    return NULL;
}

/* A waiter that looks for dead processes just then misses a turn. So the round may have to be
 * repeated. Without turns, no round has this order. */
PLACE_TEST(bindings_take_turns, limits) {
    slotshare *handle = place_open(place);
    bool good = false;
    for (int round = 0; !good && round < (mutant_on == MUTANT_NONE ? 200 : 3); round++) {
        struct caller caller[CALLERS];
        pthread_t thread[CALLERS];
        int order[CALLERS];
        _Atomic int served = 0;
        slotshare_slot slot;
        const struct slotshare_connection one = to_host("one");
        assert_int_equal(slotshare_acquire_wait(handle, &one, &slot, -1), SLOTSHARE_OK);
        for (int i = 0; i < CALLERS; i++) {
            caller[i] = (struct caller){handle, i, &served, order};
            assert_int_equal(pthread_create(&thread[i], NULL, call, &caller[i]), 0);
            while (stat_of(handle, "host:one").waiting <= i) {
                nap();
            }
            nap(); /* the order of arrival is known in milliseconds */
            nap();
        }
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
        for (int i = 0; i < CALLERS; i++) {
            assert_int_equal(pthread_join(thread[i], NULL), 0);
        }
        good = is_in_turns(order);
    }
    assert_true(good);
}

PLACE_TEST(bindings_take_turns_in_a_queue, limits) {
    slotshare *handle = place_open(place);
    slotshare_queue *queue;
    struct slotshare_ready ready;
    int order[CALLERS];
    assert_int_equal(take_host(handle, "one", &ready.slot), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    for (int i = 0; i < CALLERS; i++) {
        const char binding[] = {callers[i], '\0'};
        const struct slotshare_connection to = {.binding = binding, .host = "one"};
        assert_int_equal(slotshare_queue_add(queue, &to, (void *)&callers[i], -1), SLOTSHARE_OK);
    }
    for (int i = 0; i < CALLERS; i++) {
        assert_int_equal(slotshare_release(handle, ready.slot), SLOTSHARE_OK);
        while (slotshare_queue_next(queue, &ready) != SLOTSHARE_OK) {
            nap();
        }
        order[i] = (int)((const char *)ready.cookie - callers);
    }
    slotshare_queue_close(queue);
    assert_true(is_in_turns(order));
}

/* ---- callers that go first ---- */

static const char first_limits[] =
    NODE_SMALL "[host \"one\"]\ncluster_max_outbound_connections = 1\nfirst = p*\n";

/* In the order of arrival. The others get every fourth slot. In each kind, bindings take turns. */
static const char arrivals[] = "aabPPPPQ";

static bool is_first_order(const char *order) {
    return (strncmp(order, "PQP", 3) == 0 || strncmp(order, "QPP", 3) == 0) &&
           (strcmp(order + 3, "aPPba") == 0 || strcmp(order + 3, "bPPaa") == 0);
}

struct sender {
    slotshare *handle;
    slotshare_slot slot;
    _Atomic bool has;
    char letter, binding[4];
};

static void *send_mail(void *arg) {
    struct sender *sender = arg;
    const struct slotshare_connection to = {.binding = sender->binding, .host = "one"};
    atomic_store(&sender->has,
                 slotshare_acquire_wait(sender->handle, &to, &sender->slot, -1) == SLOTSHARE_OK);
    return NULL;
}

/* Let all arrive, and release the slot of each in turn.
 * @param queued  the letters that wait in a queue, and not in a thread */
static void find_order(slotshare *handle, const char *queued, char order[sizeof arrivals]) {
    enum { SENDERS = sizeof arrivals - 1 };
    const struct slotshare_connection one = to_host("one");
    struct sender sender[SENDERS] = {0};
    pthread_t thread[SENDERS];
    slotshare_queue *queue;
    struct slotshare_ready ready;
    slotshare_slot slot;
    assert_int_equal(slotshare_acquire_wait(handle, &one, &slot, -1), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    for (int i = 0; i < SENDERS; i++) {
        const char letter = sender[i].letter = arrivals[i];
        const struct slotshare_connection to = {.binding = sender[i].binding, .host = "one"};
        sender[i].handle = handle;
        (void)snprintf(sender[i].binding, sizeof sender[i].binding, letter < 'a' ? "p%c" : "%c",
                       letter);
        assert_int_equal(strchr(queued, letter) != NULL
                             ? slotshare_queue_add(queue, &to, &sender[i], -1)
                             : pthread_create(&thread[i], NULL, send_mail, &sender[i]),
                         0);
    }
    for (int served = 0, i = 0; served < SENDERS; served++) {
        /* Each waiter tries again in this time, and so notes that it waits. */
        (void)nanosleep(&(struct timespec){.tv_nsec = served == 0 ? 120000000 : 5000000}, NULL);
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
        for (; !atomic_exchange(&sender[i].has, false); i = (i + 1) % SENDERS) {
            if (slotshare_queue_next(queue, &ready) == SLOTSHARE_OK) {
                struct sender *found = ready.cookie;
                found->slot = ready.slot;
                atomic_store(&found->has, true);
            } else if (i == 0) {
                nap();
            }
        }
        slot = sender[i].slot;
        order[served] = sender[i].letter;
        if (strchr(queued, order[served]) == NULL) {
            assert_int_equal(pthread_join(thread[i], NULL), 0);
        }
    }
    order[SENDERS] = '\0';
    assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
    slotshare_queue_close(queue);
}

/* As above, the round may have to be repeated. */
PLACE_TEST(listed_bindings_go_first, first_limits) {
    static const char *const queued[] = {"", "abPQ", "ab", "PQ"};
    if (!MUTANT(FIRST_PASSED) && !MUTANT(FIRST_ALWAYS)) {
        skip_with_mutant();
    }
    slotshare *handle = place_open(place);
    for (size_t i = 0; i < sizeof queued / sizeof *queued; i++) {
        char order[sizeof arrivals] = "";
        for (int round = 0; !is_first_order(order) && round < (mutant_on == MUTANT_NONE ? 100 : 2);
             round++) {
            find_order(handle, queued[i], order);
        }
        if (!is_first_order(order)) {
            fail_msg("with \"%s\" in a queue: %s", queued[i], order);
        }
    }
}

/* A caller that only tries, or is killed, keeps a free slot from others only for a moment. */
PLACE_TEST(no_slot_is_kept_for_long, first_limits) {
    const struct slotshare_connection listed = {.binding = "p", .host = "one"};
    slotshare *handle = place_open(place);
    slotshare_counters counter;
    slotshare_slot slot, none;
    const struct counter *entry = find_one(handle, &counter);
    int other = SLOTSHARE_OK;
    skip_with_mutant();
    /* On a slow machine, the caller's wait can end before it has begun, or its turn before the try.
     */
    for (int round = 0; other != SLOTSHARE_FULL && round < 100; round++) {
        assert_int_equal(slotshare_counters_acquire(handle, &counter, &slot, -1), SLOTSHARE_OK);
        assert_int_equal(slotshare_acquire_wait(handle, &listed, &none, 1), SLOTSHARE_FULL);
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
        other = try_at(handle, &counter, 0);
    }
    assert_int_equal(other, SLOTSHARE_FULL);
    while (priority_load_state(entry) != 0) { /* then takes are fast again */
        assert_int_equal(try_at(handle, &counter, -1), SLOTSHARE_OK);
        nap();
    }
}

int main(void) {
#define ROW(name, text) #name ": " text,
    static const char *const rows[] = {MUTANT_TURNS(ROW)};
    return run_with_mutants(rows, sizeof rows / sizeof *rows, MUTANT_COUNT + 1);
}
