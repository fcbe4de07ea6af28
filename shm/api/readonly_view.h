/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Read a segment for monitoring. Nothing is written, except that a writable handle applies a change
 * of the limits that is due.
 */
#include "shm/limits/caps.h"
#include "shm/segment/segment.h"

/* Relaxed loads: these values are only displayed, each independent of the others. */
#define READ(place) atomic_load_explicit(&(place), memory_order_relaxed)

/** A segment as it would be under the current limits. On a single host, an expired override stays
 * in the segment until it refuses a connection, so a reader must leave it out by itself. */
struct readonly_view {
    struct segment segment; /**< a copy of the segment's descriptor that uses `rules` */
    void *rules;            /**< without such overrides; NULL: the segment's own rules */
};

/** Make a view of the segment of a handle. It cannot fail. Call readonly_close() afterwards. */
void readonly_open(slotshare *handle, struct readonly_view *out);
void readonly_close(struct readonly_view *view);

/** As segment_in_session(), but also true if the view has newer rules, which would begin a new
 * session. */
bool readonly_in_session(const struct readonly_view *view);

/** Return the cap of a counter with this name and setup. */
uint64_t readonly_counter_cap(const struct readonly_view *view, const struct counter *counter,
                              const char *name, const struct counter_setup *setup);

/** Return the ceiling of a counter; CAP_UNLIMITED: it has none. */
uint32_t readonly_ceiling(const struct counter_setup *setup);

/** Return how many slots the host may hold now under this cap: the first function ignores the
 * ceiling, and the second applies it. */
uint32_t readonly_share_before_ceiling(const struct readonly_view *view, uint64_t cap);
int readonly_share(const struct readonly_view *view, uint64_t cap,
                   const struct counter_setup *setup);

/** Return the latest known usage of the whole cluster, but at least the usage of this host. */
int readonly_cluster_in_use(const struct counter *counter, int here);

/** Collect the facts about a limit, apart from those that depend on the caller's binding. */
void readonly_get_limit_details(const struct segment *segment, const struct ruleset_match *match,
                                const struct counter_setup *setup, struct slotshare_detail *out);

/** Return the number of counters. It is stored beside the entries, because reading a million
 * entries takes milliseconds. */
uint32_t readonly_counters_used(const struct segment *segment);

/** Return the number of owner records in use, from number `first` on. */
uint32_t readonly_owners_used(const struct segment *segment, uint32_t first);

/** Return why a table could not grow when that was last necessary: an errno. If there is room on
 * the disk meanwhile, the next attempt will succeed, so it is 0. */
int readonly_table_growth_errno(const struct segment *segment);

/** Open the lock file read-only, which is enough to find out which locks are held. */
int readonly_open_lock_file(const struct segment *segment);

bool readonly_bridge_is_running(const struct segment *segment);
