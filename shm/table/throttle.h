/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A throttle is what a receiver's reply, or an operator, has left of the limit of one counter. It
 * is a row of a table in the segment, and the counter has the number of its row. The steps by which
 * the limit rises again follow from the clock (conf/backoff/policy.h), so no process has to raise
 * or end it.
 *
 * A throttle is no part of the configuration, and never above the limit there. So nobody has to
 * agree on it. Bridges send each other their throttles, and the later one of a counter counts. Each
 * node keeps to it by a ceiling (caps.h), and the coordinator divides it (rule 20 in protocol.md).
 * One that was ended early stays as a tombstone (`over`) until an hour after its own end, so that
 * neither a late message nor a node that was down restores it.
 *
 * A change writes a free row, and then swaps the number in the counter. So all functions are
 * lock-free, and a process that dies in them has changed all or nothing. Times are on clock_boot().
 */
#include "shm/segment/segment.h"

enum { THROTTLE_TOMBSTONE_MS = 3600000 };

/** Return how long a tombstone lasts in all. If an operator has made it, `until` has the seconds
 * that were left of the throttle. */
static inline uint64_t throttle_tombstone_ms(const struct conf_override *tombstone) {
    enum { LEFT_MAX_S = 366 * 86400 }; /* more is a date, of a limit that is only observed */
    return THROTTLE_TOMBSTONE_MS + (tombstone->until <= LEFT_MAX_S ? 1000 * tombstone->until : 0);
}

/** Read the throttle of a counter at its present step, without names.
 * @return false: there is none. Then only out->last.version counts: that of the last one, or 0. */
bool throttle_read(const struct segment *segment, uint32_t index, struct conf_override *out);

/** Return whether a throttle matters under this limit. That of an operator always does. */
static inline bool throttle_is_effective(const struct conf_override *throttle, int32_t limit) {
    /* as unsigned, "unlimited" is the highest limit */
    return !throttle->over &&
           (!conf_is_back_off(throttle) || (uint32_t)throttle->limit < (uint32_t)limit);
}

/** Return whether the counter has a throttle, and must be kept for that. */
bool throttle_exists(const struct segment *segment, uint32_t index);

/**
 * Store a throttle, unless the counter has a later one. Then call caps_apply_throttle().
 * @param received  from another node. Otherwise it follows the one that throttle_read() has
 *                  returned with this last.version
 * @return false: it is not stored, also if LOWERINGS other counters are lowered. If so, that of an
 *         operator replaces one that a reply has made
 */
bool throttle_store(const struct segment *segment, uint32_t index,
                    const struct conf_override *throttle, bool received);

/** Raise what replies have left of a rate limit to the size of a message, which could not be sent
 * at all otherwise. Then call caps_apply_throttle(). */
void throttle_fit_message(const struct segment *segment, uint32_t index, uint32_t recipients);

/** Return how much of a throttled counter this node may use, whatever its share is: see
 * shm/control/ceiling.h. UINT32_MAX: all of it. */
uint32_t throttle_ceiling(const struct segment *segment, uint32_t index);

/** Set that, if the counter has a throttle. Then call caps_apply_throttle(). */
void throttle_set_ceiling(const struct segment *segment, uint32_t index, uint32_t ceiling);

/** A throttle with the names of its counter. */
struct throttle_entry {
    struct conf_override override;
    uint32_t index;  /**< of the counter */
    uint64_t number; /**< another one after each change; number % LOWERINGS is its row */
    bool received;
};

/** Find the first throttle from row *next on, and advance *next. @return false: there is none */
bool throttle_next(const struct segment *segment, uint32_t *next, struct throttle_entry *out);
