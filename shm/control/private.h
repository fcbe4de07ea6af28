/* SPDX-License-Identifier: MIT */
#pragma once
/** The bridge's handle on the segment, and the helpers that the files of shm/control share. */
#include "shm/api/handle.h"
#include "shm/control/control.h"
#include "shm/control/sample.h"
#include "shm/limits/caps.h"
#include "shm/table/capacity.h"
#include "shm/table/outcome_ring.h"

struct control {
    struct segment paths;  /* the paths of the segment; this one is not mapped */
    slotshare *handle;     /* NULL: not started yet */
    uint32_t me;           /* the bridge's owner record */
    int lock;              /* descriptor with LOCK_BRIDGE; -1: none */
    struct sample *sample; /* one per counter entry */

    uint32_t round;   /* the number of runs of count_waiting_threads() */
    uint64_t counted; /* when it last ran, in ms of CLOCK_BOOTTIME */
    uint32_t walk;    /* the number of runs of control_list_counters_in_use() */

    struct outcome_cursor outcomes;
    struct trimming trimming;

    /* The counters that control_list_counters_in_use() has found. The array has space for all
     * counters. */
    uint32_t used_count;
    uint32_t *used;

    /* The counters that control_each_busy_counter() visits. The array has space for all, too. */
    uint32_t busy_at; /* the next one to visit */
    uint32_t busy_count;
    uint32_t *busy;
    /* The search for the rate limits that belong to `busy`. */
    struct busy_rates {
        bool listing;   /* it is under way */
        uint32_t next;  /* the index at which it continues */
        uint32_t shift; /* rate limits with less than 2^shift in use are left out */
        uint32_t above; /* how many have competed for a place: see visit_busy.c */
        uint32_t half;  /* how many had at least half of 2^shift in use */
        uint32_t used;  /* how many were in use, and not contended */
    } busy_rates;
    uint32_t rates_used; /* busy_rates.used of the last complete search */

    /* How far control_usage_fits_pending_config() has come with the rate limits. */
    struct {
        uint32_t limits_gen;
        uint32_t pass;
        uint32_t next;
    } fits;

    char name[SLOTSHARE_COUNTER_MAX + 1]; /* of the counter that was read last */
    uint64_t reports_seen; /* the number of the last struct report that was visited */

    struct control_assumed assumed;
    /* For each cause, the counter whose assumed usage counts longest. */
    struct most_assumed {
        uint32_t index;
        uint32_t count;
        int64_t end; /* when that usage stops counting, in ms of CLOCK_BOOTTIME */
    } most_assumed[CONTROL_CAUSES];
};

/** Return whether a counter is pinned, and so cannot be evicted. Code that pins a counter for a
 * moment asks this first, so that it leaves an earlier pin in place.
 * relaxed: only the bridge's thread changes the pin */
static inline bool control_counter_is_pinned(const struct segment *segment, uint32_t index) {
    return atomic_load_explicit(&segment->counters[index].pinned, memory_order_relaxed) != 0;
}

/** Remove a counter without a record from segment->known, unless it is pinned. Only the bridge
 * writes there, so this needs no loop. */
void control_untrack_idle_counter(const struct segment *segment, uint32_t index);

/** Reset the cluster's total of each counter. The totals of an earlier bridge would stay for ever
 * if no member uses that counter again, or if this host has left the cluster. */
void control_forget_cluster_usage(const struct segment *segment);

/** Do the same as control_counter_find_or_create(). local: also find limits of this node alone */
int control_find_or_create_any_counter(struct control *control, const char *name, bool local,
                                       uint32_t *index);
