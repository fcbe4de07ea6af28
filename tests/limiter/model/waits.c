/* SPDX-License-Identifier: MIT */
/* No wake-up is lost (wait.h). */
#include "tests/limiter/model/world.h"

#include "shm/api/slots/demand.h"

static void wait_for_slot(uint32_t me) {
    slotshare_slot slot;
    const int result = world_acquire(me, &slot, -1);
    assert(result == SLOTSHARE_OK);
}

static void run_against_waiter(actor waker) {
    (void)world_attach(2);
    world_run(waker, wait_for_slot, NULL);
    assert(!world_sleeps());
}

static slotshare_slot held;

static void release(uint32_t me) {
    const int result = slotshare_release(&process[me], held);
    assert(result == SLOTSHARE_OK);
}

/* The only slot is released while another process begins to wait for it. */
CHECK(wake_on_release) {
    world_create(1, 1);
    (void)world_attach(1);
    held.tag = world_take(1, 0, 0);
    run_against_waiter(release);
}

/* Do what a pass of recount.c does when such a connection has ended. */
static void count_fewer(uint32_t me) {
    (void)me;
    atomic_store_explicit(&entries[0].carried_over, pack_carried_over_word(2, 0),
                          memory_order_release);
    wait_wake_all_of_counter(SEGMENT, &entries[0]);
}

/* The same if the slot was counted for a connection of earlier limits. */
CHECK(wake_on_earlier) {
    world_create(1, 1);
    WRITE(entries[0].carried_over, pack_carried_over_word(1, 1));
    run_against_waiter(count_fewer);
}

static struct control *bridge;

static void raise_share(uint32_t me) {
    (void)me;
    (void)control_share_set(bridge, 0, 1, 1);
}

/* The same if the bridge raises the share. */
CHECK(wake_on_share) {
    world_create(0, 1);
    bridge = world_bridge(1);
    run_against_waiter(raise_share);
}

static bool seen;

static void request(uint32_t me) {
    (void)me;
    request_larger_share(SEGMENT, 0);
}

static int see(const struct control_counter *counter, void *unused) {
    (void)counter, (void)unused;
    seen = true;
    return 0;
}

static void answer_doorbell(uint32_t me) {
    (void)me;
    if (control_doorbell_wait(bridge, 0)) {
        control_each_refused_counter(bridge, see, NULL);
    }
}

/* A refused worker requests slots when the doorbell has rung already. The bridge sees the request
 * now, or the doorbell rings again. */
CHECK(wake_the_bridge) {
    world_create(1, 1);
    bridge = world_bridge(2);
    WRITE(header.doorbell, 1);
    world_run(request, answer_doorbell, NULL);
    assert(seen || READ(header.doorbell) == 1);
}
