/* SPDX-License-Identifier: MIT */
/* The services of the process that all parts of the gate use (gate.h): the epoll loop, which
 * calls a `struct watcher` for each ready descriptor; the parser for options that take a list;
 * the mapping of source addresses to bindings; and the files next to the segment. Only the main
 * thread may use the epoll loop. */
#include <arpa/inet.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/stat.h>

#include "conf/base/sender.h"
#include "shm/util/report_file.h"
#include "tools/adapters/gate/gate.h"

static int epoll_fd = -1;
void (*gate_after_event)(void);

bool gate_parse_option_list(const char *option, const char *list, const char *what,
                            bool (*take)(void *arg, const char *word), void *arg) {
    char word[256];
    const char *rest = list;

    while (rest != NULL) {
        rest += strspn(rest, ", ");
        if (*rest == '\0') {
            break;
        }

        const size_t length = strcspn(rest, ", ");
        (void)snprintf(word, sizeof word, "%.*s", (int)length, rest);
        if (length >= sizeof word || !take(arg, word)) {
            service_log("--%s: \"%s\" is not %s", option, word, what);
            return false;
        }
        rest += length;
    }
    return true;
}

bool gate_watch_fd(int fd, uint32_t events, struct watcher *watcher) {
    struct epoll_event event = {.events = events, .data.ptr = watcher};

    if (epoll_fd < 0) {
        epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    }
    return epoll_ctl(epoll_fd, EPOLL_CTL_ADD, fd, &event) == 0;
}

void gate_unwatch_fd(int fd) {
    (void)epoll_ctl(epoll_fd, EPOLL_CTL_DEL, fd, NULL);
}

void gate_binding_of_address(const union address *source, char out[SLOTSHARE_BINDING_MAX + 1]) {
    char address[INET6_ADDRSTRLEN];
    const char *name = address;

    (void)inet_ntop(source->any.sa_family, ip_bytes(&source->any), address, sizeof address);
    for (size_t i = 0; i < settings.binding_count; i++) {
        if (strcmp(settings.binding[i].address, address) == 0) {
            name = settings.binding[i].name;
        }
    }

    const bool has_name = name != address;
    identity_join_binding_address(out, name, has_name ? address : "");
}

void gate_file_path(const char *ending, char out[PATH_MAX]) {
    path_beside_segment(settings.segment, ending, out);
}

int gate_open_file(const char *ending) {
    char path[PATH_MAX];
    gate_file_path(ending, path);

    const int fd = report_open_owned_file(path, S_IRUSR | S_IWUSR);
    if (fd < 0) {
        service_log("%s: %s; the gate needs to write to the directory of the segment", path,
                    strerror(errno));
    }
    return fd;
}

static void dispatch_event(const struct epoll_event *event) {
    struct watcher *watcher = event->data.ptr;

    watcher->handle(watcher, event->events);
    if (gate_after_event != NULL) {
        gate_after_event();
    }
}

void gate_handle_events(int64_t for_ms) {
    enum { EVENTS_MAX = 64 };
    struct epoll_event events[EVENTS_MAX];
    const int64_t end = clock_ms() + for_ms;
    int64_t left_ms = for_ms;

    while (left_ms > 0) {
        const int count = epoll_wait(epoll_fd, events, EVENTS_MAX, (int)left_ms);
        for (int i = 0; i < count; i++) {
            dispatch_event(&events[i]);
        }
        left_ms = end - clock_ms();
    }
}
