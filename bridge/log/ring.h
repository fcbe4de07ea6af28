/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The last log events, kept in memory for `shmstat` and the status page. There is room for
 * EVENTS_KEPT rare events and as many frequent ones (a share that was granted), so that frequent
 * events cannot replace rare ones. Thread-safe.
 */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <jansson.h>

enum { EVENTS_KEPT = 128, EVENTS_TEXT_MAX = 400 };

struct event_ring;

/** @return NULL: out of memory. Free it with free(). */
struct event_ring *event_ring_create(void);

/**
 * Keep an event; text that does not fit is cut.
 * @param is_frequent  whether this kind of event is frequent
 * @param time_ms  since 1970
 * @param level, event  constant strings
 * @param text  its key=value pairs, as in the log
 * @param length  of text
 */
void event_ring_add(struct event_ring *events, bool is_frequent, int64_t time_ms, const char *level,
                    const char *event, const char *text, size_t length);

/**
 * Convert events to JSON, the oldest first: [{"number": N, "time_ms": T, "level": "...", "event":
 * "...", "text": "..."}, ...]. Numbers start at 1 and grow by one; only those above `after` are
 * included.
 * @return a new array, without events that there was no memory for; NULL: out of memory.
 */
json_t *event_ring_json(struct event_ring *events, uint64_t after);
