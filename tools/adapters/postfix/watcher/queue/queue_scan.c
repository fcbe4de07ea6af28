/* SPDX-License-Identifier: MIT */
/*
 * List Postfix's queue with `postqueue -j`, to find the mail that slotshare has deferred. A large
 * queue takes many seconds, so the output is read piece by piece from the event loop.
 */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/wait.h>
#include <unistd.h>

#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/child.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"

enum { CHUNK_BYTES = 16384, LINE_MAX_BYTES = 64 * 1024 * 1024 };

static struct scan {
    struct event_source source;
    pid_t pid;
    int output;
    char *text; /* output that is not parsed yet */
    size_t length, size;
    const struct listing_handlers *found;
    void (*ended)(bool succeeded);
} scan;

static void finish_queue_listing(bool is_complete) {
    int status = -1;
    events_close(&scan.output); /* so postqueue ends, if it has not */
    while (waitpid(scan.pid, &status, 0) < 0 && errno == EINTR) {
    }
    free(scan.text);
    scan.text = NULL;
    scan.ended(is_complete && status == 0);
}

static bool grow_scan_buffer(void) {
    if (scan.size - scan.length >= CHUNK_BYTES) {
        return true;
    }
    const size_t size = 2 * scan.size + CHUNK_BYTES;
    char *text = size <= LINE_MAX_BYTES ? realloc(scan.text, size) : NULL;
    if (text != NULL) {
        scan.text = text;
        scan.size = size;
    }
    return text != NULL;
}

static void read_postqueue_output(struct event_source *source) {
    (void)source;
    const ssize_t got =
        grow_scan_buffer() ? read(scan.output, scan.text + scan.length, CHUNK_BYTES) : -1;
    if (got <= 0) {
        finish_queue_listing(got == 0);
        return;
    }
    char *line = scan.text;
    char *from = scan.text + scan.length;
    char *const end = from + got;
    for (char *newline; (newline = memchr(from, '\n', (size_t)(end - from))) != NULL; from = line) {
        parse_postqueue_json_line(line, (size_t)(newline - line), scan.found);
        line = newline + 1;
    }
    scan.length = (size_t)(end - line);
    memmove(scan.text, line, scan.length);
}

bool queue_scan_start(const struct listing_handlers *found, void (*ended)(bool succeeded)) {
    scan = (struct scan){.source = {read_postqueue_output}, .found = found, .ended = ended};
    scan.pid = child_start((const char *const[]){"postqueue", "-j", NULL}, &scan.output);
    if (scan.pid >= 0 && !events_add(scan.output, EPOLLIN, &scan.source)) {
        finish_queue_listing(false);
    }
    return scan.pid >= 0;
}
