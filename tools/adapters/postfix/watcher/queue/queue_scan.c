/* SPDX-License-Identifier: MIT */
/*
 * List Postfix's queue with `postqueue -j`, to find the mail that slotshare has deferred. A large
 * queue takes many seconds, so the output is read piece by piece from the event loop.
 *
 * The output has one line of JSON for each message. Only one scan runs at a time. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/wait.h>
#include <unistd.h>

#include "shm/util/text.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/child.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"

enum { CHUNK_BYTES = 16384, LINE_MAX_BYTES = 64 * 1024 * 1024 };

/* The listing that is under way. */
static struct scan {
    struct event_source source;
    pid_t pid;
    int output;    /* the pipe from postqueue */
    char *text;    /* output that is not parsed yet */
    size_t length; /* the bytes in `text` */
    size_t size;   /* the bytes that are allocated for it */
    const struct listing_handlers *handlers;
    void (*on_end)(bool succeeded);
} scan;

/* Collect postqueue, and report the end of the scan.
 * @param is_complete  its output was read to the end */
static void finish_scan(bool is_complete) {
    int status = -1;

    events_close(&scan.output); /* so postqueue ends, if it has not */
    while (waitpid(scan.pid, &status, 0) < 0 && errno == EINTR) {
        /* wait again */
    }

    free(scan.text);
    scan.text = NULL;
    scan.on_end(is_complete && status == 0);
}

/* Make room for another chunk. @return false: no memory, or a line is too long */
static bool grow_scan_buffer(void) {
    if (scan.size - scan.length >= CHUNK_BYTES) {
        return true;
    }

    const size_t size = 2 * scan.size + CHUNK_BYTES;
    if (size > LINE_MAX_BYTES) {
        return false;
    }
    char *text = realloc(scan.text, size);
    if (text == NULL) {
        return false;
    }

    scan.text = text;
    scan.size = size;
    return true;
}

/* Parse the lines that the newly read bytes complete, and keep the rest for the next chunk. */
static void parse_complete_lines(ssize_t new_bytes) {
    char *line = scan.text;
    char *unsearched = scan.text + scan.length;
    char *const end = unsearched + new_bytes;

    for (;;) {
        char *newline = memchr(unsearched, '\n', (size_t)(end - unsearched));
        if (newline == NULL) {
            break;
        }
        *newline = '\0';
        text_make_utf8(line); /* Postfix 3.7 lists an address or a reply with any bytes */
        request_parse_listing_line(line, (size_t)(newline - line), scan.handlers);
        line = newline + 1;
        unsearched = line;
    }

    scan.length = (size_t)(end - line);
    memmove(scan.text, line, scan.length);
}

static void read_postqueue_output(struct event_source *source) {
    (void)source;
    if (!grow_scan_buffer()) {
        finish_scan(/* is_complete = */ false);
        return;
    }

    const ssize_t new_bytes = read(scan.output, scan.text + scan.length, CHUNK_BYTES);
    if (new_bytes <= 0) {
        finish_scan(new_bytes == 0);
        return;
    }
    parse_complete_lines(new_bytes);
}

bool queue_scan_start(const struct listing_handlers *handlers, void (*on_end)(bool succeeded)) {
    scan = (struct scan){
        .source = {.handle = read_postqueue_output}, .handlers = handlers, .on_end = on_end};
    scan.pid = child_start((const char *const[]){"postqueue", "-j", NULL}, &scan.output);

    if (scan.pid >= 0 && !events_add(scan.output, EPOLLIN, &scan.source)) {
        finish_scan(/* is_complete = */ false);
    }
    return scan.pid >= 0;
}
