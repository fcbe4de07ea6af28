/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The event loop of a service: descriptors and timers, on a clock that a test can replace. A
 * process has one, in one thread.
 *
 * One event is handled at a time, so a handler can close and free any source.
 */
#include <stdbool.h>
#include <stdint.h>
#include <sys/epoll.h>
#include <sys/queue.h>

/** The time of the present event, in ms of the loop's clock. */
extern int64_t now;

/** Called when a descriptor is ready. */
struct event_source {
    void (*handle)(struct event_source *source);
};

/** A service has only a few timers, so they are in a plain list. */
struct event_timer {
    void (*handle)(struct event_timer *timer); /**< NULL: it only ends events_run() */
    int64_t due_at;                            /**< 0: it is not set */
    LIST_ENTRY(event_timer) link;
};

struct event_clock {
    int64_t (*read_ms)(void);
    /** Let time pass, as epoll_wait() does for one event. */
    int (*wait)(int epoll, struct epoll_event *event, int timeout_ms);
};

/** Replace clock_ms() and the epoll_wait() that can sleep, before events_open(). Further events
 * of the same batch come from the real epoll_wait(), with a time-out of 0. */
void events_use_clock(const struct event_clock *clock);

/** Create the loop. @return false, and errno */
bool events_open(void);

/** Call the source's handler whenever the descriptor has one of these events of epoll.
 * @return false, and errno */
bool events_add(int fd, uint32_t events, struct event_source *source);

/** Remove the descriptor, close it, and set it to -1. */
void events_close(int *fd);

/** Let the timer expire once, `delay_ms` after `now`. If it is already set, this moves it. */
void events_set_timer(struct event_timer *timer, int delay_ms);

/** Wait for a descriptor, a timer or a signal. Handle the descriptors that are ready, and then the
 * timers that are due. */
void events_run(void);
