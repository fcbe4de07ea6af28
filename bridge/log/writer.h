/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A thread that writes the lines of the log. Any sink can block: a full pipe or /dev/log, a stopped
 * terminal, a frozen file system. Then lines wait in a queue, and the caller continues. Use a
 * writer in one thread at a time.
 */
#include <stdbool.h>
#include <stddef.h>

enum { WRITER_LINE_MAX = 2048 };

struct writer_line {
    int fd;       /**< receives the text by one write(); -1: syslog */
    int priority; /**< for syslog(3) */
    size_t length;
    char text[WRITER_LINE_MAX];
};

struct writer {
    int queue[2];     /**< lines go from 0 to 1, and a byte returns for each one that is written */
    unsigned pending; /**< lines that are not written yet */
};

/** Start the thread. It never ends, so `writer` must stay valid. @return false: errno says why */
bool log_writer_start(struct writer *writer);

/** Write a line. Waits for that for a moment, unless earlier lines still wait.
 * @param writer  NULL: write in this thread, which can block
 * @return false: the queue is full, and the line is lost */
bool log_writer_put(struct writer *writer, const struct writer_line *line);

/** Wait until all lines are written, or none was for timeout_ms. */
void log_writer_flush(struct writer *writer, int timeout_ms);
