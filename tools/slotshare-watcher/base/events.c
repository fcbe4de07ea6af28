/* SPDX-License-Identifier: MIT */
/* The watcher's event loop, a thin layer over epoll. */
#include <sys/epoll.h>
#include <unistd.h>

#include "shm/system/clock.h"
#include "tools/slotshare-watcher/base/events.h"

int64_t now;
static int epoll = -1;

bool events_open(void) {
    now = clock_ms();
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

void events_run(int timeout_ms) {
    enum { BATCH = 64 };
    struct epoll_event event;
    for (int i = 0; i < BATCH && epoll_wait(epoll, &event, 1, i == 0 ? timeout_ms : 0) == 1; i++) {
        struct event_source *source = event.data.ptr;
        now = clock_ms();
        source->handle(source);
    }
    now = clock_ms();
}
