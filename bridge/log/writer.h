/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A thread that writes the lines of the log. Any sink can block: a full pipe or /dev/log, a stopped
 * terminal, a frozen file system. Then lines wait in a queue, and the caller continues. Use a
 * writer in one thread at a time.
 */
#include <stdbool.h>
#include <stddef.h>

#include "shm/util/sd_notify.h"

enum { WRITER_LINE_MAX = JOURNAL_PREFIX_MAX + 2048 };
enum { WRITER_TO_SYSLOG = -1 }; /**< in place of a descriptor */

struct writer_line {
    int fd;       /**< receives the text by one write(); or WRITER_TO_SYSLOG */
    int priority; /**< for syslog(3) */
    size_t length;
    char text[WRITER_LINE_MAX];
};

struct writer {
    int queue[2];     /**< a socket pair between the caller and the thread */
    unsigned pending; /**< lines that are not written yet */
};

/** Start the thread. It never ends, so `writer` must stay valid. @return false: errno says why */
bool log_writer_start(struct writer *writer);

/** Queue a line, and wait a moment until it is written, unless earlier lines are still queued.
 * @param writer  NULL: write in this thread, which can block
 * @return false: the queue is full, and the line is lost */
bool log_writer_put(struct writer *writer, const struct writer_line *line);

/** Wait until all lines are written, or none was for timeout_ms. */
void log_writer_flush(struct writer *writer, int timeout_ms);
