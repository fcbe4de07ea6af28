/* SPDX-License-Identifier: MIT */
/* What all parts of the gate use: its event loop, its options, and its files. */
#include <arpa/inet.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/stat.h>

#include "conf/base/sender.h"
#include "shm/util/report_file.h"
#include "tools/adapters/gate/gate.h"

static int epoll = -1;
void (*gate_after_event)(void);

bool gate_parse_option_list(const char *option, const char *list, const char *what,
                            bool (*take)(void *arg, const char *word), void *arg) {
    char word[256];
    for (const char *at = list; at != NULL && *(at += strspn(at, ", ")) != '\0';) {
        const size_t length = strcspn(at, ", ");
        (void)snprintf(word, sizeof word, "%.*s", (int)length, at);
        if (length >= sizeof word || !take(arg, word)) {
            service_log("--%s: \"%s\" is not %s", option, word, what);
            return false;
        }
        at += length;
    }
    return true;
}

bool gate_watch_fd(int fd, uint32_t events, struct watcher *watcher) {
    struct epoll_event event = {.events = events, .data.ptr = watcher};
    if (epoll < 0) {
        epoll = epoll_create1(EPOLL_CLOEXEC);
    }
    return epoll_ctl(epoll, EPOLL_CTL_ADD, fd, &event) == 0;
}

void gate_unwatch_fd(int fd) {
    (void)epoll_ctl(epoll, EPOLL_CTL_DEL, fd, NULL);
}

void gate_binding_of_address(const union address *source, char out[SLOTSHARE_BINDING_MAX + 1]) {
    char own[INET6_ADDRSTRLEN];
    const char *name = own;
    (void)inet_ntop(source->any.sa_family, ip_bytes(&source->any), own, sizeof own);
    for (size_t i = 0; i < settings.binding_count; i++) {
        name = strcmp(settings.binding[i].address, own) == 0 ? settings.binding[i].name : name;
    }
    identity_join_binding_address(out, name, name != own ? own : "");
}

void gate_file_path(const char *ending, char out[PATH_MAX]) {
    path_beside_segment(settings.segment, ending, out);
}

int gate_open_file(const char *ending) {
    char path[PATH_MAX];
    gate_file_path(ending, path);
    const int fd = open_or_recreate_owned_file(path, S_IRUSR | S_IWUSR);
    if (fd < 0) {
        service_log("%s: %s; the gate needs to write to the directory of the segment", path,
                    strerror(errno));
    }
    return fd;
}

void gate_handle_events(int64_t for_ms) {
    enum { EVENTS = 64 };
    struct epoll_event event[EVENTS];
    for (const int64_t end = clock_ms() + for_ms; for_ms > 0; for_ms = end - clock_ms()) {
        const int count = epoll_wait(epoll, event, EVENTS, (int)for_ms);
        for (int i = 0; i < count; i++) {
            struct watcher *watcher = event[i].data.ptr;
            watcher->handle(watcher, event[i].events);
            if (gate_after_event != NULL) {
                gate_after_event();
            }
        }
    }
}
