/* SPDX-License-Identifier: MIT */
#pragma once
/** A connection of KumoMTA can need several slots (kumomta/site.h). Others have one. */
#include <slotshare/slotshare.h>
#include <stdbool.h>
#include <stdint.h>

enum {
    SITE_SLOTS_MAX = 64 /**< slots of one connection. Each has SLOTSHARE_COUNTERS_MAX counters */
};

/** The slots of a connection. */
struct site_slots {
    bool limited;     /**< a limit applies to the connection */
    uint64_t domains; /**< for the caller: which other domains it counts for */
    unsigned count;
    unsigned counting; /**< a message is counted with each of the first so many slots */
    slotshare_slot slot[SITE_SLOTS_MAX];
};

static inline void site_release(slotshare *handle, struct site_slots *slots) {
    while (slots->count > 0) {
        (void)slotshare_release(handle, slots->slot[--slots->count]);
    }
}
