/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The *streams* that the paces of this host hold (conf/backoff/pace.h): a set-associative table, by
 * the hash of a stream's names and the row of its pace. Hosts do not share it.
 *
 * Mail that has no row here is never delayed. So a full set, a lost race and a damaged row all cost
 * only refusals. Each word changes atomically by itself. Times are on clock_boot().
 */
#include "conf/backoff/pace.h"
#include "shm/segment/segment.h"

enum { STREAM_ANY_PACE = PACES_MAX, STREAM_PREPAID_MAX = 15 };

/** A copy of a stream's state. */
struct stream_state {
    struct pace_stream policy;
    unsigned prepaid;  /**< messages that its connections have paid for */
    uint64_t pause_ms; /**< that are left */
    uint64_t word;     /**< as it was read */
};

/** Return a number that changes when a stream gets a row. acquire: after that row's key */
static inline uint64_t streams_generation(const struct segment *segment) {
    return atomic_load_explicit(&segment->streams->generation, memory_order_acquire);
}

/** @param pace  the index of its row, or STREAM_ANY_PACE
 * @return NULL: that pace does not hold this stream */
struct stream_row *streams_find(const struct segment *segment, uint64_t hash, uint32_t pace);

/** @return NULL: there is no room */
struct stream_row *streams_find_or_add(const struct segment *segment, uint64_t hash, uint32_t pace);

struct stream_state stream_read(const struct stream_row *row);

/** Store a state that was read and changed, and free the row if the pace holds it no longer.
 * @return false: another caller has changed it meanwhile */
bool stream_write(struct stream_row *row, const struct stream_state *state);

/** Keep a stream for about ten minutes after a pause that begins now. This tries only once, so it
 * has no effect if another process changes the stream's key at the same moment. */
void stream_keep(const struct segment *segment, struct stream_row *row, uint32_t pause_ms);

/** Return false if that time is up for all streams. */
bool streams_may_exist(const struct segment *segment);

uint32_t streams_count_of_pace(const struct segment *segment, uint32_t pace);
void streams_free_of_pace(const struct segment *segment, uint32_t pace);

/** Return whether a stream has found no room within the last minute. */
bool streams_were_full(const struct segment *segment);
