/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A *throttle* is a temporary lower limit of one counter, caused by a receiver's reply or set by an
 * operator. It is a row of a table in the segment, to which the counter points. Its steps
 * (conf/backoff/policy.h) are computed from the clock, or taken by a process that finds the counter
 * full, so they need no daemon.
 *
 * A throttle is not part of the configuration and never exceeds the configured limit, so it needs
 * no agreement. Bridges gossip their throttles, and the last writer wins. Each node enforces a
 * throttle as a ceiling (caps.h), and the coordinator divides it among the nodes (rule 20 in
 * protocol-rules.md). A throttle that was ended early stays as a tombstone (`over`) until an hour
 * after its natural end, so that neither a late message nor a returning node revives it.
 *
 * Updates are copy-on-write: they fill a free row, and then swap the counter's reference to it. So
 * all functions are lock-free, and a process that dies in one has changed all or nothing. A
 * throttle's `ms` is on clock_boot(). Its `until` is in seconds of the wall clock, except in a
 * tombstone, and its version is at least the wall-clock time of the change.
 */
#include "shm/segment/segment.h"

enum { THROTTLE_TOMBSTONE_MS = 3600000 };

/** Return the seconds that were left of a throttle when an operator ended it; otherwise 0. Such a
 * tombstone has them in `until`. */
static inline uint64_t throttle_seconds_left_at_end(const struct conf_override *tombstone) {
    enum { LEFT_MAX_S = 366 * 86400 }; /* more is a date, of a limit that is only observed */
    return tombstone->until <= LEFT_MAX_S ? tombstone->until : 0;
}

/** Return how long a tombstone lasts in all. */
static inline uint64_t throttle_tombstone_ms(const struct conf_override *tombstone) {
    return THROTTLE_TOMBSTONE_MS + 1000 * throttle_seconds_left_at_end(tombstone);
}

/** Read the throttle of a counter at its present step, without names.
 * @return false: there is none. Then only out->last.version counts: that of the last one, or 0. */
bool throttle_read(const struct segment *segment, uint32_t index, struct conf_override *out);

/** Return whether a throttle has an effect under this limit. An operator's always has. */
static inline bool throttle_is_effective(const struct conf_override *throttle, int32_t limit) {
    return !throttle->over &&
           (!conf_override_is_back_off(throttle) || limit_is_lower(throttle->limit, limit));
}

/** Return whether the counter has a throttle, and therefore must not be evicted. */
bool throttle_exists(const struct segment *segment, uint32_t index);

/**
 * Store a throttle, unless the counter has a later one. Then call caps_apply_throttle().
 * @param received  from another node. Otherwise it follows the one that throttle_read() has
 *                  returned with this last.version
 * @return false: it is not stored, also if THROTTLES_MAX other counters are throttled. If so, that
 *         of an operator replaces one that a reply has made
 */
bool throttle_store(const struct segment *segment, uint32_t index,
                    const struct conf_override *throttle, bool received);

/** Raise the back-off throttle of a rate limit to the size of a message that could otherwise never
 * be sent. Then call caps_apply_throttle(). */
void throttle_raise_to_fit_message(const struct segment *segment, uint32_t index,
                                   uint32_t recipients);

/** Return how many connections the counter has on all hosts, as far as this one knows. */
uint32_t throttle_count_open_connections(const struct segment *segment, uint32_t index);

/** Apply back_off_note_open_connections() to the throttle of a counter, if it has one.
 * @return true: it has changed, so call caps_apply_throttle() */
bool throttle_note_open_connections(const struct segment *segment, uint32_t index);

/** Return how many of this node's connections the receiver kept, if it has just refused one of a
 * shared counter; otherwise UINT32_MAX. The node opens no more than that until the cluster has the
 * new limit. So it does not replace refused connections, and the sum of all nodes is what the
 * receiver accepts. */
uint32_t throttle_local_accepted_count(const struct segment *segment, uint32_t index);

/** Return how much of a throttled counter this node may use, whatever its share is: see
 * shm/control/ceiling.h. UINT32_MAX: all of it. */
uint32_t throttle_get_ceiling(const struct segment *segment, uint32_t index);

/** Set this node's ceiling of a counter, if it is throttled.
 * @return true: it has changed, so call caps_apply_throttle() */
bool throttle_set_ceiling(const struct segment *segment, uint32_t index, uint32_t ceiling);

/** A throttle with the names of its counter. */
struct throttle_entry {
    struct conf_override override;
    uint32_t index;  /**< the index of the counter */
    uint64_t number; /**< serial number, new after each change; number % THROTTLES_MAX is its row */
    bool received;
};

/** Find the first throttle from row *next on, and advance *next. @return false: there is none */
bool throttle_next(const struct segment *segment, uint32_t *next, struct throttle_entry *out);
