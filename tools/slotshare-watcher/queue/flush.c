/* SPDX-License-Identifier: MIT */
/* Ask flush(8) for a retry, as `postqueue -i` does, but without a process for each message. That
 * request is internal to Postfix. So after one unexpected answer, only the command is used. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/un.h>

#include "tools/slotshare-watcher/base/events.h"
#include "tools/slotshare-watcher/queue/queue.h"

struct flush {
    struct event_source source;
    int fd;
};

static bool has_failed;

static void read_answer(struct event_source *source) {
    static const char success[] = "status\0"
                                  "0\0";
    struct flush *flush = (struct flush *)source;
    char answer[128];
    const ssize_t size = recv(flush->fd, answer, sizeof answer, 0);
    has_failed |= size > 0 && memmem(answer, (size_t)size, success, sizeof success) == NULL;
    events_close(&flush->fd);
    free(flush);
}

bool flush_request_retry(const char *queue_id) {
    static const struct sockaddr_un address = {.sun_family = AF_UNIX, .sun_path = "public/flush"};
    char request[64 + QUEUE_ID_BYTES];
    const int size = 1 + snprintf(request, sizeof request, "request%csend_file%cqueue_id%c%s%c", 0,
                                  0, 0, queue_id, 0);
    struct flush *flush = has_failed ? NULL : malloc(sizeof *flush);
    if (flush == NULL) {
        return false;
    }
    *flush = (struct flush){{read_answer},
                            socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0)};
    if (connect(flush->fd, (const struct sockaddr *)&address, sizeof address) == 0 &&
        send(flush->fd, request, (size_t)size, MSG_NOSIGNAL) == size &&
        events_add(flush->fd, EPOLLRDHUP, &flush->source)) {
        return true;
    }
    events_close(&flush->fd);
    free(flush);
    return false;
}
