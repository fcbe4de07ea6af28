/* SPDX-License-Identifier: MIT */
/* The event loop of a service, on epoll and an unsorted list of timers.
 *
 * A timer is in the list exactly while its `due_at` is not 0. The global `now` is read from the
 * clock before each descriptor's handler, and once before the timers. Tests replace both the clock
 * and the waiting, so that they can simulate time. */
#include "tools/adapters/lib/service/events.h"

#include <unistd.h>

#include "base/macros.h"
#include "shm/system/clock.h"

static int wait_in_real_time(int fd, struct epoll_event *event, int timeout_ms) {
    return epoll_wait(fd, event, /* maxevents = */ 1, timeout_ms);
}

int64_t now;
static int epoll_fd = -1;
static struct event_clock loop_clock = {.read_ms = clock_ms, .wait = wait_in_real_time};
static LIST_HEAD(, event_timer) timers;

void events_use_clock(const struct event_clock *clock) {
    loop_clock = *clock;
}

bool events_open(void) {
    now = loop_clock.read_ms();
    epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    return epoll_fd >= 0;
}

bool events_add(int fd, uint32_t events, struct event_source *source) {
    struct epoll_event event = {.events = events, .data.ptr = source};
    return epoll_ctl(epoll_fd, EPOLL_CTL_ADD, fd, &event) == 0;
}

void events_close(int *fd) {
    if (*fd >= 0) {
        /* close() would leave it in the epoll set while another process has the same socket. */
        (void)epoll_ctl(epoll_fd, EPOLL_CTL_DEL, *fd, NULL);
        (void)close(*fd);
    }
    *fd = -1;
}

void events_set_timer(struct event_timer *timer, int delay_ms) {
    if (timer->due_at == 0) {
        LIST_INSERT_HEAD(&timers, timer, link);
    }
    timer->due_at = now + delay_ms;
}

/* Return the timer that is due first, or NULL if none is set. */
static struct event_timer *find_next_timer(void) {
    struct event_timer *next = NULL;

    struct event_timer *timer;
    LIST_FOREACH(timer, &timers, link) {
        if (next == NULL || timer->due_at < next->due_at) {
            next = timer;
        }
    }
    return next;
}

/* Fetch one event at a time, because its handler can close or free the source of the next one. */
static void handle_descriptors(int timeout_ms) {
    enum { BATCH = 64 }; /* after so many events, the timers get their turn */
    struct epoll_event event;

    int ready = loop_clock.wait(epoll_fd, &event, timeout_ms);
    for (int handled = 1; ready == 1; handled++) {
        struct event_source *source = event.data.ptr;
        now = loop_clock.read_ms();
        source->handle(source);

        if (handled >= BATCH) {
            break;
        }
        ready = epoll_wait(epoll_fd, &event, /* maxevents = */ 1, /* timeout = */ 0);
    }
}

/* Return the time-out for epoll_wait(), which is -1 if no timer is set. The time that has passed
 * since `now` is not deducted, so a service whose work outlasts its timer still gets a pause. */
static int ms_until_next_timer(void) {
    const struct event_timer *timer = find_next_timer();
    if (timer == NULL) {
        return -1;
    }
    return (int)MAX(timer->due_at - now, 0);
}

static void handle_due_timers(void) {
    for (;;) {
        struct event_timer *timer = find_next_timer();
        if (timer == NULL || timer->due_at > now) {
            return;
        }

        LIST_REMOVE(timer, link);
        timer->due_at = 0;
        if (timer->handle != NULL) {
            timer->handle(timer);
        }
    }
}

void events_run(void) {
    handle_descriptors(ms_until_next_timer());

    now = loop_clock.read_ms();
    handle_due_timers();
}
