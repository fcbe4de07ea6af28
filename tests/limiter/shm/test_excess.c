/* SPDX-License-Identifier: MIT */
/* Slots that must be released because more is in use than the share. */
#include <poll.h>
#include <time.h>

#include "tests/kit/c/shm_support.h"

#include "shm/api/handle.h"
#include "shm/control/control.h"

enum { MANY = 8 };

#define HOST(limit) NODE_SMALL "[host \"one\"]\ncluster_max_outbound_connections = " #limit "\n"

static const struct slotshare_connection one = {NULL, "d.example", "one"};

static void reload(struct place *place, slotshare *handle, const char *text) {
    assert_int_equal(place_reload(place, handle, text), SLOTSHARE_OK);
}

static void take(slotshare *handle, slotshare_slot *slot) {
    assert_int_equal(slotshare_acquire(handle, &one, slot), SLOTSHARE_OK);
}

/* Count the slots in excess; *last: one of them. */
static int count(slotshare *handle, const slotshare_slot *slot, int slots, int *last) {
    int found = 0;
    for (int i = 0; i < slots; i++) {
        uint64_t deadline = 0;
        int result = slotshare_excess(handle, slot[i], &deadline);
        if (result == SLOTSHARE_EXCESS) {
            assert_true(deadline == UINT64_MAX); /* no other host waits */
            *last = i;
            found++;
        } else {
            assert_int_equal(result, SLOTSHARE_OK);
        }
    }
    return found;
}

/* No more slots than necessary are in excess, for two handles as for two processes. Each release
 * reduces their number by one. */
PLACE_TEST(no_more_than_necessary, HOST(16)) {
    slotshare_slot mine[MANY], theirs[MANY];
    int at = 0;
    slotshare *handle = place_open(place);
    slotshare *other = place_open(place);
    for (int i = 0; i < MANY; i++) {
        take(handle, &mine[i]);
        take(other, &theirs[i]);
    }
    assert_int_equal(count(handle, mine, MANY, &at), 0);
    reload(place, handle, HOST(5));
    assert_int_equal(stat_of(other, "host:one").excess, 2 * MANY - 5);
    int held[2] = {MANY, MANY};
    for (int excess = 2 * MANY - 5; excess > 0; excess--) {
        int here = count(handle, mine, held[0], &at);
        int there = 0;
        int other_at = 0;
        there = count(other, theirs, held[1], &other_at);
        assert_int_equal(here + there, excess);
        if (here > 0) {
            assert_int_equal(slotshare_release(handle, mine[at]), SLOTSHARE_OK);
            assert_int_equal(slotshare_excess(handle, mine[at], NULL), SLOTSHARE_ESTALE);
            mine[at] = mine[--held[0]];
        } else {
            assert_int_equal(slotshare_release(other, theirs[other_at]), SLOTSHARE_OK);
            theirs[other_at] = theirs[--held[1]];
        }
    }
    assert_int_equal(count(handle, mine, held[0], &at), 0);
    assert_int_equal(count(other, theirs, held[1], &at), 0);
    assert_int_equal(stat_of(other, "host:one").excess, 0);
}

PLACE_TEST(the_longest_held_first, HOST(3)) {
    slotshare_slot slot[3];
    slotshare *handle = place_open(place);
    for (int i = 0; i < 3; i++) {
        take(handle, &slot[i]);
        /* longer than a tick of the coarse clock, so that the ages differ */
        nanosleep(&(struct timespec){.tv_nsec = 30000000}, NULL);
    }
    reload(place, handle, HOST(2));
    assert_int_equal(slotshare_excess(handle, slot[0], NULL), SLOTSHARE_EXCESS);
    assert_int_equal(slotshare_excess(handle, slot[1], NULL), SLOTSHARE_OK);
    assert_int_equal(slotshare_excess(handle, slot[2], NULL), SLOTSHARE_OK);
    /* After another slot is released, this one can stay. */
    assert_int_equal(slotshare_release(handle, slot[2]), SLOTSHARE_OK);
    assert_int_equal(slotshare_excess(handle, slot[0], NULL), SLOTSHARE_OK);
    reload(place, handle, HOST(0));
    assert_int_equal(slotshare_excess(handle, slot[0], NULL), SLOTSHARE_EXCESS);
    assert_int_equal(slotshare_excess(handle, slot[1], NULL), SLOTSHARE_EXCESS);
}

static bool is_older(const struct slot *slots, uint32_t a, uint32_t b) {
    return slots[a].since != slots[b].since ? slots[a].since < slots[b].since : a < b;
}

/* Many slots, some of the same age: those in excess are the oldest ones, also after others have
 * been released. */
PLACE_TEST(as_many_as_by_counting, "[host \"one\"]\ncluster_max_outbound_connections = 300\n") {
    enum { HELD = 300, LIMIT = 100, AGES = 40 };
    slotshare_slot slot[HELD];
    slotshare *handle = place_open(place);
    struct slot *slots = handle->segment.slots;
    for (uint32_t i = 0; i < HELD; i++) {
        take(handle, &slot[i]);
        atomic_store(&slots[slot[i].record].since, 1000 + i * 7919 % AGES);
    }
    reload(place, handle, "[host \"one\"]\ncluster_max_outbound_connections = 100\n");
    for (uint32_t held = HELD; held > LIMIT; held -= 50) {
        for (uint32_t i = 0; i < held; i++) {
            uint32_t older = 0;
            for (uint32_t j = 0; j < held; j++) {
                older += is_older(slots, (uint32_t)slot[j].record, (uint32_t)slot[i].record);
            }
            assert_int_equal(slotshare_excess(handle, slot[i], NULL),
                             older < held - LIMIT ? SLOTSHARE_EXCESS : SLOTSHARE_OK);
        }
        for (uint32_t i = held - 50; i < held; i++) {
            assert_int_equal(slotshare_release(handle, slot[i]), SLOTSHARE_OK);
        }
    }
}

/* The event loop gets a notice for each slot that it asked about, once, and for no other. */
PLACE_TEST(a_queue_tells, HOST(4)) {
    slotshare_slot slot[4];
    slotshare_queue *queue;
    struct slotshare_ready ready;
    slotshare *handle = place_open(place);
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    for (int i = 0; i < 4; i++) {
        take(handle, &slot[i]);
        assert_int_equal(slotshare_queue_watch(queue, slot[i], &slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(slotshare_release(handle, slot[1]), SLOTSHARE_OK); /* ends its request */
    assert_int_equal(slotshare_queue_cancel(queue, &slot[3]), 1);
    assert_int_equal(slotshare_queue_next(queue, &ready), SLOTSHARE_FULL);
    reload(place, handle, HOST(0));
    struct pollfd fd = {.fd = slotshare_queue_fd(queue), .events = POLLIN};
    for (int told = 0; told < 2; told++) {
        while (slotshare_queue_next(queue, &ready) != SLOTSHARE_OK) {
            assert_int_equal(poll(&fd, 1, 60000), 1);
        }
        assert_int_equal(ready.result, SLOTSHARE_EXCESS);
        assert_true(ready.cookie == &slot[0] || ready.cookie == &slot[2]);
        assert_memory_equal(&ready.slot, ready.cookie, sizeof ready.slot);
        assert_int_equal(slotshare_release(handle, ready.slot), SLOTSHARE_OK);
    }
    assert_int_equal(stat_of(handle, "host:one").excess, 1); /* without a request */
    assert_int_equal(slotshare_queue_next(queue, &ready), SLOTSHARE_FULL);
    slotshare_queue_close(queue);
}

PLACE_TEST(nonsense, HOST(1)) {
    slotshare_slot slot;
    slotshare *handle = place_open(place);
    take(handle, &slot);
    assert_int_equal(slotshare_excess(NULL, slot, NULL), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_queue_watch(NULL, slot, NULL), SLOTSHARE_EINVAL);
    slotshare_slot far = {.record = UINT64_MAX, .tag = slot.tag};
    assert_int_equal(slotshare_excess(handle, far, NULL), SLOTSHARE_ESTALE);
    slotshare_slot other = {.record = slot.record, .tag = slot.tag + ((uint64_t)1 << 32)};
    assert_int_equal(slotshare_excess(handle, other, NULL), SLOTSHARE_ESTALE);
}
