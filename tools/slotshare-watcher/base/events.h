/* SPDX-License-Identifier: MIT */
#pragma once
/** The watcher's event loop. */
#include <stdbool.h>
#include <stdint.h>

/** The time of this pass of the loop, in ms of clock_ms(). */
extern int64_t now;

/** Called when a descriptor is ready. One event is handled at a time, so it can free any source. */
struct event_source {
    void (*handle)(struct event_source *source);
};

bool events_open(void);
bool events_add(int fd, uint32_t events, struct event_source *source);

/** Remove the descriptor, close it, and set it to -1. */
void events_close(int *fd);

/** Wait for at most this time, and handle the events that are ready. */
void events_run(int timeout_ms);
