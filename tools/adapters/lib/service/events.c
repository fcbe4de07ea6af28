/* SPDX-License-Identifier: MIT */
#include "tools/adapters/lib/service/events.h"

#include <unistd.h>

#include "base/macros.h"
#include "shm/system/clock.h"

static int wait_in_real_time(int fd, struct epoll_event *event, int timeout_ms) {
    return epoll_wait(fd, event, 1, timeout_ms);
}

int64_t now;
static int epoll = -1;
static struct event_clock loop_clock = {clock_ms, wait_in_real_time};
static LIST_HEAD(, event_timer) timers;

void events_use_clock(const struct event_clock *clock) {
    loop_clock = *clock;
}

bool events_open(void) {
    now = loop_clock.read_ms();
    epoll = epoll_create1(EPOLL_CLOEXEC);
    return epoll >= 0;
}

bool events_add(int fd, uint32_t events, struct event_source *source) {
    struct epoll_event event = {.events = events, .data.ptr = source};
    return epoll_ctl(epoll, EPOLL_CTL_ADD, fd, &event) == 0;
}

void events_close(int *fd) {
    if (*fd >= 0) {
        /* close() would not remove it, while another process has the same socket. */
        (void)epoll_ctl(epoll, EPOLL_CTL_DEL, *fd, NULL);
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

static struct event_timer *find_next_timer(void) {
    struct event_timer *timer, *next = NULL;
    LIST_FOREACH(timer, &timers, link) {
        if (next == NULL || timer->due_at < next->due_at) {
            next = timer;
        }
    }
    return next;
}

static void handle_descriptors(int timeout_ms) {
    enum { BATCH = 64 };
    struct epoll_event event;
    int ready = loop_clock.wait(epoll, &event, timeout_ms);
    for (int count = 1; ready == 1; count++) {
        struct event_source *source = event.data.ptr;
        now = loop_clock.read_ms();
        source->handle(source);
        ready = count < BATCH ? epoll_wait(epoll, &event, 1, 0) : 0;
    }
}

void events_run(void) {
    /* The time since `now` is not deducted, so a service whose work outlasts its timer still rests.
     */
    struct event_timer *timer = find_next_timer();
    handle_descriptors(timer != NULL ? (int)MAX(timer->due_at - now, 0) : -1);

    now = loop_clock.read_ms();
    while ((timer = find_next_timer()) != NULL && timer->due_at <= now) {
        LIST_REMOVE(timer, link);
        timer->due_at = 0;
        if (timer->handle != NULL) {
            timer->handle(timer);
        }
    }
}
