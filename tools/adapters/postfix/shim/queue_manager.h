/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Follow what smtp(8) exchanges with the queue manager. The request says how many recipients a
 * delivery has, and the report whether Postfix holds it against the destination.
 * Both are lists of names and values, each of which ends with a NUL (deliver_request.c in Postfix).
 *
 * That protocol is internal to Postfix. If it changes, the facts are unknown: recipients are then
 * counted as they are sent, retries do not pause for a receiver's refusals, and the watcher warns.
 */
#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

#include "tools/adapters/postfix/lib/protocol.h"

/** What the last request has said about its delivery. */
struct delivery_request {
    unsigned recipients; /**< their number; 0: the request was not understood */
};

/** Initially zero. */
struct queue_manager {
    int fd; /**< the descriptor on which the last request has begun */
    enum { REQUEST_NONE, REQUEST_IN_NAME, REQUEST_IN_VALUE } state;
    bool is_count; /**< the value that is being read is the number of recipients */
    char word[32]; /**< the beginning of the name or value that is being read */
    size_t length; /**< the bytes in `word` */
    struct delivery_request request;
};

/** Follow data that smtp(8) has read between two deliveries. After the first name of a request, it
 * can be cut anywhere. */
void queue_manager_on_read(struct queue_manager *self, int fd, const char *data, size_t size);

/** Return the outcome that this write reports; OUTCOME_UNKNOWN: it is no report. */
enum outcome queue_manager_on_write(const struct queue_manager *self, int fd, const char *data,
                                    size_t size);

/**
 * Write the report of a failure without its status. The queue manager counts a failure of the
 * destination if there is a status, and a success if there is no reason (qmgr_deliver.c). So this
 * report defers its own message, and has no effect on other mail.
 * @return as write(); 0: it is no such report, and nothing was written
 */
ssize_t queue_manager_write_without_status(const struct queue_manager *self, int fd,
                                           const char *data, size_t size);
