/* SPDX-License-Identifier: MIT */
/*
 * The thread that writes the lines of the log, so that a blocked sink cannot stop the bridge
 * (writer.h). Its queue is a socket pair. Each line travels as one packet, and the thread answers
 * with one byte when it has written that line. The caller counts these bytes to know how many lines
 * are still pending.
 */
#include "bridge/log/writer.h"

#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <sys/socket.h>
#include <syslog.h>
#include <unistd.h>

/* How long a caller waits for its line, so that it is normally written before the bridge acts. */
enum { WAIT_MS = 200 };

enum { CALLER_END, THREAD_END }; /* the indexes of writer.queue */
enum { NO_TIMEOUT = -1 };        /* for poll() */

static void write_line(const struct writer_line *line) {
    if (line->fd < 0) {
        syslog(line->priority, "%.*s", (int)line->length, line->text);
        return;
    }

    /* The descriptor can be non-blocking. A failure to write the log cannot be logged. */
    struct pollfd sink = {.fd = line->fd, .events = POLLOUT};
    (void)poll(&sink, 1, NO_TIMEOUT);
    (void)!write(line->fd, line->text, line->length);
}

static void *run_log_writer_thread(void *arg) {
    const struct writer *writer = arg;
    const int queue = writer->queue[THREAD_END];
    struct writer_line line;

    while (TEMP_FAILURE_RETRY(recv(queue, &line, sizeof line, 0)) > 0) {
        write_line(&line);
        (void)send(queue, "", 1, MSG_NOSIGNAL); /* one byte: the line is written */
    }
    return NULL;
}

bool log_writer_start(struct writer *writer) {
    pthread_t thread;

    writer->pending = 0;
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, writer->queue) != 0) {
        return false;
    }

    const int error = pthread_create(&thread, NULL, run_log_writer_thread, writer);
    errno = error;
    if (error != 0) {
        return false;
    }
    return pthread_detach(thread) == 0;
}

void log_writer_flush(struct writer *writer, int timeout_ms) {
    struct pollfd written = {.fd = writer->queue[CALLER_END], .events = POLLIN};
    char byte;

    while (writer->pending > 0) {
        if (poll(&written, 1, timeout_ms) != 1 || recv(written.fd, &byte, 1, 0) != 1) {
            return;
        }
        writer->pending--;
    }
}

bool log_writer_put(struct writer *writer, const struct writer_line *line) {
    if (writer == NULL) {
        write_line(line);
        return true;
    }

    /* Count the lines that were written meanwhile, without waiting. */
    log_writer_flush(writer, /* timeout_ms = */ 0);

    const size_t size = offsetof(struct writer_line, text) + line->length;
    if (send(writer->queue[CALLER_END], line, size, MSG_DONTWAIT | MSG_NOSIGNAL) < 0) {
        return false;
    }

    /* If earlier lines still wait, the sink is slow, so do not wait for this one. */
    const bool was_idle = writer->pending == 0;
    writer->pending++;
    if (was_idle) {
        log_writer_flush(writer, WAIT_MS);
    }
    return true;
}
